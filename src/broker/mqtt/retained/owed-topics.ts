/**
 * A session has three things that wait for it, and they are sent in this order.
 *
 * 1. **The unwritten bytes** (output/backlog.ts) are encoded, and are never dropped.
 * 2. **The line** has the messages in the order of their arrival. Its head is the connection's overflow
 *    (connection/overflow.ts). QoS 1 and 2 messages join that from the session's queue, in memory or in the store
 *    (delivery/session-queue.ts), when they get a packet id, so QoS 0 messages pass a full window. After a SUBSCRIBE,
 *    messages are first held behind its retained ones (held-messages.ts).
 * 3. **The owed topics** are those whose last message the line has dropped, or has followed with an older one (overtaking.ts).
 *    Their retained values are read from the store, and are sent when nothing waits before them in the line (repair.ts), so
 *    they cannot be outdated. A viewer's conflated topics are owed too, but as a position in an order that the viewers share
 *    (delivery/conflation.ts).
 *
 * The line's parts stay separate because each has its own unit. The overflow has approved packets with their ids, which a stored
 * queue takes from its sequence numbers. Held messages have no ids yet, and retained messages pass them.
 *
 * Two rules keep the set, wherever the message has waited: a drop makes its topic owed, and sending a message that has
 * arrived later settles the topic. An UNSUBSCRIBE settles what only its subscription was owed.
 *
 * The names take at most `connectionBufferBytesMax`, and count in the ledger. Beyond that, and after a drop from a stored
 * queue, the session is owed what has been retained since the first such drop, unless the thread can rule its topic out
 * (topic-times.ts). A lookup by time cannot find a deletion, or
 * tell whether a message of QoS 2 was sent, so half of the room is kept for their names, and a stored queue keeps them on disk
 * (contract/queue-repair.ts). If one of them does not fit, the client is disconnected when it has caught up.
 */
import { hashOfMissed, type Missed, type StoredDebt } from '../../../common/contract/queue-repair.js';
import { matches } from '../../../common/topic/topic.js';
import { ordinarySubscriptionsTo } from '../delivery/read-acl.js';
import { isLookedUp } from '../message/looked-up.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import { copiesOf } from '../routing/subscriber-list.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import type { OrderedSession } from './output-order.js';
import type { TopicTimes } from './topic-times.js';

/** The approximate memory of an entry, without its topic. */
const ENTRY_BYTES = 128;
/** A note this far behind a time rules out all messages of that millisecond. */
const WHOLE_MS = 0.5;
const NEVER = Number.POSITIVE_INFINITY;

/** The dropped messages of one topic. A further drop replaces the object. */
export interface Debt {
  /** The `arrival` and the QoS of the newest, and the time of the oldest. */
  readonly arrival: number;
  readonly qos: number;
  readonly sinceMs: number;
  /** False if the newest is a deletion, or would have been sent at QoS 2. */
  readonly mayLoseName: boolean;
  /** The filters for which lookups had found them. It is undefined if one was a live message. */
  readonly lookedUpFor: ReadonlySet<string> | undefined;
  /**
   * True if this thread has dropped nothing, and only suspects that the client lacks a value of QoS 0 or a deletion from
   * `sinceMs` on. Other values come through the queue. A deletion is sent only if the name may not be lost.
   */
  readonly isSuspicion: boolean;
}

/** The dropped messages that have no names. */
export class UnnamedDebt {
  readonly filters = new Set<string>();
  /** The time of the oldest message, by the QoS with which it was published. */
  readonly sinceMs = [NEVER, NEVER, NEVER];
  /** The time from which the thread has noted their topics, likewise. It is 0 if the topics are unknown. */
  readonly notedFromMs = [NEVER, NEVER, NEVER];

  add(filters: Iterable<string>, qos: number, sinceMs: number, notedFromMs: number): void {
    this.notedFromMs[qos] = Math.min(this.notedFromMs[qos]!, notedFromMs);
    for (const filter of filters) this.filters.add(filter);
    this.sinceMs[qos] = Math.min(this.sinceMs[qos]!, sinceMs);
  }
}

