import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { messageOffset } from '../../../common/contract/queue-entry.js';
import type { AppliedEntry } from '../../kv/kv.js';
import type { EntryRun, RunMessages } from './entry-run.js';
import { JournalMemory } from './journal-memory.js';
import { KeptEntries } from './kept-entries.js';
import { Tail } from './tail.js';

/** A record of the journal (journal.ts) is a sequence of lines. Each starts with its kind, and `tail` is a u32 id. */
const LINE = {
  /** Layout: tail, tenant, client id, u53 instance, u8 isByClient, u53 nextSeq, u32 messages, u53 bytes. */
  OPEN: 1,
  /** Sets the Message, or its Reference, for the lines that follow in the record. Layout: blob. */
  MESSAGE: 2,
  /** Sets the part of a queued value that precedes the Message: QoS, flags and subscription ids. Layout: blob. */
  TARGET: 3,
  /** Appends the current target and Message to a tail. Layout: tail. */
  APPEND: 4,
  /** Layout: tail, u53 sequence number, u32 size of the value. */
  REMOVE: 5,
  /** The tail was written to its keys, or its range has left the store. Layout: tail. */
  CLOSE: 6,
  /** Both have the layout tail, u53 receipt (keys.ts). */
  ADD_RECEIPT: 7,
  REMOVE_RECEIPT: 8,
  /** Removes the oldest appended messages. Only ranges from version 9 on write it. Layout: tail, u32 count. */
  REMOVE_FIRST: 9,
  /** Sets the run (entry-run.ts) for the lines that follow, from version 16 on. Layout: u32 n, n × blob value. */
  RUN: 10,
  /** Appends the values of the current run to a tail. Layout: tail. */
  APPEND_RUN: 11,
  /**
   * Like MESSAGE, for one in a kept entry (kept-entries.ts), from version 17 on. It may lack its beginning, with which the targets
   * then end. Layout: u53 number, u32 offset, u32 length.
   */
  KEPT_MESSAGE: 12,
  /** Like RUN, for Messages with equal gaps in a kept entry. Layout: u53 number, u32 offset, u8 gap, blob target, u32 n, n × u32 length. */
  KEPT_RUN: 13,
} as const;

/** A record counts as at least this large, which bounds the number of records. */
const RECORD_BYTES_MIN = 512;
/** A message in a kept entry counts as at most this much of its record. It counts at all to bound the work of a replay. */
const KEPT_MESSAGE_BYTES_MAX = 256; // @tiny 16 128
/** A replayed value lies here if its kept entry is gone. It has only its length, and later lines remove it unless the store is damaged. */
export const MISSING = new ArrayBuffer(1024 * 1024);

/** Receives the lines of a record that is replayed. */
export interface LineVisitor {
  open(tail: Tail): void;
  append(id: number, value: Uint8Array): void;
  remove(id: number, seq: number, valueBytes: number): void;
  removeFirst(id: number, count: number): void;
  addReceipt(id: number, receipt: number): void;
  removeReceipt(id: number, receipt: number): void;
  close(id: number): void;
}

/** Builds the record of the current transaction, and reads stored records. */
export class JournalRecord {
  readonly lines = new ByteWriter(64 * 1024);
  /** The last queued value of the current message, which all tails with the same target share. */
  private value: Uint8Array | undefined;
  private run: EntryRun | undefined;
  /** The size of the end of `value` that the last MESSAGE or KEPT_MESSAGE has set. */
  private messageBytes = 0;
  /** The newest value or run, if its Messages lie in the applied entry, and their place there. */
  private keepable: Uint8Array | EntryRun | undefined;
  private start = 0;
  private end = 0;
  private gap = 0;
  private targetBytes = 0;
  /** The memory of the values that kept entries account for. */
  private keptBytes = 0;
  readonly memory = new JournalMemory();
  readonly kept = new KeptEntries();

  /** The disk space of the record, or the memory of its values if that is larger. */
  get bytes(): number {
    return Math.max(this.lines.length, this.memory.takenBytes - this.keptBytes, RECORD_BYTES_MIN);
  }

