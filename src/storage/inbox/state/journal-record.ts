import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { messageOffset } from '../../../common/contract/queue-entry.js';
import type { EntryRun } from './entry-run.js';
import { JournalMemory } from './journal-memory.js';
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
} as const;

/** A record counts as at least this large, which bounds the number of records. */
const RECORD_BYTES_MIN = 512;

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
  readonly memory = new JournalMemory();

  /** The disk space of the record, or the memory of its values if that is larger. */
  get bytes(): number {
    return Math.max(this.lines.length, this.memory.takenBytes, RECORD_BYTES_MIN);
  }

  reset(): void {
    this.lines.reset();
    this.value = this.run = undefined;
    this.memory.takenBytes = 0;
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

  /** Notes an appended value, which `JournalMemory.newEntry` has returned. */
  append(id: number, value: Uint8Array): void {
    if (value !== this.value) this.setValue(value);
    this.lines.u8(LINE.APPEND).u32(id);
  }

  private setValue(value: Uint8Array): void {
    // A writer needs a view of each new source, so the slab is the cheaper one.
    const { memory } = this;
    const bytes = value === memory.newest ? memory.bytes : value;
    const start = value === memory.newest ? memory.start : 0;
    const messageAt = start + messageOffset(value);
    if (this.value === undefined) this.lines.u8(LINE.MESSAGE).blob(bytes, messageAt, start + value.length);
    this.lines.u8(LINE.TARGET).blob(bytes, start, messageAt);
    this.value = value;
  }

  appendRun(id: number, run: EntryRun): void {
    const { bytes, offsets, count } = run;
    if (run !== this.run) this.lines.u8(LINE.RUN).u32(count).raw(bytes, offsets[0], offsets[count]);
    this.run = run;
    this.lines.u8(LINE.APPEND_RUN).u32(id);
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

  /** Passes the lines of a stored record to `visitor`, and returns its size as `bytes` counts it. */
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
      else if (kind === LINE.TARGET) value = this.memory.newEntry(reader.blob(), message);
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
