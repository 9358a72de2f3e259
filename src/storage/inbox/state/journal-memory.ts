import { BUFFERS } from '../../../common/base/buffer-pool.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { viewOf, WordCopy } from '../../../common/base/word-copy.js';
import type { Tail } from './tail.js';

const SLAB_BYTES = 128 * 1024; // @tiny 256 4096
/** A sweep waits for at least this many bytes of new buffers. */
const SWEEP_BYTES_MIN = 1024 * 1024; // @tiny 1 8192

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
  private slab = NO_BYTES;
  private slabWords = viewOf(NO_BYTES);
  /** The memory of `slab`. A view is made faster from that than by `subarray`. */
  private slabMemory = NO_BYTES.buffer;
  private slabUsed = 0;
  /** The full slabs, and the buffers of large entries. */
  private filled: Buffer[] = [];
  private unsweptBytes = 0;
  private readonly copier = new WordCopy();

  /** Joins `target` and the Message at [start, end) of `source`. */
  newEntry(target: Uint8Array, source: Uint8Array, start = 0, end = source.length): Uint8Array {
    const { copier } = this;
    const length = target.length + end - start;
    const isLarge = length > SLAB_BYTES / 4;
    if (!isLarge && this.slabUsed + length > this.slab.length) this.nextSlab();
    const bytes = (this.bytes = isLarge ? BUFFERS.take(length) : this.slab);
    const words = isLarge ? viewOf(bytes) : this.slabWords;
    const at = (this.start = isLarge ? 0 : this.slabUsed);
    copier.copy(target, 0, target.length, bytes, words, at);
    copier.copy(source, start, end, bytes, words, at + target.length);
    if (isLarge) this.addFilled(bytes);
    else this.slabUsed += length;
    this.takenBytes += isLarge ? bytes.length : length;
    return (this.newest = new Uint8Array(isLarge ? bytes.buffer : this.slabMemory, at, length));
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
    const used = new Set<ArrayBufferLike | undefined>();
    for (const { appended } of tails) for (const entry of appended.toArray()) used.add(entry?.buffer);
    for (const buffer of this.filled.splice(0))
      if (used.has(buffer.buffer)) this.filled.push(buffer);
      else BUFFERS.give(buffer);
    this.unsweptBytes = 0;
    this.bytes = NO_BYTES;
    this.newest = undefined;
  }

  /** Makes all present entries valid for good, by leaving their memory to the garbage collector. */
  keep(): void {
    this.filled = [];
    this.slab = NO_BYTES;
    this.slabUsed = this.unsweptBytes = 0;
  }
}
