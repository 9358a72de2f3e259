/** Adds up what the queues of a node's stores take of the disk and of the budget, which all of them share. */

import type { BudgetShares } from '../format/queue-commands.js';
import { STALLED_SHARE } from '../state/growth.js';
import type { SessionRecord } from '../state/session-record.js';

export interface BudgetUsage {
  /** The bytes by which the queues of connected sessions have grown. */
  readonly grownBytes: number;
  /** The part of those bytes that waits for clients which read, and the number of these clients. */
  readonly readingBytes: number;
  readonly readers: number;
}

export interface BacklogUsage extends BudgetUsage {
  readonly diskBytes: number;
  /** The part of `diskBytes` that belongs to sessions which have been offline for long. */
  readonly offlineBytes: number;
  readonly ranges: number;
}

/** Readers may together exceed the budget for this long, so that a short burst is kept. */
export const GRACE_MS = 3000;

/** Decides how the connected sessions share the budget. Replicas learn the result from the leader's grant. */
export class BudgetDivider {
  /** The time since which the readers have exceeded the budget, or undefined while they are within it. */
  private exceededSinceMs: number | undefined;

  /** Readers share the budget equally after the grace period. Clients that have stopped reading take nothing from them. */
  sharesOf(
    { grownBytes, readingBytes, readers }: BudgetUsage,
    budgetBytes: number,
    nowMs: number,
  ): BudgetShares {
    this.exceededSinceMs = readingBytes > budgetBytes ? (this.exceededSinceMs ?? nowMs) : undefined;
    return {
      readers: nowMs - (this.exceededSinceMs ?? nowMs) >= GRACE_MS ? readers : 1,
      stopsStalled: grownBytes > 0 && grownBytes >= budgetBytes * STALLED_SHARE,
    };
  }
}

/**
 * Measures one store's use of the budget. It takes two seconds to recognise a stalled client, so a client counts as a
 * reader only once it has acknowledged a message of its backlog.
 */
export class BudgetMeter {
  /** The number of messages that had left each queue when its backlog was first seen. */
  private readonly firstSeen = new WeakMap<SessionRecord, number>();

  /** Also removes the sessions that no longer belong to `backlogged`. */
  measure(backlogged: Set<SessionRecord>): BudgetUsage {
    let [grownBytes, readingBytes, readers] = [0, 0, 0];
    for (const session of backlogged) {
      if (session.grownBytes === 0 || !session.isAttached || !session.isCached) {
        backlogged.delete(session);
        this.firstSeen.delete(session);
        continue;
      }
      grownBytes += session.grownBytes;
      const finished = session.nextSeq - session.queueMessages;
      if (!this.firstSeen.has(session)) this.firstSeen.set(session, finished);
      if (session.isStalled || finished === this.firstSeen.get(session)) continue;
      readingBytes += session.grownBytes;
      readers++;
    }
    return { grownBytes, readingBytes, readers };
  }
}

const FIELDS = ['grownBytes', 'readingBytes', 'readers', 'diskBytes', 'offlineBytes', 'ranges'] as const;

/** The memory in which the stores of a node publish their usage, and the place of one of them in it. */
export interface SharedUsageSlot {
  readonly memory: SharedArrayBuffer;
  readonly index: number;
}

export function backlogUsageMemory(stores: number): SharedArrayBuffer {
  return new SharedArrayBuffer(stores * FIELDS.length * BigInt64Array.BYTES_PER_ELEMENT);
}

/** Publishes a store's usage, and returns the sum of all stores. */
export function exchangeUsage(own: BacklogUsage, { memory, index }: SharedUsageSlot): BacklogUsage {
  const values = new BigInt64Array(memory);
  const sum = { ...own };
  for (const [field, name] of FIELDS.entries()) {
    Atomics.store(values, index * FIELDS.length + field, BigInt(Math.ceil(own[name])));
    sum[name] = 0;
    for (let at = field; at < values.length; at += FIELDS.length)
      sum[name] += Number(Atomics.load(values, at));
  }
  return sum;
}
