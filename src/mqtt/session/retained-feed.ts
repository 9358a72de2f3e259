import { NO_BYTES } from '../../base/bytes.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { matches } from '../../topic/topic.js';
import { countDenied } from '../auth/read-acl.js';
import type { Publication } from '../publish/publication.js';
import type { Subscription } from '../tenant.js';
import { hashOfPayload } from './copy-balance.js';
import { isLivePart, isStoredPart } from './handover.js';
import type { QueueMark } from './inbox-consumer.js';
import { canDeliverNow, deliverRetained } from './publish-out.js';
import { RetainedInserts } from './retained-inserts.js';
import { type FilterPage, type PageReader, RetainedLookups } from './retained-lookups.js';
import type { Session } from './session.js';

/** A page is large enough to keep a socket busy, and small enough to wait in memory. */
const PAGE_MESSAGES = 128;
/** A page holds at most `queueMessagesMax` divided by this number. */
const QUEUE_DIVISOR = 4;
/** One lookup holds at most this many filters, and ends once they exceed this many characters. */
const FILTERS_MAX = 1024;
const FILTER_LENGTH_MAX = 64 * 1024;
/** The most topics for which the feed remembers a newer live message, and the most own messages that it remembers. */
const SEEN_MAX = 4096;
/** The most copies of one live message that the feed remembers. */
const COPIES_MAX = 32;
/** A younger retained message may still be on its way to the session as a live message. */
const FRESH_MS = 1000;

/** A subscription, and the point from which it has received live messages. */
interface Start {
  readonly subscription: Subscription;
  /** The number of messages that the feed had noted from the live path. */
  readonly liveCount: number;
  /** The sequence number of the first message from the inbox. */
  readonly firstSeq: number;
}

/** A copy of a live message. It has a position either on the live path or in the inbox, and 0 as the other. */
interface LiveCopy {
  readonly hash: number;
  readonly ids: readonly number[] | null;
  readonly count: number;
  readonly seq: number;
}

/** The copies of a topic's live messages of one millisecond, in the order in which the session received them. */
interface LiveMessage {
  readonly atMs: number;
  readonly copies: LiveCopy[];
}

/** A retained message that a lookup has found for a subscription. */
interface Found {
  readonly publication: Publication;
  readonly subscription: Subscription;
}

/**
 * Sends retained messages to a session that has subscribed. The feed requests one page at a time, for many filters
 * together, and requests the next only when the session has taken the last, so the receiver sets the pace. For a
 * persistent session, QoS 1 and 2 messages pass through its inbox like all others, so that packet ids have a single
 * source. The next page is then requested when the inbox has the last and the session has capacity. The queue therefore
 * holds at most two pages of retained messages.
 *
 * A subscription that was removed or replaced is not looked up, so at most one lookup waits per subscription.
 *
 * A live message may overtake an older retained message of its topic that waits in a page or in the session's queue.
 * The older one must not arrive last. The feed therefore notes the live messages from the SUBSCRIBE until its own last
 * message is sent, and skips older ones. In a queue, the feed's messages are those that are to be sent with RETAIN
 * although their `Publication.retain` is false.
 *
 * A lookup can also find a message that the subscription receives live, because it was published at that moment. The
 * feed skips it. A page with a fresh message waits for a flush of the cluster, so that the live copy comes first. If
 * the live copy passes through the inbox and the retained one does not, the page also waits for the inbox's queue.
 * With No Local, the feed also skips a message that the session itself has published in the meantime [MQTT-3.8.3-3].
 */
export class RetainedFeed implements PageReader {
  private readonly session: Session;
  private readonly messagesMax: number;
  /** The subscriptions that have not been looked up yet, by filter, in order. */
  private readonly waiting = new Map<string, Start>();
  /** The subscriptions being looked up. The first one continues at `cursor`. */
  private current: readonly Start[] = [];
  private cursor: Buffer = NO_BYTES;
  private isAwaitingPage = false;
  /** A page that waits until the session has been sent the messages of its inbox up to `mark`. */
  private held: { readonly page: readonly Found[]; readonly mark: QueueMark } | null = null;
  /** The number of messages whose INBOX_INSERT is unanswered. */
  private inserting = 0;
  /**
   * The subscriptions of the messages that were inserted into the inbox and have not come back yet, by topic. If the
   * inbox drops one, the feed lasts until the disconnect.
   */
  private readonly inInbox = new Map<string, Subscription[]>();
  /** SUBSCRIBEs that are not answered yet. */
  private subscribing = 0;
  /** The number of messages that were noted from the live path. */
  liveCount = 0;
  /** The starts of the subscriptions for which a message was found. */
  private starts: WeakMap<Subscription, Start> | null = null;
  /** The latest live message with RETAIN that the session received, by topic. */
  private readonly seen = new Map<string, LiveMessage>();
  /** The keys of the messages with RETAIN that the session has published to its own subscriptions, oldest first. */
  private own: Set<string> | null = null;

