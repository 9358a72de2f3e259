import { setTimeout as sleep } from 'node:timers/promises';
import { isDeaf, type Peers } from '../../admin/calls-doctor.js';
import type { Finding } from '../../admin/finding.js';
import { type Answers, askReports, knock, peersOf } from '../../admin/io/peers.js';
import { reach, worthReaching } from '../../admin/io/reach.js';
import type { Reaching } from '../../admin/links-doctor.js';
import {
  type Evicted,
  type HostName,
  hostsInView,
  type MembersReport,
  type Modules,
  membersReport,
  type Standing,
  type WantedHost,
  withAnswers,
} from '../../admin/members.js';
import { diagnose, type Known } from '../../admin/members-doctor.js';
import { FINDINGS_MAX, type NodeReport, nodeService, serverIdOf } from '../../admin/node-service.js';
import { type ServicesReport, servicesReport } from '../../admin/services.js';
import { changeTraffic, type TrafficChange, type TrafficReport, trafficReport } from '../../admin/traffic.js';
import { assert } from '../../base/assert.js';
import type { Env } from '../../base/env.js';
import { HybridClock } from '../../base/hlc.js';
import { type Closable, Scope } from '../../base/scope.js';
import { isWildcard, readClusterKeys, readTls } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';
import { Overlay } from '../../overlay/overlay.js';
import { WatchedFile } from '../../plugin/io/watched-file.js';
import type { RpcResult } from '../../rpc/failure.js';
import type { Reply } from '../../rpc/handler.js';
import type { Rpc } from '../../rpc/rpc.js';
import type { Directive } from '../../rpc/traffic.js';
import { parseAddress } from '../../underlay/io/address.js';
import { UnderlayDriver } from '../../underlay/io/driver.js';
import type { Address, HostId, HostRecord } from '../../underlay/message.js';
import { DEFAULT_TIMING } from '../../underlay/timing.js';
import { type HostEvent, Underlay, type UnderlayTiming } from '../../underlay/underlay.js';
import { clusterMetrics } from '../metrics/cluster.js';
import type { CollectedMetric } from '../metrics/prometheus.js';
import { overlayMetrics, rpcMetrics } from '../metrics/rpc.js';
import type { PersistentClock } from '../process/persistent-clock.js';
import { packageVersion } from '../process/version.js';
import { advertisedAddress } from './address.js';
import { BootstrapGate } from './bootstrap-gate.js';
import { logHostEvent } from './host-events.js';
import type { ClusterContext, ClusterPart } from './part.js';
import { RpcHost } from './rpc-host.js';
import type { ClusterStores } from './store-groups.js';

/** How busy this process is, for others. */
export type NodeLoad = Pick<NodeReport, 'connections' | 'loopDelayMs' | 'utilization'>;

/** What runs for others may go on so long when this node goes, nor longer than a third of the time for its goodbye. */
const DRAIN_MS_MAX = 1_500;

const NO_ANSWERS: Answers = new Map();

/** Hosts that do not answer calls and are looked at more closely. */
const DEAF_MAX = 32;

/** How long its stores may take to hand over what they lead. */
const HAND_OVER_MS_MAX = 3_000;

/** A goodbye takes about a second; a node that goes does not wait longer for it than this. */
const LEAVE_MS_MAX = 4_000;

/** When a node that is still alone first says so, and how often then. */
const ALONE_FIRST_MS = 10_000;
const ALONE_EACH_MS = 60_000;

/** Ready to start; nothing is bound yet. Throws SHOAL_CLUSTER_KEY, SHOAL_CLUSTER_ADDRESS, SHOAL_TLS_CERTIFICATE. */
export async function makeCluster(config: Config, env: Env, options: ClusterOptions): Promise<Cluster> {
  const keys = readClusterKeys(config);
  const address = await advertisedAddress(config, env.log);
  return new Cluster(config, env, { ...options, keys, address });
}

