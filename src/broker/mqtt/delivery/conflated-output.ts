import { matches, overlaps } from '../../../common/topic/topic.js';
import { OutputWindow } from '../connection/output-window.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import { copiesOf } from '../routing/subscriber-list.js';
import type { Conflation, Viewer } from './conflation.js';
import { sendPaced } from './join-line.js';
import { type Change, isConflated, type Position } from './latest-messages.js';
import { countDenied, ordinarySubscriptionsTo } from './read-acl.js';
import type { QueueOwner } from './session-queue.js';

/** A slow session's conflated messages leave the rest of its window to its other messages. */
const WINDOW_SHARE = 3 / 4;
/** They are written in parts of this share, so that the window empties and refills evenly. */
const WRITE_SHARE = 1 / 4;
/** A session is parked after this many waiting messages. Time would not do, because their cost could hold up the ticks. */
const PARKED_FROM = 16;
/** A window that has just filled is measured this many times between the ticks, so that a burst on a fast link flows on. */
const QUICK_POLLS = 50;
/** A client that has received nothing for this many ticks is polled only once in as many. */
const STALLED_TICKS = 10;

/** The output of a clean session that has conflated topics (conflation.ts). */
export class ConflatedOutput implements Viewer {
  readonly session: QueueOwner;
  readonly window: OutputWindow;
  /** The cluster time since which the oldest waiting message may have waited. Undefined unless the session is behind. */
  waitingSinceMs: number | undefined;
  private readonly conflation: Conflation;
  /** A filter that covers the subscriptions which the session has had to conflated topics. */
  private scope: string | undefined;
  /** Null unless the session is behind. */
  private position: Position | null = null;
  /** The last change before the session fell behind, and before each subscription that it has made since. */
  private joinedSeq = 0;
  private subscribedSeqs: WeakMap<Subscription, number> | null = null;
  /** Half of what the client receives may be conflated messages, even if other messages keep its window full. */
  private creditBytes = 0;
  private creditedAtBytes = 0;
  /** The messages that `take` has taken since the session fell behind. */
  private taken = 0;
  private quickPolls = 0;
  private idleTicks = 0;

  constructor(session: QueueOwner, conflation: Conflation) {
    this.session = session;
    this.conflation = conflation;
    this.window = new OutputWindow(session.connection, () => this.watch());
  }

  /** True if the session's live messages at QoS 0 must be offered to `take` one by one. */
  get isBehind(): boolean {
    const { connection } = this.session;
    return this.position !== null || (connection.window !== null && connection.isBehind);
  }

  /** True if the session is being sent only the latest message of each topic. */
  get isSlow(): boolean {
    return this.position?.isSlow === true && !this.isHeld;
  }

  get hasWaiting(): boolean {
    return this.position !== null;
  }

  /** True while a new subscription's SUBACK and retained messages come first. */
  private get isHeld(): boolean {
    const { outputOrder } = this.session;
    return outputOrder?.isBusy === true && !outputOrder.holds.isIdle;
  }

  /** Returns whether a message at QoS 0 on this topic would wait for its turn. */
  wouldKeep(topic: string): boolean {
    const filters = this.position?.latest.filters ?? this.session.connection.policy.features.conflatedTopics;
    return this.isBehind && filters.some(filter => matches(filter, topic));
  }

  /** Takes a live message at QoS 0. Returns false if the caller must deliver it. */
  take(publication: Publication, isOwn: boolean): boolean {
    const { session } = this;
    const { connection } = session;
    if (this.position === null) {
      if (!this.isHeld && (!connection.isBehind || connection.catchUp())) return false;
      const { conflatedTopics } = connection.policy.features;
      if (session.ended || !isConflated(conflatedTopics, publication)) return false;
      this.position = this.conflation.join(session, conflatedTopics, this.scope ?? '#', publication);
      this.joinedSeq = this.position.passedSeq;
      this.taken = 0;
      this.creditedAtBytes = this.window.deliveredBytes;
      this.waitingSinceMs = session.turns.clusterMs();
      connection.starved = true;
      this.watch();
    } else if (!isConflated(this.position.latest.filters, publication)) return false;
    this.position.latest.record(publication).waiting++;
    if (++this.taken === PARKED_FROM) this.conflation.park(session);
    if (isOwn) this.noteOwn(publication);
    return true;
  }

  /**
   * Takes note of a live message without RETAIN that goes ahead through the queue. The queue may drop it, so a retained value that
   * it replaces here is owed until it is sent.
   */
  onQueued({ topic }: Publication, subscription: Subscription): void {
    const slot = this.position?.latest.byTopic.get(topic!.name);
    const value = slot?.replacedValue;
    if (value && value.seq > Math.max(this.seqBefore(subscription), this.position!.passedSeqOf(slot)))
      this.session.owe(topic!.name, value);
  }

  /** Notes a message that the session has published, because it may be kept for other sessions. */
  noteOwn(publication: Publication): void {
    const latest = this.position?.latest;
    if (latest !== undefined && isConflated(latest.filters, publication))
      latest.record(publication).publisher = this.session.clientId;
  }

  /** Notes those of the session's filters that may get conflated messages. Only then does its window need pings to see through proxies. */
  addFilters(filters: readonly string[]): void {
    const { socket, policy } = this.session.connection;
    for (const filter of filters) {
      if (!policy.features.conflatedTopics.some(topics => overlaps(topics, filter))) continue;
      if (this.scope === undefined) socket.followDelivery?.();
      this.scope = commonFilter(this.scope ?? filter, filter);
    }
  }

