import type { ByteReader, ByteWriter } from '../../base/bytes.js';
import { DROP, type Drop } from '../../base/metrics.js';
import { admissionOf } from '../../base/queue-limits.js';
import { STATUS } from '../../contract/contract.js';
import { INSERT_RESULT, type InsertResult, type QueueLimits } from '../../contract/inbox.js';
import { readReleased, readSeq, readSeqCount } from '../../contract/inbox-messages.js';
import { entryBytes, isReference } from '../../contract/queue-entry.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { BACKLOG_VERSION, BODIES_VERSION, RETURNS_VERSION } from '../../kv/replicated/records.js';
import { returnableTo } from './group-messages.js';
import { type Client, DATA, OWED_FROM } from './keys.js';
import { type PublisherDedup, readStamp } from './publisher-dedup.js';
import type { RangeMeta } from './range-meta.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';

export interface InboxLimits extends QueueLimits {
  /** Without it, the queue limits hold for attached sessions too. */
  readonly connectedQueuesBytesMax?: number;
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

/** Receives each message that is queued for an attached session. Sessions with the same options share the entry. */
export type QueuedSink = (session: Session, seq: number, entry: Uint8Array) => void;

/** Is told of accepted messages that a client does not get, and that no reply reports. */
export type DropSink = (client: Client, reason: Drop, messages: number) => void;

export interface QueueListener {
  readonly queued: QueuedSink;
  readonly dropped: DropSink;
}

/** Maintains the message queues of sessions and their QoS 2 state. */
export class Queue {
  /** The queue limits of the node that proposed the current log entry. */
  private limits: QueueLimits = { queueMessagesMax: 0, queueBytesMax: 0, queueDropPolicy: 'newest' };
  private allowance = NO_ALLOWANCE;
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
    this.limits = {
      queueMessagesMax: input.u53(),
      queueBytesMax: input.u53(),
      queueDropPolicy: input.u8() === 0 ? 'newest' : 'oldest',
    };
    const hasAllowance = input.remaining > 0 && this.meta.version >= BACKLOG_VERSION;
    this.allowance = hasAllowance ? { readingBytes: input.u53(), stalledBytes: input.u53() } : NO_ALLOWANCE;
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
    if (this.enqueue(session, journal.newEntry(value), writer) !== INSERT_RESULT.QUEUED)
      this.listener.dropped(session, DROP.QUEUE_FULL, 1);
  }

  /** Appends an entry from `QueueJournal.newEntry` to a session's queue, and returns one of INSERT_RESULT. */
  enqueue(session: Session, entry: Uint8Array, writer: KvWriter): InsertResult {
    const limits = session.queueLimits ?? this.limits;
    const bytes = entryBytes(entry);
    if (admissionOf(limits, session.queueMessages, session.queueBytes, bytes) !== 'fits')
      return this.enqueueBeyond(limits, session, entry, writer);
    this.store(session, entry, bytes, writer);
    return INSERT_RESULT.QUEUED;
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
      if (admission === 'allowed') break;
      session.dropped++;
      if (admission === 'over-budget') return INSERT_RESULT.OVER_BUDGET;
      if (admission === 'refused' || !this.dropOldest(session, writer)) return INSERT_RESULT.DROPPED_NEWEST;
      result = INSERT_RESULT.DROPPED_OLDEST;
    }
    this.store(session, entry, bytes, writer);
    return result;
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
