import type { MessageRecorder } from '../../broker/mqtt/dispatch/dispatcher.js';
import { BatchParts } from '../../broker/mqtt/message/batch.js';
import { DeduplicationIds } from '../../broker/mqtt/message/deduplication-ids.js';
import { KIND } from '../../broker/mqtt/message/kind.js';
import { Publication } from '../../broker/mqtt/message/publication.js';
import type { Source } from '../../broker/mqtt/message/source.js';
import type { EventRecorder } from '../../broker/mqtt/monitor/client-events.js';
import type { Random } from '../../common/base/env.js';
import { EVENTS_FILTER } from '../../common/base/event-names.js';
import { writeUtf8 } from '../../common/base/short-text.js';
import { writeUuid } from '../../common/base/uuid.js';
import { type ClientEvent, topicOf } from '../../common/contract/events.js';
import { Message } from '../../common/contract/message.js';
import { decodeOrigin, USER_LENGTH_MAX } from '../../common/contract/origin.js';
import { matchesBytes } from '../../common/topic/topic.js';
import { type GapReason, MESSAGE_BYTES_MAX, type MessageKind } from './archive.js';
import { EXPIRY_BYTES, HEAD_BYTES, RecordView, writeExpiry } from './record.js';

/** The size of a batch, unless a single message needs more. */
export const BATCH_BYTES = 256 * 1024;
const SPARE_BUFFERS_MAX = 4;
/** Batches travel as copies, so only this much is sent ahead of the receipts. */
const WINDOW_BYTES = 4 * 2 ** 20;
const RECORDED_EVENTS = new Set(['connected', 'disconnected', 'queued', 'delivered', 'undelivered']);

/** Messages that a thread has not recorded. */
export interface Loss {
  readonly tenant: string;
  readonly reason: GapReason;
  fromMs: number;
  toMs: number;
  messages: number;
}

export interface Batch {
  /** The records. It is undefined if there are none. */
  readonly buffer: ArrayBuffer | undefined;
  /** The tenant of each run of adjacent records, and the offset at which that run ends. */
  readonly tenants: readonly string[];
  readonly ends: readonly number[];
  readonly losses: readonly Loss[];
  /** Every earlier message of the thread is in this batch or an earlier one, or counts as a loss. */
  readonly untilMs: number;
  readonly isLast: boolean;
  readonly number: number;
  /** Shared memory with the number of the last batch that any archive thread has taken, so that none is written twice. */
  readonly taken: Float64Array;
  /** True if the recorder has known no earlier archive thread. */
  readonly isOfNewRecorder?: boolean;
}

/** The archive thread's reply to a batch. It returns a buffer of the usual size for reuse. */
export interface Receipt {
  readonly buffer: ArrayBuffer | undefined;
}

/**
 * Copies the matching messages of one mqtt thread into batches. It never waits, and reports what it has to drop. It keeps each
 * batch until its receipt, so that the batch outlasts the death of the archive thread.
 */
export class Recorder implements MessageRecorder, EventRecorder {
  /** The filters of each tenant that is recorded. */
  filters: ReadonlyMap<string, readonly string[]> = new Map();
  private readonly dateMs: () => number;
  private readonly thread: number;
  private readonly repeats: DeduplicationIds;
  private readonly parts = new BatchParts();
  private readonly spare: ArrayBuffer[] = [];
  private readonly losses = new Map<string, Loss>();
  private readonly taken = new Float64Array(new SharedArrayBuffer(8));
  /** The batches without a receipt, the oldest first. */
  private unconfirmed: Batch[] = [];
  private send: ((batch: Batch) => void) | undefined;
  private unconfirmedBytesMax = 0;
  private unconfirmedBytes = 0;
  private sentBatches = 0;
  private sentBytes = 0;
  private batches = 0;
  private connections = 0;
  private view: RecordView | undefined;
  private tenants: string[] = [];
  private ends: number[] = [];
  private count = 0;

