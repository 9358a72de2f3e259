import { randomBytes } from 'node:crypto';
import { mkdirSync } from 'node:fs';
import type { Env } from '../base/env.js';
import { PRIVATE_FOLDER } from '../base/io/private-file.js';
import { SteadyClock } from '../base/io/steady-clock.js';
import { type Closable, Scope } from '../base/scope.js';
import type { Clients } from '../clients/clients.js';
import { isClustered } from '../config/cluster.js';
import type { Config } from '../config/config.js';
import { strictListenersOf } from '../config/listeners.js';
import { BridgeControl, checkBridgeFiles } from '../ops/bridges/feature.js';
import { ClientAccess } from '../ops/clients/feature.js';
import { EventRelay } from '../ops/events/feature.js';
import { NodeMaintenance } from '../ops/maintenance/feature.js';
import { ClusterStats, type StatsOptions } from '../ops/monitor/feature.js';
import { TenantMover } from '../ops/places/feature.js';
import type { RecordReplicator } from '../ops/records/record-replicator.js';
import { absentHolders } from '../ops/storage/holes.js';
import { TenantUsage } from '../ops/tenants/feature.js';
import { TicketSharing } from '../ops/tickets/feature.js';
import { TraceAccess } from '../ops/traces/feature.js';
import { FileJournal } from '../records/io/journal.js';
import { Records } from '../records/records.js';
import { SessionDict } from '../session-dict/session-dict.js';
import { AsyncBell } from '../shard/io/async-bell.js';
import { TurnLoop } from '../shard/io/loop.js';
import { Mesh } from '../shard/mesh.js';
import type { LinkMemory, MeshPart } from '../shard/shard.js';
import { BootstrapMarker } from '../store/relay/bootstrap-marker.js';
import { type KvRelay, STANDALONE_STATUS } from '../store/relay/relay.js';
import { StoreGroups } from '../store/relay/store-groups.js';
import type { HostId } from '../underlay/message.js';
import { ClientIds } from './cluster/client-ids.js';
import type { Cluster, NodeLoad } from './cluster/cluster.js';
import { MembersFile } from './cluster/members-file.js';
import { RemoteHosts } from './cluster/remote-hosts.js';
import { RulesFile } from './cluster/rules-file.js';
import { StoredData } from './cluster/stored-data.js';
import type { FurtherStore } from './further-stores.js';
import { groupsOf, modulesOf } from './modules.js';
import type { PersistentClock } from './process/persistent-clock.js';
import type { Reloads } from './reload.js';
import type { LinksControl } from './threads/links.js';
import { ThreadQuestions } from './threads/questions.js';
import type { Thread } from './threads/threads.js';

export interface ControlPlaneOptions {
  readonly config: Config;
  readonly env: Env;
  /**
   * The main thread's part of the mesh. Peers up to `mqttThreads` are mqtt threads, and the rest are match and store
   * threads.
   */
  readonly part: MeshPart;
  readonly mqttThreads: number;
  /** The mesh index of the first store thread. The threads of the other groups follow it. */
  readonly storePeer: number;
  /** The configuration of each group's store thread (modules.ts). */
  readonly stores: readonly Config[];
  readonly further: readonly FurtherStore[];
  readonly mqtt: () => readonly Thread[];
  readonly threads: () => readonly Thread[];
  /** Sends a control message to every worker thread that has links to other nodes. */
  readonly sendToLinkedThreads: (control: LinksControl) => void;
  /** Returns a description of the data directory's disk while it is full. */
  readonly fullDisk: () => string | undefined;
  /** Called when an operator has evicted this node from its cluster. */
  readonly evicted: () => void;
  readonly stats: Omit<StatsOptions, 'usage'>;
  readonly reloads: Reloads;
}

/**
 * The services of the main thread: it registers the owners of client ids, relays between local and remote stores, and
 * tracks the other nodes. It handles only control traffic, never a PUBLISH.
 */
export class ControlPlane implements Closable {
  readonly mesh: Mesh;
  readonly groups: StoreGroups;
  readonly data: StoredData;
  readonly tenantMover: TenantMover;
  readonly remote: RemoteHosts;
  readonly stats: ClusterStats;
  readonly events: EventRelay;
  readonly traces: TraceAccess;
  readonly tickets: TicketSharing;
  readonly reloads: Reloads;
  readonly bridges: BridgeControl;
  readonly usage: TenantUsage;
  readonly questions = new ThreadQuestions();
  private readonly clientAccess: ClientAccess;
  /** Undefined on a standalone node. */
  cluster: Cluster | undefined;
  /** The stored records, such as API keys and bans. They exist after `open`. */
  records!: Records;
  /** Undefined on a standalone node. */
  replicator: RecordReplicator | undefined;
  private readonly mqtt: () => readonly Thread[];
  private readonly config: Config;
  private readonly stores: readonly Config[];
  private readonly env: Env;
  private readonly scope = new Scope();
  private readonly loop: TurnLoop;
  private readonly dict: SessionDict;
  private readonly clientIds: ClientIds;
  readonly maintenance: NodeMaintenance;
  private readonly options: ControlPlaneOptions;

