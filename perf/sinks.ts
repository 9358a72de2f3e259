/**
 * `npm run perf -- sinks`: the rate at which a lone node gets QoS 1 messages into a target that answers late, beside an MQTT.js
 * subscriber with the same library (sink-subscriber.ts); and the memory and the rate with which it drains a large backlog.
 * A rate counts from the first PUBLISH until the target has the last message.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync } from 'node:fs';
import { createServer as createHttpServer } from 'node:http';
import { type AddressInfo, connect, createServer } from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import mqtt from 'mqtt';
import { generate } from 'mqtt-packet';
import { describeMachine, machineLine } from './machine.js';
import { positive } from './options.js';
import { alignedTable, formatNumber } from './report.js';
import { median } from './statistics.js';
import { freePort, ROOT, startServer } from './targets.js';

interface Options {
  readonly url: readonly string[];
  readonly messages: number;
  readonly rounds: number;
  readonly backlog?: number;
  readonly badRecords?: true;
  readonly delayMs: number;
  readonly relayPort: number;
}

const PUBLISHERS = 20;
const WINDOW = 100;
const PAYLOAD = JSON.stringify({ celsius: 21.5, humidity: 48.25, pressure: 1013.25, state: 'ok' });
/** Each window has one message to a topic that ends like this. */
const BAD_TOPIC = '50/telemetry';
const POLL_MS = 100;

const print = (line: string): void => void process.stdout.write(`${line}\n`);

/** Passes connections on to a target, and delays everything that goes there. Returns the target's URL through the relay. */
async function openRelay(text: string, { relayPort, delayMs }: Options) {
  const url = new URL(text);
  const [host, port] = [url.hostname, Number(url.port)];
  const server = createServer({ noDelay: true }, near => {
    const far = connect({ host, port, noDelay: true });
    near.on('data', bytes => setTimeout(() => far.write(bytes), delayMs));
    far.pipe(near);
    for (const socket of [near, far])
      socket.on('error', () => undefined).on('close', () => [near, far].map(one => one.destroy()));
  });
  url.host = `127.0.0.1:${relayPort}`;
  const open = () => once(server.listen(relayPort, '127.0.0.1'), 'listening');
  return { url: url.href, open, close: () => server.close() };
}

async function startBroker(settings: readonly string[]) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'shoalmq-perf-sinks-'));
  const [port, metricsPort] = [await freePort(), await freePort()];
  const own = [
    `listeners.tcp.port=${port}`,
    'listeners.ws.enabled=false',
    `metrics.port=${metricsPort}`,
    'admin.enabled=false',
  ];
  const args = [
    path.join(ROOT, 'dist/cli.js'),
    'start',
    ...[...own, ...settings].flatMap(one => ['--set', one]),
  ];
  const server = await startServer(directory, {
    command: process.execPath,
    args,
    awaits: [port, metricsPort],
  });
  const metric = async (name: string) => {
    const lines = (await (await fetch(`http://127.0.0.1:${metricsPort}/metrics`)).text()).split('\n');
    return lines
      .filter(line => line.startsWith(name))
      .reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
  };
  const memoryMib = () =>
    Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) / 1024;
  return { ...server, port, metric, memoryMib };
}

function bridgeSettings(url: string, ...more: readonly string[]): string[] {
  return [`url=${url}`, 'topics=[{filter: "plant/#"}]', ...more].map(one => `bridges.sink.${one}`);
}

/** Resolves when all messages are acknowledged. Each publisher has a window of packets to different topics under way. */
async function publish(port: number, messages: number): Promise<void> {
  const one = async (at: number) => {
    const packets = Array.from({ length: WINDOW }, (_, id) => {
      const topic = `plant/${at * WINDOW + id}/telemetry`;
      return generate({
        cmd: 'publish',
        topic,
        payload: PAYLOAD,
        qos: 1,
        messageId: id + 1,
        retain: false,
        dup: false,
      });
    });
    const window = Buffer.concat(packets);
    const socket = connect(port, '127.0.0.1');
    socket.write(generate({ cmd: 'connect', clientId: `device-${at}`, username: 'device' }));
    // CONNACK and PUBACK have four bytes each.
    let awaitedBytes = 4;
    let left = messages / PUBLISHERS;
    for await (const bytes of socket) {
      awaitedBytes -= bytes.length;
      if (awaitedBytes > 0) continue;
      if (left <= 0) return;
      left -= WINDOW;
      awaitedBytes = 4 * WINDOW;
      socket.write(window);
    }
    throw new Error('the broker has closed a connection');
  };
  await Promise.all(Array.from({ length: PUBLISHERS }, (_, at) => one(at)));
}

/** Returns the messages a second of the second of two equal runs. `stored` counts those that the target has. */
async function rateOf(port: number, messages: number, stored: () => Promise<number>): Promise<number> {
  let rate = 0;
  for (const total of [messages, 2 * messages]) {
    const startedMs = performance.now();
    await publish(port, messages);
    while ((await stored()) < total) await sleep(POLL_MS);
    rate = (1_000 * messages) / (performance.now() - startedMs);
  }
  return rate;
}

async function measureBridge(url: string, { messages }: Options): Promise<number> {
  const broker = await startBroker(bridgeSettings(url));
  return rateOf(broker.port, messages, () => broker.metric('shoalmq_bridge_messages_total')).finally(
    broker.stop,
  );
}

