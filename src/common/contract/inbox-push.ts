import { ByteReader, ByteWriter, NO_BYTES, u32At } from '../base/bytes.js';
import { hashText } from '../base/hash.js';
import { OP } from './contract.js';

/** Encodes the frames of inbox.ts that bring queued messages to their connections. */

/**
 * Returns the digest of a tenant and a client id that a push carries. It is never 0, which older releases send. An mqtt
 * thread finds the connection by the attachment, and delivers the messages only if the digest is its own.
 */
export function recipientOf(tenant: string, clientId: string): number {
  return hashText(clientId, hashText(tenant, 0)) >>> 1 || 1;
}

// -- INBOX_PULL ------------------------------------------------------------------------------------------------

/** One unit of credit stands for a pushed entry of up to this size. */
export const CREDIT_BYTES = 4096; // @tiny 64 512

export function creditFor(entryBytes: number): number {
  return Math.ceil(entryBytes / CREDIT_BYTES);
}

export function writePull(writer: ByteWriter, attachment: number, fromSeq: number, credit: number): void {
  writer.u53(attachment).u53(fromSeq).u32(credit);
}

export class PullReader {
  attachment = 0;
  cursor = 0;
  credit = 0;

  over(reader: ByteReader): this {
    this.attachment = reader.u53();
    this.cursor = reader.u53();
    this.credit = reader.u32();
    return this;
  }
}

// -- INBOX_BATCH -----------------------------------------------------------------------------------------------

export const RUN_BYTES = 16;
const ENTRY_COUNT_AT = 5;
const LENGTH_BYTES = 4;
/** No connection has this attachment. It begins the part that names the messages which have expired or are gone. */
const SKIP = 0;
/** In place of the number of runs, which older releases ignore in that part, this says that a repair is due (queue-repair.ts). */
const REPAIR_DUE = 2;

/** Builds an INBOX_BATCH frame. All entries must be added before the first connection. */
export class BatchWriter {
  readonly frame = new ByteWriter(4096);
  private entries = 0;

  constructor() {
    this.reset();
  }

  reset(): void {
    this.frame.reset().u8(OP.INBOX_BATCH).u32(0).u32(0);
    this.entries = 0;
  }

  /** Adds an entry, and returns its index. */
  entry(entry: Uint8Array): number {
    this.frame.blob(entry).bytes.writeUInt32LE(this.entries + 1, ENTRY_COUNT_AT);
    return this.entries++;
  }

  /** Adds `count` entries that lie as blobs at [start, end), and returns the index of the first. */
  blobs(bytes: Uint8Array, start: number, end: number, count: number): number {
    this.entries += count;
    this.frame.raw(bytes, start, end).bytes.writeUInt32LE(this.entries, ENTRY_COUNT_AT);
    return this.entries - count;
  }

  /** Starts the part of a connection. The caller adds `count` runs. */
  connection(attachment: number, recipient: number, credit: number, count: number): void {
    this.frame.u53(attachment).u32(recipient).u32(credit).u32(count);
  }

  run(seq: number, index: number, count: number): void {
    this.frame.u53(seq).u32(index).u32(count);
  }

  /** Adds a part which says that the connection's queue has nothing more to push up to `seq`. */
  skip(attachment: number, recipient: number, seq: number, isRepairDue = false): void {
    this.connection(SKIP, recipient, 0, isRepairDue ? REPAIR_DUE : 1);
    this.frame.u53(attachment).u53(seq);
  }
}

/** Reads the body of an INBOX_BATCH frame. One instance is reused for all of them. */
export class BatchReader {
  attachment = 0;
  recipient = 0;
  /** The credit that the connection's deliveries have used. */
  credit = 0;
  /** If it is not 0, the part has no deliveries, and the queue has nothing more to push up to this sequence number. */
  skippedSeq = 0;
  /** True if such a part also says that a repair is due. */
  isRepairDue = false;
  seq = 0;
  index = 0;
  /** The numbers of the connection's runs, and of the current run's deliveries, that have not been read. */
  private runs = 0;
  private left = 0;
  private reader!: ByteReader;
  /** The offset of each entry. */
  private starts: number[] = [];
  private readonly entryReader = new ByteReader();

  /** Begins to read a frame, and skips its entries. */
  over(reader: ByteReader): this {
    const count = reader.u32();
    this.starts = new Array<number>(count);
    for (let at = 0; at < count; at++) this.starts[at] = reader.skip(reader.u32());
    this.reader = reader;
    this.runs = 0;
    return this;
  }

  get entryCount(): number {
    return this.starts.length;
  }

  /** Returns a reader that spans the entry of the current delivery. It is valid until the next call. */
  get entry(): ByteReader {
    const { bytes } = this.reader;
    const start = this.starts[this.index]!;
    return this.entryReader.over(bytes, start, start + u32At(bytes, start - LENGTH_BYTES));
  }

  /** Returns a view of the entry of the current delivery. */
  viewEntry(): Uint8Array {
    const { entry } = this;
    return entry.raw(entry.remaining);
  }

  /** Moves to the next connection, and returns false if there is none. */
  nextConnection(): boolean {
    const { reader } = this;
    reader.skip(this.runs * RUN_BYTES);
    if (reader.remaining === 0) {
      this.entryReader.over(NO_BYTES); // The frame may be large.
      return false;
    }
    this.attachment = reader.u53();
    this.recipient = reader.u32();
    this.credit = reader.u32();
    this.runs = reader.u32();
    this.left = this.skippedSeq = 0;
    this.isRepairDue = this.attachment === SKIP && this.runs === REPAIR_DUE;
    if (this.attachment !== SKIP) return true;
    this.attachment = reader.u53();
    this.skippedSeq = reader.u53();
    this.runs = 0;
    return true;
  }

  /** Moves to the connection's next delivery, and returns false if there is none. */
  nextDelivery(): boolean {
    if (this.left === 0) return this.nextRun();
    this.left--;
    this.seq++;
    this.index++;
    return true;
  }

  private nextRun(): boolean {
    if (this.runs === 0) return false;
    this.runs--;
    this.seq = this.reader.u53();
    this.index = this.reader.u32();
    this.left = this.reader.u32() - 1;
    return true;
  }
}

// -- INBOX_MESSAGES --------------------------------------------------------------------------------------------

/** Tells a connection that it has lost its session. */
export function writeLost(writer: ByteWriter, attachment: number): void {
  writer.u53(attachment).u32(0);
}

/** Returns the attachment that has lost its session. */
export function readLost(reader: ByteReader): number {
  return reader.u53();
}
