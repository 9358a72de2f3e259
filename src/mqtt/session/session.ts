import { ACL_DENIALS, DROP, DROPS } from '../../base/metrics.js';
import { STATUS } from '../../contract/contract.js';
import type { Identity } from '../../plugin/plugin.js';
import { tellPublished } from '../auth/async-acl.js';
import { PublishAcl } from '../auth/publish-acl.js';
import type { ReadAcl } from '../auth/read-acl.js';
import type { Rights } from '../auth/recheck.js';
import { PUBACK, PUBCOMP, PUBREC, PUBREL, REASON } from '../codec/packet.js';
import type { PublishView } from '../codec/publish-view.js';
import type { Connection } from '../connection/connection.js';
import { renumber, takesRuns } from '../publish/burst.js';
import type { Publication } from '../publish/publication.js';
import { isUtf8Payload } from '../publish/publish-checks.js';
import { PublishedTopics } from '../publish/published-topics.js';
import { Publisher, type Step } from '../publish/publisher.js';
import { count, fill, fillRefused, takeRun } from '../publish/received-publish.js';
import type { Shard } from '../shard.js';
import type { Subscription, Tenant, Topic } from '../tenant.js';
import type { InboxConsumer } from './inbox-consumer.js';
import { Inbound } from './inflight-in.js';
import { AWAITING, Window } from './inflight-out.js';
import { Backlog, Queued, takeShared, type Unshared } from './queue.js';
import type { RetainedFeed } from './retained-feed.js';
import { SubscriptionSet } from './subscription-set.js';
import { Retaining, type Will } from './will.js';

/**
 * What an accepted connection means: its subscriptions, what it publishes and what it is owed. It lives as long as
 * the connection; what outlives that is in the inbox (`inboxConsumer` is not null then).
 */
export class Session extends Publisher {
  readonly shard: Shard;
  readonly tenant: Tenant;
  readonly connection: Connection;
  readonly clientId: string;
  readonly sourceKey: number;
  readonly hearsReasons: boolean;
  identity: Identity;
  /** The authentication method of CONNECT; null when there was none. */
  authMethod: string | null = null;
  will: Will | null = null;
  /** Seconds that the session outlives its connection. */
  expirySeconds = 0;
  inboxConsumer: InboxConsumer | null = null;
  /** Retained messages being sent; null when none are. */
  feed: RetainedFeed | null = null;
  /** CONNACK has been sent. */
  opened = false;
  /** Nothing more is delivered or accepted. */
  ended = false;
  /** QoS 1 and 2 in flight to the client at most, and so far ([MQTT-3.3.4-9]). */
  readonly windowMax: number;
  readonly subscriptions = new SubscriptionSet();
  private readonly window = new Window();
  private lastId = 0;
  private backlog: Backlog | null = null;
  /** Its QoS 1 and 2 messages; null before the first. */
  private inbound: Inbound | null = null;
  private published: PublishedTopics | null = null;
  publishAcl: PublishAcl | null = null;
  /** `Authorizer.decide` refuses the PUBLISH at hand. */
  isRefused = false;
  /** By which it was last looked at whether it may read what it is subscribed to. */
  rights: Rights;
  /** What it may read, where that is not all that it is subscribed to; else null. */
  reads: ReadAcl | null = null;
  /** Messages of shared groups in flight, to be given to another member if this one goes. */
  private sharedInFlight: Map<number, Queued> | null = null;
  /** Once it has ended: its last message, and who waits for that. */
  private last: { readonly publication: Publication; readonly done: () => void } | null = null;

  constructor(shard: Shard, connection: Connection, tenant: Tenant, identity: Identity, receiveMax: number) {
    super(shard.router);
    this.shard = shard;
    this.connection = connection;
    this.tenant = tenant;
    this.identity = identity;
    this.rights = shard.rights;
    this.clientId = identity.clientId;
    this.hearsReasons = connection.version === 5;
    this.sourceKey = shard.sourceKeyOf(identity.clientId);
    this.windowMax = Math.min(receiveMax, shard.limits.inflightOutboundMax);
  }

  // -- what the client publishes -----------------------------------------------------------------------------

