import { type Balancer, NO_ACTION, type Decision } from './balancer.js';
import { statusOf, ledBy, type ReplicaStatus, type StoreStatus, serviceOf } from './cluster-view.js';

/**
 * Raises the level of a range (RANGE_VERSION in replicated/records.ts) to what all can follow: its members, and whoever takes ranges of
 * its service. Those that are lost count until they are forgotten: they may be back in a moment, as they were. A level never
 * falls, so nobody can go back to the former release from then on; who stops this balancer before keeps the way open.
 */
export const upgrade: Balancer = {
  name: 'upgrade',
  decide({ self, picture }): Decision {
    for (const replica of ledBy(picture, self)) {
      const isKnown = replica.members.every(({ store }) => statusOf(picture, store) !== undefined);
      if (!isKnown) continue;
      const level = Math.min(
        ...picture.stores.filter(one => isConcerned(one, replica)).map(one => one.level),
      );
      if (level > replica.level) return { kind: 'raise', range: replica.range, level };
    }
    return NO_ACTION;
  },
};

function isConcerned({ store, services }: StoreStatus, replica: ReplicaStatus): boolean {
  return services.includes(serviceOf(replica)) || replica.members.some(member => member.store === store);
}
