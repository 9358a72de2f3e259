/**
 * A cluster that grows from one node and shrinks to one again, while clients go on: votes and leaders come to new nodes by
 * themselves and leave those that go, and what was stored on the first is there on the last. SHOALMQ_SIZES=1,3,5,3,1 is the
 * long form.
 *
 * @module-tag long
 */
import { expect, it } from 'vitest';
import { askAdmin } from '../../src/admin/io/client.js';
import type { RangesReport } from '../../src/admin/ranges.js';
import { Wanderers } from '../cluster/roaming-clients.js';
import { useBrokers } from '../e2e/broker.js';
import { connect, sleep } from '../e2e/client/client.js';
import { ClusterHost, eventually, expectWhole, NEWS_MS } from '../e2e/cluster-host.js';
import { HUNG_MS } from '../hung.js';

/** How many nodes there are, one after another. */
const SIZES = (process.env.SHOALMQ_SIZES ?? '1,3,1').split(',').map(Number);
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 500);
const SPREAD_MS = 60_000;
const VOTERS = 3;
const SET = { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 };

const brokers = useBrokers();
const made: ClusterHost[] = [];
/** Those that run. */
let hosts: ClusterHost[] = [];

/** Each range has the votes that so many nodes allow, no node leads two while another leads none, and all hold as much. */
async function expectSpread(): Promise<void> {
  const names = hosts.map(({ name }) => `apply-0@${name}`);
  await eventually(SPREAD_MS, async () => {
    const { ranges } = await askAdmin<RangesReport>(hosts[0]!.port, 'GET', '/kv/ranges');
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
    const { stores } = await askAdmin(hosts[0]!.port, 'GET', '/kv/stores');
    const bytes = names.map(name => stores.find(store => store.name === name).bytes);
    expect(Math.min(...bytes), `bytes: ${bytes}`).toBeGreaterThan(0.8 * Math.max(...bytes));
  });
}

async function grow(size: number): Promise<void> {
  const newcomers: ClusterHost[] = [];
  while (hosts.length + newcomers.length < size) {
    const host = await ClusterHost.make('abcdefgh'[made.length]!, made[0], SET);
    made.push(host);
    brokers.push(host.broker);
    newcomers.push(host);
  }
  await Promise.all(newcomers.map(({ broker }) => broker.start()));
  hosts = [...hosts, ...newcomers];
}

/** The oldest go: what the last one has it got from others. */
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

it(`${SIZES.join(' → ')} nodes under load: nothing is lost, and all take their part`, {
  timeout: HUNG_MS + SIZES.length * 90_000,
}, async () => {
  await grow(SIZES[0]!);
  const clients = new Wanderers();
  const anywhere = () => hosts[Math.floor(Math.random() * hosts.length)]!.broker;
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
    await expectWhole(hosts, NEWS_MS);
    const beganMs = performance.now();
    await expectSpread();
    console.log(`${size} nodes: even after ${Math.round(performance.now() - beganMs)} ms`);
  }
  // Whatever the last one has it has by itself.
  if (hosts.length === 1) await hosts[0]!.broker.restart();
  await sleep(BETWEEN_MS);
  expect(await clients.settle()).toEqual([]);
  const last = await connect(hosts[0]!.broker, { version: 5 });
  await last.subscribe('kept/#', { qos: 1 });
  expect(await last.receiveTexts(1)).toEqual(['still here']);
  console.log(
    `${clients.sent} messages; nobody was away for longer than ${Math.round(clients.absenceMs(100))} ms`,
  );
});
