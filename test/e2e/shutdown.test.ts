import {
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import {
  Broker,
  type BrokerOptions,
  get,
  runCli,
  type Settings,
  useBroker,
  useBrokers,
} from '../support/e2e/broker.js';
import { connect, open, unique } from '../support/e2e/client/client.js';
import { TRANSPORTS } from '../support/e2e/client/wire.js';
import { until } from '../support/e2e/deadline.js';
import { offline, resume } from '../support/e2e/protocol/sessions.js';
import { connectFleet, hasStopRecord, slowStop, TOPICS } from '../support/e2e/stop-fleet.js';
import { LONG } from '../support/e2e/tiers.js';

const brokers = useBrokers();

/** Starts a broker that is killed after the test. */
async function start(options: BrokerOptions = {}): Promise<Broker> {
  const broker = new Broker(options);
  brokers.push(broker);
  await broker.start();
  return broker;
}

/** Each of these tests starts its broker twice. */

describe('SIGTERM', () => {
  it('sends 0x8B to MQTT 5 clients, closes all connections on every transport, and exits with 0 (4.13)', async () => {
    const broker = await start({ transports: TRANSPORTS });
    const clients = [];
    for (const transport of TRANSPORTS) {
      // This client never sends CONNECT, and must be closed without a packet.
      clients.push(await open(broker, { transport }));
      for (const version of [4, 5] as const) clients.push(await connect(broker, { transport, version }));
    }
    const stopping = broker.stop();
    for (const client of clients) await client.expectRefused(0x8b);
    expect(await stopping).toEqual({ code: 0, signal: null });
    for (const transport of TRANSPORTS) await expect(open(broker, { transport })).rejects.toThrow();
    await expect(get(broker.metricsPort, '/healthz')).rejects.toThrow();
  });

  it('exits with 0 under a flood of messages, and loses nothing acknowledged', async () => {
    const broker = await start();
    const [clientId, topic] = [unique('c'), unique('t')];
    await offline(broker, clientId, topic, 5, 1);
    const publisher = await connect(broker);
    let acknowledged = 0;
    publisher.handler = packet => {
      if (packet.cmd === 'puback') acknowledged++;
    };
    let sent = 0;
    const pump = setInterval(() => {
      for (let index = 0; index < 20 && publisher.closed === undefined; index++) {
        publisher.post(topic, `${sent++}`, { qos: 1 });
      }
    }, 2);
    await until('messages are acknowledged', () => acknowledged >= 500);
    const exit = await broker.stop();
    clearInterval(pump);
    expect(exit).toEqual({ code: 0, signal: null });
    await broker.launch();
    const back = await resume(broker, clientId, { expiry: 0 });
    const texts = await back.receiveTexts(Math.min(acknowledged, 1000));
    expect(texts).toEqual(Array.from({ length: texts.length }, (_, index) => `${index}`));
  });

  // test/unit/program/cli covers both signals in CI.
  it('SIGINT does the same', LONG, async () => {
    const broker = await start();
    await connect(broker);
    broker.process!.kill('SIGINT');
    expect(await broker.exited).toEqual({ code: 0, signal: null });
  });

  it('a second signal ends the process at once', LONG, async () => {
    const broker = await start();
    const child = broker.process!;
    child.kill('SIGTERM');
    child.kill('SIGINT');
    const exit = await broker.exited!;
    // The signal ends the process, unless the orderly stop finished first.
    if (exit.code === null) expect(['SIGINT', 'SIGTERM']).toContain(exit.signal);
    else expect(exit.code).toBe(0);
  });
});

describe('a stop that cannot finish', () => {
  /** Its `close` never resolves, and a publish to the topic `hang` blocks the thread. */
  const HANGING_PLUGIN = `
import { writeSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';
export const hooks = {
  authorizer: {
    version: 1,
    maySubscribe: () => true,
    mayPublish(identity, topic) {
      if (topic === 'hang') writeSync(2, 'hanging now\\n');
      while (topic === 'hang') {}
      return true;
    },
  },
  close: () => (isMainThread ? undefined : new Promise(() => {})),
};
`;
  const folder = mkdtempSync(join(tmpdir(), 'shoal-plugin-'));
  const plugin = join(folder, 'hanging.mjs');
  writeFileSync(plugin, HANGING_PLUGIN);
  afterAll(() => rmSync(folder, { recursive: true }));
  const set = { 'shutdown.timeoutMs': 300, 'auth.plugin': plugin, 'auth.anonymous': true };

  for (const [cause, topic] of [
    ['a hook that never resolves', undefined],
    ['a thread that is stuck', 'hang'],
  ] as const)
    it(`because of ${cause} ends in SIGKILL after shutdown.timeoutMs, with one line`, async () => {
      const broker = await start({ transports: TRANSPORTS, set: { ...set, 'threads.mqtt': 2 } });
      for (const transport of TRANSPORTS) await connect(broker, { transport });
      const publisher = await connect(broker, { transport: 'ws' });
      if (topic !== undefined) {
        publisher.post(topic, 'x', { qos: 1 });
        await until('the thread hangs', () => broker.log().includes('hanging now'));
      }
      broker.process!.kill('SIGTERM');
      expect(await broker.exited).toEqual({ code: null, signal: 'SIGKILL' });
      const lines = broker
        .log()
        .split('\n')
        .filter(line => !line.includes('"level"'));
      expect(lines.filter(line => line.includes('not stopped within shutdown.timeoutMs'))).toHaveLength(1);
      expect(broker.log()).not.toMatch(/FATAL|Native stack|\| +at /i);
      await broker.launch();
      await (await connect(broker)).ping();
    });
});

describe('the wills of connected clients at a stop', () => {
  for (const publishWills of ['auto', true, false]) {
    const outcome = publishWills ? 'reach an offline session' : 'are dropped';
    it(`${outcome} with shutdown.publishWills=${publishWills}`, async () => {
      const broker = await start({ set: { 'shutdown.publishWills': publishWills } });
      const [clientId, topic] = [unique('c'), unique('w')];
      await offline(broker, clientId, topic, 5, 1);
      await connect(broker, { version: 5, will: { topic, payload: 'stopped', qos: 1 } });
      await broker.restart();
      const back = await resume(broker, clientId, { expiry: 0 });
      if (publishWills) await back.receive({ payload: 'stopped' });
      else await back.expectNoMore();
    });
  }
});

it('publishes the retained wills of clean sessions after a crash, once', async () => {
  const broker = await start();
  await offline(broker, 'monitor', 'state/#', 5, 1);
  const announce = async (topic: string) => {
    const device = await connect(broker, {
      will: { topic, payload: `${topic} offline`, qos: 1, retain: true },
    });
    await device.publish(topic, 'online', { qos: 1, retain: true });
    return device;
  };
  await (await announce('state/asleep')).disconnect();
  await announce('state/dead');
  await broker.kill9();
  await broker.launch();
  const monitor = await resume(broker, 'monitor');
  expect(await monitor.receiveTexts(3)).toEqual(['online', 'online', 'state/dead offline']);
  await monitor.expectNoMore();
  await monitor.publish('state/dead', 'replaced', { qos: 1, retain: true });
  await broker.restart();
  const reader = await connect(broker);
  await reader.subscribe('state/+');
  expect(await reader.receiveTexts(2)).toEqual(['online', 'replaced']);
  expect(await broker.metric('shoalmq_wills_published_total')).toBe(0);
});

describe('a stop with many clients', () => {
  it('ends all their sessions while it has time', async () => {
    const broker = await start({ set: { 'threads.mqtt': 1, 'shutdown.timeoutMs': 600_000 } });
    await connectFleet(broker, false);
    await broker.stop();
    expect(hasStopRecord(broker)).toBe(false);
  });

  it('leaves the other wills to the next start, which publishes each once', async () => {
    const broker = await start({ set: slowStop() });
    const dataDir = join(broker.dataDir, 'data');
    await offline(broker, 'backend', 'state/#', 5, 1);
    await connectFleet(broker);
    const stopped = broker.stop();
    await until('the stop is recorded', () => hasStopRecord(broker));
    const firstRecord = readFileSync(join(dataDir, 'stop'));
    await stopped;
    // A stop that is killed leaves its first record, which also has the wills that it has published since.
    writeFileSync(join(dataDir, 'stop'), firstRecord);
    await broker.launch();
    await until('the record is removed', () => !hasStopRecord(broker));
    expect(await broker.metric('shoalmq_wills_published_total')).toBeGreaterThanOrEqual(40);
    expect(await broker.metric('shoalmq_stop_abandoned_sessions_total')).toBe(0);
    const backend = await resume(broker, 'backend', { expiry: 0 });
    expect((await backend.receiveTexts(TOPICS.length)).sort()).toEqual(TOPICS);
    await backend.expectNoMore();
  });

  it('has stored the wills before it closes a connection', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoalmq-stop-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const plugin = join(folder, 'plugin.mjs');
    writeFileSync(
      plugin,
      "export const hooks = { observer: { disconnected: () => process.kill(process.pid, 'SIGKILL') } };",
    );
    const broker = await start({ set: { 'auth.plugin': plugin, 'auth.anonymous': true } });
    await connect(broker, { version: 5, will: { topic: 'state', payload: 'offline', qos: 1, retain: true } });
    broker.process!.kill('SIGTERM');
    expect(await broker.exited).toMatchObject({ signal: 'SIGKILL' });
    await broker.launch();
    const reader = await connect(broker);
    await reader.subscribe('state');
    await reader.receive({ payload: 'offline' });
  });

  it('does not keep the node from starting if its record is damaged', LONG, async () => {
    const broker = await start();
    await broker.stop();
    writeFileSync(join(broker.dataDir, 'data', 'stop'), 'damaged');
    await broker.launch();
    await (await connect(broker)).ping();
    expect(broker.log()).toContain('the record of a stop cannot be read');
  });
});

