/** The message archive of a standalone node. test/unit/integrations/archive/io/node-archive.test.ts lists whom it could harm. */
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startBroker } from 'shoalmq';
import { expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { Broker, freePort, useBrokers } from '../support/e2e/broker.js';
import { connect, sleep } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { eventually, until } from '../support/e2e/deadline.js';
import { MachineClocks } from '../support/e2e/machine-clocks.js';
import { lacksProgram } from '../support/requirements.js';
import { randomFor } from '../support/seed.js';
import { temporaryFolder } from '../support/unit/integrations/archive/io/test-node.js';
import {
  expectRows,
  expectTexts,
  findAll,
  publishMixed,
  type Row,
  recordingSince,
  rowOf,
  rowsInFiles,
  sorted,
} from '../support/unit/integrations/archive/traffic.js';

const brokers = useBrokers();
const MIB = 2 ** 20;
const archiveOf = (broker: Broker) => join(broker.dataDir, 'data/archive');

async function start(broker: Broker): Promise<ApiClient> {
  brokers.push(broker);
  await broker.start();
  return new ApiClient(broker);
}

/** Publishes in each of the ways that take a path of their own through the broker. */
async function publishOtherwise(broker: Broker, api: ApiClient): Promise<Row[]> {
  const session = { version: 5, clientId: 'twice', clean: false, expiry: 60 } as const;
  for (const dup of [false, true]) {
    const client = await connect(broker, session);
    client.post('resent', 'once', { qos: 2, messageId: 7, dup });
    await client.expect('pubrec');
    await client.disconnect();
  }
  for (const [clientId, expiry, willDelayInterval] of [
    ['clean', 0, 0],
    ['stored', 60, 0],
    ['late', 60, 1],
  ] as const) {
    const will = { topic: 'will', payload: clientId, qos: 1, properties: { willDelayInterval } } as const;
    (
      await connect(broker, { version: 5, clientId, clean: expiry === 0, expiry, will, username: 'heir' })
    ).drop();
  }
  const client = await connect(broker, { version: 5, clientId: 'other' });
  await client.publish('$delayed/1/due', 'later', { qos: 1 });
  for (const topic of ['forbidden', '$SYS/forged'])
    expect(await client.publish(topic, 'x', { qos: 1 })).toBe(0x87);
  await api.send('POST /api/v1/publish', { topic: 'api', payload: 'posted', qos: 1 });
  return [
    rowOf('resent', 'once', 'twice', { qos: 2 }),
    ...['clean', 'stored', 'late'].map(name => rowOf('will', name, name, { username: 'heir' })),
    rowOf('due', 'later', 'other'),
    rowOf('api', 'posted', null),
  ];
}

it.skipIf(lacksProgram('duckdb'))(
  'the query, the exports and DuckDB have exactly the accepted messages',
  async () => {
    const folder = temporaryFolder();
    const far = await startBroker();
    try {
      const topics = [{ filter: 'in/#', qos: 1, direction: 'in' }];
      const config = {
        archive: { filters: ['#'] },
        auth: { anonymous: true, plugin: join(folder, 'rights.mjs') },
        bridges: { far: { url: `mqtt://127.0.0.1:${far.port}`, topics } },
      };
      const authorizer =
        "{ version: 1, mayPublish: (_, topic) => topic !== 'forbidden', maySubscribe: () => true }";
      writeFileSync(config.auth.plugin, `export const hooks = { authorizer: ${authorizer} };`);
      writeFileSync(join(folder, 'shoalmq.yaml'), JSON.stringify(config));
      const env = { SHOALMQ_CONFIG: join(folder, 'shoalmq.yaml') };
      const broker = new Broker({ set: { 'threads.mqtt': 2, 'admin.port': 0 }, env });
      const api = await start(broker);
      const fromMs = await recordingSince(api);
      const reader = await connect(broker, { version: 4, clean: false });
      await reader.subscribe('#', { qos: 1 });
      await reader.disconnect();
      const rows = await publishOtherwise(broker, api);
      await eventually(async () => expect(sorted((await findAll(api)).items)).toEqual(sorted(rows)));
      // The first messages are then in a Parquet file, and the others in a log.
      await broker.restart();
      await until(
        'the bridge is connected',
        async () => (await broker.metric('shoalmq_bridge_connected')) === 1,
      );
      await far.publish('in/1', 'bridged', { qos: 1 });
      rows.push(rowOf('in/1', 'bridged', '$bridge/far'));
      rows.push(...(await publishMixed([broker], randomFor('archive traffic'))));
      await expectRows(api, rows, fromMs);
      await broker.stop();
      expect(sorted(await rowsInFiles([archiveOf(broker)]))).toEqual(sorted(rows));
      expect(broker.log()).not.toMatch(/"level":[56]0/);
    } finally {
      await far.close();
    }
  },
);

it('keys see and change only what their roles and tenants allow, and a backup has the settings but no messages', async () => {
  const broker = new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0, 'archive.bytesMax': 32 * MIB } });
  const api = await start(broker);
  for (const tenant of ['acme', 'rival']) {
    await api.send(`PUT /api/v1/archive?tenant=${tenant}`, { filters: ['#'], keepDays: 3 });
    await api.send(`POST /api/v1/publish?tenant=${tenant}`, { topic: 't', payload: `secret-of-${tenant}` });
  }
  const [viewer, publisher] = [
    await api.newKey('v', 'viewer', 'acme'),
    await api.newKey('p', 'publisher', 'acme'),
  ];
  const owner = await api.newKey('a', 'administrator', 'acme');
  await expectTexts(api, 'rival', ['secret-of-rival']);
  expect((await findAll(viewer)).texts).toEqual(['secret-of-acme']);
  expect((await viewer.send('GET /api/v1/archive')).body.items).toMatchObject([{ tenant: 'acme' }]);
  const deletion = `DELETE /api/v1/archive/messages?beforeMs=${Date.now() + 60_000}`;
  for (const [caller, line, body] of [
    [viewer, 'GET /api/v1/archive/messages?tenant=rival'],
    [viewer, 'GET /api/v1/archive/series?topic=t&tenant=rival'],
    [viewer, 'GET /api/v1/archive/export?tenant=rival'],
    [viewer, deletion],
    [publisher, 'GET /api/v1/archive/messages'],
    [owner, `${deletion}&tenant=rival`],
    [owner, 'PUT /api/v1/archive', { bytesMax: 33 * MIB }],
  ] as const)
    expect(await caller.status(line, body), line).toBe(403);
  expect(await owner.status('PUT /api/v1/archive', { bytesMax: 20 * MIB })).toBe(200);

  // This message has hardly left its mqtt thread when it is deleted.
  await owner.send('POST /api/v1/publish', { topic: 't', payload: 'secret-just-now', qos: 1 });
  expect((await owner.send(deletion)).body).toEqual({ pending: [] });
  await sleep(5);
  await owner.send('POST /api/v1/publish', { topic: 't', payload: 'later' });
  await expectTexts(api, 'acme', ['later']);
  await expectTexts(api, 'rival', ['secret-of-rival']);

  const backup = join(temporaryFolder(), 'backup');
  expect((await api.run('backup', backup)).code).toBe(0);
  const restored = await start(new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } }));
  expect((await restored.run('restore', backup)).code).toBe(0);
  await eventually(async () =>
    expect((await restored.send('GET /api/v1/archive')).body.items).toMatchObject([
      { tenant: 'acme', keepDays: 3, bytesMax: 20 * MIB, nodes: [{ isRecording: true, files: 0 }] },
      { tenant: 'rival', filters: ['#'], nodes: [{ isRecording: true, files: 0 }] },
    ]),
  );
});

