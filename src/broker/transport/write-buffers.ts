const BITS_MAX = 16;
/** The most bytes that are copied for one write. */
export const COPIED_BYTES_MAX = 1 << BITS_MAX;
/** The limits for the spare buffers of one size. All sizes together then take 5 MiB. */
const SPARE_BYTES_MAX = 1024 * 1024; // @tiny 256 4096
const SPARE_COUNT_MAX = 128; // @tiny 1 2

export interface WriteBuffer {
  readonly whole: Buffer;
  /** The start of `whole`, in the length that was asked for. */
  bytes: Buffer;
}

/**
 * Lends out the buffers in which writes are put together. The kernel nearly always takes a whole write, so that the next
 * one uses the same buffer while it is in the CPU's cache. An unfinished write holds less than twice its length.
 */
export class WriteBuffers {
  /** Each of these buffers has 2 ** index bytes. */
  private readonly spare = Array.from({ length: BITS_MAX + 1 }, () =>
    new Array<WriteBuffer | null>(SPARE_COUNT_MAX).fill(null),
  );
  /** The number of spare buffers of each size. An array that `pop` empties would be allocated anew. */
  private readonly counts = new Int32Array(BITS_MAX + 1);

  /** Returns a buffer for `length` bytes, from 1 to `COPIED_BYTES_MAX`, with arbitrary contents. */
  take(length: number): WriteBuffer {
    const bits = bitsOf(length);
    if (this.counts[bits] === 0) {
      const whole = Buffer.allocUnsafeSlow(1 << bits);
      return { whole, bytes: whole.subarray(0, length) };
    }
    const at = --this.counts[bits]!;
    const buffer = this.spare[bits]![at]!;
    this.spare[bits]![at] = null;
    if (buffer.bytes.length !== length) buffer.bytes = buffer.whole.subarray(0, length);
    return buffer;
  }

  /** Takes back a buffer from `take`, to which no write may refer any more. */
  give(buffer: WriteBuffer): void {
    const bits = bitsOf(buffer.whole.length);
    const count = this.counts[bits]!;
    if (count === SPARE_COUNT_MAX || count << bits >= SPARE_BYTES_MAX) return;
    this.spare[bits]![count] = buffer;
    this.counts[bits] = count + 1;
  }
}

function bitsOf(length: number): number {
  return 32 - Math.clz32(length - 1);
}
