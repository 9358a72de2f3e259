/** The part that `tcp-net.ts` and `tls.ts` share: a `net.Server`, its connections, and their bounds. */

import { rm } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';
import { containErrors } from '../../../common/base/connection-error.js';
import { plainAddress } from '../../../common/base/ip.js';
import { listenError } from '../../../common/base/listen-error.js';
import {
  type ClientCertificate,
  type Listener,
  type ListenerCounters,
  SLOT,
  type TransportName,
} from '../transport.js';
import type { ListeningHandle } from './accept-batcher.js';
import { AcceptPacer } from './accept-pacer.js';
import { newCounters, resolveHost } from './listening.js';
import type { NetSocket, NetSocketOwner } from './net-socket.js';
import { type ProxiedTls, ProxyHeaderParser, type ProxySource, proxiedTls } from './proxy-protocol.js';
import { listenOnFile } from './socket-file.js';
import type { TcpListenOptions } from './tcp/tcp.js';

/** The facts about a connection that are known before it becomes a `ClientSocket`. */
export interface Origin {
  /** The accepted socket, which lies under a TLS socket. */
  readonly raw: Socket;
  /** The client's address from the PROXY header, if there was one. */
  readonly source: ProxySource | undefined;
  readonly certificate: ClientCertificate | undefined;
  /** Present if a trusted proxy has stated the client's certificate, or that there is none. */
  readonly proxied?: ProxiedTls | undefined;
  /** False if the connection is above the limit, like `ClientSocket.admitted`. */
  readonly admitted: boolean;
}

/** Takes over an accepted socket. The function must listen for the socket's errors. */
export type TakeSocket = (socket: Socket, origin: Origin, listener: NetListener) => void;

export class NetListener implements Listener, NetSocketOwner {
  readonly transport: TransportName;
  readonly host: string;
  readonly counters: ListenerCounters = newCounters();
  readonly endTimeoutMs: number;
  readonly servesHttp: boolean;
  readonly closeHeld = new Set<NetSocket>();
  destroying = false;
  readonly #options: TcpListenOptions;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  #port: number;
  /** The socket file that this listener has created. */
  #ownFile: string | undefined = undefined;
  #pacer: AcceptPacer | undefined = undefined;
  #closed: Promise<void> | undefined = undefined;
  #destroyed: Promise<void> | undefined = undefined;
  #whenEmpty: (() => void) | undefined = undefined;

  constructor(transport: TransportName, options: TcpListenOptions, take: TakeSocket) {
    this.transport = options.upgradesTo ?? transport;
    this.servesHttp = options.upgradesTo !== undefined;
    this.host = options.host;
    this.endTimeoutMs = options.endTimeoutMs;
    this.#options = options;
    this.#port = options.port;
    this.#server = createServer({ pauseOnConnect: true, noDelay: true });
    this.#server.on('connection', socket => this.#connection(socket, take));
  }

  get port(): number {
    return this.#port;
  }

  get connections(): number {
    return this.#sockets.size;
  }

  async listen(): Promise<void> {
    const { backlog, fd, socketFile } = this.#options;
    if (fd === undefined && socketFile !== undefined) {
      await listenOnFile('unix', this.#server, socketFile, backlog);
      this.#ownFile = socketFile.path;
    } else await this.#listenOnPort();
    // Later errors are failed accepts; libuv goes on accepting after them.
    this.#server.on('error', () => this.counters.acceptErrors++);
    // Only a descriptor of a shared port can be paced, and a node without internal bindings has none.
    const handle =
      fd === undefined ? undefined : (this.#server as { _handle?: ListeningHandle | null })._handle;
    if (typeof handle?.readStop === 'function') this.#pacer = new AcceptPacer(handle, this.#options);
    const bound = this.#server.address();
    if (bound !== null && typeof bound === 'object') this.#port = bound.port;
  }

  async #listenOnPort(): Promise<void> {
    const { host, port, backlog, fd, reusePort } = this.#options;
    const address = fd === undefined && (await resolveHost(this.transport, host, port));
    await new Promise<void>((resolve, reject) => {
      const failed = (error: NodeJS.ErrnoException): void => {
        reject(listenError(this.transport, host, port, error.code ?? 'EUNKNOWN', error));
      };
      this.#server.once('error', failed);
      const listening = (): void => {
        this.#server.off('error', failed);
        resolve();
      };
      if (address)
        this.#server.listen(
          { host: address, port, backlog, exclusive: true, ...(reusePort && { reusePort }) },
          listening,
        );
      else this.#server.listen({ fd, backlog, exclusive: true }, listening);
    });
  }

