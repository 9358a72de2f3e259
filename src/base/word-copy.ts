/** The range of lengths that is copied by words. Shorter extents are copied by bytes, and longer ones by `set`. */
const WORDS_MIN = 24;
const WORDS_MAX = 512;

/**
 * Copies short extents between buffers, a word at a time. `TypedArray.set` needs a view of the extent first, which
 * costs more than the copy: three such views were 0.3 µs of the 2 µs that a message to another node takes.
 *
 * An instance caches a view of its last source, so give each call site its own instance.
 */
export class WordCopy {
  private source: Uint8Array = NOTHING;
  private words = NO_WORDS;

  copy(
    source: Uint8Array,
    start: number,
    end: number,
    target: Uint8Array,
    words: DataView,
    at: number,
  ): void {
    const length = end - start;
    if (length < WORDS_MIN) {
      for (let i = 0; i < length; i++) target[at + i] = source[start + i]!;
      return;
    }
    const isWhole = length === source.length;
    if (isWhole || length > WORDS_MAX) {
      target.set(isWhole ? source : source.subarray(start, end), at);
      return;
    }
    if (this.source !== source) {
      this.source = source;
      this.words = viewOf(source);
    }
    const from = this.words;
    // The last word may overlap the one before it.
    const last = length - 4;
    for (let i = 0; i < last; i += 4) words.setInt32(at + i, from.getInt32(start + i, true), true);
    words.setInt32(at + last, from.getInt32(start + last, true), true);
  }
}

const NOTHING = new Uint8Array(0);
const NO_WORDS = viewOf(NOTHING);

/** Returns a DataView of the whole buffer, for unaligned reads and writes of words. */
export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}
