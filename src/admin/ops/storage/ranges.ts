import { z } from 'zod';
import { type Data, model, texts } from '../../../common/base/data.js';
import {
  type ClusterView,
  canVote,
  lagAt,
  leadersOf,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  statusOf,
  storesOf,
} from '../../../storage/kv/balance/cluster-view.js';
import { formatRange } from '../../../storage/kv/balance/orders.js';
import { KeySpans } from '../../../storage/kv/key-spans.js';
import { KIND_CLIENT, KIND_TOPIC, SERVICE } from '../../../storage/kv/keys.js';
import { type Boundary, overlap } from '../../../storage/kv/kv.js';
import { lagRow, lagSchema } from './lags.js';

/** Builds the reports on ranges and stores from the statuses that all stores publish. */

/** An interval of keys. `from` and `to` are empty at the start and end of the service's key space. */
export const keysSchema = z.object({
  service: z.string(),
  from: z.string().describe('The lower boundary in readable form.'),
  to: z.string(),
  start: z.string().describe('The lower boundary in hexadecimal.'),
  end: z.string(),
});
export type KeysRow = Data<typeof keysSchema>;

const hole = model('Hole', {
  ...keysSchema.shape,
  stores: texts.describe('The lost stores that had the keys, except the forgotten ones.'),
  sessions: z.int().nullable().describe('The sessions that those stores last reported, if that is known.'),
});
export const holesSchema = z.array(hole).describe('The keys of which no running store has a replica.');
export type HoleRow = Data<typeof hole>;

export const storeNameSchema = model('StoreName', {
  id: z.string(),
  name: z.string().describe('A name such as apply-0@a, or the id while the name is unknown.'),
});
export type StoreName = Data<typeof storeNameSchema>;

const replica = model('Replica', {
  ...storeNameSchema.shape,
  role: z.enum(['voter', 'learner']),
  alive: z.boolean(),
  lag: lagSchema.optional().describe('The progress of the replica, while it is behind.'),
});
export type MemberRow = Data<typeof replica>;

/**
 * A range is `degraded` if a voter is lost, restored or behind, but a majority is alive. It has `no-leader` if a
 * majority is alive but has not elected a leader yet. It has `no-quorum` if no majority is alive, and can then be
 * neither read nor written.
 */
export const RANGE_STATES = ['well', 'changing', 'degraded', 'no-leader', 'no-quorum'] as const;
export type RangeState = (typeof RANGE_STATES)[number];

const rangeRow = model('Range', {
  ...keysSchema.shape,
  id: z.string(),
  state: z.enum(RANGE_STATES),
  epoch: z.int(),
  level: z.int().describe('The storage format of the range, which all its replicas support.'),
  genesis: z
    .string()
    .describe('The bootstrap from which the range descends. A service should have only one.'),
  pristine: z.boolean().describe('True if nothing was ever written to the range.'),
  leader: storeNameSchema.nullable(),
  members: z.array(replica),
  bytes: z.number(),
  sessions: z.int(),
  writesPerSecond: z.number().describe('The commands that each replica applies in a second.'),
  applyShare: z.number().describe("The fraction of a thread's time that these commands take."),
  queriesPerSecond: z.number(),
  splitAt: z.string().describe('The key at which the service would split the range, or empty.'),
});
export type RangeRow = Data<typeof rangeRow>;

/** The ranges are in key order. */
export const rangesSchema = model('Ranges', { ranges: z.array(rangeRow), holes: holesSchema.optional() });
export type RangesReport = Data<typeof rangesSchema>;

export const STORE_STATES = ['alive', 'draining', 'lost'] as const;

const storeRow = model('Store', {
  ...storeNameSchema.shape,
  state: z.enum(STORE_STATES),
  sinceMs: z.number().describe('The milliseconds for which the store has been alive or lost.'),
  isOwn: z.boolean().describe('True if the store belongs to the asked node.'),
  cores: z.number(),
  services: texts.describe('The services whose ranges the store accepts.'),
  leads: z.int(),
  replicas: z.int(),
  bytes: z.number(),
  zone: z.string(),
  sessions: z.int(),
});
export type StoreRow = Data<typeof storeRow>;

export const storesSchema = model('Stores', { stores: z.array(storeRow) });
export type StoresReport = Data<typeof storesSchema>;

const SERVICE_NAMES: Readonly<Record<number, string>> = {
  [SERVICE.SESSIONS]: 'sessions',
  [SERVICE.RETAINED]: 'retained',
  [SERVICE.MAP]: 'map',
};

export function serviceWords(service: number): string {
  return SERVICE_NAMES[service] ?? `0x${service.toString(16).padStart(2, '0')}`;
}

// -- Ranges --------------------------------------------------------------------------------------------------

export function rangesReport(view: ClusterView): RangesReport {
  const ranges = [...replicasByRange(view).values()].map(replicas => rowOf(view, replicas));
  return { ranges: ranges.sort(byKey) };
}

interface StoredReplica {
  readonly store: StoreStatus;
  readonly replica: ReplicaStatus;
}

