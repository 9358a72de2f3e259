import type { FeatureContext } from '../../control/control.js';

/** From this range version on, every node knows the stored client ids of bridges, and the pause after a restore. */
const BRIDGE_RECORDS_VERSION = 15;

/** Returns whether all nodes obey those records, or undefined if this node has not heard of any range yet. */
export function knowsBridgeRecords({ cluster, groups }: FeatureContext): boolean | undefined {
  if (cluster === undefined) return true;
  const replicas = groups.all[0]!.statuses.view().stores.flatMap(store => store.replicas);
  return replicas.length === 0
    ? undefined
    : replicas.some(({ version }) => version >= BRIDGE_RECORDS_VERSION);
}
