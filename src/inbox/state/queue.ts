import type { ByteReader, ByteWriter } from '../../base/bytes.js';
import { DROP, type Drop } from '../../base/metrics.js';
import { admissionOf } from '../../base/queue-limits.js';
import { STATUS } from '../../contract/contract.js';
import { INSERT_RESULT, type InsertResult, type QueueLimits } from '../../contract/inbox.js';
import { type InsertReader, readReleased, readSeq, readSeqCount } from '../../contract/inbox-messages.js';
import { NO_ROOM } from '../../contract/message.js';
import { entryBytes, isReference } from '../../contract/queue-entry.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import {
  BACKLOG_VERSION,
  BODIES_VERSION,
  POLICY_VERSION,
  RETURNS_VERSION,
  ROOM_VERSION,
} from '../../kv/replicated/records.js';
import { SIZE_PER_ROOM } from './backlog-room.js';
import { returnableTo } from './group-messages.js';
import { type Client, DATA, OWED_FROM } from './keys.js';
import { type PublisherDedup, readStamp } from './publisher-dedup.js';
import type { RangeMeta } from './range-meta.js';
import { NOT_GROWN, type Session } from './session.js';
import type { Sessions } from './sessions.js';

export interface InboxLimits extends QueueLimits {
  /** Without it, the queue limits hold for attached sessions too. */
  readonly connectedQueuesBytesMax?: number;
  /** Without these two, only the broker's own sessions grow into the room on the disk (backlog-room.ts). */
  readonly backlogAwaySecondsMax?: number;
  readonly backlogWhileConnected?: boolean;
}

/** The bytes up to which the queue of an attached session may grow beyond the node's queue limits. */
export interface Allowance {
  /** It is 0 if the node has no budget for connected sessions. */
  readonly readingBytes: number;
  readonly stalledBytes: number;
}

const NO_ALLOWANCE: Allowance = { readingBytes: 0, stalledBytes: 0 };

/** Returns undefined if the queue limits hold for the session. */
export function allowanceBytesOf(session: Session, allowance: Allowance): number | undefined {
  if (allowance.readingBytes === 0 || !session.isAttached || session.queueLimits !== undefined)
    return undefined;
  return session.isStalled ? allowance.stalledBytes : allowance.readingBytes;
}

/** Returns the time until which a session's queue may grow into the room on the disk, or 0 if it may not. */
export function growsUntilMs(session: Session, limits: InboxLimits): number {
  const { backlogAwaySecondsMax = 0, backlogWhileConnected, queueDropPolicy } = limits;
  if (session.queueLimits !== undefined) return session.queueLimits.mayGrow ? Number.POSITIVE_INFINITY : 0;
  // At its bound, such a queue would drop its whole backlog down to the limits.
  if (queueDropPolicy === 'oldest') return 0;
  if (session.isAttached) return backlogWhileConnected ? Number.POSITIVE_INFINITY : 0;
  return backlogAwaySecondsMax === 0 ? 0 : session.detachedAtMs + backlogAwaySecondsMax * 1000;
}

/** A queue whose publishers wait takes this much beyond its limit of bytes, for the messages that are under way. */
const OVERFLOW_BYTES_MAX = 64 * 1024 * 1024;

/** Receives each message that is queued for an attached session. Sessions with the same options share the entry. */
export type QueuedSink = (session: Session, seq: number, entry: Uint8Array) => void;

/** Is told of accepted messages that a client does not get, and that no reply reports. */
export type DropSink = (client: Client, reason: Drop, messages: number) => void;

export interface QueueListener {
  readonly queued: QueuedSink;
  readonly dropped: DropSink;
  /** Is told of each message for a queue that has reached half of its limits. */
  filling(session: Session): void;
}

/** Maintains the message queues of sessions and their QoS 2 state. */
export class Queue {
  /** The queue limits of the node that proposed the current log entry. */
  private limits: InboxLimits = { queueMessagesMax: 0, queueBytesMax: 0, queueDropPolicy: 'newest' };
  private allowance = NO_ALLOWANCE;
  /** The request whose message is being queued, or undefined during an import. */
  private request: InsertReader | undefined;
  /** True once the room has been charged for that message, so that its body counts only once. */
  private isCharged = false;
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly publishers: PublisherDedup;
  private readonly listener: QueueListener;

  constructor(sessions: Sessions, meta: RangeMeta, publishers: PublisherDedup, listener: QueueListener) {
    this.meta = meta;
    this.publishers = publishers;
    this.sessions = sessions;
    this.listener = listener;
  }