  constructor(options: ControlPlaneOptions) {
    const { config, env, part, mqttThreads, stores, mqtt, sendToLinkedThreads } = options;
    const { scope } = this;
    this.config = config;
    this.stores = stores;
    this.env = env;
    this.options = options;
    this.mqtt = mqtt;
    this.reloads = options.reloads;
    const lost = () => this.cluster?.view().lost.map(({ name }) => name) ?? [];
    const { isReady } = options.stats;
    this.bridges = scope.own(new BridgeControl({ config, clock: env.clock, mqtt, isReady }));
    this.reloads.subscribe({
      check: checkBridgeFiles,
      apply: ({ bridges }) => this.bridges.configure(bridges),
    });
    this.reloads.subscribe({ apply: () => this.sendRecordsStatus(mqtt()) });
    const parts = { bridges: () => this.bridges.statuses, usage: () => this.usage.exchange.total };
    this.stats = scope.own(new ClusterStats({ ...options.stats, ...parts }, lost));
    this.events = scope.own(new EventRelay(config.events, mqtt));
    this.mesh = new Mesh(part, new AsyncBell(part), (peer, bytes, start, end) => {
      if (peer <= mqttThreads) this.dict.onFrame(peer, bytes, start, end);
      else this.groups.relayOfPeer(peer)?.onFrame(peer, bytes, start, end);
    });
    this.dict = new SessionDict((to, bytes, start, end) => void this.mesh.send(to, bytes, start, end));
    this.loop = new TurnLoop(this.mesh, () => this.dict.turn());
    scope.own({ close: () => this.mesh.close() });
    scope.own({ close: () => this.loop.close() });
    this.groups = scope.own(this.makeGroups(options));
    this.data = new StoredData(this.groups.byName);
    const publishers = Array.from({ length: mqttThreads }, (_, at) => at + 1);
    this.clientIds = scope.own(new ClientIds(this.dict, env, publishers, this.loop.schedule));
    this.maintenance = scope.own(new NodeMaintenance(env, this.groups.all, mqtt));
    const self = { id: newHostId(), name: config.node.name };
    const names = this.groups.names.map((name, at) => ({ name, modules: modulesOf(stores[at + 1]!) }));
    const further = options.further.map(({ number }) => number);
    this.remote = new RemoteHosts(self, modulesOf(config), names, env.log, sendToLinkedThreads, further);
    this.tenantMover = scope.own(this.makeTenantMover(mqtt));
    this.traces = scope.own(new TraceAccess(env, self, mqttThreads, mqtt));
    const absent = () =>
      this.groups.all.flatMap(({ statuses, bootstrappedServices }) =>
        absentHolders(statuses.view(), bootstrappedServices),
      );
    this.tickets = scope.own(new TicketSharing(env.clock, mqtt, options.stats.listeners));
    this.clientAccess = new ClientAccess(config, env, this.questions, options.threads, lost, absent);
    this.usage = scope.own(new TenantUsage(env.log, mqtt));
  }

  /** The clients and messages of the whole cluster, for operators. */
  get clients(): Clients {
    return this.clientAccess.clients;
  }

  private makeTenantMover(mqtt: () => readonly Thread[]): TenantMover {
    const { env, groups, remote } = this;
    return new TenantMover({
      env,
      groups,
      hosts: () => remote.list,
      announce: places => {
        for (const thread of mqtt()) thread.send({ kind: 'places', places });
      },
    });
  }

  private makeGroups({ config, storePeer }: ControlPlaneOptions): StoreGroups {
    const { mesh } = this;
    const wire = {
      send: this.send,
      congested: (peer: number) => mesh.port(peer)?.congested ?? false,
      depthBytes: (peer: number) => mesh.port(peer)?.depthBytes ?? 0,
    };
    mesh.onDrained = peer => this.groups.relayOfPeer(peer)?.drained(peer);
    const status = isClustered(config) ? undefined : STANDALONE_STATUS;
    return new StoreGroups(this.env, wire, status, groupsOf(config), storePeer);
  }

  /** Sends a frame to a worker thread. */
  readonly send = (peer: number, bytes: Uint8Array, start: number, end: number): void => {
    this.mesh.send(peer, bytes, start, end);
    this.loop.schedule();
  };

