import type { Install } from './install.js';
import type { Replica, ReplicaHost } from './replica.js';
import { canSpare } from './spare-space.js';

/** Staged chunks take up to this multiple of their size in the pages of the data file. */
const STAGED_FACTOR = 1.05;
/** The records of a range take at most this multiple of its estimated size. The rest of the file is other data. */
const PLACED_FACTOR_MAX = 3;
/** A copy begins with this share of its size to spare for the writes of the meantime, up to the maximum. */
const MARGIN_SHARE = 1 / 16;
const MARGIN_BYTES_MAX = 64 * 1024 * 1024;
/** A copy is aborted when less than this share of its margin is free. */
const MARGIN_LEFT_MIN = 1 / 4;

/**
 * | kind | the copy |
 * | --- | --- |
 * | `enough` | can go on |
 * | `outdated` | needs the space of the replica's outdated state |
 * | `freeing` | waits for a deletion that is under way |
 * | `missing` | would not fit even in place of the outdated state |
 */
export type CopyRoom =
  { readonly kind: 'enough' | 'outdated' | 'freeing' } | { readonly kind: 'missing'; readonly bytes: number };

/** Decides whether the disk has room for a copy. One that has not begun must also leave room for those that have. */
export function roomFor(install: Install, replica: Replica, host: ReplicaHost): CopyRoom {
  const { table, engine } = host;
  const freeBytes = engine.freeBytes?.();
  if (freeBytes === undefined) return { kind: 'enough' };
  if (replica.isDroppingState) return { kind: 'freeing' };
  let neededBytes = neededBytesOf(install, replica);
  if (install !== replica.install && neededBytes > 0)
    for (const other of table.byRange.values())
      if (other !== replica && other.install?.isActive) neededBytes += neededBytesOf(other.install, other);
  const leftBytes = freeBytes - neededBytes;
  const isOutdated = replica.state !== undefined && replica.raft.isReplacedBy(install.head!.meta);
  const outdatedBytes = isOutdated ? (install.outdatedBytes ||= placedBytesOf(replica, host)) : 0;
  if (leftBytes + outdatedBytes < 0)
    return table.garbage.isEmpty
      ? { kind: 'missing', bytes: Math.ceil(-leftBytes - outdatedBytes) }
      : { kind: 'freeing' };
  return { kind: outdatedBytes === 0 || canSpare(outdatedBytes, leftBytes, host) ? 'enough' : 'outdated' };
}

/**
 * Returns the space that a copy will still take. Its use of the disk has two peaks: when all chunks are staged, and when
 * their records are placed. The records will take as much as at the sender.
 */
function neededBytesOf(install: Install, replica: Replica): number {
  const bytes = Math.max(install.expectedBytes, install.receivedBytes);
  const stagedPeakBytes = STAGED_FACTOR * bytes;
  const placedPeakBytes = replica.retention.notice?.placedBytes ?? 0;
  const marginBytes =
    Math.min(MARGIN_SHARE * bytes, MARGIN_BYTES_MAX) * (install === replica.install ? MARGIN_LEFT_MIN : 1);
  const takenBytes = STAGED_FACTOR * (replica.install?.stagedBytes ?? 0);
  return Math.max(0, Math.max(stagedPeakBytes, placedPeakBytes) + marginBytes - takenBytes);
}

/** Estimates the disk space of a replica's state, as its share of the pages that hold neither logs nor chunks. */
export function placedBytesOf(replica: Replica, host: ReplicaHost): number {
  const sizes = host.engine.fileSizes?.();
  const { ownBytes } = host.sizesOf(replica.rangeId);
  if (sizes === undefined || ownBytes === 0) return ownBytes;
  let pagesBytes = sizes.fileBytes - sizes.unusedBytes;
  let rangesBytes = 0;
  for (const { rangeId, log, install } of host.table.byRange.values()) {
    pagesBytes -= log.diskBytes + (install?.stagedBytes ?? 0);
    rangesBytes += host.sizesOf(rangeId).ownBytes;
  }
  return Math.round(ownBytes * Math.min(Math.max(1, pagesBytes / rangesBytes), PLACED_FACTOR_MAX));
}
