/** `shoalmq queues delete` and other deletions at a terminal, which `script` provides. */
import { describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { useBroker } from '../../support/e2e/broker.js';
import { eventually } from '../../support/e2e/deadline.js';
import { lacksProgram } from '../../support/requirements.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

describe.skipIf(lacksProgram('script'))('queues delete at a terminal', () => {
  const broker = useBroker({ set: { 'admin.port': 0 } });
  const api = new ApiClient(broker);

  it.each([
    ['n\n', 1, 200],
    ['\u0003', 130, 200],
    ['\n', 1, 200],
    ['y\n', 0, 404],
  ])('ends after the keys %j with %i, although the queue grows meanwhile', async (keys, code, status) => {
    const addJob = () => api.send('POST /api/v1/publish', { topic: 'jobs/1', payload: 'x', qos: 1 });
    await api.send('PUT /api/v1/queues/crew', { filter: 'jobs/#' });
    await addJob();
    const command = start('queues delete crew');
    await command.waitFor(/Deletes \d+ jobs? of the queue crew.*Go on\?/s);
    await addJob();
    command.child.stdin.write(keys);
    expect((await command.outcome()).code).toBe(code);
    expect(await api.status('GET /api/v1/queues/crew')).toBe(status);
  });

  function start(words: string): RunningCommand {
    const line = `${process.execPath} ${COMMAND} ${words} --set node.dataDir=${broker.settings()['node.dataDir']}`;
    return new RunningCommand('script', ['-qec', line, '/dev/null'], broker.dataDir);
  }

  it('asks again if the retained messages have more than doubled', async () => {
    const retain = (topic: string) =>
      api.send('POST /api/v1/publish', { topic, payload: 'x', qos: 1, retain: true });
    await retain('kept/a');
    const command = start("retained delete 'kept/#'");
    await command.waitFor(/\(1 now\); go on/);
    for (const topic of ['kept/b', 'kept/c']) await retain(topic);
    command.child.stdin.write('y\n');
    await command.waitFor(/\(3 now\); go on/);
    command.child.stdin.write('y\n');
    await command.waitFor(/deleted 3 retained messages/);
  });

  it('deletes only the dead letters that it has counted', async () => {
    const giveUp = async (total: number) => {
      await api.send('POST /api/v1/publish', { topic: 'stale', payload: 'x', qos: 1 });
      await eventually(async () =>
        expect((await api.send('GET /api/v1/dead-letters')).body.items).toMatchObject([{ messages: total }]),
      );
    };
    await api.send('PUT /api/v1/queues/stale', { filter: 'stale', ageSecondsMax: 1 });
    await giveUp(1);
    const command = start('dead-letters delete queue/stale');
    await command.waitFor(/\(1 now\); go on/);
    await giveUp(2);
    command.child.stdin.write('y\n');
    await command.waitFor(/deleted 1 dead letter/);
    await api.send('DELETE /api/v1/queues/stale');
  });
});
