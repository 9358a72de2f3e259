/**
 * `npm run perf`: ShoalMQ beside Debian's mosquitto, FlashMQ, NATS and the floor, on this machine.
 *
 * For every row of scenarios.ts and every round, each target in turn is started afresh, loaded by native-bench/load,
 * and stopped; no two servers run at a time. Targets alternate inside a round (A B C, A B C, ...), so that a machine
 * that grows slower by the hour slows all of them alike. A table compares medians. The broker at `--url` is the
 * exception: it runs throughout, and idles while the others have their turn.
 *
 * perf/README.md lists the other benchmarks, and the files that they share.
 *
 * Invariants:
 * - A figure without its accounts does not count: a row in which ShoalMQ lost, repeated or disordered one message is
 *   missed, and says how many.
 * - A target that cannot run is a failure in the table, never a silent gap.
 * - Every server runs as it is shipped; the differences from its defaults stand in targets.ts and flashmq.ts.
 *
 * Limits: the load generator is one thread and needs a core of its own. Its share is in the JSON (`generator.cores`):
 * at 1.0 the generator was the limit, not the server. On two cores a broker with several threads shares one with it.
 * Anything else that runs meanwhile is measured too; the load average at the start is in every table.
 */

import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { SingleBar } from 'cli-progress';
import { Command, Option } from 'commander';
import { measureArchive } from './archive/archive.js';
import { measureBacklog } from './backlog.js';
import { measureClients } from './clients.js';
import { measureCluster } from './cluster.js';
import { compareBuilds } from './compare.js';
import { measureCores } from './cores/cores.js';
import { measureDeployments } from './deployments.js';
import { measureFeatures } from './features/features.js';
import { measureFirmware } from './firmware.js';
import { brokerAt } from './fleet/brokers.js';
import { measureFleet } from './fleet/fleet.js';
import { measureFleetDay } from './fleet-day/fleet-day.js';
import { measureFleetLoss } from './fleet-day/fleet-loss.js';
import { measureKv } from './kv.js';
import { measureLarge } from './large/large.js';
import { describeMachine } from './machine.js';
import { type Measurement, measure } from './measurement.js';
import { measureOffline } from './offline.js';
import { positive, rowsNamed, someOf } from './options.js';
import { formatTime } from './progress.js';
import { measureQueues } from './queues.js';
import { measureReplicas } from './replicas.js';
import { judgeAll, markdownReport, type Setting, textReport } from './report.js';
import { measureRetained } from './retained.js';
import { measureRpc } from './rpc.js';
import { measureScale } from './scale.js';
import { ROWS, type Row, serverOf, TARGETS, type TargetName } from './scenarios.js';
import { CHOSEN_SHAPE, environmentOfShape } from './shape.js';
import { measureSinks } from './sinks.js';
import { measureStored } from './stored.js';
import { measureSweep } from './sweep/sweep.js';
import {
  buildNative,
  bundleBroker,
  ROOT,
  type RunningBroker,
  targetVersion,
  type Variant,
} from './targets.js';
import { measureTenants } from './tenants.js';
import { measureTls } from './tls.js';
import { measureVolumes } from './volumes/volumes.js';
import { measureWear } from './wear.js';

interface Options {
  readonly only: readonly Row[];
  readonly targets: readonly TargetName[];
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
  readonly secured: boolean;
  readonly goals: boolean;
  readonly flashmq?: string;
  readonly nats?: string;
  readonly with?: string;
  readonly url?: string;
  readonly pid?: string;
}

function parse(args: readonly string[]): Options {
  return new Command('perf')
    .description('Measures ShoalMQ beside mosquitto, FlashMQ, NATS and the floor, and writes perf/results/.')
    .addOption(
      new Option('--only <names>', 'rows or beginnings of their names, comma-separated; * is any text')
        .argParser(rowsNamed)
        .default(ROWS, 'all'),
    )
    .addOption(
      new Option(
        '--targets <names>',
        `of ${TARGETS.join()}; flashmq includes flashmq-1, which has one thread, and nats includes nats-fsync, which flushes each message`,
      )
        .argParser(someOf(TARGETS))
        .default(TARGETS, 'all'),
    )
    .option('--flashmq <file>', 'the binary of FlashMQ, which is left out without it', file =>
      path.resolve(file),
    )
    .option('--nats <file>', 'the server of NATS, which is left out without it', file => path.resolve(file))
    .option('--with <directory>', 'another checkout, built, as the target "other"', directory =>
      path.resolve(directory),
    )
    .option('--url <url>', 'a broker at mqtt://HOST:PORT, as the target "running" of the rows over TCP')
    .option('--pid <pids>', "that broker's processes on this machine, for its CPU time and memory")
    .option('--rounds <n>', 'runs of each row on each target', positive, 3)
    .option('--seconds <s>', 'measured seconds of a run', positive, 4)
    .option('--warmup <s>', 'seconds before them; a server in C or C++ gets at most one', positive, 2)
    .option('--secured', 'ShoalMQ checks a JWT, cached HTTP rights and all quotas', false)
    .option('--goals', "also prints the project's goal for each row, and whether it is met", false)
    .addHelpText('after', `\nRows:\n${ROWS.map(row => `  ${row.name.padEnd(31)} ${row.title}`).join('\n')}`)
    .addHelpText(
      'after',
      '\nSHOALMQ_CORES=4, 8 or 16 gives the nodes of every command the threads of such a host.',
    )
    .addHelpText('after', `\nOther commands, each with its own --help:\n  ${Object.keys(topics).join(', ')}`)
    .parse(args, { from: 'user' })
    .opts<Options>();
}

