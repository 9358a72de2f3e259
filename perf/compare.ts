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
  readonly together: boolean;
}

/** Returns the generator's result. A run that loses or repeats a message has none. */
async function resultOf(
  row: Row,
  variant: Variant,
  { warmup, seconds, together }: Options,
): Promise<unknown> {
  // Both sides would count each other's collections.
  const alone = together ? { ...row, isDiskBound: false } : row;
  const run = await measure(alone, 'shoalmq', { warmupSeconds: warmup, seconds }, variant);
  if (run.kind === 'measured' && faults(run.result) === 0) return run.result;
  const reason = run.kind === 'failed' ? run.reason : `${faults(run.result)} faults`;
  process.stderr.write(`${row.name} on ${variant.root ?? ROOT}: ${reason}\n`);
  return undefined;
}

/** Returns one line of the table for each figure of the row. */
async function compareRow(row: Row, options: Options): Promise<string[][]> {
  const sides = [{ isSecured: options.secured }, { root: path.resolve(options.with) }].map(variant => ({
    variant,
    results: [] as unknown[],
  }));
  for (let round = 0; round < options.rounds; round++) {
    process.stderr.write(`${row.name}, pair ${round + 1} of ${options.rounds}\n`);
    const runs = (round % 2 === 0 ? sides : sides.toReversed()).map(
      ({ variant, results }) =>
        async () =>
          results.push(await resultOf(row, variant, options)),
    );
    if (options.together) await Promise.all(runs.map(run => run()));
    else for (const run of runs) await run();
  }
  return Array.from(
    new Map([...row.goals, ...(row.figures ?? [])].map(goal => [goal.metric, goal.label])),
    ([name, label]) => {
      const figuresOf = (side: number) =>
        sides[side]!.results.map(result => metric(result, name) ?? Number.NaN);
      const [own, other] = [figuresOf(0), figuresOf(1)];
      const ratios = own.map((figure, at) => figure / other[at]!);
      const spread = [median(ratios), Math.min(...ratios), Math.max(...ratios)].map(ratio =>
        ratio.toFixed(2),
      );
      return [row.name, label, ...[own, other].map(all => formatNumber(median(all))), ...spread];
    },
  );
}

export async function compareBuilds(args: readonly string[]): Promise<void> {
  const options = new Command('perf compare')
    .description('Plays rows of `npm run perf` on this checkout and on another in turn.')
    .requiredOption('--only <names>', 'rows whose names begin so, comma-separated; * is any text', rowsNamed)
    .option('--with <directory>', 'the other checkout, built; by default this one', ROOT)
    .option('--secured', 'this side checks a JWT, cached HTTP rights and all quotas', false)
    .option('--together', 'both sides run at once, so that a noisy machine slows them alike', false)
    .option('--rounds <n>', 'pairs of runs of each row', positive, 5)
    .option('--seconds <s>', 'measured seconds of a run', positive, 2)
    .option('--warmup <s>', 'seconds before them', positive, 1)
    .parse(args, { from: 'user' })
    .opts<Options>();
  buildNative();
  const machine = machineLine(describeMachine());
  const rows: string[][] = [];
  for (const row of options.only) rows.push(...(await compareRow(row, options)));
  const head = ['row', 'unit', 'this', 'other', 'median ratio', 'lowest', 'highest'];
  process.stdout.write(`${machine}\n\n${alignedTable(head, [0, 1], rows)}\n`);
}
