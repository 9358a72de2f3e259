import { isConverted, RANGE_VERSION, RANGE_VERSION_MIN } from '../replicated/records.js';
import { type Balancer, type Decision, NO_ACTION } from './balancer.js';
import {
  type ClusterView,
  ledBy,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  statusOf,
  successorOf,
} from './cluster-view.js';

/**
 * Upgrades a range's storage format (RANGE_VERSION in replicated/records.ts) to the highest version that its members and all stores
 * that accept its service support. Lost stores count until they are forgotten or their
 * nodes have new ones, because they may return with their old release. A version never falls, so raising it rules out a
 * downgrade. An operator can keep that option by stopping this balancer before the upgrade.
 */
export const upgrade: Balancer = {
  name: 'upgrade',
  decide({ self, view, areHostsCurrent }): Decision {
    if (!areHostsCurrent) return NO_ACTION;
    for (const replica of ledBy(view, self).filter(isConverted)) {
      const version = supportedVersion(view, replica);
      if (version > replica.version) return { kind: 'raise', range: replica.range, version };
    }
    return NO_ACTION;
  },
};

/** Returns the version of a new range: the newest one, unless a store of the previous release is known. */
export function versionOfNewRange({ stores }: ClusterView): number {
  return Math.max(RANGE_VERSION_MIN, Math.min(RANGE_VERSION, ...stores.map(({ version }) => version)));
}

function supportedVersion(view: ClusterView, replica: ReplicaStatus): number {
  if (!replica.members.every(({ store }) => statusOf(view, store) !== undefined)) return 0;
  return Math.min(...view.stores.filter(one => isConcerned(view, one, replica)).map(one => one.version));
}

function isConcerned(view: ClusterView, status: StoreStatus, replica: ReplicaStatus): boolean {
  if (replica.members.some(({ store }) => store === status.store)) return true;
  return status.services.includes(serviceOf(replica)) && successorOf(view, status) === undefined;
}
