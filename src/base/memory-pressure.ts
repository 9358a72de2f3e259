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
  const share = usedBytesOf(usage) / limit.bytes;
  const level = SHARES.findLastIndex(from => share >= from);
  if (level === PRESSURE.NO_CONNECTIONS && limit.isConfigured) return level;
  const holdsMessages = usage.bufferBytes >= limit.bytes * BUFFER_SHARE_MIN;
  return holdsMessages ? level : PRESSURE.NONE;
}

/** One thread's view of the node's memory. */
export interface MemoryGauge {
  /** The level of PRESSURE and the memory left below the limit, at the last measurement. */
  readonly pressure: number;
  readonly freeBytes: number;
  /** Called after each measurement. */
  onMeasured: (() => void) | undefined;
  /** Measures again, which takes some ten microseconds, and may collect garbage. */
  measure(): void;
}
