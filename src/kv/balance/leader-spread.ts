import { type Balancer, NO_ACTION, type Decision, type BalancerInput } from './balancer.js';
import {
  statusOf,
  eligible,
  ledBy,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
} from './cluster-view.js';

/**
 * Evens how many ranges of a service each store leads, and then how many of all services, by giving leadership to the voter
 * whose store leads the fewest. Only a store above the mean gives, and only to one that is not, at a difference of two or
 * more, and nothing of a service of which that leads as many already: so it comes to rest. A store that drains gives all that
 * it can.
 */
export const leaderSpread: Balancer = {
  name: 'leader-spread',
  decide(sight): Decision {
    const own = ledBy(sight.picture, sight.self);
    const services = new Set(own.map(serviceOf));
    for (const counted of [isLedOf, isLed])
      for (const service of services) {
        const decision = spreadLeaders(
          sight,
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

/** `own`: what this store leads of the service. `isCounted`: what is to be evened. */
function spreadLeaders(
  { self, picture }: BalancerInput,
  service: number,
  own: readonly ReplicaStatus[],
  isCounted: (replica: ReplicaStatus) => boolean,
): Decision {
  const led = new Map(picture.stores.map(one => [one.store, one.replicas.filter(isCounted).length]));
  const leadsFewer = (store: number) =>
    statusOf(picture, store)!.replicas.filter(one => isLedOf(one, service)).length < own.length;
  const open = eligible(picture, service);
  const mine = led.get(self) ?? 0;
  const isDraining = statusOf(picture, self)?.draining === true;
  const mean = open.reduce((sum, { store }) => sum + led.get(store)!, 0) / open.length;
  if (!isDraining && mine <= Math.ceil(mean)) return NO_ACTION;
  let best: { readonly replica: ReplicaStatus; readonly to: number } | undefined;
  for (const replica of own)
    for (const to of transferTargets(self, open, replica)) {
      const its = led.get(to)!;
      const isBetter = isDraining || (its <= Math.floor(mean) && mine - its >= 2 && leadsFewer(to));
      if (isBetter && (best === undefined || its < led.get(best.to)!)) best = { replica, to };
    }
  if (best === undefined) return NO_ACTION;
  const { range, term } = best.replica;
  return { kind: 'transfer', range, term, to: best.to };
}

/** Stores of other voters that answer. */
function transferTargets(
  self: number,
  open: readonly StoreStatus[],
  { members, silent }: ReplicaStatus,
): readonly number[] {
  return members
    .filter(
      ({ replica, store, role }) =>
        role === MEMBER.VOTER &&
        store !== self &&
        open.some(account => account.store === store) &&
        !silent.some(one => one.replica === replica),
    )
    .map(({ store }) => store)
    .sort((a, b) => a - b);
}
