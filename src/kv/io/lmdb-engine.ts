import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { assert } from '../../base/assert.js';
import { NO_BYTES } from '../../base/bytes.js';
import { isStorageFull, ShoalError } from '../../base/errors.js';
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
import { encodedBytesOf, POINTER_BYTES, readLog } from '../engine/redo-record.js';
import { CHANGE_HEAD_BYTES, WriteBuffer } from '../engine/write-buffer.js';
import { contains, overlap } from '../kv.js';
import { DataFile, type DataFileOptions } from './data-file.js';
import { freeBytesOf, readIfPresent } from './disk.js';
import {
  decodeFormat,
  encodeFormat,
  FORMAT,
  FORMAT_WITH_JOURNAL,
  type Format,
  KEY_FORMAT,
} from './format.js';
import { LogSegments, SHORT_LIVED } from './log-segments.js';
import { LongKeys } from './long-keys.js';
import { logFileOf, logFilesIn, RedoLog } from './redo-log.js';

export interface LmdbOptions extends DataFileOptions {
  /** The folder of the database, which is created if it is missing. */
  readonly path: string;
  /** With `async`, no write waits for the log's flush. */
  readonly durability: 'flush' | 'async';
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
/** Short-lived values between these sizes may stay in the segments of the log. */
const VALUE_BYTES_MIN = 4096; // @tiny 64 1024
const VALUE_BYTES_MAX = 1024 * 1024;
/** The log gets segments once a second has brought so many bytes of such values. */
const BUSY_BYTES = 512 * 1024; // @tiny 1 4096
/** So many segments outlast the journal's records between two checkpoints, and as many bytes of Raft entries. */
const SEGMENTS_MAX = 12; // @tiny 2 3
/** The next segment takes over when less than this share of a segment is left, or too little for a write like the last. */
const SEGMENT_FREE_SHARE = 1 / 8;
/** A log has segments only on a disk with this much free space, so that their values fit into the data file. */
const SEGMENTS_DISK_BYTES_MIN = 256 * 1024 * 1024;

/**
 * The engine on disk: an LMDB data file with a redo log in front of it.
 *
 * A commit of LMDB flushes twice and writes about seven pages, however little it holds. A write therefore goes into a
 * buffer in memory, and is appended to the log as one record, with one flush. The buffer is committed when it or the log
 * is full, with a large write, and after some minutes. The log then begins anew.
 *
 * Most of what a busy store writes is deleted within seconds. Its log therefore becomes a set of segments, in which large
 * short-lived values stay while the buffer and the data file hold pointers to them (log-segments.ts). The segments last
 * until the log ends.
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
  /** The file that takes the records. While there are segments, it is the newest of them. */
  private log: RedoLog | undefined;
  private segments: LogSegments | undefined;
  /** The size of this second's values that could stay in segments. */
  private shortLivedBytes = 0;
  /** The size of those of the running or the last write. */
  private writeValueBytes = 0;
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
    this.file = new DataFile(path, mustExist || isReadOnly || logFilesIn(path).length > 0, options);
    this.buffer = new WriteBuffer(this.file, BUFFER_BYTES_MAX);
    try {
      this.pageBytes = this.file.sizes().pageBytes;
      if (this.file.lastCommit === 0) this.commitFormat(undefined, 0, FORMAT);
      else this.recover();
    } catch (error) {
      this.hasFailed = true;
      void this.close();
      throw error;
    }
  }

  private recover(): void {
    const { path, isReadOnly } = this.options;
    const { version, logId, start } = this.format;
    this.file.checkLastCommit();
    const end = logId === undefined ? 0 : this.replay(logId, start);
    if (start !== undefined) this.segments = new LogSegments(path, logId!);
    if (isReadOnly) return;
    if (logId === undefined) this.deleteLog();
    else this.log = RedoLog.reopen(path, logId, start?.segment ?? 0, end);
    if (this.segments !== undefined) {
      this.segments.add(this.log!);
      this.segments.findKeys(this.buffer);
      // If a flush has failed, the kernel has these values in memory only, and reports the next flush as a success.
      this.attempt(() => this.commitValuesOf(this.log!));
    }
    this.endLog();
    if (version < FORMAT) this.commitFormat(undefined, 0, FORMAT);
  }

  /** Fills the buffer from the log, and returns the position behind the last record. */
  private replay(logId: Uint8Array, start: Format['start']): number {
    const path = join(this.options.path, logFileOf(start?.segment));
    const content = readIfPresent(path) ?? NO_BYTES;
    const { records, end, damage } = readLog(content, logId, this.file.lastCommit, start?.position);
    if (damage !== undefined) throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path}: ${damage}`);
    for (const { changes } of records) this.buffer.replay(changes);
    this.loggedBytes = this.buffer.bytes;
    return end;
  }

  private get format(): Format {
    return decodeFormat(this.physicalGet(KEY_FORMAT), this.options.path);
  }

  setHasJournal(hasJournal: boolean): void {
    const version = hasJournal ? FORMAT_WITH_JOURNAL : FORMAT;
    this.physicalPut(KEY_FORMAT, encodeFormat({ ...this.format, version }));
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
    else this.physicalPut(key, this.appendIfShortLived(key, value) ?? value);
  }

  /** Appends a large short-lived value to the newest segment if it can, and returns its pointer. */
  private appendIfShortLived(key: Uint8Array, value: Uint8Array): Uint8Array | undefined {
    if (value.length < VALUE_BYTES_MIN || value.length > VALUE_BYTES_MAX || !contains(SHORT_LIVED, key))
      return undefined;
    this.shortLivedBytes += value.length;
    this.writeValueBytes += value.length;
    const { segments, log } = this;
    const hasRoom = segments && this.hasLogRoom(key.length + POINTER_BYTES, encodedBytesOf(value.length));
    return hasRoom ? segments.append(log!, key, value) : undefined;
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
      if (this.isSegmentFull) this.nextSegment();
      this.writeValueBytes = 0;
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
    if (buffer.bytes > loggedBytes && !log!.append(buffer.since(loggedBytes))) return this.commit();
    if (flushes) log?.flush();
    this.loggedBytes = buffer.bytes;
  }

  second(allowsSegments = false): void {
    const { log, segments } = this;
    const isBusy = this.shortLivedBytes >= BUSY_BYTES;
    this.shortLivedBytes = 0;
    if (this.logPauseSeconds > 0) this.logPauseSeconds--;
    if (log === undefined || this.isBroken) return;
    if (log.flushed < log.number) this.attempt(() => this.timed(() => log.flush()));
    const isDue = this.loggedBytes > 0 && ++this.uncommittedSeconds >= COMMIT_SECONDS;
    const freeBytes = freeBytesOf(this.options.path);
    const isShort = !log.takesRecords || freeBytes < (segments ? SEGMENTS_DISK_BYTES_MIN : DISK_BYTES_MIN);
    const isLost = (segments?.logs ?? [log]).some(one => one.isLost);
    if (isShort || isLost || (isDue && !this.attempt(() => this.commit()))) this.endLog();
    else if (allowsSegments && isBusy && !segments && freeBytes >= 2 * SEGMENTS_DISK_BYTES_MIN)
      this.nextSegment();
  }

  /** Returns the disk's free space plus the size of the file's reusable pages. */
  freeBytes(): number {
    return freeBytesOf(this.options.path) + this.file.sizes().unusedBytes;
  }

  fileSizes(): FileSizes {
    return this.file.sizes();
  }

  /** A snapshot has its own copy of the buffer, so it needs no commit and also works on a full disk. */
  snapshot(options?: SnapshotOptions): EngineSnapshot {
    assert(!this.writing, 'a snapshot is taken between writes');
    const committed = this.file.snapshot(options);
    const records = new WriteBuffer(committed, this.buffer.bytes);
    this.buffer.applyTo(records);
    const { segments } = this;
    const { lastCommit } = this.file;
    const resolve = (key: Uint8Array, stored: Uint8Array) => {
      if (segments === undefined || !contains(SHORT_LIVED, key)) return stored;
      assert(
        lastCommit === this.file.lastCommit,
        'a snapshot shows short-lived keys only until the next write',
      );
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

  /** Commits the buffer and deletes the log. After a failure, or without space, the log stays for the next start. */
  close(): Promise<void> {
    if (this.closing !== undefined) return this.closing;
    try {
      if (!this.isBroken) this.endLog();
    } finally {
      this.closeLog();
      this.closing = this.file.close();
    }
    return this.closing;
  }

  // -- Commits and the log -------------------------------------------------------------------------------------

  private get isBroken(): boolean {
    const isLogBroken = this.segments?.isBroken ?? this.log?.isBroken === true;
    return this.hasFailed || this.file.isBroken || isLogBroken;
  }

  /** Returns the data file in a transaction that includes the buffer. The buffer stays, because the commit may fail. */
  private transaction(): DataFile {
    const { file } = this;
    if (file.isWriting) return file;
    file.begin();
    this.buffer.applyTo(file);
    return file;
  }

  /** Commits the buffer. The next records begin at the start of the log, or behind the values of its segment. */
  private commit(): void {
    const { log } = this;
    if (this.segments === undefined) return this.commitAndRestart(log, 0);
    this.timed(() => log!.flush());
    this.commitFormat(log, log!.position);
  }

  /** Commits the buffer with a format record that says where the next records begin, or that there is no log. */
  private commitFormat(log?: RedoLog, position = 0, version = this.format.version): void {
    const start = log?.segment ? { segment: log.segment, position } : undefined;
    this.transaction().put(KEY_FORMAT, encodeFormat({ version, logId: log?.id, start }));
    this.commitAndRestart(log, position);
  }

  private commitAndRestart(log: RedoLog | undefined, position: number): void {
    const file = this.transaction();
    this.timed(() => file.commit());
    this.buffer.truncate(0);
    this.loggedBytes = this.uncommittedSeconds = 0;
    log?.restart(file.lastCommit, position);
  }

  /** Commits the buffer and the values that are left in a segment, which is then unused. */
  private commitValuesOf(segment: RedoLog): void {
    this.segments!.copyValues(segment, this.transaction());
    this.commit();
  }

  private timed(wait: () => void): void {
    const startedMs = performance.now();
    wait();
    this.waitedMs += performance.now() - startedMs;
  }

  private startLog(): void {
    const { path } = this.options;
    this.logPauseSeconds = LOG_RETRY_SECONDS;
    if (freeBytesOf(path) < DISK_BYTES_MIN + 2 * LOG_BYTES) return;
    const log = RedoLog.create(path, LOG_BYTES);
    this.log = log;
    if (log !== undefined && !this.attempt(() => this.commitFormat(log))) this.deleteLog();
  }

  private get isSegmentFull(): boolean {
    const { log } = this;
    if (this.segments === undefined || log?.takesRecords !== true) return false;
    const expectedBytes = Math.max(
      SEGMENT_FREE_SHARE * LOG_BYTES,
      Math.min(1.5 * this.writeValueBytes, LOG_BYTES / 3),
    );
    return log.freeBytes < expectedBytes + COMMIT_PAGES * this.pageBytes;
  }

  /** Continues in the oldest segment if it is unused or there are enough, and otherwise in a new one. */
  private nextSegment(): void {
    const { path } = this.options;
    const log = this.log!;
    const segments = this.segments ?? new LogSegments(path, log.id);
    const { logs } = segments;
    const isReused =
      logs.length >= SEGMENTS_MAX || (logs.length > 1 && segments.keysIn(logs[0]!, this.buffer).length === 0);
    const next = isReused ? logs[0] : RedoLog.create(path, LOG_BYTES, log.id, logs.length + 1);
    const commit = (next: RedoLog) => {
      this.timed(() => log.flush());
      segments.copyValues(next, this.transaction());
      this.commitFormat(next);
    };
    let isCommitted = false;
    try {
      isCommitted = next !== undefined && this.attempt(() => commit(next));
    } finally {
      if (!isCommitted && !isReused) next?.close();
    }
    if (!isCommitted) return this.endLog();
    segments.add(next!);
    this.segments = segments;
    this.log = next;
    if (log.segment === 0) log.delete();
  }

  /**
   * Commits the buffer and the values of the segments, and deletes the log. The emptiest segments go first, and make room
   * for the values of the others. If even the log's own space is not enough, the rest stays and takes no more records.
   */
  private endLog(): void {
    const { log, segments } = this;
    if (log === undefined) return;
    const commits = (commit: () => void) =>
      this.attempt(commit) || (this.attempt(() => log.shrink()) && this.attempt(commit));
    for (const older of segments?.emptiestFirst(this.buffer) ?? []) {
      if (older === log) continue;
      if (!commits(() => this.commitValuesOf(older))) return;
      segments!.delete(older);
    }
    const commitLast = () => {
      segments?.copyValues(log, this.transaction());
      this.commitFormat();
    };
    if (commits(commitLast)) this.deleteLog();
  }

  private closeLog(): void {
    (this.segments ?? this.log)?.close();
    this.log = this.segments = undefined;
  }

  /** Also deletes the files that a crash has left unused. */
  private deleteLog(): void {
    this.closeLog();
    for (const file of logFilesIn(this.options.path)) rmSync(file, { force: true });
  }

  /** Returns false if `step` runs out of space. Any other error is thrown, and ends the use of the engine. */
  private attempt(step: () => void): boolean {
    try {
      step();
      return true;
    } catch (error) {
      this.file.abort();
      if (isStorageFull(error)) return false;
      this.hasFailed = true;
      throw error;
    }
  }

  // -- Records as LMDB holds them, for this class and LongKeys -------------------------------------------------

  physicalGet(key: Uint8Array): Uint8Array | undefined {
    const stored = this.file.isWriting ? this.file.get(key) : this.buffer.get(key);
    return stored && (this.segments?.resolve(stored) ?? stored);
  }

  physicalScan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse: boolean): void {
    const { segments } = this;
    const visitStored: EntryVisitor =
      segments && overlap({ start, end }, SHORT_LIVED)
        ? (key, stored) => visit(key, segments.resolve(stored))
        : visit;
    this.scanning++;
    try {
      (this.file.isWriting ? this.file : this.buffer).scan(start, end, visitStored, reverse);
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
    const fits = this.hasRoom(changeBytes);
    this.changesLeft--;
    return fits ? this.buffer : this.transaction();
  }

  private hasRoom(changeBytes: number): boolean {
    assert(this.writing && this.scanning === 0, 'writes happen in a transaction and not in a scan');
    const { buffer } = this;
    if (this.log === undefined || this.file.isWriting) return false;
    const bufferBytes = buffer.bytes + CHANGE_HEAD_BYTES + changeBytes;
    return (
      this.changesLeft > 0 &&
      bufferBytes - this.loggedBytes <= RECORD_BYTES_MAX &&
      bufferBytes <= BUFFER_BYTES_MAX &&
      buffer.skippedBytes <= SKIPPED_BYTES_MAX &&
      this.hasLogRoom(changeBytes)
    );
  }

  /** `valueBytes` is the size of the records that the change needs before its own. */
  private hasLogRoom(changeBytes: number, valueBytes = 0): boolean {
    const { buffer, log } = this;
    const bufferBytes = buffer.bytes + CHANGE_HEAD_BYTES + changeBytes;
    const commitBytes = bufferBytes + (buffer.keys + COMMIT_PAGES) * this.pageBytes;
    return log !== undefined && valueBytes + bufferBytes - this.loggedBytes + commitBytes <= log.freeBytes;
  }
}
