/**
 * `npm run perf -- cores` gives a node the threads of larger hosts, and reports the CPU time and the wake-ups of each
 * thread. FlashMQ gets as many threads as the node has for MQTT, because many threads on few cores wake each other
 * more often in any broker.
 *
 * Each run starts a new server. The first seconds of load give the cold figures, and a second load the warm ones.
 */
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command, Option } from 'commander';
import { describeMachine, machineLine } from '../machine.js';
import { addressOf, faults, runLoad } from '../measurement.js';
import { positive, someOf } from '../options.js';
import { alignedTable, formatNumber } from '../report.js';
import { CHOSEN_SHAPE, nameOfShape, SHAPES, type Shape, shapeOf } from '../shape.js';
import { median, metric } from '../statistics.js';
import { buildNative, type Running, type StartedTarget, startTarget, type Variant } from '../targets.js';
import { LOADS, type Load } from './loads.js';
import { type Cost, ceilingOf, threadNamesIn, type Usage, usageOf } from './usage.js';

const COLD_SECONDS = 2;
/** A server ends the sessions of one load within this time, which must not count towards the next. */
const PAUSE_MS = 500;
const ESTIMATED_SHAPES = [8, 16, 64].map(shapeOf);

interface Options {
  readonly only: readonly string[];
  readonly cores: readonly string[];
  readonly flashmq?: string;
  readonly with?: string;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
}

interface Run {
  readonly cold: Usage;
  readonly warm: Usage;
}

/** A server in one shape, with its runs of one load. */
interface Side {
  readonly name: string;
  readonly target: StartedTarget;
  readonly variant: Variant & { readonly shape: Shape };
  readonly runs: Run[];
}

function sidesOf(options: Options): Side[] {
  return options.cores.map(shapeOf).flatMap(shape => {
    const side = (name: string, target: StartedTarget, more: Variant = {}): Side => ({
      name,
      target,
      variant: { ...more, shape },
      runs: [],
    });
    const { flashmq, with: root } = options;
    return [
      side(nameOfShape(shape), 'shoalmq'),
      ...(root === undefined ? [] : [side(`other ${nameOfShape(shape)}`, 'other', { root })]),
      ...(flashmq === undefined ? [] : [side(`FlashMQ ${shape.mqtt}`, 'flashmq', { flashmq })]),
    ];
  });
}

async function play(server: Running, load: Load, warmup: number, seconds: number): Promise<unknown> {
  const times = ['--warmup', String(warmup), '--seconds', String(seconds)];
  const result = await runLoad([
    ...load.args.split(' '),
    ...addressOf(server, 'tcp'),
    '--by-thread',
    ...times,
  ]);
  const wrong = faults(result) + (metric(result, 'failed') ?? 0);
  if (wrong > 0) throw new Error(`${wrong} operations were lost, repeated, reordered or refused`);
  await sleep(PAUSE_MS);
  return result;
}

async function runOnce(load: Load, { target, variant }: Side, { warmup, seconds }: Options): Promise<Run> {
  const server = await startTarget(target, { ...variant, spreadsSessions: load.isStored ?? false });
  try {
    const cold = await play(server, load, 0, COLD_SECONDS);
    const warmAtMs = performance.now() + 1000 * warmup;
    while (load.isFinite && performance.now() < warmAtMs) await play(server, load, 0, 0);
    const warm = await play(server, load, warmup, seconds);
    const names = threadNamesIn((await server.metrics?.()) ?? '');
    return { cold: usageOf(cold, load.rate, names), warm: usageOf(warm, load.rate, names) };
  } finally {
    await server.stop();
  }
}

const middle = ({ runs }: Side, figure: (run: Run) => number | undefined): number =>
  median(runs.map(run => figure(run) ?? 0));

function summaryOf(sides: readonly Side[]): string {
  const figures: Readonly<Record<string, (run: Run) => number>> = {
    'a second': ({ warm }) => warm.perSecond,
    'CPU µs': ({ warm }) => warm.cpuUs,
    'wake-ups': ({ warm }) => warm.wakeUps,
    'cold: a second': ({ cold }) => cold.perSecond,
    'cold: CPU µs': ({ cold }) => cold.cpuUs,
    'cold: wake-ups': ({ cold }) => cold.wakeUps,
    MiB: ({ warm }) => warm.anonymousMib,
  };
  const rows = sides.map(side => [
    side.name,
    ...Object.values(figures).map(figure => formatNumber(middle(side, figure))),
  ]);
  return alignedTable(['server', ...Object.keys(figures)], [0], rows);
}

