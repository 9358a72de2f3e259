/** Two frontends serve clients and store nothing, and three backends store everything. Together they are one broker. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { get } from '../support/e2e/broker.js';
import { type ConnectOptions, connect, type TestClient, unique } from '../support/e2e/client/client.js';
import {
  BACKEND,
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
  FRONTEND,
  startAll,
  stopAfterAll,
} from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';
import { clusterOf, expectPrograms } from '../support/model/model.js';
import { cases, randomFor } from '../support/seed.js';

const TAKEN_OVER = 0x8e;

const frontends: ClusterHost[] = [];
const backends: ClusterHost[] = [];
const all = () => [...backends, ...frontends];

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(frontends[at]!.broker, { version: 5, ...options });
}

/** Retries a refused connection, as devices do. */
function reconnect(at: number, options: ConnectOptions): Promise<TestClient> {
  return eventually(() => client(at, options));
}

beforeAll(async () => {
  for (const name of ['s1', 's2', 's3']) backends.push(await ClusterHost.make(name, backends[0], BACKEND));
  for (const name of ['f1', 'f2']) frontends.push(await ClusterHost.make(name, backends[0], FRONTEND));
  await startAll(all());
  await expectWhole(all());
  await expectReplicated(all());
  await expectSessionDictionary(frontends);
});
stopAfterAll(all);

it("a bridge's state is retained for both frontends", async () => {
  const [site, monitor] = [await client(0), await client(1)];
  const topic = '$SYS/broker/connection/site/state';
  await site.publish(topic, '1', { qos: 1, retain: true });
  await monitor.subscribe('$SYS/broker/connection/#');
  await monitor.receive({ topic, payload: '1', retain: true });
  const neighbour = await client(0);
  await neighbour.subscribe('$SYS/+/connection/#');
  await neighbour.receive({ topic, payload: '1', retain: true });
  await site.publish(topic, '', { qos: 1, retain: true });
});

describe('nodes with some of the modules', () => {
  it('open only the ports and files that they need', async () => {
    for (const { broker } of backends) await expect(connect(broker)).rejects.toThrow();
    for (const { broker } of frontends)
      expect(existsSync(join(broker.dataDir, 'data', 'ranges'))).toBe(false);
  });

  it.each([0, 1, 2] as const)('forward live messages of QoS %i', async qos => {
    const topic = unique('live/');
    const [reader, writer] = [await client(0), await client(1)];
    await reader.subscribe(topic, { qos });
    await writer.publish(topic, 'x', { qos });
    await reader.receive({ payload: 'x', qos });
  });
});

describe('the backends', () => {
  it('store a retained message for the subscribers of every frontend', async () => {
    const topic = unique('kept/');
    await (await client(0)).publish(topic, 'yes', { retain: true, qos: 1 });
    for (const at of frontends.keys()) {
      const reader = await client(at);
      await reader.subscribe(topic, { qos: 1 });
      await reader.receive({ payload: 'yes', retain: true });
    }
    await (await client(1)).publish(topic, '', { retain: true, qos: 1 });
    const later = await client(0);
    await later.subscribe(topic, { qos: 1 });
    await later.publish(topic, 'end', { qos: 1 });
    await later.receive({ payload: 'end' });
  });

  it('store a session with its queue, wherever its client connects', async () => {
    const [topic, clientId] = [unique('queue/'), unique('device')];
    const persistent = { clientId, clean: false, expiry: 600 };
    const device = await client(0, persistent);
    await device.subscribe(topic, { qos: 2 });
    await device.disconnect();
    const writer = await client(0);
    for (let i = 0; i < 20; i++) await writer.publish(topic, `${i}`, { qos: i % 2 === 0 ? 1 : 2 });
    const back = await client(1, persistent);
    expect(back.connack.sessionPresent).toBe(true);
    expect(await back.receiveTexts(20)).toEqual(Array.from({ length: 20 }, (_, i) => `${i}`));
    await writer.publish(topic, 'live', { qos: 2 });
    await back.receive({ payload: 'live' });
  });

  it('hand a session to another frontend, and the old connection is closed', async () => {
    const persistent = { clientId: unique('roamer'), clean: false, expiry: 600 };
    const old = await client(0, persistent);
    await old.subscribe(unique('x/'), { qos: 1 });
    const next = await client(1, persistent);
    await old.expectRefused(TAKEN_OVER);
    expect(next.connack.sessionPresent).toBe(true);
  });

  it('store a delayed will, which a frontend publishes', async () => {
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
    await (await client(0)).publish(topic, 'end', { qos: 1 });
    await watcher.receive({ payload: 'end' });
  });
});

it('generated programs behave like the model', { tags: 'long' }, () =>
  expectPrograms(clusterOf(frontends), 'modules', cases(10)),
);

describe('the death', () => {
  it('of any one backend loses nothing acknowledged', { tags: 'long' }, async () => {
    const topic = unique('store-dies/');
    const sessions = frontends.map((_, at) => ({
      at,
      clientId: unique('device'),
      clean: false,
      expiry: 600,
    }));
    for (const { at, ...options } of sessions) await (await client(at, options)).subscribe(topic, { qos: 1 });
    // The search kills all three in turn.
    for (const victim of randomFor('victims').sample(backends, cases(1))) {
      await victim.broker.kill9();
      const writer = await reconnect(0, { clientId: unique('writer') });
      await writer.publish(topic, victim.name, { qos: 1 });
      for (const { at, ...options } of sessions) {
        const back = await reconnect(at, options);
        expect(back.connack.sessionPresent).toBe(true);
        await back.receive({ payload: victim.name });
      }
      await victim.broker.launch();
      await expectWhole(all());
      await expectReplicated(all());
    }
  });

  it('of a frontend publishes the wills of its clients, and another frontend resumes their sessions', {
    tags: 'long',
  }, async () => {
    const [topic, clientId] = [unique('front-dies/'), unique('device')];
    const watcher = await client(1);
    await watcher.subscribe(`${topic}/state`, { qos: 1 });
    const will = { topic: `${topic}/state`, payload: Buffer.from('offline'), qos: 1 as const, retain: false };
    const device = await client(0, { clientId, clean: false, expiry: 600, will });
    await device.subscribe(`${topic}/order`, { qos: 1 });
    await frontends[0]!.broker.kill9();
    await watcher.publish(`${topic}/order`, 'kept', { qos: 1 });
    await watcher.receive({ payload: 'offline' });
    const back = await client(1, { clientId, clean: false, expiry: 600 });
    await back.receive({ payload: 'kept' });
    await frontends[0]!.broker.launch();
    await expectWhole(all());
  });

  it('of all backends does not stop live messages, and /readyz reports it', { tags: 'long' }, async () => {
    const topic = unique('none/');
    const [reader, writer] = [await client(0), await client(1)];
    await reader.subscribe(topic, { qos: 1 });
    for (const { broker } of backends) await broker.kill9();
    for (let i = 0; i < 10; i++) {
      await writer.publish(topic, `${i}`, { qos: 1 });
      await reader.receive({ payload: `${i}` });
    }
    await eventually(async () => {
      const { body } = await get(frontends[0]!.broker.metricsPort, '/readyz');
      expect(body).toContain('no majority of the nodes');
    });
    await Promise.all(backends.map(({ broker }) => broker.launch()));
    await expectWhole(all());
    const late = await reconnect(0, { clientId: unique('late'), clean: false, expiry: 60 });
    expect(await late.subscribe(unique('x/'), { qos: 1 })).toEqual([1]);
  });
});
