import { assert } from '../../../common/base/assert.js';
import { Fifo } from '../../../common/base/fifo.js';
import { STATUS_REPEATS } from '../../../common/base/metrics.js';
import type { WaitOutcome } from '../../../common/base/wait-group.js';
import { isNewer, ORDER_SKEW_MS } from '../../../common/contract/fence.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import { type StatusBounds, TICK_MS, TICKS } from './bounds.js';
import { addTo, type DeviceStatus, type LookupResult, type StatusLookups } from './lookup.js';
import {
  type Copies,
  checkCaughtUp,
  digestOf,
  isOutdated,
  isQueued,
  lowestOf,
  type RepeatResult,
  Repeats,
  subscriptionFor,
  toDigest,
} from './repeat.js';
import { SessionNotes } from './session-notes.js';
import type { NotedTopic, NotedTopics } from './topics.js';
import type { Sent, StatusIo, Watch, WatchedSession, Watches } from './watches.js';

/** The approximate memory of a check, and of the note that it leaves. */
const CHECK_BYTES = 300;
const SETTLED_BYTES = 60;
const NEWEST_HASHES_MAX = 16;
const CHECKS_PER_TICK = 32_768; // @tiny 16 64

/**
 * | state | the check |
 * | --- | --- |
 * | waiting | is in the queue until its topic is quiet |
 * | comparing | waits for its lookup, or for the repeat that follows |
 * | outdated | is comparing, but a further message was sent, so that it has to wait again |
 * | closed | has ended |
 */
type State = 'waiting' | 'comparing' | 'outdated' | 'closed';
type Verdict = 'close' | 'retry' | 'repeat';

/** The last message with RETAIN that a session was sent on a topic, until the store has confirmed it. */
class Check implements Copies {
  readonly watch: Watch;
  readonly topic: NotedTopic;
  readonly ids: readonly number[] | null;
  /** The cluster time at which the first message was sent. */
  readonly openedMs: number;
  state: State = 'waiting';
  /** The latest time of publication among the messages. */
  newestMs = 0;
  /** The time of publication of the last message. */
  lastMs = 0;
  /** The payloads that were sent with that time, which does not order them. A full list stands for any payload. */
  newestHashes: number[] = [];
  /** The hash of the last payload that the client has taken. It is 'ambiguous' if the client may have taken either of two. */
  hash: Sent['hash'] | 'ambiguous' = 'none';
  /** The digest of the last message, if that was a live one. */
  liveDigest: number | undefined;
  /** The tick from which a newer status has been expected in the ordinary way, or 0. */
  expectedTick = 0;
  /** True once a message was sent that the client cannot discard as a duplicate. */
  hasCertainMessage = false;
  sentTick: number;
  queuedTick = 0;
  dueTick = 0;

  constructor(watch: Watch, topic: NotedTopic, { ids, sentMs, sentTick }: Sent) {
    this.watch = watch;
    this.topic = topic;
    this.ids = ids;
    this.openedMs = sentMs;
    this.sentTick = sentTick;
  }

  note({ hash, mayBeDiscarded, publishedAtMs, isLive, sentTick }: Sent): void {
    if (publishedAtMs > this.newestMs) [this.newestMs, this.newestHashes] = [publishedAtMs, []];
    this.dueTick = sentTick + TICKS.settle;
    if (this.state === 'comparing') this.state = 'outdated';
    if (hash === 'none') return;
    if (publishedAtMs === this.newestMs && this.newestHashes.length < NEWEST_HASHES_MAX)
      this.newestHashes = this.newestHashes.concat(hash);
    this.hash = mayBeDiscarded && this.hasCertainMessage && hash !== this.hash ? 'ambiguous' : hash;
    this.liveDigest = isLive ? toDigest(hash, publishedAtMs) : undefined;
    this.lastMs = publishedAtMs;
    this.expectedTick = 0;
    this.hasCertainMessage ||= !mayBeDiscarded;
    this.sentTick = sentTick;
  }
}

/** The checks that one lookup of a topic serves. */
interface TopicChecks {
  readonly topic: NotedTopic;
  readonly checks: readonly Check[];
}

type Mismatch = readonly [Check, DeviceStatus];

/**
 * Compares the last message with RETAIN that a session was sent on a topic with the store, once the topic is quiet. It
 * sends the stored message behind it if all of this holds:
 *
 * - The stored message is a status, and has another payload. If it is concurrent with others (retain/fence.ts), the last
 *   message was also published before it.
 * - The store has decided on a message at least as recent as those that were sent. A replica that lags, or a write that
 *   has failed, therefore brings no old status back.
 * - The topic has had no later message without RETAIN.
 * - The stored message is not on its way: the cluster has been flushed, and the session has caught up with its queue.
 *
 * A repeated status is checked like any other message.
 */
