import { BatchLimit, type BatchSettings } from '../base/batch.js';
import { Fifo } from '../base/fifo.js';
import { jittered } from '../underlay/chance.js';
import type { Alarm } from './agenda.js';
import type { Context, Placement, Reroutable } from './context.js';
import { type Dependent, Server } from './directory.js';
import { type RpcFailure, type RpcResult, rpcFailure } from './failure.js';
import type { Balance, PipelineMethod } from './service.js';
import type { StreamCall, StreamSink } from './transport.js';
import { ANSWERED, type Answer, failureOf, MALFORMED, MOVED, TOO_LARGE, type Wire } from './wire.js';

/** The upper limit on one pipeline's sent and waiting requests. */
export const DEPTH_MAX = 16_384;
const DEPTH_DEFAULT = 1_024;
/** The number of frames in flight: the server works on one while the next is being filled. */
const FRAMES_MAX = 2;
const FRAME_LIMITS: BatchSettings = { itemsMax: 1_024, inFlightMax: FRAMES_MAX, latencyTargetMs: 20 };
const FRAME_BYTES_MAX = 256 * 1_024;
/** The limit on the encoded bytes of sent and waiting requests. */
const BYTES_MAX = 32 * 1_024 * 1_024;
/** The fraction of its deadline that a request may be expected to take. The rest is a margin for changes of pace. */
const WAIT_SHARE_MAX = 0.5;
/** How long requests in flight may delay a move, and how long a server may stay silent beyond a deadline. */
const MOVE_MS_MAX = 5_000;
const STALL_MS = 5_000;
const RETRY_MS = 50;
const RETRY_MS_MAX = 2_000;
const SENDS_MAX = 64;

export interface PipelineOptions {
  /**
   * The limit on sent and waiting requests (default 1,024, at most 16,384). Further requests are `throttled` at once.
   */
  readonly depthMax?: number;
  /** The deadline of each request, counted from `send`. The default is the method's. */
  readonly deadlineMs?: number;
}

interface Item<Request, Response> {
  readonly request: Request;
  readonly deadlineAtMs: number;
  /** Undefined once it was answered. */
  done: ((result: RpcResult<Response>) => void) | undefined;
  body: unknown;
  wire: Wire | undefined;
  /** How often it was sent. */
  sends: number;
}

interface Frame {
  /** The number of its requests that are unanswered. */
  left: number;
  readonly requests: number;
  readonly sentMs: number;
  readonly wasFull: boolean;
}

/**
 * Sends ordered requests to the server that owns a key, many at a time. Each is answered once and by its deadline.
 *
 * Answers arrive in the order of the requests. Requests that are submitted while two frames are in flight leave
 * together (`base/batch.ts`). A request is `throttled` at once if the pipeline is full, or if the requests ahead of it
 * would take half its deadline at the recent pace. The target server can change at any time:
 *
 * - **The rules or the servers change, or the target drains.** Nothing new is sent there. The pipeline waits up to five
 *   seconds for the requests in flight, and sends the rest to the new target.
 * - **The target answers MOVED.** It has not started that request or any later one, and they go to the new target.
 * - **The stream breaks or the target is gone.** The requests in flight have an unknown outcome. Idempotent requests
 *   are sent again, ahead of the waiting ones. Others fail with `unknown-outcome`, and the requests waiting behind them
 *   are `aborted`, so that no request runs after one whose outcome is unknown. New requests start afresh.
 *
 * All requests of a pipeline have the same time-out, so the expired ones are always at the head. An expired request in
 * flight keeps its place until the server answers it.
 */
