import { expect, it } from 'vitest';
import { QueueControl } from '../../../../../src/admin/ops/queues/feature.js';

const queue = { tenant: 'acme', name: 'crew' };

it.each([
  [['starting', undefined], false],
  [['unavailable', 'starting'], false],
  [['unavailable', 'running'], true],
])('a starting node whose queue has the states %j on two nodes may listen: %s', async (states, mayListen) => {
  const responses = states.map(state => ({ value: [{ queue, status: state && { state } }] }));
  const control = { declared: new Map([['acme/crew', { queue }]]), requestAll: async () => ({ responses }) };
  expect(await QueueControl.prototype.haveAllStarted.call(control)).toBe(mayListen);
});
