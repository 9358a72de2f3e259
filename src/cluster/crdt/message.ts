import { COUNTER_MAX } from './crdt.js';

/**
 * The messages between replicas are plain data and immutable once sent, so a simulator may pass them by reference. A
 * decoder creates fresh objects with only these fields, and copies `value` out of the packet, because both are kept for
 * as long as the entry is live.
 *
 * Dots are flattened into pairs `replica, counter`, and inclusive ranges into triples `replica, from, to`.
 *
 * | kind | content | answered by |
 * | --- | --- | --- |
 * | delta | dots that are live, and dots that are dropped | ack with the same `seq` |
 * | ack | the delta was applied, and whether it was worth sending | |
 * | root | the digest of the whole map | silence when equal; otherwise buckets, dots or repair |
 * | buckets | one digest for each 2^n-th of the key hashes | dots, for the parts that differ |
 * | dots | the sender's live dots in these parts | repair |
 * | repair | entries that the receiver lacks, drops, and wanted dots | repair, if anything is wanted or stale |
 */

/** One live dot: `replica`'s write number `counter`. */
export interface Entry {
  readonly key: string;
  readonly replica: number;
  readonly counter: number;
  readonly value: Uint8Array;
}

/** A partial state that `OrMap.apply` joins into a map. A dot that is in both lists counts as dropped. */
export interface Delta {
  readonly entries: readonly Entry[];
  /** The dropped dots, as triples `replica, from, to`. */
  readonly dropped: readonly number[];
}

export interface DeltaMessage extends Delta {
  readonly kind: 'delta';
  /** The delta's sequence number, which is even and never reused by this sender. */
  readonly seq: number;
}

export interface AckMessage {
  readonly kind: 'ack';
  /** The delta's sequence number, plus one if most of the delta was already known. */
  readonly seq: number;
}

export interface RootMessage {
  readonly kind: 'root';
  /** The two 32-bit halves of the digest, unsigned. */
  readonly low: number;
  readonly high: number;
  /** The number of live dots. */
  readonly count: number;
}

export interface BucketsMessage {
  readonly kind: 'buckets';
  /**
   * The unsigned digests of 16 to 1,024 buckets, a power of two. Bucket i holds the keys whose hash starts with the
   * bits of i.
   */
  readonly digests: readonly number[];
  /** The sender's `RootMessage.high`, which shows whether equal buckets hide a collision. */
  readonly check: number;
}

export interface DotsMessage {
  readonly kind: 'dots';
  /** Inclusive `from, to` ranges of unsigned key hashes. Within them, `dots` lists all of the sender's live dots. */
  readonly ranges: readonly number[];
  /** The dots, as pairs `replica, counter`. */
  readonly dots: readonly number[];
}

export interface RepairMessage extends Delta {
  readonly kind: 'repair';
  /** Pairs `replica, counter`: dots that the receiver listed and the sender never saw. */
  readonly wanted: readonly number[];
}

export type CrdtMessage =
  DeltaMessage | AckMessage | RootMessage | BucketsMessage | DotsMessage | RepairMessage;

/** An array in a message holds at most this many numbers, or `MESSAGE_ENTRIES_MAX` entries. */
const MESSAGE_NUMBERS_MAX = 65_536;
const MESSAGE_ENTRIES_MAX = 4_096;
export const BUCKETS_MIN = 16;
export const BUCKETS_MAX = 1_024;

/** The encoded size of an entry without its key and value: its offset, its table, and up to 4 bytes of padding. */
const ENTRY_OVERHEAD_BYTES = 28;
/** The offset and the length of a key or a value. */
const VECTOR_OVERHEAD_BYTES = 8;
const MESSAGE_OVERHEAD_BYTES = 32;
const NUMBER_BYTES = 8;
const HASH_BYTES = 4;

/** Returns an entry's encoded size in bytes, which is at most 4 too high. */
export function entryBytes({ key, value }: Entry): number {
  const terminatedKeyBytes = key === '' ? 0 : Buffer.byteLength(key) + 1;
  return ENTRY_OVERHEAD_BYTES + vectorBytes(terminatedKeyBytes) + vectorBytes(value.length);
}

/** The codec omits an empty vector, and pads any other to a multiple of 4 bytes. */
function vectorBytes(length: number): number {
  return length === 0 ? 0 : VECTOR_OVERHEAD_BYTES + 4 * Math.ceil(length / 4);
}