export class Pipeline<Request, Response> implements Alarm, Reroutable, Dependent {
  dueMs = 0;
  heapIndex = -1;
  private readonly path: string;
  private readonly method: PipelineMethod<Request, Response, Balance>;
  private readonly context: Context;
  private readonly placement: Placement;
  private readonly depthMax: number;
  private readonly deadlineMs: number;
  private readonly limit = new BatchLimit(FRAME_LIMITS);
  private readonly sent = new Fifo<Item<Request, Response>>();
  private readonly waiting = new Fifo<Item<Request, Response>>();
  private readonly frames = new Fifo<Frame>();
  /** The number of items at the head of `sent` that have already failed with `deadline`. */
  private expired = 0;
  /** The bytes of the encoded requests that are unanswered. */
  private bytes = 0;
  private server: Server | undefined;
  /** The previous target. Until there has been one, `server-not-found` fails the requests instead of being retried. */
  private lastServer: Server | undefined;
  private stream: StreamCall<unknown> | undefined;
  private sink: StreamSink<unknown> | undefined;
  private isBlocked = false;
  /** Something was answered on this stream. */
  private isProven = false;
  private isClosing = false;
  private isClosed = false;
  private movingSinceMs = Number.NaN;
  private heardMs = 0;
  private failures = 0;
  private retryAtMs = 0;

  constructor(
    path: string,
    method: PipelineMethod<Request, Response, Balance>,
    context: Context,
    placement: Placement,
    options: PipelineOptions,
  ) {
    this.path = path;
    this.method = method;
    this.context = context;
    this.placement = placement;
    this.depthMax = Math.min(options.depthMax ?? DEPTH_DEFAULT, DEPTH_MAX);
    this.deadlineMs = options.deadlineMs ?? method.deadlineMs;
    context.reroutables.add(this);
  }

  /** Requests that are sent or wait. */
  get depth(): number {
    return this.sent.length + this.waiting.length;
  }

  /** The id of the current target server. */
  get target(): string | undefined {
    return this.server?.id;
  }

  /**
   * Submits a request. `done` is called exactly once. It is called synchronously only if the request is refused:
   * `throttled`, or `aborted` because it is too large or follows `close`.
   */
  send(request: Request, done: (result: RpcResult<Response>) => void): void {
    if (this.isClosing) {
      done(rpcFailure('aborted', `${this.path}: the pipeline is closed`));
      return;
    }
    if (this.depth >= this.depthMax || this.bytes >= BYTES_MAX) {
      done(rpcFailure('throttled', `${this.path}: ${this.depth} requests are under way`));
      return;
    }
    const { nowMs } = this.context.agenda;
    if (this.isTooSlow(nowMs)) {
      const why = `${this.depth} requests are under way, and the server is too slow for more`;
      done(rpcFailure('throttled', `${this.path} at ${this.target}: ${why}`));
      return;
    }
    const deadlineAtMs = nowMs + this.deadlineMs;
    const item = { request, deadlineAtMs, done, body: undefined, wire: undefined, sends: 0 };
    if (this.server !== undefined && !this.encode(item, this.server.wire)) return;
    this.waiting.push(item);
    // Requests of one turn leave together. If there is no target, the same turn picks one.
    if (this.waiting.length === 1) this.context.agenda.soon(this);
  }

  /**
   * Returns whether a new request would wait too long. One frame may always wait, because only full frames measure the
   * pace.
   */
  private isTooSlow(nowMs: number): boolean {
    const { limit, waiting, depth } = this;
    return waiting.length >= limit.items && limit.expectedMs(depth, nowMs) > this.deadlineMs * WAIT_SHARE_MAX;
  }

  /** Like `send`, but returns a promise, which never rejects. */
  ask(request: Request): Promise<RpcResult<Response>> {
    return new Promise(resolve => this.send(request, resolve));
  }

  /** Refuses new requests and finishes the pending ones. */
  close(): void {
    this.isClosing = true;
    this.context.agenda.soon(this);
  }

  run(): void {
    this.pump();
  }

  // -- Sending ---------------------------------------------------------------------------------------------

  private pump(): void {
    if (this.isClosed) return;
    if (this.isMoving && this.sent.length === 0) this.detach('end');
    while (this.waiting.length > 0 && !this.isMoving && !this.isBlocked && this.frames.length < FRAMES_MAX) {
      if (this.stream === undefined && !this.attach()) break;
      this.sendFrame();
    }
    if (this.isClosing && this.depth === 0) this.finish();
    else this.arm();
  }

