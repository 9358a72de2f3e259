import { setImmediate as nextTurn } from 'node:timers/promises';
import { getHeapStatistics } from 'node:v8';
import { loadCollector } from '../../../common/base/io/collector.js';

/** V8 by itself would let several times as much garbage pile up. The thread's heap is small, so a collection is cheap. */
const GARBAGE_BYTES_MAX = 8 * 2 ** 20;

let leastBytes = Number.POSITIVE_INFINITY;

function heldBytes(): number {
  const { used_heap_size, external_memory } = getHeapStatistics();
  return used_heap_size + external_memory;
}

/** Lets the archive thread take new messages between two steps of long work, and frees the garbage of those steps. */
export async function pause(): Promise<void> {
  await nextTurn();
  const bytes = heldBytes();
  leastBytes = Math.min(leastBytes, bytes);
  if (bytes - leastBytes < GARBAGE_BYTES_MAX) return;
  loadCollector()();
  leastBytes = heldBytes();
}
