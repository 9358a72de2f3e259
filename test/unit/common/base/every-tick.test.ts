import { afterEach, expect, it, vi } from 'vitest';
import { everyTick } from '../../../../src/common/base/io/every-tick.js';

afterEach(() => vi.useRealTimers());

it('runs work that began at different times in the same wake-ups, until it is closed', () => {
  vi.useFakeTimers();
  const times: number[][] = [[], [], []];
  const tickers = [100, 100, 1000].map((ms, at) => {
    vi.advanceTimersByTime(17);
    return everyTick(ms, () => times[at].push(performance.now()));
  });
  vi.advanceTimersByTime(2000);
  for (const some of times) some.length = 0;
  vi.advanceTimersByTime(3000);
  expect(times.map(({ length }) => length)).toEqual([30, 30, 3]);
  expect(new Set(times.flat()).size).toBe(30);
  for (const ticker of tickers) ticker.close();
  expect(vi.getTimerCount()).toBe(0);
});
