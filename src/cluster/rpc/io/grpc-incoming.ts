import { type Metadata, ServerInterceptingCall, status } from '@grpc/grpc-js';
import { Fifo } from '../../../common/base/fifo.js';
import { type RpcFailure, rpcFailure } from '../failure.js';
import type { Call, CallContext, RpcEndpoint, StreamCall, StreamSink, UnarySink } from '../transport.js';
import {
  asBuffer,
  type Destination,
  failureStatus,
  type GrpcLimits,
  tooLarge,
  unmarked,
} from './grpc-wire.js';
import type { BufferingCall } from './held-bytes.js';

type NextCall = ConstructorParameters<typeof ServerInterceptingCall>[0];
type Listener = Parameters<NextCall['start']>[0];

export interface IncomingOwner {
  readonly limits: GrpcLimits;
  readonly endpoint: RpcEndpoint;
  /** The server is draining and accepts no new calls. */
  readonly isDraining: boolean;
  destination(headers: Metadata): Destination | undefined;
  started(call: IncomingCall): void;
  ended(call: IncomingCall): void;
}

const NO_MESSAGE = { readMessageSize: 0, readMessageRemaining: 0 };
const NOT_OURS = rpcFailure('aborted', 'the headers of the call are not readable');
const DRAINING = rpcFailure('unavailable', 'the server is shutting down and takes no new calls');
const CUT_SHORT = rpcFailure('unknown-outcome', 'the caller cut its stream short');
const ONE_MESSAGE = rpcFailure('aborted', 'a unary call carries one message');

/**
 * A call that has arrived. It takes the place of the handlers that @grpc/grpc-js would run (as an interceptor may), and
 * so does without their Node streams, which would buffer 16 messages, whatever they weigh, before they push back.
 */
export abstract class IncomingCall extends ServerInterceptingCall implements Listener, BufferingCall {
  protected readonly call: NextCall;
  protected readonly owner: IncomingOwner;
  /** The call was answered, refused or lost. Further output of the service is ignored. */
  protected isOver = false;
  /** The bytes of responses that HTTP/2 has not accepted yet. */
  protected unsentBytes = 0;

  constructor(call: NextCall, owner: IncomingOwner) {
    super(call);
    this.call = call;
    this.owner = owner;
  }

  /** The bytes buffered for this call. gRPC does not report partial messages, so this inspects its decoder. */
  get heldBytes(): number {
    const { decoder } = this.call as { decoder?: { readMessageSize: number; readMessageRemaining: number } };
    const { readMessageSize, readMessageRemaining } = decoder ?? NO_MESSAGE;
    return this.unsentBytes + (readMessageRemaining === 0 ? 0 : readMessageSize - readMessageRemaining);
  }

  get endpoint(): string {
    return this.call.getPeer();
  }

  override start(): void {
    this.owner.started(this);
    this.call.start(this);
  }

  onReceiveMetadata(headers: Metadata): void {
    if (this.owner.isDraining) return this.fail(DRAINING);
    const destination = this.owner.destination(headers);
    if (destination === undefined) return this.fail(NOT_OURS);
    this.begin(destination);
  }

  abstract onReceiveMessage(body: Buffer): void;

  abstract onReceiveHalfClose(): void;

  /** gRPC calls this at the end of every call, including successful ones. */
  onCancel(): void {
    this.unsentBytes = 0;
    if (this.finish()) this.lost();
    else this.owner.ended(this);
  }

  protected abstract begin(destination: Destination): void;

  /** Called when the caller is gone. */
  protected abstract lost(): void;

  /** Marks the call as over. Returns true only the first time. */
  protected finish(): boolean {
    if (this.isOver) return false;
    this.isOver = true;
    // The owner keeps counting a call until its response has been sent.
    if (this.unsentBytes === 0) this.owner.ended(this);
    return true;
  }

  protected taken(bytes: number): void {
    this.unsentBytes -= bytes;
    if (this.isOver && this.unsentBytes <= 0) this.owner.ended(this);
  }

  protected succeed(): void {
    if (this.finish()) this.call.sendStatus({ code: status.OK, details: '', metadata: null });
  }

  protected fail(failure: RpcFailure): void {
    if (this.finish()) this.call.sendStatus(failureStatus(failure));
  }
}

export class IncomingUnary extends IncomingCall implements UnarySink {
  private destination: Destination | undefined;
  private running: Call | undefined;
  private hasBody = false;

