import { performance } from 'node:perf_hooks';
import { encodedBytesOf, POINTER_BYTES, RECORD_BYTES_MAX } from '../engine/redo-record.js';
import {
  actionAfterWrite,
  actionOfSecond,
  BUFFER_SECONDS,
  BULK_BYTES,
  type BufferAge,
  NEW_BUFFER,
  type SecondAction,
} from '../engine/write-actions.js';
import { fitsOneStep, isDense } from '../engine/write-back.js';
import { CHANGE_HEAD_BYTES } from '../engine/write-buffer.js';
import { freeBytesOf } from './disk.js';
import {
  type BufferAction,
  LOG_BYTES,
  type LoggedFile,
  type Reach,
  SMALL_BUFFER_BYTES,
} from './logged-file.js';

const MIB = 1024 * 1024;

/** A buffer is full at this size, at this share of the store's memory, or with so many segments. */
const BUFFER_BYTES_MAX = 32 * 1024 * 1024; // @tiny 16384 131072
const MEMORY_SHARE = 1 / 64;
const BUFFER_SEGMENTS = 6; // @tiny 1 2
/** A second with fewer changes is quiet. */
const QUIET_BYTES = 1024;

/** A write-back that lags by the first share of a buffer slows the store, and by the second it stops all writes. */
const SLOWING_LAG = 1 / 8;
const STOPPING_LAG = 1 / 4;
/** The second share has at least this size in memory, so that one large turn does not reach it. */
const STOPPING_BYTES_MIN = 2 * SMALL_BUFFER_BYTES;
/** No further step begins after this time, so that writes and Raft's messages get their turn. */
const STEPS_MS = 25;
/** Steps that wait longer for the disk shrink, down to this share, because a round of Raft meets several of them. */
const STEP_WAIT_MS = 100;
const STEP_SHARE_MIN = 1 / 4;

/** A larger write is committed, however many pages that dirties. */
const WRITE_BYTES_MAX = 32 * MIB;
/** A commit dirties about this many pages besides those of its keys: the upper levels and the free list. */
const COMMIT_PAGES = 32;
/** A write-back needs so many spare pages, because LMDB reuses those of a step only two commits later. */
const STEP_PAGES = 768;
/** The room for page splits is rarely needed, so it takes at most this share of the free space, and still counts as free. */
const SPLIT_ROOM_SHARE_MAX = 1 / 4;
/** A log that winds down writes this many bytes for each that it takes, and so comes to an end under any load. */
const WIND_DOWN_RATIO = 2;

/** The log gets segments once a second has brought so many bytes of values that could stay in them. */
const BUSY_BYTES = 512 * 1024; // @tiny 1 4096
/** The next segment takes over when less than this share of a segment is left, or too little for a write like the last. */
const SEGMENT_FREE_SHARE = 1 / 8;
const LOG_RETRY_SECONDS = 60;

/** The free disk space that each of these needs. Large buffers give way first, so that the segments can end quickly. */
const DISK_BYTES_MIN = {
  log: 64 * MIB,
  segments: 256 * MIB,
  largeBuffers: 320 * MIB,
  reserve: 448 * MIB,
  firstSegment: 512 * MIB,
};

function bufferBytesMaxFor(memoryBytes: number): number {
  return Math.min(BUFFER_BYTES_MAX, Math.max(SMALL_BUFFER_BYTES, MEMORY_SHARE * memoryBytes));
}

function fullCapacityOf(bufferBytesMax: number): number {
  return Math.ceil((1 + STOPPING_LAG) * bufferBytesMax);
}

/** Returns the memory with which a buffer begins. In a small store that is all of it, because growing leaves the old memory resident. */
export function initialCapacityFor(memoryBytes = Number.POSITIVE_INFINITY): number {
  const fullBytes = fullCapacityOf(bufferBytesMaxFor(memoryBytes));
  return fullBytes <= 3 * SMALL_BUFFER_BYTES ? fullBytes : SMALL_BUFFER_BYTES;
}

