import { rmdirSync } from 'node:fs';
import { makeDirectoryDurably } from '../../../common/base/io/durable-file.js';
import { isOutOfSpace, isSystemError } from '../../../common/base/io/system-error.js';
import {
  type ArchiveSettings,
  DELETED_EARLY,
  type Deletion,
  type FolderStatus,
  type Gap,
  type GapReason,
  type Retention,
  type TenantPlan,
  type TimeRange,
} from '../archive.js';
import { isLower } from '../changes.js';
import type { FileGuard } from '../file-guard.js';
import { type Coverage, withGap } from '../gaps.js';
import type { RecordView } from '../record.js';
import type { Space } from '../space.js';
import { gapText } from '../words.js';
import { type ArchiveFile, fileNameOf } from './file-names.js';
import { type FolderState, STATE_FILE, writeState } from './folder-state.js';
import { blockOfRecords, recordsFrom, TenantFiles } from './tenant-files.js';

const DAY_MS = 86_400_000;
/** While the logs of a tenant have the size of this many full ones, its new messages are dropped. */
const BACKLOG_LOGS_MAX = 8;
const PERIODS_MAX = 64;
/** The status names a problem for this long after its last occurrence. */
const PROBLEM_MS = 60_000;
/** A conversion that has failed is tried again after this time. */
const RETRY_MS = 10_000;
/** The messages of different threads can be this far out of order in a log. */
const DISORDER_MS = 10_000;

export interface FolderContext {
  /** The age at which a log is converted. */
  readonly logAgeMs: number;
  /** The size at which a log is converted. */
  readonly logBytesMax: number;
  readonly guard: FileGuard;
  /** Returns cluster time. */
  nowMs(): number;
  dateMs(): number;
  warn(fields: object, message: string): void;
}

/** The archive of one tenant on this node: it decides what is written and deleted, and turns each failure into a gap. */
export class TenantFolder {
  readonly files: TenantFiles;
  state: FolderState;
  /** Messages from before this cluster time belong to a deleted tenant with the same name. */
  acceptsFromMs: number | undefined;
  private readonly context: FolderContext;
  private savedState: FolderState | undefined;
  private problem: { readonly text: string; readonly untilMs: number } | undefined;
  /** The `atMs` of the last deletion that has been applied. */
  private deletedAtMs: number | undefined;
  /** The configured settings, while their lower limits would delete files that nobody has agreed to lose. */
  private unconfirmed: ArchiveSettings | undefined;
  private convertsFromMs = 0;
  /** The time of each file's last failed conversion. */
  private readonly failedAtMs = new WeakMap<ArchiveFile, number>();
  private recordedMessages = 0;
  private droppedMessages = 0;

  constructor(path: string, state: FolderState, isSaved: boolean, context: FolderContext) {
    this.files = new TenantFiles(path, context.guard);
    this.state = state;
    this.savedState = isSaved ? state : undefined;
    this.context = context;
  }

  get isRecording(): boolean {
    return this.state.settings.filters.length > 0;
  }

  get status(): FolderStatus {
    const { files, isRecording, recordedMessages, droppedMessages, unconfirmed } = this;
    return {
      tenant: this.state.tenant,
      isRecording,
      bytes: files.bytes,
      files: files.all.length,
      oldestMs: files.all[0]?.firstMs,
      newestMs: files.all.reduce((newestMs, { lastMs }) => Math.max(newestMs, lastMs), 0) || undefined,
      recordedMessages,
      droppedMessages,
      isDeleting: files.withDeletedMessages.length > 0,
      problem: this.deletionProblem ?? this.recentProblem,
      unconfirmedLimits: unconfirmed && { keepDays: unconfirmed.keepDays, bytesMax: unconfirmed.bytesMax },
    };
  }

  get isSaved(): boolean {
    return this.state === this.savedState;
  }

  private get recentProblem(): string | undefined {
    const { problem } = this;
    return problem !== undefined && this.context.nowMs() < problem.untilMs ? problem.text : undefined;
  }

  private get deletionProblem(): string | undefined {
    const { files } = this;
    const file = [...files.setAside].findLast(one => one.firstMs < files.deletedBeforeMs(one));
    const date = file && new Date(file.lastMs + 1).toISOString();
    return date && `a damaged file still has deleted messages; a deletion before ${date} removes all of it`;
  }

