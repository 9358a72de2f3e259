/** A backup is older than its clients, and its original may still run. Its restore must harm neither. */
import { join } from 'node:path';
import { beforeEach, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import type { Broker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { dataOf, openAlone, openCluster, run, scratchFolder } from '../../support/long/backups.js';

const persistent = (clientId: string) => ({ version: 5, clean: false, clientId, expiry: 600 }) as const;

let folder: string;
let file: string;
beforeEach(() => {
  folder = scratchFolder();
  file = join(folder, 'backup');
});

async function leaveSubscribed(broker: Broker, clientId: string, filter: string): Promise<void> {
  const client = await connect(broker, persistent(clientId));
  await client.subscribe(filter, { qos: 1 });
  await client.disconnect();
}

function connectDevice(broker: Broker, clientId: string, payload = 'offline', retain = true) {
  return connect(broker, {
    version: 5,
    clientId,
    will: { topic: `state/${clientId}`, payload, qos: 1, retain },
  });
}

/** The target of the bridge is the broker itself. */
async function defineBridge(broker: Broker, name = 'cloud'): Promise<void> {
  const settings = {
    url: `mqtt://127.0.0.1:${broker.settings()['listeners.tcp.port']}`,
    topics: [{ filter: 'orders/#', direction: 'in', qos: 1 }],
  };
  expect(await new ApiClient(broker).status(`PUT /api/v1/definitions/bridges/${name}`, { settings })).toBe(
    200,
  );
}

async function isPaused(broker: Broker): Promise<boolean> {
  const { body } = await new ApiClient(broker).send('GET /api/v1/definitions');
  return body.bridges[0].isPausedByRestore === true;
}

it('a restore loses no new message, publishes wills, pauses bridges, and happens once', {
  tags: 'smoke',
}, async () => {
  const [first, second] = await Promise.all([openAlone(), openAlone()]);
  const api = new ApiClient(second);
  await leaveSubscribed(first, 'billing', 'meter');
  await leaveSubscribed(first, 'monitor', 'state/#');
  const meter = await connect(first, persistent('meter'));
  meter.post('meter', 'old', { qos: 2, messageId: 1 });
  await meter.expect('pubrec');
  await connectDevice(first, 'pump');
  await connectDevice(first, 'panel', 'not retained', false);
  await defineBridge(first);
  const contractor = await new ApiClient(first).newKey('contractor', 'viewer');
  for (const broker of [first, second]) await new ApiClient(broker).newKey('own', 'viewer');
  await run(first, 'backup', file);
  expect((await new ApiClient(first).send('GET /api/v1/backups')).body).toMatchObject({
    last: { file },
    isOverdue: false,
  });

  const output = await run(second, 'restore', '--pause-bridges', file);
  expect(output).toContain('1 will of a clean session and 3 entries of the map of');
  expect(output).toContain('already had 1 entry of the map');
  expect(output).toMatch(/are paused.*bridges resume --all/);
  expect(await isPaused(second)).toBe(true);
  await (await connect(second, persistent('monitor'))).receive({ topic: 'state/pump', payload: 'offline' });
  expect((await connect(second, persistent('pump'))).connack.sessionPresent).toBe(false);
  (await connect(second, persistent('meter'))).post('meter', 'new', { qos: 2, messageId: 1, dup: true });
  expect(await (await connect(second, persistent('billing'))).receiveTexts(2)).toEqual(['old', 'new']);

  expect(await api.status('DELETE /api/v1/keys/contractor')).toBe(204);
  expect(await run(second, 'restore', file)).toMatch(/^Nothing has changed.*new data directories/s);
  expect(await contractor.at(second).status('GET /api/v1/stats')).toBe(401);
});

it('a backup has the wills of all nodes and threads, also beyond one page', async () => {
  const cluster = (await openCluster([undefined, undefined])).map(({ broker }) => broker);
  for (const brokers of [cluster, [await openAlone(undefined, { 'threads.mqtt': 2 })]]) {
    const saved = `${file}-${brokers.length}`;
    const payloads = Array.from({ length: 100 }, (_, at) => `${at}`.padEnd(4000));
    await leaveSubscribed(brokers[0], 'monitor', 'state/#');
    await Promise.all(
      payloads.map((payload, at) => connectDevice(brokers[at % brokers.length], `${at}`, payload)),
    );
    expect(await run(brokers[0], 'backup', saved)).toContain('100 wills of clean sessions');
    const [{ broker: target }] = await openCluster([undefined]);
    await run(target, 'restore', saved);
    const texts = await (await connect(target, persistent('monitor'))).receiveTexts(100);
    expect(texts.sort()).toEqual(payloads.sort());
  }
});

it.each(['restore', 'import'])(
  'a second %s of nothing but records revives no key after a restart',
  async command => {
    const [first, second] = await Promise.all([openAlone(), openAlone()]);
    const contractor = await new ApiClient(first).newKey('contractor', 'viewer');
    await run(first, 'backup', file);
    await first.stop();
    const source = command === 'restore' ? file : dataOf(first);
    expect(await run(second, command, source)).toContain('1 entry of the map');
    await run(second, 'keys', 'delete', 'contractor');
    await second.restart();
    expect(await run(second, command, source)).toMatch(/^Nothing/);
    expect(await contractor.at(second).status('GET /api/v1/stats')).toBe(401);
  },
);

it('a restore pauses no bridge if it is told so, or if the backup has none', async () => {
  const [first, told, bare] = await Promise.all([openAlone(), openAlone(), openAlone()]);
  await run(first, 'backup', `${file}-bare`);
  await defineBridge(first);
  await run(first, 'backup', file);
  expect(await run(told, 'restore', '--no-pause-bridges', file)).not.toContain('paused');
  expect(await isPaused(told)).toBe(false);
  expect(await run(bare, 'restore', `${file}-bare`)).not.toContain('paused');
});

it('an import pauses the bridges that it brings, also across a restart, and not those of the cluster', async () => {
  const [first, second] = await Promise.all([openAlone(), openAlone()]);
  await defineBridge(first);
  await first.stop();
  await defineBridge(second, 'own');
  expect(await run(second, 'import', dataOf(first))).toContain('bridges resume --all');
  await second.stop();
  await second.launch();
  await eventually(async () =>
    expect((await new ApiClient(second).send('GET /api/v1/bridges')).body.items).toMatchObject([
      { name: 'cloud', state: 'paused' },
      { name: 'own', state: 'connected' },
    ]),
  );
});

it('the state of a bridge neither blocks a restore nor uses a quota', { tags: 'smoke' }, async () => {
  const original = await openAlone();
  await leaveSubscribed(original, 'backend', 'site/#');
  await run(original, 'backup', file);
  const [{ broker }] = await openCluster([undefined]);
  const site = await connect(broker, { version: 5 });
  const retain = (topic: string) => site.publish(topic, '1', { qos: 1, retain: true });
  const api = new ApiClient(broker);
  const expectStates = (count: number) =>
    eventually(async () => {
      const { items } = (await api.send('GET /api/v1/retained?filter=$SYS/broker/connection/%23')).body;
      expect(items).toHaveLength(count);
    });
  await retain('$SYS/broker/connection/plant/state');
  await expectStates(1);
  expect(await run(broker, 'restore', file)).toContain('restored');

  await run(broker, 'tenants', 'set', 'default', 'quotas.retainedMessagesMax=1', '--yes');
  await retain('site/first');
  await retain('$SYS/broker/connection/shop/state');
  await expectStates(2);
  expect((await api.send('GET /api/v1/retained')).body.items).toMatchObject([{ topic: 'site/first' }]);
  expect(
    await api.status('POST /api/v1/publish', { topic: 'site/second', payload: '1', qos: 1, retain: true }),
  ).toBe(503);
});
