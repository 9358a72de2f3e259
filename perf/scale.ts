/**
 * `npm run perf -- scale` puts the same load of one tenant on 3, 6 and 9 nodes, and on a lone node with four stores.
 * All processes share this machine, so the rate cannot rise. The table shows instead how much of the work the busiest
 * store has, and what a message costs all nodes together. Nothing is configured: the balancers split and move the
 * ranges during the warm-up.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { ClusterNode } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { alignedTable, formatNumber } from './report.js';
import { ScaleLoad } from './scale-load.js';

interface Shape {
  readonly name: string;
  readonly nodes: number;
  readonly stores: number;
  /** The number of separate clusters of this shape that run at once and divide the sessions. The default is 1. */
  readonly clusters?: number;
  /** The highest share of the busiest store that meets the goal. */
  readonly shareMax: number;
  /** The seconds that are added to the warm-up, because the balancers need several splits in a row. */
  readonly settleSeconds?: number;
}

const cluster = (nodes: number): Shape => ({
  name: `nodes-${nodes}`,
  nodes,
  stores: 1,
  shareMax: (1.5 * 3) / nodes,
});
const SHAPES: readonly Shape[] = [
  cluster(3),
  { ...cluster(3), name: 'nodes-3-twice', clusters: 2 },
  cluster(6),
  { ...cluster(9), settleSeconds: 30 },
  { name: 'apply-4', nodes: 1, stores: 4, shareMax: 0.4 },
];
/** Six nodes may take this multiple of the CPU time for a message that two clusters of three take, which share the cores alike. */
const CPU_RATIO_MAX = 1.3;
/** The unit of the CPU times in /proc. */
const TICK_MICROS = 10_000;
/** A store updates its metrics once a second. */
const METRICS_MS = 1500;

interface Options {
  readonly only?: string;
  readonly sessions: number;
  readonly warmup: number;
  readonly seconds: number;
}

/** The counters of all stores and processes at one time. */
interface Reading {
  readonly sessions: readonly number[];
  readonly queuedBytes: readonly number[];
  readonly entries: readonly number[];
  readonly commands: readonly number[];
  readonly applySeconds: readonly number[];
  /** The bytes that each process has written to its disk and its sockets. */
  readonly written: readonly number[];
  readonly cpuMicros: number;
  readonly delivered: number;
}

const sum = (figures: readonly number[]) => figures.reduce((total, one) => total + one, 0);

async function read(nodes: readonly ClusterNode[], loads: readonly ScaleLoad[]): Promise<Reading> {
  const delivered = sum(loads.map(load => load.delivered));
  const proc = (file: string) => nodes.map(({ pid }) => readFileSync(`/proc/${pid}/${file}`, 'utf8'));
  const written = proc('io').map(text => Number(/^wchar: (\d+)/m.exec(text)![1]));
  const ticks = proc('stat').flatMap(text =>
    text.slice(text.lastIndexOf(')')).split(' ').slice(12, 14).map(Number),
  );
  const text = (await Promise.all(nodes.map(node => node.metrics()))).join('\n');
  const of = (name: string) =>
    [...text.matchAll(new RegExp(`^shoalmq_kv_${name}\\{thread="apply-\\d+"\\} (\\S+)$`, 'gm'))].map(
      ([, value]) => Number(value),
    );
  return {
    sessions: of('sessions'),
    queuedBytes: of('queued_bytes'),
    entries: of('applied_entries_total'),
    commands: of('applied_commands_total'),
    applySeconds: of('apply_seconds_total'),
    written,
    cpuMicros: sum(ticks) * TICK_MICROS,
    delivered,
  };
}

interface Result {
  readonly shape: Shape;
  readonly cpuMicros: number;
  readonly cells: readonly string[];
}

