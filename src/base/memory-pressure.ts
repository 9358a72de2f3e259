/** Decides what a node does to stay within its memory limit. node/process/memory-watch.ts takes the measurements. */

/** Each level includes the measures of the lower ones. */
export const PRESSURE = {
  NONE: 0,
  /** Sessions fetch only the stored messages that they can send at once. */
  NO_READ_AHEAD: 1,
  /** Publishers are read more slowly (mqtt/connection/input-pacer.ts). */
  SLOW_PUBLISHERS: 2,
  /** A connection whose socket is blocked counts as full, so that clients which do not read take no more memory. */
  NO_BUFFERING: 3,
  NO_CONNECTIONS: 4,
} as const;

/** The share of the limit at which each level begins. */
const SHARES = [0, 0.6, 0.7, 0.8, 0.9];
/** Below this share of buffers, messages are not what fills the memory, and slowing them would free none. */
const BUFFER_SHARE_MIN = 1 / 8;
/** Buffers grow quickly if they have just taken both these shares, of the memory that is not resident and of the limit. */
const GROWTH_SHARE_OF_REST = 1 / 4;
const GROWTH_SHARE_MIN = 1 / 32;
/** Publishers may fill this share of the limit. The rest is for the input that was read before they were paused. */
const FILLED_SHARE_MAX = 0.95;

export interface MemoryLimit {
  readonly bytes: number;
  /** False for the limit of a container. Connections and sessions may fill that to the end. */
  readonly isConfigured: boolean;
}

/** The memory of the whole process. */
export interface MemoryUsage {
  /** The anonymous resident memory, for which the kernel kills the process. */
  readonly residentBytes: number;
  /** The JavaScript heaps, and an estimate of the native memory of threads and connections. */
  readonly stateBytes: number;
  readonly bufferBytes: number;
  /** The part of the buffers that the last seconds have added. */
  readonly grownBytes: number;
}

/**
 * Returns the memory that counts against the limit. The resident size alone would keep a node throttled for good, because
 * malloc keeps freed buffers for reuse. Such memory therefore counts only up to the size of the buffers that still exist.
 */
export function usedBytesOf({ residentBytes, stateBytes, bufferBytes }: MemoryUsage): number {
  return Math.min(residentBytes, stateBytes + 2 * bufferBytes);
}

/** Returns the level of PRESSURE for a usage. */
export function pressureOf(usage: MemoryUsage, limit: MemoryLimit): number {
  return Math.max(pressureOfUse(usage, limit), pressureOfGrowth(usage, limit));
}

function pressureOfUse(usage: MemoryUsage, { bytes, isConfigured }: MemoryLimit): number {
  const level = levelAt(usedBytesOf(usage) / bytes);
  if (level === PRESSURE.NO_CONNECTIONS && isConfigured) return level;
  return usage.bufferBytes >= bytes * BUFFER_SHARE_MIN ? level : PRESSURE.NONE;
}

/**
 * One thread cannot reuse what malloc keeps for another. While buffers grow quickly, all resident memory therefore counts,
 * but only for the measures that lose nothing.
 */
function pressureOfGrowth({ residentBytes, grownBytes }: MemoryUsage, { bytes }: MemoryLimit): number {
  const quickBytes = Math.max((bytes - residentBytes) * GROWTH_SHARE_OF_REST, bytes * GROWTH_SHARE_MIN);
  if (grownBytes < quickBytes) return PRESSURE.NONE;
  return Math.min(levelAt(residentBytes / bytes), PRESSURE.SLOW_PUBLISHERS);
}

function levelAt(share: number): number {
  return SHARES.findLastIndex(from => share >= from);
}

/** Returns the memory that publishers may still fill. */
export function freeBytesOf(usage: MemoryUsage, limit: MemoryLimit): number {
  const isShort = pressureOf(usage, limit) >= PRESSURE.SLOW_PUBLISHERS;
  return limit.bytes * FILLED_SHARE_MAX - (isShort ? usage.residentBytes : usedBytesOf(usage));
}

/** One thread's view of the node's memory. */
export interface MemoryGauge {
  /** The results of `pressureOf` and `freeBytesOf` at the last measurement. */
  readonly pressure: number;
  readonly freeBytes: number;
  /** Called after each measurement. */
  onMeasured: (() => void) | undefined;
  /** Measures again, which reads a file of /proc and may collect garbage. */
  measure(): void;
}
