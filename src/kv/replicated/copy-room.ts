import type { Install } from './install.js';
import type { ReplicaHost } from './replica.js';

/** Chunks, and the records in them, take up to these multiples of their size in the pages of the data file. */
const STAGED_FACTOR = 1.05;
const PLACED_FACTOR = 1.5;
/** A copy begins with this share of its size to spare for the writes of the meantime, up to the maximum. */
const MARGIN_SHARE = 1 / 4;
const MARGIN_BYTES_MAX = 64 * 1024 * 1024;
/** It ends when only this part of the margin is left. */
const MARGIN_LEFT_MIN = 1 / 4;

/**
 * Returns the disk space that a store lacks to finish a copy, or 0 if it has enough. A copy that has not begun must
 * also leave room for those that have.
 */
export function missingBytesFor(install: Install, host: ReplicaHost): number {
  let bytes = neededBytesOf(install, host);
  if (install.received === 0 && bytes > 0)
    for (const { install: other } of host.table.byRange.values())
      if (other?.isActive && other.rangeId !== install.rangeId) bytes += neededBytesOf(other, host);
  return Math.max(0, Math.ceil(bytes - (host.engine.freeBytes?.() ?? Number.POSITIVE_INFINITY)));
}

/** The chunks lie beside the old state at first. Their records then take the space of both. */
function neededBytesOf(install: Install, host: ReplicaHost): number {
  const bytes = Math.max(install.expectedBytes, install.receivedBytes);
  const peakBytes = Math.max(
    STAGED_FACTOR * bytes,
    PLACED_FACTOR * bytes - host.sizesOf(install.rangeId).ownBytes,
  );
  const marginBytes =
    Math.min(MARGIN_SHARE * bytes, MARGIN_BYTES_MAX) * (install.received === 0 ? 1 : MARGIN_LEFT_MIN);
  return Math.max(0, peakBytes + marginBytes - STAGED_FACTOR * install.stagedBytes);
}
