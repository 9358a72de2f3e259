/** A node without data that does not find its cluster, with and without `cluster.bootstrapExpect`. */
import { rmSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import type { Status } from '../../src/admin/ops/health/routes.js';
import { freePort, get } from '../support/e2e/broker.js';
import { attempt, connackCode, connect } from '../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, FRONTEND, stopAfterAll } from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';

const USE_ANOTHER_SERVER = 0x9c;
const FIRST_ERROR = 0x80;
const WAITING = 'neither joined nor founded a cluster';

const readiness = ({ broker }: ClusterHost) => get(broker.metricsPort, '/readyz');

async function expectReady(host: ClusterHost): Promise<void> {
  await eventually(async () => {
    const { status, body } = await readiness(host);
    expect(status, `${host.name}: ${body}`).toBe(200);
  });
}

/** Waits until the node has finished its start, and returns the finding that says why it is still not ready. */
async function expectWaiting(host: ClusterHost): Promise<string> {
  await eventually(async () => expect((await readiness(host)).body).not.toContain('the node is starting'));
  expect(await readiness(host)).toMatchObject({ status: 503, body: expect.stringContaining(WAITING) });
  const { health, findings } = await host.ask<Status>('GET', '/api/v1/status');
  expect(health).toBe('red');
  return findings.find(({ what }) => what.includes(WAITING))!.what;
}

describe('an empty node', () => {
  const hosts: ClusterHost[] = [];
  stopAfterAll(() => hosts);

  async function start(...options: Parameters<typeof ClusterHost.make>): Promise<ClusterHost> {
    const host = await ClusterHost.make(...options);
    hosts.push(host);
    host.broker.probe = '/healthz';
    await host.broker.start();
    return host;
  }

  it('founds a cluster only with cluster.bootstrapExpect nodes that store, and never a second one', async () => {
    const majority = { 'cluster.bootstrapExpect': 2 };
    const a = await start('a', undefined, majority);
    const front = await start('front', a, { ...majority, ...FRONTEND });
    for (const host of [a, front]) {
      expect(await expectWaiting(host)).toContain('needs 2 nodes that store data');
      expect(connackCode(await attempt(host.broker, { version: 5 }))).toBe(USE_ANOTHER_SERVER);
    }
    const b = await start('b', a, majority);
    for (const host of [a, b, front]) await expectReady(host);
    const c = await start('c', a, majority);
    await expectReady(c);
    await expectReplicated([a, b, c]);
    const device = await connect(front.broker, { version: 5 });
    expect(await device.publish('mode', 'eco', { qos: 1, retain: true })).toBeLessThan(FIRST_ERROR);
    await Promise.all([front, a, b, c].map(({ broker }) => broker.kill9()));

    rmSync(c.dataDir, { recursive: true });
    await c.broker.launch();
    expect(await expectWaiting(c)).toContain(`no seed answers at ${a.address}`);
    expect(connackCode(await attempt(c.broker, { version: 5 }))).toBe(USE_ANOTHER_SERVER);

    // Nodes that have data ignore the key.
    for (const { broker } of [a, b]) broker.changed = { 'cluster.bootstrapExpect': 5 };
    await Promise.all([a, b].map(({ broker }) => broker.launch()));
    for (const host of [a, b, c]) await expectReady(host);
    const reader = await connect(c.broker);
    await reader.subscribe('mode');
    await reader.receive({ payload: 'eco', retain: true });
  });

  it('by default founds no second cluster if it is the only seed, and starts first with a new disk', async () => {
    const seed = await start('seed', undefined, { 'cluster.bootstrapExpect': 'auto' });
    expect(await expectWaiting(seed)).toContain('founds no cluster alone');
    const others = await Promise.all(['d', 'e'].map(name => start(name, seed)));
    const all = [seed, ...others];
    await expectReplicated(all);
    await expectReady(seed);
    await (await connect(seed.broker)).publish('mode', 'eco', { qos: 1, retain: true });
    await Promise.all(all.map(({ broker }) => broker.kill9()));

    rmSync(seed.dataDir, { recursive: true });
    await seed.broker.launch();
    expect(await expectWaiting(seed)).toContain('founds no cluster alone');
    await Promise.all(others.map(({ broker }) => broker.launch()));
    await expectReady(seed);
    const reader = await connect(seed.broker);
    await reader.subscribe('mode');
    await reader.receive({ payload: 'eco', retain: true });
  });

  it('by default founds a cluster with two of three seeds, and admits no client before its queue has started', {
    tags: 'long',
  }, async () => {
    const ports = [await freePort(), await freePort(), await freePort()];
    const settings = (at: number) => ({
      'cluster.port': ports[at]!,
      'cluster.seeds': ports.map(port => `127.0.0.1:${port}`).join(),
      'queues.crew.filter': 'orders',
    });
    const first = await start('first', undefined, settings(0));
    expect(await expectWaiting(first)).toMatch(/no seed answers.*a majority of cluster.seeds/);
    expect(connackCode(await attempt(first.broker, { version: 5 }))).toBe(USE_ANOTHER_SERVER);
    const starting = start('second', undefined, settings(1));
    const device = await eventually(() => connect(first.broker, { version: 5 }));
    expect(await device.publish('orders', 'early', { qos: 1 })).toBe(0);
    await expectReady(await starting);
    const worker = await connect(first.broker, { version: 5 });
    await worker.subscribe('$queue/crew', { qos: 1 });
    await worker.receive({ payload: 'early' });
  });
});
