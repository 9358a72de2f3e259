/** A standalone node on a machine whose clock is wrong, or is corrected. test/cluster/wrong-clocks.test.ts has a cluster. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { SignJWT } from 'jose';
import { expect, it, onTestFinished } from 'vitest';
import type { SinkRecord } from '../../src/integrations/connector/sink-record.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { Broker, type Settings, useBrokers } from '../support/e2e/broker.js';
import { attempt, connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { HttpServer } from '../support/e2e/http-target.js';
import { MachineClocks } from '../support/e2e/machine-clocks.js';

const HOUR_MS = 3_600_000;
const RETAINED = { qos: 1, retain: true } as const;
const brokers = useBrokers();

async function boot(errorMs: number, set: Settings = {}) {
  const clocks = new MachineClocks();
  onTestFinished(() => clocks.close());
  clocks.setError(errorMs);
  const broker = new Broker({ set: { 'admin.port': 0, ...set }, env: clocks.env });
  brokers.push(broker);
  await broker.start();
  const correct = async () => {
    clocks.setError(0);
    await eventually(async () =>
      expect(await broker.metric('shoalmq_clock_offset_seconds')).toBeCloseTo(-errorMs / 1000, -1),
    );
  };
  return { broker, clocks, correct, api: new ApiClient(broker) };
}

/** Returns the settings of a sink named `rows`, whose target answers with `statusOf`. */
async function sinkTo(statusOf: HttpServer['statusOf']): Promise<Settings> {
  const server = new HttpServer();
  server.statusOf = statusOf;
  await server.start();
  onTestFinished(() => server.remove());
  return {
    'bridges.rows.url': `http://127.0.0.1:${server.port}/rows`,
    'bridges.rows.topics': '[{"filter":"meters/#"}]',
    'bridges.rows.reconnectMinMs': 50,
    'bridges.rows.reconnectMaxMs': 100,
  };
}

/** Returns the errors of all dates in a report except those of expiry, in whole hours. */
function errorsIn(report: unknown): number[] {
  const dates = JSON.stringify(report).matchAll(
    /"(?!expires)(?:\w*[aA]tMs|\w*[sS]inceMs|\w*BeforeMs|ts|\w+_at)":(\d+)/g,
  );
  return [...new Set(Array.from(dates, ([, ms]) => Math.round(Math.abs(Number(ms) - Date.now()) / HOUR_MS)))];
}

it('gives true dates after the clock is corrected, expires nothing early, and says so', async () => {
  const { broker, api, correct } = await boot(-8 * HOUR_MS, {
    ...(await sinkTo(records => (records.length > 0 ? 422 : 200))),
    'bridges.rows.attemptsMax': 1,
    'queues.jobs.filter': 'meters/#',
    'features.delayedMessages': true,
    'events.sys': true,
  });
  const sleeper = { version: 5, clientId: 'sleeper', clean: false, expiry: 600 } as const;
  const away = await connect(broker, sleeper);
  await away.subscribe('meters/#', { qos: 1 });
  await away.disconnect();
  const meter = await connect(broker, { version: 5, clientId: 'meter' });
  await correct();

  await meter.publish('meters/1', '21.5', RETAINED);
  await meter.publish('$delayed/600/later', 'x', { qos: 1 });
  await meter.publish('$SYS/forbidden', 'x');
  const soonMs = Date.now() + HOUR_MS;
  for (const path of [
    'clients',
    'clients/sleeper',
    'clients/sleeper/queue',
    `clients?connectedFromMs=${soonMs - 2 * HOUR_MS}&connectedToMs=${soonMs}`,
    'retained',
    'retained?filter=$SYS/broker/version',
    'retained/stale?filter=%23&olderThanSeconds=1',
    'delayed',
    'devices',
    'devices/meter',
    'refusals',
    'bridges',
    'queues',
    'dead-letters/messages?source=rows',
  ])
    await eventually(async () => expect(errorsIn(await api.send(`GET /api/v1/${path}`)), path).toEqual([0]));
  const stale = await api.send(
    `GET /api/v1/retained/stale?filter=%23&publishedBeforeMs=${Date.now() - HOUR_MS}`,
  );
  expect(stale.body.items).toEqual([]);

  const watcher = await connect(broker, { version: 5 });
  await watcher.subscribe('$SYS/brokers/+/clients/meter/disconnected');
  await meter.disconnect();
  expect(errorsIn(JSON.parse((await watcher.receiveTexts(1))[0]!))).toEqual([0]);

  const status = (await api.send('GET /api/v1/status')).body;
  const found = status.findings.filter(({ name }) => name === 'clock');
  expect(found).toMatchObject([
    { severity: 'note', what: expect.stringMatching(/(8 h|7 h 59 min).* ahead/) },
  ]);
  expect(broker.log()).toContain('the wall clock has stepped');

  await broker.restart();
  expect(errorsIn(await api.send('GET /api/v1/retained'))).toEqual([0]);
  await (await connect(broker, sleeper)).receive({ payload: '21.5' });
});

