import { type Balancer, type BalancerInput, type Decision, NO_ACTION } from './balancer.js';
import { isReachedByAll } from './broken-links.js';
import {
  canVote,
  eligible,
  isBeingCopied,
  isSlow,
  lagAt,
  ledBy,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  statusOf,
} from './cluster-view.js';

/**
 * Evens out how many ranges each store leads, first per service and then in total, by transferring leadership to the
 * voter whose store leads the fewest. The process converges: only a store above the mean gives up a range, and only to
 * a store that is not above the mean, leads at least two fewer, and leads fewer of that service. A store that is draining
 * or has a full disk gives up all the ranges that it can, and gets none. Neither does a slow one (slowness.ts). A store
 * that some node does not reach (broken-links.ts) gets only ranges that must leave their leader.
 */
export const leaderSpread: Balancer = {
  name: 'leader-spread',
  decide(input): Decision {
    const own = ledBy(input.view, input.self);
    const services = new Set(own.map(serviceOf));
    for (const counted of [isLedOf, isLed])
      for (const service of services) {
        const decision = spreadLeaders(
          input,
          service,
          own.filter(replica => serviceOf(replica) === service),
          replica => counted(replica, service),
        );
        if (decision.kind !== 'content') return decision;
      }
    return NO_ACTION;
  },
};

function isLed({ leads }: ReplicaStatus): boolean {
  return leads;
}

function isLedOf(replica: ReplicaStatus, service: number): boolean {
  return replica.leads && serviceOf(replica) === service;
}

/**
 * Picks one leadership transfer. `own` holds the service's ranges that this store leads, and `isCounted` selects the
 * replicas to even out.
 */
function spreadLeaders(
  { self, view }: BalancerInput,
  service: number,
  own: readonly ReplicaStatus[],
  isCounted: (replica: ReplicaStatus) => boolean,
): Decision {
  const led = new Map(view.stores.map(one => [one.store, one.replicas.filter(isCounted).length]));
  const leadsFewer = (store: number) =>
    statusOf(view, store)!.replicas.filter(one => isLedOf(one, service)).length < own.length;
  const mine = led.get(self) ?? 0;
  const status = statusOf(view, self);
  const givesUpAll = status?.draining === true || status?.isFull === true;
  const open = eligible(view, service).filter(
    one => !one.isFull && !isSlow(one) && (givesUpAll || isReachedByAll(view, one)),
  );
  const mean = open.reduce((sum, { store }) => sum + led.get(store)!, 0) / open.length;
  if (!givesUpAll && mine <= Math.ceil(mean)) return NO_ACTION;
  let best: { readonly replica: ReplicaStatus; readonly to: number } | undefined;
  for (const replica of own.filter(one => givesUpAll || !isBeingCopied(view, one)))
    for (const to of transferTargets(self, open, replica)) {
      const its = led.get(to)!;
      const isBetter = givesUpAll || (its <= Math.floor(mean) && mine - its >= 2 && leadsFewer(to));
      if (isBetter && (best === undefined || its < led.get(best.to)!)) best = { replica, to };
    }
  if (best === undefined) return NO_ACTION;
  const { range, term } = best.replica;
  return { kind: 'transfer', range, term, to: best.to };
}

/** Returns the eligible stores of the other voters that are responding, and neither restored nor behind. */
function transferTargets(
  self: number,
  open: readonly StoreStatus[],
  { range, members, silent }: ReplicaStatus,
): readonly number[] {
  return members
    .filter(
      ({ replica, store, role }) =>
        role === MEMBER.VOTER &&
        store !== self &&
        open.some(status => status.store === store && canVote(status, range) && !lagAt(status, range)) &&
        !silent.some(one => one.replica === replica),
    )
    .map(({ store }) => store)
    .sort((a, b) => a - b);
}
