/** Rules and events for overdue devices on real nodes that restart, die, stay down for an hour, or run the previous release. */
import { once } from 'node:events';
import { statSync } from 'node:fs';
import { createServer } from 'node:http';
import { connect as openTcp } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { generate } from 'mqtt-packet';
import { afterAll, beforeEach, expect, it, onTestFinished } from 'vitest';
import type { ClientEvent } from '../../../src/common/contract/events.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, freePort, runCli, type Settings, useBrokers } from '../../support/e2e/broker.js';
import { connect, sleep, type TestClient } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';

const HOUR_MS = 3_600_000;
const PERIOD_SECONDS = 10;
const REPORT_MS = 1_000;
const TIMEOUT = { timeout: 400_000 };
const RULE = { prefix: 'dev-', periodSeconds: PERIOD_SECONDS };

let posted: ClientEvent[] = [];
let isRefusing = false;
const port = await freePort();
const server = createServer(async (request, response) => {
  const events = (await json(request)) as ClientEvent[];
  if (isRefusing) response.statusCode = 503;
  else posted.push(...events);
  response.end();
});
await once(server.listen(port, '127.0.0.1'), 'listening');
afterAll(() => server.close().closeAllConnections());
beforeEach(({ onTestFailed }) => {
  onTestFailed(() => console.error(posted.slice(0, 20)));
  posted = [];
  isRefusing = false;
});

const WEBHOOK = { 'events.webhook.url': `http://127.0.0.1:${port}/`, 'admin.port': 0 };
const NAMED = { ...WEBHOOK, 'events.names': '[overdue, returned]' };
const brokers = useBrokers();

const textsOf = (events: readonly ClientEvent[]) =>
  events.map(({ clientid, event }) => `${clientid} ${event}`);
const send = async (broker: Broker, line: string, body?: object) =>
  (await new ApiClient(broker).send(line, body)).body;
const overdue = (broker: Broker) => send(broker, 'GET /api/v1/devices?view=overdue');
const gauge = (broker: Broker) => broker.metric('shoalmq_devices_overdue');
const command = (broker: Broker, ...args: string[]) =>
  runCli([...args, '--set', `node.dataDir=${broker.settings()['node.dataDir']}`]);

/** Waits for these events, and fails if any other has come. */
async function expectPosted(texts: readonly string[]): Promise<void> {
  await eventually(() => expect(textsOf(posted)).toEqual(expect.arrayContaining(texts)));
  expect(textsOf(posted).sort()).toEqual(texts.toSorted());
}

async function started(set: Settings, env = {}): Promise<Broker> {
  const broker = new Broker({ set, env });
  brokers.push(broker);
  await broker.start();
  return broker;
}

async function cluster(set: Settings, env = {}, prepare = (_: ClusterHost[]) => {}): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], set, env));
  brokers.push(...hosts.map(({ broker }) => broker));
  prepare(hosts);
  await startAll(hosts);
  await expectWhole(hosts);
  await expectReplicated(hosts);
  return hosts;
}

async function visit(broker: Broker, clientId: string): Promise<void> {
  const client = await connect(broker, { clientId });
  await client.publish('t', '', { qos: 1 });
  await client.disconnect();
}

/** Runs a healthy device, which reports each second. It turns to the next node after a failure, and a sleeper after each report. */
function run(nodes: readonly Broker[], clientId: string, isSleeper: boolean, first: number): void {
  let isRunning = true;
  let client: TestClient | undefined;
  onTestFinished(() => void (isRunning = false));
  const report = async (broker: Broker) => {
    client ??= await connect(broker, { clientId, keepalive: 0 });
    await client.publish('t', '', { qos: 1 });
    if (isSleeper) await client.disconnect();
    return !isSleeper;
  };
  void (async () => {
    for (let at = first; isRunning; await sleep(REPORT_MS)) {
      if (await report(nodes[at % nodes.length]).catch(() => false)) continue;
      client = undefined;
      at++;
    }
  })();
}

