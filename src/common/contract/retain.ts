import { ByteReader, type ByteWriter, NO_BYTES, u32At } from '../base/bytes.js';
import { TIME_MAX_MS } from '../base/common-time.js';
import { readUtf8 } from '../base/short-text.js';
import type { Status } from './contract.js';
import {
  type ConnectionStamp,
  readConnectionStamp,
  readStatusWill,
  SKEW_MS,
  type StatusWill,
  writeConnectionStamp,
  writeStatusWill,
} from './fence.js';
import { Message, MessageHead, readMessage, writeMessage } from './message.js';
import { readDeduplicationId, writeDeduplicationId } from './will.js';

/**
 * Defines the requests for retained messages, of which there is one per tenant and topic.
 *
 * RETAIN_SET
 *   request: text tenant, Message (contract/message.ts), [u53 deduplication id (contract/will.ts),
 *            [u53 messagesMax, u53 bytesMax: the quotas of the tenant,
 *            [ConnectionStamp, u8 SET_BY, u53 sentMs, [u53 aliveMs, [u53 dueMs, [u53 uncertaintyMs, [StatusWill]]]]]]]
 *   reply:   u8 STATUS, [after LIMIT, u8 the exceeded quota; after OK, u53 the time of an earlier attempt at this will,
 *            or u53 the message's own time and u8 OVERTAKEN]
 * - An empty payload clears the topic [MQTT-3.3.1-6]. A message with a deduplication id is set only once.
 * - The reply is OK once the change is durable, and LIMIT if retainedMessagesMax or retainedBytesMax is reached,
 *   or a quota. The topic then has no message. A message at QoS 0 may be flushed a second
 *   after its reply.
 * - The reply is GONE if a newer connection with the same client id has set the topic (fence.ts), or if the store has had
 *   the will of the message's connection.
 * - A range below version 16 ignores the StatusWill.
 *
 * RETAIN_BATCH
 *   request: one or more blobs, each the body of a RETAIN_SET without a deduplication id or a stamp, and not below `$SYS/`
 *   reply:   u8 STATUS, [after OK, any number of (u32 index of a request, blob its reply)]
 * - All requests have the same tenant and quotas. Either all or none are deletions, and all or none have QoS 0.
 * - OK lists the replies that are more than a bare OK. Any other status is the reply to each request.
 *
 * RETAIN_LOOKUP
 *   request: text tenant, u53 nowMs, u32 messagesMax, u32 bytesMax, cursor of the first filter (empty at first),
 *            u32 f, f × text filter (at least one)
 *   reply:   u8 STATUS, u32 d, d × (u8 STATUS, u32 n, n × Message, u8 more, cursor)
 * - The reply covers the first d filters, and only the last of them can have more messages. A bare NO_QUORUM means that
 *   the data is not available locally yet, and the caller should retry.
 * - A lookup returns at most the requested number of messages and runs for a few milliseconds at most. It may return a
 *   cursor without any message, and the caller then continues.
 * - Expired messages are omitted, and the store deletes them later.
 * - Topics are ordered by their bytes, level by level. A leading wildcard does not match a first level that begins with
 *   `$` [MQTT-4.7.2-1].
 * - Each node keeps its own `$SYS/` topics, so either all filters of a lookup are below `$SYS/` or none is.
 *
 * RETAIN_LOOKUP for an operator
 *   request: the same, and then u8 2
 *   reply:   the same, but the flags of a will's Message include {@link FOUND_WILL}. The previous release sets no such flag.
 *
 * RETAIN_LOOKUP of device statuses (fence.ts)
 *   request: the same, with topics as filters, and then u8 1
 *   reply:   u8 STATUS, u32 0, and for each of the first topics: u8 0, or u8 1, u53 decidedMs, u32 client, Message
 * - A concurrent status has u8 3 in place of u8 1.
 *
 * All replies end with u8 2 if the store's wait for earlier writes has timed out.
 *
 * RETAIN_WILL, which only a standalone node sends (retain/open-wills.ts)
 *   request: u53 deduplication id of a will, [LeftWill (contract/stop.ts)]
 *   reply:   u8 STATUS
 * - The request stores the will, or deletes it if only the id is given. The change may be flushed a second after its reply.
 */

