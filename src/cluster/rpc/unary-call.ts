import { backoffMs } from '../../common/base/backoff.js';
import { jittered } from '../underlay/chance.js';
import type { Alarm, Task } from './agenda.js';
import type { Context } from './context.js';
import { type Dependent, Server } from './directory.js';
import { type RpcFailure, type RpcResult, rpcFailure } from './failure.js';
import type { UnaryMethod } from './service.js';
import type { Call, UnarySink } from './transport.js';
import { MALFORMED, TOO_LARGE, type Wire } from './wire.js';

const RETRY_MS = 20;
const RETRY_MS_MAX = 1_000;
/** The limit on attempts. With pauses of up to a second, the deadline usually ends a call first. */
export const ATTEMPTS_MAX = 64;

/** The limit on unknown outcomes over a healthy connection. Their cause, such as an oversized answer, would recur. */
const UNKNOWN_OUTCOMES_MAX = 3;

/** The state that all calls of one method of one client share. */
export interface UnaryScope<Request, Response> {
  readonly context: Context;
  readonly path: string;
  readonly method: UnaryMethod<Request, Response>;
  /** Calls under way, and the bytes of their requests. */
  open: number;
  bytes: number;
}

/**
 * One unary call, from request to response. It picks a server, retries on another where that is allowed, and responds
 * exactly once, by its deadline. It never responds synchronously.
 */
export class UnaryCall<Request, Response> implements Call, UnarySink<unknown>, Alarm, Task, Dependent {
  dueMs = 0;
  heapIndex = -1;
  private readonly scope: UnaryScope<Request, Response>;
  private readonly request: Request;
  private readonly tenant: string;
  private readonly deadlineMs: number;
  private readonly deadlineAtMs: number;
  private callback: ((result: RpcResult<Response>) => void) | undefined;
  /** The server of the current attempt, and that of the last attempt. */
  private server: Server | undefined;
  private lastServer: Server | undefined;
  private link: Call | undefined;
  /** The request as encoded by `wire`. It is encoded once for all servers that use the same wire. */
  private body: unknown;
  private wire: Wire | undefined;
  private bodyBytes = 0;
  private attempts = 0;
  private unknownOutcomes = 0;
  private isEnded = false;
  /** The failure of the last attempt, or a refusal that has not been reported yet. */
  private failure: RpcFailure | undefined;
  /** Whether some attempt was sent and has an unknown outcome. */
  private isInDoubt = false;

  constructor(
    scope: UnaryScope<Request, Response>,
    request: Request,
    tenant: string,
    deadlineMs: number,
    done: (result: RpcResult<Response>) => void,
  ) {
    this.scope = scope;
    this.request = request;
    this.tenant = tenant;
    this.deadlineMs = deadlineMs;
    this.deadlineAtMs = scope.context.agenda.nowMs + deadlineMs;
    this.callback = done;
    scope.open++;
  }

  begin(): void {
    this.attempt(true);
  }

  /** Fails a call that was never sent. The caller is told at the end of the turn. */
  refuse(failure: RpcFailure): void {
    this.failure = failure;
    this.scope.context.agenda.soon(this);
  }

  run(): void {
    this.response(this.failure!);
  }

  done(body: unknown): void {
    if (this.isEnded) return;
    const { method } = this.scope;
    const value = this.server!.wire.decode(method.response, body, method.messageBytesMax);
    if (value === MALFORMED)
      this.response(rpcFailure('unknown-outcome', `${this.where()}: the answer cannot be read`));
    else this.response({ kind: 'ok', value });
  }

  failed(failure: RpcFailure): void {
    if (this.isEnded) return;
    this.server!.failed++;
    this.settle(failure, false);
  }

  serverGone(): void {
    this.link?.cancel();
    this.settle(rpcFailure('unknown-outcome', `${this.where()}: the server is gone`), false);
  }

  due(nowMs: number): void {
    if (nowMs < this.deadlineAtMs) {
      this.attempt(false);
      return;
    }
    const isUnderWay = this.server !== undefined;
    if (isUnderWay) this.server!.failed++;
    this.link?.cancel();
    const last = this.failure === undefined ? '' : `; before: ${this.failure.detail}`;
    if (isUnderWay || this.isInDoubt)
      this.response(rpcFailure('deadline', `${this.where()}: no answer in time${last}`));
    else this.response(rpcFailure('unavailable', `${this.where()}: no server took it in time${last}`));
  }

