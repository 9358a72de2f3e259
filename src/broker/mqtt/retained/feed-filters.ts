import { NO_BYTES } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import { PAGE_MESSAGES } from './feed-pace.js';
import type { OrderedSession } from './output-order.js';
import { isOfNode } from './retained-lookups.js';
import { NO_TURN, RetainedRequest, type Start } from './retained-request.js';
import { keyOf } from './seen-messages.js';

/** One lookup holds at most this many filters, and ends once they exceed this many characters. */
const FILTERS_MAX = 1024; // @tiny 1 2
const FILTER_LENGTH_MAX = 64 * 1024; // @tiny 8 32
/** At most this many skipped messages wait for a second lookup. */
const TIES_MAX = 4096;

/**
 * The subscriptions that a feed (retained-feed.ts) has yet to look up, in the order of their SUBSCRIBE packets. Once later
 * answers may pass a SUBSCRIBE, its removed and replaced subscriptions are not looked up, so lookups cannot pile up.
 */
export class FeedFilters {
  private readonly session: OrderedSession;
  /** The SUBSCRIBE packets that are not in effect yet, or follow one that is not. */
  private readonly subscribing = new Fifo<RetainedRequest>();
  /** The subscriptions that have not been looked up yet, in order. */
  private readonly waiting = new Map<Subscription, Start>();
  /** The second lookups of skipped messages. */
  private ties: Start[] = [];
  /** The subscriptions whose lookups have been inherited, by their heirs. */
  private origins: WeakMap<Subscription, Subscription> | null = null;

  constructor(session: OrderedSession) {
    this.session = session;
  }

  /** True if no subscription waits, apart from those of second lookups. */
  get isEmpty(): boolean {
    return this.subscribing.length + this.waiting.size === 0;
  }

  get hasTies(): boolean {
    return this.ties.length > 0;
  }

  get next(): Start | undefined {
    return this.waiting.values().next().value;
  }

  /** Keeps a place for a request. `add` must follow. */
  expect(request: RetainedRequest): RetainedRequest {
    this.subscribing.push(request);
    return request;
  }

  /** Queues the subscriptions of a SUBSCRIBE for lookup. The caller then calls the feed's `pump`. */
  add(request: RetainedRequest, starts: readonly Start[]): void {
    const { subscribing } = this;
    request.takeEffect(starts);
    if (request.repeat === undefined) request.effectiveMs = this.session.turns.clusterMs();
    while (subscribing.at(0)?.starts) for (const start of subscribing.shift()!.starts!) this.enqueue(start);
  }

  /** Lets the lookup of a replaced subscription go on, because `heir` gets no retained messages of its own. */
  inherit(replaced: Subscription, heir: Subscription): void {
    (this.origins ??= new WeakMap()).set(heir, this.originOf(replaced));
  }

  private enqueue(start: Start): void {
    const { waiting } = this;
    if (this.isWanted(start) && !waiting.has(start.subscription)) waiting.set(start.subscription, start);
    else start.request.endLookup();
  }

  /** Moves subscriptions whose lookup has failed to the back. */
  putBack(starts: readonly Start[]): void {
    for (const start of starts)
      if (start.tie === undefined) this.enqueue(start);
      else this.ties.push(start);
  }

  /** Cancels the lookup for a subscription if it is no longer wanted. */
  prune(subscription: Subscription): void {
    const start = this.waiting.get(this.originOf(subscription));
    if (start === undefined || this.isWanted(start)) return;
    this.waiting.delete(start.subscription);
    start.request.endLookup();
  }

  /** A subscription that has ended still gets its messages before the later answers, unless its rights must be checked. */
  isWanted({ subscription, request }: Start): boolean {
    return (request.step.isOrdered && this.session.readAcl === null) || this.goesOn(subscription);
  }

  /** Returns whether a subscription is still in effect, or has passed its lookup on to one that is. */
  goesOn(subscription: Subscription): boolean {
    const current = this.session.subscriptions.get(subscription.filter);
    return current !== undefined && this.originOf(current) === this.originOf(subscription);
  }

  /** Returns the subscription whose lookup this one continues, which may be itself. */
  private originOf(subscription: Subscription): Subscription {
    return this.origins?.get(subscription) ?? subscription;
  }

  /** Takes the next subscriptions that can be looked up together. */
  take(): readonly Start[] {
    const taken: Start[] = [];
    let length = 0;
    for (const start of this.waiting.values()) {
      const { subscription } = start;
      if (taken.length === FILTERS_MAX || length > FILTER_LENGTH_MAX) break;
      if (taken.length > 0 && !canShareLookup(taken[0]!, start)) break;
      this.waiting.delete(subscription);
      taken.push(start);
      length += subscription.filter.length;
    }
    return taken;
  }

  /** Takes the next second lookups that can be made together. */
  takeTies(): readonly Start[] {
    const { ties } = this;
    const count = ties.findIndex(
      (start, at) => at === PAGE_MESSAGES || (at > 0 && !canShareLookup(ties[0]!, start)),
    );
    return ties.splice(0, count < 0 ? ties.length : count);
  }

  /** Cancels the second lookup of a message that a repair sends instead. */
  cancelTie(publication: Publication, { filter }: Subscription): void {
    if (!this.hasTies) return;
    const key = keyOf(publication);
    this.ties = this.ties.filter(
      ({ tie, subscription }) => tie!.key !== key || subscription.filter !== filter,
    );
  }

  /** Returns false if the message cannot be looked up again. */
  postpone(publication: Publication, subscription: Subscription | undefined): boolean {
    if (subscription === undefined || this.ties.length >= TIES_MAX) return false;
    const request = new RetainedRequest(NO_TURN);
    const tie = { topic: publication.topicBytes.toString('utf8'), key: keyOf(publication) };
    const again = { request, subscription, liveCount: 0, firstSeq: 0, cursor: NO_BYTES, tie };
    request.takeEffect([again]);
    this.ties.push(again);
    return true;
  }
}

/**
 * Subscriptions share a lookup only if they agree in being QoS 0, which needs no in-flight slot, and in being under
 * `$SYS/`. Only the first may have a cursor.
 */
function canShareLookup({ subscription: one }: Start, { subscription: other, cursor }: Start): boolean {
  return (
    cursor.length === 0 &&
    (one.qos === 0) === (other.qos === 0) &&
    isOfNode(one.filter) === isOfNode(other.filter)
  );
}