  constructor(dateMs: () => number, random: Random) {
    this.dateMs = dateMs;
    this.thread = random.u32();
    this.repeats = new DeduplicationIds(random);
  }

  /** Begins to send to a new archive thread, first the batches that its predecessor has not confirmed. */
  connect(send: (batch: Batch) => void, unconfirmedBytesMax: number): void {
    this.send = send;
    this.connections++;
    this.unconfirmedBytesMax = unconfirmedBytesMax;
    this.sentBatches = this.sentBytes = 0;
    this.unconfirmed = this.unconfirmed.filter(
      ({ buffer, losses }) => buffer !== undefined || losses.length > 0,
    );
    this.sendUpTo(WINDOW_BYTES);
  }

  disconnect(): void {
    this.send = undefined;
  }

  confirm(receipt: Receipt): void {
    const { buffer } = this.unconfirmed.shift()!;
    const bytes = buffer?.byteLength ?? 0;
    this.sentBatches--;
    this.sentBytes -= bytes;
    this.unconfirmedBytes -= bytes;
    for (const one of [buffer, receipt.buffer])
      if (one?.byteLength === BATCH_BYTES && this.spare.length < SPARE_BUFFERS_MAX) this.spare.push(one);
    this.sendUpTo(WINDOW_BYTES);
  }

  /** Sends what has been gathered, unless the archive thread is behind. Call it a few times per second. */
  tick(): void {
    if (this.unconfirmed.length === 0) this.flush(false);
  }

  close(): void {
    this.flush(true);
    this.sendUpTo(Number.POSITIVE_INFINITY);
    this.disconnect();
  }

  record(publication: Publication, source: Source): void {
    const { tenant, topicBytes, isReserved } = publication.topic!;
    const filters = this.filters.get(tenant.name);
    const { isMixed } = publication;
    if (filters === undefined || isReserved || !(isMixed || matchesAny(filters, topicBytes))) return;
    if (this.repeats.isRepeated(publication.deduplicationId)) return;
    const { clientId, user } = publication.origin === null ? source.origin : decodeOrigin(publication.origin);
    const kind = publication.kind.isWill ? 'will' : publication.kind === KIND.DUE ? 'delayed' : 'publish';
    for (let part = this.parts.first(publication); part !== null; part = this.parts.next())
      if (!isMixed || matchesAny(filters, part.topicBytes)) this.add(tenant.name, part, kind, clientId, user);
  }

  recordsEvents(tenant: string): boolean {
    return this.filters.get(tenant)?.includes(EVENTS_FILTER) === true;
  }

  /** Records an event as a message of the client that it concerns, so that one search finds all about a device. */
  recordEvent(event: ClientEvent): void {
    if (!RECORDED_EVENTS.has(event.event) || !this.recordsEvents(event.tenant)) return;
    const message = new Message();
    message.topic = Buffer.from(topicOf(event));
    message.payload = Buffer.from(JSON.stringify(event));
    this.add(event.tenant, Publication.of(message), 'publish', event.clientid, '');
  }

  loseEvents(tenant: string, count: number): void {
    if (this.recordsEvents(tenant)) this.lose(tenant, 'overload', count);
  }

  /** Notes that a crash has lost an unknown number of events. */
  loseEventsSince(fromMs: number): void {
    for (const tenant of this.filters.keys())
      if (this.recordsEvents(tenant)) this.lose(tenant, 'crash', 0, fromMs);
  }

