import { bufferOf } from '../../common/base/bytes.js';
import { VarintReader, VarintWriter } from '../../common/base/varint.js';
import type { Owner } from '../../common/contract/owner.js';

/**
 * The messages that hosts exchange about client ids. The owner is the host of a connection, the registrar is the host
 * that arbitrates its client id, and the backup is the host that has a copy of its will. Numbers are varints.
 *
 *   batch:    byte version, sender's id, epoch, sequence, sender's clock in ms, n, n × message
 *   response: byte version, byte status, n, n × message
 *
 * | message | from → to | fields | meaning |
 * | --- | --- | --- | --- |
 * | CLAIM | owner → registrar | key, claim, age in ms, [user] | A new connection waits for GRANTED. |
 * | REGISTER | owner → registrar | key, claim, age in ms, [user] | The connection is already open. |
 * | WILL | owner → backup | key, will (contract/message.ts), connection's age | Sets the will. An empty one deletes it. |
 * | WILL with a wait | any → registrar | the same, and the ms until it is due | Hands over a deferred will (deferred-wills.ts). |
 * | RELEASE | owner → registrar | key, claim | The connection has ended. |
 * | GRANTED | registrar → owner | claim | All other connections with the id are closed. |
 * | REFUSED | registrar → owner | key, claim, user | That other user's connection keeps the id. |
 * | CLOSE | registrar → owner | key, claim, close id | The id's connections up to this claim must end. |
 * | CLOSED | owner → registrar | close id | They have ended, and their wills are published. |
 * | WILLS_PUBLISHED | backup → owner | epoch | The owner was declared dead, and that epoch's wills are published. |
 * | CHECK | any → all | key, check id, cluster time of a CONNECT | That connection's will is due (will-checks.ts). |
 * | SUPERSEDED, NOT_SUPERSEDED | the responses | check id | The host has a newer connection of the client, or has none. |
 * | STOPPING | owner → all | ms for which unretained wills wait | The backups take over the wills that remain when the owner is gone. |
 *
 * A key is the tenant, a zero byte and the client id. A claim is a number that the owner increments for each
 * connection. A user is the text of contract/owner.ts, and sets the highest bit of the message's kind. A claim without
 * a user is UNCHECKED.
 */
export const MESSAGE = {
  CLAIM: 0,
  REGISTER: 1,
  WILL: 2,
  RELEASE: 3,
  GRANTED: 4,
  CLOSE: 5,
  CLOSED: 6,
  WILLS_PUBLISHED: 7,
  CHECK: 8,
  SUPERSEDED: 9,
  NOT_SUPERSEDED: 10,
  STOPPING: 11,
  REFUSED: 12,
} as const;

export const RESPONSE = {
  OK: 0,
  /** The receiver lacks the batches before this one. The sender must resend its state in a new epoch. */
  UNKNOWN: 1,
} as const;

/** The version of batches and responses. Hosts announce it, so that a later release can write it for this one. */
export const BATCH_VERSION = 2;

type Of<Name extends keyof typeof MESSAGE, Fields> = Readonly<{ kind: (typeof MESSAGE)[Name] } & Fields>;

/** `sinceMs` is the time at which the connection began, on the local clock. A RELEASE travels without it. */
export type ClaimMessage = Of<
  'CLAIM' | 'REGISTER' | 'RELEASE',
  { key: string; claim: number; sinceMs: number; user?: Owner | undefined }
>;

/**
 * `will` has the will's bytes as a latin1 string, which takes a tenth of the memory of a small buffer. `waitMs` is
 * the time until a deferred will is due, and 0 for the will of an open connection. `isUpdate` is not sent. It marks a
 * message that only adds the date to an earlier copy, so that its loss does not count as the loss of that copy.
 */
export type WillMessage = Of<
  'WILL',
  { key: string; will: string; sinceMs: number; waitMs: number; isUpdate?: boolean }
>;

export type OwnerMessage = ClaimMessage | WillMessage;

type ControlMessage =
  | Of<'GRANTED', { claim: number }>
  | Of<'REFUSED', { key: string; claim: number; user: Owner }>
  | Of<'CLOSE', { key: string; claim: number; closeId: number }>
  | Of<'CLOSED', { closeId: number }>
  | Of<'WILLS_PUBLISHED', { epoch: number }>
  | Of<'CHECK', { key: string; checkId: number; connectedMs: number }>
  | Of<'SUPERSEDED' | 'NOT_SUPERSEDED', { checkId: number }>
  | Of<'STOPPING', { waitMs: number }>;

export type DictMessage = OwnerMessage | ControlMessage;

export function isOwnerMessage(message: DictMessage): message is OwnerMessage {
  return message.kind <= MESSAGE.RELEASE;
}

export interface Batch {
  readonly from: number;
  readonly epoch: number;
  readonly sequence: number;
  readonly sentMs: number;
  /** In a decoded batch, `sinceMs` is still the connection's age. The receiver converts it to a local time. */
  readonly messages: readonly DictMessage[];
}

export interface BatchResponse {
  readonly status: number;
  readonly messages: readonly DictMessage[];
}

const KEY_BYTES_MAX = 2 * 65_535 + 1;
const HAS_USER = 0x80;
const MESSAGES_MAX = 4_096;
const MESSAGE_BYTES_MIN = 2;

export function encodeBatch(batch: Batch, nowMs: number): Uint8Array {
  const writer = WRITER.reset().byte(BATCH_VERSION);
  writer.number(batch.from).number(batch.epoch).number(batch.sequence).number(batch.sentMs);
  writeMessages(writer, batch.messages, nowMs);
  return writer.copy();
}

