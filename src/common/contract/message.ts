import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES } from '../base/bytes.js';
import { originEnd } from './origin.js';

/**
 * A message in the form in which it crosses threads and is stored. It has everything that a receiver of any MQTT
 * version needs, and nothing that belongs to one connection (packet id, DUP, topic alias).
 *
 * Layout, little-endian: u8 flags, u53 publishedAtMs, [u32 expirySeconds], u16 topic length, topic, u32 property
 * length, [origin], properties, u32 payload length, payload. The property length includes the origin (origin.ts).
 *
 * `properties` is the MQTT 5 property block that is forwarded unaltered [MQTT-3.3.2-4, -15, -16, -17, -18, -20]. It
 * excludes the message expiry (counted down on delivery, [MQTT-3.3.2-6]), the topic alias and subscription identifiers.
 */
export class Message {
  /** The QoS at which the message was published: 0, 1 or 2. */
  qos = 0;
  /** The RETAIN flag with which the message was published. */
  retain = false;
  /** The cluster time of the message's arrival, in milliseconds since 1970. */
  publishedAtMs = 0;
  /** The message expiry interval in seconds from arrival, or -1 if there is none. */
  expirySeconds = -1;
  topic: Uint8Array = NO_BYTES;
  properties: Uint8Array = NO_BYTES;
  payload: Uint8Array = NO_BYTES;
  /** The encoded publisher, if a bridge or a queue needs it. */
  origin: Uint8Array | null = null;
}

export const FLAG_RETAIN = 4;
const FLAG_EXPIRY = 8;
const FLAG_ORIGIN = 16;

/**
 * The flags with which an INBOX_INSERT says that its tenant's quota has no capacity for some queues to grow
 * (tenants/queue-quota.ts). They mean nothing in any other Message, and ranges below version 10 ignore them.
 */
export const NO_CAPACITY = {
  /** It concerns the queues of connected clients. */
  CONNECTED: 32,
  /** It concerns the queues of absent clients, and the broker's own. */
  OTHERS: 64,
  /** It concerns dead letters. */
  LETTERS: 128,
} as const;
export const NO_CAPACITY_AT_ALL = NO_CAPACITY.CONNECTED | NO_CAPACITY.OTHERS | NO_CAPACITY.LETTERS;

export function writeMessage(writer: ByteWriter, message: Message, noCapacity = 0): void {
  writeMessageHead(writer, message, noCapacity).blob(message.payload);
}

/** Writes a Message up to its payload, which the caller appends as a blob. */
export function writeMessageHead(writer: ByteWriter, message: Message, noCapacity = 0): ByteWriter {
  const { topic, origin, properties } = message;
  writeAttributes(writer, message, noCapacity).u16(topic.length).raw(topic);
  return writeProperties(writer, origin, properties, 0, properties.length);
}

/** Writes a Message that has the attributes of `message`, and whose topic, properties and payload lie `at` offsets of `bytes`. */
export function writeMessageIn(
  writer: ByteWriter,
  message: Message,
  bytes: Uint8Array,
  at: MessageHead,
  noCapacity: number,
): void {
  writeAttributes(writer, message, noCapacity)
    .u16(at.topicEnd - at.topicStart)
    .raw(bytes, at.topicStart, at.topicEnd);
  writeProperties(writer, message.origin, bytes, at.propertiesStart, at.propertiesEnd);
  writer.blob(bytes, at.payloadStart, at.payloadEnd);
}

function writeAttributes(writer: ByteWriter, message: Message, noCapacity: number): ByteWriter {
  const expires = message.expirySeconds >= 0;
  const flags = message.qos | (message.retain ? FLAG_RETAIN : 0) | (expires ? FLAG_EXPIRY : 0) | noCapacity;
  writer.u8(message.origin === null ? flags : flags | FLAG_ORIGIN).u53(message.publishedAtMs);
  return expires ? writer.u32(message.expirySeconds) : writer;
}

function writeProperties(
  writer: ByteWriter,
  origin: Uint8Array | null,
  bytes: Uint8Array,
  start: number,
  end: number,
): ByteWriter {
  if (origin === null) return start === end ? writer.u32(0) : writer.blob(bytes, start, end);
  return writer
    .u32(origin.length + end - start)
    .raw(origin)
    .raw(bytes, start, end);
}

/** Reads a message into `into`. Its arrays are views of the reader's bytes, so copy them in order to keep them. */
export function readMessage(reader: ByteReader, into: Message): Message {
  const flags = reader.u8();
  into.qos = flags & 3;
  into.retain = (flags & FLAG_RETAIN) !== 0;
  into.publishedAtMs = reader.u53();
  into.expirySeconds = flags & FLAG_EXPIRY ? reader.u32() : -1;
  into.topic = reader.raw(reader.u16());
  into.properties = reader.blob();
  into.payload = reader.blob();
  into.origin = null;
  if (flags & FLAG_ORIGIN) {
    into.origin = into.properties.subarray(0, originEnd(into.properties, 0));
    into.properties = into.properties.subarray(into.origin.length);
  }
  return into;
}

/** The fields of a Message, and the offsets of its parts. They are read in place, without allocating views. */
export class MessageHead {
  /** The flags of NO_CAPACITY. */
  noCapacity = 0;
  qos = 0;
  retain = false;
  publishedAtMs = 0;
  expirySeconds = -1;
  topicStart = 0;
  topicEnd = 0;
  /** The origin ends where the properties begin, and is usually empty. */
  originStart = 0;
  propertiesStart = 0;
  propertiesEnd = 0;
  payloadStart = 0;
  payloadEnd = 0;

  /** Reads the fields and leaves the reader after the whole Message. */
  read(reader: ByteReader): void {
    const flags = reader.u8();
    this.noCapacity = flags & NO_CAPACITY_AT_ALL;
    this.qos = flags & 3;
    this.retain = (flags & FLAG_RETAIN) !== 0;
    this.publishedAtMs = reader.u53();
    this.expirySeconds = flags & FLAG_EXPIRY ? reader.u32() : -1;
    this.topicStart = reader.skip(reader.u16());
    this.topicEnd = reader.position;
    this.originStart = this.propertiesStart = reader.skip(reader.u32());
    this.propertiesEnd = reader.position;
    if (flags & FLAG_ORIGIN) this.propertiesStart = originEnd(reader.bytes, this.propertiesStart);
    this.payloadStart = reader.skip(reader.u32());
    this.payloadEnd = reader.position;
  }
}

/** Returns the seconds until a message expires: 0 if it has expired by `nowMs`, and -1 if it never expires. */
export function remainingSeconds(
  message: Pick<Message, 'expirySeconds' | 'publishedAtMs'>,
  nowMs: number,
): number {
  if (message.expirySeconds < 0) return -1;
  const elapsedSeconds = Math.floor(Math.max(0, nowMs - message.publishedAtMs) / 1000);
  return Math.max(0, message.expirySeconds - elapsedSeconds);
}
