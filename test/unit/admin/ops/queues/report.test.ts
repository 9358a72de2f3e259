import { expect, it } from 'vitest';
import { QUEUE } from '../../../../../src/admin/ops/queues/record.js';
import { queueFindings, rowOf } from '../../../../../src/admin/ops/queues/report.js';
import { declarationOf } from '../../../../../src/admin/ops/queues/settings.js';
import { hasOtherDeadLetterTopic } from '../../../../../src/broker/config/queues.js';
import { limitsOfQueue } from '../../../../../src/common/contract/queues.js';

it.each([
  ['jobs/#', 'absent', ['wrong']],
  ['jobs/#', 'failing', ['wrong']],
  ['jobs/#', undefined, []],
  ['$delayed/#', undefined, ['note']],
  ['$dead-letters/#', 'absent', []],
] as const)('a queue for %s whose workers are %s has the findings %j', (filter, workerProblem, expected) => {
  const queue = QUEUE.read({ tenant: 'default', name: 'crew', filter })!;
  const row = { ...rowOf({ queue, source: 'api' }, 'a'), state: 'running', workerProblem } as const;
  expect(queueFindings({ items: [row], leftovers: [], missing: [] }).map(({ severity }) => severity)).toEqual(
    expected,
  );
});

const CREW = { tenant: 'default', name: 'crew', filter: '$dead-letters/#' };

it('a queue has no limits by default, and makes its publishers wait', () => {
  const queue = QUEUE.read(CREW)!;
  expect([queue.messagesMax, queue.bytesMax, queue.ageSecondsMax]).toEqual([undefined, undefined, undefined]);
  expect(limitsOfQueue(queue)).toMatchObject({ mayGrow: true, waitsWhenFull: true });
});

it('the reported settings of a queue declare the same queue', () => {
  const queue = QUEUE.read(CREW)!;
  const row = rowOf({ queue, source: 'api' }, 'a');
  expect(QUEUE.read(row)).toEqual(queue);
  expect(hasOtherDeadLetterTopic(declarationOf(row))).toBe(true);
});
