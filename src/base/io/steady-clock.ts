import { uptime } from 'node:os';
import { performance } from 'node:perf_hooks';

/** What a machine's clocks say, in milliseconds. */
export interface Readings {
  /** Since 1970; may be set at any time. */
  wallMs(): number;
  /** Since the machine started, the same in all threads; stands still while the machine sleeps. */
  awakeMs(): number;
  /** Since the machine started, its sleep included; dear to read, and coarse. */
  uptimeMs(): number;
}

const threadStartMs = Number(process.hrtime.bigint()) / 1e6 - performance.now();

export const MACHINE: Readings = {
  wallMs: () => Date.now(),
  awakeMs: () => threadStartMs + performance.now(),
  uptimeMs: () => uptime() * 1000,
};

/** Where the time of a process begins; the same for all of its threads, also for those that start later. */
export interface TimeOrigin {
  /** One number that all threads share: the time when `elapsedMs` was 0. A node sets it to its cluster's (common-time.ts). */
  readonly zeroMs: Float64Array;
  /** What `uptimeMs` was ahead of `awakeMs`. */
  readonly aheadMs: number;
}

/** `nowMs`: what the time is to be now. */
export function originOf(nowMs: number, readings = MACHINE): TimeOrigin {
  const awakeMs = readings.awakeMs();
  const zeroMs = new Float64Array(new SharedArrayBuffer(Float64Array.BYTES_PER_ELEMENT)).fill(
    nowMs - awakeMs,
  );
  return { zeroMs, aheadMs: readings.uptimeMs() - awakeMs };
}

/** Two clocks that drift apart by so much have either been set, or slept through. */
const JUMP_MS = 20;
/** Differences below this come of how coarse `uptimeMs` is. */
const SLEEP_MS_MIN = 50;

/**
 * Time as it passes: it goes on while the machine sleeps, and does not jump when its clock is set. Delays, expiries and
 * leases go by it.
 *
 * Node reads no clock that counts sleep, but for `os.uptime`, which opens a file. So that one is asked only when the
 * wall clock and the other one have moved apart, as they do at once when the machine wakes.
 */
export class SteadyClock {
  private readonly origin: TimeOrigin;
  private readonly readings: Readings;
  private gapMs: number;
  private sleptMs = 0;

  constructor(origin: TimeOrigin, readings = MACHINE) {
    this.origin = origin;
    this.readings = readings;
    this.gapMs = readings.wallMs() - readings.awakeMs();
    this.countSleep();
  }

  private countSleep(): void {
    const { readings, origin } = this;
    const sleptMs = readings.uptimeMs() - readings.awakeMs() - origin.aheadMs;
    if (sleptMs > this.sleptMs + SLEEP_MS_MIN) this.sleptMs = sleptMs;
  }

  /** Milliseconds with a fraction, from an arbitrary beginning. */
  elapsedMs(): number {
    const awakeMs = this.readings.awakeMs();
    const gapMs = this.readings.wallMs() - awakeMs;
    if (Math.abs(gapMs - this.gapMs) > JUMP_MS) {
      this.gapMs = gapMs;
      this.countSleep();
    }
    return awakeMs + this.sleptMs;
  }

  /** Whole milliseconds since 1970, by the origin. */
  nowMs(): number {
    return Math.floor(this.origin.zeroMs[0]! + this.elapsedMs());
  }
}