/** No client can send this filter. In a lookup it matches every topic, including those that begin with `$`. */
export const EVERY_TOPIC = '##';

export interface RetainQuotas {
  readonly retainedMessagesMax?: number;
  readonly retainedBytesMax?: number;
}

const QUOTAS = ['retainedMessages', 'retainedBytes'] as const;
export type RetainQuota = (typeof QUOTAS)[number];

/** A LATE_WILL has waited for its turn or for a majority. It does not replace what others have published meanwhile. */
export const SET_BY = { CLIENT: 0, WILL: 1, LATE_WILL: 2 } as const;
const SET_BY_NOBODY = 3;
const TIME_BYTES = 8;

/** A busy broker may read a packet this late. Connections that overlap for longer belong to different devices. */
export const OVERLAP_MS_MAX = 15_000;

/**
 * Returns the `aliveMs` that marks a status whose topic is no device topic. A range below version 13 ignores `dueMs`.
 * With this value, it lets the status yield only to a connection that began after the status was due.
 */
export function aliveMsWithoutDevice(dueMs: number): number {
  return dueMs + OVERLAP_MS_MAX;
}

/** Names the connection that sets the topic of its retained will. */
export interface RetainFence {
  readonly stamp: ConnectionStamp;
  /** One of {@link SET_BY}. */
  readonly setBy: number;
  readonly sentMs: number;
  /** The latest time at which the connection is known to have been alive. An entry in a log may lack it. */
  readonly aliveMs?: number | undefined;
  /** False is encoded by raising `aliveMs` to `aliveMsWithoutDevice`. A fence without `dueMs` does not say. */
  readonly isDeviceTopic?: boolean | undefined;
  /** The time at which the message was published, or the will was due. An entry in a log may lack it. */
  readonly dueMs?: number | undefined;
  /** The will may have become due up to this much later than `dueMs` (fence.ts). */
  readonly uncertaintyMs?: number | undefined;
  readonly will?: StatusWill | undefined;
}

/**
 * Returns the fence of a *departure*, which says that a connection has ended without its will. Its Message is empty
 * and has the time 0. It is thus the oldest possible will, which a range below version 13 refuses.
 */
export function departureFence({ client, nonce }: ConnectionStamp): RetainFence {
  const stamp = { connectedMs: 0, client, nonce };
  return { stamp, setBy: SET_BY.LATE_WILL, sentMs: TIME_MAX_MS, aliveMs: 0, dueMs: 0 };
}

/** Writes the RETAIN_SET of a departure. */
export function writeDeparture(
  writer: ByteWriter,
  tenant: string,
  topic: Uint8Array,
  stamp: ConnectionStamp,
): void {
  writeRetain(writer, tenant, Object.assign(new Message(), { topic }), 0, undefined, departureFence(stamp));
}

export function isDeparture({ sentMs, dueMs }: RetainFence): boolean {
  return sentMs === TIME_MAX_MS && dueMs === 0;
}

/**
 * Returns the fence of a message that is no status. It names no connection, and only tells the time. With the time 0, the
 * message yields to no other. A store adds it for ranges from version 14 on, after a delay or when the time has gone back.
 */
export function plainFence(sentMs: number): RetainFence {
  return { stamp: { connectedMs: 0, client: 0, nonce: 0 }, setBy: SET_BY_NOBODY, sentMs };
}

export function isPlain(fence: RetainFence | undefined): boolean {
  return fence === undefined || fence.setBy === SET_BY_NOBODY;
}

export function writeRetain(
  writer: ByteWriter,
  tenant: string,
  message: Message,
  deduplicationId = 0,
  quotas?: RetainQuotas,
  fence?: RetainFence,
): void {
  writeMessage(writer.text(tenant), message);
  writeRetainRest(writer, deduplicationId, quotas, fence);
}