function replicasByRange({ stores }: ClusterView): Map<number, StoredReplica[]> {
  const stored = stores.flatMap(store => store.replicas.map(replica => ({ store, replica })));
  const byRange = Map.groupBy(stored, ({ replica }) => replica.range);
  const all = stored.map(({ replica }) => replica);
  for (const [range, held] of byRange)
    if (held.every(({ store, replica }) => !store.alive && isSuperseded(replica, all))) byRange.delete(range);
  return byRange;
}

/**
 * Returns whether newer ranges hold all keys of a replica. The last status of a lost store may name a range that has
 * been merged away or discarded since.
 */
function isSuperseded(old: ReplicaStatus, all: readonly ReplicaStatus[]): boolean {
  const newer = new KeySpans();
  for (const { range, boundary, keySpaceId, epoch, isEmpty } of all) {
    const isNewer = keySpaceId === old.keySpaceId ? epoch > old.epoch : old.isEmpty && !isEmpty;
    if (isNewer && range !== old.range && overlap(boundary, old.boundary)) newer.add(boundary);
  }
  return newer.firstGapIn(old.boundary) === undefined;
}

function rowOf(view: ClusterView, replicas: readonly StoredReplica[]): RangeRow {
  // The leader's status is preferred. Without a leader the newest status is used, from a live store if possible.
  const newest = [...replicas].sort(
    (one, other) =>
      Number(other.store.alive) - Number(one.store.alive) ||
      other.replica.epoch - one.replica.epoch ||
      other.replica.membersAt - one.replica.membersAt ||
      other.replica.term - one.replica.term,
  )[0]!.replica;
  const leadership = leadersOf(view).of(newest.range);
  const replica = leadership?.replica ?? newest;
  const members = replica.members
    .map(({ store, role }): MemberRow => {
      const status = statusOf(view, store);
      const lag = lagAt(status, replica.range);
      return {
        ...storeName(view, store),
        role: role === MEMBER.VOTER ? 'voter' : 'learner',
        alive: status?.alive === true,
        ...(lag && { lag: lagRow(status!, lag) }),
      };
    })
    .sort((one, other) => (sortKeyOf(one) < sortKeyOf(other) ? -1 : 1));
  const state = stateOf(view, replica, leadership !== undefined);
  const leader = leadership === undefined ? null : storeName(view, leadership.status.store);
  return { ...partsOf(replica), state, leader, members };
}

function stateOf(view: ClusterView, { range, changing, members }: ReplicaStatus, isLed: boolean): RangeState {
  const voters = storesOf(members, MEMBER.VOTER).map(store => statusOf(view, store));
  const aliveVoters = voters.filter(status => status?.alive).length;
  if (aliveVoters * 2 <= voters.length) return 'no-quorum';
  if (!isLed) return 'no-leader';
  if (changing) return 'changing';
  return voters.every(status => canVote(status, range) && !lagAt(status, range)) ? 'well' : 'degraded';
}

function partsOf(replica: ReplicaStatus): Omit<RangeRow, 'state' | 'leader' | 'members'> {
  const { range, boundary, epoch, version, keySpaceId, isEmpty, load } = replica;
  const { bytes, sessions, writesPerSecond, applyMicros, queriesPerSecond, splitKey } = load;
  return {
    id: formatRange(range),
    ...keysRow(boundary),
    epoch,
    level: version,
    genesis: keySpaceId.toString(36),
    pristine: isEmpty,
    bytes,
    sessions,
    writesPerSecond,
    applyShare: applyMicros / 1e6,
    queriesPerSecond,
    splitAt: keyWords(splitKey),
  };
}

export function keysRow(boundary: Boundary): KeysRow {
  const { start, end } = boundary;
  return {
    service: serviceWords(serviceOf({ boundary })),
    from: keyWords(start),
    to: isEndOf(boundary) ? '' : keyWords(end),
    start: Buffer.from(start).toString('hex'),
    end: Buffer.from(end).toString('hex'),
  };
}

function isEndOf({ start, end }: Boundary): boolean {
  return end.length === 1 && end[0] === start[0]! + 1;
}

const NAMED_KINDS: Readonly<Record<number, number>> = {
  [SERVICE.SESSIONS]: KIND_CLIENT,
  [SERVICE.RETAINED]: KIND_TOPIC,
};

/**
 * Formats a key without its service byte, as a map key, TENANT, TENANT/CLIENT or TENANT/TOPIC. Any other key is shown
 * in hexadecimal.
 */
export function keyWords(key: Uint8Array): string {
  const rest = Buffer.from(key.subarray(1));
  const end = rest.indexOf(0);
  const text = printable(end < 0 ? rest : rest.subarray(0, end));
  if (text === undefined) return `0x${rest.toString('hex')}`;
  const more = rest.subarray(end + 1);
  if (end < 0 || more.length === 0) return text;
  const isNamed = more[0] === NAMED_KINDS[key[0]!];
  const name = isNamed ? printable(more.subarray(1).map(byte => byte || 0x2f)) : undefined;
  return `${text}/${name ?? `0x${more.toString('hex')}`}`;
}

