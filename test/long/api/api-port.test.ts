/** The administration port of a standalone node: who opens it, and what the node says about it. */
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startBroker } from 'shoalmq';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { ClusterHost } from '../../support/e2e/cluster-host.js';
import { lacksProgram } from '../../support/requirements.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

const brokers = useBrokers();
let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-api-port-'));
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

it.skipIf(lacksProgram('script'))(
  'a start on a terminal prints a login link, and commands need no flag',
  async () => {
    const ports = ['listeners.tcp.port=0', 'listeners.ws.enabled=false', 'metrics.port=0'].map(
      one => `--set ${one}`,
    );
    const line = `exec "${process.execPath}" "${COMMAND}" start ${ports.join(' ')}`;
    const node = new RunningCommand('script', ['-qec', line, '/dev/null'], directory);
    try {
      const link = /dashboard: (http:\/\/127\.0\.0\.1:\d+)\/#login=(\S+)\s/;
      await node.waitFor(link);
      const [, url, code] = link.exec(node.stdout)!;
      const response = await fetch(`${url}/api/v1/session`, {
        method: 'POST',
        body: JSON.stringify({ code }),
      });
      expect(await response.json()).toMatchObject({ role: 'administrator' });
      const bans = await new RunningCommand(process.execPath, [COMMAND, 'ban', 'list'], directory).outcome();
      expect(bans).toMatchObject({ code: 0, stdout: 'Nobody is banned.\n' });
    } finally {
      node.child.stdin!.write('\x03');
      await node.outcome();
    }
  },
);

it('startBroker opens the port only if asked', async () => {
  for (const settings of [{}, { 'admin.port': 0 }]) {
    const broker = await startBroker({ storage: 'disk', dataDir: directory, settings });
    const isOpen = existsSync(join(directory, 'admin.url'));
    await broker.close();
    expect(isOpen).toBe('admin.port' in settings);
  }
});

it('the log and the doctor warn of a port beyond loopback without TLS', async () => {
  const host = await ClusterHost.make('a', undefined, { 'admin.host': '0.0.0.0' });
  brokers.push(host.broker);
  await host.broker.start();
  expect(host.broker.log()).toMatch(/"level":40.*set admin\.tls/);
  expect(await host.findings()).toContainEqual(
    expect.objectContaining({ what: expect.stringContaining('without TLS') }),
  );
});

it("an import of a stopped node's directory brings its keys", async () => {
  brokers.push(new Broker(), new Broker());
  await Promise.all(brokers.map(broker => broker.start()));
  const [old, running] = brokers;
  const key = await new ApiClient(old).newKey('old', 'viewer');
  await old.stop();
  expect(await new ApiClient(running).run('import', join(old.dataDir, 'data'))).toMatchObject({ code: 0 });
  expect(await key.at(running).status('GET /api/v1/bans')).toBe(200);
});
