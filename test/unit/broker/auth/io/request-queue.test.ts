import { expect, it, onTestFinished, vi } from 'vitest';
import { RequestQueue } from '../../../../../src/broker/auth/io/request-queue.js';

it('wastes no answer while requests arrive faster than the server answers them', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const queue = new RequestQueue('localhost', { timeoutMs: 100, connectionsMax: 1, queueMax: 1_000 }, 10);
  const query = vi.fn(() => new Promise(resolve => setTimeout(resolve, 8, true)));
  const results: Promise<unknown>[] = [];
  for (let at = 0; at < 200; at++) {
    results.push(queue.send(query, String).catch(() => false));
    await vi.advanceTimersByTimeAsync(3);
  }
  await vi.runAllTimersAsync();
  expect(query.mock.calls.length).toBeGreaterThan(600 / 8);
  expect((await Promise.all(results)).filter(Boolean)).toHaveLength(query.mock.calls.length);
});
