/** The records that a sink writes, and the form in which a batch of them travels to the sink thread. */

import type { Publication } from '../../broker/mqtt/message/publication.js';
import { ByteReader, ByteWriter, NO_BYTES } from '../../common/base/bytes.js';
import { NUMBER_BITS, UUID_BYTES, uuidText, writeUuid } from '../../common/base/uuid.js';
import type { MessageProperties } from '../../common/clients/clients.js';
import { decodeProperties } from '../../common/clients/message-view.js';
import { Message, MessageHead, writeMessage } from '../../common/contract/message.js';
import { decodeOrigin, type Origin } from '../../common/contract/origin.js';

export interface SinkRecord {
  /** A UUID that every attempt to write the message repeats. */
  readonly id: string;
  readonly tenant: string;
  readonly topic: string;
  /** Null for a message of the API or of the broker. */
  readonly clientid: string | null;
  /** Null for an anonymous client. */
  readonly username: string | null;
  /** The time of arrival, in milliseconds since 1970. */
  readonly timestamp: number;
  readonly qos: number;
  readonly retain: boolean;
  readonly properties: MessageProperties;
  readonly payload: Buffer;
}

export interface Numbered {
  readonly publication: Publication;
  /** The sequence number of a stored message, and otherwise a number that the sink has given it. */
  readonly number: number;
  /** The id of a message that comes from another queue. Any other id follows from the number. */
  readonly id?: RecordId | undefined;
}

/**
 * An id as four numbers of 32 bits. A queue entry carries it in place of subscription identifiers, which no publisher can
 * set and which the sinks of earlier releases ignore.
 */
export type RecordId = readonly number[];
const ID_OFFSETS = [0, 4, 8, 12];

/** A checksum that continues from an earlier result. It must never change, because ids contain it. */
export type Checksum = (bytes: Uint8Array, earlier: number) => number;

/** A sink numbers the other messages in the upper half, which is out of reach of sequence numbers. */
export function isStoredNumber(number: number): boolean {
  return number < 2 ** (NUMBER_BITS - 1);
}

/** Returns the batch in a buffer of its own, which can be transferred to another thread. */
export function encodeBatch(items: readonly Numbered[], bytes: number): Buffer {
  const writer = new ByteWriter(bytes + 1);
  const message = new Message();
  for (const { publication, number, id } of items) {
    // The number 0 announces an id.
    writeMessage(writer.u53(id === undefined ? number : 0), publication.toMessage(message));
    if (id !== undefined) for (const word of id) writer.u32(word);
  }
  // `view` would return a shared buffer for an empty batch.
  return writer.bytes.subarray(0, writer.length);
}

/** `tenants` is the tenant of all records, or that of each. Without `timestamps`, the records have their cluster times. */
export function decodeBatch(
  batch: Buffer,
  bridge: string,
  tenants: string | readonly string[],
  checksum: Checksum,
  timestamps?: readonly number[],
): SinkRecord[] {
  const reader = new ByteReader(batch);
  const head = new MessageHead();
  let origin = NO_BYTES;
  let publisher: Origin | undefined;
  let tenant = '';
  let seed = 0;
  const records: SinkRecord[] = [];
  while (reader.remaining > 0) {
    const next = typeof tenants === 'string' ? tenants : tenants[records.length]!;
    if (next !== tenant) [tenant, seed] = [next, seedOf(bridge, next, checksum)];
    const start = reader.position;
    const number = reader.u53();
    head.read(reader);
    const { qos, retain, publishedAtMs, expirySeconds, originStart, propertiesStart, propertiesEnd } = head;
    if (!isAt(origin, batch, originStart, propertiesStart)) {
      origin = batch.subarray(originStart, propertiesStart);
      publisher = origin.length === 0 ? undefined : decodeOrigin(origin);
    }
    const properties =
      propertiesStart === propertiesEnd
        ? {}
        : decodeProperties(batch.subarray(propertiesStart, propertiesEnd));
    records.push({
      id:
        number === 0
          ? readId(reader)
          : textOf(idOf(publishedAtMs, number, checksum(batch.subarray(start, reader.position), seed))),
      tenant,
      topic: batch.toString('utf8', head.topicStart, head.topicEnd),
      clientid: publisher?.clientId || null,
      username: publisher?.user || null,
      timestamp: timestamps?.[records.length] ?? publishedAtMs,
      qos,
      retain,
      properties: expirySeconds < 0 ? properties : { ...properties, messageExpiryInterval: expirySeconds },
      payload: batch.subarray(head.payloadStart, head.payloadEnd),
    });
  }
  return records;
}

function isAt(wanted: Buffer, bytes: Buffer, start: number, end: number): boolean {
  if (wanted.length !== end - start) return false;
  for (let at = start; at < end; at++) if (bytes[at] !== wanted[at - start]) return false;
  return true;
}

/** Returns the id that `decodeBatch` gives a message. */
export function recordIdOf(
  message: Message,
  number: number,
  bridge: string,
  tenant: string,
  checksum: Checksum,
): RecordId {
  const writer = new ByteWriter(256 + message.payload.length);
  writeMessage(writer.u53(number), message);
  const id = idOf(message.publishedAtMs, number, checksum(writer.view(), seedOf(bridge, tenant, checksum)));
  return ID_OFFSETS.map(at => id.readUInt32BE(at));
}

export function uuidOf(id: RecordId): string {
  for (const [index, at] of ID_OFFSETS.entries()) ID.writeUInt32BE(id[index]!, at);
  return textOf(ID);
}

function readId(reader: ByteReader): string {
  return uuidOf(ID_OFFSETS.map(() => reader.u32()));
}

function seedOf(bridge: string, tenant: string, checksum: Checksum): number {
  return checksum(Buffer.from(`${bridge}/${tenant}`), 0);
}

const ID = Buffer.alloc(UUID_BYTES);
const ID_WORDS = new DataView(ID.buffer, ID.byteOffset, UUID_BYTES);

/**
 * Returns a UUID that sorts by the time of arrival, and then by the position in the queue. A
 * sequence number alone would repeat after a restore or in a new session, and the target would take a new message for an
 * old one. The checksum of the message keeps the ids of several brokers apart. The next call overwrites the result.
 */
function idOf(timeMs: number, number: number, checksum: number): Buffer {
  writeUuid(ID_WORDS, 0, timeMs, number, checksum);
  return ID;
}

function textOf(id: Buffer): string {
  return uuidText(id.toString('hex'));
}