export class OwedTopics {
  readonly session: OrderedSession;
  protected readonly named = new Map<string, Debt>();
  protected unnamed: UnnamedDebt | null = null;
  /** True once a debt that needs its name has lost it. */
  protected isIncomplete = false;
  /**
   * The time of each topic's last message that was sent without RETAIN or at QoS 2, which a lookup by time must neither undo
   * nor repeat. Null until such a lookup is to be expected.
   */
  private settledMs: Map<string, number> | null = null;
  /** A message up to this time may have been sent at QoS 2, although `settledMs` lacks it. */
  private qos2SentMs = NEVER;
  /** The same for the messages of lookups since then. */
  private foundSentMs = 0;
  /** The messages that the stored queue has dropped, and that no lookup has brought yet. */
  private readonly missed = new Map<string, Missed>();
  private readonly account: MemoryAccount;
  /** The times at which the thread's sessions have given up the names of topics. */
  private readonly unnamedTimes: TopicTimes;
  private namedBytes = 0;
  private settledBytes = 0;
  private missedBytes = 0;

  constructor(session: OrderedSession, account: MemoryAccount, unnamedTimes: TopicTimes) {
    this.unnamedTimes = unnamedTimes;
    this.session = session;
    this.account = account;
  }

  get bytes(): number {
    return this.namedBytes + this.settledBytes + this.missedBytes;
  }

  private get bytesMax(): number {
    return this.session.connection.policy.limits.connectionBufferBytesMax;
  }

  /** Must be called for each dropped message with RETAIN. */
  owe(publication: Publication, lookedUpFor: string | undefined): void {
    const topic = nameOf(publication);
    const { qos, payloadBytes, publishedAtMs } = publication;
    const arrival = publication.numberArrival();
    const old = this.named.get(topic);
    const isOnce = qos === 2 && ordinarySubscriptionsTo(this.session, topic).some(one => one.qos === 2);
    const isLive = lookedUpFor === undefined || (old?.isSuspicion === false && old.lookedUpFor === undefined);
    const debt = {
      ...(old !== undefined && old.arrival > arrival
        ? old
        : { arrival, qos, mayLoseName: payloadBytes > 0 && !isOnce }),
      sinceMs: Math.min(publishedAtMs, old?.sinceMs ?? NEVER),
      lookedUpFor: isLive ? undefined : new Set(old?.lookedUpFor).add(lookedUpFor),
      isSuspicion: false,
    };
    this.add(topic, debt);
  }

  /** Owes a topic on which the client may lack a later message. `qos` is that with which a deletion is sent. */
  suspect(topic: string, qos: number, sinceMs: number, mayBeDeleted: boolean): void {
    const old = this.named.get(topic);
    if (old?.isSuspicion === false) return;
    this.add(topic, {
      arrival: 0,
      qos: Math.max(qos, old?.qos ?? 0),
      sinceMs: Math.max(sinceMs, old?.sinceMs ?? 0),
      mayLoseName: !mayBeDeleted && old?.mayLoseName !== false,
      lookedUpFor: undefined,
      isSuspicion: true,
    });
  }

  private add(topic: string, debt: Debt): void {
    if (!this.named.has(topic)) {
      const bytesMax = debt.mayLoseName ? this.bytesMax / 2 : this.bytesMax;
      if (this.namedBytes + bytesOf(topic) > bytesMax) return this.oweUnnamed(topic, debt);
      this.charge(bytesOf(topic), 0);
    }
    this.named.set(topic, debt);
    this.account.trim();
  }

  private oweUnnamed(topic: string, { qos, sinceMs, mayLoseName }: Debt): void {
    const filters = ordinarySubscriptionsTo(this.session, topic).map(({ filter }) => filter);
    this.isIncomplete ||= !mayLoseName;
    this.expectLookupByTime();
    const { clientId, turns } = this.session;
    const nowMs = turns.clusterMs();
    this.unnamedTimes.raise(this.unnamedTimes.keyOf(clientId, Buffer.from(topic)), nowMs);
    (this.unnamed ??= new UnnamedDebt()).add(filters, qos, sinceMs, nowMs);
  }

