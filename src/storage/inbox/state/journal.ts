import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { RECORD_RANGE_AT, readOrdered53, recordKey, recordSpan, SERVICE } from '../../kv/keys.js';
import {
  type AppliedEntry,
  type Boundary,
  contains,
  isEmpty,
  overlap,
  type StoreJournal,
  wholeService,
} from '../../kv/kv.js';
import { RECORD } from '../../kv/replicated/records.js';
import { DATA, InboxKeys } from '../format/keys.js';
import { Bodies } from './bodies.js';
import type { EntryRun, RunMessages } from './entry-run.js';
import { JournalRecord, type LineVisitor, MISSING } from './journal-record.js';
import { SessionRecord } from './session-record.js';
import {
  copyCounters,
  type FrozenTail,
  getKeyed,
  isReadSoon,
  QueuedRun,
  type QueueOwner,
  type QueueVisitor,
  type RunVisitor,
  scanKeys,
  Tail,
  type TailLimits,
} from './tail.js';

export interface JournalLimits extends TailLimits {
  /** A checkpoint starts when the records, the kept entries or the tails reach these sizes. At twice one, queues write through. */
  readonly recordsBytes: number;
  readonly tailsBytes: number;
  /** One turn of a checkpoint writes about this much. */
  readonly stepBytes: number;
}

/** The tails of a store by tenant and client id. */
export type FrozenTails = ReadonlyMap<string, ReadonlyMap<string, FrozenTail>>;

export const JOURNAL_LIMITS: JournalLimits = {
  recordsBytes: 32 * 1024 * 1024, // @tiny 4096 65536
  tailsBytes: 64 * 1024 * 1024, // @tiny 8192 65536
  tailBytesMax: 1024 * 1024, // @tiny 1024 8192
  // The rest of `recordsBytes` is for the kept entries that wait for a sweep.
  readQueueBytesMax: 24 * 1024 * 1024, // @tiny 4096 32768
  stepBytes: 256 * 1024, // @tiny 512 4096
};

/** A store needs this much memory for the full limits, so that its journal takes a tenth of it at most. */
const MEMORY_BYTES_FULL = 2 * 1024 * 1024 * 1024;

/** Scales the limits down for a store that may use only `memoryBytes`. */
export function journalLimitsFor(memoryBytes: number): Partial<JournalLimits> {
  const share = Math.min(1, memoryBytes / MEMORY_BYTES_FULL);
  return { recordsBytes: share * JOURNAL_LIMITS.recordsBytes, tailsBytes: share * JOURNAL_LIMITS.tailsBytes };
}

/** A larger entry bypasses the journal, because a few of them would fill a tail. */
const VALUE_BYTES_MAX = 768 * 1024; // @tiny 1024 4096
/** A transaction begins another record at this size, so that a record is built and written within the CPU's cache. */
const RECORD_BYTES_MAX = 192 * 1024; // @tiny 64 1024
/** A queue goes on bypassing the journal while a turn brings it this share of a full tail. */
const BYPASS_SHARE = 1 / 4;
/** Further receipts get keys, because the writing of a tail must fit into one turn. */
const TAIL_RECEIPTS_MAX = 16_384; // @tiny 1 4
/** The deletion of a record counts as this much of a step. */
const DELETION_BYTES = 256;
/** A checkpoint starts when no queue has changed for this long. */
const IDLE_SECONDS = 3;
/** Queues write through for this long after `drain`, in which time the caller asks again. */
const DRAIN_SECONDS = 5;
/** A checkpoint waits this long after a failed transaction, so that smaller transactions can free some space. */
const RETRY_SECONDS = 5;
const NO_RECEIPTS: ReadonlySet<number> = new Set();
const RECORDS = recordSpan(RECORD.JOURNAL);
const ALL = wholeService(SERVICE.SESSIONS);

