import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * A span is an interval of one tenant's session keys in which stored sessions may want a topic. The match thread finds
 * the spans of a topic (routes/stored.ts), an mqtt thread keeps them in encoded form, and INBOX_INSERT names them, so
 * that the message goes only to the ranges that overlap them. Spans are keys and name no range, so they stay true when
 * ranges split or merge. They may include too much, because a range matches the message again.
 *
 * A list without spans means the whole tenant. A tenant in one range has that list unless the topic has many
 * subscribers.
 *
 * Spans   u32 n, n × (blob start, blob end, u32 weight)
 *
 * An INBOX_INSERT may end with these fields, which it omits if all its lists are empty:
 *
 *   Spans of the ordinary subscribers, any number of (text key of a shared group, Spans of its stored members)
 */
export interface Span {
  /** The first key of the span, and the first key after it. Both lie within the tenant's keys or at their edges. */
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  /**
   * The approximate number of matching subscriptions, or of the group's members, in the span. It is at least 1. For
   * ordinary subscribers it is only an order of magnitude.
   */
  readonly weight: number;
}

/** A list of spans in its encoding. The mqtt threads copy it from a match reply to an INBOX_INSERT as it is. */
export type EncodedSpans = Uint8Array;

export const WHOLE_TENANT: EncodedSpans = new Uint8Array(4);

/** A span that covers its whole tenant is omitted if its weight is below this. */
export const NOTABLE_WEIGHT = 256;

export function writeSpans(writer: ByteWriter, spans: readonly Span[]): ByteWriter {
  writer.u32(spans.length);
  for (const { start, end, weight } of spans) writer.blob(start).blob(end).u32(weight);
  return writer;
}

/** Reads a list of spans, whose keys are views of the reader's bytes. */
export function readSpans(reader: ByteReader): readonly Span[] {
  const count = reader.u32();
  if (count === 0) return NONE;
  const spans: Span[] = [];
  while (spans.length < count) spans.push({ start: reader.blob(), end: reader.blob(), weight: reader.u32() });
  return spans;
}

/** The spans that an INBOX_INSERT names. An empty or missing list means the whole tenant. */
export interface InsertSpans {
  /** The spans of the ordinary subscribers. They are in key order, and neither overlap nor touch. */
  readonly subscribers: readonly Span[];
  /**
   * The spans of each shared group for which a member is to be drawn, by the group's key. They are in key order and are
   * not joined: there is one for each range that has members. They may overlap while ranges split or merge.
   */
  readonly groups: ReadonlyMap<string, readonly Span[]>;
}

const NONE: readonly never[] = [];
export const NO_SPANS: InsertSpans = { subscribers: NONE, groups: new Map() };

/** A target of an INBOX_INSERT. It has `spans` if the store must draw a member of `group` for it. */
interface GroupSpans {
  readonly group: string;
  readonly spans?: EncodedSpans;
}

/** Returns whether an INBOX_INSERT ends with spans, in which case `writeTargets` must be told so. */
export function hasInsertSpans(subscribers: EncodedSpans, targets: readonly GroupSpans[]): boolean {
  return subscribers !== WHOLE_TENANT || (targets.length > 0 && targets.some(hasSpans));
}

function hasSpans({ spans = WHOLE_TENANT }: GroupSpans): boolean {
  return spans !== WHOLE_TENANT;
}

/** Writes the spans of an INBOX_INSERT behind its targets. */
export function writeInsertSpans(
  writer: ByteWriter,
  subscribers: EncodedSpans,
  targets: readonly GroupSpans[],
): void {
  writer.raw(subscribers);
  for (const one of targets) if (hasSpans(one)) writer.text(one.group).raw(one.spans!);
}

/**
 * Reads the spans of an INBOX_INSERT, which follow its targets. The keys are views of the
 * reader's bytes. A request without spans costs no allocation. Ranges ignore the spans of an INSERT command.
 */
export function readInsertSpans(reader: ByteReader): InsertSpans {
  // A single last byte is WAITS (inbox.ts).
  if (reader.remaining <= 1) return NO_SPANS;
  const subscribers = readSpans(reader);
  if (reader.remaining <= 1) return { subscribers, groups: NO_SPANS.groups };
  const groups = new Map<string, readonly Span[]>();
  while (reader.remaining > 1) groups.set(reader.text(), readSpans(reader));
  return { subscribers, groups };
}
