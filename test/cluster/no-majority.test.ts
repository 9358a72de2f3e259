/** What three nodes store is one for all, and what becomes of it without a majority. */
import { describe, expect, it } from 'vitest';
import { get } from '../e2e/broker.js';
import { type ConnectOptions, connect, open, type TestClient, unique } from '../e2e/client/client.js';
import { eventually, expectWhole, keepersOf, NEWS_MS, useCluster } from '../e2e/cluster-host.js';
import { raceRetained } from '../e2e/retained-race.js';

const TRIALS = Number(process.env.SHOALMQ_TRIALS ?? 150);
const QUOTA_EXCEEDED = 0x97;
const SERVER_UNAVAILABLE = 0x88;
/** The broker waits ten seconds for a majority. */
const WITHHELD_MS = 14_000;

const hosts = useCluster();

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts[at]!.broker, { version: 5, ...options });
}

async function keep(at: number, topic: string, payload: string): Promise<void> {
  await (await client(at)).publish(topic, payload, { retain: true, qos: 1 });
}

async function expectRetained(at: number, filter: string, payloads: readonly string[]): Promise<void> {
  const reader = await client(at);
  await reader.subscribe(filter, { qos: 1 });
  expect((await reader.receiveTexts(payloads.length)).sort()).toEqual([...payloads].sort());
  await reader.expectNothing(50);
}

describe('a retained message', () => {
  it('that one node was given is found on all, and is deleted on all', async () => {
    const root = unique('one');
    for (const at of hosts.keys()) await keep(at, `${root}/${at}`, `from ${at}`);
    for (const at of hosts.keys()) await expectRetained(at, `${root}/#`, ['from 0', 'from 1', 'from 2']);
    await keep(2, `${root}/0`, '');
    for (const at of hosts.keys()) await expectRetained(at, `${root}/#`, ['from 1', 'from 2']);
  });

  it('is never older in the end than the last one published', async () => {
    const writers = await Promise.all([0, 1, 2].map(at => client(at)));
    const stored = () => ({ clientId: unique('reader'), clean: false, expiry: 60 });
    const readers = await Promise.all([0, 1, 2].flatMap(at => [client(at), client(at, stored())]));
    for (const qos of [0, 1] as const) expect(await raceRetained(writers, readers, TRIALS, qos)).toEqual([]);
  });
});

describe('a will', () => {
  it('of a persistent session is published once when its node dies', async () => {
    const clientId = unique('device');
    const watcher = await client(1);
    await watcher.subscribe(`${clientId}/state`, { qos: 1 });
    const will = {
      topic: `${clientId}/state`,
      payload: Buffer.from('offline'),
      qos: 1 as const,
      retain: true,
    };
    await client(0, { clientId, will, clean: false, expiry: 600 });
    await hosts[0]!.broker.kill9();
    await watcher.receive({ payload: 'offline' }, 60_000);
    await hosts[0]!.broker.launch();
    await expectWhole(hosts, NEWS_MS);
    await watcher.expectNothing(500);
  });
});

describe('without a majority', () => {
  it('nothing is stored, whoever can be told is told so, and all else goes on', async () => {
    const topic = unique('alone');
    await keep(0, topic, 'old');
    const persistent = { clientId: unique('keeper'), clean: false, expiry: 600 };
    const keeper = await client(0, persistent);
    await keeper.subscribe(`${topic}/queue`, { qos: 1 });
    const lost = keepersOf(hosts).slice(1);
    for (const { broker } of lost) await broker.kill9();
    const [writer, older, reader] = [await client(0), await client(0, { version: 4 }), await client(0)];
    await reader.subscribe(`${topic}/live`, { qos: 1 });
    await writer.publish(`${topic}/live`, 'x', { qos: 1 });
    await reader.receive({ payload: 'x' });

    writer.post(`${topic}/queue`, 'refused', { qos: 1 });
    older.post(`${topic}/queue`, 'withheld', { qos: 1 });
    const newcomer = await open(hosts[0]!.broker, { version: 5 });
    newcomer.sendConnect({ ...persistent, clientId: unique('new') });
    expect(await writer.expect('puback', {}, WITHHELD_MS)).toMatchObject({ reasonCode: QUOTA_EXCEEDED });
    expect(await newcomer.expect('connack', {}, WITHHELD_MS)).toMatchObject({
      reasonCode: SERVER_UNAVAILABLE,
    });
    await older.expectNothing();
    const findings = await hosts[0]!.findings();
    expect(findings.map(({ what }) => what).join('\n')).toMatch(
      /all of sessions\) can be neither read nor written/,
    );

    const readiness = await get(hosts[0]!.broker.metricsPort, '/readyz');
    expect(readiness.status).toBe(200);
    expect(readiness.body).toContain('no majority of the nodes');

    await Promise.all(lost.map(({ broker }) => broker.launch()));
    await older.expect('puback', {}, 30_000);
    await eventually(NEWS_MS, () => expectRetained(0, topic, ['old']));
    await keeper.receive({ payload: 'withheld' });
  });
});
