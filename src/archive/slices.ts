/** Merges the sorted messages of several files, or of several nodes, into one page. */

import { uuidText } from '../base/uuid.js';
import type { ArchivedMessage, Selection } from './archive.js';

export const ORDERS = ['newest', 'oldest'] as const;
export type Order = (typeof ORDERS)[number];

/** A page ends with the message that takes it beyond this size. With that message, it fits into one RPC response. */
const SLICE_BYTES = 768 * 1024;
/** The approximate size of a message in JSON, without its texts. */
const MESSAGE_OVERHEAD_BYTES = 192;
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
  readonly messages: readonly ArchivedMessage[];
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

/** Takes messages until a page is full. `reached` is the position up to which `messages` is complete. */
export function sliceOf(messages: Iterable<ArchivedMessage>, limit: number, reached?: string): Slice {
  const taken: ArchivedMessage[] = [];
  let bytes = 0;
  for (const message of messages) {
    if (taken.length === limit || bytes > SLICE_BYTES) return { messages: taken, reached: taken.at(-1)!.id };
    taken.push(message);
    bytes += bytesOf(message);
  }
  return { messages: taken, reached };
}

function bytesOf({ topic, clientid, username, properties, payloadBase64 }: ArchivedMessage): number {
  const texts = topic + (clientid ?? '') + (username ?? '') + JSON.stringify(properties);
  return MESSAGE_OVERHEAD_BYTES + Buffer.byteLength(texts) + payloadBase64.length;
}

/** Returns the messages up to the position that all slices have reached. */
export function mergeSlices(slices: readonly Slice[], { order, limit }: PageQuery): Slice {
  const compare = (one: string, other: string) => (precedes(one, other, order) ? -1 : Number(one !== other));
  const [reached] = slices.flatMap(slice => slice.reached ?? []).sort(compare);
  const messages = slices
    .flatMap(slice => slice.messages)
    .filter(({ id }) => reached === undefined || !precedes(reached, id, order))
    .sort((one, other) => compare(one.id, other.id));
  // Two nodes have the same messages if one was started with a copy of the other's files.
  const distinct = messages.filter(({ id }, at) => id !== messages[at - 1]?.id);
  return sliceOf(distinct, limit, reached);
}
