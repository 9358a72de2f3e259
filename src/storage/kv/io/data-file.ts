import { mkdirSync, renameSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { open, type RangeOptions, type RootDatabase, type Transaction } from 'lmdb';
import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { makeDirectoryDurably, syncDirectory, syncFile } from '../../../common/base/io/durable-file.js';
import { PRIVATE_FILE, PRIVATE_FOLDER } from '../../../common/base/io/private-file.js';
import { isOutOfSpace, isSystemError } from '../../../common/base/io/system-error.js';
import type { OnProgress } from '../../../common/base/progress.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { crc32c } from '../engine/crc32c.js';
import type { EngineSnapshot, EntryVisitor, FileSizes, KvWriter, SnapshotOptions } from '../engine/engine.js';
import { CheckStamp, discardCheckStamp } from './check-stamp.js';
import { freeBytesOf } from './disk.js';
import { diskError } from './disk-error.js';
import { checkLmdbFile, checkLmdbHeaders } from './lmdb-check.js';
import { withLockFile } from './lmdb-lock.js';
import { type CommitView, REPLACES_SYSTEM_READ_AHEAD, ReadAhead } from './read-ahead.js';

export const DATA_FILE = 'data.mdb';
/** This record holds the id of the last transaction, which exposes a meta page from another commit. */
const KEY_COMMIT = Uint8Array.of(0, 0x63);
/** This flag of `transactionSync` commits within the call, with LMDB's two flushes: the data, then the meta page. */
const TXN_SYNCHRONOUS = 2;

export interface DataFileOptions {
  /** Changes no stored data. Writes stay in one transaction, which `close` aborts. */
  readonly isReadOnly?: boolean;
  /** Follows the check of the data file, which reads all of it. */
  readonly onChecked?: OnProgress | undefined;
  /** From this size on, a file that is unchanged since its last use is not checked again. By default, every file is. */
  readonly stampedBytesMin?: number;
  /** The size of the pages of a new file. By default, it is that of the system. */
  readonly pageBytes?: number | undefined;
  /** The memory of the store, of which the write buffers and the page cache take their shares. */
  readonly memoryBytes?: number | undefined;
}

interface ReadOptions {
  readonly transaction: Transaction;
  /** The commit that a snapshot shows. Other reads show the last one. */
  readonly view?: CommitView | undefined;
}

/**
 * The main database of one LMDB environment, with binary keys of LMDB's limited length.
 *
 * A record is stored as `u32 crc32c(key, value), value` and is verified on every read. LMDB maps the file and has no
 * page checksums, so a truncated or altered file would crash the process or be believed. The whole file is therefore
 * checked before it is opened (lmdb-check.ts), unless it has a valid stamp (check-stamp.ts).
 */
export class DataFile implements KvWriter {
  /** The id of the last commit, or 0 in a new file. */
  lastCommit: number;
  /** True once the file has shown damage, or has failed for another reason than a full disk. */
  isBroken = false;
  private readonly path: string;
  private readonly db: Database;
  /** True for a reader that a writing process cannot see, so that the pages of its commit may be reused. */
  private readonly isUnseenReader: boolean;
  private readonly stamp: CheckStamp | undefined;
  private readonly scratch = new ByteWriter(4096);
  private transaction: OpenTransaction | undefined;
  /** Reads share this transaction until the next write. The package would renew its own with a timer after each turn. */
  private reading: ReadOptions | undefined;
  private statistics: Statistics | undefined;
  private readAhead: ReadAhead | undefined;
  private lastView: CommitView | undefined;

  /** Opens the file in the folder `path`. Throws SHOAL_STORAGE_CORRUPT, or an error of `diskError`. */
  constructor(
    path: string,
    mustExist: boolean,
    { isReadOnly = false, onChecked, stampedBytesMin, pageBytes, memoryBytes }: DataFileOptions = {},
  ) {
    const file = join(path, DATA_FILE);
    this.path = path;
    this.stamp = stampedBytesMin === undefined ? undefined : new CheckStamp(file, stampedBytesMin);
    this.lastCommit = this.stamp?.take() ? checkLmdbHeaders(file) : checkLmdbFile(file, undefined, onChecked);
    if (mustExist && this.lastCommit === 0)
      throw this.corrupt(`${DATA_FILE} is missing or empty, and all that was stored is gone`);
    try {
      if (this.lastCommit === 0) createDataFile(path, pageBytes);
      [this.db, this.isUnseenReader] = withLockFile(file, (folder, isPrivate) => [
        openDatabase(folder),
        isPrivate && isReadOnly,
      ]);
    } catch (cause) {
      throw diskError(`cannot open ${path}`, cause);
    }
    try {
      if (REPLACES_SYSTEM_READ_AHEAD)
        this.readAhead = new ReadAhead(file, this.sizes().pageBytes, memoryBytes);
    } catch (cause) {
      void this.db.close();
      throw diskError(`cannot open ${path}`, cause);
    }
    this.stamp?.renew();
    process.on('exit', this.abort);
  }

  checkLastCommit(): void {
    const recorded = this.get(KEY_COMMIT);
    if (recorded === undefined || new ByteReader(recorded).u53() !== this.lastCommit)
      throw this.corrupt('its last commit is not the one that its header names');
  }

  private checkNoOtherWriter(): void {
    if ((this.db as unknown as Undeclared).env.info().lastTxnId === this.lastCommit) return;
    this.isBroken = true;
    throw new ShoalError('SHOAL_DATA_DIR_LOCKED', `another process has written to ${this.path} meanwhile`);
  }

  // -- Reading -------------------------------------------------------------------------------------------------

  get(key: Uint8Array, options = this.readOptions()): Uint8Array | undefined {
    const { readAhead } = this;
    if (readAhead?.isActive) readAhead.beforeGet(this.viewOf(options), key);
    const stored = (this.db as unknown as Undeclared).getBinaryFast(key, options);
    readAhead?.count(stored?.length ?? 0);
    if (stored === undefined) return undefined;
    const { length } = stored;
    return this.verified(key, checksumOf(stored, length), stored.subarray(CRC_BYTES, length));
  }

  scan(
    start: Uint8Array,
    end: Uint8Array,
    visit: EntryVisitor,
    reverse = false,
    options = this.readOptions(),
    values?: ByteWriter,
  ): void {
    // In reverse lmdb takes the upper bound first and includes it; here the upper bound is never included.
    const range: RangeOptions = reverse
      ? { start: end, end: start, reverse, exclusiveStart: true, inclusiveEnd: true }
      : { start, end };
    if (options !== undefined) range.transaction = options.transaction;
    const { readAhead } = this;
    if (readAhead?.isActive) {
      if (reverse) readAhead.beforeLeaf(this.viewOf(options), end);
      else readAhead.beforeScan(this.viewOf(options), start, end);
    }
    readAhead?.count(0);
    for (const entry of this.db.getRange(range)) {
      const { checksum, value: found } = entry.value as ScannedRecord;
      const value = values === undefined ? duplicate(found) : values.reset().raw(found).view();
      readAhead?.count(value.length);
      if (!visit(entry.key, this.verified(entry.key, checksum, value))) return;
      if (readAhead?.isActive && !reverse) readAhead.afterEntry(this.viewOf(options), entry.key, end);
    }
  }

  /** The total time of the reads that have waited for the disk, except those of snapshots. */
  get readWaitedMs(): number {
    return this.readAhead?.clientsWaitedMs ?? 0;
  }

  private viewOf(options?: ReadOptions): CommitView {
    return options?.view ?? (this.lastView ??= this.readAhead!.viewOf(this.lastCommit, false));
  }

  private readOptions(): ReadOptions | undefined {
    if (this.isUnseenReader) this.checkNoOtherWriter();
    if (!this.isWriting) this.reading ??= { transaction: this.db.useReadTransaction() };
    return this.reading;
  }

  private endReading(): void {
    this.reading?.transaction.done();
    this.reading = undefined;
  }

  private verified(key: Uint8Array, checksum: number, value: Uint8Array): Uint8Array {
    if (checksum === NO_CHECKSUM) throw this.corrupt('a record is cut short');
    if (crc32c(value, 0, value.length, crc32c(key, 0, key.length)) !== checksum)
      throw this.corrupt('a record fails its checksum');
    return value;
  }

  /** Opens a read transaction. The pages that it can see are not reused, so the file grows while it is open. */
  snapshot({ reusesValues }: SnapshotOptions = {}): EngineSnapshot {
    const view = this.readAhead?.viewOf(this.lastCommit, true);
    const options = { transaction: this.db.useReadTransaction(), view };
    let isOpen = true;
    // The outermost scan owns this buffer, and a value in it lasts for one visit. A nested scan makes copies.
    let idleValues = reusesValues ? new ByteWriter() : undefined;
    return {
      get: key => {
        // The package would answer from the write transaction.
        assert(!this.isWriting, 'a snapshot is not read within a transaction');
        return this.get(key, options);
      },
      scan: (start, end, visit, reverse) => {
        const values = idleValues;
        idleValues = undefined;
        this.scan(start, end, visit, reverse, options, values);
        idleValues = values;
      },
      close: () => {
        if (isOpen) options.transaction.done();
        isOpen = false;
      },
    };
  }

  sizes(): FileSizes & { readonly pageBytes: number } {
    this.statistics ??= this.db.getStats() as Statistics;
    const { pageSize, lastPageNumber, free } = this.statistics;
    const unused = lastPageNumber + 1 - META_PAGES - pagesOf(this.statistics) - pagesOf(free);
    return {
      pageBytes: pageSize,
      fileBytes: (lastPageNumber + 1) * pageSize,
      unusedBytes: unused * pageSize,
    };
  }

  // -- Writing -------------------------------------------------------------------------------------------------

  get isWriting(): boolean {
    return this.transaction !== undefined;
  }

  /**
   * Opens a transaction. The lmdb package keeps it open until the callback's promise settles, so the callback returns a
   * thenable that can be settled synchronously.
   */
  begin(): void {
    this.checkNoOtherWriter();
    this.endReading();
    const transaction = new OpenTransaction();
    this.db.transactionSync(() => transaction as unknown, TXN_SYNCHRONOUS);
    this.transaction = transaction;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    const record = this.scratch.reset();
    record.u32(crc32c(value, 0, value.length, crc32c(key, 0, key.length))).raw(value);
    this.beforeChange(key);
    this.db.put(key, record.view());
  }

  remove(key: Uint8Array): void {
    this.beforeChange(key);
    this.db.remove(key);
  }

  private beforeChange(key: Uint8Array): void {
    const { readAhead } = this;
    if (readAhead?.isActive) readAhead.beforeLeaf(this.viewOf(), key);
    readAhead?.count(0);
  }

  /** Commits and flushes. If it throws, the transaction is rolled back. */
  commit(): void {
    const id = (this.db as unknown as Undeclared).getWriteTxnId();
    this.put(KEY_COMMIT, new ByteWriter(8).u53(id).view());
    const { transaction } = this;
    this.transaction = this.statistics = undefined;
    try {
      transaction!.commit();
      // LMDB writes its header with O_DSYNC, which leaves it in the drive's cache on macOS. Node.js flushes that cache.
      if (process.platform === 'darwin') syncFile(join(this.path, DATA_FILE));
    } catch (error) {
      throw this.commitFailure(error);
    }
    this.lastCommit = id;
    this.lastView = undefined;
    this.stamp?.renew();
  }

  /**
   * Aborts the open transaction. It also runs when the thread exits, even on an error. Otherwise LMDB's clean-up would
   * wait forever for that transaction while holding the write lock, and block the next thread that opens the path. No
   * handler runs if the thread is terminated or runs out of memory.
   */
  readonly abort = (): void => {
    this.transaction?.abort();
    this.transaction = undefined;
  };

  /**
   * Classifies a failed commit, which LMDB has rolled back. The file stays usable only if the disk was merely full.
   */
  private commitFailure(cause: unknown): ShoalError {
    const code = (cause as { code?: number }).code ?? 0;
    // LMDB reports a short write on a full disk as an I/O error, and reports a failed put only at the commit.
    const vague = isSystemError(cause, 'EIO') || code === MDB_BAD_TXN;
    if (isOutOfSpace(cause) || code === MDB_MAP_FULL || (vague && this.diskIsFull())) {
      // LMDB has printed the error to stderr without a newline. Add one, so that the next log entry starts a line.
      writeSync(2, '\n');
      if (this.canBegin())
        return new ShoalError('SHOAL_STORAGE_FULL', `no space left to write ${this.path}`, { cause });
    }
    const what = `a commit failed: ${String(cause)}`;
    if (MDB_DAMAGE.includes(code)) return this.corrupt(what, cause);
    this.isBroken = true;
    return new ShoalError('SHOAL_STORAGE_IO', `${this.path}: ${what}`, { cause });
  }

  /**
   * Probes with an empty transaction, because LMDB refuses all transactions after it has failed to write its header.
   */
  private canBegin(): boolean {
    try {
      this.db.transactionSync(() => undefined, TXN_SYNCHRONOUS);
      return true;
    } catch {
      return false;
    }
  }

  private diskIsFull(): boolean {
    return freeBytesOf(this.path) < DISK_FULL_BYTES;
  }

  private corrupt(what: string, cause?: unknown): ShoalError {
    this.isBroken = true;
    return new ShoalError('SHOAL_STORAGE_CORRUPT', `${this.path}: ${what}`, { cause });
  }

  close(): Promise<void> {
    this.abort();
    this.endReading();
    if (!this.isBroken) this.stamp?.close();
    else if (this.stamp !== undefined) discardCheckStamp(this.path);
    process.off('exit', this.abort);
    this.readAhead?.close();
    this.readAhead = undefined;
    return this.db.close();
  }
}

/** Returns the checksum that a stored record of `length` bytes begins with, or NO_CHECKSUM if it is too short. */
function checksumOf(stored: Uint8Array, length: number): number {
  if (length < CRC_BYTES) return NO_CHECKSUM;
  return (stored[0]! | (stored[1]! << 8) | (stored[2]! << 16) | (stored[3]! << 24)) >>> 0;
}

interface ScannedRecord {
  readonly checksum: number;
  readonly value: Uint8Array;
}

/** A database that is given bytes, and whose scans yield records. */
type Database = RootDatabase<Uint8Array | ScannedRecord, Uint8Array>;

/** A thenable that the lmdb package treats as the promise of a transaction's end. */
class OpenTransaction {
  private succeed!: () => void;
  private fail!: (error: unknown) => void;

  // biome-ignore lint/suspicious/noThenProperty: it is meant to be taken for a promise
  then(succeed: () => void, fail: (error: unknown) => void): void {
    this.succeed = succeed;
    this.fail = fail;
  }

  /** Commits, and throws LMDB's error on failure. The transaction ends in either case. */
  commit(): void {
    this.succeed();
  }

  abort(): void {
    try {
      this.fail(undefined);
    } catch {
      // The package rethrows the rejection reason, which is of no interest here.
    }
  }
}

/** The page counts of one B-tree. */
interface TreeStatistics {
  readonly treeBranchPageCount: number;
  readonly treeLeafPageCount: number;
  readonly overflowPages: number;
}

/** The statistics of the main tree and the free list, which the lmdb package's types omit. */
interface Statistics extends TreeStatistics {
  readonly pageSize: number;
  readonly lastPageNumber: number;
  readonly free: TreeStatistics;
}

function pagesOf({ treeBranchPageCount, treeLeafPageCount, overflowPages }: TreeStatistics): number {
  return treeBranchPageCount + treeLeafPageCount + overflowPages;
}

/** The methods that the lmdb package's types omit. */
interface Undeclared {
  getBinaryFast(key: Uint8Array, options: ReadOptions | undefined): Uint8Array | undefined;
  getWriteTxnId(): number;
  /** `lastTxnId` comes from the headers of the data file. */
  readonly env: { info(): { readonly lastTxnId: number } };
}

const CRC_BYTES = 4;
const NO_CHECKSUM = -1;
const META_PAGES = 2;
/** MDB_PAGE_NOTFOUND and MDB_CORRUPTED. */
const MDB_DAMAGE = [-30797, -30796];
const MDB_MAP_FULL = -30792;
const MDB_BAD_TXN = -30782;
const DISK_FULL_BYTES = 16 * 1024 * 1024;
/** The initial size of the memory map, which grows automatically. */
const MAP_BYTES = 256 * 1024 * 1024;

/** The package reads these options, but its types do not declare them. */
const UNDECLARED_OPTIONS = { permissionsMode: PRIVATE_FILE, noReadAhead: REPLACES_SYSTEM_READ_AHEAD };

/**
 * Yields each value of a scan as a view of the package's buffer, which its next read overwrites, so `scan` copies it at
 * once. The package would allocate memory outside the heap for each, which costs more than the rest of the scan.
 */
const VALUE_CODEC = {
  encode: (value: Uint8Array): Uint8Array => value,
  decode: (bytes: Uint8Array, length: number): ScannedRecord => {
    const value =
      length > CRC_BYTES
        ? new Uint8Array(bytes.buffer, bytes.byteOffset + CRC_BYTES, length - CRC_BYTES)
        : NO_BYTES;
    return { checksum: checksumOf(bytes, length), value };
  },
};

function openDatabase(path: string, pageBytes?: number): Database {
  return open<Uint8Array | ScannedRecord, Uint8Array>({
    path,
    noSubdir: false,
    encoder: VALUE_CODEC,
    keyEncoding: 'binary',
    overlappingSync: false,
    mapSize: MAP_BYTES,
    maxDbs: 1,
    ...UNDECLARED_OPTIONS,
    ...(pageBytes && { pageSize: pageBytes }),
  });
}

/**
 * LMDB writes the headers of a new file without a flush. The file gets its name only when they are on the disk, because
 * the remains of a failed attempt would look like a damaged database.
 */
function createDataFile(path: string, pageBytes: number | undefined): void {
  const work = join(path, 'creating');
  const file = join(work, DATA_FILE);
  makeDirectoryDurably(path);
  rmSync(work, { recursive: true, force: true });
  mkdirSync(work, PRIVATE_FOLDER);
  try {
    // A database without pending writes is closed within the call.
    void withLockFile(file, folder => openDatabase(folder, pageBytes)).close();
    syncFile(file);
    renameSync(file, join(path, DATA_FILE));
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
  syncDirectory(path);
}
