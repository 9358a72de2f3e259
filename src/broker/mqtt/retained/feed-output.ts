import { assert } from '../../../common/base/assert.js';
import { Fifo } from '../../../common/base/fifo.js';
import { decodeOrigin } from '../../../common/contract/origin.js';
import { matches } from '../../../common/topic/topic.js';
import { isLivePart, isStoredPart } from '../delivery/handover.js';
import { sendPaced } from '../delivery/join-line.js';
import { MemoryQueue } from '../delivery/memory-queue.js';
import { countDenied } from '../delivery/read-acl.js';
import { isLookedUp, markAsLookedUp } from '../message/looked-up.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { Tenant } from '../message/tenant.js';
import { FeedFilters } from './feed-filters.js';
import type { OrderedSession } from './output-order.js';
import { type InsertOutcome, RetainedInserts } from './retained-inserts.js';
import { type Found, qosOf, type RetainedRequest, type Start, skipsOwn } from './retained-request.js';
import { keyOf, SeenMessages } from './seen-messages.js';
import { stateOfTenant } from './tenant-state.js';

const NO_IDS: readonly number[] = [];

/**
 * Sends the messages that a feed (retained-feed.ts) has found, unless they would repeat or undo live ones. A page may serve
 * several SUBSCRIBE packets, and the messages of each wait for its SUBACK (output-order.ts). For a persistent session, QoS 1 and 2
 * messages pass through its inbox like all others, so that packet ids have a single source.
 *
 * A live message may arrive before an older retained message of its topic, which must not be sent last. The feed
 * therefore notes the live messages from the SUBSCRIBE until its own last message is sent, and skips older ones. If both
 * have the same millisecond, it skips the retained one too, but looks it up again at the end. If the store still has it,
 * it is the newer one and is sent then. The same holds for a retained message that would pass an older live one.
 *
 * A lookup can also find a message that the subscription receives live, because it was published at that moment. The feed skips
 * it. With No Local, it also skips a message that the session itself has published in the meantime [MQTT-3.8.3-3]. A resumed or
 * repeated lookup cannot know those, and skips all that are stored with the client's id (contract/origin.ts).
 */
export abstract class FeedOutput {
  readonly seen: SeenMessages;
  readonly filters: FeedFilters;
  protected readonly session: OrderedSession;
  /** The messages that do not pass through the inbox, and wait for their SUBACK. */
  protected readonly unsent = new Fifo<Found>();
  /** The number of messages whose INBOX_INSERT is unanswered. */
  protected inserting = 0;
  /**
   * The subscriptions of the messages that were inserted into the inbox and have not come back yet, by topic. The
   * inbox may drop one, which the feed learns only through `awaitQueue`.
   */
  protected readonly inInbox = new Map<string, Start[]>();
  /** The number of the feed's messages on each topic that wait in a transient session's queue. */
  private readonly inMemory = new Map<string, number>();
  /** The starts of the subscriptions that may have messages in a transient session's queue. */
  private starts: WeakMap<Subscription, Start> | null = null;

  constructor(session: OrderedSession) {
    this.session = session;
    const { connection, io, tenant } = session;
    const { connectionBufferBytesMax } = connection.policy.limits;
    this.seen = new SeenMessages(connectionBufferBytesMax, io.ledger.accounts.missed, tenant.name);
    this.filters = new FeedFilters(session);
  }

  get tenant(): Tenant {
    return this.session.tenant;
  }

  get isEnded(): boolean {
    return this.session.ended;
  }

  abstract onInserted(outcome: InsertOutcome): void;

  /** Removes the feed from its session. */
  close(): void {
    this.seen.release();
    this.session.retainedFeed = null;
  }

  /** Inserts a message into the inbox, or keeps it for `sendResponded`. */
  protected take(found: Found): void {
    const { publication, start } = found;
    if (!this.session.queue.isStored || qosOf(found) === 0) this.unsent.push(found);
    else if (this.admit(found)) this.insert(publication, start, qosOf(found));
    else start.request.endMessage();
  }

  /** Returns whether a message could be mistaken for an earlier one of its topic, which the inbox may have dropped. */
  protected repeatsInserted(page: readonly Found[]): boolean {
    if (this.inInbox.size === 0 || this.session.ended) return false;
    return page.some(({ publication }) => this.inInbox.has(publication.topicBytes.toString('utf8')));
  }

  /** Stops waiting for the inserted messages that have not come back, although the end of the queue has. */
  protected forgetDropped(): void {
    for (const { request } of [...this.inInbox.values()].flat()) request.endInserted();
    this.inInbox.clear();
  }

  /** Returns whether a message would be sent at QoS 0 while its live copy takes the inbox for an overlapping filter. */
  protected mayOvertakeInbox(found: readonly Found[]): boolean {
    const { queue, subscriptions, ended } = this.session;
    if (!queue.isStored || ended) return false;
    const direct = found.filter(
      ({ publication, start }) => publication.qos > 0 && isLivePart(start.subscription),
    );
    if (direct.length === 0) return false;
    const stored = subscriptions.where(one => isStoredPart(one) && one.group === null);
    return direct.some(({ publication }) => {
      const topic = publication.topicBytes.toString('utf8');
      return stored.some(({ filter }) => matches(filter, topic));
    });
  }

