import { assert } from '../../common/base/assert.js';
import { BUFFERS } from '../../common/base/buffer-pool.js';
import { viewOf, WordCopy } from '../../common/base/word-copy.js';

/** Bytes of one slab. */
export const SLAB_BYTES = 256 * 1024; // @tiny 65536 70000
/** The most full slabs that wait for their loans to end. Further ones are left to the garbage collector. */
const LENT_MAX = 64; // @tiny 0 1
/** A loan count that never falls to 0. It marks a slab that must not be reused. */
const FOR_EVER = 2 ** 29;

/** Counts the borrowers that still read from a slab. */
export interface Loans {
  open: number;
}

/**
 * The memory into which input is copied. Each turn reuses it.
 *
 * A message is nearly always decoded, routed and written within the turn in which it arrived, so its bytes need not
 * outlive the turn. Code that holds on to them calls `keep`: for a publication that waits, for bytes that are not
 * decoded yet, or for a write that the kernel has not taken whole. (The fields of control packets are copied.) That
 * turn's input is then left to the garbage collector, and the slab continues after it. Doing so in every turn causes
 * frequent full collections, so code that can report when it is done calls `lend` instead.
 *
 * All connections share the slab, so the messages of many publishers to one subscriber are contiguous and need no
 * joining.
 */
export class ReceiveMemory {
  /** The slab into which the last `take` copied its bytes. */
  bytes: Buffer = BUFFERS.take(SLAB_BYTES);
  /** A view of `bytes` for reading words at any offset. */
  words = viewOf(this.bytes);
  /**
   * Changes whenever `bytes` is replaced or may be overwritten. A remembered offset is valid only for the same page.
   */
  page = 0;
  /** The bytes that this turn has taken. */
  turnBytes = 0;
  private used = 0;
  /** The slab and offset at which this turn began. `filled` lists the other slabs that the turn has filled. */
  private first: Buffer = this.bytes;
  private firstUsed = 0;
  private filled: Buffer[] = [];
  private isKept = false;
  private isLent = false;
  /** The loans of each slab. The count is FOR_EVER if some of the slab's bytes are kept. */
  private readonly loans = new WeakMap<Buffer, Loans>();
  /** The full slabs that wait for their loans to end, oldest first. */
  private readonly lent: Buffer[] = [];
  private readonly copier = new WordCopy();

  /**
   * Copies the first `length` bytes of `source` (at most 256 KiB) into `bytes` and returns their offset. They are valid
   * for this turn.
   */
  take(source: Uint8Array, length: number): number {
    return this.takePart(source, 0, length);
  }

  /** Like `take`, but copies the range [start, end) of `source`. */
  takePart(source: Uint8Array, start: number, end: number): number {
    const used = this.reserve(end - start);
    this.copier.copy(source, start, end, this.bytes, this.words, used);
    return used;
  }

  /** Allocates `length` bytes (at most 256 KiB) in `bytes` for this turn, and returns their offset. */
  reserve(length: number): number {
    assert(length <= SLAB_BYTES, 'a read is smaller than a slab');
    if (this.used + length > SLAB_BYTES) this.nextSlab();
    const { used } = this;
    this.used = used + length;
    this.turnBytes += length;
    return used;
  }

  /** Frees the bytes from `newEnd` on, if `end` is that of the last bytes that were taken. */
  shorten(bytes: Buffer, end: number, newEnd: number): void {
    if (bytes !== this.bytes || end !== this.used) return;
    this.used = newEnd;
    this.turnBytes -= end - newEnd;
  }

  /** Makes a buffer of the pool the next slab, whose first `length` bytes are taken. Returns false if it has another size. */
  adopt(buffer: Buffer, length: number): boolean {
    if (buffer.length !== SLAB_BYTES) return false;
    this.nextSlab(buffer);
    this.reserve(length);
    return true;
  }

  /** Prevents this turn's input from ever being overwritten. */
  keep(): void {
    this.isKept = true;
  }

  /**
   * Protects this turn's input until the borrower decrements `open`. If this returns null, `slab` is never overwritten.
   */
  lend(slab: Buffer): Loans | null {
    if (slab !== this.bytes) {
      if (this.contains(slab)) this.keep();
      return null;
    }
    this.isLent = true;
    const loans = this.loansOf(slab);
    loans.open++;
    return loans;
  }

  private loansOf(slab: Buffer): Loans {
    let loans = this.loans.get(slab);
    if (loans === undefined) this.loans.set(slab, (loans = { open: 0 }));
    return loans;
  }

  /** Records that a slab holds kept or lent bytes of this turn, so that it is not reused too early. */
  private retire(slab: Buffer): void {
    const loans = this.loansOf(slab);
    if (this.isKept) loans.open = FOR_EVER;
    if (slab !== this.bytes && loans.open < FOR_EVER / 2 && this.lent.push(slab) > LENT_MAX)
      this.lent.shift();
  }

  /** Returns whether `bytes` lies in one of this turn's slabs. */
  contains({ buffer }: Buffer): boolean {
    if (this.bytes.buffer === buffer || this.first.buffer === buffer) return true;
    for (const slab of this.filled) if (slab.buffer === buffer) return true;
    return false;
  }

  /** Frees this turn's input for reuse, unless it is kept or lent. All output must have been written. */
  endTurn(): void {
    const { filled, lent } = this;
    while (lent.length > 0 && this.loansOf(lent[0]!).open === 0) BUFFERS.give(lent.shift()!);
    this.page++;
    this.turnBytes = 0;
    if (this.isKept || this.isLent) {
      this.retire(this.first);
      for (const slab of filled) this.retire(slab);
      this.retire(this.bytes);
      this.isKept = this.isLent = false;
      this.first = this.bytes;
      this.firstUsed = this.used;
      filled.length = 0;
      return;
    }
    this.used = this.firstUsed;
    if (this.bytes === this.first) return;
    filled.push(this.bytes);
    this.bytes = this.first;
    this.words = viewOf(this.bytes);
    while (filled.length > 0) BUFFERS.give(filled.pop()!);
  }

  private nextSlab(slab = BUFFERS.take(SLAB_BYTES)): void {
    if (this.bytes !== this.first) this.filled.push(this.bytes);
    this.bytes = slab;
    this.words = viewOf(this.bytes);
    this.page++;
    this.used = 0;
  }
}

/**
 * Compares `length` bytes at offsets `a` and `b`. The length must be at least 4, because the last word may overlap the
 * one before.
 */
export function sameWords(words: DataView, a: number, b: number, length: number): boolean {
  const last = length - 4;
  for (let i = 0; i < last; i += 4) if (words.getInt32(a + i) !== words.getInt32(b + i)) return false;
  return words.getInt32(a + last) === words.getInt32(b + last);
}
