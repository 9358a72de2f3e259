import { type Balancer, type Decision, NO_ACTION, sooner } from './balancer.js';
import { lagAt, ledBy, MEMBER, replicaAt, statusOf, storesOf } from './cluster-view.js';

/**
 * Removes a member that never responds although its store is up, because the store lost the replica or never created
 * it. replica-count.ts then adds a replacement with a new id, on the same store or another.
 */
export const deadReplica: Balancer = {
  name: 'dead-replica',
  decide({ self, view, rules, nowMs }): Decision {
    let decision: Decision = NO_ACTION;
    for (const { range, members, membersAt, silent } of ledBy(view, self))
      for (const { replica, sinceMs } of silent) {
        const member = members.find(one => one.replica === replica);
        const status = member && statusOf(view, member.store);
        if (status?.alive !== true || status.store === self) continue;
        if (replicaAt(status, range)?.replica === replica) continue;
        // A replica that has dropped its outdated state has no status, but still votes.
        if (lagAt(status, range)?.step === 'waiting') continue;
        // A store that has just come up may not have published its replicas yet.
        const atMs = Math.max(sinceMs, status.sinceMs) + rules.deadAfterMs;
        const left = members.filter(one => one !== member);
        const voters = storesOf(left, MEMBER.VOTER);
        if (nowMs >= atMs)
          return { kind: 'change', range, membersAt, voters, learners: storesOf(left, MEMBER.LEARNER) };
        decision = sooner(decision, { kind: 'later', atMs });
      }
    return decision;
  },
};
