import { assert } from '../../../common/base/assert.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import type { ConnectionStamp, StatusStamp, StatusWill } from '../../../common/contract/fence.js';
import type { AttachReply } from '../../../common/contract/inbox.js';
import type { MessageHead } from '../../../common/contract/message.js';
import { writeStoredWill } from '../../../common/contract/will.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import { PUBCOMP, REASON } from '../../codec/codec.js';
import type { PublishAcl } from '../auth/publish-acl.js';
import type { Connection } from '../connection/connection.js';
import type { Io } from '../connection/connection-output.js';
import { END_OF_LINE } from '../connection/line.js';
import type { AuthVersions } from '../connection/listener-access.js';
import type { SendOptions } from '../connection/sender.js';
import { ConflatedOutput } from '../delivery/conflated-output.js';
import { InboxQueue } from '../delivery/inbox-queue.js';
import { releaseReceived } from '../delivery/inbox-requests.js';
import type { MissedValue } from '../delivery/latest-messages.js';
import { MemoryQueue } from '../delivery/memory-queue.js';
import type { ReadAcl } from '../delivery/read-acl.js';
import type { SessionQueue } from '../delivery/session-queue.js';
import { SubscriptionSet } from '../delivery/subscription-set.js';
import type { Gate } from '../dispatch/queue-gates.js';
import { TARGET } from '../message/kind.js';
import type { Publication } from '../message/publication.js';
import type { StoreRoute } from '../message/source.js';
import type { SharedDelivery } from '../message/subscriber.js';
import type { Subscription } from '../message/subscription.js';
import type { Tenant } from '../message/tenant.js';
import type { ThreadHooks } from '../monitor/shard-monitor.js';
import type { StoreLoss } from '../peers/store-loss.js';
import { haveSameQueueLimits, type Policy, tenantPolicyOf } from '../policy/policy.js';
import type { Flusher } from '../publish/flusher.js';
import { Publisher } from '../publish/publisher.js';
import { submitByKind } from '../publish/retain-step.js';
import { type OrderedStep, OutputOrder, respondInOrder } from '../retained/output-order.js';
import { Repair } from '../retained/repair.js';
import { RetainedFeed } from '../retained/retained-feed.js';
import type { Watch, WatchedSession } from '../status/watches.js';
import type { Turns } from '../thread/turns.js';
import { deliverBatchTo, deliverSharedTo, deliverTo } from './deliver.js';
import type { InflightIn } from './inflight-in.js';
import { acknowledgePublish, countOverQuota } from './publish-ack.js';
import { PublishedTopics } from './published-topics.js';
import { repeatWill } from './repeated-will.js';
import type { ShardSessions } from './sessions.js';
import type { Will } from './will.js';

/** The session in the store to which a connection is attached. */
export interface InboxAttachment {
  readonly store: number;
  readonly reply: AttachReply;
}

/**
 * The state of an accepted client: its subscriptions and its messages in both directions. As a `Publisher` it keeps the
 * client's messages in order (publish-in.ts), and as a `Subscriber` it takes messages for the client (deliver.ts). The
 * object lasts as long as the connection. The durable state of a persistent session is in its inbox.
 */