  private get isMoving(): boolean {
    return !Number.isNaN(this.movingSinceMs);
  }

  /**
   * Opens a stream to a target. Returns false if there is none; the waiting requests have then failed or await a retry.
   */
  private attach(): boolean {
    const { agenda, routing } = this.context;
    if (agenda.nowMs < this.retryAtMs) return false;
    const { tenant, key } = this.placement;
    // A server that has just failed may still be listed as usable, so it is avoided.
    const exclude = this.failures > 0 ? this.lastServer : undefined;
    const picked = routing.pick(this.method.balance, tenant, key, exclude);
    if (!(picked instanceof Server)) {
      if (picked.kind === 'server-not-found' && this.lastServer === undefined) this.failAll(picked);
      else this.backOff();
      return false;
    }
    this.server = picked;
    this.lastServer = picked;
    this.isProven = false;
    this.isBlocked = false;
    this.heardMs = agenda.nowMs;
    picked.join(this);
    const call = { deadlineMs: this.deadlineMs, tenant, server: picked.id };
    this.sink = this.makeSink();
    this.stream = picked.endpoint.stream(this.path, call, this.sink);
    return true;
  }

  /** Creates the sink of one stream. It ignores events after the pipeline has moved to another stream. */
  private makeSink(): StreamSink<unknown> {
    const ifCurrent = (handle: () => void) => {
      if (this.sink === sink) handle();
    };
    const sink: StreamSink<unknown> = {
      message: body => ifCurrent(() => this.onFrame(body)),
      room: () => ifCurrent(() => this.onRoom()),
      ended: () =>
        ifCurrent(() => this.onBroken(rpcFailure('unknown-outcome', 'the server ended the pipeline'))),
      failed: failure => ifCurrent(() => this.onBroken(failure)),
    };
    return sink;
  }

  private sendFrame(): void {
    const { wire } = this.server!;
    const most = this.limit.items;
    const bodies: unknown[] = [];
    let bytes = 0;
    while (bodies.length < most) {
      const item = this.waiting.at(0);
      if (item === undefined) break;
      if (!this.encode(item, wire)) {
        this.waiting.shift();
        continue;
      }
      const size = wire.sizeOf(item.body);
      if (bodies.length > 0 && bytes + size > FRAME_BYTES_MAX) break;
      bytes += size;
      bodies.push(item.body);
      item.sends++;
      this.waiting.shift();
      this.sent.push(item);
    }
    if (bodies.length === 0) return;
    const sentMs = this.context.agenda.nowMs;
    if (this.frames.length === 0) this.heardMs = sentMs;
    const frame = { left: bodies.length, requests: bodies.length, sentMs, wasFull: this.waiting.length > 0 };
    this.frames.push(frame);
    if (!this.stream!.write(wire.packRequests(bodies))) this.isBlocked = true;
  }

  /** Encodes a request. If it is too large, this fails the request and returns false. */
  private encode(item: Item<Request, Response>, wire: Wire): boolean {
    if (item.wire === wire) return true;
    const { method } = this;
    const body = wire.encode(method.request, item.request, method.messageBytesMax);
    if (body === TOO_LARGE) {
      this.answer(item, rpcFailure('aborted', `${this.path}: larger than ${method.messageBytesMax} bytes`));
      return false;
    }
    this.bytes += wire.sizeOf(body) - sizeOf(item);
    item.wire = wire;
    item.body = body;
    return true;
  }

  // -- Answers ---------------------------------------------------------------------------------------------

  private onFrame(body: unknown): void {
    const answers = this.server!.wire.unpackAnswers(body, this.sent.length);
    if (answers === MALFORMED) {
      this.stream!.cancel();
      this.onBroken(rpcFailure('unknown-outcome', 'answers that cannot be read'));
      return;
    }
    this.heardMs = this.context.agenda.nowMs;
    for (const answer of answers) {
      if (answer.status === MOVED) {
        this.onMoved();
        return;
      }
      this.isProven = true;
      this.failures = 0;
      this.onAnswer(answer);
    }
    this.context.agenda.soon(this);
  }

