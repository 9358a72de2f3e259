import { bufferOf } from '../base/bytes.js';
import { VarintReader, VarintWriter } from '../base/varint.js';

/**
 * The messages that hosts exchange about client ids. The owner is the host of a connection, the registrar is the host
 * that arbitrates its client id, and the backup is the host that has a copy of its will. Numbers are varints.
 *
 *   batch:    byte version, sender's id, epoch, sequence, sender's clock in ms, n, n × message
 *   response: byte version, byte status, n, n × message
 *
 * | message | from → to | fields | meaning |
 * | --- | --- | --- | --- |
 * | CLAIM | owner → registrar | key, claim, age in ms | A new connection waits for GRANTED. |
 * | REGISTER | owner → registrar | key, claim, age in ms | The connection is already open. |
 * | WILL | owner → backup | key, will (contract/message.ts), connection's age | Sets the will. An empty one deletes it. |
 * | WILL with a claim | any → registrar | the same, and as the claim the ms until it is due | Hands over a deferred will (deferred-wills.ts). |
 * | RELEASE | owner → registrar | key, claim | The connection has ended. |
 * | GRANTED | registrar → owner | claim | All other connections with the id are closed. |
 * | CLOSE | registrar → owner | key, claim, close id | The id's connections up to this claim must end. |
 * | CLOSED | owner → registrar | close id | They have ended, and their wills are published. |
 * | WILLS_PUBLISHED | backup → owner | epoch | The owner was declared dead, and that epoch's wills are published. |
 * | CHECK | any → all | key, check id, cluster time of a CONNECT | That connection's will is due (will-checks.ts). |
 * | SUPERSEDED, NOT_SUPERSEDED | the responses | check id | The host has a newer connection of the client, or has none. |
 * | STOPPING | owner → all | ms for which unretained wills wait | The backups take over the wills that remain when the owner is gone. |
 *
 * A key is the tenant, a zero byte and the client id. A claim is a number that the owner increments for each
 * connection.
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
} as const;

export const RESPONSE = {
  OK: 0,
  /** The receiver lacks the batches before this one. The sender must resend its state in a new epoch. */
  UNKNOWN: 1,
} as const;

/** The version of batches and responses. Hosts announce it, so that a later release can write it for this one. */
export const BATCH_VERSION = 2;

export interface DictMessage {
  readonly kind: number;
  /** The tenant and client id. It is '' in the messages that have no key. */
  readonly key: string;
  /** The claim number. Messages without one carry their close id, epoch or check id here. */
  readonly claim: number;
  /**
   * In CLAIM, REGISTER and WILL, the time at which the connection began, on the local clock. In CLOSE, the close id.
   * In CHECK, the cluster time.
   */
  readonly value: number;
  /** The will's bytes as a latin1 string, which takes a tenth of the memory of a small buffer. Only WILL has it. */
  readonly will?: string;
}

export interface Batch {
  readonly from: number;
  readonly epoch: number;
  readonly sequence: number;
  readonly sentMs: number;
  /** In a decoded batch, `value` is still the connection's age. The receiver converts it to a local time. */
  readonly messages: readonly DictMessage[];
}

export interface BatchResponse {
  readonly status: number;
  readonly messages: readonly DictMessage[];
}

const KEY_BYTES_MAX = 2 * 65_535 + 1;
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
  for (const { kind, key, claim, value, will } of messages) {
    writer.byte(kind).number(claim);
    if (isWithoutKey(kind)) continue;
    writeKey(writer, key);
    if (kind === MESSAGE.WILL) writer.blob(Buffer.from(will!, 'latin1'));
    if (kind === MESSAGE.CLOSE || kind === MESSAGE.CHECK) writer.number(value);
    else if (kind !== MESSAGE.RELEASE) writer.number(Math.max(0, Math.floor(nowMs - value)));
  }
}

function readMessages(reader: VarintReader): DictMessage[] {
  const messages: DictMessage[] = [];
  const count = reader.count(MESSAGE_BYTES_MIN);
  if (count > MESSAGES_MAX) reader.broken = true;
  for (let at = 0; at < count && !reader.broken; at++) {
    const kind = reader.byte();
    const claim = reader.number();
    if (kind > MESSAGE.STOPPING) reader.broken = true;
    if (isWithoutKey(kind)) messages.push({ kind, key: '', claim, value: 0 });
    else {
      const key = readKey(reader);
      if (kind === MESSAGE.WILL) {
        const will = bufferOf(reader.blob()).toString('latin1');
        messages.push({ kind, key, claim, value: reader.number(), will });
      } else messages.push({ kind, key, claim, value: kind === MESSAGE.RELEASE ? 0 : reader.number() });
    }
  }
  return messages;
}

function isWithoutKey(kind: number): boolean {
  return kind >= MESSAGE.GRANTED && kind !== MESSAGE.CLOSE && kind !== MESSAGE.CHECK;
}

/** Writes a key as UTF-8. Most keys are ASCII, for which a loop is faster than `Buffer.from`. */
function writeKey(writer: VarintWriter, key: string): void {
  const { length } = key;
  const start = writer.length;
  writer.number(length);
  for (let at = 0; at < length; at++) {
    const unit = key.charCodeAt(at);
    if (unit < 128) writer.byte(unit);
    else {
      writer.length = start;
      writer.blob(Buffer.from(key, 'utf8'));
      return;
    }
  }
}

function readKey(reader: VarintReader): string {
  const bytes = reader.blob();
  if (bytes.length > KEY_BYTES_MAX) reader.broken = true;
  return bufferOf(bytes).toString();
}

const WRITER = new VarintWriter(4_096);
