/** Many devices report to few backends, and many subscribers stop reading beside one that reads. */
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { findAdmin } from '../../../src/admin/api/io/client.js';
import { loadConfig } from '../../../src/broker/config/config.js';
import { type Broker, useBroker } from '../../support/e2e/broker.js';
import { type ConnectOptions, connect, type TestClient, unique } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { Operator } from '../../support/e2e/operator.js';
import { sized } from '../../support/seed.js';

const DEVICES = sized(3_000, 15_000);
const ROUNDS = sized(3, 10);
const STALLED = 1000;
const BUDGET_BYTES = 32 * 2 ** 20;
const PERSISTENT: ConnectOptions = { clean: false };
const BACKENDS = [
  { name: 'one clean backend', count: 1, options: {} },
  { name: 'one persistent backend', count: 1, options: PERSISTENT },
  { name: 'a group of three clean backends', count: 3, options: {} },
  { name: 'a group of three persistent backends', count: 3, options: PERSISTENT },
];

const queueDrops = (broker: Broker) => broker.metric('shoalmq_drops_total', /queue_full/);

/** Connects clients a hundred at a time. */
async function connectMany(count: number, one: (n: number) => Promise<TestClient>): Promise<TestClient[]> {
  const clients: TestClient[] = [];
  while (clients.length < count) {
    const length = Math.min(100, count - clients.length);
    clients.push(...(await Promise.all(Array.from({ length }, (_, n) => one(clients.length + n)))));
  }
  return clients;
}

/** Connects a subscriber that acknowledges at once, and adds the first word of each payload to `received`. */
async function reader(
  broker: Broker,
  filter: string,
  options: ConnectOptions,
  received: string[],
): Promise<TestClient> {
  const client = await connect(broker, { keepalive: 0, ...options });
  await client.subscribe(filter, { qos: 1 });
  client.handler = packet => {
    if (packet.cmd !== 'publish') return;
    received.push(String(packet.payload).trimEnd());
    client.send({ cmd: 'puback', messageId: packet.messageId });
  };
  return client;
}

function fleetSuite(brokers: () => readonly Broker[]): void {
  it.each(BACKENDS)(
    `${DEVICES} devices report at once, ${ROUNDS} times, to $name`,
    async ({ count, options }) => {
      const at = (n: number) => brokers()[n % brokers().length];
      const topic = unique('meters');
      const received: string[] = [];
      const filter = count === 1 ? `${topic}/#` : `$share/backends/${topic}/#`;
      for (let n = 0; n < count; n++) await reader(at(n), filter, options, received);
      const devices = await connectMany(DEVICES, n => connect(at(n), { keepalive: 0 }));
      let acknowledged = 0;
      for (const device of devices)
        device.handler = ({ cmd }) => void (acknowledged += Number(cmd === 'puback'));
      // A round waits only for its acknowledgements, so the backends may fall several rounds behind.
      for (let round = 1; round <= ROUNDS; round++) {
        for (const [n, device] of devices.entries())
          device.post(`${topic}/${n}`, `${round}/${n}`, { qos: 1 });
        await until('the round is acknowledged', () => acknowledged === round * DEVICES);
      }
      for (const broker of brokers()) expect(await queueDrops(broker)).toBe(0);
      await until('the backends have every message', () => received.length >= acknowledged);
      expect([received.length, new Set(received).size]).toEqual([acknowledged, acknowledged]);
    },
    600_000,
  );
}

describe('one node with default settings', () => {
  const broker = useBroker();
  fleetSuite(() => [broker]);
});

describe('three nodes with default settings', () => {
  const hosts = useCluster();
  fleetSuite(() => hosts.map(({ broker }) => broker));
});

describe('1,000 clean subscribers stop reading under load', () => {
  const broker = useBroker({
    set: {
      'admin.enabled': true,
      'admin.port': 0,
      'threads.mqtt': 2,
      'limits.connectedQueuesBytesMax': BUDGET_BYTES,
    },
  });

  it('the queues stay within the budget, the reader loses nothing, and the operator learns who does', async () => {
    const [rounds, payloadBytes] = [32, 4000];
    const stalled = await connectMany(STALLED, async n => {
      const properties = { receiveMaximum: 1 };
      const client = await connect(broker, {
        clientId: `stalled-${n}`,
        version: 5,
        keepalive: 0,
        properties,
      });
      await client.subscribe(`load/${n}`, { qos: 1 });
      client.wire.pause();
      return client;
    });
    const received: string[] = [];
    const backend = await reader(broker, 'load/#', { clientId: 'reader' }, received);
    const publisher = await connect(broker, { keepalive: 0 });
    const publishRound = async (round: number) => {
      for (const n of stalled.keys())
        publisher.post(`load/${n}`, `${round}/${n}`.padEnd(payloadBytes), { qos: 1 });
      for (const _ of stalled) await publisher.expect('puback');
    };
    let peakBytes = 0;
    for (let round = 1; round <= rounds; round++) {
      await publishRound(round);
      await until('the reader has the round', () => received.length === round * STALLED);
      peakBytes = Math.max(peakBytes, await broker.metric('shoalmq_queue_budget_bytes'));
    }
    expect(new Set(received).size).toBe(rounds * STALLED);
    // The load is four times the budget. A thread may exceed its part until its next tick.
    expect(peakBytes).toBeLessThan(BUDGET_BYTES * 1.5);
    expect(peakBytes).toBeGreaterThan(BUDGET_BYTES / 2);

    const config = loadConfig({ set: [`node.dataDir=${join(broker.dataDir, 'data')}`], env: {} });
    const operator = new Operator({ port: findAdmin(config, {}) });
    await operator.sees('reader', { queueDropped: 0 });
    backend.handler = undefined;
    await backend.unsubscribe('load/#');
    // The queues stop growing. They also take room from
    // each other, for many messages at once, so their drops in one round vary around the number of its messages.
    await eventually(async () => {
      const before = await queueDrops(broker);
      await publishRound(0);
      const dropped = (await queueDrops(broker)) - before;
      expect(dropped).toBeGreaterThanOrEqual(STALLED);
    });
    expect(await broker.metric('shoalmq_queue_budget_bytes')).toBeLessThan(BUDGET_BYTES * 1.5);
    const setting = 'raise limits.connectedQueuesBytesMax';
    expect(broker.log()).toMatch(new RegExp(`"clientId":"stalled-\\d+".*${setting}`));
    // A queue that has lost all its messages takes new ones. A queue that holds some refuses them once it has stalled.
    await eventually(async () => {
      const [{ clientId }] = (await operator.ask('GET /largest-queues', { limit: 1 })).items;
      const topic = clientId.replace('stalled-', 'load/');
      expect(await operator.explain(clientId, topic, { payloadBytes })).toMatchObject({
        reason: 'queue-full',
        remedy: expect.stringContaining(setting),
      });
    });
    await eventually(async () => {
      const alarms = JSON.stringify(await operator.ask('GET /alarms'));
      expect(alarms).toMatch(new RegExp(`stalled-\\d+.*${setting}`));
    });
  }, 600_000);
});
