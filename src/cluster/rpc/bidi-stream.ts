import type { Task } from './agenda.js';
import type { Context, Placement } from './context.js';
import { type Dependent, Server } from './directory.js';
import { type RpcFailure, rpcFailure } from './failure.js';
import type { Balance, BidiStreamMethod } from './service.js';
import type { StreamCall } from './transport.js';
import { MALFORMED, TOO_LARGE } from './wire.js';

export interface BidiSink<Response> {
  message(message: Response): void;
  /** Called when the server accepts messages again, after `send` has returned false. */
  writable?(): void;
  /** The server has ended the stream. Exactly one of `ended` and `failed` is called, unless the stream is cancelled. */
  ended(): void;
  /** After `unknown-outcome`, the sent messages may or may not have arrived. */
  failed(failure: RpcFailure): void;
}

/** A bidirectional stream to one server. It fails when that server is gone. */
export class BidiStream<Request, Response> implements Dependent, Task {
  private readonly path: string;
  private readonly method: BidiStreamMethod<Request, Response, Balance>;
  private readonly sink: BidiSink<Response>;
  private readonly server: Server | undefined;
  private readonly stream: StreamCall<unknown> | undefined;
  private isOver = false;
  /** A failure that has not been reported to the sink yet. */
  private failure: RpcFailure | undefined;
  private readonly context: Context;

  constructor(
    path: string,
    method: BidiStreamMethod<Request, Response, Balance>,
    context: Context,
    placement: Placement,
    sink: BidiSink<Response>,
  ) {
    this.path = path;
    this.method = method;
    this.context = context;
    this.sink = sink;
    const { tenant, key } = placement;
    const picked = context.routing.pick(method.balance, tenant, key, undefined);
    if (!(picked instanceof Server)) {
      this.failSoon(picked);
      return;
    }
    this.server = picked;
    picked.join(this);
    const call = { deadlineMs: Number.POSITIVE_INFINITY, tenant, server: picked.id };
    this.stream = picked.endpoint.stream(path, call, {
      message: body => this.onMessage(body),
      writable: () => sink.writable?.(),
      ended: () => {
        if (this.finish()) sink.ended();
      },
      failed: failure => this.fail(failure),
    });
  }

  /** The id of the stream's server. */
  get target(): string | undefined {
    return this.server?.id;
  }

  /** Always accepts the message. Returns false if the sender should wait for `writable`. */
  send(message: Request): boolean {
    if (this.isOver || this.stream === undefined) return true;
    const { method } = this;
    const body = this.server!.wire.encode(method.request, message, method.messageBytesMax);
    if (body === TOO_LARGE) {
      this.stream.cancel();
      this.failSoon(rpcFailure('aborted', `${this.path}: larger than ${method.messageBytesMax} bytes`));
      return true;
    }
    return this.stream.write(body);
  }

  /** Stops and starts the delivery of messages. */
  pause(): void {
    this.stream?.pause();
  }

  resume(): void {
    this.stream?.resume();
  }

  /** Ends the sending side. Messages from the server still arrive. */
  end(): void {
    this.stream?.end();
  }

  /** Cancels the stream. The sink is not called again. */
  cancel(): void {
    if (this.finish()) this.stream?.cancel();
  }

  run(): void {
    this.fail(this.failure!);
  }

  serverGone(server: Server): void {
    this.stream?.cancel();
    this.fail(rpcFailure('unknown-outcome', `${this.path}: server ${server.id} is gone`));
  }

  private onMessage(body: unknown): void {
    const { method } = this;
    const message = this.server!.wire.decode(method.response, body, method.messageBytesMax);
    if (message !== MALFORMED) {
      this.sink.message(message);
      return;
    }
    this.stream?.cancel();
    this.fail(rpcFailure('unknown-outcome', `${this.path}: a message cannot be read`));
  }

  private fail(failure: RpcFailure): void {
    if (!this.finish()) return;
    if (this.server !== undefined) this.server.failed++;
    this.sink.failed(failure);
  }

  private failSoon(failure: RpcFailure): void {
    this.failure = failure;
    this.context.agenda.soon(this);
  }

  private finish(): boolean {
    if (this.isOver) return false;
    this.isOver = true;
    this.server?.leave(this);
    return true;
  }
}
