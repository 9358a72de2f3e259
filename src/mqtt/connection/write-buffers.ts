const BITS_MAX = 16;
/** The most bytes that are copied for one write. */
export const COPIED_BYTES_MAX = 1 << BITS_MAX;
/** The limits for the spare buffers of one size. All sizes together then take 5 MiB. */
const SPARE_BYTES_MAX = 1024 * 1024;
const SPARE_COUNT_MAX = 128;

/**
 * Lends out the buffers in which writes are put together. The kernel nearly always takes a whole write, so that the next
 * one uses the same buffer while it is in the CPU's cache. An unfinished write holds less than twice its length.
 */
export class WriteBuffers {
  /** The memory behind each of these views has 2 ** index bytes. */
  private readonly spare = Array.from({ length: BITS_MAX + 1 }, (): Buffer[] => []);

  /** Returns a buffer of exactly `length` bytes, from 1 to `COPIED_BYTES_MAX`, with arbitrary contents. */
  take(length: number): Buffer {
    const bits = bitsOf(length);
    const view = this.spare[bits]!.pop() ?? Buffer.allocUnsafeSlow(1 << bits);
    return view.length === length ? view : Buffer.from(view.buffer, 0, length);
  }

  /** Takes back a buffer from `take`, to which no write may refer any more. */
  give(view: Buffer): void {
    const bits = bitsOf(view.length);
    const spare = this.spare[bits]!;
    if (spare.length < SPARE_COUNT_MAX && spare.length << bits < SPARE_BYTES_MAX) spare.push(view);
  }
}

function bitsOf(length: number): number {
  return 32 - Math.clz32(length - 1);
}
