/** `npm run perf -- retained`: the CPU time and the memory of retained values that go to many live subscribers. */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { generate, type Packet } from 'mqtt-packet';
import { describeMachine, machineLine } from './machine.js';
import { positive } from './options.js';
import { anonymousBytesOf, cpuSecondsOf } from './process-usage.js';
import { alignedTable, formatNumber } from './report.js';
import { median } from './statistics.js';
import { ROOT, type Running, startTarget } from './targets.js';

const UPDATES = 5;
/** The broker's work for a retained message goes on after its delivery, and this pause includes it. */
const PAUSE_MS = 2000;
const LOOK_MS = 50;
const DELIVERY_MS_MAX = 60_000;

interface Options {
  readonly topics: number;
  readonly subscribers: number;
  readonly rounds: number;
  readonly with?: string;
}

interface Cost {
  readonly cpuUs: number;
  readonly peakMib: number;
}

async function ask(socket: Socket, packet: Packet): Promise<void> {
  socket.write(generate(packet));
  await once(socket, 'data');
}

async function play(
  { pids: [pid], tcpPorts: [port] }: Running,
  sockets: Socket[],
  options: Options,
): Promise<Cost> {
  const { topics, subscribers } = options;
  let missingBytes = 0;
  let peakBytes = 0;
  for (let at = 0; at <= subscribers; at++) {
    const socket = connect(port!, '127.0.0.1');
    sockets.push(socket);
    await ask(socket, { cmd: 'connect', clientId: `client-${at}` });
    if (at === 0) continue;
    await ask(socket, { cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'plant/#', qos: 0 }] });
    socket.on('data', ({ length }) => (missingBytes -= length));
  }
  const watch = async (ms: number, isDone: () => boolean) => {
    for (const endMs = performance.now() + ms; !isDone() && performance.now() < endMs; await sleep(LOOK_MS))
      peakBytes = Math.max(peakBytes, anonymousBytesOf(pid!));
  };
  const update = async (payload: string) => {
    const value = { cmd: 'publish', payload, qos: 0, dup: false, retain: true } as const;
    const bytes = Buffer.concat(
      Array.from({ length: topics }, (_, at) => generate({ ...value, topic: `plant/line/tag${at}` })),
    );
    missingBytes += bytes.length * subscribers;
    sockets[0]!.write(bytes);
    await watch(DELIVERY_MS_MAX, () => missingBytes <= 0);
    await watch(PAUSE_MS, () => false);
    if (missingBytes !== 0)
      throw new Error(`The subscribers' input differs by ${-missingBytes} bytes from what was sent.`);
  };
  await update('warm');
  const beforeSeconds = cpuSecondsOf(pid!);
  for (let at = 0; at < UPDATES; at++) await update(`${at}`);
  const cpuUs = (1e6 * (cpuSecondsOf(pid!) - beforeSeconds)) / (UPDATES * topics * subscribers);
  return { cpuUs, peakMib: peakBytes / 2 ** 20 };
}

async function measure(root: string, options: Options): Promise<Cost> {
  const server = await startTarget('shoalmq', { root });
  const sockets: Socket[] = [];
  try {
    return await play(server, sockets, options);
  } finally {
    for (const socket of sockets) socket.destroy();
    await server.stop();
  }
}

export async function measureRetained(args: readonly string[]): Promise<void> {
  const options = new Command('perf retained')
    .description('A gateway without a will retains values at QoS 0, and each subscriber gets all of them.')
    .option('--topics <n>', 'retained values', positive, 5000)
    .option('--subscribers <n>', 'connected subscribers', positive, 100)
    .option('--rounds <n>', 'runs on each build', positive, 3)
    .option('--with <directory>', 'another checkout, built, that alternates with this one')
    .parse(args, { from: 'user' })
    .opts<Options>();
  const machine = machineLine(describeMachine());
  const builds = [{ name: 'this', root: ROOT, costs: [] as Cost[] }];
  if (options.with !== undefined) builds.push({ name: 'other', root: path.resolve(options.with), costs: [] });
  for (let round = 1; round <= options.rounds; round++)
    for (const { name, root, costs } of builds) {
      const cost = await measure(root, options);
      costs.push(cost);
      process.stderr.write(
        `round ${round}, ${name}: ${cost.cpuUs.toFixed(2)} µs, ${cost.peakMib.toFixed(0)} MiB\n`,
      );
    }
  const lines = builds.map(({ name, costs }) => [
    name,
    median(costs.map(({ cpuUs }) => cpuUs)).toFixed(2),
    formatNumber(median(costs.map(({ peakMib }) => peakMib))),
  ]);
  const head = ['build', 'µs of CPU for a delivery', 'peak anonymous MiB'];
  process.stdout.write(`${machine}\n\n${alignedTable(head, [0], lines)}\n`);
}
