import net from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { BREAKING_TOPIC, breakingPlugin } from '../support/e2e/breakage.js';
import { get, useBroker } from '../support/e2e/broker.js';
import {
  attempt,
  connackCode,
  connect,
  open,
  sleep,
  type TestClient,
  unique,
} from '../support/e2e/client/client.js';
import { TRANSPORTS } from '../support/e2e/client/wire.js';
import { until } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

const MAX = 12;

describe(`limits.connectionsMax ${MAX}, three threads, four transports`, () => {
  const broker = useBroker({
    transports: TRANSPORTS,
    logsErrors: true,
    set: {
      'threads.mqtt': 3,
      'limits.connectionsMax': MAX,
      'auth.plugin': breakingPlugin(),
      'auth.anonymous': true,
    },
  });
  const taken = () => broker.metric('shoalmq_connections');

  /** Connects as many clients as the limit allows, spread over the transports. */
  async function fill(): Promise<TestClient[]> {
    await until('no client is connected', async () => (await taken()) === 0);
    const clients: TestClient[] = [];
    for (let i = 0; i < MAX; i++)
      clients.push(await connect(broker, { transport: TRANSPORTS[i % 4]!, version: 5 }));
    return clients;
  }

  for (const transport of TRANSPORTS)
    it(`one more over ${transport} is refused with 0x97, or 0x03 in MQTT 3, and closed [MQTT-3.1.4-2]`, async () => {
      const clients = await fill();
      const refused = await attempt(broker, { transport, version: 5 });
      expect(connackCode(refused)).toBe(0x97);
      expect(refused.connack.properties?.reasonString).toContain('as many connections');
      await refused.expectClosed();
      const old = await attempt(broker, { transport, version: 4 });
      expect(connackCode(old)).toBe(3);
      await old.expectClosed();
      for (const client of clients) await client.ping();
      clients[0]!.drop();
      await until('a slot is free', async () => (await taken()) < MAX);
      const next = await connect(broker, { transport, version: 5 });
      await next.ping();
      expect(connackCode(await attempt(broker, { transport, version: 5 }))).toBe(0x97);
    });

  it('the metrics show the limit and the refusals', async () => {
    await fill();
    const refused = () => broker.metric('shoalmq_connect_refusals_total', /reason="limit"/);
    const before = await refused();
    await attempt(broker, { version: 5 });
    expect(await broker.metric('shoalmq_connections_max')).toBe(MAX);
    await until('the refusal is counted', async () => (await refused()) === before + 1);
    await until('accepted sockets are counted', async () => {
      const accepted = await broker.metric('shoalmq_listener_events_total', /event="accepted"/);
      return accepted > MAX;
    });
  });

  it('closes new sockets without a CONNACK while too many are being refused', async () => {
    const clients = await fill();
    const silent = await Promise.all(Array.from({ length: 3 * 64 + 40 }, () => open(broker)));
    await until('the rest is closed', async () => silent.filter(({ closed }) => closed).length >= 40);
    for (const client of clients) await client.ping();
    for (const client of silent) client.drop();
    await until('they have gone', async () => (await taken()) === MAX);
    const shed = () => broker.metric('shoalmq_listener_events_total', /tcp.*event="refused_at_limit"/);
    await until('all of them are counted', async () => (await shed()) >= 40);
  });

  it('a thread that dies frees its slots', async () => {
    const clients = await fill();
    const publisher = clients.pop()!;
    await publisher.publish(BREAKING_TOPIC, 'now');
    await publisher.ended();
    await until('the thread is back', async () => (await broker.metric('shoalmq_thread_restarts_total')) > 0);
    await until('its connections are no longer counted', async () => (await taken()) < MAX);
    const gone = MAX - (await taken());
    for (let i = 0; i < gone; i++) await connect(broker, { version: 5, transport: TRANSPORTS[i % 4]! });
    expect(connackCode(await attempt(broker, { version: 5 }))).toBe(0x97);
  });
});

describe('with few descriptors', LONG, () => {
  const LIMIT = 420;
  const broker = useBroker({
    transports: ['tcp', 'ws'],
    openFilesMax: LIMIT,
    logsErrors: true,
    set: { 'threads.mqtt': 2 },
  });
  const sockets: net.Socket[] = [];
  afterEach(() => {
    for (const socket of sockets.splice(0)) socket.destroy();
  });

  /** Returns whether all mqtt threads report mostly idle event loops. A thread that retries accept() in a loop never does. */
  async function isIdle(): Promise<boolean> {
    const { body } = await get(broker.metricsPort, '/metrics');
    const samples = [...body.matchAll(/^shoalmq_event_loop_utilization\{thread="mqtt-\d"\} (\S+)$/gm)];
    expect(samples).toHaveLength(2);
    return samples.every(([, value]) => Number(value) < 0.3);
  }

  async function flood(transport: 'tcp' | 'ws', client: TestClient): Promise<void> {
    const most = await broker.metric('shoalmq_connections_max');
    expect(most).toBeLessThan(LIMIT);
    let closed = 0;
    for (let i = 0; i < 2 * LIMIT; i++) {
      const socket = net.connect(broker.ports[transport]!, broker.host);
      socket.on('error', () => {}).on('close', () => closed++);
      sockets.push(socket);
    }
    await until('the rest is closed', async () => closed >= 2 * LIMIT - most - 2 * 64);
    // Utilization is sampled once a second, so this lets a sample from before the flood pass.
    await sleep(2000);
    await until('the threads are idle', isIdle);
    await client.ping();
    expect(await broker.metric('process_open_fds')).toBeLessThan(LIMIT - 32);
    await until('an alarm names the limit', async () =>
      broker.log().includes(`limit of open files allows ${most}`),
    );
    for (const socket of sockets.splice(0)) socket.destroy();
    await until('it takes clients again', async () => {
      const next = await attempt(broker, { transport, version: 5 }).catch(() => undefined);
      return next !== undefined && connackCode(next) === 0;
    });
    const topic = unique('t');
    await client.subscribe(topic);
    await client.publish(topic, 'x', { qos: 1 });
    await client.receive({ payload: 'x' });
  }

  it('a flood of sockets neither exhausts the descriptors nor keeps a thread busy, and is logged once a minute', async () => {
    const client = await connect(broker, { version: 5 });
    await flood('tcp', client);
    await flood('ws', client);
    const logged = broker.log().match(/connections are refused.*limit of open files/g) ?? [];
    expect(logged.length, 'lines of two threads').toBeGreaterThanOrEqual(1);
    expect(logged.length, 'lines of two threads').toBeLessThanOrEqual(2);
  });
});