// test/unit/program/cli/start.test.ts covers the common refusals in CI.
describe('a broker that cannot start prints one line and exits with 1', LONG, () => {
  const broker = useBroker();

  /** Starts a second broker with some settings replaced, and returns its error line. */
  async function complaint(set: Settings): Promise<string> {
    const { code, stderr, stdout } = await runCli(broker.startArguments(set));
    expect({ code, stdout }, stderr).toMatchObject({ code: 1 });
    const lines = stderr.split('\n').filter(line => line !== '' && !line.startsWith('{'));
    expect(lines.length, stderr).toBe(1);
    expect(stderr).not.toMatch(/^\s+at /m);
    return lines[0]!;
  }

  it('a port that is taken', async () => {
    const server = net.createServer();
    await new Promise<void>(done => server.listen(0, '127.0.0.1', done));
    const { port } = server.address() as net.AddressInfo;
    const elsewhere = join(broker.dataDir, 'second');
    const line = await complaint({
      'node.dataDir': elsewhere,
      'listeners.tcp.port': port,
      'metrics.port': 0,
    });
    server.close();
    expect(line).toContain(String(port));
    expect(line).toContain('SHOAL_LISTEN_IN_USE');
  });

  it('a metrics port that is taken', async () => {
    const elsewhere = join(broker.dataDir, 'second');
    const line = await complaint({ 'node.dataDir': elsewhere, 'listeners.tcp.port': 0 });
    expect(line).toContain('SHOAL_LISTEN_IN_USE');
  });

  it('a data directory that another process holds', async () => {
    const line = await complaint({ 'listeners.tcp.port': 0, 'metrics.port': 0 });
    expect(line).toContain('SHOAL_DATA_DIR_LOCKED');
    await (await connect(broker)).ping();
  });

  it('a certificate that does not exist, or is none', async () => {
    const settings = {
      'node.dataDir': join(broker.dataDir, 'second'),
      'listeners.tcp.port': 0,
      'metrics.port': 0,
      'listeners.tls.enabled': true,
      'listeners.tls.port': 0,
      'listeners.tls.certFile': '/nowhere/cert.pem',
      'listeners.tls.keyFile': '/nowhere/key.pem',
    };
    expect(await complaint(settings)).toContain('SHOAL_TLS_CERTIFICATE');
    const junk = join(broker.dataDir, 'junk.pem');
    writeFileSync(junk, 'not a certificate');
    const line = await complaint({
      ...settings,
      'listeners.tls.certFile': junk,
      'listeners.tls.keyFile': junk,
    });
    expect(line).toContain('SHOAL_TLS_CERTIFICATE');
  });

  it('an unknown key, a wrong value', async () => {
    expect(await complaint({ 'listeners.tcp.prot': 1 })).toContain('listeners.tcp.prot');
    const line = await complaint({ 'listeners.tcp.port': 99_999 });
    expect(line).toContain('listeners.tcp.port');
    expect(line).toContain('65535');
  });

  it('a listener for other machines without authentication', async () => {
    const line = await complaint({ 'listeners.tcp.host': '0.0.0.0' });
    expect(line).toContain('SHOAL_INSECURE_LISTENER');
  });

  it('a truncated database', async () => {
    const client = await connect(broker, { version: 5, clientId: unique('c'), expiry: 600 });
    await client.subscribe(unique('t'), { qos: 1 });
    for (let index = 0; index < 200; index++) {
      await client.publish(unique('r'), 'x'.repeat(1000), { qos: 1, retain: true });
    }
    await broker.kill9();
    const files = (readdirSync(broker.dataDir, { recursive: true }) as string[])
      .map(name => join(broker.dataDir, name))
      .filter(file => file.endsWith('.mdb') && statSync(file).size > 8192);
    expect(files.length).toBeGreaterThan(0);
    for (const file of files) truncateSync(file, 8192);
    const line = await complaint({ 'listeners.tcp.port': 0, 'metrics.port': 0 });
    expect(line).toContain('SHOAL_STORAGE_CORRUPT');
  });
});
