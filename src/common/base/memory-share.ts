/**
 * Separates a node's memory from that of the other processes in its control group. The node treats what they leave of the
 * hard limit as its own container, so that its measures (memory-pressure.ts) begin only when its own use is a large part of
 * that. They do not count against `memory.high`, because that limit kills nobody.
 */

import type { ContainerUsage, GroupUsage } from './cgroup.js';

/** A group whose other processes take less than this counts as the node's own, with all its socket buffers. */
const OTHERS_BYTES_MIN = 8 * 1024 * 1024;
/** The kernel takes about this much for the objects of a socket, and as much for the buffers of an active one. */
const SOCKET_BYTES = 4096;
/** It takes up to this many bytes of buffers for each byte in the queue of a socket. */
const QUEUE_OVERHEAD = 4;

/** The facts that a node knows about its own memory. */
export interface OwnMemory {
  readonly residentBytes: number;
  readonly connections: number;
  /** The bytes in the queues of its sockets. With Infinity, all socket buffers of the group count as the node's. */
  readonly queuedBytes: number;
}

/** The memory that a node has of a group, and its own use of that. */
export interface MemoryShare extends ContainerUsage {
  readonly group: GroupUsage;
}

export function shareOf(
  group: GroupUsage,
  { residentBytes, connections, queuedBytes }: OwnMemory,
): MemoryShare {
  const processBytes = residentBytes + connections * SOCKET_BYTES;
  if (group.usedBytes - group.socketBytes - processBytes < OTHERS_BYTES_MIN) return { ...group, group };
  const socketBytes = Math.min(group.socketBytes, connections * SOCKET_BYTES + queuedBytes * QUEUE_OVERHEAD);
  const usedBytes = processBytes + socketBytes;
  const freeBytes = Math.max(0, group.hardLimitBytes - group.usedBytes);
  return { limitBytes: Math.min(group.limitBytes, usedBytes + freeBytes), usedBytes, socketBytes, group };
}

/** Returns the share of the fullest group that has other processes. */
export function mostCrowdedOf(shares: readonly MemoryShare[]): MemoryShare | undefined {
  const fillOf = ({ group }: MemoryShare): number => group.usedBytes / group.limitBytes;
  return shares
    .filter(
      share => share.usedBytes < share.group.usedBytes && share.group.limitBytes <= Number.MAX_SAFE_INTEGER,
    )
    .sort((one, other) => fillOf(other) - fillOf(one))[0];
}
