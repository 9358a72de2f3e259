import { type ClusterView, leadersOf, statusOf } from '../../../storage/kv/balance/cluster-view.js';
import { latin1, SERVICE } from '../../../storage/kv/keys.js';
import { type Boundary, wholeService } from '../../../storage/kv/kv.js';
import type { RangeDirectory } from '../../../storage/kv/propose/range-directory.js';

/** An interval of keys. Its bounds are Latin-1 text, which JSON carries and which compares as the bytes do. */
export interface KeySpan {
  readonly start: string;
  readonly end: string;
}

export const ALL_SESSIONS = spanOf(wholeService(SERVICE.SESSIONS));
export const ALL_RETAINED = spanOf(wholeService(SERVICE.RETAINED));

/**
 * Returns the ranges of a service whose leader the store `self` does not reach, in key order. `isLinked` says whether it
 * has a connection to a store of another node, and `all` spans the service.
 */
export function unreachedRanges(
  directory: Pick<RangeDirectory, 'ranges' | 'leaderOf' | 'serverOf'>,
  view: ClusterView,
  self: number,
  isLinked: (store: number) => boolean,
  all = ALL_SESSIONS,
): KeySpan[] {
  if (directory.ranges.length === 0) return [all];
  const node = statusOf(view, self)?.node;
  return directory.ranges
    .filter(location => {
      const leader = directory.leaderOf(location);
      // A local replica forgets a leader that it does not hear. The directory remembers a remote one until it has a successor.
      if (leader === 0 || directory.serverOf(location) === self) return leader === 0;
      const isReachable = statusOf(view, leader)?.node === node || isLinked(leader);
      return !isReachable || leadersOf(view).of(location.range) === undefined;
    })
    .map(({ boundary }) => spanOf(boundary));
}

/** Returns whether `spans`, which are in key order, hold all keys of `wanted` together. */
export function cover(spans: readonly KeySpan[], wanted: KeySpan): boolean {
  let covered = wanted.start;
  for (const { start, end } of spans) if (start <= covered && end > covered) covered = end;
  return covered >= wanted.end;
}

function spanOf({ start, end }: Boundary): KeySpan {
  return { start: latin1(start), end: latin1(end) };
}