/** Writes the fields of RETAIN_SET that follow its Message. */
export function writeRetainRest(
  writer: ByteWriter,
  deduplicationId: number,
  quotas?: RetainQuotas,
  fence?: RetainFence,
): void {
  if (
    fence === undefined &&
    quotas?.retainedMessagesMax === undefined &&
    quotas?.retainedBytesMax === undefined
  )
    return writeDeduplicationId(writer, deduplicationId);
  const { retainedMessagesMax = Number.MAX_SAFE_INTEGER, retainedBytesMax = Number.MAX_SAFE_INTEGER } =
    quotas ?? {};
  writer.u53(deduplicationId).u53(retainedMessagesMax).u53(retainedBytesMax);
  if (fence !== undefined) writeConnectionStamp(writer, fence.stamp).u8(fence.setBy).u53(fence.sentMs);
  if (fence?.aliveMs === undefined) return;
  const { aliveMs, dueMs, uncertaintyMs = 0, isDeviceTopic, will } = fence;
  if (dueMs === undefined) return void writer.u53(aliveMs);
  writer.u53(isDeviceTopic === false ? Math.max(aliveMs, aliveMsWithoutDevice(dueMs)) : aliveMs).u53(dueMs);
  if (uncertaintyMs > 0 || will !== undefined) writer.u53(uncertaintyMs);
  if (will !== undefined) writeStatusWill(writer, will);
}

function readFence(reader: ByteReader): RetainFence | undefined {
  const stamp = readConnectionStamp(reader);
  if (stamp === null) return undefined;
  const [setBy, sentMs] = [reader.u8(), reader.u53()];
  const aliveMs = reader.remaining > 0 ? reader.u53() : undefined;
  const dueMs = reader.remaining > 0 ? reader.u53() : undefined;
  const uncertaintyMs = reader.remaining > 0 ? reader.u53() : undefined;
  const isDeviceTopic = dueMs === undefined ? undefined : aliveMs! < aliveMsWithoutDevice(dueMs);
  const will = reader.remaining > 0 ? readStatusWill(reader) : undefined;
  return { stamp, setBy, sentMs, aliveMs, dueMs, uncertaintyMs, isDeviceTopic, will };
}

/**
 * Writes a RETAIN_SET that clears a topic unless its message is later than `publishedAtMs`, which must be at least SKEW_MS.
 * The request is an empty late will of no client. Every replica from storage format 9 on lets that yield to a later message.
 */
export function writeClearUnlessLater(
  writer: ByteWriter,
  tenant: string,
  { topic, publishedAtMs }: { readonly topic: string; readonly publishedAtMs: number },
): void {
  const empty = new Message();
  empty.topic = Buffer.from(topic);
  // A replica takes a message for later only if it is ahead by more than SKEW_MS.
  empty.publishedAtMs = publishedAtMs - SKEW_MS;
  const stamp = { connectedMs: 0, client: 0, nonce: 0 };
  writeRetain(writer, tenant, empty, 0, undefined, { stamp, setBy: SET_BY.LATE_WILL, sentMs: TIME_MAX_MS });
}

/** Reads RETAIN_SET requests in place. One instance is reused for request after request. */
export class RetainReader {
  bytes: Uint8Array = NO_BYTES;
  /** The fields of the Message, and the offsets of its parts. */
  readonly head = new MessageHead();
  /** The offset at which the Message begins. */
  messageAt = 0;
  deduplicationId = 0;
  quotas: Required<RetainQuotas> | undefined;
  fence: RetainFence | undefined;
  private reader!: ByteReader;
  private tenantAt = 0;
  private readonly viewed = new Message();
  private isViewed = false;

  /** Reads a request up to its deduplication id. */
  over(reader: ByteReader): this {
    this.reader = reader;
    this.bytes = reader.bytes;
    this.tenantAt = reader.skip(reader.u32());
    this.messageAt = reader.position;
    this.head.read(reader);
    this.isViewed = false;
    this.deduplicationId = readDeduplicationId(reader);
    return this;
  }

  /** Reads the first request of a RETAIN_BATCH, and leaves the position of `batch` as it is. */
  overFirst({ bytes, position }: ByteReader): this {
    return this.over(new ByteReader(bytes, position + 4, position + 4 + u32At(bytes, position)));
  }

  get isDeletion(): boolean {
    return this.head.payloadStart === this.head.payloadEnd;
  }

  /** The Message with views of its parts, which cost more than the offsets in `head`. */
  get message(): Message {
    if (!this.isViewed) readMessage(new ByteReader(this.bytes, this.messageAt), this.viewed);
    this.isViewed = true;
    return this.viewed;
  }

