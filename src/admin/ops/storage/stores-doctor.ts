import {
  type ClusterView,
  isSlow,
  lagAt,
  leadersOf,
  MEMBER,
  type ReplicaStatus,
  replicaAt,
  SLOW,
  type StoreStatus,
  statusOf,
  storesOf,
} from '../../../storage/kv/balance/cluster-view.js';
import { departure } from '../../../storage/kv/balance/departure.js';
import { type Finding, list, NAMES_MAX, note, wrong } from '../../control/finding.js';
import { serviceWords } from './ranges.js';

/** Finds the stores that run but that ranges cannot count on: they are restored, catching up, slow or drained. */

/** Reports the live stores with replicas that have not caught up since a start or a restore. */
export function laggingStores(view: ClusterView): Finding[] {
  return view.stores
    .filter(({ alive }) => alive)
    .flatMap(status => lagging(view, status))
    .slice(0, NAMES_MAX);
}

function lagging(view: ClusterView, status: StoreStatus): Finding[] {
  const restored = status.replicas.filter(({ restored }) => restored);
  if (restored.length > 0)
    return [
      wrong(
        `The store ${status.name} was put back to an older copy of its data, and has not caught up in ${count(restored)}. Until then its node is not ready, and its vote decides no election.`,
        restoreRemedy(view, restored),
      ),
    ];
  // A range without a leader has a finding of its own, and so has a measured lag.
  const behind = status.replicas.filter(
    ({ catchingUp, range }) => catchingUp && leadersOf(view).of(range) && !lagAt(status, range),
  );
  // So has a full disk.
  if (behind.length === 0 || status.isFull) return [];
  return [
    note(
      `The store ${status.name} has started, and is still catching up in ${count(behind)}.`,
      'Stop no other node until its /readyz answers 200. If that does not happen, check that its node and the others reach each other.',
    ),
  ];
}

function restoreRemedy(view: ClusterView, restored: readonly ReplicaStatus[]): string {
  const leaderless = restored.filter(({ range }) => leadersOf(view).of(range) === undefined);
  if (leaderless.length === 0) return 'It catches up by itself; stop no other node meanwhile.';
  const hasNewerVoter = leaderless.some(({ range, members }) =>
    storesOf(members, MEMBER.VOTER).some(store => !replicaAt(statusOf(view, store), range)?.restored),
  );
  const first = hasNewerVoter
    ? 'Start the voters that are down: a leader is then elected, and the store catches up by itself.'
    : 'No voter has the newer data, so no leader is elected. Put the newer data directory back if it still exists.';
  // The findings about the ranges name the commands, so that each stands once, however many stores were restored.
  return `${first} If that is not possible, the findings about these ranges say how to continue from one replica, which LOSES what it does not have.`;
}

function count({ length }: readonly unknown[]): string {
  return length === 1 ? 'one range' : `${length} ranges`;
}

/** Reports the live stores whose disk or process is much slower than the others'. */
export function slowStores({ stores }: ClusterView): Finding[] {
  const effect = 'It hands over the ranges that it leads, but the clients of its own node still wait for it.';
  return stores
    .filter(status => status.alive && isSlow(status))
    .slice(0, NAMES_MAX)
    .map(({ name, delays }) =>
      delays!.slow === SLOW.DISK
        ? wrong(
            `The disk of the store ${name} is much slower than the others: a flush takes about ${delays!.flushMs} ms. ${effect}`,
            'Look for a failing disk, a limit on its operations, or another program that writes to it. "shoalmq node drain" moves the clients.',
          )
        : wrong(
            `The process of the store ${name} keeps standing still, for about ${delays!.stallMs} ms at a time. ${effect}`,
            'Look for a CPU limit, an overloaded machine, or swapping. "shoalmq node drain" moves the clients.',
          ),
    );
}

/** Reports drained nodes that cannot all be stopped, as after a forced drain or the loss of another node. */
export function drainedMajority(view: ClusterView, stopped: readonly string[]): Finding[] {
  const drained = view.stores.filter(({ alive, draining }) => alive && draining);
  if (drained.length === 0) return [];
  const stores = drained.map(({ store }) => store);
  const { stranded, votes, electing } = departure(view, stopped, stores, false);
  // A store that leaves for good accepts no service, and its votes move even if no further store can take them.
  if (stranded.size === 0 || votes + electing > 0 || drained.some(({ services }) => services.length === 0))
    return [];
  return [
    wrong(
      `Without the drained ${list(drained.map(({ name }) => name).sort())} there is no majority for ranges of ${list([...stranded].map(serviceWords))}.`,
      'Do not stop the drained nodes yet. Start the nodes that are down, or undrain one with "shoalmq node undrain NAME".',
    ),
  ];
}