/** Returns the median cost in each thread. */
function threadsOf(side: Side, state: keyof Run): Map<string, Cost> {
  const names = [...side.runs[0]![state].threads.keys()].sort((a, b) =>
    a.localeCompare(b, 'en', { numeric: true }),
  );
  const costOf = (name: string): Cost => ({
    cpuUs: middle(side, run => run[state].threads.get(name)?.cpuUs),
    wakeUps: middle(side, run => run[state].threads.get(name)?.wakeUps),
  });
  return new Map(names.map(name => [name, costOf(name)]));
}

function detailsOf(side: Side, load: Load): string {
  const [warm, cold] = [threadsOf(side, 'warm'), threadsOf(side, 'cold')];
  const totalUs = middle(side, run => run.warm.cpuUs);
  const rows = [...warm].map(([name, { cpuUs, wakeUps }]) => [
    name,
    ((100 * cpuUs) / totalUs).toFixed(1),
    ...[cpuUs, wakeUps, cold.get(name)?.cpuUs ?? 0, cold.get(name)?.wakeUps ?? 0].map(formatNumber),
  ]);
  const head = [
    `threads of ${side.name}`,
    '% of CPU',
    'CPU µs',
    'wake-ups',
    'cold: CPU µs',
    'cold: wake-ups',
  ];
  const estimates = ESTIMATED_SHAPES.map(shape => {
    const { perSecond, role } = ceilingOf(warm, shape, load.hasOneReceiver);
    return `${formatNumber(Number(perSecond.toPrecision(2)))} on ${shape.cores} cores (${role})`;
  });
  // A single thread does not show what it costs to pass work between threads.
  const isEstimated = side.variant.shape.mqtt > 1 && !load.isLight;
  const estimate = isEstimated ? `\nAt most, a second: ${estimates.join(', ')}.` : '';
  return alignedTable(head, [0], rows) + estimate;
}

async function measureLoad(load: Load, options: Options): Promise<void> {
  const sides = sidesOf(options);
  for (let round = 0; round < options.rounds; round++) {
    for (const side of round % 2 === 0 ? sides : sides.toReversed()) {
      process.stderr.write(`${load.name}: ${side.name}, round ${round + 1} of ${options.rounds}\n`);
      try {
        side.runs.push(await runOnce(load, side, options));
      } catch (error) {
        process.stdout.write(`${load.name} FAILED on ${side.name}: ${(error as Error).message}\n`);
        process.exitCode = 1;
      }
    }
  }
  const own = sides.filter(({ target, runs }) => target === 'shoalmq' && runs.length > 0);
  const parts = [
    `# ${load.name}: ${load.title}`,
    summaryOf(sides),
    ...own.map(side => detailsOf(side, load)),
  ];
  process.stdout.write(`\n${parts.join('\n\n')}\n`);
}

export async function measureCores(args: readonly string[]): Promise<void> {
  const names = LOADS.map(({ name }) => name);
  const cores = SHAPES.map(shape => String(shape.cores));
  const options = new Command('perf cores')
    .description(
      'Measures a node with the threads of larger hosts. CPU time and wake-ups are given for one operation, such as a delivery.',
    )
    .addOption(new Option('--only <loads>', 'comma-separated').argParser(someOf(names)).default(names, 'all'))
    .addOption(
      new Option('--cores <numbers>', `the hosts whose default threads the node gets, of ${cores.join()}`)
        .argParser(someOf(cores))
        .default(CHOSEN_SHAPE === undefined ? ['2', '8'] : [String(CHOSEN_SHAPE.cores)]),
    )
    .option('--flashmq <file>', 'the binary of FlashMQ', file => path.resolve(file))
    .option('--with <directory>', 'another checkout, built', directory => path.resolve(directory))
    .option('--rounds <n>', 'runs of each load on each server', positive, 3)
    .option('--seconds <s>', 'measured seconds of a warm run', positive, 3)
    .option('--warmup <s>', 'seconds before them', positive, 6)
    .addHelpText(
      'after',
      `\nLoads:\n${LOADS.map(({ name, title }) => `  ${name.padEnd(13)}${title}`).join('\n')}`,
    )
    .parse(args, { from: 'user' })
    .opts<Options>();
  buildNative();
  process.stdout.write(`${machineLine(describeMachine())}\n`);
  for (const load of LOADS.filter(({ name }) => options.only.includes(name)))
    await measureLoad(load, options);
}
