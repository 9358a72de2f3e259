import { type Balancer, type Decision, NO_ACTION } from './balancer.js';
import { ledBy, type ReplicaStatus, type StoreStatus, serviceOf, statusOf } from './cluster-view.js';

/**
 * Raises a range's version (RANGE_VERSION in replicated/records.ts) to the highest one that its members and all
 * stores that accept its service support. Lost stores count until they are forgotten, because they may return with
 * their old release. A level never falls, so raising it rules out a downgrade. An operator can keep that option by
 * stopping this balancer before the upgrade.
 */
export const upgrade: Balancer = {
  name: 'upgrade',
  decide({ self, view }): Decision {
    for (const replica of ledBy(view, self)) {
      const isKnown = replica.members.every(({ store }) => statusOf(view, store) !== undefined);
      if (!isKnown) continue;
      const level = Math.min(...view.stores.filter(one => isConcerned(one, replica)).map(one => one.level));
      if (level > replica.level) return { kind: 'raise', range: replica.range, level };
    }
    return NO_ACTION;
  },
};

function isConcerned({ store, services }: StoreStatus, replica: ReplicaStatus): boolean {
  return services.includes(serviceOf(replica)) || replica.members.some(member => member.store === store);
}
