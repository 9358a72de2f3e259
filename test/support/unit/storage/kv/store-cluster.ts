import type { ClientCounters } from '../../../../../src/common/contract/stored-clients.js';
import type { ClusterView } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { OwnStatus } from '../../../../../src/storage/kv/balance/own-status.js';
import type { SnapshotEngine } from '../../../../../src/storage/kv/engine/engine.js';
import { TENANT_SERVICES } from '../../../../../src/storage/kv/keys.js';
import { NO_HINTS, wholeService } from '../../../../../src/storage/kv/kv.js';
import { type Descriptor, firstRange, ROLE } from '../../../../../src/storage/kv/replicated/descriptor.js';
import { RANGE_VERSION, RANGE_VERSION_MIN } from '../../../../../src/storage/kv/replicated/records.js';
import type { Replica } from '../../../../../src/storage/kv/replicated/replica.js';
import { stateSpans } from '../../../../../src/storage/kv/replicated/spans.js';
import { FullEngine } from './full-engine.js';
import { lend } from './lend.js';
import { serveOldFormats } from './old-formats.js';
import { type HarnessOptions, StoreHarness, TICK_MS } from './store-harness.js';

/** The limits are small, so that a store that was down needs a snapshot, and a few subscribers need several chunks. */
const TUNING = {
  limits: { logBytesMax: 4000, tailBytesMax: 500 },
  snapshots: { chunkBytesMax: 1000 },
  chunkSessions: 2,
};

/** The engines of the first stores, and the number of earlier clusters that have used them. */
interface Disks {
  readonly engines: readonly SnapshotEngine[];
  readonly run: number;
}

/** The store threads of some nodes, with a network between them that keeps order. */
export class StoreCluster {
  readonly stores: StoreHarness[] = [];
  /** Nothing goes to or from these. */
  readonly cutOff = new Set<number>();
  /** These report a full disk in the next `gossip`. */
  readonly full = new Set<number>();
  /** The next `gossip` has no status of these. */
  readonly unlisted = new Set<number>();
  /** Returns false for a frame that is to be lost. */
  passes: (from: number, to: number, frame: Uint8Array) => boolean = () => true;
  /** The statuses that all stores see. A test publishes them with `gossip`. */
  private view: ClusterView | undefined;
  private readonly frames: { readonly from: number; readonly to: number; readonly arrive: () => void }[] = [];

  private readonly commitDelayMs: number;
  private readonly disks: Disks;

  /**
   * These stores are the voters of the sessions and retained messages. Until their restart, they serve an old `version` as
   * the gateways of an older release did.
   */
  constructor(
    voters: number,
    version = RANGE_VERSION,
    commitDelayMs = 0,
    disks: Disks = { engines: [], run: 0 },
  ) {
    this.commitDelayMs = commitDelayMs;
    this.disks = disks;
    for (let index = 0; index < voters; index++) this.add();
    if (version < RANGE_VERSION_MIN) for (const { ranges } of this.stores) serveOldFormats(ranges, version);
    for (const service of TENANT_SERVICES) {
      const first = firstRange(wholeService(service), 0, { u32: () => service });
      const members = this.stores.map(({ ranges }, at) => ({
        replica: at + 1,
        store: ranges.raft.id,
        role: ROLE.VOTER,
      }));
      const descriptor: Descriptor = { ...first, version, members, nextReplica: voters + 1 };
      for (const { ranges } of this.stores) ranges.raft.bootstrap(descriptor);
    }
    this.until(() => this.stores.every(({ ranges }) => ranges.isStored && ranges.isLed));
  }

  /** One more store, which has nothing yet. */
  add(stored?: ClientCounters): StoreHarness {
    const index = this.stores.length;
    const { engines, run } = this.disks;
    const store = new StoreHarness(
      { engine: engines[index] ?? new FullEngine(), network: { ...this.networkOf(index), stored } },
      this.stores[0]?.nowMs ?? 1000 + 100_000 * run,
      1000 * (index + 1) + run,
    );
    this.stores.push(store);
    return store;
  }

