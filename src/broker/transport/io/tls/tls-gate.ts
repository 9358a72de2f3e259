/**
 * TLS by `node:tls`, for connections that a `NetListener` has accepted. After its PROXY header, if it has one, each
 * connection is passed to a `tls.Server` that does not listen itself.
 */

import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { containErrors } from '../../../../common/base/connection-error.js';
import type { ClientCertificate } from '../../transport.js';
import type { NetListener, Origin, TakeSocket } from '../net-listener.js';
import type { TcpListenOptions } from '../tcp/tcp.js';
import type { TlsHandle } from './tls-binding.js';
import { certificateRefusal, TlsContext, type TlsOptions, verdictOf } from './tls-context.js';
import type { TlsFiles } from './tls-files.js';
import { NO_MEMORY, STREAM_COST, TLS_MEMORY } from './tls-memory.js';
import { type Step, TlsPacer, TOO_MANY_WAITING, WAITING_BYTES_MAX } from './tls-pacer.js';

/** Takes a connection after the handshake. Its origin then has the client's certificate. */
export type TakeSecured = (socket: TLSSocket, origin: Origin, listener: NetListener) => void;

interface Handshake {
  readonly origin: Origin;
  /** The pacer's number of the handshake. */
  readonly number: number;
  readonly timer: NodeJS.Timeout;
  hasTimedOut: boolean;
}

const HAS_LEFT = 'the client has closed the connection';
const TIMED_OUT = 'it has timed out';

type GateOptions = Pick<TcpListenOptions, 'handshakeTimeoutMs' | 'proxyProtocol' | 'slots' | 'budget'>;

export class TlsGate {
  readonly #context: TlsContext;
  readonly #options: GateOptions;
  readonly #pacer = new TlsPacer();
  /** The handshakes in progress by their addresses, which a TLSSocket shares with its raw socket. */
  readonly #handshakes = new Map<string, Handshake>();
  /** The same by their raw sockets, for the log, because a closed TLSSocket has no address. */
  readonly #byRawSocket = new WeakMap<Socket, Handshake>();

