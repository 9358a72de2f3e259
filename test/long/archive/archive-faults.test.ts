/** The message archive of real nodes under faults. test/unit/integrations/archive/io/node-archive.test.ts lists whom it could harm. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { BREAKING_TOPIC, breakingPlugin, threadBreaker } from '../../support/e2e/breakage.js';
import { Broker, type BrokerOptions, type Settings, useBrokers } from '../../support/e2e/broker.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually, until } from '../../support/e2e/deadline.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import { lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import { temporaryFolder } from '../../support/unit/integrations/archive/io/test-node.js';
import { faultsOf, LOST_MS_MAX } from '../../support/unit/integrations/archive/ledger.js';
import { lacksSmallDisk, SmallDisk } from '../../support/unit/integrations/archive/small-disk.js';
import {
  expectTexts,
  type Found,
  findAll,
  recordingSince,
  SteadyPublisher,
} from '../../support/unit/integrations/archive/traffic.js';

const brokers = useBrokers();
const [MIB, DAY_MS] = [2 ** 20, 86_400_000];
const ON = { 'archive.filters': '#' };
const ALWAYS = { fromMs: 0, toMs: Number.POSITIVE_INFINITY };
const reasonsOf = ({ gaps }: Found) => [...new Set(gaps.map(({ reason }) => reason))];

async function start(set: Settings = ON, env?: BrokerOptions['env']) {
  const broker = new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0, ...set }, ...(env && { env }) });
  brokers.push(broker);
  await broker.start();
  return { broker, api: new ApiClient(broker) };
}

it('kills lose at most the last ten seconds, which lie in gaps', async () => {
  const random = randomFor('archive kills');
  const { broker, api } = await start({ ...ON, 'archive.fileSeconds': 1 });
  await recordingSince(api);
  const publisher = new SteadyPublisher([broker], { bytes: 2000 });
  const folder = join(broker.dataDir, 'data/archive/default');
  await sleep(LOST_MS_MAX + 1000);
  const owed = { fromMs: 0, toMs: Date.now() - LOST_MS_MAX };
  for (let round = 0; round < cases(3); round++) {
    await publisher.more(10 + random.below(100));
    while (!existsSync(join(folder, '_unfinished.tmp'))) await sleep(1);
    await broker.kill9();
    await broker.launch();
  }
  const found = await publisher.finish(api);
  expect([faultsOf(publisher.ledger, found, owed), reasonsOf(found)]).toEqual([[], ['crash']]);
});

describe('the death of', () => {
  const [plugin, breaker] = [breakingPlugin(), threadBreaker()];

  it('an mqtt thread by an error loses none of the messages that it has acknowledged', async () => {
    const { broker, api } = await start({ ...ON, 'auth.plugin': plugin, 'auth.anonymous': true });
    await recordingSince(api);
    const publisher = new SteadyPublisher([broker]);
    await publisher.more(100);
    (await connect(broker, { version: 4 })).post(BREAKING_TOPIC, '');
    await until('it has died', async () => (await broker.metric('shoalmq_thread_restarts_total')) === 1);
    await publisher.more(20);
    const found = await publisher.finish(api);
    expect([faultsOf(publisher.ledger, found), found.gaps]).toEqual([[], []]);
  });

  it('the archive thread disconnects no client, is a gap, and its successor goes on', async () => {
    const threads = join(temporaryFolder(), 'threads');
    const hook = `${threads}.cjs`;
    const note = `require('node:fs').writeFileSync(${JSON.stringify(threads)}, String(worker.threadId))`;
    writeFileSync(hook, `process.on('worker', worker => ${note});`);
    const { broker, api } = await start(
      {},
      { NODE_OPTIONS: `${breaker.env.NODE_OPTIONS} --require ${hook}` },
    );
    await api.send('PUT /api/v1/archive', { filters: ['#'] });
    await recordingSince(api);
    const [bystander, publisher] = [await connect(broker, { version: 5 }), new SteadyPublisher([broker])];
    await publisher.more(100);
    breaker.break(Number(readFileSync(threads, 'utf8')));
    await until('it has died', () => broker.log().includes('the archive has stopped'));
    await publisher.more(20);
    await recordingSince(api);
    const found = await publisher.finish(api);
    expect(faultsOf(publisher.ledger, found)).toEqual([]);
    expect(reasonsOf(found)).toContain('crash');
    await bystander.expectNoMore();
    expect((await broker.stop()).code).toBe(0);
  });
});

it('steps of the wall clock delete nothing and hide no message, and an idle node has no gap', async () => {
  const clocks = new MachineClocks();
  onTestFinished(() => clocks.close());
  const { broker, api } = await start({ ...ON, 'archive.fileSeconds': 1, 'archive.keepDays': 1 }, clocks.env);
  const fromMs = await recordingSince(api);
  await sleep(12_000);
  expect((await findAll(api, { fromMs })).gaps).toEqual([]);
  const texts: string[] = [];
  for (const days of [0, 30, -30, 0]) {
    clocks.setError(days * DAY_MS);
    await eventually(async () =>
      expect(await broker.metric('shoalmq_clock_offset_seconds')).toBeCloseTo((days * DAY_MS) / 1000, -1),
    );
    const text = `step-${texts.length}`;
    texts.push(text);
    await api.send('POST /api/v1/publish', { topic: 't', payload: text });
    await sleep(3000);
    await eventually(async () => {
      const found = await findAll(api);
      expect(found.texts.toSorted()).toEqual(texts);
      expect(
        Math.round((found.items[found.texts.indexOf(text)]!.timestamp - Date.now()) / DAY_MS) + 0 === days,
      ).toBe(true);
      if (texts.length > 1) expect(reasonsOf(found)).toContain('clock-step');
    });
  }
  await broker.restart();
  await eventually(async () => expect((await findAll(api)).texts.sort()).toEqual(texts));
});

it('a deletion does not repeat the date of one that was ordered by a clock in the future', async () => {
  const clocks = new MachineClocks();
  onTestFinished(() => clocks.close());
  const { broker, api } = await start(ON, clocks.env);
  for (const days of [30, 0]) {
    clocks.setError(days * DAY_MS);
    await eventually(async () =>
      expect(await broker.metric('shoalmq_clock_offset_seconds')).toBeCloseTo((days * DAY_MS) / 1000, -1),
    );
    if (days > 0)
      await api.send(`DELETE /api/v1/archive/messages?beforeMs=${Date.now() + 2 * days * DAY_MS}`);
  }
  await sleep(12_000);
  await api.send('POST /api/v1/publish', { topic: 't', payload: 'kept' });
  await expectTexts(api, 'default', ['kept']);
  await api.send(`DELETE /api/v1/archive/messages?beforeMs=${Date.now() - DAY_MS}`);
  expect((await findAll(api)).texts).toEqual(['kept']);
});

it.skipIf(lacksProgram('mkfifo'))(
  'a hung disk holds up no client and no shutdown, and shows in the status',
  async () => {
    const dir = temporaryFolder();
    // The archive thread waits forever when it opens this file.
    execFileSync('mkfifo', [join(dir, 'watermark.bin')]);
    const { broker, api } = await start({ ...ON, 'archive.dir': dir });
    const client = await connect(broker, { version: 5 });
    for (let count = 0; count < 60; count++)
      expect(await client.publish('t', Buffer.alloc(1_000_000), { qos: 1 })).toBeLessThan(0x80);
    await client.expectNoMore();
    expect(reasonsOf(await findAll(api))).toContain('no-answer');
    await eventually(async () =>
      expect((await api.run('status')).stdout).toContain('the disk of the archive does not respond'),
    );
    // A process cannot exit while one of its threads waits for the system.
    const exit = await Promise.race([broker.stop(), sleep(DEADLINE_MS / 2)]);
    expect([exit, broker.log()]).toEqual([
      { code: null, signal: 'SIGKILL' },
      expect.stringContaining('"msg":"stopped"'),
    ]);
  },
);

describe.skipIf(lacksSmallDisk())('on a small disk', () => {
  /** Returns how many messages of 64 KiB the queue of an absent session takes. */
  async function fillQueue(broker: Broker): Promise<number> {
    const reader = await connect(broker, { version: 4, clean: false });
    await reader.subscribe('queued', { qos: 1 });
    await reader.disconnect();
    const client = await connect(broker, { version: 5 });
    for (let count = 0; count < 1100; count++)
      await client.publish('queued', randomBytes(65_536), { qos: 1 });
    // The store updates its gauge once per second.
    await sleep(3000);
    return broker.metric('shoalmq_queued_messages');
  }

  it('a queue grows as large as without the archive, whose oldest files go first', async () => {
    const counts: number[] = [];
    for (const isRecording of [false, true]) {
      const disk = new SmallDisk(128);
      const set = {
        'node.dataDir': join(disk.path, 'data'),
        ...(isRecording && { 'archive.filters': 'steady/#' }),
      };
      const { broker, api } = await start(set);
      if (!isRecording) counts.push(await fillQueue(broker));
      else {
        await recordingSince(api);
        const publisher = new SteadyPublisher([broker], { bytes: 300_000, pauseMs: 50 });
        await until(
          'the archive is large',
          async () => (await broker.metric('shoalmq_archive_bytes')) > 35 * MIB,
        );
        const before = await publisher.finish(api);
        counts.push(await fillQueue(broker));
        const after = await findAll(api, { payloadBytesMax: 32 });
        expect(after.texts.length).toBeLessThan(before.texts.length);
        expect(after.texts).toEqual(before.texts.slice(before.texts.length - after.texts.length));
        expect(faultsOf(publisher.ledger, after)).toEqual([]);
      }
      await broker.kill9();
    }
    // The capacity of a queue is measured periodically, and varies by some percent. The archive has taken a third of the disk.
    expect(counts[1]).toBeGreaterThanOrEqual(0.85 * counts[0]!);
  });

  it('of its own, the archive stops while the disk is full, and the status says so', async () => {
    const disk = new SmallDisk(32);
    const { broker, api } = await start({ ...ON, 'archive.dir': join(disk.path, 'archive') });
    await recordingSince(api);
    const publisher = new SteadyPublisher([broker]);
    await publisher.more(100);
    const filler = disk.fill(MIB);
    await eventually(async () =>
      expect((await api.run('status')).stdout).toMatch(/the archive of node .* full/),
    );
    // The status asks the archive thread, but the metrics are updated once per second.
    await until(
      'the drops are counted',
      async () => (await broker.metric('shoalmq_archive_dropped_total')) > 0,
    );
    rmSync(filler);
    const found = await publisher.finish(api);
    expect([faultsOf(publisher.ledger, found), reasonsOf(found)]).toEqual([[], ['disk']]);
  });
});

