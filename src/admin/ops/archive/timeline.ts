/** Turns the recorded events of a device into entries of its timeline, and finds the present state of each command. */

import type { DeliveryEvent } from '../../../common/contract/deliveries.js';
import type { ClientEvent } from '../../../common/contract/events.js';
import type { ArchivedMessage, ClusterGap, TimeRange } from '../../../integrations/archive/archive.js';
import { joinGaps } from '../../../integrations/archive/joined-gaps.js';
import type { MessagePage } from '../../../integrations/archive/pages.js';
import { type Order, timestampOf } from '../../../integrations/archive/slices.js';
import {
  type Command,
  type EventEntry,
  type EventPage,
  joinCommand,
  joinCommands,
} from '../../../integrations/archive/timeline.js';
import type { Waiting } from './waiting-commands.js';

/** An mqtt thread hands an event to the archive within this time. */
const RECORDING_MS = 600;
/** The events of a command come from several threads and nodes, so its outcome may be dated before its first event. */
const DISORDER_MS = 10_000;
/** The searches for a page's first event, and for outcomes, each end after this time. The second then reports a gap. */
const SEARCH_MS_MAX = 5000;
const SEARCH_EVENTS = 1000;
/** A device may have received such a command, and a gap may hide its acknowledgement. */
const DOUBTFUL_REASONS = ['session_gone', 'displaced'];

export interface EventQuery extends TimeRange {
  readonly order: Order;
  readonly limit: number;
  readonly cursor?: string | undefined;
}

/** The knowledge of the cluster about one device. */
export interface TimelineSources {
  readonly deliveryTopics: readonly string[];
  findEvents(query: EventQuery): Promise<MessagePage>;
  findWaiting(): Promise<Waiting>;
  dateMs(): number;
  monotonicMs(): number;
  sleep(ms: number): Promise<unknown>;
}

/** Returns the newest entries first. A command can be on two pages, with the same id. */
export async function findTimeline(
  sources: TimelineSources,
  query: Omit<EventQuery, 'order'>,
): Promise<EventPage> {
  const { items, cursor, reachedMs, gaps, missing } = await findFirstEvents(sources, query);
  // The queue is read after the events. A command that it lacks has therefore left it, and is not still to enter it.
  const waiting = await sources.findWaiting();
  const readAtMs = sources.monotonicMs();
  const untilMs = query.cursor === undefined ? query.toMs : timestampOf(query.cursor);
  const isOnPage = ({ atMs }: Command) => atMs >= (reachedMs ?? query.fromMs) && atMs < untilMs;
  const recorded = items.toReversed().flatMap(entriesOf);
  const ids = new Set(recorded.flatMap(entry => (entry.kind === 'command' ? entry.id : [])));
  const unrecorded = waiting.commands.filter(command => !ids.has(command.id) && isOnPage(command));
  const entries = joinCommands([...recorded, ...unrecorded]).map(
    (entry): EventEntry =>
      entry.kind === 'command' && entry.state === 'unknown' && waiting.has(entry.id)
        ? { ...entry, state: 'waiting' }
        : entry,
  );
  const outcomes = new Outcomes(sources, entries, gaps);
  await outcomes.search(readAtMs);
  await outcomes.check(query);
  const resolved = entries.map(entry =>
    entry.kind === 'command' ? outcomes.resolve(entry, waiting) : entry,
  );
  return {
    items: resolved.sort((one, other) => one.atMs - other.atMs).reverse(),
    cursor,
    reachedMs,
    gaps,
    missing: [...new Set([...missing, ...waiting.missing])].sort(),
    deliveryTopics: sources.deliveryTopics,
  };
}

/** A node searches only for a limited time, in which it may not reach any event of a rare device. */
async function findFirstEvents(
  sources: TimelineSources,
  query: Omit<EventQuery, 'order'>,
): Promise<MessagePage> {
  const deadlineMs = sources.monotonicMs() + SEARCH_MS_MAX;
  let page = await sources.findEvents({ ...query, order: 'newest' });
  while (page.items.length === 0 && page.cursor !== undefined && sources.monotonicMs() < deadlineMs) {
    const next = await sources.findEvents({ ...query, order: 'newest', cursor: page.cursor });
    const missing = [...page.missing, ...next.missing];
    page = { ...next, gaps: joinGaps([...page.gaps, ...next.gaps]), missing };
  }
  return page;
}

function entriesOf({ payloadBase64 }: ArchivedMessage): EventEntry[] {
  const event: ClientEvent = JSON.parse(Buffer.from(payloadBase64, 'base64').toString());
  const { ts: atMs, node } = event;
  switch (event.event) {
    case 'connected':
      return [
        { kind: 'connected', atMs: Number(event.connected_at), node, address: String(event.ipaddress) },
      ];
    case 'disconnected': {
      const [reason, detail] = [String(event.reason), String(event.detail)];
      return [{ kind: 'disconnected', atMs, connectedAtMs: Number(event.connected_at), reason, detail }];
    }
    case 'queued':
    case 'delivered':
    case 'undelivered':
      return [commandOf(event as DeliveryEvent)];
    default:
      return [];
  }
}

