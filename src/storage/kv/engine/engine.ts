import type { Closable } from '../../../common/base/scope.js';

/**
 * Reads an engine, the ordered map from byte keys to byte values in which a store keeps its ranges. Keys sort as in
 * `Buffer.compare`, are 1 to {@link KEY_BYTES_MAX} bytes long, and start with a byte of at least
 * {@link KEY_FIRST_BYTE_MIN}. Lower first bytes are reserved for the engine's own records.
 */
export interface KvReader {
  /** Returns the value at `key` as a view, which is valid until the next call on the engine. */
  get(key: Uint8Array): Uint8Array | undefined;
  /**
   * Visits the entries of [start, end) in order, or in reverse order, until `visit` returns false. Key and value
   * are views valid during the visit, which must not write.
   */
  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse?: boolean): void;
  /** Asks that the space of the keys that have been removed so far counts as free within seconds. */
  reclaimSoon?(): void;
}

export type EntryVisitor = (key: Uint8Array, value: Uint8Array) => boolean;

/** Writes within a transaction. Reads through the writer see its earlier writes. */
export interface KvWriter extends KvReader {
  put(key: Uint8Array, value: Uint8Array): void;
  /** Stores a short `prefix` and `value` as one record of a log, with one copy less than `put` would need. */
  putBehind?(key: Uint8Array, prefix: Uint8Array, value: Uint8Array): void;
  remove(key: Uint8Array): void;
  /** Gives a key of the journal the value of a log's record, without writing that again. Returns false if it cannot. */
  link?(key: Uint8Array, other: Uint8Array): boolean;
  /** Marks the database so that releases without a journal refuse it, or clears the mark. Only files need the mark. */
  setHasJournal?(hasJournal: boolean): void;
}

export interface Engine extends KvReader, Closable {
  /**
   * Runs `work` in one write transaction and commits it. `durable` is called once the commit is as durable as
   * `storage.durability` asks, within this call or later, and in commit order.
   *
   * If this method throws, all changes of `work` are undone and `durable` is never called. It throws SHOAL_STORAGE_FULL
   * when out of space, SHOAL_STORAGE_CORRUPT when a record fails its checksum, SHOAL_STORAGE_IO when the disk fails, or
   * the error that `work` threw.
   */
  write(work: (writer: KvWriter) => void, durable: () => void): void;
  /**
   * Works and throws like `write`, but does not wait for the disk. The changes become durable with the next `write` or
   * `second`. Until then a power cut may undo them, together with all later ones. So may the end of the process if the
   * write `isRepeatable`, which means that a restart would make the same changes.
   */
  writeUnflushed(work: (writer: KvWriter) => void, isRepeatable?: boolean): void;
}

/** A point-in-time view of an engine. It must be closed, because it retains data that has since been overwritten. */
export interface EngineSnapshot extends KvReader, Closable {
  close(): void;
}

export interface SnapshotOptions {
  /** Lets scans overwrite each value with the next one, which saves an allocation for each. */
  readonly reusesValues?: boolean;
}

export interface FileSizes {
  readonly fileBytes: number;
  /** The part of the file that holds nothing, and can be used again. */
  readonly unusedBytes: number;
}

export interface SnapshotEngine extends Engine {
  /**
   * Takes a snapshot of all writes so far. A snapshot must be neither taken nor read inside a transaction. Its Raft log
   * and its journal must be read at once, because their space is reused.
   */
  snapshot(options?: SnapshotOptions): EngineSnapshot;
  /** Returns how many more bytes can be stored. An engine that is limited only by memory omits this method. */
  freeBytes?(): number;
  /** The part of `freeBytes` that the engine holds in a file, so that the disk does not report it as free. */
  readonly unusedReserveBytes?: number;
  /** The total time of the waits for the disk that can also happen outside `write`, or during its work. */
  readonly waitedMs?: number;
  /** The total time of the waits for pages that were not in the page cache, except those of snapshots. It is no part of `waitedMs`. */
  readonly readWaitedMs?: number;
  fileSizes?(): FileSizes;
  /** Flushes what is unflushed, and does other periodic work. Call it once a second. Throws SHOAL_STORAGE_IO. */
  second?(): void;
  /** True while changes arrive faster than the disk takes them. The owner should add few, and each write catches up a little. */
  readonly isBehind?: boolean;
  /** True while each write does urgent work of the engine. The owner should keep writing, even if it has no changes. */
  readonly hasUpkeep?: boolean;
  /** Once `performance.now()` has passed `dueMs`, the engine may leave the rest of its work to the next start. */
  close(dueMs?: number): void | Promise<void>;
}

export const KEY_BYTES_MAX = 256 * 1024;
export const KEY_FIRST_BYTE_MIN = 0x10;