  /** Applies LIMITS. */
  setLimits(input: ByteReader): void {
    const queueMessagesMax = input.u53();
    const queueBytesMax = input.u53();
    const queueDropPolicy = input.u8() === 0 ? 'newest' : 'oldest';
    const hasAllowance = input.remaining > 0 && this.meta.version >= BACKLOG_VERSION;
    this.allowance = hasAllowance ? { readingBytes: input.u53(), stalledBytes: input.u53() } : NO_ALLOWANCE;
    const hasGrowth = input.remaining > 0 && this.meta.version >= ROOM_VERSION;
    const backlogAwaySecondsMax = hasGrowth ? input.u32() : 0;
    const backlogWhileConnected = hasGrowth && input.u8() === 1;
    this.limits = {
      queueMessagesMax,
      queueBytesMax,
      queueDropPolicy,
      backlogAwaySecondsMax,
      backlogWhileConnected,
    };
  }

  /** Call it before a message is appended to the queues of its receivers. */
  beginMessage(request: InsertReader | undefined): void {
    this.request = request;
    this.isCharged = false;
  }

  /**
   * Applies MARK, the last step of a QoS 2 publish or release across several ranges: it updates the publisher's
   * session.
   */
  mark(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { tenant, clientId, lastAttachment } = readStamp(input)!;
    const session = this.sessions.load(tenant, clientId, writer);
    const isCurrent = session?.lastAttachment === lastAttachment && !this.meta.placements.isMovedOut(tenant);
    output.u8(isCurrent ? STATUS.OK : STATUS.GONE);
    if (!isCurrent) return;
    const packetId = input.u16();
    this.sessions.journal.removeReceipt(session, packetId, writer);
    if (input.u8() === 1) this.sessions.journal.addReceipt(session, packetId, writer);
  }

  /**
   * Appends a message for a member of a shared group, and returns one of INSERT_RESULT. A member whose session has ended
   * returns the message. One that `isReturned` was accepted before and takes no new space, so no limit drops it.
   */
  enqueueReturnable(client: Client, entry: Uint8Array, isReturned: boolean, writer: KvWriter): InsertResult {
    const session = this.sessions.load(client.tenant, client.clientId, writer);
    if (session === undefined) this.addReturned(client, entry, writer);
    else {
      this.markGroupMessages(session);
      if (!isReturned) return this.enqueue(session, entry, writer);
      this.store(session, entry, entryBytes(entry), writer);
    }
    return INSERT_RESULT.QUEUED;
  }

  markGroupMessages(session: Session): void {
    if (session.hasGroupMessages) return;
    session.hasGroupMessages = true;
    this.sessions.touch(session);
    this.sessions.groupMessages.track(session);
  }

  /** Appends an imported entry to a session's queue, subject to the queue limits. */
  append(session: Session, value: Uint8Array, writer: KvWriter): void {
    const { journal } = this.sessions;
    journal.endMessage();
    this.beginMessage(undefined);
    const result = this.enqueue(session, journal.newEntry(value), writer);
    if (result !== INSERT_RESULT.QUEUED && result !== INSERT_RESULT.OVERFLOWED)
      this.listener.dropped(session, DROP.QUEUE_FULL, 1);
  }

  /** Appends an entry from `QueueJournal.newEntry` to a session's queue, and returns one of INSERT_RESULT. */
  enqueue(session: Session, entry: Uint8Array, writer: KvWriter): InsertResult {
    const bytes = entryBytes(entry);
    const limits = session.holdsLetters
      ? this.limitsOfLetters(session, bytes)
      : (session.queueLimits ?? this.limits);
    if (
      session.queueMessages * 2 >= limits.queueMessagesMax ||
      session.queueBytes * 2 >= limits.queueBytesMax
    )
      this.listener.filling(session);
    if (admissionOf(limits, session.queueMessages, session.queueBytes, bytes) !== 'fits')
      return this.enqueueBeyond(limits, session, entry, writer);
    if (session.grownFromBytes !== NOT_GROWN) this.sessions.markGrowth(session, NOT_GROWN);
    this.store(session, entry, bytes, writer);
    return INSERT_RESULT.QUEUED;
  }

  /** While their tenant has no room for more dead letters, a source keeps the space that it has, or one letter. */
  private limitsOfLetters(session: Session, bytes: number): QueueLimits {
    const limits = session.queueLimits ?? this.limits;
    if (this.hasQuota(session)) return limits;
    return { ...limits, queueBytesMax: Math.min(limits.queueBytesMax, Math.max(session.queueBytes, bytes)) };
  }

