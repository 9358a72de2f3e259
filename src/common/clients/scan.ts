import type { MonotonicClock } from '../base/env.js';
import { partitionPoint } from '../base/search.js';

export interface ClientKey {
  readonly tenant: string;
  readonly clientId: string;
}

/** An item of a list: a client, or one of its subscriptions. */
export interface Ordered extends ClientKey {
  readonly filter?: string;
}

/** A request for the items at and after a position. */
export interface Scan {
  readonly from: string;
  readonly limit: number;
}

/** All wanted items from a scan's start up to the position `next`, or up to the end if that is absent. */
export interface Slice<Item> {
  readonly items: readonly Item[];
  readonly next?: string | undefined;
}

/** The most items of one slice. */
export const SLICE_ITEMS_MAX = 200;
/** A thread ends a slice after this time, and leaves the rest to the next question. */
const SLICE_MS_MAX = 5;

/** Returns an item's position in its list. No name contains U+0000, so positions sort like their parts. */
export function positionOf({ tenant, clientId, filter = '' }: Ordered): string {
  return `${tenant}\0${clientId}\0${filter}`;
}

/** Compares by code points, which is the order of UTF-8 and so of the store's keys. */
export function compareText(one: string, other: string): number {
  if (one === other) return 0;
  const shared = Math.min(one.length, other.length);
  for (let at = 0; at < shared; at++) {
    const left = one.charCodeAt(at);
    const right = other.charCodeAt(at);
    if (left !== right) return rankOf(left) - rankOf(right);
  }
  return one.length - other.length;
}

/** Moves the surrogates above all other code units. */
function rankOf(unit: number): number {
  return unit >= 0xd800 && unit < 0xe000 ? unit + 0x1_0000 : unit;
}

export function compareClients(one: ClientKey, other: ClientKey): number {
  return compareText(one.tenant, other.tenant) || compareText(one.clientId, other.clientId);
}

/** Yields the clients of a thread in order, beginning with the first that is not below `key`. */
export type ClientSource<C extends ClientKey> = (key: ClientKey) => Iterable<C>;

/** The conditions that a scan meets by seeking, without reading the clients in between. */
export interface Bounds {
  readonly tenant?: string | undefined;
  readonly prefix?: string | undefined;
  /** Returns the only client ids of a tenant that can match, in any order, or undefined if any can. */
  readonly candidates?: (tenant: string) => readonly string[] | undefined;
}

/**
 * Reads one slice of a thread's clients. `itemsOf` returns a client's wanted items in order: at least `count` if it has
 * that many, and none whose filter is below `fromFilter`.
 */
export function readSlice<C extends ClientKey, Item extends Ordered>(
  source: ClientSource<C>,
  bounds: Bounds,
  { from, limit }: Scan,
  clock: MonotonicClock,
  itemsOf: (client: C, fromFilter: string, count: number) => readonly Item[],
): Slice<Item> {
  const [tenant = '', clientId = '', filter = ''] = from.split('\0');
  const first = { tenant, clientId };
  const lowestFrom = lowestWanted(bounds);
  let key = lowestFrom(first);
  // The time begins after the first candidates are found, so that finding them does not use up every slice.
  const isSpent = sliceTimer(clock);
  const items: Item[] = [];
  while (key !== undefined) {
    const clients = source(key);
    key = undefined;
    for (const client of clients) {
      const wanted = lowestFrom(client);
      if (wanted !== client) {
        key = wanted;
        break;
      }
      const fromFilter = compareClients(client, first) === 0 ? filter : '';
      for (const item of itemsOf(client, fromFilter, limit + 1 - items.length)) {
        if (items.length === limit) return { items, next: positionOf(item) };
        items.push(item);
      }
      if (isSpent()) return { items, next: positionOf(successorOf(client)) };
    }
    if (key !== undefined && isSpent()) return { items, next: positionOf(key) };
  }
  return { items };
}

/** Describes the given clients, which are in order, for as long as a slice may take. */
export function lookUpSlice<Item>(
  keys: readonly ClientKey[],
  clock: MonotonicClock,
  itemOf: (key: ClientKey) => Item | undefined,
): Slice<Item> {
  const isSpent = sliceTimer(clock);
  const items: Item[] = [];
  for (const [at, key] of keys.entries()) {
    if (at > 0 && isSpent()) return { items, next: positionOf(key) };
    const item = itemOf(key);
    if (item !== undefined) items.push(item);
  }
  return { items };
}

export function sliceTimer(clock: MonotonicClock): () => boolean {
  const endMs = clock.monotonicMs() + SLICE_MS_MAX;
  return () => clock.monotonicMs() >= endMs;
}

function successorOf({ tenant, clientId }: ClientKey): ClientKey {
  return { tenant, clientId: `${clientId}\x01` };
}

/** Returns a function that gives its argument if that is within the bounds, else the lowest later key that may be. */
function lowestWanted({
  tenant: only,
  prefix = '',
  candidates,
}: Bounds): (key: ClientKey) => ClientKey | undefined {
  let known: { readonly tenant: string; readonly ids: readonly string[] | undefined } | undefined;
  return key => {
    const { tenant, clientId } = key;
    if (only !== undefined && tenant !== only)
      return compareText(tenant, only) < 0 ? { tenant: only, clientId: prefix } : undefined;
    if (known?.tenant !== tenant) {
      const ids = candidates?.(tenant)?.filter(id => id.startsWith(prefix));
      known = { tenant, ids: ids?.sort(compareText) };
    }
    const { ids } = known;
    let lowest: string | undefined;
    if (ids !== undefined) lowest = ids[partitionPoint(ids, id => compareText(id, clientId) < 0)];
    else if (clientId.startsWith(prefix)) lowest = clientId;
    else if (compareText(clientId, prefix) < 0) lowest = prefix;
    if (lowest === clientId) return key;
    if (lowest !== undefined) return { tenant, clientId: lowest };
    return only === undefined ? { tenant: `${tenant}\x01`, clientId: '' } : undefined;
  };
}

/**
 * Joins the slices that several threads have read from the same position. The result ends where the shortest slice
 * ends, because that thread may have further items. `join` combines two items of the same position.
 */
export function mergeSlices<Item extends Ordered>(
  slices: readonly Slice<Item>[],
  limit: number,
  join: (one: Item, other: Item) => Item,
): Slice<Item> {
  let next: string | undefined;
  for (const slice of slices)
    if (slice.next !== undefined && (next === undefined || compareText(slice.next, next) < 0))
      next = slice.next;
  const byPosition = new Map<string, Item>();
  for (const item of slices.flatMap(({ items }) => items)) {
    const position = positionOf(item);
    if (next !== undefined && compareText(position, next) >= 0) continue;
    const known = byPosition.get(position);
    byPosition.set(position, known === undefined ? item : join(known, item));
  }
  const positions = [...byPosition.keys()].sort(compareText);
  return {
    items: positions.slice(0, limit).map(position => byPosition.get(position)!),
    next: positions[limit] ?? next,
  };
}
