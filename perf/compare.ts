/** `npm run perf -- compare` plays rows on this checkout and on another in turn, and gives the ratio of each pair. */
import path from 'node:path';
import { Command } from 'commander';
import { describeMachine, machineLine } from './machine.js';
import { faults, measure } from './measurement.js';
import { positive, rowsNamed } from './options.js';
import { alignedTable, formatNumber } from './report.js';
import type { Row } from './scenarios.js';
import { median, metric } from './statistics.js';
import { buildNative, ROOT, type Variant } from './targets.js';

interface Options {
  readonly with: string;
  readonly only: readonly Row[];
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
  readonly secured: boolean;
}

/** Returns the figure of the row's first goal. A run that loses or repeats a message has no figure. */
async function figureOf(row: Row, variant: Variant, { warmup, seconds }: Options): Promise<number> {
  const run = await measure(row, 'shoalmq', { warmupSeconds: warmup, seconds }, variant);
  if (run.kind === 'measured' && faults(run.result) === 0) return metric(run.result, row.goals[0]!.metric)!;
  const reason = run.kind === 'failed' ? run.reason : `${faults(run.result)} faults`;
  process.stderr.write(`${row.name} on ${variant.root ?? ROOT}: ${reason}\n`);
  return Number.NaN;
}

async function compareRow(row: Row, options: Options): Promise<string[]> {
  const sides = [{ isSecured: options.secured }, { root: path.resolve(options.with) }].map(variant => ({
    variant,
    figures: [] as number[],
  }));
  for (let round = 0; round < options.rounds; round++) {
    process.stderr.write(`${row.name}, pair ${round + 1} of ${options.rounds}\n`);
    for (const { variant, figures } of round % 2 === 0 ? sides : sides.toReversed())
      figures.push(await figureOf(row, variant, options));
  }
  const [own, other] = sides.map(({ figures }) => figures) as [number[], number[]];
  const ratios = own.map((figure, at) => figure / other[at]!);
  const spread = [median(ratios), Math.min(...ratios), Math.max(...ratios)].map(ratio => ratio.toFixed(2));
  return [row.name, row.goals[0]!.label, ...[own, other].map(all => formatNumber(median(all))), ...spread];
}

export async function compareBuilds(args: readonly string[]): Promise<void> {
  const options = new Command('perf compare')
    .description('Plays rows of `npm run perf` on this checkout and on another in turn.')
    .requiredOption('--only <names>', 'rows whose names begin so, comma-separated', rowsNamed)
    .option('--with <directory>', 'the other checkout, built; by default this one', ROOT)
    .option('--secured', 'this side checks a JWT, cached HTTP rights and all quotas', false)
    .option('--rounds <n>', 'pairs of runs of each row', positive, 5)
    .option('--seconds <s>', 'measured seconds of a run', positive, 2)
    .option('--warmup <s>', 'seconds before them', positive, 1)
    .parse(args, { from: 'user' })
    .opts<Options>();
  buildNative();
  const machine = machineLine(describeMachine());
  const rows: string[][] = [];
  for (const row of options.only) rows.push(await compareRow(row, options));
  const head = ['row', 'unit', 'this', 'other', 'median ratio', 'lowest', 'highest'];
  process.stdout.write(`${machine}\n\n${alignedTable(head, [0, 1], rows)}\n`);
}
