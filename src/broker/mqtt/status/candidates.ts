import { assert } from '../../../common/base/assert.js';
import { Fifo } from '../../../common/base/fifo.js';
import { hashOfPayload } from '../message/payload-hash.js';
import { TICKS } from './bounds.js';
import type { StatusChecks } from './checks.js';
import type { LookupResult, StatusLookups } from './lookup.js';
import { digestOf, toDigest } from './repeat.js';
import type { NotedTopic, NotedTopics } from './topics.js';
import type { Sent, WatchedSession, Watches } from './watches.js';

/** The approximate memory of a delivery without its receivers, and of each receiver. */
const DELIVERY_BYTES = 250;
const RECEIVER_BYTES = 10;
/** Other retained messages leave this share of the bound to the checks of known statuses. */
const SHARE_OF_BOUND = 0.5;
const CANDIDATES_PER_TICK = 32_768; // @tiny 16 64

/** A list of sessions that only grows. Messages mostly go to the same sessions as the one before, and then share it. */
interface Receivers {
  readonly sessions: WatchedSession[];
  uses: number;
}

/** A message that was sent to the first `count` receivers. */
interface Delivery {
  readonly topic: NotedTopic;
  readonly sent: Sent;
  receivers: Receivers;
  count: number;
}

interface Candidate {
  readonly topic: NotedTopic;
  readonly deliveries: Delivery[];
  /** The number of deliveries that precede the running lookup. */
  coveredCount: number;
  queuedTick: number;
  /** True if the previous lookup has failed or timed out. */
  wasDelayed: boolean;
}

/**
 * Finds out which topics have a status, because a message does not say so.
 *
 * A topic is looked up once for all its receivers, who are only listed meanwhile. They get checks (checks.ts) if the
 * store has a status, unless all of them were sent just that.
 */
export class Candidates {
  private readonly topics: NotedTopics;
  private readonly watches: Watches;
  private readonly lookups: StatusLookups;
  private readonly checks: StatusChecks;
  private readonly byTopic = new Map<NotedTopic, Candidate>();
  private readonly queue = new Fifo<Candidate>();
  /** The delivery that may get further receivers. */
  private open: Delivery | null = null;

  constructor(topics: NotedTopics, watches: Watches, lookups: StatusLookups, checks: StatusChecks) {
    this.topics = topics;
    this.watches = watches;
    this.lookups = lookups;
    this.checks = checks;
  }

  /** Returns true if a topic's deliveries are listed here, and false if they go to the checks. */
  takes(topic: NotedTopic): boolean {
    return this.isListing(topic) || (topic.uses === 0 ? !topic.isStatus : this.byTopic.has(topic));
  }

  isListing(topic: NotedTopic): boolean {
    return topic === this.open?.topic;
  }

  /** Adds a receiver of the last message, if that takes no memory. */
  extend(session: WatchedSession): boolean {
    const { open } = this;
    if (open === null || !isNext(open, session)) return false;
    open.count++;
    return true;
  }

  add(session: WatchedSession, topic: NotedTopic, sent: Sent): void {
    const { open } = this;
    const isOpen = open !== null && open.sent === sent && open.topic === topic;
    if (isOpen && this.extend(session)) return;
    if (this.watches.admits(SHARE_OF_BOUND)) this.append(isOpen ? open : this.begin(topic, sent), session);
    else this.abandon(topic);
  }

  private begin(topic: NotedTopic, sent: Sent): Delivery {
    const receivers = this.open?.receivers ?? { sessions: [], uses: 0 };
    const delivery = (this.open = { topic, sent, receivers, count: 0 });
    receivers.uses++;
    this.watches.bytes += DELIVERY_BYTES;
    if (this.byTopic.get(topic)?.deliveries.push(delivery) !== undefined) return delivery;
    const candidate = { topic, deliveries: [delivery], coveredCount: 0, queuedTick: 0, wasDelayed: false };
    this.topics.use(topic);
    this.byTopic.set(topic, candidate);
    this.enqueue(candidate);
    return delivery;
  }

