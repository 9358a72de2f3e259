import { clean, type Finding, note } from '../../control/finding.js';
import type { Responses } from '../../control/nodes.js';
import type { Alarm } from './alarm-kinds.js';
import type { HistoryWindow, Series } from './history.js';
import { latencyOf } from './latency.js';
import { eachStatistic, rounded } from './meter.js';
import type { NodeState, StoreContents } from './monitor.js';
import type { HistoryReport, StatsReport } from './reports.js';

const sum = (values: readonly number[]) => rounded(values.reduce((total, value) => total + value, 0));

type Reports<T> = Pick<Responses<T>, 'responses' | 'missing'>;

export function mergeStats({ responses, missing }: Reports<NodeState>, atMs: number): StatsReport {
  const states = responses.map(({ value }) => value);
  const stores = states.flatMap(state => state.stores);
  const dropped: Record<string, number> = {};
  for (const [reason, count] of states.flatMap(state => Object.entries(state.dropped)))
    if (count > 0) dropped[reason] = (dropped[reason] ?? 0) + count;
  return {
    atMs,
    total: {
      ...eachStatistic(name => sum(states.map(({ figures }) => figures[name]))),
      offlineSessions: sum(states.map(state => state.offlineSessions)),
      queuedMessages: sum(states.map(state => state.queuedMessages)),
      retainedMessages: retainedIn(stores),
      dropped,
      acknowledgementLatency: latencyOf(
        states.flatMap(({ latencies }) => (latencies ? [latencies.acknowledgement] : [])),
      ),
      deliveryLatency: latencyOf(states.flatMap(({ latencies }) => (latencies ? [latencies.delivery] : []))),
    },
    nodes: responses.map(({ name, isSelf, value }) => ({ name, isSelf, ...value.figures })),
    missing,
  };
}

/** Every node of a group has all its retained messages, so only the fullest store of each group counts. */
function retainedIn(stores: readonly StoreContents[]): number {
  const byGroup = new Map<string, number>();
  for (const store of stores)
    byGroup.set(store.group, Math.max(byGroup.get(store.group) ?? 0, store.retainedMessages));
  return sum([...byGroup.values()]);
}

export function mergeHistory(
  { responses, missing }: Reports<Series>,
  { stepMs, firstStep, steps }: HistoryWindow,
): HistoryReport {
  const atMs = Array.from({ length: steps }, (_, at) => (firstStep + at) * stepMs);
  const series = eachStatistic(name =>
    atMs.map((_, at) => {
      const values = responses.flatMap(({ value }) => value[name][at] ?? []);
      return values.length === 0 ? null : sum(values);
    }),
  );
  return { atMs, series, missing };
}

const MIB = 2 ** 20;
const UNUSED_BYTES_MIN = 256 * MIB;
const UNUSED_SHARE_MIN = 0.75;

/** Suggests a compaction for each node whose data files are large and mostly unused. */
export function compactionFindings({ responses }: Reports<NodeState>): Finding[] {
  return responses.flatMap(({ name, value }) => {
    const { bytes, unusedBytes } = value.dataFiles;
    if (unusedBytes < Math.max(UNUSED_BYTES_MIN, UNUSED_SHARE_MIN * bytes)) return [];
    return {
      severity: 'note',
      node: name,
      what: `The data files of ${clean(name)} take ${Math.round(bytes / MIB)} MiB, of which ${Math.round(unusedBytes / MIB)} MiB are unused.`,
      remedy:
        'New data will use that space. To give it back to the disk, stop the node and run "shoalmq storage compact".',
    };
  });
}

/** Names each node that a full disk would kill. */
export function fullDiskFindings({ responses }: Reports<NodeState>): Finding[] {
  return responses.flatMap(({ name, value: { fullDiskHazard: hazard } }) => {
    if (hazard === undefined) return [];
    return { ...note(clean(`${name}: ${hazard.what}`), clean(hazard.remedy)), node: name };
  });
}

const MILD = [
  'full-queues',
  'backlogs',
  'connections',
  'limits',
  'limit-drops',
  'files',
  'drops',
  'auth-warnings',
  'webhook',
  'fleet',
  'disk-load',
  'bottleneck',
  'client-ids',
  'log',
  'offline-sessions',
];

/** Divides a node's alarms among the fields of its state. */
export function alarmFields(all: readonly Alarm[]): Required<Pick<NodeState, 'alarms' | 'mildAlarms'>> {
  return {
    alarms: all.filter(({ name }) => !isMildAlarm(name)),
    mildAlarms: all.filter(({ name }) => isMildAlarm(name)),
  };
}

/**
 * Returns true for an alarm that does not make a node faulty. Long queues, full limits and refusals are the doing of
 * clients, and a node with an unusable file serves as before.
 */
export function isMildAlarm(name: string): boolean {
  return MILD.includes(name);
}

/** Returns the alarms of all nodes. */
export function alarmFindings({ responses, missing }: Reports<NodeState>): Finding[] {
  const isLone = responses.length + missing.length === 1;
  return responses.flatMap(({ value: { alarms, mildAlarms = [] } }) =>
    [...alarms, ...mildAlarms].map(alarm => ({
      ...alarm,
      severity: isMildAlarm(alarm.name) || mildAlarms.includes(alarm) ? 'note' : 'wrong',
      what: isLone ? alarm.what : `On ${clean(alarm.node)}: ${alarm.what}`,
    })),
  );
}
