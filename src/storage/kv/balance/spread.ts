import { SERVICE } from '../keys.js';
import { type Balancer, type BalancerInput, type Command, type Decision, NO_ACTION } from './balancer.js';
import { isBeingCopied, isChangeUnderWay, type Leadership, type ReplicaStatus } from './cluster-view.js';
import { mayMove } from './failure-domains.js';
import { isDueToMerge } from './merge.js';
import { moveOf } from './placement.js';
import { isGivenUp } from './replica-count.js';
import { type Shares, sharesOf } from './shares.js';
import { canSplit, SPREAD_SHARE_MIN, splitOf } from './split.js';
import { LOAD_PUBLISH_MS } from './store-statuses.js';
import { afterSurgeMs } from './surge.js';

/** A store is overloaded above this multiple of its fair share. Four nodes with three replicas stay just below it. */
const OVERLOAD = 1.35;
/** After a split or merge, the new ranges have measured and published their load within this time. */
const MEASURING_MS = 2 * LOAD_PUBLISH_MS;
/** The median of a range that is filling up is soon far from its middle, so a split waits this long after growth. */
const GROWN_MS = LOAD_PUBLISH_MS;

interface Step {
  /** The store that leads the range, and must issue the command. */
  readonly leader: number;
  readonly command: Command;
  /** The earliest time for the command. */
  readonly atMs: number;
}

/**
 * Spreads the sessions evenly over the stores (shares.ts), with as few ranges as that needs. It moves replicas while
 * that helps. If a store is still overloaded, it splits that store's largest range.
 *
 * All stores compute the same next step from the published figures, and only the leader concerned takes it. So one
 * range changes at a time, and two leaders do not both fill the same store. The moves end, because each one lowers the
 * sum of the squared shares.
 */
export const spread: Balancer = {
  name: 'spread',
  decide(input): Decision {
    const { self, view, nowMs } = input;
    const shares = sharesOf(input);
    const { ranges } = shares;
    if (!shares.canSpread || !shares.isComplete) return NO_ACTION;
    if (!ranges.some(({ status }) => status.store === self)) return NO_ACTION;
    if (ranges.some(({ replica }) => isChangeUnderWay(view, replica) || isBeingCopied(view, replica)))
      return NO_ACTION;
    const atMs = Math.max(...ranges.map(({ replica }) => replica.load.epochSinceMs)) + MEASURING_MS;
    if (nowMs < atMs) return { kind: 'later', atMs };
    const free = ranges.filter(
      ({ replica }) =>
        !replica.changing &&
        replica.members.every(({ store }) => shares.fair.has(store)) &&
        !isDueToMerge(input, replica),
    );
    const step = bestMove(input, shares, free) ?? bestSplit(input, shares, free);
    if (step?.leader !== self) return NO_ACTION;
    return nowMs < step.atMs ? { kind: 'later', atMs: step.atMs } : step.command;
  },
};

/** Returns the move that evens out the stores the most. Its target must stay `placementSlack` below its source. */
function bestMove(
  { view, rules }: BalancerInput,
  shares: Shares,
  ranges: readonly Leadership[],
): Step | undefined {
  let best: Step | undefined;
  let bestGain = 0;
  for (const { status, replica } of ranges) {
    const own = shares.ofRange(replica);
    // A store's load matters to a range in the figures in which the range itself is large.
    const weighed = (other: readonly number[]) => other.reduce((sum, share, at) => sum + share * own[at]!, 0);
    const added = weighed(own);
    for (const { store: from } of replica.members) {
      const before = (weighed(shares.ofStore(from)) / shares.fair.get(from)!) * (1 - rules.placementSlack);
      for (const [to, fair] of shares.fair) {
        const gain = before - (weighed(shares.ofStore(to)) + added) / fair;
        if (gain <= bestGain || !mayMove(view, replica.members, from, to)) continue;
        bestGain = gain;
        best = { leader: status.store, command: moveOf(replica, from, to), atMs: afterSurgeMs(replica) };
      }
    }
  }
  return best;
}

/** Returns the split of the largest range on the most overloaded store that has a range to split. */
function bestSplit(input: BalancerInput, shares: Shares, ranges: readonly Leadership[]): Step | undefined {
  const isLarge = ({ replica }: Leadership) =>
    Math.max(...shares.ofRange(replica)) >= (shares.fairMin * SPREAD_SHARE_MIN) / 2;
  if (isStoreAway(input) || shares.ranges.filter(isLarge).length >= shares.fair.size) return undefined;
  const overloads = [...shares.fair]
    .flatMap(([store, fair]) => shares.ofStore(store).map((share, at) => ({ store, at, load: share / fair })))
    .filter(({ load }) => load > OVERLOAD)
    .sort((one, other) => other.load - one.load);
  const splittable = ranges.filter(
    ({ status, replica }) =>
      replica.load.sessions >= input.rules.spreadSessions && canSplit(input.rules, status, replica),
  );
  for (const { store, at } of overloads) {
    const shareOf = (replica: ReplicaStatus) => shares.ofRange(replica)[at]!;
    const [largest] = splittable
      .filter(({ replica }) => replica.members.some(member => member.store === store))
      .sort((one, other) => shareOf(other.replica) - shareOf(one.replica));
    if (largest === undefined || shareOf(largest.replica) < shares.fairMin * SPREAD_SHARE_MIN) continue;
    const { grewAtMs = Number.NEGATIVE_INFINITY } = largest.replica;
    const atMs = Math.max(grewAtMs + GROWN_MS, afterSurgeMs(largest.replica));
    return { leader: largest.status.store, command: splitOf(largest.replica), atMs };
  }
  return undefined;
}

/** Returns whether a store is draining or lost but expected back, so that the others carry more only for a while. */
function isStoreAway(input: BalancerInput): boolean {
  return input.view.stores.some(status => {
    if (!status.alive) return !isGivenUp(input, status);
    return status.draining && status.services.includes(SERVICE.SESSIONS);
  });
}
