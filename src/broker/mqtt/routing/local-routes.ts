import type { ByteReader } from '../../../common/base/bytes.js';
import { OP, type Op } from '../../../common/contract/contract.js';
import { WANTS } from '../../../common/contract/interest.js';
import { LISTED_MEMBERS_MAX, listMember, MEMBER } from '../../../common/contract/member-list.js';
import { readResult, readResultCount } from '../../../common/contract/results.js';
import { ROUTE_RESULT, type Route, writeRouteChange } from '../../../common/contract/routes.js';
import { groupKey, type ParsedFilter } from '../../../common/topic/topic.js';
import { LocalRoute } from '../message/local-route.js';
import type { Tenant } from '../message/tenant.js';
import type { Call, Caller } from '../peers/caller.js';
import type { Links } from '../peers/thread-peers.js';
import type { ThreadFilters } from './thread-filters.js';

/** A filter without its share prefix. */
export type Filter = Exclude<ParsedFilter, { kind: 'invalid' }>;

export const groupOf = (filter: Filter): string => (filter.kind === 'shared' ? filter.group : '');
export const isOrdered = (filter: Filter): boolean => filter.kind === 'shared' && filter.ordered;

/**
 * Returns the WANTS bits of one subscription with the granted `qos`. A subscription at QoS 0 is live even if its session
 * is stored: its messages never pass through the inbox, whatever QoS they were published with.
 */
export function wantsOf(isStored: boolean, qos: number): number {
  if (isStored) return WANTS.ONLINE | (qos > 0 ? WANTS.STORED : WANTS.LIVE);
  return WANTS.LIVE | (qos > 0 ? WANTS.QUEUED : 0);
}

/**
 * A set of routes that are added together, such as those of one SUBSCRIBE. When all are in effect for every publisher
 * of the cluster, `done` is called with the keys of the shared groups that were full.
 */
export class RouteChange {
  private readonly routes: LocalRoutes;
  private readonly tenant: Tenant;
  private readonly done: (refused: readonly string[]) => void;
  private readonly added: Route[] = [];
  private readonly first: LocalRoute[] = [];
  private readonly refused: string[] = [];
  private waits = 1;

  constructor(routes: LocalRoutes, tenant: Tenant, done: (refused: readonly string[]) => void) {
    this.routes = routes;
    this.tenant = tenant;
    this.done = done;
  }

  /** Counts one more subscription to the filter on this shard. `wants` comes from {@link wantsOf}. */
  addSubscription(filter: string, group: string, ordered: boolean, wants: number, clientId = ''): void {
    const { tenant } = this;
    if (group === '' && !this.routes.registers(tenant, filter)) return;
    const key = group === '' ? filter : groupKey(group, ordered, filter);
    let route = tenant.routes.get(key);
    if (route === undefined) {
      route = new LocalRoute(key, filter, group, ordered);
      tenant.routes.set(key, route);
      if (group === '') this.routes.ordinaryCount++;
    }
    route.count++;
    route.members?.set(clientId, listMember(clientId, (wants & WANTS.ONLINE) === 0 ? 0 : MEMBER.PERSISTENT));
    this.need(route, wants, group !== '');
  }

  /** Waits for the route of a subscription that is replaced, possibly with another QoS. */
  resubscribe(filter: string, group: string, ordered: boolean, wants: number): void {
    const route = this.tenant.routes.get(group === '' ? filter : groupKey(group, ordered, filter));
    if (route !== undefined) this.need(route, wants, false);
  }

  /**
   * Adds the route to the request if the match thread lacks part of it, and waits for the route unless it is active.
   */
  private need(route: LocalRoute, wants: number, hasMembers: boolean): void {
    const isMore = (wants & ~route.wants) !== 0 && route.group === '';
    if (isMore) {
      route.wants |= wants;
      route.active = false;
    }
    const needsResponse = isMore || (!route.active && route.pendingCalls === 0);
    if (needsResponse) {
      route.pendingCalls++;
      this.first.push(route);
    }
    if (!route.active) {
      (route.waiting ??= []).push(this);
      this.waits++;
    }
    if (needsResponse || hasMembers) this.added.push(this.routes.shardRoute(route));
  }

  /** Sends the added routes to the match thread. */
  commit(): void {
    if (this.added.length > 0) {
      this.waits++;
      this.routes.send(OP.ROUTES_ADD, this.tenant, this.added, this);
    }
    this.settle();
  }

  /** Takes the results of the added routes from a reply. */
  onResults(results: readonly number[], at: number): void {
    for (let i = 0; i < this.added.length; i++)
      if (results[at + i] === ROUTE_RESULT.GROUP_FULL) this.refuse(this.added[i]!);
    for (const route of this.first) {
      route.pendingCalls--;
      if (route.pendingCalls > 0) continue;
      route.active = true;
      const { waiting } = route;
      route.waiting = null;
      for (const change of waiting ?? []) change.settle();
    }
    this.settle();
  }

