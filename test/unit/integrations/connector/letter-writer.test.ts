import { setImmediate as settled } from 'node:timers/promises';
import { expect, it } from 'vitest';
import type { QueueLimits } from '../../../../src/common/base/queue-limits.js';
import type { Appended } from '../../../../src/common/clients/raw-entries.js';
import { Message } from '../../../../src/common/contract/message.js';
import {
  type IfNoRoom,
  type LetterResult,
  LetterWriter,
} from '../../../../src/integrations/connector/letter-writer.js';

/** A writer before a store that gives every letter the same answer. */
function rigOf(answer: Appended, bytesMax = 1_000) {
  let resume = (): void => undefined;
  const writer = new LetterWriter({
    clock: { monotonicMs: () => rig.nowMs },
    bytesMax: () => bytesMax,
    renew: async limits => rig.renewals.push(limits) > 0,
    append: async () => rig.answer,
    onDropped: () => rig.reports.push('dropped'),
    onDroppedForRoom: () => rig.reports.push('no room'),
    onFull: () => rig.reports.push('full'),
    pause: () => new Promise(done => (resume = done)),
  });
  const rig = {
    writer,
    answer,
    nowMs: 0,
    done: [] as string[],
    reports: [] as string[],
    renewals: [] as QueueLimits[],
    keep(name: string, isStored = true, ifNoRoom: IfNoRoom = 'wait'): Promise<void> {
      const done = (result: LetterResult) => rig.done.push(result === 'kept' ? name : `${name} ${result}`);
      writer.keep({ message: new Message(), id: [], isStored, ifNoRoom, done });
      return settled();
    },
    async retry(times: number, next: Appended): Promise<void> {
      rig.answer = next;
      for (let left = times; left > 0; left--) await settled(resume());
    },
  };
  return rig;
}

it.each(['failed', 'gone', 'full'] as const)(
  'finishes no stored letter while the answer is %s',
  async answer => {
    const rig = rigOf(answer);
    await Promise.all([rig.keep('a'), rig.keep('b')]);
    await rig.retry(20, answer);
    expect(rig.done).toEqual([]);
    await rig.retry(1, 'queued');
    expect([rig.done, rig.reports]).toEqual([['a', 'b'], answer === 'full' ? ['full'] : []]);
  },
);

it.each([
  [Number.POSITIVE_INFINITY, { mayGrow: true }],
  [1_000, { mayGrow: false, queueBytesMax: 1_000 }],
])('replaces no letter with the limit %d', async (bytesMax, limits) => {
  const rig = rigOf('queued', bytesMax);
  await rig.keep('a');
  expect(rig.renewals).toMatchObject([{ ...limits, queueDropPolicy: 'newest' }]);
});

it('drops a letter without room if its source allows it, and only under fresh limits', async () => {
  const rig = rigOf('full');
  await Promise.all(['a', 'b'].map(name => rig.keep(name, true, 'drop')));
  expect([rig.done, rig.renewals.length]).toEqual([['a dropped', 'b dropped'], 1]);
  rig.nowMs = 5_000;
  await rig.keep('c', true, 'drop');
  expect([rig.reports, rig.renewals.length]).toEqual([Array(3).fill('no room'), 2]);
});

it.each(['full', 'failed'] as const)(
  'returns a letter from behind one that waits, while the answer is %s',
  async answer => {
    const rig = rigOf(answer);
    await Promise.all([rig.keep('a'), rig.keep('b', false, 'return')]);
    await rig.retry(5, answer);
    await rig.retry(1, 'queued');
    expect(rig.done).toEqual(['b returned', 'a']);
  },
);

it('renews the session once a minute, so that it outlives its letters', async () => {
  const rig = rigOf('queued');
  for (rig.nowMs of [0, 59_000, 60_000]) await rig.keep('a');
  expect(rig.renewals).toHaveLength(2);
});

it('gives up letters that only memory has when the store stays away, and never finishes a forgotten one', async () => {
  const rig = rigOf('failed');
  await Promise.all([rig.keep('stored'), rig.keep('unstored', false)]);
  await rig.retry(5, 'failed');
  rig.writer.forget(({ isStored }) => isStored);
  await rig.retry(1, 'queued');
  expect([rig.done, rig.reports]).toEqual([['unstored dropped'], ['dropped']]);
});
