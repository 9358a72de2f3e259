import { expect, it } from 'vitest';
import { type DueJob, DueWork } from '../../../../../src/storage/kv/propose/due-work.js';

/** Runs jobs that never end and fill each step, on a range that applies a step after `stepMs`. */
function run(stepMs: number, jobs: Record<string, 'deadline' | 'cleanup'>, isBehind = false): string[] {
  let nowMs = 0;
  const work = new DueWork({ monotonicMs: () => nowMs }, () => isBehind);
  const steps: string[] = [];
  const proposed: { dueMs: number; done: () => void }[] = [];
  const range = {
    scatter: (_request, _span, _write, done) => void proposed.push({ dueMs: nowMs + stepMs, done }),
  };
  for (const [name, kind] of Object.entries(jobs)) {
    const job: DueJob = step => {
      steps.push(name);
      step.left = 0;
      step.propose(range, undefined as never, Uint8Array.of(0));
      return true;
    };
    work.add(kind, job, job);
  }
  for (; nowMs < 3_000; nowMs++) {
    while (proposed[0]?.dueMs <= nowMs) proposed.shift().done();
    if (nowMs % 100 === 0) work.tick();
    work.turn();
  }
  return steps;
}

it.each([5, 20, 40])('steps of %i ms take half of the time', stepMs => {
  const share = (run(stepMs, { a: 'cleanup' }).length * stepMs) / 3_000;
  expect(share).toBeCloseTo(0.5, 1);
});

it('jobs take turns, and a deadline does not wait behind the cleanup', () => {
  expect(run(5, { a: 'cleanup', b: 'cleanup', w: 'deadline' }).slice(0, 6).join('')).toBe('wawbwa');
});

it('a range that does not answer gets one step a second', () => {
  expect(run(Number.POSITIVE_INFINITY, { a: 'deadline' })).toHaveLength(3);
});

it('no step starts while the store is behind', () => {
  expect(run(5, { a: 'deadline' }, true)).toEqual([]);
});
