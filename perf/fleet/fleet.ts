/**
 * `npm run perf -- fleet`: many clients that send single messages, over TCP, TLS and secure WebSocket.
 *
 * A row is a scene on a transport. In each round of a row, every broker in turn is started afresh, loaded by
 * native-bench/load and stopped, so no two run at a time. The results go to the terminal, a JSON file and an HTML page.
 *
 *   scenes.ts      the loads and their figures
 *   brokers.ts     how each broker is started or found
 *   node-floor.ts  a bare server on node:net and node:tls
 *   summary.ts     medians, remarks and the text tables
 *   page.ts        the HTML page
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command, InvalidArgumentError } from 'commander';
import { type Certificate, makeCertificate } from '../certificate.js';
import { describeMachine } from '../machine.js';
import { runLoad } from '../measurement.js';
import { someOf } from '../options.js';
import { buildNative, ROOT } from '../targets.js';
import { type Broker, BUILT_IN_NAMES, brokerAt, builtInBrokers, flashMq, shoalMq } from './brokers.js';
import { pageOf } from './page.js';
import { type Row, rowOf, SCENE_NAMES, type SceneName, TRANSPORTS, type Transport } from './scenes.js';
import { type Run, type Setting, summarize, textOf } from './summary.js';

type Named = readonly (readonly [name: string, value: string])[];

interface Options {
  readonly scenes?: readonly SceneName[];
  readonly transports?: readonly Transport[];
  readonly rows?: readonly string[];
  readonly targets?: readonly string[];
  readonly flashmq?: string;
  readonly build?: Named;
  readonly url?: Named;
  readonly pid?: Named;
  readonly scale: number;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
  readonly out?: string;
}

const DEFAULT_TARGETS = BUILT_IN_NAMES.filter(name => name !== 'cluster');
const ROW_NAMES = SCENE_NAMES.flatMap(scene => TRANSPORTS.map(transport => `${scene}-${transport}`));
const TRANSPORT_ARGUMENTS = { tcp: [], tls: ['--tls'], wss: ['--tls', '--ws'] } as const;
/** The suite's clients announce this keep-alive. It outlasts a run, in which the generator sends no PINGREQ. */
const KEEP_ALIVE_SECONDS = 300;
/** The warm-up and the measurement together must end before the load generator's time-out. */
const SECONDS_MAX = 60;

const EXAMPLES = `
Examples:
  npm run perf -- fleet --scenes pairs,shared --transports tls
  npm run perf -- fleet --build old=../shoalmq-0.2.0 --targets shoalmq,mosquitto
  npm run perf -- fleet --url mine=mqtt://user:secret@localhost --url mine=mqtts://localhost --pid mine=4711`;

function upTo(most: number): (text: string) => number {
  return text => {
    if (Number(text) > 0 && Number(text) <= most) return Number(text);
    throw new InvalidArgumentError(`Give a number above 0, and at most ${most}.`);
  };
}

function named(text: string, before: Named = []): Named {
  const match = /^([\w.-]+)=(.+)$/.exec(text);
  if (match === null)
    throw new InvalidArgumentError('Put a name and = in front, as in the examples of --help.');
  return [...before, [match[1]!, match[2]!]];
}

function commandOf(): Command {
  return new Command('perf fleet')
    .description('Measures fleets of clients that send single messages, and writes an HTML page with charts.')
    .option('--scenes <names>', `of ${SCENE_NAMES.join(',')} (default: all)`, someOf(SCENE_NAMES))
    .option('--transports <names>', `of ${TRANSPORTS.join(',')} (default: all)`, someOf(TRANSPORTS))
    .option('--rows <names>', 'only these, each as SCENE-TRANSPORT', someOf(ROW_NAMES))
    .option(
      '--targets <names>',
      `of ${BUILT_IN_NAMES.join(',')} (default: all but cluster; with --url none)`,
      someOf(BUILT_IN_NAMES),
    )
    .option('--flashmq <file>', 'also this binary of FlashMQ: the better of one thread and its default')
    .option('--build <name=folder>', 'also ShoalMQ as it is built in another checkout', named)
    .option(
      '--url <name=url>',
      'also a running broker: mqtt://, mqtts:// or wss://; repeat it for each',
      named,
    )
    .option(
      '--pid <name=pids>',
      "that broker's processes on this machine, for its CPU time and memory",
      named,
    )
    .option(
      '--scale <factor>',
      'multiplies the clients, as far as the limit of open files allows',
      upTo(100),
      1,
    )
    .option('--rounds <n>', 'runs of each row on each broker', upTo(100), 3)
    .option('--seconds <s>', 'measured seconds of a run', upTo(SECONDS_MAX), 5)
    .option(
      '--warmup <s>',
      'seconds before them; a broker idles twice as long before connections',
      upTo(SECONDS_MAX),
      8,
    )
    .option('--out <file>', 'the HTML page; the JSON goes beside it (default: in perf/results)')
    .addHelpText('after', EXAMPLES);
}

