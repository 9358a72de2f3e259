import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { STATUS } from '../contract/contract.js';
import { writeResult, writeResultCount } from '../contract/results.js';
import {
  ROUTE_RESULT,
  type Route,
  readRoute,
  readRouteCount,
  readRouteTenant,
  writeMatchedRoutes,
} from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import type { FilterState, Origin, OwnRoutes } from './origin.js';
import { RouteTable } from './route-table.js';

/**
 * Component `routes` knows who receives a topic. All its state is in the memory of the match thread, and is sent again
 * when that is restarted.
 *
 * | files | contents |
 * | --- | --- |
 * | route-index.ts | everything that a topic is matched against |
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
 * | cache-rounds.ts | invalidation of the mqtt threads' topic caches |
 *
 * Invariants
 * - The tables hold exactly the routes that the live mqtt threads have reported.
 * - Every change to the receivers of any topic is reported, so that no thread keeps a stale cache entry.
 *
 * Limits: a shared group has at most `limits.sharedGroupMembersMax` live members per filter. An add takes 4 µs, and a
 * match 3 µs including its frame (perf/micro/store.bench.ts).
 *
 * Difference from BifroMQ: its dist workers match against a replicated store through caches, and send a SUBACK while
 * those caches are stale. Here a SUBACK waits for all caches of all nodes.
 */
export class Routes implements OwnRoutes {
  private readonly tables = new Map<string, RouteTable>();
  private readonly hashKeys: HashKeys;
  private readonly groupMembersMax: number;
  private readonly matched: Route[] = [];
  /** The filters whose receivers were changed by the last call of `change`. */
  changed: string[] = [];
  /** Announces the routes to other nodes. It is null without a cluster. */
  private readonly origin: Origin | null;

  constructor(hashKeys: HashKeys, groupMembersMax: number, origin: Origin | null = null) {
    this.hashKeys = hashKeys;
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

  /** Writes the routes of a topic, and returns the union of their WANTS bits. Shared groups have none. */
  match(tenant: string, topic: string, output: ByteWriter): number {
    const { matched } = this;
    matched.length = 0;
    this.tables.get(tenant)?.match(topic, matched);
    writeMatchedRoutes(output, matched);
    let wants = 0;
    for (const route of matched) wants |= route.wants;
    matched.length = 0;
    return wants;
  }

  /** Applies ROUTES_ADD or ROUTES_REMOVE, writes the reply, and sets `changed`. Returns the tenant. */
  change(isAdding: boolean, input: ByteReader, output: ByteWriter): string {
    const tenant = readRouteTenant(input);
    const count = readRouteCount(input);
    this.changed = [];
    writeResultCount(output, STATUS.OK, count);
    for (let i = 0; i < count; i++) {
      const route = readRoute(input);
      writeResult(output, isAdding ? this.add(tenant, route) : this.remove(tenant, route));
    }
    return tenant;
  }

  private add(tenant: string, route: Route): number {
    let table = this.tables.get(tenant);
    if (table === undefined) this.tables.set(tenant, (table = new RouteTable(this.hashKeys)));
    const { result, changed } = table.add(route, this.groupMembersMax);
    if (result === ROUTE_RESULT.OK) this.origin?.added(tenant, route, table.previousMembers, table.touched);
    if (changed) this.changed.push(route.filter);
    return result;
  }

  private remove(tenant: string, route: Route): number {
    const table = this.tables.get(tenant);
    if (table === undefined || !this.removeRoute(tenant, table, route)) return ROUTE_RESULT.NONE;
    this.changed.push(route.filter);
    return ROUTE_RESULT.OK;
  }

  private removeRoute(tenant: string, table: RouteTable, route: Route): boolean {
    const { origin } = this;
    if (!table.remove(route, origin !== null)) return false;
    origin?.removed(tenant, route, table.previousMembers, table.touched);
    if (table.isEmpty) this.tables.delete(tenant);
    return true;
  }

  /** Removes the routes of an mqtt thread that died, and returns the affected filters by tenant. */
  purge(shard: number): Map<string, string[]> {
    const changed = new Map<string, string[]>();
    for (const [tenant, table] of [...this.tables]) {
      const gone = table.select(route => route.shard === shard);
      for (const route of gone) this.removeRoute(tenant, table, route);
      if (gone.length > 0)
        changed.set(
          tenant,
          gone.map(({ filter }) => filter),
        );
    }
    return changed;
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
