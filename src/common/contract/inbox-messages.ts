import { ByteReader, ByteWriter, u32At } from '../base/bytes.js';
import { readUtf8 } from '../base/short-text.js';
import { BRIDGE_ID_PREFIX } from './bridges.js';
import { STATUS, type Status } from './contract.js';
import { ANSWER, type Answer, higherAnswer, INSERT_RESULT, type InsertResult, WAITS } from './inbox.js';
import { Message, MessageHead, readMessage, writeMessage, writeMessageHead } from './message.js';
import { type Target, writeTargetPart } from './queue-entry.js';
import { type InsertSpans, NO_SPANS, readInsertSpans } from './spans.js';

/**
 * Encodes the requests of inbox.ts that carry messages and their acknowledgements: INBOX_INSERT, INBOX_ACKED,
 * INBOX_RECEIVED and INBOX_RELEASED. Each message takes several of them, so they avoid allocation: only targets
 * become objects, readers are reused, and names are decoded on demand.
 */

// -- INBOX_INSERT ----------------------------------------------------------------------------------------------

/**
 * Writes an INBOX_INSERT up to its targets. `source` is the publisher's attachment, or 0 if no packet id is to be
 * marked as received. `publisher` is the client id to which No Local applies, or ''. `isForAll` delivers the message to
 * all sessions whose ordinary subscriptions match. `noCapacity` has the flags of NO_CAPACITY.
 */
export function writeInsert(
  writer: ByteWriter,
  tenant: string,
  source: number,
  packetId: number,
  publisher: string,
  isForAll: boolean,
  message: Message,
  noCapacity = 0,
): void {
  writeMessage(writeInsertHead(writer, tenant, source, packetId, publisher, isForAll), message, noCapacity);
}

/** Writes the fields that precede the Message of an INBOX_INSERT. */
export function writeInsertHead(
  writer: ByteWriter,
  tenant: string,
  source: number,
  packetId: number,
  publisher: string,
  isForAll: boolean,
  answer: Answer = ANSWER.NONE,
): ByteWriter {
  writer.text(tenant).u53(source).u16(packetId).text(publisher);
  return writer.u8(Number(isForAll) | (answer << ANSWER_SHIFT));
}

const FOR_ALL = 1;
const FOR_ONE = 2;
const ANSWER_SHIFT = 2;

/** Writes a whole INBOX_INSERT for those ordinary subscriptions of one session that match when it is applied. */
export function writeInsertForOne(
  writer: ByteWriter,
  tenant: string,
  clientId: string,
  message: Message,
): void {
  writeMessage(writer.text(tenant).u53(0).u16(0).text(clientId).u8(FOR_ONE), message);
  writeTargets(writer, NONE);
}

/** Copies what {@link writeInsert} wrote at [start, messageEnd) of `bytes`, and replaces its `isForAll`. */
export function copyInsert(
  writer: ByteWriter,
  bytes: Uint8Array,
  start: number,
  messageAt: number,
  messageEnd: number,
  isForAll: boolean,
): void {
  writer
    .raw(bytes, start, messageAt - 1)
    .u8((bytes[messageAt - 1]! & ~FOR_ALL) | Number(isForAll))
    .raw(bytes, messageAt, messageEnd);
}

/**
 * A batch stands for several messages with the same QoS and RETAIN flag. It is one Message with this QoS and the first message's topic,
 * so gateways store, refuse or repeat it as a whole. A range queues each message by itself. A batch goes either to the
 * ordinary subscribers or to one named target, and has no packet id or deduplication id. Its payload has one of these layouts:
 *
 *     u8 n + WHOLE_MESSAGES [+ MIXED_TOPICS], n × Message
 *     u8 n + WHOLE_MESSAGES + MIXED_TOPICS, n × (u53 source, Message)     if the request's source is SEVERAL_SOURCES
 *     u8 n, n × blob payload                  only in old logs, for QoS 1 messages that differ in nothing else
 *
 * Behind a QoS 2 Message with a source follows its u16 packet id, or 0 if none is to be marked as received. If the
 * request has an ANSWER other than NONE, the message's own u8 ANSWER follows too.
 */
