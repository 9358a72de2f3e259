import { assert } from '../../../common/base/assert.js';
import { ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { isStorageFull } from '../../../common/base/errors.js';
import {
  type EngineSnapshot,
  type EntryVisitor,
  type FileSizes,
  KEY_BYTES_MAX,
  KEY_FIRST_BYTE_MIN,
  type KvWriter,
  type SnapshotEngine,
  type SnapshotOptions,
} from '../engine/engine.js';
import { contains, overlap } from '../kv.js';
import { DataFile, type DataFileOptions } from './data-file.js';
import { encodeFormat, FORMAT, FORMAT_WITH_JOURNAL, KEY_FORMAT } from './format.js';
import { SHORT_LIVED } from './log-segments.js';
import { LoggedFile, type Reach } from './logged-file.js';
import { LongKeys } from './long-keys.js';
import { logFilesIn } from './redo-log.js';
import { initialCapacityFor, WritePolicy } from './write-policy.js';

export interface LmdbOptions extends DataFileOptions {
  /** The folder of the database, which is created if it is missing. */
  readonly path: string;
  /** With `async`, no write waits for the log's flush. */
  readonly durability: 'flush' | 'async';
  /** True if the database was created earlier, so that an empty one is damaged. */
  readonly mustExist?: boolean;
}

/** Short-lived values between these sizes may stay in the segments of the log. */
const VALUE_BYTES_MIN = 4096; // @tiny 64 1024
const VALUE_BYTES_MAX = 1024 * 1024;
/** A read-only engine keeps so many bytes of changes in its buffer, and further ones in LMDB's transaction. */
const READ_ONLY_BYTES_MAX = 256 * 1024 * 1024;

/**
 * The engine on disk: an LMDB data file with a redo log in front of it.
 *
 * A write goes into a buffer in memory, and is appended to the log with one flush. The pages of the data file are written later,
 * with many changes for each.
 *
 *   logged-file.ts    the data file, its buffers and its log, and why they survive a crash
 *   write-policy.ts   when changes reach the data file
 *   log-segments.ts   short-lived values, which stay in the log
 *   direct-writer.ts  writes to the log that bypass the page cache
 *   read-ahead.ts     reads of pages that the page cache lacks
 *   long-keys.ts      keys that are too long for LMDB
 *
 * Keys below KEY_FIRST_BYTE_MIN belong to format.ts, data-file.ts and long-keys.ts.
 */
export class LmdbEngine implements SnapshotEngine, KvWriter {
  private readonly options: LmdbOptions;
  private readonly data: LoggedFile;
  private readonly policy: WritePolicy;
  private readonly longKeys = new LongKeys(this);
  private readonly joined = new ByteWriter();
  private writing = false;
  private scanning = 0;
  private closing: Promise<void> | undefined;

  /**
   * Opens or creates the database, and replays its log. It throws SHOAL_STORAGE_CORRUPT, SHOAL_STORAGE_VERSION or an
   * error of `diskError`. The lock on the data directory keeps two engines from opening the same path (data-dir.ts).
   */
  constructor(options: LmdbOptions) {
    const { path, mustExist, isReadOnly = false, memoryBytes, durability } = options;
    this.options = options;
    const file = new DataFile(path, mustExist || isReadOnly || logFilesIn(path).length > 0, options);
    this.data = new LoggedFile(path, file, initialCapacityFor(memoryBytes), durability === 'flush');
    try {
      this.data.open(isReadOnly);
      this.policy = new WritePolicy(this.data, memoryBytes);
      if (!isReadOnly) this.policy.afterReplay();
    } catch (error) {
      void this.data.close();
      throw error;
    }
  }

  get waitedMs(): number {
    return this.data.waitedMs;
  }

  get readWaitedMs(): number {
    return this.data.file.readWaitedMs;
  }

  get isBehind(): boolean {
    return this.policy.isBehind;
  }

  get hasUpkeep(): boolean {
    return this.policy.isWindingDown;
  }

  setHasJournal(hasJournal: boolean): void {
    const version = hasJournal ? FORMAT_WITH_JOURNAL : FORMAT;
    this.physicalPut(KEY_FORMAT, encodeFormat({ ...this.data.format, version }));
  }

  reclaimSoon(): void {
    this.policy.hurry();
  }

  // -- Engine ------------------------------------------------------------------------------------------------

  get(key: Uint8Array): Uint8Array | undefined {
    const physical = key.length <= LongKeys.CHUNK_BYTES ? key : this.longKeys.find(key);
    return physical === undefined ? undefined : this.physicalGet(physical);
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse = false): void {
    this.longKeys.scan(start, end, visit, reverse);
  }

  put(key: Uint8Array, value: Uint8Array): void {
    assert(key.length > 0 && key.length <= KEY_BYTES_MAX, 'a key has 1 to KEY_BYTES_MAX bytes');
    assert(key[0]! >= KEY_FIRST_BYTE_MIN, 'a key begins with a service');
    if (key.length > LongKeys.CHUNK_BYTES) this.physicalPut(this.longKeys.make(key), value);
    else this.physicalPut(key, this.appendIfShortLived(key, NO_BYTES, value) ?? value);
  }

  putBehind(key: Uint8Array, prefix: Uint8Array, value: Uint8Array): void {
    const pointer = this.appendIfShortLived(key, prefix, value);
    this.physicalPut(key, pointer ?? this.joined.reset().raw(prefix).raw(value).view());
    this.joined.reset();
  }

  link(key: Uint8Array, other: Uint8Array): boolean {
    const pointer = this.data.link(key, other);
    if (pointer !== undefined) this.physicalPut(key, pointer);
    return pointer !== undefined;
  }

  /** Appends a large short-lived value to the newest segment if it can, and returns its pointer. */
  private appendIfShortLived(key: Uint8Array, prefix: Uint8Array, value: Uint8Array): Uint8Array | undefined {
    const length = prefix.length + value.length;
    if (length < VALUE_BYTES_MIN || length > VALUE_BYTES_MAX || !contains(SHORT_LIVED, key)) return undefined;
    const { segments, log } = this.data;
    return this.policy.keepsInSegment(key.length, length)
      ? segments!.append(log!, key, prefix, value)
      : undefined;
  }

  remove(key: Uint8Array): void {
    if (key.length <= LongKeys.CHUNK_BYTES) this.physicalRemove(key);
    else this.longKeys.remove(key);
  }

  write(work: (writer: KvWriter) => void, durable: () => void): void {
    this.run(work, this.options.durability === 'flush' ? 'disk' : 'kernel');
    durable();
  }

  writeUnflushed(work: (writer: KvWriter) => void, isRepeatable = false): void {
    this.run(work, isRepeatable ? 'memory' : 'kernel');
  }

  private run(work: (writer: KvWriter) => void, reach: Reach): void {
    assert(!this.writing, 'one write transaction at a time');
    assert(!this.data.isBroken, 'an engine that failed is not used again');
    const { isReadOnly } = this.options;
    this.writing = true;
    try {
      if (!isReadOnly) this.policy.beforeWrite();
      work(this);
      if (!isReadOnly) this.policy.store(reach);
    } catch (error) {
      this.data.undo();
      this.longKeys.forget();
      if (isStorageFull(error)) this.policy.ranOutOfSpace();
      throw error;
    } finally {
      this.writing = false;
    }
  }

  second(): void {
    if (!this.data.isBroken) this.policy.second();
  }

  freeBytes(): number {
    return this.policy.freeBytes();
  }

  get unusedReserveBytes(): number {
    return this.policy.unusedReserveBytes;
  }

  fileSizes(): FileSizes & { readonly pageBytes: number } {
    return this.data.file.sizes();
  }

  /** A snapshot retains the buffers, so it needs no commit and also works on a full disk. */
  snapshot(options?: SnapshotOptions): EngineSnapshot {
    assert(!this.writing, 'a snapshot is taken between writes');
    const { file, buffer, writeBack, segments } = this.data;
    const committed = file.snapshot(options);
    const records = buffer.snapshot(writeBack?.buffer.snapshot(committed) ?? committed);
    const { lastCommit } = file;
    const resolve = (key: Uint8Array, stored: Uint8Array) => {
      if (segments === undefined || !contains(SHORT_LIVED, key)) return stored;
      assert(lastCommit === file.lastCommit, 'a snapshot shows short-lived keys only until the next write');
      return segments.resolve(stored);
    };
    const keys = new LongKeys({
      physicalGet: key => records.get(key),
      physicalScan: (start, end, visit, reverse) =>
        records.scan(start, end, (key, stored) => visit(key, resolve(key, stored)), reverse),
      physicalPut: () => assert(false, 'a snapshot is read-only'),
      physicalRemove: () => assert(false, 'a snapshot is read-only'),
    });
    return {
      get: key => {
        const physical = key.length <= LongKeys.CHUNK_BYTES ? key : keys.find(key);
        const stored = physical && records.get(physical);
        return stored && resolve(key, stored);
      },
      scan: (start, end, visit, reverse = false) => keys.scan(start, end, visit, reverse),
      close: () => committed.close(),
    };
  }

  /** Commits the buffers and deletes the log. After a failure, or without space or time, the log stays for the next start. */
  close(dueMs?: number): Promise<void> {
    if (this.closing !== undefined) return this.closing;
    try {
      if (!this.data.isBroken) this.data.endLog(dueMs);
    } finally {
      this.closing = this.data.close();
    }
    return this.closing;
  }

  // -- Records as LMDB holds them, for this class and LongKeys -------------------------------------------------

  physicalGet(key: Uint8Array): Uint8Array | undefined {
    const stored = this.data.reader.get(key);
    return stored && (this.data.segments?.resolve(stored) ?? stored);
  }

  physicalScan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse: boolean): void {
    const { segments, reader } = this.data;
    const visitStored: EntryVisitor =
      segments && overlap({ start, end }, SHORT_LIVED)
        ? (key, stored) => visit(key, segments.resolve(stored))
        : visit;
    this.scanning++;
    try {
      reader.scan(start, end, visitStored, reverse);
    } finally {
      this.scanning--;
    }
  }

  physicalPut(key: Uint8Array, value: Uint8Array): void {
    this.writerFor(key.length + value.length).put(key, value);
  }

  physicalRemove(key: Uint8Array): void {
    this.writerFor(key.length).remove(key);
  }

  private writerFor(changeBytes: number): KvWriter {
    assert(this.writing && this.scanning === 0, 'writes happen in a transaction and not in a scan');
    const { data } = this;
    // A transaction would hold a page in memory for each key of a large replayed buffer.
    const isBuffered = this.options.isReadOnly
      ? data.mode === 'stepped' && data.buffer.bytes < READ_ONLY_BYTES_MAX
      : this.policy.buffers(changeBytes);
    return isBuffered ? data.buffer : data.transaction();
  }
}
