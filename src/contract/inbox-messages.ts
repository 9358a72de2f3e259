import { ByteReader, ByteWriter } from '../base/bytes.js';
import { hashText } from '../base/hash.js';
import { readUtf8 } from '../base/short-text.js';
import type { Status } from './contract.js';
import { INSERT_RESULT, type InsertResult } from './inbox.js';
import { Message, MessageHead, readMessage, writeMessage } from './message.js';
import { type InsertSpans, NO_SPANS, readInsertSpans } from './spans.js';

/**
 * Encodes the frames of inbox.ts that carry messages and their acknowledgements: INBOX_INSERT, INBOX_PULL,
 * INBOX_MESSAGES, INBOX_ACKED, INBOX_RECEIVED and INBOX_RELEASED. Each message takes several of them, so they avoid
 * allocation: only addressees become objects, readers are reused, and names are decoded on demand.
 *
 * A queue entry is a Target without its client id, followed by the Message. A push carries the same bytes, so the inbox
 * copies them without decoding them. The exception is a returnable entry: it has the key of its shared group in front of
 * the Message, and a push omits the key.
 */

/** The flags of a queue entry. */
const ENTRY = { RETAIN: 1, SHARED: 2, RETURNABLE: 4 } as const;

// -- INBOX_INSERT ----------------------------------------------------------------------------------------------

/**
 * Writes an INBOX_INSERT up to its addressees. `source` is the publisher's attachment, or 0 if no packet id is to be
 * marked as received. `publisher` is the client id to which No Local applies, or ''. `isForAll` delivers the message to
 * all sessions whose ordinary subscriptions match.
 */
export function writeInsert(
  writer: ByteWriter,
  tenant: string,
  source: number,
  packetId: number,
  publisher: string,
  isForAll: boolean,
  message: Message,
): void {
  writer.text(tenant).u53(source).u16(packetId).text(publisher);
  writeMessage(writer.u8(isForAll ? 1 : 0), message);
}

/** A receiver of a message in addition to the ordinary subscribers. */
export interface Addressee {
  /** The receiver's client id, or '' for a stored member of `group` that is chosen with the seed `draw`. */
  readonly clientId: string;
  /** The key of the shared group through which the client gets the message, or '' if there is none. */
  readonly group: string;
  readonly draw: number;
  readonly qos: number;
  readonly retain: boolean;
  /** The subscription identifiers, of which there are at most 255. */
  readonly ids: readonly number[];
}

const NONE: readonly never[] = [];
const ANY = { clientId: '', group: '', draw: 0, qos: 0, retain: false, ids: NONE };

export function addressee(some: Partial<Addressee>): Addressee {
  return { ...ANY, ...some };
}

/** Returns true if the group member has yet to be chosen. Until then the addressee has no client id and no QoS. */
export function isToBeDrawn({ clientId, qos }: Addressee): boolean {
  return clientId === '' && qos === 0;
}

/**
 * Writes the part of an INBOX_INSERT that follows {@link writeInsert}. Pass `isFollowed` if more fields will be
 * appended.
 */
export function writeAddressees(
  writer: ByteWriter,
  all: readonly Addressee[],
  deduplicationId = 0,
  isFollowed = false,
): void {
  if (all.length === 0 && deduplicationId === 0 && !isFollowed) return void writer.u32(0).u32(0);
  const targets = all.filter(one => !isToBeDrawn(one));
  writer.u32(targets.length);
  for (const target of targets) writeTarget(writer, target);
  writer.u32(all.length - targets.length);
  for (const one of all) if (isToBeDrawn(one)) writer.text(one.group).u32(one.draw);
  writer.u53(deduplicationId);
  for (const { group } of targets) writer.text(group);
}

export function writeTarget(writer: ByteWriter, { clientId, qos, retain, ids }: Addressee): void {
  writeTargetPart(writer.text(clientId), qos, retain, ids);
}

export function readTarget(reader: ByteReader) {
  const clientId = reader.text();
  const qos = reader.u8();
  const retain = reader.u8() === 1;
  const count = reader.u8();
  const ids = count === 0 ? NONE : Array.from({ length: count }, () => reader.u32());
  return { clientId, group: '', draw: 0, qos, retain, ids };
}