  /** Fences know peers by numbers above 0. */
  private networkOf(from: number): NonNullable<HarnessOptions['network']> {
    const send = (to: number, arrive: () => void) => void this.frames.push({ from, to, arrive });
    return {
      sendFrame: (id, lent) => {
        const frame = lent.slice();
        const to = this.stores.findIndex(({ ranges }) => ranges.raft.id === id);
        const own = this.stores[from]?.ranges.raft.id;
        if (to >= 0 && own !== undefined && this.passes(from, to, frame))
          send(to, () => lend(frame, bytes => this.stores[to]!.ranges.raft.step(own, bytes)));
      },
      writeBarrierWire: {
        peers: () => [...this.stores.keys()].filter(to => to !== from).map(to => to + 1),
        request: (peer, round) =>
          send(peer - 1, () => this.stores[peer - 1]!.ranges.writeBarrier.onRequest(from + 1, round)),
        respond: (peer, round, marks) =>
          send(peer - 1, () => this.stores[peer - 1]!.ranges.writeBarrier.onResponse(from + 1, round, marks)),
      },
      tuning: { ...TUNING, commitDelayMs: this.commitDelayMs },
      clusterView: () => this.view,
    };
  }

  /** Tells all stores where the ranges are now. */
  gossip(): void {
    const loadOf = () => ({ ...NO_HINTS, writesPerSecond: 0, queriesPerSecond: 0, queryMicros: 0 });
    const stores = this.stores.map(({ ranges: { raft, inbox }, nowMs }, at) => ({
      store: raft.id,
      alive: !this.cutOff.has(at),
      isFull: this.full.has(at),
      capacityBytes: inbox.capacityGrants.publishedBytes,
      replicas: new OwnStatus({ loadOf }).of(raft.replicas, nowMs),
    }));
    this.view = { stores: stores.filter((_, at) => !this.unlisted.has(at)) } as unknown as ClusterView;
    this.pass(TICK_MS);
  }

  /** Delivers all frames and runs all turns, without advancing the clock. */
  settle(): void {
    for (let rounds = 0; rounds < 100_000; rounds++) {
      for (const store of this.stores) store.settle();
      const next = this.frames.shift();
      if (next === undefined) return;
      if (!this.cutOff.has(next.from) && !this.cutOff.has(next.to)) next.arrive();
    }
    throw new Error('the stores do not come to rest');
  }

  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += TICK_MS) {
      for (const store of this.stores) store.tick();
      this.settle();
    }
  }

  until(isDone: () => boolean, withinMs = 60_000): void {
    for (let passed = 0; !isDone(); passed += TICK_MS) {
      if (passed > withinMs) throw new Error('it does not come about');
      this.pass(TICK_MS);
    }
  }

  /** The process of a node ends, and the next one opens what is stored. */
  restart(index: number): void {
    this.stores[index]!.ranges.raft.close();
    this.stores[index] = this.stores[index]!.restarted();
  }

  /** Raises all ranges that have a leader, as the balancer `conversion` does. */
  convert(): void {
    for (const { ranges } of this.stores)
      for (const { rangeId, isLeader } of ranges.raft.replicas)
        if (isLeader) ranges.raft.raise(rangeId, RANGE_VERSION_MIN, 9, 1);
    this.settle();
  }

  /** Makes the store one that learns what the range has. */
  join(service: number, { ranges }: StoreHarness): void {
    const isThere = (): boolean =>
      this.replicasOf(service).some(replica =>
        replica?.descriptor?.members.some(({ store }) => store === ranges.raft.id),
      );
    for (let attempt = 1; !isThere(); attempt++) {
      const leader = this.replicasOf(service).findIndex(replica => replica?.isLeader);
      if (leader >= 0) {
        const { raft } = this.stores[leader]!.ranges;
        const { rangeId, descriptor } = this.replicasOf(service)[leader]!;
        const places = descriptor!.members.map(({ store, role }) => ({ store, role }));
        raft.configure(rangeId, 77, attempt, [...places, { store: ranges.raft.id, role: ROLE.LEARNER }]);
      }
      this.pass(1000);
    }
  }

  private replicasOf(service: number): (Replica | undefined)[] {
    return this.stores.map(({ ranges }) =>
      [...ranges.raft.replicas].find(({ descriptor }) => descriptor?.service === service),
    );
  }

  /** Returns each store's bytes of a service's range. */
  states(service: number): string[][] {
    return this.replicasOf(service).map((replica, index) => {
      const entries: string[] = [];
      for (const { start, end } of replica?.descriptor === undefined ? [] : stateSpans(replica.descriptor))
        this.stores[index]!.engine.scan(start, end, (key, value) => {
          entries.push(`${Buffer.from(key).toString('latin1')}=${Buffer.from(value).toString('latin1')}`);
          return true;
        });
      return entries;
    });
  }
}
