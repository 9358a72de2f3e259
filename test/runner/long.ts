/** `npm run test:long` runs the long tier, or a part of it. It shows its progress, and continues a run that was stopped. */
import { relative } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { createVitest, parseCLI, type TestSpecification } from 'vitest/node';
import { randomFor, SEED } from '../seed.js';
import { changedSince, chooseFiles } from './choice.js';
import { LONG_FILES } from './long-files.js';
import { Progress } from './progress.js';
import { Results, versionOfCheckout } from './results.js';

const RESULTS_FILE = 'test/results/long-tier.jsonl';

interface Options {
  readonly restart?: true;
  readonly jobs: number;
  readonly since?: string;
  readonly seconds: number;
}

function positive(text: string): number {
  if (/^[1-9]\d*$/.test(text)) return Number(text);
  throw new InvalidArgumentError('expected a whole number above 0.');
}

const program = new Command('npm run test:long --')
  .description('Runs every test at production timing, with ten times the generated cases.')
  .argument('[files and options of vitest...]', 'runs only these files, even if they have passed before')
  .option('--restart', 'also runs the files that have already passed with this source and seed')
  .option('--jobs <n>', 'the number of files with real clusters that run at once', positive, 1)
  .option('--since <commit>', 'runs slow files that cover the folders which have changed since this commit')
  .option('--seconds <n>', 'the time that the files chosen by --since may take', positive, 600)
  .allowUnknownOption()
  .addHelpText(
    'after',
    `
Each file's result is saved in ${RESULTS_FILE}. Without arguments, the command continues where it was stopped, and
repeats the files that have failed. A change of the source or of the seed starts a new run.

Examples:
  npm run test:long                                 the whole tier, or the rest of it
  npm run test:long -- test/long/upgrade.test.ts    one file
  npm run test:long -- --since main                 ten minutes of the files that concern your branch`,
  )
  .parse();
const options = program.opts<Options>();
const { filter, options: vitestOptions } = parseCLI(['vitest', 'run', ...program.args]);

process.env.SHOALMQ_CASES = '10';
process.env.SHOALMQ_TIME_SCALE = '1';
process.env.SHOALMQ_JOBS = String(options.jobs);

const pathOf = ({ moduleId }: TestSpecification): string => relative('.', moduleId);
const isWholeTier = program.args.length === 0 && options.since === undefined;
const version = `${versionOfCheckout()}, seed ${SEED}`;
const results = new Results(RESULTS_FILE, version);
if (options.restart) results.clear();

function isWanted(): (path: string) => boolean {
  if (options.since === undefined) return path => !isWholeTier || !results.hasPassed(path);
  const chosen = chooseFiles(
    LONG_FILES,
    changedSince(options.since),
    options.seconds,
    randomFor('long files'),
  );
  return path => chosen.includes(path);
}

// An option of vitest may leave tests out, so such a run says nothing about whole files.
const progress = new Progress(program.args.length === filter.length ? results : undefined);
const vitest = await createVitest('test', {
  ...vitestOptions,
  config: 'test/vitest.config.ts',
  watch: false,
  reporters: [['default', { summary: false }], progress],
});
const all = await vitest.globTestSpecifications(filter);
if (all.length === 0) program.error(`error: no test file matches ${filter.join(' or ')}`);
const wants = isWanted();
const wanted = all.filter(file => wants(pathOf(file)));
console.log(`Running ${wanted.length} of ${all.length} files on ${version}.`);
if (isWholeTier && wanted.length < all.length)
  console.log('The others have passed; --restart runs them again.');

if (wanted.length > 0) {
  await vitest.standalone();
  await vitest.runTestSpecifications(wanted, true);
}
await vitest.close();

if (isWholeTier) {
  const open = all.map(pathOf).filter(path => !results.hasPassed(path));
  if (open.length > 0) process.exitCode = 1;
  if (process.exitCode) console.log(['The long tier has NOT passed.', ...open].join('\n  '));
  else
    console.log(`All ${all.length} files have passed on ${version}, in ${results.minutes} minutes of tests.`);
}
