import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { MESSAGE_BYTES_MAX } from '../../../cluster/rpc/service.js';
import type { LagPart, LagParts } from '../../../common/clients/lag.js';
import { BRIDGE_ID_PREFIX, type BridgeStatus, droppedOf } from '../../../common/contract/bridges.js';
import type { NodeQueue } from '../queues/report.js';
import { inTurns, type NodeLag } from './table.js';

/** The rest of a call's size is left for the lists of bridges and queues. */
const PARTS_BYTES_MAX = 0.8 * MESSAGE_BYTES_MAX;

/** Joins the responses of a node's threads with its bridges and queues. If they are too large, the smallest parts are left out. */
export function nodeReport(
  node: { readonly name: string; readonly nowMs: number },
  responses: readonly LagParts[],
  bridges: readonly BridgeStatus[],
  queues: readonly NodeQueue[],
): NodeLag {
  const all = [...responses.flatMap(({ parts }) => parts), ...bridges.flatMap(one => memoryPart(one, node))];
  const parts = sizeOf(all) <= PARTS_BYTES_MAX ? all : largest(all);
  return {
    parts,
    isCut: parts.length < all.length || responses.some(({ isCut }) => isCut),
    bridges: bridges.map(({ name, url, state }) => ({
      name,
      isSink: sinkKindOf(url) !== undefined,
      isConnected: state === 'connected',
    })),
    queues: queues.map(({ queue: { tenant, name, filter } }) => ({ tenant, name, filter })),
  };
}

/** Returns the messages that a sink has only in memory. */
function memoryPart(status: BridgeStatus, node: Parameters<typeof nodeReport>[0]): LagPart | [] {
  const { tenant, name, durable, backlog, unstored = backlog, oldestAgeMs = 0, out } = status;
  if (unstored === undefined || (durable !== false && unstored.messages === 0)) return [];
  const { messages, bytes } = unstored;
  return {
    tenant,
    clientId: BRIDGE_ID_PREFIX + name,
    waiting: messages === 0 ? undefined : { messages, bytes, oldestAtMs: node.nowMs - oldestAgeMs },
    received: durable === false ? out.forwarded + droppedOf(out) + messages : undefined,
    thread: node.name,
  };
}

function sizeOf(value: object): number {
  return Buffer.byteLength(JSON.stringify(value)) + 1;
}

function largest(all: readonly LagPart[]): LagPart[] {
  const rankOf = ({ clientId, waiting }: LagPart) => waiting?.messages ?? (clientId === undefined ? -1 : 0);
  const bySize = all.toSorted((one, other) => rankOf(other) - rankOf(one));
  let bytes = 0;
  return inTurns(bySize, sizeOf).filter(part => (bytes += sizeOf(part)) <= PARTS_BYTES_MAX);
}
