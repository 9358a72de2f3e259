/**
 * `npm run sim` plays scenarios of a simulated cluster from a seed. For each failure it prints the trace and the command
 * that replays it. The same command line gives the same run, to the last packet.
 */
import { randomInt } from 'node:crypto';
import { SingleBar } from 'cli-progress';
import { Command, InvalidArgumentError, Option } from 'commander';
import { formatTime } from '../../../perf/progress.js';
import { addUses } from '../model/life/deviations.js';
import { duration, whole } from '../runner/arguments.js';
import { loadSuite } from './bundle.js';
import { MUTABLE_SUITES, printMutants, SEARCH_SEEDS } from './mutants.js';
import { flagsOf, type Playable, type Run } from './playable.js';
import type { Outcome } from './played.js';
import { SUITES } from './suites.js';
import { formatTally, saveTally, type Tally } from './tally.js';
import { table, tablePlays } from './underlay/table.js';

const TRACE_LINES_MAX = 300;
/** `--for` stops after this many failures, because later ones add little. */
const FAILURES_MAX = 20;
/** `--for` reports its progress at this interval. */
const REPORT_MS = 60_000;

interface Options {
  readonly suite: string;
  readonly seed: number;
  readonly seeds: number;
  /** Milliseconds. */
  readonly for?: number;
  /** Milliseconds. */
  readonly simulated?: number;
  readonly hosts?: number;
  readonly scenario?: readonly string[];
  readonly table?: true;
  readonly trace?: true;
  readonly shrink?: true;
  readonly tiny?: true;
  readonly codec?: boolean;
  readonly thorough?: true;
  readonly mutants?: true | readonly string[];
}

function isScenario(name: string): boolean {
  return Object.values(SUITES).some(suite => suite.some(scenario => scenario.name === name));
}

function scenarioNames(text: string): readonly string[] {
  const names = text.split(',');
  const unknown = names.find(name => !isScenario(name));
  if (unknown === undefined) return names;
  throw new InvalidArgumentError(`no scenario is called ${unknown}; --help lists them.`);
}

function listOf(scenarios: readonly Playable[]): string {
  const sizeOf = ({ hosts, hostsMin }: Playable) =>
    hosts === 0 ? '' : ` (${hosts} hosts, at least ${hostsMin})`;
  return scenarios.map(one => `  ${one.name.padEnd(19)} ${one.about}${sizeOf(one)}`).join('\n');
}

const HELP = `
The suite underlay plays hosts that join, fail and return:
${listOf(SUITES.underlay!)}

The suite overlay plays the same scenarios with applications that register, share maps and send messages. It adds:
${listOf(SUITES.overlay!.filter(({ name }) => !SUITES.underlay!.some(one => one.name === name)))}

The suite kv plays Raft groups on stores with disks, and checks the answers that clients get:
${listOf(SUITES.kv!)}

The suite ranges plays whole stores whose ranges split, move and merge, and clients that look the ranges up:
${listOf(SUITES.ranges!)}

The suite sessions plays MQTT clients with sessions, queues and retained messages on nodes that fail:
${listOf(SUITES.sessions!)}

The suite devices plays whole nodes that are cut off or sick, and devices with wills that move between them:
${listOf(SUITES.devices!)}

The suite programs plays generated programs of racing clients, which a sequential model judges:
${listOf(SUITES.programs!)}

The suite traffic plays publishers, subscribers, devices and panels with shared topics through one fault:
${listOf(SUITES.traffic!)}

The suite interest plays clients that subscribe and publish on several nodes, whose threads pause and restart:
${listOf(SUITES.interest!)}

The suite client-ids plays clients that use the same client id on several nodes:
${listOf(SUITES['client-ids']!)}

The suite overload plays tenants with floods, slow receivers and pipelined changes, and is meant for --tiny:
${listOf(SUITES.overload!)}

The seed decides a run, and a failure prints the command that replays it. The trace shows the last packets ("->" is a
datagram, "=>" a stream) and the last events: starts, deaths, cuts, and each change of a host's view.
A host that restarts at the address of h3 is called h3.2, and the next one h3.3.

Examples:
  npm run sim                                              every scenario of the underlay once, with seed 1
  npm run sim -- --seed 42 --seeds 100                     the same with the seeds 42 to 141
  npm run sim -- --scenario chaos --hosts 20 --seeds 1000  a thousand runs of one scenario
  npm run sim -- --suite kv --for 8h                       new seeds for a night
  npm run sim -- --scenario halves --seed 7 --trace        every packet of one run (much text)
  npm run sim -- --suite interest --scenario interest-wide --hosts 1000   the cost of a large cluster for one node
  npm run sim -- --suite programs --seed 7 --shrink        the smallest part of that program that still fails
  npm run sim -- --suite overload --tiny --seeds 20        twenty runs with rings, tables and batches that fill
  npm run sim -- --suite kv --mutants                      shows which checker catches each mutant
  npm run sim -- --table                                   the table of docs/internals/simulation.md (an hour; with --hosts 100 half a minute)

The exit code is 0 if all checks held, 1 if one failed, and 2 for a mistake in the command line.`;

