/** The rows of `npm run perf -- volumes` that read a large data file, of which nothing is in the page cache. */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { discardCheckStamp } from '../../src/storage/kv/io/check-stamp.js';
import { cpuSecondsOf } from '../process-usage.js';
import { ROOT } from '../targets.js';
import type { HostLimits } from './host-limits.js';
import { LightClient } from './light-client.js';
import { States, untilZero } from './states.js';
import { VOLUMES, type VolumeName } from './volume.js';
import { VolumeNodes } from './volume-nodes.js';
import { startBystander } from './watchers.js';
import type { Result } from './writes.js';

const MIB = 2 ** 20;
/** A device takes about this much of the file, with its retained state and the copy of it in the backlog. */
const deviceBytesOf = (payloadBytes: number) => 2.7 * (payloadBytes + 130);
const SETTINGS = ['limits.queueMessagesMax=10000000', 'limits.queueBytesMax=16GiB'];

type Step = (nodes: VolumeNodes, devices: number) => Promise<unknown>;

/** The rows share their data, and run in this order. Only the first node runs before the copy. */
export const COLD_ROWS: Readonly<Record<string, Step>> = {
  'cold-start': nodes => nodes.start(0),
  'cold-backup': async nodes => {
    const file = path.join(nodes.directory, 'backup');
    await nodes.command(0, 'backup', file);
    rmSync(file);
  },
  'cold-backlog': async (nodes, devices) => {
    const backend = new LightClient(nodes.ports[0]!);
    let left = devices;
    backend.onMessage = () => left--;
    await backend.connect('backend', { clean: false });
    await untilZero(() => left);
    backend.end();
    if (left > 0) throw new Error(`${left} messages of the backlog have not arrived`);
  },
  'cold-copy': async nodes => {
    await Promise.all([nodes.start(1), nodes.start(2)]);
    await nodes.untilWell();
  },
};

export interface ColdOptions extends HostLimits {
  readonly names: readonly string[];
  /** The checkout that writes the data, if it is not the measured one. */
  readonly creator: string | undefined;
  readonly mib: number;
  readonly bytes: number;
  readonly cacheMib: number;
  readonly volume: VolumeName;
  readonly settings: readonly string[];
}

export function playColdReads(
  options: ColdOptions,
  root: string,
  report: (name: string, result: Result) => void,
): Promise<void> {
  const { names, mib, bytes, settings } = options;
  const play = async (nodes: VolumeNodes) => {
    const devices = Math.ceil((mib * MIB) / deviceBytesOf(bytes));
    nodes.all[0]!.root = options.creator ?? root;
    await fill(nodes, new States(devices, bytes));
    await nodes.stopAll();
    nodes.limitMemory();
    for (const node of nodes.all) node.root = root;
    if (!names.includes('cold-start')) await nodes.start(0);
    for (const name of names) report(name, await measure(nodes, name, devices, options));
  };
  const count = names.includes('cold-copy') ? 3 : 1;
  return VolumeNodes.with(count, [...SETTINGS, ...settings], play, ROOT, options);
}

/** The states arrive in random order, which scatters their pages and those of the backlog. */
async function fill(nodes: VolumeNodes, states: States): Promise<void> {
  const port = nodes.ports[0]!;
  await nodes.start(0);
  const backend = await new LightClient(port).connect('backend', { clean: false });
  (await backend.subscribe('devices/#', 1)).end();
  await states.connect([port]);
  await states.fill();
  states.disconnect();
}

/** Leaves the files of the stopped node as a reboot does. */
function forgetFiles(nodes: VolumeNodes): void {
  for (const file of nodes.dataFiles()) discardCheckStamp(path.dirname(file));
  nodes.emptyPageCache();
}

async function measure(
  nodes: VolumeNodes,
  name: string,
  devices: number,
  options: ColdOptions,
): Promise<Result> {
  const [node, volume, isStart] = [nodes.all[0]!, nodes.volumes[0]!, name === 'cold-start'];
  if (isStart) forgetFiles(nodes);
  const endBystander = isStart ? undefined : await startBystander(node.port);
  const cpuBefore = isStart ? 0 : cpuSecondsOf(node.pid);
  nodes.reset(options.volume);
  volume.reset(options.volume, options.cacheMib * MIB);
  const [beganMs, fileBytes] = [performance.now(), nodes.dataBytes()];
  await COLD_ROWS[name]!(nodes, devices);
  const { reads, readBytes } = volume.usage();
  const cells = {
    'file MiB': fileBytes / MIB,
    'in order s': fileBytes / VOLUMES[options.volume].bytesPerSecond,
    seconds: (performance.now() - beganMs) / 1000,
    'CPU s': cpuSecondsOf(node.pid) - cpuBefore,
    reads,
    'read MiB': readBytes / MIB,
    'other p99 ms': endBystander?.() ?? Number.NaN,
  };
  return { cells, remarks: [] };
}
