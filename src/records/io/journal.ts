import { open, readFile, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { ShoalError } from '../../base/errors.js';
import { PRIVATE_FILE } from '../../base/io/private-file.js';
import type { Closable } from '../../base/scope.js';
import type { Journal, StoredRecord } from '../records.js';

const FILE = 'records.jsonl';
/** The file is rewritten when it has this many lines more than twice the number of records. */
const SPARE_LINES = 1_000;

type Change = readonly [key: string, record: StoredRecord | undefined];

/**
 * Keeps the records in a file with one line of JSON for each change: `[key, text, isLocal]`, or `[key]` for a deletion.
 * Changes are appended, and concurrent ones share a flush. The file does not exist until the first change.
 */
export class FileJournal implements Journal, Closable {
  private readonly directory: string;
  private readonly records: Map<string, StoredRecord>;
  private lines = 0;
  /** False until this process has rewritten the file, and after a failure, because the last line may then be torn. */
  private isAppendable = false;
  private waiting: Change[] = [];
  private nextFlush: Promise<void> | undefined;
  private lastFlush: Promise<unknown> = Promise.resolve();

  private constructor(directory: string, records: Map<string, StoredRecord>) {
    this.directory = directory;
    this.records = records;
  }

  /** Reads the journal of a data directory without changing it. @throws ShoalError SHOAL_STORAGE_CORRUPT. */
  static async open(dataDir: string): Promise<FileJournal> {
    const file = join(dataDir, FILE);
    const records = new Map<string, StoredRecord>();
    try {
      // The text after the last line break is empty, or a change that was never acknowledged.
      const lines = (await readFile(file, 'utf8')).split('\n').slice(0, -1);
      for (const [at, line] of lines.entries()) apply(records, parse(line, at + 1));
    } catch (cause) {
      const { code, message } = cause as NodeJS.ErrnoException;
      if (code !== 'ENOENT')
        throw new ShoalError('SHOAL_STORAGE_CORRUPT', `cannot read ${file}: ${message}`, {
          cause,
          remedy:
            'On a cluster node, delete the file: the node reads its records from the cluster again. On a standalone node, restore the file or remove the damaged line, which undoes one change. Without the file, it loses all stored users, rules, API keys and bans, and the quotas and suspensions of its tenants.',
        });
    }
    return new FileJournal(dataDir, records);
  }

  get initial(): ReadonlyMap<string, StoredRecord> {
    return this.records;
  }

  save(key: string, record: StoredRecord | undefined): Promise<void> {
    this.waiting.push([key, record]);
    this.nextFlush ??= this.lastFlush.then(() => this.flush());
    this.lastFlush = this.nextFlush.catch(() => undefined);
    return this.nextFlush;
  }

  private async flush(): Promise<void> {
    const { records, waiting: changes } = this;
    this.waiting = [];
    this.nextFlush = undefined;
    const undo = changes.map(([key]): Change => [key, records.get(key)]);
    for (const change of changes) apply(records, change);
    const isAppended = this.isAppendable && this.lines < 2 * records.size + SPARE_LINES;
    this.isAppendable = false;
    try {
      if (isAppended) await writeDurably(join(this.directory, FILE), 'a', changes);
      else await this.rewrite();
    } catch (error) {
      for (const change of undo) apply(records, change);
      throw error;
    }
    this.lines = isAppended ? this.lines + changes.length : records.size;
    this.isAppendable = true;
  }

  private async rewrite(): Promise<void> {
    const file = join(this.directory, FILE);
    await rm(`${file}.new`, { force: true });
    await writeDurably(`${file}.new`, 'wx', [...this.records]);
    await rename(`${file}.new`, file);
    // Windows cannot open a directory, and needs no such flush.
    if (process.platform === 'win32') return;
    const directory = await open(this.directory, 'r');
    await directory.sync().finally(() => directory.close());
  }

  async close(): Promise<void> {
    await this.lastFlush;
  }
}

function apply(records: Map<string, StoredRecord>, [key, record]: Change): void {
  if (record === undefined) records.delete(key);
  else records.set(key, record);
}

function parse(line: string, number: number): Change {
  try {
    const [key, text, isLocal] = JSON.parse(line) as unknown[];
    if (typeof key === 'string')
      return [key, typeof text === 'string' ? { text, isLocal: isLocal === true } : undefined];
  } catch {
    // The parser's message would quote the line, which may hold the hash of a password.
  }
  throw new Error(`line ${number} is damaged`);
}

async function writeDurably(file: string, flags: string, changes: readonly Change[]): Promise<void> {
  const lines = changes.map(([key, record]) =>
    JSON.stringify(record ? [key, record.text, record.isLocal] : [key]),
  );
  const handle = await open(file, flags, PRIVATE_FILE);
  try {
    await handle.writeFile(lines.map(line => `${line}\n`).join(''));
    await handle.datasync();
  } finally {
    await handle.close();
  }
}
