/**
 * `npm run perf -- cluster` puts the same load on one node, and on a cluster with publishers and subscribers on
 * different nodes. All processes share this machine, so rates say little. The CPU time of a message, summed over all
 * nodes, shows the cost of the hop between nodes. The two setups alternate within a round, as in run.ts. A second table
 * shows the cost of knowing another node's subscriptions (filters.ts).
 */
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Command } from 'commander';
import { ClusterNode, MEET_MS } from './cluster-node.js';
import { FILTERS_HEAD, measureFilters } from './filters.js';
import { describeMachine, machineLine } from './machine.js';
import { faults } from './measurement.js';
import { alignedTable, formatNumber } from './report.js';
import { median, metric } from './statistics.js';
import { buildNative, LOAD, ROOT } from './targets.js';

const LOAD_MS = 180_000;

interface ClusterRow {
  readonly name: string;
  readonly title: string;
  /** The load generator's arguments, for one node and for the cluster. */
  readonly one: readonly string[];
  readonly across: readonly string[];
  readonly nodes: 2 | 3;
  /** The first node has subscribers, too. */
  readonly isOnAll?: boolean;
  /** The target as a multiple of one node's deliveries, per second of CPU time or of elapsed time. */
  readonly goal?: { readonly per: 'cpu' | 'second'; readonly factor: number };
  /** An absolute target, in deliveries a second. */
  readonly rateMin?: number;
  /** The minimum warm-up in seconds. Several processes on few cores take long to compile code that runs once a turn. */
  readonly warmupMin?: number;
}

const pairs = (qos: number) => ['pairs', '-P', '200', '--qos', String(qos), '--window', '64'];
/** At QoS 1, all messages in flight must fit into one member's queue, or the rest would be dropped. */
const shared = (qos: number, members: number) => [
  'shared',
  '-P',
  '50',
  '-S',
  String(members),
  '--qos',
  String(qos),
  ...(qos > 0 ? ['--window', '16', '--window-by', 'both'] : ['--window', '64']),
];

const KEPT = ['persistent', '--qos', '1', '--window', '16', '--window-by', 'both'];

const HALF_AS_DEAR_AGAIN = { per: 'cpu', factor: 0.67 } as const;

const ROWS: readonly ClusterRow[] = [
  {
    name: 'fan-out-q0',
    title: 'fan-out 1 → 1,000 on the other node, QoS 0',
    one: ['fan-out', '-S', '1000', '--qos', '0', '--window', '64'],
    across: ['fan-out', '-S', '1000', '--qos', '0', '--window', '64'],
    nodes: 2,
    goal: { per: 'cpu', factor: 0.6 },
  },
  {
    name: 'pairs-q0',
    title: '200 pairs over two nodes, QoS 0',
    one: pairs(0),
    across: pairs(0),
    nodes: 2,
    goal: HALF_AS_DEAR_AGAIN,
  },
  {
    name: 'pairs-q1',
    title: '200 pairs over two nodes, QoS 1',
    one: pairs(1),
    across: pairs(1),
    nodes: 2,
    goal: HALF_AS_DEAR_AGAIN,
  },
  {
    name: 'shared-q0',
    title: 'one $share group, 300 members on 3 nodes, QoS 0; one node: one member',
    one: shared(0, 1),
    across: shared(0, 300),
    nodes: 3,
    isOnAll: true,
    goal: { per: 'second', factor: 5 },
  },
  {
    name: 'shared-q1',
    title: 'the same at QoS 1',
    one: shared(1, 1),
    across: shared(1, 300),
    nodes: 3,
    isOnAll: true,
    goal: { per: 'second', factor: 5 },
  },
  {
    name: 'persistent',
    title: 'QoS 1, 16 → 1 persistent subscriber on another node, 256 in flight, three voters, after 15 s',
    rateMin: 25_000,
    warmupMin: 15,
    one: KEPT,
    across: KEPT,
    nodes: 3,
  },
];

const FILTERS = { name: 'filters', title: 'what a node needs to know the subscriptions of another' };

interface Options {
  readonly only?: string;
  readonly filters: number;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
}

