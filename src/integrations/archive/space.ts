/**
 * Decides how much of its disk the archive may use.
 *
 * On the disk of the stores, it takes at most half of the space that would be free without it, and deletes files as other
 * data grows. The stores count its files as free space, so it reduces no queue's capacity. On another disk, it only stops
 * growing.
 */

import { LOG_BYTES_MAX } from './archive.js';

const MIB = 2 ** 20;
/** With less free space, a store gives up its redo log and becomes slow. */
const SHARED_FLOOR_BYTES = 384 * MIB;
/** This much suffices to convert a log. */
const OWN_FLOOR_BYTES = 16 * MIB;
/** This much suffices for the logs that wait for their conversion after a burst. */
const MARGIN_BYTES = 96 * MIB;

export interface DiskUse {
  readonly freeBytes: number;
  readonly totalBytes: number;
  readonly archiveBytes: number;
  readonly isShared: boolean;
}

/**
 * With `plenty`, the tenants grow up to their limits. With `tight`, new files replace old ones. With `full`, nothing is
 * recorded, and on a shared disk the archive shrinks.
 */
export type Space = 'plenty' | 'tight' | 'full';

/** A small disk gets small logs, so that those which wait for their conversion fit into its margin too. */
export function logBytesMaxOn(totalBytes: number): number {
  return Math.min(LOG_BYTES_MAX, totalBytes / 128 || LOG_BYTES_MAX);
}

export function judgeSpace({ freeBytes, totalBytes, archiveBytes, isShared }: DiskUse): Space {
  const floorBytes = isShared
    ? Math.max(archiveBytes, Math.min(SHARED_FLOOR_BYTES, totalBytes / 4))
    : Math.min(OWN_FLOOR_BYTES, totalBytes / 8);
  if (freeBytes < floorBytes) return 'full';
  // On a shared disk, each byte that the archive writes also raises the floor.
  const marginBytes = Math.min(MARGIN_BYTES, totalBytes / 8) * (isShared ? 2 : 1);
  return freeBytes < floorBytes + marginBytes ? 'tight' : 'plenty';
}
