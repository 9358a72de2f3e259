import { type Channel, type Metadata, type StatusObject, status } from '@grpc/grpc-js';
import { Fifo } from '../../../common/base/fifo.js';
import { type RpcFailure, rpcFailure } from '../failure.js';
import type { Call, StreamCall, StreamSink, UnarySink } from '../transport.js';
import { asBuffer, END_MARK, failureOf, marked, tooLarge } from './grpc-wire.js';

type GrpcCall = ReturnType<Channel['createCall']>;

/** The part of the channel that a call needs. */
export interface CallOwner {
  readonly address: string;
  /** gRPC's name for the channel's address. A call that has no connection yet reports it as its peer. */
  readonly target: string;
  readonly messageBytesMax: number;
  readonly streamBufferBytes: number;
  /** Returns whether a cancelled call may be reset. Otherwise it is left to end by itself. */
  mayReset(): boolean;
  ended(call: OutgoingCall): void;
}

const NO_CONTEXT = {};
const CANCELLED = 'cancelled by the caller';

/**
 * One call in progress. It bypasses the client of grpc-js and its Node streams, which cost more than the call and hide when
 * a message has left. gRPC's own retries are off (grpc-transport.ts), so each call is tried once.
 */
export abstract class OutgoingCall implements Call {
  protected readonly call: GrpcCall;
  protected readonly owner: CallOwner;
  protected isOver = false;
  private isCancelled = false;

  constructor(call: GrpcCall, owner: CallOwner) {
    this.call = call;
    this.owner = owner;
  }

  cancel(): void {
    this.isCancelled = true;
    if (this.finish()) this.reset();
  }

  /** Fails the call because its channel is closing. */
  drop(): void {
    if (!this.finish()) return;
    const kind = this.isUnsent() ? 'unavailable' : 'unknown-outcome';
    const failure = rpcFailure(kind, `${this.owner.address}: the channel was closed`);
    this.call.cancelWithStatus(status.CANCELLED, CANCELLED);
    process.nextTick(() => this.notifyUnlessCancelled(failure));
  }

  /** Fails the call on the next tick, without waiting for gRPC. */
  refuse(failure: RpcFailure): void {
    if (!this.finish()) return;
    process.nextTick(() => this.notifyUnlessCancelled(failure));
  }

  onReceiveMetadata(_headers: Metadata): void {}

  protected reset(): void {
    this.call.cancelWithStatus(status.CANCELLED, CANCELLED);
  }

  abstract onReceiveMessage(body: Buffer): void;

  abstract onReceiveStatus(end: StatusObject): void;

  protected abstract notify(failure: RpcFailure): void;

  /** Marks the call as over, so that later gRPC events no longer reach the sink. Returns true only the first time. */
  protected finish(): boolean {
    if (this.isOver) return false;
    this.isOver = true;
    this.owner.ended(this);
    return true;
  }

  protected failure(end: StatusObject, isUnary: boolean): RpcFailure {
    return failureOf({ status: end, isUnsent: this.isUnsent(), isUnary }, this.owner.address);
  }

  /** Reports a failure later, so that the loss of the connection, which gRPC may notice second, is reported first. */
  protected notifyLater(failure: RpcFailure): void {
    setImmediate(() => this.notifyUnlessCancelled(failure));
  }

  private notifyUnlessCancelled(failure: RpcFailure): void {
    if (!this.isCancelled) this.notify(failure);
  }

  /** Returns whether no HTTP/2 stream was opened for the call. gRPC then reports the channel's address as the peer. */
  protected isUnsent(): boolean {
    const endpoint = this.call.getPeer();
    return endpoint === this.owner.target || endpoint === 'unknown';
  }
}

export class OutgoingUnary extends OutgoingCall {
  private readonly sink: UnarySink;
  private response: Buffer | undefined;

  constructor(call: GrpcCall, owner: CallOwner, sink: UnarySink) {
    super(call, owner);
    this.sink = sink;
  }

  start(headers: Metadata, body: Uint8Array): void {
    if (body.length > this.owner.messageBytesMax)
      return this.abandon(tooLarge(body.length, this.owner.messageBytesMax));
    this.call.start(headers, this);
    this.call.startRead();
    this.call.sendMessageWithContext(NO_CONTEXT, asBuffer(body));
    this.call.halfClose();
  }

  onReceiveMessage(body: Buffer): void {
    if (!this.isOver) this.response = body;
  }

