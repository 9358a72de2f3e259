import { assert } from '../../../common/base/assert.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { decodeOrigin } from '../../../common/contract/origin.js';
import { matches } from '../../../common/topic/topic.js';
import { isLivePart, isStoredPart } from '../delivery/handover.js';
import { exchangeCursors, markQueueEnd, type QueueMark } from '../delivery/inbox-requests.js';
import { MemoryQueue } from '../delivery/memory-queue.js';
import { countDenied } from '../delivery/read-acl.js';
import { type PageProgress, RetainedProgress } from '../delivery/retained-progress.js';
import { isLookedUp, markAsLookedUp } from '../message/looked-up.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { Tenant } from '../message/tenant.js';
import type { FilterPage } from './filter-page.js';
import type { OrderedSession, OrderedStep } from './output-order.js';
import { type InsertOutcome, RetainedInserts } from './retained-inserts.js';
import { isOfNode, PAGE_BYTES, type PageReader } from './retained-lookups.js';
import { NO_TURN, type Repeat, RetainedRequest, type Start } from './retained-request.js';
import { keyOf, SeenMessages } from './seen-messages.js';
import { lookupsOf, stateOfTenant } from './tenant-state.js';
import { readTopics } from './topic-reader.js';

/** A page is large enough to keep a socket busy, and small enough to wait in memory. */
const PAGE_MESSAGES = 128; // @tiny 1 4
/** The size after a page that was sent in shared packets, which enter no queue. */
const PLAIN_PAGE_MESSAGES = 2048; // @tiny 2 8
/** A page holds at most `queueMessagesMax` divided by this number. */
const QUEUE_DIVISOR = 4;
/** One lookup holds at most this many filters, and ends once they exceed this many characters. */
const FILTERS_MAX = 1024; // @tiny 1 2
const FILTER_LENGTH_MAX = 64 * 1024; // @tiny 8 32
/** A younger retained message may still be on its way to the session as a live message. */
const FRESH_MS = 1000;
/** At most this many skipped messages wait for a second lookup. */
const TIES_MAX = 4096;
/** The bytes of a PUBLISH beside its topic and payload, and the least bytes that a page counts as. */
const HEAD_BYTES = 8;
const SHARED_PAGE_BYTES_MIN = 1024;
/** After the drop of a live message, the feed takes only its share for this long. */
const YIELD_MS = 500;
/** The feed's share of a link that live messages fill. Beside conflated ones it is smaller, so that their values stay fresh. */
const SHARE_DIVISOR = 2;
const CONFLATED_SHARE_DIVISOR = 4;
const NO_IDS: readonly number[] = [];

/** A retained message that a lookup has found for a subscription. */
interface Found {
  readonly publication: Publication;
  readonly start: Start;
}

/**
 * | state | the feed waits for | next states |
 * | --- | --- | --- |
 * | idle | subscriptions, its inserts, or the session's capacity | looking-up; marking after a refused insert |
 * | looking-up | a page | idle, flushing, marking |
 * | flushing | the live copies of the page's fresh messages | idle, marking |
 * | marking | the inbox to say where its queue ends | marked |
 * | marked | the session to be sent its queue up to `mark` | idle |
 */
type State =
  | { readonly name: 'idle' | 'looking-up' | 'flushing' | 'marking' }
  | { readonly name: 'marked'; readonly page: readonly Found[]; readonly mark: QueueMark };

const IDLE: State = { name: 'idle' };

