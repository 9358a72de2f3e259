/**
 * Makes a subscriber end with the latest status of a topic (contract/fence.ts), where the broker's own delay or loss has
 * left it with an older one.
 *
 * The messages of a topic reach a session over different rings, links and queues, in any order. None is held back or
 * dropped for that reason. The retained store decides which status is the latest (retain/fence.ts), and that one is
 * repeated. A message need carry nothing for this, so it also covers those of older releases, and those in a stored queue.
 *
 * | the broker has | remedy |
 * | --- | --- |
 * | had no majority to store a status | dispatch/status-writes.ts tries again |
 * | sent a session an older status last | checks.ts compares it with the store, once candidates.ts has found the topic |
 * | answered a SUBSCRIBE before a first status was stored | scans.ts looks the filter up again, and opens checks |
 * | published a will before the last status of its connection | session/repeated-will.ts publishes it again |
 * | lost a status with a link | resends.ts sends it to that node, from log.ts, where it opens checks |
 *
 * Other retained messages cost one look into a filter (contract/retained-prefixes.ts). Where that does not suffice, they cost
 * one lookup for each topic, however many receivers it has.
 *
 * No repeat may follow a later message of its topic, with or without RETAIN. topics.ts remembers those messages.
 *
 * The times are in bounds.ts, and each is much longer than the one before:
 *
 * - `settle` is the wait before any comparison. A message that arrives within it costs no repeat.
 * - A resend covers `detection` before an outage, and begins `delay` after it, when the subscriptions are known again.
 *   A check waits for `delay` too before it takes a status for lost, or repeats one after a wait that has timed out.
 * - `slowStore` bounds the wait for a complete lookup.
 * - `write` bounds how late a status can be. Checks, scans and resends give up after it, and a quiet topic is forgotten.
 * - `absence` bounds the outages that the log covers.
 */
import type { RetainedPrefixes } from '../../../common/contract/retained-prefixes.js';
import { isResentId } from '../../../common/contract/will.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import type { Dispatcher, StatusListener } from '../dispatch/dispatcher.js';
import { forEachPacket } from '../message/batch.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { Tenant } from '../message/tenant.js';
import type { Cluster } from '../publish/cluster.js';
import { type StatusBounds, TICK_MS, TICKS } from './bounds.js';
import { Candidates } from './candidates.js';
import { StatusChecks } from './checks.js';
import { StatusLog } from './log.js';
import { StatusLookups } from './lookup.js';
import { isOutdated } from './repeat.js';
import { StatusResends } from './resends.js';
import { StatusScans } from './scans.js';
import { type NotedTopic, NotedTopics } from './topics.js';
import { type Sent, type StatusIo, type WatchedSession, Watches } from './watches.js';

const SYS = Buffer.from('$SYS/');

export class Statuses implements StatusListener {
  readonly topics: NotedTopics;
  readonly lookups: StatusLookups;
  private readonly io: StatusIo;
  private readonly watches: Watches;
  private readonly candidates: Candidates;
  private readonly checks: StatusChecks;
  private readonly scans: StatusScans;
  /** Null on a standalone node. */
  readonly resends: StatusResends | null;
  /** Without it, only a lookup tells whether a topic has a status. */
  private readonly prefixes: RetainedPrefixes | undefined;
  private lastSent: Sent | null = null;
  /** The live message whose receivers are being listed. */
  private lastListed: Publication | null = null;

  /** Connects itself to the dispatcher. */
  constructor(
    io: StatusIo,
    dispatcher: Dispatcher,
    cluster: Cluster | null,
    keys: HashKeys,
    bounds: StatusBounds,
  ) {
    const topics = new NotedTopics(keys, bounds.topics);
    const lookups = new StatusLookups(dispatcher.router, io.turns);
    this.io = io;
    this.prefixes = dispatcher.router.retainedPrefixes;
    this.topics = topics;
    this.lookups = lookups;
    this.watches = new Watches(io, topics, bounds.checks);
    this.checks = new StatusChecks(io, topics, this.watches, lookups, bounds, cluster !== null);
    this.candidates = new Candidates(topics, this.watches, lookups, this.checks);
    this.scans = new StatusScans(io, bounds.scans, (session, topicBytes, ids) =>
      this.add(session, topics.of(session.tenant, topicBytes), this.sentOf('none', 0, ids, false, false)),
    );
    this.resends =
      cluster && new StatusResends(cluster, new StatusLog(bounds.log), dispatcher, lookups, topics);
    dispatcher.statuses = this;
  }

