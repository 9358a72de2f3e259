/**
 * Merges the sorted messages of several files, or of several nodes, into one page. They stay bytes, because objects would
 * slow an export down, and those of one message's properties can take a third of the archive thread's heap.
 */
import { NO_BYTES } from '../../common/base/bytes.js';
import { partitionPoint } from '../../common/base/search.js';
import { uuidText } from '../../common/base/uuid.js';
import type { ArchivedMessage, Selection } from './archive.js';
import { RecordView } from './record.js';

export const ORDERS = ['newest', 'oldest'] as const;
export type Order = (typeof ORDERS)[number];

/** Only a single message makes a slice larger. Either fits into one RPC response. */
const SLICE_BYTES = 1024 * 1024;
const LENGTH_BYTES = 4;
const TIMESTAMP_MAX = 2 ** 48 - 1;

export interface PageQuery extends Selection {
  readonly order: Order;
  readonly limit: number;
  readonly payloadBytesMax: number;
  /** The page has only the messages that follow this position. */
  readonly cursor?: string | undefined;
}

/** All messages from the query's cursor up to and including the position `reached`, or up to the end if that is absent. */
export interface Slice {
  /** Each entry is a record (record.ts), whose payload may be cut, and the length of the whole payload as a u32. */
  readonly entries: Buffer;
  readonly reached?: string | undefined;
}

/** Returns the position before all messages with this timestamp, and after all earlier ones. No message has it as its id. */
export function positionOf(timestamp: number): string {
  return uuidText(Math.min(timestamp, TIMESTAMP_MAX).toString(16).padStart(12, '0').padEnd(32, '0'));
}

export function timestampOf(position: string): number {
  return Number.parseInt(position.slice(0, 13).replace('-', ''), 16);
}

export function precedes(one: string, other: string, order: Order): boolean {
  return order === 'oldest' ? one < other : one > other;
}

/** Returns the positions at which a range of timestamps begins and ends in an order. */
export function boundsOf(fromMs: number, toMs: number, order: Order): readonly [string, string] {
  const [from, to] = [positionOf(fromMs), positionOf(toMs)];
  return order === 'oldest' ? [from, to] : [to, from];
}

/** Returns the offsets of the entries in a view's buffer. */
export function startsIn(view: RecordView): number[] {
  const starts: number[] = [];
  for (let at = 0; at < view.bytes.length; at = view.read(at).end + LENGTH_BYTES) starts.push(at);
  return starts;
}

export function messagesIn(entries: Buffer): ArchivedMessage[] {
  const view = new RecordView(entries);
  return startsIn(view).map(start => view.read(start).toMessage(entries.readUInt32LE(view.end)));
}

/** Copies the records at the offsets `starts` until the slice is full. */
export function sliceOf(
  view: RecordView,
  starts: readonly number[],
  { limit, payloadBytesMax }: Pick<PageQuery, 'limit' | 'payloadBytesMax'>,
): Slice {
  const cutBytesOf = (start: number): number =>
    Math.min(view.read(start).end, view.payloadStart + payloadBytesMax) - start;
  const { count, bytes } = fitting(starts, limit, SLICE_BYTES, start => cutBytesOf(start) + LENGTH_BYTES);
  const copy = new RecordView(Buffer.allocUnsafeSlow(bytes));
  for (let index = 0, at = 0; index < count; index++, at += LENGTH_BYTES) {
    const start = starts[index]!;
    const end = at + view.bytes.copy(copy.bytes, at, start, start + cutBytesOf(start));
    if (copy.read(at).end !== end) {
      copy.end = end;
      copy.writeHead();
    }
    copy.words.setUint32((at = end), view.end - view.payloadStart, true);
  }
  return { entries: copy.bytes, reached: count < starts.length ? view.idAt(starts[count - 1]!) : undefined };
}

/** Returns how many of the first items fit, which is at least one, and their size. */
function fitting(
  starts: readonly number[],
  limit: number,
  bytesMax: number,
  bytesOf: (start: number) => number,
) {
  let [count, bytes] = [0, 0];
  for (; count < Math.min(starts.length, limit); count++) {
    const next = bytes + bytesOf(starts[count]!);
    if (count > 0 && next > bytesMax) break;
    bytes = next;
  }
  return { count, bytes };
}

/** Returns the messages up to the position that all slices have reached. No slice may have more than `limit`. */
export function mergeSlices(
  slices: readonly Slice[],
  { order, limit }: Pick<PageQuery, 'order' | 'limit'>,
  bytesMax = SLICE_BYTES,
): Slice {
  const parts = slices.filter(({ entries, reached }) => entries.length > 0 || reached !== undefined);
  if (parts.length < 2) return parts[0] ?? { entries: NO_BYTES };
  const [reached] = parts
    .flatMap(slice => slice.reached ?? [])
    .sort((one, other) => (precedes(one, other, order) ? -1 : 1));
  const view = new RecordView(Buffer.concat(parts.map(({ entries }) => entries)));
  const sign = order === 'oldest' ? 1 : -1;
  const all = startsIn(view).sort((one, other) => sign * view.compare(one, other));
  const isReached = (start: number) => reached === undefined || !precedes(reached, view.idAt(start), order);
  // Two nodes have the same messages if one was started with a copy of the other's files.
  const starts = all
    .slice(0, partitionPoint(all, isReached))
    .filter((start, at) => at === 0 || view.compare(start, all[at - 1]!) !== 0);
  const endOf = (start: number): number => view.read(start).end + LENGTH_BYTES;
  const { count, bytes } = fitting(starts, limit, bytesMax, start => endOf(start) - start);
  const entries = Buffer.allocUnsafeSlow(bytes);
  for (let index = 0, at = 0; index < count; index++)
    at += view.bytes.copy(entries, at, starts[index]!, endOf(starts[index]!));
  return { entries, reached: count < starts.length ? view.idAt(starts[count - 1]!) : reached };
}
