import { assert } from '../base/assert.js';
import type { ValueList } from './value-list.js';

/** The words of a slot. A slot whose OWNERS is 0 is free. */
const OWNERS = 0;
const HIGH = 1;
const LOW = 2;
const SLOT_WORDS = 3;
/** A bucket is a cache line: five slots, and a word that is 1 once a fingerprint has passed it because it was full. */
const OVERFLOW = 5 * SLOT_WORDS;
const BUCKET_WORDS = 16;
const BUCKET_BYTES = BUCKET_WORDS * Int32Array.BYTES_PER_ELEMENT;

/** OWNERS has a bit for each of this many consecutive threads, and the number of their group above those bits. */
const GROUP_THREADS = 24;
const THREAD_BITS = (1 << GROUP_THREADS) - 1;
/** The OWNERS of a slot whose fingerprint is being written. */
const RESERVED = 127 << GROUP_THREADS;

/** The first level has 256 KiB, and the last 1 GiB. */
const LEVELS = 7;
const bucketsOf = (level: number): number => 4096 << (2 * level);
const offsetOf = (level: number): number => ((bucketsOf(level) - bucketsOf(0)) / 3) * BUCKET_BYTES;
/** A fingerprint that finds this many buckets full has met a table of about a hundred million others. */
const DEPTH_MAX = 4096;

/** Allocates the first level. The others take only addresses until they are needed. */
export function sharedSlotsMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(offsetOf(1), { maxByteLength: offsetOf(LEVELS) });
}

/**
 * Maps fingerprints of 64 bits to threads, in memory that all threads read and write without a lock. A thread adds and
 * removes only itself, so it may stand still or die at any point.
 *
 * A slot never moves, so the table grows by levels, each four times as large as the one before. A fingerprint has one
 * bucket in each level, and takes a slot in the first that has room. In the last level it goes on to the following buckets.
 * Freed slots are used again, but the memory never shrinks. It has 25 to 75 bytes for each fingerprint of the peak.
 *
 * `find` uses plain reads. It never misses an `add` that the caller has learned of through an atomic operation.
 */
export class SharedSlots {
  private readonly memory: SharedArrayBuffer;
  private readonly levels: Int32Array[] = [];
  private readonly group: number;
  private readonly bit: number;

  constructor(memory: SharedArrayBuffer, thread: number) {
    this.memory = memory;
    this.group = Math.floor(thread / GROUP_THREADS) << GROUP_THREADS;
    this.bit = 1 << (thread % GROUP_THREADS);
  }

  /** Appends the threads of a fingerprint. A thread may come more than once. */
  find(high: number, low: number, out: ValueList): void {
    for (let depth = 0; depth < DEPTH_MAX; depth++) {
      const words = this.levelAt(depth);
      const bucket = bucketAt(depth, low);
      for (let at = bucket; at < bucket + OVERFLOW; at += SLOT_WORDS) {
        if (words[at + HIGH] !== high || words[at + LOW] !== low) continue;
        const owners = words[at + OWNERS]!;
        const first = (owners >> GROUP_THREADS) * GROUP_THREADS;
        for (let bits = owners & THREAD_BITS; bits !== 0; bits &= bits - 1)
          out.push(first + 31 - Math.clz32(bits & -bits));
      }
      if (words[bucket + OVERFLOW] === 0) return;
    }
  }

  /** Adds this thread to a fingerprint. Each call needs a `remove` of its own. */
  add(high: number, low: number): void {
    for (let depth = 0; ; depth++) {
      assert(depth < DEPTH_MAX, 'the table of filters has room');
      const words = this.levelAt(depth);
      const bucket = bucketAt(depth, low);
      for (let at = bucket; at < bucket + OVERFLOW; at += SLOT_WORDS)
        if (words[at + HIGH] === high && this.join(words, at, high, low)) return;
      for (let at = bucket; at < bucket + OVERFLOW; at += SLOT_WORDS)
        if (words[at + OWNERS] === 0 && this.take(words, at, high, low)) return;
      if (words[bucket + OVERFLOW] === 0) Atomics.store(words, bucket + OVERFLOW, 1);
    }
  }

  /** Enters a slot in which other threads of the group have the fingerprint. */
  private join(words: Int32Array, at: number, high: number, low: number): boolean {
    for (;;) {
      const owners = Atomics.load(words, at + OWNERS);
      if (owners === 0 || (owners & ~THREAD_BITS) !== this.group || (owners & this.bit) !== 0) return false;
      if (Atomics.compareExchange(words, at + OWNERS, owners, owners | this.bit) === owners) break;
    }
    // Only now that this thread owns the slot can its fingerprint no longer change.
    if (words[at + HIGH] === high && words[at + LOW] === low) return true;
    this.leave(words, at);
    return false;
  }

  private take(words: Int32Array, at: number, high: number, low: number): boolean {
    if (Atomics.compareExchange(words, at + OWNERS, 0, RESERVED) !== 0) return false;
    words[at + HIGH] = high;
    words[at + LOW] = low;
    Atomics.store(words, at + OWNERS, this.group | this.bit);
    return true;
  }

  /** Undoes one `add`. */
  remove(high: number, low: number): void {
    for (let depth = 0; ; depth++) {
      const words = this.levelAt(depth);
      const bucket = bucketAt(depth, low);
      for (let at = bucket; at < bucket + OVERFLOW; at += SLOT_WORDS)
        if (words[at + HIGH] === high && words[at + LOW] === low && this.owns(words, at))
          return this.leave(words, at);
      assert(words[bucket + OVERFLOW] === 1, 'a fingerprint that is removed was added before');
    }
  }

  /** Removes this thread from all fingerprints. Another thread may call it in the name of one that has died. */
  removeAll(): void {
    for (let level = 0; offsetOf(level) < this.memory.byteLength; level++) {
      const words = this.levelAt(level);
      for (let bucket = 0; bucket < words.length; bucket += BUCKET_WORDS)
        for (let at = bucket; at < bucket + OVERFLOW; at += SLOT_WORDS)
          if (this.owns(words, at)) this.leave(words, at);
    }
  }

  private owns(words: Int32Array, at: number): boolean {
    return (words[at + OWNERS]! & (~THREAD_BITS | this.bit)) === (this.group | this.bit);
  }

  private leave(words: Int32Array, at: number): void {
    for (let owners = words[at + OWNERS]!; ;) {
      const rest = owners & ~this.bit;
      const seen = Atomics.compareExchange(words, at + OWNERS, owners, rest === this.group ? 0 : rest);
      if (seen === owners) return;
      owners = seen;
    }
  }

  private levelAt(depth: number): Int32Array {
    const level = Math.min(depth, LEVELS - 1);
    return (this.levels[level] ??= this.open(level));
  }

  private open(level: number): Int32Array {
    const { memory } = this;
    const end = offsetOf(level + 1);
    try {
      if (memory.byteLength < end) memory.grow(end);
    } catch (error) {
      // Another thread may have grown the memory further in the meantime.
      if (memory.byteLength < end) throw error;
    }
    return new Int32Array(memory, offsetOf(level), bucketsOf(level) * BUCKET_WORDS);
  }
}

/** Returns the index of the first word of a fingerprint's bucket. */
function bucketAt(depth: number, low: number): number {
  return ((low + depth) & (bucketsOf(Math.min(depth, LEVELS - 1)) - 1)) * BUCKET_WORDS;
}