  private constructor(context: TlsContext, options: GateOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Throws SHOAL_TLS_CERTIFICATE. */
  static async open(options: TlsOptions & GateOptions): Promise<TlsGate> {
    return new TlsGate(await TlsContext.open(options), options);
  }

  /** Implements `Listener.renewTls`. */
  renew(files: TlsFiles): Promise<void> {
    return this.#context.renew(files);
  }

  /** Implements `Listener.isRevoked`. */
  isRevoked(certificate: ClientCertificate): boolean {
    return this.#context.isRevoked(certificate);
  }

  /** Returns the function to which one `NetListener` passes its sockets for the TLS handshake. */
  socketHandler(take: TakeSecured): TakeSocket {
    const { server, preSharedKeys } = this.#context;
    let listener: NetListener | undefined;
    const failed = (
      socket: Socket,
      reason: string,
      origin: Pick<Origin, 'raw' | 'source'> | undefined,
    ): void =>
      listener!.reject(
        socket,
        `the TLS handshake failed: ${reason}`,
        origin ?? { raw: socket, source: undefined },
      );
    // This event also fires if the client leaves, or the time-out passes, during the handshake.
    server.on('tlsClientError', (error, socket: TLSSocket & { _parent?: Socket }) => {
      const handshake = this.#byRawSocket.get(socket._parent ?? socket);
      const reason = handshake?.hasTimedOut ? TIMED_OUT : reasonOf(error, socket);
      failed(socket, preSharedKeys?.explain(socket, reason) ?? reason, handshake?.origin);
    });
    server.on('secureConnection', socket => {
      socket.on('error', closeOnError);
      const key = socketKey(socket);
      const handshake = this.#handshakes.get(key);
      if (handshake === undefined) return failed(socket, HAS_LEFT, undefined);
      clearTimeout(handshake.timer);
      this.#handshakes.delete(key);
      this.#byRawSocket.delete(handshake.origin.raw);
      this.#pacer.succeeded(handshake.number);
      const { origin } = handshake;
      containErrors(
        () => {
          const identity = this.#identify(socket);
          if (typeof identity === 'string') failed(socket, identity, origin);
          else take(socket, origin.proxied ? origin : { ...origin, certificate: identity }, listener!);
        },
        reason => listener!.reject(socket, reason, origin),
      );
    });
    return (socket, origin, owner) => {
      listener = owner;
      this.#awaitHandshake(socket, origin, owner, reason => failed(socket, reason, origin));
    };
  }

  /** Holds a connection's input until the pacer starts its handshake. */
  #awaitHandshake(
    socket: Socket,
    origin: Origin,
    listener: NetListener,
    failed: (reason: string) => void,
  ): void {
    const key = socketKey(socket);
    const { handshakeTimeoutMs, proxyProtocol, slots, budget } = this.#options;
    const chunks: Buffer[] = [];
    let bytes = 0;
    const stop = (): void => {
      clearTimeout(timer);
      this.#pacer.cancel(start);
      budget?.release(newcomer);
      socket.off('data', received).off('close', closed).pause();
    };
    const fail = (reason: string): void => {
      stop();
      failed(reason);
    };
    const newcomer = { evict: fail };
    // A proxy's health check has a header without a client, and may leave without a handshake.
    const isHealthCheck = proxyProtocol && origin.source === undefined;
    const closed = (): void => (isHealthCheck && bytes === 0 ? stop() : fail(HAS_LEFT));
    const timer = setTimeout(fail, handshakeTimeoutMs(), TIMED_OUT);
    const start: Step = number => {
      // The client has left, and 'close' follows.
      if (socket.destroyed || socket.readableEnded) return this.#pacer.failed(number);
      if (slots.isExhausted) {
        this.#pacer.failed(number);
        return fail(NO_MEMORY);
      }
      stop();
      socket.unshift(Buffer.concat(chunks.splice(0)));
      containErrors(
        () => this.#startHandshake(socket, key, origin, number),
        reason => listener.reject(socket, reason, origin),
      );
    };
    const received = (chunk: Buffer): void => {
      bytes += chunk.length;
      if (bytes >= WAITING_BYTES_MAX) socket.pause();
      clearTimeout(timer);
      if (chunks.push(chunk) === 1 && !this.#pacer.enqueue(start)) fail(TOO_MANY_WAITING);
      else budget?.hold(newcomer, bytes);
    };
    this.#pacer.accepted();
    socket.on('data', received).on('close', closed).resume();
  }

  #startHandshake(socket: Socket, key: string, origin: Origin, number: number): void {
    const timer = setTimeout(() => {
      handshake.hasTimedOut = true;
      socket.destroy();
    }, this.#options.handshakeTimeoutMs());
    const handshake: Handshake = { origin, number, timer, hasTimedOut: false };
    this.#handshakes.set(key, handshake);
    this.#byRawSocket.set(socket, handshake);
    TLS_MEMORY.count(STREAM_COST, 1);
    socket.once('close', () => {
      TLS_MEMORY.count(STREAM_COST, -1);
      clearTimeout(timer);
      if (this.#handshakes.get(key) !== handshake) return;
      this.#handshakes.delete(key);
      this.#pacer.failed(handshake.number);
    });
    this.#context.prepare();
    this.#context.server.emit('connection', socket);
  }

  #identify(socket: TLSSocket): ReturnType<TlsContext['identify']> {
    const identity = this.#context.preSharedKeys?.provedBy(socket);
    if (identity !== undefined) return identity;
    if (!this.#context.requestsCertificate) return undefined;
    const verifyError = socket.authorized ? undefined : verdictOn(socket);
    return this.#context.identify(socket, verifyError);
  }
}

/** Node closes the socket of a client whose certificate is not accepted, and reports that as the client's leaving. */
function reasonOf(error: NodeJS.ErrnoException & { reason?: string }, socket: TLSSocket): string {
  if (socket.authorizationError) return certificateRefusal(String(socket.authorizationError));
  return error.code === 'ECONNRESET' ? HAS_LEFT : (error.reason ?? error.message);
}

/** The socket keeps only the code of the error, so its message comes from the handle. */
function verdictOn(socket: TLSSocket & { ssl?: Partial<TlsHandle> | null }): string {
  return verdictOf(socket.ssl?.verifyError?.()) ?? String(socket.authorizationError);
}

function socketKey(socket: Socket): string {
  return `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress}`;
}

/** Node reports a broken record as an error, but leaves the socket open. */
function closeOnError(this: Socket): void {
  this.destroy();
}
