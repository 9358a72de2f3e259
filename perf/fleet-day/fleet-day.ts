/**
 * `npm run perf -- fleet-day`: a persistent fleet that acts all at once, as after an outage. The devices have no sockets
 * (fleet-node.ts), so the figures leave out the kernel, and include the devices' own work and about 100 bytes for each.
 */
import path from 'node:path';
import { Command, Option } from 'commander';
import { describeMachine, machineLine } from '../machine.js';
import { positive, someOf } from '../options.js';
import { alignedTable, formatNumber } from '../report.js';
import { CHOSEN_SHAPE, nameOfShape, shapeOf } from '../shape.js';
import { quantile } from '../statistics.js';
import { ROOT } from '../targets.js';
import { type Usage, VOLUMES, type VolumeName } from '../volumes/volume.js';
import { Day, type StepResult } from './day.js';
import { FleetNode } from './fleet-node.js';

const MIB = 2 ** 20;
/** The idle step is measured after the node has collected its garbage. */
const SETTLING_SECONDS = 15;
const IDLE_SECONDS = 10;
const SHAPE = CHOSEN_SHAPE ?? shapeOf(8);

const STEPS: Readonly<Record<string, (day: Day) => Promise<StepResult>>> = {
  connect: day => day.connect(),
  idle: day => day.idle(SETTLING_SECONDS).then(() => day.idle(IDLE_SECONDS)),
  broadcast: day => day.broadcast(),
  report: day => day.report(),
  vanish: day => day.vanish(),
  return: day => day.connect(),
};

const HEAD = [
  'step',
  'seconds',
  'µs a device',
  'MiB',
  'peak MiB',
  'kB a device',
  'bystander p99 ms',
  'other tenant',
  'disk operations',
  'written MiB',
  'outcome',
];

interface Options {
  readonly devices: number;
  readonly steps: readonly string[];
  readonly atOnce: number;
  readonly stepSeconds: number;
  readonly set: readonly string[];
  readonly with?: string;
  readonly volume?: VolumeName;
  readonly rounds: number;
}

function outcomeOf({ isComplete, counts }: StepResult): string {
  const events = Object.entries(counts).filter(([, count]) => count > 0);
  const texts = events.map(([name, count]) => `${formatNumber(count)} ${name}`);
  return [...(isComplete ? [] : ['INCOMPLETE']), ...texts].join(', ');
}

function lineOf(
  name: string,
  result: StepResult,
  devices: number,
  emptyBytes: number,
  disk?: Usage,
): string[] {
  const { seconds, cpuSeconds, bytes, peakBytes, ownLatencies, otherLatencies } = result;
  const figures = [
    seconds,
    (1e6 * cpuSeconds) / devices / (name === 'idle' ? seconds : 1),
    bytes / MIB,
    peakBytes / MIB,
    (bytes - emptyBytes) / devices / 1000,
    quantile(ownLatencies, 0.99),
    quantile(otherLatencies, 0.99),
    disk ? disk.writes + disk.reads : Number.NaN,
    disk ? disk.writtenBytes / MIB : Number.NaN,
  ];
  return [name, ...figures.map(formatNumber), outcomeOf(result)];
}

async function playDay(root: string, options: Options): Promise<void> {
  const fleetFile = path.join(import.meta.dirname, 'thread-fleet.js');
  const node = await FleetNode.start({
    root,
    bundle: 'dist/bundle',
    fleetFile,
    shape: SHAPE,
    settings: options.set,
    hasVolume: options.volume !== undefined,
  });
  const devicesPerThread = Math.ceil(options.devices / SHAPE.mqtt);
  const lines: string[][] = [];
  try {
    const { atOnce, stepSeconds: stepSecondsMax } = options;
    const day = await Day.begin(node, { devicesPerThread, threads: SHAPE.mqtt, atOnce, stepSecondsMax });
    const emptyBytes = node.anonymousBytes();
    for (const name of options.steps) {
      process.stderr.write(`${root}: ${name}\n`);
      node.volume?.reset(options.volume!);
      const result = await STEPS[name]!(day);
      lines.push(lineOf(name, result, devicesPerThread * SHAPE.mqtt, emptyBytes, node.volume?.usage()));
    }
    await day.end();
    const title = `${root}, ${formatNumber(emptyBytes / MIB)} MiB without devices`;
    process.stdout.write(`\n${title}\n${alignedTable(HEAD, [0, HEAD.length - 1], lines)}\n`);
    for (const clientId of day.disconnectedClients)
      process.stdout.write(`The ${clientId} was disconnected.\n`);
  } finally {
    await node.stop();
  }
}

export async function measureFleetDay(args: readonly string[]): Promise<void> {
  const names = Object.keys(STEPS);
  const options = new Command('perf fleet-day')
    .description(
      'A persistent fleet with retained wills connects, reports, vanishes and returns, all at once. The node has the ' +
        'threads of eight cores, or those of SHOALMQ_CORES. The CPU time of the idle step is that of each second.',
    )
    .option('--devices <n>', 'the size of the fleet', positive, 200_000)
    .option('--steps <names>', 'the steps, comma-separated', someOf(names), names)
    .option('--at-once <n>', 'the most unfinished handshakes in each mqtt thread', positive, 2000)
    .option('--step-seconds <s>', 'the time after which a step counts as incomplete', positive, 240)
    .option('--set <key=value...>', 'settings of the node, such as node.memoryBytesMax=2147483648', [])
    .option('--with <directory>', 'another checkout, built, which plays the same day after this one')
    .addOption(
      new Option('--volume <iops>', 'limit the disk like a rented volume, and count its operations').choices(
        Object.keys(VOLUMES),
      ),
    )
    .option('--rounds <n>', 'days for each checkout', positive, 1)
    .parse(args, { from: 'user' })
    .opts<Options>();
  const fleet = `${formatNumber(options.devices)} devices on ${nameOfShape(SHAPE)} threads`;
  process.stdout.write(`${machineLine(describeMachine())}\n${fleet}\n`);
  const roots = options.with === undefined ? [ROOT] : [ROOT, path.resolve(options.with)];
  for (let round = 0; round < options.rounds; round++) for (const root of roots) await playDay(root, options);
}
