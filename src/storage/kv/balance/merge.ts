import { SERVICE } from '../keys.js';
import {
  type Balancer,
  type BalancerInput,
  type Command,
  type Decision,
  NO_ACTION,
  sooner,
} from './balancer.js';
import { isReachedByAll } from './broken-links.js';
import {
  eligible,
  hasLag,
  isSlow,
  type Leadership,
  leadersOf,
  ledBy,
  MEMBER,
  type ReplicaStatus,
  serviceOf,
  storesOf,
} from './cluster-view.js';
import { sharesOf } from './shares.js';
import { isLoadFixed, SPREAD_SHARE_MIN, sessionSize, sessionWork } from './split.js';

/**
 * Merges two adjacent ranges whose combined load is low. The upper range's leader first moves it to the lower range's
 * stores and transfers leadership to the lower range's leader, which then merges the two. This balancer runs before
 * leader-spread.ts, so that it cannot undo one step before the next is taken.
 */
export const merge: Balancer = {
  name: 'merge',
  decide: input => mergeStep(input, (lower, upper) => coldFrom(input, lower, upper)),
};

/** Returns the earliest time at which two neighbours may merge, or undefined if they should not merge. */
type MergeTime = (lower: ReplicaStatus, upper: ReplicaStatus) => number | undefined;

/** Returns this store's next step towards the merges that `timeOf` asks for. */
export function mergeStep(input: BalancerInput, timeOf: MergeTime): Decision {
  let decision: Decision = NO_ACTION;
  for (const replica of ledBy(input.view, input.self)) {
    if (hasLag(input.view, replica)) continue;
    const upper = neighbour(input, replica, 'upper');
    const lower = neighbour(input, replica, 'lower');
    const steps = [
      { atMs: upper && timeOf(replica, upper.replica), step: () => intoLower(input, replica, upper!) },
      { atMs: lower && timeOf(lower.replica, replica), step: () => towards(input, lower!, replica) },
    ];
    for (const { atMs, step } of steps) {
      if (atMs === undefined) continue;
      if (atMs > input.nowMs) decision = sooner(decision, { kind: 'later', atMs });
      const command = atMs > input.nowMs ? undefined : step();
      if (command !== undefined) return command;
    }
  }
  return decision;
}

/** Returns whether a range's merge is due. Its replicas must then not move, because the neighbour's replicas follow them. */
export function isDueToMerge(input: BalancerInput, replica: ReplicaStatus): boolean {
  const upper = neighbour(input, replica, 'upper');
  const lower = neighbour(input, replica, 'lower');
  return [
    upper && coldFrom(input, replica, upper.replica),
    lower && coldFrom(input, lower.replica, replica),
  ].some(atMs => atMs !== undefined && atMs <= input.nowMs);
}

/** Returns the leader of the adjacent range, if that range has the same service and key-space id and is not changing. */
function neighbour(
  { view }: BalancerInput,
  { boundary, keySpaceId }: ReplicaStatus,
  side: 'upper' | 'lower',
): Leadership | undefined {
  const leaders = leadersOf(view);
  const beside = side === 'upper' ? leaders.beginningAt(boundary.end) : leaders.endingAt(boundary.start);
  return beside.find(
    ({ replica }) =>
      !replica.changing &&
      !hasLag(view, replica) &&
      replica.keySpaceId === keySpaceId &&
      replica.boundary.start[0] === boundary.start[0],
  );
}

function intoLower(
  { self }: BalancerInput,
  lower: ReplicaStatus,
  { status, replica }: Leadership,
): Command | undefined {
  if (status.store !== self || !sameStores(lower, replica)) return undefined;
  // A merge needs every replica, so the upper range would be frozen in vain.
  if (lower.silent.length + replica.silent.length > 0) return undefined;
  const { range, epoch } = lower;
  return { kind: 'merge', range, epoch, upper: replica.range, upperEpoch: replica.epoch };
}

function towards(
  { self, view }: BalancerInput,
  { status, replica }: Leadership,
  upper: ReplicaStatus,
): Command | undefined {
  const { range, membersAt, term, silent } = upper;
  if (!sameStores(replica, upper)) {
    const voters = storesOf(replica.members, MEMBER.VOTER);
    // The lower range is about to lose such a voter itself.
    const open = eligible(view, serviceOf(upper));
    if (!voters.every(voter => open.some(({ store }) => store === voter))) return undefined;
    return { kind: 'change', range, membersAt, voters, learners: storesOf(replica.members, MEMBER.LEARNER) };
  }
  if (status.store === self || silent.length > 0 || isSlow(status)) return undefined;
  if (!isReachedByAll(view, status)) return undefined;
  return { kind: 'transfer', range, term, to: status.store };
}

function coldFrom(input: BalancerInput, one: ReplicaStatus, other: ReplicaStatus): number | undefined {
  const { rules } = input;
  if (one.load.bytes + other.load.bytes >= rules.mergeBytes) return undefined;
  if (one.load.fanOut + other.load.fanOut >= rules.splitFanOut / 2) return undefined;
  const isFixed = isLoadFixed(input, one);
  const writes = isFixed ? 0 : one.load.writesPerSecond + other.load.writesPerSecond;
  if (writes >= rules.mergeWritesPerSecond) return undefined;
  if (!isFixed && serviceOf(one) === SERVICE.SESSIONS && !areSessionsFew(input, one, other)) return undefined;
  return Math.max(one.load.epochSinceMs, other.load.epochSinceMs) + rules.settleMs;
}

/** Returns whether two ranges of sessions together are below half of every limit of split.ts and spread.ts. */
function areSessionsFew(input: BalancerInput, one: ReplicaStatus, other: ReplicaStatus): boolean {
  const { rules } = input;
  const isBelowHalf = (measure: typeof sessionSize) =>
    measure(one.load, rules) + measure(other.load, rules) < 1 / 2;
  if (!isBelowHalf(sessionSize) || !isBelowHalf(sessionWork)) return false;
  if (one.load.sessions + other.load.sessions < rules.spreadSessions / 2) return true;
  const shares = sharesOf(input);
  const upper = shares.ofRange(other);
  const shareMax = (shares.fairMin * SPREAD_SHARE_MIN) / 2;
  return shares.isComplete && shares.ofRange(one).every((share, at) => share + upper[at]! < shareMax);
}

function sameStores(one: ReplicaStatus, other: ReplicaStatus): boolean {
  return [MEMBER.VOTER, MEMBER.LEARNER].every(
    role => storesOf(one.members, role).join() === storesOf(other.members, role).join(),
  );
}
