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

/** Asked for at a time: enough to keep a socket busy, little enough to wait in memory. */
const PAGE_MESSAGES = 128;
const PAGE_BYTES = 256 * 1024;
/** A page is at most this part of what the session's queue takes. */
const QUEUE_SHARE = 4;
/** Filters looked up together, and characters in them. */
const FILTERS_MAX = 1024;
const FILTER_LENGTH_MAX = 64 * 1024;
/** Topics of which it is remembered that something newer came. */
const SEEN_MAX = 4096;
/** Payloads are compared only to tell two messages of one millisecond apart. */
const KEYS = hashKeys(0);

/**
 * Retained messages on their way to a session that subscribed. One page at a time is asked of the store, for many
 * filters together, and the next only when the session has taken the last: the receiver sets the pace, whatever the
 * filters match. To a persistent session QoS 1 and 2 go by way of its inbox, retained or not, so that packet ids have
 * one source; the next page is then asked for when the inbox has the last and the session has room. So the queue holds
 * two pages of retained messages at most.
 *
 * Nothing is looked up for a subscription that has ended or was made anew, so no more wait than the session has
 * subscriptions.
 *
 * A message that is published meanwhile may overtake an older one of its topic, in a page or in the session's queue, and that
 * is not to have the last word. So the feed notes what goes past it from the SUBSCRIBE on until its last message is sent, and
 * passes over what is older. In a queue its messages are those that are sent with RETAIN and do not have it themselves.
 */
export class RetainedFeed implements Source {
  readonly sourceKey = 0;
  readonly clientId = '';
  readonly attachment = 0;
  readonly supportsReasonCodes = true;
  private readonly session: Session;
  private readonly messagesMax: number;
  /** Not looked up yet, by filter, in order. */
  private readonly waiting = new Map<string, Subscription>();
  /** Being looked up; the first goes on at `cursor`. */
  private current: readonly Subscription[] = [];
  private cursor: Buffer = NO_BYTES;
  private asked = false;
  /** Messages on their way into the inbox. */
  private inserting = 0;
  /** Given to the inbox and not back from there. If it has dropped one, the feed lasts as long as the connection. */
  private inInbox = 0;
  /** SUBSCRIBEs that are not answered yet. */
  subscribing = 0;
  /** The last that went past this feed, by topic. */
  private readonly seen = new Map<string, { readonly atMs: number; readonly hash: number }>();
  private readonly message = new Message();
  /** Stands for all topics: were each remembered, those that are published to would be forgotten. */
  private readonly topic: Topic;

  constructor(session: Session) {
    this.session = session;
    this.topic = new Topic(session.tenant, '');
    const share = Math.ceil(session.shard.limits.queueMessagesMax / QUEUE_SHARE);
    this.messagesMax = Math.min(PAGE_MESSAGES, share);
  }

  /** `pump` is to be called behind the last. */
  add(subscription: Subscription): void {
    this.waiting.delete(subscription.filter);
    this.waiting.set(subscription.filter, subscription);
  }

  /** The subscription has ended. */
  drop(filter: string): void {
    this.waiting.delete(filter);
  }

  /** A message with RETAIN went to the session as it was published. */
  saw(publication: Publication): void {
    const { seen } = this;
    const topic = publication.topicBytes.toString('utf8');
    seen.delete(topic);
    seen.set(topic, { atMs: publication.publishedAtMs, hash: hashOf(publication) });
    if (seen.size > SEEN_MAX) for (const oldest of seen.keys()) return void seen.delete(oldest);
  }

  /** The session has had a newer one of its topic. */
  private isOld(publication: Publication): boolean {
    if (this.seen.size === 0) return false;
    const seen = this.seen.get(publication.topicBytes.toString('utf8'));
    if (seen === undefined || publication.publishedAtMs > seen.atMs) return false;
    return publication.publishedAtMs < seen.atMs || hashOf(publication) !== seen.hash;
  }

