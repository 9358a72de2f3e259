import { setImmediate as nextTurn } from 'node:timers/promises';
import type { EndedBatch } from '../../../broker/mqtt/connection/ended-connections.js';
import { bufferOf } from '../../../common/base/bytes.js';
import {
  connectionEnd,
  keyEnd,
  readConnections,
  readRecords,
  readRow,
  SUMMARY_BYTES,
  writeByteString,
} from '../../../common/clients/device-record.js';
import { type Deletion, Deletions } from './deletions.js';
import { Downtime } from './downtime.js';
import type { DeviceFile } from './file.js';
import { digestOf } from './open-connections.js';
import { ReportedDevices } from './reported.js';
import { type RowScan, type RowSlice, SLICE_ROWS_MAX, sliceOfRows } from './rows.js';
import { DeviceTable } from './table.js';
import type { Sighting } from './thread-messages.js';

/** Changed records are saved after this time, and after as much again for each megabyte of the file. */
const SAVE_MS = 300_000;
/** This replaces `SAVE_MS` while there are rules, so that a crash repeats few events and hides few devices. */
const WATCHED_SAVE_MS = 60_000;
const EXPIRY_MS = 3_600_000;

export interface RecordsOptions {
  readonly bytesMax: number;
  readonly keepMs: number;
  /** Undefined if the records end with the process. */
  readonly file: DeviceFile | undefined;
  nowMs(): number;
  isDiskFull(): boolean;
  /** Resolves with the rows of the open connections, in slices. */
  openRows(): Promise<Buffer[]>;
}

/** The records of one node through time: it loads, expires, deletes and saves them, and knows what they lack. */
export class NodeRecords {
  readonly table: DeviceTable;
  readonly options: RecordsOptions;
  readonly downtime = new Downtime();
  readonly reported: ReportedDevices;
  /** True while there are rules. The file is then saved even without a change, because its time dates a crash. */
  private isWatched = false;
  private readonly deletions = new Deletions();
  private beganAtMs: number;
  /** Some connections that ended until this time are missing. */
  private gapUntilMs = 0;
  /** The last time at which the file was written, or found to be current. */
  private savedAtMs: number;
  /** The version of the table in the file. It is undefined if the file lacks something else. */
  private savedVersion: number | undefined;
  /** The digest of the open connections in the file. */
  private savedOpen = 0;
  /** The time at which the open connections were last read, and that of the start or of the first rule. */
  private readAtMs = 0;
  private earlyFromMs = 0;
  private expiredAtMs = 0;
  private hasUnsavedDeletion = false;
  private deleting = Promise.resolve();
  private working: Promise<void> | undefined;
  private isOpen = false;

  constructor(options: RecordsOptions) {
    this.options = options;
    this.table = new DeviceTable(options.bytesMax);
    this.reported = new ReportedDevices(options.bytesMax);
    this.beganAtMs = this.savedAtMs = options.nowMs();
  }

  get state() {
    const { beganAtMs, gapUntilMs, table, deletions } = this;
    return { beganAtMs, gapUntilMs, evictedUntilMs: table.evictedUntilMs, deletions: deletions.all };
  }

  async load(): Promise<void> {
    const { table } = this;
    const { head, hasGap } = (await this.options.file?.read(table, this.reported)) ?? {};
    this.savedVersion = table.version;
    if (head !== undefined) {
      this.beganAtMs = head.beganAtMs;
      this.gapUntilMs = head.gapUntilMs;
      table.evictedUntilMs = Math.max(table.evictedUntilMs, head.evictedUntilMs);
      this.deletions.add(head.deletions);
      // A damaged file may lack records of any age.
      const isWhole = this.options.file!.bytes > 0;
      this.downtime.restore(isWhole ? head : { ...head, upUntilMs: 0 }, this.options.nowMs());
    }
    if (!hasGap) return;
    this.gapUntilMs = this.options.nowMs();
    this.savedVersion = undefined;
  }

  /** Notes in the file that the node runs, so that the next start recognises a crash. */
  async open(): Promise<void> {
    const { file, isDiskFull, nowMs } = this.options;
    this.isOpen = true;
    this.downtime.noteUp(nowMs());
    this.setWatched(this.isWatched);
    if (file?.bytes === 0) await this.save([], nowMs());
    else if (!isDiskFull()) await file?.mark('RUNNING');
  }

  setWatched(isWatched: boolean): void {
    this.isWatched = isWatched;
    this.readAtMs = this.earlyFromMs = this.options.nowMs();
  }

  add({ records, hasGap }: EndedBatch): void {
    for (const record of readRecords(bufferOf(records))) this.table.add(record);
    if (hasGap) this.noteGap();
  }

