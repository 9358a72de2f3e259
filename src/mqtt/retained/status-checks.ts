import { Fifo } from '../../base/fifo.js';
import { STATUS_CHECKS_SKIPPED, STATUS_REPEATS } from '../../base/metrics.js';
import { isNewer } from '../../contract/fence.js';
import type { Io } from '../connection/connection-output.js';
import { REPLY_TIMEOUT_MS } from '../dispatch/egress.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import type { OrderedSession } from './output-order.js';
import { isLookupFull, lookUpStatuses, type RetainedStatus } from './status-lookup.js';
import { type Copies, checkCaughtUp, type RepeatResult, repeatStatus } from './status-repeat.js';
import { StatusScans } from './status-scans.js';

/** A check waits for this many ticks of 100 ms. Without a result, it waits as long as it has lasted, up to the maximum. */
const WAIT_TICKS = 5;
const WAIT_TICKS_MAX = 50;
/** A check that has lasted this long trusts slow replies, because a node or a disk may stay slow. */
const SLOW_TICKS_MAX = { repeat: 50, close: 600 } as const;
/** A newer status gets this long to arrive. A link may have lost it, or this thread may have dropped it as a repeated will. */
const EXPECTED_TICKS_MAX = 50;
/** A check ends after this long if the store has never got its message. That write was counted as dropped. */
const UNSTORED_TICKS_MAX = 6000;
/** The memory of a thread's checks. Further messages are sent unchecked, and counted. */
const BYTES_MAX = 64 * 1024 * 1024;
/** This bound applies instead while the node is near its memory limit. */
const SCARCE_BYTES_MAX = 1024 * 1024;
/** The approximate memory of a check without its topic, and of a session's map. */
const OBJECT_BYTES = 200;
/** The approximate memory of an ended session that its checks keep alive. */
const SESSION_BYTES = 2048;
/** The memory of the statuses that are being repeated. Further ones are looked up again later. */
const REPEATED_BYTES_MAX = 4 * 1024 * 1024; // @tiny 256 4096
const CHECKS_PER_TICK = 32_768; // @tiny 16 64
/** No check begins while this many lookups are unanswered. */
const LOOKUPS_MAX = 256; // @tiny 1 4
const NEVER = Number.POSITIVE_INFINITY;

/** The last message with RETAIN that a session was sent on a topic, until the store has confirmed it. */
class Check implements Copies {
  readonly watch: Watch;
  readonly topic: string;
  readonly ids: readonly number[] | null;
  /** The cluster time at which the first message was sent. */
  readonly openedMs: number;
  /** The latest time of publication among the messages. */
  newestMs = 0;
  /** The hash of the last payload that the client has taken, or null if it has taken none, or either of two. */
  hash: number | null = null;
  /** The tick from which a newer status has been expected in the ordinary way, or 0. */
  expectedTick = 0;
  /** True once a message was sent that the client cannot discard as a duplicate. */
  hasCertainMessage = false;
  sentTick = 0;
  queuedTick = 0;
  dueTick = 0;
  /** True if a message was sent after the lookup began, which outdates its result. */
  hasChanged = false;
  isOpen = true;

  constructor(watch: Watch, topic: string, ids: readonly number[] | null) {
    this.watch = watch;
    this.topic = topic;
    this.ids = ids;
    this.openedMs = watch.session.turns.wallMs();
  }
}

/** The open checks of one session. */
interface Watch {
  readonly session: OrderedSession;
  readonly checks: Map<string, Check>;
  /** The time of the first message that was left in the queue when the connection ended. */
  unsentFromMs: number;
}

type Mismatch = readonly [Check, RetainedStatus];

/**
 * Makes each subscriber end with the status that the retained store has kept (contract/fence.ts).
 *
 * The messages of a topic reach a session over different rings, links and queues, in any order. None is held back or dropped
 * for that reason. Instead, the thread notes the last message with RETAIN that it has sent to a session on each topic, and
 * compares it with the store once the topic is quiet. It sends the stored message behind it if all of this holds:
 *
 * - The stored message is a status, and has another payload.
 * - The store has decided on a message at least as recent as those that were sent. A replica that lags, or a write that has
 *   failed, therefore brings no old status back.
 * - The stored message is not on its way: the cluster has been flushed, and the session has caught up with its queue.
 *
 * A repeated status is checked like any other message. Messages carry nothing for the check, so it also covers those of older
 * releases, and those that have waited in a stored queue.
 */
export class StatusChecks {
  private readonly io: Pick<Io, 'turns' | 'counters' | 'pressure'>;
  private readonly watches = new Map<OrderedSession, Watch>();
  private readonly queue = new Fifo<Check>();
  private readonly scans: StatusScans;
  private ticks = 0;
  private bytes = 0;
  private lookups = 0;
  private repeatedBytes = 0;

  constructor(io: StatusChecks['io']) {
    this.io = io;
    this.scans = new StatusScans(io, (session, topic, ids) => {
      if (!this.watches.get(session)?.checks.has(keyOf(topic, ids))) this.open(session, topic, ids);
    });
  }

