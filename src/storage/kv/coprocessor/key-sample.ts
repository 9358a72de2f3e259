import { assert } from '../../../common/base/assert.js';
import type { KvReader } from '../engine/engine.js';
import { copyOf, latin1 } from '../keys.js';
import { type Boundary, NO_HINTS, type RangeHints } from '../kv.js';

/**
 * Returns the length of the prefix that names a key's group. A range may be split only where a group begins. The key
 * has one character per byte.
 */
export type Grouping = (key: string) => number;

/** Makes each key a group of its own. */
export const BY_KEY: Grouping = key => key.length;
/** Groups keys by tenant. The prefix consists of the service, the tenant and its terminator. */
export const BY_TENANT: Grouping = key => key.indexOf('\0') + 1;

/**
 * Decides which stored entries are sampled. It must give the same size for an entry that {@link KeySample.put} was
 * given.
 */
export interface EntrySizer {
  /** Returns the bytes that the entry accounts for, which may exceed its own size, or -1 if it is not sampled. */
  sizeOf(key: Uint8Array, value: Uint8Array): number;
  /** Given a key that is not sampled, returns a later key at which the scan may resume. */
  next?(key: Uint8Array): Uint8Array;
}

const EVERY_ENTRY: EntrySizer = { sizeOf: (key, value) => key.length + value.length };

const SAMPLE_KEYS_MAX = 256;
/** If a partial sample shrinks below this many keys, it is rebuilt at twice the sampling rate. */
const SAMPLE_KEYS_MIN = 64;
/** Keys longer than this are never sampled. */
const SAMPLED_KEY_BYTES_MAX = 1024;
/** After a reset, each call of `hints` scans at most this many entries and bytes. */
const WALK_ENTRIES = 512;
const WALK_BYTES = 256 * 1024;
/** The cost of a seek, expressed in scanned entries. */
const SEEK_ENTRIES = 8;
/** A split is rejected if its smaller side has less than this fraction of the bytes. */
const FRACTION_MIN = 1 / 8;
/** A coarse grouping is accepted if both sides of its split have at least this fraction of the bytes. */
const FRACTION_GOOD = 1 / 4;
const ALL_HASHES = 2 ** 32;

/**
 * Samples a range's keys in order to estimate the range's size and to find a key that splits it in half, without ever
 * scanning the whole range at once. The sample holds the keys whose hash is below a limit. The limit is halved when the
 * sample grows too large and doubled when few keys are left. Each key therefore has the same chance of being sampled,
 * however often it is written, and leaves the sample when it is removed. The coprocessor reports new writes. Existing
 * entries are scanned gradually, a few at each call of {@link hints}.
 *
 * Accuracy: below 256 keys the result is exact. Above that, the size has a standard error of 6 to 12 %, and the split
 * key lies 3 to 6 % of the keys from the middle, provided that values are of similar size. A few values that hold most
 * of the bytes are likely to be missed. Until the scan is complete there is no split key, and the size covers only the
 * entries seen so far. A million entries take half an hour at one call per second.
 *
 * Cost: each write hashes its key. If the writer caches the hash, all but the few sampled keys cost one comparison.
 * The sample is not replicated, and replicas need not agree.
 */
export class KeySample {
  private readonly groupings: readonly Grouping[];
  private readonly sizer: EntrySizer;
  /** The size of each sampled entry. Keys are Latin-1 strings, which sort like their bytes. */
  private readonly sizes = new Map<string, number>();
  private bytes = 0;
  private limit = ALL_HASHES;
  private boundary: Boundary = { start: NO_HINTS.splitKey, end: NO_HINTS.splitKey };
  /** The key at which the background scan resumes, or undefined once the scan is complete. */
  private cursor: Uint8Array | undefined;
  private isChanged = false;
  private last: RangeHints = NO_HINTS;

  /** `groupings` are ordered from coarse to fine. The first one that gives a good split is used. */
  constructor(groupings: readonly Grouping[], sizer: EntrySizer = EVERY_ENTRY) {
    assert(groupings.length > 0, 'a key sample needs at least one grouping');
    this.groupings = groupings;
    this.sizer = sizer;
  }

  /** Empties the sample. Pass `isFilled` if the caller will `put` every existing entry, so that no scan is needed. */
  reset(boundary: Boundary, isFilled = false): void {
    this.sizes.clear();
    this.bytes = 0;
    this.limit = ALL_HASHES;
    this.boundary = boundary;
    this.cursor = isFilled ? undefined : boundary.start;
    this.isChanged = true;
  }

  /** Returns true if a key with this {@link hashOf} belongs in the sample. Other keys need not be reported. */
  takes(hash: number): boolean {
    return hash < this.limit;
  }