export function encodeResponse({ status, messages }: BatchResponse, nowMs: number): Uint8Array {
  const writer = WRITER.reset().byte(BATCH_VERSION).byte(status);
  writeMessages(writer, messages, nowMs);
  return writer.copy();
}

/** Returns undefined if the bytes are malformed or have an unknown version. */
export function decodeBatch(bytes: Uint8Array): Batch | undefined {
  const reader = new VarintReader(bytes);
  if (reader.byte() !== BATCH_VERSION) return undefined;
  const from = reader.number();
  const epoch = reader.number();
  const sequence = reader.number();
  const sentMs = reader.number();
  const messages = readMessages(reader);
  return reader.isDone ? { from, epoch, sequence, sentMs, messages } : undefined;
}

export function decodeResponse(bytes: Uint8Array): BatchResponse | undefined {
  const reader = new VarintReader(bytes);
  if (reader.byte() !== BATCH_VERSION) return undefined;
  const status = reader.byte();
  const messages = readMessages(reader);
  return reader.isDone && status <= RESPONSE.UNKNOWN ? { status, messages } : undefined;
}

function writeMessages(writer: VarintWriter, messages: readonly DictMessage[], nowMs: number): void {
  writer.number(messages.length);
  for (const message of messages) {
    const user = 'user' in message ? message.user : undefined;
    writeFields(writer.byte(message.kind | (user === undefined ? 0 : HAS_USER)), message, nowMs);
    if (user !== undefined) writeKey(writer, user);
  }
}

function writeFields(writer: VarintWriter, message: DictMessage, nowMs: number): VarintWriter {
  switch (message.kind) {
    case MESSAGE.CLAIM:
    case MESSAGE.REGISTER:
      return writeKey(writer.number(message.claim), message.key).number(ageOf(message, nowMs));
    case MESSAGE.WILL:
      writeKey(writer.number(message.waitMs), message.key);
      return writer.blob(Buffer.from(message.will, 'latin1')).number(ageOf(message, nowMs));
    case MESSAGE.RELEASE:
    case MESSAGE.REFUSED:
      return writeKey(writer.number(message.claim), message.key);
    case MESSAGE.GRANTED:
      return writer.number(message.claim);
    case MESSAGE.CLOSE:
      return writeKey(writer.number(message.claim), message.key).number(message.closeId);
    case MESSAGE.CLOSED:
      return writer.number(message.closeId);
    case MESSAGE.WILLS_PUBLISHED:
      return writer.number(message.epoch);
    case MESSAGE.CHECK:
      return writeKey(writer.number(message.checkId), message.key).number(message.connectedMs);
    case MESSAGE.SUPERSEDED:
    case MESSAGE.NOT_SUPERSEDED:
      return writer.number(message.checkId);
    case MESSAGE.STOPPING:
      return writer.number(message.waitMs);
  }
}

function ageOf({ sinceMs }: OwnerMessage, nowMs: number): number {
  return Math.max(0, Math.floor(nowMs - sinceMs));
}

function readMessages(reader: VarintReader): DictMessage[] {
  const messages: DictMessage[] = [];
  const count = reader.count(MESSAGE_BYTES_MIN);
  if (count > MESSAGES_MAX) reader.broken = true;
  for (let at = 0; at < count && !reader.broken; at++) {
    const message = readMessage(reader);
    if (message === undefined) reader.broken = true;
    else messages.push(message);
  }
  return messages;
}

/** Returns undefined for an unknown kind. */
function readMessage(reader: VarintReader): DictMessage | undefined {
  const head = reader.byte();
  const kind = head & ~HAS_USER;
  const first = reader.number();
  switch (kind) {
    case MESSAGE.CLAIM:
    case MESSAGE.REGISTER: {
      const key = readKey(reader);
      const sinceMs = reader.number();
      return { kind, key, claim: first, sinceMs, user: head === kind ? undefined : readKey(reader) };
    }
    case MESSAGE.REFUSED:
      return { kind, key: readKey(reader), claim: first, user: readKey(reader) };
    case MESSAGE.WILL: {
      const key = readKey(reader);
      const will = bufferOf(reader.blob()).toString('latin1');
      return { kind, key, will, sinceMs: reader.number(), waitMs: first };
    }
    case MESSAGE.RELEASE:
      return { kind, key: readKey(reader), claim: first, sinceMs: 0 };
    case MESSAGE.GRANTED:
      return { kind, claim: first };
    case MESSAGE.CLOSE:
      return { kind, key: readKey(reader), claim: first, closeId: reader.number() };
    case MESSAGE.CLOSED:
      return { kind, closeId: first };
    case MESSAGE.WILLS_PUBLISHED:
      return { kind, epoch: first };
    case MESSAGE.CHECK:
      return { kind, key: readKey(reader), checkId: first, connectedMs: reader.number() };
    case MESSAGE.SUPERSEDED:
    case MESSAGE.NOT_SUPERSEDED:
      return { kind, checkId: first };
    case MESSAGE.STOPPING:
      return { kind, waitMs: first };
    default:
      return undefined;
  }
}

/** Writes a key as UTF-8. Most keys are ASCII, for which a loop is faster than `Buffer.from`. */
function writeKey(writer: VarintWriter, key: string): VarintWriter {
  const { length } = key;
  const start = writer.length;
  writer.number(length);
  for (let at = 0; at < length; at++) {
    const unit = key.charCodeAt(at);
    if (unit < 128) writer.byte(unit);
    else {
      writer.length = start;
      return writer.blob(Buffer.from(key, 'utf8'));
    }
  }
  return writer;
}

function readKey(reader: VarintReader): string {
  const bytes = reader.blob();
  if (bytes.length > KEY_BYTES_MAX) reader.broken = true;
  return bufferOf(bytes).toString();
}

const WRITER = new VarintWriter(4_096);