/**
 * Sends retained messages to a session that has subscribed. The feed requests one page at a time, for many filters
 * together, and requests the next only when the session has taken the last, so the receiver sets the pace. For a
 * persistent session, QoS 1 and 2 messages pass through its inbox like all others, so that packet ids have a single
 * source. The next page is then requested when the inbox has the last and the session has capacity. The queue therefore
 * holds at most two pages of retained messages. The stored session knows how far the feed has come
 * (delivery/retained-progress.ts), and the feed of its next connection continues there, behind the resumed queue.
 *
 * If live messages leave the session no capacity, it gets the next page all the same once it has taken twice the size of
 * the last. Retained and live messages then share a slow link evenly.
 *
 * A page may serve several SUBSCRIBE packets, and the messages of each wait for its SUBACK (output-order.ts). Once later
 * answers may pass a SUBSCRIBE, its removed and replaced subscriptions are not looked up, so lookups cannot pile up.
 *
 * A live message may arrive before an older retained message of its topic, which must not be sent last. The feed
 * therefore notes the live messages from the SUBSCRIBE until its own last message is sent, and skips older ones. If both
 * have the same millisecond, it skips the retained one too, but looks it up again at the end. If the store still has it,
 * it is the newer one and is sent then. The same holds for a retained message that would pass an older live one.
 *
 * These notes have a bound, beyond which only the topics of the present page are noted. Each page is then read again once
 * its topics are watched, because it may lack a live message that was not noted.
 *
 * A lookup can also find a message that the subscription receives live, because it was published at that moment. The
 * feed skips it. A page with a fresh message waits for a flush of the cluster, so that the live copy comes first. If
 * the live copy passes through the inbox and the retained one does not, the page also waits for the inbox's queue.
 * With No Local, the feed also skips a message that the session itself has published in the meantime [MQTT-3.8.3-3].
 * A resumed or repeated lookup cannot know those, and skips all that are stored with the client's id (contract/origin.ts).
 */
export class RetainedFeed implements PageReader {
  readonly seen: SeenMessages;
  /**
   * True once a lookup was partial, so that it may lack earlier writes. The subscription began too
   * late for their live copies, so the feed's messages are compared with the store again (status/checks.ts).
   */
  mayBeOutdated = false;
  private readonly session: OrderedSession;
  private readonly messagesMax: number;
  /** The SUBSCRIBE packets that are not in effect yet, or follow one that is not. */
  private readonly subscribing = new Fifo<RetainedRequest>();
  /** The subscriptions that have not been looked up yet, in order. */
  private readonly waiting = new Map<Subscription, Start>();
  /** The subscriptions being looked up. Only the first one may have a cursor. */
  private current: readonly Start[] = [];
  /** The second lookups of skipped messages. */
  private readonly ties: Start[] = [];
  /** The progress of the last page, until its messages are queued. It is undefined if some of them may be missing. */
  private reached: PageProgress | undefined;
  private state = IDLE;
  /** The messages that do not pass through the inbox, and wait for their SUBACK. */
  private readonly unsent = new Fifo<Found>();
  /** The number of messages whose INBOX_INSERT is unanswered. */
  private inserting = 0;
  /** True if one of these inserts was refused. */
  private hasRefusal = false;
  /**
   * The subscriptions of the messages that were inserted into the inbox and have not come back yet, by topic. The
   * inbox may drop one, which the feed learns only through `awaitQueue`.
   */
  private readonly inInbox = new Map<string, Start[]>();
  /** The starts of the subscriptions that may have messages in a transient session's queue. */
  private starts: WeakMap<Subscription, Start> | null = null;
  /** The subscriptions whose lookups have been inherited, by their heirs. */
  private origins: WeakMap<Subscription, Subscription> | null = null;
  /** The bytes that the client has taken, and its messages of QoS 1 and 2, at which the next page is due without capacity. */
  private dueAtBytes = 0;
  private dueAtMessages = 0;
  private yieldsUntilMs = 0;
  /** True while the feed only makes up for dropped messages. */
  private isRepeat = false;
  /** The latest repair. */
  private repeat: Repeat | null = null;
  /** True if the last page was sent in packets that other sessions share. */
  private wasPlain = false;

  constructor(session: OrderedSession) {
    this.session = session;
    this.seen = new SeenMessages(session.connection.policy.limits.connectionBufferBytesMax);
    this.awaitShare([]);
    const share = Math.ceil(session.connection.policy.limits.queueMessagesMax / QUEUE_DIVISOR);
    this.messagesMax = Math.min(PAGE_MESSAGES, share);
  }

  get tenant(): Tenant {
    return this.session.tenant;
  }

  // -- subscriptions -----------------------------------------------------------------------------------------

  /** Registers a SUBSCRIBE. `add` must follow when it is in effect. */
  begin(step: OrderedStep): RetainedRequest {
    const request = new RetainedRequest(step);
    this.isRepeat = false;
    this.subscribing.push(request);
    return request;
  }

  /** Queues the subscriptions of a SUBSCRIBE for lookup. The caller then calls `pump`. */
  add(request: RetainedRequest, starts: readonly Start[]): void {
    const { subscribing } = this;
    request.takeEffect(starts);
    if (request.repeat === undefined) request.effectiveMs = this.session.turns.clusterMs();
    while (subscribing.at(0)?.starts) for (const start of subscribing.shift()!.starts!) this.enqueue(start);
  }

