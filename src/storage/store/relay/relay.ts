import { setTimeout as sleep } from 'node:timers/promises';
import type { AgentOutput } from '../../../cluster/overlay/agent.js';
import { type RpcResult, rpcFailure } from '../../../cluster/rpc/failure.js';
import type { AgentHost, Rpc, RunningServer } from '../../../cluster/rpc/rpc.js';
import { ByteReader } from '../../../common/base/bytes.js';
import type { Env } from '../../../common/base/env.js';
import { within } from '../../../common/base/io/timeout.js';
import type { Closable } from '../../../common/base/scope.js';
import { OP } from '../../../common/contract/contract.js';
import { readEntries, readFrameTo, readOpen } from '../../../common/contract/kv-relay.js';
import { isEstablished } from '../../kv/balance/bootstrap.js';
import { decodeResponse, encodeOrder } from '../../kv/balance/order-codec.js';
import { RULES_KEY } from '../../kv/balance/rules-entry.js';
import {
  decodeReplica,
  decodeStore,
  encodeStore,
  NO_HOST,
  statusKey,
  storeKey,
} from '../../kv/balance/status-codec.js';
import { type Publication, StoreStatuses } from '../../kv/balance/store-statuses.js';
import { kvService, serverIdOf } from '../../kv/client/service.js';
import { StoreLinks } from '../../kv/client/store-links.js';
import { KvAccess, KvMap } from './access.js';
import type { BootstrapMarker } from './bootstrap-marker.js';
import { KvStoreThread, type NodeClusterStatus, type RelayWire } from './main-side.js';

/** The cluster facilities that connect this node's stores to others. */
export interface KvCluster {
  readonly rpc: Rpc;
  readonly overlay: AgentHost;
  /** Schedules the driver because the overlay has something to send. */
  overlayUsed(): void;
}

/** The status of a standalone node. Its stores see only themselves and issue no balancer command. */
export const STANDALONE_STATUS: NodeClusterStatus = { isSettled: false, self: 1, hosts: new Set([1]) };

interface Uplink extends KvCluster {
  readonly links: StoreLinks;
  readonly map: KvMap;
  readonly access: KvAccess;
}

interface OwnStore {
  readonly thread: KvStoreThread;
  server: RunningServer | undefined;
}

/**
 * The main thread's side of the replicated storage. Stores are worker threads, and this class relays their traffic with
 * other nodes as opaque bytes (contract/kv-relay.ts).
 *
 * | traffic | path |
 * | --- | --- |
 * | frames of stores | ring → StoreLinks → the remote server's stream `frames` → ring; within one node, ring → ring |
 * | requests of callers | stream `calls` → KV_CALL → the thread, and KV_RESPONSES back; the main thread numbers the callers |
 * | orders | `steer` → KV_STEER with a call id → its reply; only the ring for a local store |
 * | statuses and rules | KV_PUBLISH → map `stores` of agent `kv` → KV_MAP_CHANGED to every store thread, and `statuses` here |
 *
 * Each store thread is a server of the `kv` service from its KV_OPEN to its death. The server id derives from the store
 * id, which lasts as long as the data, so other nodes find a restarted thread or process under the same id.
 *
 * A node that is standalone, has left or was evicted keeps a local map, so that its own stores can still be inspected.
 * It then has no servers, links or calls.
 *
 * main-side.ts limits the traffic to a thread. Outgoing frames wait while their stream is full, up to the limit of
 * StoreLinks. A caller that does not read its responses is paused.
 */
export class KvRelay implements Closable {
  /** The statuses of all stores of the cluster and of their ranges. */
  readonly statuses: StoreStatuses;
  /** Saves the storage rules if they have changed. It is undefined on a node without files. */
  saveRules: (() => Promise<void>) | undefined;
  private readonly env: Env;
  private readonly wire: RelayWire;
  private readonly byPeer = new Map<number, OwnStore>();
  private readonly byStore = new Map<number, OwnStore>();
  private readonly reader = new ByteReader();
  private readonly callers = { last: 0 };
  /** Replaces the shared map while this node is in no cluster. */
  private readonly localMap = new Map<string, Uint8Array>();
  private status: NodeClusterStatus | undefined;
  private marker: BootstrapMarker | undefined;
  /** The ranges whose service has already been marked as bootstrapped. */
  private readonly checkedRanges = new Set<number>();
  private uplink: Uplink | undefined;

  private readonly group: string;

  /**
   * If `status` is undefined, the stores wait for {@link setStatus}. `group` is the store group, or '' for the default
   * group.
   */
  constructor(env: Env, wire: RelayWire, status?: NodeClusterStatus, group = '') {
    this.group = group;
    this.env = env;
    this.wire = wire;
    this.statuses = new StoreStatuses(env.clock);
    if (status !== undefined) this.setStatus(status);
  }

  /** The ids of this node's open stores. */
  get ownStores(): readonly number[] {
    return [...this.byStore.keys()];
  }

