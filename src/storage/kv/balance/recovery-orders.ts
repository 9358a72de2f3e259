import { copyPlacements } from '../coprocessor/placements.js';
import { TENANT_SERVICES } from '../keys.js';
import { type Boundary, counterAfterLoss, covers, overlap } from '../kv.js';
import { firstRange } from '../replicated/descriptor.js';
import type { RaftStore } from '../replicated/raft-store.js';
import { RECOVERY_STEP } from '../replicated/transitions.js';
import { type ClusterView, eligible, statusOf } from './cluster-view.js';
import { holesIn, knownReplicas } from './holes.js';
import { type OrderResponse, refused, TENANTS_MAX } from './order-codec.js';
import { versionOfNewRange } from './upgrade.js';

/**
 * Creates an empty range on this store in place of a hole. The keys must be a hole in the store's own view too, so that
 * it replaces nothing that has returned since the operator looked.
 *
 * The new range continues the key space of its neighbours. Its epoch is ahead of the lost ranges' by more than a
 * recovery, although their last epochs may be unknown. So gateways move their commands to it, and a lost replica that
 * returns is removed (redundant.ts).
 */
export function recreate(hole: Boundary, store: RaftStore, view: ClusterView): OrderResponse {
  const service = hole.start[0]!;
  const name = statusOf(view, store.id)?.name;
  if (!eligible(view, service).some(status => status.store === store.id))
    return refused(`${name} does not take ranges of this service: name another store`);
  if (!holesIn(view, service).some(own => covers(own, hole)))
    return refused(`${name} knows a live replica of those keys: look at "kv ranges" again`);
  if (store.isOccupied(hole)) return refused(`${name} is still receiving or deleting those keys: try again`);
  const known = knownReplicas(view, service);
  const model = known.find(({ isEmpty }) => !isEmpty) ?? known[0];
  const first = firstRange({ start: hole.start, end: hole.end }, store.id, store.env.random);
  const lostEpochs = known.filter(({ boundary }) => overlap(boundary, hole)).map(({ epoch }) => epoch);
  const descriptor = {
    ...first,
    keySpaceId: model?.keySpaceId ?? first.keySpaceId,
    epoch: Math.max(counterAfterLoss(store.nowMs()), ...lostEpochs.map(epoch => epoch + RECOVERY_STEP)),
    version: model === undefined ? versionOfNewRange(view) : Math.max(...known.map(({ version }) => version)),
    isEmpty: false,
  };
  // All ranges of a group record which tenants have moved in or out.
  const local = [...store.replicas].flatMap(replica => replica.descriptor ?? []);
  const source =
    local.find(other => other.service === service) ?? local.find(other => TENANT_SERVICES.has(other.service));
  store.recreate(descriptor, writer => {
    if (source !== undefined && TENANT_SERVICES.has(service)) copyPlacements(source, descriptor, writer);
  });
  return { kind: 'begun' };
}

/** Lists the tenants that have data in the local replica of a range, the largest first. */
export function tenantsOf(range: number, store: RaftStore): OrderResponse {
  const all = store.replica(range)?.state?.coprocessor.countByTenant?.() ?? [];
  const tenants = all
    .sort((one, other) => other[1] - one[1])
    .slice(0, TENANTS_MAX)
    .map(([name, count]) => ({ name, count }));
  return { kind: 'tenants', tenants, more: all.length - tenants.length };
}
