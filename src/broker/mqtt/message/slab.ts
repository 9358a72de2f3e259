import { copyAll, viewOf, WordCopy } from '../../../common/base/word-copy.js';

/**
 * A bump allocator for encoded packets. When a slab is full, a new one is started, and the old one lives while packets
 * refer to it.
 */
export class Slab {
  /** The buffer in which the last `reserve` allocated. */
  buffer: Buffer;
  private current: Buffer;
  private used = 0;
  /** A view of `current`, once `copy` has needed one. */
  private words: DataView | null = null;
  private readonly copier = new WordCopy();

  constructor(bytes: number) {
    this.buffer = this.current = Buffer.allocUnsafeSlow(bytes);
  }

  /** Allocates `length` bytes in `buffer` and returns their offset. A large packet gets its own buffer. */
  reserve(length: number): number {
    const { current } = this;
    if (length > current.length >> 2) {
      this.buffer = Buffer.allocUnsafeSlow(length);
      return 0;
    }
    if (this.used + length > current.length) {
      this.current = Buffer.allocUnsafeSlow(current.length);
      this.used = 0;
      this.words = null;
    }
    const at = this.used;
    this.used += length;
    this.buffer = this.current;
    return at;
  }

  /** Copies the bytes at [start, end) of `source` to `buffer`, and returns their offset there. */
  copy(source: Uint8Array, start: number, end: number): number {
    const at = this.reserve(end - start);
    const { buffer } = this;
    if (buffer === this.current)
      this.copier.copy(source, start, end, buffer, (this.words ??= viewOf(buffer)), at);
    else copyAll(source.subarray(start, end), buffer, at);
    return at;
  }

  /** Returns the last `count` bytes of the latest reservation, which were not needed. */
  giveBack(count: number): void {
    if (this.buffer === this.current) this.used -= count;
  }
}
