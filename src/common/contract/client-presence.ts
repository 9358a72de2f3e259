/** The number of hash buckets. At a million connections, two of three claims collide and must ask another thread. */
const BUCKETS = 1 << 20; // @tiny 2 16
/** The counter of tickets has a cache line to itself. */
const HEAD_BYTES = 64;

/** Allocates the zeroed memory for `threads` mqtt threads. A page uses physical memory only once it is written. */
export function clientPresenceMemory(threads: number): SharedArrayBuffer {
  const bucketBytes = threads > 1 ? Math.ceil(threads / 8) : 0;
  return new SharedArrayBuffer(HEAD_BYTES + BUCKETS * bucketBytes);
}

/** Returns the bucket of a well-mixed hash. */
export function bucketOf(hash: number): number {
  return hash & (BUCKETS - 1);
}

/**
 * One mqtt thread's view of the table in which the threads of a standalone node show which client ids they may have
 * (mqtt/session/standalone-ids.ts). An id's hash selects a bucket, and a bucket has one bit for each thread.
 *
 * A thread sets its bit and then reads the others. Atomics are sequentially consistent, so of two threads that enter
 * a bucket, at least one sees the other.
 */
export class ClientPresence {
  private readonly tickets: BigInt64Array;
  private readonly bits: Uint8Array;
  /** It is 0 if the node has only one mqtt thread. */
  private readonly bucketBytes: number;
  private readonly thread: number;

  constructor(memory: SharedArrayBuffer, thread: number) {
    this.tickets = new BigInt64Array(memory, 0, 1);
    this.bits = new Uint8Array(memory, HEAD_BYTES);
    this.bucketBytes = this.bits.length / BUCKETS;
    this.thread = thread;
  }

  /** Returns a number above all that any thread has taken before. */
  takeTicket(): number {
    return Number(Atomics.add(this.tickets, 0, 1n));
  }

  /** Sets this thread's bit. Returns true if the bit of another thread is set too. */
  enter(bucket: number): boolean {
    const { bits, bucketBytes, thread } = this;
    if (bucketBytes === 0) return false;
    const first = bucket * bucketBytes;
    const own = first + (thread >> 3);
    let others = Atomics.or(bits, own, maskOf(thread)) & ~maskOf(thread);
    for (let at = first; at < first + bucketBytes; at++) if (at !== own) others |= Atomics.load(bits, at);
    return others !== 0;
  }

  leave(bucket: number): void {
    const { bits, bucketBytes, thread } = this;
    if (bucketBytes > 0) Atomics.and(bits, bucket * bucketBytes + (thread >> 3), ~maskOf(thread));
  }

  has(bucket: number, thread: number): boolean {
    return (Atomics.load(this.bits, bucket * this.bucketBytes + (thread >> 3)) & maskOf(thread)) !== 0;
  }

  /** Leaves all buckets on behalf of a thread that has died. It must end before the thread's successor starts. */
  leaveAll(): void {
    const { bits, bucketBytes, thread } = this;
    // Nobody else changes this bit now, so a plain read suffices to spare the pages that were never written.
    for (let at = thread >> 3; at < bits.length; at += bucketBytes)
      if ((bits[at]! & maskOf(thread)) !== 0) Atomics.and(bits, at, ~maskOf(thread));
  }
}

function maskOf(thread: number): number {
  return 1 << (thread & 7);
}
