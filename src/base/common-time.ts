/** A time as one node tells it to another; milliseconds since 1970, by that time itself. */
export interface ToldTime {
  /** When a process began to count it. Whoever takes it over keeps this, so it names the time, and tells its age. */
  readonly sinceMs: number;
  readonly nowMs: number;
}

/** Beyond the year 10,000; stored times are added to and have to stay exact. */
export const TIME_MAX_MS = 2 ** 48;

/**
 * The time by which sessions, wills and messages expire. One node notes when something was and another finds it due, so it has
 * to be the same on all nodes and to pass as time does, whatever their clocks say. Each process begins to count by its own
 * clock, and takes over a time that has been counted for longer. So a node that joins or starts again follows those that run,
 * and the time of a cluster lasts while any of its nodes does.
 *
 * - What is heard is as old as its way was long. If the older time always won, two that began together would each seem the
 *   older one at home, for ever. So age decides only where one is twice as old, which ends by itself; else the lesser `sinceMs`.
 * - Among those who have the same time the one who is furthest is followed: no delay can push it on, and it never goes back.
 */
export class CommonTime {
  private readonly elapsedMs: () => number;
  private readonly zeroMs: Float64Array;
  private sinceMs: number;

  /** `zeroMs[0]`: the time when `elapsedMs` was 0. It is changed here, and other threads may read it. */
  constructor(elapsedMs: () => number, zeroMs: Float64Array) {
    this.elapsedMs = elapsedMs;
    this.zeroMs = zeroMs;
    this.sinceMs = this.nowMs();
  }

  nowMs(): number {
    return Math.floor(this.zeroMs[0]! + this.elapsedMs());
  }

  tell(): ToldTime {
    return { sinceMs: this.sinceMs, nowMs: this.nowMs() };
  }

  /** Gives the milliseconds by which the time here has moved on, or back. */
  hear(told: ToldTime): number {
    const own = this.tell();
    if (!prevails(told, own)) return 0;
    this.sinceMs = told.sinceMs;
    this.zeroMs[0] = told.nowMs - this.elapsedMs();
    return told.nowMs - own.nowMs;
  }
}

function prevails(one: ToldTime, other: ToldTime): boolean {
  if (one.sinceMs === other.sinceMs) return one.nowMs > other.nowMs;
  const ageMs = one.nowMs - one.sinceMs;
  const otherAgeMs = other.nowMs - other.sinceMs;
  return one.sinceMs < other.sinceMs ? 2 * ageMs >= otherAgeMs : ageMs > 2 * otherAgeMs;
}
