import { randomBytes } from 'node:crypto';
import { Features, type LocalNode } from '../../admin/control/control.js';
import { Nodes } from '../../admin/control/nodes.js';
import { Threads } from '../../admin/control/threads.js';
import { FEATURES } from '../../admin/ops/ops.js';
import { hasDataFiles, isClustered } from '../../broker/config/cluster.js';
import type { Config } from '../../broker/config/config.js';
import { SessionDict } from '../../broker/session-dict/session-dict.js';
import type { HostId } from '../../cluster/underlay/message.js';
import type { Env } from '../../common/base/env.js';
import { makeDirectoryDurably } from '../../common/base/io/durable-file.js';
import { type Closable, Scope } from '../../common/base/scope.js';
import { AsyncBell } from '../../common/rings/io/async-bell.js';
import { TurnLoop } from '../../common/rings/io/loop.js';
import { Mesh } from '../../common/rings/mesh.js';
import type { LinkMemory, MeshPart } from '../../common/rings/rings.js';
import { BootstrapMarker } from '../../storage/store/relay/bootstrap-marker.js';
import { type KvRelay, STANDALONE_STATUS } from '../../storage/store/relay/relay.js';
import { StoreGroups } from '../../storage/store/relay/store-groups.js';
import { ClientIds } from './cluster/client-ids.js';
import type { ClusterMembership } from './cluster/cluster.js';
import { MembersFile } from './cluster/members-file.js';
import { RemoteHosts } from './cluster/remote-hosts.js';
import { RulesFile } from './cluster/rules-file.js';
import { StoredData } from './cluster/stored-data.js';
import type { ExtraStore } from './extra-stores.js';
import { groupsOf, modulesOf, servicesOf } from './modules.js';
import { YoungBuffers } from './process/garbage.js';
import type { PersistentClock } from './process/persistent-clock.js';
import type { LinksControl } from './threads/links.js';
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
  readonly extra: readonly ExtraStore[];
  /** The node fills this list before it starts the first thread. */
  readonly threads: readonly Thread[];
  /** Sends a control message to every worker thread that has links to other nodes. */
  readonly sendToLinkedThreads: (control: LinksControl) => void;
  readonly node: LocalNode;
  /** Disconnects and refuses all clients, or accepts them again. */
  readonly setRefusing: (isRefusing: boolean) => void;
  /** Refuses new clients while the node has not joined its cluster, or accepts them again. */
  readonly setJoining: (isJoining: boolean) => void;
  /** Called when an operator has evicted this node from its cluster. */
  readonly evicted: () => void;
}

/**
 * The services of the main thread: it registers the owners of client ids, relays between local and remote stores, tracks
 * the other nodes and runs the features. It handles only control traffic, never a PUBLISH.
 */
export class ControlPlane implements Closable {
  readonly mesh: Mesh;
  readonly loop: TurnLoop;
  readonly dict: SessionDict;
  readonly groups: StoreGroups;
  readonly data: StoredData;
  readonly remote: RemoteHosts;
  readonly threads: Threads;
  readonly features = new Features(FEATURES);
  /** Undefined on a standalone node. */
  cluster: ClusterMembership | undefined;
  private readonly config: Config;
  private readonly stores: readonly Config[];
  private readonly env: Env;
  private readonly scope = new Scope();
  private readonly options: ControlPlaneOptions;

