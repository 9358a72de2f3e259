import { randomBytes } from 'node:crypto';
import { readdirSync, renameSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { syncDirectory, syncFile } from '../../../common/base/io/durable-file.js';
import { isSystemError } from '../../../common/base/io/system-error.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import type { Deletion, TimeRange } from '../archive.js';
import type { FileGuard } from '../file-guard.js';
import { RecordView } from '../record.js';
import { DamagedFileError } from './checked-file.js';
import { type ArchiveFile, fileNameOf, hiddenIf, parseFileName } from './file-names.js';
import { hasHiddenState, STATE_FILE } from './folder-state.js';
import { appendBlock, BLOCK_HEAD_BYTES, readLog } from './log-file.js';
import { type RowFilter, readParquet, writeParquet } from './parquet-file.js';

/** A conversion sorts the rows of a log in memory, so their number is limited too. */
const LOG_ROWS_MAX = 65_536;
/** The name of a Parquet file until it is complete. */
const UNFINISHED = 'unfinished.tmp';
const ALL_ROWS: RowFilter = { filter: undefined, clientId: undefined };

/** The records of one tenant from one batch. */
export interface Block extends TimeRange {
  readonly records: Buffer;
  readonly messages: number;
}

/** The offsets of a file's records in a buffer. */
interface Loaded {
  readonly starts: number[];
  readonly isWhole: boolean;
}

export function blockOfRecords(records: Buffer): Block {
  const view = new RecordView(records);
  let [fromMs, toMs, messages] = [Number.POSITIVE_INFINITY, 0, 0];
  for (; view.end < records.length; messages++) {
    const { timestamp } = view.read(view.end);
    fromMs = Math.min(fromMs, timestamp);
    toMs = Math.max(toMs, timestamp + 1);
  }
  return { records, fromMs, toMs, messages };
}

/** Returns the records whose timestamps are at least `fromMs`. */
export function recordsFrom(records: Buffer, fromMs: number): Buffer {
  const view = new RecordView(records);
  const kept: Buffer[] = [];
  while (view.end < records.length)
    if (view.read(view.end).timestamp >= fromMs) kept.push(records.subarray(view.start, view.end));
  return Buffer.concat(kept);
}

/** The logs and Parquet files in the folder of one tenant. Its methods throw the errors of the file system. */
export class TenantFiles {
  readonly folder: string;
  /** The files in the order of their serials. */
  all: ArchiveFile[] = [];
  bytes = 0;
  /** The logs with messages that a power cut could lose. */
  readonly unflushed = new Set<ArchiveFile>();
  /** The log to which new messages are appended. */
  open: ArchiveFile | undefined;
  deletion: Deletion | undefined;
  /** True if the state and all new files have hidden names (file-names.ts). */
  isHidden: boolean;
  /** The files of which the thread has died. They are not converted, but count as Parquet files do for the limits. */
  readonly setAside = new Set<ArchiveFile>();
  /** The logs that wait for their conversion, or are open. */
  private readonly logs = new Set<ArchiveFile>();
  private readonly guard: FileGuard;
  private openRows = 0;
  private hasNewName = false;

  constructor(folder: string, guard: FileGuard) {
    this.guard = guard;
    this.folder = folder;
    this.isHidden = hasHiddenState(folder);
  }

  /** Gives the state and the logs their hidden names. A crash may interrupt it anywhere, because a start reads both kinds. */
  hideNames(): void {
    if (!this.isHidden) {
      rmSync(join(this.folder, `${STATE_FILE}.new`), { force: true });
      this.hide(STATE_FILE);
      this.isHidden = true;
    }
    for (const log of this.logs) {
      if (!log.isHidden) this.hide(fileNameOf(log));
      log.isHidden = true;
    }
  }

  private hide(name: string): void {
    try {
      renameSync(join(this.folder, name), join(this.folder, hiddenIf(true, name)));
      this.hasNewName = true;
    } catch (error) {
      if (!isSystemError(error, 'ENOENT')) throw error;
    }
  }

  /** Removes a file under its plain and its hidden name. */
  removeNamed(name: string): void {
    for (const one of [name, hiddenIf(true, name)]) rmSync(join(this.folder, one), { force: true });
  }

  get logBytes(): number {
    let bytes = 0;
    for (const log of this.logs) bytes += log.bytes;
    return bytes;
  }

  get parquetFiles(): number {
    let files = this.all.length - this.logs.size;
    for (const { isLog } of this.setAside) if (isLog) files--;
    return files;
  }

  isWaitingLog(file: ArchiveFile): boolean {
    return this.logs.has(file);
  }

  /**
   * Lists the folder, and tidies up after a crash. Calls `onTorn` with the intact part of each log that is not whole. A log
   * that cannot be read now is kept, and `datesOf` returns the times that it may have.
   */
  recover(
    view: RecordView,
    onTorn: (log: ArchiveFile) => void,
    datesOf: (log: ArchiveFile) => TimeRange,
  ): void {
    // The result of a conversion comes before its source, which has the same serial.
    const found = this.names()
      .flatMap(name => parseFileName(name) ?? [])
      .sort(
        (one, other) => one.serial - other.serial || +one.isLog - +other.isLog || other.firstMs - one.firstMs,
      );
    const seen = new Set<string>();
    for (const file of found) {
      const path = this.pathOf(file);
      const key = `${file.serial}-${file.tag}`;
      file.bytes = statSync(path).size;
      if (!seen.has(key) && file.isLog && !this.scanLog(file, view, datesOf)) onTorn(file);
      if (seen.has(key) || (file.isLog && file.bytes === 0)) rmSync(path);
      else this.add(file);
      seen.add(key);
    }
    this.removeNamed(UNFINISHED);
  }

  /** Makes the next flush cover the logs that an earlier thread has written. */
  adoptUnflushed(): void {
    for (const log of this.logs) this.unflushed.add(log);
    this.hasNewName ||= this.logs.size > 0;
  }

  private names(): string[] {
    try {
      return readdirSync(this.folder);
    } catch (error) {
      if (isSystemError(error, 'ENOENT')) return [];
      throw error;
    }
  }

  /** Finds the dates and the intact size of a log, and returns false if it is torn. */
  private scanLog(log: ArchiveFile, view: RecordView, datesOf: (log: ArchiveFile) => TimeRange): boolean {
    const { bytes } = log;
    log.firstMs = Number.POSITIVE_INFINITY;
    try {
      log.bytes = readLog(this.pathOf(log), bytes, view, () => {
        log.firstMs = Math.min(log.firstMs, view.timestamp);
        log.lastMs = Math.max(log.lastMs, view.timestamp);
      });
    } catch {
      const { fromMs, toMs } = datesOf(log);
      [log.firstMs, log.lastMs] = [fromMs, toMs - 1];
    }
    return log.bytes === bytes && bytes > 0;
  }

  /** Appends to the open log, or to a new one if that log would grow beyond `logBytesMax`. */
  append({ records, messages, fromMs, toMs }: Block, logBytesMax: number, nowMs: number): void {
    const bytes = BLOCK_HEAD_BYTES + records.length;
    const { open } = this;
    const fits =
      open !== undefined && open.bytes + bytes <= logBytesMax && this.openRows + messages <= LOG_ROWS_MAX;
    const log = fits ? open : this.newLog(nowMs, fromMs);
    // After an error, the next block goes to a new log.
    this.open = undefined;
    try {
      appendBlock(this.pathOf(log), log.bytes, records);
    } catch (error) {
      if (!fits) rmSync(this.pathOf(log), { force: true });
      throw error;
    }
    if (!fits) this.add(log);
    this.open = log;
    this.openRows = (fits ? this.openRows : 0) + messages;
    this.hasNewName ||= !fits;
    this.unflushed.add(log);
    this.bytes += bytes;
    log.bytes += bytes;
    log.firstMs = Math.min(log.firstMs, fromMs);
    log.lastMs = Math.max(log.lastMs, toMs - 1);
  }

  private newLog(nowMs: number, firstMs: number): ArchiveFile {
    const serial = Math.max(nowMs, (this.all.at(-1)?.serial ?? 0) + 1);
    const tag = randomBytes(4).toString('hex');
    return { serial, tag, isLog: true, isHidden: this.isHidden, firstMs, lastMs: firstMs, bytes: 0 };
  }

  flush(): void {
    for (const log of this.unflushed) syncFile(this.pathOf(log));
    if (this.hasNewName) syncDirectory(this.folder);
    this.unflushed.clear();
    this.hasNewName = false;
  }

  /** Returns the date before which the messages of a file count as deleted. */
  deletedBeforeMs({ serial }: ArchiveFile): number {
    return this.deletion !== undefined && serial <= this.deletion.atMs ? this.deletion.beforeMs : 0;
  }

  get withDeletedMessages(): ArchiveFile[] {
    return this.deletion === undefined
      ? []
      : this.all.filter(file => file.firstMs < this.deletedBeforeMs(file));
  }

  /** The logs that take no more messages, the oldest first. */
  get closedLogs(): ArchiveFile[] {
    return [...this.logs].filter(log => log !== this.open);
  }

  /** Reads the selected messages of a file into the view's buffer, and returns their offsets. */
  load(file: ArchiveFile, wanted: RowFilter, view: RecordView): Loaded {
    const { guard } = this;
    const [name, converting] = [fileNameOf(file), guard.current];
    if (guard.isFatal(name)) throw new DamagedFileError('the file needs more memory than the archive has');
    guard.current = name;
    try {
      return this.read(file, wanted, view);
    } finally {
      guard.current = converting;
    }
  }

  private read(file: ArchiveFile, wanted: RowFilter, view: RecordView): Loaded {
    const starts: number[] = [];
    const fromMs = this.deletedBeforeMs(file);
    const take = () => view.timestamp >= fromMs && starts.push(view.start);
    if (!file.isLog) readParquet(this.pathOf(file), wanted, view, take);
    const isWhole =
      !file.isLog ||
      readLog(this.pathOf(file), file.bytes, view, () => isWanted(view, wanted) && take()) === file.bytes;
    return { starts, isWhole };
  }

  /**
   * Replaces a closed log, or a Parquet file that has deleted messages, by a new Parquet file. `onDamage` must make the gap
   * durable, because the damaged file is deleted afterwards.
   */
  async convert(file: ArchiveFile, tenant: string, view: RecordView, onDamage: () => void): Promise<void> {
    const { starts, isWhole } = this.loadForConversion(file, view);
    if (!isWhole) onDamage();
    if (starts.length === 0) return this.remove(file);
    const result: ArchiveFile = { ...file, isLog: false, firstMs: Number.POSITIVE_INFINITY, lastMs: 0 };
    for (const start of starts) {
      result.firstMs = Math.min(result.firstMs, view.read(start).timestamp);
      result.lastMs = Math.max(result.lastMs, view.timestamp);
    }
    const unfinished = join(this.folder, hiddenIf(this.isHidden, UNFINISHED));
    this.guard.current = fileNameOf(file);
    try {
      result.bytes = await writeParquet(unfinished, tenant, view, starts);
      // The file may have been deleted in the meantime.
      if (!this.all.includes(file)) return;
      renameSync(unfinished, this.pathOf(result));
    } finally {
      this.guard.current = '';
      rmSync(unfinished, { force: true });
    }
    this.all[this.all.indexOf(file)] = result;
    this.bytes += result.bytes;
    this.forget(file);
    syncDirectory(this.folder);
    rmSync(this.pathOf(file), { force: true });
  }

  private loadForConversion(file: ArchiveFile, view: RecordView): Loaded {
    try {
      return this.load(file, ALL_ROWS, view);
    } catch (error) {
      if (!isDamage(error)) throw error;
      return { starts: [], isWhole: false };
    }
  }

  remove(file: ArchiveFile): void {
    rmSync(this.pathOf(file), { force: true });
    this.all.splice(this.all.indexOf(file), 1);
    this.forget(file);
  }

  /** Also removes the output of a conversion that is under way. */
  removeAll(): void {
    for (const file of this.all.toReversed()) this.remove(file);
    this.removeNamed(UNFINISHED);
  }

  private add(file: ArchiveFile): void {
    this.all.push(file);
    this.bytes += file.bytes;
    if (this.guard.isFatal(fileNameOf(file))) this.setAside.add(file);
    else if (file.isLog) this.logs.add(file);
  }

  private forget(file: ArchiveFile): void {
    this.bytes -= file.bytes;
    this.logs.delete(file);
    this.setAside.delete(file);
    this.unflushed.delete(file);
    if (this.open === file) this.open = undefined;
  }

  pathOf(file: ArchiveFile): string {
    return join(this.folder, fileNameOf(file));
  }
}

/** Returns false if a later attempt may be able to read the file, as after an I/O error or a lack of memory. */
function isDamage(error: unknown): boolean {
  return error instanceof DamagedFileError || isSystemError(error, 'ENOENT');
}

function isWanted(
  { bytes, topicStart, clientStart, userStart }: RecordView,
  { filter, clientId }: RowFilter,
): boolean {
  if (clientId !== undefined && clientId.compare(bytes, clientStart, userStart) !== 0) return false;
  return filter === undefined || matchesBytes(filter, bytes.subarray(topicStart, clientStart));
}
