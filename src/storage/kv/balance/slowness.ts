import { type ClusterView, type Delays, MEMBER, SLOW, statusOf, storesOf } from './cluster-view.js';

/** The delays of a store in one second. */
export interface DelaySample {
  /** The mean time of a flush, or undefined if there was none. */
  readonly flushMs: number | undefined;
  /** The longest flush, if the disk is near its limit. */
  readonly saturatedFlushMs?: number | undefined;
  /** The longest time for which the store's thread was due, while it did not flush and its process did not run. */
  readonly stallMs: number;
}

/** A delay is slow if it is at least this long, and `SLOW_FACTOR` times that of the other voters. */
export const SLOW_FLUSH_MS = 40;
const SLOW_STALL_MS = 150;
const SLOW_FACTOR = 5;
/** A store becomes slow after this many more slow samples than fast ones. It recovers after up to `SCORE_MAX` fast ones. */
const SLOW_SCORE = 6;
const SCORE_MAX = 15;
/** The usual delay follows faster than the verdict, so that stores which slow down together hear of each other in time. */
const USUAL_SAMPLES = 3;
/** Shorter delays are published as this one, so that a healthy store publishes nothing. */
const USUAL_MS_MIN = 8;
const USUAL_MS_MAX = 2 ** 15;
/** A disk that has not been written to for this many seconds is given another chance. */
const IDLE_SECONDS_MAX = 300;

/**
 * Decides whether a store's disk or process is much slower than those of the stores that vote with it. A slow store
 * leads no ranges (store-manager.ts). It goes on flushing as a follower, and so notices when it has recovered. Load is
 * not slowness: the time in which the process works does not count.
 *
 * The mean flush of a saturated disk depends on how its store batches, which differs between a leader and its followers.
 * Such a store therefore publishes its longest flush, so that none of several equally saturated disks is blamed.
 */
export class Slowness {
  private readonly flush = new Delay(SLOW_FLUSH_MS);
  private readonly stall = new Delay(SLOW_STALL_MS);
  private idleSeconds = 0;
  private delays: Delays = { flushMs: USUAL_MS_MIN, stallMs: USUAL_MS_MIN, slow: SLOW.NONE };

  /** Returns the delays to publish. The object stays the same until they change. */
  second({ flushMs, saturatedFlushMs, stallMs }: DelaySample, view: ClusterView, self: number): Delays {
    const { flush, stall, delays } = this;
    const others = delaysOfOthers(view, self);
    this.idleSeconds = flushMs === undefined ? this.idleSeconds + 1 : 0;
    if (flushMs !== undefined || this.idleSeconds > IDLE_SECONDS_MAX)
      flush.add(flushMs ?? 0, median(others.map(one => one.flushMs)), saturatedFlushMs);
    stall.add(stallMs, median(others.map(one => one.stallMs)));
    const slow = flush.isSlow ? SLOW.DISK : stall.isSlow ? SLOW.PROCESS : SLOW.NONE;
    if (flush.usualMs !== delays.flushMs || stall.usualMs !== delays.stallMs || slow !== delays.slow)
      this.delays = { flushMs: flush.usualMs, stallMs: stall.usualMs, slow };
    return this.delays;
  }
}

/** Judges one kind of delay. */
class Delay {
  usualMs = USUAL_MS_MIN;
  isSlow = false;
  private readonly slowMs: number;
  private readonly recent: number[] = new Array(USUAL_SAMPLES).fill(USUAL_MS_MIN);
  private score = 0;

  constructor(slowMs: number) {
    this.slowMs = slowMs;
  }

  add(ms: number, othersMs: number, publishedMs = ms): void {
    const { recent } = this;
    recent.shift();
    recent.push(2 ** Math.round(Math.log2(clamp(publishedMs, USUAL_MS_MIN, USUAL_MS_MAX))));
    this.usualMs = clamp(this.usualMs, Math.min(...recent), Math.max(...recent));
    // A slow store has less to do, so it must fall well below the limit.
    const limitMs = Math.max(this.slowMs, SLOW_FACTOR * othersMs) / (this.isSlow ? 2 : 1);
    this.score = clamp(this.score + (ms >= limitMs ? 1 : -1), 0, SCORE_MAX);
    this.isSlow = this.score >= (this.isSlow ? 1 : SLOW_SCORE);
  }
}

/** Returns the delays of the live voters of a store's ranges, or none if one is too old and would return the lead. */
function delaysOfOthers(view: ClusterView, self: number): Delays[] {
  const voters = new Set(
    statusOf(view, self)?.replicas.flatMap(({ members }) => storesOf(members, MEMBER.VOTER)),
  );
  const others = view.stores.filter(({ store, alive }) => alive && store !== self && voters.has(store));
  const known = others.flatMap(({ delays }) => delays ?? []);
  return known.length === others.length ? known : [];
}

/** Returns the upper median, or Infinity if there are no values. */
function median(values: number[]): number {
  return values.sort((one, other) => one - other)[values.length >> 1] ?? Number.POSITIVE_INFINITY;
}

function clamp(value: number, min: number, max: number): number {
  return Math.max(min, Math.min(max, value));
}
