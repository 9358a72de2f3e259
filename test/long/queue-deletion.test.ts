/** `shoalmq queues delete` at a terminal, which `script` provides. */
import { describe, expect, it } from 'vitest';
import { COMMAND, RunningCommand } from '../cli/command.js';
import { ApiClient } from '../e2e/api-client.js';
import { useBroker } from '../e2e/broker.js';
import { lacksProgram } from '../requirements.js';

describe.skipIf(lacksProgram('script', 'bash'))('queues delete at a terminal', () => {
  const broker = useBroker({ set: { 'admin.port': 0 } });
  const api = new ApiClient(broker);

  async function start(wrap = (line: string) => line): Promise<RunningCommand> {
    await api.send('PUT /api/v1/queues/crew', { filter: 'jobs/#' });
    const where = `--set node.dataDir=${broker.settings()['node.dataDir']}`;
    const line = `${process.execPath} ${COMMAND} queues delete crew ${where}`;
    return new RunningCommand('script', ['-qec', wrap(line), '/dev/null'], broker.dataDir);
  }

  it.each([
    ['n', 1, 200],
    ['\u0003', 130, 200],
    ['y', 0, 404],
    ['', 0, 404],
  ])('ends after the key %j with %i', async (key, code, status) => {
    const command = await start();
    await command.waitFor(/crew will be deleted with 0 jobs and its dead letters in 5 s/);
    command.child.stdin.write(key);
    expect((await command.outcome()).code).toBe(code);
    expect(await api.status('GET /api/v1/queues/crew')).toBe(status);
  });

  it('is not stopped in the background', async () => {
    const command = await start(line => `bash -mc '${line} & wait $!'`);
    expect(await command.outcome()).toMatchObject({ code: 0, stdout: expect.stringContaining('is deleted') });
  });
});
