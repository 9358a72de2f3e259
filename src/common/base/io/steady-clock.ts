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

/** Returns the same time as `performance.now`, a little more cheaply, for the path of a message. */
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
  /** One shared number: a cluster time that the node's stores may have recorded, and to before which it never returns. */
  readonly floorMs: Float64Array;
  /** One shared number: how long the machine has been suspended since the origin. */
  readonly sleptMs: Float64Array;
  /** One shared number: how far the present date is ahead of cluster time (base/dates.ts). */
  readonly dateAheadMs: Float64Array;
  /** How far `uptimeMs` was ahead of `awakeMs` at the origin. */
  readonly aheadMs: number;
  /** True if the uptime at the origin was a whole second. It always is on Linux if `/proc/uptime` is hidden. */
  readonly hadWholeSecond: boolean;
}

/** Creates an origin at which the current time is `nowMs`. */
export function originOf(nowMs: number, readings = MACHINE): TimeOrigin {
  const awakeMs = readings.awakeMs();
  const uptimeMs = readings.uptimeMs();
  return {
    zeroMs: sharedNumber(nowMs - awakeMs),
    floorMs: sharedNumber(0),
    sleptMs: sharedNumber(0),
    dateAheadMs: sharedNumber(0),
    aheadMs: uptimeMs - awakeMs,
    hadWholeSecond: uptimeMs % SECOND_MS === 0,
  };
}

function sharedNumber(value: number): Float64Array {
  return new Float64Array(new SharedArrayBuffer(Float64Array.BYTES_PER_ELEMENT)).fill(value);
}

/** If the wall clock and the awake clock diverge by this much, the wall clock was set or the machine was suspended. */
const JUMP_MS = 20;
/** Smaller differences are caused by the coarse resolution of `uptimeMs`. */
const SLEEP_MS_MIN = 50;
const SECOND_MS = 1000;

/**
 * A clock that keeps counting during system suspend and does not jump when the wall clock is set. Delays, expiries and
 * leases use it.
 *
 * The only clock in Node.js that counts suspend is `os.uptime`, which opens a file. So it is read only when the wall
 * clock and the monotonic clock have diverged, as they do at once when the machine resumes. The first thread that
 * notices a suspend counts it for all, because threads whose times differed would misjudge the order of messages.
 */
export class SteadyClock {
  private readonly origin: TimeOrigin;
  private readonly readings: ClockSource;
  private gapMs: number;

  constructor(origin: TimeOrigin, readings = MACHINE) {
    this.origin = origin;
    this.readings = readings;
    this.gapMs = readings.wallMs() - readings.awakeMs();
    this.countSleep();
  }

  private countSleep(): void {
    const { readings, origin } = this;
    const uptimeMs = readings.uptimeMs();
    const sleptMs = uptimeMs - readings.awakeMs() - origin.aheadMs;
    const roundingMs = origin.hadWholeSecond && uptimeMs % SECOND_MS === 0 ? SECOND_MS : 0;
    if (sleptMs > origin.sleptMs[0]! + SLEEP_MS_MIN + roundingMs) origin.sleptMs[0] = sleptMs;
  }

  /** Milliseconds with a fraction, from an arbitrary beginning. */
  elapsedMs(): number {
    const awakeMs = this.readings.awakeMs();
    const gapMs = this.readings.wallMs() - awakeMs;
    if (Math.abs(gapMs - this.gapMs) > JUMP_MS) {
      this.gapMs = gapMs;
      this.countSleep();
    }
    return awakeMs + this.origin.sleptMs[0]!;
  }

  /** Whole milliseconds since 1970, by the origin. */
  nowMs(): number {
    return Math.floor(this.origin.zeroMs[0]! + this.elapsedMs());
  }

  /** Returns the present date, in milliseconds since 1970. Unlike `nowMs`, it follows corrections of the wall clock. */
  dateMs(): number {
    return this.nowMs() + this.origin.dateAheadMs[0]!;
  }

  /** Moves the time of all threads forward to a time that a store has recorded, and keeps it from going back behind that. */
  raiseTo(timeMs: number): void {
    const { floorMs, zeroMs } = this.origin;
    if (timeMs > floorMs[0]!) floorMs[0] = timeMs;
    const lowestZeroMs = timeMs - this.elapsedMs();
    if (lowestZeroMs > zeroMs[0]!) zeroMs[0] = lowestZeroMs;
  }
}