  /** Records the progress of a subscription that has `OPTION.AWAITS_RETAINED`. */
  track(subscription: Subscription): RetainedProgress {
    const queue = this.session.storedQueue!;
    const progress = (queue.retainedProgress ??= new RetainedProgress(queue));
    progress.begin(subscription);
    return progress;
  }

  /** Lets the lookup of a replaced subscription go on, because `heir` gets no retained messages of its own. */
  inherit(replaced: Subscription, heir: Subscription): void {
    (this.origins ??= new WeakMap()).set(heir, this.originOf(replaced));
  }

  /** Continues the lookups that an earlier connection has left. The queue comes first, because its messages are older. */
  resume(filters: readonly string[]): void {
    const { session } = this;
    const subscriptions = filters.flatMap(filter => session.subscriptions.get(filter) ?? []);
    const request = new RetainedRequest(NO_TURN);
    for (const subscription of subscriptions) this.track(subscription).onStored(subscription);
    this.subscribing.push(request);
    // The resumed queue may have retained messages that an earlier connection has looked up.
    this.mayBeOutdated = true;
    this.state = { name: 'marking' };
    const unknown = subscriptions.map(({ filter }) => ({ filter, cursor: NO_BYTES }));
    exchangeCursors(session.storedQueue!, unknown, stored => {
      if (session.ended) return;
      const cursors = new Map(stored.map(({ filter, cursor }) => [filter, Buffer.from(cursor)]));
      const starts = subscriptions.map(subscription => {
        const cursor = cursors.get(subscription.filter) ?? NO_BYTES;
        session.storedQueue!.retainedProgress?.onResumed(subscription, cursor);
        return { request, subscription, liveCount: 0, firstSeq: 1, cursor };
      });
      this.add(
        request,
        starts.filter(start => this.isWanted(start)),
      );
      this.awaitQueue([]);
    });
  }

  /** False if the feed waits at most for its messages to come back from the inbox. */
  get hasLookups(): boolean {
    const { subscribing, waiting, current, unsent } = this;
    const count = subscribing.length + waiting.size + current.length + unsent.length + this.inserting;
    return this.state !== IDLE || count > 0;
  }

  /**
   * Looks subscriptions up again, because they are owed messages (owed-topics.ts). The flush makes sure that the store has
   * retained the dropped messages. A stored queue comes first, because its messages are older.
   */
  repair(filters: readonly string[], repeat: Repeat): void {
    assert(!this.hasLookups, 'a repair begins between lookups');
    const { session, seen } = this;
    const request = new RetainedRequest(NO_TURN, repeat);
    const start = { request, liveCount: seen.liveCount, firstSeq: seen.lastSeq + 1, cursor: NO_BYTES };
    const subscriptions = filters.flatMap(filter => session.subscriptions.get(filter) ?? []);
    const starts = subscriptions
      .filter(({ group }) => group === null)
      .map(one => ({ ...start, subscription: one }));
    this.repeat = repeat;
    this.isRepeat = true;
    this.subscribing.push(request);
    this.state = { name: 'flushing' };
    session.flusher.cluster(outcome => {
      if (session.ended) return;
      if (outcome !== 'complete') repeat.onFailed();
      this.add(request, outcome === 'complete' ? starts : []);
      if (session.queue.isStored) this.awaitQueue([]);
      else this.takePage([]);
    });
  }

  private enqueue(start: Start): void {
    const { waiting } = this;
    if (this.isWanted(start) && !waiting.has(start.subscription)) waiting.set(start.subscription, start);
    else start.request.endLookup();
  }

  /** Cancels the lookup for a subscription if it is no longer wanted. */
  prune(subscription: Subscription): void {
    const start = this.waiting.get(this.originOf(subscription));
    if (start === undefined || this.isWanted(start)) return;
    this.waiting.delete(start.subscription);
    start.request.endLookup();
  }

  /** A subscription that has ended still gets its messages before the later answers, unless its rights must be checked. */
  private isWanted({ subscription, request }: Start): boolean {
    return (request.step.isOrdered && this.session.readAcl === null) || this.goesOn(subscription);
  }

  /** Returns whether a subscription is still in effect, or has passed its lookup on to one that is. */
  private goesOn(subscription: Subscription): boolean {
    const current = this.session.subscriptions.get(subscription.filter);
    return current !== undefined && this.originOf(current) === this.originOf(subscription);
  }