  onPublish(view: PublishView): void {
    const { connection, shard } = this;
    const { limits } = shard;
    if (view.qos > limits.qosMax)
      return connection.fail(REASON.qosNotSupported, 'MQTT-3.2.2-11', 'QoS is not served');
    if (view.retain === 1 && !shard.features.retain)
      return connection.fail(REASON.retainNotSupported, 'MQTT-3.2.2-14', 'retained messages are not served');
    const topic = this.topics.of(view);
    if (topic === null && !this.topics.beyondLimits) return;
    count(view, shard.counters);
    if (view.qos > 0 && !this.admit(view, topic)) return;
    if (topic === null) {
      shard.counters.values[DROPS + DROP.LIMIT]! += 1;
      return this.refusePublish(view, REASON.topicNameInvalid);
    }
    if (topic.isReserved) return this.deny(view);
    if (!shard.permitsAll && !this.mayPublish(topic, view.qos, view.retain === 1)) return this.deny(view);
    if (view.payloadFormat === 1 && !isUtf8Payload(view)) {
      shard.counters.values[DROPS + DROP.PAYLOAD_FORMAT]! += 1;
      return this.refusePublish(view, REASON.payloadFormatInvalid);
    }
    if (shard.observer !== null) tellPublished(this, view, topic);
    const publication = shard.fast;
    fill(publication, view, topic, shard.wallMs());
    if (view.packetEnd < view.runLimit && takesRuns(topic, view.qos)) this.beginRun(publication, view);
    if (view.qos === 2 && this.inboxConsumer !== null)
      publication.markInstance = this.inboxConsumer.attachment;
    if (this.submit(publication)) shard.replaceFast();
    if (this.pendingCount > limits.pendingPublishMax || this.pendingBytes > limits.pendingPublishBytesMax)
      connection.holdReading();
    else if (shard.congested) shard.holdReader(connection);
  }

  /** Not where a plugin wants to see each message, nor beyond what the client may have open. */
  private beginRun(publication: Publication, view: PublishView): void {
    const { observer, decides, limits, counters } = this.shard;
    if (observer !== null || decides || !this.dispatchesAtOnce(publication.topic!)) return;
    const inbound = view.qos > 0 ? this.inbound : null;
    const room = Math.min(
      limits.pendingPublishMax - this.pendingCount,
      limits.inflightInboundMax - (inbound?.open ?? 0),
    );
    takeRun(publication, view, room, counters);
    if (inbound !== null) inbound.open += publication.count - 1;
  }

  /** SUBSCRIBE or UNSUBSCRIBE: it takes its place among the messages. */
  onControl(step: Step): void {
    this.submitStep(step);
    if (this.pendingBytes > this.shard.limits.pendingPublishBytesMax) this.connection.holdReading();
  }

  /**
   * Publishes the will, behind all that the client itself had published; `done` when those have it who must, or never
   * will.
   */
  publishWill(will: Publication, done: () => void): void {
    const { topicBytes } = will;
    will.topic = this.router.topicOf(this.tenant, topicBytes, 0, topicBytes.length);
    will.packetId = 1; // wants an acknowledgement, whatever its QoS
    this.last = { publication: will, done };
    if (will.will !== 0 && will.retain) this.submitStep(new Retaining(will, this));
    this.submit(will);
  }

  /** Without a will. The store refuses what a connection sends after it has left its session, so that has to wait. */
  whenPublished(done: () => void): void {
    const publication = this.inboxConsumer === null ? undefined : this.lastUnanswered;
    if (publication === undefined) done();
    else this.last = { publication, done };
  }

  get topics(): PublishedTopics {
    return (this.published ??= new PublishedTopics(this.connection, this.tenant));
  }

  /** Packet id and Receive Maximum of a QoS 1 or 2 PUBLISH; false when it goes no further. */
  private admit(view: PublishView, topic: Topic | null): boolean {
    const { packetId, qos } = view;
    this.inbound ??= new Inbound();
    const { inbound } = this;
    if (qos === 2 && inbound.hasReceived(packetId)) {
      // Sent again: it is answered, not published, until it is released [MQTT-4.3.3-10].
      if (inbound.isPending(packetId)) return false;
      if (view.retain === 1 && topic !== null && inbound.isRestored(packetId)) this.retainAgain(view, topic);
      else this.sendAck(PUBREC, packetId, 0);
      return false;
    }
    if (this.connection.version === 5 && inbound.open >= this.shard.limits.inflightInboundMax) {
      const why = 'more messages than Receive Maximum are open';
      this.connection.fail(REASON.receiveMaximumExceeded, 'MQTT-3.3.4-9', why);
      return false;
    }
    inbound.begin(qos, packetId);
    return true;
  }

