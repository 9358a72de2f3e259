import type { RpcFailure } from './failure.js';
import type { BidiHandler, BidiWriter, Caller } from './handler.js';
import type { ServedStream, StreamParts } from './served.js';
import type { StreamCall } from './transport.js';
import { MALFORMED, TOO_LARGE } from './wire.js';

/** The server side of a bidirectional stream. */
export class ServedBidiStream implements StreamCall<unknown>, ServedStream {
  readonly caller: Caller;
  private readonly parts: StreamParts;
  private readonly handler: BidiHandler<unknown>;
  private isClosed = false;
  /** The transport takes no more for now. */
  private isBlocked = false;
  /** The handler takes no more for now. */
  private isHeld = false;
  private needsDrain = false;

  constructor(parts: StreamParts, open: (writer: BidiWriter<unknown>) => BidiHandler<unknown>) {
    this.parts = parts;
    this.caller = parts.context;
    parts.served.streams.add(this);
    this.handler = open({
      caller: parts.context,
      send: message => this.send(message),
      pause: () => this.hold(),
      resume: () => this.release(),
      end: () => this.finish(),
    });
  }

  draining(): void {
    if (!this.isClosed) this.handler.draining?.();
  }

  write(body: unknown): boolean {
    if (this.isClosed) return true;
    const { wire, method } = this.parts;
    const message = wire.decode(method.request, body, method.messageBytesMax);
    if (message === MALFORMED) this.failed({ kind: 'aborted', detail: 'a message cannot be read' });
    else this.handler.message(message);
    return !this.isHeld;
  }

  pause(): void {
    this.isBlocked = true;
  }

  resume(): void {
    this.isBlocked = false;
    if (!this.needsDrain || this.isClosed) return;
    this.needsDrain = false;
    this.handler.writable?.();
  }

  /** The caller has no more to send. */
  end(): void {
    if (!this.isClosed) this.handler.ended?.();
  }

  cancel(): void {
    this.close();
  }

  failed(failure: RpcFailure): void {
    if (this.close()) this.parts.sink.failed(failure);
  }

  stop(failure: RpcFailure): void {
    this.failed(failure);
  }

  private finish(): void {
    if (this.close()) this.parts.sink.ended();
  }

  /** A message that is too large ends the stream. */
  private send(message: unknown): boolean {
    if (this.isClosed) return true;
    const { wire, method, sink } = this.parts;
    const body = wire.encode(method.response, message, method.messageBytesMax);
    if (body === TOO_LARGE) {
      const detail = `a message is larger than ${method.messageBytesMax} bytes`;
      this.failed({ kind: 'unknown-outcome', detail });
    } else sink.message(body);
    this.needsDrain ||= this.isBlocked;
    return !this.isBlocked;
  }

  private hold(): void {
    this.isHeld = true;
  }

  private release(): void {
    if (!this.isHeld) return;
    this.isHeld = false;
    if (!this.isClosed) this.parts.sink.writable();
  }

  private close(): boolean {
    if (this.isClosed) return false;
    this.isClosed = true;
    this.parts.served.streamClosed(this);
    this.handler.closed?.();
    return true;
  }
}
