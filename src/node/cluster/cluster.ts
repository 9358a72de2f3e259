import { setTimeout as sleep } from 'node:timers/promises';
import { assert } from '../../base/assert.js';
import type { Env } from '../../base/env.js';
import { HybridClock } from '../../base/hlc.js';
import { packageVersion } from '../../base/io/version.js';
import { type Closable, Scope } from '../../base/scope.js';
import { isWildcard, readClusterKeys, readTls } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import type { Finding } from '../../control/finding.js';
import type { CollectedMetric } from '../../control/metrics.js';
import { isUnreachable, type Peers } from '../../ops/members/calls-doctor.js';
import { CommonSettings } from '../../ops/members/common-settings.js';
import type { LinkHealth } from '../../ops/members/links-doctor.js';
import { diagnose, type LocalKnowledge } from '../../ops/members/members-doctor.js';
import { clusterMetrics } from '../../ops/members/metrics.js';
import { FINDINGS_MAX, type NodeReport, nodeService, serverIdOf } from '../../ops/members/node-service.js';
import { type Answers, askOverNewConnection, askReports, peersOf } from '../../ops/members/peers.js';
import { reach, worthReaching } from '../../ops/members/reach.js';
import {
  type Evicted,
  type HostName,
  hostsInView,
  type MembershipStatus,
  type MembersReport,
  type Modules,
  membersReport,
  type WantedHost,
  withAnswers,
} from '../../ops/members/report.js';
import { overlayMetrics, rpcMetrics } from '../../ops/members/rpc-metrics.js';
import { type ServicesReport, servicesReport } from '../../ops/members/services.js';
import {
  changeTraffic,
  type TrafficChange,
  type TrafficReport,
  trafficReport,
} from '../../ops/members/traffic.js';
import { Overlay } from '../../overlay/overlay.js';
import { WatchedFile } from '../../plugin/io/watched-file.js';
import type { RpcResult } from '../../rpc/failure.js';
import type { Reply } from '../../rpc/handler.js';
import { RpcHost } from '../../rpc/io/rpc-host.js';
import type { Rpc } from '../../rpc/rpc.js';
import type { Directive } from '../../rpc/traffic.js';
import type { ClusterStores } from '../../store/relay/store-groups.js';
import { parseAddress } from '../../underlay/io/address.js';
import { UnderlayDriver } from '../../underlay/io/driver.js';
import type { Address, HostId, HostRecord } from '../../underlay/message.js';
import { DEFAULT_TIMING } from '../../underlay/timing.js';
import { type HostEvent, Underlay, type UnderlayTiming } from '../../underlay/underlay.js';
import type { PersistentClock } from '../process/persistent-clock.js';
import { advertisedAddress } from './address.js';
import { BootstrapGate } from './bootstrap-gate.js';
import { ConflictWatch } from './conflict-watch.js';
import { logHostEvent } from './host-events.js';
import type { MembersFile } from './members-file.js';
import type { StoredData } from './stored-data.js';

/** The load of this process, as reported to other nodes. */
export type NodeLoad = Pick<NodeReport, 'connections' | 'loopDelayMs' | 'utilization'>;

/** A leaving node waits this long for running calls, and at most a third of its time-out for leaving. */
const DRAIN_MS_MAX = 1_500;

const NO_ANSWERS: Answers = new Map();

/** The doctor probes at most this many hosts that do not answer calls. */
const UNRESPONSIVE_MAX = 32;

/** How long this node's stores may take to transfer their leaderships. */
const HAND_OVER_MS_MAX = 3_000;

/** Leaving normally takes about a second. A node waits no longer than this for it. */
const LEAVE_MS_MAX = 4_000;

/** The delay of the first warning that the node is still alone, and the interval of further warnings. */
const ALONE_FIRST_MS = 10_000;
const ALONE_EACH_MS = 60_000;

/**
 * Creates the cluster membership without binding any port. Throws SHOAL_CLUSTER_KEY, SHOAL_CLUSTER_ADDRESS or
 * SHOAL_TLS_CERTIFICATE.
 */
export async function makeCluster(config: Config, env: Env, options: ClusterOptions): Promise<Cluster> {
  const keys = readClusterKeys(config);
  const address = await advertisedAddress(config, env.log);
  return new Cluster(config, env, { ...options, keys, address });
}

