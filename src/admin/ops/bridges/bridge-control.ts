import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { namesWithTenantSessions, tenantOfBridge } from '../../../broker/config/bridge-tenants.js';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import type { BridgeSettings, Bridges } from '../../../broker/config/bridges.js';
import { isClustered } from '../../../broker/config/cluster.js';
import {
  BRIDGE,
  type BridgeRecord,
  RESTORE_PAUSE,
  RESTORE_PAUSE_ID,
} from '../../../broker/records/definitions.js';
import { prefixOf } from '../../../broker/records/records.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import type { Closable } from '../../../common/base/scope.js';
import {
  BRIDGE_ID_PREFIX,
  type BridgeRow,
  type BridgeStatus,
  type BridgesReport,
  isCollecting,
  type Leftover,
  NO_LOCAL_SESSION,
  noFlowCounts,
  type Skipped,
  shownUrl,
} from '../../../common/contract/bridges.js';
import { RANGE_VERSION_MIN } from '../../../storage/kv/replicated/records.js';
import type { FeatureContext, Hooks } from '../../control/control.js';
import { Election } from '../../control/election.js';
import { NOTHING, type NodeName, nodeRequest, objectOf } from '../../control/nodes.js';
import { clientsFeature } from '../clients/feature.js';
import { checkBridge } from '../definitions/stored.js';
import { recordsFeature } from '../records/feature.js';
import { hasFormat } from '../records/format.js';
import { tenantsFeature } from '../tenants/feature.js';
import { BacklogReader } from './backlog-reader.js';
import { ClientIds } from './client-ids.js';
import type { HandOver, HandOverStep, Reorderings } from './hand-over.js';
import { findLeftovers, type Owner } from './leftovers.js';
import {
  type Losses,
  type NodeBridge,
  oneForEach,
  reportBridges,
  withBacklogs,
  withLosses,
} from './report.js';
import { sessionsAt } from './sessions.js';
import { keepSinkDates } from './sink-dates.js';
import { SinkTenants } from './sink-tenants.js';
import { noRunner, skippedTopics } from './skip.js';
import { ASSIGNED_BRIDGES, BRIDGE_STATUSES, LEFTOVERS, originOf, SKIP_MESSAGE } from './thread.js';

const TICK_MS = 250;
const CLIENT_ID_RETRY_MS = 1_000;
/** A thread has this long to store the dead letter of a skipped message. */
const SKIP_MS_MAX = 10_000;
/** A node looks this often whether the bridges that it runs have lost messages. */
const LOSSES_EACH_MS = 5_000;
/** A node looks this often whether a bridge that it lacks has been removed from all nodes, or has returned. */
const LEFTOVERS_EACH_MS = 5_000;

/**
 * Decides which bridges this node runs, and gives them to its mqtt threads. While views differ, two nodes may both try
 * to run a bridge: bridge/bridge.ts says why that is safe.
 */
export class BridgeControl implements Hooks {
  private readonly context: FeatureContext;
  private readonly requests;
  /** The bridges of the configuration and the stored ones. It is empty before `open` and after `close`. */
  private configured: Bridges = {};
  private stored: Bridges = {};
  /** The reasons why stored bridges cannot be applied, by their names. */
  readonly problems = new Map<string, string>();
  private isOpen = false;
  private readonly election: Election;
  private readonly clientIds: ClientIds;
  private readonly sinkTenants: SinkTenants;
  private readonly backlogs: BacklogReader;
  /** The bridges that this node has won, and cannot run before their client ids are chosen. */
  private withoutClientId: readonly string[] = [];
  /** The names and client ids of the bridges that each thread was last given, as JSON. */
  private assigned = '';
  private readonly losses = new Map<string, Losses | undefined>();
  private lossesDueMs = 0;
  private readonly reorderings: Reorderings = new Map();
  /** The latest report of each incarnation, so that a dead thread's report does not outlive it. */
  private readonly reports = new WeakMap<object, readonly BridgeStatus[]>();
  private ticking: Closable | undefined;
  private leftoverTimer: NodeJS.Timeout | undefined;
  /** The sessions of removed bridges, when this node last looked. */
  leftovers: readonly Leftover[] = [];
  private isClosed = false;
  private configuredAtMs = 0;