  constructor(options: ControlPlaneOptions) {
    const { config, env, part, mqttThreads, stores, sendToLinkedThreads } = options;
    const { scope } = this;
    this.config = config;
    this.stores = stores;
    this.env = env;
    this.options = options;
    this.threads = new Threads(options.threads, ({ peer }, bytes, end) => this.send(peer, bytes, 0, end));
    // A backup passes all stored data through this thread.
    const youngBuffers = new YoungBuffers();
    this.mesh = new Mesh(part, new AsyncBell(part), (peer, bytes, start, end) => {
      if (peer <= mqttThreads) return this.dict.onFrame(peer, bytes, start, end);
      youngBuffers.frameBytes += end - start;
      this.groups.relayOfPeer(peer)?.onFrame(peer, bytes, start, end);
    });
    this.dict = new SessionDict((to, bytes, start, end) => void this.mesh.send(to, bytes, start, end));
    this.loop = new TurnLoop(this.mesh, () => {
      this.dict.turn();
      youngBuffers.collectIfDue();
    });
    scope.own({ close: () => this.mesh.close() });
    scope.own({ close: () => this.loop.close() });
    this.groups = scope.own(this.makeGroups(options));
    this.data = new StoredData(this.groups.byName);
    const self = { id: newHostId(), name: config.node.name };
    const names = this.groups.names.map((name, at) => ({ name, modules: modulesOf(stores[at + 1]!) }));
    const extra = options.extra.map(({ number }) => number);
    this.remote = new RemoteHosts(self, modulesOf(config), names, env.log, sendToLinkedThreads, extra);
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
  private readonly send = (peer: number, bytes: Uint8Array, start: number, end: number): void => {
    this.mesh.send(peer, bytes, start, end);
    this.loop.schedule();
  };

  /** Loads the markers and rules, prepares the cluster membership and starts the features. No port is opened yet. */
  async open(time: PersistentClock): Promise<void> {
    const { config, env, scope, groups, remote, threads } = this;
    for (const [at, relay] of groups.all.entries()) this.attachFiles(relay, this.stores[at]!);
    const nodes = new Nodes(remote.list.self, env.log);
    // The features close after the cluster, because they must be notified when the node leaves it.
    const features = scope.own(this.features);
    if (isClustered(config)) this.cluster = scope.own(await this.makeCluster(time, nodes));
    const { cluster, options } = this;
    const hosts = () => remote.list;
    await features.start({
      config,
      env,
      origin: time.origin,
      time,
      nodes,
      threads,
      groups,
      cluster,
      node: options.node,
      announcements: remote,
      hosts,
    });
  }

  private async makeCluster(time: PersistentClock, nodes: Nodes): Promise<ClusterMembership> {
    const { config, env, scope, remote, options } = this;
    const { makeCluster } = await import('./cluster/cluster.js');
    const publishers = Array.from({ length: options.mqttThreads }, (_, at) => at + 1);
    const clock = { clusterMs: () => time.nowMs(), monotonicMs: () => env.clock.monotonicMs() };
    const clientIds = scope.own(
      new ClientIds(this.dict, { ...env, clock }, publishers, this.loop.schedule, config.node),
    );
    return makeCluster(config, env, {
      id: nodes.self.id,
      time,
      stores: this.groups,
      links: () => ({ links: remote.broken(), laggards: remote.laggards }),
      modules: () => remote.modulesByHost(),
      parts: [clientIds, remote, nodes],
      data: this.data,
      isStoring: this.stores.some(group => servicesOf(modulesOf(group)).size > 0),
      hasSeenRanges: () => this.groups.all.some(({ bootstrappedServices }) => bootstrappedServices.size > 0),
      membersFile: hasDataFiles(config)
        ? scope.own(new MembersFile(config.node.dataDir, config.cluster, env.log))
        : undefined,
      evicted: options.evicted,
      setRefusing: options.setRefusing,
      setJoining: options.setJoining,
      watchedFiles: options.node.watchedFiles,
    });
  }

  /** Connects a group's relay to the bootstrap marker and the rules file in the group's folder. */
  private attachFiles(relay: KvRelay, { node: { dataDir }, storage }: Config): void {
    const isLone = !isClustered(this.config);
    const { log } = this.env;
    // A cluster node that stores nothing may have no data directory.
    if (!isLone && storage.kind !== 'disk') return;
    if (storage.kind === 'disk') makeDirectoryDurably(dataDir);
    if (!isLone) relay.useMarker(this.scope.own(new BootstrapMarker(dataDir, log)));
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