  /** Takes over what the stored queue owes. */
  protected oweStored({ sinceMs, isIncomplete, missed }: StoredDebt): void {
    const { subscriptions, storedQueue } = this.session;
    this.isIncomplete ||= isIncomplete;
    for (const qos of storedQueue!.qos0Paths === null ? [1, 2] : [0, 1, 2])
      (this.unnamed ??= new UnnamedDebt()).add(subscriptions.filters(), qos, sinceMs, 0);
    for (const topic of this.missed.keys()) this.forgetMissed(topic);
    for (const [topic, one] of missed) {
      const { isDeletion, publishedAtMs, seq } = one;
      if (!isDeletion) {
        this.missed.set(topic, one);
        this.charge(0, 0, bytesOf(topic));
      } else if (publishedAtMs >= (this.settledMs!.get(topic) ?? 0) && !this.hasSentDisplaced(seq))
        this.suspect(topic, 1, publishedAtMs, true);
    }
  }

  private hasSentDisplaced(seq: number): boolean {
    const queue = this.session.storedQueue!;
    return seq < queue.nextSeqToSend && queue.deliversDisplaced(seq) === true;
  }

  private forgetMissed(topic: string): void {
    if (this.missed.delete(topic)) this.charge(0, 0, -bytesOf(topic));
  }

  protected expectLookupByTime(): void {
    if (this.settledMs !== null) return;
    this.settledMs = new Map();
    this.qos2SentMs = this.session.storedQueue?.qos2SentMs ?? NEVER;
  }

  /** Must be called for each message that enters the output, with the QoS and the flag with which it is sent. */
  onSent(publication: Publication, qos: number, retain: number): void {
    const topic = nameOf(publication);
    const isFound = isLookedUp(publication, retain);
    const debt = this.named.get(topic);
    if (debt !== undefined && settles(publication, qos, isFound, debt)) this.settle(topic);
    if (isFound && this.missedOf(publication) !== undefined) this.forgetMissed(topic);
    const isState = isFound || publication.retain;
    if (this.settledMs === null || (isState && qos < 2)) return;
    const { publishedAtMs } = publication;
    // Nothing can stand in for the note of a message without RETAIN, so half of the room is kept for those.
    const bytesMax = isState ? this.bytesMax / 2 : this.bytesMax;
    if (this.noteSettled(topic, publishedAtMs + (isFound ? WHOLE_MS : 0), bytesMax) || !isState) return;
    this.qos2SentMs = Math.max(this.qos2SentMs, publishedAtMs);
    if (isFound) this.foundSentMs = Math.max(this.foundSentMs, publishedAtMs);
  }

  /** Returns false if there is no room for the note. */
  private noteSettled(topic: string, untilMs: number, bytesMax: number): boolean {
    const earlierMs = this.settledMs!.get(topic);
    if (earlierMs === undefined) {
      if (this.settledBytes + bytesOf(topic) > bytesMax) return false;
      this.charge(0, bytesOf(topic));
    }
    this.settledMs!.set(topic, Math.max(untilMs, earlierMs ?? 0));
    return true;
  }

  /** Returns whether a subscription is owed a message that a lookup by time has found. */
  protected owes(
    { sinceMs, notedFromMs }: UnnamedDebt,
    found: Publication,
    subscription: Subscription,
  ): boolean {
    const { publishedAtMs } = found;
    const declinedAtMs = this.session.declinedAtMs?.get(subscription.filter);
    const settledMs = this.settledMs?.get(nameOf(found)) ?? 0;
    if (publishedAtMs < Math.max(sinceMs[found.qos]!, declinedAtMs ?? 0, settledMs)) return false;
    const key = this.unnamedTimes.keyOf(this.session.clientId, found.topicBytes);
    if (!this.unnamedTimes.reaches(key, notedFromMs[found.qos]!)) return false;
    const missed = this.missedOf(found);
    const qos = Math.min(found.qos, subscription.qos);
    // Only the stored queue knows which earlier messages are newer than a subscription of an earlier connection.
    const mayPrecede = subscription.declinesRetained && publishedAtMs < this.session.connection.connectedAtMs;
    if (mayPrecede && missed === undefined) return false;
    // Within one millisecond the time gives no order.
    if (qos < 2 || publishedAtMs > Math.max(settledMs, this.qos2SentMs)) return true;
    if (missed === undefined) return false;
    const isDelivered = this.isDelivered(missed, nameOf(found));
    this.isIncomplete ||= isDelivered === undefined && settledMs < publishedAtMs;
    return isDelivered === false;
  }