  /** An older one of QoS 1 may have been sent again just before it, and must not be what stays. */
  private retainAgain(view: PublishView, topic: Topic): void {
    const { shard } = this;
    const publication = shard.fast;
    fill(publication, view, topic, shard.wallMs());
    publication.onlyRetained = true;
    if (this.submit(publication)) shard.replaceFast();
  }

  private mayPublish(topic: Topic, qos: number, retain: boolean): boolean {
    if (this.isRefused) return false;
    this.publishAcl ??= new PublishAcl();
    return this.publishAcl.mayPublish(this.shard.authorizer, this.identity, topic, qos, retain);
  }

  mayRead(publication: Publication): boolean {
    return this.reads === null || this.reads.includes(publication.topicBytes);
  }

  private deny(view: PublishView): void {
    this.shard.counters.values[ACL_DENIALS]! += 1;
    this.shard.counters.values[DROPS + DROP.NOT_AUTHORIZED]! += 1;
    this.refusePublish(view, REASON.notAuthorized);
  }

  override get attachment(): number {
    return this.inboxConsumer?.attachment ?? 0;
  }

  get endsByRefusal(): boolean {
    return this.inboxConsumer !== null && (this.ended || this.holdsBack);
  }

  /** MQTT 5 is told why; before MQTT 5 a message that is refused is acknowledged and dropped [MQTT-3.3.5-2]. */
  private refusePublish(view: PublishView, reasonCode: number): void {
    if (view.qos === 0) return;
    // An earlier attempt may have reached some, who would be passed over when the packet id is used anew.
    if (view.qos === 2 && view.dup === 1) this.inboxConsumer?.release(view.packetId, () => undefined);
    const publication = this.shard.fast;
    fillRefused(publication, view, reasonCode);
    if (this.submitRefused(publication)) this.shard.replaceFast();
  }

  /**
   * Whoever is told that a QoS 2 message was not taken may use its packet id anew, so first the store has to forget that
   * it came [MQTT-4.3.3-4]. Who is not told sends it again, and then it must be known whom it has reached.
   */
  override settle(publication: Publication): void {
    const { markInstance } = publication;
    if (publication.failure !== REASON.quotaExceeded) return super.settle(publication);
    if (this.connection.version < 5 || this.ended) publication.failure = 0;
    if (publication.failure === 0 || publication.waits > 1 || markInstance === 0 || publication.late !== null)
      return super.settle(publication);
    publication.markInstance = 0;
    this.inboxConsumer!.release(publication.packetId, status => {
      if (status !== STATUS.OK) this.onStoreLost();
      super.settle(publication);
    });
  }

  protected acknowledge(publication: Publication): void {
    const { packetId, failure } = publication;
    if (packetId === 0) return;
    if (this.ended) {
      if (publication === this.last?.publication) this.last.done();
      return;
    }
    if (failure !== 0 && failure < 0x80) {
      this.connection.fail(REASON.implementationSpecificError, '4.13', 'the message could not be stored');
      return;
    }
    const isV5 = this.connection.version === 5;
    let reasonCode = isV5 ? failure : 0;
    if (isV5 && failure === 0 && publication.receivers === 0) reasonCode = REASON.noMatchingSubscribers;
    if (publication.count === 1) return this.answer(publication, reasonCode);
    const { parts } = this.router;
    const lacking = isV5 ? publication.lacking : null;
    for (let at = 0, part = parts.first(publication); part !== null; at++, part = parts.next())
      this.answer(part, lacking?.has(at) ? REASON.quotaExceeded : reasonCode);
  }

  private answer({ qos, packetId }: Publication, reasonCode: number): void {
    this.inbound!.answer(qos, packetId, reasonCode);
    this.sendAck(qos === 1 ? PUBACK : PUBREC, packetId, reasonCode);
  }

  protected override onKept(publication: Publication): void {
    // The will has no packet identifier of the client's.
    if (publication.qos === 2 && !publication.isWill) this.inbound!.wait(publication.packetId);
  }

  protected onRoom(): void {
    const { limits } = this.shard;
    if (
      this.pendingCount * 2 <= limits.pendingPublishMax &&
      this.pendingBytes * 2 <= limits.pendingPublishBytesMax
    )
      this.connection.releaseReading();
  }

