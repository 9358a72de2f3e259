/**
 * A cluster grows from one node and shrinks to one again while clients keep working. Voters and leaders move to new nodes
 * and away from drained ones, and the last node has what the first one stored. SHOALMQ_SIZES=1,3,5,3,1 is a longer run.
 */
import { expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectWhole, LARGE_QUEUES, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { randomFor } from '../../support/seed.js';

/** The successive sizes of the cluster. */
const SIZES = (process.env.SHOALMQ_SIZES ?? '1,3,1').split(',').map(Number);
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 500);
const VOTERS = 3;

const brokers = useBrokers();
const made: ClusterHost[] = [];
/** The nodes that currently run. */
let hosts: ClusterHost[] = [];

/** Waits until every range has as many voters as the size allows, and leaders and bytes are spread evenly. */
async function expectBalanced(): Promise<void> {
  const names = hosts.map(({ name }) => `apply-0@${name}`);
  await eventually(async () => {
    const { ranges } = await hosts[0]!.ask<RangesReport>('GET', '/kv/ranges');
    const led = new Map(names.map(name => [name, 0]));
    for (const { service, leader, members } of ranges) {
      const voters = members.filter(({ role }) => role === 'voter').map(({ name }) => name);
      const most = Math.min(VOTERS, hosts.length % 2 === 1 ? hosts.length : hosts.length - 1);
      expect(voters, `voters of ${service}`).toHaveLength(most);
      for (const name of voters) expect(names, `voters of ${service}`).toContain(name);
      led.set(leader!.name, led.get(leader!.name)! + 1);
    }
    const counts = [...led.values()];
    expect(ranges).toHaveLength(3);
    expect(Math.max(...counts) - Math.min(...counts), JSON.stringify([...led])).toBeLessThanOrEqual(1);
    const { stores } = await hosts[0]!.ask('GET', '/kv/stores');
    const bytes = names.map(name => stores.find(store => store.name === name).bytes);
    expect(Math.min(...bytes), `bytes: ${bytes}`).toBeGreaterThan(0.8 * Math.max(...bytes));
  });
}

async function grow(size: number): Promise<void> {
  const newcomers: ClusterHost[] = [];
  while (hosts.length + newcomers.length < size) {
    const host = await ClusterHost.make('abcdefgh'[made.length]!, made[0], LARGE_QUEUES);
    made.push(host);
    brokers.push(host.broker);
    newcomers.push(host);
  }
  await startAll(newcomers);
  hosts = [...hosts, ...newcomers];
}

/** Removes the oldest nodes, so the last node has received all its data from others. */
async function shrink(size: number): Promise<void> {
  while (hosts.length > size) {
    const [leaving, ...staying] = hosts as [ClusterHost, ...ClusterHost[]];
    const options = ['--for-good', '--notice', '0', '--rate', '1000'];
    const { code, stderr } = await staying[0]!.node('drain', leaving.name, ...options);
    expect(code, stderr).toBe(0);
    await leaving.broker.stop();
    hosts = staying;
  }
}

it(`${SIZES.join(' → ')} nodes under load: nothing is lost, and the ranges are balanced`, {
  timeout: HUNG_MS + SIZES.length * 90_000,
}, async () => {
  await grow(SIZES[0]!);
  const clients = new RoamingClients();
  const random = randomFor('grow');
  const anywhere = () => random.pick(hosts).broker;
  await clients.subscriber('flow', anywhere);
  await clients.subscriber('flow', anywhere);
  clients.listener('flow', anywhere);
  for (const qos of [1, 2] as const) clients.publisher('flow', qos, anywhere);
  const first = await connect(hosts[0]!.broker, { version: 5 });
  await first.publish('kept/since/the/first', 'still here', { qos: 1, retain: true });
  for (let at = 0; at < 40; at++)
    await first.publish(`ballast/${at}`, 'x'.repeat(100_000), { qos: 1, retain: true });
  for (const size of SIZES.slice(1)) {
    await sleep(BETWEEN_MS);
    if (size > hosts.length) await grow(size);
    else await shrink(size);
    await expectWhole(hosts);
    const beganMs = performance.now();
    await expectBalanced();
    console.log(`${size} nodes: even after ${Math.round(performance.now() - beganMs)} ms`);
  }
  // The restart shows that the last node has everything on its own disk.
  if (hosts.length === 1) await hosts[0]!.broker.restart();
  await clients.expectProgress();
  expect(await clients.settle()).toEqual([]);
  const last = await connect(hosts[0]!.broker, { version: 5 });
  await last.subscribe('kept/#', { qos: 1 });
  expect(await last.receiveTexts(1)).toEqual(['still here']);
  console.log(`${clients.sent} messages; nobody was away for longer than ${clients.absenceMs(100)} ms`);
});
