/** The stores of a real node learn the limits of session expiry from its configuration and from its tenants. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { RECORD } from '../../src/common/contract/state.js';
import { readBackup } from '../../src/program/cli/state/backup-file.js';
import { readChecked } from '../../src/storage/store/transfer/record-check.js';
import { freePort, runCli } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

it('an absent MQTT 3 client gets a raised limit, also in a backup and after a restart', LONG, async () => {
  const [broker, port] = [new FileBroker({ 'admin.port': 0 }), await freePort()];
  const config = (sessionExpirySecondsMax: number) => ({
    listeners: { tcp: { host: '127.0.0.1', port }, ws: { enabled: false } },
    limits: { sessionExpirySecondsMax },
  });
  const run = (...args: string[]) =>
    runCli([...args, '--set', `node.dataDir=${join(broker.dataDir, 'data')}`]);
  const expectExpiry = (expirySeconds: number) =>
    eventually(async () =>
      expect((await broker.api.send('GET /api/v1/clients')).body.items).toMatchObject([
        { connected: false, expirySeconds },
      ]),
    );
  await broker.write(config(1_000)).start();
  await (await connect(at(port), { version: 4, clientId: 'device', clean: false })).disconnect();
  await expectExpiry(1_000);
  broker.write(config(2_000));
  expect((await run('reload')).stdout).toMatch(/agreed at CONNECT.*sessionExpirySecondsMax/);
  await expectExpiry(2_000);
  await run('tenants', 'set', 'default', 'limits.sessionExpirySecondsMax=3000');
  await expectExpiry(3_000);
  await broker.restart();
  const file = join(broker.folder, 'backup');
  await run('backup', file);
  const sessions: object[] = [];
  for await (const record of readBackup(file))
    if (record.kind === RECORD.SESSION) sessions.push(readChecked(record));
  expect(sessions).toMatchObject([{ expirySeconds: 3_000 }]);
});
