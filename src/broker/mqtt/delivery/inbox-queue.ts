import type { ByteReader } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';
import { type AttachReply, writeDetach } from '../../../common/contract/inbox.js';
import { recipientOf, writePull } from '../../../common/contract/inbox-push.js';
import { MessageHead } from '../../../common/contract/message.js';
import { QOS0_MODE } from '../../../common/contract/qos0.js';
import { EntryHead } from '../../../common/contract/queue-entry.js';
import type { DueRepair } from '../../../common/contract/queue-repair.js';
import { awaitsRetained, OPTION } from '../../../common/contract/subscription.js';
import { PUBREL } from '../../codec/codec.js';
import type { LocalGroup } from '../message/local-group.js';
import { isLookedUp } from '../message/looked-up.js';
import type { Publication } from '../message/publication.js';
import { StoreRoute } from '../message/source.js';
import type { StoredQueue } from '../message/subscriber.js';
import type { Subscription } from '../message/subscription.js';
import { callback } from '../peers/caller.js';
import type { CopyBalance } from './copy-balance.js';
import type { Handover } from './handover.js';
import { InboxBuffer } from './inbox-buffer.js';
import type { InboxQueues } from './inbox-queues.js';
import { deleteSubscriptions, type QueueMark, setQueueLimits } from './inbox-requests.js';
import { idOf, NO_SEQ } from './inbox-window.js';
import { AWAITING } from './inflight-out.js';
import { Qos0Paths, queuesQos0 } from './qos0-paths.js';
import { countDenied } from './read-acl.js';
import type { RetainedProgress } from './retained-progress.js';
import type { QueueOwner } from './session-queue.js';
import type { StoredDelivery } from './stored-delivery.js';
import { UnsentReturns } from './unsent-returns.js';

const NAMED_MS = 1000;
const MESSAGE = new MessageHead();

/** The queue of a persistent session. It fetches the messages from the session's inbox in the store, and sends them in order. */
export class InboxQueue extends InboxBuffer implements StoredQueue {
  readonly keepsAnswers: boolean;
  /** The digest of the tenant and the client id, which pushes for this connection carry. */
  readonly recipient: number;
  declare protected readonly all: InboxQueues;
  /** The sequence number of the last message that was queued when the connection began, or 0 if there was none. */
  readonly resumedSeq: number;
  /** The repair that was due when the connection began (contract/queue-repair.ts). */
  private readonly resumedRepair: DueRepair | undefined;
  /** No later retained message has been sent to the client at QoS 2. */
  qos2SentMs: number;
  /** True while the queue waits for the content of a message (message-reader.ts). */
  isReading = false;
  /** The shared-group messages for this session whose INBOX_INSERT is still unanswered. */
  pendingShared = 0;
  /**
   * The shared-group messages that other threads were told to store for this session. They count until `namedUntilMs`.
   */
  private pendingNamed = 0;
  private namedUntilMs = 0;
  /** Set while a change of subscriptions moves topics between the live path and the inbox. */
  handover: Handover | null = null;
  declare qos0Paths: Qos0Paths | null;
  /** True while a handover delays the inbox's messages (handover.ts). */
  isPaused = false;
  /** True while the inbox is told that the client has stopped reading (inbox-queues.ts). */
  isStalled = false;
  /** Knows the messages that were delivered live during a handover. Null if none is expected from the inbox. */
  copyBalance: CopyBalance | null = null;
  /** Null unless a subscription is stored with `OPTION.AWAITS_RETAINED`. */
  retainedProgress: RetainedProgress | null = null;
  /** The filters that an earlier connection has left with that mark, until the queue starts. */
  private unfinishedFilters: readonly string[] | null = null;
  /** Null until the client leaves a shared group, or yields messages to idle members. */
  private returns: UnsentReturns | null = null;