export class Session extends Publisher implements WatchedSession {
  readonly sessions: ShardSessions;
  readonly tenant: Tenant;
  readonly connection: Connection;
  identity: Identity;
  /** The authentication method of CONNECT; null when there was none. */
  authMethod: string | null = null;
  /** True if the client has announced itself as a bridge (`ConnectPacket.isRemoteBridge`). */
  isRemoteBridge = false;
  /** True if CONNECT had no client id, so that the broker has chosen one. */
  hasAssignedId = false;
  will: Will | null = null;
  /** Null outside a cluster, unless the will is retained. */
  stamp: ConnectionStamp | null = null;
  /** Seconds that the session outlives its connection. */
  expirySeconds = 0;
  /** The number of SUBSCRIBE packets whose step has begun and not ended. */
  pendingSubscribes = 0;
  /** The latest SUBSCRIBE or UNSUBSCRIBE, until all its filters are handled (subscriptions/control.ts). */
  lastUnhandledControl: OrderedStep | null = null;
  /** Sends retained messages after a SUBSCRIBE. Null while there are none to send. */
  retainedFeed: RetainedFeed | null = null;
  /** Null while no reply or live message has to wait for retained or resumed messages. */
  outputOrder: OutputOrder | null = null;
  /** Null unless the session is clean, and has had conflated topics. */
  conflated: ConflatedOutput | null = null;
  declinedAtMs: Map<string, number> | null = null;
  statusWatch: Watch | null = null;
  /** True once CONNACK has been sent. */
  opened = false;
  /** True once the connection has ended. Nothing is delivered or accepted afterwards. */
  ended = false;
  /** True after `skipGates`. */
  skipsGates = false;
  readonly subscriptions = new SubscriptionSet();
  readonly queue: SessionQueue;
  /** The client's unfinished QoS 1 and 2 messages. Null until it publishes the first. */
  inflightIn: InflightIn | null = null;
  /** Null until the client publishes. */
  published: PublishedTopics | null = null;
  publishAcl: PublishAcl | null = null;
  /** The versions of rules and users against which the session was last checked. */
  authVersions: AuthVersions;
  /** The number of times that the client's rights may have changed since its CONNECT. */
  rightsChanges = 0;
  /** True if the queue may hold messages of a subscription that the session no longer has. */
  mayHaveOrphans = false;
  /** Filters deliveries if the session may meet a message that its client may not read. Null otherwise. */
  readAcl: ReadAcl | null = null;
  /** The client's `retainedOrigin`, from its first subscription with No Local on. */
  noLocalOrigin: Buffer | null = null;
  /** The slot that this session has reserved for a store request while a message waits for its routes, or 0. */
  private ticket = 0;
  /** After the connection has ended: the session's last message, and the callback that waits for it to finish. */
  private finalMessage: { readonly publication: Publication; readonly done: () => void } | null = null;

  constructor(
    sessions: ShardSessions,
    connection: Connection,
    tenant: Tenant,
    identity: Identity,
    receiveMax: number,
    inbox: InboxAttachment | null,
  ) {
    super(
      sessions.dispatcher,
      identity.clientId,
      connection.version === 5,
      sessions.sourceKeyOf(identity.clientId),
    );
    this.sessions = sessions;
    this.connection = connection;
    this.tenant = tenant;
    this.identity = identity;
    this.authVersions = connection.access.versions;
    this.queue =
      inbox === null
        ? new MemoryQueue(this, receiveMax, sessions.memoryQueues)
        : new InboxQueue(this, receiveMax, sessions.inboxQueues, inbox.store, inbox.reply);
    this.followConflation();
  }

  /** Returns the queue if the session is persistent, and otherwise null. */
  get storedQueue(): InboxQueue | null {
    return this.queue instanceof InboxQueue ? this.queue : null;
  }

  get isNodeStopping(): boolean {
    return this.sessions.closing.stopPlan !== null;
  }

  get io(): Io {
    return this.connection.io;
  }

  get turns(): Turns {
    return this.connection.turns;
  }

  get hooks(): ThreadHooks {
    return this.sessions.hooks;
  }

  get flusher(): Flusher {
    return this.sessions.flusher;
  }

  /** Applies new settings of the tenant or the listener. */
  setPolicy(policy: Policy): void {
    const before = tenantPolicyOf(this.connection.policy);
    this.connection.setPolicy(policy);
    this.published?.forgetLast();
    if (!haveSameQueueLimits(before, policy)) this.queue.storeLimits();
    this.storedQueue?.followQos0Setting();
    this.followConflation();
  }

  /** Follows `features.conflatedTopics`. The messages that wait already are still sent. */
  private followConflation(): void {
    const { connection } = this;
    if (this.queue.isStored || connection.isInternal) return;
    const isOn = connection.policy.features.conflatedTopics.length > 0;
    if (isOn) this.conflated ??= new ConflatedOutput(this, this.sessions.conflation);
    connection.window = isOn ? this.conflated!.window : null;
    this.conflated?.addFilters(this.subscriptions.filters());
  }

  /** Frees the memory that only speeds up further messages. */
  shrink(): void {
    this.published?.forgetLast();
    this.queue.shrink();
  }

  // -- messages from the client ------------------------------------------------------------------------------