async function runningBroker({ url, pid }: Options): Promise<RunningBroker> {
  const { version, transports, start } = brokerAt('the running broker', [url!], pid);
  if (!transports.includes('tcp')) throw new Error('--url must begin with mqtt://.');
  return { version, load: (await start('tcp')).load };
}

async function variantOf(target: TargetName, options: Options): Promise<Variant> {
  return {
    running: target === 'running' ? await runningBroker(options) : undefined,
    isSecured: options.secured,
    flashmq: options.flashmq,
    nats: options.nats,
    root: target === 'other' ? options.with : ROOT,
  };
}

function isChosen(target: TargetName, options: Options): boolean {
  if (target === 'other') return options.with !== undefined;
  if (target === 'running') return options.url !== undefined;
  return options.targets.includes(target) || options.targets.includes(serverOf(target));
}

/** A running broker gets the rows that mosquitto gets over TCP. */
function plays(target: TargetName, row: Row): boolean {
  if (target === 'running') return row.transport === 'tcp' && row.targets.includes('mosquitto');
  return row.targets.includes(serverOf(target));
}

async function versionsOf(options: Options): Promise<Record<string, string>> {
  const versions: Record<string, string> = {};
  for (const target of TARGETS.filter(name => isChosen(name, options))) {
    const version = targetVersion(target, await variantOf(target, options));
    if (version === undefined)
      process.stderr.write(`${target} is not installed, not built or not named: left out\n`);
    else versions[target] = version;
  }
  return versions;
}

async function measureAll(options: Options, present: ReadonlySet<string>): Promise<Measurement[]> {
  const steps: { row: Row; target: TargetName; round: number }[] = [];
  for (const row of options.only) {
    const targets = TARGETS.filter(target => plays(target, row) && present.has(target));
    for (let round = 1; round <= options.rounds; round++) {
      for (const target of targets) steps.push({ row, target, round });
    }
  }
  const bar = new SingleBar({
    format: '{bar} {value}/{total}  {eta_formatted} left  {step}',
    formatTime,
    hideCursor: true,
    noTTYOutput: true,
    notTTYSchedule: 30_000,
  });
  const results: Measurement[] = [];
  bar.start(steps.length, 0, { step: '' });
  for (const { row, target, round } of steps) {
    bar.update(results.length, { step: `${row.name} ${target} ${round}` });
    results.push(
      await measure(
        row,
        target,
        { warmupSeconds: options.warmup, seconds: options.seconds },
        await variantOf(target, options),
      ),
    );
  }
  bar.update(results.length, { step: 'done' });
  bar.stop();
  return results;
}

async function main(args: readonly string[]): Promise<void> {
  const options = parse(args);
  buildNative();
  const versions = await versionsOf(options);
  if (options.secured && versions.shoalmq !== undefined)
    versions.shoalmq += ' with JWT login, cached HTTP rights and quotas';
  const now = new Date();
  const setting: Setting = {
    machine: describeMachine(),
    versions,
    rounds: options.rounds,
    seconds: options.seconds,
    warmupSeconds: options.warmup,
    date: now.toISOString().slice(0, 10),
  };
  const results = await measureAll(options, new Set(Object.keys(versions)));
  const lines = judgeAll(options.only, results);
  const directory = path.join(ROOT, 'perf', 'results');
  const file = path.join(directory, now.toISOString().replace(/:/g, '-').slice(0, 19));
  mkdirSync(directory, { recursive: true });
  writeFileSync(`${file}.json`, `${JSON.stringify({ setting, lines, results }, null, 2)}\n`);
  writeFileSync(`${file}.md`, markdownReport(setting, lines, options.goals));
  process.stdout.write(
    `\n${textReport(setting, lines, options.goals)}\n\n${path.relative(process.cwd(), file)}.{json,md}\n`,
  );
}

process.on('SIGINT', () => process.exit(130));
process.on('SIGTERM', () => process.exit(143));
if (CHOSEN_SHAPE !== undefined) Object.assign(process.env, environmentOfShape(CHOSEN_SHAPE));
const [topic, ...rest] = process.argv.slice(2);
const topics: Readonly<Record<string, (args: readonly string[]) => Promise<void>>> = {
  compare: compareBuilds,
  sweep: measureSweep,
  viewers: args => main(['--only', 'viewers-', ...args]),
  cores: measureCores,
  fleet: measureFleet,
  'fleet-day': measureFleetDay,
  'fleet-loss': measureFleetLoss,
  firmware: measureFirmware,
  offline: measureOffline,
  retained: measureRetained,
  backlog: measureBacklog,
  archive: measureArchive,
  large: measureLarge,
  volumes: measureVolumes,
  wear: measureWear,
  rpc: measureRpc,
  tls: measureTls,
  kv: measureKv,
  cluster: measureCluster,
  stored: measureStored,
  queues: measureQueues,
  scale: measureScale,
  replicas: measureReplicas,
  clients: measureClients,
  sinks: measureSinks,
  features: measureFeatures,
  tenants: measureTenants,
  deployments: measureDeployments,
};
if (!process.argv.some(word => word === '--help' || word === '-h')) bundleBroker();
await (topics[topic ?? '']?.(rest) ?? main(process.argv.slice(2)));