/**
 * Collects the changes to all queues of a store in one record per transaction, or in a few large ones. With
 * many sessions, each queued message would otherwise dirty pages of its own. The journal is local to the store,
 * and no command depends on it.
 *
 * A session whose queue has changed has a tail (tail.ts) in memory. A message that is acknowledged while it is in the
 * tail never gets a key, nor does a QoS 2 receipt (keys.ts) that is removed in that time. A checkpoint writes the tails
 * to their keys, in key order and in steps, and then deletes the records from before its start. Readers of an engine
 * snapshot see only keys, so they freeze the tails with it, or wait until the journal is empty.
 *
 * Invariants
 * - A queue consists of its keys and its tail. While a session has a tail, nothing else writes the keys of its queue,
 *   and the session neither ends nor changes its key layout.
 * - A receipt is in the tail or has a key, never both. Receipts that the tail lacks may be written at any time.
 * - Each change to a tail has a line (journal-record.ts) in a record of the same transaction. A replay of the records
 *   therefore rebuilds exactly the tails of the last commit. It writes nothing, and needs no other keys than the kept entries.
 * - The messages of a large Raft entry are not in the lines, but in a kept entry (kept-entries.ts). That is deleted only after
 *   the lines that remove them from the tails.
 * - A record is deleted only when all tails that it opens are closed, and the oldest record goes first. A replay thus
 *   skips the lines of a tail whose OPEN line is gone.
 * - With an empty journal, the store holds the same bytes as if it had never had one.
 */
export class QueueJournal implements StoreJournal {
  /** The number of completed checkpoints. */
  checkpoints = 0;
  readonly bodies = new Bodies();
  private readonly limits: JournalLimits;
  private readonly tails = new Map<string, Map<string, Tail>>();
  private tailsBytes = 0;
  private lastTailId = 0;
  /**
   * The queues that have filled a tail, with the bytes that each has got in this turn. They write through for as long
   * as each turn brings them so much that a second write of it would cost more than a commit.
   */
  private readonly bypassing = new Map<QueueOwner, number>();
  private readonly record = new JournalRecord();
  private readonly memory = this.record.memory;
  private readonly kept = this.record.kept;
  /** The sizes of the stored records, which have consecutive numbers from `firstRecord` on. */
  private recordSizes: number[] = [];
  private firstRecord = 0;
  private recordsBytes = 0;
  /** The running checkpoint has yet to write these tails, the last one first, and then to delete so many records. */
  private dueTails: Tail[] = [];
  private dueRecords = 0;
  private idleSeconds = 0;
  private drainSeconds = 0;
  private pauseSeconds = 0;
  private readonly keys = new InboxKeys();
  private readonly scratch = new ByteWriter(128);

  constructor(limits: Partial<JournalLimits> = {}) {
    this.limits = { ...JOURNAL_LIMITS, ...limits };
  }

  // -- Reading queues ------------------------------------------------------------------------------------------

  private tailOf(owner: QueueOwner): Tail | undefined {
    return owner.tail ?? this.tails.get(owner.tenant)?.get(owner.clientId);
  }

  private *allTails(): Iterable<Tail> {
    for (const byClient of this.tails.values()) yield* byClient.values();
  }

  /** Returns what a snapshot of the engine lacks if it is taken now. This writes nothing, so it works on a full disk. */
  freeze(): FrozenTails {
    this.memory.keep();
    const frozen = new Map<string, Map<string, FrozenTail>>();
    for (const [tenant, tails] of this.tails) {
      const byClient = new Map<string, FrozenTail>();
      for (const tail of tails.values()) byClient.set(tail.clientId, tail.freeze());
      frozen.set(tenant, byClient);
    }
    return frozen;
  }

  /** Updates the counters of a session that was read from its stored record. */
  restore(session: SessionRecord): SessionRecord {
    const tail = this.tailOf(session);
    if (tail !== undefined) copyCounters(tail, session);
    return session;
  }

  /** Reads a stored record into a session that no cache holds. */
  readSession(tenant: string, clientId: string, isByClient: boolean, record: Uint8Array): SessionRecord {
    const session = new SessionRecord(tenant, clientId).read(new ByteReader(record));
    session.isByClient = isByClient;
    return this.restore(session);
  }

  /** Visits the messages of a queue in order, from `fromSeq` on. Without `visitRun`, each comes singly. */
  scan(
    owner: QueueOwner,
    fromSeq: number,
    reader: KvReader,
    visit: QueueVisitor,
    visitRun?: RunVisitor,
  ): void {
    const tail = this.tailOf(owner);
    if (tail !== undefined) tail.scan(fromSeq, this.keys, reader, visit, visitRun);
    else scanKeys(owner, fromSeq, owner.nextSeq, this.keys, reader, visit);
  }

