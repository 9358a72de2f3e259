import { assert } from '../../../common/base/assert.js';
import { Fifo } from '../../../common/base/fifo.js';
import { matches } from '../../../common/topic/topic.js';
import { sendHeldQos0 } from '../delivery/qos0.js';
import type { StoredDelivery, Verdict } from '../delivery/stored-delivery.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { OrderedSession } from './output-order.js';
import type { RetainedRequest, Start } from './retained-request.js';

/** The held messages take at most `connectionBufferBytesMax` divided by this number, so that they fit when they pass. */
const BUFFER_DIVISOR = 2;
/** With more new filters than this, a stored message is assumed to match, because the search would block the thread. */
const COMPARED_MAX = 64; // @tiny 1 2

interface Held {
  /** The SUBSCRIBE for which the message waits. It is undefined if the message only waits for earlier messages. */
  readonly request: RetainedRequest | undefined;
  readonly qos: number;
  readonly bytes: number;
  /** Null for a message from the inbox, which its `InboxQueue` keeps. */
  readonly copy: { readonly publication: Publication; readonly subscription: Subscription } | null;
}

/**
 * Holds the live messages of new subscriptions until their retained messages are sent. Later messages of other
 * subscriptions wait behind them, so that the session's messages keep their order. Shared subscriptions never wait.
 *
 * When the retained messages wait for acknowledgements, QoS 0 messages pass. The others need the same acknowledgements,
 * and so stay behind. All pass when their SUBSCRIBE is overdue, or when they would outgrow the session's buffer or queue, or
 * the thread's account.
 */
export class HeldMessages {
  private readonly session: OrderedSession;
  /** The new subscriptions by filter, and in the order of their start. */
  private readonly starts = new Map<string, Start>();
  private readonly started = new Fifo<Start>();
  private readonly messages = new Fifo<Held>();
  /** The QoS 1 and 2 messages that later QoS 0 messages may pass. */
  private readonly behindWindow = new Fifo<Held>();
  private bytes = 0;
  /** The number of held messages that a transient session may have to queue. */
  private queuedCount = 0;
  private storedCount = 0;
  /** The sequence number of the last message from the inbox that was held. */
  lastSeq = 0;

  constructor(session: OrderedSession) {
    this.session = session;
  }

  get isIdle(): boolean {
    return this.started.length + this.messages.length + this.behindWindow.length === 0;
  }

  /** Holds the messages of a subscription from now on. */
  expect(start: Start): void {
    if (!start.request.step.isOrdered) return;
    this.starts.set(start.subscription.filter, start);
    this.started.push(start);
  }

  /** Takes a message from the live path. Returns false if the caller must deliver it. */
  take(publication: Publication, subscription: Subscription, qos: number): boolean {
    const request = this.requestFor(subscription);
    const isBehind = this.messages.length > 0 || (qos > 0 && this.behindWindow.length > 0);
    if (!isBehind && !(qos === 0 ? holdsAll(request) : holdsAcknowledged(request))) return false;
    const bytes = publication.costBytes;
    const mayQueue = qos === 0 || this.session.queue.hasSpareCapacity(this.bytes + bytes, this.queuedCount);
    const { io, tenant } = this.session;
    const copy =
      mayQueue && this.fits(this.bytes + bytes) ? io.heldMemory.hold(publication, tenant.name) : null;
    if (copy === null) {
      this.expire(Number.POSITIVE_INFINITY);
      this.sendDue();
      return false;
    }
    if (qos > 0) this.queuedCount++;
    this.add({ request, qos, bytes, copy: { publication: copy, subscription } });
    return true;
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
    if (request === undefined && this.storedCount === 0) return 'send';
    this.lastSeq = seq;
    this.storedCount++;
    this.add({ request, qos: head.qos, bytes: publication.costBytes, copy: null });
    this.passLaterRequests(request);
    if (publication.retain) this.session.retainedFeed?.seen.note(publication, head.ids, seq, true);
    return 'held';
  }

  /**
   * Moves the stored message that was just added before the live messages that wait for a later SUBSCRIBE. Behind them, it
   * would follow the retained messages of that SUBSCRIBE, which may be newer.
   */
  private passLaterRequests(own: RetainedRequest | undefined): void {
    const { messages } = this;
    const last = messages.length - 1;
    let place = last;
    for (let at = last - 1; at >= 0 && messages.at(at)!.copy !== null; at--)
      if ((messages.at(at)!.request?.number ?? -1) > (own?.number ?? -1)) place = at;
    if (place === last) return;
    const stored = messages.at(last)!;
    for (let at = last; at > place; at--) messages.set(at, messages.at(at - 1)!);
    messages.set(place, stored);
  }

  private startsFor({ topicBytes }: Publication): Start[] {
    const { started } = this;
    if (started.length > COMPARED_MAX) return [started.at(0)!, started.at(started.length - 1)!];
    const topic = topicBytes.toString('utf8');
    return [...this.starts.values()].filter(({ subscription }) => matches(subscription.filter, topic));
  }

  private add(held: Held): void {
    this.bytes += held.bytes;
    (this.messages.length > 0 || holdsAll(held.request) ? this.messages : this.behindWindow).push(held);
  }

  private fits(bytes: number): boolean {
    const { connection, io } = this.session;
    return (
      io.pressure.mayReadAhead && bytes * BUFFER_DIVISOR <= connection.policy.limits.connectionBufferBytesMax
    );
  }

  /** Stops holding messages for the SUBSCRIBE packets that are due at `nowMs`. */
  expire(nowMs: number): void {
    for (let at = 0; at < this.started.length; at++) {
      const { request } = this.started.at(at)!;
      if (request.step.dueMs <= nowMs) request.holdsLive = false;
    }
  }

  /** Sends the messages that no longer have to wait. */
  sendDue(): void {
    const { messages, behindWindow, started, starts } = this;
    if (this.storedCount > 0 && !this.fits(this.bytes)) this.expire(Number.POSITIVE_INFINITY);
    while (behindWindow.length > 0 && !holdsAcknowledged(behindWindow.at(0)!.request))
      this.send(behindWindow.shift()!);
    while (messages.length > 0 && !holdsAll(messages.at(0)!.request)) {
      const held = messages.shift()!;
      if (held.qos > 0 && (behindWindow.length > 0 || holdsAcknowledged(held.request)))
        behindWindow.push(held);
      else this.send(held);
    }
    assert(
      messages.length + behindWindow.length > 0 || this.bytes + this.queuedCount + this.storedCount === 0,
      'only held messages are counted',
    );
    const count = started.length;
    while (started.length > 0 && !holdsAcknowledged(started.at(0)!.request)) {
      const start = started.shift()!;
      if (starts.get(start.subscription.filter) === start) starts.delete(start.subscription.filter);
    }
    // The inbox's next message may have waited for one of these subscriptions.
    if (started.length < count && !this.session.ended) this.session.storedQueue?.pump();
  }

  private send({ qos, bytes, copy }: Held): void {
    const { session } = this;
    this.bytes -= bytes;
    if (copy === null) {
      this.storedCount--;
      if (!session.ended) session.storedQueue!.sendOvertaken();
      return;
    }
    if (qos > 0) this.queuedCount--;
    session.io.heldMemory.release(copy.publication, session.tenant.name);
    if (session.ended) session.io.drops.count('session_gone');
    else if (qos === 0) sendHeldQos0(session, copy.publication, copy.subscription);
    else session.queue.offer(copy.publication, copy.subscription, qos);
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
