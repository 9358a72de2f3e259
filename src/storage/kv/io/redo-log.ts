import { randomBytes } from 'node:crypto';
import {
  closeSync,
  fdatasyncSync,
  fstatSync,
  ftruncateSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  statSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { ByteWriter } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { syncDirectory, writeDurablySync } from '../../../common/base/io/durable-file.js';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import { isOutOfSpace } from '../../../common/base/io/system-error.js';
import {
  decodeValue,
  encodedBytesOf,
  encodeFragments,
  encodeRecord,
  encodeValue,
  LOG_ID_BYTES,
  type Pointer,
  RECORD_HEAD_BYTES,
  type RecordHead,
} from '../engine/redo-record.js';
import { DirectWriter, type DiskTimer, writeAll } from './direct-writer.js';
import { diskError } from './disk-error.js';
import type { Extent } from './format.js';
import { isPresent } from './optional-files.js';

/** A disk may tear a block of this size while it writes any part of it. */
const BLOCK_BYTES = 4096;
/** Holds the records that are being written. All files of a thread share it. */
const RECORDS = new ByteWriter(BLOCK_BYTES);
/** One system call writes at most so many bytes of fragments, so that RECORDS stays small. */
const FRAGMENTS_BYTES_MAX = 256 * 1024;
const ZEROS = Buffer.alloc(BLOCK_BYTES);

/** Names a file of the log. The number 0 stands for a log without segments. */
export function logFileOf(segment = 0): string {
  return segment === 0 ? 'redo.log' : `redo.${segment}`;
}

/** Returns the paths of the log's files in the folder of a database. */
export function logFilesIn(folder: string): string[] {
  try {
    const names = isPresent(folder) ? readdirSync(folder).sort() : [];
    return names.filter(name => /^redo\.(log|\d+)$/.test(name)).map(name => join(folder, name));
  } catch (cause) {
    throw diskError(`cannot list ${folder}`, cause);
  }
}

/**
 * Writes one file of a redo log (engine/redo-record.ts). The whole file is written in advance, so a flush changes no
 * metadata. The first record after a flush begins a new block, so a torn write never harms a flushed record.
 *
 * A failed flush or write throws SHOAL_STORAGE_IO, and the owner must not use the log again: the kernel may have
 * dropped the pages, and would report the next flush as a success.
 */
export class RedoLog implements RecordHead {
  readonly id: Uint8Array;
  readonly segment: number;
  commit = 0;
  number = 0;
  flushed = 0;
  /** The positions of the first record after `commit`, and of the next one. */
  start = 0;
  position = 0;
  /** True once a write or a flush has failed, or a value could not be read. */
  isBroken = false;
  private readonly path: string;
  private readonly fd: number;
  /** Records may reach up to this position. It is 0 if the log takes no more. */
  private limit = 0;
  /** The part of a new file that has been written in advance. */
  private filled = 0;
  /** Exists while the writes bypass the page cache. */
  private direct: DirectWriter | undefined;

  private constructor(folder: string, id: Uint8Array, segment: number, flags: 'wx+' | 'r+' | 'r') {
    this.id = id;
    this.segment = segment;
    this.path = join(folder, logFileOf(segment));
    try {
      this.fd = openSync(this.path, flags, PRIVATE_FILE);
    } catch (cause) {
      throw diskError(`cannot open ${this.path}`, cause);
    }
  }

  /** Creates an empty log durably. Returns undefined if the system refuses, for example for lack of space or descriptors. */
  static create(
    folder: string,
    bytes: number,
    id: Uint8Array = randomBytes(LOG_ID_BYTES),
    segment = 0,
  ): RedoLog | undefined {
    return RedoLog.begin(folder, id, segment)?.fill(bytes);
  }

  /** Creates a file that takes no records until `fill` has completed it. Returns undefined if the system refuses. */
  static begin(folder: string, id: Uint8Array, segment: number): RedoLog | undefined {
    try {
      return new RedoLog(folder, id, segment, 'wx+');
    } catch {
      return undefined;
    }
  }

  /** Writes and flushes up to `pieceBytes` more of a new file of `bytes`. If the system refuses, it deletes the file. */
  fill(bytes: number, pieceBytes = bytes): this | undefined {
    if (this.takesRecords) return this;
    const limit = nextBlock(bytes) - BLOCK_BYTES;
    const end = Math.min(limit, this.filled + pieceBytes);
    try {
      // Larger writes make Linux cache the file in large pages, each of which a small append dirties as a whole.
      const unused = Buffer.concat([this.id], BLOCK_BYTES);
      for (; this.filled < end; this.filled += BLOCK_BYTES) this.write(unused, this.filled);
      if (this.filled < limit) this.sync();
      else {
        this.writeLastBlock(limit);
        syncDirectory(dirname(this.path));
        this.limit = limit;
      }
      return this;
    } catch {
      this.delete();
      return undefined;
    }
  }

  /**
   * Opens the log that a crash has left, whose last record ends at `end`. It takes no records, because unflushed ones
   * may lie behind that position, and would seem to follow the new ones.
   */
  static reopen(
    folder: string,
    id: Uint8Array,
    { segment, position, commit, count }: Extent,
    end: number,
  ): RedoLog {
    if (segment > 0) rewrite(join(folder, logFileOf(segment)));
    const log = new RedoLog(folder, id, segment, 'r+');
    log.restart(commit, position);
    log.position = end;
    // The records that a killed process has left may be in the page cache only, so they count as unflushed.
    log.number = count;
    return log;
  }

  /** Opens a segment only to read its values. */
  static openToRead(folder: string, id: Uint8Array, segment: number): RedoLog {
    return new RedoLog(folder, id, segment, 'r');
  }

  get takesRecords(): boolean {
    return this.limit > 0;
  }

  /** True if the file can become the newest segment again. */
  get isReusable(): boolean {
    return this.segment > 0 && this.takesRecords;
  }

  get extent(): Extent {
    return { segment: this.segment, position: this.start, commit: this.commit, count: this.number };
  }

  /** True if another program, such as one that rotates `*.log`, has deleted, renamed or emptied the file. */
  get isLost(): boolean {
    const named = statSync(this.path, { throwIfNoEntry: false });
    return named?.ino !== fstatSync(this.fd).ino || named.size < Math.max(this.limit, BLOCK_BYTES);
  }

  /** The unused part of the file, which is the most that the next record can hold. */
  get freeBytes(): number {
    return this.limit - this.position - RECORD_HEAD_BYTES;
  }

  /** Begins anew at `position` after a flushed commit of the database. */
  restart(commit: number, position: number): void {
    this.commit = commit;
    this.start = this.position = position;
    this.number = this.flushed = 0;
  }

  /** Lets the writes of a segment bypass the page cache, if the system allows it. The owner must then call `endWrite`. */
  bypassCache(timed: DiskTimer): void {
    this.useCache();
    this.direct = DirectWriter.open(this.fd, timed);
  }

  useCache(): void {
    this.endWrite();
    this.direct?.close();
    this.direct = undefined;
  }

  /** Makes the appended records survive the end of the process, though not a power cut. */
  endWrite(): void {
    try {
      this.direct?.passToCache();
    } catch (cause) {
      throw this.failure(cause);
    }
  }

  /** Returns false if there is no space, which happens on file systems that never overwrite in place. */
  append(changes: Uint8Array): boolean {
    encodeRecord(RECORDS, this, changes);
    return this.appendRecords(1);
  }

  /** Appends `changes` from `start` on as far as there is space, and returns the offset of the rest. */
  appendFragments(changes: Uint8Array, start: number): number {
    for (let done = start; ;) {
      const bytesMax = Math.min(FRAGMENTS_BYTES_MAX, this.freeBytes);
      const { count, end } = encodeFragments(RECORDS, this, changes, done, bytesMax);
      if (count === 0 || !this.appendRecords(count)) return done;
      done = end;
    }
  }

  /** Appends `prefix` and `value` as one value, without a flush. Returns undefined if there is no space. */
  appendValue(prefix: Uint8Array, value: Uint8Array): Pointer | undefined {
    const { segment, position, commit, direct } = this;
    let at = position;
    // The direct writer gathers the parts anyway.
    const write = (part: Uint8Array) => {
      if (direct === undefined) return void RECORDS.raw(part);
      try {
        direct.write(part, at);
      } catch (cause) {
        throw this.failure(cause);
      }
      at += part.length;
    };
    RECORDS.reset();
    const count = encodeValue(write, this, value, prefix);
    const length = prefix.length + value.length;
    return this.appendRecords(count, at) ? { segment, position, length, commit } : undefined;
  }

  /** Writes RECORDS at the position `at`, with which `count` records are complete. */
  private appendRecords(count: number, at = this.position): boolean {
    const end = at + RECORDS.length;
    // A segment may have left the page cache, and the kernel would read a block of which only a part is written.
    if (this.segment > 0) RECORDS.raw(ZEROS, 0, nextBlock(end) - end);
    try {
      this.write(RECORDS.view(), at);
    } catch (cause) {
      // A direct write also holds earlier records, which the owner counts on.
      if (!isOutOfSpace(cause) || this.direct !== undefined) throw this.failure(cause);
      this.limit = 0;
      return false;
    }
    this.position = end;
    this.number += count;
    return true;
  }

  /** Returns a copy of a value. Throws SHOAL_STORAGE_CORRUPT, or an error of `diskError`. */
  readValue(pointer: Pointer): Uint8Array {
    this.useCache();
    try {
      const records = Buffer.allocUnsafe(encodedBytesOf(pointer.length));
      const count = readSync(this.fd, records, 0, records.length, pointer.position);
      const value = decodeValue(records.subarray(0, count), this.id, pointer);
      if (value !== undefined) return value;
      throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${this.path}: a value fails its checksum`);
    } catch (cause) {
      this.isBroken = true;
      throw diskError(`cannot read ${this.path}`, cause);
    }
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
    this.useCache();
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
    if (this.direct === undefined) writeAll(this.fd, bytes, at);
    else this.direct.write(bytes, at);
  }

  private sync(): void {
    try {
      this.direct?.passBeforeFlush();
      fdatasyncSync(this.fd);
    } catch (cause) {
      throw this.failure(cause);
    }
  }

  private failure(cause: unknown): ShoalError {
    this.isBroken = true;
    if (cause instanceof ShoalError) return cause;
    return new ShoalError('SHOAL_STORAGE_IO', `${this.path}: a write failed: ${String(cause)}`, {
      cause,
    });
  }

  close(): void {
    this.direct?.close();
    closeSync(this.fd);
  }

  delete(): void {
    this.close();
    rmSync(this.path, { force: true });
  }
}

/**
 * Replaces a file with a copy, if there is space. After a failed flush, the kernel has its content in memory only, and reports
 * the next flush as a success.
 */
function rewrite(path: string): void {
  try {
    writeDurablySync(path, readFileSync(path));
  } catch (cause) {
    if (!isOutOfSpace(cause)) throw diskError(`cannot rewrite ${path}`, cause);
  }
}

function nextBlock(position: number): number {
  return Math.ceil(position / BLOCK_BYTES) * BLOCK_BYTES;
}