function commandOf({ event, ts, id, topic, reason, ...message }: DeliveryEvent): Command {
  return {
    kind: 'command',
    atMs: ts,
    id,
    topic,
    publishedAtMs: message.published_at,
    correlationDataBase64: message.correlation_data,
    ...(event === 'queued' ? { state: 'unknown' } : { state: event, endedAtMs: ts, reason }),
  };
}

/** Looks for the outcomes that are not on a page, up to the present. */
class Outcomes {
  private readonly sources: TimelineSources;
  /** The commands of the page by id, with the outcomes that have been found. */
  private readonly commands = new Map<string, Command>();
  /** The commands without an outcome, by id. */
  private readonly open = new Map<string, Command>();
  private gaps: readonly ClusterGap[];

  constructor(sources: TimelineSources, entries: readonly EventEntry[], gaps: readonly ClusterGap[]) {
    this.sources = sources;
    this.gaps = gaps;
    for (const entry of entries) {
      if (entry.kind !== 'command') continue;
      this.commands.set(entry.id, entry);
      if (entry.state === 'unknown') this.open.set(entry.id, entry);
    }
  }

  /** `queueReadAtMs` is the monotonic time by which the open commands had left the queue. */
  async search(queueReadAtMs: number): Promise<void> {
    const { sources, open } = this;
    if (open.size === 0) return;
    const beganMs = sources.dateMs();
    const deadlineMs = sources.monotonicMs() + SEARCH_MS_MAX;
    await this.searchFrom(Math.min(...Array.from(open.values(), ({ atMs }) => atMs)), deadlineMs);
    if (open.size === 0) return;
    await sources.sleep(Math.max(0, queueReadAtMs + RECORDING_MS - sources.monotonicMs()));
    await this.searchFrom(beganMs, deadlineMs);
  }

  /** Looks outside the requested range for events and gaps that contradict the state of a command. */
  async check({ fromMs, toMs }: TimeRange): Promise<void> {
    const commands = () => [...this.commands.values()];
    // The queue may have been read from a replica that lags.
    if (commands().some(({ state }) => state === 'waiting'))
      await this.readNewest({ fromMs: toMs, toMs: this.sources.dateMs() + DISORDER_MS });
    const doubtful = commands().filter(({ reason = '' }) => DOUBTFUL_REASONS.includes(reason));
    const publishedAtMs = Math.min(...doubtful.map(command => command.publishedAtMs));
    await this.readNewest({ fromMs: Math.max(0, publishedAtMs), toMs: fromMs });
  }

  /** One page names the gaps of its whole range. */
  private async readNewest(range: TimeRange): Promise<void> {
    if (range.fromMs < range.toMs)
      this.take(await this.sources.findEvents({ ...range, order: 'newest', limit: SEARCH_EVENTS }));
  }

  private take({ items, gaps }: MessagePage): void {
    for (const entry of items.flatMap(entriesOf)) {
      if (entry.kind !== 'command' || entry.state === 'unknown') continue;
      const known = this.commands.get(entry.id);
      if (known === undefined) continue;
      this.commands.set(entry.id, { ...joinCommand(known, entry), atMs: known.atMs });
      this.open.delete(entry.id);
    }
    this.gaps = joinGaps([...this.gaps, ...gaps]);
  }

  private async searchFrom(dateMs: number, deadlineMs: number): Promise<void> {
    const { sources, open } = this;
    const range = { fromMs: Math.max(0, dateMs - DISORDER_MS), toMs: sources.dateMs() + DISORDER_MS };
    for (let cursor: string | undefined; open.size > 0;) {
      const page = await sources.findEvents({ ...range, order: 'oldest', limit: SEARCH_EVENTS, cursor });
      this.take(page);
      cursor = page.cursor;
      if (cursor === undefined) return;
      if (sources.monotonicMs() < deadlineMs) continue;
      this.gaps = [...this.gaps, { ...range, fromMs: timestampOf(cursor), reason: 'timeout', nodes: [] }];
      return;
    }
  }

  resolve(listed: Command, waiting: Waiting): Command {
    const command = this.commands.get(listed.id)!;
    const { state, reason = '', endedAtMs = Number.MAX_SAFE_INTEGER, publishedAtMs } = command;
    if (state !== 'unknown' && !DOUBTFUL_REASONS.includes(reason)) return command;
    const gaps = this.gaps.filter(({ fromMs, toMs }) => fromMs <= endedAtMs && toMs > publishedAtMs);
    if (state !== 'unknown' && gaps.length === 0) return command;
    if (gaps.length === 0 && waiting.mayBeInFlight(command.id)) return { ...command, state: 'waiting' };
    if (gaps.length === 0)
      gaps.push({ fromMs: publishedAtMs, toMs: this.sources.dateMs(), reason: 'unreported', nodes: [] });
    return { ...command, state: 'unknown', endedAtMs: undefined, reason: undefined, gaps };
  }
}