/** The generator's JSON. */
async function load(row: ClusterRow, isAcross: boolean, options: Options): Promise<unknown> {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-cluster-'));
  const nodes = await ClusterNode.make(directory, isAcross ? row.nodes : 1);
  try {
    await Promise.all(nodes.map(node => node.start()));
    if (isAcross) await sleep(MEET_MS);
    const ports = nodes.map(({ port }) => port);
    const [first, ...others] = ports;
    const readers = !isAcross ? [] : row.isOnAll === true ? ports : others;
    const args = [
      ...(isAcross ? row.across : row.one),
      '--port',
      String(first),
      '--pid',
      nodes.map(({ pid }) => pid).join(),
      ...(readers.length > 0 ? ['--subscriber-port', readers.join()] : []),

      '--warmup',
      String(Math.max(options.warmup, row.warmupMin ?? 0)),
      '--seconds',
      String(options.seconds),
    ];
    const { stdout } = await promisify(execFile)(LOAD, args, { timeout: LOAD_MS });
    return JSON.parse(stdout);
  } finally {
    await Promise.all(nodes.map(node => node.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
}

const HEAD = [
  'scenario',
  'one node: deliveries/s',
  'µs CPU each',
  'across: deliveries/s',
  'µs CPU each',
  'per CPU',
  'fewest / most of a member',
  'faults',
  'wanted',
  'verdict',
];

function cells(row: ClusterRow, one: readonly unknown[], across: readonly unknown[]): string[] {
  const of = (results: readonly unknown[], name: string) =>
    median(results.flatMap(result => metric(result, name) ?? []));
  const rates = [of(one, 'deliveriesPerSecond'), of(across, 'deliveriesPerSecond')] as const;
  const costs = [of(one, 'broker.cpuUsPerMessage'), of(across, 'broker.cpuUsPerMessage')] as const;
  const lost = [...one, ...across].reduce((sum: number, result) => sum + faults(result), 0);
  const { goal, rateMin = 0 } = row;
  const reached = goal?.per === 'cpu' ? costs[0] / costs[1] : rates[1] / rates[0];
  const isMet = lost === 0 && rates[1] >= rateMin && (goal === undefined || reached >= goal.factor);
  return [
    row.title,
    formatNumber(rates[0]),
    formatNumber(costs[0]),
    formatNumber(rates[1]),
    formatNumber(costs[1]),
    formatNumber(costs[0] / costs[1]),
    formatNumber(of(across, 'accounts.fewestOfAMember') / of(across, 'accounts.mostOfAMember')),
    String(lost),
    goal === undefined
      ? `≥ ${formatNumber(rateMin)}/s`
      : `≥ ${goal.factor} × one node, per ${goal.per === 'cpu' ? 'CPU s' : 's'}`,
    isMet ? 'met' : 'missed',
  ];
}

function parse(args: readonly string[]): Options {
  return new Command('perf cluster')
    .description('Measures what the way between nodes costs, and writes perf/results/.')
    .option('--only <names>', 'rows whose names begin so, comma-separated')
    .option('--filters <n>', 'subscriptions of the row "filters"', Number, 1_000_000)
    .option('--rounds <n>', 'runs of each row on each side', Number, 3)
    .option('--seconds <s>', 'measured seconds of a run', Number, 4)
    .option('--warmup <s>', 'seconds before them', Number, 2)
    .addHelpText(
      'after',
      `\nRows:\n${[...ROWS, FILTERS].map(({ name, title }) => `  ${name.padEnd(12)}${title}`).join('\n')}`,
    )
    .parse(args, { from: 'user' })
    .opts<Options>();
}

interface Table {
  readonly head: readonly string[];
  /** The indexes of the columns that hold text. */
  readonly left: readonly number[];
  readonly lines: readonly (readonly string[])[];
}

async function measureRows(rows: readonly ClusterRow[], options: Options): Promise<Table> {
  const lines: string[][] = [];
  for (const row of rows) {
    const one: unknown[] = [];
    const across: unknown[] = [];
    for (let round = 1; round <= options.rounds; round++) {
      process.stderr.write(`${row.name}, round ${round} of ${options.rounds}\n`);
      one.push(await load(row, false, options));
      across.push(await load(row, true, options));
    }
    lines.push(cells(row, one, across));
  }
  return { head: HEAD, left: [0, 8, 9], lines };
}

function markdown({ head, lines }: Table): string {
  const row = (words: readonly string[]) => `| ${words.join(' | ')} |`;
  const rule = head.map((_, column) => (column === 0 ? '---' : '---:'));
  return [row(head), row(rule), ...lines.map(row)].join('\n');
}

export async function measureCluster(args: readonly string[]): Promise<void> {
  const options = parse(args);
  const wanted = options.only?.split(',') ?? [''];
  const isWanted = ({ name }: { readonly name: string }) => wanted.some(start => name.startsWith(start));
  const rows = ROWS.filter(isWanted);
  const tables: Table[] = [];
  if (rows.length > 0) {
    buildNative();
    tables.push(await measureRows(rows, options));
  }
  if (isWanted(FILTERS))
    tables.push({ head: FILTERS_HEAD, left: [0, 4, 5], lines: await measureFilters(options.filters) });
  const now = new Date().toISOString();
  const { rounds, seconds, warmup } = options;
  const setting = `${now.slice(0, 10)}; ${rounds} rounds alternating, ${seconds} s each after ${warmup} s of warm-up, medians`;
  const file = path.join(ROOT, 'perf', 'results', `cluster-${now.replace(/:/g, '-').slice(0, 19)}.md`);
  mkdirSync(path.dirname(file), { recursive: true });
  const parts = [`Machine: ${machineLine(describeMachine())}.`, setting, ...tables.map(markdown)];
  writeFileSync(file, `${parts.join('\n\n')}\n`);
  const shown = tables.map(({ head, left, lines }) => alignedTable(head, left, lines));
  process.stdout.write(`${[setting, ...shown, path.relative(process.cwd(), file)].join('\n\n')}\n`);
}
