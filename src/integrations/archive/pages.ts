/** Follows the cursors of a search through the API, for the command and the dashboard. This file also runs in a browser. */
import type { ArchivedMessage, ClusterGap, TimeRange } from './archive.js';
import { joinGaps } from './joined-gaps.js';
import { recordedFromMs } from './ranges.js';
import type { Order } from './slices.js';

/** A larger page would keep the main thread of the node busy. */
const PAGE_MESSAGES = 1000;

export interface Completeness {
  readonly gaps: readonly ClusterGap[];
  readonly missing: readonly string[];
  /** The topics that the search has left out at all times. */
  readonly notes?: readonly string[] | undefined;
}

export interface MessagePage<Items = readonly ArchivedMessage[]> extends Completeness {
  readonly items: Items;
  readonly cursor?: string | undefined;
  readonly reachedMs?: number | undefined;
}

export type PageReader<Items = readonly ArchivedMessage[]> = (page: {
  limit: number;
  cursor: string | undefined;
}) => Promise<MessagePage<Items>>;

export interface SearchOutcome extends Omit<MessagePage, 'items'> {
  /** The number of messages that the search has found. */
  readonly messages: number;
}

export interface SearchLimits {
  readonly limit?: number | undefined;
  readonly cursor?: string | undefined;
}

/**
 * Reads pages until the search ends or has found `limit` messages, and joins their gaps. It requests a page only after `take`
 * has finished with the previous one, which may be empty.
 */
export async function followPages<Items extends { readonly length: number }>(
  read: PageReader<Items>,
  { limit = Number.POSITIVE_INFINITY, cursor }: SearchLimits,
  take?: (items: Items, soFar: SearchOutcome) => unknown,
): Promise<SearchOutcome> {
  let outcome: SearchOutcome = { messages: 0, cursor, gaps: [], missing: [] };
  do {
    const page = await read({
      limit: Math.min(limit - outcome.messages, PAGE_MESSAGES),
      cursor: outcome.cursor,
    });
    outcome = {
      messages: outcome.messages + page.items.length,
      cursor: page.cursor,
      reachedMs: page.reachedMs,
      gaps: joinGaps([...outcome.gaps, ...page.gaps]),
      missing: [...new Set([...outcome.missing, ...page.missing])].sort(),
      notes: page.notes,
    };
    await take?.(page.items, outcome);
  } while (outcome.cursor !== undefined && outcome.messages < limit);
  return outcome;
}

/** Returns the next `limit` messages of a search as one page. */
export async function collectPages(read: PageReader, limits: SearchLimits): Promise<MessagePage> {
  const items: ArchivedMessage[] = [];
  const { messages: _, ...rest } = await followPages(read, limits, found => items.push(...found));
  return { items, ...rest };
}

/** Returns the share of its range that a search has read, from 0 to 1. The time before the recording does not count. */
export function shareRead(
  { reachedMs, gaps }: SearchOutcome,
  { fromMs, toMs }: TimeRange,
  order: Order,
): number {
  if (reachedMs === undefined) return 1;
  const beginMs = recordedFromMs(fromMs, gaps);
  const share = Math.min(1, Math.max(0, (reachedMs - beginMs) / Math.max(1, toMs - beginMs)));
  return order === 'oldest' ? share : 1 - share;
}
