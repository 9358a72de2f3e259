/** Stored bridges and chains in a cluster and in backups. */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../e2e/api-client.js';
import { type Broker, type Settings, useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import { ANN, addAnn, alarmsOf, define, expectWritten, loginCode, RULES, USERS } from '../e2e/definitions.js';
import { lacksProgram } from '../requirements.js';
import { run, scratchFolder } from './backups.js';
import { Mosquitto } from './bridge-rig.js';
import { lacksPostgres, Postgres } from './sinks/postgres.js';

const SET: Settings = { 'threads.mqtt': 1, 'admin.port': 0 };
const WRONG = { ...ANN, password: 'wrong' };
const brokers = useBrokers();

async function makeHosts(count: number, seed?: ClusterHost): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  while (hosts.length < count) {
    hosts.push(await ClusterHost.make(`node-${brokers.length}`, seed ?? hosts[0], SET));
    brokers.push(hosts.at(-1)!.broker);
  }
  return hosts;
}

async function startThree(): Promise<ClusterHost[]> {
  const hosts = await makeHosts(3);
  await startAll(hosts);
  await expectReplicated(hosts);
  return hosts;
}

/** Tries a wrong password from the moment at which a node listens, until the stored users have refused it. */
async function expectNeverOpen(broker: Broker, started: Promise<void>): Promise<void> {
  const codes = new Set<number>();
  await Promise.all([
    started,
    eventually(async () => expect(codes.add(await loginCode(broker, WRONG))).toContain(0x86)),
  ]);
  expect(codes).not.toContain(0);
}

it.skipIf(lacksPostgres() || lacksProgram('mosquitto'))(
  'definitions survive a kill of each node, and a backup with its restore',
  async () => {
    const [postgres, mosquitto] = [new Postgres(), new Mosquitto()];
    onTestFinished(async () => void (await Promise.all([postgres.remove(), mosquitto.remove()])));
    const [hosts] = await Promise.all([startThree(), postgres.start(), mosquitto.start()]);
    const [a, b, c] = hosts.map(({ broker }) => broker);
    const topics = [{ filter: 'data' }];
    const archive = { settings: { ...postgres.settings('archive'), topics, password: 'sesame' } };
    await addAnn(a);
    await new ApiClient(a).send('PUT /api/v1/access-rules/all', {
      rules: [{ permission: 'allow', action: 'all', topic: 'data' }],
    });
    await define(a, 'PUT /chains/login', USERS);
    for (const broker of [c, b, a]) expect(await loginCode(broker, WRONG)).toBe(0x86);
    await define(b, 'PUT /chains/rights', RULES);
    expect((await define(c, 'POST /bridges/archive/test', archive)).results).toMatchObject(
      Array(3).fill({ isOk: true }),
    );
    await define(c, 'PUT /bridges/archive', archive);
    await define(a, 'PUT /bridges/cloud', {
      settings: { url: `mqtt://127.0.0.1:${mosquitto.ports.tcp}`, topics },
    });
    expect(await new ApiClient(a).status('POST /kv/map/get', { key: '$records/bridge/archive' })).toBe(403);

    const reader = await connect(mosquitto);
    await reader.subscribe('data', { qos: 1 });
    const sent: string[] = [];
    const publish = async (broker: Broker) => {
      sent.push(`message ${sent.length}`);
      // A node refuses or closes connections while its ranges elect new leaders.
      await eventually(async () => {
        const client = await connect(broker, ANN);
        expect([
          await client.subscribe('other'),
          await client.publish('data', sent.at(-1)!, { qos: 1 }),
        ]).toEqual([[0x87], 0]);
      });
      while ((await reader.receiveTexts(1))[0] !== sent.at(-1));
    };
    await publish(b);
    for (const [killed, other] of [
      [a, b],
      [b, c],
      [c, a],
    ]) {
      await killed.kill9();
      await publish(other);
      await expectWritten(postgres, 'archive', sent);
      await expectNeverOpen(killed, killed.launch());
      await expectWhole(hosts);
      await expectReplicated(hosts);
    }

    await define(a, 'POST /bridges/archive/pause');
    await publish(c);
    const before = await define(a, 'GET');
    const file = join(scratchFolder(), 'backup');
    await run(a, 'backup', file);
    await Promise.all([a, b, c].map(broker => broker.kill9()));
    await expectWritten(postgres, 'archive', sent.slice(0, -1));
    const [d, e, f] = (await startThree()).map(({ broker }) => broker);
    await run(d, 'restore', '--no-pause-bridges', file);
    await eventually(async () => expect(await define(e, 'GET')).toEqual(before));
    await define(e, 'POST /bridges/archive/pause', { paused: false });
    expect(await loginCode(f, WRONG)).toBe(0x86);
    await publish(f);
    await expectWritten(postgres, 'archive', sent);
    await define(f, 'DELETE /bridges/archive');
    expect((await new ApiClient(d).send('GET /api/v1/bridges')).body).toEqual({
      items: [expect.objectContaining({ name: 'cloud' })],
      missing: [],
    });
  },
);

