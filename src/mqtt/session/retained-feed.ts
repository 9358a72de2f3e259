import { type ByteReader, NO_BYTES } from '../../base/bytes.js';
import { OP, STATUS } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import { readPageCount, readPageEnd, writeLookup } from '../../contract/retain.js';
import { hashBytes, hashKeys } from '../../topic/hash.js';
import { callback } from '../peers/caller.js';
import { Publication } from '../publish/publication.js';
import type { Source } from '../publish/publisher.js';
import { type Subscription, Topic } from '../tenant.js';
import { canDeliverNow, deliverRetained } from './publish-out.js';
import type { Session } from './session.js';

/** A page is large enough to keep a socket busy, and small enough to wait in memory. */
const PAGE_MESSAGES = 128;
const PAGE_BYTES = 256 * 1024;
/** A page holds at most `queueMessagesMax` divided by this number. */
const QUEUE_DIVISOR = 4;
/** One lookup holds at most this many filters, and ends once they exceed this many characters. */
const FILTERS_MAX = 1024;
const FILTER_LENGTH_MAX = 64 * 1024;
/** The most topics for which the feed remembers a newer live message. */
const SEEN_MAX = 4096;
/** Payloads are compared only to tell two messages of one millisecond apart. */
const KEYS = hashKeys(0);

interface LiveMessage {
  readonly atMs: number;
  readonly hash: number;
  /** The number of SUBSCRIBEs that the message is known to follow: all that the feed had seen by then, or 0. */
  readonly afterSubscribes: number;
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
 * A lookup can also find a message that was published after the SUBACK. The feed skips it if it was delivered live.
 */
export class RetainedFeed implements Source {
  readonly sourceKey = 0;
  readonly clientId = '';
  readonly attachment = 0;
  readonly supportsReasonCodes = true;
  private readonly session: Session;
  private readonly messagesMax: number;
  /** The subscriptions that have not been looked up yet, by filter, in order. */
  private readonly waiting = new Map<string, Subscription>();
  /** The subscriptions being looked up. The first one continues at `cursor`. */
  private current: readonly Subscription[] = [];
  private cursor: Buffer = NO_BYTES;
  private isAwaitingPage = false;
  /** The number of messages whose INBOX_INSERT is unanswered. */
  private inserting = 0;
  /**
   * The messages inserted into the inbox that have not come back yet. If the inbox drops one, the feed lasts until the
   * disconnect.
   */
  private inInbox = 0;
  /** SUBSCRIBEs that are not answered yet. */
  private subscribing = 0;
  /** The number of SUBSCRIBEs that the feed has seen. */
  private subscribes = 0;
  /** The latest live message with RETAIN that the session received, by topic. */
  private readonly seen = new Map<string, LiveMessage>();
  private readonly message = new Message();
  /** A placeholder for every retained topic. Caching each of them would evict the topics that clients publish to. */
  private readonly topic: Topic;

  constructor(session: Session) {
    this.session = session;
    this.topic = new Topic(session.tenant, '');
    const share = Math.ceil(session.shard.limits.queueMessagesMax / QUEUE_DIVISOR);
    this.messagesMax = Math.min(PAGE_MESSAGES, share);
  }

  beginSubscribe(): void {
    this.subscribing++;
    this.subscribes++;
  }

  endSubscribe(): void {
    this.subscribing--;
  }

  /** Queues a subscription for lookup. The caller calls `pump` after adding the last one. */
  add(subscription: Subscription): void {
    this.waiting.delete(subscription.filter);
    this.waiting.set(subscription.filter, subscription);
  }

  /** Cancels the lookup for a subscription that was removed. */
  drop(filter: string): void {
    this.waiting.delete(filter);
  }

  /**
   * Notes that the session received a live message that was published with RETAIN. A message from the inbox may have been
   * queued long before the SUBSCRIBE, so it never replaces its own retained copy.
   */
  noteLive(publication: Publication, isFromInbox = false): void {
    const { seen } = this;
    const topic = publication.topicBytes.toString('utf8');
    seen.delete(topic);
    const afterSubscribes = isFromInbox || this.subscribing > 0 ? 0 : this.subscribes;
    seen.set(topic, { atMs: publication.publishedAtMs, hash: hashOf(publication), afterSubscribes });
    if (seen.size > SEEN_MAX) for (const oldest of seen.keys()) return void seen.delete(oldest);
  }

  /** Returns whether the session has already received a newer message on the same topic, or this one after its SUBACK. */
  private isSuperseded(publication: Publication): boolean {
    if (this.seen.size === 0) return false;
    const seen = this.seen.get(publication.topicBytes.toString('utf8'));
    if (seen === undefined || publication.publishedAtMs > seen.atMs) return false;
    if (seen.afterSubscribes === this.subscribes) return true;
    return publication.publishedAtMs < seen.atMs || hashOf(publication) !== seen.hash;
  }

  /**
   * Returns whether a message from the session's queue should still be sent. `retain` is the flag it would be sent
   * with.
   */
  shouldSend(publication: Publication, retain: number): boolean {
    const isInbox = this.session.inboxConsumer !== null;
    if (isInbox && publication.retain) this.noteLive(publication, true);
    if (publication.retain || retain === 0) return true;
    if (isInbox && this.inInbox > 0) this.inInbox--;
    return !this.isSuperseded(publication);
  }

