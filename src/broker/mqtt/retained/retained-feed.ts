import { assert } from '../../../common/base/assert.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { exchangeCursors, markQueueEnd, type QueueMark } from '../delivery/inbox-requests.js';
import { type PageProgress, RetainedProgress } from '../delivery/retained-progress.js';
import type { Subscription } from '../message/subscription.js';
import { FeedOutput } from './feed-output.js';
import { FeedPace } from './feed-pace.js';
import type { FilterPage } from './filter-page.js';
import type { OrderedSession, OrderedStep } from './output-order.js';
import type { InsertOutcome } from './retained-inserts.js';
import { PAGE_BYTES, type PageReader } from './retained-lookups.js';
import {
  type Found,
  NO_TURN,
  type Repeat,
  RetainedRequest,
  type Start,
  skipsOwn,
  topicOf,
} from './retained-request.js';
import { keyOf } from './seen-messages.js';
import { lookupsOf, stateOfTenant } from './tenant-state.js';
import { readTopics } from './topic-reader.js';

/** A younger retained message may still be on its way to the session as a live message. */
const FRESH_MS = 1000;

/**
 * | state | the feed waits for | next states |
 * | --- | --- | --- |
 * | idle | subscriptions, its inserts, or the session's capacity | looking-up; marking after a refused insert |
 * | looking-up | a page | idle, flushing, marking |
 * | flushing | the live copies of the page's fresh messages, or its second reading | idle, marking |
 * | marking | the inbox to say where its queue ends | marked |
 * | marked | the session to be sent its queue up to `mark` | idle |
 */
type State =
  | { readonly name: 'idle' | 'looking-up' | 'flushing' | 'marking' }
  | { readonly name: 'marked'; readonly page: readonly Found[]; readonly mark: QueueMark };

const IDLE: State = { name: 'idle' };

/**
 * Looks up the retained messages of a session that has subscribed, or is owed some. The feed requests one page at a time, for
 * many filters together (feed-filters.ts), and the next when the session has taken the last (feed-pace.ts). A stored session
 * knows how far the feed has come (delivery/retained-progress.ts), and the feed of its next connection continues there, behind
 * the resumed queue.
 *
 * A page is sent (feed-output.ts) when the notes on live messages suffice to judge it:
 *
 * - A page with a fresh message waits for a flush of the cluster, so that the live copy comes first. If the live copy passes
 *   through the inbox and the retained one does not, the page also waits for the inbox's queue.
 * - The notes have a bound, beyond which only the topics of the present page are noted. Each page is then read again once its
 *   topics are watched, because it may lack a live message that was not noted.
 */
export class RetainedFeed extends FeedOutput implements PageReader {
  readonly pace: FeedPace;
  /**
   * True once a lookup was partial, so that it may lack earlier writes. The subscription began too
   * late for their live copies, so the feed's messages are compared with the store again (status/checks.ts).
   */
  mayBeOutdated = false;
  /** The subscriptions being looked up. Only the first one may have a cursor. */
  private current: readonly Start[] = [];
  /** The progress of the last page, until its messages are queued. It is undefined if some of them may be missing. */
  private reached: PageProgress | undefined;
  private state = IDLE;
  /** True if one of these inserts was refused. */
  private hasRefusal = false;
  /** The latest repair. */
  private repeat: Repeat | null = null;

  constructor(session: OrderedSession) {
    super(session);
    this.pace = new FeedPace(session);
  }

  // -- subscriptions -----------------------------------------------------------------------------------------

  /** Registers a SUBSCRIBE. `filters.add` must follow when it is in effect. */
  begin(step: OrderedStep): RetainedRequest {
    this.pace.isRepeat = false;
    return this.filters.expect(new RetainedRequest(step));
  }

  /** Records the progress of a subscription that has `OPTION.AWAITS_RETAINED`. */
  track(subscription: Subscription): RetainedProgress {
    const queue = this.session.storedQueue!;
    const progress = (queue.retainedProgress ??= new RetainedProgress(queue));
    progress.begin(subscription);
    return progress;
  }

