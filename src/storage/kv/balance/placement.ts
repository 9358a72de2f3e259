import { SERVICE } from '../keys.js';
import { type Balancer, type BalancerInput, type Change, type Decision, NO_ACTION } from './balancer.js';
import {
  cost,
  costs,
  eligible,
  ledBy,
  MEMBER,
  type ReplicaStatus,
  serviceOf,
  storesOf,
} from './cluster-view.js';
import { mayMove } from './failure-domains.js';
import { isDueToMerge } from './merge.js';

/**
 * Moves one replica at a time from the eligible store with the highest cost to the one with the lowest, if the gap
 * exceeds `placementSlack` and the move narrows it. It picks the most costly replica that qualifies. Ranges of
 * sessions are left to spread.ts.
 */
export const placement: Balancer = {
  name: 'placement',
  decide(input): Decision {
    const own = ledBy(input.view, input.self).filter(
      replica => serviceOf(replica) !== SERVICE.SESSIONS && !isDueToMerge(input, replica),
    );
    for (const service of new Set(own.map(serviceOf))) {
      const change = moved(
        input,
        service,
        own.filter(replica => serviceOf(replica) === service),
      );
      if (change !== undefined) return change;
    }
    return NO_ACTION;
  },
};

function moved(
  { view, rules }: BalancerInput,
  service: number,
  own: readonly ReplicaStatus[],
): Change | undefined {
  const burden = costs(view);
  const open = eligible(view, service)
    .map(({ store }) => store)
    .sort((a, b) => burden.get(a)! - burden.get(b)! || a - b);
  const [coldest, hottest] = [open[0], open.at(-1)];
  if (coldest === undefined || hottest === undefined) return undefined;
  const gap = burden.get(hottest)! - burden.get(coldest)!;
  if (gap <= rules.placementSlack * burden.get(hottest)!) return undefined;
  let best: Change | undefined;
  let bestCost = 0;
  for (const replica of own) {
    const { members, load } = replica;
    const price = cost(load);
    // Moving more than half of the gap would only make the two stores swap places.
    if (price > gap / 2 || price <= bestCost) continue;
    if (!members.some(({ store }) => store === hottest) || !mayMove(view, members, hottest, coldest))
      continue;
    bestCost = price;
    best = moveOf(replica, hottest, coldest);
  }
  return best;
}

/** Returns the change that moves a range's replica from one store to another. */
export function moveOf({ range, members, membersAt }: ReplicaStatus, from: number, to: number): Change {
  const wanted = members.map(member => (member.store === from ? { ...member, store: to } : member));
  const voters = storesOf(wanted, MEMBER.VOTER);
  return { kind: 'change', range, membersAt, voters, learners: storesOf(wanted, MEMBER.LEARNER) };
}