export const BATCH_QOS = 3;
const WHOLE_MESSAGES = 0x80;
const MIXED_TOPICS = 0x40;
/** The source of a batch whose messages name their own, from storage format 16 on. It is no session's attachment. */
export const SEVERAL_SOURCES = Number.MAX_SAFE_INTEGER;
/** The publisher of a request that any connections may share. No client id contains U+0000. */
export const SEVERAL_PUBLISHERS = '\0';

/** Writes a batch up to its Messages, which the caller appends. Returns the offset that {@link endBatch} needs. */
export function beginBatch(writer: ByteWriter, first: Message, count: number, isMixed: boolean): number {
  const flagsAt = writer.length;
  writeMessageHead(writer, first)
    .u32(0)
    .u8(count | WHOLE_MESSAGES | (isMixed ? MIXED_TOPICS : 0));
  writer.bytes[flagsAt]! |= BATCH_QOS;
  return writer.length - 1;
}

export function endBatch(writer: ByteWriter, start: number): void {
  writer.bytes.writeUInt32LE(writer.length - start, start - LENGTH_BYTES);
}

/** The most messages in a batch. Together with the size of a chunk, this bounds the work of one command. */
export const BATCH_MESSAGES_MAX = 32; // @tiny 2 4
/**
 * The last byte of a reply to INBOX_INSERT, which invites SEVERAL_SOURCES. A store of the previous release sends another while its
 * ranges are not converted.
 */
export const TAKES_SOURCES = 3;

/** A named receiver of a message, in addition to the ordinary subscribers. */
export interface InsertTarget extends Target {
  /** The receiver's client id, or '' for a stored member of `group` that is chosen with the seed `draw`. */
  readonly clientId: string;
  /** The key of the shared group through which the client gets the message, or '' if there is none. */
  readonly group: string;
  readonly draw: number;
}

const NONE: readonly never[] = [];
const ANY = { clientId: '', group: '', draw: 0, qos: 0, retain: false, ids: NONE };

export function insertTarget(some: Partial<InsertTarget>): InsertTarget {
  return { ...ANY, ...some };
}

/** Returns true if the group member has yet to be chosen. Until then the target has no client id and no QoS. */
export function isToBeDrawn({ clientId, qos }: InsertTarget): boolean {
  return clientId === '' && qos === 0;
}

/**
 * Writes the part of an INBOX_INSERT that follows {@link writeInsert}. Pass `isFollowed` if more fields will be
 * appended.
 */