  private missedOf(found: Publication): Missed | undefined {
    const missed = this.missed.get(nameOf(found));
    const { publishedAtMs, properties, buffer } = found;
    const isSame =
      missed?.publishedAtMs === publishedAtMs && missed.hash === hashOfMissed(properties, buffer, found);
    return isSame ? missed : undefined;
  }

  /** Returns whether the client gets a message that the stored queue has dropped, or undefined if that is unknown. */
  private isDelivered(missed: Missed, topic: string): boolean | undefined {
    const { session } = this;
    const { seq, publishedAtMs } = missed;
    // The queue may have taken the copy of another subscription.
    if (copiesOf(ordinarySubscriptionsTo(session, topic)).length > 1) return undefined;
    // A message that was published during a lookup is queued twice.
    if (missed.isLookedUp && publishedAtMs >= session.connection.connectedAtMs) return undefined;
    if (seq > 0 && publishedAtMs <= this.foundSentMs) return undefined;
    return seq > 0 && session.storedQueue!.deliversDisplaced(seq);
  }

  settle(topic: string): void {
    if (this.named.delete(topic)) this.charge(-bytesOf(topic), 0);
  }

  /** Call it when the subscription has been removed. */
  onUnsubscribed({ filter }: Subscription): void {
    this.unnamed?.filters.delete(filter);
    for (const topic of /[+#]/.test(filter) ? this.named.keys() : [filter])
      if (matches(filter, topic) && ordinarySubscriptionsTo(this.session, topic).length === 0)
        this.settle(topic);
  }

  /** Frees memory. Unless `isAll` is set, it keeps what no lookup by time can replace. */
  giveUpNames(isAll: boolean): void {
    for (const [topic, debt] of this.named) {
      if (!debt.mayLoseName && !isAll) continue;
      this.settle(topic);
      this.oweUnnamed(topic, debt);
    }
    if (isAll) this.forgetSettled();
  }

  private forgetSettled(): void {
    this.qos2SentMs = Math.max(this.qos2SentMs, this.session.storedQueue?.qos2SentMs ?? NEVER);
    this.foundSentMs = this.qos2SentMs;
    this.settledMs?.clear();
    this.isIncomplete ||= this.missed.size > 0;
    this.missed.clear();
    this.charge(0, -this.settledBytes, -this.missedBytes);
  }

  protected clear(): void {
    this.named.clear();
    this.missed.clear();
    this.charge(-this.namedBytes, -this.settledBytes, -this.missedBytes);
  }

  private charge(namedBytes: number, settledBytes: number, missedBytes = 0): void {
    this.missedBytes += missedBytes;
    this.namedBytes += namedBytes;
    this.settledBytes += settledBytes;
    this.account.charge(this.session.tenant.name, namedBytes + settledBytes + missedBytes);
  }
}

/** Returns whether a message that is sent is newer than a debt. */
function settles(sent: Publication, qos: number, isFound: boolean, debt: Debt): boolean {
  // A lookup may have read its message before the dropped one arrived.
  if (!debt.isSuspicion) return !isFound && sent.numberArrival() > debt.arrival;
  return sent.publishedAtMs > debt.sinceMs || (qos === 0 && !isFound && sent.publishedAtMs === debt.sinceMs);
}

const bytesOf = (topic: string): number => ENTRY_BYTES + topic.length;
const nameOf = ({ topic, topicBytes }: Publication): string => topic?.name ?? topicBytes.toString('utf8');
