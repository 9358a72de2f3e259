import { type Balancer, type BalancerInput, type Decision, NO_ACTION, sooner } from './balancer.js';
import { type Leadership, leadersOf, ledBy, MEMBER, type ReplicaStatus, storesOf } from './cluster-view.js';

/**
 * Merges two adjacent ranges whose combined load is low. The upper range's leader first moves it to the lower range's
 * stores and transfers leadership to the lower range's leader, which then merges the two. This balancer runs before
 * leader-spread.ts and placement.ts, so that they cannot undo one step before the next is taken.
 */
export const merge: Balancer = {
  name: 'merge',
  decide(input): Decision {
    let decision: Decision = NO_ACTION;
    for (const replica of ledBy(input.view, input.self)) {
      const upper = neighbour(input, replica, 'upper');
      const lower = neighbour(input, replica, 'lower');
      const step =
        (upper && intoLower(input, replica, upper)) || (lower && towards(input, lower, replica)) || NO_ACTION;
      if (step.kind === 'later') decision = sooner(decision, step);
      else if (step.kind !== 'content') return step;
    }
    return decision;
  },
};

/** Returns the leader of the adjacent range, if that range has the same service and genesis and is not changing. */
function neighbour(
  { view }: BalancerInput,
  { boundary, genesis }: ReplicaStatus,
  side: 'upper' | 'lower',
): Leadership | undefined {
  const leaders = leadersOf(view);
  const beside = side === 'upper' ? leaders.beginningAt(boundary.end) : leaders.endingAt(boundary.start);
  return beside.find(
    ({ replica }) =>
      !replica.changing && replica.genesis === genesis && replica.boundary.start[0] === boundary.start[0],
  );
}

function intoLower(
  input: BalancerInput,
  lower: ReplicaStatus,
  { status, replica }: Leadership,
): Decision | undefined {
  if (status.store !== input.self || !sameStores(lower, replica)) return undefined;
  // A merge needs every replica, so the upper range would be frozen in vain.
  if (lower.silent.length + replica.silent.length > 0) return undefined;
  const wait = coldFrom(input, lower, replica);
  if (wait === undefined) return undefined;
  if (wait > input.nowMs) return { kind: 'later', atMs: wait };
  const { range, epoch } = lower;
  return { kind: 'merge', range, epoch, upper: replica.range, upperEpoch: replica.epoch };
}

function towards(input: BalancerInput, lower: Leadership, upper: ReplicaStatus): Decision | undefined {
  const { status, replica } = lower;
  const wait = coldFrom(input, replica, upper);
  if (wait === undefined) return undefined;
  if (wait > input.nowMs) return { kind: 'later', atMs: wait };
  const { range, membersAt, term, silent } = upper;
  if (!sameStores(replica, upper)) {
    const voters = storesOf(replica.members, MEMBER.VOTER);
    return { kind: 'change', range, membersAt, voters, learners: storesOf(replica.members, MEMBER.LEARNER) };
  }
  if (status.store === input.self || silent.length > 0) return undefined;
  return { kind: 'transfer', range, term, to: status.store };
}

/** Returns the earliest time at which two ranges may merge, or undefined if they are too large or too busy. */
function coldFrom({ rules }: BalancerInput, one: ReplicaStatus, other: ReplicaStatus): number | undefined {
  const writes = one.load.writesPerSecond + other.load.writesPerSecond;
  if (one.load.bytes + other.load.bytes >= rules.mergeBytes || writes >= rules.mergeWritesPerSecond)
    return undefined;
  if (one.load.fanOut + other.load.fanOut >= rules.splitFanOut / 2) return undefined;
  return Math.max(one.load.epochSinceMs, other.load.epochSinceMs) + rules.settleMs;
}

function sameStores(one: ReplicaStatus, other: ReplicaStatus): boolean {
  return [MEMBER.VOTER, MEMBER.LEARNER].every(
    role => storesOf(one.members, role).join() === storesOf(other.members, role).join(),
  );
}