  /** Returns the subscription whose lookup this one continues, which may be itself. */
  private originOf(subscription: Subscription): Subscription {
    return this.origins?.get(subscription) ?? subscription;
  }

  /** True while lookups are likely to be late. A refused one is repeated, so an old refusal is out of date. */
  get lacksMajority(): boolean {
    const { tenant, turns } = this.session;
    const { noQuorumMs } = stateOfTenant(tenant);
    return noQuorumMs > 0 && turns.monotonicMs() - noQuorumMs < 2 * TIMINGS.retainedLookupMs;
  }

  /** Returns whether the rest of a SUBSCRIBE's messages waits for the client's acknowledgements. */
  awaitsAcknowledgement(request: RetainedRequest): boolean {
    if (!this.session.queue.isWindowFull) return false;
    if (request.awaitsInbox || this.state.name === 'marked') return true;
    const next: Start | undefined = this.current[0] ?? this.waiting.values().next().value;
    return this.state === IDLE && next !== undefined && next.subscription.qos > 0;
  }

  // -- lookups -----------------------------------------------------------------------------------------------

  /** Sends what the session can take, and continues with what has waited for it. */
  pump(): void {
    const { session, state } = this;
    if (session.ended) return;
    if (state.name === 'marked' && session.storedQueue!.hasReached(state.mark)) {
      if (state.mark.lastSeq >= 0) this.forgetDropped();
      return this.takePage(state.page);
    }
    this.sendResponded();
    if (session.outputOrder === null) this.requestPage();
    else session.outputOrder.advance();
  }

  /** Requests the next page if the session has capacity, and removes the feed from the session when it is done. */
  requestPage(): void {
    const { session } = this;
    if (session.ended || this.state !== IDLE || this.inserting + this.unsent.length > 0) return;
    if (this.current.length === 0) this.current = this.takeFilters();
    const { current } = this;
    if (current.length === 0) {
      if (this.subscribing.length + this.inInbox.size + session.queue.queuedCount > 0) return;
      if (this.ties.length === 0) session.retainedFeed = null;
      else if (session.outputOrder === null) this.takeTies();
      return;
    }
    const { qos } = current[0]!.subscription;
    if (!this.hasTurn(qos)) return;
    this.state = { name: 'looking-up' };
    const { connection } = session;
    // A page leaves room for live messages. Powers of two let sessions with similar windows share their lookups.
    const { connectionBufferBytesMax } = connection.policy.limits;
    const isPlain = this.wasPlain && qos === 0 && connectionBufferBytesMax >= 4 * PAGE_BYTES;
    const bufferBytes = this.isRepeat ? connectionBufferBytesMax : Infinity;
    const bytesMax = Math.min(
      PAGE_BYTES,
      2 ** Math.floor(Math.log2((connection.window?.bytes ?? bufferBytes) / 4)),
    );
    const messagesMax = isPlain ? PLAIN_PAGE_MESSAGES : this.messagesMax;
    const { cursor } = current[0]!;
    lookupsOf(session).request({ filters: filtersOf(current), messagesMax, bytesMax, cursor }, this);
  }

  /** Limits the feed to its share for a while, because it may take the room of the live messages. */
  onLiveDropped(): void {
    this.yieldsUntilMs = this.session.turns.clusterMs() + YIELD_MS;
  }

  /** Returns whether the next page may be requested. */
  private hasTurn(qos: number): boolean {
    const { connection, queue, conflated, turns } = this.session;
    // A repeat that took the room of live messages would cause the next one.
    if (this.isRepeat) {
      connection.starved = true;
      // The messages in flight count against the limits of a stored queue.
      if (queue.isStored && qos > 0 && queue.inflightCount >= this.messagesMax) return false;
      return connection.overflow === null && connection.unsentBytes === 0 && queue.canSendNow(qos);
    }
    const mustYield = conflated?.isSlow || turns.clusterMs() < this.yieldsUntilMs;
    return (queue.canSendNow(qos) && !mustYield) || this.isShareDue(qos);
  }

  private get takenBytes(): number {
    const { window, writtenBytes } = this.session.connection;
    return window?.deliveredBytes ?? writtenBytes;
  }