export class StatusChecks {
  readonly repeats: Repeats;
  private readonly io: StatusIo;
  private readonly topics: NotedTopics;
  private readonly watches: Watches;
  private readonly lookups: StatusLookups;
  /** The statuses with which each comparison has ended, so that their resends repeat nothing. A standalone node gets no resends. */
  private readonly settled: SessionNotes<number | readonly number[]> | null;
  private readonly repeatedBytesMax: number;
  private readonly bySession = new Map<WatchedSession, Map<string, Check>>();
  private readonly queue = new Fifo<Check>();
  private repeatedBytes = 0;

  constructor(
    io: StatusIo,
    topics: NotedTopics,
    watches: Watches,
    lookups: StatusLookups,
    bounds: StatusBounds,
    isInCluster: boolean,
  ) {
    this.io = io;
    this.topics = topics;
    this.watches = watches;
    this.lookups = lookups;
    this.settled = isInCluster ? new SessionNotes(bounds.notes, SETTLED_BYTES) : null;
    this.repeats = new Repeats(bounds.notes);
    this.repeatedBytesMax = bounds.repeats;
  }

  add(session: WatchedSession, topic: NotedTopic, sent: Sent): void {
    const check = this.bySession.get(session)?.get(keyOf(topic, sent.ids)) ?? this.open(session, topic, sent);
    check?.note(sent);
  }

  /** Notes that a session needs no repeat of a status, nor of its last message, which may be stored later. */
  settle(session: WatchedSession, { topic, ids }: Copies, digest: number, lastDigest = digest): void {
    this.settled?.set(session, keyOf(topic, ids), lastDigest === digest ? digest : [digest, lastDigest]);
  }

  isSettled(session: WatchedSession, { topic, ids }: Copies, status: Publication): boolean {
    const note = this.settled?.get(session, keyOf(topic, ids));
    return typeof note === 'object' ? note.includes(digestOf(status)) : note === digestOf(status);
  }

  private open(session: WatchedSession, topic: NotedTopic, sent: Sent): Check | undefined {
    if (!this.watches.admits(1)) return undefined;
    const check = new Check(this.watches.use(session), topic, sent);
    this.bySession.set(
      session,
      (this.bySession.get(session) ?? new Map()).set(keyOf(topic, sent.ids), check),
    );
    this.topics.use(topic);
    this.watches.bytes += CHECK_BYTES;
    this.enqueue(check);
    return check;
  }

  private close(check: Check): void {
    const { watch, topic, ids } = check;
    assert(check.state !== 'closed', 'a check ends once');
    check.state = 'closed';
    const ofSession = this.bySession.get(watch.session)!;
    ofSession.delete(keyOf(topic, ids));
    if (ofSession.size === 0) this.bySession.delete(watch.session);
    this.watches.bytes -= CHECK_BYTES;
    this.watches.release(watch);
    this.topics.release(topic);
  }

  private enqueue(check: Check): void {
    check.state = 'waiting';
    check.queuedTick = this.topics.ticks;
    this.queue.push(check);
  }

  /** A check without a result waits as long as it has lasted, up to a bound. */
  private retry(check: Check): void {
    const { ticks } = this.topics;
    assert(check.state === 'comparing' || check.state === 'outdated', 'a check is in the queue once');
    if (check.state === 'comparing') check.dueTick = ticks + Math.min(ticks - check.sentTick, TICKS.delay);
    this.enqueue(check);
  }

  tick(): void {
    const { queue } = this;
    const { ticks } = this.topics;
    if (queue.length === 0) return;
    const due = new Map<NotedTopic, Check[]>();
    for (let left = Math.min(queue.length, CHECKS_PER_TICK); left > 0; left--) {
      if (queue.at(0)!.queuedTick + TICKS.settle > ticks) break;
      const check = queue.shift()!;
      check.state = 'comparing';
      if (check.watch.isGone) this.close(check);
      else if (check.dueTick > ticks || this.lookups.isFull) this.enqueue(check);
      else addTo(due, check.topic, check);
    }
    const items = Array.from(due, ([topic, checks]) => ({ topic, checks }));
    this.lookups.run(items, results => this.compare(results));
  }

  // -- Comparing -----------------------------------------------------------------------------------------------

  private compare(results: readonly LookupResult<TopicChecks>[]): void {
    const mismatches = new Map<Watch, Mismatch[]>();
    for (const { item, status, isPartial } of results) {
      if (status !== undefined && !isPartial) item.topic.isStatus = status !== null;
      for (const check of item.checks) {
        const verdict = status === undefined ? 'retry' : this.judge(check, status);
        const digest = status ? digestOf(status.publication) : check.liveDigest;
        if (digest !== undefined && verdict === 'close')
          this.settle(check.watch.session, check, digest, check.liveDigest);
        if (verdict === 'retry' || !this.mayConclude(check, verdict, isPartial)) this.retry(check);
        else if (verdict === 'close') this.close(check);
        else if (this.reserve(status!)) addTo(mismatches, check.watch, [check, status!]);
        else this.retry(check);
      }
    }
    for (const [watch, some] of mismatches) this.repeatWhenCaughtUp(watch, some);
  }