  constructor(
    session: QueueOwner,
    receiveMax: number,
    all: InboxQueues,
    store: number,
    attached: AttachReply,
  ) {
    super(session, receiveMax, all, store, attached);
    this.keepsAnswers = attached.answers !== undefined;
    this.recipient = recipientOf(session.tenant.name, session.clientId);
    this.resumedSeq = attached.lastQueuedSeq;
    this.resumedRepair = attached.repair;
    this.qos2SentMs = attached.repair?.leftMs ?? session.turns.clusterMs();
    if (attached.subscriptions.some(({ options }) => (options & OPTION.QUEUES_QOS0) !== 0))
      this.qos0Paths = new Qos0Paths(this, QOS0_MODE.QUEUED, attached.nextSeq);
    if (attached.subscriptions.some(awaitsRetained))
      this.unfinishedFilters = attached.subscriptions.filter(awaitsRetained).map(({ filter }) => filter);
  }

  get isStored(): boolean {
    return true;
  }

  get storeRoute(): StoreRoute {
    return (this.route ??= StoreRoute.fixedAt(this.store));
  }

  get queuedCount(): number {
    return 0;
  }

  get queuedBytes(): number {
    return 0;
  }

  hasSpareCapacity(): boolean {
    return true;
  }

  offer(): boolean {
    return true;
  }

  /** Sends a message that the inbox does not have, at QoS 1, or at QoS 0 if the window is full. */
  sendUnqueued(publication: Publication, { retainAsPublished, ids }: Subscription): void {
    const id = this.isWindowFull ? 0 : this.takeIdFor(NO_SEQ);
    const isSent = this.session.write(publication, Math.min(id, 1), id, 0, Number(retainAsPublished), ids);
    if (!isSent && id > 0) this.release(id);
  }

  /** The store gives the queue the same messages. Only a handover needs to see them. */
  offerBatch(): boolean {
    return this.handover === null;
  }

  /** True once the messages up to `resumedSeq` have been sent. */
  get hasResumed(): boolean {
    return this.nextSeqToSend > this.resumedSeq;
  }

  override get freeForShared(): number {
    if (this.pendingNamed > 0 && this.session.turns.monotonicMs() > this.namedUntilMs) this.pendingNamed = 0;
    return this.inflightMax - this.inflightCount - this.pendingShared - this.pendingNamed;
  }

  /**
   * Counts a message that another thread will store for this session. The count expires, because a failure is not
   * reported.
   */
  expectNamed(): void {
    this.pendingNamed++;
    this.namedUntilMs = this.session.turns.monotonicMs() + NAMED_MS;
  }

  override takeForHandover(publication: Publication, subscription: Subscription): boolean {
    return this.handover?.take(publication, subscription) === true;
  }

  override dropSubscription(filter: string): void {
    deleteSubscriptions(this, [filter], () => {});
  }

  override detach(will: number, seconds: number, closedMs: number, done: () => void): void {
    const later = () => this.detach(will, seconds, closedMs, done);
    if (this.retainedProgress?.defers(later) || this.qos0Paths?.defers(later)) return;
    const { attachment, sentSeq, session } = this;
    const { caller } = session.router;
    const { version, policy } = session.connection;
    // An MQTT 3 client has agreed on no expiry, so it gets a limit that has been raised since its CONNECT.
    const expirySeconds =
      version < 5 && seconds > 0 ? Math.max(seconds, policy.limits.sessionExpirySecondsMax) : seconds;
    const writer = caller.begin(OP.INBOX_DETACH, callback(done, done));
    writeDetach(writer, { attachment, expirySeconds, sentSeq, nowMs: closedMs, will });
    caller.send(this.store);
  }

  override storeLimits(): void {
    setQueueLimits(this, this.isStalled, () => this.all.storeLimitsLater(this));
  }

  /** Returns whether the messages up to a mark have been sent or held. */
  hasReached({ lastSeq, dueMs }: QueueMark): boolean {
    if (Math.max(this.sentSeq, this.session.outputOrder?.holds.lastSeq ?? 0) >= lastSeq) return true;
    if (this.nextToSend !== undefined) return false;
    return this.pushedSeq >= lastSeq || this.session.turns.monotonicMs() >= dueMs;
  }