  private onAnswer({ status, body }: Answer): void {
    const item = this.sent.shift()!;
    if (this.expired > 0) this.expired--;
    const frame = this.frames.at(0)!;
    if (--frame.left === 0) {
      this.frames.shift();
      this.limit.settled(frame.requests, frame.sentMs, this.heardMs, frame.wasFull);
    }
    if (item.done === undefined) return;
    if (status !== ANSWERED) {
      this.answer(item, failureOf(status, String(body)) ?? unreadable(this.path));
      return;
    }
    const { method } = this;
    const value = this.server!.wire.decode(method.response, body, method.messageBytesMax);
    this.answer(item, value === MALFORMED ? unreadable(this.path) : { kind: 'ok', value });
  }

  private answer(item: Item<Request, Response>, result: RpcResult<Response>): void {
    const { done } = item;
    item.done = undefined;
    if (done === undefined) return;
    this.bytes -= sizeOf(item);
    done(result);
  }

  // -- Moves and failures ----------------------------------------------------------------------------------

  reconsider(): void {
    // The servers have changed, so the back-off ends early.
    if (this.server === undefined) {
      this.retryAtMs = 0;
      this.pump();
      return;
    }
    const { tenant, key } = this.placement;
    const isPlaced = this.context.routing.isPlaced(this.server, this.method.balance, tenant, key);
    if (isPlaced && this.isMoving) this.movingSinceMs = Number.NaN;
    else if (!isPlaced && !this.isMoving) this.movingSinceMs = this.context.agenda.nowMs;
    this.pump();
  }

  stop(failure: RpcFailure): void {
    this.stream?.cancel();
    this.detach('forget');
    for (const item of this.takeSent()) this.answer(item, rpcFailure('unknown-outcome', failure.detail));
    this.failAll(failure);
    this.isClosing = true;
    this.finish();
  }

  serverGone(server: Server): void {
    this.stream?.cancel();
    this.onBroken(rpcFailure('unknown-outcome', `server ${server.id} is gone`));
  }

  private onRoom(): void {
    this.isBlocked = false;
    this.pump();
  }

  /** Moves the first request that the server did not start, and all later ones, to another server in order. */
  private onMoved(): void {
    this.detach('cancel');
    this.requeueSent();
    this.backOff();
    this.context.agenda.soon(this);
  }

  private onBroken(failure: RpcFailure): void {
    if (this.server !== undefined) this.server.failed++;
    // `unavailable` means that no unanswered request was started. Other refusals mean the same only before the first
    // answer.
    const isUnread = failure.kind === 'unavailable' || (failure.kind !== 'unknown-outcome' && !this.isProven);
    const where = `${this.path} at ${this.server?.id}`;
    this.detach('forget');
    if (isUnread && failure.kind !== 'unavailable') {
      this.requeueSent();
      this.failAll(rpcFailure(failure.kind, `${where}: ${failure.detail}`));
    } else if (isUnread || this.method.idempotent) this.requeueSent();
    else this.failSent(`${where}: ${failure.detail}`);
    this.backOff();
    this.pump();
  }

  /** Puts the sent requests back ahead of the waiting ones, except for those that were sent SENDS_MAX times. */
  private requeueSent(): void {
    const again: Item<Request, Response>[] = [];
    for (const item of this.takeSent()) {
      if (item.done === undefined) continue;
      if (item.sends < SENDS_MAX) again.push(item);
      else this.answer(item, rpcFailure('unknown-outcome', `${this.path}: sent ${item.sends} times`));
    }
    this.waiting.prepend(again);
  }

