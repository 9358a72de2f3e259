import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { isStorageFull, ShoalError } from '../../../common/base/errors.js';
import type { KvReader } from '../engine/engine.js';
import { RECORD_BYTES_MAX } from '../engine/redo-record.js';
import type { LogMode } from '../engine/write-actions.js';
import { fitsOneStep, WriteBack } from '../engine/write-back.js';
import { WriteBuffer } from '../engine/write-buffer.js';
import { compareKeys, copyOf } from '../keys.js';
import type { DataFile } from './data-file.js';
import { type DiskTimer, suitsDirectWrites } from './direct-writer.js';
import { decodeFormat, type Extent, encodeFormat, FORMAT, type Format, KEY_FORMAT } from './format.js';
import { type LogSource, replayLog } from './log-replay.js';
import { LogReserve } from './log-reserve.js';
import { LogSegments, SHORT_LIVED } from './log-segments.js';
import { readIfPresent } from './optional-files.js';
import { logFileOf, logFilesIn, RedoLog } from './redo-log.js';

/** The size of each file of the log. */
export const LOG_BYTES = 8 * 1024 * 1024; // @tiny 131072 524288
/** A buffer exceeds this size only while the log is stepped. */
export const SMALL_BUFFER_BYTES = 2 * 1024 * 1024; // @tiny 8192 65536
/** So many segments outlast the journal's records between two checkpoints, and as many bytes of Raft entries. */
const SEGMENTS_KEPT = 12; // @tiny 2 3

/** Says what becomes of the buffer when the log goes on in another segment. */
export type BufferAction = 'commit' | 'keep' | 'freeze';

/** Says how far the records of a write must get before it ends. */
export type Reach = 'memory' | 'kernel' | 'disk';

/**
 * An LMDB data file, the buffered changes that it lacks, and the redo log that has them. Each method leads from one state that
 * survives a power cut to another. write-policy.ts decides when they are called.
 *
 * | the log's `mode` | it consists of | the buffer reaches the data file |
 * | --- | --- | --- |
 * | absent | | with each write |
 * | plain | one file, which begins anew after each commit | in one commit |
 * | segmented | files that also keep short-lived values (log-segments.ts) | in one commit, at the latest when a segment is full |
 * | stepped | the same | in one commit, or by a write-back while the next buffer fills |
 *
 * A log only moves down this table, until it ends. While it is stepped, a replay also reads the *closed extents*, which are the
 * records of earlier segments. Between two steps, the data file alone is no whole state. A change only sets or removes its key,
 * so a replay gives the same result however many of the changes the file has.
 *
 * Invariants
 * - Between writes, a replay yields exactly what `buffer` shows.
 * - A buffer is frozen only between writes, and when its records are flushed. A step thus writes nothing that a crash could undo.
 * - A write-back makes extents obsolete only if the next buffer has begun in another segment. A buffer thus points only
 *   into segments that a replay reads, and into those that it has linked to. None of them is freed.
 * - A write-back leaves out keys that the next buffer has changed. That buffer's records are thus flushed before any extent is dropped.
 * - Every commit is flushed before the log is overwritten, with either durability.
 * - The format record names the log before its first record is written, and until its last one is committed. A missing
 *   file is thus an error, and older releases refuse the database.
 * - No write transaction of LMDB outlasts a call of the engine. A thread that is terminated within one hangs in the package's
 *   clean-up, and so does `process.exit` in the main thread.
 */