  /** Resends the PUBRELs that are owed [MQTT-4.4.0-1] and asks for the queue from its beginning. */
  start(pendingPubrels: readonly number[]): void {
    for (const seq of pendingPubrels) {
      this.takeSeq(seq, AWAITING.PUBCOMP);
      this.session.connection.sendAck(PUBREL, idOf(seq), 0);
    }
    if (this.resumedRepair !== undefined) this.session.onStoredDebt('announced');
    if (this.unfinishedFilters !== null) this.session.resumeRetained(this.unfinishedFilters);
    this.unfinishedFilters = null;
    // A PULL from 0 would continue where the last push ended. The lowest possible sequence number is 1.
    this.pull(1);
    this.qos0Paths?.resume();
    this.followQos0Setting();
  }

  /** Tells the inbox whether to queue QoS 0 when the client is away, if that has changed. */
  followQos0Setting(): void {
    if (queuesQos0(this.session)) this.qos0Paths ??= new Qos0Paths(this, QOS0_MODE.OFF, 0);
    this.qos0Paths?.followSetting();
  }

  override reportEnd(timesOut: boolean): void {
    this.flushFinished();
    if (!timesOut) return;
    const { caller } = this.session.router;
    writePull(caller.begin(OP.INBOX_PULL, null), this.attachment, 0, 0);
    caller.send(this.store);
  }

  protected override onArrived(seq: number): void {
    super.onArrived(seq);
    if (this.pendingNamed > 0) this.pendingNamed--;
  }

  protected sendPushed(seq: number, reader: ByteReader): boolean {
    const id = idOf(seq);
    if (seq <= this.sentSeq || !this.canSendNow(1) || this.mustCheck(seq)) return false;
    const head = new EntryHead(reader, false);
    if (head.qos === 0 || head.isReference || this.stateOf(id) !== AWAITING.NOTHING) return false;
    MESSAGE.read(reader);
    if (!this.session.writeStored(reader.bytes, MESSAGE, head, id, seq)) return false;
    if (head.qos === 2 && MESSAGE.retain) this.qos2SentMs = Math.max(this.qos2SentMs, MESSAGE.publishedAtMs);
    this.takeSeq(seq, head.qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC);
    this.sentSeq = seq;
    return true;
  }

  /** Returns true if a message may be held back, returned or dropped although the window and the socket have room. */
  private mustCheck(seq: number): boolean {
    const { outputOrder, readAcl, retainedFeed } = this.session;
    if (this.isPaused || readAcl?.allowsAny(seq) === false) return true;
    return (this.returns ?? this.copyBalance ?? outputOrder ?? retainedFeed) !== null;
  }

  onPushed(usedCredit: number): void {
    this.credit -= usedCredit;
    this.onArrival();
  }

  onRead(): void {
    this.isReading = false;
    if (!this.session.ended) this.onArrival();
  }

  private onArrival(): void {
    this.returns?.returnOfLeft();
    this.pump();
    this.session.resumeOrdered();
  }

  read(deliveries: readonly StoredDelivery[], from: number, countMax: number): void {
    if (this.isReading) return;
    const { mayReadAhead } = this.session.io.pressure;
    this.isReading = true;
    this.all.reader.read(
      this,
      deliveries,
      from,
      Math.min(deliveries.length, from + (mayReadAhead ? countMax : 1)),
    );
  }

  /** The unsent messages stay in the inbox. */
  close(): void {
    this.all.remove(this);
    this.followed?.abandon();
    this.discardAll();
  }

  // -- shared groups -----------------------------------------------------------------------------------------

  returnInFlight(): void {}

  /** Returns the messages now, and as they arrive from the inbox. */
  protected returnUnsent({ filter }: LocalGroup): void {
    (this.returns ??= new UnsentReturns(this, this.all.cache)).addLeft(filter);
    this.onArrival();
  }

  /** Returns the unsent messages of the shared group `key` that the inbox has pushed so far. */
  yieldToIdle(key: string, done: () => void): void {
    (this.returns ??= new UnsentReturns(this, this.all.cache)).returnOfGroup(key);
    this.pump();
    done();
  }

  // -- sending -----------------------------------------------------------------------------------------------

  override pump(): void {
    this.sendWaiting();
    if (!this.isPaused) this.qos0Paths?.onPumped();
  }

