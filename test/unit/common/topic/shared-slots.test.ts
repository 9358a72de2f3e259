import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { mix } from '../../../../src/common/topic/hash.js';
import { SharedSlots, sharedSlotsMemory } from '../../../../src/common/topic/shared-slots.js';
import { ValueList } from '../../../../src/common/topic/value-list.js';
import { cases, sized } from '../../../support/seed.js';

const ascending = (a: number, b: number) => a - b;

function threadsOf(slots: SharedSlots, high: number, low: number): number[] {
  const found = new ValueList();
  slots.find(high, low, found);
  return found.toArray().sort(ascending);
}

it('names exactly the threads that have a fingerprint (property)', async () => {
  const threads = [0, 1, 23, 24, 255];
  const step = fc.record({
    act: fc.constantFrom('add', 'add', 'add', 'add', 'add', 'remove', 'remove', 'die'),
    thread: fc.constantFrom(...threads),
    high: fc.nat(5),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: 'max' }), steps => {
      const memory = sharedSlotsMemory();
      const views = new Map(threads.map(thread => [thread, new SharedSlots(memory, thread)]));
      let added: { thread: number; high: number }[] = [];
      for (const { act, thread, high } of steps) {
        const slots = views.get(thread)!;
        const at = added.findIndex(one => one.thread === thread && one.high === high);
        if (act === 'add') {
          slots.add(high, 0);
          added.push({ thread, high });
        } else if (act === 'die') {
          new SharedSlots(memory, thread).removeAll();
          added = added.filter(one => one.thread !== thread);
        } else if (at >= 0) {
          slots.remove(high, 0);
          added.splice(at, 1);
        }
        for (let other = 0; other <= 5; other++) {
          const expected = added.filter(one => one.high === other).map(one => one.thread);
          expect(threadsOf(views.get(0)!, other, 0)).toEqual(expected.sort(ascending));
        }
      }
    }),
    { numRuns: cases(20) },
  );
});

it('grows with its fingerprints, and uses freed slots again', () => {
  const memory = sharedSlotsMemory();
  const [writer, reader] = [new SharedSlots(memory, 3), new SharedSlots(memory, 0)];
  const numbers = Array.from({ length: 40_000 }, (_, n) => n);
  for (const n of numbers) writer.add(n, mix(n));
  expect(numbers.filter(n => threadsOf(reader, n, mix(n)).join() !== '3')).toEqual([]);
  const { byteLength } = memory;
  for (let round = 0; round < 3; round++) {
    for (const n of numbers) writer.remove(round * numbers.length + n, mix(n));
    for (const n of numbers) writer.add((round + 1) * numbers.length + n, mix(n));
  }
  expect(memory.byteLength).toBe(byteLength);
});

it('goes on to the next buckets in its last level', () => {
  const slots = new SharedSlots(sharedSlotsMemory(), 1);
  for (let high = 0; high < 60; high++) slots.add(high, -8);
  for (let high = 0; high < 60; high++) expect(threadsOf(slots, high, -8)).toEqual([1]);
});

it('stays right while real threads compete for the same slots', { tags: ['long'] }, async () => {
  const [memory, fingerprints, threads] = [sharedSlotsMemory(), 6, 3];
  const arrived = new Int32Array(new SharedArrayBuffer(4));
  const steps = sized(1_000_000, 20_000_000);
  const url = new URL('../../../support/unit/common/topic/shared-slots-worker.mjs', import.meta.url);
  const start = (thread: number) =>
    new Worker(url, { workerData: { memory, thread, fingerprints, steps, arrived, threads } });
  await Promise.all(Array.from({ length: threads }, (_, thread) => once(start(thread), 'exit')));
  for (let high = 0; high < fingerprints; high++)
    expect(threadsOf(new SharedSlots(memory, 0), high, 0)).toEqual([]);
});