  private add(tenant: string, message: Publication, kind: MessageKind, clientId: string, user: string): void {
    const { topicBytes, propertiesStart, propertiesEnd, payloadStart, payloadEnd, expirySeconds } = message;
    const contentBytes = topicBytes.length + (propertiesEnd - propertiesStart) + (payloadEnd - payloadStart);
    if (contentBytes > MESSAGE_BYTES_MAX) return this.lose(tenant, 'too-large');
    const shownUser = user.length > USER_LENGTH_MAX ? user.slice(0, USER_LENGTH_MAX) : user;
    // A UTF-16 unit takes at most three bytes.
    const view = this.reserve(
      HEAD_BYTES + EXPIRY_BYTES + contentBytes + 3 * (clientId.length + shownUser.length),
    );
    if (view === undefined) return this.lose(tenant, 'overload');
    const { bytes } = view;
    view.start = view.end;
    view.qos = message.qos;
    view.retain = message.retain;
    view.kind = kind;
    writeUuid(view.words, view.start, this.dateMs(), ++this.count, this.thread);
    bytes.set(topicBytes, view.topicStart);
    view.clientStart = view.topicStart + topicBytes.length;
    view.userStart = writeUtf8(clientId, bytes, view.clientStart);
    let at = (view.propertiesStart = writeUtf8(shownUser, bytes, view.userStart));
    if (expirySeconds >= 0) at = writeExpiry(bytes, at, expirySeconds);
    if (propertiesEnd > propertiesStart)
      at += message.properties.copy(bytes, at, propertiesStart, propertiesEnd);
    view.payloadStart = at;
    view.end = at + message.buffer.copy(bytes, at, payloadStart, payloadEnd);
    view.writeHead();
    const { tenants, ends } = this;
    if (tenants.at(-1) !== tenant) tenants.push(tenant);
    ends[tenants.length - 1] = view.end;
  }

  /** Returns a view whose buffer has this much space behind its `end`, or undefined if too much is unconfirmed. */
  private reserve(bytes: number): RecordView | undefined {
    const { view } = this;
    if (view !== undefined && view.end + bytes <= view.bytes.length) return view;
    if (this.unconfirmedBytes >= this.unconfirmedBytesMax) return undefined;
    if (view !== undefined) this.flush(false);
    return (this.view = new RecordView(this.allocate(bytes)));
  }

  private allocate(bytes: number): Buffer {
    const spare = bytes <= BATCH_BYTES ? this.spare.pop() : undefined;
    return spare ? Buffer.from(spare) : Buffer.allocUnsafeSlow(Math.max(bytes, BATCH_BYTES));
  }

  private lose(tenant: string, reason: GapReason, messages = 1, fromMs?: number): void {
    const nowMs = this.dateMs();
    const key = `${reason}/${tenant}`;
    let loss = this.losses.get(key);
    if (loss === undefined)
      this.losses.set(key, (loss = { tenant, reason, fromMs: nowMs, toMs: 0, messages: 0 }));
    loss.fromMs = Math.min(loss.fromMs, fromMs ?? nowMs);
    loss.toMs = Math.max(loss.toMs, nowMs + 1);
    loss.messages += messages;
  }

  private flush(isLast: boolean): void {
    const { tenants, ends, taken } = this;
    const buffer = this.view?.bytes.buffer as ArrayBuffer | undefined;
    const [losses, untilMs] = [[...this.losses.values()], this.dateMs()];
    this.unconfirmed.push({ buffer, tenants, ends, losses, untilMs, isLast, number: ++this.batches, taken });
    this.unconfirmedBytes += buffer?.byteLength ?? 0;
    this.losses.clear();
    this.view = undefined;
    this.tenants = [];
    this.ends = [];
    this.sendUpTo(WINDOW_BYTES);
  }

  private sendUpTo(windowBytes: number): void {
    const { send, unconfirmed } = this;
    while (send !== undefined && this.sentBatches < unconfirmed.length && this.sentBytes < windowBytes) {
      const batch = unconfirmed[this.sentBatches++]!;
      const records = batch.buffer && Buffer.from(batch.buffer, 0, batch.ends.at(-1));
      const copy = records && this.allocate(records.length);
      records?.copy(copy!);
      this.sentBytes += batch.buffer?.byteLength ?? 0;
      send({
        ...batch,
        buffer: copy?.buffer as ArrayBuffer | undefined,
        isOfNewRecorder: this.connections === 1,
      });
    }
  }
}

function matchesAny(filters: readonly string[], topic: Buffer): boolean {
  for (const filter of filters) if (matchesBytes(filter, topic)) return true;
  return false;
}
