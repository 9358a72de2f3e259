import type { ClusterEnv, Env } from '../../../../src/common/base/env.js';
import type { QueueSettings } from '../../../../src/common/base/queue-policy.js';
import type { Marks } from '../../../../src/common/contract/stores.js';
import { hashKeys } from '../../../../src/common/topic/hash.js';
import type { JournalLimits } from '../../../../src/storage/inbox/state/journal.js';
import { isEstablished } from '../../../../src/storage/kv/balance/bootstrap.js';
import { StoreManager } from '../../../../src/storage/kv/balance/store-manager.js';
import { TENANT_SERVICES } from '../../../../src/storage/kv/keys.js';
import { NO_HINTS, wholeService } from '../../../../src/storage/kv/kv.js';
import type { WriteBarrierWire } from '../../../../src/storage/kv/propose/write-barrier.js';
import { NO_RINGS } from '../../../../src/storage/kv/propose/write-barrier.js';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import type { Replica } from '../../../../src/storage/kv/replicated/replica.js';
import { StoreRanges } from '../../../../src/storage/store/store.js';
import { lend } from '../../unit/storage/kv/lend.js';
import type { Process, SimNode } from '../node.js';
import type { SeededRandom } from '../random.js';
import { Gossip, type GossipEntry } from '../ranges/gossip.js';
import { Killed, NodeDisk } from './disk.js';
import { Front, PEER } from './front.js';
import type { Link, Packet } from './link.js';
import type { SessionWorld } from './world.js';

/** A message that arrives at a node. */
export type Parcel =
  | { readonly kind: 'frame'; readonly from: number; readonly bytes: Uint8Array }
  | { readonly kind: 'gossip'; readonly entries: readonly GossipEntry[] }
  | { readonly kind: 'fence'; readonly from: number; readonly round: number }
  | { readonly kind: 'fenced'; readonly from: number; readonly round: number; readonly marks: Marks }
  | { readonly kind: 'match'; readonly run: () => void }
  | { readonly kind: 'packet'; readonly link: Link; readonly packet: Packet };

const TICK_MS = 100;
const MANAGER_MS = 500;
const SERVICES = [...TENANT_SERVICES];
const FRAME_BYTES_MAX = 1200;

/** A node of the cluster: its store thread and one mqtt thread (front.ts), both the product's. */
export class StoreNode implements Process {
  readonly world: SessionWorld;
  readonly node: SimNode;
  readonly random: SeededRandom;
  readonly limits: QueueSettings;
  /** The range version of the release that the node runs from its next start on. */
  version = RANGE_VERSION;
  name: string;
  disk: NodeDisk;
  ranges!: StoreRanges;
  manager!: StoreManager;
  gossip!: Gossip;
  front!: Front;
  /** True while the store thread is paused and the mqtt thread keeps running. */
  isStorePaused = false;
  /** Rings between the threads. */
  #toStore: [from: number, frame: Buffer][] = [];
  #toFront: [to: number, frame: Buffer][] = [];
  #peers = new Set<number>();
  #isReplaced = false;
  readonly #journalLimits: Partial<JournalLimits>;
  readonly #commitDelayMs: number;
  #nextTickMs = 0;
  #nextManagerMs = 0;
  #ticks = 0;

