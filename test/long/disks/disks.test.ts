/** An operator puts an older copy of a data directory back, and replaces the disks of one node after the other. */
import { cpSync, renameSync, rmSync } from 'node:fs';
import { expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import { type ClusterHost, expectReplicated, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const hosts = useCluster();

/** Stores a retained message and a session with a queued one, and returns a function that looks for both on a node. */
async function store({ broker }: ClusterHost): Promise<(host: ClusterHost) => Promise<void>> {
  const topic = unique('kept');
  const session = { version: 5, clientId: unique('device'), clean: false, expiry: 600 } as const;
  const device = await connect(broker, session);
  await device.subscribe(topic, { qos: 1 });
  await device.disconnect();
  await (await connect(broker, { version: 5 })).publish(topic, 'new', { qos: 1, retain: true });
  return async host => {
    const reader = await connect(host.broker, { version: 5 });
    await reader.subscribe(topic, { qos: 1 });
    await reader.receive({ payload: 'new', retain: true });
    const back = await connect(host.broker, session);
    expect(back.connack.sessionPresent).toBe(true);
    await back.receive({ payload: 'new' });
  };
}

it('a node that is put back to an older copy is ready when it has caught up, and then votes again', async () => {
  const [a, b, c] = hosts;
  await a.ask('POST', '/kv/balancers', { name: 'leader-spread', running: false });
  await c.broker.stop();
  cpSync(c.dataDir, `${c.dataDir}.copy`, { recursive: true });
  await c.broker.launch();
  const expectStored = await store(c);
  await c.broker.stop();
  rmSync(c.dataDir, { recursive: true });
  renameSync(`${c.dataDir}.copy`, c.dataDir);
  await c.broker.launch();
  await b.broker.kill9();
  await expectStored(c);
  expect(c.broker.log()).toContain('the data directory is older than the cluster knows it');
  await b.broker.launch();
  await expectReplicated(hosts);
});

it('disks are replaced one after the other, each as soon as the previous node is ready', async () => {
  const [a, b, c] = hosts;
  const expectStored = await store(a);
  for (const [host, end] of [
    [c, 'kill9'],
    [b, 'stop'],
  ] as const) {
    await host.broker[end]();
    rmSync(host.dataDir, { recursive: true });
    await host.broker.launch();
  }
  await a.broker.kill9();
  await expectStored(b);
  await a.broker.launch();
  await expectReplicated(hosts);
  const { ranges } = await b.ask<RangesReport>('GET', '/kv/ranges');
  expect(ranges.flatMap(({ members }) => members).filter(({ alive }) => !alive)).toEqual([]);
});

it('the command that the doctor prints forgets the old store of a replaced disk', async () => {
  const [, b] = hosts;
  const remedies = async () => (await b.findings()).map(({ remedy }) => remedy).join('\n');
  await eventually(async () => expect(await remedies()).toContain('"shoalmq kv forget apply-0@c"'));
  expect(await b.kv('forget', 'apply-0@c', '--yes')).toMatchObject({ code: 0, stderr: '' });
  expect(await remedies()).not.toContain('kv forget apply-0@c');
  await expectReplicated(hosts);
});