  /** A wrong repeat is checked again, and a wrong end is final, so a repeat trusts a time-out sooner. */
  private mayConclude(
    { state, sentTick, watch }: Check,
    verdict: 'close' | 'repeat',
    hasTimedOut: boolean,
  ): boolean {
    // This node may be cut off, and a queued repeat would then follow the messages of the client's next connection.
    if (hasTimedOut && verdict === 'repeat' && watch.session.ended) return false;
    const waitTicks = verdict === 'close' ? TICKS.slowStore : TICKS.delay;
    return state === 'comparing' && (!hasTimedOut || this.topics.ticks - sentTick > waitTicks);
  }

  private judge(check: Check, status: DeviceStatus | null): Verdict {
    // Other retained messages are never repeated.
    if (status === null) return 'close';
    const { ticks } = this.topics;
    const { session } = check.watch;
    const { publication, decidedMs, isConcurrent } = status;
    // The store lags behind the session, or has lost a write.
    if (decidedMs < check.newestMs) return ticks - check.sentTick > TICKS.write ? 'close' : 'retry';
    // The session has this status, from this check's last message or from before the check.
    if (hashOfPayload(publication) === check.hash) return 'close';
    if (check.hash === 'none' && this.isSettled(session, check, publication)) return 'close';
    // The session has a message that is as recent, or more so.
    const isAsRecent = check.lastMs + ORDER_SKEW_MS >= publication.publishedAtMs;
    if (isConcurrent && check.liveDigest !== undefined && isAsRecent) return 'close';
    if (isOutdated(check.topic, publication)) return 'close';
    // The status was overtaken or missed.
    if (!isStillToCome(publication, check)) return 'repeat';
    // The next connection gets it from the queue, unless it has QoS 0.
    if (session.ended) return 'close';
    // The queue gets it when its publisher resends it, and would not recognize a repeat.
    if (publication.qos === 2 && isQueued(session, subscriptionFor(session, check, false), publication))
      return 'close';
    // A link may have lost the status, or this thread may have dropped it as a repeated will.
    check.expectedTick ||= ticks;
    return ticks - check.expectedTick < TICKS.delay ? 'retry' : 'repeat';
  }

  // -- Repeating -----------------------------------------------------------------------------------------------

  private reserve({ publication }: DeviceStatus): boolean {
    if (this.repeatedBytes >= this.repeatedBytesMax) return false;
    this.repeatedBytes += publication.costBytes;
    return true;
  }

  private repeatWhenCaughtUp({ session, isGone }: Watch, mismatches: readonly Mismatch[]): void {
    const repeatAll = (isCaughtUp: boolean, flush: WaitOutcome) => {
      for (const [check, status] of mismatches) {
        const end = (result: RepeatResult) => this.endRepeat(check, status, result);
        if (isCaughtUp && this.mayConclude(check, 'repeat', flush === 'timed-out'))
          this.repeats.send(session, check, status, end);
        else end('failed');
      }
    };
    if (session.ended) repeatAll(!isGone, 'complete');
    else session.flusher.cluster(flush => checkCaughtUp(session, isCaughtUp => repeatAll(isCaughtUp, flush)));
  }

  private endRepeat(check: Check, { publication }: DeviceStatus, result: RepeatResult): void {
    this.repeatedBytes -= publication.costBytes;
    if (result === 'sent') this.io.counters.values[STATUS_REPEATS]! += 1;
    if (result === 'failed' || check.state === 'outdated') this.retry(check);
    else this.close(check);
  }
}

/** Returns true if a session should yet get a status in the ordinary way. */
function isStillToCome(status: Publication, { newestMs, newestHashes, openedMs, watch }: Check): boolean {
  const { publishedAtMs, qos } = status;
  const isLater = publishedAtMs > Math.max(newestMs, openedMs);
  if (isLater || !watch.session.ended) return isLater;
  const wasSent = newestHashes.length === NEWEST_HASHES_MAX || newestHashes.includes(hashOfPayload(status));
  if (publishedAtMs < newestMs || (publishedAtMs === newestMs && wasSent)) return false;
  // An ended connection cannot catch up, so a status that may have been on its way is left to the queue.
  // If the status is older than the connection, an earlier one has more likely got it.
  const isOlder = publishedAtMs < watch.session.connection.connectedAtMs;
  const arrivedMs = isOlder ? Math.max(openedMs, watch.endedMs - TICKS.settle * TICK_MS) : openedMs;
  return !isNewer(qos === 0 ? arrivedMs : Math.min(arrivedMs, watch.unsentFromMs), publishedAtMs);
}

/** A subscription with an identifier gets its own copies, which may take another path. */
function keyOf({ name }: NotedTopic, ids: readonly number[] | null): string {
  const id = lowestOf(ids);
  return id === 0 ? name : `${name}\0${id}`;
}