  /** Queues a step in order with the client's messages. */
  onControl(step: OrderedStep): void {
    if (this.connection.isQuiet) this.connection.wake();
    if (this.connection.policy.rules.ordersOutput) (this.outputOrder ??= new OutputOrder(this)).add(step);
    this.submitStep(step);
    this.outputOrder?.watch();
    if (this.pendingBytes > this.io.limits.pendingPublishBytesMax) this.connection.pausePublishing();
  }

  /**
   * Publishes the will after all of the client's own messages. Calls `done` when the will has been delivered or has
   * failed.
   */
  publishWill(will: Publication, done: () => void): void {
    assert(this.ended && this.finalMessage === null, 'a will is the one final message of an ended session');
    this.router.setTopic(will, this.tenant);
    will.packetId = 1; // A packet id makes `acknowledge` handle the will at any QoS.
    this.finalMessage = { publication: will, done };
    submitByKind(this, will);
  }

  /**
   * Calls `done` when the client's pending messages are finished. A detach must wait for that, because the store
   * refuses messages from a detached connection.
   */
  whenPublished(done: () => void): void {
    assert(this.ended && this.finalMessage === null, 'a session is detached once, after its end');
    const publication = this.queue.isStored ? this.lastUnacknowledged : undefined;
    if (publication === undefined) done();
    else this.finalMessage = { publication, done };
  }

  /**
   * Calls `done` when the client's messages and its will have reached all threads, nodes and stores. The client id is
   * kept until then, because the messages of its next connection may take other rings and links.
   */
  whenDelivered(done: () => void): void {
    if (this.published === null && this.finalMessage === null) done();
    else this.whenDispatched(() => this.flusher.thread(done));
  }

  override get origin(): Identity {
    return this.identity;
  }

  override get retainedOrigin(): Buffer | null {
    return this.noLocalOrigin;
  }

  override stampFor({ topicBytes, publishedAtMs }: Publication): StatusStamp | null {
    if (!this.isStatusTopic(topicBytes, 0, topicBytes.length)) return null;
    this.will!.lastStatusMs = publishedAtMs;
    const stamp = this.stampAt(publishedAtMs, publishedAtMs);
    return stamp && { ...stamp, will: this.statusWill() };
  }

  /** Returns the will to store with a status, unless the session or a standalone node stores it. */
  private statusWill(): StatusWill | undefined {
    const { sessions, connection, identity, stamp } = this;
    const will = this.will!;
    if (sessions.cluster === null || this.expirySeconds > 0) return undefined;
    if (!will.joinsStatus(this.turns.monotonicMs())) return undefined;
    const origin = sessions.willRights.originOf(connection, identity, will);
    const writer = new ByteWriter(256);
    writeStoredWill(writer, {
      ...will.toStored(),
      willId: this.dispatcher.deduplicationIds.next(),
      origin,
      stamp,
    });
    will.isWithStatus = true;
    return { host: sessions.cluster.remote.selfId, bytes: writer.view() };
  }

  /** Returns whether the name at [start, end) is the topic of the client's retained will. */
  override isStatusTopic(bytes: Buffer, start: number, end: number): boolean {
    const { will } = this;
    return will?.retain === true && matchesBytes(will.topic, bytes, start, end);
  }

  /** Returns the stamp for a status, given the cluster times at which the client's last packet was read and the status was due. */
  stampAt(readMs: number, dueMs: number, uncertaintyMs = 0): StatusStamp | null {
    if (this.stamp === null) return null;
    const { connectedMs, client, nonce } = this.stamp;
    const sentMs = this.sessions.cluster?.stalls.sentAfterMs(readMs) ?? readMs;
    const aliveMs = Math.max(connectedMs, Math.floor(sentMs));
    return { connectedMs, client, nonce, clientId: this.clientId, aliveMs, dueMs, uncertaintyMs };
  }

  override onSuperseded(): void {
    this.connection.declaredDead('drop-will');
    repeatWill(this);
  }

  override beginSteps(): void {
    this.storedQueue?.qos0Paths?.releaseChanges();
    this.storedQueue?.handover?.cutShort();
    super.beginSteps();
  }

  get topics(): PublishedTopics {
    return (this.published ??= new PublishedTopics(this));
  }

  override get attachment(): number {
    return this.queue.attachment;
  }

  override get keepsAnswers(): boolean {
    return this.storedQueue?.keepsAnswers === true;
  }

  override get storeRoute(): StoreRoute {
    return this.queue.storeRoute;
  }