  onReceiveMessage(body: Buffer): void {
    if (this.isOver) return;
    if (this.hasBody) return this.refuseMore();
    this.hasBody = true;
    // The end of the request is read while the call is answered.
    this.call.startRead();
    const { method, tenant, server } = this.destination!;
    const deadlineMs = Math.max(Number(this.call.getDeadline()) - Date.now(), 0);
    const context: CallContext = { deadlineMs, tenant, server };
    this.running = this.owner.endpoint.unary(method, body, context, this);
  }

  onReceiveHalfClose(): void {
    if (!this.hasBody) this.fail(ONE_MESSAGE);
  }

  done(body: Uint8Array): void {
    if (this.isOver) return;
    const { messageBytesMax } = this.owner.limits;
    if (body.length > messageBytesMax) return this.fail(responseTooLarge(body.length, messageBytesMax));
    this.unsentBytes = body.length;
    this.call.sendMessage(asBuffer(body), () => this.taken(body.length));
    this.succeed();
  }

  failed(failure: RpcFailure): void {
    this.fail(failure);
  }

  protected begin(destination: Destination): void {
    this.destination = destination;
    this.call.startRead();
  }

  protected lost(): void {
    this.running?.cancel();
  }

  /** Ends a unary call that carries a second message. No ShoalMQ client sends one, so the exact code matters little. */
  private refuseMore(): void {
    this.running?.cancel();
    this.fail(rpcFailure('unknown-outcome', ONE_MESSAGE.detail));
  }
}

/** Returns the failure for a call that was executed but whose response is too large to send. */
function responseTooLarge(bytes: number, bytesMax: number): RpcFailure {
  return rpcFailure('unknown-outcome', `the answer: ${tooLarge(bytes, bytesMax).detail}`);
}

/** The server's end of a stream. It passes the caller's messages to the service, and is the sink for the service's messages. */
export class IncomingStream extends IncomingCall implements StreamSink {
  private target: StreamCall | undefined;
  /** Lengths of the messages that HTTP/2 has not taken yet. */
  private readonly waiting = new Fifo<number>();
  /** The service was paused because the caller is not reading. */
  private isFull = false;
  /** The service accepts no more of the caller's messages for now. */
  private isBlocked = false;
  private hasEnded = false;
  private isReading = false;
  private isPulling = false;
  private readonly onTaken = () => this.messageTaken();

  onReceiveMessage(message: Buffer): void {
    this.isReading = false;
    if (this.isOver || this.hasEnded) return;
    const body = unmarked(message);
    if (body === undefined) {
      this.hasEnded = true;
      this.target!.end();
    } else {
      this.isBlocked = !this.target!.write(body);
    }
    this.pull();
  }

  /** A half-close without END_MARK precedes the reset of a cancelling caller, so the service is cancelled at once. */
  onReceiveHalfClose(): void {
    this.isReading = false;
    if (this.hasEnded || this.isOver) return;
    this.fail(CUT_SHORT);
    this.lost();
  }

  message(body: Uint8Array): void {
    if (this.isOver) return;
    const { messageBytesMax, streamBufferBytes } = this.owner.limits;
    if (body.length > messageBytesMax) {
      this.fail(responseTooLarge(body.length, messageBytesMax));
      this.target?.cancel();
      return;
    }
    this.waiting.push(body.length);
    this.unsentBytes += body.length;
    this.call.sendMessage(asBuffer(body), this.onTaken);
    if (this.isFull || this.unsentBytes < streamBufferBytes) return;
    this.isFull = true;
    this.target?.pause();
  }

  writable(): void {
    this.isBlocked = false;
    this.pull();
  }

  ended(): void {
    this.succeed();
  }

  failed(failure: RpcFailure): void {
    this.fail(failure);
  }

  protected begin({ method, tenant, server, deadlineMs }: Destination): void {
    this.target = this.owner.endpoint.stream(method, { deadlineMs, tenant, server }, this);
    if (this.isFull) this.target.pause();
    this.pull();
  }

  protected lost(): void {
    this.target?.cancel();
  }

  /** Reads in a loop. gRPC delivers buffered messages synchronously, so recursion would overflow the stack. */
  private pull(): void {
    if (this.isPulling || this.target === undefined) return;
    this.isPulling = true;
    while (!this.isReading && !this.isBlocked && !this.isOver) {
      this.isReading = true;
      this.call.startRead();
    }
    this.isPulling = false;
  }

  private messageTaken(): void {
    this.taken(this.waiting.shift()!);
    if (this.isOver || !this.isFull || this.unsentBytes > this.owner.limits.streamBufferBytes / 2) return;
    this.isFull = false;
    this.target!.resume();
  }
}
