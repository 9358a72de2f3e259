import type { FeatureContext } from '../../control/control.js';

/**
 * Returns whether the cluster has upgraded to a storage format, so that all nodes obey the records of that format. It
 * returns undefined if this node has not heard of any range yet.
 */
export function hasFormat({ cluster, groups }: FeatureContext, wanted: number): boolean | undefined {
  if (cluster === undefined) return true;
  const replicas = groups.all[0]!.statuses.view().stores.flatMap(store => store.replicas);
  return replicas.length === 0 ? undefined : replicas.some(({ version }) => version >= wanted);
}
