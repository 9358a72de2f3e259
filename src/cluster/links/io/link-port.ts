import {
  connect,
  createServer,
  type OnReadOpts,
  type Server,
  Socket,
  type SocketConstructorOpts,
} from 'node:net';
import { connect as connectTls, createServer as createTlsServer, type Server as TlsServer } from 'node:tls';
import { type ErrorCode, ShoalError } from '../../../common/base/errors.js';
import { restWithoutDescriptors } from '../../../common/base/io/descriptors.js';
import type { Closable } from '../../../common/base/scope.js';
import { type StreamSecurity, type StreamTls, streamSecurity } from '../../underlay/io/stream-tls.js';
import type { Opener } from '../greeting.js';
import type { LinkStream } from '../link.js';
import type { Dialer, LinkSet } from '../links.js';
import { KeyProver } from './key-prover.js';
import { SocketConnection } from './socket-connection.js';

/** Ports that are tried before any free one is taken. */
const PORTS_TRIED_MAX = 64;
const HANDSHAKE_TIMEOUT_MS = 5_000;
/**
 * The limit on incoming connections. It is far above the need, but leaves descriptors for the thread's other sockets.
 */
const CONNECTIONS_MAX = 8_192;

/** The credentials with which nodes authenticate each other on links. */
export interface LinkSecurity {
  /** Undefined: connections are plain. With an authority, both ends must show a certificate of it. */
  readonly tls: StreamTls | undefined;
  /** The cluster keys, starting with the signing key. Empty if there is none. */
  readonly keys: readonly string[];
}

export interface LinkPortOptions {
  /** The address to listen on. */
  readonly host: string;
  /** The first port to try, and then those above it; 0 for any free one. */
  readonly port: number;
  readonly security: LinkSecurity;
  /** Links are made between ports of one realm only; at most 32 bytes. */
  readonly realm?: string;
  /** False if the handles of accepted sockets must not be touched, which costs an allocation for each read. */
  readonly internalBindings?: boolean;
}

/**
 * A thread's listening port for links, and its dialer for links to other nodes.
 *
 * Throws SHOAL_LISTEN_FAILED, SHOAL_TLS_CERTIFICATE or SHOAL_CLUSTER_KEY.
 */
export class LinkPort implements Dialer, Closable {
  readonly port: number;
  readonly prover: KeyProver;
  private readonly server: Server;
  private readonly sockets: Set<Socket>;
  private readonly internalBindings: boolean;
  private tls: StreamSecurity | undefined;
  private linkSet: LinkSet | undefined;

  private constructor(
    server: Server,
    sockets: Set<Socket>,
    port: number,
    tls: StreamSecurity | undefined,
    prover: KeyProver,
    internalBindings: boolean,
  ) {
    this.server = server;
    this.sockets = sockets;
    this.port = port;
    this.tls = tls;
    this.prover = prover;
    this.internalBindings = internalBindings;
    server.on(tls === undefined ? 'connection' : 'secureConnection', (socket: Socket) => this.accept(socket));
    server.on('tlsClientError', (error: Error) =>
      this.linkSet?.onRefused(`TLS: ${error.message}`, undefined),
    );
  }

  static async listen({
    host,
    port,
    security,
    realm,
    internalBindings = true,
  }: LinkPortOptions): Promise<LinkPort> {
    const prover = new KeyProver(security.keys, realm);
    const tls = security.tls === undefined ? undefined : streamSecurity(security.tls);
    const server =
      tls === undefined ? createServer({ pauseOnConnect: true }) : createTlsServer(serverOptions(tls));
    server.maxConnections = CONNECTIONS_MAX;
    // TLS handshakes under way are connections as well, which the server does not list.
    const sockets = new Set<Socket>();
    server.on('connection', (socket: Socket) => {
      sockets.add(socket);
      socket.once('close', () => sockets.delete(socket));
    });
    const bound = await bind(server, host, port);
    await restWithoutDescriptors(server);
    return new LinkPort(server, sockets, bound, tls, prover, internalBindings);
  }

