/** Two nodes serve clients and keep nothing; three keep everything and serve nobody: one broker. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { get } from '../e2e/broker.js';
import { type ConnectOptions, connect, type TestClient, unique } from '../e2e/client/client.js';
import { ClusterHost, endAfterAll, eventually, expectWhole } from '../e2e/cluster-host.js';

const NEWS_MS = 10_000;
const TAKEN_OVER = 0x8e;

const FRONT = { 'services.inbox.enabled': false, 'services.retain.enabled': false };
const STORE = { 'services.mqtt.enabled': false };

const fronts: ClusterHost[] = [];
const stores: ClusterHost[] = [];
const all = () => [...stores, ...fronts];

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(fronts[at]!.broker, { version: 5, ...options });
}

/** Connects as devices do, again and again until it is let in. */
async function comeBack(at: number, options: ConnectOptions): Promise<TestClient> {
  let back: TestClient | undefined;
  await eventually(15_000, async () => {
    back = await client(at, options);
  });
  return back!;
}

beforeAll(async () => {
  for (const name of ['s1', 's2', 's3']) stores.push(await ClusterHost.make(name, stores[0], STORE));
  for (const name of ['f1', 'f2']) fronts.push(await ClusterHost.make(name, stores[0], FRONT));
  await Promise.all(all().map(({ broker }) => broker.start()));
  await expectWhole(all(), NEWS_MS);
});
endAfterAll(all);

describe('nodes with a part of the modules', () => {
  it('open what they need alone', async () => {
    for (const { broker } of stores) await expect(connect(broker)).rejects.toThrow();
    for (const { broker } of fronts) expect(existsSync(join(broker.dataDir, 'data', 'ranges'))).toBe(false);
  });

  it.each([0, 1, 2] as const)('hand on live messages of QoS %i', async qos => {
    const topic = unique('live/');
    const [reader, writer] = [await client(0), await client(1)];
    await reader.subscribe(topic, { qos });
    await writer.publish(topic, 'x', { qos });
    await reader.receive({ payload: 'x', qos });
  });
});

describe('what other nodes keep', () => {
  it('is a retained message for whoever subscribes anywhere', async () => {
    const topic = unique('kept/');
    await (await client(0)).publish(topic, 'yes', { retain: true, qos: 1 });
    for (const at of fronts.keys()) {
      const reader = await client(at);
      await reader.subscribe(topic, { qos: 1 });
      await reader.receive({ payload: 'yes', retain: true });
    }
    await (await client(1)).publish(topic, '', { retain: true, qos: 1 });
    const later = await client(0);
    await later.subscribe(topic);
    await later.expectNothing();
  });

  it('is a session with its queue, wherever its client connects', async () => {
    const [topic, clientId] = [unique('queue/'), unique('keeper')];
    const persistent = { clientId, clean: false, expiry: 600 };
    const keeper = await client(0, persistent);
    await keeper.subscribe(topic, { qos: 2 });
    await keeper.disconnect();
    const writer = await client(0);
    for (let i = 0; i < 20; i++) await writer.publish(topic, `${i}`, { qos: i % 2 === 0 ? 1 : 2 });
    const back = await client(1, persistent);
    expect(back.connack.sessionPresent).toBe(true);
    expect(await back.receiveTexts(20)).toEqual(Array.from({ length: 20 }, (_, i) => `${i}`));
    await writer.publish(topic, 'live', { qos: 2 });
    await back.receive({ payload: 'live' });
  });

  it('goes with its client from one to another, whose old connection is closed', async () => {
    const persistent = { clientId: unique('roamer'), clean: false, expiry: 600 };
    const old = await client(0, persistent);
    await old.subscribe(unique('x/'), { qos: 1 });
    const next = await client(1, persistent);
    await old.expectRefused(TAKEN_OVER, 2_000);
    expect(next.connack.sessionPresent).toBe(true);
  });

  it('is a will, which a node that serves clients publishes', async () => {
    const topic = unique('will/');
    const watcher = await client(1);
    await watcher.subscribe(topic, { qos: 1 });
    const will = {
      topic,
      payload: Buffer.from('gone'),
      qos: 1 as const,
      retain: false,
      properties: { willDelayInterval: 1 },
    };
    const device = await client(0, { clientId: unique('device'), clean: false, expiry: 600, will });
    device.drop();
    await watcher.receive({ payload: 'gone' });
    await watcher.expectNothing();
  });
});

describe('a death', () => {
  it('of a node that keeps sessions loses nothing acknowledged', async () => {
    const topic = unique('store-dies/');
    const keepers = fronts.map((_, at) => ({ at, clientId: unique('keeper'), clean: false, expiry: 600 }));
    for (const { at, ...options } of keepers) await (await client(at, options)).subscribe(topic, { qos: 1 });
    for (const victim of stores) {
      await victim.broker.kill9();
      const writer = await comeBack(0, { clientId: unique('writer') });
      await writer.publish(topic, victim.name, { qos: 1 });
      for (const { at, ...options } of keepers) {
        const back = await comeBack(at, options);
        expect(back.connack.sessionPresent).toBe(true);
        await back.receive({ payload: victim.name }, 15_000);
      }
      await victim.broker.launch();
      await expectWhole(all(), NEWS_MS);
    }
  });

  it('of a node that serves clients publishes their wills, and others serve them', async () => {
    const [topic, clientId] = [unique('front-dies/'), unique('device')];
    const watcher = await client(1);
    await watcher.subscribe(`${topic}/state`, { qos: 1 });
    const will = { topic: `${topic}/state`, payload: Buffer.from('offline'), qos: 1 as const, retain: false };
    const device = await client(0, { clientId, clean: false, expiry: 600, will });
    await device.subscribe(`${topic}/order`, { qos: 1 });
    await fronts[0]!.broker.kill9();
    await watcher.publish(`${topic}/order`, 'kept', { qos: 1 });
    await watcher.receive({ payload: 'offline' }, 30_000);
    const back = await client(1, { clientId, clean: false, expiry: 600 });
    await back.receive({ payload: 'kept' });
    await fronts[0]!.broker.launch();
    await expectWhole(all(), NEWS_MS);
  });

  it('of all that keep sessions leaves live messages alone, and is told', async () => {
    const topic = unique('none/');
    const [reader, writer] = [await client(0), await client(1)];
    await reader.subscribe(topic, { qos: 1 });
    for (const { broker } of stores) await broker.kill9();
    for (let i = 0; i < 10; i++) {
      await writer.publish(topic, `${i}`, { qos: 1 });
      await reader.receive({ payload: `${i}` });
    }
    await eventually(20_000, async () => {
      const { body } = await get(fronts[0]!.broker.metricsPort, '/readyz');
      expect(body).toContain('no majority of the nodes');
    });
    await Promise.all(stores.map(({ broker }) => broker.launch()));
    await expectWhole(all(), 2 * NEWS_MS);
    const late = await comeBack(0, { clientId: unique('late'), clean: false, expiry: 60 });
    expect(await late.subscribe(unique('x/'), { qos: 1 })).toEqual([1]);
  });
});
