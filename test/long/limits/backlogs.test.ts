/**
 * Receivers are away while devices keep publishing, on real nodes and real disks.
 *
 * With `SHOALMQ_CASES=10`, a receiver is away for two million messages.
 */
import { execFileSync } from 'node:child_process';
import { statfsSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import { freePort, type Settings } from '../../support/e2e/broker.js';
import { connect, type TestClient } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { at, FileBroker } from '../../support/e2e/config-file.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { HttpServer } from '../../support/e2e/http-target.js';
import { Operator, pathOf } from '../../support/e2e/operator.js';
import { scratchFolder } from '../../support/long/backups.js';
import { anonymousBytesOf } from '../../support/model/loads/play.js';
import { lacks } from '../../support/requirements.js';
import { sized } from '../../support/seed.js';
import { runInProcess } from '../../support/unit/program/cli/in-process.js';

const MIB = 2 ** 20;
const MESSAGES = sized(20_000, 2_000_000);
const DEVICES = 20;
const WINDOW = 200;
/** This leaves space for the queue journal and a sink's batches, but not for 100 bytes of each message. */
const MEMORY_GROWTH_MAX = 190 * MIB;
const OLD = { version: 4, keepalive: 0 } as const;

type Target = Parameters<typeof connect>[0];

async function start(config: object = {}, set: Settings = {}) {
  const [broker, port] = [new FileBroker(set), await freePort()];
  await broker
    .write({ listeners: { tcp: { host: '127.0.0.1', port }, ws: { enabled: false } }, ...config })
    .start();
  const get = async (path: string) => (await broker.api.send(`GET /api/v1${path}`)).body;
  const command = (...words: string[]) =>
    runInProcess([...words, '--set', `node.dataDir=${broker.settings()['node.dataDir']}`], broker.folder);
  return { broker, node: at(port), get, command };
}

async function leave(node: Target, clientId: string, filter: string): Promise<void> {
  const client = await connect(node, { ...OLD, clientId, clean: false });
  await client.subscribe(filter, { qos: 1 });
  await client.disconnect();
}

function consume(client: TestClient, take: (payload: unknown) => void): void {
  client.handler = ({ cmd, payload, messageId }) => {
    if (cmd !== 'publish') return;
    take(payload);
    client.send({ cmd: 'puback', messageId });
  };
  for (const packet of client.unread.splice(0)) client.handler(packet);
}

/** Lets the devices publish the numbers below `count`, and returns their progress. */
async function publishAll(nodes: readonly Target[], count: number, window = WINDOW) {
  const progress = { sent: 0, acknowledged: 0 };
  for (let n = 0; n < DEVICES; n++) {
    const device = await connect(nodes[n % nodes.length], OLD);
    const send = () =>
      progress.sent < count && device.post(`fleet/${n}`, `${progress.sent++}`.padEnd(100), { qos: 1 });
    device.handler = () => {
      progress.acknowledged++;
      send();
    };
    for (let open = 0; open < window; open++) send();
  }
  return progress;
}

/** Counts distinct numbers without keeping their messages. */
class Arrivals {
  count = 0;
  private readonly seen = new Uint8Array(MESSAGES);

  readonly take = (payload: unknown): void => {
    if (this.seen[Number(String(payload))]++ === 0) this.count++;
  };
}

it.each([
  ['a backend', 'fleet/#', ['backend']],
  ['a whole group', '$share/backends/fleet/#', ['one', 'two', 'three']],
  ['a target', 'fleet/#', []],
])(
  `%s is away for ${MESSAGES} messages, all arrive, and memory stays flat`,
  async (name, filter, backends) => {
    const [server, arrivals] = [new HttpServer(), new Arrivals()];
    server.port = await freePort();
    onTestFinished(() => server.remove());
    const bridges = backends.length > 0 ? {} : { hook: { ...server.settings('hook'), topics: [{ filter }] } };
    const { broker, node } = await start({ bridges });
    for (const clientId of backends) await leave(node, clientId, filter);
    const peaks: number[] = [];
    const follow = async (done: () => number) => {
      for (let quarter = 1; quarter <= 4; quarter++) {
        let peak = 0;
        await until(`quarter ${quarter} is through`, () => {
          peak = Math.max(peak, anonymousBytesOf(broker));
          return done() >= (MESSAGES * quarter) / 4;
        });
        peaks.push(peak);
      }
    };
    const progress = await publishAll([node], MESSAGES);
    await follow(() => progress.acknowledged);
    expect(await broker.metric('shoalmq_drops_total', /queue_full/)).toBe(0);

    server.statusOf = records => {
      for (const { payload } of records) arrivals.take(payload);
      return 204;
    };
    await server.start();
    for (const clientId of backends)
      consume(await connect(node, { ...OLD, clientId, clean: false }), arrivals.take);
    await follow(() => arrivals.count);
    console.log(
      `${name}: MiB in each quarter of filling and draining: ${peaks.map(one => Math.round(one / MIB))}`,
    );
    expect(Math.max(...peaks) - peaks[0]).toBeLessThan(MEMORY_GROWTH_MAX);
  },
  900_000,
);

it.skipIf(lacks(process.getuid?.() === 0 ? undefined : 'only root can mount a small disk'))(
  'backlogs never fill a small disk, and the status tells how to end one',
  async () => {
    const disk = scratchFolder();
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=128m', 'tmpfs', disk]);
    onTestFinished(() => void execFileSync('umount', ['-l', disk]));
    const { broker, node, get, command } = await start({}, { 'node.dataDir': join(disk, 'data') });
    for (const clientId of 'abcd') await leave(node, clientId, 'large');
    await leave(node, 'small', 'small');
    const device = await connect(node, { version: 5, keepalive: 0 });
    const refusedOf = async (topic: string, bytes: number, count: number) => {
      let refused = 0;
      for (let sent = 0; sent < count; sent += 100) {
        for (let n = 0; n < 100; n++) device.post(topic, Buffer.alloc(bytes), { qos: 1 });
        for (let n = 0; n < 100; n++) refused += Number((await device.expect('puback')).reasonCode === 0x97);
      }
      return refused;
    };
    const alarms = async () => JSON.stringify(await get('/alarms'));
    expect(await refusedOf('large', 2100, 1000)).toBe(0);
    do {
      expect(await refusedOf('large', 2100, 100)).toBe(0);
      await sleep(1000);
    } while (!/will begin to lose messages in about \d+ /.test(await alarms()));
    // Each message takes a page of its own, and the four copies of all of them would fill the disk twice.
    expect(await refusedOf('large', 2100, 16_000)).toBeGreaterThan(8000);
    expect((await get('/clients/a')).queuedMessages).toBeGreaterThan(2000);
    expect(await refusedOf('small', 10, 1000)).toBe(0);
    const { bavail, blocks } = statfsSync(disk);
    console.log(`${Math.round((100 * bavail) / blocks)} % of the disk are free`);
    expect(bavail / blocks).toBeGreaterThan(0.1);
    expect(broker.log()).not.toContain('nothing more is stored');
    expect(await get('/clients/a/explain?topic=large&payloadBytes=1000000')).toMatchObject({
      reason: 'queue-full',
      remedy: 'Let the client connect, or enlarge the disk.',
    });
    const words = await eventually(async () => /shoalmq (clients kick [\w -]+)/.exec(await alarms())![1]);
    expect(await command(...words.split(' '))).toMatchObject({ code: 0 });
    expect((await get('/largest-queues')).items).toHaveLength(4);
  },
);

it('a restored queue takes its overdue jobs', async () => {
  const [old, file] = [await start(), join(scratchFolder(), 'backup')];
  await old.command('queues', 'set', 'crew', 'fleet/#');
  await old.command('queues', 'update', 'crew', '--when-full', 'wait');
  const progress = await publishAll([old.node], 1500);
  await until('the jobs are stored', () => progress.acknowledged === 1500);
  const device = await connect(old.node, OLD);
  for (let n = 0; n < 100; n++) device.post('$delayed/3/fleet/late', 'x', { qos: 1 });
  for (let n = 0; n < 100; n++) await device.expect('puback');
  expect(await old.command('backup', file)).toMatchObject({ code: 0 });
  const { get, command } = await start({ limits: { queueMessagesMax: 1000 } });
  const whole = { whenFull: 'wait', depth: { messages: 1600, dropped: 0 } };
  await eventually(async () => expect(await old.get('/queues/crew')).toMatchObject(whole));
  expect(await command('restore', file)).toMatchObject({ code: 0 });
  await eventually(async () => expect(await get('/queues/crew')).toMatchObject(whole));
});

it('dead letters reach a second queue although the tenant is at its quota', async () => {
  const queues = { crew: { filter: 'fleet/#', attemptsMax: 1 }, failed: { filter: '$dead-letters/#' } };
  const { broker, node, get } = await start({ queues, limits: { deadLetterBytesMax: 0 } });
  const progress = await publishAll([node], 200);
  await until('the jobs are stored', () => progress.acknowledged === 200);
  await leave(node, 'probe', 'probe');
  await broker.api.send('PUT /api/v1/tenants/default', { quotas: { queuedBytesMax: 1024 } });
  const worker = await connect(node, { version: 5 });
  await until('the quota holds', async () => (await worker.publish('probe', 'x', { qos: 1 })) === 0x97);
  await worker.subscribe('$share/crew/fleet/#', { qos: 1 });
  for (let n = 0; n < 200; n++) {
    const { messageId } = await worker.expect('publish');
    worker.send({ cmd: 'puback', messageId, reasonCode: n % 2 === 0 ? 0x80 : 0 });
  }
  await eventually(async () => expect((await get('/queues/crew')).depth.messages).toBe(0));
  await eventually(async () => expect((await get('/queues/failed')).depth.messages).toBe(100));
});

it('Explain knows a sink that has no session', async () => {
  const hook = {
    url: `http://127.0.0.1:${await freePort()}/`,
    durable: false,
    topics: [{ filter: 'fleet/#' }],
  };
  const { get } = await start({ bridges: { hook } });
  const explain = (topic: string) => get(`${pathOf('$bridge/hook')}/explain?topic=${topic}`);
  expect((await explain('fleet/1')).verdict).toMatch(/yes|later/);
  expect((await explain('other')).reason).toBe('no-subscription');
});

describe('three nodes', () => {
  const hosts = useCluster();

  it('publishers on all nodes wait for a full queue, and an absent backend misses nothing', async () => {
    const [nodes, operator, count] = [hosts.map(({ broker }) => broker), new Operator(hosts[0]), 3000];
    await operator.ask('PUT /queues/crew', {}, { filter: 'fleet/#', messagesMax: 500, whenFull: 'wait' });
    await leave(nodes[1], 'backend', 'fleet/#');
    const progress = await publishAll(nodes, count, 10);
    await eventually(async () =>
      expect(JSON.stringify(await operator.ask('GET /alarms'))).toContain('is full, so its publishers wait'),
    );
    await until('the stored jobs are acknowledged', () => progress.acknowledged >= 500);
    for (const node of nodes)
      await (await connect(node, OLD)).publish('other', 'x', { qos: 1, retain: true });
    const { depth } = await operator.ask('GET /queues/crew');
    expect(progress.acknowledged).toBe(500);
    expect(depth.messages).toBeLessThanOrEqual(500 + DEVICES * 10);
    expect(await operator.explain('$bridge/queue/crew', 'fleet/1')).toMatchObject({
      verdict: 'later',
      reason: 'queue-full',
      facts: expect.arrayContaining([`Its queue holds ${depth.messages} messages.`]),
    });

    const [jobs, messages] = [new Arrivals(), new Arrivals()];
    const worker = await connect(nodes[2], OLD);
    await worker.subscribe('$share/crew/fleet/#', { qos: 1 });
    consume(worker, jobs.take);
    await until('all jobs are done', () => jobs.count === count && progress.acknowledged === count);
    await operator.sees('backend', { queuedMessages: count });
    consume(await connect(nodes[0], { ...OLD, clientId: 'backend', clean: false }), messages.take);
    await until('the backend has all messages', () => messages.count === count);
  });
});
