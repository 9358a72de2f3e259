/**
 * The timeline of a device has its connections, its messages and its *commands*, which are the followed messages to it
 * (contract/deliveries.ts). The command and the dashboard read it with this file, which therefore also runs in a browser.
 */
import type { UndeliveredReason } from '../../common/contract/deliveries.js';
import type { ArchivedMessage, ClusterGap, TimeRange } from './archive.js';
import { inWholeSeconds, joinGaps } from './joined-gaps.js';
import type { Completeness, PageReader } from './pages.js';

export const COMMAND_STATES = ['unknown', 'waiting', 'undelivered', 'delivered'] as const;

export interface Connected {
  readonly kind: 'connected';
  readonly atMs: number;
  readonly node: string;
  readonly address: string;
}

export interface Disconnected {
  readonly kind: 'disconnected';
  readonly atMs: number;
  /** The beginning of the connection. A newer one may have begun before this one has ended. */
  readonly connectedAtMs: number;
  /** The fields of the same names in the event `disconnected`. */
  readonly reason: string;
  readonly detail: string;
}

export interface Command {
  readonly kind: 'command';
  /** The time of its earliest event in the requested range. */
  readonly atMs: number;
  readonly id: string;
  readonly topic: string;
  readonly publishedAtMs: number;
  readonly correlationDataBase64?: string | undefined;
  /** The present state, even if the requested range lies in the past. */
  readonly state: (typeof COMMAND_STATES)[number];
  readonly endedAtMs?: number | undefined;
  readonly reason?: UndeliveredReason | undefined;
  /** The gaps in which the outcome may have been lost, if the state is `unknown`. */
  readonly gaps?: readonly ClusterGap[] | undefined;
}

export type EventEntry = Connected | Disconnected | Command;

export interface EventPage extends Completeness {
  readonly items: readonly EventEntry[];
  readonly cursor?: string | undefined;
  readonly reachedMs?: number | undefined;
  readonly deliveryTopics: readonly string[];
}

export interface Sent {
  /** Only `sent` is a sign of life. Without a recorded kind, a message near the end of a connection is `sent-or-will`. */
  readonly kind: 'sent' | 'will' | 'delayed' | 'sent-or-will';
  readonly atMs: number;
  readonly topic: string;
  readonly payloadBytes: number;
  readonly payloadBase64: string;
}

export interface Unknown extends ClusterGap {
  readonly kind: 'gap';
  readonly atMs: number;
}

export type Entry = EventEntry | Sent | Unknown;

/** The range is that which has been read. It begins later than the requested one while earlier entries may exist. */
export interface Timeline extends TimeRange {
  /** The oldest entry comes first. */
  readonly entries: readonly Entry[];
  /** The device's earlier messages were left out. */
  readonly messagesFromMs: number;
  /** The times in which no messages of clients were recorded. */
  readonly unrecorded: readonly TimeRange[];
  readonly missing: readonly string[];
  readonly deliveryTopics: readonly string[];
}

export interface TimelineReader {
  /** Both return the newest entries first. */
  events(page: { limit: number; cursor: string | undefined }): Promise<EventPage>;
  messages(range: TimeRange): PageReader;
}

const PAGE_ENTRIES = 500;
/** Each message of a device may lie in another file, so a short first page shows the newest ones sooner. */
const FIRST_MESSAGES = 10;
/** The order of entries with the same time. */
const RANKS = {
  gap: 0,
  connected: 1,
  command: 2,
  sent: 3,
  'sent-or-will': 3,
  disconnected: 4,
  will: 5,
  delayed: 5,
};
/** The end of a connection is recorded within this time of its will and of its last message. */
export const ENDING_MS = 5000;

/**
 * Reads the newest `limit` events of a range, and as many messages, so that a device which sends much does not hide its own
 * outages. It yields the timeline so far after each page.
 */