interface WindDown {
  /** The steps must write this much to make up for the writes since the wind-down began. */
  owedBytes: number;
  /** True once the disk was full, and the reserve has been released. */
  isOutOfSpace: boolean;
}

/**
 * Decides when the changes of a `LoggedFile` reach its data file. No decision affects what survives a crash.
 *
 * A commit flushes twice, and writes a page for each scattered key. A buffer is therefore committed at once only if that is
 * *cheap*: it fits into one step, and dirties no more than the log has taken. That holds for an idle store, for a few busy keys
 * and for long queues. Any other buffer grows until it is full, and is written back at the pace at which the next one fills.
 * On a nearly full disk, the buffer stays small instead, whatever its commits cost.
 *
 * When space gets short, the log *winds down*: it ends in steps, between which it still takes writes. The reserve has room for
 * the buffered changes, and is given back if the disk fills up suddenly. Only a log that cannot make another write durable
 * ends in one call. While space is short there is no log, and every write is committed.
 */
export class WritePolicy {
  private readonly data: LoggedFile;
  private readonly pageBytes: number;
  private readonly bufferBytesMax: number;
  private stepShare = 1;
  /** The pages in use, of which a commit can dirty each only once. It is not renewed while the log is stepped. */
  private filePages = 0;
  private allowsSteps = false;
  /** The free space as of the last second, without the growth of the reserve since. */
  private diskBytes: number;
  /** The most that the reserve has needed without room for page splits. */
  private basicReserveBytes = 0;
  /** The write-back is complete when the next buffer has this fill. */
  private dueFill = 1;
  /** True if the frozen buffer was hurried, or would gain nothing by waiting. */
  private isEager = false;
  /** The age of the buffer with this number. */
  private aged = { bufferNumber: 0, age: NEW_BUFFER };
  /** The size of this second's changes, and of its values that could stay in segments. */
  private changedBytes = 0;
  private shortLivedBytes = 0;
  /** The size of such values in the running or the last write. */
  private writeValueBytes = 0;
  /** The time until a write tries again to start a log. */
  private logPauseSeconds = 0;
  /** Exists from the moment at which the log winds down until it has ended. */
  private windDown: WindDown | undefined;

  constructor(data: LoggedFile, memoryBytes = Number.POSITIVE_INFINITY) {
    this.data = data;
    this.pageBytes = data.file.sizes().pageBytes;
    this.diskBytes = freeBytesOf(data.path);
    this.bufferBytesMax = bufferBytesMaxFor(memoryBytes);
  }

  /** Writes a replayed buffer back while the store serves. If it is small, or the disk or the memory is full, the log ends. */
  afterReplay(): void {
    const { data } = this;
    const hasRoom = this.nextDueFill > SLOWING_LAG && this.diskBytes >= DISK_BYTES_MIN.log;
    if (this.isStepped && hasRoom && !fitsOneStep(data.buffer)) this.nextSegment('freeze');
    else this.endLog();
  }

  // -- Writes --------------------------------------------------------------------------------------------------

  beforeWrite(): void {
    const { data } = this;
    if (data.mode === 'absent' && this.logPauseSeconds === 0) {
      this.logPauseSeconds = LOG_RETRY_SECONDS;
      if (freeBytesOf(data.path) >= DISK_BYTES_MIN.log + 2 * LOG_BYTES) data.startLog();
    }
    if (this.isWindingDown) this.takeLastSteps();
    else this.takeDueSteps();
    if (data.segments === undefined) data.prepareSegment();
    else if (data.log!.takesRecords) this.makeRoom();
    this.writeValueBytes = 0;
    if (data.mode === 'absent' || data.mode === 'stepped') return;
    const { fileBytes, unusedBytes } = data.file.sizes();
    this.filePages = (fileBytes - unusedBytes) / this.pageBytes;
  }

