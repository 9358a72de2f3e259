import { assert } from './assert.js';

/** The sizes of the buffers that are reused are the powers of two between these exponents. */
const BITS_MIN = 8;
const BITS_MAX = 21;
const SPARE_BYTES_MAX = 24 * 1024 * 1024; // @tiny 0 262144
const OVERWRITTEN = 0xdb;

/**
 * Lends out buffers, and reuses them. V8 counts new buffers against the limit of the old generation, so a stream
 * of large messages would otherwise cause a full collection for every few megabytes.
 *
 * A buffer has one owner from `take` to `give`, which states for how long others may read it. The next owner may
 * serve another tenant. An owner that cannot tell whether a buffer is still read leaves it to the garbage collector.
 */
export class BufferPool {
  /** Tests set this, so that a read of a released buffer shows at once. */
  overwrites = false;
  spareBytes = 0;
  private readonly byBits = Array.from({ length: BITS_MAX + 1 }, (): Buffer[] => []);
  /** The number of spare buffers of each size that nobody has needed since the last `trim`. */
  private readonly unneeded = new Int32Array(BITS_MAX + 1);

  /** Returns a buffer of at least `length` bytes, with arbitrary contents. */
  take(length: number): Buffer {
    const bits = bitsOf(length);
    if (bits > BITS_MAX) return Buffer.allocUnsafeSlow(length);
    const spare = this.byBits[bits]!;
    const buffer = spare.pop();
    if (buffer === undefined) return Buffer.allocUnsafeSlow(1 << bits);
    this.spareBytes -= buffer.length;
    if (spare.length < this.unneeded[bits]!) this.unneeded[bits] = spare.length;
    return buffer;
  }

  /** Takes back a buffer from `take`, which nothing may read any more. */
  give(buffer: Buffer): void {
    const bits = bitsOf(buffer.length);
    if (this.overwrites) {
      assert(this.byBits[bits]?.includes(buffer) !== true, 'a buffer is released once');
      buffer.fill(OVERWRITTEN);
    }
    if (bits > BITS_MAX || this.spareBytes + buffer.length > SPARE_BYTES_MAX) return;
    assert(buffer.length === 1 << bits, 'a released buffer comes from the pool');
    this.byBits[bits]!.push(buffer);
    this.spareBytes += buffer.length;
  }

  /** Frees the buffers that nobody has needed since the last call. */
  trim(): void {
    for (const [bits, spare] of this.byBits.entries()) {
      this.spareBytes -= spare.splice(0, this.unneeded[bits]).length << bits;
      this.unneeded[bits] = spare.length;
    }
  }

  clear(): void {
    for (const spare of this.byBits) spare.length = 0;
    this.unneeded.fill(0);
    this.spareBytes = 0;
  }
}

function bitsOf(length: number): number {
  return length <= 1 << BITS_MIN ? BITS_MIN : 32 - Math.clz32(length - 1);
}

/** The pool of this thread. */
export const BUFFERS = new BufferPool();
