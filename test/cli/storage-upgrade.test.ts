import { join } from 'node:path';
import { expect, it } from 'vitest';
import { QOS0_VERSION, RANGE_VERSION } from '../../src/kv/replicated/records.js';
import { formatFindings } from '../../src/ops/format/findings.js';
import { expectStored } from '../cluster/stored/contents.js';
import { settings, unpack } from '../cluster/stored/data.js';
import { Broker, runCli, useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { offline, resume } from '../e2e/protocol/sessions.js';

const SET = { ...(await settings()), 'features.queueQos0': true, 'admin.port': 0, 'threads.mqtt': 1 };
const FINDING = 'features.queueQos0 has no effect';
const brokers = useBrokers();

for (const stores of [1, 3])
  it(`a lone node of 0.7.0 with ${stores} stores switches on request`, {
    tags: stores > 1 ? ['long'] : [],
  }, async () => {
    const broker = new Broker({ set: { ...SET, 'threads.apply': stores } });
    const command = (...words: string[]) =>
      runCli([...words, '--set', `node.dataDir=${join(broker.dataDir, 'data')}`]);
    broker.prepare = dataDir => unpack('0.7.0', dataDir);
    brokers.push(broker);
    await broker.start();
    expect(broker.log()).toContain(FINDING);
    expect(await command('storage', 'upgrade')).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('no way back'),
    });
    expect((await command('status', '--json')).stdout).toContain(FINDING);

    const publisher = await connect(broker, { version: 5 });
    expect((await command('storage', 'upgrade', '--yes')).stdout).toContain(`format ${RANGE_VERSION} now`);
    expect((await command('status', '--json')).stdout).not.toContain(FINDING);
    await offline(broker, 'blind', 'blind/set', 5, 0);
    publisher.post('blind/set', 'close');
    await publisher.ping();
    await (await resume(broker, 'blind', { expiry: 0 })).receive({ payload: 'close' });

    if (stores > 1) {
      await broker.kill9();
      await broker.launch();
      expect((await command('storage', 'upgrade')).stdout).toContain('already has the newest format');
    }
    await expectStored(broker, '0.7.0', 0);
  });

it('names the tenants whose settings need a newer format', () => {
  const unset = { features: {}, limits: {} };
  const tenants = new Map([
    ['plain', unset],
    ['plant', { ...unset, features: { queueQos0: true } }],
    ['fleet', { ...unset, limits: { sessionExpirySecondsMax: 30 * 86_400 } }],
  ]);
  expect(formatFindings(QOS0_VERSION - 1, unset, tenants).map(({ what }) => what)).toEqual([
    expect.stringContaining('features.queueQos0 of the tenant plant '),
    expect.stringContaining('limits.sessionExpirySecondsMax of the tenant fleet '),
  ]);
  expect(formatFindings(QOS0_VERSION, unset, tenants)).toEqual([]);
});
