/** Decides what a node does to stay within its memory limit. node/process/memory-watch.ts takes the measurements. */

import type { ContainerUsage } from './cgroup.js';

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

/** A node with at most this limit favours memory over speed. */
export const SMALL_NODE_BYTES_MAX = 256 * 1024 * 1024;

/** The share of the limit at which each level begins. */
const SHARES = [0, 0.6, 0.7, 0.8, 0.9];
/** Below this share of buffers, messages are not what fills the memory, and slowing them would free none. */
const BUFFER_SHARE_MIN = 1 / 8;
/** Buffers grow quickly if they have just taken both these shares, of the memory that is not resident and of the limit. */
const GROWTH_SHARE_OF_REST = 1 / 4;
const GROWTH_SHARE_MIN = 1 / 32;
/** Publishers may fill this share of the limit. The rest is for the input that was read before they were paused. */
const FILLED_SHARE_MAX = 0.95;
/** A container keeps these bytes and this share free for garbage and for the work in progress, but at most the second share. */
const RESERVE_BYTES = 24 * 1024 * 1024;
const RESERVE_SHARE = 1 / 32;
const RESERVE_SHARE_MAX = 1 / 8;
/** A container does not count as full while less than this share is in use, and the rest is what malloc keeps for reuse. */
const FULL_USE_SHARE_MIN = 2 / 3;
/** Below this share, socket buffers are not what fills a container. */
const SOCKET_SHARE_MIN = 1 / 32;

/** A broadcast of twenty messages takes this much for each client. Secure connections have promised more (`promisedBytes`). */
const BROADCAST_BYTES = { tcp: 1024, ws: 2560, persistent: 3072 };
/** The part for persistent sessions is mostly the buffers of the stores, which stop growing at these bytes and this share. */
const STORE_BUFFER_BYTES = 24 * 1024 * 1024;
const STORE_BUFFER_SHARE = 1 / 16;

/** Returns the memory that a broadcast would add. A client with a persistent session also counts for its transport. */
export function broadcastBytesOf(
  { tcp, ws, persistent }: typeof BROADCAST_BYTES,
  limitBytes: number,
): number {
  const storedBytes = Math.min(
    persistent * BROADCAST_BYTES.persistent,
    STORE_BUFFER_BYTES + limitBytes * STORE_BUFFER_SHARE,
  );
  return tcp * BROADCAST_BYTES.tcp + ws * BROADCAST_BYTES.ws + storedBytes;
}

export interface MemoryLimit {
  readonly bytes: number;
  /** False for the limit of a container. Connections and sessions may fill that up to its reserve. */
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
  /** The part of `stateBytes` that secure connections take only once they carry long records. */
  readonly promisedBytes?: number;
  /** The memory that a broadcast would add. It limits only the admission of further clients. */
  readonly broadcastBytes?: number;
  /** The kernel's buffers of sockets, which are part of `residentBytes` and `stateBytes`. Only a container counts them. */
  readonly socketBytes?: number;
}

/** The results of one measurement. */
export interface MemoryVerdict {
  /** The limit that is nearer, which is the node's or its container's, and the memory that counts against it. */
  readonly limitBytes: number;
  readonly usedBytes: number;
  readonly pressure: number;
  /** The memory that publishers may still fill. */
  readonly freeBytes: number;
  /** True if the container has reached its reserve or could not afford a broadcast, so that connections must be refused at once. */
  readonly isFull: boolean;
  /**
   * True if half of the reserve is gone too, or a configured limit is reached, so that not even a handshake or a refusal can
   * be afforded.
   */
  readonly isExhausted: boolean;
}

/**
 * Compares the process's memory with the node's limit, and the node's share of its container (memory-share.ts) with the
 * container's limit.
 */
export function verdictOf(
  measured: MemoryUsage,
  limit: MemoryLimit,
  container?: ContainerUsage,
): MemoryVerdict {
  const reservedBytes = reservedBytesOf(measured);
  const usage = { ...measured, residentBytes: measured.residentBytes + reservedBytes };
  const own = verdictAgainst(usage, limit);
  if (container === undefined) return own;
  const { limitBytes, socketBytes } = container;
  const usedBytes = container.usedBytes + reservedBytes;
  const stateBytes = usage.stateBytes + Math.max(socketBytes, usedBytes - usage.residentBytes);
  const whole = verdictAgainst(
    { ...usage, residentBytes: usedBytes, stateBytes, socketBytes },
    { bytes: limitBytes, isConfigured: limit.isConfigured && limit.bytes >= limitBytes },
  );
  const reserveBytes = reserveOf(limitBytes);
  const neededBytes = Math.max(reserveBytes, reserveBytes / 2 + (measured.broadcastBytes ?? 0));
  const isFull = limitBytes - usedBytes < neededBytes && whole.usedBytes >= limitBytes * FULL_USE_SHARE_MIN;
  return {
    ...(whole.usedBytes / limitBytes >= own.usedBytes / limit.bytes ? whole : own),
    pressure: isFull ? PRESSURE.NO_CONNECTIONS : Math.max(own.pressure, whole.pressure),
    freeBytes: Math.min(own.freeBytes, isFull ? limitBytes * FILLED_SHARE_MAX - usedBytes : whole.freeBytes),
    isFull,
    isExhausted: own.isExhausted || (isFull && limitBytes - usedBytes < reserveBytes / 2),
  };
}