  /** Nothing that is not known to be stored may be acknowledged: the client comes back and sends it again. */
  onStoreLost(): void {
    if (this.inboxConsumer !== null) this.failHeld();
    // It is not the client that died.
    const farewell = this.inboxConsumer === null ? 'keep-will' : 'put-off-will';
    if (!this.ended) this.connection.fail(REASON.serverBusy, '4.13', 'its store was restarted', farewell);
  }

  // -- acknowledgements --------------------------------------------------------------------------------------

  onAck(type: number, packetId: number, reasonCode: number): void {
    if (type === PUBREL) this.onPubrel(packetId);
    else if (this.inboxConsumer !== null)
      this.onInboxConsumerAck(this.inboxConsumer, type, packetId, reasonCode);
    else this.onTransientAck(type, packetId, reasonCode);
  }

  private onInboxConsumerAck(
    inboxConsumer: InboxConsumer,
    type: number,
    packetId: number,
    reasonCode: number,
  ): void {
    if (type === PUBACK) inboxConsumer.onPuback(packetId);
    else if (type === PUBCOMP) inboxConsumer.onPubcomp(packetId);
    else if (!inboxConsumer.onPubrec(packetId, reasonCode)) this.sendUnknownPubrel(packetId, reasonCode);
    if (this.feed !== null) this.feed.pump();
  }

  private onTransientAck(type: number, packetId: number, reasonCode: number): void {
    const { window } = this;
    const state = window.stateOf(packetId);
    if (type === PUBREC) {
      if (state === AWAITING.PUBREC && reasonCode < 0x80) {
        window.advance(packetId, AWAITING.PUBCOMP);
        this.sharedInFlight?.delete(packetId);
        this.sendAck(PUBREL, packetId, 0);
        return;
      }
      if (state === AWAITING.PUBCOMP) return this.sendAck(PUBREL, packetId, 0);
      if (state === AWAITING.NOTHING) return this.sendUnknownPubrel(packetId, reasonCode);
      if (state !== AWAITING.PUBREC) return this.onStrayAck(state);
    } else if (state !== (type === PUBACK ? AWAITING.PUBACK : AWAITING.PUBCOMP))
      return this.onStrayAck(state);
    window.release(packetId);
    this.sharedInFlight?.delete(packetId);
    this.pump();
  }

  /** An acknowledgement that does not answer what is in flight; where nothing is, it comes late and means nothing. */
  onStrayAck(state: number): void {
    if (state === AWAITING.NOTHING) return;
    const why = 'an acknowledgement is not of the kind that its packet identifier awaits';
    this.connection.fail(REASON.protocolError, 'MQTT-4.13.1-1', why);
  }

  private sendUnknownPubrel(packetId: number, reasonCode: number): void {
    if (reasonCode < 0x80) this.sendAck(PUBREL, packetId, REASON.packetIdentifierNotFound);
  }

  private onPubrel(packetId: number): void {
    const { inbound } = this;
    if (!inbound?.hasReceived(packetId))
      return this.sendAck(PUBCOMP, packetId, REASON.packetIdentifierNotFound);
    if (this.inboxConsumer === null) {
      inbound.release(packetId);
      return this.sendAck(PUBCOMP, packetId, 0);
    }
    // Were PUBCOMP sent before the release is durable, the client could use the id anew and lose that message.
    this.inboxConsumer.release(packetId, status => {
      if (this.ended) return;
      if (status !== STATUS.OK) return this.onStoreLost();
      inbound.release(packetId);
      this.sendAck(PUBCOMP, packetId, 0);
    });
  }

  /** QoS 2 packet ids that were received in an earlier connection and are not released. */
  restoreReceived(packetIds: readonly number[]): void {
    if (packetIds.length === 0) return;
    this.inbound = new Inbound();
    this.inbound.restore(packetIds);
  }

  sendAck(type: number, packetId: number, reasonCode: number): void {
    this.connection.sendAck(type, packetId, reasonCode);
  }

  // -- what the client is sent -------------------------------------------------------------------------------

  /** The socket takes more without the connection's buffer growing above its limit. */
  canWrite(): boolean {
    if (!this.connection.isFull) return true;
    this.connection.starved = true;
    return false;
  }

  /** A message of this QoS could be sent at once. */
  hasRoom(qos: number): boolean {
    if (this.ended || !this.canWrite()) return false;
    if (qos === 0) return true;
    if (this.inboxConsumer !== null) return this.inboxConsumer.hasRoom;
    return this.window.count < this.windowMax && this.queuedCount === 0;
  }

