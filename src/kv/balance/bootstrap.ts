import { type Boundary, overlap } from '../kv.js';
import { type Balancer, NO_ACTION, type Decision, sooner } from './balancer.js';
import { statusOf } from './cluster-view.js';

/**
 * Makes the first range of a service where no store, alive or lost, has any of it. One store does it: of the living ones
 * that take ranges of the service the one of the lowest id, once it has been there long enough to have heard of the
 * others. To be started only when the node has found its cluster, or has none to find; a second first range is no harm
 * while it is empty (redundant.ts).
 */
export const bootstrap: Balancer = {
  name: 'bootstrap',
  decide({ self, picture, rules, nowMs, services, jitter }): Decision {
    const account = statusOf(picture, self);
    if (account === undefined) return NO_ACTION;
    const dueMs = account.sinceMs + rules.bootstrapAfterMs * (1 + jitter);
    let decision: Decision = NO_ACTION;
    const boundaries: Boundary[] = [];
    for (const boundary of services) {
      const service = boundary.start[0]!;
      const first = picture.stores.find(one => one.alive && one.services.includes(service));
      if (first !== account) continue;
      const isThere = picture.stores.some(({ replicas }) =>
        replicas.some(replica => overlap(replica.boundary, boundary)),
      );
      if (isThere) continue;
      if (nowMs >= dueMs) boundaries.push(boundary);
      else decision = sooner(decision, { kind: 'later', atMs: dueMs });
    }
    return boundaries.length > 0 ? { kind: 'bootstrap', boundaries } : decision;
  },
};