export interface ClusterOptions {
  /** The host id of this process. No other process ever has the same id. */
  readonly id: HostId;
  readonly time: PersistentClock;
  readonly load: () => NodeLoad;
  readonly stores: ClusterStores;
  readonly links: () => LinkHealth;
  readonly modules: () => Modules;
  readonly parts: readonly ClusterPart[];
  readonly data: StoredData;
  /** Undefined if the node has no data directory. */
  readonly membersFile: MembersFile | undefined;
  /** Returns a description of the data directory's disk while it is full. */
  readonly fullDisk: () => string | undefined;
  /** Disconnects and refuses all clients, or accepts them again. */
  readonly setRefusing: (isRefusing: boolean) => void;
  /** Called when an operator has evicted this node, after its parts have been told. */
  readonly evicted: () => void;
}

interface Prepared extends ClusterOptions {
  readonly keys: readonly string[];
  readonly address: Address;
}

/**
 * This node's membership in its cluster. It owns the underlay and overlay state machines and their driver, serves RPC
 * to other nodes, answers operators' queries and logs membership events.
 *
 * A node that was evicted or has left keeps serving its own clients, alone: the operator's command concerns the
 * cluster, and a signal ends the process. An eviction disconnects all clients once, so that they notice and can connect
 * to another node.
 */
export class Cluster implements Closable {
  readonly metrics: readonly CollectedMetric[];
  private readonly config: Config;
  private readonly env: Env;
  private readonly load: () => NodeLoad;
  private readonly stores: ClusterStores;
  private readonly parts: readonly ClusterPart[];
  private readonly links: () => LinkHealth;
  private readonly modules: () => Modules;
  private readonly evicted: () => void;
  private readonly bootstrapGate: BootstrapGate;
  private readonly fullDisk: () => string | undefined;
  private readonly settings: CommonSettings;
  private readonly conflictWatch: ConflictWatch;
  private readonly underlay: Underlay;
  private readonly machine: Overlay;
  private readonly driver: UnderlayDriver;
  private readonly counts = new Map<string, number>();
  private readonly files = new Scope();
  /** The cluster keys in use. */
  private keys: readonly string[];
  private membership: MembershipStatus = 'member';
  private services: RpcHost | undefined;
  private isStarted = false;
  private handingOver: Promise<void> | undefined;
  private leaving: Promise<void> | undefined;
  private aloneTimer: NodeJS.Timeout | undefined;

  constructor(config: Config, env: Env, options: Prepared) {
    const { keys, time, load, stores, links, modules, parts, evicted } = options;
    const { cluster } = config;
    const tls = readTls(config, 'cluster');
    const clock = new HybridClock();
    this.config = config;
    this.env = env;
    this.load = load;
    this.stores = stores;
    this.parts = parts;
    this.links = links;
    this.modules = modules;
    this.evicted = evicted;
    this.keys = keys;
    this.fullDisk = options.fullDisk;
    this.settings = new CommonSettings(config);
    const underlay = makeUnderlay(config, env, options);
    this.underlay = underlay;
    options.membersFile?.follow(() => underlay.addressesToRemember());
    this.conflictWatch = this.watchConflicts(options);
    this.machine = new Overlay({
      underlay,
      env,
      clock,
      // Every agent on this node belongs to an RPC service, a store or a cluster part.
      listener: output => {
        this.services?.onAgentOutput(output);
        stores.onAgentOutput(output);
        for (const part of parts) part.onAgentOutput(output);
      },
    });
    this.driver = new UnderlayDriver(
      {
        machine: this.machine,
        env,
        clock,
        time,
        environment: cluster.env,
        sockets: { host: cluster.host, port: cluster.port, ...(tls === undefined ? {} : { tls }) },
        keys,
        seeds: cluster.seeds,
      },
      // The overlay intercepts its own payloads and maps, and nothing else uses them yet.
      { event: event => this.onEvent(event), payload: () => undefined, crdt: () => undefined },
    );
    const { machine, driver, counts } = this;
    this.bootstrapGate = new BootstrapGate(
      machine,
      () => driver.seeds(),
      env.clock,
      membership => stores.setStatus(membership),
      () => underlay.identity.isExpectingData,
    );
    this.metrics = [
      ...clusterMetrics({ machine, driver, events: counts, links, membership: () => this.membership }),
      ...overlayMetrics(machine),
      ...rpcMetrics(() => this.services),
    ];
  }

  private watchConflicts({ data, setRefusing }: Prepared): ConflictWatch {
    const { underlay, config, env } = this;
    const withdrawn = () => {
      this.membership = 'left';
      this.leaving ??= Promise.resolve();
      this.detachFromCluster();
    };
    return new ConflictWatch({
      underlay,
      data,
      dataDir: config.node.dataDir,
      log: env.log,
      setRefusing,
      withdrawn,
    });
  }