/** Estimates a message's encoded size in bytes. The estimate is close but not exact. */
export function crdtMessageBytes(message: CrdtMessage): number {
  switch (message.kind) {
    case 'delta':
      return MESSAGE_OVERHEAD_BYTES + NUMBER_BYTES + deltaBytes(message);
    case 'repair':
      return MESSAGE_OVERHEAD_BYTES + deltaBytes(message) + message.wanted.length * NUMBER_BYTES;
    case 'ack':
      return MESSAGE_OVERHEAD_BYTES + NUMBER_BYTES;
    case 'root':
      return MESSAGE_OVERHEAD_BYTES + 3 * HASH_BYTES;
    case 'buckets':
      return MESSAGE_OVERHEAD_BYTES + (message.digests.length + 1) * HASH_BYTES;
    case 'dots':
      return MESSAGE_OVERHEAD_BYTES + message.ranges.length * HASH_BYTES + message.dots.length * NUMBER_BYTES;
  }
}

function deltaBytes(delta: Delta): number {
  let bytes = delta.dropped.length * NUMBER_BYTES;
  for (const entry of delta.entries) bytes += entryBytes(entry);
  return bytes;
}

/** Returns whether `value` is a message whose fields have the right types and are within the limits of this file. */
export function isCrdtMessage(value: unknown): value is CrdtMessage {
  if (typeof value !== 'object' || value === null) return false;
  const message = value as Record<string, unknown>;
  switch (message.kind) {
    case 'delta':
      return isCounter(message.seq) && isDelta(message);
    case 'repair':
      return isDelta(message) && isDots(message.wanted);
    case 'ack':
      return isReplica(message.seq);
    case 'root':
      return isHash(message.low) && isHash(message.high) && isHash(message.count);
    case 'buckets':
      return isHash(message.check) && isBuckets(message.digests);
    case 'dots':
      return isHashRanges(message.ranges) && isDots(message.dots);
    default:
      return false;
  }
}

/** Checks for an integer from 1 to 2^53 - 1, as replica ids and acknowledgements need. */
export function isReplica(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 1;
}

/** Checks for a valid counter of a dot or sequence number of a delta. */
export function isCounter(value: unknown): value is number {
  return isReplica(value) && value <= COUNTER_MAX;
}

function isHash(value: unknown): value is number {
  return typeof value === 'number' && value >>> 0 === value;
}

function isDelta(message: Record<string, unknown>): boolean {
  const { entries, dropped } = message;
  if (!Array.isArray(entries) || entries.length > MESSAGE_ENTRIES_MAX) return false;
  for (const entry of entries) if (!isEntry(entry)) return false;
  if (!isNumbers(dropped, 3)) return false;
  for (let i = 0; i < dropped.length; i += 3) {
    const from = dropped[i + 1];
    const to = dropped[i + 2];
    if (!isReplica(dropped[i]) || !isCounter(from) || !isCounter(to) || from > to) return false;
  }
  return true;
}

function isEntry(value: unknown): value is Entry {
  if (typeof value !== 'object' || value === null) return false;
  const entry = value as Record<string, unknown>;
  return (
    typeof entry.key === 'string' &&
    isReplica(entry.replica) &&
    isCounter(entry.counter) &&
    entry.value instanceof Uint8Array
  );
}

function isDots(value: unknown): boolean {
  if (!isNumbers(value, 2)) return false;
  for (let i = 0; i < value.length; i += 2) {
    if (!isReplica(value[i]) || !isCounter(value[i + 1])) return false;
  }
  return true;
}

function isBuckets(value: unknown): boolean {
  if (!isNumbers(value, BUCKETS_MIN) || !value.every(isHash)) return false;
  const { length } = value;
  return length >= BUCKETS_MIN && length <= BUCKETS_MAX && (length & (length - 1)) === 0;
}

/** Checks that hash ranges ascend and are disjoint, so that the receiver never scans the same part twice. */
function isHashRanges(value: unknown): boolean {
  if (!isNumbers(value, 2) || !value.every(isHash)) return false;
  let last = -1;
  for (let i = 0; i < value.length; i += 2) {
    const from = value[i] as number;
    const to = value[i + 1] as number;
    if (from <= last || to < from) return false;
    last = to;
  }
  return true;
}

function isNumbers(value: unknown, multiple: number): value is unknown[] {
  return Array.isArray(value) && value.length <= MESSAGE_NUMBERS_MAX && value.length % multiple === 0;
}