function parse(): Options {
  const program = new Command('npm run sim --')
    .description('Plays whole clusters in simulated time and checks what must hold.')
    .addOption(
      new Option('--suite <name>', 'the suite to play').choices(Object.keys(SUITES)).default('underlay'),
    )
    .addOption(
      new Option('--seed <n>', 'the first seed; with --for the default is random')
        .argParser(whole(0, 2 ** 53 - 1))
        .default(1),
    )
    .addOption(
      new Option('--seeds <n>', 'the number of consecutive seeds').argParser(whole(1, 1e9)).default(1),
    )
    .addOption(
      new Option(
        '--for <duration>',
        'plays new seeds for this long (90s, 45m, 8h), reports its progress, and stops after 20 failures',
      )
        .argParser(duration)
        .conflicts('seeds'),
    )
    .addOption(
      new Option('--hosts <n>', 'size of the cluster; without it each scenario has its own').argParser(
        whole(1, 5_000),
      ),
    )
    .addOption(
      new Option(
        '--scenario <names>',
        'the scenarios to play, comma-separated; the default is all',
      ).argParser(scenarioNames),
    )
    .option(
      '--table',
      'prints the table of docs/internals/simulation.md: 3 to 1,000 hosts (or --hosts), its scenarios (or --scenario)',
    )
    .option(
      '--simulated <duration>',
      'the simulated time of one run, in the suites ranges, sessions and interest',
      duration,
    )
    .option('--trace', 'prints everything as it happens')
    .option('--shrink', 'makes a failing program of the suite programs as small as its seed allows')
    .option('--tiny', 'lets the seed draw tiny sizes for rings, tables, credits, batches and caches')
    .option('--thorough', 'repeats the steps of a scenario as often as --table does')
    .option(
      '--mutants [names...]',
      `plays variants of the product that each break one rule (suites ${MUTABLE_SUITES.join(', ')}); each gets up to --seeds (${SEARCH_SEEDS}) seeds from --seed on`,
    )
    .option('--codec', 'every packet goes through the real codec, at any size (small clusters do so anyway)')
    .option('--no-codec', 'packets travel as objects, at any size')
    .addHelpText('after', HELP)
    .exitOverride(error => process.exit(error.exitCode === 0 ? 0 : 2));
  program.parse();
  const options = program.opts<Options>();
  if (options.mutants !== undefined && !MUTABLE_SUITES.includes(options.suite))
    program.error(`error: --mutants needs --suite with one of ${MUTABLE_SUITES.join(', ')}`);
  const isNew = options.for !== undefined && program.getOptionValueSource('seed') === 'default';
  return { ...options, seed: isNew ? randomInt(2 ** 47) : options.seed };
}

function runOf(scenario: Playable, seed: number, { hosts, simulated, codec, thorough, tiny }: Options) {
  return {
    scenario: scenario.name,
    seed,
    hosts: hosts ?? scenario.hosts,
    isThorough: thorough === true,
    isTiny: tiny === true,
    ...(simulated === undefined ? {} : { forMs: simulated }),
    ...(codec === undefined ? {} : { isEncoded: codec }),
  };
}

const commandOf = (suite: string, run: Run) => `npm run sim -- ${flagsOf(suite, run)}`;

function printFailure(what: string, command: string, outcome: Outcome): void {
  const lines = outcome.trace();
  process.stdout.write(
    [
      '',
      `FAILED ${what}: ${outcome.failure}`,
      `The last of its ${lines.length} lines of trace:`,
      ...lines.slice(-TRACE_LINES_MAX),
      `FAILED ${what}: ${outcome.failure}`,
      `replay: ${command}`,
      '',
    ].join('\n'),
  );
}

async function scenariosOf({ suite, scenario, hosts, tiny }: Options): Promise<readonly Playable[]> {
  return (tiny ? await loadSuite(suite, [], true) : SUITES[suite]!).filter(
    ({ name, hostsMin }) => scenario?.includes(name) !== false && (hosts ?? hostsMin) >= hostsMin,
  );
}

async function playAll(scenarios: readonly Playable[], options: Options): Promise<number> {
  let failures = 0;
  const total = options.seeds * scenarios.length;
  const bar = new SingleBar({
    format: '{bar} {value}/{total} {what}, {eta_formatted} left',
    formatTime,
    clearOnComplete: true,
  });
  const hasBar = options.trace === undefined && process.stderr.isTTY;
  if (hasBar) bar.start(total, 0, { what: '' });
  for (let seed = options.seed; seed < options.seed + options.seeds; seed += 1) {
    for (const scenario of scenarios) {
      if (hasBar) bar.increment(1, { what: `${scenario.name}, seed ${seed}` });
      if (!(await playOne(scenario, seed, options))) failures += 1;
    }
  }
  if (hasBar) bar.stop();
  process.stdout.write(failures === 0 ? `all ${total} held\n` : `${failures} of ${total} failed\n`);
  return failures;
}

