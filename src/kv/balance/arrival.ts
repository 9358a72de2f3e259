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
  /** The number of ranges with a leader in which the store's replica is missing or behind. */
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
  const leaders = leadersOf(view);
  const sum = { behind: 0, votes: 0, undecided: 0 };
  if (own.draining) return sum;
  const local = new Map(own.replicas.map(replica => [replica.range, replica]));
  const ranges = new Map<number, number>();
  for (const { alive, replicas } of view.stores)
    if (alive) for (const replica of replicas) ranges.set(replica.range, serviceOf(replica));
  const known = new Set(ranges.values());
  sum.undecided += own.services.filter(service => !known.has(service)).length;
  const predecessors = view.stores
    .filter(other => successorOf(view, other) === own)
    .map(({ store }) => store);
  for (const [range, service] of ranges) {
    if (!own.services.includes(service)) continue;
    const leadership = leaders.of(range);
    if (leadership === undefined) {
      sum.undecided++;
      continue;
    }
    // A range that was never written to has nothing to lose, and a new cluster need not wait for its voters.
    const isNew = leadership.replica.pristine && predecessors.length === 0;
    if (lagAt(own, range) || isBehind(input, own.store, local.get(range), leadership.replica, isNew))
      sum.behind++;
    else if (!isNew && awaitsVotes(input, own.store, predecessors, leadership)) sum.votes++;
    else if (!isNew && mayReplace(view, own, leadership)) sum.undecided++;
  }
  return sum;
}

function isBehind(
  { stopped }: ArrivalInput,
  store: number,
  local: ReplicaStatus | undefined,
  leader: ReplicaStatus,
  isNew: boolean,
): boolean {
  const member = leader.members.find(one => one.store === store);
  const isOnAll = isEverywhere(leader);
  if (member === undefined) return isOnAll && !stopped.includes(replicaCount.name);
  return local?.replica === member.replica ? local.catchingUp : isOnAll || !isNew;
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
