import { matches } from '../../../common/topic/topic.js';
import type { MessageCache } from './message-cache.js';
import { subscriptionsTo } from './read-acl.js';
import type { QueueOwner } from './session-queue.js';
import type { StoredDelivery } from './stored-delivery.js';

/** A connection remembers this many of the shared groups that it has left. */
const LEFT_GROUPS_MAX = 256; // @tiny 1 2

/** The part of `InboxQueue` from which messages are returned. */
interface ReturningQueue {
  readonly session: QueueOwner;
  readonly redeliverTo: number;
  /** Removes the unsent messages for which `isReturned` is true, and reports `seqs` at the end of the turn. */
  removeUnsent(isReturned: (delivery: StoredDelivery) => boolean): void;
  read(deliveries: readonly StoredDelivery[], from: number, countMax: number): void;
}

/** Chooses the pushed and unsent messages of a persistent session that go back to their shared groups. */
export class UnsentReturns {
  /** The sequence numbers of the chosen messages, until the queue reports them to the inbox. */
  readonly seqs: number[] = [];
  /** The filters of the shared groups that the client has left. */
  private readonly leftFilters: string[] = [];
  private readonly queue: ReturningQueue;
  private readonly cache: MessageCache;

  constructor(queue: ReturningQueue, cache: MessageCache) {
    this.queue = queue;
    this.cache = cache;
  }

  addLeft(filter: string): void {
    const { leftFilters } = this;
    if (!leftFilters.includes(filter) && leftFilters.push(filter) > LEFT_GROUPS_MAX) leftFilters.shift();
  }

  returnOfGroup(key: string): void {
    this.returnWhere(({ entry }) => entry.head.group === key);
  }

  /** Returns the messages of the groups that the client has left. Those whose topic is unknown are read first. */
  returnOfLeft(): void {
    const { queue, cache } = this;
    // The inbox still has the subscriptions that `leaveGroups` has removed here, and would push their messages again.
    if (this.leftFilters.length === 0 || queue.session.connection.readAhead?.hasLeft) return;
    const unread: StoredDelivery[] = [];
    this.returnWhere(delivery => {
      const { message } = delivery.entry;
      if (message.topic !== undefined || cache.get(message) !== null) return this.hasLeft(message.topic!);
      unread.push(delivery);
      return false;
    });
    if (unread.length > 0) queue.read(unread, 0, unread.length);
  }

  /** A message stays if any shared subscription of the session still matches it. */
  private hasLeft(topic: string): boolean {
    return (
      this.leftFilters.some(filter => matches(filter, topic)) &&
      subscriptionsTo(this.queue.session, topic).every(({ group }) => group === null)
    );
  }

  private returnWhere(isMeant: (delivery: StoredDelivery) => boolean): void {
    this.queue.removeUnsent(delivery => {
      const isReturned = this.mayReturn(delivery) && isMeant(delivery);
      if (isReturned) this.seqs.push(delivery.seq);
      return isReturned;
    });
  }

  /** A QoS 2 message that may have been sent belongs to its member [MQTT-4.8.2-5]. */
  private mayReturn({ seq, isDropped, entry: { head } }: StoredDelivery): boolean {
    return !isDropped && head.isReturnable && (head.qos < 2 || seq > this.queue.redeliverTo);
  }
}