function printable(bytes: Uint8Array): string | undefined {
  const text = Buffer.from(bytes).toString();
  return Buffer.from(text).equals(bytes) && !/\p{C}/u.test(text) ? text : undefined;
}

/** Parses the split key that an operator typed: the format of `keyWords`, or `0x` and hexadecimal digits. */
export function keyOf(service: number, words: string): Uint8Array {
  if (/^0x(?:[0-9a-f]{2})+$/i.test(words))
    return new Uint8Array([service, ...Buffer.from(words.slice(2), 'hex')]);
  const kind = NAMED_KINDS[service];
  const [tenant, ...levels] = words.split('/');
  if (kind === undefined || levels.length === 0) return new Uint8Array([service, ...Buffer.from(words)]);
  const name = levels.join(kind === KIND_TOPIC ? '\0' : '/');
  return new Uint8Array([service, ...Buffer.from(tenant!), 0, kind, ...Buffer.from(name)]);
}

function byKey(one: RangeRow, other: RangeRow): number {
  if (one.start !== other.start) return one.start < other.start ? -1 : 1;
  return (one.members[0]?.name ?? '') < (other.members[0]?.name ?? '') ? -1 : 1;
}

// -- Stores --------------------------------------------------------------------------------------------------

export function storesReport(view: ClusterView, ownStores: readonly number[], nowMs: number): StoresReport {
  const stores = view.stores.map((status): StoreRow => {
    const { store, alive, draining, sinceMs, cores, zone, services, replicas } = status;
    return {
      ...nameOf(status),
      state: !alive ? 'lost' : draining ? 'draining' : 'alive',
      sinceMs: Math.max(0, Math.round(nowMs - sinceMs)),
      isOwn: ownStores.includes(store),
      cores,
      services: services.map(serviceWords),
      leads: alive ? replicas.filter(({ leads }) => leads).length : 0,
      replicas: replicas.length,
      bytes: replicas.reduce((sum, { load }) => sum + load.bytes, 0),
      zone,
      sessions: replicas.reduce((sum, { load }) => sum + load.sessions, 0),
    };
  });
  return { stores: stores.sort((one, other) => (sortKeyOf(one) < sortKeyOf(other) ? -1 : 1)) };
}

/** Returns a key that sorts stores by node and then by thread. */
function sortKeyOf({ name, id }: StoreName): string {
  const [thread, node = ''] = name.split('@', 2);
  return `${node}\0${thread}\0${id}`;
}

function nameOf({ store, name }: StoreStatus): StoreName {
  const id = store.toString(36);
  return { id, name: name === '' ? id : name };
}

export function storeName(view: ClusterView, store: number): StoreName {
  const status = statusOf(view, store);
  const id = store.toString(36);
  return status === undefined ? { id, name: id } : nameOf(status);
}

// -- Lookup by name ------------------------------------------------------------------------------------------

export type Named<T> =
  | { readonly kind: 'found'; readonly value: T }
  /** `why` is a message for the operator. */
  | { readonly kind: 'unknown'; readonly why: string };

/**
 * Finds a store by id or name. If several stores have the name, as after a disk was replaced, it selects the only one
 * in the `preferred` state. Otherwise the name is refused.
 */
export function namedStore(
  view: ClusterView,
  words: string,
  preferred?: 'alive' | 'lost',
): Named<StoreStatus> {
  const { stores } = view;
  const byId = stores.find(({ store }) => store.toString(36) === words);
  if (byId !== undefined) return { kind: 'found', value: byId };
  const named = stores.filter(({ name }) => name === words);
  if (named.length === 1) return { kind: 'found', value: named[0]! };
  const fitting = named.filter(({ alive }) => preferred === (alive ? 'alive' : 'lost'));
  if (fitting.length === 1) return { kind: 'found', value: fitting[0]! };
  if (named.length === 0)
    return { kind: 'unknown', why: `no store is called ${words}; "kv stores" lists them` };
  const ids = named.map(({ store, alive }) => `${store.toString(36)} (${alive ? 'alive' : 'lost'})`);
  return {
    kind: 'unknown',
    why: `${named.length} stores are called ${words}: name one by its id, ${ids.join(', ')}`,
  };
}

/** Returns the word by which commands find a store: its name, or its id if the name is ambiguous. */
export function storeArgument(view: ClusterView, { store, alive }: StoreStatus): string {
  const { id, name } = storeName(view, store);
  const found = namedStore(view, name, alive ? 'alive' : 'lost');
  return found.kind === 'found' && found.value.store === store ? name : id;
}

/** Finds a range by its id, and returns the status of one of its replicas, preferably the leader. */
export function namedRange(view: ClusterView, words: string): Named<ReplicaStatus> {
  const found = [...replicasByRange(view)].find(([range]) => formatRange(range) === words)?.[1][0]?.replica;
  if (found === undefined)
    return { kind: 'unknown', why: `there is no range ${words}; "kv ranges" lists them` };
  return { kind: 'found', value: leadersOf(view).of(found.range)?.replica ?? found };
}
