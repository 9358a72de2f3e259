import type { LinkSet } from '../../../cluster/links/links.js';
import { type ByteReader, ByteReader as Reader } from '../../../common/base/bytes.js';
import type { Env } from '../../../common/base/env.js';
import { OP, type Op } from '../../../common/contract/contract.js';
import { FRONTEND_PEER, HOST_PEER, type HostList, MODULE } from '../../../common/contract/hosts.js';
import { isOf } from '../../../common/contract/store-proxy.js';
import type { Marks } from '../../../common/contract/stores.js';
import type { Mesh } from '../../../common/rings/mesh.js';
import type { PendingWrites } from '../../kv/propose/write-barrier.js';
import { StoreProxyClient } from './client.js';
import { StoreProxyServer, type StoreProxyServerOptions } from './server.js';

export interface StoreProxyOptions extends Omit<StoreProxyServerOptions, 'wire' | 'has'> {
  readonly env: Env;
  readonly linkSet: LinkSet;
  readonly mesh: Mesh;
  /** The modules that this node has, as bits of MODULE. */
  readonly modules: number;
  readonly mqttPeers: readonly number[];
  readonly matchPeer: number;
  /** Returns true if a retained-message request concerns `$SYS/`, which each node stores for itself. */
  isNodeLocal(op: Op, body: ByteReader): boolean;
  /** Reports a retained message that another node will store. */
  forwardsRetained(body: ByteReader): void;
}

/**
 * Combines both roles of a store thread in proxying. It serves the threads of nodes that lack a module (server.ts), and
 * forwards the requests of its own node for any module that this node lacks (client.ts).
 */
export class StoreProxy implements PendingWrites {
  /** The peers that publish wills: this node's mqtt threads or, if it has none, the stores of nodes that have some. */
  readonly publishers: number[];
  readonly proxyServer: StoreProxyServer;
  private readonly proxyClients: readonly StoreProxyClient[];
  private readonly options: StoreProxyOptions;
  private readonly reader = new Reader();

  constructor(options: StoreProxyOptions) {
    const { env, linkSet, mesh, modules, mqttPeers, matchPeer } = options;
    this.options = options;
    this.publishers = [...mqttPeers];
    const has = (module: number) => (modules & module) !== 0;
    this.proxyServer = new StoreProxyServer({ ...options, wire: linkSet, has });
    const lacking = [MODULE.INBOX, MODULE.RETAIN].filter(module => (modules & module) === 0);
    this.proxyClients = (mqttPeers.length === 0 ? [] : lacking).map(
      module =>
        new StoreProxyClient({
          module,
          wire: linkSet,
          mqttPeers,
          matchPeer,
          clock: env.clock,
          log: env.log,
          send: (peer, bytes, start, end) => void mesh.send(peer, bytes, start, end),
        }),
    );
  }

  hosts(list: HostList): void {
    const { publishers, options, proxyClients } = this;
    if (options.mqttPeers.length === 0) {
      const able = list.hosts.filter(
        ({ modules, storePort }) => (modules & MODULE.MQTT) !== 0 && storePort > 0,
      );
      publishers.splice(0, publishers.length, ...able.map(({ number }) => HOST_PEER + number));
    }
    for (const proxyClient of proxyClients) proxyClient.hosts(list);
  }

  // -- To local and remote threads -----------------------------------------------------------------------------

  readonly send = (peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
    const { mesh, linkSet } = this.options;
    if (peer < HOST_PEER) return mesh.send(peer, bytes, start, end);
    return peer < FRONTEND_PEER
      ? linkSet.send(peer, bytes, start, end)
      : this.proxyServer.send(peer, bytes, start, end);
  };

  readonly congested = (peer: number): boolean => {
    if (peer >= FRONTEND_PEER) return this.proxyServer.congested(peer);
    return this.options.mesh.port(peer)?.congested ?? false;
  };

  // -- From threads of this node -------------------------------------------------------------------------------

