import type { LinkPort } from '../../../cluster/links/io/link-port.js';
import type { Env } from '../../../common/base/env.js';
import type { CounterBlock } from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import {
  forStoreLinks,
  type HostList,
  linkIdOf,
  MODULE,
  SOLE_THREAD,
} from '../../../common/contract/hosts.js';
import type { Mesh } from '../../../common/rings/mesh.js';
import type { StoreStatuses } from '../../../storage/kv/balance/store-statuses.js';
import type { StoreSender } from '../../../storage/kv/replicated/frames.js';
import { StoreWire } from '../../../storage/store/peer-links.js';
import { StoreProxy } from '../../../storage/store/proxy/proxy.js';
import type { StoreRanges } from '../../../storage/store/store.js';
import { modulesOf, servicesOf } from '../modules.js';
import { type LinksControl, ThreadLinks } from './links.js';
import { post, type StoreWorkerInput } from './store-control.js';

/** The store thread as its network sees it. The network opens before the ranges, which send through it. */
export interface StoreNetworkOptions {
  readonly env: Env;
  readonly counters: CounterBlock;
  readonly mesh: Mesh;
  readonly port: LinkPort;
  readonly ranges: () => StoreRanges;
  /** Returns undefined while the store is opening. */
  readonly statuses: () => StoreStatuses | undefined;
  /** Sends a frame to a store to which there is no link. */
  readonly sendViaMain: StoreSender;
  /** Receives a frame from another store. */
  readonly onFrame: (frame: Uint8Array) => void;
  /** Receives a request from an mqtt thread of a node that lacks a module. */
  readonly onRequest: (peer: number, bytes: Uint8Array, start: number, end: number) => void;
  readonly turnSoon: () => void;
}

/** A store thread's links to the stores of other nodes, with the two protocols on them. A lone node has none. */
export class StoreNetwork implements Closable {
  /** Carries the frames of Raft and of gateways, and write barriers. */
  readonly wire: StoreWire;
  readonly proxy: StoreProxy;
  private readonly links: ThreadLinks;
  private readonly options: StoreNetworkOptions;
  /** The store's number within its node and group. */
  private readonly number: number;
  list: HostList;
  private hasJoined = false;

  constructor(input: StoreWorkerInput, options: StoreNetworkOptions) {
    this.options = options;
    this.number = input.extra?.number ?? 0;
    this.list = input.remote!.hosts;
    this.links = this.openLinks(input);
    this.wire = this.openWire();
    this.proxy = this.openProxy(input);
  }

  private openLinks({ config, remote, port: control }: StoreWorkerInput): ThreadLinks {
    const { env, port, counters, turnSoon } = this.options;
    return new ThreadLinks({
      config,
      env,
      port,
      counters,
      input: { ...remote!, hosts: forStoreLinks(remote!.hosts, this.number) },
      shard: SOLE_THREAD.STORE,
      schedule: turnSoon,
      report: report => post(control, report),
      handler: {
        onFrame: (peer, bytes, start, end) => {
          this.wire.receive(peer, bytes, start, end);
          turnSoon();
        },
        onLost: peer => this.lost(peer),
        onReset: peer => this.lost(peer),
        onDrained: turnSoon,
      },
    });
  }

  private openWire(): StoreWire {
    const { ranges, statuses, sendViaMain, onFrame } = this.options;
    return new StoreWire({
      linkSet: this.links.linkSet,
      linkIdOf: store => {
        const host = statuses()?.hostOf(store) ?? 0;
        return host && linkIdOf(host, statuses()!.threadOf(store));
      },
      sendViaMain,
      onFrame,
      writeBarrier: () => ranges().writeBarrier,
      storeProxy: () => this.proxy,
      onThreadCall: (peer, op, callId, body) => ranges().inbox.threads.relay(peer, op, callId, body),
      onReply: (peer, bytes, start, end) => ranges().handle(peer, bytes, start, end),
    });
  }

  private openProxy({ config, mqttPeers, matchPeer, extra }: StoreWorkerInput): StoreProxy {
    const { env, mesh, ranges, onRequest } = this.options;
    // No request about retained messages comes to an extra store, so it needs no proxy for them.
    const modules = modulesOf(config) | (extra === undefined ? 0 : MODULE.RETAIN);
    return new StoreProxy({
      env,
      linkSet: this.links.linkSet,
      mesh,
      modules,
      mqttPeers,
      matchPeer,
      stateOf: module => ranges().stateOf(servicesOf(module)),
      joins: peer => ranges().inbox.keySpaceReports.join(peer),
      leaves: peer => ranges().inbox.keySpaceReports.leave(peer),
      handle: onRequest,
      lost: peer => ranges().peerLost(peer),
      isBehind: () => ranges().isBehind,
      isNodeLocal: (op, body) => ranges().retain.isNodeLocal(op, body),
      forwardsRetained: body => ranges().retain.copyBridgeState(body),
    });
  }

  /**
   * True while an empty store sees the cluster's ranges only on nodes that are not in its list of hosts yet. It
   * ignores those ranges meanwhile, because it may hold the messages of clients that a stored chain would have
   * refused (ops/records/unchecked-clients.ts).
   */
  get awaitsHosts(): boolean {
    const statuses = this.hasJoined ? undefined : this.options.statuses();
    if (statuses === undefined) return false;
    const holders = statuses
      .view()
      .stores.filter(({ alive, replicas }) => alive && replicas.length > 0)
      .map(({ store }) => statuses.hostOf(store))
      .filter(host => host !== this.list.self.id);
    const hasData = [...this.options.ranges().raft.replicas].some(({ descriptor }) => descriptor);
    this.hasJoined = hasData || this.list.hosts.some(({ id }) => holders.includes(id));
    return !this.hasJoined && holders.length > 0;
  }

  /** Called when the store thread of another node was restarted or is gone. */
  private lost(peer: number): void {
    this.wire.lost(peer);
    this.options.ranges().peerLost(peer);
  }

  onControl(control: LinksControl): void {
    if (control.kind !== 'hosts') return this.links.onControl(control);
    this.links.onControl(forStoreLinks(control, this.number));
    this.list = control;
    this.wire.hosts(control);
    this.proxy.hosts(control);
  }

  flush(): void {
    this.links.linkSet.flush();
  }

  /** Ends a turn of the store. */
  turned(): void {
    this.proxy.turned();
    this.flush();
  }

  close(): void {
    this.links.close();
  }
}
