import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { DROP } from '../../../common/base/metrics.js';
import { admissionOf, fullSizeOf, STRICT } from '../../../common/base/queue-limits.js';
import type { QueuePolicy } from '../../../common/base/queue-policy.js';
import { STATUS } from '../../../common/contract/contract.js';
import {
  type Answer,
  INSERT_RESULT,
  type InsertResult,
  type QueueLimits,
  readAttachment,
} from '../../../common/contract/inbox.js';
import {
  hasReturnedSeqs,
  type InsertReader,
  readReleased,
  readSeq,
  readSeqCount,
  readSeqList,
} from '../../../common/contract/inbox-messages.js';
import { remainingSeconds } from '../../../common/contract/message.js';
import { entryBytes, isQos0Entry, isReference, lifetimeOf } from '../../../common/contract/queue-entry.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import {
  BODIES_VERSION,
  QOS0_VERSION,
  RETURNS_VERSION,
  SOURCES_VERSION,
} from '../../kv/migrate/old-rules.js';
import { ANSWERS_VERSION } from '../../kv/replicated/records.js';
import { type Client, DATA, PENDING_PUBREL_FROM } from '../format/keys.js';
import { readMark } from '../format/message-commands.js';
import { markBytes } from '../format/progress.js';
import { readExpireMessages, readReturn } from '../format/queue-commands.js';
import { SIZE_PER_CAPACITY } from './backlog-capacity.js';
import { messageOf } from './bodies.js';
import type { EntryRun } from './entry-run.js';
import { returnableTo } from './group-messages.js';
import { Growth, isAbandoned, policyOf } from './growth.js';
import type { PublisherDedup } from './publisher-dedup.js';
import { Qos0Queues } from './qos0-queues.js';
import { QueueRepairs } from './queue-repairs.js';
import type { RangeMeta } from './range-meta.js';
import { NOT_GROWN, type SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

/** A queue whose publishers wait takes this much beyond its limit of bytes, for the messages that are under way. */
const OVERFLOW_BYTES_MAX = 64 * 1024 * 1024;

/** Maintains the message queues of sessions and their QoS 2 state. */
export class Queue {
  readonly growth: Growth;
  readonly qos0: Qos0Queues;
  readonly repairs: QueueRepairs;
  /** The request whose message is being queued, or undefined during an import. */
  private request: InsertReader | undefined;
  /** True if the watcher must see that message in each queue (queue-watcher.ts). */
  private isFollowed = false;
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly publishers: PublisherDedup;

  constructor(sessions: Sessions, meta: RangeMeta, publishers: PublisherDedup) {
    this.meta = meta;
    this.publishers = publishers;
    this.sessions = sessions;
    this.growth = new Growth(sessions, meta);
    this.repairs = new QueueRepairs(sessions, meta, this.growth);
    this.qos0 = new Qos0Queues(sessions, this);
  }

  /** Call it before a message is appended to the queues of its receivers. */
  beginMessage(request: InsertReader | undefined): void {
    this.request = request;
    this.isFollowed = request !== undefined && this.follows(request);
    this.growth.beginMessage(request?.message);
  }

  follows(request: InsertReader): boolean {
    const { watcher } = this.sessions;
    return watcher?.follows(request.bytes, request.message.topicStart, request.message.topicEnd) === true;
  }

  /**
   * Applies MARK, the last step of a QoS 2 publish or release across several ranges: it updates the publisher's
   * session.
   */
  mark(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { stamp, packetId, isReceived, answer } = readMark(input);
    const { tenant, clientId, lastAttachment } = stamp;
    const session = this.sessions.load(tenant, clientId, writer);
    const isCurrent = session?.lastAttachment === lastAttachment && !this.meta.placements.isMovedOut(tenant);
    output.u8(isCurrent ? STATUS.OK : STATUS.GONE);
    if (!isCurrent) return;

    this.sessions.journal.removeReceipt(session, packetId, writer);
    if (isReceived) this.addMark(session, packetId, answer, writer);
  }

  /** Stores a complete mark for a packet id that has none. */
  addMark(session: SessionRecord, packetId: number, answer: Answer, writer: KvWriter): void {
    const { journal, keys } = this.sessions;
    const value = markBytes(answer);
    if (value.length > 0 && this.meta.version >= ANSWERS_VERSION)
      writer.put(keys.received(session, packetId), value);
    else journal.addReceipt(session, packetId, writer);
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

  markGroupMessages(session: SessionRecord): void {
    if (session.hasGroupMessages) return;
    session.hasGroupMessages = true;
    this.sessions.touch(session);
    this.sessions.groupMessages.track(session);
  }

  /** Appends an imported entry to a session's queue, subject to the queue limits. */
  append(session: SessionRecord, value: Uint8Array, writer: KvWriter): void {
    const { journal } = this.sessions;
    journal.endMessage();
    this.beginMessage(undefined);
    const result = this.enqueue(session, journal.newEntry(value), writer);
    if (result !== INSERT_RESULT.QUEUED && result !== INSERT_RESULT.OVERFLOWED)
      this.sessions.listener?.dropped(session, DROP.QUEUE_FULL, 1);
  }

  /** Appends an entry from `QueueJournal.newEntry` to a session's queue, and returns one of INSERT_RESULT. */
  enqueue(session: SessionRecord, entry: Uint8Array, writer: KvWriter): InsertResult {
    const { nextSeq } = session;
    const result = this.admit(session, entry, writer);
    if (session.nextSeq === nextSeq) this.repairs.onRefused(session, entry, writer);
    if (this.isFollowed) this.sessions.watcher!.offered(session, entry, result, writer);
    if (!isAbandoned(session, this.request?.message.publishedAtMs ?? 0, this.meta)) return result;
    this.sessions.listener?.offeredToAbandoned(this.request!);
    return result === INSERT_RESULT.DROPPED_NEWEST ? INSERT_RESULT.DROPPED_ABANDONED : result;
  }

  private admit(session: SessionRecord, entry: Uint8Array, writer: KvWriter): InsertResult {
    if (isQos0Entry(entry) && this.meta.version >= QOS0_VERSION)
      return this.qos0.enqueue(session, entry, writer);
    const bytes = entryBytes(entry);
    const limits = this.growth.limitsOf(session, bytes);
    this.reportIfFilling(session, limits);
    if (admissionOf(limits, session.queueMessages, session.queueBytes, bytes) !== 'fits')
      return this.enqueueBeyond(limits, session, entry, writer);
    if (session.grownFromBytes !== NOT_GROWN) this.sessions.markGrowth(session, NOT_GROWN);
    this.store(session, entry, bytes, writer);
    return INSERT_RESULT.QUEUED;
  }

  private reportIfFilling(session: SessionRecord, { queueMessagesMax, queueBytesMax }: QueueLimits): void {
    if (session.queueMessages * 2 >= queueMessagesMax || session.queueBytes * 2 >= queueBytesMax)
      this.sessions.listener?.filling(session);
  }

  /**
   * Returns true if `enqueue` would treat `count` entries for a connected client alike: all fit within the limits, or all
   * exceed them and fit within the budget.
   */
  takesRun(session: SessionRecord, count: number, bytes: number, firstBytes: number): boolean {
    if (session.holdsLetters || session.missedBytes > 0) return false;
    const { queueMessages, queueBytes, queueLimits: limits = this.growth.settings } = session;
    return admissionOf(limits, queueMessages, queueBytes, firstBytes) === 'fits'
      ? admissionOf(limits, queueMessages + count - 1, queueBytes, bytes) === 'fits'
      : this.growth.fitsRun(session, count, bytes);
  }

  /** Has the effect of `enqueue` for each entry of a run that the session `takesRun`. */
  enqueueRun(session: SessionRecord, run: EntryRun, writer: KvWriter): void {
    const { sessions, growth } = this;
    const { journal } = sessions;
    const { nextSeq, queueMessages, queueBytes, queueLimits: limits = growth.settings } = session;
    if (admissionOf(limits, queueMessages, queueBytes, run.sizeOf(0, 1)) !== 'fits') {
      sessions.backlogged.add(session);
      growth.mark(session, limits);
    } else if (session.grownFromBytes !== NOT_GROWN) sessions.markGrowth(session, NOT_GROWN);
    if (journal.appendRun(session, run)) {
      session.nextSeq += run.count;
      journal.finishIfLarge(writer);
      sessions.countQueued(session, run.count, run.sizeOf(0, run.count));
      sessions.listener?.queuedRun(session, nextSeq, run);
    } else
      for (let at = 0; at < run.count; at++) {
        journal.endMessage();
        this.store(session, run.entry(at), run.sizeOf(at, at + 1), writer);
      }
    this.reportIfFilling(session, limits);
  }

  /** Like `enqueue`, for a queue that has reached its limits. */
  private enqueueBeyond(
    limits: QueueLimits,
    session: SessionRecord,
    entry: Uint8Array,
    writer: KvWriter,
  ): InsertResult {
    const policy = policyOf(session, this.growth.settings);
    const bytes = entryBytes(entry);
    const bound = this.growth.grow(session, policy, entry);
    if (bound === undefined) {
      this.store(session, entry, bytes, writer);
      return INSERT_RESULT.QUEUED;
    }
    if (session.mayHaveQos0 && this.qos0.displace(session, entry, writer))
      return INSERT_RESULT.DROPPED_OLDEST;
    // Nobody waits for a QoS 0 message.
    if (limits.waitsWhenFull && this.request?.message.qos !== 0)
      return this.overflow(policy, session, entry, writer);
    if (policy.displaces)
      return this.displace(
        fullSizeOf(limits, session.queueMessages, session.queueBytes),
        session,
        entry,
        writer,
      );
    session.dropped++;
    return policy.budgetBytes > 0 && bound !== 'limits'
      ? INSERT_RESULT.OVER_BUDGET
      : INSERT_RESULT.DROPPED_NEWEST;
  }

  /** Drops the oldest messages of a full queue until the entry fits. */
  private displace(
    limits: QueueLimits,
    session: SessionRecord,
    entry: Uint8Array,
    writer: KvWriter,
  ): InsertResult {
    const bytes = entryBytes(entry);
    for (let count = 0; ; count++) {
      const admission = admissionOf(limits, session.queueMessages, session.queueBytes, bytes);
      if (admission === 'fits') break;
      // The result stands for one drop, but a large message may displace several.
      if (count > 0) this.sessions.listener?.dropped(session, DROP.QUEUE_FULL, 1);
      session.dropped++;
      if (admission === 'refused' || !this.dropOldest(session, entry, writer))
        return INSERT_RESULT.DROPPED_NEWEST;
    }
    this.store(session, entry, bytes, writer);
    return INSERT_RESULT.DROPPED_OLDEST;
  }

  /** Stores a message in a full queue, and lets its thread hold back further ones (mqtt/dispatch/queue-gates.ts). */
  private overflow(
    policy: QueuePolicy,
    session: SessionRecord,
    entry: Uint8Array,
    writer: KvWriter,
  ): InsertResult {
    // The repeat of a message that is marked as received would be ignored.
    const isLastChance = session.isAttached && (this.request?.packetId ?? 0) !== 0;
    const fits = session.queueBytes < policy.limits.queueBytesMax + OVERFLOW_BYTES_MAX;
    // The messages that are under way may also exceed a limit on their number.
    const strictLimits = (policy.limits.strictLimits ?? 0) & STRICT.BYTES;
    const lenient = { ...policy, limits: { ...policy.limits, strictLimits } };
    if (
      !fits &&
      !isLastChance &&
      this.growth.grow(session, lenient, entry, 2 * SIZE_PER_CAPACITY) !== undefined
    ) {
      session.dropped++;
      return INSERT_RESULT.OVER_BUDGET;
    }
    this.store(session, entry, entryBytes(entry), writer);
    return INSERT_RESULT.OVERFLOWED;
  }

  /** Like `enqueue`, but without the queue limits. */
  store(session: SessionRecord, entry: Uint8Array, bytes: number, writer: KvWriter): void {
    if (session.missedBytes > 0) this.repairs.onQueued(session, entry, writer);
    const isInJournal = this.sessions.journal.append(session, entry);
    const seq = session.nextSeq++;
    if (isInJournal) this.sessions.journal.finishIfLarge(writer);
    else this.writeKey(session, seq, entry, writer);
    this.sessions.countQueued(session, 1, bytes);
    this.sessions.journal.bodies.count(entry, 1);
    if (session.isAttached) this.sessions.listener?.queued(session, seq, entry);
  }

  /** Stores an imported entry in a session's queue under the given sequence number. */
  put(session: SessionRecord, seq: number, entry: Uint8Array, writer: KvWriter): void {
    const limits = session.queueLimits ?? this.growth.settings;
    if (admissionOf(limits, session.queueMessages, session.queueBytes, entryBytes(entry)) !== 'fits')
      this.growth.mark(session, limits);
    if (isQos0Entry(entry) && this.meta.version >= QOS0_VERSION) this.qos0.note(session, seq);
    this.writeKey(session, seq, entry, writer);
    this.sessions.countQueued(session, 1, entryBytes(entry));
    if (isReference(entry)) this.sessions.journal.bodies.count(copyOf(entry), 1);
  }

  private writeKey(session: SessionRecord, seq: number, entry: Uint8Array, writer: KvWriter): void {
    this.sessions.writeThrough(session, writer);
    writer.put(this.sessions.keys.seq(session, DATA.QUEUED, seq), entry);
  }

  private dropOldest(session: SessionRecord, entry: Uint8Array, writer: KvWriter): boolean {
    const { journal, watcher } = this.sessions;
    const oldest = journal.oldestSeq(session, writer);
    if (oldest < 0) return false;
    this.repairs.onDisplaced(session, oldest, entry, writer);
    watcher?.removed(session, oldest, journal.get(session, oldest, writer)!, 'displaced', writer);
    return this.unqueue(session, oldest, writer);
  }

  /** Applies EXPIRE_MESSAGES. */
  expireMessages(input: ByteReader, writer: KvWriter): void {
    const { sessions, meta } = this;
    const { client, nowMs, seqs } = readExpireMessages(input);
    if (!meta.holds(client) || meta.placements.isMovedOut(client.tenant)) return;
    const session = sessions.load(client.tenant, client.clientId, writer);
    if (session === undefined || session.isAttached) return;
    for (const seq of seqs) {
      const entry = seq > session.sentSeq ? sessions.journal.get(session, seq, writer) : undefined;
      if (entry === undefined || remainingSeconds(lifetimeOf(entry), nowMs) !== 0) continue;
      sessions.watcher?.removed(session, seq, entry, 'expired', writer);
      sessions.listener?.dropped(session, DROP.EXPIRED, 1, messageOf(entry, writer));
      this.unqueue(session, seq, writer);
    }
  }

  /** Removes a message from a session's queue. Returns false if the message is not there. */
  unqueue(session: SessionRecord, seq: number, writer: KvWriter): boolean {
    const { sessions } = this;
    let bytes = session.tail?.scanned?.get(seq);
    if (bytes === undefined) {
      const entry = sessions.journal.get(session, seq, writer);
      if (entry === undefined) return false;
      bytes = entryBytes(entry);
      sessions.journal.bodies.count(entry, -1);
    }
    if (!sessions.journal.remove(session, seq, bytes)) {
      sessions.writeThrough(session, writer);
      writer.remove(sessions.keys.seq(session, DATA.QUEUED, seq));
    }
    sessions.countQueued(session, -1, -bytes);
    return true;
  }

  acked(input: ByteReader, writer: KvWriter): void {
    const session = this.sessions.attachedIn(this.meta, readAttachment(input));
    if (session === undefined) return;
    forEachRun(input, (first, count) => this.finishRun(session, first, count, writer));
    // The connection lists only messages that may move, so the record's `sentSeq` does not apply.
    if (hasReturnedSeqs(input) && this.meta.version >= RETURNS_VERSION)
      this.returnListed(session, 0, readSeqList(input), writer);
  }

  /** Removes the messages, or the receipts, of consecutive sequence numbers. */
  private finishRun(session: SessionRecord, first: number, count: number, writer: KvWriter): void {
    if (this.unqueueRun(session, first, count)) return;
    for (let seq = first; seq < first + count; seq++)
      if (!this.unqueue(session, seq, writer))
        this.sessions.journal.removeReceipt(session, PENDING_PUBREL_FROM + seq, writer);
  }

  /** Removes messages with consecutive sequence numbers. Returns false if they must be removed one by one. */
  private unqueueRun(session: SessionRecord, first: number, count: number): boolean {
    const { journal } = this.sessions;
    const bytes =
      count > 1 && this.meta.version >= BODIES_VERSION ? journal.removeRun(session, first, count) : 0;
    if (bytes > 0) this.sessions.countQueued(session, -count, -bytes);
    return bytes > 0;
  }

  /** Applies RETURN. */
  returnAway(input: ByteReader, writer: KvWriter): void {
    const { client, lastAttachment, seqs } = readReturn(input);
    const session = this.sessions.load(client.tenant, client.clientId, writer);
    if (session?.lastAttachment === lastAttachment && !this.meta.placements.isMovedOut(session.tenant))
      this.returnListed(session, session.sentSeq, seqs, writer);
  }

  private returnListed(
    session: SessionRecord,
    sentSeq: number,
    seqs: readonly number[],
    writer: KvWriter,
  ): void {
    for (const seq of seqs) {
      const entry = this.sessions.journal.get(session, seq, writer);
      if (entry === undefined || returnableTo(entry, seq, sentSeq) === '') continue;
      this.addReturned(session, copyOf(entry), writer);
      this.unqueue(session, seq, writer);
    }
  }

  addReturned(client: Client, entry: Uint8Array, writer: KvWriter): void {
    this.sessions.groupMessages.add(client, { number: this.meta.nextNumber(), entry }, writer);
  }

  received(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attachedIn(this.meta, readAttachment(input));
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    const { journal } = this.sessions;
    forEachRun(input, (first, count) => {
      // A message that was still queued has no receipt.
      const wasQueued = this.unqueueRun(session, first, count);
      for (let seq = first; seq < first + count; seq++) {
        const receipt = PENDING_PUBREL_FROM + seq;
        const isNew =
          wasQueued ||
          this.unqueue(session, seq, writer) ||
          (seq < session.nextSeq && journal.getReceipt(session, receipt, writer) === undefined);
        if (isNew) journal.addReceipt(session, receipt, writer);
      }
    });
  }

  released(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const session = this.sessions.attachedIn(this.meta, readAttachment(input));
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    const packetIds = readReleased(input);
    if (this.meta.version < SOURCES_VERSION) packetIds.length = 1;
    for (const packetId of packetIds) {
      this.sessions.journal.removeReceipt(session, packetId, writer);
      this.publishers.release(session, packetId, writer);
    }
  }
}

/** Reads a list of sequence numbers, and passes each run of consecutive ones to `visit`. */
function forEachRun(input: ByteReader, visit: (first: number, count: number) => void): void {
  let first = 0;
  let count = 0;
  for (let left = readSeqCount(input); left > 0; left--, count++) {
    const seq = readSeq(input);
    if (seq === first + count) continue;
    visit(first, count);
    first = seq;
    count = 0;
  }
  visit(first, count);
}