  /** Files that are older than the state count as recorded, but nothing is known about their completeness. */
  get coverage(): Coverage {
    const { periods, gaps, deletedUntilMs, createdAtMs } = this.state;
    const [oldest] = this.files.all;
    const beganMs = periods[0]?.fromMs ?? createdAtMs;
    if (oldest === undefined || oldest.serial >= Math.min(beganMs, createdAtMs))
      return { periods, gaps, deletedUntilMs };
    const aheadMs = this.context.dateMs() - this.context.nowMs();
    const fromMs = Math.min(oldest.firstMs, beganMs + aheadMs);
    return {
      periods: [{ fromMs: fromMs - aheadMs, filters: ['#'] }, ...periods],
      gaps: [{ fromMs, toMs: beganMs + aheadMs, reason: 'restored' }, ...gaps],
      deletedUntilMs,
    };
  }

  recover(view: RecordView, hasCrashed: boolean): void {
    const toMs = this.context.dateMs();
    const aheadMs = toMs - this.context.nowMs();
    const onTorn = ({ serial, lastMs, bytes }: ArchiveFile) => {
      const fromMs = (bytes > 0 ? lastMs : serial + aheadMs) - DISORDER_MS;
      this.addGap({ fromMs, toMs, reason: hasCrashed ? 'crash' : 'damaged' });
    };
    const datesOf = ({ serial }: ArchiveFile): TimeRange => ({
      fromMs: serial + aheadMs - DISORDER_MS,
      toMs,
    });
    const isRead = this.attempt('read its folder', () => this.files.recover(view, onTorn, datesOf));
    if (!isRead || this.files.parquetFiles < this.state.parquetFiles)
      this.addGap({ fromMs: 0, toMs, reason: 'damaged' });
    this.save();
    const { all, setAside } = this.files;
    if (setAside.size > 0) this.report(gapText({ reason: 'damaged' }));
    // The other tenants catch up before this one can end the thread again.
    if (all.some(file => !setAside.has(file) && this.context.guard.isSuspect(fileNameOf(file))))
      this.convertsFromMs = this.context.nowMs() + RETRY_MS;
  }

  /** The mqtt threads have had the settings since `atMs`. Without settings, the recording ends and the last limits stay. */
  configure({ settings: given, deletion, isUnconfirmed }: Partial<TenantPlan>, atMs: number): void {
    const { state } = this;
    const settings = this.withoutUnconfirmedLoss(given ?? { ...state.settings, filters: [] }, isUnconfirmed);
    const { filters } = settings;
    if (JSON.stringify(settings) !== JSON.stringify(state.settings)) this.state = { ...state, settings };
    if (JSON.stringify(filters) !== JSON.stringify(state.periods.at(-1)?.filters)) {
      const periods = [...state.periods, { fromMs: atMs, filters }].slice(-PERIODS_MAX);
      this.state = { ...this.state, periods };
    }
    this.applyDeletion(deletion);
    this.save();
  }

  /** Keeps the higher of the present and the new limits if the new ones would delete files, and nobody has agreed to that. */
  private withoutUnconfirmedLoss(settings: ArchiveSettings, isUnconfirmed = false): ArchiveSettings {
    const present = this.state.settings;
    const lost = isUnconfirmed && isLower(settings, present) ? this.filesLostTo(settings) : [];
    const { keepDays, bytesMax } = settings;
    if (lost.length > 0 && this.unconfirmed === undefined)
      this.context.warn(
        { tenant: this.state.tenant, keepDays, bytesMax, files: lost.length },
        'the archive keeps its earlier limits, because the configured ones would delete files; "shoalmq reload" counts their messages',
      );
    this.unconfirmed = lost.length > 0 ? settings : undefined;
    if (lost.length === 0) return settings;
    return {
      ...settings,
      keepDays: Math.max(keepDays, present.keepDays),
      bytesMax: Math.max(bytesMax, present.bytesMax),
    };
  }

  private applyDeletion(deletion: Deletion | undefined): void {
    const { files } = this;
    if (deletion === undefined || deletion.atMs === this.deletedAtMs) return;
    this.deletedAtMs = deletion.atMs;
    const { beforeMs } = deletion;
    // Deleted messages may still be on their way from the mqtt threads, and get into a later log.
    const isNew = beforeMs > this.state.deletedUntilMs && beforeMs <= this.context.dateMs() + 1;
    const atMs = Math.max(deletion.atMs, isNew ? this.context.nowMs() : 0) + DISORDER_MS;
    files.deletion = { beforeMs, atMs };
    if (this.state.createdAtMs <= deletion.atMs || files.withDeletedMessages.length > 0)
      this.noteDeleted(beforeMs);
  }