  private awaitShare(page: readonly Found[], sentBytes = 0): void {
    const { connection, conflated } = this.session;
    let [bytes, acknowledged] = [sentBytes, 0];
    for (const found of page) {
      bytes += HEAD_BYTES + found.publication.topicBytes.length + found.publication.payloadBytes;
      if (qosOf(found) > 0) acknowledged++;
    }
    const divisor = conflated?.isSlow ? CONFLATED_SHARE_DIVISOR : SHARE_DIVISOR;
    this.dueAtBytes = this.takenBytes + divisor * Math.max(bytes, SHARED_PAGE_BYTES_MIN);
    this.dueAtMessages =
      connection.sentQos1 + connection.sentQos2 + SHARE_DIVISOR * Math.max(1, acknowledged);
  }

  /** Messages of QoS 1 and 2 wait in the queue, which must therefore have moved as well, unless it is empty. */
  private isShareDue(qos: number): boolean {
    const { connection, queue } = this.session;
    if (this.takenBytes < this.dueAtBytes || connection.throttle?.holdsOutput) return false;
    if (connection.window?.allowsShare === false) return false;
    if (qos === 0 || (queue.nextPublishedAtMs === undefined && !queue.isWindowFull)) return true;
    // A stored queue that is at its limit would lose the page for good.
    const { strictLimits, queueDropPolicy } = connection.policy.limits;
    if (queue.isStored && (strictLimits !== 0 || queueDropPolicy === 'oldest')) return false;
    return connection.sentQos1 + connection.sentQos2 >= this.dueAtMessages;
  }

