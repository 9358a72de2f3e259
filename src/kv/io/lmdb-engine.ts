import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { assert } from '../../base/assert.js';
import { isStorageFull, ShoalError } from '../../base/errors.js';
import {
  type EngineSnapshot,
  type EntryVisitor,
  type FileSizes,
  KEY_BYTES_MAX,
  KEY_FIRST_BYTE_MIN,
  type KvWriter,
  type SnapshotEngine,
} from '../engine/engine.js';
import { CHANGE_HEAD_BYTES, WriteBuffer } from '../engine/write-buffer.js';
import { DataFile } from './data-file.js';
import { freeBytesOf, isPresent } from './disk.js';
import {
  decodeFormat,
  encodeFormat,
  FORMAT,
  FORMAT_WITH_JOURNAL,
  type Format,
  KEY_FORMAT,
} from './format.js';
import { LongKeys } from './long-keys.js';
import { LOG_FILE, RedoLog, readLogIn } from './redo-log.js';

export interface LmdbOptions {
  /** The folder of the database, which is created if it is missing. */
  readonly path: string;
  /** With `async`, no write waits for the log's flush. */
  readonly durability: 'flush' | 'async';
  /** Changes no stored data. Writes stay in one transaction, which `close` aborts. */
  readonly isReadOnly?: boolean;
  /** True if the database was created earlier, so that an empty one is damaged. */
  readonly mustExist?: boolean;
}

/** The size of the log, which also bounds the pages that a commit of the buffer dirties. */
const LOG_BYTES = 8 * 1024 * 1024; // @tiny 131072 524288
const BUFFER_BYTES_MAX = 2 * 1024 * 1024; // @tiny 8192 65536
/** A larger write is committed at once, because writing it twice would cost more than the commit. */
const RECORD_BYTES_MAX = 64 * 1024; // @tiny 1024 8192
/** So is a write with more changes, unless the durability is `async`, which rather spends CPU time than waits. */
const RECORD_CHANGES_MAX = 128; // @tiny 4 16
/** The buffer is committed once its removals have cost scans as much as a commit does. */
const SKIPPED_BYTES_MAX = 1024 * 1024; // @tiny 256 4096
const COMMIT_SECONDS = 300;
/** There is no log on a disk with less free space. */
const DISK_BYTES_MIN = 64 * 1024 * 1024;
const LOG_RETRY_SECONDS = 60;
/** A commit dirties about this many pages besides those of its keys: the upper levels and the free list. */
const COMMIT_PAGES = 32;

/**
 * The engine on disk: an LMDB data file with a redo log in front of it.
 *
 * A commit of LMDB flushes twice and writes about seven pages, however little it holds. A write therefore goes into a
 * buffer in memory, and is appended to the log as one record, with one flush. The buffer is committed when it or the log
 * is full, with a large write, and after some minutes. The log then begins anew.
 *
 * Invariants
 * - Between writes, the buffer holds exactly the records that follow the last commit. Opening replays them into it.
 * - Every commit is flushed before the log is overwritten, with either durability.
 * - The format record names the log before its first record is written, and until its last one is committed. A missing
 *   log is thus an error, and older releases refuse the database. `close` leaves no log.
 * - The unused part of the log has a page for each buffered key. If the disk fills up suddenly, that part is given back
 *   to make room for the commit. While space is short there is no log, and every write is committed.
 * - No write transaction of LMDB outlasts a call. A thread that is terminated within one hangs in the package's
 *   clean-up, and so does `process.exit` in the main thread.
 *
 * Keys below KEY_FIRST_BYTE_MIN belong to format.ts, data-file.ts and long-keys.ts.
 */
export class LmdbEngine implements SnapshotEngine, KvWriter {
  waitedMs = 0;
  private readonly options: LmdbOptions;
  private readonly file: DataFile;
  private readonly buffer: WriteBuffer;
  private readonly longKeys = new LongKeys(this);
  private readonly pageBytes: number;
  private log: RedoLog | undefined;
  /** The size of the buffer without the changes of the running write. */
  private loggedBytes = 0;
  /** The number of changes that the running write may still add to the buffer. */
  private changesLeft = 0;
  private uncommittedSeconds = 0;
  /** The time until a write tries again to start a log. */
  private logPauseSeconds = 0;
  private writing = false;
  private scanning = 0;
  private hasFailed = false;
  private closing: Promise<void> | undefined;