export function writeTargets(
  writer: ByteWriter,
  all: readonly InsertTarget[],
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

export function writeTarget(writer: ByteWriter, { clientId, qos, retain, ids }: InsertTarget): void {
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

/** Reads INBOX_INSERT requests in place. One instance is reused for frame after frame. */
export class InsertReader {
  /** It is 0 if `hasSources`. */
  source = 0;
  hasSources = false;
  /** If `hasSources`, the source of `part`, and its packet id or 0. */
  partSource = 0;
  partPacketId = 0;
  /** The client id of that source, which a range fills in. It takes the place of the request's `publisher`. */
  partPublisher: string | undefined;
  packetId = 0;
  isForAll = false;
  /** The answer of the receivers outside the store, to the only message or to the one that `forEachAlone` visits. */
  answer: Answer = ANSWER.NONE;
  readonly message = new MessageHead();
  /** The offsets at which the Message begins and ends. */
  messageAt = 0;
  messageEnd = 0;
  isBatch = false;
  /** The number of messages. */
  count = 1;
  /** True if the messages of a batch may have different topics. */
  isMixed = false;
  /** Spans the only Message, or the part of a batch to which `nextPart` has moved. */
  readonly part = new ByteReader();
  /** False if that part is only a payload. */
  isPartWhole = true;
  targets: readonly InsertTarget[] = NONE;
  /** The deduplication id (contract/will.ts), or 0 if the message has none. */
  deduplicationId = 0;
  /** The keys of the spans are views of the request's bytes. */
  spans: InsertSpans = NO_SPANS;
  /** True if the request ends with WAITS (inbox.ts). */
  waits = false;
  private reader!: ByteReader;
  private tenantAt = 0;
  private publisherAt = 0;
  private hasAnswers = false;
  /** The offset of a batch's next part. */
  private nextAt = 0;

  /** Reads a request up to the end of its Message. */
  over(reader: ByteReader): this {
    this.reader = reader;
    this.tenantAt = reader.position;
    skipText(reader);
    const source = reader.u53();
    this.hasSources = source === SEVERAL_SOURCES;
    this.source = this.hasSources ? 0 : source;
    this.partPublisher = undefined;
    this.packetId = reader.u16();
    this.publisherAt = reader.position;
    skipText(reader);
    const flags = reader.u8();
    this.isForAll = (flags & FOR_ALL) !== 0;
    this.answer = (flags >> ANSWER_SHIFT) as Answer;
    this.hasAnswers = this.answer !== ANSWER.NONE;
    this.messageAt = reader.position;
    this.message.read(reader);
    this.messageEnd = reader.position;
    this.part.over(reader.bytes, this.messageAt, this.messageEnd);
    this.isBatch = this.message.qos === BATCH_QOS;
    const layout = this.isBatch ? reader.bytes[this.message.payloadStart]! : 1;
    this.count = layout & ~(WHOLE_MESSAGES | MIXED_TOPICS);
    this.isMixed = (layout & MIXED_TOPICS) !== 0;
    this.isPartWhole = !this.isBatch || (layout & WHOLE_MESSAGES) !== 0;
    if (!this.isBatch) return this;
    this.nextAt = this.message.payloadStart + 1;
    const flagsAt = this.nextAt + (this.hasSources ? SOURCE_BYTES : 0);
    this.message.qos = this.isPartWhole ? reader.bytes[flagsAt]! & BATCH_QOS : 1;
    return this;
  }

  /** True for a batch whose messages have their own packet ids. */
  get hasMarks(): boolean {
    return this.hasSources && this.message.qos === 2;
  }

  /** Moves `part` to the first or next message of a batch. If that is a whole Message, `message` then describes it. */
  nextPart(): void {
    if (this.hasSources) {
      this.partSource = this.part.over(this.bytes, this.nextAt, this.messageEnd).u53();
      this.nextAt = this.part.position;
    }
    const { bytes, nextAt, part } = this;
    if (this.isPartWhole) {
      this.message.read(part.over(bytes, nextAt, this.messageEnd));
      this.nextAt = part.position;
    } else this.nextAt += LENGTH_BYTES + u32At(bytes, nextAt);
    const end = this.nextAt;
    this.partPacketId = this.hasMarks ? part.u16() : 0;
    if (this.hasMarks) {
      if (this.hasAnswers) this.answer = part.u8() as Answer;
      this.nextAt = part.position;
    }
    part.over(bytes, nextAt, end);
  }

  /** Moves back to the whole Message of a batch at which `part` began with this `position`. */
  moveBackTo(position: number): void {
    this.nextAt = position - (this.hasSources ? SOURCE_BYTES : 0);
    this.nextPart();
  }

  /** Visits the messages of a batch that `hasSources`. During each visit, the reader describes a request with only that one. */
  forEachAlone(visit: (index: number) => void): void {
    for (let index = 0, { count } = this; index < count; index++) {
      this.hasSources = true;
      this.nextPart();
      this.hasSources = this.isBatch = false;
      this.count = 1;
      this.source = this.partSource;
      this.packetId = this.partPacketId;
      visit(index);
    }
  }

  /** Raises the answer in the bytes of a request with one message, unless it is NONE. */
  raiseAnswer(answer: Answer): void {
    if (!this.hasAnswers) return;
    this.answer = higherAnswer(this.answer, answer);
    this.bytes[this.messageAt - 1] = Number(this.isForAll) | (this.answer << ANSWER_SHIFT);
  }

  /** Returns the source and the packet id of the request, or those of each message if it `hasSources`. */
  listSources(): { source: number; packetId: number }[] {
    if (!this.hasSources) return [{ source: this.source, packetId: this.packetId }];
    const all: { source: number; packetId: number }[] = [];
    const copy = new InsertReader().over(new ByteReader(this.bytes, this.tenantAt, this.messageEnd));
    copy.forEachAlone(() => all.push({ source: copy.source, packetId: copy.packetId }));
    return all;
  }

  /** The size of the Message that is to be queued. */
  get partBytes(): number {
    const { part, message, messageAt } = this;
    return part.remaining + (this.isPartWhole ? 0 : message.payloadStart - LENGTH_BYTES - messageAt);
  }

  /** Writes the bytes of that Message which precede `part`. */
  writePartHead(writer: ByteWriter): ByteWriter {
    if (this.isPartWhole) return writer;
    const { bytes, messageAt } = this;
    writer.u8((bytes[messageAt]! & ~BATCH_QOS) | 1);
    return writer.raw(bytes, messageAt + 1, this.message.payloadStart - LENGTH_BYTES);
  }

  /** Returns one request for each message of a batch of whole Messages. */
  split(): Uint8Array[] {
    const { bytes, part } = this;
    const head = bytes.subarray(this.tenantAt, this.messageAt);
    const rest = bytes.subarray(this.messageEnd, this.reader.end);
    return Array.from({ length: this.count }, () => {
      this.nextPart();
      return Buffer.concat([head, bytes.subarray(part.position, part.end), rest]);
    });
  }

  /** Returns one request for each series of messages that have the same source and no packet id, if `hasSources`. */
  splitBySource(publisherOf: (source: number) => string): { count: number; body: Uint8Array }[] {
    const { bytes, part, tenant } = this;
    const series: { source: number; packetId: number; answer: Answer; messages: Uint8Array[] }[] = [];
    this.forEachAlone(() => {
      const { source, packetId, answer } = this;
      const last = series.at(-1);
      if (last?.source !== source || last.packetId + packetId > 0)
        series.push({ source, packetId, answer, messages: [] });
      series.at(-1)!.messages.push(part.raw(part.remaining));
    });
    return series.map(({ source, packetId, answer, messages }) => {
      const publisher = source === 0 ? SEVERAL_PUBLISHERS : publisherOf(source);
      const writer = writeInsertHead(
        SPLIT.reset(),
        tenant,
        source,
        packetId,
        publisher,
        this.isForAll,
        answer,
      );
      if (messages.length === 1) writer.raw(messages[0]!);
      else {
        const first = readMessage(new ByteReader(messages[0]), new Message());
        const start = beginBatch(writer, first, messages.length, true);
        for (const message of messages) writer.raw(message);
        endBatch(writer, start);
      }
      return { count: messages.length, body: writer.raw(bytes, this.messageEnd, this.reader.end).take() };
    });
  }

  get bytes(): Uint8Array {
    return this.reader.bytes;
  }

  get tenant(): string {
    return textAt(this.reader, this.tenantAt);
  }

  get publisher(): string {
    return this.partPublisher ?? textAt(this.reader, this.publisherAt);
  }

  /** True if {@link writeInsertForOne} has written the request, so that `publisher` names the receiver. */
  get isForOne(): boolean {
    return this.bytes[this.messageAt - 1] === FOR_ONE;
  }

  /** True if the message is only for ordinary subscribers, and needs no check of its publisher or of an earlier attempt. */
  get isPlain(): boolean {
    const isChecked = this.source !== 0 || this.hasSources;
    return this.isForAll && !isChecked && this.deduplicationId === 0 && this.targets.length === 0;
  }

  /** Copies a plain request without its spans. `readRest` must have been called. */
  copyPlain(writer: ByteWriter): void {
    writer.raw(this.bytes, this.tenantAt, this.messageEnd);
    if (this.waits) writer.u8(WAITS);
  }

  get topic(): string {
    return readUtf8(this.bytes, this.message.topicStart, this.message.topicEnd);
  }

  /** Reads all optional fields of a request, which follow its Message. */
  readRest(): this {
    const { reader } = this;
    const hasOnlyWaits = reader.remaining === 1;
    this.readTargets();
    this.spans = readInsertSpans(reader);
    this.waits = hasOnlyWaits || reader.remaining === 1;
    return this;
  }

  /**
   * Reads only `targets` and `deduplicationId`, for a command in a range's log, which may continue with fields of its
   * own. Commands from older releases end earlier; if `isNew` is false, the newer fields are ignored.
   */
  readTargets(isNew = true): this {
    const { reader } = this;
    this.targets = NONE;
    this.deduplicationId = 0;
    if (reader.remaining <= EMPTY_COUNTS_BYTES) {
      reader.position = reader.end;
      return this;
    }
    const targets: ReturnType<typeof readTarget>[] = [];
    for (let left = reader.u32(); left > 0; left--) targets.push(readTarget(reader));
    const all: InsertTarget[] = [...targets];
    for (let left = reader.remaining > 0 ? reader.u32() : 0; left > 0; left--)
      all.push(insertTarget({ group: reader.text(), draw: reader.u32() }));
    this.targets = all;
    if (!isNew) reader.position = reader.end;
    if (reader.remaining === 0) return this;
    this.deduplicationId = reader.u53();
    for (const target of targets) target.group = reader.text();
    return this;
  }
}

const EMPTY_COUNTS_BYTES = 8;
const LENGTH_BYTES = 4;
const SOURCE_BYTES = 8;
const SPLIT = new ByteWriter();

/** A reply names at most this many sessions that dropped a message. */
const NAMED_MAX = 16;
/** The broker's own sessions are named beyond that, because publishers may have to wait for them. */
const OWN_NAMED_MAX = 255;

function isNamed(clientId: string, result: InsertResult, named: number): boolean {
  // Other drops must not crowd out a refusal, of which the publisher is told.
  if (result === INSERT_RESULT.DROPPED_ABANDONED) return named < NAMED_MAX / 2;
  if (named < (isRefusal(result) ? NAMED_MAX : NAMED_MAX - 1)) return true;
  return named < OWN_NAMED_MAX && clientId.startsWith(BRIDGE_ID_PREFIX);
}

function isRefusal(result: InsertResult): boolean {
  const { DROPPED_NEWEST, OVER_BUDGET, REFUSED_BEFORE } = INSERT_RESULT;
  return result === DROPPED_NEWEST || result === OVER_BUDGET || result === REFUSED_BEFORE;
}

export function answerOf({ receivers, named }: Inserted): Answer {
  if (named.some(({ result }) => isRefusal(result))) return ANSWER.REFUSED;
  return receivers > 0 ? ANSWER.TAKEN : ANSWER.UNTAKEN;
}

/** Writes the reply to INBOX_INSERT. */
export class InsertOutcome {
  private writer!: ByteWriter;
  private statusAt = 0;
  /** The offset of the current message's `Inserted`. */
  private at = 0;
  private receivers = 0;
  private dropped = 0;
  private named = 0;
  private isRefused = false;

  begin(writer: ByteWriter): this {
    this.writer = writer;
    this.statusAt = writer.length;
    writer.u8(0);
    this.beginMessage();
    return this;
  }

  /** Continues with the next message of a batch. */
  next(): void {
    this.endMessage();
    this.beginMessage();
  }

  private beginMessage(): void {
    this.at = this.writer.length;
    this.writer.u32(0).u32(0).u8(0);
    this.receivers = this.dropped = this.named = 0;
    this.isRefused = false;
  }

  private endMessage(): void {
    const { bytes } = this.writer;
    bytes.writeUInt32LE(this.receivers, this.at);
    if (this.dropped === 0) return;
    bytes.writeUInt32LE(this.dropped, this.at + 4);
    bytes[this.at + 8] = this.named;
  }

  /** Counts the result for one session. */
  add(clientId: string, result: InsertResult): void {
    if (
      result === INSERT_RESULT.QUEUED ||
      result === INSERT_RESULT.DROPPED_OLDEST ||
      result === INSERT_RESULT.OVERFLOWED
    )
      this.receivers++;
    if (result === INSERT_RESULT.QUEUED) return;
    this.dropped++;
    this.isRefused ||= isRefusal(result);
    if (!isNamed(clientId, result, this.named)) return;
    this.named++;
    this.writer.text(clientId).u8(result);
  }

  /** Counts the answer of the sessions that an earlier attempt has served. */
  addEarlier(answer: Answer | undefined): void {
    if (answer === ANSWER.TAKEN) this.receivers++;
    else if (answer === ANSWER.REFUSED) this.add('', INSERT_RESULT.REFUSED_BEFORE);
  }

  /** The answer of the sessions that have been counted for the current message. */
  get answer(): Answer {
    if (this.isRefused) return ANSWER.REFUSED;
    return this.receivers > 0 ? ANSWER.TAKEN : ANSWER.UNTAKEN;
  }

  /** Counts that so many sessions have queued each of `count` messages, and continues with the last of them. */
  addQueued(count: number, sessions: number): void {
    this.receivers = sessions;
    this.endMessage();
    for (let left = count - 2; left > 0; left--) this.writer.u32(sessions).u32(0).u8(0);
    this.beginMessage();
    this.receivers = sessions;
  }

  /** Fails only the current message, which no session has got. */
  refuse(status: Status): void {
    this.dropped = REFUSED;
    this.named = status;
  }

  end(status: Status): void {
    this.writer.bytes[this.statusAt] = status;
    this.endMessage();
  }
}

/** The result for one message in the reply to INBOX_INSERT. */
export interface Inserted {
  /** The number of sessions that queued the message. */
  readonly receivers: number;
  /** The number of sessions that did not queue the message, dropped an older one for it, or have overflowed. */
  readonly dropped: number;
  /** The first few of the sessions that `dropped` counts. */
  readonly named: readonly { readonly clientId: string; readonly result: InsertResult }[];
}

export function writeInserted(writer: ByteWriter, { receivers, dropped, named }: Inserted): void {
  const kept: Inserted['named'][number][] = [];
  for (const one of named) if (isNamed(one.clientId, one.result, kept.length)) kept.push(one);
  writer.u32(receivers).u32(dropped).u8(kept.length);
  for (const { clientId, result } of kept) writer.text(clientId).u8(result);
}

/** A refusal has the layout of an `Inserted` without names: u32 0, u32 REFUSED, u8 STATUS. */
const REFUSED = 0xffff_ffff;
const REFUSAL_BYTES = 9;

export function writeRefusal(writer: ByteWriter, status: Status): void {
  writer.u32(0).u32(REFUSED).u8(status);
}

/** Reads the refusals of the next `count` messages, which have one source. Returns OK, and reads nothing, if they have none. */
export function readRefusal(reader: ByteReader, count: number): Status {
  const { bytes, position } = reader;
  if (!hasInserted(reader) || u32At(bytes, position + 4) !== REFUSED) return STATUS.OK;
  reader.skip(count * REFUSAL_BYTES);
  return bytes[position + REFUSAL_BYTES - 1] as Status;
}

/** Returns true if a reply goes on with an `Inserted`, rather than with its end or TAKES_SOURCES. */
export function hasInserted(reader: ByteReader): boolean {
  return reader.remaining > 1;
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

// -- INBOX_ACKED, INBOX_RECEIVED, INBOX_READ, INBOX_RELEASED --------------------------------------------------

export function writeSeqs(writer: ByteWriter, attachment: number, seqs: readonly number[]): void {
  writeSeqList(writer.u53(attachment), seqs);
}

export function writeSeqList(writer: ByteWriter, seqs: readonly number[]): void {
  writer.u32(seqs.length);
  for (const seq of seqs) writer.u53(seq);
}

export function readSeqList(reader: ByteReader): number[] {
  return Array.from({ length: reader.u32() }, () => reader.u53());
}

/** Returns true if an INBOX_ACKED continues with its second list. */
export function hasReturnedSeqs(reader: ByteReader): boolean {
  return reader.remaining > 0;
}

export function readSeqCount(reader: ByteReader): number {
  return reader.u32();
}

export function readSeq(reader: ByteReader): number {
  return reader.u53();
}

export function writeReleased(writer: ByteWriter, attachment: number, ...packetIds: number[]): void {
  writer.u53(attachment);
  for (const packetId of packetIds) writer.u16(packetId);
}

export function readReleased(reader: ByteReader): number[] {
  const packetIds: number[] = [];
  while (reader.remaining > 0) packetIds.push(reader.u16());
  return packetIds;
}