  append(records: Buffer, space: Space): void {
    const { files, context, acceptsFromMs } = this;
    const acceptedMs = (acceptsFromMs ?? Number.NEGATIVE_INFINITY) + context.dateMs() - context.nowMs();
    let block = blockOfRecords(records);
    if (block.fromMs < acceptedMs) block = blockOfRecords(recordsFrom(records, acceptedMs));
    if (block.messages === 0) return;
    const drop = (reason: GapReason) =>
      this.lose({ fromMs: block.fromMs, toMs: block.toMs, reason }, block.messages);
    if (space === 'full') return drop('disk');
    if (files.logBytes >= BACKLOG_LOGS_MAX * context.logBytesMax) return drop('overload');
    // A folder without a state would be taken for a foreign one, and never expire.
    if (this.savedState === undefined && !this.save()) return drop('disk');
    const append = () => files.append(block, this.logBytesMaxOf(this.state.settings), context.nowMs());
    if (this.attempt('write a log file', append)) this.recordedMessages += block.messages;
    else drop('disk');
  }

  /** A small archive has small files, so that its size limit deletes only a small part at a time. */
  private logBytesMaxOf({ bytesMax }: Retention): number {
    return Math.min(this.context.logBytesMax, bytesMax / 8);
  }

  lose(gap: Gap, messages: number): void {
    this.droppedMessages += messages;
    this.addGap(gap);
    // A large message is no fault of the node, and must not let a tenant change the cluster's health.
    if (gap.reason !== 'too-large' && !this.hasFault) this.report(gapText(gap));
  }

  private get hasFault(): boolean {
    return (this.recentProblem ?? DELETED_EARLY) !== DELETED_EARLY;
  }

  addGap(gap: Gap): void {
    this.context.guard.hasUnsavedGaps = true;
    this.state = { ...this.state, gaps: withGap(this.state.gaps, gap) };
  }

  /** Makes all messages and gaps durable, and returns whether that has succeeded. */
  flush(): boolean {
    const { files } = this;
    if (!this.attempt('flush a log file', () => files.flush())) {
      // The system may have discarded the data, so a second attempt would prove nothing.
      for (const log of files.unflushed) this.addGap({ ...rangeOf(log), reason: 'disk' });
      files.unflushed.clear();
      files.open = undefined;
    }
    return this.save();
  }

  /** Renames the files of an earlier release. `maintain` repeats it if that fails. */
  hideNames(): void {
    this.attempt('rename a file', () => this.files.hideNames());
  }

  /** Closes an old log, and deletes the files that have expired or exceed the size limit. */
  maintain(): void {
    const { files, context } = this;
    this.hideNames();
    if (files.open !== undefined && this.mustClose(files.open, context.nowMs())) files.open = undefined;
    this.delete(this.filesBeyond(this.state.settings));
    this.delete(files.withDeletedMessages.filter(file => file.lastMs < files.deletedBeforeMs(file)));
    if (this.unconfirmed === undefined) return;
    const settings = this.withoutUnconfirmedLoss(this.unconfirmed, true);
    if (this.unconfirmed === undefined) this.state = { ...this.state, settings };
  }

  /** Returns the files that other limits would delete now, and that the present ones keep. */
  filesLostTo(limits: Retention): ArchiveFile[] {
    return this.filesBeyond(limits).slice(this.filesBeyond(this.state.settings).length);
  }

  private filesBeyond(limits: Retention): ArchiveFile[] {
    const { files, context } = this;
    const nowMs = context.nowMs();
    let bytes = files.bytes - files.logBytes;
    const bytesMax = limits.bytesMax - this.logBytesMaxOf(limits);
    const removed: ArchiveFile[] = [];
    for (const file of files.all) {
      // The log may have been open for longer under an earlier setting.
      const closedAtMs =
        file.serial + Math.max(context.logAgeMs, Math.min(file.lastMs - file.firstMs, DAY_MS));
      const isExpired = nowMs - closedAtMs > limits.keepDays * DAY_MS;
      const isWaiting = files.isWaitingLog(file);
      if (!isExpired && (isWaiting || bytes <= bytesMax)) break;
      removed.push(file);
      if (!isWaiting) bytes -= file.bytes;
    }
    return removed;
  }

  private mustClose(log: ArchiveFile, nowMs: number): boolean {
    const { files, context } = this;
    // If the clock were set back, a deletion would apply to the new messages in an old log.
    const isBeforeDeletion = files.deletedBeforeMs(log) > 0 && nowMs > files.deletion!.atMs;
    return !this.isRecording || isBeforeDeletion || nowMs - log.serial >= context.logAgeMs;
  }

