/** Reports the part of one shard in the backlogs of shared groups. The stores report the queues of persistent members. */

import { GroupCounts, type LagPart, NO_GROUP, type Waiting } from '../../../common/clients/lag.js';
import { MemoryQueue } from '../delivery/memory-queue.js';
import type { Subscription } from '../message/subscription.js';
import { type Session, sessionOf } from '../session/session.js';
import type { Shard } from '../shard.js';

/** The entries that are read of a queue with one subscription, and of one whose messages must be told apart. */
const SAMPLE_ENTRIES = 256;
const MIXED_ENTRIES_MAX = 20_000;

/** Clients may be served between any two results. */
export function* groupParts({
  router,
  dispatcher,
  sessions,
  links,
  turns,
}: Shard): Generator<LagPart | undefined> {
  const thread = `${links.node}/${links.shard}`;
  const counted = new Map<Session, (member: Subscription) => Waiting | undefined>();
  for (const { name: tenant, groups } of router.allTenants)
    for (const { key: group, members } of groups.values()) {
      for (const member of [...members]) {
        const session = sessionOf(member);
        const { clientId, queue } = session;
        const jobs = sessions.queueMembers?.jobsOf(member) ?? 0;
        if (jobs > 0) yield { tenant, group, clientId, waiting: { messages: jobs, bytes: 0 } };
        else if (session.ended || !(queue instanceof MemoryQueue)) yield;
        else if (queue.queuedCount + queue.inflightCount === 0) yield { tenant, group, clientId };
        else {
          const partOf = counted.getOrInsertComputed(session, () => count(queue));
          yield { tenant, group, clientId, waiting: partOf(member) };
        }
      }
    }
  for (const { tenant, key, count } of dispatcher.groupArrivals.read(turns.monotonicMs()))
    yield { tenant, group: key, received: count, thread };
}

function count(queue: MemoryQueue): (member: Subscription) => Waiting | undefined {
  const subscriptionCount = queue.session.subscriptions.size;
  const counts = new GroupCounts();
  for (const { entry, count, bytes } of queue.sharedInFlight?.parts ?? [])
    counts.add(entry.subscription.group!.key, count, bytes, entry.publishedAtMs);
  const whole = { messages: counts.messages + queue.queuedCount, bytes: counts.bytes + queue.queuedBytes };
  const entries = queue.waiting?.oldestEntries(subscriptionCount > 1 ? MIXED_ENTRIES_MAX : SAMPLE_ENTRIES);
  for (const { subscription, count, costBytes, publishedAtMs } of entries ?? [])
    counts.add(subscription.group?.key ?? NO_GROUP, count, costBytes, publishedAtMs);
  return ({ group }) => counts.partOf(group!.key, whole, subscriptionCount);
}
