import type { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { STATUS } from '../../common/contract/contract.js';
import { writeResult, writeResultCount } from '../../common/contract/results.js';
import {
  ROUTE_RESULT,
  type Route,
  readRoute,
  readRouteCount,
  readRouteTenant,
} from '../../common/contract/routes.js';
import { Classes, type ClassTable } from './classes.js';
import type { FilterState, Origin, OwnRoutes } from './origin.js';
import { RouteTable } from './route-table.js';

/**
 * Component `routes` knows who receives a topic. All its state is in the memory of the match thread, and is sent again
 * when that is restarted.
 *
 * | files | contents |
 * | --- | --- |
 * | route-index.ts | everything that a topic is matched against |
 * | classes.ts | the table from filters to classes, of which each mqtt thread has a copy |
 * | routes.ts, route-table.ts | the threads of this node that have live subscribers |
 * | interest.ts | the protocol by which nodes exchange their filters |
 * | origin.ts | the filters that this node announces |
 * | host-stream.ts | the protocol state of each other node |
 * | filter-trie.ts | one trie for many filter sets |
 * | host-filters.ts | the filters of the other nodes |
 * | stored.ts, topic-spans.ts | the filters of the cluster's stored sessions, and the spans of keys that want a topic |
 * | range-sets.ts | the filters of each range of sessions, and the rules by which they are kept |
 * | own-ranges.ts, own-set.ts, range-sender.ts | the range sets that this node announces, and their barrier |
 * | service.ts | queries and changes from the mqtt threads, and the barrier before a SUBACK |
 * | table-feed.ts | loading the mqtt threads' tables, sending them changes, and awaiting their confirmations |
 *
 * Matching
 * 1. A filter has a *shape*: the number of its levels and the positions of its wildcards. Its *fingerprint* is a keyed hash of
 *    64 bits over the tenant, the shape and the other levels. A table finds all filters of a topic with one probe for each of
 *    the tenant's shapes that fits.
 * 2. The match thread gives the receivers of each filter a number, their *class*. Filters with equal receivers share it. Each
 *    mqtt thread has a copy of the table from fingerprints to classes, and a second table for its own subscriptions.
 * 3. The classes that a topic finds are its *signature*. A million topics have few signatures, so the thread remembers the
 *    receivers of each, and asks the match thread only for a new one. A filter with shared groups has a class of its own.
 * 4. The match thread sends each change of a class to the mqtt threads, which apply it between two messages.
 *
 * A collision of fingerprints can add a receiver, but never remove one. Every receiver compares the topic again, so no client
 * gets a wrong message.
 *
 * On a standalone node, each mqtt thread writes the fingerprints of its ordinary filters into one table in shared memory, which
 * publishers read. Such a SUBSCRIBE wakes no other thread. Only shared groups, stored subscriptions and unusual shapes go through
 * the match thread. The node also skips the lookup of retained messages if no retained topic begins as the filter does.
 *
 * Invariants
 * - The tables hold exactly the routes that the live mqtt threads have reported. On a standalone node, they report few
 *   ordinary filters (mqtt/routing/thread-filters.ts).
 * - Every filter with receivers has their classes in the table. A topic's receivers depend only on its classes, except
 *   for events that concern all topics, after which the mqtt threads forget all answers.
 * - Every change of the table is sent before any reply that depends on it.
 *
 * Limits: a shared group has at most `limits.sharedGroupMembersMax` live members per filter.
 *
 * Difference from BifroMQ: its dist workers match against a replicated store through caches, and send a SUBACK while
 * those caches are stale. Here a SUBACK waits for all tables of all nodes.
 */
export class Routes implements OwnRoutes {
  private readonly tables = new Map<string, RouteTable>();
  private readonly groupMembersMax: number;
  private readonly classes: Classes<Route>;
  /** Announces the routes to other nodes. It is null without a cluster. */
  private readonly origin: Origin | null;

  constructor(table: ClassTable, groupMembersMax: number, origin: Origin | null = null) {
    this.classes = new Classes(table, (_, { shard, wants }) => `${shard} ${wants}`);
    this.groupMembersMax = groupMembersMax;
    this.origin = origin;
    origin?.begin(this);
  }

  /** The number of routes of all tenants. */
  get size(): number {
    let size = 0;
    for (const table of this.tables.values()) size += table.size;
    return size;
  }

  /** Returns the routes of a signature. Those of shared groups have no WANTS bits. */
  match(tenant: string, signature: readonly number[]): Route[] {
    return this.classes.receiversOf(tenant, signature);
  }

  /** Applies ROUTES_ADD or ROUTES_REMOVE, and writes the reply. */
  change(isAdding: boolean, input: ByteReader, output: ByteWriter): void {
    const tenant = readRouteTenant(input);
    const count = readRouteCount(input);
    writeResultCount(output, STATUS.OK, count);
    for (let i = 0; i < count; i++) {
      const route = readRoute(input);
      writeResult(output, isAdding ? this.add(tenant, route) : this.remove(tenant, route));
    }
  }

  private add(tenant: string, route: Route): number {
    let table = this.tables.get(tenant);
    if (table === undefined) this.tables.set(tenant, (table = new RouteTable(tenant, this.classes)));
    const result = table.add(route, this.groupMembersMax);
    if (result === ROUTE_RESULT.OK) this.origin?.added(tenant, route, table.previousMembers, table.touched);
    return result;
  }

  private remove(tenant: string, route: Route): number {
    const table = this.tables.get(tenant);
    return table !== undefined && this.removeRoute(tenant, table, route)
      ? ROUTE_RESULT.OK
      : ROUTE_RESULT.NONE;
  }

  private removeRoute(tenant: string, table: RouteTable, route: Route): boolean {
    const { origin } = this;
    if (!table.remove(route, origin !== null)) return false;
    origin?.removed(tenant, route, table.previousMembers, table.touched);
    if (table.isEmpty) this.tables.delete(tenant);
    return true;
  }

  /** Removes the routes of an mqtt thread that died. */
  purge(shard: number): void {
    for (const [tenant, table] of [...this.tables])
      for (const route of table.select(one => one.shard === shard)) this.removeRoute(tenant, table, route);
  }

  forget(tenant: string, filter: string): boolean {
    const table = this.tables.get(tenant);
    if (table?.forget(filter) === false) return false;
    if (table?.isEmpty) this.tables.delete(tenant);
    return true;
  }

  *filterStates(): Generator<readonly [tenant: string, filter: string, state: FilterState]> {
    for (const [tenant, table] of this.tables)
      for (const [filter, state] of table.filterStates()) yield [tenant, filter, state];
  }
}
