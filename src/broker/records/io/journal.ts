import { existsSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { ShoalError } from '../../../common/base/errors.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import type { Closable } from '../../../common/base/scope.js';
import { crc32c } from '../../../storage/kv/engine/crc32c.js';
import { readIfPresent, readIntactBlocks } from '../../../storage/kv/io/optional-files.js';
import type { Journal, StoredRecord } from '../records.js';

export const RECORDS_FILE = 'records.jsonl';
/** The file is rewritten when it has this many lines more than twice the number of records. */
const SPARE_LINES = 1_000;

type Change = readonly [key: string, record: StoredRecord | undefined];

/** Receives the damage that a salvage finds. */
export interface JournalDamage {
  /** A line is skipped. If its key is readable, that record is left out, because the line may have deleted it. */
  damaged(line: number, key: string | undefined): void;
  /** The file has lines without checksums. */
  unchecked(): void;
  /** The file ends within a line, as after a crash during a change. */
  cutShort(): void;
  /** The file exists and is empty, as it also is after the deletion of the last record. */
  empty(): void;
  /** The disk fails to read a part of the file. */
  readonly unreadable: (what: string) => void;
}

/**
 * Keeps the records in a file with one line of JSON for each change: `[key, text, isLocal, checksum]`. The text of a
 * deletion is null. The checksum is the CRC-32C of the array without it, and may be missing.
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

  /**
   * Reads the journal of a data directory without changing it. Without `salvage`, damage throws SHOAL_STORAGE_CORRUPT.
   */
  static async open(dataDir: string, salvage?: JournalDamage): Promise<FileJournal> {
    const file = join(dataDir, RECORDS_FILE);
    const records = new Map<string, StoredRecord>();
    const bytes = salvage ? readIntactBlocks(file, salvage.unreadable) : readIfPresent(file);
    const text = bytes?.toString() ?? '';
    if (bytes?.length === 0) salvage?.empty();
    const lines = linesOf(text).map(parse);
    if (!text.endsWith('\n') && text !== '') salvage?.cutShort();
    if (lines.some(({ state }) => state === 'unchecked')) salvage?.unchecked();
    for (const [at, { key, record, state }] of lines.entries()) {
      if (state === 'damaged' && salvage === undefined) throw damagedLine(file, at + 1);
      if (state === 'damaged') salvage?.damaged(at + 1, key);
      if (key !== undefined) apply(records, [key, record]);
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
    const file = join(this.directory, RECORDS_FILE);
    // If another program has deleted the file, a new one with only the changes would seem complete.
    const isAppended = this.isAppendable && existsSync(file) && this.lines < 2 * records.size + SPARE_LINES;
    this.isAppendable = false;
    try {
      if (isAppended) await append(file, textOf(changes));
      else await writeDurably(file, textOf([...records]));
    } catch (error) {
      for (const change of undo) apply(records, change);
      throw error;
    }
    this.lines = isAppended ? this.lines + changes.length : records.size;
    this.isAppendable = true;
  }

  /** Resolves when the changes so far are saved or have failed. */
  async flushed(): Promise<void> {
    await this.lastFlush;
  }

  close(): Promise<void> {
    return this.flushed();
  }
}

function damagedLine(file: string, line: number): ShoalError {
  return new ShoalError('SHOAL_STORAGE_CORRUPT', `cannot read ${file}: line ${line} is damaged`, {
    remedy:
      'On a cluster node, delete the file: the node reads its records from the cluster again. On a standalone node, restore the file or remove the damaged line, which undoes one change. Without the file, it loses all stored users, rules, API keys and bans, its stored bridges, the stored chains that require logins, and the quotas and suspensions of its tenants.',
  });
}

function apply(records: Map<string, StoredRecord>, [key, record]: Change): void {
  if (record === undefined) records.delete(key);
  else records.set(key, record);
}

interface Line {
  readonly key?: string;
  readonly record?: StoredRecord | undefined;
  readonly state: 'intact' | 'unchecked' | 'damaged';
}

/** The text after the last line break is a change that was never acknowledged, unless only its line break is damaged. */
function linesOf(text: string): string[] {
  const lines = text.split('\n');
  const last = lines.pop()!.slice(0, -1);
  return parse(last).state === 'intact' ? [...lines, last] : lines;
}

function parse(line: string): Line {
  try {
    const fields: unknown = JSON.parse(line);
    if (!Array.isArray(fields)) return { state: 'damaged' };
    const [key, text, isLocal, checksum] = fields as unknown[];
    if (typeof key !== 'string') return { state: 'damaged' };
    const record = typeof text === 'string' ? { text, isLocal: isLocal === true } : undefined;
    if (fields.length === 1 || fields.length === 3) return { key, record, state: 'unchecked' };
    return checksum === checksumOf(fields.slice(0, 3))
      ? { key, record, state: 'intact' }
      : { key, state: 'damaged' };
  } catch {
    // The parser's message would quote the line, which may hold the hash of a password.
    return { state: 'damaged' };
  }
}

function checksumOf(fields: readonly unknown[]): number {
  const bytes = Buffer.from(JSON.stringify(fields));
  return crc32c(bytes, 0, bytes.length);
}

function textOf(changes: readonly Change[]): string {
  const lineOf = ([key, record]: Change): string => {
    const fields = [key, record?.text ?? null, record?.isLocal ?? false];
    return `${JSON.stringify([...fields, checksumOf(fields)])}\n`;
  };
  return changes.map(lineOf).join('');
}

async function append(file: string, text: string): Promise<void> {
  const handle = await open(file, 'a', PRIVATE_FILE);
  try {
    await handle.writeFile(text);
    await handle.datasync();
  } finally {
    await handle.close();
  }
}
