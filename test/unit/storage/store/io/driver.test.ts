import { expect, it, onTestFinished, vi } from 'vitest';
import { ThreadNode } from '../../../../support/unit/storage/store/thread-world.js';

it('a pause that has ended during the turn sets no negative time-out, of which Node.js would warn', () => {
  const { host, ranges } = new ThreadNode('a', { isLone: true });
  onTestFinished(() => host.close());
  Object.defineProperties(ranges.raft.pacer, {
    isPausing: { value: true },
    dueMs: { value: Date.now() - 5 },
  });
  const timers = vi.spyOn(globalThis, 'setTimeout');
  onTestFinished(() => timers.mockRestore());
  host.turnAfterPause();
  expect(timers.mock.calls.map(([, waitMs]) => waitMs)).toEqual([0]);
});
