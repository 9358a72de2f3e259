import { randomBytes } from 'node:crypto';
import {
  closeSync,
  fdatasyncSync,
  fstatSync,
  ftruncateSync,
  openSync,
  rmSync,
  statSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { ByteWriter, NO_BYTES } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import { syncDirectory } from '../../base/io/durable-file.js';
import { PRIVATE_FILE } from '../../base/io/private-file.js';
import {
  encodeRecord,
  LOG_ID_BYTES,
  type LogContents,
  RECORD_HEAD_BYTES,
  type RecordHead,
  readLog,
} from '../engine/redo-record.js';
import { diskError, isOutOfSpace, readIfPresent } from './disk.js';

export const LOG_FILE = 'redo.log';
/** A disk may tear a block of this size while it writes any part of it. */
const BLOCK_BYTES = 4096;

/** Reads the log of the database in `folder`. */
export function readLogIn(folder: string, id: Uint8Array, commit: number): LogContents {
  return readLog(readIfPresent(join(folder, LOG_FILE)) ?? NO_BYTES, id, commit);
}

/**
 * Writes the file of a redo log (engine/redo-record.ts). The whole file is written in advance, so a flush changes no
 * metadata. The first record after a flush begins a new block, so a torn write never harms a flushed record.
 *
 * A failed flush or write throws SHOAL_STORAGE_IO, and the owner must not use the log again: the kernel may have
 * dropped the pages, and would report the next flush as a success.
 */
export class RedoLog implements RecordHead {
  readonly id: Uint8Array;
  commit = 0;
  number = 0;
  flushed = 0;
  private readonly path: string;
  private readonly fd: number;
  private position = 0;
  /** Records may reach up to this position. It is 0 if the log takes no more. */
  private limit = 0;
  private readonly record = new ByteWriter(BLOCK_BYTES);

  private constructor(folder: string, id: Uint8Array, flags: 'wx' | 'r+') {
    this.id = id;
    this.path = join(folder, LOG_FILE);
    try {
      this.fd = openSync(this.path, flags, PRIVATE_FILE);
    } catch (cause) {
      throw diskError(`cannot open ${this.path}`, cause);
    }
  }

  /** Creates an empty log durably. Returns undefined if the system refuses, for example for lack of space or descriptors. */
  static create(folder: string, bytes: number): RedoLog | undefined {
    let log: RedoLog | undefined;
    try {
      log = new RedoLog(folder, randomBytes(LOG_ID_BYTES), 'wx');
      log.limit = nextBlock(bytes) - BLOCK_BYTES;
      // Larger writes make Linux cache the file in large pages, each of which a small append dirties as a whole.
      const unused = Buffer.concat([log.id], BLOCK_BYTES);
      for (let at = 0; at < log.limit; at += BLOCK_BYTES) log.write(unused, at);
      log.writeLastBlock(log.limit);
      syncDirectory(folder);
      return log;
    } catch {
      log?.delete();
      return undefined;
    }
  }

  /**
   * Opens the log that a crash has left, whose last record ends at `end`. It takes no records, because unflushed ones
   * may lie behind that position, and would seem to follow the new ones.
   */
  static reopen(folder: string, id: Uint8Array, end: number): RedoLog {
    const log = new RedoLog(folder, id, 'r+');
    log.position = end;
    return log;
  }

  get takesRecords(): boolean {
    return this.limit > 0;
  }

  /** True if another program, such as one that rotates `*.log`, has deleted, renamed or emptied the file. */
  get isLost(): boolean {
    const named = statSync(this.path, { throwIfNoEntry: false });
    return named?.ino !== fstatSync(this.fd).ino || named.size < this.limit;
  }

  /** The unused part of the file, which is the most that the next record can hold. */
  get freeBytes(): number {
    return this.limit - this.position - RECORD_HEAD_BYTES;
  }

  /** Begins anew after a flushed commit of the database. */
  restart(commit: number): void {
    this.commit = commit;
    this.position = this.number = this.flushed = 0;
  }

  /** Returns false if there is no space, which happens on file systems that never overwrite in place. */
  append(changes: Uint8Array): boolean {
    try {
      this.write(encodeRecord(this.record, this, changes), this.position);
    } catch (cause) {
      if (!isOutOfSpace(cause)) throw this.failure(cause);
      this.limit = 0;
      return false;
    }
    this.position += this.record.length;
    this.number++;
    return true;
  }

  flush(): void {
    if (this.flushed === this.number) return;
    this.sync();
    this.flushed = this.number;
    this.position = nextBlock(this.position);
  }

  /** Gives the unused part of the file back to the disk, if it can. The log takes no records afterwards. */
  shrink(): void {
    const at = nextBlock(this.position);
    this.limit = 0;
    try {
      this.writeLastBlock(at);
      ftruncateSync(this.fd, at + BLOCK_BYTES);
    } catch (cause) {
      if (!isOutOfSpace(cause)) throw this.failure(cause);
    }
    this.sync();
  }

  private writeLastBlock(at: number): void {
    // A log that has shrunk before has this block already, and a second write could tear it.
    if (fstatSync(this.fd).size === at + BLOCK_BYTES) return;
    this.write(Buffer.concat([Buffer.alloc(BLOCK_BYTES - 2 * LOG_ID_BYTES), this.id, this.id]), at);
    this.sync();
  }

  private write(bytes: Uint8Array, at: number): void {
    for (let done = 0; done < bytes.length; )
      done += writeSync(this.fd, bytes, done, bytes.length - done, at + done);
  }

  private sync(): void {
    try {
      fdatasyncSync(this.fd);
    } catch (cause) {
      throw this.failure(cause);
    }
  }

  private failure(cause: unknown): ShoalError {
    if (cause instanceof ShoalError) return cause;
    return new ShoalError('SHOAL_STORAGE_IO', `${this.path}: a write failed: ${String(cause)}`, {
      cause,
    });
  }

  close(): void {
    closeSync(this.fd);
  }

  delete(): void {
    this.close();
    rmSync(this.path, { force: true });
  }
}

function nextBlock(position: number): number {
  return Math.ceil(position / BLOCK_BYTES) * BLOCK_BYTES;
}