  private refuse(route: Route): void {
    const key = groupKey(route.group, route.ordered, route.filter);
    this.refused.push(key);
  }

  /** Called when one of the routes, or the request that adds them, is in effect. */
  settle(): void {
    this.waits--;
    if (this.waits === 0) this.done(this.refused);
  }
}

/** A request takes no further changes once it has this many routes. */
const REQUEST_ROUTES = 64;

/** One ROUTES_ADD or ROUTES_REMOVE, which holds consecutive changes of one turn. */
class ChangeRequest implements Call {
  readonly op: Op;
  readonly tenant: Tenant;
  readonly routes: Route[] = [];
  /** The changes that wait for the reply, each with the position of its first route. */
  readonly waiting: { readonly change: RouteChange; readonly at: number }[] = [];
  private readonly owner: LocalRoutes;

  constructor(owner: LocalRoutes, op: Op, tenant: Tenant) {
    this.owner = owner;
    this.op = op;
    this.tenant = tenant;
  }

  send(): void {
    const { caller, routesPeer } = this.owner;
    writeRouteChange(caller.begin(this.op, this), this.tenant.name, this.routes);
    caller.send(routesPeer);
  }

  onReply(_status: number, body: ByteReader): void {
    const results: number[] = [];
    for (let left = readResultCount(body); left > 0; left--) results.push(readResult(body));
    for (const { change, at } of this.waiting) change.onResults(results, at);
  }

  /** Sends the request again to the replacement of a match thread that died. */
  onLost(): void {
    this.send();
  }
}

/**
 * Registers this shard's routes with the match thread. The changes of a turn share requests, and keep their order.
 *
 * An ordinary route only tells other threads and nodes to send their messages here. A standalone node therefore
 * registers none that its threads find in `ThreadFilters`, and none at all if it has only one.
 */
export class LocalRoutes {
  readonly caller: Caller;
  readonly routesPeer: number;
  /** The number of registered routes that belong to no shared group. */
  ordinaryCount = 0;
  private readonly shard: number;
  private readonly isSole: boolean;
  private readonly threadFilters: ThreadFilters | null;
  /** The request that is not sent yet. */
  private open: ChangeRequest | null = null;

  constructor(
    caller: Caller,
    { routesPeer, shard, isSole = false }: Links,
    threadFilters: ThreadFilters | null,
  ) {
    this.caller = caller;
    this.routesPeer = routesPeer;
    this.shard = shard;
    this.isSole = isSole;
    this.threadFilters = threadFilters;
  }

  /** Returns whether an ordinary filter needs a route. */
  registers(tenant: Tenant, filter: string): boolean {
    return !this.isSole && this.threadFilters?.covers(tenant, filter) !== true;
  }

  change(tenant: Tenant, done: (refused: readonly string[]) => void): RouteChange {
    return new RouteChange(this, tenant, done);
  }

  /** Counts one subscription fewer, and removes the route with the last one. The removal is not awaited. */
  removeSubscription(tenant: Tenant, filter: string, group: string, ordered: boolean, clientId = ''): void {
    const route = tenant.routes.get(group === '' ? filter : groupKey(group, ordered, filter));
    if (route === undefined) return;
    route.count--;
    route.members?.delete(clientId);
    if (route.count === 0) {
      tenant.routes.delete(route.key);
      if (group === '') this.ordinaryCount--;
      this.send(OP.ROUTES_REMOVE, tenant, [this.shardRoute(route)]);
    } else if (group !== '') this.send(OP.ROUTES_ADD, tenant, [this.shardRoute(route)]);
  }

  /** Resends all routes to a restarted match thread, which has lost them. */
  repeatAll(tenants: Iterable<Tenant>): void {
    for (const tenant of tenants)
      for (const route of tenant.routes.values()) this.send(OP.ROUTES_ADD, tenant, [this.shardRoute(route)]);
    this.flush(); // ROUTES_SYNCED must follow all of them.
  }

  shardRoute(route: LocalRoute): Route {
    const { members, count } = route;
    return {
      filter: route.filter,
      group: route.group,
      ordered: route.ordered,
      shard: this.shard,
      wants: route.wants,
      members: route.group === '' ? 0 : count,
      list: members === null || count > LISTED_MEMBERS_MAX ? '' : [...members.values()].join(''),
    };
  }

  /** Adds routes to a request that leaves by the end of this turn. */
  send(op: Op, tenant: Tenant, routes: readonly Route[], change?: RouteChange): void {
    if (this.open !== null && (this.open.op !== op || this.open.tenant !== tenant)) this.flush();
    const request = (this.open ??= new ChangeRequest(this, op, tenant));
    if (change !== undefined) request.waiting.push({ change, at: request.routes.length });
    for (const route of routes) request.routes.push(route);
    if (request.routes.length >= REQUEST_ROUTES) this.flush();
  }

  /** Sends the open request. */
  flush(): void {
    const { open } = this;
    this.open = null;
    open?.send();
  }
}
