/**
 * TLS by `node:tls` for connections that a `NetListener` has accepted: each gives its PROXY header, if it has one, before
 * the handshake, then passes into a `tls.Server` that never listens itself.
 */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { PeerCertificate } from '../connection/transport.js';
import type { NetListener, Origin, TakeSocket } from './net-listener.js';
import { TlsContext, type TlsOptions } from './tls-context.js';
import type { TlsFiles } from './tls-files.js';
import { TlsPacer, TOO_MANY_WAITING } from './tls-pacer.js';

/** Takes a connection after the handshake. */
export type TakeSecured = (
  socket: Socket,
  origin: Origin,
  certificate: PeerCertificate | undefined,
  listener: NetListener,
) => void;

const ORDINARY: Origin = { source: undefined, admitted: true };

export class TlsGate {
  readonly #context: TlsContext;
  readonly #pacer = new TlsPacer();
  /**
   * The origins of proxied or over-limit connections, by remote address and port, which the TLSSocket shares with its
   * raw socket.
   */
  readonly #origins = new Map<string, Origin>();

  private constructor(context: TlsContext) {
    this.#context = context;
  }

  /** Throws SHOAL_TLS_CERTIFICATE. */
  static async open(options: TlsOptions): Promise<TlsGate> {
    return new TlsGate(await TlsContext.open(options));
  }

  /** Implements `Listener.renewTls`. */
  renew(files: TlsFiles): Promise<void> {
    return this.#context.renew(files);
  }

  /** Returns the function to which one `NetListener` passes its sockets for the TLS handshake. */
  socketHandler(take: TakeSecured): TakeSocket {
    const { server } = this.#context;
    let listener: NetListener | undefined;
    const failed = (socket: Socket, why: string): void =>
      listener!.reject(socket, `the TLS handshake failed: ${why}`);
    // This event also fires if the client leaves, or the time-out passes, during the handshake.
    server.on('tlsClientError', (error, socket) => failed(socket, error.message));
    server.on('secureConnection', socket => {
      socket.on('error', closeOnError);
      const identity = this.#identify(socket);
      if (typeof identity === 'string') return failed(socket, identity);
      const origin = this.#origins.get(socketKey(socket)) ?? ORDINARY;
      take(socket, origin, identity, listener!);
    });
    return (socket, origin, owner) => {
      listener = owner;
      if (!this.#pacer.beforeHandshake(() => this.#startHandshake(socket, origin)))
        failed(socket, TOO_MANY_WAITING);
    };
  }

  #startHandshake(socket: Socket, origin: Origin): void {
    if (socket.destroyed) return;
    if (origin.source !== undefined || !origin.admitted) {
      const key = socketKey(socket);
      this.#origins.set(key, origin);
      socket.once('close', () => this.#origins.delete(key));
    }
    this.#context.prepare();
    this.#context.server.emit('connection', socket);
  }

  #identify(socket: TLSSocket): ReturnType<TlsContext['identify']> {
    if (!this.#context.asksCertificate) return undefined;
    const verifyError = socket.authorized ? undefined : String(socket.authorizationError);
    return this.#context.identify(socket.getPeerCertificate(), verifyError);
  }
}

function socketKey(socket: Socket): string {
  return `${socket.remoteAddress} ${socket.remotePort}`;
}

/** Node reports a broken record as an error, but leaves the socket open. */
function closeOnError(this: Socket): void {
  this.destroy();
}
