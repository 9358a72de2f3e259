import { compareKeys } from '../keys.js';
import { raiseCommand } from '../replicated/commands.js';
import type { RaftStore } from '../replicated/raft-store.js';
import { RANGE_VERSION } from '../replicated/records.js';
import { cutsOldTenant, isInsideTenant } from './upgrade.js';

/**
 * Takes the next step of upgrade.ts for a node without a cluster, which need not wait for other replicas and runs no
 * balancers. `next` returns an unused sequence number of `session`.
 */
export function upgradeAlone(store: RaftStore, session: number, next: () => number): void {
  const descriptors = [...store.replicas].flatMap(({ descriptor, isLeader }) =>
    descriptor && isLeader ? [descriptor] : [],
  );
  const cut = [...store.replicas].flatMap(({ descriptor }) =>
    descriptor && cutsOldTenant(descriptor) ? [descriptor] : [],
  );
  if (cut.length > 0) {
    const upper = descriptors.find(one => cut.includes(one) && isInsideTenant(one.boundary.start));
    const lower =
      upper && descriptors.find(({ boundary }) => compareKeys(boundary.end, upper.boundary.start) === 0);
    if (lower && cut.every(({ merging }) => merging === undefined))
      store.merge(upper.id, lower.id, session, next());
    return;
  }
  for (const { id, epoch, level } of descriptors) {
    if (level >= RANGE_VERSION) continue;
    const replica = store.replica(id)!;
    replica.proposeCommand(session, next(), raiseCommand(epoch, RANGE_VERSION));
    store.touch(replica);
  }
}