  onReceiveStatus(end: StatusObject): void {
    if (!this.finish()) return;
    if (end.code !== status.OK) return this.sink.failed(this.failure(end, true));
    if (this.response !== undefined) return this.sink.done(this.response);
    this.sink.failed({
      kind: 'unknown-outcome',
      detail: `${this.owner.address}: it ended without an answer`,
    });
  }

  protected notify(failure: RpcFailure): void {
    this.sink.failed(failure);
  }

  /** Resets the call if the rate allows it. Otherwise the server ends it at its deadline. */
  protected override reset(): void {
    if (this.isUnsent() || this.owner.mayReset()) super.reset();
  }

  private abandon(failure: RpcFailure): void {
    this.refuse(failure);
    this.call.cancelWithStatus(status.CANCELLED, failure.detail);
  }
}

/**
 * The caller's end of a stream. gRPC takes the next message only when HTTP/2 has taken the previous one, which waits for the
 * server's flow-control window. The queue here therefore holds the messages that exceed that window.
 */
export class OutgoingStream extends OutgoingCall implements StreamCall {
  private readonly sink: StreamSink;
  private readonly queue = new Fifo<Uint8Array>();
  private waitingBytes = 0;
  private isSending = false;
  private needsDrain = false;
  private isEnding = false;
  private isPaused = false;
  private isReading = false;
  /** The message that was already requested when the caller paused, and the status if it arrived meanwhile. */
  private held: Buffer | undefined;
  private heldEnd: StatusObject | undefined;
  private readonly onTaken = () => this.taken();
  private readonly context = { callback: this.onTaken };

  constructor(call: GrpcCall, owner: CallOwner, sink: StreamSink) {
    super(call, owner);
    this.sink = sink;
  }

  start(headers: Metadata): void {
    this.call.start(headers, this);
    this.read();
  }

  write(body: Uint8Array): boolean {
    if (this.isOver || this.isEnding) return true;
    if (body.length > this.owner.messageBytesMax) {
      this.abandon(tooLarge(body.length, this.owner.messageBytesMax));
      return true;
    }
    this.push(marked(body));
    if (this.waitingBytes < this.owner.streamBufferBytes) return true;
    this.needsDrain = true;
    return false;
  }

  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    if (!this.isPaused) return;
    this.isPaused = false;
    process.nextTick(() => this.release());
  }

  end(): void {
    if (this.isEnding || this.isOver) return;
    this.isEnding = true;
    this.push(END_MARK);
  }

  onReceiveMessage(body: Buffer): void {
    this.isReading = false;
    if (this.isOver) return;
    if (this.isPaused) {
      this.held = body;
      return;
    }
    this.sink.message(body);
    if (!this.isPaused && !this.isOver && !this.isReading) this.read();
  }

  onReceiveStatus(end: StatusObject): void {
    if (this.isPaused && end.code === status.OK) {
      this.heldEnd = end;
      return;
    }
    if (!this.finish()) return;
    if (end.code === status.OK) this.sink.ended();
    else this.notifyLater(this.failure(end, false));
  }

  protected notify(failure: RpcFailure): void {
    this.sink.failed(failure);
  }

  private release(): void {
    if (this.isPaused || this.isOver) return;
    const { held } = this;
    this.held = undefined;
    if (held !== undefined) this.onReceiveMessage(held);
    else if (!this.isReading) this.read();
    if (this.heldEnd !== undefined) this.onReceiveStatus(this.heldEnd);
  }

  private read(): void {
    this.isReading = true;
    this.call.startRead();
  }

  private push(message: Uint8Array): void {
    this.waitingBytes += message.length;
    this.queue.push(message);
    if (!this.isSending) this.send();
  }

  private send(): void {
    this.isSending = true;
    this.call.sendMessageWithContext(this.context, asBuffer(this.queue.at(0)!));
  }

  private taken(): void {
    if (this.isOver) return;
    this.waitingBytes -= this.queue.shift()!.length;
    this.isSending = false;
    if (this.queue.length > 0) this.send();
    else if (this.isEnding) this.call.halfClose();
    if (!this.needsDrain || this.waitingBytes > this.owner.streamBufferBytes / 2) return;
    this.needsDrain = false;
    this.sink.writable();
  }

  private abandon(failure: RpcFailure): void {
    this.refuse(failure);
    this.call.cancelWithStatus(status.CANCELLED, failure.detail);
  }
}
