/** `npm run test:release` runs the linter, the type checks and every test. It goes on after a failure, and continues a stopped run. */
import { rmSync } from 'node:fs';
import { Command } from 'commander';
import type { SerializedError } from 'vitest';
import { createVitest, parseCLI } from 'vitest/node';
import { SEED } from '../seed.js';
import { type Shard, shard, whole } from './arguments.js';
import { fingerprintsOf, readProject } from './fingerprints.js';
import { runLogged } from './logged-command.js';
import { Progress, pathOf } from './progress.js';
import { Results, type Status } from './results.js';

const FOLDER = 'test/results/release';
/** These scripts run before the tests. */
const CHECKS = ['lint', 'types'];

interface Options {
  readonly failed?: true;
  readonly restart?: true;
  readonly jobs?: number;
  readonly shard?: Shard;
}

const program = new Command('npm run test:release --')
  .description('Runs the linter, the type checks, and every test once with the fixed seed.')
  .argument('[files and options of vitest...]', 'runs only these files, even if they have passed before')
  .option('--failed', 'runs only the files that have failed or not run yet, even if the source has changed')
  .option('--restart', 'forgets all saved results')
  .option('--jobs <n>', 'the number of files with real clusters that run at once', whole(1, 64))
  .option('--shard <k/n>', 'runs the k-th of n parts of the files, for one of n machines', shard)
  .allowUnknownOption()
  .addHelpText(
    'after',
    `
The result and the output of each file are saved in ${FOLDER}. A file that has passed runs again only when
it, a harness or the product has changed.

Examples:
  npm run test:release                                 everything, or the rest of a stopped run
  npm run test:release -- --failed                     the failures, after a fix
  npm run test:release -- test/long/upgrades/upgrade.test.ts    one file`,
  )
  .parse();
const options = program.opts<Options>();
const { filter, options: vitestOptions } = parseCLI(['vitest', 'run', ...program.args]);
const isWhole = program.args.length === 0;
// An option of vitest may leave tests out, so such a run cannot show that a file passes.
const runsWholeFiles = program.args.length === filter.length;

if (options.jobs !== undefined) process.env.SHOALMQ_JOBS = String(options.jobs);
if (options.restart) rmSync(FOLDER, { recursive: true, force: true });
const results = new Results(`${FOLDER}/results.jsonl`, fingerprintsOf(readProject(), process.env));
const failures: string[] = [];

for (const name of isWhole ? CHECKS : []) {
  const log = `${FOLDER}/${name}.log`;
  const hasPassed = await runLogged(`npm run ${name}`, log);
  console.log(`${hasPassed ? 'passed' : 'FAILED'} npm run ${name}`);
  if (!hasPassed) failures.push(`npm run ${name} (${log})`);
}

const progress = new Progress(FOLDER, result => runsWholeFiles && results.add(result));
const vitest = await createVitest('test', {
  ...vitestOptions,
  config: 'test/vitest.config.ts',
  watch: false,
  reporters: isWhole ? [progress] : [['default', { summary: false }], progress],
  onUnhandledError: error => progress.onUnhandledError(error as SerializedError),
});
const { index, count } = options.shard ?? { index: 0, count: 1 };
// Neighbours in the alphabet take similar times, so they go to different shards.
const all = (await vitest.globTestSpecifications(filter))
  .sort((one, other) => (one.moduleId < other.moduleId ? -1 : 1))
  .filter((_, at) => at % count === index);
if (all.length === 0) program.error(`error: no test file matches ${filter.join(' or ')}`);
const having = (...statuses: Status[]) =>
  all.filter(file => statuses.includes(results.statusOf(pathOf(file))));
const wanted = options.failed ? having('open') : isWhole ? having('open', 'outdated') : all;
console.log(`Running ${wanted.length} of ${all.length} files with the seed ${SEED}.`);
if (wanted.length > 0) {
  await vitest.standalone();
  await vitest.runTestSpecifications(wanted, true);
}
await vitest.close();

if (runsWholeFiles) {
  for (const path of having('open').map(pathOf)) failures.push(`${path} (${progress.logOf(path)})`);
  if (failures.length > 0) process.exitCode = 1;
  const outdated = having('outdated').length;
  const caveat = outdated === 0 ? '' : `, ${outdated} of them before the latest change`;
  if (process.exitCode) console.log(['The tests have NOT passed.', ...failures].join('\n  '));
  else console.log(`All ${all.length} files have passed${caveat}.`);
}