  /** Records that an entry exists and accounts for `bytes`, which may exceed its own size. */
  put(key: Uint8Array, bytes: number): void {
    if (!this.takes(hashOf(key)) || key.length > SAMPLED_KEY_BYTES_MAX) return;
    const name = latin1(key);
    const previous = this.sizes.get(name) ?? 0;
    if (previous === bytes) return;
    this.sizes.set(name, bytes);
    this.bytes += bytes - previous;
    this.isChanged = true;
    if (this.sizes.size > SAMPLE_KEYS_MAX) this.thin();
  }

  remove(key: Uint8Array): void {
    if (!this.takes(hashOf(key))) return;
    const name = latin1(key);
    this.bytes -= this.sizes.get(name) ?? 0;
    if (this.sizes.delete(name)) this.isChanged = true;
  }

  private thin(): void {
    while (this.sizes.size > SAMPLE_KEYS_MAX) {
      this.limit /= 2;
      for (const [name, size] of this.sizes) {
        if (this.takes(hashOf(Buffer.from(name, 'latin1')))) continue;
        this.sizes.delete(name);
        this.bytes -= size;
      }
    }
  }

  /** Implements `Coprocessor.hints`. Pass the range's size in `bytes` if it is known; otherwise it is estimated. */
  hints(reader: KvReader, bytes = -1, fanOut = 0): RangeHints {
    if (this.cursor === undefined && this.sizes.size < SAMPLE_KEYS_MIN && this.limit < ALL_HASHES) {
      this.limit *= 2;
      this.cursor = this.boundary.start;
    }
    const isWalking = this.cursor !== undefined;
    if (isWalking) this.walk(reader, this.cursor!);
    const held = bytes >= 0 ? bytes : Math.round(this.bytes * (ALL_HASHES / this.limit));
    const isSame = !this.isChanged && held === this.last.bytes && fanOut === this.last.fanOut;
    // Callers poll until they get the same object twice, so return a new one while the scan is incomplete.
    if (isSame && !isWalking) return this.last;
    const splitKey = this.isChanged ? this.splitKey() : this.last.splitKey;
    this.isChanged = false;
    this.last = { bytes: held, sessions: 0, fanOut, splitKey };
    return this.last;
  }

  private walk(reader: KvReader, from: Uint8Array): void {
    const { sizer } = this;
    let entries = WALK_ENTRIES;
    let bytes = WALK_BYTES;
    let next: Uint8Array | undefined = from;
    while (next !== undefined && entries > 0 && bytes > 0) {
      const start: Uint8Array = next;
      next = undefined;
      entries -= SEEK_ENTRIES;
      reader.scan(start, this.boundary.end, (key, value) => {
        const size = sizer.sizeOf(key, value);
        if (entries-- <= 0 || bytes <= 0) next = copyOf(key);
        else if (size >= 0) this.put(key, size);
        else next = sizer.next?.(key);
        bytes -= key.length + value.length;
        return next === undefined;
      });
    }
    this.cursor = next;
    if (next === undefined) this.isChanged = true;
  }

  private splitKey(): Uint8Array {
    if (this.cursor !== undefined) return NO_HINTS.splitKey;
    const keys = [...this.sizes.keys()].sort();
    let best = NO_CUT;
    for (const grouping of this.groupings) {
      const cut = this.bestCut(keys, grouping);
      if (cut.fraction > best.fraction) best = cut;
      if (best.fraction >= FRACTION_GOOD) break;
    }
    return best.fraction < FRACTION_MIN ? NO_HINTS.splitKey : Buffer.from(best.key, 'latin1');
  }

  private bestCut(keys: readonly string[], grouping: Grouping): Cut {
    const start = latin1(this.boundary.start);
    let best = NO_CUT;
    let below = 0;
    let group = '';
    for (const key of keys) {
      const prefix = key.slice(0, grouping(key));
      if (prefix !== group) {
        group = prefix;
        const fraction = Math.min(below, this.bytes - below) / this.bytes;
        if (prefix > start && fraction > best.fraction) best = { key: prefix, fraction };
      }
      below += this.sizes.get(key)!;
    }
    return best;
  }
}

interface Cut {
  readonly key: string;
  /** The fraction of the bytes that lies on the smaller side of the split. */
  readonly fraction: number;
}

const NO_CUT: Cut = { key: '', fraction: 0 };

/** Computes a 32-bit hash of a key, four bytes at a time. No stored data depends on the hash. */
export function hashOf(key: Uint8Array): number {
  const { length } = key;
  let hash = length;
  let at = 0;
  for (; at + 4 <= length; at += 4) {
    const word = key[at]! | (key[at + 1]! << 8) | (key[at + 2]! << 16) | (key[at + 3]! << 24);
    hash = Math.imul(hash ^ word, 0x9e3779b1);
    hash ^= hash >>> 15;
  }
  for (; at < length; at++) {
    hash = Math.imul(hash ^ key[at]!, 0x85ebca6b);
    hash ^= hash >>> 13;
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
