/** The times and the memory of the repair of statuses. statuses.ts explains how the times relate. */

const MIB = 1024 * 1024;
export const TICK_MS = 100;

/** All times are ticks of an mqtt thread. */
export const TICKS = {
  /** A message normally reaches the store and all its subscribers within this time. */
  settle: 5,
  /** A link shows an outage within this time. */
  detection: 30,
  /** A message or a subscription that a stalled thread or a recovering link holds up gets this long to arrive. */
  delay: 50,
  /** A node or a disk may stay slow, so a lookup that has timed out is trusted after this time. */
  slowStore: 600,
  /** A status that the store has not got within this time was counted as dropped. */
  write: 6000,
  /** A node that has been gone for a day is forgotten. */
  absence: 864_000,
} as const;

/** The bytes of one mqtt thread. */
export interface StatusBounds {
  /** Further deliveries are not checked, and are counted. Candidates get only half of it. */
  readonly checks: number;
  /** A scan that exceeds this ends, and is counted. */
  readonly scans: number;
  /** The oldest topics without a check are forgotten. */
  readonly topics: number;
  /** For settled statuses, and again for repeated ones. The older half is forgotten, and can then come twice. */
  readonly notes: number;
  /** The oldest entries are evicted, and are counted as dropped if a node has missed them. */
  readonly log: number;
  /** Further statuses are looked up again later. */
  readonly repeats: number;
  /** Further statuses do not wait for a majority, and are counted as dropped. */
  readonly writes: number;
}

const REPEATED_BYTES_MAX = 4 * 1024 * 1024; // @tiny 256 4096

/** Returns the bounds for a thread's share of the node's memory. */
export function statusBoundsFor(memoryBytes = Number.POSITIVE_INFINITY): StatusBounds {
  return {
    checks: Math.min(64 * MIB, memoryBytes / 16),
    scans: Math.min(32 * MIB, memoryBytes / 64),
    topics: Math.min(16 * MIB, memoryBytes / 64),
    notes: Math.min(32 * MIB, memoryBytes / 64),
    log: Math.min(16 * MIB, memoryBytes / 64),
    repeats: Math.min(REPEATED_BYTES_MAX, memoryBytes / 256),
    writes: Math.min(64 * MIB, memoryBytes / 8),
  };
}

/** Returns the bound of checks or scans, which shrinks while the node is near its memory limit. */
export function boundNow(bytesMax: number, pressure: { readonly mayReadAhead: boolean }): number {
  return pressure.mayReadAhead ? bytesMax : Math.min(bytesMax, MIB);
}