  /** A new subscription gets none of the waiting messages, unless it replaces an `old` one that would. */
  onSubscribed(subscription: Subscription, old: Subscription | undefined): void {
    this.addFilters([subscription.filter]);
    if (this.position === null) return;
    const seq = old === undefined ? this.position.latest.seq : this.seqBefore(old);
    (this.subscribedSeqs ??= new WeakMap()).set(subscription, seq);
  }

  private seqBefore(subscription: Subscription): number {
    return this.subscribedSeqs?.get(subscription) ?? this.joinedSeq;
  }

  /** Returns whether a subscription gets a live message on a topic from here, which its retained message must not repeat or undo. */
  supersedes(subscription: Subscription, { topicBytes }: Publication): boolean {
    const change = this.position?.latest.latestOf(topicBytes.toString('utf8'));
    if (change === undefined || change.seq <= this.seqBefore(subscription)) return false;
    return change.copy.qos === 0 || subscription.qos === 0;
  }

  /** Returns whether a message on a topic may still wait here. */
  mayHold(topic: string): boolean {
    const { position } = this;
    return position !== null && (position.latest.latestOf(topic)?.seq ?? 0) > position.passedSeq;
  }

  /** Sends waiting messages as far as the window allows. It must not be called during a delivery. */
  pump(): void {
    const { session, position, window } = this;
    if (position === null || this.isHeld) return;
    const { connection } = session;
    const earnedBytes = (window.deliveredBytes - this.creditedAtBytes) / 2;
    this.creditedAtBytes = window.deliveredBytes;
    this.creditBytes = Math.min(this.creditBytes + earnedBytes, window.bytes / 2);
    const untilBytes = connection.sentBytes + window.bytes * (position.isSlow ? WRITE_SHARE : 1);
    const { passedSeq } = position;
    while (connection.sentBytes < untilBytes && this.hasRoom(position)) {
      const change = position.next();
      if (change === undefined) return this.leave();
      this.send(change);
    }
    if (position.passedSeq > passedSeq) this.waitingSinceMs = session.turns.clusterMs();
    connection.starved = true;
  }

  private hasRoom({ isSlow }: Position): boolean {
    const { session } = this;
    const { connection } = session;
    if (session.queue.canSendNow(0) && this.window.freeBytes(isSlow ? WINDOW_SHARE : 1) > 0) return true;
    const isOpen = connection.openSocket !== null && !connection.throttle?.holdsOutput;
    return isOpen && this.creditBytes > 0 && this.window.allowsShare;
  }

  private send(change: Change): void {
    const { session } = this;
    const { copy, topic, seq } = change;
    const matching = ordinarySubscriptionsTo(session, topic);
    const older = matching.filter(one => this.seqBefore(one) < seq);
    // A later subscription to the topic may have brought a newer retained message.
    if (older.length === 0 || (change.isReplaced && older.length < matching.length)) return;
    const readable = older.filter(one => session.readAcl?.allows(one, topic) !== false);
    const isOwn = change.publisher === session.clientId;
    const copies = copiesOf(isOwn ? readable.filter(one => !one.noLocal) : readable);
    if (copies.length === 0 && change.waiting > 0) {
      change.waiting--;
      if (readable.length === 0) countDenied(session, copy);
    }
    // A message of QoS 1 or 2 has gone ahead through the queue, and has settled the topic.
    const hasGoneAhead =
      copy.qos > 0 || (change.isReplaced && this.position!.latest.queuedSeqOf(topic) > seq);
    for (const subscription of copies) {
      if (hasGoneAhead && subscription.qos > 0) continue;
      change.waiting--;
      this.creditBytes = Math.max(0, this.creditBytes - copy.topicBytes.length - copy.payloadBytes);
      session.retainedFeed?.seen.note(copy, subscription.ids);
      sendPaced(session, copy, subscription);
    }
  }

  /** Gives up the waiting messages, of which there are none unless the session has ended. */
  leave(): void {
    if (this.position !== null) this.conflation.leave(this.session);
    this.position = this.subscribedSeqs = null;
    this.waitingSinceMs = undefined;
  }

  // -- Waiting for room in the window --------------------------------------------------------------------------

  private watch(): void {
    const { polled } = this.conflation;
    if (polled.has(this)) return;
    polled.add(this);
    this.idleTicks = 0;
    const isPolling = this.quickPolls > 0;
    this.quickPolls = QUICK_POLLS;
    if (!isPolling) this.pollSoon();
  }

  private pollSoon(): void {
    const { turns } = this.session;
    if (!turns.windowPoll.isOn) return;
    turns.windowPoll.after(() => {
      const waits = this.resume();
      if (!waits) this.conflation.polled.delete(this);
      this.quickPolls = waits ? this.quickPolls - 1 : 0;
      if (this.quickPolls > 0) this.pollSoon();
    });
  }

  poll(): boolean {
    if (++this.idleTicks > STALLED_TICKS && this.idleTicks % STALLED_TICKS !== 0) return !this.session.ended;
    return this.resume();
  }

  /** Returns whether messages may still wait. */
  private resume(): boolean {
    const { connection, ended } = this.session;
    if (ended) return false;
    if (this.window.measure()) this.idleTicks = 0;
    connection.resumeSending();
    return this.isBehind;
  }
}

/** Returns a filter that covers both, and keeps the levels in which they agree. */
function commonFilter(one: string, other: string): string {
  const [levels, others] = [one.split('/'), other.split('/')];
  const common: string[] = [];
  for (let at = 0; at < Math.max(levels.length, others.length); at++) {
    if ((levels[at] ?? '#') === '#' || (others[at] ?? '#') === '#') return [...common, '#'].join('/');
    common.push(levels[at] === others[at] ? levels[at]! : '+');
  }
  return common.join('/');
}