  /** Returns the sequence number of the oldest message of a queue, or -1 if the queue is empty. */
  oldestSeq(owner: QueueOwner, reader: KvReader): number {
    let oldest = -1;
    this.scan(owner, 0, reader, seq => {
      oldest = seq;
      return false;
    });
    const tail = this.tailOf(owner);
    if (tail !== undefined) tail.oldestSeq = oldest;
    return oldest;
  }

  /**
   * Returns a queue's entry, or undefined if it is gone. An entry that holds its Message is valid until the next read,
   * and one with a Reference until the end of the turn.
   */
  get(owner: QueueOwner, seq: number, reader: KvReader): Uint8Array | undefined {
    const { keys } = this;
    const tail = this.tailOf(owner);
    return tail === undefined ? getKeyed(owner, seq, keys, reader) : tail.get(seq, keys, reader);
  }

  // -- Changing queues -----------------------------------------------------------------------------------------

  applying(entry: AppliedEntry | undefined): void {
    this.record.applying(entry);
  }

  /** Ends the current message. Until this call, all appended values must hold the same Message. */
  endMessage(): void {
    this.record.endMessage();
  }

  /** Joins the parts of an entry in memory that the journal may keep. The Message lies at [start, end) of `bytes`. */
  newEntry(target: Uint8Array, bytes: Uint8Array = NO_BYTES, start = 0, end = bytes.length): Uint8Array {
    return this.record.newEntry(target, bytes, start, end);
  }

  /**
   * Appends an entry from `newEntry`, before the owner's counters change. If this method or `remove` returns false, the
   * caller must call `writeTail` and change the keys itself.
   */
  append(owner: QueueOwner, value: Uint8Array): boolean {
    if (value.length > VALUE_BYTES_MAX || (this.bypassing.size > 0 && this.bypasses(owner, value)))
      return false;
    const tail = this.tailToChange(owner);
    if (tail === undefined) {
      if (owner.tail?.hasCapacity(owner, this.limits) === false)
        this.bypassing.set(owner, this.limits.tailBytesMax);
      return false;
    }
    this.record.append(tail.id, value);
    this.tailsBytes += tail.append(value);
    return true;
  }

  newRun(target: Uint8Array, messages: RunMessages): EntryRun {
    return this.record.newRun(target, messages);
  }

  /** Like `append`. If it returns false, the caller must append the entries one by one. */
  appendRun(owner: QueueOwner, run: EntryRun): boolean {
    if (run.sizeOf(0, run.count) > VALUE_BYTES_MAX || this.isBypassing(owner)) return false;
    const tail = this.tailToChange(owner);
    if (tail === undefined) return false;
    this.record.appendRun(tail.id, run);
    this.tailsBytes += tail.appendRun(run);
    return true;
  }

  private isBypassing(owner: QueueOwner): boolean {
    return this.bypassing.has(owner) && !isReadSoon(owner, this.limits);
  }

  private bypasses(owner: QueueOwner, value: Uint8Array): boolean {
    if (!this.isBypassing(owner)) return false;
    this.bypassing.set(owner, this.bypassing.get(owner)! + value.length);
    return true;
  }

  /** Removes a message that the queue holds, before the owner's counters change. */
  remove(owner: QueueOwner, seq: number, valueBytes: number): boolean {
    const tail = this.tailToChange(owner);
    if (tail === undefined) return false;
    this.record.remove(tail.id, seq, valueBytes);
    this.tailsBytes += tail.remove(seq, valueBytes);
    return true;
  }