  override get isToldOfMisses(): boolean {
    return this.supportsReasonCodes && !this.ended;
  }

  override get canWait(): boolean {
    return !this.ended && !this.skipsGates;
  }

  /**
   * Ends the waiting of a client that has left, so that its QoS 0 messages and its will can follow. As after the end of a
   * connection, its waiting QoS 1 and 2 messages fail, and nothing more is acknowledged.
   */
  skipGates(): void {
    this.skipsGates = true;
    this.dispatcher.gates.onEnded(this);
  }

  override drains(clientId: string): boolean {
    return clientId === this.clientId || this.sessions.queueMembers?.isMember(this, clientId) === true;
  }

  /** The waiting messages of an ended connection were not acknowledged, so their client sends them again. */
  protected override waitsAt(gate: Gate): boolean {
    if (this.canWait) gate.held.add(this);
    else this.drops.count('store_unavailable', this.failUnstored(), this.identity);
    return this.canWait;
  }

  override get closesOnRefusal(): boolean {
    // A bridge would take a refusal for final, but resends the message after a reconnect.
    if (this.isRemoteBridge && this.supportsReasonCodes) return true;
    return this.queue.isStored && (this.ended || this.hasUnstored);
  }

  /**
   * Handles a reply for a message that may have been refused. A client that is told of a refused QoS 2 message may
   * reuse its packet id [MQTT-4.3.3-9], so a mark that does not keep the refusal must first be removed. A client that cannot
   * be told may resend the message, so its mark stays, unless the resend is to be stored.
   */
  override settle(publication: Publication): void {
    const { markAttachment } = publication;
    if (publication.status !== STATUS.FULL) return super.settle(publication);
    // A repeat that is only retained again keeps the answer of its first attempt.
    const isUntold = this.connection.version < 5 || publication.target === TARGET.RETAINED;
    if (isUntold && !publication.failure!.isTemporary) {
      if (!this.ended) countOverQuota(this.connection, publication);
      publication.failure = null;
    }
    if (
      publication.failure === null ||
      publication.waits > 1 ||
      markAttachment === 0 ||
      this.keepsAnswers ||
      publication.deferredInsert !== null
    )
      return super.settle(publication);
    publication.markAttachment = 0;
    releaseReceived(this.storedQueue!, [publication.packetId], loss => {
      if (loss !== undefined) this.onStoreLost(loss);
      super.settle(publication);
    });
  }

  protected acknowledge(publication: Publication): void {
    if (publication.packetId === 0) return;
    if (!this.canWait) {
      if (publication === this.finalMessage?.publication) this.finalMessage.done();
      return;
    }
    acknowledgePublish(this, publication);
  }

  /** Sends an acknowledgement that does not wait for the client's earlier messages, but for retained and resumed ones. */
  sendAckInOrder(type: number, packetId: number, reasonCode: number): void {
    if (this.outputOrder === null) this.connection.sendAck(type, packetId, reasonCode);
    else respondInOrder(this, () => this.connection.sendAck(type, packetId, reasonCode));
  }

  onReleased(packetId: number): void {
    this.inflightIn!.release(packetId);
    this.sendAckInOrder(PUBCOMP, packetId, 0);
  }

  protected override acknowledgeFitting(publication: Publication): void {
    const { from, acknowledged } = publication.withheld!;
    if (acknowledged < from && publication.packetId !== 0 && this.canWait)
      acknowledgePublish(this, publication, from);
  }

  protected override onKept(publication: Publication): void {
    // The will has no packet id from the client.
    if (publication.qos !== 2 || publication.kind.isWill) return;
    for (let at = 0; at < publication.count; at++) this.inflightIn!.wait(publication.packetIdAt(at));
  }

  /** A message reserves its slot while its routes are looked up, or a whole fleet would pass the limit in that moment. */
  protected override onAdvanced(awaitsRoutes: boolean): void {
    if (awaitsRoutes) this.ticket ||= this.io.workLimits.storeRequests.begin();
    else if (this.ticket !== 0) {
      this.io.workLimits.storeRequests.release(this.ticket);
      this.ticket = 0;
    }
  }

  protected override onPendingDecreased(): void {
    const { limits } = this.io;
    if (
      this.pendingCount * 2 <= limits.pendingPublishMax &&
      this.pendingBytes * 2 <= limits.pendingPublishBytesMax
    )
      this.connection.resumePublishing();
  }

