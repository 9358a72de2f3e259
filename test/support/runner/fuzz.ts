/** `npm run fuzz` searches for faults with new seeds. It goes on after a failure, and lists each with the command that replays it. */
import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { Command } from 'commander';
import { formatTally, sumTallies } from '../sim/tally.js';
import { allBranches } from '../tiny/tiny.js';
import { duration, whole } from './arguments.js';
import { allJobs, SHARES } from './jobs.js';
import { runLogged } from './logged-command.js';
import { type Job, search } from './search.js';

const FOLDER = 'test/results/fuzz';
const FAILURES_FILE = `${FOLDER}/failures.txt`;
/** Tiny builds add each "full" branch that they take to this file. */
const REACHED_FILE = resolve(FOLDER, 'reached.txt');
/** The jobs add their numbers of seeds, judged rounds and used allowances to this file. */
const TALLIES_FILE = resolve(FOLDER, 'tallies.txt');
/** Seeds that are counted up from this one stay within 31 bits. */
const SEED_MAX = 2 ** 30;

interface Options {
  /** Milliseconds. */
  readonly for?: number;
  readonly seed?: number;
  readonly jobs: number;
  readonly list?: true;
}

const program = new Command('npm run fuzz --')
  .description('Plays simulations and all tests with new seeds, more cases and production timing.')
  .argument('[words...]', 'plays only the jobs whose name contains one of these words')
  .option(
    '--for <duration>',
    'starts jobs for this long (90s, 45m, 8h); without it, each job runs once',
    duration,
  )
  .option('--seed <n>', 'the first seed; the default is random', whole(0, SEED_MAX))
  .option('--jobs <n>', 'the number of jobs that run at once', whole(1, 64), 2)
  .option('--list', 'prints the names of the jobs')
  .addHelpText(
    'after',
    `
Failures are added to ${FAILURES_FILE}. The exit code is 1 if this search has found any.

Examples:
  npm run fuzz -- --for 1h                         the search before a release
  npm run fuzz -- --for 10m simulations/sessions   one suite of the simulator
  npm run fuzz -- --for 10m tiny/                  tiny bounds, and the branches that they never reach
  npm run fuzz -- --for 10m programs/ traffic/     the oracles of test/support/model in the simulator`,
  )
  .parse();
const { for: forMs, seed: firstSeed = randomInt(SEED_MAX), jobs, list } = program.opts<Options>();

const titleOf = ({ kind, name }: Job): string => `${kind}/${name}`;
const words = program.args.length === 0 ? [''] : program.args;
const chosen = allJobs().filter(job => words.some(word => titleOf(job).includes(word)));
for (const word of words)
  if (!chosen.some(job => titleOf(job).includes(word)))
    program.error(`error: no job matches ${word}; --list prints them`);

const described = spawnSync('git', ['describe', '--always', '--dirty'], { encoding: 'utf8' });
const commit = described.status === 0 ? described.stdout.trim() : 'unknown';
const failures: string[] = [];
const played = new Set<Job>();

async function play(job: Job, seed: number): Promise<void> {
  const [what, command, startMs] = [`${titleOf(job)}, seed ${seed}`, job.command(seed), performance.now()];
  const log = `${FOLDER}/${what.replace(/\W+/g, '-')}.log`;
  const hasPassed = await runLogged(command, log);
  const failure = `FAILED ${what}, commit ${commit}\n  replay: npm run build:tests && ${command}\n  output: ${log}`;
  played.add(job);
  if (!hasPassed) {
    failures.push(failure);
    appendFileSync(FAILURES_FILE, `${failure}\n`);
  }
  const seconds = Math.round((performance.now() - startMs) / 1000);
  const run = `${played.size}/${chosen.length}, ${failures.length} failed, ${(process.uptime() / 60).toFixed(1)} min`;
  console.log(`[${run}] ${hasPassed ? `passed ${what}, in ${seconds} s` : failure}`);
}

/** Prints the "full" branches that no job has taken. It prints nothing if no job had tiny sizes. */
function printUnreached(branches: ReadonlyMap<string, string>): void {
  const reached = new Set(readFileSync(REACHED_FILE, 'utf8').match(/.+/g));
  if (reached.size === 0) return;
  const others = [...branches].filter(([place]) => !reached.has(place));
  console.log(
    `Of ${branches.size} branches for a bound that is reached, the jobs never took ${others.length}.`,
  );
  for (const [place, line] of others) console.log(`  ${place}: ${line}`);
}

if (list) console.log(chosen.map(titleOf).join('\n'));
else {
  console.log(`Searching commit ${commit} with ${chosen.length} jobs, from the seed ${firstSeed} on.`);
  const branches = allBranches();
  mkdirSync(FOLDER, { recursive: true });
  writeFileSync(REACHED_FILE, '');
  process.env.SHOALMQ_REACHED = REACHED_FILE;
  writeFileSync(TALLIES_FILE, '');
  process.env.SHOALMQ_TALLIES = TALLIES_FILE;
  await search(
    chosen,
    { seed: firstSeed, jobs, forMs, shares: SHARES, nowMs: () => performance.now() },
    play,
  );
  printUnreached(branches);
  for (const tally of sumTallies(readFileSync(TALLIES_FILE, 'utf8'))) console.log(formatTally(tally));
  console.log(
    [`${played.size} of ${chosen.length} jobs have run. Failures: ${failures.length}.`, ...failures].join(
      '\n',
    ),
  );
  process.exitCode = failures.length === 0 ? 0 : 1;
}
