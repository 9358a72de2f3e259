/**
 * A TLS connection on Node's own handles that behaves like a TCP handle, so that `HandleSocket` serves both. It takes any
 * number of writes, reports a write that the kernel took whole as done, and delivers nothing after `readStop`. Until
 * `awaitHandshake` it passes raw input through, for the PROXY header.
 */
import { NO_BYTES } from '../../../../common/base/bytes.js';
import {
  loadTcpBinding,
  type OwnedHandle,
  type SocketName,
  type TcpHandle,
  type WriteRequest,
} from '../tcp/tcp-binding.js';
import { loadTlsBinding, type TlsHandle } from './tls-binding.js';
import type { TlsContext } from './tls-context.js';
import { HANDLE_COST, TLS_MEMORY } from './tls-memory.js';
import { WAITING_BYTES_MAX } from './tls-pacer.js';
import { TlsSlices } from './tls-slices.js';

/** The events that a TCP handle does not have. */
export interface TlsStreamOwner {
  /** The first bytes of the handshake have arrived. The owner may call `startHandshake` from now on. */
  onClientHello(): void;
  /** The input that waits for `startHandshake` has grown to `bytes`. */
  onHelloHeld(bytes: number): void;
  /**
   * Is called from inside OpenSSL, before the server's last records are written. If the owner closes now, the client
   * gets no ticket, with which it would resume into the same refusal.
   */
  checkCertificate(tls: TlsHandle): void;
  /** The handshake is complete. The owner must call `open` or `close` before it returns. */
  onSecured(): void;
  /** The client has broken the TLS protocol, or has left before `open`. */
  onTlsFailure(reason: string): void;
}

/** The states, in their order. In FINISHED the handshake is complete, but the owner has not been told. */
const [RAW, WAITING, HANDSHAKE, FINISHED, SECURED, OPEN, CLOSED] = [0, 1, 2, 3, 4, 5, 6];
const HAS_LEFT = 'the client has closed the connection';

const tcpBinding = loadTcpBinding();
const tlsBinding = loadTlsBinding();
const streamState = tcpBinding?.streamBaseState ?? new Int32Array(8);
const READ_RESULT = tcpBinding?.kReadBytesOrError ?? 0;
const WRITE_WAS_ASYNC = tcpBinding?.kLastWriteWasAsync ?? 0;

export class TlsStream implements OwnedHandle {
  onread!: (this: OwnedHandle) => void;
  owner: unknown;
  readonly #tcp: TcpHandle;
  readonly #recordBytes: number | undefined;
  #tls: TlsHandle | undefined = undefined;
  #slices: TlsSlices | undefined = undefined;
  #state = RAW;
  #readBuffer: Buffer = NO_BYTES;
  #isReadWanted = false;
  #isReading = false;
  /** The input that the owner, or before the handshake OpenSSL, has not taken yet. */
  #held: Buffer | undefined = undefined;
  /** The end or error that follows the held input. It is 0 while input goes on, and positive once it is delivered. */
  #endStatus = 0;
  #isWriting = false;
  #writeStatus = 0;
  /** The requests that complete with the present write, and those that wait for it. */
  #sent: WriteRequest[] | undefined = undefined;
  #queued: WriteRequest[] | undefined = undefined;
  #pendingBytes = 0;
  #shutdown: WriteRequest | undefined = undefined;

  constructor(tcp: TcpHandle, recordBytes: number | undefined) {
    this.#tcp = tcp;
    this.#recordBytes = recordBytes;
    tcp.owner = this;
    tcp.onread = onRawRead;
  }

  get fd(): number {
    return this.#tcp.fd;
  }

  /** The bytes, before encryption, of the requests that have not completed. */
  get writeQueueSize(): number {
    return this.#pendingBytes;
  }

  /** Undefined once the connection is closed. */
  get slices(): TlsSlices | undefined {
    return this.isClosed ? undefined : this.#slices;
  }

  get isClosed(): boolean {
    return this.#state === CLOSED;
  }

  getpeername(out: SocketName): number {
    return this.#tcp.getpeername(out);
  }

  setKeepAlive(on: boolean, delaySeconds: number): number {
    return this.#tcp.setKeepAlive(on, delaySeconds);
  }