  /** Loads the markers and rules from the data directory and prepares the cluster membership. No port is opened yet. */
  async open(time: PersistentClock, load: () => NodeLoad): Promise<void> {
    const { config, env, scope, groups, remote, clientIds, maintenance, tenantMover } = this;
    for (const [at, relay] of groups.all.entries()) this.attachFiles(relay, this.stores[at]!);
    await this.openRecords();
    await this.events.open(env.log, this.options.stats.block);
    if (!isClustered(config)) return;
    const replicator = (this.replicator = scope.own(await this.makeReplicator(time)));
    const { makeCluster } = await import('./cluster/cluster.js');
    const { id } = remote.list.self;
    this.cluster = scope.own(
      await makeCluster(config, env, {
        id,
        time,
        load,
        stores: groups,
        links: () => ({ links: remote.broken(), laggards: remote.laggards }),
        modules: () => remote.modulesByHost(),
        parts: [
          clientIds,
          remote,
          maintenance,
          tenantMover,
          this.clientAccess,
          replicator,
          this.stats,
          this.traces,
          this.tickets,
          this.bridges,
          this.usage,
        ],
        data: this.data,
        membersFile: this.keepsFiles
          ? scope.own(new MembersFile(config.node.dataDir, config.cluster, env.log))
          : undefined,
        fullDisk: this.options.fullDisk,
        evicted: this.options.evicted,
        setRefusing: isClosed => {
          const count = isClosed ? Number.MAX_SAFE_INTEGER : 0;
          for (const thread of this.options.mqtt())
            thread.send({ kind: 'move', count, isClosed, isForGood: false });
        },
      }),
    );
  }

  /** A cluster node that stores nothing has a data directory only for its admin port. */
  private get keepsFiles(): boolean {
    const { storage, admin } = this.config;
    return storage.kind === 'disk' || (isClustered(this.config) && admin.enabled === true);
  }

  private async openRecords(): Promise<void> {
    const { node } = this.config;
    const journal = this.keepsFiles ? this.scope.own(await FileJournal.open(node.dataDir)) : undefined;
    this.records = new Records(journal, this.env.log);
    this.records.onChange = change => {
      for (const thread of this.mqtt()) thread.send({ kind: 'records', changes: [change] });
    };
  }

  private async makeReplicator({ origin }: PersistentClock): Promise<RecordReplicator> {
    const { RecordReplicator } = await import('../ops/records/record-replicator.js');
    const clock = new SteadyClock(origin);
    return new RecordReplicator({
      records: this.records,
      relay: this.groups.all[0]!,
      env: this.env,
      nowMs: () => clock.elapsedMs(),
      onStatus: () => this.sendRecordsStatus(this.mqtt()),
    });
  }

  private sendRecordsStatus(threads: readonly Thread[]): void {
    const status = this.replicator?.status;
    if (status === undefined) return;
    const strictListeners = status.state === 'stale' ? strictListenersOf(this.config) : [];
    for (const thread of threads) thread.send({ kind: 'records-status', ...status, strictListeners });
  }

  /** Sends all records to an mqtt thread that has just started. */
  sendRecords(thread: Thread): void {
    thread.send({ kind: 'records', changes: [...this.records.stored].map(([key, { text }]) => [key, text]) });
    this.sendRecordsStatus([thread]);
  }

  /** Connects a group's relay to the bootstrap marker and the rules file in the group's folder. */
  private attachFiles(relay: KvRelay, { node: { dataDir }, storage }: Config): void {
    const isLone = !isClustered(this.config);
    const { log } = this.env;
    // A cluster node that stores nothing may have no data directory.
    if (!isLone && storage.kind !== 'disk') return;
    if (storage.kind === 'disk') mkdirSync(dataDir, { recursive: true, mode: PRIVATE_FOLDER });
    if (!isLone) relay.useMarker(new BootstrapMarker(dataDir, log));
    const isMapReady = () => isLone || relay.access !== undefined;
    this.scope.own(new RulesFile(dataDir, relay, log, isMapReady));
  }

  /** Replaces the rings to a dead worker thread. `link` leads to its successor. */
  replace(peer: number, link: LinkMemory): void {
    this.mesh.replace(peer, link);
    this.dict.peerLost(peer);
    this.loop.schedule();
  }

  async close(): Promise<void> {
    await this.scope.close();
  }
}

/** Returns a random host id, uniform in [1, 2^53). */
function newHostId(): HostId {
  const id = Number(randomBytes(8).readBigUInt64BE() >> 11n);
  return id === 0 ? 1 : id;
}