  /** Takes the next subscriptions that can be looked up together. */
  private takeFilters(): readonly Start[] {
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

  /** Begins the second lookups. The flush makes sure that the store has the live messages that were noted so far. */
  private takeTies(): void {
    const { ties, seen, session } = this;
    const count = ties.findIndex(
      (start, at) => at === PAGE_MESSAGES || (at > 0 && !canShareLookup(ties[0]!, start)),
    );
    this.current = ties.splice(0, count < 0 ? ties.length : count);
    for (const start of this.current) {
      start.liveCount = seen.liveCount;
      start.firstSeq = seen.lastSeq + 1;
    }
    this.state = { name: 'flushing' };
    session.flusher.cluster(outcome => {
      if (outcome !== 'complete') {
        ties.push(...this.current);
        this.current = [];
      }
      this.takePage([]);
    });
  }

  /** Requests the page again after the store thread died. Its replacement has the same messages. */
  onLost(): void {
    this.onAnswered();
    this.pump();
  }

  private onAnswered(): void {
    assert(this.state.name === 'looking-up', 'a feed has one lookup at a time');
    this.state = IDLE;
  }

  onPage(status: Status, pages: readonly FilterPage[], isPartial: boolean): void {
    this.onAnswered();
    const { current, session } = this;
    if (session.ended) return;
    stateOfTenant(session.tenant).noQuorumMs = status === STATUS.NO_QUORUM ? session.turns.monotonicMs() : 0;
    if (status === STATUS.NO_QUORUM) return this.retryLater();
    this.mayBeOutdated ||= isPartial;
    if (isPartial) {
      session.onPartialLookup(filtersOf(current));
      this.repeat?.onFailed();
    }
    const page: Found[] = [];
    const freshMs = session.turns.clusterMs() - FRESH_MS;
    let sentBytes = 0;
    for (const [at, one] of pages.entries()) {
      const start = current[at]!;
      const isPlain = page.length === 0 && one.newestMs <= freshMs && this.needsNoChecks(start);
      const bytes = isPlain ? one.sendTo(session) : 0;
      sentBytes += bytes;
      if (bytes > 0) continue;
      start.request.onFound(one.messages.length);
      for (const message of one.messages) page.push({ publication: message.cloneForRepublish(), start });
    }
    if (sentBytes > 0) this.awaitShare([], sentBytes);
    this.wasPlain = sentBytes > 0 && page.length === 0;
    let done = status === STATUS.OK ? pages.length : current.length;
    const next = pages.at(-1)?.cursor;
    const goesOn = next !== undefined && this.isWanted(current[done - 1]!);
    if (goesOn) done--;
    for (let at = 0; at < done; at++) current[at]!.request.endLookup();
    if (goesOn) current[done]!.cursor = next!;
    this.current = current.slice(done);
    if (status === STATUS.OK)
      this.reached = progressOf(current.slice(0, done), goesOn ? current[done] : undefined);
    const fresh = page.filter(({ publication }) => publication.publishedAtMs > freshMs);
    const proceed = (kept: readonly Found[]): void => {
      if (this.mayOvertakeInbox(fresh) || this.repeatsInserted(kept)) this.awaitQueue(kept);
      else this.takePage(kept);
    };
    this.seen.watch(() => page.map(topicOf), this.inInbox);
    this.state = { name: 'flushing' };
    if (this.seen.isIncomplete) this.confirm(page, [], proceed);
    else if (fresh.length > 0) session.flusher.cluster(() => proceed(page));
    else proceed(page);
  }

  /** Adds to `kept` the messages that the store still has. The session has been offered those that have replaced the others. */
  private confirm(page: readonly Found[], kept: Found[], done: (kept: readonly Found[]) => void): void {
    if (page.length === 0) return done(kept);
    readTopics(this.session, page.map(topicOf), PAGE_BYTES, values => {
      const unread = page.findIndex(found => !values.has(topicOf(found)));
      for (const found of unread < 0 ? page : page.slice(0, unread)) {
        const value = values.get(topicOf(found));
        if (value !== undefined && keyOf(value) === keyOf(found.publication)) kept.push(found);
        else found.start.request.endMessage();
      }
      this.confirm(unread < 0 ? [] : page.slice(unread), kept, done);
    });
  }

  /** Returns whether a subscription takes older messages now, at QoS 0, and `admit` would pass them all. */
  private needsNoChecks(start: Start): boolean {
    const { session } = this;
    const { subscription, request, tie } = start;
    if (subscription.qos > 0 || subscription.ids !== null || tie !== undefined) return false;
    if (skipsOwn(start) || request.repeat !== undefined) return false;
    if (!request.step.hasResponded || !this.seen.isEmpty || this.mayBeOutdated) return false;
    if (session.queue.isStored || session.watchesRetained || session.conflated?.hasWaiting) return false;
    return (session.readAcl?.extentOf(subscription.filter) ?? 'all') === 'all' && this.isWanted(start);
  }

  /** Takes a page when the session has been sent all that its queue has now. */
  private awaitQueue(page: readonly Found[]): void {
    assert(this.inserting === 0, 'the end of the queue follows all inserts of the feed');
    this.state = { name: 'marking' };
    markQueueEnd(this.session.storedQueue!, mark => {
      this.state = { name: 'marked', page, mark };
      this.pump();
    });
  }

  /** Returns whether a message could be mistaken for an earlier one of its topic, which the inbox may have dropped. */
  private repeatsInserted(page: readonly Found[]): boolean {
    if (this.inInbox.size === 0 || this.session.ended) return false;
    return page.some(({ publication }) => this.inInbox.has(publication.topicBytes.toString('utf8')));
  }

  /** Stops waiting for the inserted messages that have not come back, although the end of the queue has. */
  private forgetDropped(): void {
    for (const { request } of [...this.inInbox.values()].flat()) request.endInserted();
    this.inInbox.clear();
  }

  /** Returns whether a message would be sent at QoS 0 while its live copy takes the inbox for an overlapping filter. */
  private mayOvertakeInbox(found: readonly Found[]): boolean {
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

  /** Moves the current subscriptions to the back of the queue, because the store timed out waiting for a quorum. */
  private retryLater(): void {
    const { current } = this;
    this.current = [];
    for (const start of current)
      if (start.tie === undefined) this.enqueue(start);
      else this.ties.push(start);
    this.pump();
  }

  // -- messages ----------------------------------------------------------------------------------------------

  private takePage(page: readonly Found[]): void {
    const { queue, ended } = this.session;
    if (ended) return;
    this.state = IDLE;
    if (page.length > 0) this.awaitShare(page);
    for (const found of page) {
      const { publication, start } = found;
      if (!queue.isStored || qosOf(found) === 0) this.unsent.push(found);
      else if (this.admit(found)) this.insert(publication, start, qosOf(found));
      else start.request.endMessage();
    }
    const progress = this.session.storedQueue?.retainedProgress;
    if (this.inserting > 0) progress?.onInserting();
    else {
      const reached = this.takeReached();
      if (reached !== undefined) progress?.onSkipped(reached);
    }
    this.pump();
  }

  private takeReached(): PageProgress | undefined {
    const { reached } = this;
    this.reached = undefined;
    return reached;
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
    if (!this.isWanted(start) || this.isSuperseded(publication, start)) return false;
    if (subscription.noLocal && seen.isOwn(publication)) return false;
    if (session.conflated?.supersedes(subscription, publication)) return false;
    markAsLookedUp(publication);
    if (session.readAcl?.allows(subscription, publication.topicBytes.toString('utf8')) !== false) return true;
    countDenied(session, publication);
    return false;
  }

  private isSuperseded(publication: Publication, start: Start | undefined): boolean {
    const { seen, session } = this;
    if (start?.request.repeat?.owes(publication, start.subscription) === false) return true;
    const current = start && session.subscriptions.get(start.subscription.filter);
    const result = seen.supersedes(publication, start, current);
    if (result === true) return true;
    // A live message that is held would be sent after this one.
    const mayOvertake =
      session.outputOrder?.held.isIdle === false && start && seen.followsLive(publication, start);
    if (result !== 'tie' && mayOvertake !== true) return false;
    // A replacement has its own lookup, so a second one on its behalf would send the message twice.
    if (current !== undefined && !this.goesOn(start!.subscription)) return true;
    return this.postpone(publication, current) || result === 'tie';
  }

  /** Returns false if the message cannot be looked up again. */
  private postpone(publication: Publication, subscription: Subscription | undefined): boolean {
    if (subscription === undefined || this.ties.length >= TIES_MAX) return false;
    const request = new RetainedRequest(NO_TURN);
    const tie = { topic: publication.topicBytes.toString('utf8'), key: keyOf(publication) };
    const again = { request, subscription, liveCount: 0, firstSeq: 0, cursor: NO_BYTES, tie };
    request.takeEffect([again]);
    this.ties.push(again);
    return true;
  }

  /** Sends the messages whose SUBACK has been sent. */
  sendResponded(): void {
    const { unsent, session } = this;
    while (unsent.at(0)?.start.request.step.hasResponded) {
      const found = unsent.at(0)!;
      const { publication, start } = found;
      const qos = qosOf(found);
      // Only a message that has left the overflow settles its topic.
      if (start.request.repeat !== undefined && session.connection.overflow !== null) return;
      unsent.shift();
      start.request.endMessage();
      if (!this.admit(found)) continue;
      const { subscription } = start;
      if (qos === 0)
        session.write(publication, 0, 0, 0, 1, subscription.ids); // [MQTT-3.3.1-8]
      else {
        assert(
          session.queue instanceof MemoryQueue,
          'a stored queue gets its retained messages from the inbox',
        );
        (this.starts ??= new WeakMap()).set(subscription, start);
        session.queue.offerRetained(publication, subscription, qos);
      }
    }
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

  get isEnded(): boolean {
    return this.session.ended;
  }

  onInserted(outcome: InsertOutcome): void {
    this.hasRefusal ||= outcome !== 'stored';
    if (outcome === 'failed') {
      this.reached = undefined;
      this.repeat?.onFailed();
    }
    if (--this.inserting === 0) {
      const reached = this.takeReached();
      this.session.storedQueue!.retainedProgress?.onInserted(reached);
    }
    if (this.inserting === 0 && this.hasRefusal && !this.session.ended) {
      this.hasRefusal = false;
      // Sessions share an insert, so the refusal may have been that of another queue.
      this.awaitQueue([]);
    }
    this.pump();
  }

  /** Returns whether a message from a transient session's queue should still be sent with the flag `retain`. */
  shouldSendQueued(publication: Publication, retain: number, subscription: Subscription): boolean {
    if (!isLookedUp(publication, retain)) return true;
    return !this.isSuperseded(publication, this.starts?.get(subscription));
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
    return !this.isSuperseded(publication, start);
  }
}

function filtersOf(starts: readonly Start[]): string[] {
  return starts.map(({ subscription, tie }) => tie?.topic ?? subscription.filter);
}

/** A second lookup says nothing about the other messages of its subscription. */
function progressOf(finished: readonly Start[], next: Start | undefined): PageProgress {
  return {
    finished: finished.flatMap(({ subscription, tie }) => (tie === undefined ? subscription : [])),
    next: next?.tie === undefined ? next : undefined,
  };
}

/** Returns whether a lookup has No Local, and has begun after its SUBSCRIBE. */
function skipsOwn({ subscription, request, tie }: Start): boolean {
  return subscription.noLocal && request.step === NO_TURN && tie === undefined;
}

const topicOf = ({ publication }: Found): string => publication.topicBytes.toString('utf8');

function qosOf({ publication, start }: Found): number {
  return Math.min(publication.qos, start.subscription.qos);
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
