/** Plays every combination of a bridge's options against a ShoalMQ and a mosquitto, and checks who may do what. */

import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tls from 'node:tls';
import { chromium } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, freePort, runCli } from '../../support/e2e/broker.js';
import {
  attempt,
  connackCode,
  connect,
  cutAllClients,
  type TestClient,
} from '../../support/e2e/client/client.js';
import type { Target } from '../../support/e2e/client/wire.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import {
  bridgesCommand,
  bridgesOf,
  expectConnected,
  Mosquitto,
  Relay,
} from '../../support/long/bridge-rig.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import { bridgeSettings } from '../../support/unit/integrations/bridge/settings.js';

const SCHEMES = { tcp: 'mqtt', tls: 'mqtts', ws: 'ws', wss: 'wss' } as const;
const TRANSPORTS = ['tcp', 'tls', 'ws', 'wss'] as const;
type Transports = readonly (typeof TRANSPORTS)[number][];
const QOS = [0, 1, 2] as const;

const far = new Broker({ transports: TRANSPORTS, set: { 'listeners.tls.clientCertificate': 'required' } });
const brokers = [far];
const fileOf = (name: string) => join(far.certificates.directory, name);
const identity = () => ({
  caFile: fileOf('ca.pem'),
  certFile: fileOf('client.pem'),
  keyFile: fileOf('client.key'),
});

async function start(bridges: Record<string, object>, set: object = {}): Promise<Broker> {
  const broker = new Broker({ set: { ...bridgeSettings(bridges, true), 'admin.port': 0, ...set } });
  brokers.push(broker);
  await broker.start();
  return broker;
}

beforeAll(() => far.start());
afterEach(async () => {
  cutAllClients();
  for (const broker of brokers.splice(1)) {
    expect(await broker.stop(), broker.log()).toEqual({ code: 0, signal: null });
    broker.removeFiles();
  }
});
afterAll(async () => {
  await far.stop();
  far.removeFiles();
});

/** Returns a topic for each direction, QoS and pair of prefixes. */
function topicsOf(name: string) {
  return ['in', 'out', 'both'].flatMap(direction =>
    QOS.flatMap(qos =>
      [0, 1, 2, 3].map(bits => ({
        filter: `${name}/${direction}${qos}${bits}/#`,
        direction,
        qos,
        localPrefix: bits & 1 ? 'near/ü/' : '',
        remotePrefix: bits & 2 ? 'far-' : '',
      })),
    ),
  );
}

/** Receives `count` messages, and describes them in sorted order. */
async function receive(client: TestClient, count: number): Promise<string[]> {
  const found = [];
  while (found.length < count) {
    const { topic, qos, retain, payload } = await client.receive();
    found.push(`${topic} ${qos} ${retain} ${payload}`);
  }
  return found.sort();
}

async function expectAllCombinations(other: Target, transports: Transports = TRANSPORTS): Promise<void> {
  const bridges = transports.flatMap(transport =>
    ['5', '3.1.1'].map(version => {
      const name = `${transport}${version[0]}`;
      const url = `${SCHEMES[transport]}://127.0.0.1:${other.ports[transport]}${transport[0] === 'w' ? '/mqtt' : ''}`;
      return [
        name,
        { url, version, topics: topicsOf(name), ...(/^(mqtts|wss)/.test(url) && identity()) },
      ] as const;
    }),
  );
  const near = await start(Object.fromEntries(bridges), { 'threads.mqtt': 2 });
  await expectConnected(near, bridges.length);
  const ends = [await connect(near, { version: 5 }), await connect(other, { version: 5 })];
  // The other broker still has the retained messages of earlier tests.
  for (const end of ends) await end.subscribe('#', { qos: 2, nl: true, rap: true, rh: 2 });
  const random = randomFor('combinations');
  const topics = bridges.flatMap(([, { topics }]) => topics);
  // An echo or a message against the direction would arrive among those of the next round.
  for (let round = 0; round <= cases(1); round++)
    for (const [from, way] of ['out', 'in'].entries()) {
      const expected = [];
      for (const { filter, direction, qos: qosMax, localPrefix, remotePrefix } of topics) {
        const [qos, retain, payload] = [random.pick(QOS), random.chance(0.3), `${round}-${random.u32()}`];
        const names = [localPrefix, remotePrefix].map(prefix => prefix + filter.replace('#', 'x'));
        await ends[from]!.publish(names[from]!, payload, { qos, retain });
        if (direction === way || direction === 'both')
          expected.push(`${names[1 - from]} ${Math.min(qos, qosMax)} ${retain} ${payload}`);
      }
      expect(await receive(ends[1 - from]!, expected.length)).toEqual(expected.sort());
    }
  expect(await near.metric('shoalmq_bridge_drops_total')).toBe(0);
  expect(await near.metric('shoalmq_bridge_connects_total')).toBe(bridges.length);
}

