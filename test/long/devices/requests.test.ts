/** Asks real devices in clusters and from the dashboard. `SHOALMQ_SCREENSHOTS=FOLDER` saves the page. */
import { execFileSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import mqtt from 'mqtt';
import { chromium } from 'playwright-core';
import { describe, expect, it, onTestFinished } from 'vitest';
import { useNetnsCluster } from '../../support/cluster/netns/cluster.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { type Broker, useBroker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { BACKEND, ClusterHost, expectWhole, startAll, useCluster } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { blocks } from '../../support/markdown.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { RunningCommand } from '../../support/unit/program/cli/command.js';

const ASK = 'POST /api/v1/request';

/** Starts a device that echoes requests, and returns the function before whose call it holds them back. */
type StartDevice = (broker: Broker, version: 4 | 5, topic: string) => Promise<() => void>;

const startMqttJs: StartDevice = async (broker, protocolVersion, topic) => {
  const client = await mqtt.connectAsync(`mqtt://127.0.0.1:${broker.ports.tcp}`, {
    protocolVersion,
    reconnectPeriod: 0,
  });
  onTestFinished(() => client.endAsync(true));
  let release!: () => void;
  const released = new Promise<void>(done => (release = done));
  client.on('error', () => undefined);
  client.on('message', async (_, payload, { properties: { responseTopic, correlationData } = {} }) => {
    await released;
    client.publish(responseTopic ?? `${topic}/result`, payload, { properties: { correlationData } });
  });
  await client.subscribeAsync(topic);
  return release;
};

function installPaho(folder: string): StartDevice {
  execFileSync('python3', ['-m', 'venv', 'venv'], { cwd: folder });
  execFileSync('venv/bin/pip', ['install', '--quiet', 'paho-mqtt==2.2.0'], { cwd: folder });
  return async (broker, version, topic) => {
    const words = [
      resolve('test/support/long/real-clients/responder.py'),
      `${broker.ports.tcp}`,
      `${version}`,
      topic,
    ];
    const device = new RunningCommand(join(folder, 'venv/bin/python'), words, folder);
    onTestFinished(() => device.kill());
    await device.waitFor(/subscribed/);
    return () => void device.child.stdin!.write('\n');
  };
}

describe.skipIf(lacksProgram('python3'))('three nodes', () => {
  const hosts = useCluster();

  it('give each of 1,000 concurrent callers its own response or an error, while one is killed', async () => {
    const brokers = hosts.map(({ broker }) => broker);
    const [first, , killed] = brokers;
    const devices = [];
    for (const start of [startMqttJs, installPaho(first.dataDir)])
      for (const version of [4, 5] as const)
        for (const broker of brokers) {
          const topic = `devices/${devices.length}`;
          const fields = version === 4 && { responseTopic: `${topic}/result`, correlationField: 'id' };
          devices.push({ broker, body: { topic, ...fields }, release: await start(broker, version, topic) });
        }
    const pairs = devices.flatMap(device => brokers.map(asked => ({ device, asked })));
    const ask = ({ device, asked }, call: unknown, timeoutSeconds: number) =>
      new ApiClient(asked)
        .send(ASK, { ...device.body, payload: JSON.stringify({ call }), timeoutSeconds })
        .then(
          ({ status, body }) =>
            status === 200 ? JSON.parse(atob(body.payloadBase64)).call : `status ${status}`,
          () => 'cut off',
        );
    // The devices will respond to these requests first.
    expect(await Promise.all(pairs.map(pair => ask(pair, 'late', 1)))).toEqual(pairs.map(() => 'status 504'));

    const observer = await connect(first, { version: 5 });
    await observer.subscribe('devices/+');
    const plan = Array.from({ length: 1_000 }, (_, at) => pairs[at % pairs.length]);
    const calls = plan.map((pair, call) => ask(pair, call, 60));
    const early = Promise.race(calls).then(result => expect.unreachable(`a call has ended early: ${result}`));
    // Each call is offered a message with its own id in another tenant.
    const decoys = [];
    for (const _ of plan) {
      const { payload, properties } = await Promise.race([observer.receive(), early]);
      decoys.push({
        topic: properties.responseTopic,
        payload: JSON.stringify({ ...JSON.parse(`${payload}`), call: 'decoy' }),
        properties: { correlationDataBase64: properties.correlationData.toString('base64') },
      });
    }
    const body = { tenant: 'acme', messages: decoys };
    expect(await new ApiClient(first).status('POST /api/v1/publish/bulk', body)).toBe(200);
    await killed.kill9();
    for (const { release } of devices) release();

    const owed = plan.map(({ device, asked }, call) => {
      if (asked === killed) return 'cut off';
      return device.broker === killed ? 'status 504' : call;
    });
    expect(await Promise.all(calls)).toEqual(owed);
    expect(await first.metric('shoalmq_device_requests_waiting')).toBe(0);
  });
});

describe('a node without the mqtt module', () => {
  const brokers = useBrokers();

  it('passes a call on, and reports the death of the node that had it', async () => {
    const backend = await ClusterHost.make('a', undefined, BACKEND);
    const hosts = [backend, await ClusterHost.make('b', backend)];
    brokers.push(...hosts.map(({ broker }) => broker));
    await startAll(hosts);
    await expectWhole(hosts);
    const api = new ApiClient(backend.broker);
    await eventually(async () => expect(await api.status(ASK, { topic: 'lamp' })).toBe(404));
    const device = await connect(brokers[1]);
    await device.subscribe('lamp');
    const body = { topic: 'lamp', responseTopic: 'result', timeoutSeconds: 60 };
    const answered = api.send(ASK, body);
    await device.receive();
    device.post('result', 'on');
    expect((await answered).body).toMatchObject({ payloadBase64: btoa('on') });
    const lost = api.status(ASK, body);
    await device.receive();
    await brokers[1].kill9();
    expect(await lost).toBe(503);
  });
});

describe.skipIf(await lacksNamespaces())('a node that is cut off', () => {
  const cluster = useNetnsCluster({ 'cluster.disconnectUnserved': false });

  it('asks its own devices, and delivers no expired request after the cut', async () => {
    const [isolated, other] = cluster.nodes;
    const devices = {
      near: await connect(cluster.targetOf(isolated)),
      far: await connect(cluster.targetOf(other)),
    };
    for (const [topic, device] of Object.entries(devices)) await device.subscribe(topic);
    const ask = (topic: string, payload: string, timeoutSeconds: number) =>
      isolated.ask('POST', '/api/v1/request', { topic, payload, responseTopic: 'result', timeoutSeconds });
    const expectResponse = async (topic: 'near' | 'far') => {
      const call = ask(topic, 'current', 60);
      expect(await devices[topic].receiveTexts(1)).toEqual(['current']);
      devices[topic].post('result', topic);
      expect(await call).toMatchObject({ payloadBase64: btoa(topic) });
    };
    await expectResponse('far');
    await cluster.isolate([isolated]);
    await expect(ask('far', 'expired', 1)).rejects.toThrow(/with (404|504)/);
    await expectResponse('near');
    await cluster.network.heal();
    await expectWhole(cluster.nodes);
    await devices.far.subscribe('after-the-cut');
    await expectResponse('far');
  });
});

describe.skipIf(lacksProgram('chromium'))('the dashboard', () => {
  const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });

  it("asks the manual's device and one of MQTT 3, and shows an error in place of an old response", async () => {
    const api = new ApiClient(broker);
    const program = blocks('docs/delayed.md', 'js')[0].replace('1883', `${broker.ports.tcp}`);
    const lamp = new RunningCommand(process.execPath, ['--input-type=module', '-e', program], '.');
    onTestFinished(() => lamp.kill());
    await eventually(async () => expect(await api.status(ASK, { topic: 'devices/lamp/get' })).toBe(200));
    (await startMqttJs(broker, 4, 'meter'))();
    const browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 1200, height: 900 } });
    page.setDefaultTimeout(DEADLINE_MS);
    await page.goto(api.url + (await api.send('POST /api/v1/login-links')).body.path);
    await page.getByRole('link', { name: 'Ask a device' }).click();
    const response = page.getByRole('region', { name: 'Response' });
    const send = async (topic: string) => {
      await page.getByLabel('Topic', { exact: true }).fill(topic);
      await page.getByRole('button', { name: 'Send' }).click();
    };
    await send('devices/lamp/get');
    await response.getByText('on', { exact: true }).waitFor();

    await page.getByLabel('Payload', { exact: true }).fill('{"note": "<b>bold</b>"}');
    await page.getByLabel('How the device responds').selectOption('topic');
    await page.getByLabel('Response topic', { exact: true }).fill('meter/result');
    await page.getByLabel('JSON field').fill('id');
    await send('meter');
    await response.getByText('<b>bold</b>').waitFor();
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    if (folder !== undefined) await page.screenshot({ path: join(folder, 'request.png') });

    const plug = await connect(broker, { version: 4 });
    await plug.subscribe('plug');
    await page.getByLabel('JSON field').fill('');
    await page.getByLabel('Ignore retained messages').check();
    await send('plug');
    await plug.receive();
    plug.post('meter/result', 'a periodic status', { retain: true });
    plug.post('meter/result', 'switched on');
    await response.getByText('switched on').waitFor();

    await send('nobody');
    expect(await page.getByRole('alert').textContent()).toContain('No connected client');
    expect(await response.textContent()).not.toContain('switched on');
  });
});
