import { mkdirSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { open, type RootDatabase, type Transaction } from 'lmdb';
import { assert } from '../../base/assert.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import { PRIVATE_FILE, PRIVATE_FOLDER } from '../../base/io/private-file.js';
import { crc32c } from '../engine/crc32c.js';
import {
  type EngineSnapshot,
  type EntryVisitor,
  KEY_BYTES_MAX,
  KEY_FIRST_BYTE_MIN,
  type KvWriter,
  type SnapshotEngine,
} from '../engine/engine.js';
import { copyOf } from '../keys.js';
import { freeBytesOf } from './disk.js';
import { checkLmdbFile } from './lmdb-check.js';
import { LongKeys } from './long-keys.js';

/**
 * The LMDB engine uses the main database of one environment, with binary keys and values.
 *
 * A record is stored as `u32 crc32c(key, value), value` and is verified on every read. LMDB maps the file and has no
 * page checksums, so a truncated or altered file would crash the process or be believed. The whole file is therefore
 * checked before it is opened (lmdb-check.ts).
 *
 * The engine keeps records of its own. `0x00 f` holds the format version. `0x00 c` holds the id of the last
 * transaction, which exposes a meta page from another commit. `0x00 i` and `0x01 …` hold keys that are too long for
 * LMDB (long-keys.ts).
 *
 * Commits use `transactionSync` with LMDB's normal two-step flush (data, then the meta page), so `durable` is called
 * within `write`. On 2 cores with ext4 (perf/micro/lmdb-commit.bench.ts), one put takes 211 µs, 64 take 0.38 ms and
 * 1,024 take 1.35 ms, half of it processor time. Flushing on a separate thread (`overlappingSync`, `sync(callback)`)
 * was 20 % slower at every size: requests accumulate during a flush anyway, and the hand-over costs more than the
 * overlap gains.
 *
 * Durability `async` skips the flush. A kill -9 then loses nothing, but a power cut may corrupt the file, which the
 * next start reports.
 */
export interface LmdbOptions {
  /** The directory of the environment, which is created if it is missing. */
  readonly path: string;
  readonly durability: 'flush' | 'async';
  /** Leaves an older format version unchanged, for a database that is only read and must stay usable by its release. */
  readonly keepsFormat?: boolean;
}

/** The format version. Version 2 added the per-range records of replicated/records.ts. */
const FORMAT = 2;
/** A database has this version only while it holds a journal, whose messages an older release would overlook. */
const FORMAT_WITH_JOURNAL = 3;

const KEY_FORMAT = Uint8Array.of(0, 0x66);
const KEY_COMMIT = Uint8Array.of(0, 0x63);
const MAGIC = 0x4c414f48;

// These flags of `transactionSync` commit within the call, and skip the flush for one transaction (MDB_NOSYNC).
const TXN_SYNCHRONOUS = 2;
const TXN_NO_FLUSH = 0x10000;

export class LmdbEngine implements SnapshotEngine, KvWriter {
  private readonly path: string;
  private readonly flags: number;
  private readonly db: Database;
  private readonly longKeys: LongKeys;
  private readonly scratch = new ByteWriter(4096);
  private readonly commitRecord = new ByteWriter(8);
  /** The open write transaction, if any. The callbacks in `held` are told how it ends. */
  private transaction: OpenTransaction | undefined;
  private held: ((isDurable: boolean) => void)[] = [];
  private writing = false;
  private scanning = 0;
  private broken = false;
  private closing: Promise<void> | undefined;

  /**
   * Opens or creates the environment. It throws SHOAL_STORAGE_CORRUPT, SHOAL_STORAGE_VERSION or
   * SHOAL_DATA_DIR_UNUSABLE. The lock on the data directory keeps two engines from opening the same path (data-dir.ts).
   */
  constructor({ path, durability, keepsFormat = false }: LmdbOptions) {
    this.path = path;
    this.flags = durability === 'flush' ? TXN_SYNCHRONOUS : TXN_SYNCHRONOUS | TXN_NO_FLUSH;
    try {
      mkdirSync(path, { recursive: true, mode: PRIVATE_FOLDER });
    } catch (cause) {
      throw new ShoalError('SHOAL_DATA_DIR_UNUSABLE', `cannot make ${path}: ${String(cause)}`, { cause });
    }
    const commit = checkLmdbFile(join(path, 'data.mdb'));
    this.db = openDatabase(path);
    process.on('exit', this.abortOpen);
    this.longKeys = new LongKeys(this);
    try {
      this.checkFormat(commit, keepsFormat);
    } catch (error) {
      void this.close();
      throw error;
    }
  }

  private checkFormat(commit: number, keepsFormat: boolean): void {
    const format = this.physicalGet(KEY_FORMAT);
    if (format !== undefined) {
      const reader = new ByteReader(copyOf(format));
      if (reader.u32() !== MAGIC) throw this.corrupt('another program wrote it');
      const version = reader.u32();
      if (version > FORMAT_WITH_JOURNAL)
        throw new ShoalError(
          'SHOAL_STORAGE_VERSION',
          `${this.path} has format ${version}, but this release supports only up to ${FORMAT_WITH_JOURNAL}`,
        );
      const recorded = this.physicalGet(KEY_COMMIT);
      if (recorded === undefined || new ByteReader(copyOf(recorded)).u53() !== commit)
        throw this.corrupt('its last commit is not the one that its header names');
      if (version >= FORMAT || keepsFormat) return;
    } else if (commit > 0) throw this.corrupt('it has no format record');
    this.write(
      () => this.setHasJournal(false),
      () => undefined,
    );
  }

  setHasJournal(hasJournal: boolean): void {
    const format = hasJournal ? FORMAT_WITH_JOURNAL : FORMAT;
    this.physicalPut(KEY_FORMAT, new ByteWriter(8).u32(MAGIC).u32(format).view());
  }

  // -- Engine ------------------------------------------------------------------------------------------------

  get(key: Uint8Array): Uint8Array | undefined {
    const physical = key.length <= LongKeys.CHUNK_BYTES ? key : this.longKeys.find(key);
    return physical === undefined ? undefined : this.physicalGet(physical);
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse = false): void {
    this.longKeys.scan(start, end, visit, reverse);
  }

  put(key: Uint8Array, value: Uint8Array): void {
    assert(key.length > 0 && key.length <= KEY_BYTES_MAX, 'a key has 1 to KEY_BYTES_MAX bytes');
    assert(key[0]! >= KEY_FIRST_BYTE_MIN, 'a key begins with a service');
    this.physicalPut(key.length <= LongKeys.CHUNK_BYTES ? key : this.longKeys.make(key), value);
  }

  remove(key: Uint8Array): void {
    if (key.length <= LongKeys.CHUNK_BYTES) this.physicalRemove(key);
    else this.longKeys.remove(key);
  }

  write(work: (writer: KvWriter) => void, durable: () => void): void {
    this.within(work);
    const { held } = this;
    try {
      this.take().commit();
    } catch (error) {
      const failure = this.commitFailure(error);
      this.undo(held);
      throw failure;
    }
    for (const ended of held) ended(true);
    durable();
  }

  hold(work: (writer: KvWriter) => void, ended: (isDurable: boolean) => void): void {
    this.within(work);
    this.held.push(ended);
  }

  /** Runs `work` in the open transaction, or in a new one, and leaves the transaction open. */
  private within(work: (writer: KvWriter) => void): void {
    assert(!this.writing, 'one write transaction at a time');
    assert(!this.broken, 'an engine that failed is not used again');
    this.transaction ??= this.begin();
    this.writing = true;
    try {
      work(this);
      if (this.changed && !this.transaction.isRecorded) this.recordCommit(this.transaction);
    } catch (error) {
      const { held } = this;
      this.take().abort();
      this.writing = false;
      this.undo(held);
      throw error;
    } finally {
      this.writing = false;
    }
  }

  /** Detaches and returns the open transaction, which the caller must commit or abort. */
  private take(): OpenTransaction {
    const { transaction } = this;
    this.transaction = undefined;
    this.held = [];
    this.changed = false;
    return transaction!;
  }

  /** Resets the in-memory state after a rollback, and tells the held writes that they were undone. */
  private undo(held: readonly ((isDurable: boolean) => void)[]): void {
    this.longKeys.forget();
    for (const ended of held) ended(false);
  }

  /**
   * Opens a transaction. The lmdb package keeps it open until the callback's promise settles, so the callback returns a
   * thenable that can be settled synchronously.
   */
  private begin(): OpenTransaction {
    const open = new OpenTransaction();
    this.db.transactionSync(() => open as unknown, this.flags);
    return open;
  }

  private changed = false;

  private recordCommit(transaction: OpenTransaction): void {
    transaction.isRecorded = true;
    // The package's types omit `getWriteTxnId`, which returns the id of the open transaction.
    const id = (this.db as unknown as { getWriteTxnId(): number }).getWriteTxnId();
    this.physicalPut(KEY_COMMIT, this.commitRecord.reset().u53(id).view());
  }

  /**
   * Classifies a failed commit, which LMDB has rolled back. The engine stays usable only if the disk was merely full.
   */
  private commitFailure(cause: unknown): ShoalError {
    const code = (cause as { code?: number }).code ?? 0;
    // LMDB reports a short write on a full disk as an I/O error, and reports a failed put only at the commit.
    const vague = code === EIO || code === MDB_BAD_TXN;
    if (code === ENOSPC || code === EDQUOT || code === MDB_MAP_FULL || (vague && this.diskIsFull())) {
      // LMDB has printed the error to stderr without a newline. Add one, so that the next log entry starts a line.
      writeSync(2, '\n');
      if (this.canBegin())
        return new ShoalError('SHOAL_STORAGE_FULL', `no space left to write ${this.path}`, { cause });
    }
    this.broken = true;
    return this.corrupt(`a commit failed: ${String(cause)}`, cause);
  }

  /**
   * Probes with an empty transaction, because LMDB refuses all transactions after it has failed to write its header.
   */
  private canBegin(): boolean {
    try {
      this.db.transactionSync(() => undefined, this.flags);
      return true;
    } catch {
      return false;
    }
  }

  private diskIsFull(): boolean {
    return freeBytesOf(this.path) < DISK_FULL_BYTES;
  }

  /** Returns the disk's free space plus the size of the file's reusable pages. */
  freeBytes(): number {
    const { pageSize, lastPageNumber, free, ...main } = this.db.getStats() as Statistics;
    const pages = lastPageNumber + 1 - META_PAGES - pagesOf(main) - pagesOf(free);
    return freeBytesOf(this.path) + pages * pageSize;
  }

  private corrupt(what: string, cause?: unknown): ShoalError {
    return new ShoalError('SHOAL_STORAGE_CORRUPT', `${this.path}: ${what}`, { cause });
  }

  /** Opens an LMDB read transaction. The pages that it can see are not reused, so the file grows while it is open. */
  snapshot(): EngineSnapshot {
    assert(!this.writing, 'a snapshot is taken of what is committed');
    const transaction = this.db.useReadTransaction();
    const keys = new LongKeys({
      physicalGet: key => this.snapshotGet(key, transaction),
      physicalScan: (start, end, visit, reverse) =>
        this.physicalScan(start, end, visit, reverse, transaction),
      physicalPut: () => assert(false, 'a snapshot is read-only'),
      physicalRemove: () => assert(false, 'a snapshot is read-only'),
    });
    let isOpen = true;
    return {
      get: key => {
        const physical = key.length <= LongKeys.CHUNK_BYTES ? key : keys.find(key);
        return physical === undefined ? undefined : this.snapshotGet(physical, transaction);
      },
      scan: (start, end, visit, reverse = false) => keys.scan(start, end, visit, reverse),
      close: () => {
        if (isOpen) transaction.done();
        isOpen = false;
      },
    };
  }

  /**
   * Reads one key from a snapshot. While a write transaction is open, the lmdb package ignores the given transaction
   * for point reads, so this method scans instead.
   */
  private snapshotGet(key: Uint8Array, transaction: Transaction): Uint8Array | undefined {
    if (this.transaction === undefined) return this.physicalGet(key, transaction);
    const end = new Uint8Array(key.length + 1);
    end.set(key);
    let found: Uint8Array | undefined;
    const first = (_: Uint8Array, value: Uint8Array): boolean => {
      found = value;
      return false;
    };
    this.physicalScan(key, end, first, false, transaction);
    return found;
  }

  /**
   * Aborts the open transaction. It also runs when the thread exits, even on an error. Otherwise LMDB's clean-up would
   * wait forever for that transaction while holding the write lock, and block the next thread that opens the path. No
   * handler runs if the thread is terminated or runs out of memory.
   */
  private readonly abortOpen = (): void => {
    if (this.transaction !== undefined) this.take().abort();
  };

  close(): Promise<void> {
    this.abortOpen();
    process.off('exit', this.abortOpen);
    this.closing ??= this.db.close();
    return this.closing;
  }

  // -- Records as LMDB holds them, for this class and LongKeys -------------------------------------------------

  physicalGet(key: Uint8Array, transaction?: Transaction): Uint8Array | undefined {
    assert(transaction === undefined || !this.writing, 'a snapshot is not read within a transaction');
    const stored =
      transaction === undefined
        ? this.db.getBinaryFast(key)
        : (this.db as unknown as TransactionalGet).getBinaryFast(key, { transaction });
    if (stored === undefined) return undefined;
    const { length } = stored;
    return this.verified(key, checksumOf(stored, length), stored.subarray(CRC_BYTES, length));
  }

  physicalPut(key: Uint8Array, value: Uint8Array): void {
    assert(this.writing && this.scanning === 0, 'writes happen in a transaction and not in a scan');
    this.changed = true;
    const record = this.scratch.reset();
    record.u32(crc32c(value, 0, value.length, crc32c(key, 0, key.length))).raw(value);
    this.db.put(key, record.view());
  }

  physicalRemove(key: Uint8Array): void {
    assert(this.writing && this.scanning === 0, 'writes happen in a transaction and not in a scan');
    this.changed = true;
    this.db.remove(key);
  }

  physicalScan(
    start: Uint8Array,
    end: Uint8Array,
    visit: EntryVisitor,
    reverse: boolean,
    transaction?: Transaction,
  ): void {
    assert(transaction === undefined || !this.writing, 'a snapshot is not read within a transaction');
    this.scanning++;
    try {
      // In reverse lmdb takes the upper bound first and includes it; here the upper bound is never included.
      const bounds = reverse
        ? { start: end, end: start, reverse, exclusiveStart: true, inclusiveEnd: true }
        : { start, end };
      const range = transaction === undefined ? bounds : { ...bounds, transaction };
      for (const entry of this.db.getRange(range)) {
        const { checksum, value } = entry.value as ScannedRecord;
        if (!visit(entry.key, this.verified(entry.key, checksum, value))) return;
      }
    } finally {
      this.scanning--;
    }
  }

  private verified(key: Uint8Array, checksum: number, value: Uint8Array): Uint8Array {
    if (checksum === NO_CHECKSUM) throw this.corrupt('a record is cut short');
    if (crc32c(value, 0, value.length, crc32c(key, 0, key.length)) !== checksum)
      throw this.corrupt('a record fails its checksum');
    return value;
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
  /** True once the transaction has written its own id to the commit record. */
  isRecorded = false;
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

/** An overload that the lmdb package's types omit. */
interface TransactionalGet {
  getBinaryFast(key: Uint8Array, options: { transaction: Transaction }): Uint8Array | undefined;
}

export const CRC_BYTES = 4;
const NO_CHECKSUM = -1;
const META_PAGES = 2;
const EIO = 5;
const ENOSPC = 28;
const EDQUOT = 122;
const MDB_MAP_FULL = -30792;
const MDB_BAD_TXN = -30782;
const DISK_FULL_BYTES = 16 * 1024 * 1024;
/** The initial size of the memory map, which grows automatically. */
const MAP_BYTES = 256 * 1024 * 1024;

/** The package reads this option, but its types do not declare it. */
const UNDECLARED_OPTIONS = { permissionsMode: PRIVATE_FILE };

/**
 * Copies the values of a scan into the pool of small buffers. The package would allocate memory outside the heap for each,
 * which costs more than the rest of the scan.
 */
const VALUE_CODEC = {
  encode: (value: Uint8Array): Uint8Array => value,
  decode: (bytes: Uint8Array, length: number): ScannedRecord => {
    const value = Buffer.allocUnsafe(Math.max(0, length - CRC_BYTES));
    if (length > CRC_BYTES)
      value.set(new Uint8Array(bytes.buffer, bytes.byteOffset + CRC_BYTES, value.length));
    return { checksum: checksumOf(bytes, length), value };
  },
};

function openDatabase(path: string): Database {
  try {
    return open<Uint8Array | ScannedRecord, Uint8Array>({
      path,
      noSubdir: false,
      encoder: VALUE_CODEC,
      keyEncoding: 'binary',
      overlappingSync: false,
      mapSize: MAP_BYTES,
      maxDbs: 1,
      ...UNDECLARED_OPTIONS,
    });
  } catch (cause) {
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${path}: ${String(cause)}`, { cause });
  }
}
