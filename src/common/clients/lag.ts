/** The parts of backlogs that stores and mqtt threads report, and from which ops/lag builds its table. */

import type { MonotonicClock } from '../base/env.js';
import { sliceTimer } from './scan.js';

/** Messages that their receiver has not acknowledged, including those in flight. */
export interface Waiting {
  readonly messages: number;
  readonly bytes: number;
  /** The cluster time at which the oldest was published. */
  readonly oldestAtMs?: number | undefined;
  /** True if the counts come from a sample of a queue that also holds other messages. */
  readonly isEstimate?: true | undefined;
}

/**
 * One member's part of a shared group, or the queue of one session if there is no `group`. A part without a `clientId`
 * only counts arrivals. Empty fields are left out, because a node may report tens of thousands of parts.
 */
export interface LagPart {
  readonly tenant: string;
  /** The key of the shared group, such as `$share/NAME/FILTER`. */
  readonly group?: string | undefined;
  readonly clientId?: string | undefined;
  readonly isOffline?: true | undefined;
  /** Every replica reports a stored session, so that the table stays whole while a range has no leader. */
  readonly replica?: 'leader' | 'follower' | undefined;
  readonly waiting?: Waiting | undefined;
  /** The messages that have arrived since some earlier time, and the thread that has counted them unless they are stored. */
  readonly received?: number | undefined;
  readonly thread?: string | undefined;
}

export interface LagParts {
  readonly parts: readonly LagPart[];
  /** True if parts were left out, because there are too many. */
  readonly isCut: boolean;
}

/** Stands for the messages of a queue that belong to no shared group. */
export const NO_GROUP = '';

/** Counts the oldest messages of one queue by their shared groups. */
export class GroupCounts {
  messages = 0;
  bytes = 0;
  private readonly groups = new Map<string, { messages: number; bytes: number; oldestAtMs: number }>();

  add(group: string, messages: number, bytes: number, publishedAtMs: number): void {
    this.messages += messages;
    this.bytes += bytes;
    const counts = this.groups.get(group);
    if (counts === undefined) this.groups.set(group, { messages, bytes, oldestAtMs: publishedAtMs });
    else {
      counts.messages += messages;
      counts.bytes += bytes;
      counts.oldestAtMs = Math.min(counts.oldestAtMs, publishedAtMs);
    }
  }

  /** Returns a group's part of the whole queue. The messages that were not counted are taken to be like the others. */
  partOf(group: string, whole: Waiting, subscriptionCount: number): Waiting | undefined {
    const counts = this.groups.get(group);
    const isMixed = subscriptionCount > 1 || this.groups.size > 1;
    return (
      counts && {
        messages: Math.round((counts.messages * whole.messages) / this.messages),
        bytes: Math.round((counts.bytes * whole.bytes) / this.bytes),
        oldestAtMs: counts.oldestAtMs,
        isEstimate: (isMixed && this.messages < whole.messages) || undefined,
      }
    );
  }
}

/** A thread reports at most this many parts with messages, and as many without. */
const PARTS_MAX = 50_000;

/** Collects a thread's parts in slices, each in a turn of its own. The source yields undefined for work without a result. */
export async function collectParts(
  source: Iterable<LagPart | undefined>,
  clock: MonotonicClock,
  ownTurn: () => Promise<void>,
): Promise<LagParts> {
  const [waiting, empty]: [LagPart[], LagPart[]] = [[], []];
  let isCut = false;
  await ownTurn();
  let isSpent = sliceTimer(clock);
  for (const part of source) {
    const list = part?.waiting === undefined ? empty : waiting;
    if (part !== undefined && list.length < PARTS_MAX) list.push(part);
    else isCut ||= part !== undefined;
    if (!isSpent()) continue;
    await ownTurn();
    isSpent = sliceTimer(clock);
  }
  return { parts: waiting.concat(empty), isCut };
}
