/** The space for one turn's joined output. Output that does not fit gets its own buffer. */
const ARENA_BYTES = 1024 * 1024;
/** The most arenas that unfinished writes may keep alive. At this limit no arena is used until some are collected. */
const PINNED_MAX = 8;

/**
 * Memory for output that is joined and written within one turn. The next turn reuses it.
 *
 * A fan-in of 4 million messages a second joins 300 MB a second. As separate buffers this is off-heap garbage, which
 * triggers full collections: the arena reduced the CPU per message from 0.25 to 0.20 µs (200 publishers to one
 * subscriber, 2-core AMD EPYC, Node.js 20.20). If the kernel does not take a whole write, its bytes must stay, so that
 * arena is left to the garbage collector and a new one replaces it.
 */
export class JoinArena {
  private arena: Buffer | null = null;
  private used = 0;
  private isPinned = false;
  private pinned: WeakRef<ArrayBufferLike>[] = [];

  /** Returns `length` bytes that are valid until `endTurn`, or indefinitely after `pin`. */
  take(length: number): Buffer {
    const { arena } = this;
    if (arena === null || this.used + length > ARENA_BYTES) return Buffer.allocUnsafeSlow(length);
    const start = this.used;
    this.used += length;
    return arena.subarray(start, this.used);
  }

  /** Keeps `bytes` valid beyond this turn. It does nothing if they are not in the arena. */
  pin(bytes: Buffer): void {
    if (bytes.buffer === this.arena?.buffer) this.isPinned = true;
  }

  /** Makes the arena reusable, or replaces it if some of its bytes are pinned. */
  endTurn(): void {
    this.used = 0;
    if (this.arena !== null && !this.isPinned) return;
    if (this.arena !== null) this.pinned.push(new WeakRef(this.arena.buffer));
    this.isPinned = false;
    if (this.pinned.length >= PINNED_MAX) this.pinned = this.pinned.filter(ref => ref.deref() !== undefined);
    this.arena = this.pinned.length < PINNED_MAX ? Buffer.allocUnsafeSlow(ARENA_BYTES) : null;
  }
}