it('the deletion of a tenant reaches a stopped node although no configuration names the tenant any more', async () => {
  const tenants = { 'archive.tenants': JSON.stringify([{ tenant: 'gone', filters: ['#'] }]) };
  const hosts = await startCluster(() => tenants);
  const api = new ApiClient(hosts[0]!.broker);
  await eventually(async () =>
    expect((await api.send('GET /api/v1/archive')).body.items[0].nodes.map(one => one.isRecording)).toEqual([
      true,
      true,
      true,
    ]),
  );
  for (const { broker } of hosts)
    await api.at(broker).send('POST /api/v1/publish?tenant=gone', { topic: 't', payload: 'old' });
  for (const { broker } of hosts) broker.changed = { 'archive.tenants': '[]' };
  await hosts[0]!.broker.restart();
  await expectWhole(hosts);
  await expectTexts(api, 'gone', ['old', 'old', 'old']);
  await hosts[2]!.broker.stop();
  await eventually(async () =>
    expect((await api.send('DELETE /api/v1/tenants/gone')).body).toEqual({ deleted: true }),
  );
  await hosts[2]!.broker.launch();
  await eventually(() => expect(readdirSync(join(hosts[2]!.dataDir, 'archive'))).not.toContain('gone'));
});

async function startCluster(settingsOf: (name: string) => Settings): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const name of ['a', 'b', 'c'])
    hosts.push(await ClusterHost.make(name, hosts[0], { 'threads.mqtt': 1, ...settingsOf(name) }));
  brokers.push(...hosts.map(({ broker }) => broker));
  await startAll(hosts);
  await expectWhole(hosts);
  await expectReplicated(hosts);
  return hosts;
}

it('a rolling restart under load leaves no gap', async () => {
  const hosts = await startCluster(() => ON);
  const api = new ApiClient(hosts[0]!.broker);
  await recordingSince(api, 3);
  const publisher = new SteadyPublisher(
    hosts.map(({ broker }) => broker),
    { pauseMs: 1 },
  );
  for (const { broker } of hosts) {
    await publisher.more(100);
    await broker.restart();
    await expectWhole(hosts);
  }
  const found = await publisher.finish(api);
  expect([faultsOf(publisher.ledger, found, ALWAYS), found.gaps]).toEqual([[], []]);
});