async function measureBadRecords(url: string, messages: number): Promise<string> {
  const broker = await startBroker(bridgeSettings(url));
  let lagSeconds = 0;
  const finished = async () => {
    lagSeconds = Math.max(lagSeconds, await broker.metric('shoalmq_bridge_rejection_lag_seconds'));
    return (
      (await broker.metric('shoalmq_bridge_messages_total')) +
      (await broker.metric('shoalmq_dead_letters_messages'))
    );
  };
  const rate = await rateOf(broker.port, messages, finished).finally(broker.stop);
  return `${formatNumber(rate)} messages a second; the sink reported a lag of up to ${formatNumber(lagSeconds)} s`;
}

async function measureSubscriber(url: string, { messages }: Options): Promise<number> {
  const broker = await startBroker(['limits.queueMessagesMax=1000000', `limits.queueBytesMax=${2 ** 30}`]);
  const child = fork(new URL('./sink-subscriber.js', import.meta.url), [String(broker.port), url]);
  let stored = 0;
  await once(child, 'message');
  child.on('message', count => (stored = Number(count)));
  return rateOf(broker.port, messages, async () => stored).finally(() => {
    child.kill();
    return broker.stop();
  });
}

/** The relay opens only when the backlog is complete. Meanwhile another persistent session gets a message at each poll. */
async function measureBacklog(
  relay: Awaited<ReturnType<typeof openRelay>>,
  messages: number,
): Promise<string> {
  const limits = [
    `queueMessagesMax=${messages}`,
    `queueBytesMax=${2 ** 36}`,
    'reconnectMinMs=100',
    'reconnectMaxMs=100',
  ];
  const broker = await startBroker(bridgeSettings(relay.url, ...limits));
  const other = await mqtt.connectAsync({ port: broker.port, clientId: 'other', clean: false });
  await other.subscribeAsync('other', { qos: 1 });
  const [memory, latencies] = [[] as number[], [] as number[]];
  const watch = async (isOver: () => boolean | Promise<boolean>) => {
    while (!(await isOver())) {
      const startedMs = performance.now();
      await Promise.all([
        new Promise(done => other.once('message', done)),
        other.publishAsync('other', '', { qos: 1 }),
      ]);
      latencies.push(performance.now() - startedMs);
      memory.push(broker.memoryMib());
      await sleep(POLL_MS);
    }
  };
  let isPublished = false;
  await Promise.all([
    publish(broker.port, messages).then(() => (isPublished = true)),
    watch(() => isPublished),
  ]);
  const filled = memory.length;
  await relay.open();
  const startedMs = performance.now();
  await watch(async () => (await broker.metric('shoalmq_bridge_messages_total')) >= messages);
  const rate = (1_000 * messages) / (performance.now() - startedMs);
  await other.endAsync();
  await broker.stop();
  const [early, full, most] = [memory[Math.floor(filled / 5)]!, memory[filled - 1]!, Math.max(...memory)].map(
    Math.round,
  );
  return (
    `drained at ${formatNumber(rate)} a second; ${early} MiB after a fifth of the filling, ${full} MiB when full, ${most} MiB at most; ` +
    `another session's message took ${formatNumber(median(latencies))} ms in the median and ${formatNumber(Math.max(...latencies))} ms at most`
  );
}

function parse(args: readonly string[]): Options {
  return new Command('npm run perf -- sinks')
    .description(
      'Measures bridges to HTTP, PostgreSQL and Kafka. It writes millions of records, so use servers that you can discard.',
    )
    .option('--url <urls...>', 'the targets, each with its port; "http" is a server of this program', [
      'http',
    ])
    .option('--messages <n>', 'the messages of one run, a multiple of 2000', positive, 200_000)
    .option('--rounds <n>', 'the runs of which the median is taken', positive, 3)
    .option('--backlog <n>', 'measures a backlog of this many messages instead', positive)
    .option('--bad-records', 'measures an HTTP server that rejects one record in a hundred instead')
    .option('--delay-ms <n>', 'the time by which a relay delays each request', positive, 20)
    .option(
      '--relay-port <n>',
      'the port of that relay, which Kafka must advertise as its own',
      positive,
      19_092,
    )
    .parse(args, { from: 'user' })
    .opts<Options>();
}

export async function measureSinks(args: readonly string[]): Promise<void> {
  const options = parse(args);
  const http = createHttpServer(async (request, response) => {
    const records = (await json(request).catch(() => [])) as { topic: string }[];
    if (options.badRecords && records.some(({ topic }) => topic.endsWith(BAD_TOPIC)))
      response.statusCode = 422;
    response.end();
  });
  await once(http.listen(0, '127.0.0.1'), 'listening');
  print(machineLine(describeMachine()));
  const rows = [['target', 'bridge, messages/s', 'MQTT.js subscriber', 'ratio']];
  for (const given of options.url) {
    const name = given.split(':')[0]!;
    const relay = await openRelay(
      given === 'http' ? `http://127.0.0.1:${(http.address() as AddressInfo).port}` : given,
      options,
    );
    if (options.backlog !== undefined) print(`${name}: ${await measureBacklog(relay, options.backlog)}`);
    else if (options.badRecords) {
      await relay.open();
      print(`${name}: ${await measureBadRecords(relay.url, options.messages)}`);
    } else {
      await relay.open();
      const [ours, theirs] = [[] as number[], [] as number[]];
      for (let round = 1; round <= options.rounds; round++) {
        ours.push(await measureBridge(relay.url, options));
        theirs.push(await measureSubscriber(relay.url, options));
        print(`${name}, round ${round}: ${formatNumber(ours.at(-1)!)} and ${formatNumber(theirs.at(-1)!)}`);
      }
      rows.push([name, ...[median(ours), median(theirs), median(ours) / median(theirs)].map(formatNumber)]);
    }
    relay.close();
  }
  http.close();
  if (rows.length > 1) print(alignedTable(rows[0]!, [0], rows.slice(1)));
}
