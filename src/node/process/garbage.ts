/**
 * Keeps V8 from pausing the threads that serve clients in order to save memory.
 *
 * V8's memory reducer compacts a heap whose thread allocates little, which it takes for idle. A thread that passes
 * thousands of single messages a second allocates that little, and each compaction pauses it for about a millisecond
 * per megabyte. The workers therefore run without it. Ordinary collections still bound their heaps.
 */

import { performance } from 'node:perf_hooks';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

export const CHECK_MS = 4000;
const IDLE_UTILIZATION_MAX = 0.02;
/** The collection does not proceed in steps, so a larger heap is left alone. */
const HEAP_BYTES_MAX = 32 * 1024 * 1024;

/** Applies to all threads that the process starts afterwards, so only the command calls it, and no embedded broker. */
export function disableMemoryReducer(): void {
  setFlagsFromString('--no-memory-reducer');
}

/** Gives the garbage of the calling thread's start back to the system, once, when the thread is first idle. */
export function releaseGarbageWhenIdle(): void {
  let before = performance.eventLoopUtilization();
  const timer = setInterval(() => {
    const after = performance.eventLoopUtilization();
    const { utilization } = performance.eventLoopUtilization(after, before);
    before = after;
    if (utilization > IDLE_UTILIZATION_MAX) return;
    clearInterval(timer);
    // The inspector may be missing or forbidden, which costs only a few megabytes.
    if (getHeapStatistics().used_heap_size <= HEAP_BYTES_MAX) compactHeap().catch(() => undefined);
  }, CHECK_MS).unref();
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

let collect: (() => void) | undefined;

/** Runs a full collection of the calling thread at once. */
export function collectGarbage(): void {
  if (collect === undefined) {
    // The flag adds `gc` only to the contexts that are created from now on.
    setFlagsFromString('--expose-gc');
    collect = runInNewContext('gc') as () => void;
  }
  collect();
}
