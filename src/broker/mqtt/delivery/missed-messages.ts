import { PRESSURE } from '../../../common/base/memory-pressure.js';
import { matches } from '../../../common/topic/topic.js';
import { REASON } from '../../codec/codec.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import { copiesOf } from '../routing/subscriber-list.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import { MemoryQueue } from './memory-queue.js';
import { sendQos0 } from './qos0.js';
import { ordinarySubscriptionsTo } from './read-acl.js';
import type { Debt, DropPlace, QueueOwner } from './session-queue.js';

const TOO_MANY_MISSED =
  'this client has missed more deletions of retained messages, or retained messages of QoS 2, than the node can repeat; connect and subscribe again';

interface Missed {
  readonly copy: Publication;
  readonly place: DropPlace;
  /** The subscription for which a lookup has found the message. */
  readonly lookedUpFor: Subscription | undefined;
}

/** The sessions of one thread that have missed messages. */
export class MissedBudget {
  /** A message counts once for each session. */
  readonly memory: MemoryAccount;
  readonly sessions = new Map<QueueOwner, MissedMessages>();

  constructor(memory: MemoryAccount) {
    this.memory = memory;
    memory.free = (tenant, bytesMax) => this.free(tenant, bytesMax);
  }

  /** Leaves messages to lookups, and only then gives up the others. The sessions that hold most come first. */
  private free(tenant: string, bytesMax: number): void {
    const all = [...this.sessions].flatMap(([session, missed]) =>
      session.tenant.name === tenant ? missed : [],
    );
    for (const step of ['giveUpMessages', 'loseMessages'] as const)
      for (const missed of all.sort((one, other) => other.bytes - one.bytes))
        if (this.memory.chargeOf(tenant) > bytesMax) missed[step]();
  }

  /** A buffer that new messages keep filled never drains, so nothing else may resume such a session. */
  tick(): void {
    for (const session of this.sessions.keys())
      if (!session.connection.isFull) session.connection.resumeSending();
  }
}

/**
 * Makes a slow subscriber end with the true state. It keeps the latest message of each topic on which a message with RETAIN
 * was dropped, and sends it when the session has room. A later message on the topic takes its place.
 *
 * The messages take at most `connectionBufferBytesMax`. Beyond that, the session is owed what has been retained since the
 * first of them, and a lookup finds that. It cannot find a deletion, and cannot tell whether a message of QoS 2 was already
 * sent, so those stay. If even they do not fit, the client is disconnected when it has caught up. The object exists only while
 * something is owed.
 */
export class MissedMessages {
  private readonly session: QueueOwner;
  private readonly budget: MissedBudget;
  private readonly byTopic = new Map<string, Missed>();
  bytes = 0;
  /** The filters that must be looked up again. Null while the messages fit. */
  private outdated: Set<string> | null = null;
  private readonly debt = { sinceMs: Number.POSITIVE_INFINITY, qosMax: 0 } satisfies Debt;
  private hasLostMessage = false;
  /** The copy of the live message that has last taken the place of a missed one. */
  private successor: Publication | null = null;

  constructor(session: QueueOwner, budget: MissedBudget) {
    this.session = session;
    this.budget = budget;
    budget.sessions.set(session, this);
  }

  /** Returns whether a dropped message without RETAIN must be noted, because it is the latest of a missed topic. */
  isSuccessor(publication: Publication): boolean {
    return this.successor !== null && this.successor === publication.compactCopy();
  }

  /** Notes a dropped message. Several that leave the end of a line together must be noted newest first. */
  note(publication: Publication, place: DropPlace, lookedUpFor: Subscription | undefined): void {
    const topic = nameOf(publication);
    if (this.byTopic.get(topic)?.place === 'newest') return;
    this.remove(topic);
    this.debt.sinceMs = Math.min(this.debt.sinceMs, publication.publishedAtMs);
    if (this.outdated === null && !this.fits(publication)) this.giveUpMessages();
    if (this.outdated !== null && this.leaveToLookup(topic, publication)) return;
    if (!this.fits(publication)) this.hasLostMessage = true;
    else {
      const copy = publication.compactCopy();
      this.byTopic.set(topic, { copy, place, lookedUpFor });
      this.count(copy.costBytes);
      this.budget.memory.trim();
    }
  }

  private fits({ costBytes, payloadBytes }: Publication): boolean {
    const { connection, io } = this.session;
    if (payloadBytes > 0 && io.pressure.memoryPressure >= PRESSURE.NO_BUFFERING) return false;
    return this.bytes + costBytes <= connection.policy.limits.connectionBufferBytesMax;
  }