  /** Deletes the oldest file to make room for other data, and returns whether it could. */
  giveWay(): boolean {
    if (this.files.all.length === 0) return false;
    if (this.recentProblem === undefined) this.report(DELETED_EARLY);
    return this.delete(this.files.all.slice(0, 1));
  }

  /** Deletes the folder with the archive's files, and returns whether it could. */
  erase(): boolean {
    const { files } = this;
    return this.attempt('delete its folder', () => {
      files.removeAll();
      for (const name of [`${STATE_FILE}.new`, STATE_FILE]) files.removeNamed(name);
      try {
        rmdirSync(files.folder);
      } catch (error) {
        if (!isSystemError(error, 'ENOENT', 'ENOTEMPTY')) throw error;
      }
    });
  }

  /** The next file that `convert` should be given. A file that has failed comes last, so that it holds up no other. */
  get due(): ArchiveFile | undefined {
    const { files } = this;
    if (this.context.nowMs() < this.convertsFromMs) return undefined;
    const failedAtMs = (file: ArchiveFile): number => this.failedAtMs.get(file) ?? 0;
    const all = [...files.withDeletedMessages, ...files.closedLogs].filter(file => !files.setAside.has(file));
    return all.sort((one, other) => failedAtMs(one) - failedAtMs(other))[0];
  }

  async convert(file: ArchiveFile, view: RecordView): Promise<void> {
    const onDamage = () => {
      this.addGap({ ...rangeOf(file), reason: 'damaged' });
      this.report(gapText({ reason: 'damaged' }));
      writeState(this.files.folder, this.state, this.files.isHidden);
    };
    if (this.files.open === file) this.files.open = undefined;
    try {
      await this.files.convert(file, this.state.tenant, view, onDamage);
    } catch (error) {
      this.convertsFromMs = this.context.nowMs() + RETRY_MS;
      this.failedAtMs.set(file, this.context.nowMs());
      this.fail('write a Parquet file', error);
    }
  }

  private delete(removed: readonly ArchiveFile[]): boolean {
    if (removed.length === 0) return true;
    this.noteDeleted(removed.reduce((untilMs, { lastMs }) => Math.max(untilMs, lastMs + 1), 0));
    // On a full disk, the state can only be saved afterwards.
    const isSaved = this.save(this.files.parquetFiles - removed.filter(({ isLog }) => !isLog).length);
    const isDeleted = this.attempt('delete a file', () => {
      for (const file of removed) this.files.remove(file);
    });
    if (!isSaved) this.save();
    return isDeleted;
  }

  private noteDeleted(untilMs: number): void {
    const { state } = this;
    // A file can have dates in the future if the clock has been set back.
    const deletedUntilMs = Math.min(untilMs, this.context.dateMs() + 1);
    if (deletedUntilMs <= state.deletedUntilMs) return;
    this.state = { ...state, deletedUntilMs, gaps: state.gaps.filter(({ toMs }) => toMs > deletedUntilMs) };
  }

  private save(parquetFiles = this.files.parquetFiles): boolean {
    if (parquetFiles !== this.state.parquetFiles) this.state = { ...this.state, parquetFiles };
    const { state, files } = this;
    if (state === this.savedState) return true;
    return this.attempt('write its state', () => {
      makeDirectoryDurably(files.folder);
      writeState(files.folder, state, files.isHidden);
      this.savedState = state;
    });
  }

  private attempt(action: string, work: () => void): boolean {
    try {
      work();
      return true;
    } catch (error) {
      this.fail(action, error);
      return false;
    }
  }

  private fail(action: string, error: unknown): void {
    const cause = isOutOfSpace(error)
      ? 'its disk is full'
      : ((error as NodeJS.ErrnoException).code ?? 'see the log');
    this.report(`the archive cannot ${action} (${cause})`, error);
  }

  /** Notes a problem for the status. A lasting problem is logged once a minute. */
  private report(text: string, err?: unknown): void {
    if (this.recentProblem === text) return;
    const isQuiet = this.hasFault;
    this.problem = { text, untilMs: isQuiet ? this.problem!.untilMs : this.context.nowMs() + PROBLEM_MS };
    const fields = { tenant: this.state.tenant, folder: this.files.folder, err: err && String(err) };
    if (!isQuiet) this.context.warn(fields, `the archive may lack messages: ${text}`);
  }
}

export function rangeOf({ firstMs, lastMs }: ArchiveFile): TimeRange {
  return { fromMs: firstMs, toMs: lastMs + 1 };
}