  /** Returns whether the session is to get a message, and marks it as one of the feed's. */
  private admit({ publication, start }: Found): boolean {
    const { session, seen } = this;
    const { subscription } = start;
    if (start.tie !== undefined && start.tie.key !== keyOf(publication)) return false;
    if (qosOf({ publication, start }) === 2 && seen.mayLack(publication, start.request.effectiveMs))
      return false;
    const { origin } = publication;
    if (origin !== null && skipsOwn(start) && decodeOrigin(origin).clientId === session.clientId)
      return false;
    publication.origin = null;
    if (!this.filters.isWanted(start) || this.isSuperseded(publication, start, false)) return false;
    if (subscription.noLocal && seen.isOwn(publication)) return false;
    if (session.conflated?.supersedes(subscription, publication)) return false;
    if (start.request.repeat !== undefined) this.filters.cancelTie(publication, subscription);
    markAsLookedUp(publication);
    if (session.readAcl?.allows(subscription, publication.topicBytes.toString('utf8')) !== false) return true;
    countDenied(session, publication);
    return false;
  }

  private isSuperseded(publication: Publication, start: Start | undefined, wasQueued: boolean): boolean {
    const { seen, session } = this;
    if (start?.request.repeat?.owes(publication, start.subscription, wasQueued) === false) return true;
    const current = start && session.subscriptions.get(start.subscription.filter);
    const result = seen.supersedes(publication, start, current);
    if (result === true) return true;
    // A live message that is held would be sent after this one.
    const mayOvertake =
      session.outputOrder?.holds.isIdle === false && start && seen.followsLive(publication, start);
    if (result !== 'tie' && mayOvertake !== true) return false;
    // A replacement has its own lookup, so a second one on its behalf would send the message twice.
    if (current !== undefined && !this.filters.goesOn(start!.subscription)) return true;
    return this.filters.postpone(publication, current && start!.subscription) || result === 'tie';
  }

  /** Sends the messages whose SUBACK has been sent. */
  sendResponded(): void {
    const { unsent, session } = this;
    while (unsent.at(0)?.start.request.step.hasResponded) {
      const found = unsent.at(0)!;
      const { publication, start } = found;
      const qos = qosOf(found);
      // Only a message that has left the line settles its topic.
      if (start.request.repeat !== undefined && session.connection.line?.isDue) return;
      unsent.shift();
      start.request.endMessage();
      if (!this.admit(found)) continue;
      const { subscription } = start;
      if (qos === 0)
        sendPaced(session, publication, subscription, 1); // [MQTT-3.3.1-8]
      else {
        assert(
          session.queue instanceof MemoryQueue,
          'a stored queue gets its retained messages from the inbox',
        );
        (this.starts ??= new WeakMap()).set(subscription, start);
        if (!session.queue.canSendNow(qos)) this.countQueued(publication, 1);
        session.queue.offerRetained(publication, subscription, qos);
      }
    }
  }

  /** Must be called when a message of a lookup enters or leaves a transient session's queue. */
  countQueued({ topicBytes }: Publication, change: 1 | -1): void {
    const topic = topicBytes.toString('utf8');
    const count = (this.inMemory.get(topic) ?? 0) + change;
    if (count > 0) this.inMemory.set(topic, count);
    else this.inMemory.delete(topic);
  }

  /** The topics of the feed's messages that wait in the session's queue. */
  protected get queuedTopics(): ReadonlyMap<string, unknown> {
    return this.session.queue.isStored ? this.inInbox : this.inMemory;
  }

  private insert(publication: Publication, start: Start, qos: number): void {
    const { clientId, tenant } = this.session;
    const topic = publication.topicBytes.toString('utf8');
    if (this.inInbox.get(topic)?.push(start) === undefined) this.inInbox.set(topic, [start]);
    const target = { clientId, group: '', draw: 0, qos, retain: true, ids: start.subscription.ids ?? NO_IDS };
    start.request.onInserted();
    this.inserting++;
    (stateOfTenant(tenant).retainedInserts ??= new RetainedInserts(this.session)).add(publication, {
      target,
      route: this.session.queue.storeRoute,
      feed: this,
    });
  }

  /** Returns whether a message from a transient session's queue should still be sent with the flag `retain`. */
  shouldSendQueued(publication: Publication, retain: number, subscription: Subscription): boolean {
    if (!isLookedUp(publication, retain)) return true;
    this.countQueued(publication, -1);
    return !this.isSuperseded(publication, this.starts?.get(subscription), true);
  }

  /** Returns the SUBSCRIBE for which the feed has inserted a message. */
  requestOf(publication: Publication): RetainedRequest | undefined {
    return this.inInbox.get(publication.topicBytes.toString('utf8'))?.[0]?.request;
  }

  /** Returns whether a message from the inbox should still be sent with the flag `retain`. */
  shouldSendStored(
    publication: Publication,
    retain: number,
    ids: readonly number[] | null,
    seq: number,
  ): boolean {
    if (publication.retain) this.seen.note(publication, ids, seq);
    if (!isLookedUp(publication, retain)) return true;
    const topic = publication.topicBytes.toString('utf8');
    const starts = seq > this.session.storedQueue!.resumedSeq ? this.inInbox.get(topic) : undefined;
    if (starts?.length === 1) this.inInbox.delete(topic);
    const start = starts?.shift();
    start?.request.endInserted();
    return !this.isSuperseded(publication, start, true);
  }
}