  /**
   * Removes `count` messages from `seq` on and releases their bodies, if they are the first of the owner's tail. Returns
   * their size, or 0 if the caller must remove them one by one.
   */
  removeRun(owner: QueueOwner, seq: number, count: number): number {
    const tail = owner.tail && this.tailToChange(owner);
    if (tail?.firstSeq !== seq || count > tail.appended.length) return 0;
    const { appended, queueBytes } = tail;
    for (let at = 0; at < count; at++) if (appended.at(at) === undefined) return 0;
    for (let at = 0; at < count; at++) {
      const entry = appended.at(at)!;
      if (!(entry instanceof QueuedRun)) this.bodies.count(entry, -1);
    }
    this.record.removeFirst(tail.id, count);
    this.tailsBytes += tail.removeFirst(count);
    return queueBytes - tail.queueBytes;
  }

  // -- Receipts ------------------------------------------------------------------------------------------------

  /** Returns the value of a receipt, or undefined if the session has none of that number. */
  getReceipt(owner: QueueOwner, receipt: number, reader: KvReader): Uint8Array | undefined {
    return this.receiptsOf(owner).has(receipt) ? NO_BYTES : reader.get(this.keys.receipt(owner, receipt));
  }

  /** Returns those receipts of a session that have no key. */
  receiptsOf(owner: QueueOwner): ReadonlySet<number> {
    return this.tailOf(owner)?.receipts ?? NO_RECEIPTS;
  }

  /** Stores an empty value for a receipt that the session does not have. */
  addReceipt(owner: QueueOwner, receipt: number, writer: KvWriter): void {
    const tail = this.tailToChange(owner);
    if (tail === undefined || tail.receipts?.size === TAIL_RECEIPTS_MAX)
      return writer.put(this.keys.receipt(owner, receipt), NO_BYTES);
    this.record.addReceipt(tail.id, receipt);
    this.tailsBytes += tail.addReceipt(receipt);
  }

  removeReceipt(owner: QueueOwner, receipt: number, writer: KvWriter): void {
    const tail = this.tailOf(owner);
    if (!tail?.receipts?.has(receipt)) return writer.remove(this.keys.receipt(owner, receipt));
    this.record.removeReceipt(tail.id, receipt);
    this.tailsBytes += tail.removeReceipt(receipt);
  }

  // -- Tails ---------------------------------------------------------------------------------------------------

  private tailToChange(owner: QueueOwner): Tail | undefined {
    if (this.exceeds(2)) return undefined;
    this.idleSeconds = 0;
    const tail = this.tailOf(owner) ?? this.open(owner);
    if (tail === undefined) return undefined;
    if (owner.tail === undefined) tail.cacheIn(owner);
    return tail.hasCapacity(owner, this.limits) ? tail : undefined;
  }

  private open(owner: QueueOwner): Tail | undefined {
    if (this.drainSeconds > 0) return undefined;
    const tail = new Tail((this.lastTailId + 1) >>> 0, owner);
    this.record.open(tail);
    this.add(tail);
    return tail;
  }

  private exceeds(factor: number): boolean {
    const { recordsBytes, tailsBytes } = this.limits;
    return (
      Math.max(this.recordsBytes, this.kept.bytes) >= factor * recordsBytes ||
      this.tailsBytes >= factor * tailsBytes
    );
  }

  /** Writes a session's tail, if it has one, to the keys of its queue. The caller writes or deletes its record. */
  writeTail(owner: QueueOwner, writer: KvWriter): void {
    const tail = this.tailOf(owner);
    if (tail === undefined) return;
    tail.writeKeys(this.keys, writer);
    this.close(tail);
  }

  discard(span: Boundary, writer: KvWriter): void {
    if (!overlap(span, ALL)) return;
    for (const tail of this.allTails()) {
      if (!contains(span, this.keys.session(tail))) continue;
      // The deletion of the span releases the body of each key, so the keys must be exactly the entries that count.
      for (const seq of tail.removed ?? []) writer.remove(this.keys.seq(tail, DATA.QUEUED, seq));
      for (const entry of tail.entries()) if (entry !== undefined) this.bodies.count(entry, -1);
      this.close(tail);
    }
  }

  private close(tail: Tail): void {
    this.record.close(tail.id);
    this.delete(tail);
  }

  private add(tail: Tail): void {
    const byClient = this.tails.get(tail.tenant) ?? new Map<string, Tail>();
    assert(!byClient.has(tail.clientId), 'a session has at most one tail');
    this.tails.set(tail.tenant, byClient.set(tail.clientId, tail));
    this.tailsBytes += tail.bytes;
    this.lastTailId = tail.id;
  }

