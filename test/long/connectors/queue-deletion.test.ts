/** `shoalmq queues delete` at a terminal, which `script` provides. */
import { describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { useBroker } from '../../support/e2e/broker.js';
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
    const where = `--set node.dataDir=${broker.settings()['node.dataDir']}`;
    const line = `${process.execPath} ${COMMAND} queues delete crew ${where}`;
    const command = new RunningCommand('script', ['-qec', line, '/dev/null'], broker.dataDir);
    await command.waitFor(/Deletes \d+ jobs? of the queue crew.*Go on\?/s);
    await addJob();
    command.child.stdin.write(keys);
    expect((await command.outcome()).code).toBe(code);
    expect(await api.status('GET /api/v1/queues/crew')).toBe(status);
  });
});