function brokersOf(options: Options, certificate: Certificate): Broker[] {
  const { url: urls = [], pid: pids = [], build: builds = [] } = options;
  const builtIn = builtInBrokers(certificate);
  const remoteNames = [...new Set(urls.map(([name]) => name))];
  const stray = pids.find(([name]) => !remoteNames.includes(name));
  if (stray !== undefined) throw new Error(`--pid names ${stray[0]}, which no --url names.`);
  const brokers = [
    ...(options.targets ?? (urls.length > 0 ? [] : DEFAULT_TARGETS)).map(
      name => builtIn.find(broker => broker.name === name)!,
    ),
    ...(options.flashmq === undefined ? [] : flashMq(path.resolve(options.flashmq), certificate)),
    ...builds.map(([name, folder]) => {
      const broker = shoalMq(name, path.resolve(folder), certificate);
      if (broker.version === undefined) throw new Error(`${folder} has no build: run npm ci there.`);
      return broker;
    }),
    ...remoteNames.map(name => {
      const own = urls.filter(entry => entry[0] === name).map(entry => entry[1]);
      return brokerAt(name, own, new Map(pids).get(name));
    }),
  ];
  const clash = (a: Broker, b: Broker) => a !== b && a.name === b.name && a.variant === undefined;
  if (brokers.some(a => brokers.some(b => clash(a, b)))) {
    throw new Error('two brokers have the same name.');
  }
  return brokers.filter(({ name, version }) => {
    if (version === undefined) process.stderr.write(`${name} is not installed, and is left out.\n`);
    return version !== undefined;
  });
}

function rowsOf(options: Options, brokers: readonly Broker[]): Row[] {
  const openFiles = Number(execFileSync('sh', ['-c', 'ulimit -Hn'], { encoding: 'utf8' })) || Infinity;
  const transports = (options.transports ?? TRANSPORTS).filter(transport =>
    brokers.some(broker => broker.transports.includes(transport)),
  );
  const rows = (options.scenes ?? SCENE_NAMES)
    .flatMap(scene => transports.map(transport => rowOf(scene, transport, options.scale, openFiles)))
    .filter(row => options.rows?.includes(row.name) ?? true);
  if (rows.length === 0) throw new Error('no broker speaks the transport of a chosen row.');
  return rows;
}

async function runOnce(row: Row, broker: Broker, { warmup, seconds }: Options): Promise<Run> {
  const run = { row: row.name, broker: broker.name, variant: broker.variant };
  try {
    const endpoint = await broker.start(row.transport);
    // A new node frees the garbage of its start when it is idle, which would hide the memory of the clients.
    if (row.scene === 'connections') await sleep(2 * warmup * 1000);
    const times = ['--warmup', warmup, '--seconds', seconds, '--keep-alive', KEEP_ALIVE_SECONDS].map(String);
    const load = [...row.load, ...TRANSPORT_ARGUMENTS[row.transport], ...endpoint.load, ...times];
    return { ...run, result: await runLoad(load).finally(endpoint.stop) };
  } catch (error) {
    return { ...run, failure: (error as Error).message };
  }
}

function choose(command: Command, certificate: Certificate): { brokers: Broker[]; rows: Row[] } {
  try {
    const brokers = brokersOf(command.opts(), certificate);
    return { brokers, rows: rowsOf(command.opts(), brokers) };
  } catch (error) {
    return command.error(`error: ${(error as Error).message}`);
  }
}

export async function measureFleet(args: readonly string[]): Promise<void> {
  const command = commandOf().parse(args, { from: 'user' });
  const options = command.opts<Options>();
  const directory = mkdtempSync(path.join(os.tmpdir(), 'shoalmq-perf-certificate-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  const { brokers, rows } = choose(command, makeCertificate(directory));
  buildNative();
  const now = new Date().toISOString();
  const setting: Setting = {
    date: now.slice(0, 10),
    machine: describeMachine(),
    versions: Object.fromEntries(brokers.map(({ name, version }) => [name, version!])),
    rounds: Math.ceil(options.rounds),
    seconds: options.seconds,
    warmup: options.warmup,
  };
  const page =
    options.out ?? path.join(ROOT, 'perf', 'results', `fleet-${now.replace(/:/g, '-').slice(0, 19)}.html`);
  mkdirSync(path.dirname(page), { recursive: true });
  process.stdout.write("The first broker's figure divided by another's stands in parentheses.\n\n");
  const runs: Run[] = [];
  for (const [at, row] of rows.entries()) {
    for (let round = 0; round < setting.rounds; round++) {
      for (const broker of brokers) {
        if (broker.transports.includes(row.transport)) runs.push(await runOnce(row, broker, options));
      }
    }
    // The files are written after each row, so that an interrupted run keeps its results.
    const summaries = summarize(rows.slice(0, at + 1), runs);
    writeFileSync(page, pageOf(setting, summaries));
    writeFileSync(`${page.replace(/\.html$/, '')}.json`, `${JSON.stringify({ setting, runs }, null, 2)}\n`);
    process.stdout.write(`${textOf(summaries[at]!)}\n\n`);
  }
  process.stdout.write(`${page}\n`);
  if (runs.some(run => run.failure !== undefined)) process.exitCode = 1;
}
