import type { ClusterState } from '../../../admin/control/cluster.js';
import type { Log } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';

/** The delay of the first warning, and the interval of the following ones. */
const FIRST_MS = 10_000;
const EACH_MS = 60_000;

/** Warns while no seed answers. A host with another cluster key stays silent, so this node cannot learn the cause. */
export function warnWhileAlone(cluster: ClusterState, seeds: readonly string[], log: Log): Closable {
  const { machine, underlay } = cluster;
  const check = () => {
    timer = setTimeout(check, EACH_MS);
    const requested = machine.seedStates().filter(({ answeredMs, tries }) => answeredMs === 0 && tries > 1);
    if (cluster.standing !== 'member' || machine.hosts().length > 1 || requested.length === 0) return;
    if (underlay.conflicts.all().length > 0) return;
    log.warn(
      { seeds, asked: requested.length },
      'alone: no seed answers. The seeds are not running, are unreachable by UDP and TCP, or have another cluster.key; run "shoalmq cluster doctor"',
    );
  };
  let timer = setTimeout(check, FIRST_MS);
  return { close: () => clearTimeout(timer) };
}