  loseMessages(): void {
    this.hasLostMessage = true;
    for (const topic of this.byTopic.keys()) this.remove(topic);
  }

  giveUpMessages(): void {
    this.outdated ??= new Set();
    for (const [topic, { copy }] of this.byTopic) if (this.leaveToLookup(topic, copy)) this.remove(topic);
  }

  /** Returns false if no lookup can replace the message. */
  private leaveToLookup(topic: string, publication: Publication): boolean {
    const subscriptions = ordinarySubscriptionsTo(this.session, topic);
    const qos = subscriptions.reduce(
      (highest, one) => Math.max(highest, Math.min(one.qos, publication.qos)),
      0,
    );
    if (publication.payloadBytes === 0 || qos === 2) return false;
    this.debt.qosMax = Math.max(this.debt.qosMax, qos);
    for (const { filter } of subscriptions) this.outdated!.add(filter);
    return true;
  }

  /** Settles what only this subscription was owed. Call it when the subscription has been removed. */
  onUnsubscribed({ filter }: Subscription): void {
    this.outdated?.delete(filter);
    for (const topic of /[+#]/.test(filter) ? this.byTopic.keys() : [filter])
      if (matches(filter, topic) && ordinarySubscriptionsTo(this.session, topic).length === 0)
        this.remove(topic);
  }

  private remove(topic: string): void {
    const missed = this.byTopic.get(topic);
    if (missed !== undefined) this.count(-missed.copy.costBytes);
    this.byTopic.delete(topic);
  }

  private count(bytes: number): void {
    this.bytes += bytes;
    this.budget.memory.charge(this.session.tenant.name, bytes);
  }

  /** Must be called for each live message before it is sent, queued or dropped. */
  forget(publication: Publication): void {
    const topic = nameOf(publication);
    const missed = this.byTopic.get(topic);
    // A session with several copies of a message may just have missed an earlier one.
    if (missed === undefined || missed.copy === publication.compactCopy()) return;
    this.remove(topic);
    this.successor = publication.compactCopy();
  }

  /** A message that is sent after another was displaced from the head of the queue is the newer one. */
  onWritten(publication: Publication): void {
    const topic = nameOf(publication);
    if (this.byTopic.get(topic)?.place === 'oldest') this.remove(topic);
  }

  /** Sends what the session has room for. */
  pump(): void {
    const { session } = this;
    for (const [topic, missed] of this.byTopic) if (!this.send(topic, missed)) return;
    const { outdated, hasLostMessage } = this;
    if (outdated !== null && !(session.queue.canSendNow(1) && session.retainedFeed === null)) return;
    if (hasLostMessage && session.connection.unsentBytes + session.queue.inflightCount > 0) return;
    this.close();
    if (hasLostMessage) {
      session.io.clientLog.rejected(
        session.connection,
        { reasonCode: REASON.quotaExceeded },
        TOO_MANY_MISSED,
      );
      session.connection.disconnect(REASON.quotaExceeded, TOO_MANY_MISSED, 'keep-will');
    } else if (outdated !== null) session.lookUpAgain([...outdated], this.debt);
  }

  /** Returns false if the message must go on waiting. */
  private send(topic: string, { copy, lookedUpFor, place }: Missed): boolean {
    const { session } = this;
    const { queue, readAcl } = session;
    if (!session.canWrite() || session.outputOrder !== null || queue.qos0Paths?.isMoving) return false;
    const readable = ordinarySubscriptionsTo(session, topic).filter(
      one => (lookedUpFor ?? one).filter === one.filter && readAcl?.allows(one, topic) !== false,
    );
    const copies = copiesOf(readable);
    const needsQueue = !queue.isStored && copy.qos > 0 && copies.some(({ qos }) => qos > 0);
    if ((needsQueue || place === 'oldest') && !queue.canSendNow(1)) return false;
    this.remove(topic);
    for (const subscription of copies) {
      const qos = Math.min(copy.qos, subscription.qos);
      if (qos === 0) sendQos0(session, copy, subscription);
      else if (lookedUpFor !== undefined && queue instanceof MemoryQueue)
        queue.offerRetained(copy, subscription, qos);
      else queue.offer(copy, subscription, qos);
    }
    return true;
  }

  close(): void {
    this.count(-this.bytes);
    this.byTopic.clear();
    this.budget.sessions.delete(this.session);
    this.session.missed = null;
  }
}

const nameOf = ({ topic, topicBytes }: Publication): string => topic?.name ?? topicBytes.toString('utf8');