it('costs no thread, no library and no file until a reload turns it on, and none after its files would have expired', async () => {
  const broker = new FileBroker();
  const events = broker.file('events', '');
  const preload = broker.file(
    'preload.cjs',
    `const note = line => require('node:fs').appendFileSync(${JSON.stringify(events)}, line + '\\n');
    process.on('worker', worker => note('start') ?? worker.on('exit', () => note('exit')));
    const session = new (require('node:inspector').Session)();
    session.connect();
    session.on('Debugger.scriptParsed', ({ params }) => /hyparquet|workers.archive/.test(params.url) && note('library'));
    session.post('Debugger.enable');`,
  );
  const clocks = new MachineClocks();
  onTestFinished(() => clocks.close());
  const env = { ...clocks.env, NODE_OPTIONS: `${clocks.env.NODE_OPTIONS} --require ${preload}` };
  Object.assign(broker.options, { env });
  const count = (event: string) => readFileSync(events, 'utf8').split(`${event}\n`).length - 1;
  const port = await freePort();
  const off = { listeners: { tcp: { port }, ws: { enabled: false } }, admin: { port: 0 } };
  await broker.write(off).start();
  const client = await connect(at(port), { version: 5 });
  await client.publish('t', 'before', { qos: 1 });
  const threads = count('start');
  expect((await findAll(broker.api)).gaps).toMatchObject([{ fromMs: 0, reason: 'not-recording' }]);
  expect((await broker.api.send('GET /api/v1/archive')).body.items).toEqual([]);
  expect([count('library'), count('start'), existsSync(archiveOf(broker))]).toEqual([0, threads, false]);

  await broker.reload({ ...off, archive: { filters: ['t'] } });
  await recordingSince(broker.api);
  expect([count('library') > 0, count('start')]).toEqual([true, threads + 1]);
  await client.publish('t', 'during', { qos: 1 });
  await broker.reload(off);
  await client.publish('t', 'after', { qos: 1 });
  await eventually(async () => expect((await findAll(broker.api, { filter: 't' })).gaps).toHaveLength(2));
  await expectTexts(broker.api, 'default', ['during']);
  clocks.advance(9 * 86_400_000);
  await eventually(() => expect([count('exit'), readdirSync(archiveOf(broker))]).toEqual([1, []]));
});