  /** Notes that the lookup for new subscriptions was so slow that it may have missed topics. */
  onSlowLookup(session: OrderedSession, filters: readonly string[]): void {
    this.scans.add(session, filters, this.watches.get(session)?.checks.values() ?? []);
  }

  /** Notes a message that was published or sent with RETAIN. A client may discard one that is resent at QoS 2. */
  onSent(
    session: OrderedSession,
    publication: Publication,
    ids: readonly number[] | null,
    mayBeDiscarded: boolean,
  ): void {
    this.scans.onSent(session, publication);
    const watch = this.watches.get(session);
    // The feed has just read its messages from the store, so they open no check unless that read was outdated.
    const isConfirmed = !publication.retain && session.retainedFeed?.mayBeOutdated === false;
    if (isConfirmed && watch === undefined) return;
    const topic = publication.topic?.name ?? publication.topicBytes.toString('utf8');
    let check = watch?.checks.get(keyOf(topic, ids));
    if (check === undefined && !isConfirmed) check = this.open(session, topic, ids);
    if (check === undefined) return;
    const hash = hashOfPayload(publication);
    check.hash = mayBeDiscarded && check.hasCertainMessage && hash !== check.hash ? null : hash;
    check.expectedTick = 0;
    check.hasCertainMessage ||= !mayBeDiscarded;
    check.newestMs = Math.max(check.newestMs, publication.publishedAtMs);
    check.sentTick = this.ticks;
    check.dueTick = this.ticks + WAIT_TICKS;
    check.hasChanged = true;
  }

  private open(session: OrderedSession, topic: string, ids: readonly number[] | null): Check | undefined {
    if (session.ended || topic.startsWith('$SYS/')) return undefined;
    const bytesMax = this.io.pressure.mayReadAhead ? BYTES_MAX : SCARCE_BYTES_MAX;
    if (this.bytes + this.watches.size * OBJECT_BYTES > bytesMax) {
      this.io.counters.values[STATUS_CHECKS_SKIPPED]! += 1;
      return undefined;
    }
    let watch = this.watches.get(session);
    if (watch === undefined)
      this.watches.set(session, (watch = { session, checks: new Map(), unsentFromMs: NEVER }));
    const check = new Check(watch, topic, ids);
    check.sentTick = this.ticks;
    watch.checks.set(keyOf(topic, ids), check);
    this.bytes += OBJECT_BYTES + topic.length;
    this.enqueue(check);
    return check;
  }

  private close(check: Check): void {
    if (!check.isOpen) return;
    const { watch, topic, ids } = check;
    check.isOpen = false;
    this.bytes -= OBJECT_BYTES + topic.length;
    watch.checks.delete(keyOf(topic, ids));
    if (watch.checks.size > 0) return;
    this.watches.delete(watch.session);
    if (watch.session.ended) this.bytes -= SESSION_BYTES;
  }

  private enqueue(check: Check): void {
    check.queuedTick = this.ticks;
    this.queue.push(check);
  }

  private retry(check: Check): void {
    if (!check.hasChanged) check.dueTick = this.ticks + Math.min(this.ticks - check.sentTick, WAIT_TICKS_MAX);
    this.enqueue(check);
  }

  tick(): void {
    const { queue } = this;
    this.ticks++;
    this.scans.pump();
    if (queue.length === 0) return;
    const due = new Map<string, Check[]>();
    for (let left = Math.min(queue.length, CHECKS_PER_TICK); left > 0; left--) {
      if (queue.at(0)!.queuedTick + WAIT_TICKS > this.ticks) break;
      const check = queue.shift()!;
      const { session } = check.watch;
      if (!check.isOpen) continue;
      if (check.dueTick > this.ticks || this.lookups >= LOOKUPS_MAX) this.enqueue(check);
      else addTo(due, session.tenant.name, check);
    }
    for (const checks of due.values()) this.run(checks);
  }

  /** Must be called before an ended session closes its queue. The checks of a persistent session go on. */
  onEnded(session: OrderedSession): void {
    this.scans.remove(session);
    const watch = this.watches.get(session);
    if (watch === undefined) return;
    const { storedQueue } = session;
    this.bytes += SESSION_BYTES;
    if (storedQueue === null) for (const check of watch.checks.values()) this.close(check);
    else watch.unsentFromMs = storedQueue.nextPublishedAtMs ?? (storedQueue.hasResumed ? NEVER : 0);
  }

  // -- Comparing -----------------------------------------------------------------------------------------------

  /** Looks up each topic of one tenant's checks once. */
  private run(checks: readonly Check[]): void {
    const byTopic = new Map<string, Check[]>();
    for (const check of checks) {
      check.hasChanged = false;
      addTo(byTopic, check.topic, check);
    }
    const batch: Check[][] = [];
    let length = 0;
    for (const [topic, ofTopic] of byTopic) {
      length += topic.length;
      if (!isLookupFull(batch.push(ofTopic), length)) continue;
      this.lookUp(batch.splice(0));
      length = 0;
    }
    if (batch.length > 0) this.lookUp(batch);
  }