  /** Like `enqueue`, for a queue that has reached its limits. */
  private enqueueBeyond(
    limits: QueueLimits,
    session: Session,
    entry: Uint8Array,
    writer: KvWriter,
  ): InsertResult {
    const allowanceBytes = allowanceBytesOf(session, this.allowance);
    const bytes = entryBytes(entry);
    let result: InsertResult = INSERT_RESULT.QUEUED;
    for (;;) {
      const admission = admissionOf(limits, session.queueMessages, session.queueBytes, bytes, allowanceBytes);
      if (admission === 'fits') break;
      // The result stands for one drop, but a large message may displace several.
      if (result === INSERT_RESULT.DROPPED_OLDEST) this.listener.dropped(session, DROP.QUEUE_FULL, 1);
      if (allowanceBytes !== undefined) this.sessions.backlogged.add(session);
      if ((admission === 'allowed' && this.hasQuota(session)) || this.grow(session, entry, SIZE_PER_ROOM)) {
        this.markGrowth(session, limits);
        break;
      }
      // Nobody waits for a QoS 0 message.
      if (limits.waitsWhenFull && this.request?.message.qos !== 0)
        return this.overflow(limits, session, entry, writer);
      session.dropped++;
      if (allowanceBytes !== undefined) return INSERT_RESULT.OVER_BUDGET;
      if (admission === 'refused' || !this.dropOldest(session, writer)) return INSERT_RESULT.DROPPED_NEWEST;
      result = INSERT_RESULT.DROPPED_OLDEST;
    }
    this.store(session, entry, bytes, writer);
    return result;
  }

  /** Returns false if the tenant's quota has no room for the session's queue to grow. */
  private hasQuota(session: Session): boolean {
    const noRoom = this.request?.message.noRoom ?? 0;
    if (noRoom === 0 || this.meta.version < POLICY_VERSION) return true;
    if (session.holdsLetters) return (noRoom & NO_ROOM.LETTERS) === 0;
    return (noRoom & (session.isAttached && !session.isOwn ? NO_ROOM.CONNECTED : NO_ROOM.OTHERS)) === 0;
  }

  /** Records where a queue begins to grow. For one that has grown at an earlier range version, that is an estimate. */
  private markGrowth(session: Session, { queueMessagesMax, queueBytesMax }: QueueLimits): void {
    if (session.grownFromBytes !== NOT_GROWN || this.meta.version < POLICY_VERSION) return;
    const share = Math.min(1, queueMessagesMax / Math.max(1, session.queueMessages));
    this.sessions.markGrowth(session, Math.min(queueBytesMax, Math.floor(session.queueBytes * share)));
  }

  /** Charges an entry to the room on the disk, or returns false if the session may not grow by it. */
  private grow(session: Session, entry: Uint8Array, sizePerRoom: number): boolean {
    if ((this.request?.message.publishedAtMs ?? 0) >= growsUntilMs(session, this.limits)) return false;
    if (!this.hasQuota(session)) return false;
    if (!this.meta.room.take(session, this.isCharged ? entry.length : entryBytes(entry), sizePerRoom))
      return false;
    this.isCharged = true;
    return true;
  }

  /** Stores a message in a full queue, and lets its thread hold back further ones (mqtt/publish/queue-gates.ts). */
  private overflow(limits: QueueLimits, session: Session, entry: Uint8Array, writer: KvWriter): InsertResult {
    // The repeat of a message that is marked as received would be ignored.
    const isLastChance = session.isAttached && (this.request?.packetId ?? 0) !== 0;
    const fits = session.queueBytes < limits.queueBytesMax + OVERFLOW_BYTES_MAX;
    if (!fits && !isLastChance && !this.grow(session, entry, 2 * SIZE_PER_ROOM)) {
      session.dropped++;
      return INSERT_RESULT.OVER_BUDGET;
    }
    this.store(session, entry, entryBytes(entry), writer);
    return INSERT_RESULT.OVERFLOWED;
  }

  /** Like `enqueue`, but without the queue limits. */
  private store(session: Session, entry: Uint8Array, bytes: number, writer: KvWriter): void {
    const isInJournal = this.sessions.journal.append(session, entry);
    const seq = session.nextSeq++;
    if (!isInJournal) this.writeKey(session, seq, entry, writer);
    this.sessions.countQueued(session, 1, bytes);
    this.sessions.journal.bodies.count(entry, 1);
    if (session.isAttached) this.listener.queued(session, seq, entry);
  }