export class LoggedFile {
  readonly path: string;
  readonly file: DataFile;
  readonly reserve: LogReserve;
  /** Takes the changes, and shows them on top of the frozen buffer and the data file. */
  buffer: WriteBuffer;
  writeBack: WriteBack | undefined;
  /** The file that takes the records. While there are segments, it is the newest of them. */
  log: RedoLog | undefined;
  segments: LogSegments | undefined;
  /** The size of the buffer without the changes of the running write. */
  loggedBytes = 0;
  /** Rises whenever the buffer is committed or frozen. */
  bufferNumber = 0;
  waitedMs = 0;
  /** Holds the file of a plain log's first segment while that is being written. */
  private comingSegments: LogSegments | undefined;
  /** The closed extents, the oldest first, or undefined unless the log is stepped. */
  private closed: readonly Extent[] | undefined;
  /** The number of closed extents that the write-back makes obsolete. */
  private frozenExtents = 0;
  /** The segments that the buffer has linked to, and those of the frozen buffer. */
  private linked = new Set<number>();
  private frozenLinked = new Set<number>();
  /** The buffer that was written back last. Reusing its memory spares full collections, and keeps malloc from hoarding. */
  private unusedBuffer: WriteBuffer | undefined;
  private readonly capacityBytes: number;
  private readonly directTimer: DiskTimer | undefined;
  private hasFailed = false;

  /** Each buffer begins with the memory `capacityBytes`. Only writes that wait for the disk anyway may bypass the page cache. */
  constructor(path: string, file: DataFile, capacityBytes: number, waitsForDisk: boolean) {
    this.directTimer = waitsForDisk && suitsDirectWrites(path) ? wait => this.timed(wait) : undefined;
    this.capacityBytes = capacityBytes;
    this.path = path;
    this.file = file;
    this.reserve = new LogReserve(path);
    this.buffer = new WriteBuffer(file, capacityBytes);
  }

  /** A read-only file has no `log`, and reports a plain one as absent. */
  get mode(): LogMode {
    if (this.closed !== undefined) return 'stepped';
    if (this.segments !== undefined) return 'segmented';
    return this.log === undefined ? 'absent' : 'plain';
  }

  get isBroken(): boolean {
    const isLogBroken = this.segments?.isBroken ?? this.log?.isBroken === true;
    return this.hasFailed || this.file.isBroken || isLogBroken;
  }

  /** Shows all changes, with pointers as they are stored. */
  get reader(): KvReader {
    return this.file.isWriting ? this.file : this.buffer;
  }

  /** The size of the running write's changes in the buffer. */
  get unloggedBytes(): number {
    return this.buffer.bytes - this.loggedBytes;
  }

  /** The part of the log that has been used since the buffer was empty. */
  get bufferLogBytes(): number {
    const { log, closed, frozenExtents } = this;
    return ((closed?.length ?? 0) - frozenExtents) * LOG_BYTES + (log ? log.position - log.start : 0);
  }

  /** Only the version is current in a record that a write has buffered. Each commit renews the rest. */
  get format(): Format {
    return decodeFormat(this.reader.get(KEY_FORMAT), this.path);
  }

