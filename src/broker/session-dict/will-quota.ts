import type { Log, MonotonicClock } from '../../common/base/env.js';

/** The memory that a will takes in addition to its key and message. */
const ENTRY_BYTES = 150;
/** One will may take at most 1/64 of the free quota, so large wills are refused long before small ones. */
const FREE_DIVISOR = 64;
const WARN_INTERVAL_MS = 60_000;

/** Limits the memory for wills, and logs a warning when a will is refused. */
export class WillQuota {
  private readonly bytesMax: number;
  private readonly clock: MonotonicClock;
  private readonly log: Log;
  private bytes = 0;
  private refused = 0;
  private warnedMs = Number.NEGATIVE_INFINITY;

  constructor(bytesMax: number, clock: MonotonicClock, log: Log) {
    this.bytesMax = bytesMax;
    this.clock = clock;
    this.log = log;
  }

  get hasRefused(): boolean {
    return this.refused > 0;
  }

  /** Reserves memory for a will. Returns false if the will does not fit. */
  reserve(key: string, will: string): boolean {
    const bytes = sizeOf(key, will);
    const fits = bytes <= (this.bytesMax - this.bytes) / FREE_DIVISOR;
    if (fits) this.bytes += bytes;
    else this.refuse(bytes);
    return fits;
  }

  /** Moves a reservation to the same will with its date. That is a few bytes longer, and is never refused. */
  replace(will: string, dated: string): void {
    this.bytes += dated.length - will.length;
  }

  release(key: string, will: string): void {
    this.bytes -= sizeOf(key, will);
  }

  private refuse(bytes: number): void {
    this.refused++;
    const nowMs = this.clock.monotonicMs();
    if (nowMs - this.warnedMs < WARN_INTERVAL_MS) return;
    this.warnedMs = nowMs;
    const { refused, bytesMax } = this;
    this.log.warn(
      { bytes, bytesMax, refused },
      'the memory for wills is full: some wills of clients without a persistent session will not be published if their node dies',
    );
  }
}

function sizeOf(key: string, will: string): number {
  return key.length + will.length + ENTRY_BYTES;
}
