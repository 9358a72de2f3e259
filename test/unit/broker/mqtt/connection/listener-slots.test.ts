import { expect, it } from 'vitest';
import { ListenerSlots, listenerMemory } from '../../../../../src/broker/mqtt/connection/listener-slots.js';
import { SLOT } from '../../../../../src/broker/transport/transport.js';

const NODE = { take: () => SLOT.ADMITTED, release: () => undefined };

it.each([
  { when: 'two threads keep up with clients that leave', load: 0.4, spare: [2, 3, 4] },
  { when: 'the work needs all threads', load: 0.65, busy: 5, spare: [] },
  { when: 'clients come rarely', load: 0.1, clients: 2, spare: [] },
  { when: 'clients stay', load: 0.4, stay: true, spare: [] },
  { when: 'the work needs three threads', load: 0.6, busy: 3, spare: [3, 4] },
])('the spare threads are $spare if $when', ({ load, clients = 50, stay = false, busy = 2, spare }) => {
  const memory = listenerMemory(5);
  const threads = [0, 1, 2, 3, 4].map(thread => new ListenerSlots(NODE, memory, thread));
  for (const slots of threads.slice(0, 2))
    for (let i = 0; i < clients; i++) {
      const slot = slots.take();
      if (!stay) slots.release(slot);
    }
  const isSpare = threads.map((slots, thread) => slots.isSpare(thread < busy ? load : 0, 20));
  expect([...threads.keys()].filter(thread => isSpare[thread])).toEqual(spare);
  // The others have accepted nobody since, and may be stuck.
  expect(threads[4].isSpare(0, 20)).toBe(false);
});
