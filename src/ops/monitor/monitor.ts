/**
 * Component `monitor` shows operators what the cluster does: its figures, their history, its alarms, traces and events.
 *
 * | file | contents |
 * | --- | --- |
 * | reports.ts | the responses of the API, as plain data |
 * | monitor.ts | the interface of the API's routes, and the state that each node reports |
 * | meter.ts | turns a node's counters into rates |
 * | history.ts | a day of one node's figures, in fixed memory |
 * | alarms.ts | the conditions of the alarms, and the set of the raised ones |
 * | merge.ts | joins the answers of all nodes into one report |
 * | trace.ts | the interface of traces, and their form between threads |
 * | trace-hub.ts | starts a trace on all nodes, and collects its events |
 * | trace-stream.ts | the bounded buffer in front of a trace's caller |
 * | events.ts | the form of a client's events, and their topics |
 * | events/webhook.ts | posts events in batches, with retries and a bounded buffer |
 *
 * The main thread of each node reads the counters of its threads once a second (ops/monitor/sampler.ts). It keeps the
 * history and checks the alarms. The node that an operator asks collects the state of all nodes by RPC
 * (ops/monitor/feature.ts), so nodes exchange nothing while nobody asks.
 *
 * A trace reaches the other nodes by reliable overlay messages, and their mqtt threads over the control ports. The
 * threads select and describe the events (mqtt/monitor/), and report them ten times a second on the same way back.
 *
 * An mqtt thread publishes the events of its clients on `$SYS` itself, and the main thread posts them to the webhook
 * (ops/events/feature.ts). The end of a stored session is reported by the store that leads the sessions.
 *
 * Invariants
 * - Figures add nothing to the path of a message, because they come from the counters in shared memory.
 * - A report names each node that did not answer in `missing`, and its sums leave that node out.
 * - While no trace runs and events are off, the path of a message only tests one field for null.
 * - A trace never slows a client down or holds memory without a bound: it skips events instead, and says so.
 * - The history is not stored. A node that restarts begins a new one.
 */
import type { Alarm, AlarmsReport, HistoryReport, NodeFigures, StatsReport } from './reports.js';

export interface Monitor {
  stats(): Promise<StatsReport>;
  /** Returns the figures of the last `seconds`, summed over all nodes. */
  history(seconds: number): Promise<HistoryReport>;
  alarms(): Promise<AlarmsReport>;
}

/** The present state of one node, as it reports it to the others. */
export interface NodeState {
  readonly figures: Omit<NodeFigures, 'name' | 'isSelf'>;
  /** These two count only the ranges that the node leads. */
  readonly offlineSessions: number;
  readonly queuedMessages: number;
  /** The contents of the node's replicas, for each store group. */
  readonly stores: readonly StoreContents[];
  readonly dropped: Readonly<Record<string, number>>;
  readonly alarms: readonly Alarm[];
}

export interface StoreContents {
  readonly group: string;
  readonly retainedMessages: number;
}

/** The answer of one node. It is undefined if the node did not answer in time, or runs an older release. */
export interface NodeAnswer<T> {
  readonly name: string;
  readonly isSelf: boolean;
  readonly answer: T | undefined;
}
