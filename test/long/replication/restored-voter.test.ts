/** The only voter of two nodes is put back to an older copy of its data directory. */
import { cpSync, renameSync, rmSync } from 'node:fs';
import { expect, it } from 'vitest';
import type { StoresReport } from '../../../src/admin/ops/storage/ranges.js';
import { get } from '../../support/e2e/broker.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

/** The restored node is alone for so long that it stops waiting for others, and runs its balancers. */
const ALONE_MS = 6_000;

const hosts: ClusterHost[] = [];
stopAfterAll(() => hosts);

it('the node stops being ready, and the commands that the doctor prints keep the newer data', async () => {
  for (const name of ['a', 'b']) {
    const host = await ClusterHost.make(name, hosts[0]);
    hosts.push(host);
    await host.broker.start();
  }
  const [a, b] = hosts as [ClusterHost, ClusterHost];
  const retain = async (payload: string) =>
    (await connect(b.broker, { version: 5 })).publish('state', payload, { qos: 1, retain: true });
  await retain('old');
  // The newer data survives only on b's learners, which the balancer must add before it is stopped.
  await eventually(async () => {
    const { stores } = await a.ask<StoresReport>('GET', '/kv/stores');
    expect(stores.map(({ replicas }) => replicas)).toEqual([3, 2]);
  });
  await expectReplicated(hosts, 1);
  await a.ask('POST', '/kv/balancers', { name: 'placement', running: false });
  await a.broker.stop();
  cpSync(a.dataDir, `${a.dataDir}.copy`, { recursive: true });
  await a.broker.launch();
  await expectReplicated(hosts, 1);
  await retain('new');
  await a.broker.stop();
  rmSync(a.dataDir, { recursive: true });
  renameSync(`${a.dataDir}.copy`, a.dataDir);
  // While b is frozen, nothing can tell a of its restore.
  b.signal('SIGSTOP');
  await a.broker.launch();
  await sleep(ALONE_MS);
  b.signal('SIGCONT');

  const readiness = () => get(a.broker.metricsPort, '/readyz');
  let commands: string[] = [];
  await eventually(async () => {
    expect(await readiness()).toMatchObject({ status: 503, body: expect.stringContaining('an older copy') });
    const remedies = (await b.findings()).map(({ remedy }) => remedy).join();
    commands = remedies.match(/(?<="shoalmq kv )recover [^"]+/g) ?? [];
    // The map has no learner, so only a can continue it.
    expect(commands.map(command => command.at(-1)).sort()).toEqual(['a', 'b', 'b']);
  });
  for (const command of commands)
    expect(await b.kv(...command.split(' '), '--yes')).toMatchObject({ code: 0, stderr: '' });
  await eventually(async () => expect((await readiness()).status).toBe(200));
  await expectReplicated(hosts, 1);
  const reader = await connect(a.broker, { version: 5 });
  await reader.subscribe('state', { qos: 1 });
  await reader.receive({ payload: 'new', retain: true });
});
