/**
 * Runs MQTT.js, Paho for Python and Paho C with their defaults against ShoalMQ and against mosquitto, which shows that each
 * scene is fair. A subscriber prints a line for each message, and a publisher sends each line of its input. Their
 * keep-alive is so long that no ping can bring a stuck message to light.
 */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import mqtt, { type MqttClient } from 'mqtt';
import { generate } from 'mqtt-packet';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { WebSocket } from 'ws';
import { Broker, freePort } from '../../support/e2e/broker.js';
import { until } from '../../support/e2e/deadline.js';
import { Mosquitto } from '../../support/long/bridge-rig.js';
import {
  httpRecipe,
  lacksStreamModule,
  listenerSettings,
  startNginx,
  streamRecipe,
} from '../../support/long/nginx.js';
import { lacksProgram } from '../../support/requirements.js';
import { RunningCommand } from '../../support/unit/program/cli/command.js';

const ROUTES = ['TCP', 'WebSocket', 'TCP through nginx', 'WebSocket through nginx'] as const;
const PROGRAMS = ['MQTT.js', 'Paho for Python', 'Paho C'] as const;
/** The publishers of MQTT.js send more than the broker's Receive Maximum of 1,024 without waiting. */
const BURST = { 'MQTT.js': 3000, 'Paho for Python': 300, 'Paho C': 50 };

type Urls = Record<(typeof ROUTES)[number], string>;

interface Run {
  readonly program: (typeof PROGRAMS)[number];
  readonly url: string;
  readonly version: 4 | 5;
  readonly qos: 1 | 2;
  readonly topic: string;
}

const urls = {} as Record<'ShoalMQ' | 'mosquitto', Urls>;
const cleanUps: (() => unknown)[] = [];
let folder: string;
let caFile: string;
/** The listeners of both WebSocket libraries that ping every second. */
let pingedUrls: string[];
let topics = 0;

async function behindNginx(broker: Broker, { dataDir, tcp, ws, proxied }: Backend): Promise<Urls> {
  const [httpPort, streamPort] = [await freePort(), await freePort()];
  const stream = streamRecipe(streamPort, proxied ?? tcp);
  const sections = [
    httpRecipe(broker.certificates, httpPort, ws),
    proxied === undefined ? stream.replace('proxy_protocol on;', '') : stream,
  ];
  const nginx = await startNginx(dataDir, sections.join('\n'), httpPort);
  cleanUps.push(() => nginx.kill());
  return {
    TCP: `tcp://127.0.0.1:${tcp}`,
    WebSocket: `ws://127.0.0.1:${ws}/mqtt`,
    'TCP through nginx': `tcp://127.0.0.1:${streamPort}`,
    'WebSocket through nginx': `wss://localhost:${httpPort}/mqtt`,
  };
}

interface Backend {
  readonly dataDir: string;
  readonly tcp: number;
  readonly ws: number;
  /** The port that reads PROXY headers. mosquitto 2.0 has none. */
  readonly proxied?: number;
}

async function startBrokers(): Promise<void> {
  const proxied = await freePort();
  const pinged = { default: await freePort(), ws: await freePort() };
  pingedUrls = Object.values(pinged).map(port => `ws://127.0.0.1:${port}/mqtt`);
  const broker = new Broker({
    transports: ['tcp', 'ws', 'tls'],
    set: {
      ...listenerSettings(),
      'listeners.pinged.kind': 'ws',
      'listeners.pinged.port': pinged.default,
      'listeners.pinged.pingSeconds': 1,
      'listeners.pinged-ws.kind': 'ws',
      'listeners.pinged-ws.library': 'ws',
      'listeners.pinged-ws.port': pinged.ws,
      'listeners.pinged-ws.pingSeconds': 1,
      'listeners.proxied.kind': 'tcp',
      'listeners.proxied.port': proxied,
      'listeners.proxied.proxyProtocol': true,
      // The import from mosquitto writes this value, which Paho for Python rejects in a CONNACK.
      'limits.packetBytesMax': 268_435_460,
      'admin.port': 0,
    },
  });
  cleanUps.push(() => broker.stop().then(() => broker.removeFiles()));
  await broker.start();
  caFile = broker.certificates.caFile;
  const { dataDir, ports } = broker;
  urls.ShoalMQ = await behindNginx(broker, { dataDir, tcp: ports.tcp!, ws: ports.ws!, proxied });
  const mosquitto = new Mosquitto();
  cleanUps.push(() => mosquitto.remove());
  await mosquitto.start(broker.certificates);
  const { tcp, ws } = mosquitto.ports;
  urls.mosquitto = await behindNginx(broker, { dataDir: mosquitto.directory, tcp: tcp!, ws: ws! });
}

function commandOf(role: 'subscribe' | 'publish', { program, url, version, qos, topic }: Run): string[] {
  const words = [role, url, `${version}`, `${qos}`, topic, caFile];
  const source = (name: string) => join(import.meta.dirname, '../../support/long/real-clients', name);
  if (program === 'MQTT.js') return [process.execPath, source('client.mjs'), ...words];
  if (program === 'Paho for Python') return [join(folder, 'venv/bin/python'), source('client.py'), ...words];
  const options = ['-c', url, '-V', version === 5 ? '5' : '311', '-q', `${qos}`, '-t', topic, '-k', '600'];
  const name = role === 'subscribe' ? 'paho_c_sub' : 'paho_c_pub';
  return ['stdbuf', '-oL', name, ...options, '-i', `paho-${topics}`, '--cafile', caFile];
}

function start(role: 'subscribe' | 'publish', run: Run): RunningCommand {
  const [file, ...args] = commandOf(role, run);
  const running = new RunningCommand(file!, args, folder);
  onTestFinished(() => running.kill());
  return running;
}

