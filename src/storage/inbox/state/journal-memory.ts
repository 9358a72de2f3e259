import { BUFFERS } from '../../../common/base/buffer-pool.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { viewOf, WordCopy } from '../../../common/base/word-copy.js';
import { EntryRun, LENGTH_BYTES, type RunMessages } from './entry-run.js';
import type { Tail } from './tail.js';

const SLAB_BYTES = 128 * 1024; // @tiny 256 4096
/** A sweep waits for at least this many bytes of new buffers. */
const SWEEP_BYTES_MIN = 1024 * 1024; // @tiny 1 8192
const NO_WORDS = viewOf(NO_BYTES);

/**
 * Owns the memory of the queue entries that the journal (journal.ts) holds. An entry is valid until the end of the
 * turn in which it was made, and after that until the end of the turn in which the last tail removes it.
 *
 * Entries are not counted as they come and go, because one may be in thousands of tails. A sweep instead looks at
 * all tails, and releases the buffers that none of them uses.
 */
export class JournalMemory {
  /** The buffer and the position of the newest entry. */
  bytes = NO_BYTES;
  start = 0;
  newest: Uint8Array | undefined;
  /** The memory that entries have taken since the caller last reset this. */
  takenBytes = 0;
  /** Two other forms of `bytes`. */
  private words = NO_WORDS;
  private buffer = NO_BYTES.buffer;
  private slab = NO_BYTES;
  private slabWords = NO_WORDS;
  /** The memory of `slab`. A view is made faster from that than by `subarray`. */
  private slabMemory = NO_BYTES.buffer;
  private slabUsed = 0;
  /** The full slabs, and the buffers of large entries. */
  private filled: Buffer[] = [];
  private unsweptBytes = 0;
  private readonly copier = new WordCopy();

  /** Joins `target` and the Message at [start, end) of `source`. */
  newEntry(target: Uint8Array, source: Uint8Array, start = 0, end = source.length): Uint8Array {
    const length = target.length + end - start;
    this.take(length);
    const { copier, bytes, words, start: at } = this;
    copier.copy(target, 0, target.length, bytes, words, at);
    copier.copy(source, start, end, bytes, words, at + target.length);
    return (this.newest = new Uint8Array(this.buffer, at, length));
  }

  /** Joins `target` and each of the Messages. */
  newRun(
    target: Uint8Array,
    { bytes: source, count, starts, ends, size, expiresAtMs }: RunMessages,
  ): EntryRun {
    this.take(size + count * (LENGTH_BYTES + target.length));
    this.newest = undefined;
    const { copier, bytes, words } = this;
    const offsets = new Array<number>(count + 1);
    let at = this.start;
    for (let index = 0; index < count; index++) {
      const length = target.length + ends[index]! - starts[index]!;
      offsets[index] = at;
      words.setUint32(at, length, true);
      at += LENGTH_BYTES;
      copier.copy(target, 0, target.length, bytes, words, at);
      copier.copy(source, starts[index]!, ends[index]!, bytes, words, at + target.length);
      at += length;
    }
    offsets[count] = at;
    return new EntryRun(bytes, this.buffer, offsets, expiresAtMs);
  }

  /** Points `bytes` and `start` at free memory. */
  private take(length: number): void {
    const isLarge = length > SLAB_BYTES / 4;
    if (!isLarge && this.slabUsed + length > this.slab.length) this.nextSlab();
    const bytes = (this.bytes = isLarge ? BUFFERS.take(length) : this.slab);
    this.words = isLarge ? viewOf(bytes) : this.slabWords;
    this.buffer = isLarge ? bytes.buffer : this.slabMemory;
    this.start = isLarge ? 0 : this.slabUsed;
    if (isLarge) this.addFilled(bytes);
    else this.slabUsed += length;
    this.takenBytes += isLarge ? bytes.length : length;
  }

  private nextSlab(): void {
    if (this.slab !== NO_BYTES) this.addFilled(this.slab);
    this.slab = BUFFERS.take(SLAB_BYTES);
    this.slabWords = viewOf(this.slab);
    this.slabMemory = this.slab.buffer;
    this.slabUsed = 0;
  }

  private addFilled(buffer: Buffer): void {
    this.filled.push(buffer);
    this.unsweptBytes += buffer.length;
  }

  /** Returns true if a sweep is worth its cost, which grows with the size of the tails. */
  isSweepDue(tailsBytes: number): boolean {
    if (tailsBytes === 0) return this.filled.length > 0;
    return this.unsweptBytes >= SWEEP_BYTES_MIN + tailsBytes / 2;
  }

  sweep(tails: Iterable<Tail>): void {
    const used = new Set<ArrayBufferLike>();
    for (const tail of tails) tail.listBuffers(used);
    for (const buffer of this.filled.splice(0))
      if (used.has(buffer.buffer)) this.filled.push(buffer);
      else BUFFERS.give(buffer);
    this.unsweptBytes = 0;
    this.bytes = NO_BYTES;
    this.words = NO_WORDS;
    this.buffer = NO_BYTES.buffer;
    this.newest = undefined;
  }

  /** Makes all present entries valid for good, by leaving their memory to the garbage collector. */
  keep(): void {
    this.filled = [];
    this.slab = NO_BYTES;
    this.slabUsed = this.unsweptBytes = 0;
  }
}
