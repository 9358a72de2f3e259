/**
 * Component `rings`: how the threads of one process pass bytes to each other.
 *
 * Threads share no objects. Each ordered pair of threads has one ring: a SharedArrayBuffer with one writer and
 * one reader, which carries frames (opaque bytes, 0 to `frameBytesMax`). From the inside out:
 *
 *   ring.ts     `RingWriter`, `RingReader`: bounded, never blocks, never grows, says "full".
 *   backlog.ts  `Backlog`: frames that did not fit, in order.
 *   port.ts     `Port`: both rings to one peer, the backlog, congestion, counters.
 *   mesh.ts     `Mesh`: all ports of one thread, and its bell. `createMesh` makes the memory of all threads.
 *   io/         the real bell, the turn loop on Node's event loop, and pinning.
 *
 * Invariants
 * - Order: frames from A to B arrive in the order of their `send`, each exactly once, whole. Nothing is promised
 *   between different pairs.
 * - Nothing is dropped silently: what does not fit in a ring waits in the sender's backlog, and the port is
 *   `congested` until the backlog is empty. The owner then stops reading its sources. Only `remove` and
 *   `replace` discard frames (the peer is dead), and they return how many. The ring's header says where the backlog ends,
 *   so that the peer can wait for all frames that were sent so far (`Port.mark`).
 * - A frame is visible to the peer at the next `flush` at the latest, one flush per turn of the event loop.
 *   A turn that fills a quarter of a ring shows that part earlier, so that the peer can work alongside.
 * - The bytes that a handler gets are a view of the ring, valid until it returns: the writer may overwrite
 *   them afterwards. Keep a copy. Shared memory works with `Buffer` (`copy`, `toString`, `latin1Slice`,
 *   `compare`, `indexOf`, `Buffer.from(view)`, hashing); `TextDecoder` refuses it, and a socket must never be
 *   handed such a view, because its write may run after the return.
 * - No wake-up is lost. Each thread has one word in shared memory: AWAKE, SLEEPING or RUNG. The sleeper writes
 *   SLEEPING and then looks at its rings once more; the sender publishes and then looks at the word. All four
 *   are sequentially consistent Atomics, so at least one of the two sees the other (Dekker's argument). The same
 *   argument covers the way back: a writer that found a ring full sets STARVING and looks at the tail once more;
 *   the reader publishes its tail and then looks at STARVING, and rings the writer's bell.
 * - A turn costs nothing for a silent peer. Beside its word, each thread has a mask of callers, in which a sender sets
 *   its bit after publishing and before it looks at the word. A thread looks only at the rings of its callers.
 * - Ringing costs a system call, so it is done only by the one sender that turns SLEEPING into RUNG.
 *
 * A dead thread: main ends it, calls `remove(peer)` in every other thread (sends to it are then refused by value),
 * makes fresh rings with `MeshMemory.renew(peer)`, starts the new thread with `part(peer)` and hands the others
 * their `link`, which they put in place by `replace(peer, link)`.
 *
 * Memory: a mesh of n threads holds n·(n-1) rings, so 1 MiB rings take 2 MiB for 2 threads, 12 for 4, 56 for 8
 * and 240 for 16. Above 23 threads the rings are smaller, so that all stay under 512 MiB. It is address space: pages never written stay unallocated, and a ring that is drained each
 * turn still touches all of its pages in time. Each ring adds a header of 384 bytes, each thread a bell of 64.
 *
 * Limits: `RING_BYTES` per direction and pair, `FRAME_BYTES_MAX`, and per turn
 * `POLL_FRAMES_MAX` and `POLL_BYTES_MAX`; each can be set per mesh. A backlog has no limit of its own: each source
 * adds one message before it stops, and their number is unknown here. The node's memory limit bounds the sum.
 *
 * perf/micro/ring-threads.ts measures the rate of frames between two threads, and their CPU time.
 *
 * Difference from BifroMQ: there the hops inside a process are method calls on shared heap objects guarded by
 * locks and executors; here they are copies through rings, since JavaScript threads share no heap. One copy of a
 * small frame each way costs less than a contended lock, and the bound comes for free.
 */

/** Default capacity of a ring in bytes, each way, a power of two. */
export const RING_BYTES = 1 << 20; // @tiny 256 1024 8192
/** In a mesh of many threads the rings shrink, down to this capacity, until they fit into `MESH_BYTES_MAX` together. */
export const RING_BYTES_MIN = 1 << 14;
export const MESH_BYTES_MAX = 512 * 1024 * 1024;
/** A reader is behind while more than this waits for it: a burst, or some fifty small messages. */
export const BEHIND_BYTES = 4096; // @tiny 0 128
/** Default largest frame in bytes: an MQTT packet may have 256 MiB, and its envelope comes on top. */
export const FRAME_BYTES_MAX = 300 * 1024 * 1024;
/** Default number of frames that one poll handles at most. */
export const POLL_FRAMES_MAX = 4096; // @tiny 1 8
/** Default number of ring bytes that one poll takes in at most. */
export const POLL_BYTES_MAX = 1 << 20; // @tiny 64 2048

/** Takes one frame: `bytes` from `start` to `end`, valid only during the call. */
export type FrameHandler = (bytes: Buffer, start: number, end: number) => void;

/** Takes one frame from thread `peer`; the bytes are valid only during the call. */
export type PeerFrameHandler = (peer: number, bytes: Buffer, start: number, end: number) => void;

/** The memory of one ring. A plain object that survives structured cloning: it goes through workerData. */
export interface RingMemory {
  readonly memory: SharedArrayBuffer;
  /** Power of two, 64 to 2^30 bytes. */
  readonly capacityBytes: number;
  readonly frameBytesMax: number;
}

/** The rings that a thread needs to reach one peer. */
export interface LinkMemory {
  readonly incoming: RingMemory;
  readonly outgoing: RingMemory;
}

/** The memory that a thread needs to join the mesh. It is plain and cloneable, and `links[self]` is null. */
export interface MeshPart {
  readonly self: number;
  readonly shardCount: number;
  /** The bell word and the mask of callers of each thread, `BELL_STRIDE` words apart. */
  readonly bells: SharedArrayBuffer;
  readonly links: readonly (LinkMemory | null)[];
}

/** Distance of two bell words in 32-bit words: a cache line each. */
export const BELL_STRIDE = 16;
/** The offset from a bell word to its thread's mask of callers. */
export const CALLERS = 1;
/** States of a bell word. */
export const AWAKE = 0;
export const SLEEPING = 1;
export const RUNG = 2;

/** How a thread that waits in its event loop is woken. The mesh owns the bell words; a bell only wakes. */
export interface Bell {
  /**
   * Calls `onRing` once, from the event loop, after a peer has rung. A second call while armed has no effect. Returns false
   * if this thread's word is no longer SLEEPING, so it was rung meanwhile and must not wait.
   */
  arm(onRing: () => void): boolean;
  /** Wakes the thread `peer`. Only the thread that changed its word from SLEEPING to RUNG may call this. */
  ring(peer: number): void;
  /** Cancels the pending wait. `onRing` is not called afterwards. */
  close(): void;
}
