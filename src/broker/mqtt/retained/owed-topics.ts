/**
 * The topics that a session is owed (connection/line.ts). Two rules keep the set, wherever the message has waited: a drop or an
 * overtaken message (overtaking.ts) makes its topic owed, and sending a newer message settles the topic. An UNSUBSCRIBE settles
 * what only its subscription was owed. repair.ts sends the values.
 *
 * The names take at most `connectionBufferBytesMax`, and count in the ledger. Beyond that, and after a drop from a stored
 * queue, the session is owed what has been retained since the first such drop, unless the thread can rule it out
 * (topic-times.ts, repeat-filter.ts). A lookup by time cannot find a deletion, or tell whether a message of QoS 2 was sent, so
 * half of the room is kept for their names, and a stored queue keeps them on disk (contract/queue-repair.ts). If one of them does
 * not fit, the client is disconnected when it has caught up.
 */
import type { StoredDebt } from '../../../common/contract/queue-repair.js';
import { matches } from '../../../common/topic/topic.js';
import type { MissedValue } from '../delivery/latest-messages.js';
import { ordinarySubscriptionsTo } from '../delivery/read-acl.js';
import { isLookedUp } from '../message/looked-up.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import type { OrderedSession } from './output-order.js';
import { bytesOfName, RepeatFilter } from './repeat-filter.js';
import type { TopicTimes } from './topic-times.js';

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
  /** True while the client's last message is a newer one without RETAIN at QoS 0. An older one may yet follow from the queue. */
  readonly isCovered: boolean;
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
  private hasLostName = false;
  /** Null until a lookup by time is to be expected. */
  private repeats: RepeatFilter | null = null;
  private readonly account: MemoryAccount;
  /** The times at which the thread's sessions have given up the names of topics. */
  private readonly unnamedTimes: TopicTimes;
  private namedBytes = 0;

  constructor(session: OrderedSession, account: MemoryAccount, unnamedTimes: TopicTimes) {
    this.unnamedTimes = unnamedTimes;
    this.session = session;
    this.account = account;
  }

  get bytes(): number {
    return this.namedBytes + (this.repeats?.bytes ?? 0);
  }

  /** True if the client may lack something that no lookup can bring. */
  protected get isIncomplete(): boolean {
    return this.hasLostName || this.repeats?.isUncertain === true;
  }

  private get bytesMax(): number {
    return this.session.connection.policy.limits.connectionBufferBytesMax;
  }

  /** Must be called for each dropped message with RETAIN. */
  owe(topic: string, { arrival, qos, payloadBytes, publishedAtMs }: MissedValue, lookedUpFor?: string): void {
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
      isCovered: false,
    };
    this.add(topic, debt);
  }

  /** Owes a topic on which the client may lack a later message. `qos` is that with which a deletion is sent. */
  suspect(topic: string, qos: number, sinceMs: number, mayBeDeleted: boolean): void {
    const old = this.named.get(topic);
    if (old?.isSuspicion === false) return void this.named.set(topic, { ...old, isCovered: false });
    this.add(topic, {
      arrival: 0,
      qos: Math.max(qos, old?.qos ?? 0),
      sinceMs: Math.max(sinceMs, old?.sinceMs ?? 0),
      mayLoseName: !mayBeDeleted && old?.mayLoseName !== false,
      lookedUpFor: undefined,
      isSuspicion: true,
      isCovered: false,
    });
  }

  private add(topic: string, debt: Debt): void {
    if (!this.named.has(topic)) {
      const bytesMax = debt.mayLoseName ? this.bytesMax / 2 : this.bytesMax;
      if (this.namedBytes + bytesOfName(topic) > bytesMax) return this.oweUnnamed(topic, debt);
      this.charge(bytesOfName(topic));
    }
    this.named.set(topic, debt);
    this.account.trim();
  }

  private oweUnnamed(topic: string, { qos, sinceMs, mayLoseName }: Debt): void {
    const filters = ordinarySubscriptionsTo(this.session, topic).map(({ filter }) => filter);
    this.hasLostName ||= !mayLoseName;
    this.expectLookupByTime();
    const { clientId, turns } = this.session;
    const nowMs = turns.clusterMs();
    this.unnamedTimes.raise(this.unnamedTimes.keyOf(clientId, Buffer.from(topic)), nowMs);
    (this.unnamed ??= new UnnamedDebt()).add(filters, qos, sinceMs, nowMs);
  }

  /** Takes over what the stored queue owes. */
  protected oweStored({ sinceMs, isIncomplete, missed }: StoredDebt): void {
    const { subscriptions, storedQueue } = this.session;
    this.hasLostName ||= isIncomplete;
    for (const qos of storedQueue!.qos0Paths === null ? [1, 2] : [0, 1, 2])
      (this.unnamed ??= new UnnamedDebt()).add(subscriptions.filters(), qos, sinceMs, 0);
    const repeats = this.expectLookupByTime();
    for (const [topic, one] of missed)
      if (!one.isDeletion) repeats.addMissed(topic, one);
      else if (repeats.lacksDeletion(topic, one)) this.suspect(topic, 1, one.publishedAtMs, true);
  }

  protected expectLookupByTime(): RepeatFilter {
    return (this.repeats ??= new RepeatFilter(this.session, this.account));
  }

  /** Must be called for each message that enters the output, with the QoS and the flag with which it is sent. */
  onSent(publication: Publication, qos: number, retain: number): void {
    const topic = nameOf(publication);
    const isFound = isLookedUp(publication, retain);
    const debt = this.named.get(topic);
    this.repeats?.onSent(topic, publication, qos, isFound);
    if (debt === undefined) return;
    const isNewer = settles(publication, qos, isFound, debt);
    const mayBeFollowed = qos === 0 && !publication.retain && !debt.isSuspicion;
    if (isNewer && !mayBeFollowed) this.settle(topic);
    else if (isNewer !== debt.isCovered && (isNewer || qos > 0))
      this.named.set(topic, { ...debt, isCovered: isNewer });
  }

  /** Returns whether a subscription is owed a message that a lookup by time has found. */
  protected owes(
    { sinceMs, notedFromMs }: UnnamedDebt,
    found: Publication,
    to: Subscription,
    wasQueued: boolean,
  ): boolean {
    const { publishedAtMs, qos, topicBytes } = found;
    const key = this.unnamedTimes.keyOf(this.session.clientId, topicBytes);
    if (publishedAtMs < sinceMs[qos]! || !this.unnamedTimes.reaches(key, notedFromMs[qos]!)) return false;
    return this.repeats!.admits(nameOf(found), found, to, wasQueued);
  }

  settle(topic: string): void {
    if (this.named.delete(topic)) this.charge(-bytesOfName(topic));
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
      if (!debt.isCovered) this.oweUnnamed(topic, debt);
    }
    if (isAll) this.repeats?.forget();
  }

  protected clear(): void {
    this.named.clear();
    this.repeats?.forget();
    this.charge(-this.namedBytes);
  }

  private charge(bytes: number): void {
    this.namedBytes += bytes;
    this.account.charge(this.session.tenant.name, bytes);
  }
}

/** Returns whether a message that is sent is newer than a debt. */
function settles(sent: Publication, qos: number, isFound: boolean, debt: Debt): boolean {
  // A lookup may have read its message before the dropped one arrived.
  if (!debt.isSuspicion) return !isFound && sent.numberArrival() > debt.arrival;
  return sent.publishedAtMs > debt.sinceMs || (qos === 0 && !isFound && sent.publishedAtMs === debt.sinceMs);
}

const nameOf = ({ topic, topicBytes }: Publication): string => topic?.name ?? topicBytes.toString('utf8');
