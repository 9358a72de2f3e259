import { Fifo } from '../../../common/base/fifo.js';
import { matches } from '../../../common/topic/topic.js';
import { END_OF_LINE, takePlace } from '../connection/line.js';
import type { StoredDelivery, Verdict } from '../delivery/stored-delivery.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { OrderedSession } from './output-order.js';
import type { RetainedRequest, Start } from './retained-request.js';

/** The held messages take at most `connectionBufferBytesMax` divided by this number. */
const BUFFER_DIVISOR = 2;
/** With more new filters than this, a stored message is assumed to match, because the search would block the thread. */
const COMPARED_MAX = 64; // @tiny 1 2

interface Hold {
  readonly request: RetainedRequest;
  readonly place: number;
  /** The size of the messages between this hold and the next. */
  bytes: number;
}

/**
 * Holds a session's line (connection/line.ts) from the first live message of a new subscription on, until its retained messages
 * are sent. Later messages of other subscriptions wait too, and so keep their order. Shared subscriptions never wait.
 *
 * When the retained messages wait for acknowledgements, the hold ends for QoS 0. It ends for all when its SUBSCRIBE is overdue,
 * or when the messages would outgrow the session's buffer or queue, or the thread's account.
 */
export class Holds {
  /** The place of the first hold for QoS 0, and for the others. */
  readonly from = [END_OF_LINE, END_OF_LINE];
  /** The sequence number of the last message from the inbox that was held. */
  lastSeq = 0;
  private readonly session: OrderedSession;
  /** The new subscriptions by filter, and in the order of their start. */
  private readonly starts = new Map<string, Start>();
  private readonly started = new Fifo<Start>();
  private readonly holds: Hold[] = [];
  private bytes = 0;
  /**
   * The SUBSCRIBE for which each held message from the inbox waits, if it has its own. The inbox lags behind the live path, so a
   * place would not tell which subscriptions are older than the message.
   */
  private readonly stored = new Fifo<RetainedRequest | undefined>();

  constructor(session: OrderedSession) {
    this.session = session;
  }

  get isIdle(): boolean {
    return this.started.length + this.holds.length + this.stored.length === 0;
  }

  /** Holds the messages of a subscription from now on. */
  expect(start: Start): void {
    if (!start.request.step.isOrdered) return;
    this.starts.set(start.subscription.filter, start);
    this.started.push(start);
  }

  /** Takes a message from the live path before it joins the line. Returns whether it is held there. */
  take(publication: Publication, subscription: Subscription, qos: number): boolean {
    const { queue, io, tenant } = this.session;
    const { costBytes } = publication;
    const request = this.requestFor(subscription);
    if (qos === 0 ? holdsAll(request) : holdsAcknowledged(request)) this.begin(request!);
    if (this.from[Math.min(qos, 1)] === END_OF_LINE) return false;
    this.count(costBytes);
    if (
      this.fits &&
      (qos > 0 ? queue.hasSpareCapacity(costBytes) : io.heldMemory.admits(costBytes, tenant.name))
    )
      return true;
    this.expire(Number.POSITIVE_INFINITY);
    this.sendDue();
    return false;
  }

  private requestFor({ filter, parts }: Subscription): RetainedRequest | undefined {
    if (parts === null) return this.starts.get(filter)?.request;
    return latestOf(parts.flatMap(part => this.starts.get(part.filter) ?? []));
  }

  /** Decides on a live message from the inbox. It waits while it is unknown whether it is older than a new subscription. */
  takeStored({ seq, entry: { head } }: StoredDelivery, publication: Publication): Verdict {
    if (head.isShared || seq <= this.lastSeq) return 'send';
    const { handover } = this.session.storedQueue!;
    const starts = this.startsFor(publication).filter(
      ({ request, subscription }) => holdsAcknowledged(request) && !handover?.isUnstored(subscription),
    );
    if (starts.some(({ firstSeq }) => firstSeq === undefined)) return 'wait';
    const request = latestOf(starts.filter(({ firstSeq }) => seq >= firstSeq!));
    if (request === undefined && this.stored.length === 0) return 'send';
    if (request !== undefined) this.begin(request);
    this.lastSeq = seq;
    this.stored.push(request);
    this.count(publication.costBytes);
    if (publication.retain) this.session.retainedFeed?.seen.note(publication, head.ids, seq, true);
    return 'held';
  }

