/**
 * Lets the idle members of a shared group take the messages that a slow member has not been sent. Ordered groups keep
 * their messages where they are.
 *
 * A group with a slow member on this thread has one round in each tick. The round asks whether any member in the cluster
 * has capacity, so that nothing moves while all are busy. If one has, the next slow member gives up its oldest messages.
 */

import { TAKE } from '../../../common/contract/remote.js';
import type { LocalGroup } from '../message/local-group.js';
import type { Subscription } from '../message/subscription.js';
import { probeGroup } from '../publish/group-probes.js';
import type { Router } from '../routing/router.js';
import { ownerOf, type QueueOwner } from './session-queue.js';

/** A member is slow if its next message has waited this long. */
const SLOW_MS = 1000;
const ROUNDS_PER_TICK = 64; // @tiny 1 2

export class SlowMembers {
  private readonly router: Router;
  /** The groups with slow members, in the order of their next rounds, each with the position of the last such member. */
  private readonly waiting = new Map<LocalGroup, number>();
  private readonly running = new Set<LocalGroup>();

  constructor(router: Router) {
    this.router = router;
  }

  /** Finds the groups with slow members. Call it about once a second. */
  search(): void {
    for (const { groups } of this.router.allTenants)
      for (const group of groups.values()) {
        if (group.ordered || this.waiting.has(group) || this.running.has(group)) continue;
        if (group.members.some(isSlow)) this.waiting.set(group, 0);
      }
  }

  tick(): void {
    for (let left = Math.min(this.waiting.size, ROUNDS_PER_TICK); left > 0; left--) {
      const [group, last] = this.waiting.entries().next().value!;
      this.waiting.delete(group);
      const later = group.members.findIndex((member, at) => at > last && isSlow(member));
      const next = later < 0 ? group.members.findIndex(isSlow) : later;
      if (next < 0) continue;
      this.running.add(group);
      runRound(ownerOf(group.members[next]!), group.key, () => {
        this.running.delete(group);
        this.waiting.set(group, next);
      });
    }
  }
}

function isSlow(member: Subscription): boolean {
  const session = ownerOf(member);
  const sinceMs = session.queue.nextPublishedAtMs;
  return sinceMs !== undefined && session.turns.clusterMs() - sinceMs >= SLOW_MS;
}

function runRound(session: QueueOwner, key: string, done: () => void): void {
  probeGroup(session.dispatcher, session.tenant, key, TAKE.PROBE_IDLE, has => {
    if (!has || session.ended) done();
    else session.queue.yieldToIdle(key, done);
  });
}