  private append(delivery: Delivery, session: WatchedSession): void {
    const { receivers, count } = delivery;
    if (count === receivers.sessions.length) this.list(receivers, session);
    else if (!isNext(delivery, session)) {
      delivery.receivers = { sessions: [], uses: 1 };
      for (let at = 0; at < count; at++) this.list(delivery.receivers, receivers.sessions[at]!);
      this.list(delivery.receivers, session);
      this.release(receivers);
    }
    delivery.count++;
  }

  private list({ sessions }: Receivers, session: WatchedSession): void {
    sessions.push(session);
    this.watches.use(session);
    this.watches.bytes += RECEIVER_BYTES;
  }

  private release(receivers: Receivers): void {
    if (--receivers.uses > 0) return;
    this.watches.bytes -= receivers.sessions.length * RECEIVER_BYTES;
    for (const { statusWatch } of receivers.sessions) this.watches.release(statusWatch!);
  }

  /** An incomplete list would name the wrong message as a session's last one. */
  private abandon(topic: NotedTopic): void {
    const candidate = this.byTopic.get(topic);
    if (candidate !== undefined) this.forget(candidate, candidate.deliveries.length);
  }

  private enqueue(candidate: Candidate): void {
    candidate.queuedTick = this.topics.ticks;
    this.queue.push(candidate);
  }

  tick(): void {
    const { queue } = this;
    if (queue.length === 0 || this.lookups.isFull) return;
    const due: Candidate[] = [];
    this.open = null;
    while (queue.length > 0 && due.length < CANDIDATES_PER_TICK) {
      if (queue.at(0)!.queuedTick + TICKS.settle > this.topics.ticks) break;
      const candidate = queue.shift()!;
      candidate.coveredCount = candidate.deliveries.length;
      due.push(candidate);
    }
    this.lookups.run(due, results => {
      for (const result of results) this.conclude(result);
    });
  }

  private conclude({ item: candidate, status, isPartial }: LookupResult<Candidate>): void {
    const { topic, deliveries } = candidate;
    assert(this.byTopic.get(topic) === candidate, 'a topic has one candidate, and that one lookup');
    if (status) {
      const hash = hashOfPayload(status.publication);
      const isStored = ({ sent }: Delivery) => sent.hash === hash && sent.publishedAtMs <= status.decidedMs;
      topic.isStatus = true;
      const isSettled = !isPartial && deliveries.every(isStored);
      for (const { sent, receivers, count } of deliveries)
        for (const session of receivers.sessions.slice(0, count))
          if (isSettled) this.checks.settle(session, { topic, ids: sent.ids }, digestOf(status.publication));
          else this.checks.add(session, topic, sent);
      this.forget(candidate, deliveries.length);
    } else if (status === null && (!isPartial || this.hasWaitedLong(candidate))) {
      if (candidate.wasDelayed) this.settleLatest(candidate);
      this.forget(candidate, candidate.coveredCount);
    }
    candidate.wasDelayed = isPartial || status === undefined;
    if (deliveries.length > 0) return this.enqueue(candidate);
    this.byTopic.delete(topic);
    this.topics.release(topic);
  }

  /** A node that has been cut off may yet store the latest message as a status, and resend it. */
  private settleLatest({ topic, deliveries }: Candidate): void {
    for (const { sent, receivers, count } of deliveries)
      if (sent.hash !== 'none' && sent.publishedAtMs === topic.retainedMs)
        for (const session of receivers.sessions.slice(0, count))
          this.checks.settle(session, { topic, ids: sent.ids }, toDigest(sent.hash, sent.publishedAtMs));
  }

  private hasWaitedLong({ deliveries }: Candidate): boolean {
    return this.topics.ticks - (deliveries.at(-1)?.sent.sentTick ?? 0) > TICKS.slowStore;
  }

  /** Removes the first deliveries of a candidate. */
  private forget(candidate: Candidate, count: number): void {
    this.open = null;
    candidate.coveredCount = 0;
    for (const { receivers } of candidate.deliveries.splice(0, count)) {
      this.watches.bytes -= DELIVERY_BYTES;
      this.release(receivers);
    }
  }
}

function isNext({ receivers: { sessions }, count }: Delivery, session: WatchedSession): boolean {
  return count < sessions.length && sessions[count] === session;
}
