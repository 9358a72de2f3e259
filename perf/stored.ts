/**
 * `npm run perf -- stored` measures the memory and disk of stored data. Clients subscribe with a persistent session and
 * disconnect, messages are queued for them, and other messages are retained. Memory is that of the process after a
 * start, without mapped files. At the end, all data is moved to another group of stores.
 */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { generate, parser } from 'mqtt-packet';
import { ClusterNode } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { alignedTable, formatNumber } from './report.js';
import { ROOT } from './targets.js';

const CLIENTS_AT_ONCE = 64;
const ANSWER_MS = 60_000;
const PAYLOAD = Buffer.alloc(100, 'x');
const WIDE_ROUNDS = 6;
const IN_FLIGHT_MAX = 500;
/** A garbage collection has had time to run after this wait. */
const SETTLE_MS = 5_000;

/** Sends packets one after the other; resolves when the last has had its answer. */
export class Client {
  readonly socket: Socket;
  private wake: () => void = () => undefined;
  private failure: string | undefined;
  private owed = 0;
  private readonly clientId: string;

  constructor(port: number, clientId: string, clean: boolean, onMessage?: (payload: Buffer) => void) {
    this.clientId = clientId;
    this.socket = connect(port, '127.0.0.1').setNoDelay();
    const reader = parser({ protocolVersion: 4 });
    reader.on('packet', packet => {
      if (packet.cmd === 'publish' && onMessage !== undefined) {
        onMessage(packet.payload as Buffer);
        this.socket.write(generate({ cmd: 'puback', messageId: packet.messageId! }));
      }
      if (packet.cmd === 'connack' && packet.returnCode !== 0) return this.fail('was refused');
      this.owed--;
      this.wake();
    });
    this.socket.on('data', (data: Buffer) => reader.parse(data));
    this.socket.on('error', error => this.fail(`has failed: ${error.message}`));
    this.socket.once('close', () => this.fail('was disconnected'));
    this.send({ cmd: 'connect', clientId, protocolId: 'MQTT', protocolVersion: 4, clean });
  }

  send(packet: Parameters<typeof generate>[0]): void {
    this.owed++;
    this.socket.write(generate(packet));
  }

  /** Counts one message of QoS 1 as an outstanding answer. */
  expectMessage(): void {
    this.owed++;
  }

  /** Waits until at most the given number of answers is outstanding. */
  async atMost(owed: number): Promise<void> {
    while (this.owed > owed) {
      if (this.failure !== undefined) throw new Error(`the client ${this.clientId} ${this.failure}`);
      const timer = setTimeout(() => this.fail(`got no answer in ${ANSWER_MS / 1000} s`), ANSWER_MS);
      await new Promise<void>(done => (this.wake = done));
      clearTimeout(timer);
    }
  }

  end(): void {
    this.socket.end(generate({ cmd: 'disconnect' }));
  }

  private fail(reason: string): void {
    this.failure ??= reason;
    this.wake();
  }
}

export const topicOf = (device: number) => `site/${device % 100}/device/${device}/command`;

/** Visits the devices 0 to `count` - 1, a bounded number at a time. */
export async function forEachDevice(count: number, visit: (device: number) => Promise<void>): Promise<void> {
  let next = 0;
  const work = async () => {
    while (next < count) await visit(next++);
  };
  await Promise.all(Array.from({ length: CLIENTS_AT_ONCE }, work));
}

export function makeSessions(port: number, count: number, topic = topicOf): Promise<void> {
  return forEachDevice(count, async device => {
    const client = new Client(port, `device-${device}`, false);
    client.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: topic(device), qos: 1 }] });
    await client.atMost(0);
    client.end();
  });
}

export async function publish(
  port: number,
  count: number,
  topic: (at: number) => string,
  retain: boolean,
): Promise<void> {
  const client = new Client(port, 'publisher', true);
  for (let at = 0; at < count; at++) {
    const messageId = 1 + (at % 65_535);
    client.send({
      cmd: 'publish',
      topic: topic(at),
      payload: PAYLOAD,
      qos: 1,
      messageId,
      retain,
      dup: false,
    });
    await client.atMost(IN_FLIGHT_MAX);
  }
  await client.atMost(0);
  client.end();
}

/** The footprint of a node that has just started with all the stored data. */
export async function memoryBytes(node: ClusterNode): Promise<number> {
  await sleep(SETTLE_MS);
  const status = readFileSync(`/proc/${node.pid}/status`, 'utf8');
  const kibibytes = [...status.matchAll(/^Rss(?:Anon|Shmem):\s+(\d+)/gm)].map(([, digits]) => Number(digits));
  return 1024 * kibibytes.reduce((sum, one) => sum + one, 0);
}