  private delete(tail: Tail): void {
    const { tenant, clientId, bytes } = tail;
    tail.cacheIn(undefined);
    const byClient = this.tails.get(tenant)!;
    byClient.delete(clientId);
    if (byClient.size === 0) this.tails.delete(tenant);
    this.tailsBytes -= bytes;
    assert(this.tails.size > 0 || this.tailsBytes === 0, 'the journal counts the bytes of its tails');
  }

  // -- Records -------------------------------------------------------------------------------------------------

  finish(writer: KvWriter): void {
    this.writeRecord(writer);
    if (this.isEmpty || this.kept.isSweepDue(this.tailsBytes)) this.kept.sweep(this.allTails(), writer);
  }

  private writeRecord(writer: KvWriter): void {
    const { record, recordSizes } = this;
    if (record.lines.length > 0 && (recordSizes.length > 0 || this.tails.size > 0)) {
      if (recordSizes.length === 0) writer.setHasJournal?.(true);
      writer.put(this.keyOf(this.firstRecord + recordSizes.length), record.lines.view());
      this.countRecord(record.bytes);
    }
    record.reset();
  }

  /** Writes the record before the end of its transaction if it is large. */
  finishIfLarge(writer: KvWriter): void {
    if (this.record.lines.length > RECORD_BYTES_MAX) this.writeRecord(writer);
  }

  /** Releases the memory of the entries that no tail holds. Call it at the end of a turn. */
  turned(): void {
    if (this.bypassing.size > 0) this.endBypasses();
    if (this.memory.isSweepDue(this.tailsBytes)) this.memory.sweep(this.allTails());
  }

  private endBypasses(): void {
    for (const [owner, bytes] of this.bypassing)
      if (bytes > 0 && bytes < BYPASS_SHARE * this.limits.tailBytesMax) this.bypassing.delete(owner);
      else this.bypassing.set(owner, 0);
  }

  private countRecord(bytes: number): void {
    this.recordSizes.push(bytes);
    this.recordsBytes += bytes;
  }

  private keyOf(record: number): Uint8Array {
    return recordKey(this.scratch, RECORD.JOURNAL, record).view();
  }

  replay(reader: KvReader, hasFailed: boolean): void {
    this.record.reset();
    for (const tail of this.allTails()) this.delete(tail);
    this.recordSizes = [];
    this.dueTails = [];
    this.recordsBytes = this.dueRecords = 0;
    this.kept.replay(reader, () => this.replayRecords(reader));
    const buffers = new Set<ArrayBufferLike>();
    for (const tail of this.allTails()) tail.listBuffers(buffers);
    if (buffers.has(MISSING))
      throw new ShoalError('SHOAL_STORAGE_CORRUPT', 'the queue journal refers to messages that are missing');
    // A store must be able to start on a full disk, so its first turns take no checkpoint.
    if (!this.isEmpty) this.pauseSeconds = hasFailed ? RETRY_SECONDS : 1;
  }

  private replayRecords(reader: KvReader): void {
    const visitor = this.replayer();
    reader.scan(RECORDS.start, RECORDS.end, (key, value) => {
      const number = readOrdered53(key, RECORD_RANGE_AT);
      if (this.isEmpty) this.firstRecord = number;
      assert(number === this.firstRecord + this.recordSizes.length, 'the journal has no gap');
      this.countRecord(this.record.replay(value, visitor));
      return true;
    });
  }

  private replayer(): LineVisitor {
    const open = new Map<number, Tail>();
    return {
      open: tail => {
        open.set(tail.id, tail);
        this.add(tail);
      },
      append: (id, value) => {
        this.tailsBytes += open.get(id)?.append(value) ?? 0;
      },
      remove: (id, seq, valueBytes) => {
        this.tailsBytes += open.get(id)?.remove(seq, valueBytes) ?? 0;
      },
      removeFirst: (id, count) => {
        this.tailsBytes += open.get(id)?.removeFirst(count) ?? 0;
      },
      addReceipt: (id, receipt) => {
        this.tailsBytes += open.get(id)?.addReceipt(receipt) ?? 0;
      },
      removeReceipt: (id, receipt) => {
        this.tailsBytes += open.get(id)?.removeReceipt(receipt) ?? 0;
      },
      close: id => {
        const tail = open.get(id);
        if (tail !== undefined) this.delete(tail);
        open.delete(id);
      },
    };
  }

