/**
 * The timeline of a device says when it has published. It consists of a few *spans*, between which the device was silent.
 *
 * The length of a gap would not do, because a device that moves between nodes leaves gaps on each node that it has filled on
 * the others. Spans have their place in time, so their union is right in whichever order connections and nodes are joined.
 */
import type { ByteWriter } from '../base/bytes.js';

export interface Timeline {
  /** True if the id has had only one connection. */
  readonly isSingle: boolean;
  /** The second in which the first connection began. */
  readonly firstSecond: number;
  /** The beginning of the latest connection. */
  readonly connectedAtMs: number;
  /** The number of seconds in which the device has published, up to `PUBLISHES_MAX`. */
  readonly publishes: number;
  /** The first and the last second of each span, in ascending order. The last span ends with the last PUBLISH. */
  readonly spans: readonly number[];
}

export const PUBLISHES_MAX = 127;
const SINGLE = 128;
/** A timeline keeps this many gaps. It closes the gap of the least weight to make room. */
const GAPS_MAX = 8;
/** A gap loses half its weight in this multiple of its own length. So a night outlasts a day, and a hiccup is soon forgotten. */
const HALVING_LENGTHS = 10;

export function secondOf(atMs: number): number {
  return Math.floor(atMs / 1000);
}

/** Returns the length with which a gap counts when it has ended `age` ago. Both have the same unit. */
export function weightedGap(length: number, age: number): number {
  return length > 0 ? length * 0.5 ** (age / (HALVING_LENGTHS * length)) : 0;
}

export function joinTimelines(one: Timeline, other: Timeline): Timeline {
  const spans = unionOf(one.spans, other.spans);
  while (spans.length > 2 * (GAPS_MAX + 1)) closeFaintestGap(spans);
  return {
    isSingle: false,
    firstSecond: Math.min(one.firstSecond, other.firstSecond),
    connectedAtMs: Math.max(one.connectedAtMs, other.connectedAtMs),
    publishes: Math.min(one.publishes + other.publishes, PUBLISHES_MAX),
    spans,
  };
}

function unionOf(one: readonly number[], other: readonly number[]): number[] {
  const spans: number[] = [];
  for (let inOne = 0, inOther = 0; inOne < one.length || inOther < other.length;) {
    const takesOne = inOther === other.length || one[inOne]! <= other[inOther]!;
    const first = takesOne ? one[inOne++]! : other[inOther++]!;
    const last = takesOne ? one[inOne++]! : other[inOther++]!;
    if (spans.length === 0 || first > spans.at(-1)!) spans.push(first, last);
    else spans[spans.length - 1] = Math.max(spans.at(-1)!, last);
  }
  return spans;
}

function closeFaintestGap(spans: number[]): void {
  const fading = (at: number) => (spans.at(-1)! - spans[at]!) / (spans[at]! - spans[at - 1]!);
  let faintest = 2;
  for (let at = 4; at < spans.length; at += 2) if (fading(at) > fading(faintest)) faintest = at;
  spans.splice(faintest - 1, 2);
}

/** The times from which the bytes of a timeline count backwards. */
interface Anchors {
  readonly atMs: number;
  readonly publishedAtMs: number;
}

/** Writes all fields but `connectedAtMs`, which the record has anyway. */
export function writeTimeline(writer: ByteWriter, timeline: Timeline, { atMs }: Anchors): void {
  const { isSingle, publishes, firstSecond, spans } = timeline;
  writer.u8(publishes + (isSingle ? SINGLE : 0));
  writeVarint(writer, secondOf(atMs) - firstSecond);
  for (let at = spans.length - 1; at > 0; at--) writeVarint(writer, spans[at]! - spans[at - 1]!);
}

function writeVarint(writer: ByteWriter, value: number): void {
  let rest = Math.max(0, value);
  for (; rest >= 128; rest = Math.floor(rest / 128)) writer.u8(128 + (rest % 128));
  writer.u8(rest);
}

/** Reads the timeline between two positions of a record. */
export function readTimeline(
  record: string,
  start: number,
  end: number,
  { atMs, publishedAtMs }: Anchors,
  connectedAtMs: number,
): Timeline {
  const spans = publishedAtMs > 0 ? [secondOf(publishedAtMs)] : [];
  let firstSecond: number | undefined;
  for (let at = start + 1, value = 0, scale = 1; at < end; at++) {
    const byte = record.charCodeAt(at);
    value += (byte & 127) * scale;
    scale *= 128;
    if (byte >= 128) continue;
    if (firstSecond === undefined) firstSecond = secondOf(atMs) - value;
    else spans.push(spans.at(-1)! - value);
    value = 0;
    scale = 1;
  }
  const flags = record.charCodeAt(start);
  return {
    isSingle: flags >= SINGLE,
    firstSecond: firstSecond!,
    connectedAtMs,
    publishes: flags & PUBLISHES_MAX,
    spans: spans.reverse(),
  };
}