  /** The client for this node's own calls to stores. Undefined without a cluster. */
  get access(): KvAccess | undefined {
    return this.uplink?.access;
  }

  /** The number of dropped frames: `out` from this node to others, `in` from others to its threads. */
  get dropped(): { readonly out: number; readonly in: number } {
    let within = 0;
    for (const { thread } of this.byPeer.values()) within += thread.dropped;
    return { out: this.uplink?.links.dropped ?? 0, in: within };
  }

  // -- The cluster -------------------------------------------------------------------------------------------

  /** Starts to serve this node's stores to the cluster. Call it once the RPC port is open. */
  join(cluster: KvCluster): void {
    const { rpc, overlay } = cluster;
    const { env, statuses } = this;
    // The stores detect the effects of a broken stream by themselves.
    const links = new StoreLinks(rpc.client(kvService), () => undefined);
    const map = new KvMap(overlay, statuses, keys => this.changed(keys), this.group);
    const access = new KvAccess({ env, rpc, statuses });
    this.uplink = { ...cluster, links, map, access };
    this.markBootstrapped(map.keys());
    for (const own of this.byPeer.values()) {
      this.serve(own);
      own.thread.entriesChanged(map.keys());
    }
  }

  /** Passes a change of the view, or of this node's membership, on to the stores. */
  setStatus(status: NodeClusterStatus): void {
    this.status = status;
    this.statuses.setHosts(status.hosts);
    for (const { thread } of this.byPeer.values()) this.sendStatus(thread);
    this.access?.changed();
  }

  private sendStatus(thread: KvStoreThread): void {
    if (this.status !== undefined)
      thread.setStatus({ ...this.status, bootstrapped: this.bootstrappedServices });
  }

  /** The services for which this node has ever seen an established range. */
  get bootstrappedServices(): ReadonlySet<number> {
    return this.marker?.all ?? NONE;
  }

  /** Sets the marker that records bootstrapped services. Stores that open later are told its contents. */
  useMarker(marker: BootstrapMarker): void {
    this.marker = marker;
  }

  /** Receives the output of all agents, and ignores all but the stores' agent. */
  onAgentOutput(output: AgentOutput): void {
    this.uplink?.map.onAgentOutput(output);
  }

  /** Stops serving other nodes, because this node has left. Its stores then see only themselves. */
  leftCluster(status: NodeClusterStatus): void {
    this.leave();
    this.setStatus(status);
  }

  private leave(): void {
    const { uplink } = this;
    if (uplink === undefined) return;
    for (const own of this.byPeer.values()) {
      own.server?.close();
      own.server = undefined;
    }
    for (const key of uplink.map.keys()) this.localMap.set(key, uplink.map.get(key)!);
    this.uplink = undefined;
    uplink.access.close();
    uplink.links.close();
    uplink.map.close();
    uplink.overlayUsed();
  }

  private serve(own: OwnStore): void {
    const { thread } = own;
    own.server = this.uplink?.rpc.serve(kvService, thread.handlers(), { id: serverIdOf(thread.store) });
  }

  // -- The shared map ----------------------------------------------------------------------------------------

  /** Writes or deletes entries of the shared map. */
  publish(changes: readonly Publication[]): void {
    const { uplink, localMap, statuses } = this;
    if (uplink !== undefined) {
      uplink.map.publish(changes);
      uplink.overlayUsed();
      return;
    }
    for (const { key, bytes } of changes) {
      if (bytes === undefined) localMap.delete(key);
      else localMap.set(key, bytes);
      statuses.applyEntry(key, bytes);
    }
    this.changed(changes.map(({ key }) => key));
  }

  private changed(keys: readonly string[]): void {
    this.markBootstrapped(keys);
    if (keys.includes(RULES_KEY)) void this.saveRules?.();
    for (const { thread } of this.byPeer.values()) thread.entriesChanged(keys);
    this.access?.changed();
  }

  /** Marks the service of each established range as bootstrapped. A marked range is not decoded again. */
  private markBootstrapped(keys: Iterable<string>): void {
    const { marker, checkedRanges } = this;
    if (marker === undefined) return;
    for (const key of keys) {
      const range = statusKey(key)?.range ?? 0;
      if (range === 0 || checkedRanges.has(range)) continue;
      const bytes = this.entryOf(key);
      const decoded = bytes === undefined ? undefined : decodeReplica(bytes);
      if (decoded === undefined || !isEstablished(decoded)) continue;
      if (checkedRanges.size >= CHECKED_RANGES_MAX) checkedRanges.clear();
      checkedRanges.add(range);
      if (!marker.add(decoded.boundary.start[0]!)) continue;
      for (const { thread } of this.byPeer.values()) this.sendStatus(thread);
    }
  }

  private readonly entryOf = (key: string): Uint8Array | undefined => {
    return this.uplink === undefined ? this.localMap.get(key) : this.uplink.map.get(key);
  };

  // -- Store threads -----------------------------------------------------------------------------------------

