// A thread that adds and removes a few fingerprints of one bucket as fast as it can. It throws if the table is wrong about it.
import { randomInt } from 'node:crypto';
import { workerData } from 'node:worker_threads';
import { SharedSlots } from '../../../../../dist/src/common/topic/shared-slots.js';
import { ValueList } from '../../../../../dist/src/common/topic/value-list.js';

const { memory, thread, fingerprints, steps, arrived, threads } = workerData;
const slots = new SharedSlots(memory, thread);
const found = new ValueList();
const own = new Set();
Atomics.add(arrived, 0, 1);
while (Atomics.load(arrived, 0) < threads);
for (let step = 0; step < steps; step++) {
  const high = randomInt(fingerprints);
  found.count = 0;
  slots.find(high, 0, found);
  if (found.toArray().includes(thread) !== own.has(high))
    throw new Error(`${high} is wrong on thread ${thread}`);
  if (own.delete(high)) slots.remove(high, 0);
  else {
    own.add(high);
    slots.add(high, 0);
  }
}
for (const high of own) slots.remove(high, 0);