  constructor(session: Session) {
    this.session = session;
    const share = Math.ceil(session.connection.policy.limits.queueMessagesMax / QUEUE_DIVISOR);
    this.messagesMax = Math.min(PAGE_MESSAGES, share);
  }

  beginSubscribe(): void {
    this.subscribing++;
  }

  endSubscribe(): void {
    this.subscribing--;
  }

  /** Queues a subscription for lookup. The caller calls `pump` after adding the last one. */
  add(start: Start): void {
    this.waiting.delete(start.subscription.filter);
    this.waiting.set(start.subscription.filter, start);
  }

  /** Cancels the lookup for a subscription that was removed. */
  drop(filter: string): void {
    this.waiting.delete(filter);
  }

  /** Notes that the session received a message that was published with RETAIN. `seq` is its number in the inbox, if any. */
  noteLive(publication: Publication, ids: readonly number[] | null, seq = 0): void {
    const { seen } = this;
    const topic = publication.topicBytes.toString('utf8');
    const { publishedAtMs: atMs } = publication;
    const last = seen.get(topic);
    // The inbox lags behind the live path, so its message may be older than the one that is noted.
    if (last !== undefined && atMs < last.atMs) return;
    const copies = last?.atMs === atMs ? last.copies : [];
    const count = seq === 0 ? ++this.liveCount : 0;
    if (copies.push({ hash: hashOfPayload(publication), ids, seq, count }) > COPIES_MAX) copies.shift();
    seen.delete(topic);
    seen.set(topic, { atMs, copies });
    if (seen.size > SEEN_MAX) for (const oldest of seen.keys()) return void seen.delete(oldest);
  }

  /** Notes that the session published a message with RETAIN that matches one of its subscriptions. */
  noteOwn(publication: Publication): void {
    const own = (this.own ??= new Set()).add(keyOf(publication));
    if (own.size > SEEN_MAX) for (const oldest of own) return void own.delete(oldest);
  }

  /** Returns whether the session has received a newer message on the same topic, or this one through `subscription`. */
  private isSuperseded(publication: Publication, subscription: Subscription | undefined): boolean {
    if (this.seen.size === 0) return false;
    const seen = this.seen.get(publication.topicBytes.toString('utf8'));
    if (seen === undefined || publication.publishedAtMs > seen.atMs) return false;
    const own = hashOfPayload(publication);
    if (publication.publishedAtMs < seen.atMs || own !== seen.copies.at(-1)!.hash) return true;
    const start = subscription && this.starts?.get(subscription);
    if (start === undefined) return false;
    const id = subscription!.ids?.[0];
    return seen.copies.some(
      ({ hash, ids, count, seq }) =>
        hash === own &&
        (id === undefined || ids?.includes(id)) &&
        (count > start.liveCount || seq >= start.firstSeq),
    );
  }

  /** Returns whether a message from a transient session's queue should still be sent with the flag `retain`. */
  shouldSendQueued(publication: Publication, retain: number, subscription: Subscription): boolean {
    return publication.retain || retain === 0 || !this.isSuperseded(publication, subscription);
  }

  /** Returns whether a message from the inbox should still be sent with the flag `retain`. */
  shouldSendStored(
    publication: Publication,
    retain: number,
    ids: readonly number[] | null,
    seq: number,
  ): boolean {
    if (publication.retain) this.noteLive(publication, ids, seq);
    if (publication.retain || retain === 0) return true;
    const topic = publication.topicBytes.toString('utf8');
    const subscriptions = this.inInbox.get(topic);
    if (subscriptions?.length === 1) this.inInbox.delete(topic);
    return !this.isSuperseded(publication, subscriptions?.shift());
  }

  private isLive(subscription: Subscription): boolean {
    return this.session.subscriptions.get(subscription.filter) === subscription;
  }

  /** Takes the next subscriptions that can be looked up together. */
  private takeFilters(): readonly Start[] {
    const taken: Start[] = [];
    let length = 0;
    for (const start of this.waiting.values()) {
      const { subscription } = start;
      if (taken.length === FILTERS_MAX || length > FILTER_LENGTH_MAX) break;
      if (taken.length > 0 && !canShareLookup(taken[0]!.subscription, subscription)) break;
      this.waiting.delete(subscription.filter);
      taken.push(start);
      length += subscription.filter.length;
    }
    return taken;
  }

  /** Requests the next page if the session has capacity, and removes the feed from the session when it is done. */
  pump(): void {
    const { session } = this;
    if (session.ended) return;
    if (this.held !== null && session.inboxConsumer!.hasReached(this.held.mark))
      return this.deliverPage(this.held.page);
    if (this.isAwaitingPage || this.inserting > 0) return;
    if (this.current.length === 0) this.current = this.takeFilters();
    const { current } = this;
    if (current.length === 0) {
      if (this.subscribing + this.inInbox.size + session.queuedCount === 0) session.retainedFeed = null;
      return;
    }
    if (!canDeliverNow(session, current[0]!.subscription.qos)) return;
    this.isAwaitingPage = true;
    const { shard, tenant } = session;
    const { messagesMax, cursor } = this;
    const filters = current.map(({ subscription }) => subscription.filter);
    tenant.retainedLookups ??= new RetainedLookups(shard, tenant);
    tenant.retainedLookups.request({ filters, messagesMax, cursor }, this);
  }