/**
 * Returns the promised memory that is not resident yet. It counts as used, so that the node admits only the clients that it
 * can serve. Nothing counts twice, although malloc gives the pages of a closed connection to the next one.
 */
function reservedBytesOf({ residentBytes, stateBytes, bufferBytes, promisedBytes = 0 }: MemoryUsage): number {
  return Math.max(0, Math.min(promisedBytes, stateBytes + bufferBytes - residentBytes));
}

function verdictAgainst(usage: MemoryUsage, limit: MemoryLimit): MemoryVerdict {
  const usedBytes = usedBytesOf(usage);
  const pressure = pressureOf(usage, limit);
  const filledBytes = pressure >= PRESSURE.SLOW_PUBLISHERS ? usage.residentBytes : usedBytes;
  const freeBytes = limit.bytes * FILLED_SHARE_MAX - filledBytes;
  const isExhausted = limit.isConfigured && usedBytes >= limit.bytes;
  return { limitBytes: limit.bytes, usedBytes, pressure, freeBytes, isFull: false, isExhausted };
}

/** Returns the container that has the least memory left. */
export function tightestOf<Usage extends ContainerUsage>(containers: readonly Usage[]): Usage | undefined {
  const freeBytesOf = ({ limitBytes, usedBytes }: Usage): number => limitBytes - usedBytes;
  return containers
    .filter(({ limitBytes }) => limitBytes <= Number.MAX_SAFE_INTEGER)
    .sort((one, other) => freeBytesOf(one) - freeBytesOf(other))[0];
}

/** Returns the least limit of a container that holds `usedBytes` beside its reserve. */
export function limitFor(usedBytes: number): number {
  return Math.min((usedBytes + RESERVE_BYTES) / (1 - RESERVE_SHARE), usedBytes / (1 - RESERVE_SHARE_MAX));
}

function reserveOf(limitBytes: number): number {
  return Math.min(RESERVE_BYTES + limitBytes * RESERVE_SHARE, limitBytes * RESERVE_SHARE_MAX);
}

/**
 * Returns the memory that counts against the limit. The resident size alone would keep a node throttled for good, because
 * malloc keeps freed buffers for reuse. Such memory therefore counts only up to the size of the buffers that still exist.
 */
function usedBytesOf({ residentBytes, stateBytes, bufferBytes }: MemoryUsage): number {
  return Math.min(residentBytes, stateBytes + 2 * bufferBytes);
}

/** Returns the level of PRESSURE for a usage. */
export function pressureOf(usage: MemoryUsage, limit: MemoryLimit): number {
  return Math.max(pressureOfUse(usage, limit), pressureOfGrowth(usage, limit));
}

function pressureOfUse(usage: MemoryUsage, { bytes, isConfigured }: MemoryLimit): number {
  const level = levelAt(usedBytesOf(usage) / bytes);
  if (level === PRESSURE.NO_CONNECTIONS && isConfigured) return level;
  return usage.bufferBytes + (usage.socketBytes ?? 0) >= bytes * BUFFER_SHARE_MIN ? level : PRESSURE.NONE;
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

/** Returns the bytes by which socket buffers may still grow, or Infinity if they do not press on the container's limit. */
export function socketCapacityOf({ limitBytes, usedBytes, socketBytes }: ContainerUsage): number {
  const isPressing =
    levelAt(usedBytes / limitBytes) >= PRESSURE.SLOW_PUBLISHERS &&
    socketBytes >= limitBytes * SOCKET_SHARE_MIN;
  if (!isPressing) return Number.POSITIVE_INFINITY;
  return Math.max(0, limitBytes * SHARES[PRESSURE.NO_BUFFERING]! - usedBytes);
}

/**
 * Returns the socket buffers that must be freed by closing connections. There are none unless the container has reached
 * its reserve, and the buffers take more than is left. Half of them go at most, because the next measurement decides anew.
 */
export function excessSocketBytesOf({ limitBytes, usedBytes, socketBytes }: ContainerUsage): number {
  const leftBytes = limitBytes - usedBytes;
  const reserveBytes = reserveOf(limitBytes);
  if (leftBytes >= reserveBytes || socketBytes < Math.max(leftBytes, limitBytes * SOCKET_SHARE_MIN)) return 0;
  return Math.min(1.5 * reserveBytes - leftBytes, socketBytes / 2);
}

/** One thread's view of the node's memory. */
export interface MemoryGauge {
  /** The results of the last measurement. */
  readonly pressure: number;
  readonly freeBytes: number;
  /** The node's share of its control group, with all socket buffers of the group. Undefined if no group limits it. */
  readonly container?: ContainerUsage | undefined;
  /** The thread sets this to the bytes in the queues of its sockets, for as long as `socketRoomOf(container)` is finite. */
  queuedBytes?: number;
  /** Called after each measurement. */
  onMeasured: (() => void) | undefined;
  /** Measures again, which reads a few files of the kernel and may collect garbage. */
  measure(): void;
}