  constructor(context: FeatureContext) {
    const { config, nodes, threads } = context;
    this.context = context;
    this.requests = nodes.serve('bridges', {
      list: nodeRequest({
        request: NOTHING,
        response: z.array(objectOf<NodeBridge>()),
        handle: () =>
          this.statuses.map(one => ({
            ...one,
            version: sinkKindOf(one.url) ? undefined : this.configured[one.name]!.version,
            topics: this.topicsOf(one.name),
            losses: this.losses.get(one.name),
          })),
      }),
      skip: nodeRequest({
        request: z.object({ name: z.string() }),
        response: z.array(objectOf<Skipped>()),
        deadlineMs: SKIP_MS_MAX + 1_000,
        isOnce: true,
        handle: async ({ name }) =>
          (await threads.requestAll(SKIP_MESSAGE, name, SKIP_MS_MAX)).flatMap(one => one ?? []),
      }),
    });
    if (config.admin.definitions)
      context.use(recordsFeature).records.watch(BRIDGE, (key, record) => this.onRecord(key, record));
    context.use(recordsFeature).records.watch(RESTORE_PAUSE, () => this.isOpen && this.configure(this.all));
    keepSinkDates(context);
    this.sinkTenants = new SinkTenants(context, () => namesWithTenantSessions(this.all));
    this.backlogs = new BacklogReader({
      usage() {
        const { exchange } = context.use(tenantsFeature);
        return Array.from(exchange.tenants, tenant => [tenant, exchange.ofCluster(tenant)] as const);
      },
      read: keys => sessionsAt(context.use(clientsFeature).access, keys),
    });
    this.clientIds = new ClientIds({
      records: context.use(recordsFeature).records,
      random: context.env.random,
      origin: originOf(config),
      // A standalone node that the operator has named may be a container without a volume.
      keepsRandomId: () =>
        config.storage.kind === 'disk' &&
        (isClustered(config) || config.node.name === hostname()) &&
        (hasFormat(context, RANGE_VERSION_MIN) || undefined),
      async hasSession(name, tenant) {
        const query = { tenant, clientIds: [BRIDGE_ID_PREFIX + name], limit: 1, mustBeComplete: true };
        return (await context.use(clientsFeature).clients.list(query)).items.length > 0;
      },
      pause: () => sleep(CLIENT_ID_RETRY_MS, undefined, { ref: false }),
      onChosen: () => this.update(),
    });
    this.election = new Election(context, 'bridges', () => Object.keys(this.all).length > 0);
    threads.onReport(BRIDGE_STATUSES, (statuses, { ended }) => {
      const { dates } = context.time;
      this.reports.set(
        ended,
        statuses.map(one => ({ ...one, sinceMs: dates.dateOf(one.sinceMs) })),
      );
      this.watchLosses();
    });
  }

  private onRecord(key: string, record: BridgeRecord | undefined): void {
    const name = key.slice(prefixOf(BRIDGE).length);
    const { [name]: _, ...others } = this.stored;
    const checked = this.context.use(recordsFeature).records.stored.has(key)
      ? checkBridge(name, record?.settings)
      : undefined;
    this.stored = typeof checked === 'object' ? { ...others, [name]: checked } : others;
    if (typeof checked === 'string') this.problems.set(name, checked);
    else this.problems.delete(name);
    if (this.isOpen) this.reload();
  }

  /** The settings of all bridges. The configuration wins over a stored bridge of the same name. */
  get all(): Bridges {
    return { ...this.stored, ...this.context.config.bridges };
  }

  private topicsOf(name: string): BridgeStatus['topics'] {
    return this.configured[name]!.topics.map(({ filter, direction, qos, localPrefix, remotePrefix }) => ({
      filter,
      direction,
      qos,
      localPrefix: localPrefix || undefined,
      remotePrefix: remotePrefix || undefined,
    }));
  }