  suspend(): void {
    if (this.#closed === undefined) this.#pacer?.suspend();
  }

  close(): Promise<void> {
    // The callback of net's `close` is not awaited, because it waits for all connections.
    this.#closed ??= new Promise(resolve => {
      this.#pacer?.close();
      this.#server.close();
      if (this.#ownFile === undefined) setImmediate(resolve);
      else rm(this.#ownFile, () => setImmediate(resolve));
    });
    return this.#closed;
  }

  destroy(): Promise<void> {
    this.#destroyed ??= this.#destroyAll();
    return this.#destroyed;
  }

  async #destroyAll(): Promise<void> {
    this.destroying = true;
    for (const socket of this.closeHeld) socket.destroy();
    // `close` resolves after the immediates in which the sockets above notify their handlers.
    await this.close();
    for (const socket of this.#sockets) socket.destroy();
    if (this.#sockets.size === 0) return;
    await new Promise<void>(resolve => {
      this.#whenEmpty = resolve;
    });
  }

  #connection(socket: Socket, take: TakeSocket): void {
    const { slots } = this.#options;
    const slot = this.#closed === undefined ? slots.take() : SLOT.NONE;
    if (slot === SLOT.NONE) {
      this.counters.refusedAtLimit++;
      socket.destroy();
      return;
    }
    this.#pacer?.accepted();
    this.counters.accepted++;
    this.#sockets.add(socket);
    socket.on('error', ignoreError);
    socket.on('close', () => {
      this.#sockets.delete(socket);
      slots.release(slot);
      // The immediate runs after this turn's other 'close' listeners, which notify the handlers.
      if (this.#sockets.size === 0) setImmediate(() => this.#whenEmpty?.());
    });
    void socket.remoteAddress; // The log needs the address, which a closed socket has only if it was read before.
    const admitted = slot === SLOT.ADMITTED;
    if (this.#options.proxyProtocol) this.#readProxyHeader(socket, admitted, take);
    else {
      const origin = { raw: socket, source: undefined, certificate: undefined, admitted };
      containErrors(
        () => take(socket, origin, this),
        reason => this.reject(socket, reason, origin),
      );
    }
  }

  /** Counts, reports and closes a connection that failed before it became a `ClientSocket`. */
  reject(socket: Socket, reason: string, { raw, source }: Pick<Origin, 'raw' | 'source'>): void {
    const address = source?.address ?? raw.remoteAddress;
    this.counters.handshakeFailed++;
    this.#options.onRejected?.(address && plainAddress(address), source?.port ?? raw.remotePort, reason);
    socket.destroy();
  }

  #readProxyHeader(socket: Socket, admitted: boolean, take: TakeSocket): void {
    const parser = new ProxyHeaderParser();
    const reject = (reason: string): void => {
      stop();
      this.reject(socket, reason, { raw: socket, source: undefined });
    };
    const fail = (): void => reject('the connection does not begin with a PROXY header');
    const timer = setTimeout(fail, this.#options.handshakeTimeoutMs());
    const stop = (): void => {
      clearTimeout(timer);
      socket.off('data', received);
      socket.off('close', fail);
      socket.pause();
    };
    const received = (chunk: Buffer): void => containErrors(() => parse(chunk), reject);
    const parse = (chunk: Buffer): void => {
      const result = parser.push(chunk);
      if (result.kind === 'more') return;
      if (result.kind === 'malformed') {
        fail();
        return;
      }
      stop();
      if (result.rest.length > 0) socket.unshift(result.rest);
      const proxied = proxiedTls(result, socket.remoteAddress ?? '', this.#options.proxyCertificatesFrom);
      const { source } = result;
      take(socket, { raw: socket, source, certificate: proxied?.certificate, proxied, admitted }, this);
    };
    socket.on('data', received);
    socket.on('close', fail);
    socket.resume();
  }
}

/** Swallows errors until the socket's new owner listens for them, and errors of the raw socket under a TLS socket. */
function ignoreError(): void {}