  constructor(world: SessionWorld, node: SimNode) {
    this.world = world;
    this.node = node;
    this.name = node.label;
    this.random = world.random.fork(node.label);
    this.disk = new NodeDisk(this.random.fork('disk'));
    // Each node has its own limits, and none of them may affect the replicated state.
    this.limits = {
      queueMessagesMax: this.random.pick([100_000, 1_000_000]),
      queueBytesMax: this.random.pick([2 ** 30, 2 ** 40]),
      queueDropPolicy: this.random.pick(['newest', 'oldest']),
    };
    // The clients here are few, so only the longer delays make many pauses.
    this.#commitDelayMs = this.random.fork('pacer').pick([0, 2, 20, 50]);
    const random = this.random.fork('journal');
    this.#journalLimits = {
      recordsBytes: random.pick([4000, 30_000, 300_000]),
      tailsBytes: random.pick([3000, 100_000]),
      tailBytesMax: random.pick([1500, 100_000]),
      stepBytes: random.pick([1, 2000]),
    };
  }

  start(): void {
    try {
      this.#begin();
    } catch (error) {
      if (!(error instanceof Killed)) throw error;
      this.disk.crash();
      this.world.note(this.node.label, 'dies while it starts');
      this.world.revive(this);
    }
  }

  #begin(): void {
    const { world, node, random } = this;
    const env: Env & ClusterEnv = {
      clock: {
        wallMs: () => node.clock.wallMs(),
        clusterMs: () => node.clock.wallMs(),
        monotonicMs: () => node.clock.monotonicMs(),
      },
      random: random.fork(`life ${node.incarnation + 1}`),
      log: { debug() {}, info() {}, warn() {}, error() {} },
    };
    this.#toStore = [];
    this.#toFront = [];
    this.#peers = new Set();
    this.isStorePaused = false;
    this.gossip = new Gossip(env.random, node.incarnation + 1, node.index);
    this.ranges = new StoreRanges({
      engine: this.disk,
      env,
      rings: NO_RINGS,
      isLone: false,
      tuning: {
        ...world.settings.tuning,
        journalLimits: this.#journalLimits,
        commitDelayMs: this.#commitDelayMs,
      },
      nowMs: () => node.clock.wallMs(),
      limits: { inbox: this.limits, retain: { messagesMax: 1_000_000, bytesMax: 2 ** 40 } },
      hashKeys: hashKeys(random.u32()),
      mqttPeers: [PEER.MQTT],
      matchPeer: PEER.MATCH,
      send: (peer, bytes, start, end) => {
        this.#toFront.push([peer, Buffer.from(bytes.subarray(start, end))]);
        return true;
      },
      congested: () => false,
      sendFrame: (store, frame) => {
        const to = world.nodeOf(store);
        if (to !== undefined)
          this.#post(to, { kind: 'frame', from: this.ranges.raft.id, bytes: frame.slice() });
      },
      writeBarrierWire: this.#writeBarrierWire,
      flush: () => undefined,
      isGone: store => this.manager.statuses.isGone(store),
      clusterView: () => this.manager.statuses.view(),
    });
    const { groupMessages } = this.ranges.inbox.memory;
    const { onReturned } = groupMessages;
    groupMessages.onReturned = client => {
      world.returned(client.clientId);
      onReturned!(client);
    };
    const { raft, attempts } = this.ranges;
    const { bootstrapped } = this.disk;
    world.named(raft.id, node);
    this.manager = new StoreManager({
      store: raft,
      env,
      loadOf: () => ({ ...NO_HINTS, ...attempts.load.of(0) }),
      status: {
        host: this.gossip.host,
        name: this.name,
        cores: 4,
        node: 0,
        thread: 0,
        zone: '',
        draining: false,
        isFull: false,
        services: SERVICES,
        version: this.version,
      },
      get services() {
        return SERVICES.filter(service => !bootstrapped.has(service)).map(wholeService);
      },
      publish: changes => {
        for (const { key, bytes } of changes) this.gossip.put(key, bytes);
      },
    });
    attempts.serve(raft, {
      outcome: (session, sequence, outcome) => this.manager.outcome(session, sequence, outcome),
      changed: () => {
        for (const { rangeId, isLeader, raft, descriptor } of this.replicas)
          if (isLeader) world.leads(rangeId, descriptor!.service, raft.term, node.label);
        this.#nextManagerMs = Math.min(this.#nextManagerMs, env.clock.monotonicMs() + 20);
      },
    });
    this.manager.rules = world.settings.rules;
    this.manager.isSettled = node.index < world.settings.stores && !this.#isReplaced;
    this.gossip.onEntry = (key, bytes) => this.manager.statuses.applyEntry(key, bytes);
    this.front = new Front(this, env, (from, frame) => this.#toStore.push([from, frame]));
    this.#nextTickMs = env.clock.monotonicMs() + random.between(0, TICK_MS);
    this.#nextManagerMs = this.#nextTickMs;
    node.start(this);
    world.note(node.label, 'starts');
    this.#run(() => undefined);
  }

  crash(): void {
    if (!this.node.isUp) return;
    this.node.kill();
    this.disk.crash();
    this.front.died();
    this.world.note(this.node.label, 'crashes');
  }

  /** Gives a node that is down an empty disk. */
  replaceDisk(): void {
    this.disk = new NodeDisk(this.random.fork(`disk ${this.node.incarnation}`));
    this.#isReplaced = true;
  }

  get replicas(): readonly Replica[] {
    return [...this.ranges.raft.replicas];
  }

  readonly #writeBarrierWire: WriteBarrierWire = {
    peers: () => this.#peers,
    request: (peer, round) => this.#toPeer(peer, { kind: 'fence', from: this.#peer, round }),
    respond: (peer, round, marks) => this.#toPeer(peer, { kind: 'fenced', from: this.#peer, round, marks }),
  };

  /** The peer number of this store. A write barrier uses 0 for its own store. */
  get #peer(): number {
    return this.node.index + 1;
  }

  #toPeer(peer: number, parcel: Parcel): void {
    this.#post(this.world.network.nodes[peer - 1]!, parcel);
  }

  #post(to: SimNode, parcel: Parcel): void {
    const bytes = parcel.kind === 'frame' ? Math.min(parcel.bytes.length, FRAME_BYTES_MAX) : 100;
    this.world.network.send(this.node, to.address, 'datagram', parcel, bytes);
  }

  receive(payload: unknown): void {
    this.#run(() => this.#take(payload as Parcel));
  }

  #take(parcel: Parcel): void {
    const { writeBarrier, raft } = this.ranges;
    if (parcel.kind === 'frame') lend(parcel.bytes, bytes => raft.step(parcel.from, bytes));
    else if (parcel.kind === 'gossip') this.gossip.hear(parcel.entries);
    else if (parcel.kind === 'fence') writeBarrier.onRequest(parcel.from, parcel.round);
    else if (parcel.kind === 'fenced') writeBarrier.onResponse(parcel.from, parcel.round, parcel.marks);
    else if (parcel.kind === 'match') parcel.run();
    else this.front.packet(parcel.link, parcel.packet);
  }

  unreachable(): void {}

  nextWakeMs(): number {
    const pauseEndsMs = this.isStorePaused ? Number.POSITIVE_INFINITY : this.ranges.raft.pacer.dueMs;
    return Math.min(this.#nextTickMs, this.#nextManagerMs, pauseEndsMs);
  }

  wake(): void {
    this.#run(() => {
      const nowMs = this.node.clock.monotonicMs();
      if (nowMs >= this.#nextTickMs) this.#tick(nowMs);
      if (nowMs >= this.#nextManagerMs) this.#manage(nowMs);
    });
  }

  #tick(nowMs: number): void {
    this.#nextTickMs = nowMs + TICK_MS;
    this.front.tick();
    if (this.isStorePaused) return;
    this.ranges.raft.tick();
    this.ranges.tick();
    if (++this.#ticks % 10 === 0) this.ranges.second();
  }

  #manage(nowMs: number): void {
    this.#nextManagerMs = nowMs + MANAGER_MS;
    this.gossip.beat();
    const hosts = this.gossip.hostsAlive(nowMs);
    const peers = new Set([...hosts].map(host => Math.floor(host / 1000) + 1));
    peers.delete(this.#peer);
    for (const peer of this.#peers) if (!peers.has(peer)) this.ranges.writeBarrier.lost(peer);
    this.#peers = peers;
    // A node that joins later has seeds, and waits for them longer than any cut lasts here
    // (node/cluster/bootstrap-gate.ts).
    if (peers.size > 0) this.manager.isSettled = true;
    this.manager.statuses.setHosts(hosts);
    this.manager.tick();
    for (const { replicas } of this.manager.statuses.view().stores)
      for (const replica of replicas)
        if (isEstablished(replica)) this.disk.bootstrapped.add(replica.boundary.start[0]!);
    for (const { node } of this.random.sample(this.world.stores, 2))
      if (node !== this.node) this.#post(node, { kind: 'gossip', entries: this.gossip.all() });
  }

  /** Runs `work`, and then turns of both threads until neither has anything left to do. */
  #run(work: () => void): void {
    try {
      work();
      this.front.turn();
      if (!this.isStorePaused) this.#turns();
    } catch (error) {
      if (!(error instanceof Killed)) throw error;
      this.crash();
      this.world.revive(this);
    }
    this.node.settle();
  }

  #turns(): void {
    do {
      const frames = this.#toStore;
      this.#toStore = [];
      for (const [from, frame] of frames) this.ranges.handle(from, frame, 0, frame.length);
      this.ranges.turn();
      const answers = this.#toFront;
      this.#toFront = [];
      for (const [to, answer] of answers) this.front.frame(to, answer);
      this.front.turn();
    } while (this.ranges.pending || this.#toStore.length > 0);
  }

  /** Resumes the store thread. */
  goOn(): void {
    if (!this.isStorePaused) return;
    this.isStorePaused = false;
    this.world.note(this.node.label, 'its store thread goes on');
    if (this.node.isUp) this.#run(() => undefined);
  }
}