  /**
   * Returns the bridges of the whole cluster, or those of one tenant. Unless `isThorough`, a cluster without a sign of
   * bridges does not read its sessions.
   */
  async report(tenant?: string, isThorough = true): Promise<BridgesReport> {
    const { use, env } = this.context;
    const { clients, access } = use(clientsFeature);
    const all = await this.requests.list.requestAll({});
    const report = await reportBridges(all, clients, env.clock.wallMs(), tenant);
    if (report.missing.length > 0 || !(isThorough || this.leftovers.length + report.items.length > 0))
      return report;
    const leftovers = await findLeftovers(access, report.items, tenant);
    // A restore brings sessions without a reload.
    if (leftovers.length > this.leftovers.length) this.watchLeftoversIn(0);
    return leftovers.length === 0 ? report : { ...report, leftovers };
  }

  /** Moves the oldest message of a bridge to its dead letters, on whichever node runs it. @throws ClientsError. */
  async skip(name: string): Promise<{ topics: string[] }> {
    const { responses, missing } = await this.requests.list.requestAll({});
    const rows = responses.flatMap(({ id, value }) =>
      value.filter(one => one.name === name).map(one => ({ ...one, id })),
    );
    const runners = rows.filter(({ state }) => state !== 'unassigned');
    if (runners.length === 0) throw noRunner(name, rows.length > 0, missing);
    const among = ({ id }: NodeName) => runners.some(one => one.id === id);
    return skippedTopics(name, await this.requests.skip.requestAll({ name }, { among }));
  }

  async handOver(request: HandOver): Promise<HandOverStep> {
    const { handOver } = await import('./hand-over.js');
    return handOver(
      this.context.use(clientsFeature),
      await this.report(request.tenant),
      request,
      this.reorderings,
    );
  }

  /** Tells the threads which sessions refuse no publisher. That can change while a session is not of this node's bridges. */
  private async watchLeftovers(): Promise<void> {
    const { use, threads, node } = this.context;
    const foreign = await findLeftovers(use(clientsFeature).access, this.configuredRows, undefined);
    const { leftovers = [], missing = [] } = foreign.length > 0 ? await this.report() : {};
    if (this.isClosed) return;
    const keyOf = ({ tenant, name }: Leftover) => `${tenant}\0${BRIDGE_ID_PREFIX}${name}`;
    const known = (missing.length === 0 ? leftovers : this.leftovers).map(keyOf);
    this.leftovers = foreign.filter(one => known.includes(keyOf(one)));
    threads.publish(LEFTOVERS, this.leftovers.map(keyOf));
    if (foreign.length > 0 || !node.hasQuorum()) this.watchLeftoversIn(LEFTOVERS_EACH_MS);
  }

  private get configuredRows(): Owner[] {
    return Object.entries(this.configured).map(([name, one]) => ({
      name,
      tenant: tenantOfBridge(one),
      durable: one.durable,
    }));
  }

  private watchLeftoversIn(ms: number): void {
    clearTimeout(this.leftoverTimer);
    const onError = (error: unknown) => {
      this.context.env.log.warn({ err: String(error) }, 'the sessions of removed bridges could not be read');
      this.watchLeftoversIn(LEFTOVERS_EACH_MS);
    };
    if (!this.isClosed)
      this.leftoverTimer = setTimeout(() => this.watchLeftovers().catch(onError), ms).unref();
  }

  /** Returns the bridges that this node runs, with their backlogs. */
  async readRunning(): Promise<BridgeRow[]> {
    const { running } = this;
    return withBacklogs(await this.backlogs.read(running), running);
  }

  private async watchLosses(): Promise<void> {
    const { clock } = this.context.env;
    const hasStarted = this.running.some(({ state }) => state !== 'starting');
    if (!hasStarted || clock.monotonicMs() < this.lossesDueMs) return;
    this.lossesDueMs = clock.monotonicMs() + LOSSES_EACH_MS;
    const rows = await this.readRunning();
    const before = new Map(this.losses);
    this.losses.clear();
    for (const row of rows) this.losses.set(row.name, withLosses(before.get(row.name), row, clock.wallMs()));
  }

