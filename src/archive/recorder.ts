import type { Random } from '../base/env.js';
import { writeUtf8 } from '../base/short-text.js';
import { writeUuid } from '../base/uuid.js';
import { decodeOrigin, USER_LENGTH_MAX } from '../contract/origin.js';
import type { MessageRecorder } from '../mqtt/dispatch/dispatcher.js';
import { BatchParts } from '../mqtt/message/batch.js';
import { DeduplicationIds } from '../mqtt/message/deduplication-ids.js';
import type { Publication } from '../mqtt/message/publication.js';
import type { Source } from '../mqtt/message/source.js';
import { matchesBytes } from '../topic/topic.js';
import { type GapReason, MESSAGE_BYTES_MAX } from './archive.js';
import { EXPIRY_BYTES, HEAD_BYTES, RecordView, writeExpiry } from './record.js';

/** The size of a batch, unless a single message needs more. */
export const BATCH_BYTES = 256 * 1024;
const SPARE_BUFFERS_MAX = 2;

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
}

/** The archive thread's reply to a batch. It returns a buffer of the usual size for reuse. */
export interface Receipt {
  readonly bytes: number;
  readonly buffer: ArrayBuffer | undefined;
}

/** Copies the matching messages of one mqtt thread into batches. It never waits, and reports what it has to drop. */
export class Recorder implements MessageRecorder {
  /** The filters of each tenant that is recorded. */
  filters: ReadonlyMap<string, readonly string[]> = new Map();
  private readonly dateMs: () => number;
  private readonly thread: number;
  private readonly repeats: DeduplicationIds;
  private readonly parts = new BatchParts();
  private readonly spare: ArrayBuffer[] = [];
  private readonly losses = new Map<string, Loss>();
  private send: ((batch: Batch) => void) | undefined;
  private unconfirmedBytesMax = 0;
  private unconfirmedBytes = 0;
  private unconfirmedBatches = 0;
  private view: RecordView | undefined;
  private tenants: string[] = [];
  private ends: number[] = [];
  private count = 0;

  constructor(dateMs: () => number, random: Random) {
    this.dateMs = dateMs;
    this.thread = random.u32();
    this.repeats = new DeduplicationIds(random);
  }

  /** Begins to send to a new archive thread. That thread reports the unconfirmed batches of its predecessor as a gap. */
  connect(send: (batch: Batch) => void, unconfirmedBytesMax: number): void {
    this.send = send;
    this.unconfirmedBytesMax = unconfirmedBytesMax;
    this.unconfirmedBytes = this.unconfirmedBatches = 0;
  }

  disconnect(): void {
    this.send = undefined;
  }

  confirm({ bytes, buffer }: Receipt): void {
    this.unconfirmedBatches--;
    this.unconfirmedBytes -= bytes;
    if (buffer !== undefined && this.spare.length < SPARE_BUFFERS_MAX) this.spare.push(buffer);
  }

  /** Sends what has been gathered, unless the archive thread is behind. Call it a few times per second. */
  tick(): void {
    if (this.unconfirmedBatches === 0) this.flush(false);
  }

  close(): void {
    this.flush(true);
    this.disconnect();
  }

  record(publication: Publication, source: Source): void {
    const { tenant, topicBytes, isReserved } = publication.topic!;
    const filters = this.filters.get(tenant.name);
    const { isMixed } = publication;
    if (filters === undefined || isReserved || !(isMixed || matchesAny(filters, topicBytes))) return;
    if (this.repeats.isRepeated(publication.deduplicationId)) return;
    const { clientId, user } = publication.origin === null ? source.origin : decodeOrigin(publication.origin);
    for (let part = this.parts.first(publication); part !== null; part = this.parts.next())
      if (!isMixed || matchesAny(filters, part.topicBytes)) this.add(tenant.name, part, clientId, user);
  }

  private add(tenant: string, message: Publication, clientId: string, user: string): void {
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
    if (this.send === undefined || this.unconfirmedBytes >= this.unconfirmedBytesMax) return undefined;
    if (view !== undefined) this.flush(false);
    const spare = bytes <= BATCH_BYTES ? this.spare.pop() : undefined;
    const buffer = spare ? Buffer.from(spare) : Buffer.allocUnsafeSlow(Math.max(bytes, BATCH_BYTES));
    return (this.view = new RecordView(buffer));
  }

  private lose(tenant: string, reason: GapReason): void {
    const nowMs = this.dateMs();
    const key = `${reason}/${tenant}`;
    let loss = this.losses.get(key);
    if (loss === undefined)
      this.losses.set(key, (loss = { tenant, reason, fromMs: nowMs, toMs: 0, messages: 0 }));
    loss.fromMs = Math.min(loss.fromMs, nowMs);
    loss.toMs = Math.max(loss.toMs, nowMs + 1);
    loss.messages++;
  }

  private flush(isLast: boolean): void {
    const { send, tenants, ends } = this;
    if (send === undefined) return;
    const buffer = this.view?.bytes.buffer as ArrayBuffer | undefined;
    this.unconfirmedBatches++;
    this.unconfirmedBytes += buffer?.byteLength ?? 0;
    send({ buffer, tenants, ends, losses: [...this.losses.values()], untilMs: this.dateMs(), isLast });
    this.losses.clear();
    this.view = undefined;
    this.tenants = [];
    this.ends = [];
  }
}

function matchesAny(filters: readonly string[], topic: Buffer): boolean {
  for (const filter of filters) if (matchesBytes(filter, topic)) return true;
  return false;
}