  /** Reads `quotas` and `fence`. */
  readRest(): this {
    const { reader } = this;
    this.quotas =
      reader.remaining === 0
        ? undefined
        : { retainedMessagesMax: reader.u53(), retainedBytesMax: reader.u53() };
    this.fence = readFence(reader);
    return this;
  }

  /** Decodes the tenant anew on each use. */
  get tenant(): string {
    return readUtf8(this.bytes, this.tenantAt, this.messageAt);
  }
}

/** Calls `visit` with the body of each request in a RETAIN_BATCH. It leaves the reader's position as it is. */
export function forEachSet(
  { bytes, position, end }: ByteReader,
  visit: (set: ByteReader, index: number) => void,
): void {
  const set = new ByteReader();
  for (let at = position, index = 0; at < end; index++) {
    const start = at + 4;
    at = start + set.over(bytes, at, end).u32();
    visit(set.over(bytes, start, at), index);
  }
}

/** Begins a request in a RETAIN_BATCH, and returns the offset that {@link endSetInBatch} needs. */
export function beginSetInBatch(batch: ByteWriter): number {
  return batch.u32(0).length;
}

export function endSetInBatch(batch: ByteWriter, start: number): void {
  batch.bytes.writeUInt32LE(batch.length - start, start - 4);
}

export function writePartReply(writer: ByteWriter, index: number, reply: Uint8Array): void {
  writer.u32(index).blob(reply);
}

/** Reads the rest of the reply OK to a RETAIN_BATCH, and returns the listed replies in the order of their requests. */
export function readPartReplies(reader: ByteReader): { index: number; reply: Uint8Array }[] {
  const parts = [];
  while (reader.remaining > 0) parts.push({ index: reader.u32(), reply: reader.blob() });
  return parts.sort((one, other) => one.index - other.index);
}

export function writeExceededQuota(writer: ByteWriter, quota: RetainQuota): void {
  writer.u8(QUOTAS.indexOf(quota));
}

/** Reads the rest of a reply with the status LIMIT. Returns undefined if a limit of the whole cluster was reached. */
export function readExceededQuota(reader: ByteReader): RetainQuota | undefined {
  return reader.remaining > 0 ? QUOTAS[reader.u8()] : undefined;
}

/** Reads the rest of a reply with the status OK. Returns undefined unless the store has had the will before. */
export function readFirstAttemptMs(reader: ByteReader): number | undefined {
  return reader.remaining > 0 ? reader.u53() : undefined;
}

/** Says whether a topic has kept a later message in place of the one that was sent. A store that is catching up may not know. */
export const OVERTAKEN = { NO: 0, YES: 1, MAYBE: 2 } as const;

export function writeOvertaken(
  reply: ByteWriter,
  { publishedAtMs }: Pick<Message, 'publishedAtMs'>,
  overtaken: number,
): ByteWriter {
  return reply.u53(publishedAtMs).u8(overtaken);
}

/** Returns one of {@link OVERTAKEN}, given the rest of a reply with the status OK. It leaves the reader's position as it is. */
export function peekOvertaken({ bytes, position, remaining }: ByteReader): number {
  return remaining > TIME_BYTES ? bytes[position + TIME_BYTES]! : OVERTAKEN.NO;
}

export interface LookupRequest {
  readonly tenant: string;
  readonly nowMs: number;
  readonly messagesMax: number;
  readonly bytesMax: number;
  /** The position at which the first filter continues. It is empty in the first request. */
  readonly cursor: Uint8Array;
  /** The topic filters, encoded as UTF-8. */
  readonly filters: readonly Uint8Array[];
}

export function writeLookup(
  writer: ByteWriter,
  request: Omit<LookupRequest, 'filters'>,
  filters: readonly string[],
): void {
  const { tenant, nowMs, messagesMax, bytesMax, cursor } = request;
  writer.text(tenant).u53(nowMs).u32(messagesMax).u32(bytesMax).blob(cursor).u32(filters.length);
  for (const filter of filters) writer.text(filter);
}

/** Reads a RETAIN_LOOKUP request, up to `filtersMax` filters. Its arrays are views of the reader's bytes. */
export function readLookup(reader: ByteReader, filtersMax = Number.POSITIVE_INFINITY): LookupRequest {
  return {
    tenant: reader.text(),
    nowMs: reader.u53(),
    messagesMax: reader.u32(),
    bytesMax: reader.u32(),
    cursor: reader.blob(),
    filters: readFilters(reader, filtersMax),
  };
}