function runFleet(nodes: readonly Broker[]): void {
  for (let at = 0; at < 6; at++) run(nodes, `dev-healthy-${at}`, at >= 3, at);
}

/** Connects a device that publishes once and hangs, and waits until the file of its node has the connection. */
async function hangUntilSaved(broker: Broker, clientId: string): Promise<void> {
  await (await connect(broker, { clientId, keepalive: 0 })).publish('t', '', { qos: 1 });
  await eventually(async () =>
    expect(await send(broker, `GET /api/v1/devices/${clientId}`)).toHaveProperty('lastPublishAtMs'),
  );
  const file = join(String(broker.settings()['node.dataDir']), 'devices.bin');
  const before = statSync(file).mtimeMs;
  // A deletion is saved at once.
  await send(broker, 'DELETE /api/v1/devices/nobody');
  await eventually(() => expect(statSync(file).mtimeMs).not.toBe(before));
}

it(
  'one node takes rules from its file, its command and its API, and notifies only of those',
  SMOKE,
  async () => {
    const broker = await started({
      ...WEBHOOK,
      'events.sys': true,
      'devices.rules': '[{prefix: dev-, periodSeconds: 5s}, {prefix: dev-test, exempt: true}]',
    });
    const api = new ApiClient(broker);
    const watcher = await connect(broker, { clientId: 'watcher' });
    await watcher.subscribe(['overdue', 'returned'].map(name => `$SYS/brokers/+/clients/+/${name}`));
    for (const id of ['dev-1', 'dev-test-1', 'other']) await visit(broker, id);
    expect((await command(broker, 'clients', 'rules', 'set', 'meter-', '--period', '90min')).code).toBe(0);
    const acme = await api.newKey('acme', 'administrator', 'acme');
    const statuses = [
      await api.status('PUT /api/v1/overdue-rules', RULE),
      await api.status('DELETE /api/v1/overdue-rules?prefix=dev-'),
      await api.status('PUT /api/v1/overdue-rules', { prefix: 'x' }),
      await api.status('PUT /api/v1/overdue-rules', { ...RULE, prefix: 'x', exempt: true }),
      await acme.status('DELETE /api/v1/overdue-rules?prefix=meter-'),
      await acme.status('PUT /api/v1/overdue-rules', RULE),
    ];
    expect(statuses).toEqual([409, 409, 400, 400, 404, 200]);
    expect((await acme.send('GET /api/v1/overdue-rules')).body.items).toMatchObject([
      { tenant: 'acme', ...RULE },
    ]);
    await eventually(async () =>
      expect((await send(broker, 'DELETE /api/v1/tenants/acme')).deleted).toBe(true),
    );

    const first = JSON.parse(String((await watcher.receive()).payload));
    expect(first).toMatchObject({ event: 'overdue', clientid: 'dev-1', prefix: 'dev-', period_seconds: 5 });
    expect([await gauge(broker), (await command(broker, 'status')).code]).toEqual([1, 0]);
    expect((await command(broker, 'clients', 'list', '--overdue')).stdout).toMatch(
      /\ndev-1 .* 5 s \(rule\) +for \d+ s\n$/,
    );
    expect((await command(broker, 'clients', 'rules', 'list')).stdout).toMatch(
      /^PREFIX .*\ndev- +5s +file +1\ndev-test +exempt +file +0\nmeter- +90min +api +0\n$/,
    );
    const forget = (...flags: string[]) =>
      command(broker, 'clients', 'forget', 'dev-t', '--prefix', ...flags);
    expect((await forget('--dry-run')).stdout).toContain('would delete 1 device record;');
    expect(JSON.parse((await forget('--json')).stdout)).toEqual({ forgotten: 1, missing: [] });
    await visit(broker, 'dev-1');
    expect(JSON.parse(String((await watcher.receive()).payload))).toMatchObject({
      event: 'returned',
      silent_since: first.silent_since,
    });
    await watcher.disconnect();
    await eventually(() => expect(textsOf(posted)).toContain('watcher disconnected'));
    expect(textsOf(posted).filter(text => /overdue|returned/.test(text))).toEqual([
      'dev-1 overdue',
      'dev-1 returned',
    ]);
  },
);

