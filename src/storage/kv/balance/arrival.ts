import { overlap } from '../kv.js';
import {
  type ClusterView,
  isChangeUnderWay,
  isEverywhere,
  type Leadership,
  lagAt,
  leadersOf,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  storesOf,
  successorOf,
} from './cluster-view.js';
import { holesIn } from './holes.js';
import { plannedVoters, replicaCount } from './replica-count.js';
import type { Rules } from './rules.js';

export interface ArrivalInput {
  readonly view: ClusterView;
  readonly rules: Rules;
  /** The balancers that do not run. */
  readonly stopped: readonly string[];
  readonly nowMs: number;
}

/** The ranges in which a store that has started has not taken its place yet. Each range is counted once. */
export interface Arrival {
  /** The number of ranges, with or without a leader, in which the store's replica is missing or reports a lag. */
  readonly lacking: number;
  /** The number of ranges with a leader in which the store's replica has not confirmed that it is current. */
  readonly behind: number;
  /** The number of ranges whose voters are about to change, for the store or in place of its predecessor. */
  readonly votes: number;
  /**
   * The number of ranges that cannot be judged, because they have no known leader or a voter's loss may be unnoticed. A
   * service without a known range counts as one.
   */
  readonly undecided: number;
}

/** Tells what remains to be done before another store may stop in reliance on this one. */
export function arrival(input: ArrivalInput, own: StoreStatus): Arrival {
  const { view } = input;
  const sum = { lacking: 0, behind: 0, votes: 0, undecided: 0 };
  if (own.draining) return sum;
  const held = new Map(own.replicas.map(replica => [replica.range, replica]));
  const ranges = knownRanges(view).filter(range => own.services.includes(serviceOf(range)));
  const known = new Set(ranges.map(serviceOf));
  sum.undecided += own.services.filter(service => !known.has(service)).length;
  // A store that restarts alone during a copy finds that range in no status.
  const unknown = own.lags?.filter(lag => !ranges.some(({ range }) => range === lag.range)).length ?? 0;
  if (unknown > 0 && own.services.some(service => holesIn(view, service).length > 0)) sum.lacking += unknown;
  const predecessors = view.stores
    .filter(other => successorOf(view, other) === own)
    .map(({ store }) => store);
  for (const newest of ranges) {
    const local = held.get(newest.range);
    const leadership = leadersOf(view).of(newest.range);
    const range = leadership?.replica ?? newest;
    // A range that was never written to has nothing to lose, and a new cluster need not wait for its voters.
    const isNew = range.isEmpty && predecessors.length === 0;
    if (lagAt(own, range.range) || lacksReplica(input, own.store, local, range, isNew)) sum.lacking++;
    else if (leadership === undefined) {
      const isOwed = local === undefined && range.members.some(({ store }) => predecessors.includes(store));
      sum[isOwed ? 'lacking' : 'undecided']++;
    } else if (local?.catchingUp && range.members.some(({ replica }) => replica === local.replica))
      sum.behind++;
    else if (!isNew && awaitsVotes(input, own.store, predecessors, leadership)) sum.votes++;
    else if (!isNew && mayReplace(view, own, leadership)) sum.undecided++;
  }
  return sum;
}

/** Returns whether the store needs a copy of a range in which it votes. A new member gets its copy before its vote. */
export function isOutdated(view: ClusterView, { store, lags = [] }: StoreStatus): boolean {
  return lags.some(({ range, step }) => {
    const leader = leadersOf(view).of(range)?.replica;
    const votes = leader?.changing === false && storesOf(leader.members, MEMBER.VOTER).includes(store);
    return votes && step !== 'install' && step !== 'log';
  });
}

/** Returns the status with the newest members for each range. Lost stores count for keys that no live store holds. */
function knownRanges({ stores }: ClusterView): ReplicaStatus[] {
  const live = newestByRange(stores.filter(({ alive }) => alive));
  const held = [...live.values()];
  const lost = [...newestByRange(stores.filter(({ alive }) => !alive)).values()].filter(
    ({ range, boundary }) => !live.has(range) && !held.some(other => overlap(other.boundary, boundary)),
  );
  return [...held, ...lost];
}

function newestByRange(stores: readonly StoreStatus[]): Map<number, ReplicaStatus> {
  const newest = new Map<number, ReplicaStatus>();
  for (const { replicas } of stores)
    for (const replica of replicas)
      if (replica.membersAt >= (newest.get(replica.range)?.membersAt ?? 0))
        newest.set(replica.range, replica);
  return newest;
}

function lacksReplica(
  { stopped }: ArrivalInput,
  store: number,
  local: ReplicaStatus | undefined,
  range: ReplicaStatus,
  isNew: boolean,
): boolean {
  const member = range.members.find(one => one.store === store);
  const isOnAll = isEverywhere(range);
  if (member === undefined) return isOnAll && !stopped.includes(replicaCount.name);
  return local?.replica !== member.replica && (isOnAll || !isNew);
}

function awaitsVotes(
  input: ArrivalInput,
  store: number,
  predecessors: readonly number[],
  { status, replica }: Leadership,
): boolean {
  // The members omit a predecessor from the start of a change, but it votes until the end, however late.
  if (predecessors.length > 0 ? replica.changing : isChangeUnderWay(input.view, replica)) return true;
  const voters = storesOf(replica.members, MEMBER.VOTER);
  if (voters.includes(store) && !voters.some(voter => predecessors.includes(voter))) return false;
  if (input.stopped.includes(replicaCount.name)) return false;
  const planned = plannedVoters({ ...input, self: status.store }, replica);
  return [store, ...predecessors].some(one => planned.includes(one) !== voters.includes(one));
}

/** Returns whether a follower votes under the store's name. It may be a predecessor whose process was just killed. */
function mayReplace({ stores }: ClusterView, own: StoreStatus, { status, replica }: Leadership): boolean {
  const [namesake, ...others] = stores.filter(one => one !== own && one.alive && one.name === own.name);
  if (namesake === undefined || namesake === status || others.length > 0) return false;
  return storesOf(replica.members, MEMBER.VOTER).includes(namesake.store);
}
