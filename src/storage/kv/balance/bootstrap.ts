import { type Boundary, overlap } from '../kv.js';
import { type Balancer, type Decision, NO_ACTION, sooner } from './balancer.js';
import { type ReplicaStatus, statusOf } from './cluster-view.js';

/**
 * Returns whether a node that has seen this replica must never bootstrap its service. An empty range counts once it is
 * replicated, because it may be written to while a node without a replica is cut off.
 */
export function isEstablished({ isEmpty, members }: Pick<ReplicaStatus, 'isEmpty' | 'members'>): boolean {
  return !isEmpty || members.length > 1;
}

/**
 * Creates the first range of a service if no store, alive or lost, holds any of its keys. The live store with the
 * lowest id that accepts the service does this, after waiting long enough to hear of the others. It must run only once
 * the node has joined its cluster, or has none to join. A duplicate first range is harmless while it is empty
 * (redundant.ts).
 */
export const bootstrap: Balancer = {
  name: 'bootstrap',
  decide({ self, view, rules, nowMs, services, jitter }): Decision {
    const status = statusOf(view, self);
    if (status === undefined) return NO_ACTION;
    const dueMs = status.sinceMs + rules.bootstrapAfterMs * (1 + jitter);
    let decision: Decision = NO_ACTION;
    const boundaries: Boundary[] = [];
    for (const boundary of services) {
      const service = boundary.start[0]!;
      const first = view.stores.find(one => one.alive && one.services.includes(service));
      if (first !== status) continue;
      const isThere = view.stores.some(({ replicas }) =>
        replicas.some(replica => overlap(replica.boundary, boundary)),
      );
      if (isThere) continue;
      if (nowMs >= dueMs) boundaries.push(boundary);
      else decision = sooner(decision, { kind: 'later', atMs: dueMs });
    }
    return boundaries.length > 0 ? { kind: 'bootstrap', boundaries } : decision;
  },
};