  cancel(): void {
    if (this.isEnded) return;
    const isInDoubt = this.server !== undefined || this.isInDoubt;
    this.link?.cancel();
    this.response(
      rpcFailure(isInDoubt ? 'unknown-outcome' : 'aborted', `${this.scope.path}: cancelled by the caller`),
    );
  }

  private attempt(isFirst: boolean): void {
    const { context, path, method } = this.scope;
    const { agenda } = context;
    const key = method.keyOf(this.request);
    const picked = context.routing.pick(method.balance, this.tenant, key, this.lastServer);
    if (!(picked instanceof Server)) {
      this.settle(picked, isFirst);
      return;
    }
    if (this.wire !== picked.wire) {
      this.wire = picked.wire;
      this.body = picked.wire.encode(method.request, this.request, method.messageBytesMax);
      this.weigh(this.body === TOO_LARGE ? 0 : picked.wire.sizeOf(this.body));
    }
    if (this.body === TOO_LARGE) {
      this.refuse(
        rpcFailure('aborted', `${path}: the request is larger than ${method.messageBytesMax} bytes`),
      );
      return;
    }
    this.attempts++;
    this.server = picked;
    this.lastServer = picked;
    picked.begun++;
    picked.underWay++;
    // A local server enforces the deadline and fails its calls when it stops, so no alarm is needed here.
    if (picked.isLocal) agenda.cancel(this);
    else {
      picked.dependents.add(this);
      agenda.at(this, this.deadlineAtMs);
    }
    const remainingMs = isFirst ? this.deadlineMs : this.deadlineAtMs - agenda.nowMs;
    const call = { deadlineMs: remainingMs, tenant: this.tenant, server: picked.id };
    this.link = picked.endpoint.unary(path, this.body, call, this);
  }

  /** Retries or fails the call after an attempt has failed or no server was available. */
  private settle(failure: RpcFailure, isFirst: boolean): void {
    this.release();
    this.failure = failure;
    if (failure.kind === 'unknown-outcome') {
      this.isInDoubt = true;
      if (this.lastServer!.isUsable) this.unknownOutcomes++;
    }
    if (!this.mayTryAgain(failure)) {
      if (isFirst) this.refuse(failure);
      else this.response(failure);
      return;
    }
    const { context } = this.scope;
    const { agenda } = context;
    if (this.attempts === 1 && this.hasOther()) {
      this.attempt(false);
      return;
    }
    const pauseMs = backoffMs(RETRY_MS, RETRY_MS_MAX, this.attempts);
    agenda.at(this, Math.min(agenda.nowMs + jittered(context.random, pauseMs), this.deadlineAtMs));
  }

  private mayTryAgain({ kind }: RpcFailure): boolean {
    const { method, context } = this.scope;
    if (context.isClosed || this.attempts >= ATTEMPTS_MAX || this.unknownOutcomes >= UNKNOWN_OUTCOMES_MAX)
      return false;
    // `server-not-found` is retried only if this call has already had a server.
    if (kind === 'server-not-found') return this.attempts > 0;
    // The request was certainly not started.
    if (kind === 'unavailable') return true;
    return kind === 'unknown-outcome' && method.idempotent;
  }

  private hasOther(): boolean {
    const { context, method } = this.scope;
    const key = method.keyOf(this.request);
    const other = context.routing.pick(method.balance, this.tenant, key, this.lastServer);
    return other instanceof Server && other !== this.lastServer;
  }

  private weigh(bytes: number): void {
    this.scope.bytes += bytes - this.bodyBytes;
    this.bodyBytes = bytes;
  }

  private where(): string {
    return this.lastServer === undefined ? this.scope.path : `${this.scope.path} at ${this.lastServer.id}`;
  }

  private release(): void {
    const { server } = this;
    if (server !== undefined) {
      server.underWay--;
      if (!server.isLocal) server.dependents.delete(this);
    }
    this.server = undefined;
    this.link = undefined;
  }

  private response(result: RpcResult<Response>): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.scope.open--;
    this.weigh(0);
    this.scope.context.agenda.cancel(this);
    this.release();
    // The transport's objects refer to this call until a major collection, and must not keep the result alive.
    const { callback } = this;
    this.callback = undefined;
    this.body = undefined;
    callback!(result);
  }
}
