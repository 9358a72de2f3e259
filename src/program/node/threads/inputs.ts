import { isClustered } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import type { Links } from '../../../broker/mqtt/peers/thread-peers.js';
import type { TimeOrigin } from '../../../common/base/io/steady-clock.js';
import { forGroup, type HostList } from '../../../common/contract/hosts.js';
import { retainedPrefixesMemory } from '../../../common/contract/retained-prefixes.js';
import type { NodeStop } from '../../../common/contract/stop.js';
import type { MeshMemory } from '../../../common/rings/mesh.js';
import { backlogUsageMemory } from '../../../storage/inbox/backlog/backlog-usage.js';
import { slackValues } from '../../../storage/store/shared-slack.js';
import { configOfExtraStore, type ExtraStore, type Gateways } from '../extra-stores.js';
import { groupsOf } from '../modules.js';
import type { MemoryWatchInput } from '../process/memory-watch.js';
import { type LinksControl, type LinksInput, NODE_LINK_BYTES_MAX } from './links.js';
import type { AdmissionInput } from './mqtt-worker.js';
import type { ThreadPlan } from './plan.js';
import type { StandaloneMemory } from './standalone-memory.js';
import type { Role } from './task.js';
import type { Thread } from './threads.js';

export interface ThreadInputsOptions {
  readonly config: Config;
  /** The configuration of each group's store thread (node/modules.ts). */
  readonly stores: readonly Config[];
  readonly extra: readonly ExtraStore[];
  readonly gateways: Gateways;
  readonly plan: ThreadPlan;
  readonly memory: MeshMemory;
  readonly hashSeed: number;
  /** Omitted if the node has no memory limit. */
  readonly memoryWatch?: MemoryWatchInput | undefined;
  /** Undefined in a cluster. */
  readonly standalone: StandaloneMemory | undefined;
  readonly threads: readonly Thread[];
}

/** The inputs that can change between two starts of a thread. */
export interface ThreadStartState {
  readonly admission: AdmissionInput;
  readonly origin: TimeOrigin;
  readonly hosts: HostList;
  readonly previousStop?: NodeStop | undefined;
}

/** Builds the start-up input of each worker thread, and sends the threads later changes of the host list. */
export class ThreadInputs {
  private readonly options: ThreadInputsOptions;
  private readonly backlogUsage: SharedArrayBuffer;
  private readonly slack: BigInt64Array;
  /** This filter does not follow a tenant's move, so a node with several store groups has none. */
  private readonly retainedFilter: SharedArrayBuffer | undefined;

  constructor(options: ThreadInputsOptions) {
    this.options = options;
    const stores = options.stores.length + options.extra.length;
    this.backlogUsage = backlogUsageMemory(stores);
    this.slack = slackValues(stores);
    this.retainedFilter = options.stores.length > 1 ? undefined : retainedPrefixesMemory();
  }

  private peersOf(role: Role): number[] {
    return this.options.threads.filter(thread => thread.role === role).map(({ peer }) => peer);
  }

  of(thread: Thread, { admission, origin, hosts, previousStop }: ThreadStartState): object {
    const { config, stores, plan, memory, hashSeed, standalone, memoryWatch } = this.options;
    const { role, index, peer, linkedAs } = thread;
    const remote = isClustered(config) && linkedAs !== undefined ? this.remoteOf(thread, hosts) : undefined;
    const common = {
      config,
      hashSeed,
      origin,
      part: memory.part(peer),
      cpu: plan.cpuOf(peer),
      remote,
      standalone,
      retainedFilter: this.retainedFilter,
      memoryWatch,
    };
    if (role === 'mqtt') return { ...common, admission, hashThreads: plan.hash, links: this.linksOf(index) };
    const storePeers = this.peersOf('apply').slice(0, stores.length);
    const extra = role === 'apply' ? this.options.extra[index - stores.length] : undefined;
    const own = extra ? configOfExtraStore(stores[0]!, extra) : role === 'apply' ? stores[index] : undefined;
    const siblings = role === 'apply' ? this.siblingsOf(peer) : undefined;
    return {
      ...common,
      config: own ?? config,
      role,
      index,
      hasWork: thread.hasWork,
      mqttPeers: this.peersOf('mqtt'),
      matchPeer: this.peersOf('match')[0] ?? 0,
      storePeers,
      previousStop,
      extra,
      siblings,
      sharedUsage: siblings && { memory: this.backlogUsage, index },
      sharedSlack: this.slack.length > 1 ? { values: this.slack, index } : undefined,
      stores: stores.length + this.options.extra.length,
    };
  }

  /** Returns the other stores of the default group by their numbers, if the thread `peer` is one of them. */
  private siblingsOf(peer: number): ReadonlyMap<number, number> | undefined {
    const { stores, extra } = this.options;
    const peers = this.peersOf('apply');
    const all = extra.map(({ number }, at): [number, number] => [number, peers[stores.length + at]!]);
    all.push([0, peers[0]!]);
    const others = all.filter(([, its]) => its !== peer);
    return extra.length > 0 && others.length < all.length ? new Map(others) : undefined;
  }

  private remoteOf(thread: Thread, hosts: HostList): LinksInput {
    const linked = this.options.threads.filter(({ linkedAs }) => linkedAs !== undefined).length;
    return { hosts: this.hostsFor(thread, hosts), bytesMax: Math.floor(NODE_LINK_BYTES_MAX / linked) };
  }

  private hostsFor({ role, index }: Thread, list: HostList): HostList {
    const group = role === 'apply' ? groupsOf(this.options.config)[index] : undefined;
    return group ? forGroup(list, group) : list;
  }

  /** Sends a control message to every thread that has links to other nodes. */
  broadcast(control: LinksControl): void {
    for (const thread of this.options.threads)
      if (thread.linkedAs !== undefined)
        thread.send(control.kind === 'hosts' ? this.hostsFor(thread, control) : control);
  }

  private linksOf(shard: number): Links {
    const [store] = this.peersOf('apply');
    const { config } = this.options;
    const shards = this.peersOf('mqtt');
    return {
      node: config.node.name,
      shard,
      shards,
      isSole: shards.length === 1 && !isClustered(config),
      main: 0,
      routesPeer: this.peersOf('match')[0]!,
      store: store!,
      gateway: this.options.gateways.of(shard),
      places: new Map(),
    };
  }
}
