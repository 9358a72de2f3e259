/**
 * A cluster grows from three nodes to six and shrinks again under load, without any order about its ranges. The sessions
 * of one tenant spread over all nodes and gather again, and no client loses its connection.
 */
import { expect, it } from 'vitest';
import { RoamingClients } from '../../support/cluster/roaming-clients.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectWhole,
  LARGE_QUEUES,
  startAll,
  useCluster,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { expectNoLearners, votersOf } from '../../support/long/spread.js';

const IDLE_SESSIONS = 120;
const VOTERS = 3;

const first = useCluster(LARGE_QUEUES);
const brokers = useBrokers();

/** Waits until the ranges count each session once, and the busiest node has at most 1.5 times its share. */
async function expectSpread(hosts: readonly ClusterHost[], total: number): Promise<void> {
  await eventually(async () => {
    const ranges = await expectNoLearners(hosts[0]);
    const held = hosts.map(({ name }) =>
      ranges.reduce((sum, range) => sum + (votersOf(range).includes(name) ? range.sessions : 0), 0),
    );
    expect(held.reduce((sum, count) => sum + count)).toBe(VOTERS * total);
    expect(Math.max(...held), `sessions: ${held}`).toBeLessThanOrEqual((1.5 * VOTERS * total) / hosts.length);
  });
}

it('3 → 6 → 3 nodes under load: sessions spread and gather, nothing is lost, and nobody is disconnected', async () => {
  await first[0].ask('POST', '/kv/rules', { set: { learners: 0, spreadSessions: 20 } });
  const idle = Array.from({ length: IDLE_SESSIONS }, (_, at) => ({
    version: 5 as const,
    clientId: `${'agmsy'[at % 5]}-idle-${at}`,
    clean: false,
    expiry: 3600,
  }));
  const online = await Promise.all(idle.map((options, at) => connect(first[at % 3].broker, options)));
  await Promise.all(online.map(client => client.subscribe('to/all', { qos: 1 })));
  const clients = new RoamingClients();
  for (const { broker } of first.slice(1)) await clients.subscriber('flow', () => broker);
  await clients.sharedGroup('flow', () => first[0].broker);
  for (const qos of [1, 2] as const) clients.publisher('flow', qos, () => first[qos].broker);
  const total = IDLE_SESSIONS + 6;
  const expectServed = async (text: string) => {
    await (await connect(first[0].broker, { version: 5 })).publish('to/all', text, { qos: 1 });
    await Promise.all([clients.expectProgress(), ...online.map(client => client.receive({ payload: text }))]);
  };
  await expectServed('three');

  const further = await Promise.all(
    ['d', 'e', 'f'].map(name => ClusterHost.make(name, first[0], LARGE_QUEUES)),
  );
  brokers.push(...further.map(({ broker }) => broker));
  await startAll(further);
  await expectWhole([...first, ...further]);
  await expectSpread([...first, ...further], total);
  await expectServed('six');

  for (const { name, broker } of further) {
    const { code, stderr } = await first[0].node('drain', name, '--for-good', '--notice', '0');
    expect(code, stderr).toBe(0);
    await broker.stop();
  }
  await expectSpread(first, total);
  await expectServed('three again');
  expect(await clients.settle()).toEqual([]);
  expect(clients.absencesMs).toEqual([]);
  console.log(`3 → 6 → 3 nodes: ${clients.sent} messages`);
});