export interface ClusterOptions {
  /** Of this process; no other ever has it. */
  readonly id: HostId;
  readonly time: PersistentClock;
  readonly load: () => NodeLoad;
  readonly stores: ClusterStores;
  readonly links: () => Reaching;
  readonly modules: () => Modules;
  readonly parts: readonly ClusterPart[];
  /** An operator has evicted this node, and its parts know. */
  readonly evicted: () => void;
}

interface Prepared extends ClusterOptions {
  readonly keys: readonly string[];
  readonly address: Address;
}

/**
 * This node as a host of its cluster: the underlay's machine with the overlay on it and their driver, the services for
 * other nodes, what an operator asks of them, and the events in plain words in the log.
 *
 * A node that was evicted, or has left, goes on serving its own clients, alone: the operator's word is about the
 * cluster, and whoever wants the process to end has a signal for that. An eviction sends the clients away once, so that
 * they notice, and find another node where they know one.
 */
export class Cluster implements Closable {
  readonly metrics: readonly CollectedMetric[];
  private readonly config: Config;
  private readonly env: Env;
  private readonly load: () => NodeLoad;
  private readonly stores: ClusterStores;
  private readonly parts: readonly ClusterPart[];
  private readonly links: () => Reaching;
  private readonly modules: () => Modules;
  private readonly evicted: () => void;
  private readonly standings: BootstrapGate;
  private readonly machine: Overlay;
  private readonly driver: UnderlayDriver;
  private readonly counts = new Map<string, number>();
  private readonly files = new Scope();
  /** Those that are in use. */
  private keys: readonly string[];
  private standing: Standing = 'member';
  private services: RpcHost | undefined;
  private isStarted = false;
  private handingOver: Promise<void> | undefined;
  private leaving: Promise<void> | undefined;
  private aloneTimer: NodeJS.Timeout | undefined;

  constructor(
    config: Config,
    env: Env,
    { id, keys, address, time, load, stores, links, modules, parts, evicted }: Prepared,
  ) {
    const { cluster, node } = config;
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
    const underlay = new Underlay(
      {
        id,
        name: node.name,
        address,
        version: packageVersion(),
        environment: cluster.env,
        timing: timingOf(cluster),
      },
      env,
    );
    this.machine = new Overlay({
      underlay,
      env,
      clock,
      // All agents here are those of services and of stores.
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
      // The overlay takes its payloads and maps on the way; nobody uses others yet.
      { event: event => this.onEvent(event), payload: () => undefined, crdt: () => undefined },
    );
    const { machine, driver, counts } = this;
    this.standings = new BootstrapGate(
      machine,
      () => driver.seeds(),
      env.clock,
      standing => stores.standingIs(standing),
    );
    this.metrics = [
      ...clusterMetrics({ machine, driver, events: counts, links, standing: () => this.standing }),
      ...overlayMetrics(machine),
      ...rpcMetrics(() => this.services),
    ];
  }

  get address(): Address {
    return this.machine.self.address;
  }

  /** Binds the ports and begins to look for the others. Throws SHOAL_LISTEN_IN_USE, SHOAL_LISTEN_FAILED. */
  async start(): Promise<void> {
    // Whoever finds this host can call it.
    const services = await this.openServices();
    await this.driver.start();
    this.isStarted = true;
    this.standings.look();
    await this.watchFiles();
    this.aloneTimer = setTimeout(() => this.sayIfAlone(), ALONE_FIRST_MS);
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
    const handlers = { report: (_: unknown, reply: Reply<NodeReport>) => reply.done(this.ownReport()) };
    services.own(services.rpc.serve(nodeService, handlers, { id, groups: config.rpc.groups }));
    const ground: ClusterGround = {
      self: machine.self,
      address: own,
      rpc: services.rpc,
      overlay: machine,
      overlayUsed: () => this.driver.act(() => undefined),
      hosts: () => machine.hosts().map(({ record }) => record),
      isFirst: () => this.isFirst(),
      own: server => services.own(server),
    };
    for (const part of this.parts) part.join(ground);
    this.stores.join(ground);
    return services;
  }

  private isFirst(): boolean {
    const { driver, machine, config } = this;
    const isResolved = driver.seeds().filter(({ addresses }) => addresses.length > 0).length;
    return isResolved >= config.cluster.seeds.length && machine.seedStates().length === 0;
  }

  /** Hosts with another key are not answered at all, so nobody tells this one why it stays alone. */
  private sayIfAlone(): void {
    this.aloneTimer = setTimeout(() => this.sayIfAlone(), ALONE_EACH_MS);
    const { seeds } = this.config.cluster;
    const asked = this.machine.seedStates().filter(({ answeredMs, tries }) => answeredMs === 0 && tries > 1);
    if (this.standing !== 'member' || this.machine.hosts().length > 1 || asked.length === 0) return;
    this.env.log.warn(
      { seeds, asked: asked.length },
      'alone: no seed answers. It is not started, or UDP and TCP do not reach it, or it has another cluster.key; "shoalmq cluster doctor" looks closer',
    );
  }

  /** Certificates and keys that are renewed on disk are taken from then on. */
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
        for (const part of this.parts) part.renewed?.();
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
    for (const part of this.parts) part.renewed?.();
  }

