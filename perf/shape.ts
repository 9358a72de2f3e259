/**
 * Gives nodes the threads of a larger host than this one. `SHOALMQ_CORES` selects the host for all benchmarks and all
 * tests with real nodes.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type AdminPort, findAdmin, requestAdmin } from '../src/admin/api/io/client.js';
import type { RangesReport, StoresReport } from '../src/admin/ops/storage/ranges.js';
import { loadConfig } from '../src/broker/config/config.js';

/** The numbers of mqtt threads and stores that a host gets by default. */
export interface Shape {
  readonly cores: number;
  readonly mqtt: number;
  readonly stores: number;
}

export const SHAPES: readonly Shape[] = [
  { cores: 2, mqtt: 1, stores: 1 },
  { cores: 4, mqtt: 2, stores: 1 },
  { cores: 8, mqtt: 5, stores: 2 },
  { cores: 16, mqtt: 11, stores: 4 },
  { cores: 64, mqtt: 55, stores: 8 },
];

const SPREAD_MS_MAX = 60_000;
const LOOK_MS = 50;
/** The client ids of the load generator begin with `load0` to `load7` in turn (native-bench/client.h). */
const LOAD_ID_PREFIXES = 8;

export function shapeOf(cores: number | string): Shape {
  const shape = SHAPES.find(one => one.cores === Number(cores));
  if (shape !== undefined) return shape;
  throw new Error(`No shape has ${cores} cores. Choose one of ${SHAPES.map(one => one.cores).join(', ')}.`);
}

/** The shape that `SHOALMQ_CORES` names, if it is set. */
export const CHOSEN_SHAPE: Shape | undefined = process.env.SHOALMQ_CORES
  ? shapeOf(process.env.SHOALMQ_CORES)
  : undefined;

export const nameOfShape = ({ mqtt, stores }: Shape): string => `${mqtt}+${stores}`;

export function keysOfShape({ mqtt, stores }: Shape): Record<string, number> {
  return { 'threads.mqtt': mqtt, 'threads.apply': stores };
}

/** Returns the environment variables that give a node this shape, unless its arguments say otherwise. */
export function environmentOfShape({ mqtt, stores }: Shape): Record<string, string> {
  return { SHOALMQ_THREADS__MQTT: String(mqtt), SHOALMQ_THREADS__APPLY: String(stores) };
}

/** Spreads the sessions of the load generator evenly over the stores of a node. */
export function spreadLoadSessions(dataDir: string, { stores }: Shape): Promise<void> {
  const cuts = Array.from({ length: stores - 1 }, (_, at) => `load${((at + 1) * LOAD_ID_PREFIXES) / stores}`);
  return spreadSessions(dataDir, cuts, stores);
}

/**
 * Splits the default tenant's sessions at the client ids `cuts`, and gives the ranges to the node's stores in turn. The
 * balancers would do so only with hundreds of sessions, and after many seconds. In a cluster they place the replicas.
 */
export async function spreadSessions(
  dataDir: string,
  cuts: readonly string[],
  stores: number,
): Promise<void> {
  if (stores === 1) return;
  const config = loadConfig({ set: [`node.dataDir=${dataDir}`], env: {} });
  const keys = cuts.map(id => `default/${id}`);
  const endMs = performance.now() + SPREAD_MS_MAX;
  let failure: unknown;
  do {
    try {
      if (await takeStep(findAdmin(config, {}), keys, stores)) return;
    } catch (error) {
      // The node may still be starting, and a range refuses an order while it carries out the last one.
      failure = error;
    }
    await sleep(LOOK_MS);
  } while (performance.now() < endMs);
  throw new Error(`The sessions are not spread after ${SPREAD_MS_MAX / 1000} s.`, { cause: failure });
}

/** Orders the next split or move, or returns true if none is left. */
async function takeStep(port: AdminPort, keys: readonly string[], stores: number): Promise<boolean> {
  const report = await requestAdmin<RangesReport>(port, 'GET', '/kv/ranges');
  const ranges = report.ranges.filter(({ service }) => service === 'sessions');
  const key = keys.find(one => !ranges.some(({ from }) => from === one));
  if (key !== undefined) {
    const range = ranges.find(({ from, to }) => from < key && (to === '' || key < to));
    await requestAdmin(port, 'POST', '/kv/balancers', { name: 'merge', running: false });
    if (range !== undefined) await requestAdmin(port, 'POST', '/kv/split', { range: range.id, key });
    return false;
  }
  const nodes = new Set(ranges.flatMap(({ members }) => members.map(({ name }) => name.split('@')[1])));
  // The stores of named groups leave gaps in the numbers.
  const known = await requestAdmin<StoresReport>(port, 'GET', '/kv/stores');
  const names = known.stores
    .map(({ name }) => name)
    .filter(name => nodes.has(name.split('@')[1]))
    .sort();
  if (nodes.size === 1 && names.length < stores) return false;
  for (const [at, { id, members, state }] of ranges.entries()) {
    if (state !== 'well') return false;
    const to = names[at % stores];
    if (nodes.size > 1 || members.every(({ name }) => name === to)) continue;
    if (members.length === 1)
      await requestAdmin(port, 'POST', '/kv/move', { range: id, from: members[0]!.name, to });
    return false;
  }
  return true;
}
