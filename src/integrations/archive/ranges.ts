/**
 * Fixes the range of a search once, by the clock of the node. Its pages, its chart and its export then have the same
 * messages, whatever the operator's clock says and whatever arrives meanwhile. This file also runs in a browser.
 */
import type { ClusterGap, TimeRange } from './archive.js';

export type TypedTime = { readonly ageMs: number } | { readonly dateMs: number };

/** The part of a tenant's report from which a range follows. */
export interface Present {
  /** The date by the clock of the asked node. */
  readonly nowMs: number;
  readonly nodes: readonly { readonly newestMs?: number | undefined }[];
}

/** Returns a date that is not in the future. */
export function pastDateOf(time: TypedTime, nowMs: number): number {
  return Math.min(nowMs, dateOf(time, nowMs));
}

function dateOf(time: TypedTime, nowMs: number): number {
  return Math.max(0, 'dateMs' in time ? time.dateMs : nowMs - time.ageMs);
}

/** The range is empty if `from` is not earlier than `to`, or than the present. */
export function fixRange(
  from: TypedTime | undefined,
  to: TypedTime | undefined,
  { nowMs, nodes }: Present,
): TimeRange {
  // A clock that is ahead, or that has been set back, leaves messages with later dates than the present.
  const endMs = Math.max(nowMs, ...nodes.map(({ newestMs = 0 }) => newestMs + 1));
  return {
    fromMs: from === undefined ? 0 : dateOf(from, nowMs),
    toMs: to === undefined ? endMs : Math.min(endMs, dateOf(to, nowMs)),
  };
}

/** Returns the date from which a range can have messages. The gaps are in their order. */
export function recordedFromMs(fromMs: number, gaps: readonly ClusterGap[]): number {
  let beginMs = fromMs;
  for (const gap of gaps)
    if (gap.fromMs <= beginMs && (gap.reason === 'not-recording' || gap.reason === 'deleted'))
      beginMs = Math.max(beginMs, gap.toMs);
  return beginMs;
}