export function diskBytes(directory: string): number {
  return Number(execFileSync('du', ['-s', '--block-size=1', directory], { encoding: 'utf8' }).split('\t')[0]);
}

/** Publishes to a topic of all sessions, while another client keeps publishing to a stored session of its own. */
async function measureWide(port: number, count: number): Promise<void> {
  await makeSessions(port, count + 1, device => (device < count ? 'all' : 'other'));
  const [wide, other] = [new Client(port, 'wide', false), new Client(port, 'other', true)];
  const timed = async (client: Client, topic: string, qos: 1 | 2 = 1) => {
    const beganMs = performance.now();
    client.send({ cmd: 'publish', topic, payload: PAYLOAD, qos, messageId: 1, retain: false, dup: false });
    await client.atMost(0);
    if (qos === 2) client.send({ cmd: 'pubrel', messageId: 1 });
    await client.atMost(0);
    return performance.now() - beganMs;
  };
  const rows: string[][] = [];
  while (rows.length < WIDE_ROUNDS) {
    let [wideMs, longestMs] = [0, 0];
    const qos = rows.length % 2 === 0 ? 1 : 2;
    void timed(wide, 'all', qos).then(ms => (wideMs = ms));
    while (wideMs === 0) longestMs = Math.max(longestMs, await timed(other, 'other'));
    rows.push([qos, wideMs, longestMs].map(formatNumber));
  }
  for (const client of [wide, other]) client.end();
  process.stdout.write(
    `${alignedTable(['QoS', 'ms until acknowledged', 'longest ms of the other'], [], rows)}\n`,
  );
}

export async function measureStored(args: readonly string[]): Promise<void> {
  const {
    count,
    retained = count,
    queued,
    nodes: size,
    wide,
  } = new Command('perf stored')
    .option('--count <n>', 'sessions', Number, 20_000)
    .option('--queued <n>', 'messages that wait for each', Number, 10)
    .option('--retained <n>', 'retained messages; default: as many as sessions', Number)
    .option('--nodes <n>', 'of the cluster; one of them is measured', Number, 1)
    .option('--wide', 'instead: how long a message takes that all sessions subscribe to')
    .parse(args, { from: 'user' })
    .opts<{ count: number; queued: number; retained?: number; nodes: number; wide?: true }>();
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-stored-'));
  const nodes = await ClusterNode.make(directory, size, () => [
    'storage.groups=[gold]',
    'admin.enabled=true',
  ]);
  const node = nodes.at(-1)!;
  const dataDir = path.join(directory, String(size - 1));
  const rows: string[][] = [];
  let moved = '';
  try {
    await Promise.all(nodes.map(one => one.start()));
    if (wide) return await measureWide(node.port, count);
    let memory = await memoryBytes(node);
    let disk = diskBytes(dataDir);
    const step = async (what: string, things: number, work: Promise<void>) => {
      process.stderr.write(`${formatNumber(things)} × ${what}\n`);
      await work;
      await node.stop();
      const startMs = await node.start();
      const [memoryNow, diskNow] = [await memoryBytes(node), diskBytes(dataDir)];
      const each = [(memoryNow - memory) / things, (diskNow - disk) / things];
      rows.push([what, ...[things, ...each, startMs / 1000].map(formatNumber)]);
      [memory, disk] = [memoryNow, diskNow];
    };
    await step('persistent session with one subscription', count, makeSessions(node.port, count));
    const toDevices = publish(node.port, count * queued, at => topicOf(at % count), false);
    await step(`message of ${PAYLOAD.length} bytes that waits for a session`, count * queued, toDevices);
    const states = publish(node.port, retained, at => `site/${at}/state`, true);
    await step(`retained message of ${PAYLOAD.length} bytes`, retained, states);
    const set = ['--set', `node.dataDir=${dataDir}`];
    const beganMs = performance.now();
    execFileSync(
      process.execPath,
      [path.join(ROOT, 'dist', 'cli.js'), 'traffic', 'place', 'default', 'gold', ...set],
      { stdio: 'inherit' },
    );
    const tookSeconds = (performance.now() - beganMs) / 1000;
    moved = `All of it was moved to the stores of a group of tenants within ${tookSeconds.toFixed(1)} s.\n`;
  } finally {
    await Promise.all(nodes.map(one => one.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
  const head = ['added', 'how many', 'bytes of memory each', 'bytes of disk each', 'seconds of a start'];
  process.stdout.write(`${machineLine(describeMachine())}\n\n${alignedTable(head, [0], rows)}\n${moved}`);
}