  private failSent(detail: string): void {
    const sent = this.takeSent();
    // The waiting requests are aborted even if all sent ones have expired, because their outcome is still unknown.
    if (sent.length === 0) return;
    const waiting = this.waiting.takeAll();
    for (const item of sent) this.answer(item, rpcFailure('unknown-outcome', detail));
    const behind = rpcFailure(
      'aborted',
      `${detail}; not sent, because an earlier request has an unknown outcome`,
    );
    for (const item of waiting) this.answer(item, behind);
  }

  private failAll(failure: RpcFailure): void {
    for (const item of this.waiting.takeAll()) this.answer(item, failure);
  }

  private takeSent(): Item<Request, Response>[] {
    this.expired = 0;
    this.frames.takeAll();
    return this.sent.takeAll();
  }

  /** Schedules the next pick of a target: at once after the first failure, then with exponential back-off. */
  private backOff(): void {
    const { agenda, random } = this.context;
    const pauseMs =
      this.failures === 0 ? 0 : Math.min(RETRY_MS * 2 ** Math.min(this.failures, 10), RETRY_MS_MAX);
    this.failures++;
    this.retryAtMs = agenda.nowMs + jittered(random, pauseMs);
  }

  private detach(how: 'end' | 'cancel' | 'forget'): void {
    if (how === 'end') this.stream?.end();
    else if (how === 'cancel') this.stream?.cancel();
    this.server?.leave(this);
    this.server = undefined;
    this.stream = undefined;
    this.sink = undefined;
    this.isBlocked = false;
    this.movingSinceMs = Number.NaN;
  }

  private finish(): void {
    this.detach('end');
    this.isClosed = true;
    this.context.reroutables.delete(this);
    this.context.agenda.cancel(this);
  }

  // -- Time ------------------------------------------------------------------------------------------------

  due(nowMs: number): void {
    this.expire(nowMs);
    if (this.stream !== undefined && this.sent.length > 0) {
      const isStuck = nowMs >= this.movingSinceMs + MOVE_MS_MAX || nowMs >= this.stallAtMs;
      if (isStuck) {
        this.stream.cancel();
        this.onBroken(rpcFailure('unknown-outcome', 'the server has stopped answering'));
        return;
      }
    }
    this.pump();
  }

  private get stallAtMs(): number {
    return this.heardMs + this.deadlineMs + STALL_MS;
  }

  private expire(nowMs: number): void {
    for (; this.expired < this.sent.length; this.expired++) {
      const item = this.sent.at(this.expired)!;
      if (item.deadlineAtMs > nowMs) return;
      this.answer(item, rpcFailure('deadline', `${this.path} at ${this.target}: no answer in time`));
    }
    for (let item = this.waiting.at(0); item !== undefined; item = this.waiting.at(0)) {
      if (item.deadlineAtMs > nowMs) return;
      this.waiting.shift();
      const kind = item.sends > 0 ? 'deadline' : 'unavailable';
      this.answer(item, rpcFailure(kind, `${this.path}: no server took it in time`));
    }
  }

  /** Sets the alarm for whatever comes first. */
  private arm(): void {
    const next = this.sent.at(this.expired) ?? this.waiting.at(0);
    let dueMs = next?.deadlineAtMs ?? Number.POSITIVE_INFINITY;
    if (this.sent.length > 0) {
      dueMs = Math.min(dueMs, this.stallAtMs);
      if (this.isMoving) dueMs = Math.min(dueMs, this.movingSinceMs + MOVE_MS_MAX);
    }
    if (this.waiting.length > 0 && this.stream === undefined) dueMs = Math.min(dueMs, this.retryAtMs);
    if (dueMs === Number.POSITIVE_INFINITY) this.context.agenda.cancel(this);
    else if (dueMs !== this.dueMs || this.heapIndex < 0) this.context.agenda.at(this, dueMs);
  }
}

function sizeOf({ wire, body }: Item<unknown, never>): number {
  return wire === undefined ? 0 : wire.sizeOf(body);
}

function unreadable(path: string): RpcFailure {
  return rpcFailure('unknown-outcome', `${path}: the answer cannot be read`);
}