it('a node that is absent, new or without a majority admits nobody wrongly', async () => {
  const hosts = await startThree();
  const [a, b, c] = hosts.map(({ broker }) => broker);
  await addAnn(a);
  await c.stop();
  await expectWhole(hosts.slice(0, 2));
  expect((await define(a, 'PUT /chains/login', USERS, 503)).error).toContain(hosts[2].name);
  await c.launch();
  await expectWhole(hosts);
  await expectReplicated(hosts);
  await define(a, 'PUT /chains/login', USERS);
  const [{ broker: added }] = await makeHosts(1, hosts[0]);
  const listening = eventually(() => expect(added.ports.tcp).toBeDefined());
  const started = added.start();
  await listening;
  await expectNeverOpen(added, started);
  await Promise.all([a, b, c, added].map(broker => broker.kill9()));
  await c.launch();
  expect([await loginCode(c, WRONG), await loginCode(c, ANN)]).toEqual([0x88, 0x88]);
  await c.kill9();
  c.changed = { 'auth.staleRecords': 'use' };
  await expectNeverOpen(c, c.launch());
  expect(await loginCode(c, ANN)).toBe(0);
});

it.each([
  ['no majority', false],
  ['a majority', true],
])('an emptied node that meets %s passes nothing on from its earlier clients', async (_, hasMajority) => {
  const hosts = await startThree();
  const [a, b, c] = hosts.map(({ broker }) => broker);
  await addAnn(a);
  await define(a, 'PUT /chains/login', USERS);
  const owner = await connect(a, { ...ANN, keepalive: 0 });
  await owner.subscribe('door/#', { qos: 0 });
  const session = { ...ANN, clientId: 'absent', clean: false, expiry: 3_600 };
  const absent = await connect(a, session);
  await absent.subscribe('door/#', { qos: 1 });
  await absent.disconnect();
  await Promise.all([b.kill9(), hasMajority || c.kill9()]);
  rmSync(hosts[1].dataDir, { recursive: true });
  const signalOthers = (signal: 'SIGSTOP' | 'SIGCONT') => {
    for (const at of [0, 2]) hosts[at].signal(signal);
  };
  signalOthers('SIGSTOP');
  onTestFinished(() => signalOthers('SIGCONT'));
  b.changed = { 'auth.staleRecords': 'use' };
  // The node would be ready only after it has founded a cluster of its own.
  b.probe = '/healthz';
  await b.launch();
  await eventually(async () => expect(await loginCode(b)).toBe(0));
  const will = { topic: 'door/will', payload: Buffer.from('stranger'), retain: true };
  (await connect(b, { will })).drop();
  const stranger = await connect(b, { version: 4, will });
  for (const qos of [0, 1] as const) stranger.post(`door/${qos}`, 'stranger', { qos, retain: true });
  await stranger.ping();
  signalOthers('SIGCONT');
  await stranger.expectClosed();
  if (!hasMajority) {
    await eventually(async () => expect(await alarmsOf(b)).toContain('cannot read without a majority'));
    expect([await loginCode(b), await loginCode(b, ANN)]).toEqual([0x88, 0x88]);
  }
  await expectNeverOpen(b, hasMajority ? expectWhole(hosts) : c.launch());
  await expectReplicated(hosts);
  const ann = await connect(b, ANN);
  await ann.subscribe('door/#', { qos: 1 });
  await ann.publish('door/last', 'ann', { qos: 1 });
  for (const reader of [owner, ann, await connect(a, session)]) await reader.receive({ topic: 'door/last' });
  expect(b.log()).not.toContain('still holds messages');
  await eventually(async () => expect(await alarmsOf(b)).toBe('[]'));
});