  /** Requests the page again after the store thread died. Its replacement has the same messages. */
  onLost(): void {
    this.isAwaitingPage = false;
    this.pump();
  }

  onPage(status: Status, pages: readonly FilterPage[]): void {
    this.isAwaitingPage = false;
    const { current, session } = this;
    if (session.ended) return;
    if (status === STATUS.NO_QUORUM) return this.retryLater();
    const page: Found[] = [];
    for (const [at, { messages }] of pages.entries()) {
      const { subscription } = current[at]!;
      if (messages.length > 0) (this.starts ??= new WeakMap()).set(subscription, current[at]!);
      for (const publication of messages) page.push({ publication, subscription });
    }
    const done = status === STATUS.OK ? pages.length : current.length;
    const next = pages.at(-1)?.cursor;
    const goesOn = next !== undefined && this.isLive(current[done - 1]!.subscription);
    this.cursor = goesOn ? next! : NO_BYTES;
    this.current = current.slice(goesOn ? done - 1 : done);
    const freshMs = session.shard.wallMs() - FRESH_MS;
    const fresh = page.filter(({ publication }) => publication.publishedAtMs > freshMs);
    if (fresh.length === 0) return this.deliverPage(page);
    this.isAwaitingPage = true;
    session.shard.flusher.cluster(() => {
      if (!this.mayOvertakeInbox(fresh)) return this.deliverPage(page);
      session.inboxConsumer!.markQueue(mark => {
        this.held = { page, mark };
        this.pump();
      });
    });
  }

  /** Returns whether a message would be sent at QoS 0 while its live copy takes the inbox for an overlapping filter. */
  private mayOvertakeInbox(found: readonly Found[]): boolean {
    const { inboxConsumer, subscriptions, ended } = this.session;
    if (inboxConsumer === null || ended) return false;
    const direct = found.filter(
      ({ publication, subscription }) => publication.qos > 0 && isLivePart(subscription),
    );
    if (direct.length === 0) return false;
    const stored = subscriptions.where(one => isStoredPart(one) && one.group === null);
    return direct.some(({ publication }) => {
      const topic = publication.topicBytes.toString('utf8');
      return stored.some(({ filter }) => matches(filter, topic));
    });
  }

  /** Moves the current subscriptions to the back of the queue, because the store timed out waiting for a quorum. */
  private retryLater(): void {
    const { current, waiting } = this;
    this.current = [];
    this.cursor = NO_BYTES;
    for (const start of current)
      if (this.isLive(start.subscription)) waiting.set(start.subscription.filter, start);
    this.pump();
  }

  private deliverPage(page: readonly Found[]): void {
    this.held = null;
    for (const { publication, subscription } of page)
      if (this.isLive(subscription) && !this.isSuperseded(publication, subscription))
        this.deliver(publication, subscription);
    this.isAwaitingPage = false;
    this.pump();
  }

  private deliver(publication: Publication, subscription: Subscription): void {
    const { session } = this;
    if (subscription.noLocal && this.own?.has(keyOf(publication))) return;
    const qos = Math.min(publication.qos, subscription.qos);
    publication.retain = false;
    if (session.readAcl?.allows(subscription, publication.topicBytes.toString('utf8')) === false)
      return countDenied(session, publication);
    if (qos === 0 || session.inboxConsumer === null)
      return deliverRetained(session, publication, subscription, qos);
    const topic = publication.topicBytes.toString('utf8');
    this.inInbox.set(topic, [...(this.inInbox.get(topic) ?? []), subscription]);
    const ids = subscription.ids ?? NO_IDS;
    const { clientId, tenant, shard } = session;
    const target = { clientId, group: '', draw: 0, qos, retain: true, ids };
    this.inserting++;
    (tenant.retainedInserts ??= new RetainedInserts(shard, tenant)).add(publication, { target, feed: this });
  }

  get isEnded(): boolean {
    return this.session.ended;
  }

  onInserted(): void {
    this.inserting--;
    this.pump();
  }
}

/**
 * Subscriptions share a lookup only if they agree in being QoS 0, which needs no in-flight slot, and in being under
 * `$SYS/`.
 */
function canShareLookup(one: Subscription, other: Subscription): boolean {
  const isOfNode = ({ filter }: Subscription) => filter.startsWith('$SYS/');
  return (one.qos === 0) === (other.qos === 0) && isOfNode(one) === isOfNode(other);
}

/** Identifies a message by what its live form and its retained form have in common. */
function keyOf(publication: Publication): string {
  return `${publication.publishedAtMs} ${hashOfPayload(publication)} ${publication.topicBytes.toString('utf8')}`;
}

const NO_IDS: readonly number[] = [];
