/** The rows of `npm run perf -- volumes` in which a fleet retains its states. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Status } from '../../src/admin/ops/health/routes.js';
import { anonymousBytesOf, cpuSecondsOf } from '../process-usage.js';
import { ROOT } from '../targets.js';
import type { HostLimits } from './host-limits.js';
import { AT_FULL_SPEED, type Offer, States } from './states.js';
import type { VolumeName } from './volume.js';
import { VolumeNodes } from './volume-nodes.js';
import { countElections, countHandovers, startBystander } from './watchers.js';

const WARMUP_MS = 4000;
/** An overload first measures for this long what the volume takes. */
const CAPACITY_MS = 15_000;
const OVERLOAD_WINDOW = 20_000;

export interface WriteRow {
  readonly volume: VolumeName;
  readonly nodes: 1 | 3;
  readonly devices: number;
  readonly bytes: number;
  /** The offered states a second, or twice what the volume takes. */
  readonly rate: number | 'twice';
  readonly qos: 0 | 1;
  readonly settings: readonly string[];
  /** True if the other checkout creates the data directory. */
  readonly isUpgraded: boolean;
}

/** A row lasts `seconds`, and then until the data file has been rewritten often enough. */
export interface Duration {
  readonly seconds: number;
  readonly rewrites: number;
  readonly secondsMax: number;
}

export interface Result {
  /** The cells of the table by the titles of their columns. */
  readonly cells: Readonly<Record<string, number | string>>;
  readonly remarks: readonly string[];
}

/** The checkout `creator` stores a state for each device, and `root` is measured. */
export function playWrites(
  row: WriteRow,
  options: Duration & HostLimits,
  root: string,
  creator: string,
): Promise<Result> {
  const play = async (nodes: VolumeNodes): Promise<Result> => {
    const states = new States(row.devices, row.bytes);
    await nodes.startAll(creator);
    await states.connect(nodes.ports);
    await states.fill();
    states.disconnect();
    if (creator !== root || nodes.hasMemoryLimit) {
      await nodes.stopAll();
      nodes.limitMemory();
      await nodes.startAll(root);
    }
    if (creator !== root) await nodes.command(0, 'storage', 'upgrade', '--yes');
    await states.connect(nodes.ports, row.qos);
    nodes.reset(row.volume);
    const { cells, remarks } = await measure(nodes, states, await offerOf(row, states), row.volume, options);
    await states.settle();
    states.disconnect();
    const stoppedMs = performance.now();
    await nodes.stopAll();
    const stopSeconds = (performance.now() - stoppedMs) / 1000;
    await nodes.startAll(root);
    const lost = states.unanswered + (await states.countLost(nodes.ports[0]!));
    const { refused, wills } = states;
    return { cells: { ...cells, refused, lost, 'false wills': wills, 'stop s': stopSeconds }, remarks };
  };
  return VolumeNodes.with(row.nodes, row.settings, play, ROOT, options);
}

async function offerOf({ rate, qos }: WriteRow, states: States): Promise<Offer> {
  if (rate !== 'twice') return { ...AT_FULL_SPEED, perSecond: rate, qos };
  const [before, endMs] = [states.confirmed, performance.now() + CAPACITY_MS];
  await states.offer({ ...AT_FULL_SPEED, qos }, () => performance.now() > endMs);
  return { perSecond: (2000 * (states.confirmed - before)) / CAPACITY_MS, window: OVERLOAD_WINDOW, qos };
}

async function measure(
  nodes: VolumeNodes,
  states: States,
  offer: Offer,
  volumeName: VolumeName,
  duration: Duration,
): Promise<Result> {
  const [volume, { pid, port }] = [nodes.volumes[0]!, nodes.all[0]!];
  const handoversBefore = await countHandovers(nodes);
  let isDone = false;
  const running = Promise.all([countElections(nodes, () => isDone), states.offer(offer, () => isDone)]);
  await sleep(WARMUP_MS);
  const endBystander = await startBystander(port);
  nodes.reset(volumeName);
  const [beganMs, confirmedBefore, cpuBefore] = [performance.now(), states.confirmed, cpuSecondsOf(pid)];
  let [seconds, rewrites, peakBytes] = [0, 0, 0];
  while (seconds < duration.seconds || (rewrites < duration.rewrites && seconds < duration.secondsMax)) {
    await sleep(1000);
    seconds = (performance.now() - beganMs) / 1000;
    rewrites = volume.usage().dataFileBytes / nodes.dataBytes();
    peakBytes = Math.max(peakBytes, anonymousBytesOf(pid));
  }
  const count = states.confirmed - confirmedBefore;
  const { writes, reads, writtenBytes, readBytes } = volume.usage();
  const cells = {
    offered: offer.perSecond,
    'a second': count / seconds,
    'other p99 ms': endBystander(),
    operations: (writes + reads) / count,
    kB: (writtenBytes + readBytes) / count / 1000,
    µs: (1e6 * (cpuSecondsOf(pid) - cpuBefore)) / count,
    'peak MiB': peakBytes / 2 ** 20,
    'file MiB': nodes.dataBytes() / 2 ** 20,
    'read MiB': readBytes / 2 ** 20,
    seconds,
    rewrites,
  };
  const { health, findings } = await nodes.request<Status>('GET', '/api/v1/status');
  isDone = true;
  const [elections] = await running;
  return {
    cells: {
      ...cells,
      status: health,
      elections,
      handovers: (await countHandovers(nodes)) - handoversBefore,
    },
    remarks: findings.map(({ what }) => what),
  };
}
