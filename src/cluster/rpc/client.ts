import { type BidiSink, BidiStream } from './bidi-stream.js';
import type { Context } from './context.js';
import { type RpcResult, rpcFailure } from './failure.js';
import {
  type AnyMethod,
  type Balance,
  type BidiStreamMethod,
  type Methods,
  methodPath,
  type Service,
  type UnaryMethod,
} from './service.js';
import type { Call } from './transport.js';
import { UnaryCall, type UnaryScope } from './unary-call.js';

/** The limit on concurrent unary calls of one method. Further calls fail at once with `throttled`. */
export const CALLS_MAX = 65_536;
/** The limit on the request bytes of one method's concurrent unary calls. */
export const CALL_BYTES_MAX = 64 * 1_024 * 1_024;

export interface CallOptions {
  /** The tenant whose directive routes the call. The default '' matches only the directive for all tenants. */
  readonly tenant?: string;
  /** Milliseconds from now (default: the method's). */
  readonly deadlineMs?: number;
}

/** The options that choose a stream's server. `direct` needs the key, and round robin takes none. */
export type OpenOptions<B extends Balance> = { readonly tenant?: string } & (B extends 'direct'
  ? { readonly key: string }
  : { readonly key?: never });

/** The type of a client's caller for one method. */
export type Caller<M> =
  M extends UnaryMethod<infer Request, infer Response>
    ? UnaryCaller<Request, Response>
    : M extends BidiStreamMethod<infer Request, infer Response, infer B>
      ? BidiStreamCaller<Request, Response, B>
      : never;

export type Client<M extends Methods> = { readonly [K in keyof M]: Caller<M[K]> };

export function makeClient<M extends Methods>(service: Service<M>, context: Context): Client<M> {
  const callers = Object.entries(service.methods).map(([name, method]) => {
    const path = methodPath(service.name, name);
    return [name, makeCaller(path, method, context)] as const;
  });
  return Object.fromEntries(callers) as unknown as Client<M>;
}

function makeCaller(path: string, method: AnyMethod, context: Context): unknown {
  switch (method.kind) {
    case 'unary':
      return new UnaryCaller(path, method, context);
    case 'bidi-stream':
      return new BidiStreamCaller(path, method, context);
  }
}

export class UnaryCaller<Request, Response> {
  private readonly scope: UnaryScope<Request, Response>;

  constructor(path: string, method: UnaryMethod<Request, Response>, context: Context) {
    this.scope = { context, path, method, open: 0, bytes: 0 };
  }

  /** `done` is called exactly once, by the deadline, and not before this has returned. */
  call(request: Request, options: CallOptions, done: (result: RpcResult<Response>) => void): Call {
    const { scope } = this;
    const deadlineMs = options.deadlineMs ?? scope.method.deadlineMs;
    const call = new UnaryCall(scope, request, options.tenant ?? '', deadlineMs, done);
    if (scope.open > CALLS_MAX || scope.bytes > CALL_BYTES_MAX)
      call.refuse(rpcFailure('throttled', `${scope.path}: ${scope.open - 1} calls are under way`));
    else call.begin();
    return call;
  }

  /** Like `call`, but returns a promise, which never rejects. */
  request(request: Request, options: CallOptions = {}): Promise<RpcResult<Response>> {
    return new Promise(resolve => this.call(request, options, resolve));
  }
}

export class BidiStreamCaller<Request, Response, B extends Balance> {
  private readonly path: string;
  private readonly method: BidiStreamMethod<Request, Response, B>;
  private readonly context: Context;

  constructor(path: string, method: BidiStreamMethod<Request, Response, B>, context: Context) {
    this.path = path;
    this.method = method;
    this.context = context;
  }

  /** Opens a stream to one server. If that server goes away, the stream fails and the caller must open another. */
  open(options: OpenOptions<B>, sink: BidiSink<Response>): BidiStream<Request, Response> {
    const placement = { tenant: options.tenant ?? '', key: options.key ?? '' };
    return new BidiStream(this.path, this.method, this.context, placement, sink);
  }
}
