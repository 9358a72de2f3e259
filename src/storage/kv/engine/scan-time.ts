import type { MonotonicClock } from '../../../common/base/env.js';

const STEP_MS_MIN = 10;
const STEP_MS_MAX = 50;

/**
 * Begins a step of a scan in the background, and returns a function that says whether it has time left. A bound in entries
 * or bytes is not enough: without the page cache, each page costs a read of the disk, for which all clients of the store wait.
 * Within bounds, a step may take as long as the `pauseMs` since the last one, so that a busy store gives the scan half of its time.
 */
export function beginScanStep(clock: MonotonicClock, pauseMs = 0): () => boolean {
  const endMs = clock.monotonicMs() + Math.min(Math.max(pauseMs, STEP_MS_MIN), STEP_MS_MAX);
  return () => clock.monotonicMs() < endMs;
}
