/** One connection of tcp-handle.ts. */

import { getSystemErrorName } from 'node:util';
import { NO_BYTES } from '../../../../common/base/bytes.js';
import { containErrors, isConnectionError } from '../../../../common/base/connection-error.js';
import { sendQueueBytes } from '../../../../common/base/io/libc.js';
import { plainAddress } from '../../../../common/base/ip.js';
import {
  type Accept,
  type ClientCertificate,
  type ClientSocket,
  type CloseCause,
  SLOT,
  type Slot,
  type SocketHandler,
  type SocketQueues,
  type SocketTable,
  type TransportName,
} from '../../transport.js';
import { httpErrorFor } from '../http-visitor.js';
import { type ProxiedTls, ProxyHeaderParser } from '../proxy-protocol.js';
import {
  loadTcpBinding,
  type OwnedHandle,
  type SocketName,
  type TcpHandle,
  type WriteRequest,
} from './tcp-binding.js';
import type { HandleListener } from './tcp-handle.js';

type ProbedHandle = OwnedHandle & Pick<TcpHandle, 'setKeepAlive' | 'fd'>;

const UV_EOF = -4095;
const READ_BYTES = 64 * 1024;

/** A write has failed. The input that the kernel still has is delivered as in OPEN, and the close follows it. */
const BROKEN = -1;
const OPEN = 0;
/** The FIN is queued behind the pending output, and input is discarded. */
const ENDING = 1;
/**
 * The FIN is sent and the client's is awaited, so that close() does not cause a reset that discards the last output.
 */
const FINISHED = 2;
const CLOSED = 3;

const binding = loadTcpBinding();
const streamState = binding?.streamBaseState ?? new Int32Array(8);
const READ_RESULT = binding?.kReadBytesOrError ?? 0;
const WRITE_WAS_ASYNC = binding?.kLastWriteWasAsync ?? 0;

/** Every handle of this thread reads into this one: libuv delivers a read before it starts the next. */
const readBuffer = binding === undefined ? NO_BYTES : Buffer.allocUnsafeSlow(READ_BYTES);

/** A write request stays unused while the kernel takes whole writes, which is nearly always. */
let spareRequest: WriteRequest | undefined;

function newWriteRequest(): WriteRequest {
  const request = new binding!.WriteWrap();
  request.oncomplete = onWritten;
  request.socket = undefined;
  request.bytes = undefined;
  request.parts = undefined;
  return request;
}

export class HandleSocket implements ClientSocket {
  handler: SocketHandler | undefined = undefined;
  proxyHeader: ProxyHeaderParser | undefined;
  certificate: ClientCertificate | undefined = undefined;
  /** True until the first bytes after any PROXY header arrive. */
  #isNew = true;
  /** The listener's list of its sockets, so that it can destroy them all. */
  next: HandleSocket | undefined = undefined;
  previous: HandleSocket | undefined = undefined;
  readonly handle: ProbedHandle;
  readonly listener: HandleListener;
  readonly slot: Slot;
  #state = OPEN;
  #paused = false;
  #reading = false;
  #wasPaused = false;
  #isProbed = false;
  /** The input that was read while the socket was paused. An empty buffer stands for the end of the client's stream. */
  #held: Buffer | undefined = undefined;
  #clientEnded = false;
  /** Writes that the kernel has not taken whole. */
  #writesPending = 0;
  #cause: CloseCause | undefined = undefined;
  #timer: NodeJS.Timeout | undefined = undefined;
  #address: string | undefined = undefined;
  #port = 0;

  constructor(handle: ProbedHandle, listener: HandleListener, slot: Slot) {
    handle.useUserBuffer(readBuffer);
    handle.onread = onRead;
    handle.owner = this;
    this.handle = handle;
    this.listener = listener;
    this.slot = slot;
    this.proxyHeader = listener.proxyProtocol ? new ProxyHeaderParser() : undefined;
  }

  get transport(): TransportName {
    return this.listener.transport;
  }

  /** The reason for the log if the connection ends before it has a handler, or undefined if that is no failure. */
  get rejection(): string | undefined {
    return 'the connection does not begin with a PROXY header';
  }

  get admitted(): boolean {
    return this.slot === SLOT.ADMITTED;
  }

