import { AWAITING } from '../../../broker/mqtt/delivery/inflight-out.js';
import type { SessionQueue } from '../../../broker/mqtt/delivery/session-queue.js';
import { BatchParts, forEachPacket } from '../../../broker/mqtt/message/batch.js';
import type { DeliveryWatcher } from '../../../broker/mqtt/message/delivery-watcher.js';
import type { Publication } from '../../../broker/mqtt/message/publication.js';
import type { Subscription } from '../../../broker/mqtt/message/subscription.js';
import type { ClientEvents } from '../../../broker/mqtt/monitor/client-events.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import {
  type FollowedMessage,
  storedIdOf,
  transientIdPrefixOf,
  UNDELIVERED_TEXTS,
  type UndeliveredReason,
} from '../../../common/contract/deliveries.js';
import type { DropReason } from '../../../common/contract/drops.js';
import { overlaps } from '../../../common/topic/topic.js';
import { FollowedMessages, isFollowed } from './followed-topics.js';
import { InFlight, InFlightBudget, type Report } from './in-flight.js';

/** A thread keeps its budget when a reload changes the filters. */
const budgets = new WeakMap<Shard, InFlightBudget>();

/** Makes a thread report what becomes of the messages that match these filters. Without a filter, that costs nothing. */
export function followTopics(shard: Shard, events: ClientEvents, filters: readonly string[]): void {
  const watcher = filters.length === 0 ? null : new SentMessages(shard, events, filters);
  shard.hooks.deliveries = shard.drops.deliveries = watcher;
}

/** Reports the followed messages that the queues of an mqtt thread send or drop, and their acknowledgements. */
class SentMessages implements DeliveryWatcher<SessionQueue> {
  private readonly shard: Shard;
  private readonly events: ClientEvents;
  private readonly filters: readonly string[];
  private readonly budget: InFlightBudget;
  private readonly followed = new FollowedMessages();
  private readonly parts = new BatchParts();
  /** Says whether a subscription can get followed messages. */
  private readonly subscriptions = new WeakMap<Subscription, boolean>();
  private lastDrop: { readonly message: Publication; readonly reason: DropReason } | undefined;

  constructor(shard: Shard, events: ClientEvents, filters: readonly string[]) {
    this.shard = shard;
    this.events = events;
    this.filters = filters;
    this.budget = budgets.getOrInsertComputed(shard, () => new InFlightBudget(shard.io.limits));
  }

  follows(bytes: Uint8Array, topicStart: number, topicEnd: number): boolean {
    return isFollowed(this.filters, bytes, topicStart, topicEnd);
  }

  private followsTopicOf({ topicBytes }: Publication): boolean {
    return isFollowed(this.filters, topicBytes, 0, topicBytes.length);
  }

  followsAnyOf(batch: Publication, subscription: Subscription): boolean {
    if (!batch.isMixed) return this.followsTopicOf(batch);
    // All topics of a batch match the subscription's filter.
    let mayMatch = this.subscriptions.get(subscription);
    if (mayMatch === undefined) {
      mayMatch = this.filters.some(filter => overlaps(filter, subscription.filter));
      this.subscriptions.set(subscription, mayMatch);
    }
    return mayMatch && this.hasFollowedPacket(batch);
  }

  private hasFollowedPacket(batch: Publication): boolean {
    let isFound = false;
    forEachPacket(batch, ({ topicStart, topicEnd }) => {
      isFound ||= this.follows(batch.buffer, topicStart, topicEnd);
    });
    return isFound;
  }

  sent(
    queue: SessionQueue,
    publication: Publication,
    seq: number,
    packetId: number,
    isShared: boolean,
  ): void {
    if (!this.followsTopicOf(publication) || isInternal(queue)) return;
    const message = this.describe(this.idOf(queue, publication, seq), publication);
    const report = this.reporterOf(queue);
    // A store reports its own queues, and a shared group may still give its message to another member.
    if (seq === 0 && !isShared) report('queued', message);
    const inFlight = (queue.followed ??= new InFlight(this.budget, report)) as InFlight;
    const outlastsConnection = queue.isStored || (isShared && queue.stateOf(packetId) === AWAITING.PUBACK);
    inFlight.add(packetId, { message, outlastsConnection });
  }

  unsent(queue: SessionQueue, publication: Publication, seq: number, given?: UndeliveredReason): void {
    if (!this.followsTopicOf(publication) || isInternal(queue)) return;
    const dropped = this.lastDrop?.message === publication ? this.lastDrop.reason : '';
    const reason = given ?? (dropped in UNDELIVERED_TEXTS ? (dropped as UndeliveredReason) : 'superseded');
    this.lastDrop = undefined;
    const message = this.describe(this.idOf(queue, publication, seq), publication);
    this.reporterOf(queue)('undelivered', message, reason);
  }

  dropped(reason: DropReason, publication: Publication): void {
    if (publication.qos === 0) return;
    if (!(publication.isMixed ? this.hasFollowedPacket(publication) : this.followsTopicOf(publication)))
      return;
    if (reason !== 'no_receiver' && reason !== 'queue_quota')
      this.lastDrop = { message: publication, reason };
    // A retained message still waits for later subscribers.
    else if (reason === 'queue_quota' || !publication.retain) this.reportWithoutReceiver(reason, publication);
  }

  private reportWithoutReceiver(reason: UndeliveredReason, publication: Publication): void {
    const { events, parts } = this;
    const tenant = publication.topic!.tenant.name;
    for (let part = parts.first(publication); part !== null; part = parts.next()) {
      if (!this.followsTopicOf(part)) continue;
      const message = this.describe(`${Math.floor(part.publishedAtMs)}-n${events.nextNumber()}`, part);
      events.report({ ...events.eventOf('undelivered', tenant, ''), ...message, reason });
    }
  }

  private idOf({ session }: SessionQueue, { publishedAtMs }: Publication, seq: number): string {
    if (seq > 0) return storedIdOf(publishedAtMs, seq);
    return transientIdPrefixOf(session.connection.connectedAtMs) + this.events.nextNumber();
  }

  private describe(id: string, publication: Publication): FollowedMessage {
    const { topicBytes, properties, propertiesStart, propertiesEnd, publishedAtMs } = publication;
    const block = properties.subarray(propertiesStart, propertiesEnd);
    return this.followed.describe(id, topicBytes, block, this.shard.turns.dateMs(publishedAtMs));
  }

  private reporterOf({ session: { tenant, clientId } }: SessionQueue): Report {
    const { events } = this;
    return (event, message, reason) =>
      events.report({
        ...events.eventOf(event, tenant.name, clientId),
        ...message,
        ...(reason && { reason }),
      });
  }
}

/** A sink or a bridge that copies a command is not its receiver. */
function isInternal({ session }: SessionQueue): boolean {
  return session.clientId.startsWith(BRIDGE_ID_PREFIX);
}