  applying(entry: AppliedEntry | undefined): void {
    this.keepable = undefined;
    this.kept.applying(entry);
  }

  /** Joins `target` and the Message at [start, end) of `bytes`. */
  newEntry(target: Uint8Array, bytes: Uint8Array, start: number, end: number): Uint8Array {
    const value = this.memory.newEntry(target, bytes, start, end);
    this.keepable = this.kept.isApplying(bytes) ? value : undefined;
    this.start = start;
    this.end = end;
    return value;
  }

  newRun(target: Uint8Array, messages: RunMessages): EntryRun {
    const { bytes, count, starts, ends, size } = messages;
    const run = this.memory.newRun(target, messages);
    this.keepable = this.kept.isApplying(bytes) ? run : undefined;
    this.start = starts[0]!;
    this.end = ends[count - 1]!;
    this.gap = starts[1]! - ends[0]!;
    this.targetBytes = target.length;
    assert(this.end - this.start === size + (count - 1) * this.gap, 'the Messages of a run have equal gaps');
    return run;
  }

  reset(): void {
    this.lines.reset();
    this.value = this.run = undefined;
    this.memory.takenBytes = this.keptBytes = 0;
  }

  open({ id, tenant, clientId, instance, isByClient, nextSeq, queueMessages, queueBytes }: Tail): void {
    const { lines } = this;
    lines.u8(LINE.OPEN).u32(id).text(tenant).text(clientId).u53(instance);
    lines.u8(isByClient ? 1 : 0);
    lines.u53(nextSeq).u32(queueMessages).u53(queueBytes);
  }

  /** Ends the current message. Until this call, all appended values must hold the same Message. */
  endMessage(): void {
    this.value = undefined;
  }

  /** Notes an appended value, which `newEntry` has returned. */
  append(id: number, value: Uint8Array): void {
    if (value !== this.value) this.setValue(value);
    this.lines.u8(LINE.APPEND).u32(id);
  }

  private setValue(value: Uint8Array): void {
    // A writer needs a view of each new source, so the slab is the cheaper one.
    const { memory } = this;
    const bytes = value === memory.newest ? memory.bytes : value;
    const start = value === memory.newest ? memory.start : 0;
    const end = start + value.length;
    if (this.value === undefined) {
      const isKept = value === this.keepable;
      this.messageBytes = isKept ? this.end - this.start : value.length - messageOffset(value);
      if (isKept) this.beginKeptLine(LINE.KEPT_MESSAGE).u32(this.countKept(this.messageBytes));
      else this.lines.u8(LINE.MESSAGE).blob(bytes, end - this.messageBytes, end);
    }
    this.lines.u8(LINE.TARGET).blob(bytes, start, end - this.messageBytes);
    this.value = value;
  }

  private beginKeptLine(kind: number): ByteWriter {
    const offset = this.kept.keep(this.start, this.end);
    return this.lines.u8(kind).u53(this.kept.newest).u32(offset);
  }

  /** Counts a message in a kept entry, and returns its length. */
  private countKept(length: number): number {
    if (length > KEPT_MESSAGE_BYTES_MAX) this.keptBytes += length - KEPT_MESSAGE_BYTES_MAX;
    return length;
  }

  appendRun(id: number, run: EntryRun): void {
    if (run !== this.run) this.setRun(run);
    this.lines.u8(LINE.APPEND_RUN).u32(id);
  }

  private setRun(run: EntryRun): void {
    const { lines, targetBytes } = this;
    const { bytes, offsets, count } = run;
    this.run = run;
    if (run !== this.keepable)
      return void lines.u8(LINE.RUN).u32(count).raw(bytes, offsets[0], offsets[count]);
    this.beginKeptLine(LINE.KEPT_RUN).u8(this.gap).blob(run.entry(0), 0, targetBytes).u32(count);
    for (let at = 0; at < count; at++) lines.u32(this.countKept(run.sizeOf(at, at + 1) - targetBytes));
  }

  remove(id: number, seq: number, valueBytes: number): void {
    this.lines.u8(LINE.REMOVE).u32(id).u53(seq).u32(valueBytes);
  }

