/**
 * `npm run perf -- tenants` measures a tenant that offers ten times its rate on three nodes, beside a quiet tenant, and
 * the memory and idle CPU of a node with many tenants.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { generate, type Packet, parser } from 'mqtt-packet';
import { findAdmin, requestAdmin } from '../src/admin/api/io/client.js';
import { loadConfig } from '../src/broker/config/config.js';
import { ClusterNode } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { cpuSecondsOf } from './process-usage.js';
import { storeQuotas } from './quotas.js';
import { alignedTable, formatNumber } from './report.js';
import { memoryBytes } from './stored.js';

const QUOTA = 5_000;
const OVERLOAD = 10;
const SEND_MS = 10;
const WARM_UP_MS = 3_000;
const PHASE_MS = 10_000;
const IDLE_MS = 5_000;
const AT_ONCE = 100;

/** The user name is the tenant. */
const PLUGIN = `export const hooks = {
  authenticator: { authenticate: ({ userName }) => ({ kind: 'accept', tenant: userName, user: '' }), continue() {} },
};`;

async function setQuotas(dataDir: string, tenant: string, quotas: object): Promise<void> {
  const port = findAdmin(loadConfig({ set: [`node.dataDir=${dataDir}`], env: {} }), {});
  await requestAdmin(port, 'PUT', `/api/v1/tenants/${tenant}`, { quotas });
}

function publishPacket(topic: string, payload: Buffer): Buffer {
  return generate({ cmd: 'publish', topic, payload, qos: 0, dup: false, retain: false });
}

/** Connects a client that subscribes to `filter`, and passes it the payloads that arrive. */
function subscriber(
  { port }: ClusterNode,
  username: string,
  filter: string,
  onPayload: (payload: Buffer) => void = () => undefined,
): Promise<Socket> {
  const socket = connect(port, '127.0.0.1').setNoDelay();
  const reader = parser({ protocolVersion: 4 });
  socket.on('data', (data: Buffer) => reader.parse(data));
  socket.write(generate({ cmd: 'connect', clientId: '', username, clean: true, keepalive: 0 }));
  socket.write(generate({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: filter, qos: 0 }] }));
  return new Promise((resolve, reject) => {
    socket.on('error', reject).once('close', () => reject(new Error('a client was refused')));
    reader.on('packet', (packet: Packet) => {
      if (packet.cmd === 'suback') resolve(socket);
      else if (packet.cmd === 'publish') onPayload(packet.payload as Buffer);
    });
  });
}

/** Runs `measure` on fresh nodes. It gets the first node's data directory, and a list for the sockets that it opens. */
async function withNodes<T>(
  count: number,
  measure: (nodes: readonly ClusterNode[], dataDir: string, sockets: Socket[]) => Promise<T>,
  prepare?: (dataDir: string) => Promise<void>,
): Promise<T> {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-tenants-'));
  const plugin = path.join(directory, 'plugin.mjs');
  writeFileSync(plugin, PLUGIN);
  const nodes = await ClusterNode.make(directory, count, () => [
    `auth.plugin=${plugin}`,
    'listeners.tcp.host=127.0.0.1',
  ]);
  const sockets: Socket[] = [];
  const dataDir = path.join(directory, '0');
  try {
    await prepare?.(dataDir);
    await Promise.all(nodes.map(node => node.start()));
    return await measure(nodes, dataDir, sockets);
  } finally {
    for (const socket of sockets) socket.destroy();
    await Promise.all(nodes.map(node => node.stop()));
    rmSync(directory, { recursive: true });
  }
}

/** Calls `send` every SEND_MS for a warm-up and a phase, and `begin` between the two. Returns the phase's seconds. */
async function phase(send: () => void, begin: () => void): Promise<number> {
  const timer = setInterval(send, SEND_MS);
  await sleep(WARM_UP_MS);
  begin();
  const startMs = performance.now();
  await sleep(PHASE_MS);
  clearInterval(timer);
  return (performance.now() - startMs) / 1_000;
}