async function measure(shape: Shape, { sessions, warmup, seconds }: Options): Promise<Result> {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-scale-'));
  const settings = [`threads.apply=${shape.stores}`, `threads.mqtt=${shape.stores}`];
  const clusters = await Promise.all(
    Array.from({ length: shape.clusters ?? 1 }, (_, at) =>
      ClusterNode.make(path.join(directory, String(at)), shape.nodes, () => settings),
    ),
  );
  const nodes = clusters.flat();
  try {
    const beganMs = performance.now();
    const note = (stage: string) =>
      process.stderr.write(
        `${shape.name}: ${stage} after ${Math.round((performance.now() - beganMs) / 1000)} s\n`,
      );
    await Promise.all(nodes.map(node => node.start()));
    note('ready');
    const ports = clusters.map(some => some.map(({ port }) => port));
    const loads = ports.map(some => new ScaleLoad(some, sessions, clusters.length));
    await Promise.all(loads.map(load => load.start()));
    note('subscribed');
    await sleep((warmup + (shape.settleSeconds ?? 0)) * 1000);
    const before = await read(nodes, loads);
    await sleep(seconds * 1000);
    const after = await read(nodes, loads);
    const faults = sum(await Promise.all(loads.map(load => load.stop())));
    // The queues of connected devices are nearly empty, so the stored bytes are counted while the devices are away.
    await Promise.all(loads.map(load => load.fillQueues()));
    await sleep(METRICS_MS);
    const { queuedBytes } = await read(nodes, loads);
    return resultOf(shape, before, { ...after, queuedBytes }, seconds, faults);
  } finally {
    await Promise.all(nodes.map(node => node.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
}

function resultOf(shape: Shape, before: Reading, after: Reading, seconds: number, faults: number): Result {
  const gain = (figure: 'entries' | 'commands' | 'applySeconds' | 'written') =>
    after[figure].map((value, at) => value - before[figure][at]!);
  const replicas = Math.min(3, shape.nodes);
  const shareOf = (figures: readonly number[]) => (Math.max(...figures) * replicas) / sum(figures);
  // The stores of one process have no counters of their own for the written bytes.
  const written = shape.stores > 1 ? [] : [gain('written')];
  const shares = [after.sessions, after.queuedBytes, gain('commands'), ...written].map(shareOf);
  const messages = after.delivered - before.delivered;
  const cpuMicros = (after.cpuMicros - before.cpuMicros) / messages;
  const figures = [
    sum(gain('commands')) / sum(gain('entries')),
    sum(gain('written')) / messages,
    (sum(gain('applySeconds')) * 1e6) / messages,
    cpuMicros,
    messages / seconds,
  ];
  const isMet = faults === 0 && shares.every(share => share <= shape.shareMax);
  const cells = [
    shape.name,
    ...[0, 1, 2, 3].map(at => shares[at]?.toFixed(2) ?? '-'),
    shape.shareMax.toFixed(2),
    ...figures.map(formatNumber),
    String(faults),
    isMet ? 'met' : 'missed',
  ];
  return { shape, cpuMicros, cells };
}

const HEAD = [
  'shape',
  'busiest: sessions',
  'stored bytes',
  'commands',
  'written bytes',
  'at most',
  'commands an entry',
  'a message: bytes',
  'µs applying',
  'µs CPU',
  'messages/s',
  'faults',
  'verdict',
];

export async function measureScale(args: readonly string[]): Promise<void> {
  const options = new Command('perf scale')
    .option('--only <names>', `some of ${SHAPES.map(({ name }) => name).join(',')}`)
    .option('--sessions <n>', 'persistent sessions, which are online', Number, 6000)
    .option('--warmup <s>', 'seconds of load before the counts', Number, 60)
    .option('--seconds <s>', 'counted seconds', Number, 10)
    .parse(args, { from: 'user' })
    .opts<Options>();
  const results: Result[] = [];
  for (const shape of SHAPES.filter(({ name }) => options.only?.split(',').includes(name) ?? true)) {
    results.push(await measure(shape, options));
    process.stderr.write(`${results.at(-1)!.cells.join('  ')}\n`);
  }
  const table = alignedTable(
    HEAD,
    [0, HEAD.length - 1],
    results.map(({ cells }) => [...cells]),
  );
  process.stdout.write(`${machineLine(describeMachine())}\n\n${table}\n`);
  const [three, six] = ['nodes-3-twice', 'nodes-6'].map(name =>
    results.find(({ shape }) => shape.name === name),
  );
  if (three === undefined || six === undefined) return;
  const ratio = six.cpuMicros / three.cpuMicros;
  const verdict = ratio <= CPU_RATIO_MAX ? 'met' : 'missed';
  process.stdout.write(
    `CPU of six nodes against two clusters of three: ${ratio.toFixed(2)}, at most ${CPU_RATIO_MAX}: ${verdict}\n`,
  );
}