  // -- Checkpoints ---------------------------------------------------------------------------------------------

  get isEmpty(): boolean {
    return this.recordSizes.length === 0;
  }

  get hasWork(): boolean {
    if (this.isEmpty || this.pauseSeconds > 0) return false;
    return (
      this.dueRecords > 0 || this.drainSeconds > 0 || this.idleSeconds >= IDLE_SECONDS || this.exceeds(1)
    );
  }

  step(writer: KvWriter): void {
    if (this.dueRecords === 0) this.beginCheckpoint(writer);
    const { dueTails } = this;
    let leftBytes = this.limits.stepBytes;
    while (leftBytes > 0 && dueTails.length > 0) {
      const tail = dueTails.pop()!;
      if (this.tailOf(tail) !== tail) continue;
      this.writeTail(tail, writer);
      this.writeCounters(tail, writer);
      leftBytes -= tail.bytes;
    }
    if (leftBytes > 0) this.deleteRecords(Math.ceil(leftBytes / DELETION_BYTES), writer);
  }

  private beginCheckpoint(writer: KvWriter): void {
    assert(this.dueTails.length === 0, 'a checkpoint starts after the last one has written its tails');
    // The tails that open from now on then hold back none of the present entries.
    this.kept.sweep(this.allTails(), writer);
    this.dueRecords = this.recordSizes.length;
    for (const tenant of [...this.tails.keys()].sort()) {
      const byClient = this.tails.get(tenant)!;
      for (const clientId of [...byClient.keys()].sort()) this.dueTails.push(byClient.get(clientId)!);
    }
    this.dueTails.reverse();
  }

  private writeCounters(tail: Tail, writer: KvWriter): void {
    const key = this.keys.session(tail);
    const record = writer.get(key);
    const session = record && new SessionRecord(tail.tenant, tail.clientId).read(new ByteReader(record));
    assert(session?.instance === tail.instance, 'a tail belongs to a stored session');
    copyCounters(tail, session);
    session.write(this.scratch.reset());
    writer.put(key, this.scratch.view());
  }

  private deleteRecords(countMax: number, writer: KvWriter): void {
    for (const bytes of this.recordSizes.splice(0, Math.min(countMax, this.dueRecords))) {
      writer.remove(this.keyOf(this.firstRecord++));
      this.recordsBytes -= bytes;
      this.dueRecords--;
    }
    if (this.dueRecords > 0) return;
    this.checkpoints++;
    this.kept.sweep(this.allTails(), writer);
    if (!this.isEmpty) return;
    assert(this.recordsBytes === 0, 'the journal counts the bytes of its records');
    writer.setHasJournal?.(false);
  }

  isComplete(span: Boundary, snapshot: KvReader): boolean {
    if (!overlap(span, ALL) || isEmpty(snapshot, RECORDS)) return true;
    this.drain();
    return false;
  }

  /** Empties the journal in the next turns, and keeps it empty for some seconds. */
  drain(): void {
    this.drainSeconds = Math.max(this.drainSeconds, DRAIN_SECONDS);
  }

  /** Empties the journal in the next turns, and keeps it empty for good. */
  stop(): void {
    this.drainSeconds = Number.POSITIVE_INFINITY;
    this.pauseSeconds = 0;
  }

  /** Counts the time. Call it once a second. */
  second(): void {
    this.idleSeconds++;
    this.bypassing.clear();
    if (this.pauseSeconds > 0) this.pauseSeconds--;
    else if (this.drainSeconds > 0) this.drainSeconds--;
  }
}

/** Writes the whole journal of a store that is not in use to its keys, within one transaction. */
export function applyJournal(writer: KvWriter): void {
  const journal = new QueueJournal({ stepBytes: Number.POSITIVE_INFINITY });
  journal.replay(writer, false);
  if (!journal.isEmpty) journal.step(writer);
}
