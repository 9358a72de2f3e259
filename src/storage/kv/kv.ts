import type { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import type { KvReader, KvWriter } from './engine/engine.js';
import { compareKeys, copyOf } from './keys.js';

/**
 * Component `kv` keeps the cluster's durable state: sessions, retained messages and the operator's records. It divides an
 * ordered key space into ranges, replicates each range with Raft, and splits, merges and moves ranges as the data grows. It
 * does not interpret the data. Each service supplies a `Coprocessor`, which applies the commands of its ranges.
 *
 *   kv.ts          key intervals, and the `Coprocessor` interface through which a service interprets a range
 *   keys.ts        the key layout: service, tenant, kind, rest
 *   key-spans.ts   sets of key intervals
 *   engine/        `Engine`, an ordered byte map with one write transaction at a time; `MemoryEngine`; the redo log's format
 *   io/            `LmdbEngine` with its redo log, and the data directory with its lock
 *   raft/          Raft as a pure state machine
 *   replicated/    `RaftStore`, which runs the replicas of many ranges on one engine (start at replicated/raft-store.ts)
 *   propose/       a store's ordered, exactly-once proposals and its reads, to local and remote replicas; its background jobs
 *   coprocessor/   building blocks that the coprocessors of several services share
 *   balance/       balancers that create, place, split and merge ranges
 *   client/        the client and server that carry commands from any node to any range
 *   map/           a small key-value map for operators
 *
 * Both engines pass one contract suite (test/support/unit/storage/kv/engine.ts).
 *
 * Invariants
 * - A reply is sent only after the change it reports is on the disks of a majority, as durable as `storage.durability`
 *   asks. `Coprocessor.needsFlush` names the exceptions.
 * - All commands of a turn share one transaction and one flush. Each command sees the effects of the earlier ones.
 * - A coprocessor's stored state depends only on its commands, never on a clock, randomness, a connection or a node's
 *   settings. Unique numbers come from a stored counter. Replicas are therefore equal byte for byte,
 *   once their journals are empty (`StoreJournal`).
 * - Every record has a checksum that is verified on each read, and the whole file is checked before it is opened
 *   (io/lmdb-check.ts). Damaged data is reported as SHOAL_STORAGE_CORRUPT and never served.
 *
 * Difference from BifroMQ: it keeps the log and the state in two RocksDB instances and flushes each. Here they
 * share one engine, so a turn's changes to both take one append to the redo log and one flush (io/lmdb-engine.ts).
 */

/** A key interval that includes `start` and excludes `end`. */
export interface Boundary {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

export interface Coprocessor {
  /** Answers a query from committed data and the current turn's transaction. A query changes nothing. */
  query(input: ByteReader, reader: KvReader, output: ByteWriter): void;
  /** Applies one command and appends its outcome to `output`. The bytes of `input` are valid only until the end of the turn. */
  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void;
  /** Returns false for a command whose durability is promised to nobody. A range with one replica flushes it later. */
  needsFlush?(command: ByteReader): boolean;
  /** Runs after the last command of a transaction, and writes the changes that the coprocessor has buffered. */
  finish(writer: KvWriter): void;
  /**
   * Rebuilds all in-memory state from `reader`, at start and after a failed transaction. `isReshaped` is true if only
   * the boundary has changed, through a split or a merge, and the entries inside it are untouched.
   */
  reset(boundary: Boundary, reader: KvReader, isReshaped?: boolean): void;
  /**
   * Adapts the state to the loss of later writes, in a forced recovery or in a range that replaces a lost one. Numbers
   * from those writes may still be in use elsewhere, so counters continue from {@link counterAfterLoss}. The range has one
   * replica at that point, so this need not be the same in all releases.
   */
  recover?(nowMs: number, writer: KvWriter): void;
  /** Returns the number of sessions or messages that each tenant has in the range. It is too low while they are counted. */
  countByTenant?(): (readonly [tenant: string, count: number])[];
  /** Sets the range's storage format (replicated/records.ts), which applies to the commands that follow. */
  setVersion?(version: number): void;
  /** Returns a human-readable reason if the range cannot be split at `key`. All replicas return the same. */
  checkSplit?(key: Uint8Array, reader: KvReader): string | undefined;
  /**
   * Returns a u32 digest of the state that is broadcast to all ranges of the service. Two ranges merge only while their
   * digests are equal.
   */
  mergeFingerprint?(reader: KvReader): number;
  /**
   * Distributes the range's own records (`localKey`) in a split: the lower half keeps the parent's id, and the upper
   * half starts with a copy of the records under the new id. All keys are still present during the call. Every replica
   * calls this on the parent's coprocessor only, and then resets the coprocessors of both halves.
   */
  split?(split: RangeSplit, writer: KvWriter): void;
  /**
   * Combines the range's own records with those of `absorbed`, the neighbour that was merged into it. The range now
   * covers `boundary`. The neighbour's records are removed after this call, and `reset` follows.
   */
  absorb?(boundary: Boundary, absorbed: number, writer: KvWriter): void;
  /**
   * Returns the size and load figures that balancers use to place and split ranges. It is called about once a second
   * per range and takes at most about 2 ms. If nothing has changed, it returns the same object at almost no cost. The
   * figures are local and may differ between replicas.
   */
  hints?(reader: KvReader): RangeHints;
}

/**
 * Holds changes to the keys of a store's ranges in records of its own, and writes the keys later
 * (inbox/state/journal.ts).
 */
export interface StoreJournal {
  /** Rebuilds all in-memory state from `reader`, at start and after a failed transaction. */
  replay(reader: KvReader, hasFailed: boolean): void;
  /** True if the next turn must begin with `step`, and must be flushed. */
  readonly hasWork: boolean;
  step(writer: KvWriter): void;
  /** Names a large entry before it is applied, and none afterwards. */
  applying(entry: AppliedEntry | undefined): void;
  /** Runs last in every transaction. */
  finish(writer: KvWriter): void;
  /** Drops the changes to keys that the current transaction gives up for deletion. */
  discard(span: Boundary, writer: KvWriter): void;
  /**
   * Returns true if the keys of `span` in `snapshot` include all changes. Otherwise the journal starts to write them,
   * and the caller asks again with a later snapshot.
   */
  isComplete(span: Boundary, snapshot: KvReader): boolean;
}

export interface AppliedEntry {
  readonly data: Uint8Array;
  /** The record of the log that holds only this entry, if there is one, and the offset of `data` in it. */
  readonly record: { readonly key: Uint8Array; readonly dataAt: number } | undefined;
  readonly writer: KvWriter;
}

/**
 * Holds in memory what it has read from the keys of a store's ranges (inbox/state/session-loader.ts). `load` and
 * `release` each do one turn's work, and return true when nothing is left to do.
 */
export interface StoreCache {
  /** Reads the keys of a snapshot that has been placed, before its range is opened. */
  load(span: Boundary, writer: KvWriter): boolean;
  /** Forgets keys before they are deleted. They must not change until it returns true. */
  release(span: Boundary, writer: KvWriter): boolean;
  /** Reports a failed transaction. All ranges are reset after it, except for the `kept` ones. */
  failed(kept: readonly Boundary[]): void;
}

/**
 * Keeps data once for the whole store that the values of many keys refer to, and counts those references
 * (inbox/state/bodies.ts). The store reports the values that come and go with whole replicas.
 */
export interface SharedValues {
  /** Returns the encoder for one snapshot, which adds the shared data to the first value that refers to it. */
  encoder(snapshot: KvReader): ValueEncoder;
  /** Writes an encoded value. A snapshot's values come in their order, and must not change during the transaction. */
  place(key: Uint8Array, value: Uint8Array, writer: KvWriter): void;
  /** Reports a key that the current transaction deletes. It is called within a scan. */
  removed(key: Uint8Array, value: Uint8Array): void;
  /** Runs last in every transaction. */
  finish(writer: KvWriter): void;
  /** Rebuilds all in-memory state from `reader`, at start and after a failed transaction. */
  reset(reader: KvReader): void;
}

export type ValueEncoder = (key: Uint8Array, value: Uint8Array) => Uint8Array;

/** The parts of a store that serve all its ranges. A store without sessions needs none. */
export interface StoreParts {
  readonly journal?: StoreJournal | undefined;
  readonly cache?: StoreCache | undefined;
  readonly shared?: SharedValues | undefined;
}

export interface RangeSplit {
  readonly lower: Boundary;
  readonly upper: Boundary;
  /** The id of the new range, which covers `upper`. */
  readonly child: number;
}

export interface RangeHints {
  /** The total size of the keys and values. */
  readonly bytes: number;
  /** The number of stored sessions, or 0 if the service has none. */
  readonly sessions: number;
  /** The number of receivers of the busiest topic, or 0 if the service has no topics. */
  readonly fanOut: number;
  /** The best key to split at, which keeps related keys together. It is empty if the range cannot be split. */
  readonly splitKey: Uint8Array;
}

export const NO_HINTS: RangeHints = { bytes: 0, sessions: 0, fanOut: 0, splitKey: NO_BYTES };

/**
 * Returns a number above all that a lost counter can have reached by `nowMs`. That also holds after earlier recoveries
 * of which the survivor knows nothing, because no counter rises by a million a second. It stays below 2^52 until 2109.
 */
export function counterAfterLoss(nowMs: number): number {
  return Math.floor(nowMs) * 1024;
}

/** Returns the interval that holds all keys of a service. */
export function wholeService(service: number): Boundary {
  return { start: Uint8Array.of(service), end: Uint8Array.of(service + 1) };
}

export function covers(outer: Boundary, inner: Boundary): boolean {
  return compareKeys(outer.start, inner.start) <= 0 && compareKeys(inner.end, outer.end) <= 0;
}

export function overlap(one: Boundary, other: Boundary): boolean {
  return compareKeys(one.start, other.end) < 0 && compareKeys(other.start, one.end) < 0;
}

export function contains({ start, end }: Boundary, key: Uint8Array): boolean {
  return compareKeys(start, key) <= 0 && compareKeys(key, end) < 0;
}

/** Returns the common part of two overlapping intervals. */
export function intersection(one: Boundary, other: Boundary): Boundary {
  return {
    start: compareKeys(one.start, other.start) > 0 ? one.start : other.start,
    end: compareKeys(one.end, other.end) < 0 ? one.end : other.end,
  };
}

/** Returns the interval that holds only `key`. The bytes are copied. */
export function onlyKey(key: Uint8Array): Boundary {
  const end = Buffer.concat([key, Uint8Array.of(0)]);
  return { start: end.subarray(0, key.length), end };
}

/** Returns the union of two adjacent intervals, or undefined if they are not adjacent. */
export function union(one: Boundary, other: Boundary): Boundary | undefined {
  if (compareKeys(one.end, other.start) === 0) return { start: one.start, end: other.end };
  if (compareKeys(other.end, one.start) === 0) return { start: other.start, end: one.end };
  return undefined;
}

export function isEmpty(reader: KvReader, { start, end }: Boundary): boolean {
  let hasNone = true;
  reader.scan(start, end, () => (hasNone = false));
  return hasNone;
}

/** Returns copies of the entries in an interval, so that the caller may write while it iterates. */
export function entriesIn(reader: KvReader, { start, end }: Boundary, countMax = Number.POSITIVE_INFINITY) {
  const entries: (readonly [key: Uint8Array, value: Uint8Array])[] = [];
  reader.scan(start, end, (key, value) => entries.push([copyOf(key), copyOf(value)]) < countMax);
  return entries;
}