/** Writes the fields that precede the Message in a queue entry. A `group` makes the entry returnable. */
export function writeTargetPart(
  writer: ByteWriter,
  qos: number,
  retain: boolean,
  ids: readonly number[],
  isShared = false,
  group = '',
): ByteWriter {
  writer
    .u8(qos)
    .u8((retain ? ENTRY.RETAIN : 0) | (isShared ? ENTRY.SHARED : 0) | (group === '' ? 0 : ENTRY.RETURNABLE))
    .u8(ids.length);
  for (let i = 0; i < ids.length; i++) writer.u32(ids[i]!);
  return group === '' ? writer : writer.text(group);
}

/** Returns the size of the queue entry of a message without properties. `group` is the key of a shared group, or empty. */
export function queueEntryBytes(
  ids: readonly number[],
  group: string,
  topic: Uint8Array,
  payloadBytes: number,
): number {
  const writer = writeTargetPart(new ByteWriter(64), 1, false, ids, group !== '', group);
  writeMessage(writer, Object.assign(new Message(), { topic }));
  return writer.length + payloadBytes;
}

/** Reads INBOX_INSERT requests in place. One instance is reused for frame after frame. */
export class InsertReader {
  source = 0;
  packetId = 0;
  isForAll = false;
  readonly message = new MessageHead();
  /** The offsets at which the Message begins and ends. */
  messageAt = 0;
  messageEnd = 0;
  addressees: readonly Addressee[] = NONE;
  /** The deduplication id (contract/will.ts), or 0 if the message has none. */
  deduplicationId = 0;
  /** The keys of the spans are views of the request's bytes. */
  spans: InsertSpans = NO_SPANS;
  /** True if the request ends with WAITS (inbox.ts). */
  waits = false;
  private reader!: ByteReader;
  private tenantAt = 0;
  private publisherAt = 0;

  /** Reads a request up to the end of its Message. */
  over(reader: ByteReader): this {
    this.reader = reader;
    this.tenantAt = reader.position;
    skipText(reader);
    this.source = reader.u53();
    this.packetId = reader.u16();
    this.publisherAt = reader.position;
    skipText(reader);
    this.isForAll = reader.u8() === 1;
    this.messageAt = reader.position;
    this.message.read(reader);
    this.messageEnd = reader.position;
    return this;
  }

  get bytes(): Uint8Array {
    return this.reader.bytes;
  }

  get tenant(): string {
    return textAt(this.reader, this.tenantAt);
  }

  get publisher(): string {
    return textAt(this.reader, this.publisherAt);
  }

  get topic(): string {
    return readUtf8(this.bytes, this.message.topicStart, this.message.topicEnd);
  }

  /** Reads all optional fields of a request, which follow its Message. */
  readRest(): this {
    const { reader } = this;
    const hasOnlyWaits = reader.remaining === 1;
    this.readAddressees();
    this.spans = readInsertSpans(reader);
    this.waits = hasOnlyWaits || reader.remaining === 1;
    return this;
  }

  /**
   * Reads only `addressees` and `deduplicationId`, for a command in a range's log, which may continue with fields of its
   * own. Commands from older releases end earlier; if `isNew` is false, the newer fields are ignored.
   */
  readAddressees(isNew = true): this {
    const { reader } = this;
    this.addressees = NONE;
    this.deduplicationId = 0;
    if (reader.remaining <= EMPTY_COUNTS_BYTES) {
      reader.position = reader.end;
      return this;
    }
    const targets: ReturnType<typeof readTarget>[] = [];
    for (let left = reader.u32(); left > 0; left--) targets.push(readTarget(reader));
    const all: Addressee[] = [...targets];
    for (let left = reader.remaining > 0 ? reader.u32() : 0; left > 0; left--)
      all.push(addressee({ group: reader.text(), draw: reader.u32() }));
    this.addressees = all;
    if (!isNew) reader.position = reader.end;
    if (reader.remaining === 0) return this;
    this.deduplicationId = reader.u53();
    for (const target of targets) target.group = reader.text();
    return this;
  }
}

