import { Session } from 'node:inspector/promises';
import { performance } from 'node:perf_hooks';
import { setImmediate as turn } from 'node:timers/promises';
import { afterEach, expect, it, vi } from 'vitest';
import { CHECK_MS, releaseGarbageWhenIdle } from '../../../src/node/process/garbage.js';

const heap = vi.hoisted(() => ({ used_heap_size: 0 }));
vi.mock('node:v8', () => ({ getHeapStatistics: () => heap }));

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

/** Returns the number of collections after each check, at which the thread has the given utilization. */
async function collections(megabytes: number, utilizations: number[]): Promise<number[]> {
  heap.used_heap_size = megabytes * 2 ** 20;
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  const post = vi.spyOn(Session.prototype, 'post');
  const loop = vi.spyOn(performance, 'eventLoopUtilization');
  releaseGarbageWhenIdle();
  const counts: number[] = [];
  for (const utilization of utilizations) {
    loop.mockReturnValue({ utilization, idle: 0, active: 0 });
    vi.advanceTimersByTime(CHECK_MS);
    await vi.dynamicImportSettled();
    await Promise.all(post.mock.results.map(({ value }) => value));
    await turn();
    counts.push(post.mock.calls.length);
  }
  return counts;
}

it('collects once, when the thread is first idle', async () => {
  expect(await collections(20, [0.9, 0.1, 0.01, 0.01])).toEqual([0, 0, 1, 1]);
});

it('does not pause a thread with a large heap', async () => {
  expect(await collections(200, [0.01, 0.01])).toEqual([0, 0]);
});
