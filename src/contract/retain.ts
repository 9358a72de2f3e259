import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES } from '../base/bytes.js';
import { type Message, writeMessage } from './message.js';
import { writeWillNumber } from './will.js';

/**
 * Retained messages, one per (tenant, topic).
 *
 * RETAIN_SET   request: tenant text, Message (contract/message; an empty payload clears, [MQTT-3.3.1-6]),
 *                       [u53 number of a will (contract/will.ts), which is set once]
 *              reply:   u8 STATUS (OK when durable; LIMIT: retainedMessagesMax or retainedBytesMax reached)
 * RETAIN_LOOK  request: tenant text, u53 nowMs, u32 messagesMax, u32 bytesMax, cursor of the first filter ('' at first),
 *                       u32 f, f × filter text (at least one)
 *              reply:   u8 STATUS, u32 d, d × (u8 STATUS, u32 n, n × Message, u8 more, cursor): for the first d filters;
 *                       only the last can have more. NO_QUORUM alone: what is kept is not here yet, ask again
 *
 * A look-up answers with at most the asked number, works for a few milliseconds at most, and may answer with no
 * message but a cursor: ask again. Expired messages are left out, and removed by the store in its own time.
 * The order is that of the topics' bytes level by level. A `$` first level is not matched by a leading wildcard
 * [MQTT-4.7.2-1]. What is below `$SYS/` is kept by each node for itself: a look-up asks for that alone, or not at all.
 */

export function writeRetain(writer: ByteWriter, tenant: string, message: Message, will = 0): void {
  writeMessage(writer.text(tenant), message);
  writeWillNumber(writer, will);
}

export interface LookRequest {
  readonly tenant: string;
  readonly nowMs: number;
  readonly messagesMax: number;
  readonly bytesMax: number;
  /** Of the first filter; empty at first. */
  readonly cursor: Uint8Array;
  /** UTF-8. */
  readonly filters: readonly Uint8Array[];
}

export function writeLookup(
  writer: ByteWriter,
  request: Omit<LookRequest, 'filters'>,
  filters: readonly string[],
): void {
  const { tenant, nowMs, messagesMax, bytesMax, cursor } = request;
  writer.text(tenant).u53(nowMs).u32(messagesMax).u32(bytesMax).blob(cursor).u32(filters.length);
  for (const filter of filters) writer.text(filter);
}

/** Its arrays are views of the reader's bytes. */
export function readLook(reader: ByteReader): LookRequest {
  return {
    tenant: reader.text(),
    nowMs: reader.u53(),
    messagesMax: reader.u32(),
    bytesMax: reader.u32(),
    cursor: reader.blob(),
    filters: Array.from({ length: reader.u32() }, () => reader.blob()),
  };
}

/** The answer begins with the number of messages, which is known in the end: {@link endPage}. Gives where it stands. */
export function beginPage(writer: ByteWriter, status: number): number {
  writer.u8(status).u32(0);
  return writer.length - 4;
}

/** Without a cursor there are no more. */
export function endPage(writer: ByteWriter, at: number, count: number, cursor: Uint8Array | undefined): void {
  writer.bytes.writeUInt32LE(count, at);
  writer.u8(cursor === undefined ? 0 : 1).blob(cursor ?? NO_BYTES);
}

/** Behind the status; as many messages follow, then the {@link readPageEnd}. */
export function readPageCount(reader: ByteReader): number {
  return reader.u32();
}

/** The cursor, a copy; undefined when there are no more. */
export function readPageEnd(reader: ByteReader): Buffer | undefined {
  const more = reader.u8() === 1;
  const cursor = reader.blob();
  return more ? Buffer.from(cursor) : undefined;
}