  // -- Messages of this thread's publishers --------------------------------------------------------------------

  onPublished(status: Publication): void {
    this.resends?.onPublished(status);
  }

  onStoredLate(status: Publication): void {
    this.resends?.log.renew(status);
  }

  // -- Messages to this thread's sessions ----------------------------------------------------------------------

  onLive(publication: Publication, subscriptions: readonly Subscription[]): readonly Subscription[] {
    if (!publication.retain && !this.topics.isEmpty) this.onLiveUnretained(publication);
    return isResentId(publication.deduplicationId)
      ? this.onResent(publication, subscriptions)
      : subscriptions;
  }

  /** Such a message may not bring its time of publication, which is no later than now. */
  private onLiveUnretained(publication: Publication): void {
    const { topic, topicBytes, buffer, isMixed } = publication;
    const nowMs = this.io.turns.clusterMs();
    if (!isMixed) return this.topics.onUnretained(topic!.tenant, topicBytes, 0, topicBytes.length, nowMs);
    forEachPacket(publication, ({ topicStart, topicEnd }) =>
      this.topics.onUnretained(topic!.tenant, buffer, topicStart, topicEnd, nowMs),
    );
  }

  /** Opens checks for a status that a link may have lost. Returns the subscriptions that get it unchecked, for lack of memory. */
  private onResent(status: Publication, subscriptions: readonly Subscription[]): readonly Subscription[] {
    const topic = this.topics.of(status.topic!.tenant, status.topicBytes);
    const isLatest = topic.retainedMs <= status.publishedAtMs && !isOutdated(topic, status);
    topic.isStatus = true;
    return subscriptions.filter(({ subscriber, ids, qos }) => {
      // A request that waits for its response is no session, and needs no status.
      if (!('statusWatch' in subscriber)) return false;
      const session = subscriber as WatchedSession;
      const isQueued = session.storedQueue !== null && qos > 0 && status.qos > 0;
      if (isQueued || session.ended || this.checks.isSettled(session, { topic, ids }, status)) return false;
      if (!this.watches.admits(1)) return isLatest;
      this.add(session, topic, this.sentOf('none', status.publishedAtMs, ids, false, false));
      return false;
    });
  }

  /** Returns false if a message that was published with RETAIN must not be sent, because of a repeat. */
  admits(session: WatchedSession, publication: Publication, qos: number, ids: Sent['ids']): boolean {
    const { repeats } = this.checks;
    if (!repeats.notes.hasAny(session)) return true;
    const topic = this.topics.find(session.tenant, publication.topicBytes);
    return topic === undefined || repeats.admits(session, { topic, ids }, publication, qos);
  }

  /** Returns true if `admits` and `onSent` would do nothing for a message on the ordinary topic at [start, end). */
  ignores(session: WatchedSession, bytes: Uint8Array, start: number, end: number): boolean {
    if (this.checks.repeats.notes.hasAny(session) || !this.trustsFilter(session)) return false;
    return this.prefixes?.mayHaveStatus(session.tenant.name, bytes, start, end) === false;
  }

  /** Returns whether `onSent` may do more for this session than for any other, given a message from a complete lookup. */
  watchesSession(session: WatchedSession): boolean {
    return session.statusWatch !== null || this.scans.has(session);
  }

  /** Notes a message that was published or sent with RETAIN. A client may discard one that is resent at QoS 2. */
  onSent(
    session: WatchedSession,
    publication: Publication,
    ids: readonly number[] | null,
    mayBeDiscarded: boolean,
  ): void {
    if (publication.mayBeStatus === false && this.trustsFilter(session)) return;
    this.scans.onSent(session, publication);
    // An object that has been refilled with another message has no `mayBeStatus` yet.
    const isAsLast =
      publication === this.lastListed && publication.mayBeStatus !== null && ids === null && !mayBeDiscarded;
    if (!isAsLast || !this.candidates.extend(session)) this.note(session, publication, ids, mayBeDiscarded);
  }