/** Plays consecutive seeds until the time is over. Prints each failure at once, and its replay command again at the end. */
async function playFor(scenarios: readonly Playable[], options: Options, forMs: number): Promise<number> {
  const startMs = performance.now();
  const failed: string[] = [];
  let played = 0;
  let reportedMs = startMs;
  let { seed } = options;
  const report = (what: string) => {
    const passed = ((performance.now() - startMs) / 60_000).toFixed(1);
    process.stdout.write(
      `${what} ${passed} min: ${played} runs, seeds ${options.seed} to ${seed}, ${failed.length} failed\n`,
    );
  };
  process.stdout.write(`seeds from ${seed} on, for ${(forMs / 60_000).toFixed(1)} min\n`);
  const isOver = () => performance.now() - startMs >= forMs || failed.length >= FAILURES_MAX;
  for (; ; seed += 1) {
    for (const scenario of scenarios) {
      if (!(await playOne(scenario, seed, { ...options, seeds: 2 })))
        failed.push(commandOf(options.suite, runOf(scenario, seed, options)));
      played += 1;
      if (isOver()) break;
      if (performance.now() - reportedMs < REPORT_MS) continue;
      reportedMs = performance.now();
      report('after');
    }
    if (isOver()) break;
  }
  report('over after');
  for (const command of failed) process.stdout.write(`replay: ${command}\n`);
  return failed.length;
}

async function playOne(scenario: Playable, seed: number, options: Options): Promise<boolean> {
  const { suite, trace } = options;
  const run = runOf(scenario, seed, options);
  const what = `${scenario.name}${run.hosts === 0 ? '' : ` on ${run.hosts} hosts`}, seed ${seed}`;
  const startMs = performance.now();
  const settings = trace === undefined ? run : { ...run, isTraced: true };
  const follow = trace === undefined ? undefined : (line: string) => void process.stdout.write(`${line}\n`);
  const outcome = await scenario.play({ ...settings, shrinks: options.shrink === true }, follow);
  tally.seeds += 1;
  tally.rounds += outcome.rounds ?? 0;
  if (outcome.uses !== undefined) addUses((tally.uses ??= {}), outcome.uses);
  if (outcome.failure !== undefined) {
    printFailure(what, commandOf(suite, run), outcome);
    return false;
  }
  if (options.seeds === 1) {
    const figures = outcome.figures.map(figure => `${figure.what} ${figure.text}`).join(', ');
    const real = ((performance.now() - startMs) / 1000).toFixed(1);
    const virtual = (outcome.virtualMs / 60_000).toFixed(0);
    process.stdout.write(`${what}: ${figures} (${virtual} min in ${real} s)\n`);
  }
  return true;
}

function processorMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

function reportTally(): void {
  const text = formatTally(tally);
  process.stdout.write(`${text}\nThat took ${(processorMs() / 1000).toFixed(1)} s of CPU time.\n`);
  saveTally(text);
}

function printTable({ seed, scenario, hosts }: Options): number {
  const plays = tablePlays(scenario, hosts);
  let failures = 0;
  const bar = new SingleBar({ format: '{bar} {value}/{total} {what}', clearOnComplete: true });
  const isQuiet = !process.stderr.isTTY;
  if (!isQuiet) bar.start(plays.length, 0, { what: '' });
  const text = table(
    plays,
    seed,
    processorMs,
    what => bar.increment(1, { what }),
    (what, outcome) => {
      failures += 1;
      const [name, size] = what.split(' ');
      const run = { scenario: name!, hosts: Number(size), seed, isThorough: true, isEncoded: false };
      printFailure(what, commandOf('underlay', run), outcome);
    },
    (what, { figures }) => {
      // A run in the background takes hours and may be stopped, so it prints each result as it comes.
      if (isQuiet)
        process.stderr.write(`${what}: ${figures.map(one => `${one.what} ${one.text}`).join(', ')}\n`);
    },
  );
  if (!isQuiet) bar.stop();
  process.stdout.write(`${text}\n`);
  return failures;
}

// The reader of a pipe may close it early (`| head`).
process.stdout.on('error', () => process.exit());

const options = parse();
const tally: Tally = { suite: options.suite, seeds: 0, rounds: 0 };
if (options.mutants === undefined) {
  const { table: isTable, for: forMs } = options;
  const scenarios = await scenariosOf(options);
  const play = () => (forMs === undefined ? playAll(scenarios, options) : playFor(scenarios, options, forMs));
  const failures = isTable === true ? printTable(options) : await play();
  if (tally.seeds > 0) reportTally();
  process.exitCode = failures === 0 ? 0 : 1;
} else {
  const seeds = options.seeds === 1 ? SEARCH_SEEDS : options.seeds;
  const names = options.mutants === true ? [] : options.mutants;
  const missed = await printMutants(options.suite, names, options.seed, seeds);
  process.exitCode = missed === 0 ? 0 : 1;
}
