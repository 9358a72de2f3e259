/**
 * Tells the durable sinks for all tenants in which tenants they need a session. No list of tenants exists, so there are two
 * ways. The node that runs such a sink searches for tenants, and any node announces a tenant before it admits the tenant's
 * first client (mqtt/tenants/preparation.ts).
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { prefixOf } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { holdsAnything, STATISTIC } from '../../../broker/tenants/tenants.js';
import type { Client } from '../../../common/clients/clients.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { DEFAULT_TENANT } from '../../../common/plugin/login-name.js';
import type { FeatureContext } from '../../control/control.js';
import { NOTHING, nodeRequest } from '../../control/nodes.js';
import type { ThreadMessage } from '../../control/worker.js';
import { clientsFeature } from '../clients/feature.js';
import { recordsFeature } from '../records/feature.js';
import { tenantsFeature } from '../tenants/feature.js';
import { bridgeSessions, sessionsAt } from './sessions.js';
import { COLLECT_TENANTS, CONNECTED_TENANTS, PREPARE_TENANT, PREPARED_TENANTS } from './thread.js';

const SEARCH_EACH_MS = 5_000;
/** The search is repeated sooner for a sink that is starting, because its thread may have been restarted. */
const STARTING_SEARCH_EACH_MS = 1_000;
const THREAD_TIMEOUT_MS = 1_200;
const POLL_MS = 20;
/** If a sink does not answer for this long, or has lost its session, a stored session is enough: it collects by itself. */
const CONFIRMATION_MS_MAX = 1_000;
const STORE_POLL_MS = 500;
/** Without such a session, the tenant's clients are refused after this time. */
const PREPARATION_MS_MAX = 5_000;

const names = z.array(z.string()).readonly();

export class SinkTenants {
  private readonly context: FeatureContext;
  private readonly requests;
  /** Returns the names of the durable sinks for all tenants, on whichever node they run. */
  private readonly sinks: () => readonly string[];
  /** The tenants for which threads of this node wait, each with the monotonic time since which no session is opening. */
  private readonly awaited = new Map<string, number>();
  /** The tenants that are suspended, or are being deleted. */
  private readonly inactive = new Set<string>();
  private isPreparing = false;
  private isReadingStores = false;
  private isSearching = false;
  private searchedAtMs = Number.NEGATIVE_INFINITY;

  constructor(context: FeatureContext, sinks: () => readonly string[]) {
    this.context = context;
    this.sinks = sinks;
    this.requests = context.nodes.serve('sink-tenants', {
      connected: nodeRequest({
        request: NOTHING,
        response: names,
        handle: () => this.requestThreads(CONNECTED_TENANTS, undefined),
      }),
      collect: nodeRequest({
        request: z.object({ tenants: names }),
        response: z.array(z.object({ sink: z.string(), subscribed: names, opening: names })),
        handle: ({ tenants }) => this.requestThreads(COLLECT_TENANTS, { tenants, isComplete: false }),
      }),
    });
    context.use(recordsFeature).records.watch(TENANT, (key, record) => {
      const tenant = key.slice(prefixOf(TENANT).length);
      if ((record?.state ?? 'active') === 'active') this.inactive.delete(tenant);
      else this.inactive.add(tenant);
    });
    context.threads.onReport(PREPARE_TENANT, tenant => {
      if (!this.awaited.has(tenant)) this.awaited.set(tenant, this.nowMs);
      if (!this.isPreparing) void this.prepare();
    });
  }

  private get nowMs(): number {
    return this.context.env.clock.monotonicMs();
  }

  /** Call it several times a second while this node runs such a sink. */
  tick(isStarting: boolean): void {
    const intervalMs = isStarting ? STARTING_SEARCH_EACH_MS : SEARCH_EACH_MS;
    if (!this.isSearching && this.nowMs - this.searchedAtMs >= intervalMs) void this.search(isStarting);
  }

  private async search(isStarting: boolean): Promise<void> {
    this.isSearching = true;
    // A deletion may finish during the search, which must not bring the tenant back.
    const excluded = new Set(this.inactive);
    const { responses, silent } = await this.requests.connected.requestAll({});
    // The sinks' own connections count too, so only the other tenants need a look at the stores.
    const connected = new Set([DEFAULT_TENANT, ...responses.flatMap(({ value }) => value)]);
    const others = () => this.tenantsWithUsage(connected.union(excluded));
    const sessions = await (isStarting ? this.allSessions() : this.sessionsIn(others()));
    const stored = [
      ...sessions.map(({ tenant }) => tenant),
      ...(isStarting || silent.length > 0 ? others() : []),
    ];
    const tenants = [...connected.union(new Set(stored)).difference(excluded)];
    await this.requestThreads(COLLECT_TENANTS, { tenants, isComplete: true });
    this.searchedAtMs = this.nowMs;
    this.isSearching = false;
  }

