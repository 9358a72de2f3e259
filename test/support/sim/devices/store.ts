import type { Limits } from '../../../../src/broker/config/limits.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { VarintReader } from '../../../../src/common/base/varint.js';
import { linkIdOf, SOLE_THREAD } from '../../../../src/common/contract/hosts.js';
import { tablesOfStore } from '../../../../src/program/node/threads/standalone-memory.js';
import { StoreManager } from '../../../../src/storage/kv/balance/store-manager.js';
import type { KvWriter } from '../../../../src/storage/kv/engine/engine.js';
import { SERVICE, TENANT_SERVICES } from '../../../../src/storage/kv/keys.js';
import { NO_HINTS, wholeService } from '../../../../src/storage/kv/kv.js';
import { NO_RINGS } from '../../../../src/storage/kv/propose/write-barrier.js';
import { readFrameHead } from '../../../../src/storage/kv/replicated/frames.js';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { StoreWire } from '../../../../src/storage/store/peer-links.js';
import type { StoreProxy } from '../../../../src/storage/store/proxy/proxy.js';
import { StoreRanges } from '../../../../src/storage/store/store.js';
import { Gossip } from '../ranges/gossip.js';
import { NodeDisk } from '../sessions/disk.js';
import { PEER } from '../sessions/front.js';
import type { WholeNode } from './node.js';
import type { Thread } from './thread.js';

const TICK_MS = 100;
const MANAGER_MS = 500;
/** Every node has all modules, so nothing is proxied. */
const NO_PROXY = { onBarrierResponse: () => false, lost() {} } as unknown as StoreProxy;
const NO_PEERS = { peers: () => [], request: () => undefined, respond: () => undefined };

/** A disk whose flushes block its thread. */
export class Disk extends NodeDisk {
  flushMs = 0;
  thread!: Thread;

  override write(work: (writer: KvWriter) => void, durable: () => void): void {
    this.thread.block(this.flushMs);
    super.write(work, durable);
  }
}

/** The product's store thread, with its default rules. Only the shared map of statuses is a model. */
export class StoreThread {
  readonly disk: Disk;
  readonly thread: Thread;
  /** Undefined on a standalone node. */
  readonly wire: StoreWire | undefined;
  readonly ranges: StoreRanges;
  readonly manager: StoreManager;
  readonly counters = new CounterBlock();
  readonly #at: WholeNode;
  /** The store's number within its node. Only the first one has the retained messages. */
  readonly #number: number;
  readonly #peer: number;
  readonly #services: ReadonlySet<number>;
  readonly #gossip: Gossip;
  #awaitsPacer = false;