  /** The status of every configured bridge. It is `unassigned` for those that this node does not run. */
  get statuses(): BridgeStatus[] {
    const running = this.running;
    return Object.entries(this.configured).map(
      ([name, settings]) =>
        running.find(status => status.name === name) ?? {
          name,
          tenant: tenantOfBridge(settings),
          url: shownUrl(settings.url[0]!),
          ...this.stateWithoutThread(name),
          sinceMs: this.configuredAtMs,
          connects: 0,
          in: noFlowCounts(),
          out: noFlowCounts(),
        },
    );
  }

  private stateWithoutThread(name: string): Pick<BridgeStatus, 'state' | 'problem'> {
    if (!this.withoutClientId.includes(name)) return { state: 'unassigned' };
    const problem = this.clientIds.problems.get(name);
    if (problem === undefined) return { state: 'starting' };
    return {
      state: 'disconnected',
      problem: `${NO_LOCAL_SESSION}, because the client id cannot be stored: ${problem}`,
    };
  }

  get running(): BridgeStatus[] {
    return oneForEach(this.context.threads.mqtt.flatMap(({ ended }) => this.reports.get(ended) ?? []));
  }

  /** A node of a cluster waits only for sinks. */
  async open(): Promise<void> {
    const { config } = this.context;
    this.isOpen = true;
    this.configure(this.all);
    this.watchLeftoversIn(isClustered(config) ? LEFTOVERS_EACH_MS : 0);
    const awaited = Object.entries(this.all).filter(
      ([, { url }]) => !isClustered(config) || sinkKindOf(url[0]!),
    );
    if (awaited.length === 0) return;
    await this.election.awaitStart(async () => {
      const all = (await this.requests.list.requestAll({})).responses.flatMap(({ value }) => value);
      const started = all.filter(one => one.state !== 'unassigned' && isCollecting(one));
      return awaited.every(([name]) => started.some(one => one.name === name));
    });
  }

  reload(): void {
    this.configure(this.all);
    this.watchLeftoversIn(0);
  }

  private configure(bridges: Bridges): void {
    if (this.isClosed) return;
    // A reload changes the configuration in place.
    this.configured = structuredClone(bridges);
    this.assigned = '';
    this.configuredAtMs = this.context.env.clock.wallMs();
    if (Object.keys(bridges).length > 0) this.ticking ??= everyTick(TICK_MS, () => this.update());
    this.update();
  }

  private update(): void {
    const { configured } = this;
    // Every mqtt thread runs the bridges that are not durable by itself.
    const won = this.election.assign(Object.keys(configured).filter(name => configured[name]!.durable));
    const assigned = won.map(names => names.flatMap(name => this.entryOf(name)));
    this.withoutClientId = won.flat().filter(name => !assigned.flat().some(([other]) => other === name));
    const text = JSON.stringify(
      assigned.map(entries => entries.map(([name, { clientId }]) => [name, clientId])),
    );
    if (text !== this.assigned) this.publish(assigned);
    this.assigned = text;
    const common = namesWithTenantSessions(Object.fromEntries(assigned.flat()));
    const hasStarted = (name: string) =>
      this.running.some(one => one.name === name && one.state !== 'starting');
    if (common.length > 0) this.sinkTenants.tick(!common.every(hasStarted));
  }

  private publish(assigned: readonly [name: string, settings: BridgeSettings][][]): void {
    const { stored } = this;
    const byThread = assigned.map(entries => Object.fromEntries(entries));
    const pause = this.context.use(recordsFeature).records.get(RESTORE_PAUSE, RESTORE_PAUSE_ID);
    this.context.threads.publish(ASSIGNED_BRIDGES, { byThread, stored, pause });
  }

  /** Returns a bridge with its client id, or nothing while that is being chosen. */
  private entryOf(name: string): [name: string, settings: BridgeSettings][] {
    const settings = this.configured[name]!;
    if (sinkKindOf(settings.url[0]!) !== undefined) return [[name, settings]];
    const clientId = settings.clientId ?? this.clientIds.of(name, settings.tenant);
    return clientId === undefined ? [] : [[name, { ...settings, clientId }]];
  }

  /** Stops the bridges, so that another node takes over while this one shuts down. */
  stop(): void {
    this.close();
  }

  close(): void {
    this.configure({});
    this.isClosed = true;
    clearTimeout(this.leftoverTimer);
    void this.ticking?.close();
  }
}
