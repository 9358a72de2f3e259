import { randomBytes } from 'node:crypto';
import { rmSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { spaceOf } from '../../../common/base/io/disk-space.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import { freeBytesOf } from './disk.js';

const RESERVE_BYTES_MAX = 4 * 1024 * 1024;
const RESERVE_FILE = 'reserve';

/** Returns the space that a store needs to start and to delete data. With less, it accepts no new data. */
export function reserveBytesOf(path: string): number {
  return Math.min(RESERVE_BYTES_MAX, Math.floor(spaceOf(statfsSync(path)).totalBytes / 16));
}

/**
 * Creates a file that only reserves space. If other programs fill the disk, the file is deleted, so that the node can
 * still start, answer requests and delete data.
 */
export async function keepReserve(path: string): Promise<void> {
  const file = join(path, RESERVE_FILE);
  try {
    const bytes = reserveBytesOf(path);
    // A power cut may have emptied the file of an earlier release.
    if (statSync(file, { throwIfNoEntry: false })?.size || freeBytesOf(path) < 4 * bytes) return;
    // The bytes are random, so that no file system can compress them.
    await writeDurably(file, randomBytes(bytes));
  } catch {
    // The node works without a reserve.
  }
}

/** Deletes the reserve file if the disk is almost full. */
export function releaseReserve(path: string): void {
  if (freeBytesOf(path) < reserveBytesOf(path) / 2) rmSync(join(path, RESERVE_FILE), { force: true });
}