const EMPTY_COUNTS_BYTES = 8;

/** A reply names at most this many sessions that dropped a message. */
const NAMED_MAX = 16;

/** Writes the reply to INBOX_INSERT. */
export class InsertOutcome {
  private writer!: ByteWriter;
  private at = 0;
  private receivers = 0;
  private dropped = 0;
  private named = 0;

  begin(writer: ByteWriter): this {
    this.writer = writer;
    this.at = writer.length;
    writer.u8(0).u32(0).u32(0).u8(0);
    this.receivers = this.dropped = this.named = 0;
    return this;
  }

  /** Counts the result for one session. */
  add(clientId: string, result: InsertResult): void {
    if (result === INSERT_RESULT.QUEUED || result === INSERT_RESULT.DROPPED_OLDEST) this.receivers++;
    if (result === INSERT_RESULT.QUEUED) return;
    this.dropped++;
    if (this.named === NAMED_MAX) return;
    this.named++;
    this.writer.text(clientId).u8(result);
  }

  end(status: Status): void {
    const { bytes } = this.writer;
    bytes[this.at] = status;
    bytes.writeUInt32LE(this.receivers, this.at + 1);
    bytes.writeUInt32LE(this.dropped, this.at + 5);
    bytes[this.at + 9] = this.named;
  }
}

/** The fields that follow the status in the reply to INBOX_INSERT. */
export interface Inserted {
  /** The number of sessions that queued the message. */
  readonly receivers: number;
  /** The number of sessions that did not queue the message, or dropped an older one for it. */
  readonly dropped: number;
  /** The first few of the sessions that `dropped` counts. */
  readonly named: readonly { readonly clientId: string; readonly result: InsertResult }[];
}

export function writeInserted(writer: ByteWriter, { receivers, dropped, named }: Inserted): void {
  const count = Math.min(named.length, NAMED_MAX);
  writer.u32(receivers).u32(dropped).u8(count);
  for (const { clientId, result } of named.slice(0, count)) writer.text(clientId).u8(result);
}

export function readInserted(reader: ByteReader): Inserted {
  const receivers = reader.u32();
  const dropped = reader.u32();
  const count = reader.u8();
  if (count === 0) return { receivers, dropped, named: NONE };
  const named = Array.from({ length: count }, () => ({
    clientId: reader.text(),
    result: reader.u8() as InsertResult,
  }));
  return { receivers, dropped, named };
}

function skipText(reader: ByteReader): void {
  const count = reader.u32();
  reader.position += count;
}

function textAt(reader: ByteReader, at: number): string {
  const { position } = reader;
  reader.position = at;
  const text = reader.text();
  reader.position = position;
  return text;
}

/** Skips the fields that precede the Message in a queue entry. */
export function skipTarget(reader: ByteReader): void {
  if (skipToGroup(reader)) skipText(reader);
}

/** Skips the start of a queue entry, and returns true if the key of a group follows. */
function skipToGroup(reader: ByteReader): boolean {
  reader.position++;
  const flags = reader.u8();
  const ids = reader.u8();
  reader.position += ids * 4;
  return (flags & ENTRY.RETURNABLE) !== 0;
}

const ENTRY_READER = new ByteReader();

/** Returns the key of a returnable queue entry's shared group, or '' for any other entry. */
export function groupOfEntry(entry: Uint8Array): string {
  return skipToGroup(ENTRY_READER.over(entry)) ? ENTRY_READER.text() : '';
}

/** Returns a queue entry in the form that ranges below version 8 store, which is not returnable. */
export function withoutGroup(entry: Uint8Array): Uint8Array {
  const reader = ENTRY_READER.over(entry);
  if (!skipToGroup(reader)) return entry;
  const head = entry.subarray(0, reader.position);
  skipText(reader);
  const plain = Buffer.concat([head, entry.subarray(reader.position)]);
  plain[1]! &= ~ENTRY.RETURNABLE;
  return plain;
}

// -- INBOX_MESSAGES --------------------------------------------------------------------------------------------