  /** Notes that the running node has lost connections, whose last messages may have any age. */
  noteGap(): void {
    this.gapUntilMs = this.options.nowMs();
    this.downtime.add(0, this.gapUntilMs);
    this.savedVersion = undefined;
  }

  scan(scan: RowScan): RowSlice {
    return sliceOfRows(
      this.table.read(scan.prefix, scan.from, SLICE_ROWS_MAX + 1),
      scan,
      record => record.slice(0, keyEnd(record)),
      (writer, key, record) => {
        const end = key.length + SUMMARY_BYTES;
        writeByteString(writer, record, 0, connectionEnd(record, end));
      },
    );
  }

  lookUp(keys: readonly string[]): Sighting[] {
    return keys.flatMap((key, at) => {
      const record = this.table.get(key);
      return record === undefined
        ? []
        : { at, summary: readRow(record), connections: readConnections(record) };
    });
  }

  /** Resolves with the deletions that were new, when these and all earlier ones are applied. */
  async delete(deletions: readonly Deletion[]): Promise<Deletion[]> {
    const { keepMs, nowMs } = this.options;
    const added = this.deletions.add(deletions.filter(([, untilMs]) => untilMs > nowMs() - keepMs));
    await (this.deleting = this.deleting.then(async () => {
      for (const [prefix, untilMs] of added) {
        this.reported.forget(prefix, untilMs);
        await this.removeUntil(prefix, untilMs);
      }
      this.hasUnsavedDeletion ||= added.length > 0;
    }));
    return added;
  }

  /** Expires and saves the records if that is due. Call it at least once a minute. */
  tick(): Promise<void> {
    return (this.working ??= this.work().finally(() => (this.working = undefined)));
  }

  async close(): Promise<void> {
    if (!this.isOpen) return;
    await Promise.all([this.working, this.deleting]);
    const { file, nowMs } = this.options;
    this.downtime.noteDown(nowMs());
    await this.save([], nowMs());
    if (!this.isChanged && file?.bytes !== 0) await file?.mark('STOPPED');
  }

  private get isChanged(): boolean {
    return this.hasUnsavedDeletion || this.table.version !== this.savedVersion;
  }

  private async work(): Promise<void> {
    const { file, keepMs } = this.options;
    const nowMs = this.options.nowMs();
    if (nowMs - this.expiredAtMs >= EXPIRY_MS) {
      this.expiredAtMs = nowMs;
      this.table.forgetAddresses();
      if (this.deletions.expire(nowMs - keepMs)) this.savedVersion = undefined;
      await this.removeUntil('', nowMs - keepMs);
    }
    if (file !== undefined) await this.saveIfDue(nowMs, 1 + file.bytes / 1e6);
  }

  /** A fleet connects soon after the start, so the open connections are at first read at intervals that double. */
  private async saveIfDue(nowMs: number, sizeFactor: number): Promise<void> {
    const { isWatched, readAtMs } = this;
    const isDue = nowMs - this.savedAtMs >= (isWatched ? WATCHED_SAVE_MS : SAVE_MS) * sizeFactor;
    const isEarly = nowMs - readAtMs >= (readAtMs - this.earlyFromMs) * sizeFactor;
    if (!isDue && !isEarly && !this.hasUnsavedDeletion) return;
    this.readAtMs = nowMs;
    const open = await this.options.openRows();
    const digest = await digestOf(open);
    const hasNews = digest !== this.savedOpen || ((isDue || isWatched) && this.isChanged);
    this.savedOpen = digest;
    if (this.hasUnsavedDeletion || hasNews || (isDue && isWatched)) await this.save(open, nowMs);
    else if (isDue) this.savedAtMs = nowMs;
  }

  private async removeUntil(prefix: string, untilMs: number): Promise<void> {
    for (const _ of this.table.removeUntil(prefix, untilMs)) await nextTurn();
  }

  /** `open` must have been read from `readAtMs` on and before the table, so that no connection is missing from both. */
  private async save(open: readonly Buffer[], readAtMs: number): Promise<void> {
    const { file, isDiskFull, nowMs } = this.options;
    if (file === undefined) return;
    // The file must not name a deletion whose records it still has.
    const { state } = this;
    await this.deleting;
    const { hasUnsavedDeletion, table } = this;
    this.savedVersion = table.version;
    this.hasUnsavedDeletion = false;
    this.savedAtMs = nowMs();
    const head = { format: 1, ...state, ...this.downtime.savedAt(readAtMs) } as const;
    // The store needs the last free space to delete data.
    if (!isDiskFull() && (await file.write(head, table, open, this.reported))) return;
    this.savedVersion = undefined;
    // Forgotten addresses must not return with the next start.
    if (hasUnsavedDeletion) await file.remove();
  }
}
