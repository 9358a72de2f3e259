import type { Random } from '../../common/base/env.js';
import type { Directory, Server } from './directory.js';
import { type RpcFailure, rpcFailure } from './failure.js';
import type { Balance } from './service.js';
import { type Directive, type Directives, UNTAGGED } from './traffic.js';
import { WeightedRoundRobin } from './weighted-round-robin.js';

/** The most tenants whose pool is cached. Beyond this number, the cache is cleared. */
const TENANTS_CACHED_MAX = 16_384;

/** The servers that one directive leaves to its tenants, weighted; made anew when anything changes. */
class Pool {
  readonly servers: readonly Server[];
  /** The failure for every call of this directive if the pool is empty. */
  readonly failure: RpcFailure | undefined;
  /** The servers that match the directive but are not usable now. */
  private readonly absent: readonly Server[];
  private readonly weights: readonly number[];
  private readonly random: Random;
  private roundRobin: WeightedRoundRobin | undefined;

  constructor(
    servers: readonly Server[],
    weights: readonly number[],
    absent: readonly Server[],
    failure: RpcFailure | undefined,
    random: Random,
  ) {
    this.servers = servers;
    this.weights = weights;
    this.absent = absent;
    this.failure = failure;
    this.random = random;
  }

  pick(exclude: Server | undefined): Server | undefined {
    const { servers } = this;
    const excluded = exclude === undefined ? -1 : servers.indexOf(exclude);
    if (servers.length === 1) return excluded === 0 ? undefined : servers[0];
    if (servers.length === 0) return undefined;
    this.roundRobin ??= new WeightedRoundRobin(this.weights, this.random.u32());
    const at = this.roundRobin.pick();
    return servers[at === excluded ? (at + 1) % servers.length : at];
  }

  /** Returns the failure for an empty pool, and asks the unusable servers' links to reconnect. */
  refuse(): RpcFailure {
    for (const { link } of this.absent) link?.wanted();
    return this.failure!;
  }
}

/** Chooses the server for a call. The tenant's directive defines a pool, and round robin picks from it. */
export class Routing {
  private readonly service: string;
  private readonly directory: Directory;
  private readonly directives: Directives;
  private readonly random: Random;
  private readonly byTenant = new Map<string, Pool>();
  private readonly byDirective = new Map<Directive | undefined, Pool>();

  constructor(service: string, directory: Directory, directives: Directives, random: Random) {
    this.service = service;
    this.directory = directory;
    this.directives = directives;
    this.random = random;
  }

  /** Servers, their state or directives have changed. */
  invalidate(): void {
    this.byTenant.clear();
    this.byDirective.clear();
  }

  /** Picks a server. `exclude` is avoided if there is an alternative, which `direct` never has. */
  pick(balance: Balance, tenant: string, key: string, exclude: Server | undefined): Server | RpcFailure {
    if (balance === 'direct') return this.pickDirect(key);
    const pool = this.poolOf(tenant);
    return pool.pick(exclude) ?? (exclude === undefined ? undefined : pool.pick(undefined)) ?? pool.refuse();
  }

  private pickDirect(id: string): Server | RpcFailure {
    const server = this.directory.find(id);
    if (server === undefined)
      return rpcFailure('server-not-found', `${this.service}: no server ${id} is known`);
    if (server.announcement.draining)
      return rpcFailure('unavailable', `${this.service}: server ${id} is shutting down`);
    if (server.isUsable) return server;
    server.link?.wanted();
    return rpcFailure('unavailable', `${this.service}: no connection to server ${id}`);
  }

  private poolOf(tenant: string): Pool {
    let pool = this.byTenant.get(tenant);
    if (pool !== undefined) return pool;
    const directive = this.directives.find(tenant);
    pool = this.byDirective.get(directive);
    if (pool === undefined) {
      pool = this.compile(directive);
      this.byDirective.set(directive, pool);
    }
    if (this.byTenant.size >= TENANTS_CACHED_MAX) this.byTenant.clear();
    this.byTenant.set(tenant, pool);
    return pool;
  }

  private compile(directive: Directive | undefined): Pool {
    const servers: Server[] = [];
    const weights: number[] = [];
    const absent: Server[] = [];
    for (const server of this.directory.servers()) {
      const weight = weightOf(server, directive);
      // A server that restarted elsewhere under the same id counts only once.
      if (weight === 0 || this.directory.find(server.id) !== server) continue;
      if (server.isUsable) {
        servers.push(server);
        weights.push(weight);
      } else absent.push(server);
    }
    const failure = servers.length > 0 ? undefined : this.explain(directive, absent.length);
    return new Pool(servers, weights, absent, failure, this.random);
  }

  private explain(directive: Directive | undefined, eligible: number): RpcFailure {
    const { service, directory } = this;
    if (eligible > 0) {
      const detail = `${service}: ${eligible} of ${directory.size} servers may be used; all are shutting down or without connection`;
      return rpcFailure('unavailable', detail);
    }
    if (directory.size === 0) return rpcFailure('server-not-found', `${service}: no server is known`);
    if (directive === undefined) {
      const detail = `${service}: no directive is for this tenant, and none of ${directory.size} servers is untagged`;
      return rpcFailure('server-not-found', detail);
    }
    const groups = Object.entries(directive.weights)
      .map(([group, weight]) => `${group === UNTAGGED ? 'untagged' : group}: ${weight}`)
      .join(', ');
    const detail = `${service}: the directive for tenants "${directive.prefix}*" (${groups}) leaves none of ${directory.size} servers`;
    return rpcFailure('server-not-found', detail);
  }
}

/** A server of several groups has the largest of their weights. */
function weightOf(server: Server, directive: Directive | undefined): number {
  const { groups } = server.announcement;
  if (directive === undefined) return groups.length === 0 ? 1 : 0;
  if (groups.length === 0) return groupWeight(directive, UNTAGGED);
  return groups.reduce((most, group) => Math.max(most, groupWeight(directive, group)), 0);
}

function groupWeight({ weights }: Directive, group: string): number {
  return Object.hasOwn(weights, group) ? weights[group]! : 0;
}
