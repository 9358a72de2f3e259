/**
 * TLS for connections that a `NetListener` has accepted: each gives its PROXY header, if it has one, before the
 * handshake, then passes into a `tls.Server` that never listens itself.
 */
import type { Socket } from 'node:net';
import { createServer, type Server, type TLSSocket } from 'node:tls';
import type { PeerCertificate } from '../connection/transport.js';
import type { NetListener, Origin, TakeSocket } from './net-listener.js';
import { checkTlsFiles, type TlsFiles } from './tls-files.js';

export interface TlsGateOptions {
  readonly tls: TlsFiles;
  /**
   * `off` requests no certificate. `optional` accepts a client without one, but refuses an invalid one. `required`
   * refuses both.
   */
  readonly requestClientCertificate: 'off' | 'optional' | 'required';
  readonly handshakeTimeoutMs: number;
}

/** Takes a connection after the handshake. */
export type TakeSecured = (
  socket: Socket,
  origin: Origin,
  certificate: PeerCertificate | undefined,
  listener: NetListener,
) => void;

const ORDINARY: Origin = { source: undefined, admitted: true };

export class TlsGate {
  readonly #server: Server;
  readonly #asks: boolean;
  /**
   * The origins of proxied or over-limit connections, by remote address and port, which the TLSSocket shares with its
   * raw socket.
   */
  readonly #origins = new Map<string, Origin>();

  private constructor(server: Server, asks: boolean) {
    this.#server = server;
    this.#asks = asks;
  }

  /** Throws SHOAL_TLS_CERTIFICATE. */
  static async open(options: TlsGateOptions): Promise<TlsGate> {
    const identity = await checkTlsFiles(options.tls);
    const mode = options.requestClientCertificate;
    const server = createServer({
      ...identity,
      requestCert: mode !== 'off',
      rejectUnauthorized: mode === 'required',
      handshakeTimeout: options.handshakeTimeoutMs,
    });
    return new TlsGate(server, mode !== 'off');
  }

  /** Implements `Listener.renewTls`. */
  async renew(files: TlsFiles): Promise<void> {
    this.#server.setSecureContext(await checkTlsFiles(files));
  }

  /** Returns the function to which one `NetListener` passes its sockets for the TLS handshake. */
  socketHandler(take: TakeSecured): TakeSocket {
    let listener: NetListener | undefined;
    const failed = (socket: Socket, why: string): void =>
      listener!.reject(socket, `the TLS handshake failed: ${why}`);
    // This event also fires if the client leaves, or the time-out passes, during the handshake.
    this.#server.on('tlsClientError', (error, socket) => failed(socket, error.message));
    this.#server.on('secureConnection', socket => {
      const certificate = this.#asks ? peerCertificate(socket) : undefined;
      if (certificate !== undefined && !socket.authorized) {
        socket.on('error', () => {});
        failed(socket, `the client's certificate is not accepted (${socket.authorizationError})`);
        return;
      }
      take(socket, this.#origins.get(socketKey(socket)) ?? ORDINARY, certificate, listener!);
    });
    return (socket, origin, owner) => {
      listener = owner;
      if (origin.source !== undefined || !origin.admitted) {
        const key = socketKey(socket);
        this.#origins.set(key, origin);
        socket.once('close', () => this.#origins.delete(key));
      }
      this.#server.emit('connection', socket);
    };
  }
}

function socketKey(socket: Socket): string {
  return `${socket.remoteAddress} ${socket.remotePort}`;
}

function peerCertificate(socket: TLSSocket): PeerCertificate | undefined {
  // The result is null if the socket has closed, and empty if the client sent no certificate. Node's types declare
  // neither.
  const certificate = socket.getPeerCertificate() as Partial<
    ReturnType<TLSSocket['getPeerCertificate']>
  > | null;
  if (certificate?.fingerprint256 === undefined) return undefined;
  const name: string | string[] | undefined = certificate.subject?.CN;
  return {
    commonName: (Array.isArray(name) ? name[0] : name) ?? '',
    fingerprint256: certificate.fingerprint256,
    serialNumber: certificate.serialNumber ?? '',
  };
}
