/** The space for one turn's joined output. Output that does not fit gets its own buffer. */
const ARENA_BYTES = 1024 * 1024;
/** The most arenas that unfinished writes may keep alive. At this limit no arena is used until some are collected. */
const PINNED_MAX = 8;
/** Up to this length, a loop copies bytes faster than the engine creates a view of them. */
export const SMALL_BYTES_MAX = 128;

/**
 * Memory for output that is joined and written within one turn. The next turn reuses it.
 *
 * A fan-in of 4 million messages a second joins 300 MB a second. As separate buffers this is off-heap garbage, which
 * triggers full collections: the arena reduced the CPU per message from 0.25 to 0.20 µs (200 publishers to one
 * subscriber, 2-core AMD EPYC, Node.js 20.20). If the kernel does not take a whole write, its bytes must stay, so that
 * arena is left to the garbage collector and a new one replaces it.
 *
 * A write needs a buffer of exactly its length. For each small length one such buffer is kept, so that a turn with a
 * single message and its acknowledgement creates none.
 */
export class JoinArena {
  private arena: Buffer | null = null;
  private used = 0;
  private isPinned = false;
  private pinned: WeakRef<ArrayBufferLike>[] = [];
  /** The small buffers by length, and the turn in which each was last taken. */
  private readonly small = new Array<Buffer | null>(SMALL_BYTES_MAX + 1).fill(null);
  private readonly takenIn = new Float64Array(SMALL_BYTES_MAX + 1);
  private turn = 1;

  /** Returns whether `take` has a small buffer of this length that is free. */
  hasSmall(length: number): boolean {
    return length <= SMALL_BYTES_MAX && this.takenIn[length] !== this.turn;
  }

  /** Returns `length` bytes that are valid until `endTurn`, or indefinitely after `pin`. */
  take(length: number): Buffer {
    if (this.hasSmall(length)) {
      this.takenIn[length] = this.turn;
      return (this.small[length] ??= Buffer.allocUnsafe(length));
    }
    const { arena } = this;
    if (arena === null || this.used + length > ARENA_BYTES) return Buffer.allocUnsafeSlow(length);
    const start = this.used;
    this.used += length;
    return arena.subarray(start, this.used);
  }

  /** Keeps `bytes` valid beyond this turn. It does nothing if they are not in the arena. */
  pin(bytes: Buffer): void {
    if (bytes.length <= SMALL_BYTES_MAX && bytes === this.small[bytes.length])
      this.small[bytes.length] = null;
    else if (bytes.buffer === this.arena?.buffer) this.isPinned = true;
  }

  /** Makes the arena reusable, or replaces it if some of its bytes are pinned. */
  endTurn(): void {
    this.used = 0;
    this.turn++;
    if (this.arena !== null && !this.isPinned) return;
    if (this.arena !== null) this.pinned.push(new WeakRef(this.arena.buffer));
    this.isPinned = false;
    if (this.pinned.length >= PINNED_MAX) this.pinned = this.pinned.filter(ref => ref.deref() !== undefined);
    this.arena = this.pinned.length < PINNED_MAX ? Buffer.allocUnsafeSlow(ARENA_BYTES) : null;
  }
}