  private isLive(subscription: Subscription): boolean {
    return this.session.subscriptions.get(subscription.filter) === subscription;
  }

  /** Takes the next subscriptions that can be looked up together. */
  private takeFilters(): readonly Subscription[] {
    const taken: Subscription[] = [];
    let length = 0;
    for (const subscription of this.waiting.values()) {
      if (taken.length === FILTERS_MAX || length > FILTER_LENGTH_MAX) break;
      if (taken.length > 0 && !canShareLookup(taken[0]!, subscription)) break;
      this.waiting.delete(subscription.filter);
      taken.push(subscription);
      length += subscription.filter.length;
    }
    return taken;
  }

  /** Requests the next page if the session has capacity, and removes the feed from the session when it is done. */
  pump(): void {
    const { session } = this;
    if (this.isAwaitingPage || this.inserting > 0 || session.ended) return;
    if (this.current.length === 0) this.current = this.takeFilters();
    const { current } = this;
    if (current.length === 0) {
      if (this.subscribing + this.inInbox + session.queuedCount === 0) session.retainedFeed = null;
      return;
    }
    if (!canDeliverNow(session, current[0]!.qos)) return;
    this.isAwaitingPage = true;
    const { router, tenant } = session;
    const call = callback(
      (status, body) => this.onPage(status, body),
      () => this.onLost(),
    );
    const { messagesMax, cursor } = this;
    const request = {
      tenant: tenant.name,
      nowMs: session.shard.wallMs(),
      messagesMax,
      bytesMax: PAGE_BYTES,
      cursor,
    };
    const filters = current.map(({ filter }) => filter);
    writeLookup(router.caller.begin(OP.RETAIN_LOOKUP, call), request, filters);
    router.caller.send(tenant.store);
  }

  /** Requests the page again after the store thread died. Its replacement has the same messages. */
  private onLost(): void {
    this.isAwaitingPage = false;
    this.pump();
  }

  private onPage(status: number, body: ByteReader): void {
    this.isAwaitingPage = false;
    const { current } = this;
    if (this.session.ended) return;
    if (status === STATUS.NO_QUORUM) return this.retryLater();
    let done = current.length;
    let next: Buffer | undefined;
    if (status === STATUS.OK) {
      done = readPageCount(body);
      for (const subscription of current.slice(0, done)) {
        body.u8(); // Skips the filter's own status.
        next = this.onFound(subscription, body);
      }
    }
    const goesOn = next !== undefined && this.isLive(current[done - 1]!);
    this.cursor = goesOn ? next! : NO_BYTES;
    this.current = current.slice(goesOn ? done - 1 : done);
    this.pump();
  }

  /** Moves the current subscriptions to the back of the queue, because the store timed out waiting for a quorum. */
  private retryLater(): void {
    const { current, waiting } = this;
    this.current = [];
    this.cursor = NO_BYTES;
    for (const subscription of current)
      if (this.isLive(subscription)) waiting.set(subscription.filter, subscription);
    this.pump();
  }

  /** Delivers the messages that a page holds for one filter. Returns the cursor if there are more. */
  private onFound(subscription: Subscription, body: ByteReader): Buffer | undefined {
    const isLive = this.isLive(subscription);
    for (let left = readPageCount(body); left > 0; left--) {
      const publication = Publication.of(readMessage(body, this.message));
      if (isLive && !this.isSuperseded(publication)) this.deliver(publication, subscription);
    }
    return readPageEnd(body);
  }

  private deliver(publication: Publication, subscription: Subscription): void {
    const { session } = this;
    const qos = Math.min(publication.qos, subscription.qos);
    publication.retain = false;
    if (qos === 0 || session.inboxConsumer === null)
      return deliverRetained(session, publication, subscription, qos);
    publication.topic = this.topic;
    this.inInbox++;
    const ids = subscription.ids ?? NO_IDS;
    const { clientId } = session;
    session.router.insertOne(publication, this, { clientId, group: '', draw: 0, qos, retain: true, ids });
    this.inserting += publication.waits;
  }

  /**
   * Continues after an insertion has succeeded or failed. A failure loses nothing durable, because the message is still
   * retained.
   */
  settle(publication: Publication): void {
    publication.waits--;
    this.inserting--;
    this.pump();
  }

  onStoreLost(): void {}
}

/**
 * Subscriptions share a lookup only if they agree in being QoS 0, which needs no in-flight slot, and in being under
 * `$SYS/`.
 */
function canShareLookup(one: Subscription, other: Subscription): boolean {
  const isOfNode = ({ filter }: Subscription) => filter.startsWith('$SYS/');
  return (one.qos === 0) === (other.qos === 0) && isOfNode(one) === isOfNode(other);
}

function hashOf({ buffer, payloadStart, payloadEnd }: Publication): number {
  return hashBytes(KEYS, buffer, payloadStart, payloadEnd);
}

const NO_IDS: readonly number[] = [];