  /** The reason why this node is not ready for clients, or undefined. */
  get reason(): string | undefined {
    const { finding } = this.conflictWatch;
    return finding && `${finding.what} ${finding.remedy}`;
  }

  get address(): Address {
    return this.machine.self.address;
  }

  /** Binds the ports and starts to contact the seeds. Throws SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
  async start(): Promise<void> {
    // RPC opens first, so that any host that discovers this one can call it.
    const services = await this.openServices();
    await this.driver.start();
    this.isStarted = true;
    this.bootstrapGate.check();
    this.conflictWatch.start();
    await this.watchFiles();
    this.aloneTimer = setTimeout(() => this.warnIfAlone(), ALONE_FIRST_MS);
    const { env, seeds } = this.config.cluster;
    this.env.log.info(
      { address: this.address, rpc: services.address, env, seeds, id: this.machine.self.id },
      'the cluster port is open',
    );
  }

  private async openServices(): Promise<RpcHost> {
    const { config, env, machine } = this;
    const { host, port } = config.rpc;
    const own = parseAddress(machine.self.address)!.host;
    const isElsewhere = config.cluster.advertise !== undefined || isWildcard(host);
    const services = await RpcHost.open({
      self: machine.self.id,
      version: packageVersion(),
      env,
      host: host.replace(/^\[(.*)\]$/, '$1'),
      port,
      announcedHost: isElsewhere ? own : host,
      tls: readTls(config, 'rpc'),
      overlay: machine,
      overlayUsed: () => this.driver.act(() => undefined),
    });
    this.services = services;
    const id = serverIdOf(machine.self.id);
    const handlers = {
      report: (_: unknown, reply: Reply<NodeReport>) =>
        void this.ownReport().then(report => reply.done(report)),
    };
    services.own(services.rpc.serve(nodeService, handlers, { id, groups: config.rpc.groups }));
    const context: ClusterContext = {
      self: machine.self,
      address: own,
      rpc: services.rpc,
      overlay: machine,
      overlayUsed: () => this.driver.act(() => undefined),
      hosts: () => machine.hosts().map(({ record }) => record),
      isFirst: () => this.isFirst(),
      own: server => services.own(server),
    };
    for (const part of this.parts) part.join(context);
    this.stores.join(context);
    return services;
  }

  private isFirst(): boolean {
    const { driver, machine, config } = this;
    const isResolved = driver.seeds().filter(({ addresses }) => addresses.length > 0).length;
    return isResolved >= config.cluster.seeds.length && machine.seedStates().length === 0;
  }

  /** Warns while no seed answers. A host with another cluster key stays silent, so this node cannot learn the cause. */
  private warnIfAlone(): void {
    this.aloneTimer = setTimeout(() => this.warnIfAlone(), ALONE_EACH_MS);
    const { seeds } = this.config.cluster;
    const asked = this.machine.seedStates().filter(({ answeredMs, tries }) => answeredMs === 0 && tries > 1);
    if (this.membership !== 'member' || this.machine.hosts().length > 1 || asked.length === 0) return;
    if (this.underlay.conflicts.all().length > 0) return;
    this.env.log.warn(
      { seeds, asked: asked.length },
      'alone: no seed answers. The seeds are not running, are unreachable by UDP and TCP, or have another cluster.key; run "shoalmq cluster doctor"',
    );
  }

  /** Watches the certificate and key files, and reloads them when they change. */
  private async watchFiles(): Promise<void> {
    const { keyFile, previousKeyFile } = this.config.cluster;
    for (const file of [keyFile, previousKeyFile]) {
      if (file === undefined) continue;
      this.files.own(await WatchedFile.open(file, () => this.renewKeys(), this.env.log));
    }
    const renewals = {
      cluster: () => this.driver.renewTls(readTls(this.config, 'cluster')!),
      rpc: () => {
        this.services?.renewTls(readTls(this.config, 'rpc')!);
        for (const part of this.parts) part.onCredentialsRenewed?.();
      },
    };
    for (const section of ['cluster', 'rpc'] as const) {
      for (const file of Object.values(this.config[section].tls)) {
        if (file === undefined) continue;
        this.files.own(await WatchedFile.open(file, renewals[section], this.env.log));
      }
    }
  }

  private renewKeys(): void {
    const keys = readClusterKeys(this.config);
    if (keys.join('\n') === this.keys.join('\n')) return;
    this.driver.renewKeys(keys);
    this.keys = keys;
    for (const part of this.parts) part.onCredentialsRenewed?.();
  }

  // -- For the operator --------------------------------------------------------------------------------------