  /** Replays the log, if there is one. It takes no records until `nextSegment` has continued it. */
  open(isReadOnly: boolean): void {
    const { path, file } = this;
    if (file.lastCommit === 0) return this.commitAll(undefined, 0, undefined, FORMAT);
    const { format } = this;
    const { version, logId, start, closed } = format;
    file.checkLastCommit();
    if (logId === undefined) {
      if (isReadOnly) return;
      if (version < FORMAT) this.commitAll(undefined, 0, undefined, FORMAT);
      return this.deleteLog();
    }
    const source: LogSource = {
      read: name => readIfPresent(join(path, name)),
      damaged: (name, damage) => {
        throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${join(path, name)}: ${damage}`);
      },
    };
    const { count, end } = replayLog(format, file.lastCommit, source, this.buffer);
    this.loggedBytes = this.buffer.bytes;
    this.closed = closed;
    this.segments = start && new LogSegments(path, logId, this.directTimer);
    if (isReadOnly) return;
    const extent = { segment: 0, position: 0, commit: file.lastCommit, ...start, count };
    this.log = RedoLog.reopen(path, logId, extent, end);
    this.segments?.recover(closed ?? [], this.log, this.buffer);
    for (const log of this.logs)
      if (this.segments?.keysIn(log, this.buffer).some(key => this.buffer.hasChanged(key)))
        this.linked.add(log.segment);
    this.reserve.recover();
    this.deleteUnusedFiles();
  }

  // -- Writes --------------------------------------------------------------------------------------------------

  /** Logs the changes of the running write, or commits them if the log has no space. */
  append(reach: Reach): void {
    if (this.unloggedBytes > 0 && !this.appendChanges(this.buffer.since(this.loggedBytes)))
      return this.commit();
    if (reach === 'disk') this.log?.flush();
    else if (reach === 'kernel') this.log?.endWrite();
    this.loggedBytes = this.buffer.bytes;
  }

  private appendChanges(changes: Uint8Array): boolean {
    if (changes.length <= Math.min(RECORD_BYTES_MAX, this.log!.freeBytes)) return this.log!.append(changes);
    if (this.mode !== 'stepped') return false;
    for (let done = 0; ;) {
      done = this.log!.appendFragments(changes, done);
      if (done === changes.length) return true;
      if (!this.log!.takesRecords || !this.nextSegment('keep')) return false;
    }
  }

  /** Returns the pointer that `other` holds, for `key` to hold it too, or undefined if it has none that can be shared. */
  link(key: Uint8Array, other: Uint8Array): Uint8Array | undefined {
    const stored = this.segments && this.reader.get(other);
    const segment = stored && this.segments!.link(key, stored);
    if (segment === undefined) return undefined;
    this.linked.add(segment);
    return copyOf(stored!);
  }

  /** Undoes the running write. */
  undo(): void {
    this.file.abort();
    this.buffer.truncate(this.loggedBytes);
  }

  flush(): void {
    const log = this.log!;
    if (log.flushed < log.number) this.timed(() => log.flush());
  }

  // -- Commits -------------------------------------------------------------------------------------------------

  /** Returns the data file in a transaction that includes the buffers. They stay, because the commit may fail. */
  transaction(): DataFile {
    const { file } = this;
    if (file.isWriting) return file;
    file.begin();
    this.writeBack?.applyRestTo(file);
    this.buffer.applyTo(file);
    return file;
  }

  /** Commits the buffers. The next records begin at the start of the log, or behind the values of its segment. */
  commit(): void {
    if (this.segments === undefined) return this.commitAll(this.log, 0);
    this.flush();
    this.commitAll(this.log, this.log!.position, this.closed && []);
  }

  /** Commits the buffers with a format record that says where the next records begin, or that there is no log. */
  private commitAll(log: RedoLog | undefined, position: number, closed?: [], version?: number): void {
    this.transaction();
    this.commitFormat(log, { position, commit: this.file.lastCommit + 1 }, closed, version);
    log?.restart(this.file.lastCommit, position);
    this.endWriteBack();
    this.buffer.truncate(0);
    this.linked.clear();
    this.loggedBytes = 0;
    this.bufferNumber++;
  }

  /** Commits the open transaction. A replay then reads `closed`, and the records of `log` from `start` on. */
  private commitFormat(
    log: RedoLog | undefined,
    { position, commit }: Pick<Extent, 'position' | 'commit'>,
    closed: readonly Extent[] | undefined,
    version = this.format.version,
  ): void {
    const start = log?.segment ? { segment: log.segment, position, commit } : undefined;
    this.file.put(KEY_FORMAT, encodeFormat({ version, logId: log?.id, start, closed }));
    this.timed(() => this.file.commit());
    this.closed = closed;
  }

  /** Commits the next step of the write-back. Returns false if there is no space. */
  step(share = 1): boolean {
    const log = this.log!;
    return this.attempt(() => {
      this.file.begin();
      this.writeBack!.step(this.file, share, isLast => {
        if (isLast) this.flush();
        this.commitFormat(log, log.extent, this.closed!.slice(isLast ? this.frozenExtents : 0));
        if (isLast) this.endWriteBack();
      });
    });
  }

  private freeze(extents: number): void {
    // The data file must not keep an outdated pointer into a segment, or an outdated format record.
    const isReplaced = (key: Uint8Array) =>
      compareKeys(key, SHORT_LIVED.end) >= 0 && this.buffer.hasChanged(key);
    this.writeBack = new WriteBack(this.buffer, isReplaced);
    this.frozenExtents = extents;
    [this.frozenLinked, this.linked] = [this.linked, new Set()];
    this.buffer = new WriteBuffer(this.buffer, this.capacityBytes, this.unusedBuffer);
    this.unusedBuffer = undefined;
    this.loggedBytes = 0;
    this.bufferNumber++;
  }

  private endWriteBack(): void {
    this.unusedBuffer = this.writeBack?.buffer;
    this.writeBack = undefined;
    this.frozenExtents = 0;
    this.frozenLinked.clear();
    this.buffer.below = this.file;
  }

  /** Frees the memory that a small buffer does not need. Call it once a second. */
  trim(): void {
    this.buffer.trim();
    if (this.buffer.bytes < SMALL_BUFFER_BYTES) this.unusedBuffer = undefined;
  }

  // -- The log's files -----------------------------------------------------------------------------------------

  startLog(): void {
    const log = RedoLog.create(this.path, LOG_BYTES);
    this.log = log;
    if (log !== undefined && !this.attempt(() => this.commitAll(log, 0))) this.deleteLog();
  }

  /**
   * Continues the log in another segment. Returns false if there is no space. `keep` and `freeze` make the log stepped, and
   * only `keep` is allowed within a write.
   */
  nextSegment(buffer: BufferAction): boolean {
    const log = this.log!;
    const segments = this.segments ?? this.takeComingSegments().add(log);
    const closed = [...(this.closed ?? []), log.extent];
    const freed = this.segmentToFree(segments, closed);
    const next = freed?.isReusable ? freed : segments.create(LOG_BYTES);
    if (next === undefined) return false;
    let isCommitted = false;
    try {
      isCommitted = this.attempt(() => {
        this.flush();
        if (buffer === 'commit') this.transaction();
        else this.file.begin();
        if (freed) segments.copyValues(freed, this.loggedReader, this.file);
        this.commitSegment(next, buffer === 'commit' ? undefined : closed);
      });
    } finally {
      if (!isCommitted && next !== freed) next.close();
    }
    if (!isCommitted) return false;
    this.segments = segments.continueIn(next, log);
    this.log = next;
    if (freed && freed !== next) segments.delete(freed);
    if (buffer === 'commit' && log.segment === 0) segments.delete(log);
    if (buffer === 'freeze') this.freeze(closed.length);
    return true;
  }

  /** Writes a piece of the next segment's file, if the disk is too slow to create that at once. */
  prepareSegment(): void {
    const segments = this.segments ?? this.comingSegments;
    if (segments?.wantsSpare) this.timed(() => segments.fillSpare(LOG_BYTES));
  }

  /** Writes the file of a plain log's first segment. Returns false if the disk is so slow that the log should stay plain for now. */
  prepareFirstSegment(): boolean {
    if (this.segments !== undefined) return true;
    this.comingSegments ??= new LogSegments(this.path, this.log!.id, this.directTimer);
    return this.comingSegments.completeSpare(LOG_BYTES);
  }

  private takeComingSegments(): LogSegments {
    const segments = this.comingSegments ?? new LogSegments(this.path, this.log!.id, this.directTimer);
    this.comingSegments = undefined;
    return segments;
  }

  /** Returns the oldest segment that no replay needs, if no key points into it or there are enough segments. */
  private segmentToFree(segments: LogSegments, closed: readonly Extent[]): RedoLog | undefined {
    const needed = [...closed.map(({ segment }) => segment), ...this.linked, ...this.frozenLinked];
    const oldest = segments.logs.find(({ segment }) => !needed.includes(segment));
    if (oldest === undefined || segments.logs.length >= SEGMENTS_KEPT) return oldest;
    return segments.keysIn(oldest, this.loggedReader).length === 0 ? oldest : undefined;
  }

  /** Hides a running write, which may still fail, so that the values that it has removed stay. */
  private get loggedReader(): KvReader {
    return this.unloggedBytes > 0 ? this.buffer.below : this.buffer;
  }

  /** Commits the open transaction, and lets the next records begin in `next`. Without `closed`, that transaction has the buffers. */
  private commitSegment(next: RedoLog, closed: readonly Extent[] | undefined): void {
    if (closed === undefined) return this.commitAll(next, 0, this.closed && []);
    this.commitFormat(next, { position: 0, commit: this.file.lastCommit + 1 }, closed);
    next.restart(this.file.lastCommit, 0);
  }

  /**
   * Commits the buffers and the values of the segments, and deletes the log. If even the log's own space is not enough, the
   * rest stays and takes no more records. A stepped log also stays if the time `dueMs` passes.
   */
  endLog(dueMs = Number.POSITIVE_INFINITY): void {
    if (this.log !== undefined && this.segments !== undefined) this.flush();
    while (this.log !== undefined && (this.mode !== 'stepped' || performance.now() <= dueMs))
      if (!this.stepTowardsEnd() && !(this.makeRoom() && this.stepTowardsEnd())) return;
  }

  /**
   * Makes the next commit of `endLog`, and returns false if there is no space. Writes may come between two calls. The emptiest
   * segments go first, and make room for the values of the others.
   */
  stepTowardsEnd(share = 1): boolean {
    const { segments } = this;
    const log = this.log!;
    if (segments !== undefined) this.flush();
    if (this.mode === 'stepped' && (this.writeBack !== undefined || !fitsOneStep(this.buffer))) {
      // The newest extent goes on, so this write-back makes none obsolete. The commits below do that.
      if (this.writeBack === undefined) this.freeze(0);
      return this.step(share);
    }
    const older = segments?.emptiestFirst(this.buffer).find(one => one !== log);
    if (older !== undefined) {
      if (!this.attempt(() => this.commitValuesOf(older))) return false;
      segments!.delete(older);
      return true;
    }
    const isCommitted = this.attempt(() => {
      segments?.copyValues(log, this.buffer, this.transaction());
      this.commitAll(undefined, 0);
    });
    if (isCommitted) this.deleteLog();
    return isCommitted;
  }

  private makeRoom(): boolean {
    this.reserve.release();
    return this.attempt(() => this.log!.shrink());
  }

  /** Commits the buffers and the values that are left in a segment, which is then unused. */
  private commitValuesOf(segment: RedoLog): void {
    this.segments!.copyValues(segment, this.buffer, this.transaction());
    this.commit();
  }

  private closeLog(): void {
    (this.segments ?? this.log)?.close();
    this.comingSegments?.close();
    this.log = this.segments = this.comingSegments = undefined;
  }

  private deleteLog(): void {
    this.closeLog();
    this.deleteUnusedFiles();
    this.reserve.release();
  }

  /** The open files of the log, the oldest first. */
  get logs(): RedoLog[] {
    return this.segments?.logs ?? (this.log ? [this.log] : []);
  }

  private deleteUnusedFiles(): void {
    const used = this.logs.map(({ segment }) => join(this.path, logFileOf(segment)));
    for (const file of logFilesIn(this.path)) if (!used.includes(file)) rmSync(file, { force: true });
  }

  close(): Promise<void> {
    this.closeLog();
    return this.file.close();
  }

  /** Calls may be nested. */
  private timed(wait: () => void): void {
    const [startedMs, beforeMs] = [performance.now(), this.waitedMs];
    wait();
    this.waitedMs = beforeMs + performance.now() - startedMs;
  }

  /** Returns false if `step` runs out of space. Any other error is thrown, and ends the use of the file. */
  attempt(step: () => void): boolean {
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
}
