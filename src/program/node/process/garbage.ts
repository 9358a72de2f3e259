/**
 * Keeps V8 from pausing the threads that serve clients in order to save memory.
 *
 * V8's memory reducer compacts a heap whose thread allocates little, which it takes for idle. A thread that passes
 * thousands of single messages a second allocates that little, and each compaction pauses it for about a millisecond
 * per megabyte. The workers therefore run without it. Ordinary collections still bound their heaps.
 *
 * V8 lets a heap grow to four times its live size between two collections, which would multiply the memory of a large
 * fleet. Such a fleet therefore lowers the growth. Other nodes keep it, because a lower one costs up to a seventh more CPU.
 *
 * The young generations of four threads grow to 40 MiB, which a small container needs for its clients and its page cache.
 * Such a node keeps them at their initial size, and lets V8 favour memory over speed. Each worker also optimises its code
 * itself, because malloc would keep the compiler's peak, about 8 MiB, once more for each of V8's four helper threads.
 * Code that is not worth optimising stays bytecode, which saves another 5 MiB.
 */

import { performance } from 'node:perf_hooks';
import { getHeapSpaceStatistics, getHeapStatistics, setFlagsFromString } from 'node:v8';
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';
import { BUFFERS } from '../../../common/base/buffer-pool.js';
import { loadCollector } from '../../../common/base/io/collector.js';
import { SMALL_NODE_BYTES_MAX } from '../../../common/base/memory-pressure.js';

export const CHECK_MS = 4000;
const IDLE_UTILIZATION_MAX = 0.02;
const MIB = 2 ** 20;
/** An idle thread collects again if it holds this much more than after its most successful collection. */
const GROWN_BYTES_MIN = 8 * MIB;
/** A collection pauses its thread for about 1 ms for each MiB that survives. The next waits a thousand times as long. */
const WAIT_MS_PER_MIB = 1000;
/** The wait doubles, up to this factor, after each collection that frees less than this share. */
const BACKOFF_MAX = 8;
const FREED_SHARE_MIN = 1 / 4;
const LARGE_FLEET = 30_000;
const LARGE_GROWTH_FLAG = '--heap-growing-percent=30';
const SMALL_NODE_FLAGS = [
  '--semi-space-growth-factor=1',
  '--optimize-for-size',
  '--no-concurrent-recompilation',
  '--no-sparkplug',
];
/** The key of the environment data that allows a worker to set V8's flags. */
const OWNS_PROCESS = 'shoalmq.ownsProcess';

/** Applies to all threads that the process starts afterwards, so only the command calls it, and no embedded broker. */
export function disableMemoryReducer(): void {
  setFlagsFromString('--no-memory-reducer');
  setEnvironmentData(OWNS_PROCESS, true);
}

/** Keeps all heaps small if the node has little memory. It also applies to the whole process, so only the command calls it. */
export function fitHeapsInto(memoryBytes: number): void {
  if (memoryBytes <= SMALL_NODE_BYTES_MAX) for (const flag of SMALL_NODE_FLAGS) setFlagsFromString(flag);
}

let isGrowthLimited = false;

/** Lowers the growth of all heaps once the node has a large fleet. It does nothing in an embedded broker. */
export function limitGrowthFor(connections: number): void {
  if (isGrowthLimited || connections < LARGE_FLEET) return;
  isGrowthLimited = true;
  if (getEnvironmentData(OWNS_PROCESS) === true) setFlagsFromString(LARGE_GROWTH_FLAG);
}

