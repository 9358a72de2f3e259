import type { Conflict, Yielded } from '../../../cluster/underlay/admission/conflicts.js';
import { clean, type Finding, list, NAMES_MAX, nameOf, wrong } from '../../control/finding.js';

/** Produces the doctor's findings about nodes with other data, and about copies of a data directory. */

const COPY_REMEDY =
  'Stop the node that runs on the copy, and start it with an empty node.dataDir: it then receives the data from the others.';

/** The data on the queried node's own disk. */
export interface OwnData {
  readonly dataDir: string;
  readonly holdsData: boolean;
  /** True if other nodes have replicas of it. */
  readonly isReplicated: boolean;
}

/** Explains why the queried node serves no clients. */
export function yieldedFinding(
  { kind, to }: Yielded,
  { dataDir, holdsData, isReplicated }: OwnData,
): Finding {
  const other = clean(to);
  if (kind === 'store')
    return wrong(
      `This node is refused and serves no clients: ${other} runs the same store, so one data directory is a copy of the other.`,
      `${COPY_REMEDY} If this node has the original, stop ${other} and restart this one.`,
    );
  if (isReplicated)
    return wrong(
      `This node serves no clients: its data belongs to a cluster whose other nodes it does not reach, and ${other} has other data.`,
      `Leave ${dataDir} as it is, and start the other nodes of this node's cluster, or name one that runs in cluster.seeds: it serves again as soon as it meets one. Only if it is meant to leave that cluster, start it with an empty node.dataDir.`,
    );
  if (!holdsData)
    return wrong(
      `This node serves no clients: it belongs to a cluster that it does not reach, and ${other} has other data.`,
      `Restart this node to let it follow ${other}. If it should not, correct cluster.seeds on both sides first.`,
    );
  return wrong(
    `This node serves no clients and stores nothing: it has data of its own, and the cluster of ${other} has other data.`,
    `To join and keep the data: stop this node, move ${dataDir} to another place, start the node again, and run "shoalmq import" with the moved directory. To stay separate: remove each from the other's cluster.seeds, and restart this node.`,
  );
}

/** Reports the hosts that the queried node keeps out of its cluster. */
export function conflictFindings(conflicts: readonly Conflict[]): Finding[] {
  const sorted = conflicts.toSorted((one, other) => one.host.address.localeCompare(other.host.address));
  const copies = sorted.filter(({ kind }) => kind === 'store').slice(0, NAMES_MAX);
  const foreign = sorted.filter(({ kind }) => kind === 'data');
  const single = foreign.filter(({ hasYielded }) => hasYielded).slice(0, NAMES_MAX);
  const serving = foreign.filter(({ hasYielded }) => !hasYielded);
  return [
    ...copies.map(copy),
    ...single.map(singleNode),
    ...(serving.length > 0 ? [otherCluster(serving)] : []),
  ];
}

function copy({ host, owner }: Conflict): Finding {
  return wrong(
    `${nameOf(host)} is refused, because it runs on a copy of the data directory of ${clean(owner)}.`,
    COPY_REMEDY,
  );
}

function singleNode({ host }: Conflict): Finding {
  return wrong(
    `${nameOf(host)} has other data than this cluster, so it is refused and serves no clients.`,
    'Run "shoalmq cluster doctor" on that node. It says whether the data is that node\'s own, which "shoalmq import" can bring here, or belongs to a cluster whose other nodes must be started.',
  );
}

function otherCluster(conflicts: readonly Conflict[]): Finding {
  return wrong(
    `Another cluster with other data is in contact with this one: ${list(conflicts.map(({ host }) => nameOf(host)))}. The two do not merge, and each serves its own clients.`,
    'If they are meant to be separate, remove each from the cluster.seeds of the other, or give them different values of cluster.env. To make them one, stop the nodes of the one with less data, run "shoalmq import" on the other with the data directory of a stopped node, and start the stopped nodes with empty directories.',
  );
}
