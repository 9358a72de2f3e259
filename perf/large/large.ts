/**
 * `npm run perf -- large`: operations on three nodes with a large backlog, while the traffic goes on. At the end the
 * queues are read from the node that was stopped and emptied, and a ledger checks every acknowledged message.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setFlagsFromString } from 'node:v8';
import { Command } from 'commander';
import { ClusterNode } from '../cluster-node.js';
import { describeMachine, machineLine } from '../machine.js';
import { positive, someOf } from '../options.js';
import { makeSessions } from '../stored.js';
import { ROOT } from '../targets.js';
import { Ledger, NUMBER_BYTES } from './ledger.js';
import { Nodes } from './nodes.js';
import {
  deleteQueues,
  LEADER,
  OPERATIONS,
  type Operation,
  type Scene,
  SETTINGS,
  SUBJECT,
  timed,
  upgrade,
} from './operations.js';
import { Bystander, Publisher, readAll } from './traffic.js';

const MIB = 2 ** 20;
const SAMPLE_MS = 1000;
const NAMES = [...Object.keys(OPERATIONS), 'delete'];
const NAME_LENGTH = Math.max(...NAMES.map(({ length }) => length));
const HEADER = [
  'operation',
  'backlog MiB',
  'seconds',
  'traffic MB/s',
  'longest wait ms',
  'memory MiB',
  'file MiB',
  'copies',
];
/** These balancers would undo or repeat the operations. */
const STOPPED_BALANCERS = ['leader-spread', 'placement', 'spread', 'merge'];

const HELP = `
A restart follows an absence of ten seconds, and counts from the start until the node is ready. The longest wait is that
of another persistent client. Memory and file are those of the largest node. A copy is counted if it lasts for more than a
second, and releases up to 0.8.0 report none. TMPDIR needs about fifteen times the backlog, which the traffic enlarges.
The operation "absence" adds a quarter to the backlog at full speed while one node is stopped.
In "interrupted-copy" the sender is killed halfway, and in "distant-copy" a proxy adds a round trip of 30 ms.`;

interface Options {
  readonly mib: number;
  readonly sessions: number;
  readonly bytes: number;
  readonly rate: number;
  readonly copyRate?: number;
  readonly only: readonly string[];
  readonly build: string;
  readonly from?: string;
  readonly wait: number;
}

function parse(args: readonly string[]): Options {
  const folder = (text: string) => path.resolve(text);
  return new Command('perf large')
    .description(
      'Plays operations beside a large backlog. Exits with 1 if one fails, or if the ledger finds a fault.',
    )
    .option('--mib <n>', 'the size of the backlog at the beginning', positive, 500)
    .option('--sessions <n>', 'the sessions that share it', positive, 1)
    .option('--bytes <n>', 'the size of a payload', positive, 1000)
    .option('--rate <MB/s>', 'the traffic during the operations', positive, 1)
    .option('--copy-rate <MB/s>', 'the traffic during the three copies, if it differs', positive)
    .option('--only <names>', 'the operations to play, comma-separated', someOf(NAMES), NAMES)
    .option('--build <directory>', 'a built checkout to measure in place of this one', folder, ROOT)
    .option(
      '--from <directory>',
      'a built checkout that fills the backlog, and is then upgraded node by node',
      folder,
    )
    .option('--wait <s>', 'the longest wait for one step', positive, 3600)
    .addHelpText('after', HELP)
    .parse(args, { from: 'user' })
    .opts<Options>();
}

function printRow([name, ...cells]: readonly string[]): void {
  const figures = cells.map((cell, at) => cell.padStart(HEADER[at + 1]!.length));
  process.stdout.write(`${[name!.padEnd(NAME_LENGTH), ...figures].join('  ')}\n`);
}

