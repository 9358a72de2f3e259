import type { RpcFailure } from './failure.js';
import type { BidiStreamMethod, Methods, UnaryMethod } from './service.js';

/** The tenant and the deadline of a call. */
export interface Caller {
  readonly tenant: string;
  /** Milliseconds that were left when the request came; Infinity for streams. */
  readonly deadlineMs: number;
}

/** Takes a handler's response, now or later. Only the first response counts. */
export interface Reply<Response> {
  readonly caller: Caller;
  /** True once the call has a response, was cancelled or is past its deadline. */
  readonly isOver: boolean;
  done(value: Response): void;
  failed(failure: RpcFailure): void;
}

/** The server's end of a stream both ways. */
export interface BidiWriter<Response> {
  readonly caller: Caller;
  /** Always accepts the message. Returns false if the sender should wait for `writable`. */
  send(message: Response): boolean;
  /** Stops and starts the delivery of messages. */
  pause(): void;
  resume(): void;
  end(): void;
}

export interface BidiHandler<Request> {
  message(message: Request): void;
  /** The caller has no more to send. */
  ended?(): void;
  writable?(): void;
  /** The server is draining, and waits a limited time for this stream to end. */
  draining?(): void;
  /** Called when either side has ended the stream. */
  closed?(): void;
}

/** The handler type for a method. A handler that throws is a bug, and stops the thread like any other bug. */
export type Handler<M> =
  M extends UnaryMethod<infer Request, infer Response>
    ? (request: Request, reply: Reply<Response>) => void
    : M extends BidiStreamMethod<infer Request, infer Response, infer _Balance>
      ? (writer: BidiWriter<Response>) => BidiHandler<Request>
      : never;

export type Handlers<M extends Methods> = { readonly [K in keyof M]: Handler<M[K]> };