it('retains the last of two statuses from different threads if the uptime has only whole seconds', async () => {
  const { broker, clocks } = await boot(0, { 'threads.mqtt': 3 });
  clocks.hideUptime();
  await broker.restart();
  const topics = Array.from({ length: 30 }, (_, at) => `state/${at}`);
  for (const [at, topic] of topics.entries()) {
    // A step of the wall clock makes each thread read the uptime again.
    clocks.setError(at * 100);
    const will = { topic, payload: 'offline', ...RETAINED };
    const clients = await Promise.all([0, 1].map(() => connect(broker, { version: 5, will })));
    await clients[0].publish(topic, 'first', RETAINED);
    await clients[1].publish(topic, 'second', RETAINED);
    for (const client of clients) await client.disconnect();
  }
  const reader = await connect(broker, { version: 5 });
  await reader.subscribe('state/#');
  expect(await reader.receiveTexts(topics.length)).toEqual(topics.map(() => 'second'));
});

it('judges tokens and bans by the corrected clock', async () => {
  const secret = 'a secret of at least thirty-two bytes';
  const { broker, api, correct } = await boot(-8 * HOUR_MS, {
    'auth.login': JSON.stringify([{ kind: 'jwt', secret }]),
  });
  await correct();
  const logIn = async (clientId: string, hours: number) => {
    const token = new SignJWT({ sub: 'ann' }).setProtectedHeader({ alg: 'HS256' });
    token.setExpirationTime(new Date(Date.now() + hours * HOUR_MS));
    const password = await token.sign(Buffer.from(secret));
    return (await attempt(broker, { version: 5, clientId, username: 'ann', password })).connack.reasonCode;
  };
  expect([await logIn('a', 1), await logIn('a', -1)]).toEqual([0, 0x86]);
  await api.send('POST /api/v1/bans', { kind: 'clientId', who: 'b', seconds: 1 });
  await eventually(async () => expect(await logIn('b', 1)).toBe(0));
});

it('repeats the ids and timestamps of a sink across a step of the clock and a crash', async () => {
  let attempts: SinkRecord[] = [];
  const { broker, correct } = await boot(
    -8 * HOUR_MS,
    await sinkTo(records => {
      attempts.push(...records);
      return records.length > 0 ? 503 : 200;
    }),
  );
  const attemptAt = (topic: string) =>
    eventually(() => {
      const record = attempts.find(one => one.topic === topic);
      expect(record).toBeDefined();
      return { id: record!.id, timestamp: record!.timestamp };
    });
  const meter = await connect(broker, { version: 5 });
  await eventually(() => expect(broker.log()).toMatch(/"bridge":"rows".*connected/));
  await meter.publish('meters/early', '1', { qos: 1 });
  const early = await attemptAt('meters/early');
  await correct();
  await meter.publish('meters/late', '2', { qos: 1 });
  const late = await attemptAt('meters/late');
  expect(errorsIn({ earlyAtMs: early.timestamp, lateAtMs: late.timestamp })).toEqual([8, 0]);

  await broker.kill9();
  attempts = [];
  await broker.launch();
  expect([await attemptAt('meters/early'), await attemptAt('meters/late')]).toEqual([early, late]);
});

it('does not go back in time after a crash, and does not run ahead after many', async () => {
  const { broker, clocks } = await boot(0);
  const device = {
    version: 5,
    clientId: 'device',
    will: { topic: 'state', payload: 'offline', ...RETAINED },
  } as const;
  for (let crashes = 0; crashes < 3; crashes++) {
    await (await connect(broker, device)).publish('state', 'online', RETAINED);
    await broker.kill9();
    await broker.launch();
  }
  const savedClock = () => JSON.parse(readFileSync(join(broker.dataDir, 'data', 'time'), 'utf8'));
  expect(Math.abs(savedClock().aheadMs)).toBeLessThan(500);

  // Half a minute passes, which is too short for the node to save its clock.
  clocks.advance(30_000);
  await (await connect(broker, device)).publish('state', 'before the power cut', RETAINED);
  await broker.kill9();
  clocks.setError(-24 * HOUR_MS);
  await broker.launch();
  const returned = await connect(broker, device);
  clocks.advance(30_000);
  const watcher = await connect(broker, { version: 5 });
  await watcher.subscribe('state', { qos: 1 });
  expect(await watcher.receiveTexts(1)).toEqual(['offline']);
  await returned.publish('state', 'after the power cut', RETAINED);
  returned.drop();
  expect(await watcher.receiveTexts(2)).toEqual(['after the power cut', 'offline']);
  expect(await broker.metric('shoalmq_drops_total', /superseded/)).toBe(0);
});