it('an unusable directory harms no client, shows in the status, and leaves a gap', {
  tags: 'long',
}, async () => {
  const dir = join(temporaryFolder(), 'archive');
  const broker = new Broker({
    set: { 'threads.mqtt': 1, 'admin.port': 0, 'archive.dir': dir, 'archive.filters': '#' },
  });
  const api = await start(broker);
  await recordingSince(api);
  await api.send('POST /api/v1/publish', { topic: 't', payload: 'before', qos: 1 });
  await broker.stop();
  renameSync(dir, `${dir}.away`);
  writeFileSync(dir, 'not a directory');
  await broker.launch();
  await eventually(async () =>
    expect((await api.run('status')).stdout).toContain('cannot use its directory (ENOTDIR)'),
  );
  expect((await api.send('GET /api/v1/archive/count')).body).toMatchObject({
    messages: 0,
    isComplete: false,
  });
  const [client, fromMs] = [await connect(broker, { version: 5 }), Date.now()];
  await client.expectNoMore();
  const toMs = Date.now();
  // The mqtt thread hands the news of its losses to a thread that fails too.
  await sleep(7000);
  rmSync(dir);
  renameSync(`${dir}.away`, dir);
  await expectTexts(api, 'default', ['before']);
  expect((await findAll(api, { fromMs, toMs })).gaps).toContainEqual(
    expect.objectContaining({ fromMs, toMs }),
  );
});

it('a node without a data directory serves its clients, and says why it records nothing', async () => {
  const set = {
    'threads.mqtt': 1,
    'admin.enabled': true,
    'admin.port': 0,
    'storage.kind': 'memory',
    'archive.filters': '#',
  };
  const broker = new Broker({ set });
  const api = await start(broker);
  await (await connect(broker, { version: 5 })).expectNoMore();
  const { body } = await api.send('GET /api/v1/archive');
  expect(body.items[0].nodes).toMatchObject([
    { isRecording: false, problem: expect.stringContaining('archive.dir is not set') },
  ]);
  expect((await findAll(api)).gaps).toContainEqual(
    expect.objectContaining({ fromMs: 0, reason: 'not-recording' }),
  );
});

it.each([true, false])(
  'an embedded broker in memory records only if it has a directory for that: %s',
  async hasDir => {
    const folder = temporaryFolder();
    const settings = { 'archive.filters': ['#'], ...(hasDir && { 'archive.dir': join(folder, 'archive') }) };
    const broker = await startBroker({ dataDir: folder, settings });
    const state = join(folder, 'archive/default/_state.json');
    if (hasDir) await until('it records', () => existsSync(state));
    await broker.publish('t', 'embedded', { qos: 1 });
    await broker.close();
    const files = (readdirSync(folder, { recursive: true }) as string[]).filter(path =>
      /\.(parquet|log)$/.test(path),
    );
    expect([files.length, readdirSync(folder)]).toEqual(hasDir ? [1, ['archive']] : [0, []]);
  },
);
