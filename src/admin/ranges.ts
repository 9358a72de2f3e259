import {
  statusOf,
  type ClusterView,
  leadersOf,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
} from '../kv/balance/cluster-view.js';
import { formatRange } from '../kv/balance/orders.js';
import { KIND_CLIENT, KIND_TOPIC, SERVICE } from '../kv/keys.js';
import type { Boundary } from '../kv/kv.js';

/** What a node knows of the replicated storage: what all stores say of themselves, put together. */

/** As `GET /kv/ranges` has it. */
export interface RangesReport {
  /** In the order of their keys. */
  readonly ranges: readonly RangeRow[];
}

export interface RangeRow {
  /** As commands take it. */
  readonly id: string;
  readonly service: string;
  /** Always false; once there were ranges that a node had for itself. */
  readonly sole: false;
  readonly state: RangeState;
  /** In words; empty where the service begins or ends. */
  readonly from: string;
  readonly to: string;
  /** The same in full, as hexadecimal digits. */
  readonly start: string;
  readonly end: string;
  readonly epoch: number;
  /** What all its replicas can follow: a release that cannot is refused (kv/replicated/records.ts). */
  readonly level: number;
  /** Which beginning of the key space it descends from: all ranges of a service should have the same one. */
  readonly genesis: string;
  /** Nothing was ever written to it. */
  readonly pristine: boolean;
  /** Store that leads it; null while none is known. */
  readonly leader: StoreName | null;
  readonly members: readonly MemberRow[];
  readonly bytes: number;
  readonly writesPerSecond: number;
  readonly queriesPerSecond: number;
  /** Where its service would divide it; empty if nowhere. */
  readonly splitAt: string;
}

/**
 * `degraded`: a voter's store is lost, and a majority lives. `no-leader`: one lives, and none leads (yet). `no-quorum`: no
 * majority lives, so nothing can be read or written.
 */
export const RANGE_STATES = ['well', 'changing', 'degraded', 'no-leader', 'no-quorum'] as const;
export type RangeState = (typeof RANGE_STATES)[number];

export interface StoreName {
  readonly id: string;
  /** `apply-0@a`; its id while its name is not known. */
  readonly name: string;
}

export interface MemberRow extends StoreName {
  readonly role: 'voter' | 'learner';
  readonly alive: boolean;
}

/** As `GET /kv/stores` has it. */
export interface StoresReport {
  readonly stores: readonly StoreRow[];
}

export interface StoreRow extends StoreName {
  readonly state: StoreState;
  /** For how long it is there, or lost, as far as the asked node knows; milliseconds. */
  readonly sinceMs: number;
  /** Of the asked node itself. */
  readonly isOwn: boolean;
  readonly cores: number;
  /** Of which it takes ranges. */
  readonly services: readonly string[];
  readonly leads: number;
  readonly replicas: number;
  /** Always 0, likewise. */
  readonly sole: 0;
  readonly bytes: number;
}

export const STORE_STATES = ['alive', 'draining', 'lost'] as const;
export type StoreState = (typeof STORE_STATES)[number];

const SERVICE_WORDS: Readonly<Record<number, string>> = {
  [SERVICE.SESSIONS]: 'sessions',
  [SERVICE.RETAINED]: 'retained',
  [SERVICE.MAP]: 'map',
};

export function serviceWords(service: number): string {
  return SERVICE_WORDS[service] ?? `0x${service.toString(16).padStart(2, '0')}`;
}

// -- Ranges --------------------------------------------------------------------------------------------------

export function rangesReport(picture: ClusterView): RangesReport {
  const ranges = [...accountsOf(picture).values()].map(accounts => rowOf(picture, accounts));
  return { ranges: ranges.sort(byKey) };
}

interface Held {
  readonly store: StoreStatus;
  readonly replica: ReplicaStatus;
}

function accountsOf({ stores }: ClusterView): Map<number, Held[]> {
  const byRange = new Map<number, Held[]>();
  for (const store of stores)
    for (const replica of store.replicas) {
      const held = byRange.get(replica.range);
      if (held === undefined) byRange.set(replica.range, [{ store, replica }]);
      else held.push({ store, replica });
    }
  return byRange;
}

function rowOf(picture: ClusterView, accounts: readonly Held[]): RangeRow {
  // Whoever leads knows best; otherwise the newest that is known, of the living if there are any.
  const newest = [...accounts].sort(
    (one, other) =>
      Number(other.store.alive) - Number(one.store.alive) ||
      other.replica.epoch - one.replica.epoch ||
      other.replica.membersAt - one.replica.membersAt ||
      other.replica.term - one.replica.term,
  )[0]!.replica;
  const leadership = leadersOf(picture).of(newest.range);
  const replica = leadership?.replica ?? newest;
  const members = replica.members
    .map(({ store, role }): MemberRow => {
      const alive = statusOf(picture, store)?.alive === true;
      return { ...storeName(picture, store), role: role === MEMBER.VOTER ? 'voter' : 'learner', alive };
    })
    .sort((one, other) => (placeOf(one) < placeOf(other) ? -1 : 1));
  const state = stateOf(replica, members, leadership !== undefined);
  const leader = leadership === undefined ? null : storeName(picture, leadership.account.store);
  return { ...partsOf(replica), state, leader, members };
}