  removeFirst(id: number, count: number): void {
    this.lines.u8(LINE.REMOVE_FIRST).u32(id).u32(count);
  }

  addReceipt(id: number, receipt: number): void {
    this.lines.u8(LINE.ADD_RECEIPT).u32(id).u53(receipt);
  }

  removeReceipt(id: number, receipt: number): void {
    this.lines.u8(LINE.REMOVE_RECEIPT).u32(id).u53(receipt);
  }

  close(id: number): void {
    this.lines.u8(LINE.CLOSE).u32(id);
  }

  /** Passes the lines of a stored record to `visitor`, and returns its size as `bytes` counts it. Call it within `kept.replay`. */
  replay(record: Uint8Array, visitor: LineVisitor): number {
    const reader = new ByteReader(record);
    let message: Uint8Array = NO_BYTES;
    let value: Uint8Array = NO_BYTES;
    let run: Uint8Array[] = [];
    while (reader.remaining > 0) {
      const kind = reader.u8();
      if (kind === LINE.APPEND) visitor.append(reader.u32(), value);
      else if (kind === LINE.REMOVE) visitor.remove(reader.u32(), reader.u53(), reader.u32());
      else if (kind === LINE.REMOVE_FIRST) visitor.removeFirst(reader.u32(), reader.u32());
      else if (kind === LINE.MESSAGE) message = reader.blob();
      else if (kind === LINE.TARGET) value = this.join(reader.blob(), message);
      else if (kind === LINE.KEPT_MESSAGE)
        message = this.keptMessage(reader.u53(), reader.u32(), reader.u32());
      else if (kind === LINE.KEPT_RUN) run = this.readKeptRun(reader);
      else if (kind === LINE.RUN)
        run = Array.from({ length: reader.u32() }, () => this.memory.newEntry(NO_BYTES, reader.blob()));
      else if (kind === LINE.APPEND_RUN) appendAll(visitor, reader.u32(), run);
      else if (kind === LINE.OPEN) visitor.open(readTail(reader));
      else if (kind === LINE.ADD_RECEIPT) visitor.addReceipt(reader.u32(), reader.u53());
      else if (kind === LINE.REMOVE_RECEIPT) visitor.removeReceipt(reader.u32(), reader.u53());
      else if (kind === LINE.CLOSE) visitor.close(reader.u32());
      else
        throw new ShoalError(
          'SHOAL_STORAGE_VERSION',
          `the queue journal has a line of the unknown kind ${kind}; run the release that wrote this data directory`,
        );
    }
    const bytes = Math.max(record.length, this.bytes);
    this.reset();
    return bytes;
  }

  private readKeptRun(reader: ByteReader): Uint8Array[] {
    const number = reader.u53();
    let offset = reader.u32();
    const [gap, target] = [reader.u8(), reader.blob()];
    return Array.from({ length: reader.u32() }, () => {
      const message = this.keptMessage(number, offset, reader.u32());
      offset += message.length + gap;
      return this.join(target, message);
    });
  }

  private keptMessage(number: number, offset: number, length: number): Uint8Array {
    const entry = this.kept.replayed(number);
    this.countKept(length);
    return entry === undefined
      ? new Uint8Array(MISSING, 0, length)
      : new ByteReader(entry, offset).raw(length);
  }

  private join(target: Uint8Array, message: Uint8Array): Uint8Array {
    if (message.buffer !== MISSING) return this.memory.newEntry(target, message);
    this.memory.takenBytes += target.length + message.length;
    return new Uint8Array(MISSING, 0, target.length + message.length);
  }
}

function appendAll(visitor: LineVisitor, id: number, values: readonly Uint8Array[]): void {
  for (const value of values) visitor.append(id, value);
}

function readTail(reader: ByteReader): Tail {
  return new Tail(reader.u32(), {
    tenant: reader.text(),
    clientId: reader.text(),
    instance: reader.u53(),
    isByClient: reader.u8() === 1,
    nextSeq: reader.u53(),
    queueMessages: reader.u32(),
    queueBytes: reader.u53(),
  });
}