/** Connects the other party of a scene directly. */
async function counterpart({ TCP }: Urls): Promise<MqttClient> {
  const client = await mqtt.connectAsync(TCP, { reconnectPeriod: 0 });
  onTestFinished(() => client.endAsync(true));
  return client;
}

const numbered = (name: string, count: number) => Array.from({ length: count }, (_, at) => `${name} ${at}`);

/** Waits until `count` lines have come, and fails at once if the program ends. */
async function linesOf(running: RunningCommand, lines: () => string[], count: number): Promise<string[]> {
  await until(
    `${count} messages have come`,
    () => lines().length >= count || running.child.exitCode !== null,
  );
  expect(running.child.exitCode, running.stderr).toBeNull();
  return lines();
}

async function expectToReceive(direct: Urls, run: Run): Promise<void> {
  const writer = await counterpart(direct);
  const retained = numbered('retained', 20);
  const live = [...numbered('live', 100), 'large'.repeat(20_000), 'last'];
  await Promise.all(
    retained.map((text, at) => writer.publishAsync(`${run.topic}/${at}`, text, { qos: 1, retain: true })),
  );
  const reader = start('subscribe', { ...run, topic: `${run.topic}/#` });
  // With a wildcard, Paho C also prints what it does, and the topic before each payload.
  const lines = () => reader.stdout.match(/\b(retained \d+|live \d+|(large)+|last)(?=\n)/g) ?? [];
  expect((await linesOf(reader, lines, retained.length)).sort()).toEqual(retained.toSorted());
  for (const text of live) writer.publish(`${run.topic}/live`, text, { qos: 1 });
  expect((await linesOf(reader, lines, retained.length + live.length)).slice(retained.length)).toEqual(live);
}

async function expectToSend(direct: Urls, run: Run): Promise<void> {
  // The broker acknowledges a message for a persistent session only when it is stored, so the publisher gets ahead.
  const options = { clientId: `reader-${topics}`, clean: false, reconnectPeriod: 0 };
  const reader = await mqtt.connectAsync(direct.TCP, options);
  onTestFinished(() => reader.endAsync(true));
  const received: string[] = [];
  reader.on('message', (_, payload) => received.push(String(payload).trimEnd()));
  await reader.subscribeAsync(run.topic, { qos: 1 });
  const sent = numbered('reading', BURST[run.program]);
  const writer = start('publish', run);
  writer.child.stdin.write(`${sent.join('\n')}\n`);
  expect(await linesOf(writer, () => received, sent.length)).toEqual(sent);
}

/** A client that had reconnected would have got the retained message again. */
async function expectToOutlastPings(url: string, pings: number): Promise<void> {
  const writer = await counterpart(urls.ShoalMQ);
  const topic = `scene/${++topics}`;
  await writer.publishAsync(topic, 'first', { qos: 1, retain: true });
  const readers = PROGRAMS.map(program => start('subscribe', { program, url, version: 4, qos: 1, topic }));
  const linesOfAll = (count: number) =>
    Promise.all(readers.map(reader => linesOf(reader, () => reader.stdout.match(/\w+(?=\n)/g) ?? [], count)));
  await linesOfAll(1);
  // This socket is younger than the readers, so their pings precede its own.
  const bystander = new WebSocket(url, 'mqtt', { ca: readFileSync(caFile) });
  onTestFinished(() => bystander.terminate());
  await once(bystander, 'open');
  bystander.send(generate({ cmd: 'connect', clientId: 'bystander', keepalive: 600 }));
  for (let ping = 0; ping < pings; ping++) await once(bystander, 'ping');
  for (const [at, text] of ['second', 'third'].entries()) {
    await writer.publishAsync(topic, text, { qos: 1 });
    await linesOfAll(2 + at);
  }
  expect(await linesOfAll(3)).toEqual(PROGRAMS.map(() => ['first', 'second', 'third']));
}

const lacksAny =
  lacksProgram('mosquitto', 'nginx', 'openssl', 'python3', 'paho_c_sub', 'paho_c_pub', 'stdbuf') ||
  lacksStreamModule();

describe.skipIf(lacksAny)('real clients', { tags: 'long' }, () => {
  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoalmq-clients-'));
    cleanUps.push(() => rmSync(folder, { recursive: true }));
    execFileSync('python3', ['-m', 'venv', 'venv'], { cwd: folder });
    execFileSync('venv/bin/pip', ['install', '--quiet', 'paho-mqtt==2.2.0'], { cwd: folder });
    await startBrokers();
  });
  afterAll(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });

  it('outlast a ping every second', async () => {
    for (const url of pingedUrls) await expectToOutlastPings(url, 3);
  });

  it("outlast a ping of the manual's recipe for nginx", () =>
    expectToOutlastPings(urls.ShoalMQ['WebSocket through nginx'], 1));

  describe.each(PROGRAMS.flatMap(program => ROUTES.map(route => [program, route] as const)))(
    '%s over %s',
    (program, route) => {
      describe.each(['ShoalMQ', 'mosquitto'] as const)('with %s', name => {
        const runOf = (version: 4 | 5, qos: 1 | 2 = 1): Run => ({
          program,
          url: urls[name][route],
          version,
          qos,
          topic: `scene/${++topics}`,
        });

        it.each([4, 5] as const)('gets retained, live and large messages in version %i', version =>
          expectToReceive(urls[name], runOf(version)),
        );

        it.each([4, 5] as const)('publishes a burst at QoS 1 in version %i', version =>
          expectToSend(urls[name], runOf(version)),
        );

        // mosquitto refuses the QoS 2 messages beyond its Receive Maximum.
        if (name === 'ShoalMQ') it('publishes a burst at QoS 2', () => expectToSend(urls[name], runOf(5, 2)));
      });
    },
  );
});
