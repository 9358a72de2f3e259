import { spawnSync } from 'node:child_process';
import type { StatsFs } from 'node:fs';

export interface Space {
  readonly freeBytes: number;
  readonly totalBytes: number;
}

/** The usual size of a block. A file system that reports it has no other. */
export const BLOCK_BYTES = 4096;
const blockSizes = new Map<string, number>();

/** Converts the result of `statfs` for a directory into bytes. */
export function spaceOf(path: string, statistics: StatsFs & { readonly frsize?: number }): Space {
  const { bavail, blocks, bsize, frsize } = statistics;
  const blockBytes = frsize || blockBytesOf(path, bsize);
  return { freeBytes: bavail * blockBytes, totalBytes: blocks * blockBytes };
}

/**
 * Linux counts blocks in `frsize`, which older versions of Node.js do not report. `bsize` is the best size for a transfer,
 * and is 256 times as large in a folder that a virtual machine shares with its host.
 */
function blockBytesOf(path: string, bsize: number): number {
  if (bsize <= BLOCK_BYTES || process.platform !== 'linux') return bsize;
  if (!blockSizes.has(path)) {
    const { stdout } = spawnSync('stat', ['-f', '-c', '%S', '--', path], { encoding: 'utf8' });
    blockSizes.set(path, Number(stdout) || bsize);
  }
  return blockSizes.get(path)!;
}