  /**
   * Disconnects the client, because a message that may not be stored must not be acknowledged. The client reconnects
   * and resends.
   */
  override onStoreLost(reason: StoreLoss): void {
    const { isStored } = this.queue;
    if (isStored) this.failUnstored();
    // The client is not at fault, so a stored will is put off.
    const willPolicy = isStored ? 'defer-will' : 'keep-will';
    if (!this.ended)
      this.connection.fail(REASON.serverBusy, '4.13', `${reason}; reconnect and resend`, willPolicy);
  }

  // -- messages to the client --------------------------------------------------------------------------------

  deliver(publication: Publication, subscription: Subscription, isOwn: boolean): boolean {
    return deliverTo(this, publication, subscription, isOwn);
  }

  deliverBatch(batch: Publication, subscription: Subscription, isOwn: boolean): boolean {
    return deliverBatchTo(this, batch, subscription, isOwn);
  }

  deliverShared(publication: Publication, member: Subscription): SharedDelivery {
    return deliverSharedTo(this, publication, member);
  }

  sharedBatchMax(member: Subscription): number {
    const { queue } = this;
    if (member.qos === 0 || this.readAcl !== null) return 1;
    const free = queue.freeForShared;
    return free > 0 ? free : queue.inflightMax;
  }

  hasCapacity(qos: number): boolean {
    return this.queue.canSendNow(qos) && (qos === 0 || this.queue.freeForShared > 0);
  }

  hasSpareCapacity(costBytes: number): boolean {
    return this.queue.hasSpareCapacity(costBytes);
  }

  hasShortQueue(bytesMax: number): boolean {
    const { queue } = this;
    return queue.queuedCount === 0 || (queue.queuedBytes < bytesMax && queue.hasSpareCapacity(0));
  }

  resumeRetained(filters: readonly string[]): void {
    (this.retainedFeed ??= new RetainedFeed(this)).resume(filters);
  }

  /** Null unless the session is owed topics. */
  get repair(): Repair | null {
    return this.connection.owed as Repair | null;
  }

  private openRepair(): Repair {
    return (this.connection.owed = this.repair ?? new Repair(this, this.sessions.repairs));
  }

  onStoredDebt(state: 'announced' | 'due'): void {
    if (!this.ended) this.openRepair().onStoredDebt(state);
  }

  onMissed(publication: Publication, lookedUpFor?: Subscription): void {
    if (lookedUpFor === undefined) this.retainedFeed?.pace.onLiveDropped();
    else this.retainedFeed?.countQueued(publication, -1);
    const isState = publication.retain || lookedUpFor !== undefined;
    if (!isState || !this.mayBeOwed) return;
    this.sessions.overtaking.note(this, publication);
    publication.numberArrival();
    this.owe(publication.topicBytes.toString('utf8'), publication, lookedUpFor?.filter);
  }

  owe(topic: string, value: MissedValue, lookedUpFor?: string): void {
    if (this.mayBeOwed) this.openRepair().owe(topic, value, lookedUpFor);
  }

  private get mayBeOwed(): boolean {
    return !this.ended && this.connection.socket.bridge === undefined;
  }

  /** Notes a retained message that is sent at QoS 0, or checks whether one has overtaken a queued message. */
  onCrossing(publication: Publication, qos: number, retain: number): void {
    if (!this.mayBeOwed) return;
    const { overtaking } = this.sessions;
    if (qos === 0) return overtaking.note(this, publication);
    const { topicBytes, publishedAtMs, payloadBytes } = publication;
    // Within one millisecond, only the retained store can tell which message is newer.
    const sinceMs = publication.retain || retain === 1 ? publishedAtMs : publishedAtMs + 1;
    const newer = overtaking.find(this, topicBytes, 0, topicBytes.length, sinceMs);
    if (newer === 'none') return;
    const mayBeDeleted = newer === 'deletion' && payloadBytes > 0;
    this.openRepair().suspect(topicBytes.toString('utf8'), 0, sinceMs, mayBeDeleted);
  }

  /** Continues all output that has waited for the socket, for the window or for a rate. */
  resumeSending(): void {
    this.queue.resume();
    this.repair?.pump();
    this.conflated?.pump();
  }