  /** Stores an imported entry in a session's queue under the given sequence number. */
  put(session: Session, seq: number, entry: Uint8Array, writer: KvWriter): void {
    const limits = session.queueLimits ?? this.limits;
    if (admissionOf(limits, session.queueMessages, session.queueBytes, entryBytes(entry)) !== 'fits')
      this.markGrowth(session, limits);
    this.writeKey(session, seq, entry, writer);
    this.sessions.countQueued(session, 1, entryBytes(entry));
    if (isReference(entry)) this.sessions.journal.bodies.count(copyOf(entry), 1);
  }

  private writeKey(session: Session, seq: number, entry: Uint8Array, writer: KvWriter): void {
    this.sessions.writeThrough(session, writer);
    writer.put(this.sessions.keys.seq(session, DATA.QUEUED, seq), entry);
  }

  private dropOldest(session: Session, writer: KvWriter): boolean {
    const oldest = this.sessions.journal.oldestSeq(session, writer);
    return oldest >= 0 && this.unqueue(session, oldest, writer);
  }

  /** Removes a message from a session's queue. Returns false if the message is not there. */
  private unqueue(session: Session, seq: number, writer: KvWriter): boolean {
    const { sessions } = this;
    const entry = sessions.journal.get(session, seq, writer);
    if (entry === undefined) return false;
    const bytes = entryBytes(entry);
    sessions.journal.bodies.count(entry, -1);
    if (!sessions.journal.remove(session, seq, bytes)) {
      sessions.writeThrough(session, writer);
      writer.remove(sessions.keys.seq(session, DATA.QUEUED, seq));
    }
    sessions.countQueued(session, -1, -bytes);
    return true;
  }

  acked(input: ByteReader, writer: KvWriter): void {
    const session = this.sessions.attachedIn(this.meta, input.u53());
    if (session === undefined) return;
    let first = 0;
    let count = 0;
    for (let left = readSeqCount(input); left > 0; left--, count++) {
      const seq = readSeq(input);
      if (seq === first + count) continue;
      this.finishRun(session, first, count, writer);
      first = seq;
      count = 0;
    }
    this.finishRun(session, first, count, writer);
    // The connection lists only messages that may move, and knows better than the record which ones it has sent.
    if (input.remaining > 0 && this.meta.version >= RETURNS_VERSION)
      this.returnListed(session, 0, input, writer);
  }

  /** Removes the messages, or the receipts, of consecutive sequence numbers. */
  private finishRun(session: Session, first: number, count: number, writer: KvWriter): void {
    const { journal } = this.sessions;
    const bytes =
      count > 1 && this.meta.version >= BODIES_VERSION ? journal.removeRun(session, first, count) : 0;
    if (bytes > 0) return this.sessions.countQueued(session, -count, -bytes);
    for (let seq = first; seq < first + count; seq++)
      if (!this.unqueue(session, seq, writer)) journal.removeReceipt(session, OWED_FROM + seq, writer);
  }

  /** Applies RETURN. */
  returnAway(input: ByteReader, writer: KvWriter): void {
    const session = this.sessions.load(input.text(), input.text(), writer);
    if (session?.lastAttachment === input.u53() && !this.meta.placements.isMovedOut(session.tenant))
      this.returnListed(session, session.sentSeq, input, writer);
  }

  private returnListed(session: Session, sentSeq: number, seqs: ByteReader, writer: KvWriter): void {
    for (let left = readSeqCount(seqs); left > 0; left--) {
      const seq = readSeq(seqs);
      const entry = this.sessions.journal.get(session, seq, writer);
      if (entry === undefined || returnableTo(entry, seq, sentSeq) === '') continue;
      this.addReturned(session, copyOf(entry), writer);
      this.unqueue(session, seq, writer);
    }
  }

  private addReturned(client: Client, entry: Uint8Array, writer: KvWriter): void {
    this.sessions.groupMessages.add(client, { number: this.meta.nextNumber(), entry }, writer);
  }

  received(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attachedIn(this.meta, input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    const { journal } = this.sessions;
    for (let left = readSeqCount(input); left > 0; left--) {
      const seq = readSeq(input);
      this.unqueue(session, seq, writer);
      if (seq < session.nextSeq && journal.getReceipt(session, OWED_FROM + seq, writer) === undefined)
        journal.addReceipt(session, OWED_FROM + seq, writer);
    }
  }

  released(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attachedIn(this.meta, input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    const packetId = readReleased(input);
    this.sessions.journal.removeReceipt(session, packetId, writer);
    this.publishers.release(session, packetId, writer);
  }
}
