import { assert } from './assert.js';

/**
 * A hybrid logical clock (Kulkarni et al. 2014): stamps follow the wall clock where they can, and causality where
 * they must. A stamp is one JavaScript number:
 *
 *     stamp = (milliseconds since 2025-01-01T00:00:00Z) × 4096 + counter
 *
 * It stays an exact integer below 2^53, so 2^41 ms are left for the time: 69.7 years, until September 2094. The
 * last 2^31 ms (25 days) of those are reserved for the counter: a later wall clock reads as their start.
 * More than 4,096 stamps in one millisecond carry over into the next millisecond, which keeps the order and lets
 * the clock run ahead of the wall only while 4 million stamps a second are drawn.
 *
 * A remote stamp may push this clock at most `aheadMaxMs` ahead of its own wall clock. A stamp further ahead is
 * refused, and then only the order between us and that host is lost; without the bound one broken clock would
 * drag every host of the cluster along, for good. An hour is the default: more than any clock that something
 * disciplines is ever wrong by, and the commonest blunder (a time zone, at least an hour) falls outside.
 */

/** 2025-01-01T00:00:00Z in milliseconds since 1970. */
export const HLC_EPOCH_MS = 1_735_689_600_000;
/** Default bound of how far a remote stamp may lead our wall clock, in milliseconds. */
export const HLC_AHEAD_MAX_MS = 3_600_000;

const COUNTS_PER_MS = 4096;
const TIME_MAX_MS = 2 ** 41 - 2 ** 31;

/** Each process has one hybrid clock. Its methods take the wall clock as an argument, which may jump either way. */
export class HybridClock {
  /** The greatest stamp drawn or accepted. */
  last = 0;
  /** Remote stamps that were refused. */
  refused = 0;
  private readonly aheadMaxMs: number;

  /** `aheadMaxMs`: 0 to 2^30 (12 days). */
  constructor(aheadMaxMs = HLC_AHEAD_MAX_MS) {
    assert(aheadMaxMs >= 0 && aheadMaxMs <= 2 ** 30, 'the bound of a hybrid clock is 0 to 2^30 ms');
    this.aheadMaxMs = aheadMaxMs;
  }

  /** Returns a stamp that is greater than every stamp which this clock has issued or accepted. */
  next(wallMs: number): number {
    this.last = Math.max(this.last + 1, timeOf(wallMs) * COUNTS_PER_MS);
    return this.last;
  }

  /**
   * Observes a received stamp, so that later local stamps exceed it. Returns false and only counts the refusal if the
   * stamp is invalid or leads the wall clock by more than the bound.
   */
  observe(remote: number, wallMs: number): boolean {
    const limit = (timeOf(wallMs) + this.aheadMaxMs + 1) * COUNTS_PER_MS;
    // A stamp up to `last` is always accepted, even if the wall clock has jumped back since.
    if (!Number.isSafeInteger(remote) || remote < 0 || (remote >= limit && remote > this.last)) {
      this.refused++;
      return false;
    }
    if (remote > this.last) this.last = remote;
    return true;
  }
}

/** Milliseconds since our epoch; a clock outside the representable years reads as the nearer end. */
function timeOf(wallMs: number): number {
  const time = Math.floor(wallMs) - HLC_EPOCH_MS;
  return time > 0 ? Math.min(time, TIME_MAX_MS) : 0;
}
