/** TLS on Node's own handles, without `tls.TLSSocket`; see `tls.ts` for why. */
import type { ConnectBudget, Newcomer } from '../../connect-budget.js';
import type {
  Accept,
  ClientCertificate,
  ConnectionSlots,
  Listener,
  Slot,
  TransportName,
} from '../../transport.js';
import type { ProxiedTls } from '../proxy-protocol.js';
import type { TcpListenOptions } from '../tcp/tcp.js';
import type { TcpHandle } from '../tcp/tcp-binding.js';
import { HandleListener, listenOnHandle } from '../tcp/tcp-handle.js';
import { HandleSocket } from '../tcp/tcp-socket.js';
import type { TlsHandle } from './tls-binding.js';
import { TlsContext, type TlsOptions, verdictOf } from './tls-context.js';
import type { TlsFiles } from './tls-files.js';
import { NO_MEMORY } from './tls-memory.js';
import { type Step, TlsPacer, TOO_MANY_WAITING } from './tls-pacer.js';
import type { TlsSlices } from './tls-slices.js';
import { TlsStream, type TlsStreamOwner } from './tls-stream.js';

class TlsHandleSocket extends HandleSocket implements TlsStreamOwner, Newcomer {
  declare readonly handle: TlsStream;
  declare readonly listener: TlsHandleListener;
  #failure: string | undefined = undefined;
  /** The step that waits in the pacer. */
  #step: Step | undefined = undefined;
  /** The pacer's number of the handshake, or 0 unless it is in progress. */
  #number = 0;
  #isProxied = false;
  /** True for a proxy's health check, which may leave without a handshake. */
  #mayLeave = false;

  get sliceBytes(): number | undefined {
    return this.slices?.bytes;
  }

  get slices(): TlsSlices | undefined {
    return this.handle.slices;
  }

  get arrivedBytes(): number {
    return this.handle.arrivedBytes;
  }

  override get rejection(): string | undefined {
    if (this.#mayLeave) return undefined;
    if (this.proxyHeader !== undefined) return super.rejection;
    return `the TLS handshake failed: ${this.#failure ?? 'the listener has closed'}`;
  }

  override setProxied(proxied: ProxiedTls): void {
    super.setProxied(proxied);
    this.#isProxied = true;
  }

  awaitHandshake(rest: Buffer, isHealthCheck: boolean): void {
    this.#mayLeave = isHealthCheck;
    void this.remoteAddress; // The log needs the address, which a closed socket no longer has.
    this.listener.pacer.accepted();
    this.setTimer(this.listener.handshakeTimeoutMs());
    this.handle.awaitHandshake(rest);
  }

  onClientHello(): void {
    const { context, pacer, handshakeTimeoutMs, slots, budget } = this.listener;
    this.#mayLeave = false;
    this.clearTimer();
    this.#step = number => {
      this.#step = undefined;
      this.#number = number;
      budget?.release(this);
      if (slots.isExhausted) return this.onTlsFailure(NO_MEMORY);
      this.setTimer(handshakeTimeoutMs());
      this.containErrors(() => this.handle.startHandshake(context));
    };
    if (!pacer.enqueue(this.#step)) this.onTlsFailure(TOO_MANY_WAITING);
  }

  onHelloHeld(bytes: number): void {
    this.listener.budget?.hold(this, bytes);
  }

  evict(reason: string): void {
    this.onTlsFailure(reason);
  }

  checkCertificate(tls: TlsHandle): void {
    const { context } = this.listener;
    if (!context.requestsCertificate) return;
    this.containErrors(() => {
      const identity = context.identify(tls, verdictOf(tls.verifyError()));
      if (typeof identity === 'string') this.onTlsFailure(identity);
      else if (!this.#isProxied) this.certificate = identity;
    });
  }

  onSecured(): void {
    this.clearTimer();
    this.listener.pacer.succeeded(this.#number);
    this.#number = 0;
    this.containErrors(() => this.start(this.listener.accept));
    this.handle.open();
  }

  onTlsFailure(reason: string): void {
    this.#failure ??= reason;
    this.breakProtocol(`TLS has failed: ${reason}`);
  }

  override timedOut(): void {
    this.#mayLeave = false;
    this.#failure ??= 'it has timed out';
    super.timedOut();
  }

  override destroy(): void {
    if (this.#step !== undefined) this.listener.pacer.cancel(this.#step);
    this.listener.budget?.release(this);
    this.listener.pacer.failed(this.#number);
    this.#number = 0;
    super.destroy();
  }
}

class TlsHandleListener extends HandleListener {
  readonly context: TlsContext;
  readonly pacer = new TlsPacer();
  readonly accept: Accept;
  readonly slots: ConnectionSlots;
  readonly budget: ConnectBudget | undefined;
  readonly handshakeTimeoutMs: () => number;
  readonly #recordBytes: number | undefined;

  constructor(
    handle: TcpHandle,
    port: number,
    options: TcpListenOptions & TlsOptions,
    accept: Accept,
    context: TlsContext,
  ) {
    super(handle, port, options, accept);
    this.context = context;
    this.accept = accept;
    this.slots = options.slots;
    this.budget = options.budget;
    this.handshakeTimeoutMs = options.handshakeTimeoutMs;
    this.#recordBytes = options.recordBytes;
  }

  override get transport(): TransportName {
    return 'tls';
  }

  renewTls(files: TlsFiles): Promise<void> {
    return this.context.renew(files);
  }

  isRevoked(certificate: ClientCertificate): boolean {
    return this.context.isRevoked(certificate);
  }

  protected override newSocket(client: TcpHandle, slot: Slot): HandleSocket {
    return new TlsHandleSocket(new TlsStream(client, this.#recordBytes), this, slot);
  }

  protected override begin(socket: HandleSocket, rest: Buffer, isHealthCheck = false): void {
    (socket as TlsHandleSocket).awaitHandshake(rest, isHealthCheck);
  }
}

/** Listens with Node's own handles. Throws SHOAL_TLS_CERTIFICATE, SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
export async function listenTlsHandle(
  options: TcpListenOptions & TlsOptions,
  accept: Accept,
): Promise<Listener> {
  const context = await TlsContext.open(options);
  if (context.native === undefined) throw new Error("this Node.js does not show OpenSSL's context");
  return listenOnHandle(
    'tls',
    options,
    (handle, port) => new TlsHandleListener(handle, port, options, accept, context),
  );
}
