import type { ReplicaHost } from './replica.js';

/** Dispensable data leaves at least this much of the disk free, which is more than a store needs to accept messages. */
export const FREE_BYTES_MIN = 16 * 1024 * 1024;
/** Stores that share a disk leave this many times their slack free. */
const FREE_PER_SLACK = 3;

/**
 * Returns whether the disk can spare `bytes` for dispensable data, such as kept logs, if `freeBytes` are left beside it.
 *
 * A store's *slack* is the part of its file that holds kept logs or nothing. A node's only store fills its slack with
 * messages when it must, so it can spare half of the space. A data file never shrinks, however, so no store can use the
 * slack of another one. Several stores therefore spare a quarter together, which leaves each the half that queues may take.
 */
export function canSpare(bytes: number, freeBytes: number, { othersSlackBytes }: ReplicaHost): boolean {
  const wantedBytes = othersSlackBytes === undefined ? bytes : FREE_PER_SLACK * (bytes + othersSlackBytes);
  return freeBytes - FREE_BYTES_MIN >= wantedBytes;
}