/**
 * Returns the digest of a tenant and a client id that a push carries as its call id. It is never 0, which older releases
 * send. An mqtt thread finds the connection by the attachment, and delivers the messages only if the digest is its own.
 */
export function recipientOf(tenant: string, clientId: string): number {
  return hashText(clientId, hashText(tenant, 0)) >>> 1 || 1;
}

/** Starts a push with a message count of 1, and returns the offset of the count. */
export function writePush(writer: ByteWriter, attachment: number): number {
  writer.u53(attachment).u32(1);
  return writer.length - 4;
}

/** Writes a push without messages, which tells the connection that it has lost its session. */
export function writeLost(writer: ByteWriter, attachment: number): void {
  writer.u53(attachment).u32(0);
}

/** Increments the message count at offset `at` of a push. */
export function countPushed({ bytes }: ByteWriter, at: number): void {
  bytes.writeUInt32LE(bytes.readUInt32LE(at) + 1, at);
}

/** Writes a pushed message, given the bytes of its queue entry. */
export function writeQueued(
  writer: ByteWriter,
  seq: number,
  bytes: Uint8Array,
  start = 0,
  end = bytes.length,
): void {
  writer.u53(seq);
  if ((bytes[start + 1]! & ENTRY.RETURNABLE) === 0) return void writer.raw(bytes, start, end);
  const reader = ENTRY_READER.over(bytes, start, end);
  skipToGroup(reader);
  writer.raw(bytes, start, reader.position);
  skipText(reader);
  writer.raw(bytes, reader.position, end);
}

/** Reads INBOX_MESSAGES frames and their messages. One instance is reused for all of them. */
export class PushReader {
  attachment = 0;
  count = 0;
  seq = 0;
  qos = 0;
  retain = 0;
  /** True if the session gets the message as a member of a shared group. */
  isShared = false;
  /** True if INBOX_ACKED can return the message to that group. */
  isReturnable = false;
  /** The subscription identifiers, in a new array for each message, or null if there are none. */
  ids: number[] | null = null;
  readonly message = new Message();

  over(reader: ByteReader): this {
    this.attachment = reader.u53();
    this.count = reader.u32();
    return this;
  }

  next(reader: ByteReader): void {
    this.seq = reader.u53();
    this.qos = reader.u8();
    const flags = reader.u8();
    this.retain = flags & ENTRY.RETAIN;
    this.isShared = (flags & ENTRY.SHARED) !== 0;
    this.isReturnable = (flags & ENTRY.RETURNABLE) !== 0;
    const ids = reader.u8();
    this.ids = null;
    for (let i = 0; i < ids; i++) (this.ids ??= []).push(reader.u32());
    readMessage(reader, this.message);
  }
}

// -- INBOX_PULL ------------------------------------------------------------------------------------------------

export function writePull(writer: ByteWriter, attachment: number, fromSeq: number, credit: number): void {
  writer.u53(attachment).u53(fromSeq).u32(credit);
}

export class PullReader {
  attachment = 0;
  fromSeq = 0;
  credit = 0;

  over(reader: ByteReader): this {
    this.attachment = reader.u53();
    this.fromSeq = reader.u53();
    this.credit = reader.u32();
    return this;
  }
}

// -- INBOX_ACKED, INBOX_RECEIVED, INBOX_RELEASED --------------------------------------------------------------

export function writeSeqs(writer: ByteWriter, attachment: number, seqs: readonly number[]): void {
  writeSeqList(writer.u53(attachment), seqs);
}

export function writeSeqList(writer: ByteWriter, seqs: readonly number[]): void {
  writer.u32(seqs.length);
  for (const seq of seqs) writer.u53(seq);
}

export function writeSeq(writer: ByteWriter, attachment: number, seq: number): void {
  writer.u53(attachment).u32(1).u53(seq);
}

export function readSeqCount(reader: ByteReader): number {
  return reader.u32();
}

export function readSeq(reader: ByteReader): number {
  return reader.u53();
}

export function writeReleased(writer: ByteWriter, attachment: number, packetId: number): void {
  writer.u53(attachment).u16(packetId);
}

export function readReleased(reader: ByteReader): number {
  return reader.u16();
}
