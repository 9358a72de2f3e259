import { afterEach, expect, it, vi } from 'vitest';
import {
  CounterBlock,
  HEAP_BYTES,
  LOOP_DELAY_SECONDS,
  LOOP_UTILIZATION,
  METRICS,
} from '../../../../../src/common/base/metrics.js';
import { startVitals } from '../../../../../src/program/node/metrics/vitals.js';

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

it('measures a blocked event loop and memory, and stops when closed', async () => {
  // The event loop's utilization is 0 until the loop has started.
  await new Promise(setImmediate);
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'], now: 0 });
  let blockedMs = 0;
  vi.spyOn(process.hrtime, 'bigint').mockImplementation(() => BigInt(Date.now() + blockedMs) * 1_000_000n);
  const beatAfter = (ms: number) => {
    blockedMs += ms - 100;
    vi.advanceTimersToNextTimer();
  };
  const block = new CounterBlock();
  const vitals = startVitals(block);
  const { bounds } = METRICS.find(({ base }) => base === LOOP_DELAY_SECONDS)!;
  const sumAt = LOOP_DELAY_SECONDS + bounds.length + 1;
  expect(block.values[HEAP_BYTES]).toBeGreaterThan(1_000_000);

  // The first timer is due after 100 ms and fires after 300.
  beatAfter(300);
  for (let beat = 1; beat < 10; beat++) beatAfter(100);
  expect([block.values[sumAt], block.values[sumAt + 1]]).toEqual([0.2, 10]);
  expect(block.values[LOOP_UTILIZATION]).toBeGreaterThan(0);
  expect(block.values[LOOP_UTILIZATION]).toBeLessThanOrEqual(1);
  expect(vitals.loopDelayMs()).toBe(200);

  for (let beat = 0; beat < 100; beat++) beatAfter(100);
  expect(vitals.loopDelayMs()).toBe(0);

  vitals.close();
  beatAfter(100);
  expect(block.values[sumAt + 1]).toBe(110);
});
