import { type ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { compareKeys } from '../keys.js';
import { type Boundary, intersection, overlap } from '../kv.js';
import { randomU53 } from '../replicated/identity.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';
import { GATEWAY_MESSAGE, type GatewayWire, readSpan, writeSpan } from './gateway-wire.js';
import type { RangeDirectory } from './range-directory.js';
import type { ReadBarrier } from './read-barrier.js';

export interface ReadRequest {
  /** The number under which the handler is registered. */
  readonly kind: number;
  /** The keys that the request concerns. The range that holds the first of them answers. */
  readonly span: Boundary;
  /** The handler's input, which must not change until the request has ended. */
  readonly body?: Uint8Array;
  /** True if only the range's leader may answer. */
  readonly atLeader?: boolean;
  /** The default is `TIMINGS.refuseAfterMs`. */
  readonly timeoutMs?: number;
  /** After this long, any replica may answer from a state that may be stale. */
  readonly staleAfterMs?: number;
}

export interface ReadResponse {
  /** The part of the requested span that the response covers. A walk continues at its end. */
  readonly span: Boundary;
  /** The boundary of the range that has answered. */
  readonly boundary: Boundary;
  readonly body: Uint8Array;
}

/** A request at the replica that serves it. */
export interface ServedRead {
  /** The store that asks. */
  readonly from: number;
  /** The part of the requested span that the replica holds. */
  readonly span: Boundary;
  readonly body: Uint8Array;
  readonly replica: Replica;
  /** Sends the response, of which the bytes are copied. It may be called later, or never. */
  respond(body?: Uint8Array): void;
}

/** Handles a request between turns. A request may arrive several times, and at several replicas. */
export type ReadHandler = (read: ServedRead) => void;

const READ_MODE = { CURRENT: 0, LEADER: 1, STALE: 2 } as const;
/** An unanswered request is repeated after this long. */
const SILENCE_MS = 1_000;

interface Call {
  readonly id: number;
  readonly request: ReadRequest;
  readonly done: (response: ReadResponse | undefined) => void;
  readonly dueMs: number;
  readonly staleMs: number;
  /** The store that was asked last, or 0. */
  requested: number;
  repeatMs: number;
}

/**
 * Sends READ requests to the serving replica of a range, and serves those that reach this store. A handler runs once
 * its replica has applied every command that was committed before the request arrived. The asking store repeats a
 * request until it is answered or times out: each second, and at once when another store serves the range.
 *
 * The class is pure. Call `flush` in each turn, and `tick` several times a second.
 */
export class RangeReads {
  private readonly store: RaftStore;
  private readonly directory: RangeDirectory;
  private readonly wire: GatewayWire;
  private readonly barrier: ReadBarrier;
  private readonly handlers = new Map<number, ReadHandler>();
  private readonly calls = new Map<number, Call>();
  /** Call ids start at a random number, so that a response to this thread's previous incarnation matches none. */
  private lastId: number;
  private seenChanges = 0;

  constructor(store: RaftStore, directory: RangeDirectory, wire: GatewayWire, barrier: ReadBarrier) {
    this.store = store;
    this.directory = directory;
    this.wire = wire;
    this.barrier = barrier;
    this.lastId = Math.floor(randomU53(store.env.random) / 2);
    wire.on(GATEWAY_MESSAGE.READ, (from, body) => this.receive(from, body));
    wire.on(GATEWAY_MESSAGE.READ_RESPONSE, (_, body) => this.onResponse(body));
  }

  // -- Asking --------------------------------------------------------------------------------------------------

  /** Asks one range. `done` is called once and never from within this call, with undefined after a time-out. */
  request(request: ReadRequest, done: (response: ReadResponse | undefined) => void): void {
    const { timeoutMs = TIMINGS.refuseAfterMs, staleAfterMs = Number.POSITIVE_INFINITY } = request;
    const nowMs = this.nowMs;
    const [dueMs, staleMs] = [nowMs + timeoutMs, nowMs + staleAfterMs];
    const call = { id: ++this.lastId, request, done, dueMs, staleMs, requested: 0, repeatMs: nowMs };
    this.calls.set(call.id, call);
    this.send(call, nowMs);
  }

  /**
   * Asks all ranges of the span at once. The responses cover disjoint parts of it, and `done` receives the parts whose
   * requests have timed out.
   */
  requestEach(
    request: ReadRequest,
    each: (response: ReadResponse) => void,
    done: (missing: readonly Boundary[]) => void,
  ): void {
    const missing: Boundary[] = [];
    let open = 0;
    const requestPart = (span: Boundary) => {
      open++;
      this.request({ ...request, span }, response => {
        if (response === undefined) missing.push(span);
        else {
          each(response);
          if (compareKeys(response.span.end, span.end) < 0)
            requestAll({ start: response.span.end, end: span.end });
        }
        if (--open === 0) done(missing);
      });
    };
    const requestAll = (span: Boundary) => {
      const ranges = this.directory.ranges.filter(({ boundary }) => overlap(boundary, span));
      if (ranges.length === 0) requestPart(span);
      for (const { boundary } of ranges) requestPart(intersection(boundary, span));
    };
    requestAll(request.span);
  }

  private get nowMs(): number {
    return this.store.env.clock.monotonicMs();
  }

  private serverFor({ span, atLeader }: ReadRequest): number {
    const { directory } = this;
    const location = directory.find(span.start);
    if (location === undefined) return 0;
    return atLeader ? directory.leaderOf(location) : directory.serverOf(location);
  }

  private send(call: Call, nowMs: number): void {
    const { directory, wire } = this;
    const { kind, span, body = NO_BYTES, atLeader } = call.request;
    const location = directory.find(span.start);
    const server = this.serverFor(call.request);
    const isStale = nowMs >= call.staleMs;
    if (location !== undefined && (server === 0 || server === call.requested)) directory.probe(location);
    call.requested = server;
    call.repeatMs = server === 0 ? nowMs : Math.min(nowMs + SILENCE_MS, isStale ? Infinity : call.staleMs);
    const mode = isStale ? READ_MODE.STALE : atLeader ? READ_MODE.LEADER : READ_MODE.CURRENT;
    writeSpan(wire.begin().u53(call.id).u8(kind).u8(mode), span).raw(body);
    const stores = isStale && server !== this.store.id ? (location?.stores ?? []) : [server];
    for (const store of stores) if (store !== 0) wire.send(store, GATEWAY_MESSAGE.READ);
  }

  private onResponse(reader: ByteReader): void {
    const call = this.calls.get(reader.u53());
    if (call === undefined) return;
    if (reader.u8() === 0) {
      call.repeatMs = this.nowMs;
      return;
    }
    const boundary = readSpan(reader);
    this.calls.delete(call.id);
    call.done({
      span: intersection(boundary, call.request.span),
      boundary,
      body: reader.raw(reader.remaining),
    });
  }

  /** Repeats the requests whose ranges have another serving replica now. */
  flush(): void {
    if (this.seenChanges === this.directory.changes) return;
    this.seenChanges = this.directory.changes;
    for (const call of this.calls.values())
      if (this.serverFor(call.request) !== call.requested) this.send(call, this.nowMs);
  }

  tick(): void {
    const { nowMs } = this;
    for (const call of [...this.calls.values()])
      if (nowMs >= call.dueMs) {
        this.calls.delete(call.id);
        call.done(undefined);
      } else if (nowMs >= call.repeatMs) this.send(call, nowMs);
  }

  // -- Serving -------------------------------------------------------------------------------------------------

  serve(kind: number, handler: ReadHandler): void {
    this.handlers.set(kind, handler);
  }

  private receive(from: number, reader: ByteReader): void {
    const { directory, wire } = this;
    const id = reader.u53();
    const handler = this.handlers.get(reader.u8());
    const mode = reader.u8();
    const span = readSpan(reader);
    const body = reader.raw(reader.remaining);
    const replica = directory.replicaAt(span.start);
    const mayServe = () =>
      replica !== undefined &&
      directory.replicaAt(span.start) === replica &&
      (mode !== READ_MODE.LEADER || replica.isLeader);
    const run = (isCurrent: boolean) => {
      if (!isCurrent || !mayServe()) {
        directory.tell(from, span);
        return wire.send(from, GATEWAY_MESSAGE.READ_RESPONSE, wire.begin().u53(id).u8(0));
      }
      const { boundary } = replica!.descriptor!;
      const response = (bytes: Uint8Array = NO_BYTES) =>
        wire.send(
          from,
          GATEWAY_MESSAGE.READ_RESPONSE,
          writeSpan(wire.begin().u53(id).u8(1), boundary).raw(bytes),
        );
      handler?.({ from, span: intersection(boundary, span), body, replica: replica!, respond: response });
    };
    if (mode === READ_MODE.STALE || !mayServe()) run(true);
    else this.barrier.afterIn(replica!, run);
  }
}