  /** Continues the lookups that an earlier connection has left. The queue comes first, because its messages are older. */
  resume(filters: readonly string[]): void {
    const { session } = this;
    const subscriptions = filters.flatMap(filter => session.subscriptions.get(filter) ?? []);
    const request = this.filters.expect(new RetainedRequest(NO_TURN));
    for (const subscription of subscriptions) this.track(subscription).onStored(subscription);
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
      this.filters.add(
        request,
        starts.filter(start => this.filters.isWanted(start)),
      );
      this.awaitQueue([]);
    });
  }

  /** False if the feed waits at most for its messages to come back from the inbox. */
  get hasLookups(): boolean {
    const count = this.current.length + this.unsent.length + this.inserting;
    return this.state !== IDLE || count > 0 || !this.filters.isEmpty;
  }

  /**
   * Looks subscriptions up again, because they are owed messages (owed-topics.ts). The flush makes sure that the store has
   * retained the dropped messages. A stored queue comes first, because its messages are older.
   */
  repair(filters: readonly string[], repeat: Repeat): void {
    assert(!this.hasLookups, 'a repair begins between lookups');
    const { session, seen } = this;
    const request = this.filters.expect(new RetainedRequest(NO_TURN, repeat));
    const start = { request, liveCount: seen.liveCount, firstSeq: seen.lastSeq + 1, cursor: NO_BYTES };
    const subscriptions = filters.flatMap(filter => session.subscriptions.get(filter) ?? []);
    const starts = subscriptions
      .filter(({ group }) => group === null)
      .map(one => ({ ...start, subscription: one }));
    this.repeat = repeat;
    this.pace.isRepeat = true;
    this.state = { name: 'flushing' };
    session.flusher.cluster(outcome => {
      if (session.ended) return;
      if (outcome !== 'complete') repeat.onFailed();
      this.filters.add(request, outcome === 'complete' ? starts : []);
      if (session.queue.isStored) this.awaitQueue([]);
      else this.takePage([]);
    });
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
    const next = this.current[0] ?? this.filters.next;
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
    if (this.current.length === 0) this.current = this.filters.take();
    const { current } = this;
    if (current.length === 0) {
      if (!this.filters.isEmpty || this.inInbox.size + session.queue.queuedCount > 0) return;
      if (!this.filters.hasTies) this.close();
      else if (session.outputOrder === null) this.takeTies();
      return;
    }
    const { subscription, cursor } = current[0]!;
    if (!this.pace.hasTurn(subscription.qos)) return;
    this.state = { name: 'looking-up' };
    const size = this.pace.sizeOfPage(subscription.qos);
    lookupsOf(session).request({ filters: filtersOf(current), ...size, cursor }, this);
  }

  /** Begins the second lookups. The flush makes sure that the store has the live messages that were noted so far. */
  private takeTies(): void {
    const { filters, seen, session } = this;
    this.current = filters.takeTies();
    for (const start of this.current) {
      start.liveCount = seen.liveCount;
      start.firstSeq = seen.lastSeq + 1;
    }
    this.state = { name: 'flushing' };
    session.flusher.cluster(outcome => {
      if (outcome !== 'complete') this.putBack();
      this.takePage([]);
    });
  }

  private putBack(): void {
    this.filters.putBack(this.current);
    this.current = [];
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
    if (status === STATUS.NO_QUORUM) {
      this.putBack();
      return this.pump();
    }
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
    if (sentBytes > 0) this.pace.awaitShare([], sentBytes);
    this.pace.wasPlain = sentBytes > 0 && page.length === 0;
    let done = status === STATUS.OK ? pages.length : current.length;
    const next = pages.at(-1)?.cursor;
    const goesOn = next !== undefined && this.filters.isWanted(current[done - 1]!);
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
    if (session.outputOrder?.holds.isIdle !== false) this.seen.trim();
    this.seen.watch(() => page.map(topicOf), this.queuedTopics);
    this.state = { name: 'flushing' };
    if (this.seen.isIncomplete) this.confirm(page, [], proceed);
    else if (fresh.length === 0) proceed(page);
    // Another node may be gone, but the threads of a standalone node can only be late.
    else session.flusher.cluster(() => proceed(page), session.dispatcher.cluster === null ? Infinity : 0);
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
    return (
      (session.readAcl?.extentOf(subscription.filter) ?? 'all') === 'all' && this.filters.isWanted(start)
    );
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

  private takePage(page: readonly Found[]): void {
    if (this.session.ended) return;
    this.state = IDLE;
    if (page.length > 0) this.pace.awaitShare(page);
    for (const found of page) this.take(found);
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
