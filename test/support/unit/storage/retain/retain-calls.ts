import { type ByteReader, type ByteWriter, NO_BYTES } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import type { Message } from '../../../../../src/common/contract/message.js';
import {
  beginSetInBatch,
  endSetInBatch,
  readPageCount,
  readPageEnd,
  writeLookup,
  writeRetain,
} from '../../../../../src/common/contract/retain.js';
import { message, readMessageCopy, type StoreHarness, TENANT } from '../kv/store-harness.js';

// These helpers send the retained-message requests of an mqtt thread to a store.

export function setRequest(
  topic: string,
  payload: string,
  more: Partial<Message> = {},
  tenant = TENANT,
): (writer: ByteWriter) => void {
  return writer => writeRetain(writer, tenant, message(topic, payload, { retain: true, ...more }));
}

export function batchRequest(...requests: ((writer: ByteWriter) => void)[]): (writer: ByteWriter) => void {
  return writer => {
    for (const write of requests) {
      const start = beginSetInBatch(writer);
      write(writer);
      endSetInBatch(writer, start);
    }
  };
}

export function set(store: StoreHarness, ...request: Parameters<typeof setRequest>): number {
  return store.call(1, OP.RETAIN_SET, setRequest(...request)).u8();
}

export interface Look {
  readonly nowMs?: number;
  readonly messagesMax?: number;
  readonly bytesMax?: number;
  readonly cursor?: Uint8Array;
}

export function lookRequest(filters: readonly string[], look: Look = {}): (writer: ByteWriter) => void {
  const defaults = { tenant: TENANT, nowMs: 0, messagesMax: 1000, bytesMax: 1 << 20, cursor: NO_BYTES };
  return writer => writeLookup(writer, { ...defaults, ...look }, filters);
}

export interface Page {
  readonly messages: readonly Message[];
  readonly topics: readonly string[];
  /** The position at which the lookup continues, or undefined if there are no more messages. */
  readonly cursor: Uint8Array | undefined;
}

/** Reads one page for each filter that the lookup has covered. */
export function readPages(reply: ByteReader): Page[] {
  if (reply.u8() !== STATUS.OK) throw new Error('a look-up failed');
  const pages = Array.from({ length: reply.u32() }, () => {
    if (reply.u8() !== STATUS.OK) throw new Error('a look-up failed');
    const messages = Array.from({ length: readPageCount(reply) }, () => readMessageCopy(reply));
    const topics = messages.map(({ topic }) => Buffer.from(topic).toString());
    return { messages, topics, cursor: readPageEnd(reply) };
  });
  if (reply.remaining !== 0) throw new Error('a look-up has more than it should');
  return pages;
}

export function page(store: StoreHarness, filter: string, look?: Look): Page {
  return readPages(store.call(1, OP.RETAIN_LOOKUP, lookRequest([filter], look)))[0]!;
}

/** The topics that each filter finds, in as many calls as it takes. */
export function look(store: StoreHarness, filters: readonly string[], options: Look = {}): string[][] {
  const found: string[][] = filters.map(() => []);
  let cursor: Uint8Array | undefined;
  for (let at = 0, calls = 0; at < filters.length; calls++) {
    if (calls > 10_000) throw new Error('a look-up comes to an end');
    const request = lookRequest(filters.slice(at), { ...options, cursor: cursor ?? NO_BYTES });
    const pages = readPages(store.call(1, OP.RETAIN_LOOKUP, request));
    for (const [i, page] of pages.entries()) {
      if (i < pages.length - 1 && page.cursor !== undefined) throw new Error('only the last can have more');
      found[at + i]!.push(...page.topics);
    }
    cursor = pages.at(-1)!.cursor;
    at += pages.length - (cursor === undefined ? 0 : 1);
  }
  return found;
}
