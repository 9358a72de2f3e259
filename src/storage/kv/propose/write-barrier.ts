import { assert } from '../../../common/base/assert.js';
import type { WaitOutcome } from '../../../common/base/wait-group.js';
import type { Marks } from '../../../common/contract/stores.js';

/** Carries write barrier messages between the store threads of different nodes. */
export interface WriteBarrierWire {
  /** Returns the peer numbers of the other nodes' store threads. */
  peers(): Iterable<number>;
  /** Returns true if `peers` leaves out a store that has stalled. */
  skipsPeer?(): boolean;
  /** Asks a peer to answer once all writes that are pending on its node have been applied. */
  request(peer: number, round: number): void;
  respond(peer: number, round: number, marks: Marks): void;
}

/** The rings from the other threads of the store's node. */
export interface Rings {
  /** Returns a function that tells whether all frames which are in the rings now, or wait for room in them, have been read. */
  mark(): () => boolean;
}

/** The writes that a store has accepted and not yet applied. */
export interface PendingWrites {
  /** Calls `run` once all writes that are pending now have been applied, or after `timeoutMs`. */
  whenDone(run: () => void, timeoutMs: number): void;
  /** Returns the applied index of each range. */
  marks(): Marks;
}

/** The local replicas from which a store serves reads. */
export interface LocalReplicas {
  /**
   * Returns true if the local replica has not applied `index` yet, and false for a range that this store does not read.
   */
  lacks(range: number, index: number): boolean;
}

/** The outcome is 'timed-out' also if the barrier has left out a store that has stalled or lost its link. */
type Reader = (outcome: WaitOutcome) => void;

interface Round {
  readonly number: number;
  /** The peers that have not answered yet. {@link SELF} stands for this thread. */
  readonly missing: Set<number>;
  /** The index that the local replica of each range must reach. */
  readonly marks: Map<number, number>;
  readonly runs: readonly Reader[];
  skipsPeer: boolean;
  readonly dueMs: number;
}

interface BarrierRequest {
  readonly peer: number;
  readonly round: number;
  /** Returns whether the frames that were in the rings when the request arrived have been read. */
  readonly isRead: () => boolean;
  /** The time at which the sender has ended its round without a response. */
  readonly dueMs: number;
}

/** Round numbers travel as u32, and start again after this one. The higher ones belong to the store proxy. */
const ROUND_MAX = 0x7fff_ffff;
const SELF = 0;
/** The barrier releases its readers after this long even if a peer has not answered. */
const WAIT_MS = 1_000;

/**
 * Delays a reader until it can see every write that any node had accepted before the reader arrived.
 *
 * A new subscriber receives the messages that are published from then on, and looks up the retained messages that were
 * published before. It could miss a message in both ways: the message is routed before the subscription is known, and
 * is still on its way into the range when the range is scanned. The reader therefore waits until all writes in flight
 * have been applied locally. The barrier drains the rings from this node's other threads once more, and asks every
 * other node to do the same. One round serves all readers that arrived during the previous round.
 * Each round asks for all pending writes, so it includes those for which an earlier one has timed out.
 */
export class WriteBarrier {
  /** The number of readers whose wait has timed out. */
  timeouts = 0;
  private readonly rings: Rings;
  private readonly wire: WriteBarrierWire;
  private readonly store: PendingWrites & LocalReplicas;
  private readonly nowMs: () => number;
  private gathered: Reader[] = [];
  private round: Round | undefined;
  private lastNumber = 0;
  /** Barrier requests that can be answered only after all rings have been drained. */
  private requests: BarrierRequest[] = [];

  /** `nowMs` must read a monotonic clock. */
  constructor(
    rings: Rings,
    wire: WriteBarrierWire,
    store: PendingWrites & LocalReplicas,
    nowMs: () => number,
  ) {
    this.rings = rings;
    this.wire = wire;
    this.store = store;
    this.nowMs = nowMs;
  }

  /** True if a barrier request waits only for a call of `polled`. */
  get isWaiting(): boolean {
    return this.requests.some(({ isRead }) => isRead());
  }

  /** Calls `run` once all writes that any node has accepted so far can be read locally. */
  after(run: Reader): void {
    this.gathered.push(run);
    if (this.round === undefined) this.begin();
  }

  private begin(): void {
    assert(this.round === undefined, 'a write barrier has one round at a time');
    this.lastNumber = (this.lastNumber % ROUND_MAX) + 1;
    const number = this.lastNumber;
    const missing = new Set(this.wire.peers());
    for (const peer of missing) this.wire.request(peer, number);
    missing.add(SELF);
    const dueMs = this.nowMs() + WAIT_MS;
    const skipsPeer = this.wire.skipsPeer?.() === true;
    this.round = { number, skipsPeer, missing, marks: new Map(), runs: this.gathered, dueMs };
    this.gathered = [];
    this.onRequest(SELF, number);
  }

  onRequest(peer: number, round: number): void {
    this.requests.push({ peer, round, isRead: this.rings.mark(), dueMs: this.nowMs() + WAIT_MS });
  }

  /** Answers the barrier requests for which the rings are now drained. Call it after each poll. */
  polled(): void {
    if (this.requests.length === 0) return;
    const { requests } = this;
    this.requests = [];
    for (const request of requests) {
      if (request.isRead()) this.store.whenDone(() => this.isDone(request), WAIT_MS);
      else this.requests.push(request);
    }
  }

  private isDone({ peer, round }: BarrierRequest): void {
    if (peer === SELF) this.onResponse(SELF, round, NO_MARKS);
    else this.wire.respond(peer, round, this.store.marks());
  }

  onResponse(peer: number, number: number, marks: Marks): void {
    const { round } = this;
    if (round?.number !== number) return;
    for (const [range, index] of marks) round.marks.set(range, Math.max(round.marks.get(range) ?? 0, index));
    this.settle(peer);
  }

  /** Stops waiting for a peer that is gone. */
  lost(peer: number): void {
    if (this.round === undefined) return;
    this.round.skipsPeer ||= this.round.missing.has(peer);
    this.settle(peer);
  }

  private settle(peer: number): void {
    this.round!.missing.delete(peer);
    this.checkApplied();
  }

  /** Ends the round if all peers have answered and the local replicas have reached their marks. */
  checkApplied(): void {
    const { round } = this;
    if (round === undefined || round.missing.size > 0) return;
    for (const [range, index] of round.marks) if (this.store.lacks(range, index)) return;
    this.end();
  }

  /** Ends the round and the requests that have timed out. Call it several times a second. */
  tick(): void {
    if (this.requests.length > 0) this.requests = this.requests.filter(({ dueMs }) => this.nowMs() < dueMs);
    if (this.round !== undefined && this.nowMs() >= this.round.dueMs) this.end();
  }

  private end(): void {
    assert(this.round !== undefined, 'a round of a write barrier ends once');
    const { runs, skipsPeer, dueMs } = this.round;
    // A store also answers when its own wait has timed out, which is never before `dueMs`.
    const outcome = skipsPeer || this.nowMs() >= dueMs ? 'timed-out' : 'complete';
    this.round = undefined;
    if (outcome === 'timed-out') this.timeouts += runs.length;
    for (const run of runs) run(outcome);
    if (this.round === undefined && this.gathered.length > 0) this.begin();
  }
}

const NO_MARKS: Marks = new Map();

/** The rings of a store that handles all its input before each turn. */
export const NO_RINGS: Rings = { mark: () => () => true };
