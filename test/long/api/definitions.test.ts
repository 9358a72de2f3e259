/** Stored bridges and chains in a cluster and in backups. */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { type Broker, type Settings, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import {
  ANN,
  addAnn,
  alarmsOf,
  define,
  expectWritten,
  loginCode,
  RULES,
  USERS,
} from '../../support/e2e/definitions.js';
import { run, scratchFolder } from '../../support/long/backups.js';
import { Mosquitto } from '../../support/long/bridge-rig.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';
import { lacksProgram } from '../../support/requirements.js';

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
  ['its disk', '.', 0x9c],
  ['only its records', 'records.jsonl', 0],
])(
  'a node that has lost %s refuses strangers as soon as it can know of the chain',
  async (_, lost, codeAlone) => {
    const hosts = await startThree();
    const [a, b, c] = hosts.map(({ broker }) => broker);
    await addAnn(a);
    await define(a, 'PUT /chains/login', USERS);
    await Promise.all([a, b, c].map(broker => broker.kill9()));
    rmSync(join(hosts[1].dataDir, lost), { recursive: true });
    b.changed = { 'auth.staleRecords': 'use' };
    b.probe = '/healthz';
    await b.launch();
    await eventually(async () => expect(await loginCode(b)).toBe(codeAlone));
    const stranger = codeAlone === 0 ? await connect(b) : undefined;
    const launched = Promise.all([a, c].map(broker => broker.launch()));
    await stranger?.expectClosed();
    await expectNeverOpen(b, launched);
    await eventually(async () => expect(await loginCode(b, ANN)).toBe(0));
    await eventually(async () => expect(await alarmsOf(b)).toBe('[]'));
  },
);