  /** Returns true if the buffer takes a change. Otherwise the rest of the write goes to LMDB. */
  buffers(changeBytes: number): boolean {
    const { log, file, unloggedBytes } = this.data;
    if (log?.takesRecords !== true || file.isWriting) return false;
    if (!this.mayStep) return this.staysSmall(CHANGE_HEAD_BYTES + changeBytes);
    if (changeBytes >= 4 * BULK_BYTES && this.isCheap(changeBytes)) return false;
    return unloggedBytes + changeBytes <= WRITE_BYTES_MAX;
  }

  /** Counts a short-lived value, and returns true if the newest segment takes it. */
  keepsInSegment(keyBytes: number, valueBytes: number): boolean {
    const { segments, log } = this.data;
    this.shortLivedBytes += valueBytes;
    this.writeValueBytes += valueBytes;
    if (segments === undefined || log === undefined) return false;
    const otherBytes = this.isStepped ? 0 : this.logBytesFor(CHANGE_HEAD_BYTES + keyBytes + POINTER_BYTES);
    return encodedBytesOf(valueBytes) + otherBytes <= log.freeBytes;
  }

  /** Logs or commits the changes of the running write. */
  store(reach: Reach): void {
    const { data } = this;
    const { mode, file, buffer, loggedBytes, unloggedBytes } = data;
    this.changedBytes += unloggedBytes;
    if (this.windDown) this.windDown.owedBytes += WIND_DOWN_RATIO * unloggedBytes;
    const action = actionAfterWrite({
      mode,
      isInTransaction: file.isWriting,
      bytes: unloggedBytes,
      hasGrown: Math.floor(buffer.bytes / SMALL_BUFFER_BYTES) > Math.floor(loggedBytes / SMALL_BUFFER_BYTES),
      allowsSteps: this.allowsSteps,
      isSmallStore: this.filePages <= 2 * COMMIT_PAGES && unloggedBytes <= RECORD_BYTES_MAX,
      staysSmall: () => this.staysSmall(0),
      isCheap: () => this.isCheap(),
    });
    if (action === 'commit' || (action === 'make-stepped' && !this.makeStepped())) return data.commit();
    if (action === 'enlarge-buffer') buffer.reserve(fullCapacityOf(this.bufferBytesMax));
    data.append(reach);
  }

  private makeStepped(): boolean {
    return this.data.prepareFirstSegment() && this.data.nextSegment('keep');
  }

  private get isStepped(): boolean {
    return this.data.mode === 'stepped';
  }

  private get mayStep(): boolean {
    return this.allowsSteps || this.isStepped;
  }

  /** Returns true if a log that is not stepped can take the running write with `moreBytes`. */
  private staysSmall(moreBytes: number): boolean {
    const { buffer, log, unloggedBytes } = this.data;
    return (
      unloggedBytes + moreBytes <= RECORD_BYTES_MAX &&
      buffer.bytes + moreBytes <= SMALL_BUFFER_BYTES &&
      this.logBytesFor(moreBytes) <= log!.freeBytes
    );
  }

  /** Returns the space for the record of the running write, and for a commit of the whole buffer. */
  private logBytesFor(moreBytes: number): number {
    const { buffer, unloggedBytes } = this.data;
    const pages = Math.min(buffer.keys, 2 * (this.filePages + buffer.liveBytes / this.pageBytes));
    return unloggedBytes + buffer.bytes + 2 * moreBytes + (pages + COMMIT_PAGES) * this.pageBytes;
  }

  private isCheap(moreBytes = 0): boolean {
    const { buffer, writeBack, bufferLogBytes, unloggedBytes } = this.data;
    const pages = (bufferLogBytes + unloggedBytes + moreBytes) / this.pageBytes;
    return writeBack === undefined && fitsOneStep(buffer, unloggedBytes) && isDense(buffer, pages);
  }

  // -- Between writes ------------------------------------------------------------------------------------------