function readFilters(reader: ByteReader, filtersMax: number): Uint8Array[] {
  const filters: Uint8Array[] = [];
  for (let left = Math.min(reader.u32(), filtersMax); left > 0; left--) filters.push(reader.blob());
  return filters;
}

/** The last byte of a RETAIN_LOOKUP. A plain one has none. */
export const LOOKUP = { PLAIN: 0, STATUSES: 1, MARKED_WILLS: 2 } as const;
/** Marks a will in the first byte of a Message, in the reply to a lookup with MARKED_WILLS. */
export const FOUND_WILL = 32;

export function writeStatusLookup(
  writer: ByteWriter,
  request: Omit<LookupRequest, 'filters'>,
  topics: readonly string[],
): void {
  writeLookup(writer, request, topics);
  writer.u8(LOOKUP.STATUSES);
}

/** Reads the end of a request, behind all its filters, and returns one of {@link LOOKUP}. */
export function readLookupKind(reader: ByteReader): number {
  return reader.remaining > 0 ? reader.u8() : LOOKUP.PLAIN;
}

/** Returns whether a whole RETAIN_LOOKUP frame is the broker's own check of statuses. */
export function asksForStatuses(frame: ByteReader): boolean {
  frame.u8();
  frame.u32();
  readLookup(frame);
  return readLookupKind(frame) === LOOKUP.STATUSES;
}

/** Reads the start of a reply. Returns false if it comes from a release that cannot look up statuses. */
export function hasStatuses(reader: ByteReader): boolean {
  return reader.u32() === 0;
}

const PARTIAL_MARK = 2;
const CONCURRENT_MARK = 3;

export function writePartialMark(reply: ByteWriter): void {
  reply.u8(PARTIAL_MARK);
}

/** Returns true if the rest of a reply says that it may lack earlier writes. */
export function isAtPartialMark(reply: ByteReader): boolean {
  return reply.remaining === 1 && reply.bytes[reply.position] === PARTIAL_MARK;
}

export interface StatusHead {
  /** The time of the latest message that the topic has taken or refused. */
  readonly decidedMs: number;
  /** The `ConnectionStamp.client` of the publisher. */
  readonly client: number;
  /** True if the status does not outdate the other recent messages of its topic (retain/fence.ts). */
  readonly isConcurrent: boolean;
}

/** The Message must follow, unless `head` is null because the topic has no status. */
export function writeStatusHead(writer: ByteWriter, head: StatusHead | null): void {
  if (head === null) writer.u8(0);
  else
    writer
      .u8(head.isConcurrent ? CONCURRENT_MARK : 1)
      .u53(head.decidedMs)
      .u32(head.client);
}

export function readStatusHead(reader: ByteReader): StatusHead | null {
  const mark = reader.u8();
  if (mark === 0) return null;
  return { decidedMs: reader.u53(), client: reader.u32(), isConcurrent: mark === CONCURRENT_MARK };
}

/** Returns, as text, the cursor with which a lookup continues at a topic (retain/scan.ts). */
export function cursorAt(topic: string): string {
  return `\x01${topic.replaceAll('/', '\0')}`;
}

/** Starts a page of results, and returns the offset of its message count, which {@link endPage} fills in. */
export function beginPage(writer: ByteWriter, status: Status): number {
  writer.u8(status).u32(0);
  return writer.length - 4;
}

/** Completes a page of results. An undefined cursor means that the filter has no more messages. */
export function endPage(writer: ByteWriter, at: number, count: number, cursor: Uint8Array | undefined): void {
  writer.bytes.writeUInt32LE(count, at);
  writer.u8(cursor === undefined ? 0 : 1).blob(cursor ?? NO_BYTES);
}

/**
 * Reads a page's message count, which follows its status. Read that many messages next, and then call
 * {@link readPageEnd}.
 */
export function readPageCount(reader: ByteReader): number {
  return reader.u32();
}

/** Returns a copy of the page's cursor, or undefined if the filter has no more messages. */
export function readPageEnd(reader: ByteReader): Buffer | undefined {
  const more = reader.u8() === 1;
  const cursor = reader.blob();
  return more ? Buffer.from(cursor) : undefined;
}