  // -- For the operator --------------------------------------------------------------------------------------

  /** What this node knows by itself. */
  view(): MembersReport {
    const { machine, config, standing, env } = this;
    return membersReport(machine, this.modules(), config.cluster.env, standing, env.clock.wallMs());
  }

  /** The same with what the others say of themselves; those that do not answer take a second and a half. */
  async members(): Promise<MembersReport> {
    const answers = await this.ask();
    return withAnswers(this.view(), answers);
  }

  /** Asks the others, and tries the TCP ports of those that look ill, so it may take some seconds. */
  async doctor(): Promise<Finding[]> {
    const [asked, reached] = await Promise.all([this.ask(), reach(worthReaching(this.known()))]);
    const deaf = [...this.peers(asked)].filter(([, peer]) => isDeaf(peer)).slice(0, DEAF_MAX);
    // Others were tried just now.
    const refused = deaf.filter(([, { answer }]) => answer?.kind === 'unavailable');
    const [ports, again] = await Promise.all([
      reach(deaf.map(([, { address }]) => address!)),
      Promise.all(refused.map(([host, { address }]) => this.knock(host, address!))),
    ]);
    const answers = new Map([...asked, ...again]);
    const known = this.known();
    const report = withAnswers(known.report, answers);
    const peers = this.peers(answers);
    return diagnose({ ...known, report, peers, reached: new Map([...reached, ...ports]) });
  }

  private async knock(host: HostId, address: Address): Promise<[HostId, RpcResult<NodeReport>]> {
    return [host, await knock(this.services!.transport, host, address)];
  }

  async servicesReport(): Promise<ServicesReport> {
    const answers = await this.ask();
    const { machine, standing } = this;
    const hosts = hostsInView(machine, standing);
    return servicesReport({ report: this.view(), hosts, rpc: this.rpc, answers });
  }

  traffic(): TrafficReport {
    const { rpc } = this;
    return rpc === undefined ? { services: [] } : trafficReport(rpc);
  }

  /** To be asked of a member only: the directives of one that is out of the cluster are nobody's. */
  changeTraffic(
    service: string | undefined,
    prefix: string,
    weights: Directive['weights'] | undefined,
  ): TrafficChange {
    const { rpc } = this;
    assert(rpc !== undefined, 'a member has services');
    return changeTraffic(rpc, service, prefix, weights);
  }

  /** Undefined after leaving. */
  private get rpc(): Rpc | undefined {
    return this.standing === 'left' ? undefined : this.services?.rpc;
  }

  private known(): Known {
    const { machine, driver } = this;
    return {
      report: this.view(),
      ...this.links(),
      probeIntervalMs: this.config.cluster.probeIntervalMs,
      seeds: driver.seeds(),
      seedStates: machine.seedStates(),
      refusals: machine.refusals(),
      staleRefused: driver.counters.refusedStale,
    };
  }