  /** It also pulls more messages when the credit runs low. */
  sendWaiting(): void {
    const { session } = this;
    if (this.isPaused) return;
    while ((!this.isEmpty || this.sendPrefetched()) && !this.isWindowFull && session.canWrite()) {
      const next = this.nextToSend!;
      if (session.connection.line?.precedes(next.place)) break;
      if (next.isDropped) {
        this.head++;
        this.noteSkipped(next.seq, next.seq);
      } else if (!this.send(next)) break;
      this.forget(next);
    }
    this.compact();
    if (!this.isEmpty) this.all.watch(this);
    else if (this.copyBalance?.isObsolete(session.turns.monotonicMs())) this.copyBalance = null;
    if (!session.ended) this.pull(0);
  }

  /** Sends the oldest waiting message, or finishes it unsent. Returns false if it must go on waiting. */
  private send(delivery: StoredDelivery): boolean {
    const { session } = this;
    const { seq, entry } = delivery;
    const { head, message } = entry;
    const { qos, retain, ids, isShared } = head;
    const publication = this.all.cache.get(message);
    if (publication === null) {
      this.read(this.waiting, this.head, this.inflightMax - this.inflightCount);
      return false;
    }
    const verdict = session.outputOrder?.judgeStored(delivery, publication) ?? 'send';
    if (verdict !== 'send') return verdict === 'held' && this.setAside(delivery);
    const mayRead =
      session.readAcl === null || session.readAcl.allowsQueued({ publication, qos, ids, isShared, seq });
    if (mayRead === undefined) return false;
    if (qos === 0) return this.sendQos0(delivery, publication, mayRead);
    const id = this.takeSeq(seq, qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC)
      ? idOf(seq)
      : this.takeOtherId(seq, qos);
    if (id === 0) return false;
    this.head++;
    const dup = seq <= this.redeliverTo ? 1 : 0;
    if (seq > this.sentSeq) this.sentSeq = seq;
    if (qos === 2 && (retain === 1 || publication.retain))
      this.qos2SentMs = Math.max(this.qos2SentMs, publication.publishedAtMs);
    // A redelivery is sent even if it is superseded, because the client may have begun to receive it.
    const isNeedless = !this.isNews(publication, head, seq) && dup === 0;
    if (!isNeedless && !mayRead) countDenied(session, publication);
    if (isNeedless || !mayRead || !session.write(publication, qos, id, dup, retain, ids)) {
      session.hooks.deliveries?.unsent(this, publication, seq);
      this.finish(id);
    } else session.hooks.deliveries?.sent(this, publication, seq, id, isShared);
    return true;
  }

  /** A message at QoS 0 is finished when it is sent. */
  private sendQos0(
    { seq, entry: { head } }: StoredDelivery,
    publication: Publication,
    mayRead: boolean,
  ): true {
    const { session } = this;
    this.head++;
    if (seq > this.sentSeq) this.sentSeq = seq;
    if (!head.isShared) this.qos0Paths?.noteStored(publication, head.ids);
    if (!mayRead) countDenied(session, publication);
    else if (this.qos0Paths?.isTooLate(publication, seq)) session.connection.dropQos0(publication);
    else if (this.isNews(publication, head, seq)) session.write(publication, 0, 0, 0, head.retain, head.ids);
    this.finishSeq(seq);
    return true;
  }

  /** Returns false if the client already has this message, or a newer one in place of a retained message. */
  private isNews(publication: Publication, { qos, retain, ids, isShared }: EntryHead, seq: number): boolean {
    // A shared group's copy has no live counterpart, and does not stand for the copy of any other subscription.
    if (isShared) return true;
    const isRepaired = qos < 2 && publication.publishedAtMs >= (this.resumedRepair?.sinceMs ?? Infinity);
    if (isRepaired && seq <= this.resumedSeq && isLookedUp(publication, retain)) return false;
    if (this.copyBalance?.admitsStored(publication, ids) === false) return false;
    return this.session.retainedFeed?.shouldSendStored(publication, retain, ids, seq) !== false;
  }

  protected reportLater(): void {
    this.all.reportLater(this);
  }

  /** Is called at the end of the turn, and before a detach. */
  flushFinished(): void {
    this.all.countFinished(this, this.report(this.returns?.seqs));
  }
}