  /**
   * Opens or creates the database, and replays its log. It throws SHOAL_STORAGE_CORRUPT, SHOAL_STORAGE_VERSION or an
   * error of `diskError`. The lock on the data directory keeps two engines from opening the same path (data-dir.ts).
   */
  constructor(options: LmdbOptions) {
    const { path, mustExist, isReadOnly } = options;
    this.options = options;
    this.file = new DataFile(path, mustExist || isReadOnly || isPresent(join(path, LOG_FILE)), isReadOnly);
    this.buffer = new WriteBuffer(this.file, BUFFER_BYTES_MAX);
    try {
      this.pageBytes = this.file.sizes().pageBytes;
      if (this.file.lastCommit === 0) this.commitFormat({ version: FORMAT });
      else this.recover();
    } catch (error) {
      this.hasFailed = true;
      void this.close();
      throw error;
    }
  }

  private recover(): void {
    const { path, isReadOnly } = this.options;
    const { version, logId } = this.format;
    this.file.checkLastCommit();
    const end = logId === undefined ? 0 : this.replay(logId);
    if (isReadOnly) return;
    if (logId === undefined) rmSync(join(path, LOG_FILE), { force: true });
    else this.log = RedoLog.reopen(path, logId, end);
    this.endLog();
    if (version < FORMAT) this.commitFormat({ version: FORMAT });
  }

