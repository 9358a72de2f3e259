import type { MonotonicClock } from '../../../common/base/env.js';

/** A commit with this many requests, or this many bytes, is large enough that its fixed cost no longer dominates. */
export const REQUESTS_ENOUGH = 16;
export const BYTES_ENOUGH = 32 * 1024; // @tiny 128 1024
/** The credit grows by itself at this share of the elapsed time, so that a pause is tried again now and then. */
const TRIAL_SHARE = 0.001;
/** The credit is at most the length of this many pauses. */
const CREDIT_PAUSES_MAX = 4;
/** A pause is a loss if one silence takes more than this share of it. */
const SILENCE_SHARE_MAX = 2 / 3;
/** This many periodic pauses follow a measured pause that was a gain, if at least half of the credit is there. */
const PERIODIC_PAUSES = 16;

/**
 * Decides when a store's new proposals enter the Raft logs, so that requests which arrive one at a time share a commit.
 * A commit costs a flush, a page and several wake-ups of threads, whatever it holds.
 *
 * A request that closely follows the previous ones starts a *pause*. All requests wait until the pause has lasted
 * `delayMs`, or until there are enough of them. A request to an idle store never waits. Only proposals are held: Raft's
 * appends, answers and heartbeats pass, so followers commit at the pace of their leaders and add no delay of their own.
 *
 * A pause only slows clients that wait for their acknowledgements. Their requests come in bursts with silence between
 * them, whereas those of independent publishers keep arriving. Pauses therefore need *credit*: a pause earns its length,
 * and pays for its longest silence. Independent publishers keep the credit positive from about three requests in a pause
 * on. Clients that wait use it up at once, and then meet only a trial pause about once a second.
 *
 * To measure the silences, the thread must wake for each request, which costs more than storing it. With ample credit, most
 * pauses are therefore *periodic*: they follow each other at once, and the thread sleeps through them. They end when one
 * has gathered nothing, or enough.
 *
 * The class is pure. The owner calls `turn` before it proposes anything, and takes another turn at `dueMs`.
 */
export class CommitPacer {
  /** The monotonic time at which the current pause ends, or infinity without a pause. */
  dueMs = Number.POSITIVE_INFINITY;
  private delayMs: number;
  private readonly clock: MonotonicClock;
  private requests = 0;
  private bytes = 0;
  private hasNews = false;
  private deferred: (() => void)[] = [];
  /** The time of the current pause's newest request, and its longest time without one. */
  private arrivedMs = 0;
  private silenceMs = 0;
  /** The time at which requests last passed. */
  private releasedMs = Number.NEGATIVE_INFINITY;
  private creditMs = 0;
  /** The number of periodic pauses that are left, including the current one. */
  private periodicLeft = 0;

  /** With a `delayMs` of 0, nothing ever waits for more than the next `turn`. */
  constructor(delayMs: number, clock: MonotonicClock) {
    this.delayMs = delayMs;
    this.clock = clock;
  }

  /** True while the store's own proposal queues must keep their commands. */
  get isPausing(): boolean {
    return this.dueMs !== Number.POSITIVE_INFINITY;
  }

  /** True while proposals of other stores wait. */
  get hasDeferred(): boolean {
    return this.deferred.length > 0;
  }

  /** True during a pause in which new requests need not wake the thread. */
  get isPeriodic(): boolean {
    return this.periodicLeft > 0 && this.isPausing;
  }

  /** True if `turn` has something to decide. */
  get pending(): boolean {
    return this.hasNews || (this.isPausing ? this.clock.monotonicMs() >= this.dueMs : this.periodicLeft > 0);
  }

  /** Counts requests that wait in one of the store's own proposal queues. */
  add(bytes: number, requests = 1): void {
    this.requests += requests;
    this.bytes += bytes;
    this.hasNews = true;
  }

  /** Counts a proposal from another store, and calls `propose` when its pause has ended. */
  defer(bytes: number, propose: () => void): void {
    if (this.delayMs === 0) return propose();
    this.add(bytes);
    this.deferred.push(propose);
  }

  /** Ends the current pause and starts no other, because the store is about to close. */
  stop(): void {
    this.release(this.clock.monotonicMs());
    this.delayMs = this.periodicLeft = 0;
  }

  turn(): void {
    if (this.requests + this.periodicLeft === 0) return;
    const nowMs = this.clock.monotonicMs();
    if (this.periodicLeft > 0) this.continuePeriodic(nowMs);
    else if (this.isPausing) this.continuePause(nowMs);
    else if (this.creditMs > 0 && nowMs - this.releasedMs < this.delayMs && !this.isEnough) {
      this.dueMs = nowMs + this.delayMs;
      this.arrivedMs = nowMs;
      this.silenceMs = 0;
    } else this.release(nowMs);
    this.hasNews = false;
  }

  private continuePause(nowMs: number): void {
    const { dueMs, delayMs } = this;
    // The time by which the thread is late counts neither as a gain nor as a silence.
    const untilMs = Math.min(nowMs, dueMs);
    this.silenceMs = Math.max(this.silenceMs, untilMs - this.arrivedMs);
    if (this.hasNews) this.arrivedMs = untilMs;
    if (nowMs < dueMs && !this.isEnough) return;
    const earnedMs = untilMs - (dueMs - delayMs) - this.silenceMs / SILENCE_SHARE_MAX;
    this.creditMs = Math.min(this.creditMs + earnedMs, CREDIT_PAUSES_MAX * delayMs);
    if (earnedMs > 0 && 2 * this.creditMs >= CREDIT_PAUSES_MAX * delayMs && !this.isEnough)
      this.periodicLeft = PERIODIC_PAUSES;
    this.release(nowMs);
  }

  private continuePeriodic(nowMs: number): void {
    if (!this.isPausing) this.dueMs = nowMs + this.delayMs;
    if (nowMs < this.dueMs && !this.isEnough) return;
    this.periodicLeft = this.requests === 0 || this.isEnough ? 0 : this.periodicLeft - 1;
    this.release(nowMs);
  }

  private get isEnough(): boolean {
    return this.requests >= REQUESTS_ENOUGH || this.bytes >= BYTES_ENOUGH;
  }

  private release(nowMs: number): void {
    const { delayMs, deferred } = this;
    if (this.creditMs <= 0) this.creditMs += Math.min(TRIAL_SHARE * (nowMs - this.releasedMs), delayMs);
    this.dueMs = Number.POSITIVE_INFINITY;
    this.releasedMs = nowMs;
    this.requests = this.bytes = 0;
    if (deferred.length === 0) return;
    this.deferred = [];
    for (const propose of deferred) propose();
  }
}