function stateOf({ changing }: ReplicaStatus, members: readonly MemberRow[], isLed: boolean): RangeState {
  const voters = members.filter(({ role }) => role === 'voter');
  const living = voters.filter(({ alive }) => alive).length;
  if (living * 2 <= voters.length) return 'no-quorum';
  if (!isLed) return 'no-leader';
  if (changing) return 'changing';
  return living < voters.length ? 'degraded' : 'well';
}

function partsOf(replica: ReplicaStatus): Omit<RangeRow, 'state' | 'leader' | 'members'> {
  const { range, boundary, epoch, level, genesis, pristine, load } = replica;
  const { bytes, writesPerSecond, queriesPerSecond, splitKey } = load;
  const { start, end } = boundary;
  return {
    id: formatRange(range),
    service: serviceWords(serviceOf(replica)),
    sole: false,
    from: keyWords(start),
    to: isEndOf(boundary) ? '' : keyWords(end),
    start: Buffer.from(start).toString('hex'),
    end: Buffer.from(end).toString('hex'),
    epoch,
    level,
    genesis: genesis.toString(36),
    pristine,
    bytes,
    writesPerSecond,
    queriesPerSecond,
    splitAt: keyWords(splitKey),
  };
}

function isEndOf({ start, end }: Boundary): boolean {
  return end.length === 1 && end[0] === start[0]! + 1;
}

const NAMED_KINDS: Readonly<Record<number, number>> = {
  [SERVICE.SESSIONS]: KIND_CLIENT,
  [SERVICE.RETAINED]: KIND_TOPIC,
};

/** A key without its service: a key of the map, TENANT, TENANT/CLIENT or TENANT/TOPIC; all else as hexadecimal digits. */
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

/** What an operator gives as the key to divide a range of `service` at: such a text, or `0x` and hexadecimal digits. */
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

export function storesReport(
  picture: ClusterView,
  ownStores: readonly number[],
  nowMs: number,
): StoresReport {
  const stores = picture.stores.map((account): StoreRow => {
    const { store, alive, draining, sinceMs, cores, services, replicas } = account;
    return {
      ...nameOf(account),
      state: !alive ? 'lost' : draining ? 'draining' : 'alive',
      sinceMs: Math.max(0, Math.round(nowMs - sinceMs)),
      isOwn: ownStores.includes(store),
      cores,
      services: services.map(serviceWords),
      leads: alive ? replicas.filter(({ leads }) => leads).length : 0,
      replicas: replicas.length,
      sole: 0,
      bytes: replicas.reduce((sum, { load }) => sum + load.bytes, 0),
    };
  });
  return { stores: stores.sort((one, other) => (placeOf(one) < placeOf(other) ? -1 : 1)) };
}

/** By node, then thread. */
function placeOf({ name, id }: StoreName): string {
  const [thread, node = ''] = name.split('@', 2);
  return `${node}\0${thread}\0${id}`;
}

function nameOf({ store, name }: StoreStatus): StoreName {
  const id = store.toString(36);
  return { id, name: name === '' ? id : name };
}

export function storeName(picture: ClusterView, store: number): StoreName {
  const account = statusOf(picture, store);
  const id = store.toString(36);
  return account === undefined ? { id, name: id } : nameOf(account);
}

// -- What operators name -------------------------------------------------------------------------------------

export type Named<T> =
  | { readonly kind: 'found'; readonly value: T }
  /** In words. */
  | { readonly kind: 'unknown'; readonly why: string };

/** A store by its id or name. A name that several have, as after a data directory was made anew, names none. */
export function namedStore(picture: ClusterView, words: string): Named<StoreStatus> {
  const { stores } = picture;
  const byId = stores.find(({ store }) => store.toString(36) === words);
  if (byId !== undefined) return { kind: 'found', value: byId };
  const named = stores.filter(({ name }) => name === words);
  if (named.length === 1) return { kind: 'found', value: named[0]! };
  if (named.length === 0)
    return { kind: 'unknown', why: `no store is called ${words}; "kv stores" lists them` };
  const ids = named.map(({ store, alive }) => `${store.toString(36)} (${alive ? 'alive' : 'lost'})`);
  return {
    kind: 'unknown',
    why: `${named.length} stores are called ${words}: name one by its id, ${ids.join(', ')}`,
  };
}

/** A range that stores share, by its id: one of the accounts of it. */
export function namedRange(picture: ClusterView, words: string): Named<ReplicaStatus> {
  const found = picture.stores
    .flatMap(({ replicas }) => replicas)
    .find(({ range }) => formatRange(range) === words);
  if (found === undefined)
    return { kind: 'unknown', why: `there is no range ${words}; "kv ranges" lists them` };
  return { kind: 'found', value: leadersOf(picture).of(found.range)?.replica ?? found };
}