  /** All in the view, this node included. */
  private async ask(): Promise<Answers> {
    const { rpc, machine } = this;
    const self = machine.self.id;
    const own = [self, { kind: 'ok', value: this.ownReport() }] as const;
    if (rpc === undefined || this.standing !== 'member') return new Map([own]);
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
    const hosts = hostsInView(this.machine, this.standing).map(({ record }) => record.id);
    return peersOf(hosts, servers, answers);
  }

  /** Of what is known already: asking others here would go round in circles. */
  private ownReport(): NodeReport {
    const { machine, env } = this;
    const { id, name, version, startedMs } = machine.self;
    const memory = process.memoryUsage();
    const findings = diagnose({ ...this.known(), reached: new Map(), peers: this.peers(NO_ANSWERS) })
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
    };
  }

  evict(wanted: WantedHost): Evicted {
    if (this.standing !== 'member') return { kind: 'out', standing: this.standing };
    const all = this.machine.hosts().map(({ record }) => nameOf(record));
    const hosts = all.filter(({ name, id }) => ('id' in wanted ? id === wanted.id : name === wanted.name));
    const [host, ...others] = hosts;
    if (host === undefined) return { kind: 'unknown' };
    if (others.length > 0) return { kind: 'ambiguous', hosts };
    return this.driver.act(machine => machine.evict(host.id))
      ? { kind: 'evicted', host }
      : { kind: 'unknown' };
  }

  /** Has others lead what the stores of this node lead, before its clients go and when it leaves. */
  handOver(timeoutMs = HAND_OVER_MS_MAX): Promise<void> {
    this.handingOver ??= this.stores.drain(Math.min(HAND_OVER_MS_MAX, timeoutMs));
    return this.handingOver;
  }

  /** Says goodbye and is alone from then on. Resolves when the others were told, or when the time is over. */
  leave(timeoutMs = LEAVE_MS_MAX): Promise<void> {
    if (!this.isStarted || this.standing === 'evicted') return Promise.resolve();
    this.leaving ??= this.sayGoodbye(Math.min(LEAVE_MS_MAX, timeoutMs));
    return this.leaving;
  }

  private async sayGoodbye(timeoutMs: number): Promise<void> {
    await this.handOver();
    this.partStores();
    await this.services?.drain(Math.min(DRAIN_MS_MAX, timeoutMs / 3));
    const patience = new AbortController();
    const tooLong = sleep((timeoutMs * 2) / 3, undefined, { signal: patience.signal }).catch(() => undefined);
    await Promise.race([this.driver.leave(), tooLong]);
    patience.abort();
    this.standing = 'left';
    await this.driver.close();
    await this.services?.close();
    this.env.log.info({ address: this.address }, 'this node has left the cluster');
  }

  /** The stores of this node are of no cluster any more. */
  private partStores(): void {
    const { id } = this.machine.self;
    this.standings.close();
    for (const part of this.parts) part.leftCluster();
    this.stores.part({ isSettled: false, self: id, hosts: new Set([id]) });
  }

  async close(): Promise<void> {
    clearTimeout(this.aloneTimer);
    this.standings.close();
    await this.files.close();
    await this.leave();
    await this.driver.close();
    await this.services?.close();
  }

  // -- Events ------------------------------------------------------------------------------------------------

  private onEvent(event: HostEvent): void {
    const name = event.kind === 'gone' ? `gone_${event.reason}` : event.kind.replace('-', '_');
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1);
    this.standings.look();
    for (const part of this.parts) part.refresh?.(event);
    if (event.kind === 'self-evicted') {
      this.standing = 'evicted';
      this.partStores();
      this.evicted();
    }
    logHostEvent(this.env.log, event, this.machine.hosts());
  }
}

function nameOf({ id, name, address }: HostRecord): HostName {
  return { id, name, address };
}

function timingOf({ probeIntervalMs, probeTimeoutMs, seedRetryMsMax }: Config['cluster']): UnderlayTiming {
  const seedRetryMs = Math.min(DEFAULT_TIMING.seedRetryMs, seedRetryMsMax);
  return { ...DEFAULT_TIMING, probeIntervalMs, probeTimeoutMs, seedRetryMs, seedRetryMaxMs: seedRetryMsMax };
}
