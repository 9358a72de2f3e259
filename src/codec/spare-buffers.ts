/** The sizes of the buffers that are reused are the powers of two between these exponents. */
const BITS_MIN = 8;
const BITS_MAX = 18;
/** The most spare buffers of one size. All sizes together then take 4 MiB. */
const SPARE_MAX = 8; // @tiny 0 1

/** The size of the largest buffer that is reused. */
export const SPARE_BYTES_MAX = 1 << BITS_MAX;

/**
 * Lends out buffers that only their borrower sees, and reuses them. A stream of large messages would otherwise leave as
 * much garbage outside the heap as it has bytes, and each 64 MB of that costs a full collection.
 */
export class SpareBuffers {
  private readonly byBits = Array.from({ length: BITS_MAX + 1 }, (): Buffer[] => []);

  /** Returns a buffer of at least `length` bytes, with arbitrary contents. */
  take(length: number): Buffer {
    if (length > SPARE_BYTES_MAX) return Buffer.allocUnsafeSlow(length);
    const bits = Math.max(BITS_MIN, bitsOf(length));
    return this.byBits[bits]!.pop() ?? Buffer.allocUnsafeSlow(1 << bits);
  }

  /** Takes back a buffer from `take`, to which nothing may refer any more. */
  give(buffer: Buffer): void {
    if (buffer.length > SPARE_BYTES_MAX) return;
    const spare = this.byBits[bitsOf(buffer.length)]!;
    if (spare.length < SPARE_MAX) spare.push(buffer);
  }
}

function bitsOf(length: number): number {
  return 32 - Math.clz32(length - 1);
}
