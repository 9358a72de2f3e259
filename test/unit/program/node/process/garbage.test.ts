import { Session } from 'node:inspector/promises';
import { performance } from 'node:perf_hooks';
import { setImmediate as turn } from 'node:timers/promises';
import { afterEach, expect, it, vi } from 'vitest';
import { CHECK_MS, releaseGarbageWhenIdle } from '../../../../../src/program/node/process/garbage.js';

const heap = vi.hoisted(() => ({ used_heap_size: 0, total_physical_size: 0, external_memory: 0 }));
vi.mock('node:v8', () => ({ getHeapStatistics: () => heap, getHeapSpaceStatistics: () => [] }));

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

/** The state of a thread at one check. Its heap grows to `heapMib`, and a collection shrinks it to `liveMib`. */
interface Check {
  readonly utilization?: number;
  readonly heapMib?: number;
  readonly liveMib: number;
}

/** Returns the indexes of the checks at which the thread collects. */
async function collections(checks: readonly Check[]): Promise<number[]> {
  const resize = (mib: number) => (heap.used_heap_size = heap.total_physical_size = mib * 2 ** 20);
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  const post = vi.spyOn(Session.prototype, 'post');
  const loop = vi.spyOn(performance, 'eventLoopUtilization');
  releaseGarbageWhenIdle();
  const found: number[] = [];
  for (const [at, { utilization = 0.01, heapMib, liveMib }] of checks.entries()) {
    if (heapMib !== undefined) resize(heapMib);
    post.mockImplementation(async () => {
      resize(liveMib);
      found.push(at);
    });
    loop.mockReturnValue({ utilization, idle: 0, active: 0 });
    vi.advanceTimersByTime(CHECK_MS);
    await vi.dynamicImportSettled();
    await turn();
  }
  return found;
}

const START = { heapMib: 10, liveMib: 4 };

it('collects once after its start, when the thread is first idle', async () => {
  const busy = [0.9, 0.1].map(utilization => ({ ...START, utilization }));
  expect(await collections([...busy, START, START, START])).toEqual([2]);
});

it('collects again after a peak', async () => {
  const peak = { utilization: 0.9, heapMib: 200, liveMib: 150 };
  expect(await collections([START, peak, { liveMib: 4 }, { liveMib: 4 }])).toEqual([0, 2]);
});

it('pauses a thread whose data stays ever more rarely, and still notices when the data has gone', async () => {
  const staying = Array(40).fill({ heapMib: 20, liveMib: 20 });
  expect(await collections([START, ...staying, ...Array(40).fill({ liveMib: 4 })])).toEqual([
    0, 1, 11, 31, 71,
  ]);
});
