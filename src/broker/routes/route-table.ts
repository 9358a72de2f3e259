import { assert } from '../../common/base/assert.js';
import { ROUTE_RESULT, type Route } from '../../common/contract/routes.js';
import type { Classes } from './classes.js';
import type { FilterState } from './origin.js';

/** Holds the routes of one tenant, and keeps the classes of its filters current. */
export class RouteTable {
  private readonly tenant: string;
  private readonly classes: Classes<Route>;
  private readonly filters = new Map<string, FilterRoutes>();
  size = 0;
  /** The filter of the last `add` or `remove` that changed something. */
  touched!: FilterRoutes;
  /** The member count of the route that the last `add` replaced or `remove` removed, or -1 if there was none. */
  previousMembers = -1;

  constructor(tenant: string, classes: Classes<Route>) {
    this.tenant = tenant;
    this.classes = classes;
  }

  /** Adds a route or replaces its options. Returns a ROUTE_RESULT. */
  add(route: Route, groupMembersMax: number): number {
    let at = this.filters.get(route.filter);
    const previous = at?.find(route);
    this.previousMembers = previous?.members ?? -1;
    if (route.group !== '' && at !== undefined) {
      const members = at.members(route) - (previous?.members ?? 0) + route.members;
      if (members > groupMembersMax) return ROUTE_RESULT.GROUP_FULL;
    }
    if (at === undefined) this.filters.set(route.filter, (at = new FilterRoutes()));
    this.touched = at;
    if (previous?.wants === route.wants && previous.members === route.members && previous.list === route.list)
      return ROUTE_RESULT.OK;
    const before = ordinaryBeside(route, at);
    if (previous !== undefined) at.replace(previous, route);
    else {
      at.add(route);
      this.size++;
    }
    this.reclassify(route, at, before);
    return ROUTE_RESULT.OK;
  }

  /** Gives a filter its new class after a change of `route`. */
  private reclassify(route: Route, at: FilterRoutes, before: readonly Route[]): void {
    const { tenant, classes } = this;
    if (route.group === '') classes.setOrdinary(tenant, route.filter, before, ordinaryBeside(route, at));
    else classes.setGroups(tenant, route.filter, at.groupRoutes > 0 ? () => at.list().filter(isGroup) : null);
  }

  /**
   * Removes a route, or returns false if it does not exist. With `keepsFilter`, an empty filter stays until `forget`.
   */
  remove(route: Route, keepsFilter = false): boolean {
    const at = this.filters.get(route.filter);
    const previous = at?.find(route);
    this.previousMembers = previous?.members ?? -1;
    if (at === undefined || previous === undefined) return false;
    const before = ordinaryBeside(route, at);
    at.remove(previous);
    this.reclassify(route, at, before);
    this.touched = at;
    this.size--;
    if (at.isEmpty && !keepsFilter) this.filters.delete(route.filter);
    return true;
  }

  /** Drops a filter that has no routes. Returns false if it still has some. */
  forget(filter: string): boolean {
    const at = this.filters.get(filter);
    if (at?.isEmpty === false) return false;
    this.filters.delete(filter);
    return true;
  }

  /** True if the table has no filter at all, not even one without routes. */
  get isEmpty(): boolean {
    return this.filters.size === 0;
  }

  /** Iterates over all filters. Routes may change meanwhile, and a filter that exists throughout is yielded once. */
  filterStates(): Iterable<readonly [filter: string, state: FilterState]> {
    return this.filters.entries();
  }

  /** Returns all routes for which `wanted` returns true. */
  select(wanted: (route: Route) => boolean): Route[] {
    const out: Route[] = [];
    for (const routes of this.filters.values())
      for (const route of routes.list()) if (wanted(route)) out.push(route);
    return out;
  }
}

function isGroup({ group }: Route): boolean {
  return group !== '';
}

/** Returns copies of a filter's ordinary routes that do not name it, or nothing if `changed` is not ordinary. */
function ordinaryBeside(changed: Route, at: FilterRoutes): Route[] {
  const copies: Route[] = [];
  if (isGroup(changed)) return copies;
  for (const { group, shard, wants } of at.list())
    if (group === '') copies.push({ filter: '', group, ordered: false, shard, wants, members: 0 });
  return copies;
}

/** The routes of one filter. Most filters have a single route, so the map is created only for a second one. */
class FilterRoutes implements FilterState {
  private one: Route | null = null;
  private many: Map<string, Route> | null = null;
  /**
   * The member count of each group, so that checking its limit needs no scan. It exists only for filters with several
   * routes.
   */
  private groups: Map<string, number> | null = null;
  wants = 0;
  announced = 0;
  /** The number of routes that belong to shared groups. */
  groupRoutes = 0;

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
    assert(left >= 0, 'no more members leave a group than have joined it');
    if (left > 0) this.groups.set(group, left);
    else this.groups.delete(group);
  }

  add(route: Route): void {
    if (isGroup(route)) this.groupRoutes++;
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
    if (by.list !== undefined) previous.list = by.list;
  }

  /** Removes a route that `find` has returned. */
  remove(route: Route): void {
    if (isGroup(route)) this.groupRoutes--;
    this.one = null;
    if (this.many === null) return;
    this.many.delete(keyOf(route));
    this.count(route, -route.members);
    if (this.many.size > 1) return;
    for (const last of this.many.values()) this.one = last;
    this.many = null;
    this.groups = null;
  }

  list(): Route[] {
    return this.one !== null ? [this.one] : [...(this.many?.values() ?? [])];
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