  get queuedCount(): number {
    return this.backlog === null ? 0 : this.backlog.count;
  }

  deliverQos0(publication: Publication, subscription: Subscription): void {
    if (this.connection.isFull) {
      this.shard.counters.values[DROPS + DROP.SLOW_CONSUMER]! += 1;
      return;
    }
    const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
    this.write(publication, 0, 0, 0, retain, subscription.ids);
  }

  /** QoS 1 or 2 to a transient session: sent within the window, else queued to the limit. False: dropped. */
  deliver(publication: Publication, subscription: Subscription, qos: number): boolean {
    const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
    if (this.window.count < this.windowMax && this.queuedCount === 0 && this.canWrite()) {
      this.transmit(publication, subscription, qos, retain);
      return true;
    }
    return this.enqueue(new Queued(publication.kept(), subscription, qos, retain));
  }

  /** How many messages of QoS 1 could be sent at once, in a run of `bytes` that begins with `first`. */
  roomForRun(first: Publication, { qos, ids }: Subscription, bytes: number): number {
    const isPlain = qos > 0 && ids === null && this.inboxConsumer === null && this.queuedCount === 0;
    return isPlain && this.connection.takesRun(first, bytes) ? this.windowMax - this.window.count : 0;
  }

  /** Such a run, with this session's packet ids written into it. */
  passRun(run: Publication): void {
    this.lastId = renumber(run, this.window, this.lastId);
    this.connection.passRun(run, null);
  }

  private transmit(publication: Publication, subscription: Subscription, qos: number, retain: number): void {
    const id = this.nextId(qos);
    if (!this.write(publication, qos, id, 0, retain, subscription.ids)) {
      this.window.release(id);
      return;
    }
    if (subscription.group !== null) {
      this.sharedInFlight ??= new Map();
      this.sharedInFlight.set(id, new Queued(publication.kept(), subscription, qos, retain));
    }
  }

  private nextId(qos: number): number {
    const state = qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC;
    this.lastId = this.window.takeNext(this.lastId, state);
    return this.lastId;
  }

  /** A retained message found for a new subscription; RETAIN is set [MQTT-3.3.1-8]. */
  deliverRetained(publication: Publication, subscription: Subscription, qos: number): void {
    if (!this.mayRead(publication)) return;
    if (qos === 0) this.write(publication, 0, 0, 0, 1, subscription.ids);
    else if (this.window.count < this.windowMax && this.queuedCount === 0 && this.canWrite())
      this.transmit(publication, subscription, qos, 1);
    else this.enqueue(new Queued(publication, subscription, qos, 1));
  }

  private enqueue(queued: Queued): boolean {
    const { limits, counters } = this.shard;
    this.backlog ??= new Backlog();
    const { backlog } = this;
    const cost = queued.publication.costBytes;
    while (backlog.count >= limits.queueMessagesMax || backlog.bytes + cost > limits.queueBytesMax) {
      counters.values[DROPS + DROP.QUEUE_FULL]! += 1;
      this.router.dropLog?.queueFull(this.tenant.name, this.clientId);
      if (limits.queueDropPolicy === 'newest' || backlog.count === 0) return false;
      backlog.shift();
    }
    backlog.push(queued);
    return true;
  }

  /** The window or the socket has room again. */
  pump(): void {
    if (this.ended) return;
    if (this.inboxConsumer !== null) this.inboxConsumer.pump();
    while (this.queuedCount > 0 && this.window.count < this.windowMax && this.canWrite()) {
      const { publication, subscription, qos, retain } = this.backlog!.shift();
      const isWanted = this.feed?.lets(publication, retain) !== false && this.mayRead(publication);
      if (isWanted) this.transmit(publication, subscription, qos, retain);
    }
    if (this.feed !== null) this.feed.pump();
  }

  /** False when the message counts as delivered without being sent: expired, or too large for the client. */
  write(
    publication: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
    ids: readonly number[] | null,
  ): boolean {
    return this.shard.sender.send(publication, this.connection, qos, packetId, dup, retain, ids);
  }

  /** What a shared group is to give to another member, now that this one goes. */
  takeShared(): Unshared[] {
    const taken = takeShared(this.sharedInFlight, this.backlog);
    this.sharedInFlight = null;
    return taken;
  }
}
