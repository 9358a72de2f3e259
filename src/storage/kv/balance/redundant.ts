import { overlap } from '../kv.js';
import { isRecoveredOver } from '../replicated/transitions.js';
import { type Balancer, type Decision, NO_ACTION, sooner } from './balancer.js';
import {
  type ClusterView,
  type Leadership,
  leadersOf,
  type ReplicaStatus,
  statusOf,
} from './cluster-view.js';

/**
 * Retires this store's replicas that are no longer members or whose ranges no longer exist, and discards an empty range
 * that overlaps another key space. balancer.ts explains why this never deletes newer data.
 */
export const redundant: Balancer = {
  name: 'redundant',
  decide({ self, view, nowMs }): Decision {
    const status = statusOf(view, self);
    let decision: Decision = NO_ACTION;
    for (const replica of status?.replicas ?? []) {
      const { range, keySpaceId, load } = replica;
      const isLost = isLeaderless(view, replica);
      const atMs = load.epochSinceMs + LEADERLESS_MS;
      if (isLeftOut(view, replica) || replacementOf(view, replica) !== undefined || (isLost && nowMs >= atMs))
        return { kind: 'retire', range, replica: replica.replica };
      if (isLost) decision = sooner(decision, { kind: 'later', atMs });
      if (isEmptyTwin(view, replica)) return { kind: 'discard', range, keySpaceId };
    }
    return decision;
  },
};

/**
 * A leaderless replica is left alone for this long, because a range that was just split or opened has no leader yet.
 */
const LEADERLESS_MS = 10_000;

/** Returns the leader of a range that was recovered or recreated over the keys of this replica. */
export function replacementOf(view: ClusterView, replica: ReplicaStatus): Leadership | undefined {
  return leadersOf(view).recovered.find(
    leader => leader.replica.range !== replica.range && isRecoveredOver(leader.replica, replica),
  );
}

/** Returns whether the range's leader has members that are at least as new as this replica's and exclude it. */
function isLeftOut(view: ClusterView, replica: ReplicaStatus): boolean {
  const leader = leadersOf(view).of(replica.range)?.replica;
  // While the leader is changing the members, it notifies the leaving ones itself.
  if (leader === undefined || leader.changing || leader.replica === replica.replica) return false;
  return (
    leader.membersAt >= replica.membersAt &&
    !leader.members.some(member => member.replica === replica.replica)
  );
}

/**
 * Returns whether a range has no known leader, as when it was merged or discarded while this store was down. Retiring
 * it is safe, because no store confirms the removal of a range that has merely lost its quorum.
 */
function isLeaderless(view: ClusterView, { range, leads }: ReplicaStatus): boolean {
  return !leads && leadersOf(view).of(range) === undefined;
}

function isEmptyTwin(view: ClusterView, replica: ReplicaStatus): boolean {
  // This also applies during a membership change, which may be waiting for a store that the other key space occupies.
  if (!replica.isEmpty || !replica.leads || leadersOf(view).keySpaceCount < 2) return false;
  return view.stores.some(
    ({ alive, replicas }) =>
      alive &&
      replicas.some(
        other =>
          other.leads &&
          other.keySpaceId !== replica.keySpaceId &&
          overlap(other.boundary, replica.boundary) &&
          (!other.isEmpty || other.keySpaceId < replica.keySpaceId),
      ),
  );
}
