import { performance } from 'node:perf_hooks';
import { getHeapStatistics } from 'node:v8';
import { BUFFERS } from '../../../common/base/buffer-pool.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import {
  type CounterBlock,
  EXTERNAL_BYTES,
  HEAP_BYTES,
  KERNEL_THREAD,
  LOOP_DELAY_SECONDS,
  LOOP_UTILIZATION,
} from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import { kernelThreadId } from '../../../common/rings/io/pin.js';

const BEAT_MS = 100;
/** The interval for a thread that nothing else wakes ten times a second. */
export const QUIET_BEAT_MS = 250;
const SAMPLE_MS = 1000;
const SAMPLES_KEPT = 10;

export interface Vitals extends Closable {
  /** Returns the largest event-loop delay of the last ten seconds. */
  loopDelayMs(): number;
}

/**
 * Measures the calling thread into its counter block: the event-loop delay every `beatMs`, and memory and loop
 * utilization once a second. The timer does not keep the thread alive. Until the result is closed, the watchdog
 * (threads/watchdog.ts) expects this thread to wake regularly.
 */
export function startVitals(block: CounterBlock, beatMs = BEAT_MS): Vitals {
  const beatsPerSample = SAMPLE_MS / beatMs;
  const recent = new Float64Array(SAMPLES_KEPT);
  let beat = 0;
  let before = performance.eventLoopUtilization();
  const timer = everyTick(beatMs, lateMs => {
    block.observe(LOOP_DELAY_SECONDS, lateMs / 1000);
    const sample = Math.floor(beat / beatsPerSample) % SAMPLES_KEPT;
    recent[sample] = beat % beatsPerSample === 0 ? lateMs : Math.max(recent[sample]!, lateMs);
    beat += 1;
    if (beat % beatsPerSample !== 0) return;
    const after = performance.eventLoopUtilization();
    block.values[LOOP_UTILIZATION] = performance.eventLoopUtilization(after, before).utilization;
    before = after;
    BUFFERS.trim();
    sampleMemory(block);
  });
  block.values[KERNEL_THREAD] = kernelThreadId();
  sampleMemory(block);
  return {
    close: () => {
      timer.close();
      block.values[KERNEL_THREAD] = 0;
    },
    loopDelayMs: () => Math.max(...recent),
  };
}

function sampleMemory({ values }: CounterBlock): void {
  const { used_heap_size, external_memory } = getHeapStatistics();
  values[HEAP_BYTES] = used_heap_size;
  values[EXTERNAL_BYTES] = external_memory;
}
