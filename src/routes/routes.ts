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
import type { Origin, OwnRoutes, Standing } from './origin.js';
import { RouteTable } from './route-table.js';

/**
 * Room `routes`: who receives a topic. Everything here is in the memory of the match thread, and is told to its successor.
 *
 *   routes.ts, route-table.ts   which threads of this node have live subscribers
 *   interest.ts                 which other nodes have; origin.ts: what this one tells them; host-*.ts: what is known of each
 *   service.ts                  questions and changes of the mqtt threads, and when a SUBACK may go
 *   cache-rounds.ts             topics that the mqtt threads remember are dropped when something changes
 *
 * What the stored sessions of the cluster subscribe to is told by the store of this node, which has a replica of them
 * (inbox/service/stored-filters.ts). While it has not told all of it, every topic may be wanted.
 *
 * Invariants
 * - Memory holds exactly the routes that the living mqtt threads have told.
 * - Every change that lets any topic match otherwise is reported, so that no thread remembers what is not so any more.
 *
 * Limits: `limits.sharedGroupMembersMax` live members in a group of one filter. An add takes 4 µs, a match 3 µs with its
 * frame (perf/micro/store.bench.ts).
 *
 * Difference from BifroMQ: its dist workers match against a replicated store with caches before it and let a SUBACK go
 * while caches are stale; here a SUBACK waits for all caches of all nodes.
 */
export class Routes implements OwnRoutes {
  private readonly tables = new Map<string, RouteTable>();
  private readonly hashKeys: HashKeys;
  private readonly groupMembersMax: number;
  private readonly matched: Route[] = [];
  /** Filters of the last change for which any topic matches otherwise now. */
  changed: string[] = [];
  /** Hears of every route; null where there are no other nodes. */
  private readonly origin: Origin | null;

  constructor(hashKeys: HashKeys, groupMembersMax: number, origin: Origin | null = null) {
    this.hashKeys = hashKeys;
    this.groupMembersMax = groupMembersMax;
    this.origin = origin;
    origin?.begin(this);
  }

  /** How many there are. */
  get size(): number {
    let size = 0;
    for (const table of this.tables.values()) size += table.size;
    return size;
  }

  /** Writes the routes of a topic. */
  match(tenant: string, topic: string, output: ByteWriter): void {
    const { matched } = this;
    matched.length = 0;
    this.tables.get(tenant)?.match(topic, matched);
    writeMatchedRoutes(output, matched);
    matched.length = 0;
  }

  /** ROUTES_ADD or ROUTES_REMOVE: writes the answer; `changed` says what is otherwise now. Gives the tenant. */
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
    if (result === ROUTE_RESULT.OK) this.origin?.added(tenant, route, table.formerMembers, table.touched);
    if (changed) this.changed.push(route.filter);
    return result;
  }

  private remove(tenant: string, route: Route): number {
    const table = this.tables.get(tenant);
    if (table === undefined || !this.takeOut(tenant, table, route)) return ROUTE_RESULT.NONE;
    this.changed.push(route.filter);
    return ROUTE_RESULT.OK;
  }

  private takeOut(tenant: string, table: RouteTable, route: Route): boolean {
    const { origin } = this;
    if (!table.remove(route, origin !== null)) return false;
    origin?.removed(tenant, route, table.formerMembers, table.touched);
    if (table.isEmpty) this.tables.delete(tenant);
    return true;
  }

  /** An mqtt thread died: gives what is otherwise now, by tenant. */
  purge(shard: number): Map<string, string[]> {
    const changed = new Map<string, string[]>();
    for (const [tenant, table] of [...this.tables]) {
      const gone = table.select(route => route.shard === shard);
      for (const route of gone) this.takeOut(tenant, table, route);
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

  *standings(): Generator<readonly [tenant: string, filter: string, standing: Standing]> {
    for (const [tenant, table] of this.tables)
      for (const [filter, standing] of table.standings()) yield [tenant, filter, standing];
  }
}