  /** Continues with the retained messages, and with the output that waits for them or for a resumed queue. */
  resumeOrdered(): void {
    if (this.retainedFeed !== null) this.retainedFeed.pump();
    else if (this.outputOrder !== null) this.outputOrder.advance();
  }

  /**
   * Returns whether the client is still there, and its output buffer is below its limit. If the buffer is full,
   * the queue is resumed when it has drained.
   */
  canWrite(): boolean {
    const { connection } = this;
    if (!connection.isFull) return connection.readAhead?.hasLeft !== true;
    connection.starved = true;
    if (connection.openSocket !== null && connection.throttle?.holdsOutput) connection.throttle.awaitOutput();
    return false;
  }

  heldFrom(qos: number): number {
    return this.outputOrder === null ? END_OF_LINE : this.outputOrder.holds.from[Math.min(qos, 1)]!;
  }

  get inflightLimit(): number {
    return this.connection.policy.limits.inflightOutboundMax;
  }

  get takesAnyPacketId(): boolean {
    return false;
  }

  /** The most messages that are requested from the inbox at once, unless the in-flight limit is lower. */
  get prefetchMax(): number {
    return Number.POSITIVE_INFINITY;
  }

  /**
   * Appends a PUBLISH to the output. Returns false if it is expired, too large for the client or a needless copy of a status,
   * and so counts as delivered unsent.
   */
  write(
    publication: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
    ids: readonly number[] | null,
  ): boolean {
    if (publication.retain) {
      if (dup === 0 && !this.sessions.statuses.admits(this, publication, qos, ids)) return false;
    } else if (publication.topic === null && retain === 0) this.onQueuedUnretained(publication);
    const isSent = this.io.sender.send(publication, this.connection, qos, packetId, dup, retain, ids);
    if (isSent && (publication.retain || retain === 1))
      this.onRetainedSent(publication, ids, qos === 2 && dup === 1);
    return isSent;
  }

  /** A message without a topic comes from a queue. The dispatcher reports the others. */
  private onQueuedUnretained(publication: Publication): void {
    const { topics } = this.sessions.statuses;
    if (topics.isEmpty) return;
    const { topicBytes, publishedAtMs } = publication;
    topics.onUnretained(this.tenant, topicBytes, 0, topicBytes.length, publishedAtMs);
  }

  /** Like `write`, for a message that is still in the frame of its push. Returns false if it needs a `Publication`. */
  writeStored(bytes: Uint8Array, message: MessageHead, entry: SendOptions, packetId: number): boolean {
    const { connection } = this;
    if (entry.retain === 1 && !message.retain) return false;
    if (this.hooks.deliveries?.follows(bytes, message.topicStart, message.topicEnd)) return false;
    return (
      this.takesBytes(bytes, message) &&
      connection.io.sender.sendStored(bytes, message, entry, connection, packetId)
    );
  }

  takesBytes(bytes: Uint8Array, { retain, topicStart, topicEnd, publishedAtMs }: MessageHead): boolean {
    const { statuses, overtaking } = this.sessions;
    const { owed, isOvertaken } = this.connection;
    if (owed !== null) return false;
    if (isOvertaken && overtaking.find(this, bytes, topicStart, topicEnd, publishedAtMs) !== 'none')
      return false;
    if (retain) return statuses.ignores(this, bytes, topicStart, topicEnd);
    if (!statuses.topics.isEmpty)
      statuses.topics.onUnretained(this.tenant, bytes, topicStart, topicEnd, publishedAtMs);
    return true;
  }

  onRetainedSent(publication: Publication, ids: readonly number[] | null, mayBeDiscarded = false): void {
    this.sessions.statuses.onSent(this, publication, ids, mayBeDiscarded);
  }

  get watchesRetained(): boolean {
    return this.repair !== null || this.sessions.statuses.watchesSession(this);
  }

  onPartialLookup(filters: readonly string[]): void {
    this.sessions.statuses.onPartialLookup(this, filters);
  }

  /** Appends a QoS 0 batch to the output. Returns false if its messages must be written one by one. */
  writeBatch(batch: Publication, ids: readonly number[] | null): boolean {
    return this.connection.sendBatch(batch, ids);
  }
}

/** Returns the session of a subscription. Routing knows it only as a `Subscriber`. */
export function sessionOf({ subscriber }: Subscription): Session {
  return subscriber as Session;
}