  setMayWait(mayWait: boolean): void {
    for (const proxyClient of this.proxyClients) proxyClient.mayWait = mayWait;
  }

  /** Offers a local thread's frame to the proxy clients. Returns true if one of them has consumed it. */
  takes(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { proxyClients, reader } = this;
    if (proxyClients.length === 0) return false;
    const op = bytes[start] as Op;
    if (op === OP.REPLY) {
      const callId = reader.over(bytes, start + 1, end).u32();
      return proxyClients.some(proxyClient => proxyClient.onResponse(peer, callId));
    }
    const proxyClient = proxyClients.find(({ module }) => isOf(module, op));
    if (proxyClient === undefined) return false;
    if (
      proxyClient.module === MODULE.RETAIN &&
      this.options.isNodeLocal(op, reader.over(bytes, start + HEAD_BYTES, end))
    )
      return false;
    if (op === OP.RETAIN_SET) this.options.forwardsRetained(reader.over(bytes, start + HEAD_BYTES, end));
    proxyClient.take(peer, bytes, start, end);
    return true;
  }

  threadLost(peer: number): void {
    for (const proxyClient of this.proxyClients) proxyClient.threadLost(peer);
  }

  // -- From stores of other nodes ------------------------------------------------------------------------------

  static owns(op: Op): boolean {
    return op >= OP.PROXY_OPEN && op <= OP.PROXY_STATE;
  }

  /** Handles a proxy frame from another node's store. `body` is positioned after the call id. */
  receive(host: number, op: Op, body: ByteReader): void {
    const module = body.u8();
    // A node is never both frontend and backend for one module, so the module decides which role gets the frame.
    if ((this.options.modules & module) !== 0 || op === OP.PROXY_OPEN)
      this.proxyServer.receive(host, op, module, body);
    else this.proxyClients.find(proxyClient => proxyClient.module === module)?.receive(host, op, body);
  }

  /** Handles the loss of a host or of its store thread. */
  lost(host: number): void {
    this.proxyServer.lost(host);
    for (const proxyClient of this.proxyClients) proxyClient.lost(host);
  }

  // -- State, turns, time --------------------------------------------------------------------------------------

  get isStored(): boolean {
    return this.proxyClients.every(({ isStored }) => isStored);
  }

  get isLed(): boolean {
    return this.proxyClients.every(({ isLed }) => isLed);
  }

  /** Whether the backend that has the sessions reaches a leader. Undefined if this node needs no such backend. */
  get areSessionsLed(): boolean | undefined {
    return this.proxyClients.find(({ module }) => module === MODULE.INBOX)?.isLed;
  }

  /** True if the store thread should stop reading the requests of local threads for a while. */
  get isBehind(): boolean {
    return this.proxyClients.some(({ isBehind }) => isBehind);
  }

  turned(): void {
    this.proxyServer.turned();
    for (const proxyClient of this.proxyClients) proxyClient.turned(this.options.mesh.congested);
  }

  tick(): void {
    this.proxyServer.tick();
    for (const proxyClient of this.proxyClients) proxyClient.tick();
  }

  // -- Write barriers ------------------------------------------------------------------------------------------

  whenDone(run: () => void, timeoutMs: number): void {
    let waits = this.proxyClients.length;
    if (waits === 0) return run();
    for (const proxyClient of this.proxyClients)
      proxyClient.whenDone(() => {
        if (--waits === 0) run();
      }, timeoutMs);
  }

  marks(): Marks {
    return new Map(this.proxyClients.flatMap(proxyClient => [...proxyClient.marks()]));
  }

  /** Handles a backend's response to a write barrier. Returns false if the round belongs to the local store. */
  onBarrierResponse(round: number, marks: Marks): boolean {
    return this.proxyClients.some(proxyClient => proxyClient.onBarrierResponse(round, marks));
  }
}

/** The size of a frame header, which consists of the op code and the call id. */
const HEAD_BYTES = 5;
