import { uptime } from 'node:os';
import { performance } from 'node:perf_hooks';

/** The clocks of a machine, in milliseconds. */
export interface ClockSource {
  /** The time since 1970. It may be set at any moment. */
  wallMs(): number;
  /** The time since boot, without system suspend. It is the same in all threads. */
  awakeMs(): number;
  /** The time since boot, including system suspend. It is coarse and expensive to read. */
  uptimeMs(): number;
}

const { hrtime } = process;

function awakeMs(): number {
  const time = hrtime();
  return time[0] * 1e3 + time[1] / 1e6;
}

const threadStartMs = awakeMs() - performance.now();

/**
 * Returns the same time as `performance.now`, for the path of a message. Node.js 20 checks that method's receiver in a
 * wrapper that all its validators share, which the compiler cannot inline and which allocates at each call.
 */
export function monotonicMs(): number {
  return awakeMs() - threadStartMs;
}

export const MACHINE: ClockSource = {
  wallMs: () => Date.now(),
  awakeMs,
  uptimeMs: () => uptime() * 1000,
};

/** The origin of a process's time. All threads share it, including threads that start later. */
export interface TimeOrigin {
  /**
   * One shared number: the time at which `elapsedMs` was 0. A node adjusts it to cluster time (base/common-time.ts).
   */
  readonly zeroMs: Float64Array;
  /** How far `uptimeMs` was ahead of `awakeMs` at the origin. */
  readonly aheadMs: number;
}

/** Creates an origin at which the current time is `nowMs`. */
export function originOf(nowMs: number, readings = MACHINE): TimeOrigin {
  const awakeMs = readings.awakeMs();
  const zeroMs = new Float64Array(new SharedArrayBuffer(Float64Array.BYTES_PER_ELEMENT)).fill(
    nowMs - awakeMs,
  );
  return { zeroMs, aheadMs: readings.uptimeMs() - awakeMs };
}

/** If the wall clock and the awake clock diverge by this much, the wall clock was set or the machine was suspended. */
const JUMP_MS = 20;
/** Smaller differences are caused by the coarse resolution of `uptimeMs`. */
const SLEEP_MS_MIN = 50;

/**
 * A clock that keeps counting during system suspend and does not jump when the wall clock is set. Delays, expiries and
 * leases use it.
 *
 * The only clock in Node.js that counts suspend is `os.uptime`, which opens a file. So it is read only when the wall
 * clock and the monotonic clock have diverged, as they do at once when the machine resumes.
 */
export class SteadyClock {
  private readonly origin: TimeOrigin;
  private readonly readings: ClockSource;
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
