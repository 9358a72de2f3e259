/**
 * `npm run perf -- sweep` runs random shapes of load on ShoalMQ and on a peer, and prints the ratios, the worst first.
 * Fixed rows show only the loads for which somebody has optimized, so judge a change by a seed that you have not seen.
 *
 * FlashMQ runs as shipped, with one thread, and with one thread and `tcp_nodelay`. The highest rate counts. A run that fails, or that
 * loses, repeats or reorders a message, has no figures. If it is ShoalMQ's, the command exits with 1.
 */
import { randomInt } from 'node:crypto';
import path from 'node:path';
import { Command, Option } from 'commander';
import { describeMachine, machineLine } from '../machine.js';
import { faults, measure } from '../measurement.js';
import { positive } from '../options.js';
import { alignedTable, formatNumber } from '../report.js';
import {
  CLUSTER_WARMUP_SECONDS,
  type Row,
  type TargetName,
  TRANSPORTS,
  type Transport,
} from '../scenarios.js';
import { median, metric } from '../statistics.js';
import { buildNative } from '../targets.js';
import { KeptClusters } from './kept-clusters.js';
import { drawLoad, type Family, SUBSCRIBERS } from './loads.js';

interface Options extends Family {
  readonly flashmq?: string;
  readonly with?: string;
  readonly seed: string;
  readonly shapes: number;
  readonly nodes?: number;
  readonly load?: string;
  readonly together: boolean;
  readonly keepNodes: boolean;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup?: number;
}

/** The figures of a run, by their paths in its result. CPU time and written bytes are those of one delivery. */
const METRICS = {
  rate: 'deliveriesPerSecond',
  cpuUs: 'broker.cpuUsPerMessage',
  diskBytes: 'broker.diskBytesPerMessage',
  collections: 'fullCollectionsPerSecond',
} as const;
const NAMES = Object.keys(METRICS) as (keyof typeof METRICS)[];

/** All are NaN without a correct run. */
type Figures = Readonly<Record<keyof typeof METRICS, number>>;

function figuresBy(figure: (name: keyof Figures) => number): Figures {
  return Object.fromEntries(NAMES.map(name => [name, figure(name)])) as Figures;
}

interface Comparison {
  readonly load: string;
  readonly own: Figures;
  readonly peer: Figures;
}

interface Side {
  readonly target: TargetName;
  readonly noDelay?: boolean;
}

const WARMUP_SECONDS = 3;
/** The first shape on a kept cluster warms up this many times as long as the others. */
const FIRST_WARMUP_FACTOR = 4;
const KEPT = new KeptClusters();

const FLASHMQ: readonly Side[] = [
  { target: 'flashmq' },
  { target: 'flashmq-1' },
  { target: 'flashmq-1', noDelay: true },
];

function transportOf(load: string): Transport {
  return TRANSPORTS.find(name => load.split(/\s+/).includes(`--${name}`)) ?? 'tcp';
}

async function run(load: string, { target, noDelay = false }: Side, options: Options): Promise<Figures> {
  const words = load.trim().split(/\s+/);
  const transport = transportOf(load);
  const { nodes, seconds, keepNodes } = options;
  const warmup =
    options.warmup ?? (nodes === undefined || keepNodes ? WARMUP_SECONDS : CLUSTER_WARMUP_SECONDS);
  const row: Row = {
    name: load,
    title: load,
    load: words,
    transport,
    targets: [target],
    goals: [],
    // Both sides would count each other's collections.
    isDiskBound: !options.together && !keepNodes,
    ...(nodes === undefined ? {} : { nodes }),
  };
  const variant = { flashmq: options.flashmq, noDelay, root: target === 'other' ? options.with : undefined };
  const kept = keepNodes ? await KEPT.open(nodes!, variant.root, transport) : undefined;
  const duration = { warmupSeconds: warmup * (kept?.isNew ? FIRST_WARMUP_FACTOR : 1), seconds };
  const running = kept && { version: undefined, load: kept.load };
  const outcome = await measure(row, running ? 'running' : target, duration, { ...variant, running });
  const isCorrect = outcome.kind === 'measured' && faults(outcome.result) === 0;
  if (!isCorrect) {
    const reason = outcome.kind === 'failed' ? outcome.reason : `${faults(outcome.result)} faults`;
    process.stderr.write(`  ${target}: ${reason}\n`);
    if (target === 'shoalmq') process.exitCode = 1;
  }
  return figuresBy(name => (isCorrect ? metric(outcome.result, METRICS[name]) : undefined) ?? Number.NaN);
}

function medianOf(runs: readonly Figures[]): Figures {
  const hasFailed = runs.some(({ rate }) => Number.isNaN(rate));
  return figuresBy(name => (hasFailed ? Number.NaN : median(runs.map(run => run[name]))));
}

async function compare(load: string, options: Options): Promise<Comparison> {
  const peers: readonly Side[] = options.with === undefined ? FLASHMQ : [{ target: 'other' }];
  const sides = [{ target: 'shoalmq' } as const, ...peers].map(side => ({ side, runs: [] as Figures[] }));
  const play = async ({ side, runs }: (typeof sides)[number]) => runs.push(await run(load, side, options));
  for (let round = 0; round < options.rounds; round++) {
    if (options.together) await Promise.all(sides.map(play));
    else for (const side of sides) await play(side);
  }
  const [own, ...others] = sides.map(({ runs }) => medianOf(runs));
  return { load, own: own!, peer: others.toSorted((a, b) => (b.rate || 0) - (a.rate || 0))[0]! };
}