it(
  'a rolling restart and a killed node cause no event for a healthy device, and one for a dead one',
  TIMEOUT,
  async () => {
    const hosts = await cluster(NAMED);
    const nodes = hosts.map(({ broker }) => broker);
    await send(nodes[0], 'PUT /api/v1/overdue-rules', RULE);
    runFleet(nodes);
    for (const node of nodes) await visit(node, 'dev-early');
    await expectPosted(['dev-early overdue']);
    const hung = await connect(nodes[1], { clientId: 'dev-restart', keepalive: 0 });
    await hung.publish('t', '', { qos: 1 });
    for (const node of nodes) {
      await node.restart();
      await expectWhole(hosts);
    }
    const texts = ['dev-early overdue', 'dev-restart overdue'];
    await expectPosted(texts);

    const checker = nodes[hosts.findIndex(({ name }) => name === posted.at(-1).node)];
    const other = nodes.find(node => node !== checker);
    await visit(other, 'dev-sleeper');
    await hangUntilSaved(checker, 'dev-crash');
    await checker.kill9();
    await (await connect(other, { clientId: 'dev-hung', keepalive: 0 })).publish('t', '', { qos: 1 });
    texts.push('dev-hung overdue');
    await expectPosted(texts);
    expect((await send(other, 'GET /api/v1/devices/dev-sleeper')).expected.status).toBe('unknown');
    await checker.launch();
    texts.push('dev-sleeper overdue', 'dev-crash overdue');
    await expectPosted(texts);
    await visit(checker, 'dev-early');
    await expectPosted([...texts, 'dev-early returned']);
    await send(other, 'DELETE /api/v1/devices/dev-early');
    for (const node of nodes) await eventually(async () => expect(await gauge(node)).toBe(4));
  },
);

it.each(['stop', 'kill9'] as const)(
  "an hour's outage of all nodes (%s) blames no healthy device",
  TIMEOUT,
  async end => {
    const clocks = new MachineClocks();
    onTestFinished(() => clocks.close());
    const hosts = await cluster({ ...NAMED, 'devices.rules': JSON.stringify([RULE]) }, clocks.env);
    const nodes = hosts.map(({ broker }) => broker);
    runFleet(nodes);
    await visit(nodes[0], 'dev-early');
    await expectPosted(['dev-early overdue']);
    await hangUntilSaved(nodes[2], 'dev-outage');
    await Promise.all(nodes.map(node => node[end]()));
    clocks.advance(HOUR_MS);
    const launchedAtMs = Date.now() + HOUR_MS;
    await Promise.all(nodes.map(node => node.launch()));
    await eventually(() => expect(textsOf(posted)).toContain('dev-outage overdue'));
    await visit(nodes[1], 'dev-early');
    await eventually(() => expect(textsOf(posted)).toContain('dev-early returned'));
    const distinct = [...new Map(posted.map(event => [event.id, event])).values()];
    expect(textsOf(end === 'stop' ? posted : distinct)).toEqual([
      'dev-early overdue',
      'dev-outage overdue',
      'dev-early returned',
    ]);
    expect(distinct[1].ts).toBeGreaterThan(launchedAtMs + PERIOD_SECONDS * 1000);
  },
);