  private startsFor({ topicBytes }: Publication): Start[] {
    const { started } = this;
    if (started.length > COMPARED_MAX) return [started.at(0)!, started.at(started.length - 1)!];
    const topic = topicBytes.toString('utf8');
    return [...this.starts.values()].filter(({ subscription }) => matches(subscription.filter, topic));
  }

  private begin(request: RetainedRequest): void {
    if (this.holds.some(hold => hold.request === request)) return;
    const { from } = this;
    const place = takePlace();
    this.holds.push({ request, place, bytes: 0 });
    // Only `sendDue` ends a hold, because it also sends what has waited.
    if (holdsAll(request) && from[0] === END_OF_LINE) from[0] = place;
    if (from[1] === END_OF_LINE) from[1] = place;
  }

  private count(bytes: number): void {
    const last = this.holds.at(-1);
    if (last === undefined) return;
    last.bytes += bytes;
    this.bytes += bytes;
  }

  private get fits(): boolean {
    const { connection, io } = this.session;
    const { connectionBufferBytesMax } = connection.policy.limits;
    return io.pressure.mayReadAhead && this.bytes * BUFFER_DIVISOR <= connectionBufferBytesMax;
  }

  /** Stops holding messages for the SUBSCRIBE packets that are due at `nowMs`. */
  expire(nowMs: number): void {
    for (let at = 0; at < this.started.length; at++) {
      const { request } = this.started.at(at)!;
      if (request.step.dueMs <= nowMs) request.holdsLive = false;
    }
  }

  /** Ends the holds that are over, and sends their messages. */
  sendDue(): void {
    const { session, holds, stored, started, starts } = this;
    if (stored.length > 0 && !this.fits) this.expire(Number.POSITIVE_INFINITY);
    const before = [...this.from, stored.length, started.length];
    // An earlier hold keeps the messages of a later one.
    while (holds.length > 0 && !holdsAcknowledged(holds[0]!.request)) this.bytes -= holds.shift()!.bytes;
    this.from[0] = holds.find(({ request }) => holdsAll(request))?.place ?? END_OF_LINE;
    this.from[1] = holds[0]?.place ?? END_OF_LINE;
    for (; stored.length > 0 && !holdsAcknowledged(stored.at(0)); stored.shift())
      if (!session.ended) session.storedQueue!.putBackHeld();
    while (started.length > 0 && !holdsAcknowledged(started.at(0)!.request)) {
      const start = started.shift()!;
      if (starts.get(start.subscription.filter) === start) starts.delete(start.subscription.filter);
    }
    // The inbox's next message may have waited for one of these subscriptions.
    if (session.ended || [...this.from, stored.length, started.length].every((now, at) => now === before[at]))
      return;
    session.connection.line?.pump();
    session.queue.pump();
  }
}

/** Returns whether the messages of every QoS wait for a SUBSCRIBE. */
function holdsAll(request: RetainedRequest | undefined): boolean {
  return request?.holdsLive === true && request.step.isOrdered;
}

/** Returns whether the QoS 1 and 2 messages wait for a SUBSCRIBE. */
function holdsAcknowledged(request: RetainedRequest | undefined): boolean {
  return request?.holdsLive === true && (request.step.isOrdered || !request.isDone);
}

function latestOf(starts: readonly Start[]): RetainedRequest | undefined {
  let latest: RetainedRequest | undefined;
  for (const { request } of starts)
    if (latest === undefined || request.number > latest.number) latest = request;
  return latest;
}
