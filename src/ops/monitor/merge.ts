import type { HistoryWindow, Series } from './history.js';
import { eachFigure, rounded } from './meter.js';
import type { NodeAnswer, NodeState, StoreContents } from './monitor.js';
import type { AlarmsReport, HistoryReport, StatsReport } from './reports.js';

const sum = (values: readonly number[]) => rounded(values.reduce((total, value) => total + value, 0));
const answered = <T>(nodes: readonly NodeAnswer<T>[]) => nodes.flatMap(({ answer }) => answer ?? []);
const missing = (nodes: readonly NodeAnswer<unknown>[]) =>
  nodes.filter(({ answer }) => answer === undefined).map(({ name }) => name);

export function mergeStats(nodes: readonly NodeAnswer<NodeState>[], atMs: number): StatsReport {
  const states = answered(nodes);
  const stores = states.flatMap(state => state.stores);
  const dropped: Record<string, number> = {};
  for (const [reason, count] of states.flatMap(state => Object.entries(state.dropped)))
    if (count > 0) dropped[reason] = (dropped[reason] ?? 0) + count;
  return {
    atMs,
    total: {
      ...eachFigure(name => sum(states.map(({ figures }) => figures[name]))),
      offlineSessions: sum(states.map(state => state.offlineSessions)),
      queuedMessages: sum(states.map(state => state.queuedMessages)),
      retainedMessages: retainedIn(stores),
      dropped,
    },
    nodes: nodes.flatMap(({ name, isSelf, answer }) => (answer ? [{ name, isSelf, ...answer.figures }] : [])),
    missing: missing(nodes),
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
  nodes: readonly NodeAnswer<Series>[],
  { stepMs, firstStep, steps }: HistoryWindow,
): HistoryReport {
  const all = answered(nodes);
  const atMs = Array.from({ length: steps }, (_, at) => (firstStep + at) * stepMs);
  const series = eachFigure(name =>
    atMs.map((_, at) => {
      const values = all.flatMap(one => one[name][at] ?? []);
      return values.length === 0 ? null : sum(values);
    }),
  );
  return { atMs, series, missing: missing(nodes) };
}

/** Lists the alarms of all nodes, oldest first. */
export function mergeAlarms(nodes: readonly NodeAnswer<NodeState>[]): AlarmsReport {
  const items = answered(nodes).flatMap(({ alarms }) => alarms);
  return { items: items.sort((first, second) => first.sinceMs - second.sinceMs), missing: missing(nodes) };
}