  /** Returns the members as this node sees them, without asking other nodes. */
  view(): MembersReport {
    const { machine, config, membership, env } = this;
    return membersReport(machine, this.modules(), config.cluster.env, membership, env.clock.wallMs());
  }

  /** Returns the members together with each node's own report. A silent node delays the result by 1.5 s. */
  async members(): Promise<MembersReport> {
    const answers = await this.collectReports();
    return withAnswers(this.view(), answers);
  }

  /** Diagnoses the cluster. It queries all nodes and probes the TCP ports of suspect ones, which may take seconds. */
  async doctor(): Promise<Finding[]> {
    const [asked, reached] = await Promise.all([
      this.collectReports(),
      reach(worthReaching(this.diagnosisInput())),
    ]);
    const unresponsive = [...this.peers(asked)]
      .filter(([, peer]) => isUnreachable(peer))
      .slice(0, UNRESPONSIVE_MAX);
    // A call that failed as unavailable may not have dialed at all, so it is repeated on a new connection.
    const refused = unresponsive.filter(([, { answer }]) => answer?.kind === 'unavailable');
    const [ports, again] = await Promise.all([
      reach(unresponsive.map(([, { address }]) => address!)),
      Promise.all(refused.map(([host, { address }]) => this.knock(host, address!))),
    ]);
    const answers = new Map([...asked, ...again]);
    const diagnosisInput = this.diagnosisInput();
    const report = withAnswers(diagnosisInput.report, answers);
    const peers = this.peers(answers);
    return diagnose({ ...diagnosisInput, report, peers, reached: new Map([...reached, ...ports]) });
  }

  private async knock(host: HostId, address: Address): Promise<[HostId, RpcResult<NodeReport>]> {
    return [host, await askOverNewConnection(this.services!.transport, host, address)];
  }

  async servicesReport(): Promise<ServicesReport> {
    const answers = await this.collectReports();
    const { machine, membership } = this;
    const hosts = hostsInView(machine, membership);
    return servicesReport({ report: this.view(), hosts, rpc: this.rpc, answers });
  }

  traffic(): TrafficReport {
    const { rpc } = this;
    return rpc === undefined ? { services: [] } : trafficReport(rpc);
  }

  /**
   * Changes a traffic directive. Call it only on a member, because a node outside the cluster cannot share directives.
   */
  changeTraffic(
    service: string | undefined,
    prefix: string,
    weights: Directive['weights'] | undefined,
  ): TrafficChange {
    const { rpc } = this;
    assert(rpc !== undefined, 'a member has services');
    return changeTraffic(rpc, service, prefix, weights);
  }

  /** The RPC layer, or undefined after this node has left. */
  private get rpc(): Rpc | undefined {
    return this.membership === 'left' ? undefined : this.services?.rpc;
  }

  private diagnosisInput(): LocalKnowledge {
    const { machine, driver } = this;
    return {
      report: this.view(),
      ...this.links(),
      probeIntervalMs: this.config.cluster.probeIntervalMs,
      seeds: driver.seeds(),
      seedStates: machine.seedStates(),
      refusals: machine.refusals(),
      staleRefused: driver.counters.refusedStale,
      conflicts: this.underlay.conflicts.all(),
      yielded: this.conflictWatch.finding,
      fullDisk: this.fullDisk(),
    };
  }

  /** Collects a report from every host in the view, including this one. */
  private async collectReports(): Promise<Answers> {
    const { rpc, machine } = this;
    const self = machine.self.id;
    const own = [self, { kind: 'ok', value: await this.ownReport() }] as const;
    if (rpc === undefined || this.membership !== 'member') return new Map([own]);
    const others = machine.hosts().map(({ record }) => record.id);
    const client = rpc.client(nodeService);
    return new Map([
      ...(await askReports(
        client,
        others.filter(id => id !== self),
      )),
      own,
    ]);
  }

  private peers(answers: Answers): Peers {
    const servers = this.rpc?.view(nodeService.name).servers() ?? [];
    const hosts = hostsInView(this.machine, this.membership).map(({ record }) => record.id);
    return peersOf(hosts, servers, answers);
  }

  /** Builds this node's report from local knowledge only. Asking other nodes here would recurse. */
  private async ownReport(): Promise<NodeReport> {
    const settings = await this.settings.read();
    const { machine, env } = this;
    const { id, name, version, startedMs } = machine.self;
    const memory = process.memoryUsage();
    const findings = diagnose({ ...this.diagnosisInput(), reached: new Map(), peers: this.peers(NO_ANSWERS) })
      .filter(({ severity }) => severity === 'wrong')
      .map(({ what }) => what);
    return {
      host: id,
      name,
      version,
      uptimeMs: Math.max(0, env.clock.wallMs() - startedMs),
      ...this.load(),
      heapBytes: memory.heapUsed,
      residentBytes: memory.rss,
      health: machine.healthScore(),
      findings: findings.slice(0, FINDINGS_MAX),
      findingsTotal: findings.length,
      settings,
    };
  }