  /** Whether a message that has waited in the session's queue is still to be sent; `retain`: with that flag. */
  lets(publication: Publication, retain: number): boolean {
    const isInbox = this.session.inboxConsumer !== null;
    if (isInbox && publication.retain) this.saw(publication);
    if (publication.retain || retain === 0) return true;
    if (isInbox && this.inInbox > 0) this.inInbox--;
    return !this.isOld(publication);
  }

  private isLive(subscription: Subscription): boolean {
    return this.session.subscriptions.get(subscription.filter) === subscription;
  }

  /** The next filters to be looked up together. */
  private takeFilters(): readonly Subscription[] {
    const taken: Subscription[] = [];
    let length = 0;
    for (const subscription of this.waiting.values()) {
      if (taken.length === FILTERS_MAX || length > FILTER_LENGTH_MAX) break;
      if (taken.length > 0 && !isLike(taken[0]!, subscription)) break;
      this.waiting.delete(subscription.filter);
      taken.push(subscription);
      length += subscription.filter.length;
    }
    return taken;
  }

  /** Asks for the next page if the session has room. */
  pump(): void {
    const { session } = this;
    if (this.asked || this.inserting > 0 || session.ended) return;
    if (this.current.length === 0) this.current = this.takeFilters();
    const { current } = this;
    if (current.length === 0) {
      if (this.subscribing + this.inInbox + session.queuedCount === 0) session.feed = null;
      return;
    }
    if (!canDeliverNow(session, current[0]!.qos)) return;
    this.asked = true;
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

  /** The store's thread died: its successor has the same messages, so the page is asked for again. */
  private onLost(): void {
    this.asked = false;
    this.pump();
  }

  private onPage(status: number, body: ByteReader): void {
    this.asked = false;
    const { current } = this;
    if (this.session.ended) return;
    if (status === STATUS.NO_QUORUM) return this.lookLater();
    let done = current.length;
    let next: Buffer | undefined;
    if (status === STATUS.OK) {
      done = readPageCount(body);
      for (const subscription of current.slice(0, done)) {
        body.u8(); // its own status
        next = this.onFound(subscription, body);
      }
    }
    const goesOn = next !== undefined && this.isLive(current[done - 1]!);
    this.cursor = goesOn ? next! : NO_BYTES;
    this.current = current.slice(goesOn ? done - 1 : done);
    this.pump();
  }

  /** What is retained cannot be read yet, and the store has waited for a while: others come first, then these again. */
  private lookLater(): void {
    const { current, waiting } = this;
    this.current = [];
    this.cursor = NO_BYTES;
    for (const subscription of current)
      if (this.isLive(subscription)) waiting.set(subscription.filter, subscription);
    this.pump();
  }

  /** The messages of one filter; gives the cursor if there are more. */
  private onFound(subscription: Subscription, body: ByteReader): Buffer | undefined {
    const isLive = this.isLive(subscription);
    for (let left = readPageCount(body); left > 0; left--) {
      const publication = Publication.of(readMessage(body, this.message));
      if (isLive && !this.isOld(publication)) this.give(publication, subscription);
    }
    return readPageEnd(body);
  }

  private give(publication: Publication, subscription: Subscription): void {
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

  /** The inbox has it, or never will: should an insertion be lost, the store's copy is still there. */
  settle(publication: Publication): void {
    publication.waits--;
    this.inserting--;
    this.pump();
  }

  onStoreLost(): void {}
}

/** All need room in the window or none does, and all are about what this node says of itself or none is. */
function isLike(one: Subscription, other: Subscription): boolean {
  const isOfNode = ({ filter }: Subscription) => filter.startsWith('$SYS/');
  return (one.qos === 0) === (other.qos === 0) && isOfNode(one) === isOfNode(other);
}

function hashOf({ buffer, payloadStart, payloadEnd }: Publication): number {
  return hashBytes(KEYS, buffer, payloadStart, payloadEnd);
}

const NO_IDS: readonly number[] = [];
