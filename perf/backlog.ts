/**
 * `npm run perf -- backlog` fills the queue of an absent client with QoS 1 messages, and lets the client read them.
 * The clients work on bytes, so that they leave the cores to the nodes.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import path from 'node:path';
import { Command } from 'commander';
import { generate } from 'mqtt-packet';
import { startCluster } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { whenLinked } from './measurement.js';
import { positive } from './options.js';
import { cpuSecondsOf } from './process-usage.js';
import { alignedTable, formatNumber } from './report.js';
import { median } from './statistics.js';
import { makeSessions } from './stored.js';
import { buildNative, ROOT } from './targets.js';

const TOPIC = 'backlog';
const IN_FLIGHT_MAX = 1000;
const ACK_BYTES = 4;
const SILENCE_MS = 60_000;
const SETTINGS = ['limits.queueMessagesMax=10000000', 'limits.queueBytesMax=16GiB'];

interface Options {
  readonly messages: number;
  readonly bytes: number;
  readonly nodes: number;
  readonly rounds: number;
  readonly with?: string;
}

/** Returns a PUBLISH, and the position of its packet id. The number of the message follows that id. */
function templateOf(bytes: number): { readonly packet: Buffer; readonly idAt: number } {
  const flags = { qos: 1, messageId: 1, retain: false, dup: false } as const;
  const packet = generate({ cmd: 'publish', topic: TOPIC, payload: Buffer.alloc(bytes, 'x'), ...flags });
  return { packet, idAt: packet.length - bytes - 2 };
}

async function open(port: number, clientId: string, clean: boolean): Promise<Socket> {
  const socket = connect(port, '127.0.0.1').setNoDelay();
  socket.setTimeout(SILENCE_MS, () => socket.destroy(new Error(`the client ${clientId} gets no answer`)));
  socket.write(generate({ cmd: 'connect', clientId, protocolId: 'MQTT', protocolVersion: 4, clean }));
  await once(socket, 'readable');
  if (socket.read(ACK_BYTES)?.[3] !== 0) throw new Error(`the client ${clientId} was refused`);
  return socket;
}

async function fill(port: number, { messages, bytes }: Options): Promise<void> {
  const { packet, idAt } = templateOf(bytes);
  const socket = await open(port, 'publisher', true);
  let [sent, receivedBytes] = [0, 0];
  const send = (): void => {
    const count = Math.min(messages, Math.floor(receivedBytes / ACK_BYTES) + IN_FLIGHT_MAX) - sent;
    const packets = Buffer.alloc(count * packet.length, packet);
    for (let at = idAt; at < packets.length; at += packet.length) {
      packets.writeUInt16BE(1 + (sent % 65_535), at);
      packets.writeUInt32BE(sent++, at + 2);
    }
    socket.write(packets);
  };
  send();
  for await (const chunk of socket) {
    receivedBytes += chunk.length;
    if (receivedBytes === messages * ACK_BYTES) return;
    send();
  }
  throw new Error('the publisher was disconnected');
}

/** Reads all messages, and throws unless each arrives once and in order. */
async function drain(port: number, { messages, bytes }: Options): Promise<void> {
  const { packet, idAt } = templateOf(bytes);
  const socket = await open(port, 'device-0', false);
  let received = 0;
  let rest = Buffer.alloc(0);
  for await (const chunk of socket) {
    const input = Buffer.concat([rest, chunk]);
    const count = Math.floor(input.length / packet.length);
    const acks = Buffer.alloc(count * ACK_BYTES, Uint8Array.of(0x40, 2, 0, 0));
    for (let i = 0, at = idAt; i < count; i++, at += packet.length) {
      if (input.readUInt32BE(at + 2) !== received++) throw new Error(`message ${received} is missing`);
      acks.writeUInt16BE(input.readUInt16BE(at), i * ACK_BYTES + 2);
    }
    if (received === messages) return;
    socket.write(acks);
    rest = input.subarray(count * packet.length);
  }
  throw new Error('the subscriber was disconnected');
}

/** Returns the MB a second and the µs of CPU for a message, first of filling and then of draining. */
async function measureOnce(root: string, options: Options): Promise<number[]> {
  const { messages, bytes, nodes } = options;
  const cluster = await startCluster(nodes, { root }, SETTINGS);
  const cpuSeconds = (): number => cluster.pids.reduce((sum, pid) => sum + cpuSecondsOf(pid), 0);
  try {
    if (nodes > 1) await whenLinked(cluster);
    await makeSessions(cluster.ports[0]!, 1, () => TOPIC);
    const figures: number[] = [];
    for (const step of [fill, drain]) {
      process.stderr.write(`${step.name} on ${root}\n`);
      const [beganMs, cpuBefore] = [performance.now(), cpuSeconds()];
      await step(cluster.ports[0]!, options);
      const tookMs = performance.now() - beganMs;
      figures.push((messages * bytes) / 1000 / tookMs, (1e6 * (cpuSeconds() - cpuBefore)) / messages);
    }
    return figures;
  } finally {
    await cluster.stop();
  }
}

export async function measureBacklog(args: readonly string[]): Promise<void> {
  const options = new Command('perf backlog')
    .description('Fills the queue of an absent client, and lets the client read it.')
    .option('--messages <n>', 'of the backlog', positive, 300_000)
    .option('--bytes <n>', 'of a payload, at least 4', positive, 1000)
    .option('--nodes <n>', 'of the cluster', positive, 1)
    .option('--rounds <n>', 'runs of each checkout', positive, 3)
    .option('--with <directory>', 'another checkout, built, which takes turns with this one')
    .parse(args, { from: 'user' })
    .opts<Options>();
  buildNative();
  const machine = machineLine(describeMachine());
  const roots = options.with === undefined ? [ROOT] : [ROOT, path.resolve(options.with)];
  const runs = roots.map((): number[][] => []);
  for (let round = 0; round < options.rounds; round++)
    for (const [at, root] of roots.entries()) runs[at]!.push(await measureOnce(root, options));
  const rows = runs.map((all, at) => [
    at === 0 ? 'this' : 'other',
    ...all[0]!.map((_, column) => formatNumber(median(all.map(figures => figures[column]!)))),
  ]);
  const head = ['checkout', 'fill MB/s', 'CPU µs/message', 'drain MB/s', 'CPU µs/message'];
  process.stdout.write(`${machine}\n\n${alignedTable(head, [0], rows)}\n`);
}
