import type { TimeOrigin } from '../../base/io/steady-clock.js';
import { isClustered } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';
import { forGroup, type HostList } from '../../contract/hosts.js';
import type { Links, StorePeers } from '../../mqtt/peers/thread-peers.js';
import type { MeshMemory } from '../../shard/mesh.js';
import { groupsOf } from '../modules.js';
import { type LinksControl, type LinksInput, NODE_LINK_BYTES_MAX } from './links.js';
import type { AdmissionInput } from './mqtt-worker.js';
import type { ThreadPlan } from './plan.js';
import type { Role, Thread } from './threads.js';

export interface ThreadInputsOptions {
  readonly config: Config;
  /** What the store thread of each group is told (node/modules.ts). */
  readonly stores: readonly Config[];
  readonly plan: ThreadPlan;
  readonly memory: MeshMemory;
  readonly hashSeed: number;
  /** Undefined in a cluster: what is stored there is to be asked of it. */
  readonly stored: SharedArrayBuffer | undefined;
  readonly threads: readonly Thread[];
}

/** What changes between two lives of a thread. */
export interface ThreadCircumstances {
  readonly admission: AdmissionInput;
  readonly origin: TimeOrigin;
  readonly hosts: HostList;
  readonly places: StorePeers;
}

/** What the worker threads of a node are told when they start, and of the other nodes afterwards. */
export class ThreadInputs {
  private readonly options: ThreadInputsOptions;

  constructor(options: ThreadInputsOptions) {
    this.options = options;
  }

  private peersOf(role: Role): number[] {
    return this.options.threads.filter(thread => thread.role === role).map(({ peer }) => peer);
  }

  of(thread: Thread, { admission, origin, hosts, places }: ThreadCircumstances): object {
    const { config, stores, plan, memory, hashSeed, stored } = this.options;
    const { role, index, peer, linkedAs } = thread;
    const remote = isClustered(config) && linkedAs !== undefined ? this.remoteOf(thread, hosts) : undefined;
    const common = {
      config,
      hashSeed,
      origin,
      part: memory.part(peer),
      cpu: plan.cpuOf(peer),
      remote,
      stored,
    };
    if (role === 'mqtt') return { ...common, admission, links: this.linksOf(index, places) };
    const mqttPeers = this.peersOf('mqtt');
    const matchPeer = this.peersOf('match')[0] ?? 0;
    const storePeers = this.peersOf('apply').slice(0, stores.length);
    const own = role === 'apply' ? stores[index] : undefined;
    return {
      ...common,
      config: own ?? config,
      role,
      index,
      hasWork: thread.hasWork,
      mqttPeers,
      matchPeer,
      storePeers,
    };
  }

  private remoteOf(thread: Thread, hosts: HostList): LinksInput {
    const linked = this.options.threads.filter(({ linkedAs }) => linkedAs !== undefined).length;
    return { hosts: this.hostsFor(thread, hosts), bytesMax: Math.floor(NODE_LINK_BYTES_MAX / linked) };
  }

  private hostsFor({ role, index }: Thread, list: HostList): HostList {
    return role === 'apply' && index > 0 ? forGroup(list, groupsOf(this.options.config)[index]!) : list;
  }

  /** To the threads that speak with those of other nodes. */
  tell(control: LinksControl): void {
    for (const thread of this.options.threads)
      if (thread.linkedAs !== undefined)
        thread.send(control.kind === 'hosts' ? this.hostsFor(thread, control) : control);
  }

  private linksOf(shard: number, places: StorePeers): Links {
    const [routesPeer] = this.peersOf('match');
    const [store] = this.peersOf('apply');
    const { node } = this.options.config;
    return {
      node: node.name,
      shard,
      shards: this.peersOf('mqtt'),
      main: 0,
      routesPeer: routesPeer!,
      store: store!,
      places,
    };
  }
}
