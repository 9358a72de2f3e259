import { expect, it } from 'vitest';
import { QUEUE, shown } from '../../../src/ops/queues/record.js';
import { queueFindings, rowOf } from '../../../src/ops/queues/report.js';

it.each([
  ['jobs/#', 'absent', ['wrong']],
  ['jobs/#', 'failing', ['wrong']],
  ['jobs/#', undefined, []],
  ['$delayed/#', undefined, ['note']],
  ['$dead-letters/#', 'absent', []],
] as const)('a queue for %s whose workers are %s has the findings %j', (filter, workerProblem, expected) => {
  const queue = shown(QUEUE.read({ tenant: 'default', name: 'crew', filter })!);
  const row = { ...rowOf({ queue, source: 'api' }, 'a'), state: 'running', workerProblem } as const;
  expect(queueFindings({ items: [row], leftovers: [], missing: [] }).map(({ severity }) => severity)).toEqual(
    expected,
  );
});
