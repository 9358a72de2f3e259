import type { StatsFs } from 'node:fs';

export interface Space {
  readonly freeBytes: number;
  readonly totalBytes: number;
}

/** Blocks are counted in `frsize`. `bsize` is 256 times as large in a folder that a virtual machine shares with its host. */
export function spaceOf({ bavail, blocks, frsize }: StatsFs): Space {
  return { freeBytes: bavail * frsize, totalBytes: blocks * frsize };
}
