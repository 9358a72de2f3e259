/**
 * Sessions whose clients never return fill a real disk, a node's memory and a tenant's quota. Days pass on the nodes'
 * own clocks. With `SHOALMQ_CASES=10`, each abandoned id has one short filter, so many more fit into the memory.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { afterAll, describe, expect, it, onTestFailed, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, type Settings } from '../../support/e2e/broker.js';
import {
  attempt,
  connackCode,
  connect,
  cutAllClients,
  sleep,
  type TestClient,
} from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import { sized } from '../../support/seed.js';
import { lacksSmallDisk, SmallDisk } from '../../support/unit/integrations/archive/small-disk.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const PERSISTENT = { version: 4, keepalive: 0, clean: false } as const;
const EVICTED = 'shoalmq_sessions_evicted_total';

const clocks = new MachineClocks();
afterAll(() => clocks.close());

async function start(set: Settings): Promise<Broker> {
  const broker = new Broker({ set: { 'admin.enabled': true, 'admin.port': 0, ...set }, env: clocks.env });
  onTestFailed(() => console.error(`log of the broker:\n${broker.log()}`));
  onTestFinished(async () => {
    cutAllClients();
    await broker.stop();
    broker.removeFiles();
  });
  await broker.start();
  return broker;
}

/** Restarts the brokers, as after some time in service. Eight days suffice for their offline sessions to be abandoned. */
async function restartAfter(brokers: readonly Broker[], ms: number): Promise<void> {
  cutAllClients();
  if (ms < 7 * DAY_MS) clocks.advance(ms);
  else await clocks.serve(ms, brokers);
  await Promise.all(brokers.map(broker => broker.stop()));
  await Promise.all(brokers.map(broker => broker.launch()));
}

/** Creates a session and disconnects. Returns false if the broker refuses the client. */
async function leave(broker: Broker, clientId: string, filters: string[]): Promise<boolean> {
  const client = await attempt(broker, { ...PERSISTENT, clientId }).catch(() => undefined);
  if (client === undefined || connackCode(client) !== 0) return false;
  await client.subscribe(filters, { qos: 1 });
  await client.disconnect();
  return true;
}

const get = async (broker: Broker, path: string) =>
  (await new ApiClient(broker).send(`GET /api/v1${path}`)).body;
const alarmsOf = async (broker: Broker) => JSON.stringify(await get(broker, '/alarms'));

/** Returns the number of messages that some queue has refused. */
async function publish(device: TestClient, topic: string, bytes: number, count: number): Promise<number> {
  let refused = 0;
  for (let sent = 0; sent < count; sent += 50) {
    for (let n = 0; n < 50; n++) device.post(topic, randomBytes(bytes), { qos: 1 });
    for (let n = 0; n < 50; n++) refused += Number((await device.expect('puback')).reasonCode === 0x97);
  }
  return refused;
}

it.skipIf(lacksSmallDisk()).each([
  [2, 200],
  [2, 4000],
  [8, 200],
])(
  'ten sessions on # that left %i days ago leave room for a backend that is away for two hours (%i bytes)',
  async (days, bytes) => {
    const broker = await start({ 'node.dataDir': join(new SmallDisk(256).path, 'data') });
    for (let n = 0; n < 10; n++) await leave(broker, `abandoned-${n}`, ['#']);
    await restartAfter([broker], days * DAY_MS);
    let device = await connect(broker, { version: 5, keepalive: 0 });
    let refused = 0;
    while ((await broker.metric('shoalmq_drops_total', /queue_full/)) === 0) {
      refused += await publish(device, 'noise', bytes, 500);
      expect(await broker.metric(EVICTED)).toBe(0);
    }
    expect(refused > 0, 'the publisher is refused').toBe(days < 7);
    const { queuedMessages: held } = await get(broker, '/clients/abandoned-9');
    await eventually(async () =>
      expect(await alarmsOf(broker)).toMatch(/offline for over an hour hold|has ended/),
    );

    await leave(broker, 'backend', ['readings']);
    await restartAfter([broker], 2 * HOUR_MS);
    device = await connect(broker, { version: 5, keepalive: 0 });
    let count = 50 * Math.floor((held * 0.4) / 50);
    expect(count).toBeGreaterThan(2000);
    await publish(device, 'readings', bytes, count);
    expect(await get(broker, '/clients/backend')).toMatchObject({ queuedMessages: count });
    const text = days < 7 ? /offline for over an hour hold/ : /has ended.*because the disk ran short/;
    await eventually(async () => {
      // Abandoned sessions end only when the backend's queue nears its bound.
      await publish(device, days < 7 ? 'noise' : 'readings', bytes, 50);
      if (days > 7) count += 50;
      await sleep(500);
      expect(await alarmsOf(broker)).toMatch(text);
    });
    if (days < 7) expect(await broker.metric(EVICTED)).toBe(0);
    console.log(
      `each abandoned queue held ${held} messages, and the backend's ${count}: ${await alarmsOf(broker)}`,
    );
    const backend = await connect(broker, { ...PERSISTENT, clientId: 'backend' });
    expect(await backend.receiveTexts(count)).toHaveLength(count);
  },
  600_000,
);

