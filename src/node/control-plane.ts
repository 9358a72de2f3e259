import { randomBytes } from 'node:crypto';
import { mkdirSync } from 'node:fs';
import type { Env } from '../base/env.js';
import { type Closable, Scope } from '../base/scope.js';
import { isClustered } from '../config/cluster.js';
import type { Config } from '../config/config.js';
import { SessionDict } from '../session-dict/session-dict.js';
import { AsyncBell } from '../shard/io/async-bell.js';
import { TurnLoop } from '../shard/io/loop.js';
import { Mesh } from '../shard/mesh.js';
import type { LinkMemory, MeshPart } from '../shard/shard.js';
import type { HostId } from '../underlay/message.js';
import { BootstrapMarker } from './cluster/bootstrap-marker.js';
import { ClientIds } from './cluster/client-ids.js';
import type { Cluster, NodeLoad } from './cluster/cluster.js';
import { NodeMaintenance } from './cluster/maintenance.js';
import { RemoteHosts } from './cluster/remote-hosts.js';
import { RulesFile } from './cluster/rules-file.js';
import { StoreGroups } from './cluster/store-groups.js';
import { TenantMover } from './cluster/tenant-mover.js';
import { groupsOf, modulesOf } from './modules.js';
import type { PersistentClock } from './process/persistent-clock.js';
import { type KvRelay, LONE_STANDING } from './relay/relay.js';
import type { LinksControl } from './threads/links.js';
import type { Thread } from './threads/threads.js';

export interface ControlPlaneOptions {
  readonly config: Config;
  readonly env: Env;
  /** Main's part of the mesh; peers up to `mqttThreads` are mqtt threads, the others stores. */
  readonly part: MeshPart;
  readonly mqttThreads: number;
  /** The mesh peer of the first store thread; those of the other groups follow. */
  readonly storePeer: number;
  /** What the store thread of each group is told (modules.ts). */
  readonly stores: readonly Config[];
  readonly mqtt: () => readonly Thread[];
  /** To the worker threads that speak with those of other nodes. */
  readonly tellLinked: (control: LinksControl) => void;
  /** An operator has evicted this node from its cluster. */
  readonly evicted: () => void;
}

/**
 * What the main thread does for the others: who owns a client id, what stores say to those of other nodes, who the other
 * nodes are. It handles control alone, never a PUBLISH.
 */
export class ControlPlane implements Closable {
  readonly mesh: Mesh;
  readonly groups: StoreGroups;
  readonly tenantMover: TenantMover;
  readonly remote: RemoteHosts;
  /** Undefined in a node that is in none. */
  cluster: Cluster | undefined;
  private readonly config: Config;
  private readonly stores: readonly Config[];
  private readonly env: Env;
  private readonly scope = new Scope();
  private readonly loop: TurnLoop;
  private readonly dict: SessionDict;
  private readonly clientIds: ClientIds;
  readonly maintenance: NodeMaintenance;
  private readonly evicted: () => void;

  constructor(options: ControlPlaneOptions) {
    const { config, env, part, mqttThreads, stores, mqtt, tellLinked, evicted } = options;
    const { scope } = this;
    this.config = config;
    this.stores = stores;
    this.env = env;
    this.evicted = evicted;
    this.mesh = new Mesh(part, new AsyncBell(part), (peer, bytes, start, end) => {
      if (peer <= mqttThreads) this.dict.onFrame(peer, bytes, start, end);
      else this.groups.ofPeer(peer)?.onFrame(peer, bytes, start, end);
    });
    this.dict = new SessionDict((to, bytes, start, end) => void this.mesh.send(to, bytes, start, end));
    this.loop = new TurnLoop(this.mesh, () => this.dict.turn());
    scope.own({ close: () => this.mesh.close() });
    scope.own({ close: () => this.loop.close() });
    this.groups = scope.own(this.makeGroups(options));
    const publishers = Array.from({ length: mqttThreads }, (_, at) => at + 1);
    this.clientIds = scope.own(new ClientIds(this.dict, env, publishers, this.loop.schedule));
    this.maintenance = scope.own(new NodeMaintenance(env, this.groups.all, mqtt));
    const self = { id: newHostId(), name: config.node.name };
    const names = this.groups.names.map((name, at) => ({ name, modules: modulesOf(stores[at + 1]!) }));
    this.remote = new RemoteHosts(self, modulesOf(config), names, env.log, tellLinked);
    this.tenantMover = scope.own(this.makePlacement(mqtt));
  }

  private makePlacement(mqtt: () => readonly Thread[]): TenantMover {
    const { env, groups, remote } = this;
    return new TenantMover({
      ...{ env, groups, hosts: () => remote.list },
      tell: places => {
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
    mesh.onDrained = peer => this.groups.ofPeer(peer)?.drained(peer);
    const standing = isClustered(config) ? undefined : LONE_STANDING;
    return new StoreGroups(this.env, wire, standing, groupsOf(config), storePeer);
  }

  /** A frame to a worker thread. */
  readonly send = (peer: number, bytes: Uint8Array, start: number, end: number): void => {
    this.mesh.send(peer, bytes, start, end);
    this.loop.schedule();
  };

  /** Takes up what the data directory remembers, and gets ready for a cluster; no port is open yet. */
  async open(time: PersistentClock, load: () => NodeLoad): Promise<void> {
    const { config, env, scope, groups, remote, clientIds, maintenance, tenantMover } = this;
    for (const [at, relay] of groups.all.entries()) this.remember(relay, this.stores[at]!);
    if (!isClustered(config)) return;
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
        parts: [clientIds, remote, maintenance, tenantMover],
        evicted: this.evicted,
      }),
    );
  }

  /** What the folder of a group's store tells of it, and is told. */
  private remember(relay: KvRelay, { node: { dataDir }, storage }: Config): void {
    const isLone = !isClustered(this.config);
    const { log } = this.env;
    // A node of a cluster that keeps nothing may have no directory.
    if (!isLone && storage.kind !== 'disk') return;
    if (storage.kind === 'disk') mkdirSync(dataDir, { recursive: true });
    if (!isLone) relay.remember(new BootstrapMarker(dataDir, log));
    const isTold = () => isLone || relay.access !== undefined;
    this.scope.own(new RulesFile(dataDir, relay, log, isTold));
  }

  /** A worker thread died; `link` leads to its successor. */
  replace(peer: number, link: LinkMemory): void {
    this.mesh.replace(peer, link);
    this.dict.peerLost(peer);
    this.loop.schedule();
  }

  async close(): Promise<void> {
    await this.scope.close();
  }
}

/** Uniform in [1, 2^53). */
function newHostId(): HostId {
  const id = Number(randomBytes(8).readBigUInt64BE() >> 11n);
  return id === 0 ? 1 : id;
}