  constructor(at: WholeNode, number: number, disk: Disk) {
    this.#at = at;
    this.#number = number;
    this.#peer = at.storePeers[number]!;
    this.#services = number === 0 ? TENANT_SERVICES : new Set([SERVICE.SESSIONS]);
    this.#gossip = new Gossip(at.env.random, at.node.incarnation + 1, at.node.index);
    const thread = (this.thread = disk.thread = at.threads[this.#peer]!);
    this.disk = disk;
    this.wire = this.#openWire();
    this.ranges = this.#openRanges();
    this.manager = this.#openManager();
    const { ranges } = this;
    thread.onFrame = ranges.handle.bind(ranges);
    thread.endTurn = () => {
      ranges.turn();
      this.#flush();
      this.#turnAfterPause();
      if (ranges.pending) thread.schedule();
    };
    thread.every(TICK_MS, () => {
      ranges.raft.tick();
      ranges.tick();
    });
    if (!at.standalone || at.storePeers.length > 1) thread.every(MANAGER_MS, () => this.#manage());
    thread.every(1000, () => {
      if (!at.standalone) ranges.retain.countTenants();
      ranges.second();
      this.manager.measured({ flushMs: this.disk.flushMs, stallMs: 0 });
      if (this.wire !== undefined) this.manager.watchLinks(this.wire.linkStates());
    });
  }

  #flush(): void {
    this.#at.linkSets.get(this.#peer)?.flush();
  }

  #turnAfterPause(): void {
    const { pacer } = this.ranges.raft;
    if (!pacer.isPausing || this.#awaitsPacer) return;
    this.#awaitsPacer = true;
    const waitMs = Math.max(1, Math.ceil(pacer.dueMs - this.#at.env.clock.monotonicMs()));
    this.thread.after(waitMs, () => (this.#awaitsPacer = false));
  }

  #step(frame: Uint8Array): void {
    this.ranges.raft.step(readFrameHead(new VarintReader(frame))!.from, frame);
  }

  #sendFrame(store: number, frame: Uint8Array): void {
    // A store sends frames while it opens, before it knows of any other.
    if (this.#at.stores === undefined) return;
    const sibling = this.#at.stores.find(({ ranges }) => ranges.raft.id === store);
    if (sibling === undefined) return this.wire?.frame(store, frame);
    const copy = Buffer.from(frame);
    this.thread.postTo(sibling.thread, () => sibling.#step(copy));
  }

  #openWire(): StoreWire | undefined {
    const lost = (peer: number) => {
      this.wire!.lost(peer);
      this.ranges.peerLost(peer);
    };
    const linkSet = this.#at.openLinks(this.#peer, SOLE_THREAD.STORE, {
      onFrame: (peer, bytes, start, end) => this.wire!.receive(peer, bytes, start, end),
      onLost: lost,
      onReset: lost,
      onDrained: () => undefined,
    });
    if (linkSet === undefined) return undefined;
    return new StoreWire({
      linkSet,
      linkIdOf: store => {
        const { statuses } = this.manager;
        const host = statuses.hostOf(store) ?? 0;
        return host && linkIdOf(host, statuses.threadOf(store));
      },
      sendViaMain: () => undefined,
      onFrame: frame => this.#step(frame),
      writeBarrier: () => this.ranges.writeBarrier,
      storeProxy: () => NO_PROXY,
      onThreadCall: () => undefined,
      onReply: () => undefined,
    });
  }

  #openRanges(): StoreRanges {
    const { env, keys, shard, standalone, mqttPeers, storePeers, world } = this.#at;
    const hasSiblings = storePeers.length > 1;
    return new StoreRanges({
      engine: this.disk,
      env,
      rings: NO_RINGS,
      services: this.#services,
      isLone: standalone !== undefined,
      isInCluster: standalone === undefined,
      hasSiblings,
      isExtra: this.#number > 0,
      ...(standalone && tablesOfStore(standalone, keys, this.#number)),
      retainedPrefixes: this.#at.retainedPrefixes,
      tuning: { commitDelayMs: world.settings.commitDelayMs ?? 0 },
      nowMs: env.clock.wallMs,
      limits: { inbox: shard.io.limits as Limits, retain: { messagesMax: 100_000, bytesMax: 1 << 26 } },
      hashKeys: keys,
      mqttPeers,
      choosingPeers: hasSiblings ? mqttPeers : undefined,
      matchPeer: PEER.MATCH,
      send: this.#at.ringsOf(this.#peer),
      congested: () => false,
      sendFrame: (store, frame) => this.#sendFrame(store, frame),
      writeBarrierWire: this.wire ?? NO_PEERS,
      flush: () => this.#flush(),
      isGone: store => this.manager.statuses.isGone(store),
      clusterView: () => this.manager?.statuses.view(),
      hosts: standalone ? undefined : () => this.#at.hostList,
    });
  }

  #openManager(): StoreManager {
    const { id, env, node, world, standalone } = this.#at;
    const { raft, attempts } = this.ranges;
    const services = [...this.#services];
    const mayBootstrap = !standalone && this.#number === 0;
    const manager = new StoreManager({
      store: raft,
      env,
      loadOf: range => ({ ...NO_HINTS, ...attempts.load.of(range) }),
      status: {
        host: id,
        node: id,
        name: node.label,
        cores: 1,
        thread: this.#number,
        zone: '',
        draining: false,
        isFull: false,
        services,
        version: RANGE_VERSION,
      },
      get services() {
        return world.isFormed || !mayBootstrap ? [] : services.map(wholeService);
      },
      publish: changes => {
        for (const { key, bytes } of changes) this.#gossip.put(key, bytes);
      },
    });
    attempts.serve(raft, {
      outcome: (session, sequence, outcome) => manager.outcome(session, sequence, outcome),
      changed: () => undefined,
    });
    for (const replica of raft.replicas) replica.verify();
    this.#gossip.onEntry = (key, bytes) => manager.statuses.applyEntry(key, bytes);
    return manager;
  }

  #manage(): void {
    const { members, world, node } = this.#at;
    const { manager } = this;
    manager.isSettled ||= members.size === world.nodes.length;
    manager.statuses.setHosts(members);
    manager.tick();
    const entries = this.#gossip.all();
    for (const { id, node: to, stores } of world.nodes)
      if (members.has(id) && !world.network.isBlocked(node, to, 'datagram'))
        for (const store of stores)
          if (store !== this)
            store.thread.after(world.network.settings.delayMs, () => store.#gossip.hear(entries));
  }
}