it('abandoned ids fill a node with 256 MiB, which keeps serving, and makes room once they are a week old', async () => {
  const broker = await start({ 'node.memoryBytesMax': 256 * 2 ** 20 });
  const padding = `/${'x'.repeat(1000)}`.repeat(sized(3, 0));
  const filtersOf = (id: string) =>
    Array.from({ length: sized(8, 1) }, (_, n) => `devices/${id}/${n}${padding}`);
  /** Lets devices arrive until `count` have, or until `onRefused` returns false. */
  const arrive = async (prefix: string, count: number, onRefused: () => Promise<boolean>) => {
    let [next, admitted] = [0, 0];
    const line = async () => {
      while (next < count) {
        const id = `${prefix}-${next++}`;
        while (!(await leave(broker, id, filtersOf(id)))) if (!(await onRefused())) return;
        admitted++;
      }
    };
    await Promise.all(Array.from({ length: 32 }, line));
    return admitted;
  };
  const monitor = await connect(broker, { ...PERSISTENT, clientId: 'monitor' });
  await monitor.subscribe('probe', { qos: 1 });
  const abandoned = await arrive('old', Number.POSITIVE_INFINITY, async () => false);
  monitor.post('probe', 'still served', { qos: 1 });
  expect(await monitor.receiveTexts(1)).toEqual(['still served']);
  expect(await broker.metric(EVICTED)).toBe(0);
  console.log(`${abandoned} ids have filled the memory`);

  await restartAfter([broker], 8 * DAY_MS);
  let refusals = 0;
  const count = Math.floor(abandoned * 0.6);
  await arrive('new', count, async () => {
    refusals++;
    await sleep(1000);
    return true;
  });
  await eventually(async () => expect(await broker.metric(EVICTED, /memory/)).toBeGreaterThan(0));
  console.log(
    `${count} new devices after ${refusals} refusals, and ${await broker.metric(EVICTED)} evictions`,
  );
  expect(broker.log()).not.toMatch(/"clientId":"new-.*was ended/);
  expect(await get(broker, '/clients/new-0')).toMatchObject({ clientId: 'new-0' });
}, 1_800_000);

describe('on three nodes', () => {
  const hosts = useCluster({}, clocks.env);

  it("a refused device gets the place of its tenant's longest abandoned session", async () => {
    const brokers = hosts.map(({ broker }) => broker);
    await new ApiClient(brokers[0]).send('PUT /api/v1/tenants/default', {
      quotas: { persistentSessionsMax: 3 },
    });
    for (const [at, clientId] of ['oldest', 'older', 'old'].entries())
      await leave(brokers[at], clientId, ['t']);
    await restartAfter(brokers, 8 * DAY_MS);
    await eventually(async () =>
      expect(await get(brokers[1], '/tenants/default')).toMatchObject({ usage: { persistentSessions: 3 } }),
    );
    expect(await leave(brokers[1], 'new', ['t'])).toBe(false);
    const evictions = async () =>
      (await Promise.all(brokers.map(one => one.metric(EVICTED, /sessions_quota/)))).reduce(
        (sum, n) => sum + n,
      );
    await eventually(async () => expect(await evictions()).toBe(1));
    await eventually(async () => expect(await leave(brokers[1], 'new', ['t'])).toBe(true));
    expect(brokers.map(one => one.log()).join('')).toMatch(
      /"clientId":"oldest".*persistentSessionsMax ran short/,
    );
    expect((await connect(brokers[2], { ...PERSISTENT, clientId: 'old' })).connack.sessionPresent).toBe(true);
  }, 600_000);
});