export async function* readTimeline(
  reader: TimelineReader,
  range: TimeRange,
  limit: number,
): AsyncGenerator<Timeline> {
  const events: EventEntry[] = [];
  const sent: ArchivedMessage[] = [];
  let gaps: ClusterGap[] = [];
  let unrecorded: ClusterGap[] = [];
  const missing = new Set<string>();
  const note = (found: Completeness) => {
    // Hardly any tenant records all topics, so the command and the dashboard name the recorded ones instead.
    gaps = joinGaps([...gaps, ...found.gaps.filter(({ reason }) => reason !== 'other-topics')]);
    for (const node of found.missing) missing.add(node);
  };
  let messagesFromMs = range.toMs;
  let cursor: string | undefined;
  do {
    const page = await reader.events({ limit: Math.min(limit - events.length, PAGE_ENTRIES), cursor });
    const fromMs = page.reachedMs ?? range.fromMs;
    const soFar = (): Timeline => ({
      fromMs,
      toMs: range.toMs,
      entries: ordered([
        ...joinCommands(events),
        ...sentOf(sent, events),
        ...unknownTimes(gaps, { ...range, fromMs }),
      ]),
      messagesFromMs,
      unrecorded: unrecorded.map(({ fromMs, toMs }) => ({ fromMs, toMs })),
      missing: [...missing].sort(),
      deliveryTopics: page.deliveryTopics,
    });
    cursor = page.cursor;
    events.push(...page.items.toReversed());
    note(page);
    yield soFar();
    const read = reader.messages({ fromMs, toMs: messagesFromMs });
    let next: string | undefined;
    for (
      let hasMore = fromMs < messagesFromMs;
      hasMore && sent.length < limit;
      hasMore = next !== undefined
    ) {
      const pageLimit = sent.length === 0 ? FIRST_MESSAGES : PAGE_ENTRIES;
      const found = await read({ limit: Math.min(limit - sent.length, pageLimit), cursor: next });
      // The search for events has such a gap too, unless only the messages were not recorded.
      note({ ...found, gaps: found.gaps.filter(gap => !isUnrecorded(gap)) });
      unrecorded = joinGaps([...unrecorded, ...found.gaps.filter(isUnrecorded)], range);
      sent.unshift(...found.items.toReversed());
      messagesFromMs = found.reachedMs ?? fromMs;
      next = found.cursor;
      yield soFar();
    }
  } while (cursor !== undefined && events.length < limit);
}

function isUnrecorded({ reason }: ClusterGap): boolean {
  return reason === 'not-recording';
}

/** `messages` begins with the oldest. */
function sentOf(messages: readonly ArchivedMessage[], events: readonly EventEntry[]): Sent[] {
  const changes = ordered(events.filter(({ kind }) => kind !== 'command'));
  const mayHaveWill = (change: Entry | undefined) =>
    change?.kind === 'disconnected' && change.reason !== 'normal';
  let next = 0;
  return messages.map(({ timestamp: atMs, kind, topic, payloadBytes, payloadBase64 }, at) => {
    while (next < changes.length && changes[next]!.atMs < atMs) next++;
    const endMs = mayHaveWill(changes[next]) ? changes[next]!.atMs : Number.POSITIVE_INFINITY;
    const isLast =
      endMs - atMs <= ENDING_MS && (messages[at + 1]?.timestamp ?? Number.POSITIVE_INFINITY) > endMs;
    const isDoubtful = kind === undefined && (isLast || mayHaveWill(changes[next - 1]));
    const shownKind = kind === 'will' || kind === 'delayed' ? kind : isDoubtful ? 'sent-or-will' : 'sent';
    return { kind: shownKind, atMs, topic, payloadBytes, payloadBase64 };
  });
}

function unknownTimes(gaps: readonly ClusterGap[], range: TimeRange): Unknown[] {
  return inWholeSeconds(joinGaps(gaps, range)).map(gap => ({ kind: 'gap', atMs: gap.fromMs, ...gap }));
}

function ordered(entries: Entry[]): Entry[] {
  // A connection that is taken over ends before its successor begins, although the broker learns of that one first.
  const rankOf = (entry: Entry) =>
    entry.kind === 'disconnected' && entry.connectedAtMs < entry.atMs && entry.reason === 'takenover'
      ? RANKS.gap
      : RANKS[entry.kind];
  return entries.sort((one, other) => one.atMs - other.atMs || rankOf(one) - rankOf(other));
}

/** Leaves one entry for each command. An acknowledgement outweighs all else, because the device then has the message. */
export function joinCommands(entries: readonly EventEntry[]): EventEntry[] {
  const commands = new Map<string, Command>();
  for (const entry of entries)
    if (entry.kind === 'command') commands.set(entry.id, joinCommand(commands.get(entry.id) ?? entry, entry));
  return [...entries.filter(({ kind }) => kind !== 'command'), ...commands.values()];
}

export function joinCommand(one: Command, other: Command): Command {
  const order =
    COMMAND_STATES.indexOf(other.state) - COMMAND_STATES.indexOf(one.state) ||
    (one.endedAtMs ?? 0) - (other.endedAtMs ?? 0);
  return { ...(order > 0 ? other : one), atMs: Math.min(one.atMs, other.atMs) };
}
