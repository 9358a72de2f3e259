import type { Clock } from '../../base/env.js';

const SCAN_MS_MAX = 10;

/**
 * Begins a step of a scan in the background, and returns a function that says whether it has time left. A bound in entries
 * or bytes is not enough: without the page cache, each page costs a read of the disk, for which all clients of the store wait.
 */
export function beginScanStep(clock: Pick<Clock, 'monotonicMs'>): () => boolean {
  const endMs = clock.monotonicMs() + SCAN_MS_MAX;
  return () => clock.monotonicMs() < endMs;
}
