import { setImmediate as nextTurn } from 'node:timers/promises';
import { bufferOf } from '../../base/bytes.js';
import {
  keyEnd,
  readConnections,
  readRecords,
  readSummary,
  SUMMARY_BYTES,
  writeByteString,
} from '../../clients/device-record.js';
import type { EndedBatch } from '../../mqtt/connection/ended-connections.js';
import { type Deletion, Deletions } from './deletions.js';
import type { DeviceFile } from './file.js';
import { type RowScan, type RowSlice, SLICE_ROWS_MAX, sliceOfRows } from './rows.js';
import { DeviceTable } from './table.js';
import type { Sighting } from './thread-messages.js';

/** Changed records are saved after this time, and after as much again for each megabyte of the file. */
const SAVE_MS = 300_000;
const EXPIRY_MS = 3_600_000;

export interface RecordsOptions {
  readonly bytesMax: number;
  readonly keepMs: number;
  /** Undefined if the records end with the process. */
  readonly file: DeviceFile | undefined;
  nowMs(): number;
  isDiskFull(): boolean;
}

/** The records of one node through time: it loads, expires, deletes and saves them, and knows what they lack. */
export class NodeRecords {
  readonly table: DeviceTable;
  readonly options: RecordsOptions;
  private readonly deletions = new Deletions();
  private beganAtMs: number;
  /** Some connections that ended until this time are missing. */
  private gapUntilMs = 0;
  private savedAtMs: number;
  /** The version of the table in the file. It is undefined if the file lacks something else. */
  private savedVersion: number | undefined;
  private expiredAtMs = 0;
  private hasUnsavedDeletion = false;
  private deleting = Promise.resolve();
  private working: Promise<void> | undefined;
  private isOpen = false;

  constructor(options: RecordsOptions) {
    this.options = options;
    this.table = new DeviceTable(options.bytesMax);
    this.beganAtMs = this.savedAtMs = options.nowMs();
  }

  get state() {
    const { beganAtMs, gapUntilMs, table, deletions } = this;
    return { beganAtMs, gapUntilMs, evictedUntilMs: table.evictedUntilMs, deletions: deletions.all };
  }

  async load(): Promise<void> {
    const { table } = this;
    const { head, hasGap } = (await this.options.file?.read(table)) ?? {};
    this.savedVersion = table.version;
    if (head !== undefined) {
      this.beganAtMs = head.beganAtMs;
      this.gapUntilMs = head.gapUntilMs;
      table.evictedUntilMs = Math.max(table.evictedUntilMs, head.evictedUntilMs);
      this.deletions.add(head.deletions);
    }
    if (hasGap) this.noteGap();
  }

  /** Notes in the file that the node runs, so that the next start recognises a crash. */
  async open(): Promise<void> {
    const { file, isDiskFull } = this.options;
    this.isOpen = true;
    if (file?.bytes === 0) await this.save();
    else if (!isDiskFull()) await file?.mark('RUNNING');
  }

  add({ records, hasGap }: EndedBatch): void {
    for (const record of readRecords(bufferOf(records))) this.table.add(record);
    if (hasGap) this.noteGap();
  }

  noteGap(): void {
    this.gapUntilMs = this.options.nowMs();
    this.savedVersion = undefined;
  }

  scan({ prefix, from }: RowScan): RowSlice {
    return sliceOfRows(
      this.table.read(prefix, from, SLICE_ROWS_MAX + 1),
      '',
      record => record.slice(0, keyEnd(record)),
      (writer, key, record) => writeByteString(writer, record, 0, key.length + SUMMARY_BYTES),
    );
  }

  lookUp(keys: readonly string[]): Sighting[] {
    return keys.flatMap((key, at) => {
      const record = this.table.get(key);
      return record === undefined
        ? []
        : { at, summary: readSummary(record), connections: readConnections(record) };
    });
  }

  /** Resolves with the deletions that were new, when these and all earlier ones are applied. */
  async delete(deletions: readonly Deletion[]): Promise<Deletion[]> {
    const { keepMs, nowMs } = this.options;
    const added = this.deletions.add(deletions.filter(([, untilMs]) => untilMs > nowMs() - keepMs));
    await (this.deleting = this.deleting.then(async () => {
      for (const [prefix, untilMs] of added) await this.removeUntil(prefix, untilMs);
      this.hasUnsavedDeletion ||= added.length > 0;
    }));
    return added;
  }

  /** Expires and saves the records if that is due. Call it about once a minute. */
  tick(): Promise<void> {
    return (this.working ??= this.work().finally(() => (this.working = undefined)));
  }

  async close(): Promise<void> {
    if (!this.isOpen) return;
    await Promise.all([this.working, this.deleting]);
    if (this.isChanged) await this.save();
    const { file, isDiskFull } = this.options;
    if (!this.isChanged && file?.bytes !== 0 && !isDiskFull()) await file?.mark('STOPPED');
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
    const isDue = nowMs - this.savedAtMs >= SAVE_MS * (1 + (file?.bytes ?? 0) / 1e6);
    if (this.hasUnsavedDeletion || (isDue && this.isChanged)) await this.save();
  }

  private async removeUntil(prefix: string, untilMs: number): Promise<void> {
    for (const _ of this.table.removeUntil(prefix, untilMs)) await nextTurn();
  }

  private async save(): Promise<void> {
    const { file, isDiskFull, nowMs } = this.options;
    if (file === undefined) return;
    // The file must not name a deletion whose records it still has.
    const { state } = this;
    await this.deleting;
    const { hasUnsavedDeletion, table } = this;
    this.savedVersion = table.version;
    this.hasUnsavedDeletion = false;
    this.savedAtMs = nowMs();
    // The store needs the last free space to delete data.
    if (!isDiskFull() && (await file.write({ format: 1, ...state }, table))) return;
    this.savedVersion = undefined;
    // Forgotten addresses must not return with the next start.
    if (hasUnsavedDeletion) await file.remove();
  }
}
