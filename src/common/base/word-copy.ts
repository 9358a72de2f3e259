/** The range of lengths that is copied by words. Shorter extents are copied by bytes, and longer ones by `copyAll`. */
const WORDS_MIN = 24;
const WORDS_MAX = 512;
/** The size of a word. The cached source needs no new view, so its extents are copied by words from this length on. */
const WORD_BYTES = 8;
/** From this length on, `copyAll` calls `fill`. The second applies to memory that is known to be shared. */
const FILL_MIN = 2048;
const FILL_SHARED_MIN = 512;
/** A longer source is not cached, because the cache would keep it alive. A ring is shorter. */
const CACHED_MAX = 2 * 1024 * 1024;

/**
 * Copies short extents between buffers, a word at a time. `TypedArray.set` needs a view of the extent first, which
 * costs more than the copy.
 *
 * An instance caches a view of its last source, so give each call site its own instance.
 */
export class WordCopy {
  private source: Uint8Array = NOTHING;
  private words = NO_WORDS;
  private isShared = false;

  copy(source: Uint8Array, start: number, end: number, target: Buffer, words: DataView, at: number): void {
    const length = end - start;
    if (length < (this.source === source ? WORD_BYTES : WORDS_MIN)) {
      for (let i = 0; i < length; i++) target[at + i] = source[start + i]!;
      return;
    }
    const isWhole = length === source.length;
    if (isWhole || length >= FILL_MIN || source.length > CACHED_MAX) {
      copyAll(isWhole ? source : source.subarray(start, end), target, at);
      return;
    }
    if (this.source !== source) {
      this.source = source;
      this.words = viewOf(source);
      this.isShared = !(this.words.buffer instanceof ArrayBuffer);
    }
    if (length > WORDS_MAX) return copyAll(source.subarray(start, end), target, at, this.isShared);
    const from = this.words;
    // The last word may overlap the one before it.
    const last = length - WORD_BYTES;
    for (let i = 0; i < last; i += WORD_BYTES) copyWord(from, start + i, words, at + i);
    copyWord(from, start + last, words, at + last);
  }
}

/** Copies eight bytes as one double, which keeps its bits unless it is a NaN. */
function copyWord(source: DataView, start: number, target: DataView, at: number): void {
  const word = source.getFloat64(start, true);
  if (!Number.isNaN(word)) return target.setFloat64(at, word, true);
  target.setInt32(at, source.getInt32(start, true), true);
  target.setInt32(at + 4, source.getInt32(start + 4, true), true);
}

/**
 * Copies `source` to offset `at` of `target`, which it must not overlap. If either lies in shared memory, `set` copies
 * with atomic loads, and byte by byte unless both are aligned alike. `fill` uses memcpy, but its call costs more.
 */
export function copyAll(source: Uint8Array, target: Buffer, at: number, isShared = false): void {
  if (source.length >= (isShared ? FILL_SHARED_MIN : FILL_MIN)) target.fill(source, at, at + source.length);
  else target.set(source, at);
}

/** Returns a copy like `Buffer.from`, and is faster for bytes that lie in a ring. */
export function duplicate(source: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafe(source.length);
  copyAll(source, copy, 0);
  return copy;
}

const NOTHING = new Uint8Array(0);
const NO_WORDS = viewOf(NOTHING);

/** Returns a DataView of the whole buffer, for unaligned reads and writes of words. */
export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Compacted copies share slabs of this size. In Node's pool of 64 KiB, each would also keep short-lived neighbours alive. */
const SLAB_BYTES = 8 * 1024;
let slab = Buffer.alloc(0);
let slabUsed = 0;

/** Returns `view`, or a copy if the view would keep alive a buffer of more than twice its size and a slab. */
export function compacted<View extends Uint8Array>(view: View): View | Buffer {
  return view.buffer.byteLength <= 2 * view.length + SLAB_BYTES ? view : compactCopy(view);
}

/** Returns a copy that keeps little other memory alive. */
export function compactCopy(view: Uint8Array): Buffer {
  const { length } = view;
  const copy = length > SLAB_BYTES / 2 ? Buffer.allocUnsafeSlow(length) : takeFromSlab(length);
  copyAll(view, copy, 0);
  return copy;
}

function takeFromSlab(length: number): Buffer {
  if (slabUsed + length > slab.length) {
    slab = Buffer.allocUnsafeSlow(SLAB_BYTES);
    slabUsed = 0;
  }
  return slab.subarray(slabUsed, (slabUsed += length));
}