  /** Each item of `batch` holds the checks of one topic. */
  private lookUp(batch: readonly Check[][]): void {
    const wasSlow = this.startTimer();
    const topics = batch.map(checks => checks[0]!.topic);
    this.lookups++;
    lookUpStatuses(batch[0]![0]!.watch.session, topics, (statuses, isPartial) => {
      this.lookups--;
      const isSlow = isPartial || wasSlow();
      const mismatches = new Map<Watch, Mismatch[]>();
      for (const [at, status] of statuses.entries())
        for (const check of batch[at]!) {
          const verdict = this.judge(check, status);
          if (verdict === 'retry' || !this.mayConclude(check, verdict, isSlow)) this.retry(check);
          else if (verdict === 'close') this.close(check);
          else if (this.reserve(status!)) addTo(mismatches, check.watch, [check, status!]);
          else this.retry(check);
        }
      for (const [{ session }, some] of mismatches) this.repeatWhenCaughtUp(session, some);
      if (statuses.length === 0) for (const check of batch.flat()) this.retry(check);
      else if (statuses.length < batch.length) this.lookUp(batch.slice(statuses.length));
    });
  }

  /** Returns a function that tells whether a lookup or a flush may have stopped waiting for a node that still has messages. */
  private startTimer(): () => boolean {
    const { turns } = this.io;
    const dueMs = turns.monotonicMs() + REPLY_TIMEOUT_MS;
    return () => turns.monotonicMs() >= dueMs;
  }

  private mayConclude(
    { isOpen, hasChanged, sentTick }: Check,
    verdict: 'close' | 'repeat',
    isSlow: boolean,
  ): boolean {
    return isOpen && !hasChanged && (!isSlow || this.ticks - sentTick > SLOW_TICKS_MAX[verdict]);
  }

  private judge(check: Check, status: RetainedStatus | null): 'close' | 'retry' | 'repeat' {
    if (status === null) return 'close';
    const { publication, decidedMs } = status;
    if (decidedMs < check.newestMs)
      return this.ticks - check.sentTick > UNSTORED_TICKS_MAX ? 'close' : 'retry';
    if (hashOfPayload(publication) === check.hash) return 'close';
    if (!isStillToCome(publication, check)) return 'repeat';
    if (check.watch.session.ended) return 'close';
    check.expectedTick ||= this.ticks;
    return this.ticks - check.expectedTick < EXPECTED_TICKS_MAX ? 'retry' : 'repeat';
  }

  // -- Repeating -----------------------------------------------------------------------------------------------

  private reserve({ publication }: RetainedStatus): boolean {
    if (this.repeatedBytes >= REPEATED_BYTES_MAX) return false;
    this.repeatedBytes += publication.costBytes;
    return true;
  }

  private repeatWhenCaughtUp(session: OrderedSession, mismatches: readonly Mismatch[]): void {
    const wasSlow = this.startTimer();
    const repeatAll = (isCaughtUp: boolean, isSlow: boolean) => {
      for (const [check, status] of mismatches) {
        const end = (result: RepeatResult) => this.endRepeat(check, status, result);
        if (isCaughtUp && this.mayConclude(check, 'repeat', isSlow))
          repeatStatus(session, check, status, end);
        else end('failed');
      }
    };
    if (session.ended) return repeatAll(true, false);
    session.flusher.cluster(() => {
      const isSlow = wasSlow();
      checkCaughtUp(session, isCaughtUp => repeatAll(isCaughtUp, isSlow));
    });
  }

  private endRepeat(check: Check, { publication }: RetainedStatus, result: RepeatResult): void {
    this.repeatedBytes -= publication.costBytes;
    if (result === 'sent') this.io.counters.values[STATUS_REPEATS]! += 1;
    if (result === 'failed' || check.hasChanged) this.retry(check);
    else this.close(check);
  }
}

/** Returns true if a session should yet get a status in the ordinary way. */
function isStillToCome(status: Publication, { newestMs, openedMs, watch }: Check): boolean {
  const { publishedAtMs, qos } = status;
  if (publishedAtMs <= newestMs) return false;
  if (!watch.session.ended || qos === 0) return publishedAtMs > openedMs;
  // An ended connection cannot catch up, so a status that may be in its queue is left to that queue.
  return !isNewer(Math.min(openedMs, watch.unsentFromMs), publishedAtMs);
}

/** A subscription with an identifier gets its own copies, which may take another path. */
function keyOf(topic: string, ids: readonly number[] | null): string {
  return ids === null || ids.length === 0 ? topic : `${topic}\0${Math.min(...ids)}`;
}

function addTo<K, V>(lists: Map<K, V[]>, key: K, value: V): void {
  const list = lists.get(key);
  if (list === undefined) lists.set(key, [value]);
  else list.push(value);
}
