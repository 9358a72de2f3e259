/**
 * Defines the requests for delayed messages. A tenant's delayed messages lie together in one range of sessions, under the
 * client id {@link DELAYED_ADDRESS}.
 *
 * An mqtt thread stores one with an INBOX_INSERT whose only target is that address, and whose payload is an Envelope. The
 * message thus has the order, the retries, the batches and the QoS 2 mark of any stored message. The target's result is QUEUED,
 * DROPPED_NEWEST at a limit or without room, or GONE from a range below version 8, which finds no session with that id.
 *
 * INBOX_DELAYED_DUE
 *   push: tenant, any number of (blob DelayedMessage)
 * - The mqtt thread replies OK once each message has been published, or has been counted as dropped.
 *
 * INBOX_DELAYED_DELETE
 *   request: tenant, any number of DelayedId
 *   reply:   u8 STATUS, u32 number of deleted messages
 *
 * | type | layout |
 * | --- | --- |
 * | DelayedId | u53 dueMs, u53 deduplication id (contract/will.ts) |
 * | DelayedMessage | DelayedId, Message, [WillOrigin, unless the API has published it] |
 * | Envelope | u53 most messages of the tenant, u53 most bytes, DelayedMessage |
 */
import { ByteReader, type ByteWriter } from '../base/bytes.js';
import { Message, readMessage, writeMessage } from './message.js';
import { readWillOrigin, type WillOrigin, writeWillOrigin } from './will.js';

/** No client has this id, because MQTT forbids U+0000. */
export const DELAYED_ADDRESS = '\0';

/** Identifies and orders a tenant's delayed messages. */
export interface DelayedId {
  readonly dueMs: number;
  readonly deduplicationId: number;
}

export interface DelayedMessage extends DelayedId {
  /** The message with the topic to which it will be published, and the time of its arrival. */
  readonly message: Message;
  readonly origin: WillOrigin | undefined;
}

/** A limit that is not set has this value. Only the room of the queues then bounds the messages. */
export const NO_DELAYED_LIMIT = Number.MAX_SAFE_INTEGER;
/** Without a limit, a tenant can always store this much. All replicas must decide alike, so a change needs a new storage format. */
export const DELAYED_GUARANTEE = { messages: 100_000, bytes: 64 * 1024 * 1024 } as const;

export interface DelayedLimits {
  readonly delayedMessagesMax: number;
  readonly delayedBytesMax: number;
}

export function writeDelayedId(writer: ByteWriter, { dueMs, deduplicationId }: DelayedId): ByteWriter {
  return writer.u53(dueMs).u53(deduplicationId);
}

export function readDelayedId(reader: ByteReader): DelayedId {
  return { dueMs: reader.u53(), deduplicationId: reader.u53() };
}

/** Writes the body of INBOX_DELAYED_DELETE. */
export function writeDelayedDeletion(
  writer: ByteWriter,
  tenant: string,
  ids: readonly DelayedId[],
): ByteWriter {
  writer.text(tenant);
  for (const id of ids) writeDelayedId(writer, id);
  return writer;
}

export function readDelayedDeletion(reader: ByteReader): {
  readonly tenant: string;
  readonly ids: DelayedId[];
} {
  const tenant = reader.text();
  const ids: DelayedId[] = [];
  while (reader.remaining > 0) ids.push(readDelayedId(reader));
  return { tenant, ids };
}

/** Writes an Envelope up to its Message. */
export function writeEnvelopeHead(writer: ByteWriter, limits: DelayedLimits, id: DelayedId): ByteWriter {
  return writeDelayedId(writer.u53(limits.delayedMessagesMax).u53(limits.delayedBytesMax), id);
}

export function writeEnvelope(
  writer: ByteWriter,
  limits: DelayedLimits,
  delayed: DelayedMessage,
): ByteWriter {
  writeMessage(writeEnvelopeHead(writer, limits, delayed), delayed.message);
  if (delayed.origin !== undefined) writeWillOrigin(writer, delayed.origin);
  return writer;
}

/** Reads an Envelope. Its DelayedMessage is a view of `bytes`. */
export function readEnvelope(bytes: Uint8Array): DelayedLimits & { readonly delayed: Uint8Array } {
  const reader = new ByteReader(bytes);
  return {
    delayedMessagesMax: reader.u53(),
    delayedBytesMax: reader.u53(),
    delayed: reader.raw(reader.remaining),
  };
}

/** Reads a DelayedMessage. The arrays of its message are views of `bytes`. */
export function readDelayed(bytes: Uint8Array): DelayedMessage {
  const reader = new ByteReader(bytes);
  const { dueMs, deduplicationId } = readDelayedId(reader);
  return {
    dueMs,
    deduplicationId,
    message: readMessage(reader, new Message()),
    origin: readWillOrigin(reader),
  };
}

/** Each half of an id's text has this many hexadecimal digits, so the whole is as long as a message id of EMQX. */
const HALF_DIGITS = 16;

/** Returns the id as the API shows it. The texts sort as the messages do. */
export function idText({ dueMs, deduplicationId }: DelayedId): string {
  return [dueMs, deduplicationId]
    .map(half => half.toString(16).toUpperCase().padStart(HALF_DIGITS, '0'))
    .join('');
}

/** Returns undefined for a text that {@link idText} cannot have made. */
export function idOfText(text: string): DelayedId | undefined {
  if (!/^(00[01][\dA-F]{13}){2}$/i.test(text)) return undefined;
  const [dueMs, deduplicationId] = [text.slice(0, HALF_DIGITS), text.slice(HALF_DIGITS)];
  return { dueMs: Number.parseInt(dueMs, 16), deduplicationId: Number.parseInt(deduplicationId, 16) };
}