  /** Hands future connections to the link set. Connections that arrive earlier are closed. */
  serve(linkSet: LinkSet): void {
    this.linkSet = linkSet;
  }

  private accept(socket: Socket): void {
    const connection = new SocketConnection(onread =>
      this.tls === undefined && this.internalBindings ? reopen(socket, onread) : socket.resume(),
    );
    if (this.linkSet === undefined) connection.destroy();
    else connection.handler = this.linkSet.accept(connection);
  }

  dial(address: string, port: number, opener: Opener): LinkStream {
    const { tls } = this;
    const connection = new SocketConnection(onread => {
      const target = { host: address, port };
      if (tls === undefined) return connect({ ...target, onread });
      const trust = { secureContext: tls.context, rejectUnauthorized: tls.isMutual };
      return connectTls({ ...target, ...trust, checkServerIdentity: () => undefined });
    });
    connection.handler = opener;
    connection.socket.once(tls === undefined ? 'connect' : 'secureConnect', () => {
      if (connection.handler !== null) opener.onOpen();
    });
    return connection;
  }

  /**
   * Uses new credentials for future connections; TLS cannot be turned on or off. Throws on bad ones and keeps the old.
   */
  renew(security: LinkSecurity): void {
    if (this.tls !== undefined && security.tls !== undefined) {
      const tls = streamSecurity(security.tls);
      (this.server as TlsServer).setSecureContext(tls.files);
      this.tls = tls;
    }
    this.prover.renew(security.keys);
  }

  /** Closes the port and all connections that came in by it; the link set closes those that it opened. */
  close(): Promise<void> {
    return new Promise(resolve => {
      this.server.close(() => resolve());
      for (const socket of this.sockets) socket.destroy();
    });
  }
}

type WithHandle = Socket & { _handle?: object | null };

/**
 * Moves an accepted handle to a new socket, because a server has no `onread` option. Both sockets close together. The handle
 * is undocumented, so the accepted socket is used as it is unless the new one has taken the handle.
 */
function reopen(accepted: WithHandle, onread: OnReadOpts): Socket {
  const handle = accepted._handle;
  if (!handle) return accepted.resume();
  const socket: WithHandle = new Socket({ handle, onread } as SocketConstructorOpts);
  if (socket._handle !== handle) return accepted.resume();
  accepted._handle = null;
  socket.once('close', () => accepted.destroy());
  accepted.once('close', () => socket.destroy());
  return socket;
}

function serverOptions({ files, isMutual }: StreamSecurity) {
  return {
    ...files,
    requestCert: isMutual,
    rejectUnauthorized: isMutual,
    handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
  };
}

/** Listens on the first of the ports that is free, or on any. */
async function bind(server: Server, host: string, first: number): Promise<number> {
  const last = Math.min(65_535, first + PORTS_TRIED_MAX);
  for (let port = first; port > 0 && port < last; port++) {
    const code = await tryPort(server, host, port);
    if (code === undefined) return port;
    if (code !== 'EADDRINUSE' && code !== 'EACCES') throw listenFailed(host, port, code);
  }
  const code = await tryPort(server, host, 0);
  if (code !== undefined) throw listenFailed(host, 0, code);
  return (server.address() as { port: number }).port;
}

function listenFailed(host: string, port: number, code: string): ShoalError {
  const kind: ErrorCode = 'SHOAL_LISTEN_FAILED';
  return new ShoalError(kind, `cannot listen for links of other nodes on ${host}:${port}: ${code}`);
}

/** Tries to listen on a port. Resolves with the error code, or with undefined on success. */
function tryPort(server: Server, host: string, port: number): Promise<string | undefined> {
  return new Promise(resolve => {
    const onError = (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message);
    server.once('error', onError);
    server.listen({ host, port, exclusive: true }, () => {
      server.off('error', onError);
      resolve(undefined);
    });
  });
}
