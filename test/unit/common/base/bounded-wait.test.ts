import { describe, expect, it } from 'vitest';
import { BoundedWait } from '../../../../src/common/base/bounded-wait.js';

/** Returns a wait that holds one request per deadline, and the deadlines of the requests that it has refused. */
function waitFor(deadlines: number[], lengthMax?: number) {
  const refused: number[] = [];
  const wait = new BoundedWait<{ dueMs: number }>(({ dueMs }) => refused.push(dueMs), lengthMax);
  for (const dueMs of deadlines) wait.push({ dueMs });
  return { wait, refused };
}

describe('a bounded wait', () => {
  it('refuses each request once, at its own deadline, and keeps the others in order', () => {
    const { wait, refused } = waitFor([40, 10, 30, 20]);
    wait.refuseOverdue(9);
    expect(refused).toEqual([]);
    wait.refuseOverdue(20);
    wait.refuseOverdue(20);
    expect(refused).toEqual([10, 20]);
    expect([wait.shift(), wait.shift(), wait.shift()]).toEqual([{ dueMs: 40 }, { dueMs: 30 }, undefined]);
  });

  it('refuses all requests in order once the oldest is overdue, and none before', () => {
    const { wait, refused } = waitFor([20, 10, 30]);
    wait.refuseAllIfOverdue(19);
    expect(refused).toEqual([]);
    wait.refuseAllIfOverdue(20);
    wait.refuseAllIfOverdue(100);
    expect([refused, wait.length]).toEqual([[20, 10, 30], 0]);
  });

  it('never refuses a request that was taken', () => {
    const { wait, refused } = waitFor([1, 2, 3, 4]);
    expect(wait.take(({ dueMs }) => dueMs % 2 === 0)).toEqual([{ dueMs: 2 }, { dueMs: 4 }]);
    wait.refuseOverdue(1);
    expect(wait.take()).toEqual([{ dueMs: 3 }]);
    wait.refuseOverdue(100);
    expect(refused).toEqual([1]);
  });

  it('refuses new requests at once while it is full', () => {
    const { wait, refused } = waitFor([1, 2, 3], 2);
    wait.shift();
    wait.push({ dueMs: 4 });
    expect([refused, wait.take()]).toEqual([[3], [{ dueMs: 2 }, { dueMs: 4 }]]);
  });

  it.each(['refuseOverdue', 'refuseAllIfOverdue'] as const)(
    'keeps a request that is pushed during %s',
    check => {
      let refusals = 0;
      const wait = new BoundedWait<{ dueMs: number }>(request => {
        refusals++;
        wait.push(request);
      });
      wait.push({ dueMs: 1 });
      wait[check](1);
      expect([refusals, wait.length]).toEqual([1, 1]);
    },
  );
});