  second(): void {
    const { data } = this;
    const { mode, log, buffer, writeBack } = data;
    const [isBusy, isQuiet] = [this.shortLivedBytes >= BUSY_BYTES, this.changedBytes < QUIET_BYTES];
    this.shortLivedBytes = this.changedBytes = 0;
    this.diskBytes = freeBytesOf(data.path);
    this.allowsSteps = this.spaceBytes >= DISK_BYTES_MIN.firstSegment;
    if (this.logPauseSeconds > 0) this.logPauseSeconds--;
    data.trim();
    if (mode === 'absent' || log === undefined) return;
    data.flush();
    const isShort =
      this.diskBytes < DISK_BYTES_MIN.log || (mode !== 'plain' && this.spaceBytes < DISK_BYTES_MIN.segments);
    if (!isShort && !this.isWindingDown) this.trimReserve();
    const { action, age } = actionOfSecond(
      {
        mode,
        isUnusable: !log.takesRecords || data.logs.some(one => one.isLost),
        isDiskShort: isShort || this.isWindingDown,
        hasWriteBack: writeBack !== undefined,
        isLarge: mode === 'stepped' && (writeBack !== undefined || !fitsOneStep(buffer)),
        lacksSpace: this.lacksSpace,
        keys: buffer.keys,
        isQuiet,
        wantsSegments: isBusy && this.allowsSteps,
      },
      this.age,
    );
    this.age = age;
    this.perform(action);
  }

  private perform(action: SecondAction): void {
    const { data } = this;
    if (action === 'end-log') this.endLog();
    else if (action === 'wind-down') this.takeLastSteps();
    else if (action === 'step') this.takeDueSteps(this.age.seconds / BUFFER_SECONDS);
    else if (action === 'freeze') this.nextSegment('freeze');
    else if (action === 'begin-segments' && data.prepareFirstSegment()) this.nextSegment();
    else if (action === 'commit' && !data.attempt(() => data.commit())) this.ranOutOfSpace();
  }

  /** Makes the buffers due, and writes them back as fast as the writes allow. */
  hurry(): void {
    this.age = { ...this.age, isHurried: true };
  }

  private get age(): BufferAge {
    return this.aged.bufferNumber === this.data.bufferNumber ? this.aged.age : NEW_BUFFER;
  }

  private set age(age: BufferAge) {
    this.aged = { bufferNumber: this.data.bufferNumber, age };
  }

  /** True if changes arrive faster than the disk takes them. */
  get isBehind(): boolean {
    return this.isWindingDown ? this.windDown!.owedBytes > 0 : this.lagAt(this.fill) > SLOWING_LAG;
  }

  /** The share by which the buffer is full, in memory or in the log. */
  private get fill(): number {
    return this.fillWithout(0);
  }

  /** The fill to which STOPPING_LAG applies. */
  private get boundedFill(): number {
    return this.fillWithout(this.stoppingBytes - STOPPING_LAG * this.bufferBytesMax);
  }

  private get stoppingBytes(): number {
    return Math.max(STOPPING_BYTES_MIN, STOPPING_LAG * this.bufferBytesMax);
  }

  private fillWithout(bytes: number): number {
    const { buffer, bufferLogBytes } = this.data;
    return Math.max(
      (buffer.bytes - bytes) / this.bufferBytesMax,
      bufferLogBytes / (BUFFER_SEGMENTS * LOG_BYTES),
    );
  }

  /** An oversized buffer leaves less room for the next, so that the two together stay bounded. */
  private get nextDueFill(): number {
    return Math.min(1, 2 - this.boundedFill / (1 + STOPPING_LAG));
  }

  private lagAt(fill: number): number {
    const { writeBack, log } = this.data;
    return writeBack && log!.takesRecords ? fill / this.dueFill - writeBack.progress : 0;
  }

