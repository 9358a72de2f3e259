/** `npm run perf -- features` times the rows of rows.ts on a new standalone node each. Two checkouts take turns. */
import path from 'node:path';
import { Command, Option } from 'commander';
import { describeMachine, machineLine } from '../machine.js';
import { positive, someOf } from '../options.js';
import { alignedTable, formatNumber } from '../report.js';
import { median } from '../statistics.js';
import { ROOT } from '../targets.js';
import { type Cost, FEATURES, type Feature, SIZES, type Size } from './rows.js';
import type { Input } from './traffic.js';

interface Options {
  readonly only: readonly string[];
  readonly sizes: readonly Size[];
  readonly rounds: number;
  readonly with?: string;
}

function parse(args: readonly string[]): Options {
  const names = Object.keys(FEATURES);
  return new Command('npm run perf -- features')
    .description('Times job queues, delayed messages, bridges, sinks, the publish API and backups.')
    .addOption(new Option('--only <names>', `of ${names}`).argParser(someOf(names)).default(names, 'all'))
    .addOption(new Option('--sizes <names>', `of ${SIZES}`).argParser(someOf(SIZES)).default(SIZES, 'both'))
    .option('--rounds <n>', 'runs of each checkout, of which the median is taken', positive, 3)
    .option('--with <directory>', 'another checkout, built, which takes turns with this one')
    .parse(args, { from: 'user' })
    .opts<Options>();
}

/** Returns a row of the table for each step of a feature. */
async function compare(feature: Feature, input: Input, roots: readonly string[], rounds: number) {
  const runs = roots.map((): Record<string, Cost>[] => []);
  for (let round = 0; round < rounds; round++)
    for (const [at, root] of roots.entries()) runs[at]!.push(await feature.measure(root, input));
  const { messages, bytes } = input;
  return Object.keys(runs[0]![0]!).map(step => {
    const figures = runs.flatMap(all => [
      (1e6 * median(all.map(run => run[step]!.cpuSeconds))) / messages,
      (messages * bytes) / 1e6 / median(all.map(run => run[step]!.seconds)),
    ]);
    return [step, ...[messages, bytes, ...figures].map(formatNumber)];
  });
}

export async function measureFeatures(args: readonly string[]): Promise<void> {
  const options = parse(args);
  const machine = machineLine(describeMachine());
  const roots = options.with === undefined ? [ROOT] : [ROOT, path.resolve(options.with)];
  const rows: string[][] = [];
  for (const name of options.only)
    for (const size of options.sizes) {
      process.stderr.write(`${name}, ${size}\n`);
      rows.push(...(await compare(FEATURES[name]!, FEATURES[name]!.inputs[size], roots, options.rounds)));
    }
  const head = ['feature', 'messages', 'bytes', 'CPU µs/message', 'MB/s'];
  if (options.with !== undefined) head.push('other: CPU µs/message', 'MB/s');
  process.stdout.write(`${machine}\n\n${alignedTable(head, [0], rows)}\n`);
}
