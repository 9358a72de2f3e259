import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { readUtf8 } from '../base/short-text.js';
import { INSERT_RESULT } from './inbox.js';
import { Message, MessageHead, readMessage, writeMessage } from './message.js';

/**
 * The frames of `inbox.ts` that carry messages and what becomes of them: INBOX_INSERT, INBOX_PULL, INBOX_MESSAGES,
 * INBOX_ACKED, INBOX_RECEIVED, INBOX_RELEASED. There are several to a message, so only addressees become objects: readers are
 * reused, and names are only decoded when they are asked for.
 *
 * A target's part behind its client id, followed by the Message, is what lies in a queue and what is pushed from there, so
 * the inbox copies bytes and knows nothing of them.
 */

// -- INBOX_INSERT ----------------------------------------------------------------------------------------------

/**
 * All but whom it is for. `source`: 0 when no packet id is to be marked as received. `publisher`: the client that is not to
 * get it where it has said so; '' for none. `isForAll`: for all whose ordinary subscriptions match.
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

/** Whom a message is for besides the ordinary subscribers. */
export interface Addressee {
  /** '': a stored member of the group, whom `draw` draws. */
  readonly clientId: string;
  /** Key of the shared group for which it gets the message; '' for none. */
  readonly group: string;
  readonly draw: number;
  readonly qos: number;
  readonly retain: boolean;
  /** Subscription identifiers, 255 at most. */
  readonly ids: readonly number[];
}

const NONE: readonly never[] = [];
const ANY = { clientId: '', group: '', draw: 0, qos: 0, retain: false, ids: NONE };

export function addressee(some: Partial<Addressee>): Addressee {
  return { ...ANY, ...some };
}

/** It has no QoS before that. */
export function isToBeDrawn({ clientId, qos }: Addressee): boolean {
  return clientId === '' && qos === 0;
}

/** What follows {@link writeInsert}. `isFollowed`: more will be written behind it. */
export function writeAddressees(
  writer: ByteWriter,
  all: readonly Addressee[],
  will = 0,
  isFollowed = false,
): void {
  if (all.length === 0 && will === 0 && !isFollowed) return void writer.u32(0).u32(0);
  const targets = all.filter(one => !isToBeDrawn(one));
  writer.u32(targets.length);
  for (const target of targets) writeTarget(writer, target);
  writer.u32(all.length - targets.length);
  for (const one of all) if (isToBeDrawn(one)) writer.text(one.group).u32(one.draw);
  writer.u53(will);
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

/** What stands in a queue before the message. */
export function writeTargetPart(
  writer: ByteWriter,
  qos: number,
  retain: boolean,
  ids: readonly number[],
): ByteWriter {
  writer
    .u8(qos)
    .u8(retain ? 1 : 0)
    .u8(ids.length);
  for (let i = 0; i < ids.length; i++) writer.u32(ids[i]!);
  return writer;
}

/** Reads them in place, one frame after the other. */
export class InsertReader {
  source = 0;
  packetId = 0;
  isForAll = false;
  readonly message = new MessageHead();
  /** Where the Message begins and ends. */
  messageAt = 0;
  messageEnd = 0;
  addressees: readonly Addressee[] = NONE;
  /** See contract/will.ts. */
  will = 0;
  private reader!: ByteReader;
  private tenantAt = 0;
  private publisherAt = 0;

  /** Up to the end of the Message. */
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

  /** Reads `addressees` and `will`. Requests of former releases end earlier; `isNew` false reads each as they do. */
  readRest(isNew = true): this {
    const { reader } = this;
    this.addressees = NONE;
    this.will = 0;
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
    this.will = reader.u53();
    for (const target of targets) target.group = reader.text();
    return this;
  }
}

const EMPTY_COUNTS_BYTES = 8;

/** Sessions that an answer names. */
const NAMED_MAX = 16;

/** Writes the answer to INBOX_INSERT. */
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

  /** `result`: one of INSERT_RESULT. */
  add(clientId: string, result: number): void {
    if (result === INSERT_RESULT.QUEUED || result === INSERT_RESULT.DROPPED_OLDEST) this.receivers++;
    if (result === INSERT_RESULT.QUEUED) return;
    this.dropped++;
    if (this.named === NAMED_MAX) return;
    this.named++;
    this.writer.text(clientId).u8(result);
  }

  end(status: number): void {
    const { bytes } = this.writer;
    bytes[this.at] = status;
    bytes.writeUInt32LE(this.receivers, this.at + 1);
    bytes.writeUInt32LE(this.dropped, this.at + 5);
    bytes[this.at + 9] = this.named;
  }
}

/** Behind the status. */
export interface Inserted {
  /** Sessions that have it. */
  readonly receivers: number;
  /** Those that do not, or lost another for it. */
  readonly dropped: number;
  /** The first of these. */
  readonly named: readonly { readonly clientId: string; readonly result: number }[];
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
  const named = Array.from({ length: count }, () => ({ clientId: reader.text(), result: reader.u8() }));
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

/** Of what lies in a queue, all before the Message. */
export function skipTarget(reader: ByteReader): void {
  reader.position += 2;
  const ids = reader.u8();
  reader.position += ids * 4;
}

// -- INBOX_MESSAGES --------------------------------------------------------------------------------------------

/** Gives where the number of messages stands; it is 1. */
export function writePush(writer: ByteWriter, attachment: number): number {
  writer.u53(attachment).u32(1);
  return writer.length - 4;
}

/** A push without messages: the connection does not have its session any more. */
export function writeLost(writer: ByteWriter, attachment: number): void {
  writer.u53(attachment).u32(0);
}

/** One more message in a push that was written before. */
export function countPushed({ bytes }: ByteWriter, at: number): void {
  bytes.writeUInt32LE(bytes.readUInt32LE(at) + 1, at);
}

/** What lies in the queue follows. */
export function writeQueuedSeq(writer: ByteWriter, seq: number): ByteWriter {
  return writer.u53(seq);
}

/** One frame or message after the other. */
export class PushReader {
  attachment = 0;
  count = 0;
  seq = 0;
  qos = 0;
  retain = 0;
  /** Its own array, null when there are none. */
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
    this.retain = reader.u8() & 1;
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

// -- INBOX_ACKED, INBOX_RECEIVED, INBOX_RELEASED: behind the attachment --------------------

export function writeSeqs(writer: ByteWriter, attachment: number, seqs: readonly number[]): void {
  writer.u53(attachment).u32(seqs.length);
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