  /** Handles a frame from a store thread. */
  onFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = this.reader.over(bytes, start, end);
    const op = reader.u8();
    const callId = reader.u32();
    if (op === OP.KV_OPEN) {
      this.open(peer, readOpen(reader));
      return;
    }
    const thread = this.byPeer.get(peer)?.thread;
    // Ignores late frames from a thread that has been dropped.
    if (thread === undefined) return;
    if (op === OP.KV_FRAME) this.route(reader);
    else if (op === OP.KV_RESPONSES) thread.passResponses(reader);
    else if (op === OP.KV_CALLER) thread.onCallerControl(reader);
    else if (op === OP.KV_PUBLISH) this.publish(readEntries(reader));
    else if (op === OP.REPLY) thread.onOrderReply(callId, reader);
  }

  private open(peer: number, store: number): void {
    this.drop(peer);
    const thread = new KvStoreThread({ peer, store }, this.wire, this.callers, this.entryOf);
    const own: OwnStore = { thread, server: undefined };
    this.byPeer.set(peer, own);
    this.byStore.set(store, own);
    this.serve(own);
    this.sendStatus(thread);
    thread.entriesChanged(this.uplink === undefined ? this.localMap.keys() : this.uplink.map.keys());
  }

  private route(reader: ByteReader): void {
    const store = readFrameTo(reader);
    const frame = reader.raw(reader.remaining);
    const own = this.byStore.get(store);
    if (own !== undefined) own.thread.frame(frame);
    // The frame is copied, because the stream keeps it and the ring reuses its memory.
    else this.uplink?.links.send(store, Buffer.from(frame));
  }

  /**
   * Handles the death of a store thread. Its callers are told, and the store is unreachable until its successor opens.
   * The store is published as lost although this node is alive, so that the cluster replaces it if it does not return.
   */
  peerLost(peer: number): void {
    const store = this.byPeer.get(peer)?.thread.store;
    if (store === undefined) return;
    this.drop(peer);
    const key = storeKey(store);
    const entry = this.entryOf(key);
    const decoded = entry && decodeStore(entry);
    if (decoded !== undefined) this.publish([{ key, bytes: encodeStore({ ...decoded, host: NO_HOST }) }]);
  }

  private drop(peer: number): void {
    const own = this.byPeer.get(peer);
    if (own === undefined) return;
    this.byPeer.delete(peer);
    if (this.byStore.get(own.thread.store) === own) this.byStore.delete(own.thread.store);
    own.thread.close();
    own.server?.close();
  }

  /** Called when the ring to a store thread has space again. */
  drained(peer: number): void {
    this.byPeer.get(peer)?.thread.drained();
  }

  // -- Orders ------------------------------------------------------------------------------------------------

  /** Sends an order to a store, without retries. The promise never rejects. */
  steer(store: number, order: Uint8Array): Promise<RpcResult<Uint8Array>> {
    const own = this.byStore.get(store);
    if (own !== undefined) return new Promise(resolve => own.thread.steer(order, resolve));
    const { uplink } = this;
    if (uplink !== undefined) return uplink.rpc.client(kvService).steer.request({ store, order });
    return NO_STORE;
  }

  /** Sends a store a request to export or import state (contract/state.ts). The promise never rejects. */
  state(store: number, request: Uint8Array): Promise<RpcResult<Uint8Array>> {
    const own = this.byStore.get(store);
    if (own !== undefined) return new Promise(resolve => own.thread.request(OP.KV_STATE, request, resolve));
    const { uplink } = this;
    return uplink === undefined
      ? NO_STORE
      : uplink.rpc.client(kvService).state.request({ store, order: request });
  }

  /** Transfers the leaderships of this node's stores and waits, except for those that no other store can take. */
  async drain(timeoutMs: number): Promise<void> {
    if (this.uplink === undefined) return;
    const endMs = this.env.clock.monotonicMs() + timeoutMs;
    await Promise.all(this.ownStores.map(store => this.drainStore(store, endMs)));
  }

  private async drainStore(store: number, endMs: number): Promise<void> {
    while (this.env.clock.monotonicMs() < endMs) {
      const result = await within(endMs - this.env.clock.monotonicMs(), this.steer(store, STOPPING));
      // Repeating the order helps only while a transfer is in progress.
      if (result?.kind !== 'ok' || decodeResponse(result.value)?.kind !== 'begun') break;
      await sleep(DRAIN_POLL_MS);
    }
  }

  close(): void {
    this.leave();
    for (const peer of [...this.byPeer.keys()]) this.drop(peer);
  }
}

const NO_STORE = Promise.resolve(
  rpcFailure('server-not-found', 'this node is in no cluster, and has no such store'),
);

const STOPPING = encodeOrder({ kind: 'stopping' });
const DRAIN_POLL_MS = 50;

const NONE: ReadonlySet<number> = new Set();
const CHECKED_RANGES_MAX = 65_536;