  /** The bytes that have arrived, before decryption. */
  get arrivedBytes(): number {
    return (this.#tcp as { bytesRead?: number }).bytesRead ?? 0;
  }

  // -- the handshake -------------------------------------------------------------------------------------------

  /** Holds input for `startHandshake`. `rest` is the input that was read together with a PROXY header. */
  awaitHandshake(rest: Buffer): void {
    this.#state = WAITING;
    this.#holdHello(rest);
  }

  #holdHello(bytes: Buffer): void {
    const held = this.#held;
    if (bytes.length > 0) this.#held = Buffer.concat([held ?? NO_BYTES, bytes]);
    this.#updateReading();
    const owner = this.owner as TlsStreamOwner;
    if (held === undefined && this.#held !== undefined) owner.onClientHello();
    if (this.#held !== undefined) owner.onHelloHeld(this.#held.length);
  }

  startHandshake(context: TlsContext): void {
    context.prepare();
    const tls = tlsBinding!.wrap(this.#tcp, context.native!, true, false);
    this.#tls = tls;
    TLS_MEMORY.count(HANDLE_COST, 1);
    this.#state = HANDSHAKE;
    tls.owner = this;
    tls.onread = onRead;
    tls.onhandshakedone = onHandshakeDone;
    tls.onerror = onError;
    tls.useUserBuffer(this.#readBuffer);
    if (context.requestsCertificate) tls.setVerifyMode(true, context.requiresCertificate);
    const hello = this.#held!;
    this.#held = undefined;
    tls.receive(hello);
    this.#updateReading();
  }

  handshakeDone(): void {
    if (this.#state !== HANDSHAKE) return;
    this.#state = FINISHED;
    (this.owner as TlsStreamOwner).checkCertificate(this.#tls!);
    setImmediate(onSecuredDue, this);
  }

  reportSecured(): void {
    if (this.#state !== FINISHED) return;
    this.#state = SECURED;
    this.#slices = new TlsSlices(this.#tls, this.#recordBytes);
    (this.owner as TlsStreamOwner).onSecured();
  }

  /** Lets the owner's `readStart` and `readStop` decide about input from now on. */
  open(): void {
    if (this.#state !== SECURED) return;
    this.#state = OPEN;
    this.#resumeInput();
  }

  fail(reason: string): void {
    if (this.#state !== CLOSED) (this.owner as TlsStreamOwner).onTlsFailure(reason);
  }

  // -- input ---------------------------------------------------------------------------------------------------

  useUserBuffer(buffer: Buffer): void {
    this.#readBuffer = buffer;
    this.#tcp.useUserBuffer(buffer);
  }

  readStart(): number {
    this.#isReadWanted = true;
    if (this.#state === RAW || this.#state === OPEN) this.#resumeInput();
    return 0;
  }

  readStop(): number {
    this.#isReadWanted = false;
    this.#updateReading();
    return 0;
  }

  /** Takes the length of input that has arrived before `startHandshake`, or a negative status. */
  receivedRaw(result: number): void {
    if (this.#state === RAW) this.onread();
    else if (result < 0) this.fail(HAS_LEFT);
    else this.#holdHello(this.#readBuffer.subarray(0, result));
  }

  /** Takes the length of decrypted input in the read buffer, or a negative status. */
  received(result: number): void {
    if (this.#state === FINISHED) this.reportSecured();
    if (this.#state === CLOSED || this.#endStatus !== 0 || result === 0) return;
    if (result < 0 && this.#state !== OPEN) return this.fail(HAS_LEFT);
    if (this.#state === OPEN && this.#isReadWanted && this.#held === undefined) return this.#deliver(result);
    if (result < 0) this.#endStatus = result;
    else this.#held = Buffer.concat([this.#held ?? NO_BYTES, this.#readBuffer.subarray(0, result)]);
    this.#updateReading();
  }

  deliverHeld(): void {
    while (this.#state === OPEN && this.#isReadWanted) {
      const held = this.#held;
      if (held === undefined) {
        if (this.#endStatus < 0) this.#deliver(this.#endStatus);
        break;
      }
      const length = held.copy(this.#readBuffer);
      this.#held = length < held.length ? held.subarray(length) : undefined;
      this.#deliver(length);
    }
    this.#updateReading();
  }

  #deliver(result: number): void {
    if (result < 0) this.#endStatus = 1;
    streamState[READ_RESULT] = result;
    this.onread();
  }

  #resumeInput(): void {
    if (this.#held !== undefined || this.#endStatus < 0) setImmediate(onHeldDue, this);
    this.#updateReading();
  }

  #updateReading(): void {
    const state = this.#state;
    if (state === CLOSED) return;
    const hasCapacity =
      state === RAW || state === OPEN
        ? this.#isReadWanted && this.#held === undefined
        : state !== WAITING || (this.#held?.length ?? 0) < WAITING_BYTES_MAX;
    const isWanted = hasCapacity && this.#endStatus === 0;
    if (isWanted === this.#isReading) return;
    this.#isReading = isWanted;
    const status = isWanted ? this.#tcp.readStart() : this.#tcp.readStop();
    if (status !== 0) this.fail('the socket cannot be read');
  }

  // -- output --------------------------------------------------------------------------------------------------

  writeBuffer(request: WriteRequest, bytes: Buffer): number {
    this.#slices!.note(bytes);
    if (this.#isWriting) (this.#queued ??= []).push(request);
    else {
      const tcp = this.#tcp;
      const before = tcp.bytesWritten;
      const status = this.#write(bytes);
      if (status !== 0) return status;
      if (tcp.writeQueueSize === 0 && tcp.bytesWritten - before >= this.#tls!.writeQueueSize) {
        streamState[WRITE_WAS_ASYNC] = 0;
        return 0;
      }
      this.#sent = [request];
    }
    this.#pendingBytes += bytes.length;
    streamState[WRITE_WAS_ASYNC] = 1;
    return 0;
  }

  /** Starts a write, and returns its status if it fails at once. */
  #write(bytes: Buffer): number {
    const request = new tcpBinding!.WriteWrap();
    request.oncomplete = onWritten;
    request.socket = this;
    this.#isWriting = true;
    return this.#tls!.writeBuffer(request, bytes) || this.#writeStatus;
  }

  written(status: number): void {
    if (this.#state === CLOSED) return;
    const done = this.#sent;
    const next = this.#queued;
    this.#sent = next;
    this.#queued = undefined;
    this.#isWriting = false;
    this.#writeStatus = status;
    if (status === 0 && next !== undefined)
      this.#writeStatus = this.#write(
        next.length === 1 ? next[0]!.bytes! : Buffer.concat(next.map(({ bytes }) => bytes!)),
      );
    if (this.#writeStatus !== 0) return this.#failWrites(done);
    if (done !== undefined) this.#complete(done);
    const request = this.#shutdown;
    if (request === undefined || this.#isWriting || this.isClosed) return;
    this.#shutdown = undefined;
    const result = this.#tls!.shutdown(request);
    if (result !== 0) request.oncomplete!(result);
  }

  #complete(requests: readonly WriteRequest[]): void {
    for (const request of requests) {
      this.#pendingBytes -= request.bytes!.length;
      request.oncomplete!(0);
    }
  }

  /**
   * One failed request suffices, because the owner then writes no more. Without one, the next write or read fails too.
   * A write that fails at once calls `written` from within `written`, and no request may complete twice.
   */
  #failWrites(done: readonly WriteRequest[] | undefined): void {
    const request = (done ?? this.#sent)?.[0] ?? this.#shutdown;
    this.#sent = this.#shutdown = undefined;
    if (!this.isClosed) request?.oncomplete?.(this.#writeStatus);
  }

  shutdown(request: WriteRequest): number {
    if (!this.#isWriting) return this.#tls!.shutdown(request);
    this.#shutdown = request;
    return 0;
  }

  close(done?: (this: OwnedHandle) => void): void {
    this.#closeBy('close', done);
  }

  reset(done?: (this: OwnedHandle) => void): void {
    this.#closeBy('reset', done);
  }

  #closeBy(method: 'close' | 'reset', done: ((this: OwnedHandle) => void) | undefined): void {
    this.#state = CLOSED;
    this.#held = undefined;
    this.#slices?.release();
    this.#tcp[method](() => {
      if (this.#tls !== undefined) TLS_MEMORY.count(HANDLE_COST, -1);
      this.#tls?.destroySSL();
      this.#tls = undefined;
      done?.call(this);
    });
  }
}

// All handles share these functions, because closures per connection would waste memory.
function onRawRead(this: OwnedHandle): void {
  (this.owner as TlsStream).receivedRaw(streamState[READ_RESULT]!);
}

function onRead(this: TlsHandle): void {
  (this.owner as TlsStream).received(streamState[READ_RESULT]!);
}

function onHandshakeDone(this: TlsHandle): void {
  (this.owner as TlsStream).handshakeDone();
}

function onError(this: TlsHandle, error: Error & { reason?: string }): void {
  (this.owner as TlsStream).fail(error.reason ?? error.message);
}

function onWritten(this: WriteRequest, status: number): void {
  (this.socket as TlsStream).written(status);
}

function onSecuredDue(stream: TlsStream): void {
  stream.reportSecured();
}

function onHeldDue(stream: TlsStream): void {
  stream.deliverHeld();
}