  /** Age makes steps due only once a second, so that a burst after a quiet time does not wait for them. */
  private takeDueSteps(progressByAge = 0): void {
    const { data } = this;
    if (data.writeBack === undefined || !data.log!.takesRecords) return;
    const untilMs = performance.now() + STEPS_MS;
    for (let isFirst = true; data.writeBack !== undefined; isFirst = false) {
      const isOld = progressByAge > data.writeBack.progress;
      if (!this.isEager && !this.age.isHurried && !isOld && this.lagAt(this.fill) <= 0) return;
      if (!isFirst && performance.now() >= untilMs && this.lagAt(this.boundedFill) <= STOPPING_LAG) return;
      if (!this.takeStep(share => data.step(share))) return this.ranOutOfSpace();
    }
  }

  /** Takes a step, and adapts the size of the next one to its duration. Returns false if there is no space. */
  private takeStep(step: (share: number) => boolean): boolean {
    const { waitedMs } = this.data;
    if (!step(this.stepShare)) return false;
    const growth = Math.min(1.25, STEP_WAIT_MS / (this.data.waitedMs - waitedMs));
    this.stepShare = Math.max(STEP_SHARE_MIN, Math.min(1, growth * this.stepShare));
    return true;
  }

  /** Replaces a full segment or a full buffer, and lets the reserve follow the buffers. */
  private makeRoom(): void {
    const { log, buffer, writeBack, reserve } = this.data;
    const { isStepped } = this;
    // A value that does not fit beside the room for the buffer's pages would go to the data file, in a commit of its own.
    const bufferBytes = this.allowsSteps && !isStepped ? buffer.bytes + buffer.keys * this.pageBytes : 0;
    const writeBytes =
      Math.min(1.5 * this.writeValueBytes + bufferBytes, LOG_BYTES / 3) + COMMIT_PAGES * this.pageBytes;
    const isSegmentFull = log!.freeBytes < Math.max(SEGMENT_FREE_SHARE * LOG_BYTES, writeBytes);
    if (isSegmentFull) return this.nextSegment();
    if (this.isWindingDown) return;
    this.data.prepareSegment();
    if (!isStepped) return;
    if (writeBack === undefined && this.fill >= 1) return this.nextSegment();
    const { bytes } = reserve;
    this.basicReserveBytes = Math.max(this.basicReserveBytes, this.neededBytes);
    if (this.spaceBytes < DISK_BYTES_MIN.reserve || bytes >= this.reserveBytes) return;
    this.diskBytes = reserve.growTowards(this.reserveBytes) ? this.diskBytes - (reserve.bytes - bytes) : 0;
  }

  private nextSegment(action = this.actionAtNextSegment()): void {
    if (action === 'freeze') {
      this.dueFill = Math.max(SLOWING_LAG, this.nextDueFill);
      this.isEager = this.age.isHurried || this.fillsItsPages;
    }
    if (!this.data.nextSegment(action)) this.ranOutOfSpace();
  }

  private actionAtNextSegment(): BufferAction {
    if (!this.mayStep || this.isCheap()) return 'commit';
    return this.data.writeBack === undefined && (this.fill >= 1 || this.fillsItsPages) ? 'freeze' : 'keep';
  }

  private get fillsItsPages(): boolean {
    const { buffer } = this.data;
    return isDense(buffer, buffer.liveBytes / this.pageBytes);
  }

  // -- Disk space ----------------------------------------------------------------------------------------------

  /** Returns the disk's free space, the file's reusable pages, and the part of the reserve that no buffered change needs. */
  freeBytes(): number {
    const { path, file } = this.data;
    // The space of the released reserve belongs to the buffered changes.
    if (this.isWindingDown && this.windDown!.isOutOfSpace) return 0;
    return freeBytesOf(path) + file.sizes().unusedBytes + this.unusedReserveBytes;
  }

  get unusedReserveBytes(): number {
    return Math.max(0, this.data.reserve.bytes - this.pendingBytes);
  }

  /** The free space with the reserve's room for page splits. */
  private get spaceBytes(): number {
    return this.diskBytes + Math.max(0, this.data.reserve.bytes - this.basicReserveBytes);
  }

