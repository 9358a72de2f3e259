import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import type { Env } from '../../../common/base/env.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import type { Closable } from '../../../common/base/scope.js';
import type { History, HistoryRow } from './history.js';

const FILE = 'history.json.gz';
const JSON_BYTES_MAX = 2 ** 20;
/** A crash loses the figures of at most this time. A node without messages saves less often, to spare its disk. */
const SAVE_MS = { BUSY: 300_000, IDLE: 3_600_000 } as const;

/**
 * Keeps the history in the data directory, as a list of rows in JSON. The checksum of gzip reveals damage. Nothing else
 * depends on the file, so each failure is only a warning.
 */
export class HistoryFile implements Closable {
  private readonly file: string;
  private readonly history: History;
  private readonly env: Pick<Env, 'clock' | 'log'>;
  private readonly isDiskFull: () => boolean;
  private savedMs: number;
  private savedBusySamples = 0;
  private loaded: Promise<void> | undefined;
  private writing: Promise<void> | undefined;
  private hasFailed = false;

  constructor(dataDir: string, history: History, env: HistoryFile['env'], isDiskFull: () => boolean) {
    this.file = join(dataDir, FILE);
    this.history = history;
    this.env = env;
    this.isDiskFull = isDiskFull;
    this.savedMs = env.clock.monotonicMs();
  }

  /** Reads the file once. That waits for the first chart or save, so that a start does not pay for it. */
  load(): Promise<void> {
    return (this.loaded ??= this.read());
  }

  async saveIfDue(): Promise<void> {
    const { busySamples } = this.history;
    const nowMs = this.env.clock.monotonicMs();
    const intervalMs = busySamples > this.savedBusySamples ? SAVE_MS.BUSY : SAVE_MS.IDLE;
    if (this.writing !== undefined || nowMs - this.savedMs < intervalMs) return;
    this.savedMs = nowMs;
    this.savedBusySamples = busySamples;
    await (this.writing = this.write());
    this.writing = undefined;
  }

  async close(): Promise<void> {
    await this.writing;
    await this.write();
  }

  private async read(): Promise<void> {
    const { file } = this;
    try {
      const json = gunzipSync(await readFile(file), { maxOutputLength: JSON_BYTES_MAX });
      const rows: unknown = JSON.parse(json.toString());
      if (!Array.isArray(rows) || !rows.every(isRow)) throw new Error('it has no list of rows');
      this.history.restore(rows);
    } catch (error) {
      const { code, message: reason } = error as NodeJS.ErrnoException;
      if (code !== 'ENOENT')
        this.env.log.warn(
          { file, reason },
          "the charts' history cannot be read, so it begins anew; nothing else is lost",
        );
    }
  }

  private async write(): Promise<void> {
    const { file } = this;
    // The store needs the last free space to delete data.
    if (this.isDiskFull()) return;
    await this.load();
    try {
      await writeDurably(file, gzipSync(JSON.stringify(this.history.rows()), { level: 1 }));
      this.hasFailed = false;
    } catch (error) {
      const { message: reason } = error as Error;
      if (!this.hasFailed)
        this.env.log.warn(
          { file, reason },
          "the charts' history cannot be saved; check the disk's free space and permissions",
        );
      this.hasFailed = true;
    }
  }
}

function isRow(row: unknown): row is HistoryRow {
  return Array.isArray(row) && row.every(Number.isFinite) && Number.isSafeInteger(row[1]) && row[2] > 0;
}
