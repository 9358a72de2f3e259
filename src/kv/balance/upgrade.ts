import { kindAt, SERVICE } from '../keys.js';
import { type Balancer, type BalancerInput, type Decision, NO_ACTION } from './balancer.js';
import {
  type ClusterView,
  leadersOf,
  ledBy,
  type ReplicaStatus,
  SPREAD_VERSION,
  type StoreStatus,
  serviceOf,
  statusOf,
  successorOf,
} from './cluster-view.js';
import { mergeStep } from './merge.js';

/**
 * Raises a range's version (RANGE_VERSION in replicated/records.ts) to the highest one that its members, all stores
 * that accept its service, and the nodes without a store support. Lost stores count until they are forgotten or their
 * nodes have new ones, because they may return with their old release. A level never falls, so raising it rules out a
 * downgrade. An operator can keep that option by stopping this balancer before the upgrade.
 *
 * A tenant whose sessions were split by hand is merged before {@link SPREAD_VERSION}. Its QoS 2 messages in progress
 * have no numbers, so several ranges could not tell their repetitions from new messages.
 */
export const upgrade: Balancer = {
  name: 'upgrade',
  decide(input): Decision {
    const { self, view } = input;
    const mustMerge = leadersOf(view).sessions.some(({ replica }) => cutsOldTenant(replica));
    for (const replica of ledBy(view, self)) {
      const isHeld = mustMerge && serviceOf(replica) === SERVICE.SESSIONS;
      const level = Math.min(
        supportedLevel(input, replica),
        isHeld ? SPREAD_VERSION - 1 : Number.POSITIVE_INFINITY,
      );
      if (level > replica.level) return { kind: 'raise', range: replica.range, level };
    }
    if (!mustMerge) return NO_ACTION;
    return mergeStep(input, (_, upper) =>
      cutsOldTenant(upper) &&
      isInsideTenant(upper.boundary.start) &&
      supportedLevel(input, upper) >= SPREAD_VERSION
        ? 0
        : undefined,
    );
  },
};

/** Returns whether a range of sessions below {@link SPREAD_VERSION} begins or ends inside a tenant. */
export function cutsOldTenant(range: Pick<ReplicaStatus, 'boundary' | 'level'>): boolean {
  const { start, end } = range.boundary;
  return (
    serviceOf(range) === SERVICE.SESSIONS && range.level < SPREAD_VERSION && [start, end].some(isInsideTenant)
  );
}

export function isInsideTenant(key: Uint8Array): boolean {
  const at = kindAt(key);
  return at > 0 && at < key.length;
}

function supportedLevel({ view, hostsLevel }: BalancerInput, replica: ReplicaStatus): number {
  if (!replica.members.every(({ store }) => statusOf(view, store) !== undefined)) return 0;
  return Math.min(
    hostsLevel,
    ...view.stores.filter(one => isConcerned(view, one, replica)).map(one => one.level),
  );
}

function isConcerned(view: ClusterView, status: StoreStatus, replica: ReplicaStatus): boolean {
  if (replica.members.some(({ store }) => store === status.store)) return true;
  return status.services.includes(serviceOf(replica)) && successorOf(view, status) === undefined;
}
