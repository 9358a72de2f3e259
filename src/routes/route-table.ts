import { ROUTE_RESULT, type Route } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { TopicTrie } from '../topic/trie.js';
import type { FilterState } from './origin.js';

/** Holds the routes of one tenant, and finds them by topic or by key. */
export class RouteTable {
  private readonly trie: TopicTrie<FilterRoutes>;
  size = 0;
  /** The filter of the last `add` or `remove` that changed something. */
  touched!: FilterRoutes;
  /** The member count of the route that the last `add` replaced or `remove` removed, or -1 if there was none. */
  previousMembers = -1;

  constructor(keys: HashKeys) {
    this.trie = new TopicTrie(keys);
  }

  /** Adds a route or replaces its options. */
  add(route: Route, groupMembersMax: number): AddOutcome {
    let at = this.trie.get(route.filter)[0];
    const previous = at?.find(route);
    this.previousMembers = previous?.members ?? -1;
    if (route.group !== '' && at !== undefined) {
      const members = at.members(route) - (previous?.members ?? 0) + route.members;
      if (members > groupMembersMax) return { result: ROUTE_RESULT.GROUP_FULL, changed: false };
    }
    if (previous !== undefined) {
      this.touched = at!;
      const same = previous.wants === route.wants && previous.members === route.members;
      if (same) return UNCHANGED;
      at!.replace(previous, route);
      return CHANGED;
    }
    this.size++;
    if (at !== undefined) at.add(route);
    else this.trie.add(route.filter, (at = new FilterRoutes(route)));
    this.touched = at;
    return CHANGED;
  }

  /**
   * Removes a route, or returns false if it does not exist. With `keepsFilter`, an empty filter stays until `forget`.
   */
  remove(route: Route, keepsFilter = false): boolean {
    const at = this.trie.get(route.filter)[0];
    this.previousMembers = at?.find(route)?.members ?? -1;
    if (!at?.remove(route)) return false;
    this.touched = at;
    this.size--;
    if (at.isEmpty && !keepsFilter) this.trie.remove(route.filter, at);
    return true;
  }

  /** Drops a filter that has no routes. Returns false if it still has some. */
  forget(filter: string): boolean {
    const at = this.trie.get(filter)[0];
    if (at?.isEmpty === false) return false;
    if (at !== undefined) this.trie.remove(filter, at);
    return true;
  }

  /** True if the table has no filter at all, not even one without routes. */
  get isEmpty(): boolean {
    return this.trie.sizeFilters === 0;
  }

  /** Iterates over all filters. Routes may change meanwhile, and a filter that exists throughout is yielded once. */
  filterStates(): Iterable<readonly [filter: string, state: FilterState]> {
    return this.trie.entries();
  }

  /** Appends all routes whose filter matches. */
  match(topic: string, out: Route[]): void {
    MATCHED.length = 0;
    this.trie.match(topic, MATCHED);
    for (const routes of MATCHED) routes.emit(out);
    MATCHED.length = 0;
  }

  /** Returns all routes for which `wanted` returns true. */
  select(wanted: (route: Route) => boolean): Route[] {
    const out: Route[] = [];
    for (const [, routes] of this.trie.entries()) {
      const all: Route[] = [];
      routes.emit(all);
      for (const route of all) if (wanted(route)) out.push(route);
    }
    return out;
  }
}

export interface AddOutcome {
  readonly result: number;
  /** True if the receivers of some topic have changed. */
  readonly changed: boolean;
}

const CHANGED: AddOutcome = { result: ROUTE_RESULT.OK, changed: true };
const UNCHANGED: AddOutcome = { result: ROUTE_RESULT.OK, changed: false };
const MATCHED: FilterRoutes[] = [];

/** The routes of one filter. Most filters have a single route, so the map is created only for a second one. */
class FilterRoutes implements FilterState {
  private one: Route | null;
  private many: Map<string, Route> | null = null;
  /**
   * The member count of each group, so that checking its limit needs no scan. It exists only for filters with several
   * routes.
   */
  private groups: Map<string, number> | null = null;
  wants = 0;
  announced = 0;

  constructor(first: Route) {
    this.one = first;
  }

  get size(): number {
    return this.one !== null ? 1 : (this.many?.size ?? 0);
  }

  get isEmpty(): boolean {
    return this.size === 0;
  }

  find(route: Route): Route | undefined {
    if (this.many !== null) return this.many.get(keyOf(route));
    return this.one !== null && sameKey(this.one, route) ? this.one : undefined;
  }

  members(of: Route): number {
    if (this.one !== null) return sameGroup(this.one, of) ? this.one.members : 0;
    if (this.many === null) return 0;
    if (this.groups === null) {
      this.groups = new Map();
      for (const route of this.many.values()) this.count(route, route.members);
    }
    return this.groups.get(groupOf(of)) ?? 0;
  }

  private count(route: Route, by: number): void {
    if (route.group === '' || this.groups === null) return;
    const group = groupOf(route);
    const left = (this.groups.get(group) ?? 0) + by;
    if (left > 0) this.groups.set(group, left);
    else this.groups.delete(group);
  }

  add(route: Route): void {
    if (this.many === null) {
      if (this.one === null) {
        this.one = route;
        return;
      }
      this.many = new Map([[keyOf(this.one), this.one]]);
      this.one = null;
    }
    this.many.set(keyOf(route), route);
    this.count(route, route.members);
  }

  replace(previous: Route, by: Route): void {
    this.count(previous, by.members - previous.members);
    previous.wants = by.wants;
    previous.members = by.members;
  }

  remove(route: Route): boolean {
    if (this.many === null) {
      if (this.one === null || !sameKey(this.one, route)) return false;
      this.one = null;
      return true;
    }
    const key = keyOf(route);
    const previous = this.many.get(key);
    if (previous === undefined) return false;
    this.many.delete(key);
    this.count(previous, -previous.members);
    if (this.many.size === 1) {
      for (const last of this.many.values()) this.one = last;
      this.many = null;
      this.groups = null;
    }
    return true;
  }

  emit(out: Route[]): void {
    if (this.one !== null) out.push(this.one);
    else if (this.many !== null) for (const route of this.many.values()) out.push(route);
  }
}

function sameGroup(a: Route, b: Route): boolean {
  return a.group === b.group && a.ordered === b.ordered;
}

function sameKey(a: Route, b: Route): boolean {
  return sameGroup(a, b) && a.shard === b.shard;
}

function groupOf(route: Route): string {
  return route.ordered ? `o${route.group}` : `s${route.group}`;
}

/** MQTT strings cannot contain U+0000, so it is a safe separator. */
function keyOf(route: Route): string {
  return route.group === '' ? `${route.shard}` : `${route.shard}\0${groupOf(route)}`;
}