const rateRatio = ({ own, peer }: Comparison): number => own.rate / peer.rate;
const cpuRatio = ({ own, peer }: Comparison): number => own.cpuUs / peer.cpuUs;
const formatRatio = (ratio: number): string => (Number.isNaN(ratio) ? 'failed' : ratio.toFixed(2));

function report(comparisons: readonly Comparison[]): string {
  const labels = ['deliveries/s', 'µs of CPU', 'disk bytes', 'full collections/s'];
  const head = ['rate ×', 'CPU ×', ...labels.flatMap(label => [label, "peer's"]), 'to run it alone'];
  const rows = comparisons
    .toSorted((a, b) => (rateRatio(a) || 0) - (rateRatio(b) || 0))
    .map(one => [
      ...[rateRatio(one), cpuRatio(one)].map(formatRatio),
      ...NAMES.flatMap(name => [one.own[name], one.peer[name]]).map(formatNumber),
      `--load '${one.load}'`,
    ]);
  const compared = comparisons.filter(one => !Number.isNaN(rateRatio(one)));
  const [rates, costs] = [compared.map(rateRatio), compared.map(cpuRatio)];
  const summary = [
    `${compared.length} of ${comparisons.length} shapes ran correctly on both sides.`,
    `Rate: median ${formatRatio(median(rates))} ×, lowest ${formatRatio(Math.min(...rates))} ×.`,
    `CPU time per delivery: median ${formatRatio(median(costs))} ×, highest ${formatRatio(Math.max(...costs))} ×.`,
  ];
  return `${alignedTable(head, [head.length - 1], rows)}\n\n${summary.slice(0, compared.length > 0 ? 3 : 1).join('\n')}`;
}

function parse(args: readonly string[]): Options {
  const command = new Command('perf sweep')
    .description(
      'Runs random shapes of load on ShoalMQ and on a peer, and prints the ratios, the worst first.',
    )
    .option('--flashmq <file>', 'the binary of FlashMQ, as the peer', file => path.resolve(file))
    .addOption(
      new Option('--with <directory>', 'another checkout, built, as the peer')
        .argParser(directory => path.resolve(directory))
        .conflicts('flashmq'),
    )
    .addOption(
      new Option('--seed <text>', 'decides the shapes').default(String(randomInt(1_000_000)), 'a new one'),
    )
    .option('--shapes <n>', 'the number of shapes', positive, 40)
    .addOption(
      new Option('--sessions <kind>', "the subscribers' sessions").choices(SUBSCRIBERS).default('clean'),
    )
    .option('--payload-max <bytes>', 'the largest payload, such as 200000', positive, 3_000)
    .option('--retain', 'every shape has RETAIN', false)
    .addOption(
      new Option('--nodes <n>', 'a cluster of this size, whose nodes all have clients')
        .argParser(positive)
        .conflicts('flashmq'),
    )
    .addOption(
      new Option('--load <arguments>', 'one shape alone, as arguments of the load generator').conflicts([
        'seed',
        'shapes',
        'sessions',
        'payloadMax',
        'retain',
      ]),
    )
    .addOption(
      new Option('--together', 'both checkouts run at once, so that a noisy machine slows them alike')
        .default(false)
        .conflicts('flashmq'),
    )
    .addOption(
      new Option(
        '--keep-nodes',
        'the shapes of one transport share a cluster, which saves most of the warm-up',
      )
        .default(false)
        .conflicts('together'),
    )
    .option('--rounds <n>', 'runs of each shape on each side', positive, 1)
    .option('--seconds <s>', 'measured seconds of a run', positive, 1.5)
    .option(
      '--warmup <s>',
      `ShoalMQ's seconds before them (default: ${WARMUP_SECONDS}, or ${CLUSTER_WARMUP_SECONDS} for a new cluster)`,
      positive,
    )
    .parse(args, { from: 'user' });
  const options = command.opts<Options>();
  if (options.flashmq === undefined && options.with === undefined)
    command.error('Name the peer with --flashmq or --with.');
  if (options.keepNodes && options.nodes === undefined) command.error('--keep-nodes needs --nodes.');
  return options;
}

export async function measureSweep(args: readonly string[]): Promise<void> {
  const options = parse(args);
  const { seed, shapes, sessions } = options;
  buildNative();
  process.stdout.write(`${machineLine(describeMachine())}\n`);
  if (options.load === undefined) process.stdout.write(`--seed ${seed} --sessions ${sessions}\n`);
  const loads =
    options.load === undefined
      ? Array.from({ length: shapes }, (_, index) => drawLoad(seed, index, options))
      : [options.load];
  if (options.keepNodes) loads.sort((one, other) => transportOf(one).localeCompare(transportOf(other)));
  const comparisons: Comparison[] = [];
  for (const load of loads) {
    const one = await compare(load, options);
    comparisons.push(one);
    const ratios = `rate ${formatRatio(rateRatio(one))}, CPU ${formatRatio(cpuRatio(one))}`;
    process.stderr.write(`${comparisons.length} of ${loads.length}: ${ratios}: ${load}\n`);
  }
  await KEPT.stop();
  process.stdout.write(`\n${report(comparisons)}\n`);
}