  /**
   * A cluster's replica may lag. The filter then lacks a status that a stored queue brings, or that a partial lookup has missed.
   */
  private trustsFilter(session: WatchedSession): boolean {
    return !this.scans.has(session) && (session.storedQueue === null || this.prefixes?.isInCluster === false);
  }

  private mayBeStatus(session: WatchedSession, publication: Publication): boolean {
    publication.mayBeStatus ??=
      this.prefixes?.mayHaveStatus(session.tenant.name, publication.topicBytes) ?? true;
    return (publication.mayBeStatus || !this.trustsFilter(session)) && !isSys(publication);
  }

  private note(
    session: WatchedSession,
    publication: Publication,
    ids: readonly number[] | null,
    mayBeDiscarded: boolean,
  ): void {
    const { retain: isLive, publishedAtMs } = publication;
    this.lastListed = null;
    if (session.ended || !this.mayBeStatus(session, publication)) return;
    const isConfirmed = !isLive && session.retainedFeed?.mayBeOutdated === false;
    if (isConfirmed && !this.concernsCheck(session, publication)) return;
    const topic = this.topics.of(session.tenant, publication.topicBytes);
    const hash = hashOfPayload(publication);
    topic.retainedMs = Math.max(topic.retainedMs, publishedAtMs);
    this.add(session, topic, this.sentOf(hash, publishedAtMs, ids, isLive, mayBeDiscarded));
    if (isLive && ids === null && !mayBeDiscarded && this.candidates.isListing(topic))
      this.lastListed = publication;
  }

  /**
   * A message that was just read from the store needs no check, but may follow one that has. The topic of a recent one is
   * noted, because a late will may yet have it repeated.
   */
  private concernsCheck(
    { tenant, statusWatch }: WatchedSession,
    { topicBytes, publishedAtMs }: Publication,
  ): boolean {
    const { topics } = this;
    const isRecent = this.io.turns.clusterMs() - publishedAtMs < TICKS.write * TICK_MS;
    if (isRecent && topics.hasCapacity) topics.of(tenant, topicBytes);
    return statusWatch !== null && (topics.find(tenant, topicBytes)?.uses ?? 0) > 0;
  }

  private sentOf(
    hash: Sent['hash'],
    publishedAtMs: number,
    ids: readonly number[] | null,
    isLive: boolean,
    mayBeDiscarded: boolean,
  ): Sent {
    const { lastSent: last } = this;
    const isSameMessage =
      last?.hash === hash && last.publishedAtMs === publishedAtMs && last.isLive === isLive;
    if (isSameMessage && last.ids === ids && last.mayBeDiscarded === mayBeDiscarded) return last;
    const [sentMs, sentTick] = [this.io.turns.clusterMs(), this.topics.ticks];
    return (this.lastSent = { hash, publishedAtMs, ids, isLive, mayBeDiscarded, sentMs, sentTick });
  }

  private add(session: WatchedSession, topic: NotedTopic, sent: Sent): void {
    this.lastListed = null;
    if (this.candidates.takes(topic)) this.candidates.add(session, topic, sent);
    else this.checks.add(session, topic, sent);
  }

  // -- Sessions ------------------------------------------------------------------------------------------------

  /** Notes the topic of a will, because its first status may be delivered before it is retained. */
  onRetainedWill(tenant: Tenant, topic: string): void {
    this.prefixes?.addStatus(tenant.name, Buffer.from(topic));
  }

  /** Notes a lookup for new subscriptions that may have missed topics of its filters. */
  onPartialLookup(session: WatchedSession, filters: readonly string[]): void {
    this.scans.add(session, filters, session.retainedFeed!.seen.topics);
  }

  /** Must be called before an ended session closes its queue. The checks of a persistent session go on. */
  onEnded(session: WatchedSession): void {
    this.scans.remove(session);
    this.watches.onEnded(session);
  }

  tick(): void {
    this.lastSent = this.lastListed = null;
    this.topics.tick();
    this.resends?.tick();
    this.scans.pump();
    this.checks.tick();
    this.candidates.tick();
  }
}

/** Each node keeps its own messages below `$SYS/`, and none of them is a status. */
function isSys({ topicBytes }: Publication): boolean {
  return topicBytes[0] === SYS[0] && SYS.equals(topicBytes.subarray(0, SYS.length));
}
