import { assert } from '../../../common/base/assert.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { STATUS_CHECKS_SKIPPED } from '../../../common/base/metrics.js';
import type { Publication } from '../message/publication.js';
import type { FilterPage } from '../retained/filter-page.js';
import { RetainedLookups } from '../retained/retained-lookups.js';
import { stateOfTenant } from '../retained/tenant-state.js';
import { boundNow, TICK_MS, TICKS } from './bounds.js';
import type { StatusIo, WatchedSession } from './watches.js';

/** A scan waits for this long before it begins, and after a partial or failed lookup. */
const WAIT_MS = 2 * TICKS.settle * TICK_MS;
/** A scan ignores older messages, and trusts partial replies after this time. */
const WRITE_MS_MAX = TICKS.write * TICK_MS;
/** Few scans run at once, because the store was overloaded a moment ago. */
const RUNNING_MAX = 16; // @tiny 1 2
/** A feed has smaller pages, so its lookups never wait for those of a scan. */
const PAGE_MESSAGES = 256; // @tiny 1 4
/** The approximate memory of an empty scan, and of a filter or a topic without its text. */
const SCAN_BYTES = 500;
const ENTRY_BYTES = 64;

/** The filters of one session whose retained messages are looked up again. */
interface Scan {
  readonly session: WatchedSession;
  /** The cluster time of each filter's partial reply. Later messages reach its subscription live. */
  readonly filters: Map<string, number>;
  /** The topics on which the session was sent a message that was published after `fromMs`. */
  readonly sentTopics: Set<string>;
  readonly fromMs: number;
  bytes: number;
}

export type OnMissed = (session: WatchedSession, topic: Buffer, ids: readonly number[] | null) => void;

/**
 * Finds the topics that a new subscription has missed altogether.
 *
 * A partial lookup has stopped waiting for earlier writes (kv/propose/write-barrier.ts). If such a write is the first of its
 * topic, the session gets no message that could be checked (checks.ts). The filter is therefore looked up again once the
 * store answers in time, and each topic that the session was not sent is reported.
 */
export class StatusScans {
  private readonly io: StatusIo;
  private readonly bytesMax: number;
  private readonly onMissed: OnMissed;
  private readonly scans = new Map<WatchedSession, Scan>();
  /** The scans that are not running, in the order of the monotonic times at which they are due. */
  private readonly waiting = new Map<Scan, number>();
  private running = 0;
  private bytes = 0;

  constructor(io: StatusIo, bytesMax: number, onMissed: OnMissed) {
    this.bytesMax = bytesMax;
    this.io = io;
    this.onMissed = onMissed;
  }

  /** `sent` holds the topics of the messages that the session got live during the lookup. */
  add(session: WatchedSession, filters: readonly string[], sent: Iterable<string>): void {
    const nowMs = this.io.turns.clusterMs();
    let scan = this.scans.get(session);
    if (scan === undefined) {
      scan = { session, filters: new Map(), sentTopics: new Set(), fromMs: nowMs - WRITE_MS_MAX, bytes: 0 };
      this.scans.set(session, scan);
      this.postpone(scan);
      this.charge(scan, SCAN_BYTES);
      for (const topic of sent) this.noteTopic(scan, topic);
    }
    for (const filter of filters) {
      if (!scan.filters.has(filter)) this.charge(scan, ENTRY_BYTES + filter.length);
      scan.filters.set(filter, nowMs);
    }
    this.enforceBound(scan);
  }

  has(session: WatchedSession): boolean {
    return this.scans.size > 0 && this.scans.has(session);
  }

  /** Notes a message that was published or sent with RETAIN. */
  onSent(session: WatchedSession, { topicBytes, publishedAtMs }: Publication): void {
    const scan = this.scans.size === 0 ? undefined : this.scans.get(session);
    if (scan === undefined) return;
    const topic = topicBytes.toString('utf8');
    // A filter without wildcards has no other topic to miss.
    this.removeFilter(scan, topic);
    if (publishedAtMs >= scan.fromMs) this.noteTopic(scan, topic);
    this.enforceBound(scan);
  }

  remove(session: WatchedSession): void {
    const scan = this.scans.get(session);
    if (scan === undefined) return;
    this.scans.delete(session);
    this.waiting.delete(scan);
    this.bytes -= scan.bytes;
    assert(this.scans.size > 0 || this.bytes === 0, 'the last scan frees all memory');
  }

  /** Starts the scans that are due. */
  pump(): void {
    for (const [scan, dueMs] of this.waiting) {
      if (this.running >= RUNNING_MAX || dueMs > this.io.turns.monotonicMs()) return;
      this.waiting.delete(scan);
      this.advance(scan);
    }
  }

  private noteTopic(scan: Scan, topic: string): void {
    if (!scan.sentTopics.has(topic)) this.charge(scan, ENTRY_BYTES + topic.length);
    scan.sentTopics.add(topic);
  }

  private removeFilter(scan: Scan, filter: string): void {
    if (scan.filters.delete(filter)) this.charge(scan, -ENTRY_BYTES - filter.length);
  }

  private charge(scan: Scan, bytes: number): void {
    scan.bytes += bytes;
    this.bytes += bytes;
  }

  private enforceBound({ session }: Scan): void {
    if (this.bytes <= boundNow(this.bytesMax, this.io.pressure)) return;
    this.io.counters.values[STATUS_CHECKS_SKIPPED]! += 1;
    this.remove(session);
  }

  private postpone(scan: Scan): void {
    this.waiting.set(scan, this.io.turns.monotonicMs() + WAIT_MS);
  }

  /** Looks up the next filter, once the session has been sent all that its first lookups have found. */
  private advance(scan: Scan): void {
    const [next] = scan.filters;
    if (next === undefined) this.remove(scan.session);
    else if (scan.session.retainedFeed !== null) this.postpone(scan);
    else this.lookUp(scan, ...next, NO_BYTES);
  }

  private lookUp(scan: Scan, filter: string, untilMs: number, cursor: Buffer): void {
    const { session } = scan;
    const mustBeComplete = this.io.turns.clusterMs() < untilMs + WRITE_MS_MAX;
    const end = (page?: FilterPage, isPartial = false): void => {
      this.running--;
      if (this.scans.get(session) !== scan) return;
      if (page === undefined || (isPartial && mustBeComplete) || scan.filters.get(filter) !== untilMs)
        return this.postpone(scan);
      this.onPage(scan, filter, untilMs, page);
      this.pump();
    };
    this.running++;
    (stateOfTenant(session.tenant).retainedLookups ??= new RetainedLookups(session)).request(
      { filters: [filter], messagesMax: PAGE_MESSAGES, cursor },
      { tenant: session.tenant, onPage: (_, [page], isPartial) => end(page, isPartial), onLost: end },
    );
  }

  private onPage(scan: Scan, filter: string, untilMs: number, { messages, cursor }: FilterPage): void {
    const { session, sentTopics, fromMs } = scan;
    const subscription = session.subscriptions.get(filter);
    if (subscription !== undefined) {
      for (const { topicBytes, publishedAtMs } of messages) {
        if (publishedAtMs < fromMs || publishedAtMs > untilMs) continue;
        if (!sentTopics.has(topicBytes.toString('utf8')))
          this.onMissed(session, topicBytes, subscription.ids);
      }
      if (cursor !== undefined) return this.lookUp(scan, filter, untilMs, cursor);
    }
    this.removeFilter(scan, filter);
    this.advance(scan);
  }
}
