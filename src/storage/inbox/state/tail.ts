import { NO_BYTES } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { entryBytes, isReference } from '../../../common/contract/queue-entry.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, readOrdered53 } from '../../kv/keys.js';
import { DATA, type InboxKeys, NUMBER_BYTES, type SessionAddress } from '../format/keys.js';
import type { EntryRun } from './entry-run.js';

/** The fields of a session's record that change with each message. */
export interface QueueCounters {
  nextSeq: number;
  queueMessages: number;
  queueBytes: number;
}

export interface QueueOwner extends SessionAddress, QueueCounters {
  /** Spares each message the look-up of the tail. If it is undefined, the session may still have a tail. */
  tail?: Tail | undefined;
  readonly isAttached?: boolean;
}

export interface TailLimits {
  /** A tail of this size is written to its keys, because that must fit into one turn. */
  readonly tailBytesMax: number;
  /** That limit does not apply while the client is connected, and its whole queue is smaller than this. */
  readonly readQueueBytesMax: number;
}

/** Receives a queued message, which is valid as `QueueJournal.get` says. It returns false to end the scan. */
export type QueueVisitor = (seq: number, value: Uint8Array) => boolean;

/** Receives the entries [from, to) of a run, of which the first has `seq`. It returns false to end the scan. */
export type RunVisitor = (seq: number, run: EntryRun, from: number, to: number) => boolean;

/** Stands in a tail for each remaining entry of a run. */
export class QueuedRun {
  readonly run: EntryRun;
  /** The sequence number of the run's first entry. */
  readonly seq: number;

  constructor(run: EntryRun, seq: number) {
    this.run = run;
    this.seq = seq;
  }
}

/** These estimates cover the memory of a tail, and the memory or disk space of a message beside its bytes. */
const TAIL_BYTES = 512;
const ENTRY_BYTES = 96;
/** A tail spans at most this many sequence numbers, including the gaps behind an unacknowledged message. */
const SEQS_MAX = 8192; // @tiny 4 32
const READ_SEQS_MAX = 4 * SEQS_MAX;
/** A tail remembers the sizes of at most so many messages, if its queue has at least so many, or if they are large. */
const SCANNED_MAX = 1024; // @tiny 1 4
const LARGE_BYTES = 4096; // @tiny 64 1024

/** A tail as it was at one moment. It shares the bytes of its messages, which are never overwritten. */
export interface FrozenTail extends Readonly<Pick<Tail, 'nextSeq' | 'removed' | 'receipts'>> {
  readonly appended: readonly (Uint8Array | undefined)[];
}

/** The changes to a session's queue that are in the journal (journal.ts) and not yet in the queue's keys. */
export class Tail implements SessionAddress, QueueCounters {
  /** Identifies the tail in the lines of the journal. */
  readonly id: number;
  readonly tenant: string;
  readonly clientId: string;
  readonly instance: number;
  readonly isByClient: boolean;
  /** The counters include the tail's changes, and override those in the session's stored record. */
  nextSeq: number;
  queueMessages: number;
  queueBytes: number;
  /** The approximate size of the changes as keys. */
  bytes = TAIL_BYTES;
  /** Only messages below this sequence number have keys. */
  readonly storedBelow: number;
  /** No message below this sequence number is left, so a scan need not step over their keys. */
  oldestSeq = 0;
  /** The appended messages, of which the last has `nextSeq - 1`. A removed message leaves a gap. */
  readonly appended = new Fifo<Uint8Array | QueuedRun | undefined>();
  /** The sequence numbers of the removed messages that still have keys. */
  removed: Set<number> | undefined;
  /** The receipts (keys.ts) that have an empty value and no key yet, in any order. */
  receipts: Set<number> | undefined;
  /** The sizes of messages that a scan has read from their keys, so that their removal need not read them again. */
  scanned: Map<number, number> | undefined;
  /** Each says that the messages from `seq` on lie in no kept entry (kept-entries.ts) before the number `kept`. */
  private marks: { seq: number; kept: number }[] | undefined;
  private readonly keyBytes: number;
  /** The one object whose `tail` is this tail. */
  private owner: QueueOwner | undefined;

  constructor(id: number, owner: QueueOwner) {
    this.id = id;
    this.tenant = owner.tenant;
    this.clientId = owner.clientId;
    this.instance = owner.instance;
    this.isByClient = owner.isByClient;
    this.nextSeq = owner.nextSeq;
    this.queueMessages = owner.queueMessages;
    this.queueBytes = owner.queueBytes;
    this.storedBelow = owner.nextSeq;
    this.keyBytes = ENTRY_BYTES + owner.tenant.length + owner.clientId.length;
  }

  /** Caches the tail in `owner`, and removes it from the previous owner. */
  cacheIn(owner: QueueOwner | undefined): void {
    if (this.owner !== undefined) this.owner.tail = undefined;
    if (owner !== undefined) owner.tail = this;
    this.owner = owner;
  }

