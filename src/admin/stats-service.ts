import { type Codec, defineService, unary } from '../rpc/service.js';
import type { HostId } from '../underlay/message.js';
import { serverIdOf } from './node-service.js';

type Figures = Readonly<Record<string, number>>;

/** The figures of one node, under the names that EMQX's API gives them. */
export interface NodeStats {
  readonly version: string;
  /** The uptime, load and memory of the node. */
  readonly resources: Figures;
  /** The present amounts (`.count`) and their peaks since the start (`.max`). */
  readonly stats: Figures;
  /** The counters since the start. */
  readonly metrics: Figures;
}

export interface StatsSource {
  readonly name: string;
  /** Returns whether this node accepts clients, as `/readyz` does. */
  isReady(): boolean;
  /** Returns all nodes, sorted by name. `stats` is undefined for a node that did not answer or runs an older release. */
  all(): Promise<readonly { readonly name: string; readonly stats: NodeStats | undefined }[]>;
}

const BYTES_MAX = 65_536;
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

function isStats({ version, resources, stats, metrics }: Partial<NodeStats>): boolean {
  const areFigures = (one: Figures | undefined) =>
    one !== undefined && Object.values(one).every(Number.isFinite);
  return typeof version === 'string' && [resources, stats, metrics].every(areFigures);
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
});