  evict(wanted: WantedHost): Evicted {
    if (this.membership !== 'member') return { kind: 'out', standing: this.membership };
    const among = (all: readonly { readonly record: HostRecord }[]) =>
      all
        .map(({ record }) => nameOf(record))
        .filter(({ name, id }) => ('id' in wanted ? id === wanted.id : name === wanted.name));
    const members = among(this.machine.hosts());
    const hosts = members.length > 0 ? members : among(this.machine.lostHosts());
    const [host, ...others] = hosts;
    if (host === undefined) return { kind: 'unknown' };
    if (others.length > 0) return { kind: 'ambiguous', hosts };
    return this.driver.act(machine => machine.evict(host.id))
      ? { kind: 'evicted', host }
      : { kind: 'unknown' };
  }

  /** Transfers the leaderships of this node's stores. Called before clients are disconnected and before leaving. */
  handOver(timeoutMs = HAND_OVER_MS_MAX): Promise<void> {
    this.handingOver ??= this.stores.drain(Math.min(HAND_OVER_MS_MAX, timeoutMs));
    return this.handingOver;
  }

  /** Leaves the cluster and continues alone. Resolves when the other hosts have been told or the time-out expires. */
  leave(timeoutMs = LEAVE_MS_MAX): Promise<void> {
    if (!this.isStarted || this.membership === 'evicted') return Promise.resolve();
    this.leaving ??= this.leaveGracefully(Math.min(LEAVE_MS_MAX, timeoutMs));
    return this.leaving;
  }

  private async leaveGracefully(timeoutMs: number): Promise<void> {
    await this.handOver();
    this.detachFromCluster();
    await this.services?.drain(Math.min(DRAIN_MS_MAX, timeoutMs / 3));
    const cancelTimeout = new AbortController();
    const timeout = sleep((timeoutMs * 2) / 3, undefined, { signal: cancelTimeout.signal }).catch(
      () => undefined,
    );
    await Promise.race([this.driver.leave(), timeout]);
    cancelTimeout.abort();
    this.membership = 'left';
    await this.driver.close();
    await this.services?.close();
    this.env.log.info({ address: this.address }, 'this node has left the cluster');
  }

  /** Tells the parts and stores that this node is no longer in a cluster. */
  private detachFromCluster(): void {
    const { id } = this.machine.self;
    this.bootstrapGate.close();
    for (const part of this.parts) part.leftCluster();
    this.stores.leftCluster({ isSettled: false, self: id, hosts: new Set([id]) });
  }

  async close(): Promise<void> {
    clearTimeout(this.aloneTimer);
    this.conflictWatch.close();
    this.bootstrapGate.close();
    await this.files.close();
    await this.leave();
    await this.driver.close();
    await this.services?.close();
  }

  // -- Events ------------------------------------------------------------------------------------------------

  private onEvent(event: HostEvent): void {
    const name = event.kind === 'gone' ? `gone_${event.reason}` : event.kind.replace('-', '_');
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1);
    this.bootstrapGate.check();
    for (const part of this.parts) part.refresh?.(event);
    if (event.kind === 'self-evicted') {
      this.membership = 'evicted';
      this.detachFromCluster();
      this.evicted();
    }
    logHostEvent(this.env.log, event, this.machine.hosts());
  }
}

function makeUnderlay(
  { cluster, node }: Config,
  env: Env,
  { id, address, data, membersFile }: Prepared,
): Underlay {
  const names = { id, name: node.name, address, version: packageVersion(), environment: cluster.env };
  return new Underlay({ ...names, timing: timingOf(cluster), data, remembered: membersFile?.addresses }, env);
}

function nameOf({ id, name, address }: HostRecord): HostName {
  return { id, name, address };
}

function timingOf({ probeIntervalMs, probeTimeoutMs, seedRetryMsMax }: Config['cluster']): UnderlayTiming {
  const seedRetryMs = Math.min(DEFAULT_TIMING.seedRetryMs, seedRetryMsMax);
  return { ...DEFAULT_TIMING, probeIntervalMs, probeTimeoutMs, seedRetryMs, seedRetryMaxMs: seedRetryMsMax };
}
