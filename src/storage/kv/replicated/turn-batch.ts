import type { Replica } from './replica.js';
import type { Creation, Destruction } from './replica-table.js';

/** The replicas that a turn's transaction writes, destroys or creates. */
export interface TurnBatch {
  readonly active: readonly Replica[];
  readonly toDestroy: readonly Destruction[];
  readonly toCreate: readonly Creation[];
}

/** Returns whether a turn's batch has anything to store. */
export function mustWrite({ active, toDestroy, toCreate }: TurnBatch): boolean {
  return toDestroy.length + toCreate.length > 0 || active.some(replica => replica.mustWrite);
}

/**
 * Returns whether a turn must be flushed before its results leave the store. Two kinds of work need no flush:
 * - Applying entries that are stored and committed. After a crash they are applied again with the same result, so a
 *   write costs the leader one flush in place of two, and a follower needs none when it learns of a commit.
 * - Commands for which nobody waits (`Coprocessor.needsFlush`), in a group of one. No other replica hears of them.
 *
 * Transactions become durable in order, so a reply that relies on a later transaction also covers these.
 */
export function mustFlush({ active, toDestroy, toCreate }: TurnBatch): boolean {
  return toDestroy.length + toCreate.length > 0 || active.some(replica => replica.mustFlush);
}
