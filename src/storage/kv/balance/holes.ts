import { KeySpans } from '../key-spans.js';
import { compareKeys } from '../keys.js';
import { type Boundary, contains, overlap, wholeService } from '../kv.js';
import {
  type ClusterView,
  MEMBER,
  type ReplicaStatus,
  replicaAt,
  type StoreStatus,
  serviceOf,
} from './cluster-view.js';

/**
 * Returns the holes of a service in key order. A hole is an interval of keys of which no live store has a replica. It
 * closes when a store with those keys returns, or when an operator gives them up (`recreate` in recovery-orders.ts).
 */
export function holesIn(view: ClusterView, service: number): readonly Boundary[] {
  const holes = new KeySpans();
  holes.add(wholeService(service));
  for (const { boundary } of liveReplicas(view)) holes.remove(boundary);
  return holes.all;
}

function liveReplicas({ stores }: ClusterView): ReplicaStatus[] {
  return stores.flatMap(({ alive, replicas }) => (alive ? replicas : []));
}

/** Returns the replicas of a service on all known stores, including the lost ones. */
export function knownReplicas({ stores }: ClusterView, service: number): ReplicaStatus[] {
  return stores.flatMap(({ replicas }) => replicas.filter(replica => serviceOf(replica) === service));
}

/**
 * Returns the keys that a replica keeps if its range is recovered from it, or undefined if there are none. The replica may
 * have missed splits and merges, and the ranges that came of them have newer data wherever a live store holds them.
 */
export function recoverableKeys(
  view: ClusterView,
  { range, keySpaceId, epoch, boundary }: Pick<ReplicaStatus, 'range' | 'keySpaceId' | 'epoch' | 'boundary'>,
): Boundary | undefined {
  let { end } = boundary;
  for (const other of liveReplicas(view)) {
    const isNewer = other.range !== range && other.keySpaceId === keySpaceId && other.epoch > epoch;
    if (!isNewer || !overlap(other.boundary, boundary)) continue;
    if (contains(other.boundary, boundary.start)) return undefined;
    if (compareKeys(other.boundary.start, end) < 0) end = other.boundary.start;
  }
  return { start: boundary.start, end };
}

/**
 * Returns the live store from which a range is best recovered, or undefined if there is none. It may be a learner, or a
 * former member. Statuses do not say how long a log is, so a voter that was not restored wins among equally new ones.
 */
export function survivorOf(view: ClusterView, range: number): StoreStatus | undefined {
  const candidates = view.stores.flatMap(status => {
    const replica = status.alive ? replicaAt(status, range) : undefined;
    if (replica === undefined || recoverableKeys(view, replica) === undefined) return [];
    const votes = replica.members.some(({ store, role }) => store === status.store && role === MEMBER.VOTER);
    const { epoch, membersAt, restored, catchingUp } = replica;
    return [{ status, ranks: [epoch, membersAt, Number(!restored), Number(!catchingUp), Number(votes)] }];
  });
  candidates.sort((one, other) => other.ranks.map((rank, at) => rank - one.ranks[at]!).find(Boolean) ?? 0);
  return candidates[0]?.status;
}