it('a node that was suspended for an hour blames no healthy device', TIMEOUT, async () => {
  const clocks = new MachineClocks();
  onTestFinished(() => clocks.close());
  const broker = await started({ ...NAMED, 'devices.rules': JSON.stringify([RULE]) }, clocks.env);
  await visit(broker, 'dev-early');
  await expectPosted(['dev-early overdue']);
  for (const id of ['dev-healthy', 'dev-dead']) await visit(broker, id);
  clocks.advance(HOUR_MS);
  expect((await overdue(broker)).counts).toMatchObject({ overdue: 1, inGrace: 2 });
  run([broker], 'dev-healthy', true, 0);
  await expectPosted(['dev-early overdue', 'dev-dead overdue']);
});

it.each([false, true])(
  '10,000 devices fail at once (the webhook is down and has a small buffer: %s)',
  TIMEOUT,
  async isDown => {
    const DEVICES = 10_000;
    const hosts = await cluster({ ...NAMED, ...(isDown && { 'events.webhook.bufferBytesMax': 2 ** 19 }) });
    const nodes = hosts.map(({ broker }) => broker);
    let next = 0;
    const visitAll = async () => {
      for (let at = next++; at < DEVICES; at = next++) {
        const socket = openTcp(nodes[at % 3].ports.tcp, '127.0.0.1');
        socket.write(generate({ cmd: 'connect', clientId: `dev-${at}` }));
        await once(socket, 'data');
        socket.write(generate({ cmd: 'publish', topic: 't', payload: '', qos: 1, messageId: 1 } as never));
        await once(socket, 'data');
        socket.resetAndDestroy();
      }
    };
    await Promise.all(Array.from({ length: 50 }, visitAll));
    isRefusing = isDown;
    await send(nodes[0], 'PUT /api/v1/overdue-rules', RULE);
    for (const node of nodes) await eventually(async () => expect(await gauge(node)).toBe(DEVICES));
    isRefusing = false;
    const counts = await Promise.all(nodes.map(node => node.metric('shoalmq_events_lost_total')));
    const lost = counts.reduce((sum, count) => sum + count);
    expect(lost > 0).toBe(isDown);
    await eventually(() => expect(posted.length + lost).toBe(DEVICES));
    expect(new Set(textsOf(posted)).size).toBe(posted.length);
  },
);

it.skipIf(lacksCommit(PREVIOUS_RELEASE))(
  'rules work beside a node of the previous release, and survive a rollback and a restore',
  TIMEOUT,
  async () => {
    const hosts = await cluster(
      { 'admin.port': 0 },
      {},
      all => (all[2].broker.cli = commandOf(PREVIOUS_RELEASE)),
    );
    const [a, b, old] = hosts.map(({ broker }) => broker);
    await send(a, 'PUT /api/v1/overdue-rules', RULE);
    run([old], 'dev-healthy', true, 0);
    for (const node of [a, b, a, old]) await visit(node, 'dev-dead');
    await visit(a, 'dev-healthy');
    await eventually(async () => expect(await gauge(b)).toBe(1));
    expect((await overdue(a)).items).toMatchObject([{ clientId: 'dev-dead' }]);
    const history = async (node: Broker) => (await send(node, 'GET /api/v1/devices/dev-dead')).connections;
    const connections = await history(a);
    expect(await history(old)).toEqual(connections);
    expect((await send(old, 'GET /api/v1/devices?prefix=dev-dead')).total).toBe(1);

    await hangUntilSaved(a, 'dev-open');
    await a.kill9();
    for (const cli of [old.cli, b.cli]) {
      a.cli = cli;
      await a.restart();
      await expectWhole(hosts);
      await eventually(async () => expect(await history(a)).toEqual(connections));
      expect(a.log()).not.toContain('cannot be read');
    }
    const file = join(old.dataDir, 'backup');
    expect((await command(b, 'backup', file)).code).toBe(0);
    const restored = await started({ 'admin.port': 0 });
    expect((await command(restored, 'restore', file)).code).toBe(0);
    for (const node of [a, restored])
      expect((await send(node, 'GET /api/v1/overdue-rules')).items).toMatchObject([RULE]);
  },
);
