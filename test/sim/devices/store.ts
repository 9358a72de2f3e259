import { CounterBlock } from '../../../src/base/metrics.js';
import { VarintReader } from '../../../src/base/varint.js';
import { SOLE_THREAD } from '../../../src/contract/hosts.js';
import { StoreManager } from '../../../src/kv/balance/store-manager.js';
import type { KvWriter } from '../../../src/kv/engine/engine.js';
import { MemoryEngine } from '../../../src/kv/engine/memory-engine.js';
import { TENANT_SERVICES } from '../../../src/kv/keys.js';
import { NO_HINTS, wholeService } from '../../../src/kv/kv.js';
import { NO_RINGS } from '../../../src/kv/propose/write-barrier.js';
import { readFrameHead } from '../../../src/kv/replicated/frames.js';
import { RANGE_VERSION } from '../../../src/kv/replicated/records.js';
import { StoreWire } from '../../../src/store/peer-links.js';
import type { StoreProxy } from '../../../src/store/proxy/proxy.js';
import { StoreRanges } from '../../../src/store/store.js';
import { Gossip } from '../ranges/gossip.js';
import { PEER } from '../sessions/front.js';
import type { WholeNode } from './node.js';
import type { Thread } from './thread.js';

const TICK_MS = 100;
const MANAGER_MS = 500;
/** Every node has all modules, so nothing is proxied. */
const NO_PROXY = { onBarrierResponse: () => false, lost() {} } as unknown as StoreProxy;

/** A disk whose flushes block its thread. */
class Disk extends MemoryEngine {
  flushMs = 0;
  readonly #thread: Thread;

  constructor(thread: Thread) {
    super();
    this.#thread = thread;
  }

  override write(work: (writer: KvWriter) => void, durable: () => void): void {
    this.#thread.block(this.flushMs);
    super.write(work, durable);
  }
}

/** The product's store thread, with its default rules. Only the shared map of statuses is a model. */
export class StoreThread {
  readonly disk: Disk;
  readonly wire: StoreWire;
  readonly ranges: StoreRanges;
  readonly manager: StoreManager;
  readonly counters = new CounterBlock();
  readonly #at: WholeNode;
  readonly #thread: Thread;
  readonly #gossip: Gossip;

  constructor(at: WholeNode) {
    const thread = at.threads[PEER.STORE]!;
    this.#at = at;
    this.#thread = thread;
    this.#gossip = new Gossip(at.env.random, 1, at.node.index);
    this.disk = new Disk(thread);
    this.wire = this.#openWire();
    this.ranges = this.#openRanges();
    this.manager = this.#openManager();
    const { ranges } = this;
    thread.endTurn = () => {
      ranges.turn();
      this.#flush();
      if (ranges.pending) thread.schedule();
    };
    thread.every(TICK_MS, () => {
      ranges.raft.tick();
      ranges.tick();
    });
    thread.every(MANAGER_MS, () => this.#manage());
    thread.every(1000, () => {
      ranges.second();
      this.manager.measured({ flushMs: this.disk.flushMs, stallMs: 0 });
    });
  }

  #flush(): void {
    this.#at.linkSets.get(PEER.STORE)!.flush();
  }

  #openWire(): StoreWire {
    const lost = (peer: number) => {
      this.wire.lost(peer);
      this.ranges.peerLost(peer);
    };
    return new StoreWire({
      linkSet: this.#at.openLinks(PEER.STORE, SOLE_THREAD.STORE, {
        onFrame: (peer, bytes, start, end) => this.wire.receive(peer, bytes, start, end),
        onLost: lost,
        onReset: lost,
        onDrained: () => undefined,
      }),
      linkIdOf: store => this.manager.statuses.hostOf(store) ?? 0,
      sendViaMain: () => undefined,
      onFrame: frame => this.ranges.raft.step(readFrameHead(new VarintReader(frame))!.from, frame),
      writeBarrier: () => this.ranges.writeBarrier,
      storeProxy: () => NO_PROXY,
      onThreadCall: () => undefined,
      onReply: () => undefined,
    });
  }

  #openRanges(): StoreRanges {
    const { env, keys, shard } = this.#at;
    return new StoreRanges({
      engine: this.disk,
      env,
      rings: NO_RINGS,
      isLone: false,
      tuning: { commitDelayMs: 0 },
      nowMs: env.clock.wallMs,
      limits: { inbox: shard.io.limits, retain: { messagesMax: 1000, bytesMax: 1 << 26 } },
      hashKeys: keys,
      mqttPeers: [PEER.MQTT],
      matchPeer: PEER.MATCH,
      send: this.#at.ringsOf(PEER.STORE),
      congested: () => false,
      sendFrame: this.wire.frame,
      writeBarrierWire: this.wire,
      flush: () => this.#flush(),
      isGone: store => this.manager.statuses.isGone(store),
      clusterView: () => this.manager.statuses.view(),
    });
  }

  #openManager(): StoreManager {
    const { id, env, node, world } = this.#at;
    const { raft, attempts } = this.ranges;
    const services = [...TENANT_SERVICES];
    const manager = new StoreManager({
      store: raft,
      env,
      loadOf: range => ({ ...NO_HINTS, ...attempts.load.of(range) }),
      status: {
        host: id,
        node: id,
        name: node.label,
        cores: 1,
        thread: 0,
        zone: '',
        draining: false,
        isFull: false,
        services,
        version: RANGE_VERSION,
      },
      get services() {
        return world.isFormed ? [] : services.map(wholeService);
      },
      publish: changes => {
        for (const { key, bytes } of changes) this.#gossip.put(key, bytes);
      },
    });
    attempts.serve(raft, {
      outcome: (session, sequence, outcome) => manager.outcome(session, sequence, outcome),
      changed: () => undefined,
    });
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
    for (const { id, node: to, store } of world.nodes)
      if (to !== node && members.has(id) && !world.network.isBlocked(node, to, 'datagram'))
        store.#thread.after(world.network.settings.delayMs, () => store.#gossip.hear(entries));
  }
}
