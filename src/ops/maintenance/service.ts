import { type Codec, defineService, unary } from '../../rpc/service.js';
import type { HostId } from '../../underlay/message.js';
import { serverIdOf } from '../members/node-service.js';
import { type Drain, type MaintenanceOrder, PHASES, type Phase } from './plan.js';

/** A node's progress with a drain or a rebalance. */
export interface MaintenanceReport {
  readonly phase: Phase;
  /** True if the node is being drained for permanent removal. */
  readonly isForGood: boolean;
  /** True while the node is disconnecting clients for a rebalance. */
  readonly isShedding: boolean;
  /** False if the node does not run the mqtt module. */
  readonly takesClients: boolean;
  /** The number of connected clients. */
  readonly clients: number;
  /** The ids of the node's stores. */
  readonly stores: readonly number[];
  /** True while the node decides on a drain. It is undefined if the node's release leaves that to the asking node. */
  readonly isDeciding?: boolean | undefined;
  /** True if the node's stores are still catching up, or the node is stopping. */
  readonly isUnready?: boolean | undefined;
}

/** The answer to a request for a drain: the node's report if the drain has begun, or else the reason why not. */
export type DrainVerdict = { readonly report: MaintenanceReport } | { readonly refusal: string };

export interface MaintenanceRequest<Order = MaintenanceOrder> {
  readonly host: HostId;
  readonly order: Order;
}

const BYTES_MAX = 16_384;
const ASK_MS = 1_500;
/** This covers the wait for other decisions (drain-decision.ts) and one more round of questions. */
const DECIDE_MS = 9_000;
const STORES_MAX = 256;

/**
 * Returns a JSON codec. These messages are rare, and JSON lets an older release ignore fields that it does not know.
 */
function json<T>(read: (found: Fields) => T | undefined): Codec<T> {
  return {
    encode: value => Buffer.from(JSON.stringify(value)),
    decode(bytes) {
      try {
        const found: unknown = JSON.parse(Buffer.from(bytes).toString());
        return typeof found === 'object' && found !== null ? read(found as Fields) : undefined;
      } catch {
        return undefined;
      }
    },
  };
}

type Fields = Readonly<Record<string, unknown>>;

/** Every node of a cluster serves this, so that an operator can send a maintenance order through any node. */
export const maintenanceService = defineService('maintenance', {
  order: unary({
    request: json<MaintenanceRequest>(requestOf),
    response: json<MaintenanceReport>(reportOf),
    idempotent: true,
    balance: 'direct',
    key: ({ host }) => serverIdOf(host),
    messageBytesMax: BYTES_MAX,
    deadlineMs: ASK_MS,
  }),
  /** Asks a node to drain itself if the cluster can spare it. */
  drain: unary({
    request: json<MaintenanceRequest<Drain>>(found => {
      const request = requestOf(found);
      return request?.order.kind === 'drain' ? { host: request.host, order: request.order } : undefined;
    }),
    response: json<DrainVerdict>(verdictOf),
    idempotent: true,
    balance: 'direct',
    key: ({ host }) => serverIdOf(host),
    messageBytesMax: BYTES_MAX,
    deadlineMs: DECIDE_MS,
  }),
});

function requestOf({ host, order }: Fields): MaintenanceRequest | undefined {
  const found = typeof order === 'object' && order !== null ? orderOf(order as Fields) : undefined;
  return found === undefined || !isCount(host) ? undefined : { host, order: found };
}

function verdictOf({ report, refusal }: Fields): DrainVerdict | undefined {
  if (typeof refusal === 'string') return { refusal };
  const found = typeof report === 'object' && report !== null ? reportOf(report as Fields) : undefined;
  return found && { report: found };
}

function orderOf(found: Fields): MaintenanceOrder | undefined {
  const { kind, noticeMs, clientsPerSecond, isForGood, downTo, countMax } = found;
  if (kind === 'look' || kind === 'undrain') return { kind };
  if (!isCount(clientsPerSecond) || clientsPerSecond === 0) return undefined;
  if (kind === 'drain' && isCount(noticeMs) && typeof isForGood === 'boolean')
    return { kind, noticeMs, clientsPerSecond, isForGood };
  if (kind === 'shed' && isCount(downTo) && isCount(countMax))
    return { kind, downTo, countMax, clientsPerSecond };
  return undefined;
}

function reportOf(found: Fields): MaintenanceReport | undefined {
  const { phase, isForGood, isShedding, takesClients, clients, stores } = found;
  const known = PHASES.find(one => one === phase);
  if (known === undefined || !isCount(clients)) return undefined;
  if (typeof isShedding !== 'boolean' || typeof isForGood !== 'boolean') return undefined;
  if (typeof takesClients !== 'boolean') return undefined;
  if (!Array.isArray(stores) || stores.length > STORES_MAX || !stores.every(isCount)) return undefined;
  const isDeciding = typeof found.isDeciding === 'boolean' ? found.isDeciding : undefined;
  const isUnready = found.isUnready === true;
  return { phase: known, isForGood, isShedding, takesClients, clients, stores, isDeciding, isUnready };
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}