  /** Such a tenant can publish wills and delayed messages without a client. The figures may be two seconds old. */
  private tenantsWithUsage(except: ReadonlySet<string>): string[] {
    const { exchange } = this.context.use(tenantsFeature);
    return [...exchange.tenants.difference(except)].filter(tenant => {
      const usage = exchange.ofCluster(tenant);
      return holdsAnything(usage) || (usage[STATISTIC.DELAYED_MESSAGES] ?? 0) > 0;
    });
  }

  /** Asks the sinks until they have subscribed. An opening session has a time-out of its own. */
  private async prepare(): Promise<void> {
    const { awaited } = this;
    this.isPreparing = true;
    while (awaited.size > 0) {
      const tenants = [...awaited.keys()];
      const { responses } = await this.requests.collect.requestAll({ tenants });
      const reports = responses.flatMap(({ value }) => value);
      const keysOf = (state: 'subscribed' | 'opening') =>
        reports.flatMap(one => one[state].map(tenant => keyOf(tenant, BRIDGE_ID_PREFIX + one.sink)));
      this.answer(this.withAllSinks(tenants, keysOf('subscribed')), true);
      for (const tenant of this.withAllSinks(tenants, [...keysOf('subscribed'), ...keysOf('opening')]))
        if (awaited.has(tenant)) awaited.set(tenant, this.nowMs);
      if (!this.isReadingStores && this.waitingFor(CONFIRMATION_MS_MAX).length > 0) void this.readStores();
      if (awaited.size > 0) await sleep(POLL_MS, undefined, { ref: false });
    }
    this.isPreparing = false;
  }

  private async readStores(): Promise<void> {
    this.isReadingStores = true;
    const tenants = [...this.awaited.keys()];
    const sessions = (await this.sessionsIn(tenants)).filter(
      ({ subscriptionCount }) => subscriptionCount > 0,
    );
    this.answer(
      this.withAllSinks(
        tenants,
        sessions.map(({ tenant, clientId }) => keyOf(tenant, clientId)),
      ),
      true,
    );
    this.answer(
      this.waitingFor(PREPARATION_MS_MAX).filter(tenant => tenants.includes(tenant)),
      false,
    );
    await sleep(STORE_POLL_MS, undefined, { ref: false });
    this.isReadingStores = false;
  }

  private waitingFor(ms: number): string[] {
    return [...this.awaited].flatMap(([tenant, sinceMs]) => (this.nowMs - sinceMs >= ms ? tenant : []));
  }

  /** Returns the tenants in which every sink has one of these sessions. */
  private withAllSinks(tenants: readonly string[], sessionKeys: readonly string[]): string[] {
    const [keys, sinks] = [new Set(sessionKeys), this.sinks()];
    return tenants.filter(tenant => sinks.every(sink => keys.has(keyOf(tenant, BRIDGE_ID_PREFIX + sink))));
  }

  private answer(tenants: readonly string[], isPrepared: boolean): void {
    const { threads } = this.context;
    if (tenants.length === 0) return;
    for (const tenant of tenants) this.awaited.delete(tenant);
    for (const thread of threads.mqtt) threads.send(thread, PREPARED_TENANTS, { tenants, isPrepared });
  }

  private allSessions(): Promise<Client[]> {
    return bridgeSessions(this.context.use(clientsFeature).clients, this.sinks());
  }

  private sessionsIn(tenants: readonly string[]): Promise<Client[]> {
    const clientIds = this.sinks().map(sink => BRIDGE_ID_PREFIX + sink);
    const keys = tenants.flatMap(tenant => clientIds.map(clientId => ({ tenant, clientId })));
    return sessionsAt(this.context.use(clientsFeature).access, keys);
  }

  /** A thread that does not answer is left out. */
  private async requestThreads<Value, Item>(
    name: ThreadMessage<Value, Item[]>,
    value: Value,
  ): Promise<Item[]> {
    return (await this.context.threads.requestEach(name, value, THREAD_TIMEOUT_MS)).flatMap(
      list => list ?? [],
    );
  }
}

function keyOf(tenant: string, clientId: string): string {
  return `${tenant}\0${clientId}`;
}
