import { createHash, type Hash, randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { type FileHandle, open, rm, stat } from 'node:fs/promises';
import { ByteWriter } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { renameDurably } from '../../../common/base/io/durable-file.js';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import { RecordReader, type StateRecord, writeRecord } from '../../../common/contract/state.js';
import { piecesOf } from './file-pieces.js';
import { FlushingWriter } from './flushing-writer.js';
import type { Progress } from './progress.js';
import { Spool } from './spool.js';

/**
 * A backup file consists of a line that names its format, records as in contract/state.ts, and the SHA-256 of both. The
 * first record is HEAD and the last is END. These two and RULES hold JSON.
 *
 * The file is written under a temporary name and renamed once it is complete and synced, so a file with the final name
 * is always a whole backup.
 */
export const FILE_RECORD = { HEAD: 100, RULES: 101, END: 102 } as const;

export interface BackupHead {
  /** A random id by which the cluster recognizes this backup when a restore is resumed. */
  readonly source: number;
  /** The time at which the backup began, in milliseconds since 1970. */
  readonly atMs: number;
}

/** The numbers of retained messages, sessions, map entries and delayed messages in a backup or an import. */
export interface Counts {
  retained: number;
  sessions: number;
  entries: number;
  delayed?: number;
  /** The wills of clean sessions. */
  wills?: number;
}

const MAGIC = /^ShoalMQ backup (\d+)\n/;
const FORMAT = 1;
const FIRST_LINE = `ShoalMQ backup ${FORMAT}\n`;
const DIGEST_BYTES = 32;
/** A longer record is read only after the checksum, because a damaged length could fill the memory. */
const UNVERIFIED_BYTES_MAX = 8 * 1024 * 1024;

/** A bound on the disk space of a backup. */
export interface Room {
  /** Rejects unless this much more may be written. */
  require(bytes: number): Promise<void>;
}

/**
 * Writes a backup file. It throws SHOAL_BACKUP_FILE, or SHOAL_STORAGE_FULL on a full disk, and then leaves no file
 * behind.
 */
export class BackupWriter {
  /** The number of bytes written so far. */
  bytes = 0;
  private readonly file: string;
  private readonly part: string;
  private readonly handle: FileHandle;
  private readonly output: FlushingWriter;
  private readonly room: Room | undefined;
  private readonly hash: Hash = createHash('sha256');
  private readonly deferred: Spool;
  private deferredBytes = 0;
  private isDone = false;
  private readonly fail = (error: unknown) => Promise.reject(writeError(this.file, error));

  private constructor(file: string, part: string, handle: FileHandle, room: Room | undefined) {
    this.file = file;
    this.part = part;
    this.handle = handle;
    this.room = room;
    this.output = new FlushingWriter(handle);
    this.deferred = new Spool(file);
  }

  static async create(file: string, room?: Room): Promise<BackupWriter> {
    refuseExisting(file);
    const part = `${file}.part`;
    // Only the owner may read the file, because it contains all stored messages. The file must be new, because
    // an existing one would keep its mode, and a symbolic link would be followed.
    const opened = rm(part, { force: true })
      .then(() => open(part, 'wx', PRIVATE_FILE))
      .catch(error => Promise.reject(writeError(file, error)));
    const writer = new BackupWriter(file, part, await opened, room);
    try {
      await writer.write(Buffer.from(FIRST_LINE));
      const head: BackupHead = { source: newSource(), atMs: Date.now() };
      await writer.json(FILE_RECORD.HEAD, head);
      return writer;
    } catch (error) {
      await writer.close();
      throw error;
    }
  }

  async write(bytes: Uint8Array): Promise<void> {
    await this.room?.require(bytes.length);
    const written = this.put(bytes);
    this.hash.update(bytes);
    await written;
  }

  /** Keeps bytes that belong behind others which have not been read yet. */
  async defer(bytes: Uint8Array): Promise<void> {
    await this.room?.require(bytes.length);
    this.deferredBytes += bytes.length;
    await this.deferred.write(bytes).catch(this.fail);
  }

  async writeDeferred(progress: Progress): Promise<void> {
    progress.begin('writing', this.deferredBytes);
    try {
      for await (const bytes of this.deferred.drain()) {
        await this.write(bytes);
        progress.add(bytes.length);
      }
    } catch (error) {
      throw error instanceof ShoalError ? error : writeError(this.file, error);
    }
  }

  record(record: StateRecord): Promise<void> {
    return this.write(writeRecord(new ByteWriter(), record).view());
  }

  json(kind: number, value: object): Promise<void> {
    return this.record({ kind, body: Buffer.from(JSON.stringify(value)) });
  }

  private async put(bytes: Uint8Array): Promise<void> {
    await this.output.write(bytes).catch(this.fail);
    this.bytes += bytes.length;
  }

  /** Writes the END record and the checksum, syncs the file, and gives it its final name unless `verify` rejects it. */
  async finish(
    counts: Counts,
    lacks: readonly string[] = [],
    verify?: (part: string) => Promise<unknown>,
  ): Promise<void> {
    await this.json(FILE_RECORD.END, { ...counts, ...(lacks.length > 0 && { lacks }) });
    await this.put(this.hash.digest());
    const synced = this.output.flush().catch(this.fail);
    await Promise.all([synced, verify?.(this.part)]);
    refuseExisting(this.file);
    await renameDurably(this.part, this.file).catch(this.fail);
    this.isDone = true;
  }

  async close(): Promise<void> {
    await this.deferred.close();
    await this.handle.close().catch(() => undefined);
    if (!this.isDone) await rm(this.part, { force: true });
  }
}

function newSource(): number {
  return Number(randomBytes(8).readBigUInt64BE() >> 11n) || 1;
}

function refuseExisting(file: string): void {
  if (!existsSync(file)) return;
  throw new ShoalError('SHOAL_BACKUP_FILE', `${file} is there already`, {
    remedy: 'Name a file that does not exist yet; a backup never overwrites one.',
  });
}

function writeError(file: string, cause: unknown): ShoalError {
  const { code, message } = cause as NodeJS.ErrnoException;
  if (code === 'ENOSPC' || code === 'EDQUOT')
    return new ShoalError('SHOAL_STORAGE_FULL', `not enough disk space for ${file}`, {
      cause,
      remedy: 'Free disk space, or name a file on another disk.',
    });
  return new ShoalError('SHOAL_BACKUP_FILE', `cannot write ${file}: ${message}`, {
    cause,
    remedy: 'Name a file in a folder that exists and that this user may write to.',
  });
}

/** A backup file that has passed `checkBackup`. */
export interface Backup {
  readonly file: string;
  readonly head: BackupHead;
  readonly counts: Counts;
  /** The descriptions of the data that a partial backup has left out. */
  readonly lacks: readonly string[];
}

/**
 * Verifies a whole backup file, usually in one pass. It throws SHOAL_BACKUP_FILE for a damaged or foreign file, and
 * SHOAL_STORAGE_VERSION for a newer format. `visit` sees each record, and its error is thrown only if the checksum is right.
 */
export async function checkBackup(
  file: string,
  progress?: Progress,
  visit?: (record: StateRecord) => void,
): Promise<Backup> {
  const size = await sizeOf(file);
  const hash = createHash('sha256');
  const scan = new RecordScan(visit);
  let first: Buffer | undefined;
  let digest = Buffer.alloc(0);
  progress?.begin('checking', size);
  for await (const piece of readPieces(file, 0, size - DIGEST_BYTES)) {
    const start = first === undefined ? FIRST_LINE.length : 0;
    first ??= firstLineOf(file, piece);
    hash.update(piece);
    if (scan.openBytes < UNVERIFIED_BYTES_MAX) scan.take(piece.subarray(start));
    progress?.add(piece.length);
  }
  for await (const piece of readPieces(file, size - DIGEST_BYTES, size))
    digest = Buffer.concat([digest, piece]);
  if (first === undefined) firstLineOf(file, digest);
  if (!hash.digest().equals(digest))
    throw damaged(file, 'its checksum is wrong: it was cut short or altered');
  for await (const piece of readPieces(file, scan.offset, size - DIGEST_BYTES)) scan.take(piece);
  const { head, end, failure } = scan;
  if (failure !== undefined) throw failure;
  if (head === undefined || end === undefined) throw damaged(file, 'it is incomplete');
  const { lacks = [], ...counts } = end;
  return { file, head, counts, lacks };
}

/** Visits the records of a file up to the first failure, and keeps HEAD and END. */
class RecordScan {
  head: BackupHead | undefined;
  end: (Counts & Partial<Pick<Backup, 'lacks'>>) | undefined;
  failure: unknown;
  /** The position of the next piece in the file. */
  offset = FIRST_LINE.length;
  /** The size of the pieces since the last one that has completed a record. */
  openBytes = 0;
  private readonly records = new RecordReader();
  private readonly visit: ((record: StateRecord) => void) | undefined;

  constructor(visit: RecordScan['visit']) {
    this.visit = visit;
  }

  take(piece: Buffer): void {
    this.offset += piece.length;
    if (this.failure !== undefined) return;
    this.openBytes += piece.length;
    try {
      for (const record of this.records.take(piece)) {
        this.openBytes = 0;
        this.visit?.(record);
        if (record.kind === FILE_RECORD.HEAD) this.head = readJson(record.body);
        else if (record.kind === FILE_RECORD.END) this.end = readJson(record.body);
      }
    } catch (error) {
      this.failure = error;
    }
  }
}

/** Yields all records of a file that was checked. Each body is valid until the next record. */
export async function* readBackup(file: string): AsyncGenerator<StateRecord> {
  const records = new RecordReader();
  for await (const piece of readPieces(file, FIRST_LINE.length, (await sizeOf(file)) - DIGEST_BYTES))
    yield* records.take(piece);
}

export function readJson<T>(body: Uint8Array): T {
  return JSON.parse(Buffer.from(body).toString('utf8')) as T;
}

async function sizeOf(file: string): Promise<number> {
  try {
    return (await stat(file)).size;
  } catch (cause) {
    throw new ShoalError('SHOAL_BACKUP_FILE', `cannot read ${file}: ${(cause as Error).message}`, { cause });
  }
}

async function* readPieces(file: string, start: number, end: number): AsyncGenerator<Buffer> {
  if (end <= Math.max(start, 0)) return;
  let handle: FileHandle | undefined;
  try {
    handle = await open(file);
    yield* piecesOf(handle, Math.max(start, 0), end);
  } catch (cause) {
    throw new ShoalError('SHOAL_BACKUP_FILE', `cannot read ${file}: ${(cause as Error).message}`, { cause });
  } finally {
    await handle?.close();
  }
}

function firstLineOf(file: string, piece: Buffer): Buffer {
  const format = MAGIC.exec(piece.subarray(0, 64).toString('latin1'))?.[1];
  if (format === undefined) throw damaged(file, 'it is not a ShoalMQ backup');
  if (Number(format) !== FORMAT)
    throw new ShoalError('SHOAL_STORAGE_VERSION', `${file} has format ${format}, this is ${FORMAT}`, {
      remedy: 'A newer ShoalMQ made the backup: restore it with that version.',
    });
  return piece;
}

function damaged(file: string, reason: string): ShoalError {
  return new ShoalError('SHOAL_BACKUP_FILE', `${file} cannot be restored: ${reason}`);
}