  /** The space that the buffered changes take in the data file, whose pages are at least half full. */
  private get pendingBytes(): number {
    const { buffer, writeBack } = this.data;
    return 2 * (buffer.liveBytes + (writeBack?.buffer.liveBytes ?? 0));
  }

  /** The further growth of the data file if each scattered key splits a full page, as it does after a compaction. */
  private get splitBytes(): number {
    const { buffer, writeBack, file } = this.data;
    const { fileBytes, unusedBytes } = file.sizes();
    const keys = buffer.index.scattered + (writeBack?.buffer.index.scattered ?? 0);
    return Math.max(0, Math.min(keys * this.pageBytes, fileBytes - unusedBytes) - unusedBytes);
  }

  /** The space that a write-back needs if no page splits. */
  private get neededBytes(): number {
    const { buffer, writeBack } = this.data;
    const keys = buffer.keys + (writeBack?.buffer.keys ?? 0);
    return this.pendingBytes + (Math.min(keys, STEP_PAGES) + COMMIT_PAGES) * this.pageBytes;
  }

  private get reserveBytes(): number {
    return this.neededBytes + Math.min(this.splitBytes, SPLIT_ROOM_SHARE_MAX * this.spaceBytes);
  }

  /** Gives back the room for page splits that exceeds its share of a fuller disk, unless the buffered keys may need it. */
  private trimReserve(): void {
    const { reserve } = this.data;
    const { bytes } = reserve;
    if (bytes === 0) this.basicReserveBytes = 0;
    const keptBytes = this.basicReserveBytes + SPLIT_ROOM_SHARE_MAX * this.spaceBytes;
    if (bytes > keptBytes) reserve.shrinkTo(Math.max(keptBytes, this.neededBytes + this.splitBytes));
    this.diskBytes += bytes - reserve.bytes;
  }

  private get lacksSpace(): boolean {
    const { bytes } = this.data.reserve;
    if (this.splitBytes > this.diskBytes + bytes) return true;
    return this.spaceBytes < DISK_BYTES_MIN[bytes >= this.reserveBytes ? 'largeBuffers' : 'reserve'];
  }

  /** Makes room after a commit has failed, or a segment could not be created. Call it between writes. */
  ranOutOfSpace(): void {
    const { reserve, log } = this.data;
    if (reserve.bytes === 0 || log?.takesRecords !== true) return this.endLog();
    reserve.release();
    this.beginWindDown().isOutOfSpace = true;
  }

  /** True while each write, also an empty one, brings the log nearer to its end. */
  get isWindingDown(): boolean {
    return this.windDown !== undefined && this.data.log?.takesRecords === true;
  }

  private beginWindDown(): WindDown {
    return (this.windDown ??= { owedBytes: 0, isOutOfSpace: false });
  }

  /** Winds the log down for a moment, and for longer if the owner keeps ignoring `isBehind`. */
  private takeLastSteps(): void {
    const { data } = this;
    const windDown = this.beginWindDown();
    const owedBytesMax = WIND_DOWN_RATIO * this.stoppingBytes;
    const untilMs = performance.now() + STEPS_MS;
    do {
      const { unwrittenBytes } = this;
      if (!this.takeStep(share => data.stepTowardsEnd(share))) this.ranOutOfSpace();
      else if (data.mode === 'absent') this.windDown = undefined;
      else windDown.owedBytes -= unwrittenBytes - this.unwrittenBytes;
    } while (this.isWindingDown && (performance.now() < untilMs || windDown.owedBytes > owedBytesMax));
  }

  private get unwrittenBytes(): number {
    const { buffer, writeBack } = this.data;
    return buffer.liveBytes + (writeBack ? (1 - writeBack.progress) * writeBack.buffer.liveBytes : 0);
  }

  private endLog(): void {
    this.windDown = undefined;
    this.data.endLog();
  }
}
