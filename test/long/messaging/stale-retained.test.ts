/** The deletion of retained messages by age, after a restore. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { eventually } from '../../support/e2e/deadline.js';
import { DAY_MS, restartBehind, retain } from '../../support/e2e/past-messages.js';
import { lacksProgram } from '../../support/requirements.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

const brokers = useBrokers();

const get = async (broker: Broker, path: string) =>
  (await new ApiClient(broker).send(`GET /api/v1/${path}`)).body;
const topicsAt = async (broker: Broker, list = 'retained?', from = ''): Promise<string[]> => {
  const { items, cursor } = await get(broker, `${list}&limit=1000&cursor=${from}`);
  return [...items.map(({ topic }) => topic), ...(cursor ? await topicsAt(broker, list, cursor) : [])];
};
const deleteAt = (broker: Broker, age: string) =>
  new ApiClient(broker).run('retained', 'delete', '#', '--older-than', age, '--yes');

it('a restored message keeps its age, and one from a clock that was not set has none', async () => {
  const [original, copy] = [1, 2].map(() => new Broker({ set: { 'admin.port': 0 } }));
  brokers.push(original, copy);
  await Promise.all([original.start(), copy.start()]);
  for (const [topic, behindMs] of Object.entries({ unset: Date.now() - DAY_MS, old: 40 * DAY_MS, new: 0 })) {
    await restartBehind(original, behindMs);
    await retain(original, [topic]);
  }
  const file = join(original.dataDir, 'ages.backup');
  expect(await new ApiClient(original).run('backup', file)).toMatchObject({ code: 0 });
  expect(await new ApiClient(copy).run('restore', file)).toMatchObject({ code: 0 });
  for (const broker of [original, copy]) {
    expect((await deleteAt(broker, '30d')).stdout).toBe('deleted 1 retained message\n');
    expect(await topicsAt(broker)).toEqual(['new', 'unset']);
  }
});

it.skipIf(lacksProgram('script'))(
  'a message that grows old while the command asks is not deleted',
  async () => {
    const broker = new Broker({ set: { 'admin.port': 0 } });
    brokers.push(broker);
    await broker.start();
    const retainAndAge = async (topic: string) => {
      await retain(broker, [topic]);
      await eventually(async () =>
        expect((await get(broker, `retained/stale?olderThanSeconds=1&filter=${topic}`)).items).toHaveLength(
          1,
        ),
      );
    };
    await retainAndAge('counted');
    const line = `"${process.execPath}" "${COMMAND}" retained delete '#' --older-than 1s`;
    const command = new RunningCommand('script', ['-qec', line, '/dev/null'], broker.dataDir);
    await command.waitFor(
      /deletes all retained messages older than 1 s that match # \(1 now\); go on\? \[y\/N\] /,
    );
    await retainAndAge('later');
    command.child.stdin.write('y\r');
    expect(await command.outcome()).toMatchObject({ code: 0 });
    expect(await topicsAt(broker)).toEqual(['later']);
  },
);