async function measureNoisy(
  nodes: readonly ClusterNode[],
  dataDir: string,
  sockets: Socket[],
): Promise<string> {
  await sleep(WARM_UP_MS);
  await setQuotas(dataDir, 'noisy', { messagesInPerSecondMax: QUOTA });
  let delivered = 0;
  let latencies: number[] = [];
  const onQuiet = (payload: Buffer) => latencies.push(performance.now() - payload.readDoubleLE());
  const quiet = await subscriber(nodes[0]!, 'quiet', 'unused');
  const noisy = await Promise.all(nodes.map(node => subscriber(node, 'noisy', 'unused')));
  sockets.push(quiet, ...noisy, await subscriber(nodes[1]!, 'quiet', 'load', onQuiet));
  sockets.push(await subscriber(nodes[1]!, 'noisy', 'load', () => delivered++));
  const sendQuiet = () =>
    quiet.write(publishPacket('load', Buffer.from(Float64Array.of(performance.now()).buffer)));
  const perSend = Math.ceil((QUOTA * OVERLOAD * SEND_MS) / 1_000 / nodes.length);
  const flood = Buffer.concat(new Array(perSend).fill(publishPacket('load', Buffer.alloc(64))));
  const sendBoth = () => {
    sendQuiet();
    for (const socket of noisy) socket.write(flood);
  };
  const begin = () => {
    delivered = 0;
    latencies = [];
  };
  const p99 = () => latencies.sort((one, other) => one - other)[Math.floor(0.99 * latencies.length)]!;
  await phase(sendQuiet, begin);
  const aloneMs = p99();
  const seconds = await phase(sendBoth, begin);
  const [rate, besideMs] = [delivered / seconds, p99()];
  const verdict = (isMet: boolean) => (isMet ? 'met' : 'MISSED');
  return alignedTable(
    [`${OVERLOAD} times a quota of ${formatNumber(QUOTA)} messages/s`, 'figure', 'goal', ''],
    [0, 2, 3],
    [
      [
        'messages/s delivered',
        formatNumber(rate),
        'within 20 % of the quota',
        verdict(Math.abs(rate / QUOTA - 1) <= 0.2),
      ],
      ['p99 ms of the quiet tenant, alone', formatNumber(aloneMs), '', ''],
      [
        'p99 ms of the quiet tenant, beside it',
        formatNumber(besideMs),
        'at most double',
        verdict(besideMs <= 2 * aloneMs),
      ],
    ],
  );
}

/** Returns the memory and the idle CPU of a node whose tenants have one subscribed client each. */
function measureIdle(count: number): Promise<{ bytes: number; percent: number }> {
  const measure = async ([node]: readonly ClusterNode[], _: string, sockets: Socket[]) => {
    while (sockets.length < count) {
      const length = Math.min(AT_ONCE, count - sockets.length);
      const clients = Array.from({ length }, (_, at) =>
        subscriber(node!, `t${sockets.length + at}`, 'devices/+/command'),
      );
      sockets.push(...(await Promise.all(clients)));
    }
    await sleep(WARM_UP_MS);
    const bytes = await memoryBytes(node!);
    const before = cpuSecondsOf(node!.pid);
    await sleep(IDLE_MS);
    return { bytes, percent: (100_000 * (cpuSecondsOf(node!.pid) - before)) / IDLE_MS };
  };
  return withNodes(1, measure, dataDir =>
    storeQuotas(
      dataDir,
      Array.from({ length: count }, (_, at) => `t${at}`),
    ),
  );
}

async function measureMany(counts: readonly number[]): Promise<string> {
  const rows: string[][] = [];
  let emptyBytes: number | undefined;
  for (const count of [0, ...counts]) {
    const { bytes, percent } = await measureIdle(count);
    emptyBytes ??= bytes;
    rows.push([count, bytes / 1e6, (bytes - emptyBytes) / 1e3 / (count || 1), percent].map(formatNumber));
  }
  return alignedTable(['tenants', 'MB', 'kB for each', 'idle % of a core'], [], rows);
}

export async function measureTenants(args: readonly string[]): Promise<void> {
  const { only, counts } = new Command('perf tenants')
    .option('--only <name>', 'noisy or many')
    .option(
      '--counts <numbers>',
      'the numbers of tenants, ascending',
      text => text.split(',').map(Number),
      [1_000, 10_000],
    )
    .parse(args, { from: 'user' })
    .opts<{ only?: string; counts: number[] }>();
  const print = (text: string) => process.stdout.write(`${text}\n\n`);
  print(machineLine(describeMachine()));
  if (only !== 'many') print(await withNodes(3, measureNoisy));
  if (only !== 'noisy') print(await measureMany(counts));
}