  get remoteAddress(): string {
    if (this.#address === undefined) this.#readRemoteAddress();
    return this.#address!;
  }

  get remotePort(): number {
    if (this.#address === undefined) this.#readRemoteAddress();
    return this.#port;
  }

  get pendingBytes(): number {
    return this.#writesPending === 0 || this.#state === CLOSED ? 0 : this.handle.writeQueueSize;
  }

  get holdsClose(): boolean {
    return this.#state === BROKEN;
  }

  write(bytes: Buffer): number {
    if (this.#state !== OPEN || bytes.length === 0) return this.pendingBytes;
    const request = spareRequest ?? newWriteRequest();
    return this.#afterWrite(request, this.handle.writeBuffer(request, bytes), bytes, undefined);
  }

  writev(parts: Buffer[]): number {
    if (this.#state !== OPEN) return this.pendingBytes;
    if (this.handle.writev === undefined) return this.write(Buffer.concat(parts));
    const request = spareRequest ?? newWriteRequest();
    return this.#afterWrite(request, this.handle.writev(request, parts, true), undefined, parts);
  }

  #afterWrite(
    request: WriteRequest,
    status: number,
    bytes: Buffer | undefined,
    parts: Buffer[] | undefined,
  ): number {
    if (status !== 0) {
      spareRequest = request;
      this.#failWrite(status);
      return 0;
    }
    if (streamState[WRITE_WAS_ASYNC] === 0) {
      spareRequest = request;
      return this.#writesPending === 0 ? 0 : this.handle.writeQueueSize;
    }
    spareRequest = undefined;
    request.socket = this;
    request.bytes = bytes;
    request.parts = parts;
    this.#writesPending++;
    return this.handle.writeQueueSize;
  }

  probe(seconds: number): void {
    if (this.#isProbed || this.#state !== OPEN) return;
    this.#isProbed = true;
    this.handle.setKeepAlive(true, seconds);
  }

  pause(): void {
    if (this.#paused || this.#state > OPEN) return;
    this.#paused = true;
    // The first pause lasts until CONNACK, and few clients send during it. Not stopping the read saves three system
    // calls.
    if (this.#wasPaused) this.#updateReading();
    this.#wasPaused = true;
  }

  resume(): void {
    if (!this.#paused || this.#state > OPEN) return;
    this.#paused = false;
    if (this.#held === undefined) this.#updateReading();
    else setImmediate(onHeldDue, this);
  }

  end(hasLeft = false): void {
    if (this.#state === BROKEN) this.destroy();
    if (this.#state !== OPEN) return;
    if (hasLeft && this.#writesPending === 0) return this.#closeAtOnce();
    this.#state = ENDING;
    this.#held = undefined;
    this.setTimer(this.listener.endTimeoutMs);
    // Input is still read and discarded, because the client's FIN confirms that it has the last output.
    this.#updateReading();
    if (this.#isClosed()) return;
    const request = new binding!.ShutdownWrap();
    request.oncomplete = onShutdown;
    request.socket = this;
    const status = this.handle.shutdown(request);
    if (status !== 0) this.#fail(status);
  }

  destroy(): void {
    if (this.#state === CLOSED) return;
    this.#state = CLOSED;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.handle.close(onHandleClosed);
  }

  reset(): void {
    if (this.#state !== OPEN) return this.destroy();
    this.#state = CLOSED;
    this.clearTimer();
    this.handle.reset(onHandleClosed);
  }

  undeliveredBytes(): number {
    return this.#state === CLOSED ? 0 : sendQueueBytes(this.handle.fd);
  }

  queuesIn(sockets: SocketTable): SocketQueues | undefined {
    // `remoteAddress` may come from a PROXY header.
    const name: SocketName = {};
    if (this.#state === CLOSED || this.handle.getpeername(name) !== 0) return undefined;
    return sockets.find(this.listener.port, name.address!, name.port!);
  }

  /** Does not wait for the handle's callback, which would be one more call from the event loop. */
  #closeAtOnce(): void {
    this.#state = CLOSED;
    this.clearTimer();
    this.handle.close();
    this.closed();
  }

  /** Sets the client's address, which may come from a PROXY header. */
  setRemote(address: string, port: number): void {
    this.#address = plainAddress(address);
    this.#port = port;
  }

  setProxied({ certificate }: ProxiedTls): void {
    this.certificate = certificate;
  }

  /** Passes the socket to the acceptor, and starts reading unless the handler has paused it. */
  start(accept: Accept): void {
    this.handler = accept(this);
    this.#updateReading();
  }

  /** Reads the PROXY header before there is a handler. */
  startHeader(timeoutMs: number): void {
    this.#readRemoteAddress(); // The log needs the address, which a closed socket no longer has.
    this.setTimer(timeoutMs);
    this.#updateReading();
  }

  receiveRest(rest: Buffer): void {
    if (this.#state !== OPEN || this.#rejectsHttp(rest, rest.length)) return;
    if (this.#paused) this.#hold(rest);
    else this.handler!.onData(rest, 0, rest.length);
  }

  #hold(bytes: Buffer): void {
    this.#held = bytes;
    this.#updateReading();
    this.handler!.onHeld?.(bytes.length);
  }

  deliverHeld(): void {
    const held = this.#held;
    if (held === undefined || this.#paused || this.#state > OPEN) return;
    this.#held = undefined;
    if (held.length === 0) return this.readFailed(UV_EOF);
    this.handler!.onData(held, 0, held.length);
    this.#updateReading();
  }

  setTimer(timeoutMs: number): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(onSocketTimeout, timeoutMs, this);
  }

  clearTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  readDone(length: number): void {
    if (this.#state > OPEN) return;
    if (this.#isNew) {
      if (this.proxyHeader !== undefined) {
        const chunk = Buffer.from(readBuffer.subarray(0, length));
        this.containErrors(() => this.listener.receiveProxyHeader(this, this.proxyHeader!, chunk));
        return;
      }
      if (this.#rejectsHttp(readBuffer, length)) return;
    }
    if (this.#paused) return this.#hold(Buffer.from(readBuffer.subarray(0, length)));
    const handler = this.handler!;
    const { memory } = handler;
    const start = memory.take(readBuffer, length);
    handler.onData(memory.bytes, start, start + length, true);
  }

  #rejectsHttp(bytes: Buffer, length: number): boolean {
    if (!this.#isNew) return false;
    this.#isNew = false;
    const response = this.listener.servesHttp ? undefined : httpErrorFor(bytes, 0, length);
    if (response === undefined) return false;
    this.#cause = { kind: 'protocol', reason: 'an HTTP request' };
    this.write(response);
    this.end();
    return true;
  }

  readFailed(status: number): void {
    if (this.#paused && this.#state <= OPEN) {
      this.#clientEnded = true;
      if (status !== UV_EOF) this.#cause = { kind: 'error', code: getSystemErrorName(status) };
      return this.#hold(NO_BYTES);
    }
    if (status !== UV_EOF || this.#state === BROKEN) {
      this.#fail(status);
      return;
    }
    this.#clientEnded = true;
    if (this.#state === FINISHED || (this.#state === OPEN && this.#writesPending === 0)) this.destroy();
    else if (this.#state === OPEN) this.end();
  }

  written(status: number): void {
    if (this.#state === CLOSED || this.#state === BROKEN) return;
    this.#writesPending--;
    if (status < 0) this.#failWrite(status);
    else if (this.#writesPending === 0 && this.#state === OPEN) this.handler!.onDrain();
  }

  shutdownDone(status: number): void {
    if (this.#state === CLOSED) return;
    if (status < 0) this.#fail(status);
    else if (this.#clientEnded) this.destroy();
    else this.#state = FINISHED;
  }

  timedOut(): void {
    if (this.#state === OPEN || this.#state === ENDING) {
      this.#cause = {
        kind: 'limit',
        reason: this.#state === OPEN ? 'no PROXY header in time' : 'could not flush in time',
      };
    }
    this.destroy();
  }

  closed(): void {
    this.listener.forget(this);
    this.handler?.onClose(this.#cause);
    this.listener.settle();
  }

  /** Runs a step of the connection's start, and closes the socket if it throws. */
  containErrors(step: () => void): void {
    containErrors(step, reason => this.breakProtocol(reason));
  }

  /** The reason for the log if `containErrors` has closed the socket. */
  get internalError(): string | undefined {
    const cause = this.#cause;
    return cause?.kind === 'protocol' && isConnectionError(cause.reason) ? cause.reason : undefined;
  }

  breakProtocol(reason: string): void {
    this.#cause ??= { kind: 'protocol', reason };
    this.destroy();
  }

  /** Reading follows from the state; before the acceptor has returned, only a PROXY header is read. */
  #updateReading(): void {
    const ready = this.handler !== undefined || this.proxyHeader !== undefined;
    const wanted =
      this.#state <= OPEN ? ready && !this.#paused : this.#state === ENDING && !this.#clientEnded;
    if (wanted === this.#reading || this.#state === CLOSED) return;
    this.#reading = wanted;
    const status = wanted ? this.handle.readStart() : this.handle.readStop();
    if (status !== 0) this.#fail(status);
  }

  #isClosed(): boolean {
    return this.#state === CLOSED;
  }

  #failWrite(status: number): void {
    if (this.#state !== OPEN) return this.#fail(status);
    this.#cause ??= { kind: 'error', code: getSystemErrorName(status) };
    this.#state = BROKEN;
    this.#writesPending = 0;
    this.setTimer(this.listener.endTimeoutMs);
  }

  #fail(status: number): void {
    if (this.#state === CLOSED) return;
    this.#cause ??= { kind: 'error', code: getSystemErrorName(status) };
    this.destroy();
  }

  #readRemoteAddress(): void {
    const name: SocketName = {};
    const status = this.#state === CLOSED ? -1 : this.handle.getpeername(name);
    this.setRemote(status === 0 ? (name.address ?? '') : '', status === 0 ? (name.port ?? 0) : 0);
  }
}

// All handles share these functions, because closures per connection would waste memory.
function onRead(this: OwnedHandle): void {
  const length = streamState[READ_RESULT]!;
  if (length > 0) (this.owner as HandleSocket).readDone(length);
  else if (length < 0) (this.owner as HandleSocket).readFailed(length);
}

function onWritten(this: WriteRequest, status: number): void {
  const socket = this.socket as HandleSocket;
  this.socket = undefined;
  this.bytes = undefined;
  this.parts = undefined;
  socket.written(status);
}

function onShutdown(this: WriteRequest, status: number): void {
  (this.socket as HandleSocket).shutdownDone(status);
}

function onHeldDue(socket: HandleSocket): void {
  socket.deliverHeld();
}

function onSocketTimeout(socket: HandleSocket): void {
  socket.timedOut();
}

function onHandleClosed(this: OwnedHandle): void {
  (this.owner as HandleSocket).closed();
}
