import type { Descriptor } from '../replicated/descriptor.js';
import { type ClusterView, type ReplicaStatus, type StoreStatus, serviceOf } from './cluster-view.js';

/** The ranges of one service that descend from one bootstrap, as far as a store holds them. */
export interface HeldKeySpace {
  readonly service: number;
  readonly keySpaceId: number;
  /** True if any of the ranges was ever written to. */
  readonly isWritten: boolean;
}

/** Returns the distinct key spaces of some ranges. */
export function keySpacesOf(
  ranges: Iterable<Pick<Descriptor, 'boundary' | 'keySpaceId' | 'isEmpty'> | undefined>,
): HeldKeySpace[] {
  const byKeySpace = new Map<number, HeldKeySpace>();
  for (const range of ranges) {
    if (range === undefined || byKeySpace.get(range.keySpaceId)?.isWritten === true) continue;
    const { keySpaceId, isEmpty } = range;
    byKeySpace.set(keySpaceId, { service: serviceOf(range), keySpaceId, isWritten: !isEmpty });
  }
  return [...byKeySpace.values()];
}

/**
 * Returns whether a store shares one of its written ranges with another store. A range that is changing does not count,
 * because its new members may never get the data.
 */
export function hasReplicatedData(
  ranges: readonly (Pick<ReplicaStatus | Descriptor, 'isEmpty' | 'changing' | 'members'> | undefined)[],
): boolean {
  return ranges.some(
    range => range !== undefined && !range.isEmpty && !range.changing && range.members.length > 1,
  );
}

const HELD = new WeakMap<StoreStatus, readonly HeldKeySpace[]>();

/** Returns the key spaces of a store. They are computed once for each status. */
export function heldBy(status: StoreStatus): readonly HeldKeySpace[] {
  return HELD.getOrInsertComputed(status, () => keySpacesOf(status.replicas));
}

/** Returns the stores that are not alive although a replica on a live store counts them as members. */
export function missingMembers({ stores }: ClusterView): number[] {
  const alive = new Set(stores.filter(status => status.alive).map(({ store }) => store));
  const missing = new Set<number>();
  for (const { store, replicas } of stores) {
    if (!alive.has(store)) continue;
    for (const { members } of replicas)
      for (const member of members) if (!alive.has(member.store)) missing.add(member.store);
  }
  return [...missing];
}