/** Plays one operation, and returns its row of the table. */
async function measure(
  name: string,
  operation: Operation,
  scene: Scene,
  bystander: Bystander,
): Promise<string[]> {
  const { nodes, ledger } = scene;
  await nodes.untilWell();
  await nodes.lead(LEADER);
  const copies = new Set<string>();
  let [memoryBytes, fileBytes] = [0, 0];
  const sample = async () => {
    memoryBytes = Math.max(memoryBytes, ...nodes.all.map((_, at) => nodes.memoryBytesOf(at)));
    fileBytes = Math.max(fileBytes, ...nodes.all.map((_, at) => nodes.fileBytesOf(at)));
    for (const { members } of await nodes.ranges().catch(() => []))
      for (const { lag } of members)
        if (lag?.step === 'copy' || lag?.step === 'install')
          copies.add(`${lag.store} ${lag.range} ${lag.restarts}`);
  };
  const [before, beganMs] = [ledger.acknowledged, performance.now()];
  const timer = setInterval(sample, SAMPLE_MS);
  bystander.takeWorstMs();
  const ms = await operation(scene).finally(() => clearInterval(timer));
  await sample();
  const rate = ((ledger.acknowledged - before) * ledger.payloadBytes) / (performance.now() - beganMs) / 1000;
  const inMib = (bytes: number) => (bytes / MIB).toFixed(0);
  return [
    name,
    inMib(before * ledger.payloadBytes),
    (ms / 1000).toFixed(1),
    rate.toFixed(1),
    bystander.takeWorstMs().toFixed(0),
    inMib(memoryBytes),
    inMib(fileBytes),
    `${copies.size}`,
  ];
}

async function fill({ nodes, ledger }: Scene, publisher: Publisher, { mib, rate }: Options): Promise<void> {
  publisher.bytesPerSecond = Number.MAX_SAFE_INTEGER;
  const isOver = () => ledger.acknowledged * ledger.payloadBytes >= mib * MIB || publisher.refused > 0;
  await nodes.until('the backlog is filled', isOver);
  if (publisher.refused > 0)
    throw new Error('the backlog is refused: give TMPDIR more space, or lower --mib');
  publisher.bytesPerSecond = rate * 1e6;
}

async function play(scene: Scene, options: Options): Promise<void> {
  const { nodes, ledger } = scene;
  const ports = nodes.all.slice(0, 3).map(({ port }) => port);
  await Promise.all(ports.map((_, at) => nodes.start(at)));
  await nodes.untilWell();
  for (const name of STOPPED_BALANCERS)
    await nodes.request('POST', '/kv/balancers', { name, running: false });
  await makeSessions(ports[0]!, ledger.sessions);
  const bystander = new Bystander(ports);
  const add = async (name: string, operation: Operation, on = scene) =>
    printRow(await measure(name, operation, on, bystander));
  let publisher = new Publisher(ledger, ports);
  scene.publisher = publisher;
  try {
    await add('fill', () => timed(() => fill(scene, publisher, options)));
    if (options.from !== undefined) await add('upgrade', upgrade);
    for (const [name, operation] of Object.entries(OPERATIONS)) {
      const { only, rate, copyRate = rate } = options;
      publisher.bytesPerSecond = 1e6 * (name.endsWith('copy') ? copyRate : rate);
      if (only.includes(name)) await add(name, operation);
    }
    publisher.close();
    if (publisher.refused > 0) process.stderr.write(`${publisher.refused} messages were refused\n`);
    await add('read', () => timed(() => readAll('the cluster', ports[SUBJECT]!, ledger)));
    if (!options.only.includes('delete')) return;
    const refilled = { ...scene, ledger: new Ledger(ledger.sessions, ledger.payloadBytes) };
    publisher = new Publisher(refilled.ledger, ports);
    await fill(refilled, publisher, options);
    await add('delete', deleteQueues, refilled);
  } finally {
    publisher.close();
    bystander.close();
  }
}

export async function measureLarge(args: readonly string[]): Promise<void> {
  const options = parse(args);
  // The clients' buffers would otherwise cause full collections, which take CPU time from the nodes.
  setFlagsFromString('--heap-growing-percent=1000');
  const { build, from = build } = options;
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-large-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 10 }));
  const nodes = new Nodes(
    await ClusterNode.make(directory, 4, () => SETTINGS, from),
    directory,
    options.wait * 1000,
  );
  const ledger = new Ledger(Math.ceil(options.sessions), Math.max(NUMBER_BYTES, Math.ceil(options.bytes)));
  const scene: Scene = { nodes, ledger, build };
  process.stdout.write(`${machineLine(describeMachine())}\n\n`);
  printRow(HEADER);
  try {
    await play(scene, options);
  } finally {
    await Promise.all(nodes.all.map(node => node.stop('SIGKILL')));
  }
}
