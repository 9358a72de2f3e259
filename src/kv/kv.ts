import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES } from '../base/bytes.js';
import type { KvReader, KvWriter } from './engine/engine.js';
import { compareKeys, copyOf } from './keys.js';

/**
 * Room `kv`: how state lasts.
 *
 *   engine/engine.ts     `Engine`: ordered byte keys and values, one write transaction at a time. `MemoryEngine` here,
 *                 `LmdbEngine` in io/; one contract suite on both (test/contract/engine.ts).
 *   keys.ts       how keys are made: service, tenant, kind, rest.
 *   kv.ts         a key interval, and the `Coprocessor` that gives it meaning.
 *   raft/         how replicas of a range agree; a pure machine.
 *   replicated/   `RaftStore`: one engine, many ranges, each with its replicas; its head has the parts. propose/range-proposer.ts is how a node
 *                 has commands done in order and once, reads.ts and propose/write-barrier.ts how it reads what was done.
 *   balance/      who makes, places, divides and joins ranges.   route/, remote/   commands from any node to any range.
 *   map/          an operator's small values.                    io/               LMDB, the data directory and its lock.
 *
 * Invariants
 * - A reply leaves only when what it reports is on the disks of a majority, as durable as `storage.durability` says.
 * - All commands of a turn share one transaction and one flush; each sees what those before it did.
 * - What a coprocessor stores depends on no clock, no randomness, no connection and no setting of a node: commands carry
 *   all that. Numbers that must be unique come from a counter that is stored. So replicas are equal, byte for byte.
 * - Every record is stored with a checksum that is verified at each read, and the whole file is walked before it is opened
 *   (io/lmdb-check.ts). What fails is reported as SHOAL_STORAGE_CORRUPT and never served.
 *
 * Difference from BifroMQ: it keeps log and state in two RocksDB instances with a flush each; here one LMDB transaction holds
 * both.
 */

/** Keys from `start` on and below `end`. */
export interface Boundary {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

export interface Coprocessor {
  /** Answers from what is committed or in this turn's transaction; changes nothing. */
  query(input: ByteReader, reader: KvReader, output: ByteWriter): void;
  /** Applies one command and appends its outcome to `output`. */
  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void;
  /** Called behind the last command of a transaction: writes what was held back to be written once. */
  finish(writer: KvWriter): void;
  /**
   * Forgets everything in memory and builds it again from `reader`: at start, and when a transaction failed. `isReshaped`:
   * a division or a merge has given it this boundary, and no entry in that has changed.
   */
  reset(boundary: Boundary, reader: KvReader, isReshaped?: boolean): void;
  /** The range is at this level (replicated/records.ts) for the commands that follow. */
  setLevel?(level: number): void;
  /** Why the range cannot be divided at `key`, for people; the same in all replicas. */
  checkSplit?(key: Uint8Array, reader: KvReader): string | undefined;
  /** A u32 for what all ranges of the service are told alike: two merge only while it is the same. */
  mergeFingerprint?(reader: KvReader): number;
  /**
   * The range is divided: settles what is stored about it as a whole (`localKey`) for its lower part, and what is stored
   * under the id of the new range for the upper one, which begins with a copy. All keys are still there. The
   * coprocessors of both are reset behind it; asked of the parent's alone, by which all replicas do alike.
   */
  split?(split: RangeSplit, writer: KvWriter): void;
  /**
   * The range has taken over its neighbour, `absorbed`, and covers `boundary` now: settles what is stored about it as a
   * whole. What the neighbour had there is still stored, and goes after this; `reset` follows.
   */
  absorb?(boundary: Boundary, absorbed: number, writer: KvWriter): void;
  /**
   * What it is like now, for those who place and divide ranges. Asked about once a second for each range: a call works for
   * about 2 ms at the most and for next to nothing when nothing has changed (then it gives the same object again). Figures
   * are of this replica and may differ from another's.
   */
  hints?(reader: KvReader): RangeHints;
}

export interface RangeSplit {
  readonly lower: Boundary;
  readonly upper: Boundary;
  /** The id of the range that begins with `upper`. */
  readonly child: number;
}

export interface RangeHints {
  /** Keys and values. */
  readonly bytes: number;
  /** Receivers of the busiest topic; 0 where there are no topics. */
  readonly fanOut: number;
  /** At which it would best be divided, with what belongs together on one side; empty if it cannot be. */
  readonly splitKey: Uint8Array;
}

export const NO_HINTS: RangeHints = { bytes: 0, fanOut: 0, splitKey: NO_BYTES };

/** All keys of a service. */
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

/** Of two that overlap. */
export function intersection(one: Boundary, other: Boundary): Boundary {
  return {
    start: compareKeys(one.start, other.start) > 0 ? one.start : other.start,
    end: compareKeys(one.end, other.end) < 0 ? one.end : other.end,
  };
}

/** This key and no other; a copy. */
export function onlyKey(key: Uint8Array): Boundary {
  const end = Buffer.concat([key, Uint8Array.of(0)]);
  return { start: end.subarray(0, key.length), end };
}

/** The boundary of two that touch; undefined if they do not. */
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

/** Copies, so that they can be written to. */
export function entriesIn(reader: KvReader, { start, end }: Boundary, countMax = Number.POSITIVE_INFINITY) {
  const entries: (readonly [key: Uint8Array, value: Uint8Array])[] = [];
  reader.scan(start, end, (key, value) => entries.push([copyOf(key), copyOf(value)]) < countMax);
  return entries;
}