describe('all directions, versions, transports, prefixes and QoS', () => {
  it('work with a ShoalMQ over secure WebSocket', SMOKE, () => expectAllCombinations(far, ['wss']));

  it('work with a ShoalMQ over the other transports', () => expectAllCombinations(far, ['tcp', 'tls', 'ws']));

  it.skipIf(lacksProgram('mosquitto'))('work with a mosquitto', async ({ onTestFinished }) => {
    const mosquitto = new Mosquitto();
    onTestFinished(() => mosquitto.remove());
    await mosquitto.start(far.certificates);
    await expectAllCombinations(mosquitto);
  });
});

describe('a bridge', () => {
  const topics = [{ filter: 'site/#', direction: 'both', qos: 1, remotePrefix: 'plant7/' }];

  it('logs in with a password from a file, joins its tenant, and is bound by no local rule', async () => {
    const [users, acl, secret] = [fileOf('users'), fileOf('acl'), fileOf('secret')];
    for (const user of ['acme/ann', 'edge']) await runCli(['passwd', users, user, '--stdin'], 'hunter2\n');
    writeFileSync(acl, 'pattern readwrite site/own\n');
    writeFileSync(secret, 'wrong-hunter2\n');
    const cloud = await start({}, { 'auth.passwordFile': users, 'listeners.tcp.host': '127.0.0.1' });
    const url = `mqtt://127.0.0.1:${cloud.ports.tcp}`;
    const near = await start(
      { up: { url, topics, tenant: 'acme', username: 'edge', passwordFile: secret, reconnectMaxMs: 1_000 } },
      { 'auth.passwordFile': users, 'auth.aclFile': acl, 'listeners.tcp.host': '127.0.0.1' },
    );
    const login = { version: 5, password: 'hunter2' } as const;
    const ann = await connect(near, { ...login, username: 'acme/ann' });
    await ann.subscribe('site/own', { qos: 1, nl: true });
    await ann.publish('site/own', 'queued', { qos: 1 });
    await (await connect(near, { ...login, username: 'edge' })).publish('site/own', 'of another tenant', {
      qos: 1,
    });
    await eventually(async () =>
      expect(await bridgesOf(near)).toMatchObject([{ state: 'disconnected', backlog: { messages: 1 } }]),
    );
    const { stdout } = await bridgesCommand(near);
    expect(stdout).toContain('bad user name or password');
    expect(await near.metric('shoalmq_bridge_backlog_messages')).toBe(1);
    expect(connackCode(await attempt(near, { ...login, username: 'acme/ann', clientId: '$bridge/up' }))).toBe(
      0x85,
    );

    const reader = await connect(cloud, { ...login, username: 'edge' });
    await reader.subscribe('#', { qos: 1 });
    writeFileSync(secret, 'hunter2\n');
    await reader.receive({ topic: 'plant7/site/own', payload: 'queued' });
    await reader.publish('plant7/site/own', 'down', { qos: 1 });
    await ann.receive({ payload: 'down' });
    expect(stdout + near.log()).not.toContain('hunter2');
  });

  it('passes nothing while its tenant is suspended, also after a restart, and loses nothing', async () => {
    const cloud = await start({});
    const near = await start({ up: { url: `mqtt://127.0.0.1:${cloud.ports.tcp}`, topics } });
    const suspend = (suspended: boolean) =>
      new ApiClient(near).send('PUT /api/v1/tenants/default', { suspended });
    await expectConnected(near, 1);
    await suspend(true);
    await expectConnected(near, 0);
    await (await connect(cloud)).publish('plant7/site/down', 'waited', { qos: 1, retain: true });
    await near.restart();
    await eventually(async () => {
      const [bridge] = await bridgesOf(near);
      expect(bridge.problem).toContain('the tenant is suspended');
    });
    expect(await bridgesOf(near)).toMatchObject([{ connects: 0, in: { forwarded: 0 } }]);
    await suspend(false);
    const reader = await eventually(() => connect(near));
    await reader.subscribe('site/down', { qos: 1 });
    await reader.receive({ payload: 'waited' });
  });

  it('has a queue with limits of its own', async () => {
    const down = { url: `mqtt://127.0.0.1:${await freePort()}`, topics };
    const near = await start(
      { large: down, small: { ...down, queueMessagesMax: 2 } },
      { 'limits.queueMessagesMax': 3 },
    );
    await eventually(async () =>
      expect(await bridgesOf(near)).toMatchObject([{ state: 'disconnected' }, { state: 'disconnected' }]),
    );
    const client = await connect(near);
    for (let sent = 0; sent < 5; sent++) await client.publish('site/up', 'u', { qos: 1 });
    await eventually(async () =>
      expect(await bridgesOf(near)).toMatchObject([
        { backlog: { messages: 5 } },
        { backlog: { messages: 2 } },
      ]),
    );
  });

  it('sends the newest messages that its queue holds, and counts the others once', async () => {
    const relay = new Relay();
    await relay.open(far.ports.tcp!);
    relay.cut();
    const url = `mqtt://127.0.0.1:${relay.port}`;
    const oldest = [{ filter: 'oldest' }];
    const near = await start({
      up: { url, topics: oldest, queueMessagesMax: 30, queueDropPolicy: 'oldest' },
    });
    const [writer, reader] = [await connect(near), await connect(far)];
    await reader.subscribe('oldest', { qos: 1 });
    const texts = Array.from({ length: 50 }, (_, at) => `${at}`);
    for (const text of texts) await writer.publish('oldest', text, { qos: 1 });
    relay.heal();
    expect(await reader.receiveTexts(30).finally(() => relay.close())).toEqual(texts.slice(20));
    expect(await bridgesOf(near)).toMatchObject([{ backlog: { dropped: 20 } }]);
  });

  it('stays connected to a broker that limits its rate, and loses no QoS 0 message there', async () => {
    const cloud = await start({});
    await new ApiClient(cloud).send('PUT /api/v1/tenants/default', {
      quotas: { messagesInPerSecondMax: 50 },
    });
    const near = await start({
      up: { url: `mqtt://127.0.0.1:${cloud.ports.tcp}`, topics, keepAliveSeconds: 3 },
    });
    await expectConnected(near, 1);
    const [writer, reader] = [await connect(near), await connect(cloud)];
    await reader.subscribe('plant7/#');
    const texts = Array.from({ length: 600 }, (_, at) => `${at}`.padStart(40));
    for (const text of texts) writer.post('site/rate', text);
    expect(await reader.receiveTexts(texts.length)).toEqual(texts);
    expect(await bridgesOf(near)).toMatchObject([{ connects: 1 }]);
  });

  it.skipIf(lacksProgram('mosquitto'))(
    'holds a message on which mosquitto disconnects, until the operator skips it',
    async ({ onTestFinished }) => {
      const mosquitto = new Mosquitto();
      onTestFinished(() => mosquitto.remove());
      await mosquitto.start(undefined, ['max_packet_size 4096']);
      const url = `mqtt://127.0.0.1:${mosquitto.ports.tcp}`;
      const near = await start({ up: { url, topics, version: '3.1.1', reconnectMinMs: 100 } });
      const [writer, reader] = [await connect(near), await connect(mosquitto)];
      await reader.subscribe('plant7/site/later', { qos: 1 });
      await writer.publish('site/large', Buffer.alloc(5_000), { qos: 1, retain: true });
      await writer.publish('site/later', 'passed', { qos: 1 });
      await reader.receive({ payload: 'passed' });
      await eventually(async () =>
        expect((await bridgesCommand(near)).stdout).toMatch(/topic site\/large.*"shoalmq bridges skip up"/s),
      );
      expect((await bridgesCommand(near, 'skip', 'up')).stdout).toContain('site/large');
      await eventually(async () =>
        expect(await bridgesOf(near)).toMatchObject([
          { backlog: { messages: 0 }, out: { dropped: { dead_letter: 1 } } },
        ]),
      );
    },
  );

  it('publishes its state at both brokers, also when its node stops or is killed', async () => {
    const url = `mqtt://127.0.0.1:${far.ports.tcp}`;
    const near = await start({ up: { url, topics, clientId: 'edge7', notifications: 'both' } });
    const watch = async (broker: Broker) => {
      await expectConnected(near, 1);
      const client = await connect(broker);
      await client.subscribe('$SYS/broker/connection/edge7/state', { qos: 1 });
      for (let text = '0'; text !== '1';) [text] = await client.receiveTexts(1);
      return client;
    };
    const there = await watch(far);
    await near.stop();
    await near.launch();
    await watch(near);
    expect(await there.receiveTexts(2)).toEqual(['0', '1']);
    await near.kill9();
    expect(await there.receiveTexts(1)).toEqual(['0']);
    await near.launch();
  });

  it('trusts the authorities of a folder', async () => {
    const caDir = fileOf('authorities');
    mkdirSync(caDir);
    symlinkSync(fileOf('ca.pem'), join(caDir, '0123abcd.0'));
    symlinkSync(fileOf('removed.pem'), join(caDir, '4567abcd.0'));
    const url = `mqtts://127.0.0.1:${far.ports.tls}`;
    await expectConnected(await start({ up: { url, topics, ...identity(), caFile: undefined, caDir } }), 1);
  });

  it('sends the retained messages of both sides when it first connects', async () => {
    const near = await start({});
    await (await connect(near)).publish('site/up', 'u', { qos: 1, retain: true });
    await (await connect(far)).publish('plant7/site/down', 'd', { qos: 1, retain: true });
    near.changed = bridgeSettings({ first: { url: `mqtt://127.0.0.1:${far.ports.tcp}`, topics } }, true);
    await near.restart();
    for (const [broker, topic] of [
      [far, 'plant7/site/up'],
      [near, 'site/down'],
    ] as const) {
      const client = await connect(broker, { version: 5 });
      await client.subscribe(topic, { qos: 1, rap: true });
      await client.receive({ topic, retain: true });
    }
  });

  it('offers its ALPN name and certificate, and trusts only the right server', async ({ onTestFinished }) => {
    const { ca, certFile, keyFile } = far.certificates;
    const seen = new Set();
    const options = { ca, cert: readFileSync(certFile), key: readFileSync(keyFile), requestCert: true };
    const server = tls.createServer({ ...options, ALPNProtocols: ['x-amzn-mqtt-ca'] }, socket => {
      socket.on('error', () => undefined);
      socket.once('data', () => {
        seen.add(`${socket.alpnProtocol} ${socket.getPeerCertificate().subject.CN}`);
        socket.destroy();
      });
    });
    const port = await freePort();
    server.listen(port, '127.0.0.1');
    onTestFinished(() => void server.close());
    const common = { url: `mqtts://127.0.0.1:${port}`, topics, ...identity() };
    const near = await start({
      aws: { ...common, alpn: 'x-amzn-mqtt-ca' },
      authority: { ...common, caFile: fileOf('other.pem') },
      name: { ...common, serverName: 'elsewhere.example' },
    });
    await eventually(async () =>
      expect((await bridgesOf(near)).map(({ problem }) => problem)).toEqual([
        expect.stringContaining('certificate'),
        expect.any(String),
        expect.stringContaining('altnames'),
      ]),
    );
    expect([...seen]).toEqual(['x-amzn-mqtt-ca device-7']);
  });

  it.skipIf(lacksProgram('chromium'))('shows in the dashboard', async ({ onTestFinished }) => {
    const cloud = await start({});
    const near = await start({
      cloud: { url: `mqtt://127.0.0.1:${cloud.ports.tcp}`, topics },
      away: { url: `mqtt://127.0.0.1:${await freePort()}`, topics },
    });
    await eventually(async () =>
      expect(await bridgesOf(near)).toMatchObject([{ state: 'disconnected' }, { state: 'connected' }]),
    );
    await (await connect(near)).publish('site/shown', '', { qos: 1 });
    const browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 1360, height: 600 } });
    page.setDefaultTimeout(DEADLINE_MS);
    const { stdout } = await runCli(['dashboard', '--set', `node.dataDir=${join(near.dataDir, 'data')}`]);
    await page.goto(/http\S+#login=\S+/.exec(stdout)![0]);
    await page.getByRole('link', { name: 'Bridges' }).click();
    const card = (name: string, hasText: RegExp) => page.getByRole('region', { name }).filter({ hasText });
    await card(
      'cloud',
      /^cloudconnected.*Sent1 message.*Backlog0 messages.*Droppednone since the counting beganread-only/,
    ).waitFor();
    await card('away', /^awaydisconnected.*ECONNREFUSED.*Sent0 messages.*Backlog1 message,/).waitFor();
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    if (folder !== undefined) await page.screenshot({ path: join(folder, 'bridges.png') });
  });

  it('is added, changed and removed by a reload, which leaves the others connected', async () => {
    const file = fileOf('reloaded.yaml');
    const bridge = (name: string, filter: string, more = '') =>
      `  ${name}:\n    url: mqtt://127.0.0.1:${far.ports.tcp}\n    topics: [{ filter: '${filter}', direction: out, qos: 1, remotePrefix: 'plant7/' }]\n${more}`;
    const write = (...others: string[]) =>
      writeFileSync(file, `bridges:\n${bridge('cloud', 'kept/#')}${others.join('')}`);
    write();
    const near = new Broker({ set: { 'admin.port': 0 } });
    const startArguments = near.startArguments.bind(near);
    near.startArguments = () => [...startArguments(), '--config', file];
    brokers.push(near);
    await near.start();
    const reload = async (count: number, ...others: string[]) => {
      write(...others);
      near.clearLog();
      near.process!.kill('SIGHUP');
      await eventually(() => expect(near.log()).toMatch(/configuration is (not )?reloaded/));
      await expectConnected(near, count);
    };
    const [writer, reader] = [await connect(near), await connect(far)];
    await reader.subscribe(['plant7/kept/+', 'plant7/one/+', 'plant7/two/+'], { qos: 1 });
    const expectPassed = async (blocked: string, passed: string) => {
      for (const topic of [blocked, passed]) await writer.publish(`${topic}/x`, '', { qos: 1 });
      await reader.receive({ topic: `plant7/${passed}/x` });
    };
    await expectPassed('one', 'kept');
    await reload(2, bridge('more', 'one/#'));
    await expectPassed('two', 'one');
    await reload(2, bridge('more', 'two/#'));
    await eventually(() => expect(near.log()).toContain('a bridge is connected'));
    await expectPassed('one', 'two');
    await reload(2, bridge('more', 'one/#', `    passwordFile: ${fileOf('none')}\n`));
    expect(near.log()).toContain('bridges.more.passwordFile');
    await expectPassed('one', 'two');
    await reload(1);
    await expectPassed('two', 'kept');
    expect(await bridgesOf(near)).toMatchObject([{ name: 'cloud', connects: 1 }]);
  });
});
