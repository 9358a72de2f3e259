/** Joins gaps that overlap. Unlike gaps.ts, this file also runs in a browser. */
import type { ClusterGap, TimeRange } from './archive.js';

export function spanning<Range extends TimeRange>(one: Range, other: TimeRange): Range {
  return { ...one, fromMs: Math.min(one.fromMs, other.fromMs), toMs: Math.max(one.toMs, other.toMs) };
}

/** Cuts gaps to a range, joins those with the same reason that overlap, and sorts them by their beginnings. */
export function joinGaps(
  gaps: readonly ClusterGap[],
  range: TimeRange = { fromMs: 0, toMs: Number.MAX_SAFE_INTEGER },
): ClusterGap[] {
  const sorted = gaps
    .map(gap => ({
      ...gap,
      fromMs: Math.max(gap.fromMs, range.fromMs),
      toMs: Math.min(gap.toMs, range.toMs),
    }))
    .filter(({ fromMs, toMs }) => fromMs < toMs)
    .sort((one, other) => one.fromMs - other.fromMs);
  const joined: ClusterGap[] = [];
  const lastOfKind = new Map<string, number>();
  for (const gap of sorted) {
    const kind = JSON.stringify([gap.reason, gap.filters]);
    const at = lastOfKind.get(kind) ?? -1;
    const last = joined[at];
    if (last === undefined || last.toMs < gap.fromMs) lastOfKind.set(kind, joined.push(gap) - 1);
    else joined[at] = { ...spanning(last, gap), nodes: [...new Set([...last.nodes, ...gap.nodes])].sort() };
  }
  return joined;
}

/** Widens gaps to whole seconds for people to read, and joins those that then overlap. */
export function inWholeSeconds(gaps: readonly ClusterGap[]): ClusterGap[] {
  return joinGaps(
    gaps.map(gap => ({
      ...gap,
      fromMs: 1000 * Math.floor(gap.fromMs / 1000),
      toMs: 1000 * Math.ceil(gap.toMs / 1000),
    })),
  );
}
