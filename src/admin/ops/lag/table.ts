/** Joins the parts that all nodes report into one row for each consumer. */

import type { LagPart, LagParts, Waiting } from '../../../common/clients/lag.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { QUEUE_ID_PREFIX, type Queue, queueKey } from '../../../common/contract/queues.js';
import { overlaps, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';

export const LAG_KINDS = ['group', 'queue', 'sink', 'bridge', 'session'] as const;

export interface NodeLag extends LagParts {
  readonly bridges: readonly {
    readonly name: string;
    readonly isSink: boolean;
    readonly isConnected: boolean;
  }[];
  readonly queues: readonly Pick<Queue, 'tenant' | 'name' | 'filter'>[];
}

export interface Consumer {
  readonly tenant: string;
  readonly kind: (typeof LAG_KINDS)[number];
  /** The key of a group, the name of a queue, sink or bridge, or the client id of a session. */
  readonly name: string;
}

export interface Member {
  readonly clientId: string;
  readonly isConnected: boolean;
  readonly waiting: Waiting;
}

export interface Row extends Consumer {
  /** Identifies the consumer in the whole cluster. */
  readonly key: string;
  waiting: Waiting;
  /** A bridge, a sink or a session is its own only member. */
  readonly members: Member[];
  /** The counters of the arriving messages, by their threads. */
  readonly received: [thread: string, count: number][];
}

const NOTHING: Waiting = { messages: 0, bytes: 0 };

export function tableOf(nodes: readonly NodeLag[]): Row[] {
  const bridges = Map.groupBy(
    nodes.flatMap(node => node.bridges),
    ({ name }) => name,
  );
  const queues = new Map(nodes.flatMap(node => node.queues).map(one => [queueKey(one), one.filter]));
  const rows = new Map<string, Row>();
  for (const part of withoutCopies(nodes)) {
    const consumer = consumerOf(part, queues, name => bridges.get(name)?.[0]?.isSink === true);
    if (consumer === undefined) continue;
    const { tenant, kind, name } = consumer;
    const key = `${tenant}\0${kind}\0${name}`;
    const row = rows.getOrInsertComputed(key, () => ({
      ...consumer,
      key,
      waiting: NOTHING,
      members: [],
      received: [],
    }));
    const { clientId, isOffline, waiting = NOTHING, received, thread = '' } = part;
    // The jobs of a queue's workers are in the queue's session too.
    const isWorker = kind === 'queue' && part.group !== undefined;
    if (!isWorker) row.waiting = sumOf(row.waiting, waiting);
    if (!isWorker && received !== undefined) row.received.push([thread, received]);
    if (clientId === undefined || (kind === 'queue' && !isWorker)) continue;
    const isBridge = kind === 'sink' || kind === 'bridge';
    const isConnected = isBridge ? bridges.get(name)?.some(one => one.isConnected) === true : !isOffline;
    row.members.push({ clientId, isConnected, waiting });
  }
  for (const { members } of rows.values()) if (members.length > 1) joinMembers(members);
  // The count of a group's arrivals outlives its last member.
  return [...rows.values()].filter(({ kind, members }) => kind !== 'group' || members.length > 0);
}

/** Returns all parts, and each stored one only once: from its leader, if that has answered. */
function withoutCopies(nodes: readonly NodeLag[]): LagPart[] {
  const stored = new Map<string, LagPart>();
  const others: LagPart[] = [];
  for (const { parts } of nodes)
    for (const part of parts) {
      const key = part.replica && `${part.tenant}\0${part.group}\0${part.clientId}`;
      if (key === undefined) others.push(part);
      else if (part.replica === 'leader' || !stored.has(key)) stored.set(key, part);
    }
  return [...stored.values(), ...others];
}

/** Returns undefined for the broker's sessions that nobody consumes, such as those of dead letters. */
function consumerOf(
  { tenant, group, clientId = '' }: LagPart,
  queues: ReadonlyMap<string, string>,
  isSink: (name: string) => boolean,
): Consumer | undefined {
  if (group !== undefined) {
    const queue = queueOf(tenant, group, queues);
    return queue === undefined
      ? { tenant, kind: 'group', name: group }
      : { tenant, kind: 'queue', name: queue };
  }
  if (clientId.startsWith(QUEUE_ID_PREFIX))
    return { tenant, kind: 'queue', name: clientId.slice(QUEUE_ID_PREFIX.length) };
  if (!clientId.startsWith(BRIDGE_ID_PREFIX)) return { tenant, kind: 'session', name: clientId };
  const name = clientId.slice(BRIDGE_ID_PREFIX.length);
  return name.includes('/') ? undefined : { tenant, kind: isSink(name) ? 'sink' : 'bridge', name };
}

/** Returns the name of the queue whose jobs the members of a group take, if there is one. */
function queueOf(tenant: string, key: string, queues: ReadonlyMap<string, string>): string | undefined {
  const parsed = queues.size === 0 ? undefined : parseFilter(key, PROTOCOL_TOPIC_LIMITS);
  if (parsed?.kind !== 'shared' || parsed.ordered) return undefined;
  const filter = queues.get(queueKey({ tenant, name: parsed.group }));
  return filter !== undefined && overlaps(filter, parsed.filter) ? parsed.group : undefined;
}

/** Leaves one entry for each client. A persistent worker is reported by its store and by its thread. */
function joinMembers(members: Member[]): void {
  const byClient = Map.groupBy(members.splice(0), ({ clientId }) => clientId);
  for (const [clientId, parts] of byClient)
    members.push({
      clientId,
      isConnected: parts.some(({ isConnected }) => isConnected),
      waiting: parts.map(({ waiting }) => waiting).reduce(sumOf),
    });
}

function sumOf(one: Waiting, other: Waiting): Waiting {
  if (one.messages === 0 || other.messages === 0) return one.messages === 0 ? other : one;
  const { oldestAtMs = other.oldestAtMs } = one;
  return {
    messages: one.messages + other.messages,
    bytes: one.bytes + other.bytes,
    oldestAtMs: oldestAtMs && Math.min(oldestAtMs, other.oldestAtMs ?? oldestAtMs),
    isEstimate: one.isEstimate ?? other.isEstimate,
  };
}

/** Lets the tenants take turns, so that none can push the others off the end of a list. Each keeps its own order. */
export function inTurns<Item extends { readonly tenant: string }>(
  items: readonly Item[],
  weightOf: (item: Item) => number = () => 1,
): Item[] {
  const used = new Map<string, number>();
  const ranked = items.map(item => {
    const rank = (used.get(item.tenant) ?? 0) + weightOf(item);
    used.set(item.tenant, rank);
    return { item, rank };
  });
  return ranked.sort((one, other) => one.rank - other.rank).map(({ item }) => item);
}
