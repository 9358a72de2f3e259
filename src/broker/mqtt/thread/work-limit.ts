import { FairQueue } from '../../../common/base/fair-queue.js';

/** The weight of one tick in the rate at which work ends. A shorter tick counts as if it had the minimum length. */
const TICK_MS_MIN = 50;
const TICK_WEIGHT = 1 / 4;
/** The limit is at most this multiple of its minimum. */
const GROWTH_MAX = 16;
/** Work has stalled if neither it nor any older work has ended for this many ticks of 100 ms. */
const STALL_TICKS = 5;
/** A turn serves at most this many waiters more than have joined in it, so that a line ends when slots are free. */
const TURN_WAITERS_MAX = 256; // @tiny 1 2
/** Waiters get this share of the work that ends, even if work that cannot wait keeps the limit reached. */
const WAITERS_SHARE = 1 / 2;

export interface WorkWaiter {
  /** Begins the work that has waited, unless it is no longer needed. It is called from the top of a turn. */
  onSlot(): void;
}

/** The keys of a tenant's two lines for requests to stores. A fleet that subscribes or leaves thus delays no message. */
export const LINE = {
  ofMessages: (tenant: { readonly name: string }): unknown => tenant.name,
  ofSessions: (tenant: { readonly name: string }): unknown => tenant,
};

/**
 * Bounds one kind of a thread's work in progress. Beyond the limit, clients wait in a line for each tenant, and the lines
 * alternate. So a store's queue stays short, and a quiet tenant waits only for the work that has already begun.
 *
 * The limit is the work that ends within an allowed delay at the recent rate (Little's law). It grows until work queues
 * for that long, so it does not slow down a store that only waits for its disk or for other nodes.
 *
 * Work that has stalled, such as that for a range without a majority, must not hold up other work, so it stops counting.
 * If the next work stalls too, the older work raises the limit by its own amount until it ends. The limit thus grows
 * exponentially for as long as a stall lasts, but not after one long turn of a store.
 */
export class WorkLimit {
  /** True if new work must wait. */
  isReached = false;
  /** The waiter that is being given a slot. */
  served: WorkWaiter | null = null;
  readonly limitMin: number;
  private limit: number;
  private readonly schedule: () => void;
  /** The work in progress that counts against the limit. */
  count = 0;
  /** A ticket is the number of the tick in which its work began. */
  private ticket = 1;
  /** `count` by ticket, from `firstCounted` to the present one. */
  private readonly counts = [0];
  private firstCounted = 1;
  /** The work of the latest stall, whose tickets begin with `firstLate`, and the work of earlier stalls. */
  private lateCount = 0;
  private stalledCount = 0;
  private firstLate = 1;
  /** The tick at which the latest stall was noticed. */
  private stallTick = 0;
  /** For each of the last ticks, newest first: the oldest ticket that has ended in it, or else the ticket of the next tick. */
  private readonly oldestEnded = Array.from({ length: STALL_TICKS }, (_, age) => 2 - age);
  /** The work that has ended since the last tick, and its average in a millisecond. */
  endedCount = 0;
  private rate = 0;
  /** The work that waiters may begin above the limit. */
  private credit = 0;
  /** The number of waiters that have joined since the last `serve`. */
  private joined = 0;
  /** True while all new work waits in the line, and a turn serves no more than TURN_WAITERS_MAX. */
  private isPaced = false;
  private readonly waiters = new FairQueue<WorkWaiter>();

  /** `schedule` asks for the end of the turn, which must call `serve`. */
  constructor(limitMin: number, schedule: () => void) {
    this.limitMin = this.limit = limitMin;
    this.schedule = schedule;
  }

  get waiterCount(): number {
    return this.waiters.length;
  }

  get hasWaiters(): boolean {
    return this.waiters.length > 0;
  }

  /** Returns whether the limit is also reached without a client's own work, which has its own limit. */
  isReachedWithout(ownCount: number): boolean {
    return this.hasWaiters || this.isPaced || this.freeCount + ownCount <= 0;
  }

  private get freeCount(): number {
    return this.limit + this.stalledCount - this.count;
  }

  /** Counts work that begins, whether or not the limit is reached. Returns the ticket for `end`, which is never 0. */
  begin(): number {
    this.count++;
    this.counts[this.ticket - this.firstCounted]!++;
    if (this.served !== null) this.credit--;
    this.update();
    return this.ticket;
  }

  end(ticket: number): void {
    if (ticket >= this.firstLate) this.endedCount++;
    if (ticket < this.oldestEnded[0]!) this.oldestEnded[0] = ticket;
    if (this.hasWaiters) this.credit += WAITERS_SHARE;
    this.release(ticket);
  }

  /** Frees a slot. Unlike `end`, it does not count as progress. */
  release(ticket: number): void {
    if (ticket >= this.firstCounted) {
      this.count--;
      this.counts[ticket - this.firstCounted]!--;
    } else if (ticket >= this.firstLate) this.lateCount--;
    else this.stalledCount--;
    this.update();
    if (this.hasWaiters) this.schedule();
  }

  /** Appends a waiter to the line of `key`, which stands for a tenant or for one kind of its work. */
  wait(key: unknown, waiter: WorkWaiter): void {
    // @full
    this.waiters.push(key, waiter);
    this.joined++;
    this.isReached = true;
  }

  /** Gives waiters their slots as far as the limit allows. */
  serve(): void {
    let left = TURN_WAITERS_MAX + (this.isPaced ? 0 : this.joined);
    this.joined = 0;
    for (; this.hasWaiters && (this.freeCount > 0 || this.credit >= 1); left--) {
      if (left === 0) return this.schedule();
      const isFree = this.freeCount > 0;
      this.served = this.waiters.shift()!;
      try {
        this.served.onSlot();
      } finally {
        this.served = null;
      }
      if (isFree || !this.hasWaiters) this.credit = 0;
      this.update();
    }
  }

  /**
   * Keeps the turns short while `isWanted`, if more clients begin work in a turn than a paced one serves. Call it after
   * `serve`, with the number of those clients' messages and batches.
   */
  pace(isWanted: boolean, begunCount: number): void {
    this.isPaced = isWanted && (this.hasWaiters || begunCount > TURN_WAITERS_MAX);
    this.update();
  }

  /** Adapts the limit, and notices a stall. The end of the turn must follow. */
  tick(elapsedMs: number, delayMs: number): void {
    const { limitMin, endedCount } = this;
    this.endedCount = 0;
    this.rate += TICK_WEIGHT * (endedCount / Math.max(TICK_MS_MIN, elapsedMs) - this.rate);
    this.limit = Math.max(limitMin, Math.min(GROWTH_MAX * limitMin, Math.floor(this.rate * delayMs)));
    this.stopCountingBefore(Math.min(...this.oldestEnded));
    this.ticket++;
    this.counts.push(0);
    this.oldestEnded.pop();
    this.oldestEnded.unshift(this.ticket + 1);
    this.update();
  }

  private stopCountingBefore(ticket: number): void {
    for (; this.firstCounted < ticket; this.firstCounted++) {
      const count = this.counts.shift()!;
      if (count > 0 && this.isReached && this.ticket - this.stallTick >= STALL_TICKS) {
        this.stallTick = this.ticket;
        this.stalledCount += this.lateCount;
        this.lateCount = 0;
        this.firstLate = this.firstCounted;
      }
      this.count -= count;
      this.lateCount += count;
    }
  }

  private update(): void {
    this.isReached = this.isReachedWithout(0);
  }
}
