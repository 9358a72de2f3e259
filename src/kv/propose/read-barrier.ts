import type { Clock } from '../../base/env.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';

interface Reader {
  readonly run: () => void;
  readonly dueMs: number;
}

/** To all ranges. */
interface Question {
  readers: Reader[];
  /** The epochs of those that have not answered, by id: at another one a range does not speak for the same keys. */
  readonly open: Map<number, number>;
}

/** Whoever has not said how long it waits: then what is here has to do. */
const WAIT_MS = 1_000;

/**
 * Lets a service be read here as the leaders of its ranges would have it: with all that was done before the question. One
 * question is for all readers of a turn; who leads needs none. What is refused is asked again, and each reader waits for as
 * long as it has said, also while there is no range here.
 *
 * To be flushed behind the lanes, before the store's turn.
 */
export class ReadBarrier {
  private readonly store: RaftStore;
  private readonly ranges: () => readonly Replica[];
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  /** To be asked for in the next turn. */
  private gathered: Reader[] = [];
  /** To be asked for again after the next tick. */
  private refusals: Reader[] = [];
  private readonly asked = new Map<number, Question>();
  private lastContext = 0;

  constructor(store: RaftStore, ranges: () => readonly Replica[], clock: Pick<Clock, 'monotonicMs'>) {
    this.store = store;
    this.ranges = ranges;
    this.clock = clock;
  }

  /** Whether a read of the store is one of these. */
  static owns(context: number): boolean {
    return context < 0;
  }

  /** Calls it when all can be read that was done before now, or after `waitMs` all the same; maybe at once. */
  after(run: () => void, waitMs = WAIT_MS): void {
    const ranges = this.ranges();
    if (ranges.length > 0 && ranges.every(hasAll)) run();
    else this.gathered.push({ run, dueMs: this.clock.monotonicMs() + waitMs });
  }

  /** `flush` has something to do. */
  get pending(): boolean {
    return this.gathered.length > 0 && this.ranges().length > 0;
  }

  flush(): void {
    if (!this.pending) return;
    const context = --this.lastContext;
    const open = new Map(this.ranges().map(({ rangeId, descriptor }) => [rangeId, descriptor?.epoch ?? 0]));
    this.asked.set(context, { readers: this.gathered, open });
    this.gathered = [];
    for (const range of open.keys()) this.store.read(range, context, 'lease');
  }

  private take(context: number): Reader[] {
    const readers = this.asked.get(context)?.readers ?? [];
    this.asked.delete(context);
    return readers;
  }

  /** As `RangeSink` says. */
  readable(range: number, context: number): void {
    const open = this.asked.get(context)?.open;
    if (open === undefined) return;
    if (open.get(range) !== this.store.replica(range)?.descriptor?.epoch) return this.refused(context);
    open.delete(range);
    if (open.size === 0) for (const { run } of this.take(context)) run();
  }

  refused(context: number): void {
    this.refusals.push(...this.take(context));
  }

  /** Some times a second. */
  tick(): void {
    const nowMs = this.clock.monotonicMs();
    const late: Reader[] = [];
    const withoutLate = (readers: Reader[]) => {
      late.push(...readers.filter(({ dueMs }) => dueMs <= nowMs));
      return readers.filter(({ dueMs }) => dueMs > nowMs);
    };
    this.gathered = withoutLate([...this.gathered, ...this.refusals]);
    this.refusals = [];
    for (const question of this.asked.values()) question.readers = withoutLate(question.readers);
    for (const { run } of late) run();
  }
}

function hasAll({ isLeader, appliedIndex, raft }: Replica): boolean {
  return isLeader && appliedIndex === raft.lastIndex && raft.hasLease;
}