/** Gives the garbage of the calling thread's start, and later that of each peak, back to the system while it is idle. */
export function releaseGarbageWhenIdle(): void {
  let before = performance.eventLoopUtilization();
  let leastBytes: number | undefined;
  let waitMs = 0;
  let backoff = 1;
  const release = async (): Promise<void> => {
    const bytesBefore = heldBytes();
    if (leastBytes !== undefined && bytesBefore < leastBytes + GROWN_BYTES_MIN) return;
    waitMs = Number.POSITIVE_INFINITY;
    await compactHeap();
    const bytes = heldBytes();
    const isInVain = leastBytes !== undefined && bytes > bytesBefore * (1 - FREED_SHARE_MIN);
    backoff = isInVain ? Math.min(2 * backoff, BACKOFF_MAX) : 1;
    leastBytes = Math.min(leastBytes ?? bytes, bytes);
    waitMs = (getHeapStatistics().used_heap_size / MIB) * WAIT_MS_PER_MIB * backoff;
  };
  const timer = setInterval(() => {
    const after = performance.eventLoopUtilization();
    const { utilization } = performance.eventLoopUtilization(after, before);
    before = after;
    waitMs -= CHECK_MS;
    // The inspector may be missing or forbidden. The memory then stays with the thread, which reuses it.
    if (utilization <= IDLE_UTILIZATION_MAX && waitMs <= 0) release().catch(() => clearInterval(timer));
  }, CHECK_MS).unref();
}

/** Returns the thread's heap and buffers without the young generation, which even a trickle of messages fills again. */
function heldBytes(): number {
  const { total_physical_size: heap, external_memory: buffers } = getHeapStatistics();
  const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space');
  return heap + buffers - (young?.physical_space_size ?? 0);
}

/** Only the inspector's collection also returns pages to the system. Its session opens no port. */
async function compactHeap(): Promise<void> {
  const { Session } = await import('node:inspector/promises');
  const session = new Session();
  session.connect();
  await session.post('HeapProfiler.collectGarbage');
  // The session must not end within its own callback.
  setImmediate(() => session.disconnect());
}

/**
 * Runs a full collection of the calling thread at once. With `releasesPages`, V8 also compacts the heap and returns its unused
 * pages to the system, which takes a few times as long. An embedded broker never does that to its program.
 */
export function collectGarbage(releasesPages = false): void {
  BUFFERS.clear();
  if (releasesPages && getEnvironmentData(OWNS_PROCESS) === true)
    loadCollector()({ type: 'major', flavor: 'last-resort' });
  else loadCollector()();
}

/** Frees the buffers that have just died, by a minor collection. An embedded broker leaves that to V8. */
export function collectYoungBuffers(): void {
  if (getEnvironmentData(OWNS_PROCESS) === true) loadCollector()({ type: 'minor' });
}

/** The new buffers are measured after so many bytes of frames. */
const FRAME_BYTES_MIN = MIB;
/** They are collected at this size, or at this share of a larger heap. */
const NEW_BUFFERS_BYTES_MAX = 4 * MIB;
const NEW_BUFFERS_SHARE_MAX = 1 / 8;

/**
 * Frees short-lived buffers, such as those of Raft entries, by minor collections. V8 starts those only when new
 * objects fill the young generation, whereas a few megabytes of new buffers start a full collection, which costs
 * far more. An embedded broker leaves the collections to V8.
 */
export class YoungBuffers {
  /** The owner adds the size of each frame that its thread receives, and of those that carry stored data away. */
  frameBytes = 0;
  private leastBytes = Number.POSITIVE_INFINITY;
  private readonly isAllowed: boolean;

  constructor(ownsProcess = getEnvironmentData(OWNS_PROCESS) === true) {
    this.isAllowed = ownsProcess;
  }

  /** Call it at the end of a turn, when few new objects are alive. */
  collectIfDue(): void {
    if (this.frameBytes < FRAME_BYTES_MIN) return;
    this.frameBytes = 0;
    if (!this.isAllowed) return;
    const { external_memory: bytes, used_heap_size: heapBytes } = getHeapStatistics();
    this.leastBytes = Math.min(this.leastBytes, bytes);
    if (bytes - this.leastBytes < Math.max(NEW_BUFFERS_BYTES_MAX, heapBytes * NEW_BUFFERS_SHARE_MAX)) return;
    // Another thread frees the buffers, so only the next measurement shows how many are left.
    this.leastBytes = bytes;
    loadCollector()({ type: 'minor' });
  }
}