  /** Fills the buffer from the log, and returns the position behind the last record. */
  private replay(logId: Uint8Array): number {
    const { path } = this.options;
    const { records, damage } = readLogIn(path, logId, this.file.lastCommit);
    if (damage !== undefined)
      throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${join(path, LOG_FILE)}: ${damage}`);
    for (const { changes } of records) this.buffer.replay(changes);
    this.loggedBytes = this.buffer.bytes;
    return records.at(-1)?.end ?? 0;
  }

  private get format(): Format {
    return decodeFormat(this.physicalGet(KEY_FORMAT), this.options.path);
  }

  setHasJournal(hasJournal: boolean): void {
    const version = hasJournal ? FORMAT_WITH_JOURNAL : FORMAT;
    this.physicalPut(KEY_FORMAT, encodeFormat({ version, logId: this.log?.id }));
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
    this.physicalPut(key.length <= LongKeys.CHUNK_BYTES ? key : this.longKeys.make(key), value);
  }

  remove(key: Uint8Array): void {
    if (key.length <= LongKeys.CHUNK_BYTES) this.physicalRemove(key);
    else this.longKeys.remove(key);
  }

  write(work: (writer: KvWriter) => void, durable: () => void): void {
    this.run(work, this.options.durability === 'flush');
    durable();
  }

  writeUnflushed(work: (writer: KvWriter) => void): void {
    this.run(work, false);
  }

  private run(work: (writer: KvWriter) => void, flushes: boolean): void {
    assert(!this.writing, 'one write transaction at a time');
    assert(!this.isBroken, 'an engine that failed is not used again');
    const { isReadOnly, durability } = this.options;
    this.changesLeft = durability === 'flush' ? RECORD_CHANGES_MAX : RECORD_BYTES_MAX / CHANGE_HEAD_BYTES;
    this.writing = true;
    try {
      if (this.log === undefined && this.logPauseSeconds === 0 && !isReadOnly) this.startLog();
      work(this);
      if (!isReadOnly) this.store(flushes);
    } catch (error) {
      this.file.abort();
      this.buffer.truncate(this.loggedBytes);
      this.longKeys.forget();
      if (isStorageFull(error)) this.endLog();
      throw error;
    } finally {
      this.writing = false;
    }
  }

  /** Logs or commits the changes of the running write. */
  private store(flushes: boolean): void {
    const { buffer, log, loggedBytes } = this;
    if (this.file.isWriting) return this.commit();
    try {
      if (buffer.bytes > loggedBytes && !log!.append(buffer.since(loggedBytes))) return this.commit();
      if (flushes) log?.flush();
    } catch (error) {
      this.hasFailed = !isStorageFull(error);
      throw error;
    }
    this.loggedBytes = buffer.bytes;
  }

  second(): void {
    const { log } = this;
    if (this.logPauseSeconds > 0) this.logPauseSeconds--;
    if (log === undefined || this.isBroken) return;
    if (log.flushed < log.number) this.attempt(() => this.timed(() => log.flush()));
    const isDue = this.loggedBytes > 0 && ++this.uncommittedSeconds >= COMMIT_SECONDS;
    const isShort = !log.takesRecords || freeBytesOf(this.options.path) < DISK_BYTES_MIN;
    if (isShort || log.isLost || (isDue && !this.attempt(() => this.commit()))) this.endLog();
  }

  /** Returns the disk's free space plus the size of the file's reusable pages. */
  freeBytes(): number {
    return freeBytesOf(this.options.path) + this.file.sizes().unusedBytes;
  }

  fileSizes(): FileSizes {
    return this.file.sizes();
  }

  /** A snapshot has its own copy of the buffer, so it needs no commit and also works on a full disk. */
  snapshot(): EngineSnapshot {
    assert(!this.writing, 'a snapshot is taken between writes');
    const committed = this.file.snapshot();
    const records = new WriteBuffer(committed, this.buffer.bytes);
    this.buffer.applyTo(records);
    const keys = new LongKeys({
      physicalGet: key => records.get(key),
      physicalScan: (start, end, visit, reverse) => records.scan(start, end, visit, reverse),
      physicalPut: () => assert(false, 'a snapshot is read-only'),
      physicalRemove: () => assert(false, 'a snapshot is read-only'),
    });
    return {
      get: key => {
        const physical = key.length <= LongKeys.CHUNK_BYTES ? key : keys.find(key);
        return physical === undefined ? undefined : records.get(physical);
      },
      scan: (start, end, visit, reverse = false) => keys.scan(start, end, visit, reverse),
      close: () => committed.close(),
    };
  }

  /** Commits the buffer and deletes the log. After a failure, or without space, the log stays for the next start. */
  close(): Promise<void> {
    if (this.closing !== undefined) return this.closing;
    try {
      if (!this.isBroken) this.endLog();
    } finally {
      this.log?.close();
      this.log = undefined;
      this.closing = this.file.close();
    }
    return this.closing;
  }

  // -- Commits and the log -------------------------------------------------------------------------------------

  private get isBroken(): boolean {
    return this.hasFailed || this.file.isBroken;
  }

  /** Returns the data file in a transaction that includes the buffer. The buffer stays, because the commit may fail. */
  private transaction(): DataFile {
    const { file } = this;
    if (file.isWriting) return file;
    file.begin();
    this.buffer.applyTo(file);
    return file;
  }

  private commit(): void {
    const file = this.transaction();
    this.timed(() => file.commit());
    this.buffer.truncate(0);
    this.loggedBytes = this.uncommittedSeconds = 0;
    this.log?.restart(this.file.lastCommit);
  }

  private timed(wait: () => void): void {
    const startedMs = performance.now();
    wait();
    this.waitedMs += performance.now() - startedMs;
  }

  private commitFormat(format: Format): void {
    this.transaction().put(KEY_FORMAT, encodeFormat(format));
    this.commit();
  }

  private startLog(): void {
    const { path } = this.options;
    this.logPauseSeconds = LOG_RETRY_SECONDS;
    if (freeBytesOf(path) < DISK_BYTES_MIN + 2 * LOG_BYTES) return;
    const log = RedoLog.create(path, LOG_BYTES);
    this.log = log;
    if (log === undefined) return;
    if (!this.attempt(() => this.commitFormat({ version: this.format.version, logId: log.id })))
      this.deleteLog();
  }

  /** Commits the buffer and deletes the log. If even the log's own space is not enough for that, both stay. */
  private endLog(): void {
    const { log } = this;
    if (log === undefined) return;
    const commit = () => this.commitFormat({ version: this.format.version });
    if (this.attempt(commit) || (this.attempt(() => log.shrink()) && this.attempt(commit))) this.deleteLog();
  }

  private deleteLog(): void {
    const { log } = this;
    this.log = undefined;
    log!.delete();
  }

  /** Returns false if `step` runs out of space. Any other error is thrown, and ends the use of the engine. */
  private attempt(step: () => void): boolean {
    try {
      step();
      return true;
    } catch (error) {
      if (isStorageFull(error)) return false;
      this.hasFailed = true;
      throw error;
    }
  }

  // -- Records as LMDB holds them, for this class and LongKeys -------------------------------------------------

  physicalGet(key: Uint8Array): Uint8Array | undefined {
    return this.file.isWriting ? this.file.get(key) : this.buffer.get(key);
  }

  physicalScan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse: boolean): void {
    this.scanning++;
    try {
      (this.file.isWriting ? this.file : this.buffer).scan(start, end, visit, reverse);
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

  /** Returns the buffer if it and the log have room for a change. Otherwise the rest of the write goes to LMDB. */
  private writerFor(changeBytes: number): KvWriter {
    assert(this.writing && this.scanning === 0, 'writes happen in a transaction and not in a scan');
    const { buffer, log } = this;
    if (log === undefined || this.file.isWriting) return this.transaction();
    const bufferBytes = buffer.bytes + CHANGE_HEAD_BYTES + changeBytes;
    const recordBytes = bufferBytes - this.loggedBytes;
    const commitBytes = bufferBytes + (buffer.keys + COMMIT_PAGES) * this.pageBytes;
    const fits =
      this.changesLeft-- > 0 &&
      recordBytes <= RECORD_BYTES_MAX &&
      bufferBytes <= BUFFER_BYTES_MAX &&
      recordBytes + commitBytes <= log.freeBytes &&
      buffer.skippedBytes <= SKIPPED_BYTES_MAX;
    return fits ? buffer : this.transaction();
  }
}
