import type { MonotonicClock } from '../../../common/base/env.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';

interface Reader {
  readonly run: () => void;
  readonly dueMs: number;
}

/** Receives true if the replica is current, and false if it could not find out. */
type RangeReader = (isCurrent: boolean) => void;

/** One read request, sent to all ranges of the service on behalf of several readers. */
interface ReadRequest {
  readers: Reader[];
  /** The epoch of each range that has not answered yet, by range id. A response at another epoch covers other keys. */
  readonly open: Map<number, number>;
}

/** The default time-out, after which a reader proceeds with the local state even though it may be stale. */
const WAIT_MS = 1_000;

/**
 * Makes reads of local replicas linearizable: it delays a reader until the local replicas have applied every command
 * that was committed before the reader arrived. All readers of one turn share one request to the leaders, and a store
 * that leads all ranges needs no request. A refused request is repeated. Each reader waits until its own time-out at
 * most, even while no range exists locally.
 *
 * Call `flush` after flushing the proposal queues and before the store takes its turn.
 */
export class ReadBarrier {
  private readonly store: RaftStore;
  private readonly ranges: () => readonly Replica[] | undefined;
  private readonly clock: MonotonicClock;
  /** The readers for which the next turn sends a request. */
  private gathered: Reader[] = [];
  /** The readers whose request was refused. They are retried after the next tick. */
  private retries: Reader[] = [];
  private readonly requests = new Map<number, ReadRequest>();
  /** The readers of single replicas: those that wait for a request, for its response, and for the end of the turn. */
  private readonly gatheredIn = new Map<Replica, RangeReader[]>();
  private readonly requestsIn = new Map<number, RangeReader[]>();
  private completed: { readonly readers: RangeReader[]; readonly isCurrent: boolean }[] = [];
  private lastContext = 0;

  /** `ranges` returns the replicas that are read, or undefined while some of them are missing. */
  constructor(store: RaftStore, ranges: () => readonly Replica[] | undefined, clock: MonotonicClock) {
    this.store = store;
    this.ranges = ranges;
    this.clock = clock;
  }

  /** Returns true if a read context of the store belongs to a read barrier. */
  static owns(context: number): boolean {
    return context < 0;
  }

  /** Calls `run` once all earlier commits can be read locally, or after `waitMs`. The call may be synchronous. */
  after(run: () => void, waitMs = WAIT_MS): void {
    if (this.ranges()?.every(isUpToDateLeader)) run();
    else this.gathered.push({ run, dueMs: this.clock.monotonicMs() + waitMs });
  }

  /** Waits like `after` for one replica, and makes one attempt. The call may be synchronous. */
  afterIn(replica: Replica, run: RangeReader): void {
    if (isUpToDateLeader(replica) && replica.descriptor?.merging === undefined) run(true);
    else if (this.gatheredIn.get(replica)?.push(run) === undefined) this.gatheredIn.set(replica, [run]);
  }

  /** True if `flush` or `turned` has work to do. */
  get pending(): boolean {
    return this.mustRequestAll || this.gatheredIn.size + this.completed.length > 0;
  }

  private get mustRequestAll(): boolean {
    return this.gathered.length > 0 && this.ranges() !== undefined;
  }

  /** Runs the readers of single replicas, after the outcomes of the turn have been reported. */
  turned(): void {
    if (this.completed.length === 0) return;
    for (const { readers, isCurrent } of this.completed.splice(0)) for (const run of readers) run(isCurrent);
  }

  private settleIn(context: number, isCurrent: boolean): void {
    const readers = this.requestsIn.get(context);
    if (this.requestsIn.delete(context)) this.completed.push({ readers: readers!, isCurrent });
  }

  flush(): void {
    for (const [{ rangeId }, readers] of this.gatheredIn) {
      this.requestsIn.set(--this.lastContext, readers);
      this.store.read(rangeId, this.lastContext, 'lease');
    }
    if (this.gatheredIn.size > 0) this.gatheredIn.clear();
    if (!this.mustRequestAll) return;
    const context = --this.lastContext;
    const open = new Map(this.ranges()!.map(({ rangeId, descriptor }) => [rangeId, descriptor?.epoch ?? 0]));
    this.requests.set(context, { readers: this.gathered, open });
    this.gathered = [];
    for (const range of open.keys()) this.store.read(range, context, 'lease');
    if (open.size === 0) for (const { run } of this.take(context)) run();
  }

  private take(context: number): Reader[] {
    const readers = this.requests.get(context)?.readers ?? [];
    this.requests.delete(context);
    return readers;
  }

  /** Handles `RangeSink.readable`: the local replica of a range has caught up with the read request. */
  readable(range: number, context: number): void {
    this.settleIn(context, true);
    const open = this.requests.get(context)?.open;
    if (open === undefined) return;
    if (open.get(range) !== this.store.replica(range)?.descriptor?.epoch) return this.refused(context);
    open.delete(range);
    if (open.size === 0) for (const { run } of this.take(context)) run();
  }

  refused(context: number): void {
    this.settleIn(context, false);
    this.retries.push(...this.take(context));
  }

  /** Retries refused requests and releases readers that have timed out. Call it several times a second. */
  tick(): void {
    const nowMs = this.clock.monotonicMs();
    const timedOut: Reader[] = [];
    const withoutTimedOut = (readers: Reader[]) => {
      timedOut.push(...readers.filter(({ dueMs }) => dueMs <= nowMs));
      return readers.filter(({ dueMs }) => dueMs > nowMs);
    };
    this.gathered = withoutTimedOut([...this.gathered, ...this.retries]);
    this.retries = [];
    for (const request of this.requests.values()) request.readers = withoutTimedOut(request.readers);
    for (const { run } of timedOut) run();
  }
}

function isUpToDateLeader({ isLeader, appliedIndex, raft }: Replica): boolean {
  return isLeader && appliedIndex === raft.lastIndex && raft.hasLease;
}
