/**
 * `npm run perf -- volumes`: nodes on disks with the limits of rented volumes. It needs Linux and a C compiler.
 *
 *   volume.ts, volume.c  the limits and the counters
 *   host-limits.ts       a real memory limit, and the read-ahead
 *   writes.ts            a fleet retains its states in random order (states.ts)
 *   cold-reads.ts        a start, a backup, a backlog and a copy with an empty page cache
 */
import path from 'node:path';
import { Command, Option } from 'commander';
import { describeMachine, machineLine } from '../machine.js';
import { positive, someOf } from '../options.js';
import { alignedTable, formatNumber } from '../report.js';
import { ROOT } from '../targets.js';
import { COLD_ROWS, playColdReads } from './cold-reads.js';
import { type HostLimits, labelOf } from './host-limits.js';
import { VOLUMES, type VolumeName } from './volume.js';
import { type Duration, playWrites, type Result, type WriteRow } from './writes.js';

const ON_3000: WriteRow = {
  volume: '3000',
  nodes: 1,
  devices: 100_000,
  bytes: 200,
  rate: 15_000,
  qos: 1,
  settings: [],
  isUpgraded: false,
};
const ON_500: WriteRow = { ...ON_3000, volume: '500', rate: 5000 };
const MILLION: WriteRow = { ...ON_3000, devices: 1_000_000, rate: 10_000 };

const WRITE_ROWS: Readonly<Record<string, WriteRow>> = {
  'qos1-3000': ON_3000,
  'qos1-500': ON_500,
  'qos0-3000': { ...ON_3000, qos: 0 },
  'qos0-500': { ...ON_500, qos: 0 },
  'three-nodes': { ...ON_500, nodes: 3, rate: 3000 },
  million: MILLION,
  'million-upgraded': { ...MILLION, isUpgraded: true },
  '256-mib': { ...ON_3000, settings: ['node.memoryBytesMax=256MiB'] },
  overload: { ...ON_500, rate: 'twice' },
  'overload-three': { ...ON_500, nodes: 3, rate: 'twice' },
};

const LEGEND = `
Operations, kB and µs are those of the first node for each state. "rewrites" is what it has written to its data file, divided by
the size of that file. "lost" counts the states without an answer, and the confirmed ones that are missing after a restart.
"elections" counts the losses of a leader that the first node sees, with the "handovers" that a balancer has ordered.
An overload offers twice what the volume takes. The row 256-mib limits the node, but not the page cache; --memory-mib limits both,
once the data has been written. That option and --read-ahead-kib need root, and end the run if the kernel does not enforce them.`;

interface Options extends Duration, HostLimits {
  readonly only: readonly string[];
  readonly with?: string;
  readonly upgradeFrom?: string;
  readonly volume?: VolumeName;
  readonly devices?: number;
  readonly rate?: number;
  readonly bytes?: number;
  readonly mib: number;
  readonly cacheMib?: number;
  readonly set: readonly string[];
}

function parse(args: readonly string[]): Options {
  const names = [...Object.keys(WRITE_ROWS), ...Object.keys(COLD_ROWS)];
  const resolve = (directory: string) => path.resolve(directory);
  return new Command('perf volumes')
    .description('Measures retained states and cold reads on disks with the limits of rented volumes.')
    .option('--only <names>', 'the rows, comma-separated', someOf(names), names)
    .option('--with <directory>', 'another checkout, built, which plays each row after this one', resolve)
    .option(
      '--upgrade-from <directory>',
      'the checkout that writes the data of the cold rows, and of million-upgraded in place of --with',
      resolve,
    )
    .option('--seconds <s>', 'the shortest measurement', positive, 30)
    .option('--rewrites <n>', 'a row goes on until the data file was rewritten so often', positive, 3)
    .option('--seconds-max <s>', 'the longest wait for that', positive, 600)
    .addOption(new Option('--volume <iops>', "replaces each row's volume").choices(Object.keys(VOLUMES)))
    .option('--devices <n>', 'replaces the size of the fleet', positive)
    .option('--rate <n>', 'replaces the offered states a second', positive)
    .option(
      '--bytes <n>',
      'replaces the 200 bytes of a state, or the 500 in the cold rows; at least 8',
      positive,
    )
    .option('--mib <n>', 'the approximate size of the data file in the cold rows', positive, 1024)
    .option(
      '--cache-mib <n>',
      'the cold rows lose their page cache whenever they have read this much',
      positive,
    )
    .option('--memory-mib <n>', 'limits each node and its page cache by a control group', positive)
    .option('--read-ahead-kib <n>', 'puts the data on a loop device with this read-ahead', positive)
    .option('--set <key=value...>', 'settings of the nodes', [])
    .addHelpText('after', LEGEND)
    .parse(args, { from: 'user' })
    .opts<Options>();
}

/** Prints each result at once, because a row takes minutes. */
function print(name: string, root: string, { cells, remarks }: Result): void {
  const texts = Object.values(cells).map(cell => (typeof cell === 'number' ? formatNumber(cell) : cell));
  const lines = [`${name}, ${root}`, alignedTable(Object.keys(cells), [], [texts]), ...remarks];
  process.stdout.write(`\n${lines.join('\n')}\n`);
}

export async function measureVolumes(args: readonly string[]): Promise<void> {
  const options = parse(args);
  const { only, mib, cacheMib = Number.POSITIVE_INFINITY, set, upgradeFrom = options.with } = options;
  const roots = options.with === undefined ? [ROOT] : [ROOT, options.with];
  const label = labelOf(options);
  process.stdout.write(`${machineLine(describeMachine())}\n`);
  for (const [name, usual] of Object.entries(WRITE_ROWS).filter(([name]) => only.includes(name))) {
    const {
      volume = usual.volume,
      devices = usual.devices,
      rate = usual.rate,
      bytes = usual.bytes,
    } = options;
    const row = { ...usual, volume, devices, rate, bytes, settings: [...usual.settings, ...set] };
    for (const root of roots) {
      const creator = row.isUpgraded ? upgradeFrom : root;
      if (creator === undefined) process.stdout.write(`\n${name} needs --upgrade-from or --with.\n`);
      else print(name + label, root, await playWrites(row, options, root, creator));
    }
  }
  const names = Object.keys(COLD_ROWS).filter(name => only.includes(name));
  if (names.length === 0) return;
  const cold = {
    names,
    mib,
    cacheMib,
    bytes: options.bytes ?? 500,
    creator: options.upgradeFrom,
    volume: options.volume ?? '3000',
    settings: set,
    memoryMib: options.memoryMib,
    readAheadKib: options.readAheadKib,
  };
  for (const root of roots)
    await playColdReads(cold, root, (name, result) => print(name + label, root, result));
}