  /** The sequence number of the first of `appended`. */
  get firstSeq(): number {
    return this.nextSeq - this.appended.length;
  }

  /** Returns false if the tail must be written to its keys before it changes again. */
  hasCapacity(owner: QueueOwner, limits: TailLimits): boolean {
    // The queue's size bounds the further removals too. If they counted, each tail would end before its client had read
    // the messages of the previous one, and so give the same backlog keys again.
    if (isReadSoon(owner, limits)) return this.appended.length < READ_SEQS_MAX;
    return this.bytes < limits.tailBytesMax && this.appended.length < SEQS_MAX;
  }

  /** Appends a message, and returns the growth of `bytes`. */
  append(value: Uint8Array): number {
    this.appended.push(value);
    this.nextSeq++;
    this.queueMessages++;
    this.queueBytes += entryBytes(value);
    return this.grow(this.keyBytes + value.length);
  }

  appendRun(run: EntryRun): number {
    const { count } = run;
    const queued = new QueuedRun(run, this.nextSeq);
    for (let left = count; left > 0; left--) this.appended.push(queued);
    const bytes = run.sizeOf(0, count);
    this.nextSeq += count;
    this.queueMessages += count;
    this.queueBytes += bytes;
    return this.grow(count * this.keyBytes + bytes);
  }

  /** Returns the appended message with that sequence number, or undefined if it is gone. */
  private entryOf(seq: number): Uint8Array | undefined {
    const entry = this.appended.at(seq - this.firstSeq);
    return entry instanceof QueuedRun ? entry.run.entry(seq - entry.seq) : entry;
  }

  /** Returns `appended` with single entries in the place of runs. */
  entries(): (Uint8Array | undefined)[] {
    return Array.from({ length: this.appended.length }, (_, at) => this.entryOf(this.firstSeq + at));
  }

  /** Adds the memory of the appended messages to `buffers`. */
  listBuffers(buffers: Set<ArrayBufferLike>): void {
    const { appended } = this;
    for (let at = 0; at < appended.length; at++) {
      const entry = appended.at(at);
      if (entry === undefined || (at > 0 && entry === appended.at(at - 1))) continue;
      buffers.add(entry instanceof QueuedRun ? entry.run.buffer : entry.buffer);
    }
  }

  /**
   * Returns the number of the oldest kept entry that the appended messages may need. Each sweep calls it with the number that the
   * next entry gets, and with that number from the previous sweep.
   */
  oldestKept(previous: number, next: number): number {
    if (this.appended.length === 0) {
      this.marks = undefined;
      return next;
    }
    const marks = (this.marks ??= [{ seq: 0, kept: previous }]);
    if (marks.at(-1)!.seq === this.nextSeq) marks.pop();
    marks.push({ seq: this.nextSeq, kept: next });
    while (marks[1]!.seq <= this.firstSeq) marks.shift();
    return marks[0]!.kept;
  }

  /** Removes a message that the queue holds, and returns the growth of `bytes`, which may be negative. */
  remove(seq: number, valueBytes: number): number {
    this.queueMessages--;
    this.queueBytes -= valueBytes;
    if (seq < this.storedBelow) {
      (this.removed ??= new Set()).add(seq);
      this.scanned?.delete(seq);
      return this.grow(this.keyBytes);
    }
    const { appended } = this;
    const { length } = this.entryOf(seq)!;
    appended.set(seq - this.firstSeq, undefined);
    while (appended.length > 0 && appended.at(0) === undefined) appended.shift();
    return this.grow(-this.keyBytes - length);
  }

  /** Removes the first `count` appended messages and the gaps behind them, and returns the growth of `bytes`. */
  removeFirst(count: number): number {
    const { appended } = this;
    let bytes = 0;
    for (let left = count; appended.length > 0 && (left > 0 || appended.at(0) === undefined); left--) {
      const seq = this.firstSeq;
      const entry = appended.shift();
      if (entry === undefined) continue;
      const isInRun = entry instanceof QueuedRun;
      const length = isInRun ? entry.run.sizeOf(seq - entry.seq, seq - entry.seq + 1) : entry.length;
      this.queueMessages--;
      this.queueBytes -= isInRun ? length : entryBytes(entry);
      bytes += this.keyBytes + length;
    }
    return this.grow(-bytes);
  }

  /** Adds a receipt, and returns the growth of `bytes`. */
  addReceipt(receipt: number): number {
    (this.receipts ??= new Set()).add(receipt);
    return this.grow(this.keyBytes);
  }

  /** Removes a receipt that the tail holds, and returns the growth of `bytes`, which is negative. */
  removeReceipt(receipt: number): number {
    this.receipts!.delete(receipt);
    return this.grow(-this.keyBytes);
  }

