/**
 * The feature `monitor` shows operators the figures of the cluster, their history and the alarms of each node.
 *
 * The main thread of each node reads the counters of its threads once a second (sampler.ts). It turns them into rates
 * (meter.ts), keeps a week of them in fixed memory (history.ts) and checks the alarms (alarms.ts). The node that an
 * operator asks collects the state of all nodes (merge.ts), so nodes exchange nothing while nobody asks.
 *
 * Invariants
 * - Figures add nothing to the path of a message, because they come from the counters in shared memory.
 * - A report names each node that did not answer in `missing`, and its sums leave that node out.
 * - Each node saves only its own history (history-file.ts), and starts and serves without that file too.
 */
import type { Responses } from '../../control/nodes.js';
import type { Alarm, Problem } from './alarm-kinds.js';
import type { LatencyCounts } from './latency.js';
import type { HistoryReport, NodeStatistics, StatsReport } from './reports.js';

export interface Monitor {
  stats(): Promise<StatsReport>;
  /** Returns the figures of the last `seconds`, summed over all nodes. */
  history(seconds: number): Promise<HistoryReport>;
}

/** The present state of one node, as it reports it to the others. */
export interface NodeState {
  readonly figures: Omit<NodeStatistics, 'name' | 'isSelf'>;
  /** These two count only the ranges that the node leads. */
  readonly offlineSessions: number;
  readonly queuedMessages: number;
  /** The contents of the node's replicas, for each store group. */
  readonly stores: readonly StoreContents[];
  readonly dropped: Readonly<Record<string, number>>;
  /** The counts of the last minute. A node of the previous release leaves them out. */
  readonly latencies?: LatencyCounts;
  readonly dataFiles: { readonly bytes: number; readonly unusedBytes: number };
  /** Says why a full disk would kill the node, if it would. */
  readonly fullDiskHazard?: Problem | undefined;
  readonly alarms: readonly Alarm[];
  /** These alarms are no failure, whatever their names. */
  readonly mildAlarms?: readonly Alarm[];
}

export interface StoreContents {
  readonly group: string;
  readonly retainedMessages: number;
}

type NamedStatistics = Readonly<Record<string, number>>;

/** The figures of one node. Apart from `state`, they have the names that EMQX's API gives them. */
export interface NodeStats {
  readonly state: NodeState;
  /** The uptime, load and memory of the node. */
  readonly resources: NamedStatistics;
  /** The present amounts (`.count`) and their peaks since the start (`.max`). */
  readonly stats: NamedStatistics;
  /** The counters since the start. */
  readonly metrics: NamedStatistics;
}

export interface StatsSource extends Monitor {
  readonly name: string;
  /** Returns whether this node accepts clients, as `/readyz` does. */
  isReady(): boolean;
  all(): Promise<Responses<NodeStats>>;
}
