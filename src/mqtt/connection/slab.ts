/**
 * A bump allocator for encoded packets. When a slab is full, a new one is started, and the old one lives while packets
 * refer to it.
 */
export class Slab {
  /** The buffer in which the last `reserve` allocated. */
  buffer: Buffer;
  private current: Buffer;
  private used = 0;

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
    }
    const at = this.used;
    this.used += length;
    this.buffer = this.current;
    return at;
  }

  /** Returns the last `count` bytes of the latest reservation, which were not needed. */
  giveBack(count: number): void {
    if (this.buffer === this.current) this.used -= count;
  }
}
