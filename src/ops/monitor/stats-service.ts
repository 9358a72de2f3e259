import type { BridgeStatus } from '../../contract/bridges.js';
import { type Codec, defineService, unary } from '../../rpc/service.js';
import type { HostId } from '../../underlay/message.js';
import { serverIdOf } from '../members/node-service.js';
import { type HistoryWindow, isWindow, type Series } from './history.js';
import { FIGURE_NAMES } from './meter.js';
import type { Monitor, NodeAnswer, NodeState } from './monitor.js';

type Figures = Readonly<Record<string, number>>;

/** The figures of one node. Apart from `state` and `bridges`, they have the names that EMQX's API gives them. */
export interface NodeStats {
  readonly state: NodeState;
  readonly bridges?: readonly BridgeStatus[] | undefined;
  /** The uptime, load and memory of the node. */
  readonly resources: Figures;
  /** The present amounts (`.count`) and their peaks since the start (`.max`). */
  readonly stats: Figures;
  /** The counters since the start. */
  readonly metrics: Figures;
}

export interface StatsSource extends Monitor {
  readonly name: string;
  /** Returns whether this node accepts clients, as `/readyz` does. */
  isReady(): boolean;
  /** Returns all nodes, sorted by name. */
  all(): Promise<readonly NodeAnswer<NodeStats>[]>;
}

const BYTES_MAX = 262_144;
const ASK_MS = 1_500;

function json<T>(isValid: (value: Partial<T>) => boolean): Codec<T> {
  return {
    encode: value => Buffer.from(JSON.stringify(value)),
    decode(bytes) {
      try {
        const value = JSON.parse(Buffer.from(bytes).toString());
        return isValid(value) ? value : undefined;
      } catch {
        return undefined;
      }
    },
  };
}

function isStats({ state, resources, stats, metrics }: Partial<NodeStats>): boolean {
  const areFigures = (one: Figures | undefined) =>
    one !== undefined && Object.values(one).every(Number.isFinite);
  const isState = typeof state?.figures === 'object' && [state.stores, state.alarms].every(Array.isArray);
  return isState && [resources, stats, metrics].every(areFigures);
}

/** Every node of a cluster serves this, so that any node can report the figures of all. */
export const statsService = defineService('stats', {
  read: unary({
    request: json<{ readonly host: HostId }>(({ host }) => typeof host === 'number'),
    response: json<NodeStats>(isStats),
    idempotent: true,
    balance: 'direct',
    key: ({ host }) => serverIdOf(host),
    messageBytesMax: BYTES_MAX,
    deadlineMs: ASK_MS,
  }),
  history: unary({
    request: json<HistoryWindow & { readonly host: HostId }>(isWindow),
    response: json<Series>(series => FIGURE_NAMES.every(name => Array.isArray(series[name]))),
    idempotent: true,
    balance: 'direct',
    key: ({ host }) => serverIdOf(host),
    messageBytesMax: BYTES_MAX,
    deadlineMs: ASK_MS,
  }),
});