  freeze(): FrozenTail {
    const { nextSeq, removed, receipts } = this;
    return {
      nextSeq,
      appended: this.entries(),
      removed: removed && new Set(removed),
      receipts: receipts && new Set(receipts),
    };
  }

  /** Writes the changes to the keys of the queue. */
  writeKeys(keys: InboxKeys, writer: KvWriter): void {
    const { firstSeq, removed } = this;
    for (const seq of removed ?? []) writer.remove(keys.seq(this, DATA.QUEUED, seq));
    for (const [at, value] of this.entries().entries())
      if (value !== undefined) writer.put(keys.seq(this, DATA.QUEUED, firstSeq + at), value);
    for (const receipt of this.receipts ?? []) writer.put(keys.receipt(this, receipt), NO_BYTES);
  }

  private grow(bytes: number): number {
    this.bytes += bytes;
    return bytes;
  }

  /** Returns a message of the queue, or undefined if it is gone. It is valid as `QueueJournal.get` says. */
  get(seq: number, keys: InboxKeys, reader: KvReader): Uint8Array | undefined {
    if (seq >= this.storedBelow) return seq < this.firstSeq ? undefined : this.entryOf(seq);
    return this.removed?.has(seq) ? undefined : getKeyed(this, seq, keys, reader);
  }

  /** Visits the messages of the queue from `fromSeq` on, first those with keys and then the appended ones. */
  scan(fromSeq: number, keys: InboxKeys, reader: KvReader, visit: QueueVisitor, visitRun?: RunVisitor): void {
    const { appended, firstSeq, removed } = this;
    const unlessRemoved: QueueVisitor = (seq, value) => {
      if (removed?.has(seq)) return true;
      const isCostly = this.queueMessages >= SCANNED_MAX || value.length >= LARGE_BYTES;
      if (isCostly && !isReference(value) && (this.scanned?.size ?? 0) < SCANNED_MAX)
        (this.scanned ??= new Map()).set(seq, value.length);
      return visit(seq, value);
    };
    const storedFrom = Math.max(fromSeq, this.oldestSeq);
    if (!scanKeys(this, storedFrom, this.storedBelow, keys, reader, unlessRemoved)) return;
    for (let at = Math.max(0, fromSeq - firstSeq); at < appended.length; at++) {
      const value = appended.at(at);
      const seq = firstSeq + at;
      if (value instanceof QueuedRun && visitRun !== undefined) {
        while (appended.at(at + 1) === value) at++;
        if (!visitRun(seq, value.run, seq - value.seq, firstSeq + at + 1 - value.seq)) return;
      } else if (value !== undefined && !visit(seq, this.entryOf(seq)!)) return;
    }
  }
}

/** Returns true if a queue's client is likely to acknowledge all its messages before they need keys. */
export function isReadSoon(owner: QueueOwner, { readQueueBytesMax }: TailLimits): boolean {
  const { isAttached = false, queueMessages, queueBytes } = owner;
  const bytes = queueBytes + queueMessages * (ENTRY_BYTES + owner.tenant.length + owner.clientId.length);
  return isAttached && queueMessages < READ_SEQS_MAX && bytes < readQueueBytesMax;
}

/** Returns a message that has a key. An entry with a Reference is copied, so that it outlasts the next read. */
export function getKeyed(
  address: SessionAddress,
  seq: number,
  keys: InboxKeys,
  reader: KvReader,
): Uint8Array | undefined {
  const entry = reader.get(keys.seq(address, DATA.QUEUED, seq));
  return entry !== undefined && isReference(entry) ? copyOf(entry) : entry;
}

/** Visits the messages in [fromSeq, toSeq) that have keys. Returns false if `visit` has ended the scan. */
export function scanKeys(
  address: SessionAddress,
  fromSeq: number,
  toSeq: number,
  keys: InboxKeys,
  reader: KvReader,
  visit: QueueVisitor,
): boolean {
  let seq = fromSeq;
  // A scan copies each value and a lookup does not, so only a gap starts a scan.
  for (; seq < toSeq; seq++) {
    const entry = getKeyed(address, seq, keys, reader);
    if (entry === undefined) break;
    if (!visit(seq, entry)) return false;
  }
  if (seq >= toSeq) return true;
  const start = copyOf(keys.seq(address, DATA.QUEUED, seq));
  const end = copyOf(keys.seq(address, DATA.QUEUED, toSeq));
  let wantsMore = true;
  reader.scan(
    start,
    end,
    (key, value) => (wantsMore = visit(readOrdered53(key, key.length - NUMBER_BYTES), value)),
  );
  return wantsMore;
}

export function copyCounters(from: QueueCounters, to: QueueCounters): void {
  to.nextSeq = from.nextSeq;
  to.queueMessages = from.queueMessages;
  to.queueBytes = from.queueBytes;
}
