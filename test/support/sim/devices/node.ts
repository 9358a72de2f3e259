import { limitsInForce } from '../../../../src/broker/config/limits.js';
import { configSchema } from '../../../../src/broker/config/schema.js';
import { Shard } from '../../../../src/broker/mqtt/shard.js';
import { INTEREST_TICK_MS, SILENT_TICKS } from '../../../../src/broker/routes/interest.js';
import { Origin } from '../../../../src/broker/routes/origin.js';
import { RoutesService } from '../../../../src/broker/routes/service.js';
import { dueSince } from '../../../../src/broker/session-dict/deferred-wills.js';
import type { SendBatch } from '../../../../src/broker/session-dict/links.js';
import { SessionDict } from '../../../../src/broker/session-dict/session-dict.js';
import { LinkSet, type LinkSetHandler } from '../../../../src/cluster/links/links.js';
import { DEFAULT_TIMING } from '../../../../src/cluster/underlay/timing.js';
import type { HostEvent } from '../../../../src/cluster/underlay/underlay.js';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import type { ClusterEnv, Env } from '../../../../src/common/base/env.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { TIMINGS } from '../../../../src/common/base/timings.js';
import {
  FRAME_VERSION,
  forStoreLinks,
  type HostList,
  MODULE,
  SOLE_THREAD,
} from '../../../../src/common/contract/hosts.js';
import {
  RetainedPrefixes,
  retainedPrefixesMemory,
} from '../../../../src/common/contract/retained-prefixes.js';
import { readLeftWills } from '../../../../src/common/contract/stop.js';
import { acceptAll, permitAll } from '../../../../src/common/plugin/plugin.js';
import { type HashKeys, hashKeys } from '../../../../src/common/topic/hash.js';
import { ClaimBatches } from '../../../../src/program/node/threads/claim-batches.js';
import {
  type StandaloneMemory,
  standaloneMemory,
  tablesOfShard,
} from '../../../../src/program/node/threads/standalone-memory.js';
import type { SimNode } from '../node.js';
import { PEER } from '../sessions/front.js';
import { fail } from '../underlay/checkers.js';
import { SimHost } from '../underlay/host.js';
import { SimServing } from './serving.js';
import { Disk, StoreThread } from './store.js';
import { dial, Pipe, TRUSTING } from './tcp.js';
import { Thread } from './thread.js';
import type { DeviceWorld } from './world.js';

const TICK_MS = 100;
const BYTES_MAX = 1 << 26;
/** The overlay brings a host's ports and services within this time after the underlay has listed it. */
const ANNOUNCED_MS_MAX = 500;
const { features, limits: configured } = configSchema.parse({});
const limits = limitsInForce(configured);

/** The numbers of a node's mqtt threads and stores. */
export interface Shape {
  readonly mqtt: number;
  readonly stores: number;
}

/**
 * One process of a whole node: the product's underlay, session dictionary, mqtt, match and store threads, and their links.
 * The only node of a world is standalone.
 */
export class WholeNode {
  readonly world: DeviceWorld;
  readonly node: SimNode;
  readonly id: number;
  readonly env: Env & ClusterEnv;
  readonly keys: HashKeys;
  readonly counters = new CounterBlock();
  /** The threads by their peer numbers, which also serve as the ports of their links. `PEER` names the first of each kind. */
  readonly threads: readonly Thread[];
  readonly mqttPeers: readonly number[];
  readonly storePeers: readonly number[];
  readonly retainedPrefixes: RetainedPrefixes;
  /** Undefined in a cluster. */
  readonly standalone: StandaloneMemory | undefined;
  readonly linkSets = new Map<number, LinkSet>();
  readonly host: SimHost;
  readonly dict: SessionDict;
  readonly mqtt: readonly { readonly thread: Thread; readonly shard: Shard }[];
  readonly stores: readonly StoreThread[];
  /** Undefined on a standalone node. */
  readonly serving: SimServing | undefined;
  readonly #routes: RoutesService;
  /** The numbers of the other hosts that the threads know. Their further stores have the following numbers. */
  readonly #numbers = new Map<WholeNode, number>();
  #newest = 0;
  #hasOpenWills = false;

  /** A node that restarts has the `disks` of its last process. */
  constructor(world: DeviceWorld, node: SimNode, disks: readonly Disk[] = []) {
    const random = world.random.fork(`${node.label}${'+'.repeat(node.incarnation)}`);
    const { mqtt, stores } = world.settings.shapes?.[node.index] ?? { mqtt: 1, stores: 1 };
    const peers = Array.from({ length: 2 + mqtt + stores }, (_, peer) => peer);
    this.world = world;
    this.node = node;
    this.id = 1 + random.u32();
    this.keys = hashKeys(random.u32());
    this.threads = peers.map(() => new Thread(world.time, node, world.delays));
    this.mqttPeers = [PEER.MQTT, ...peers.slice(PEER.STORE + 1, PEER.STORE + mqtt)];
    this.storePeers = [PEER.STORE, ...peers.slice(PEER.STORE + mqtt)];
    this.standalone = world.size === 1 ? standaloneMemory(mqtt, stores, 1) : undefined;
    this.retainedPrefixes = new RetainedPrefixes(retainedPrefixesMemory(), this.keys, world.size > 1);
    this.host = this.#openUnderlay();
    this.env = {
      clock: {
        wallMs: () => this.host.time.nowMs(),
        clusterMs: () => this.host.time.nowMs(),
        monotonicMs: () => node.clock.monotonicMs(),
      },
      random,
      log: { debug() {}, info() {}, warn() {}, error: (_, message) => fail(message) },
    };
    this.dict = this.#openDict();
    this.#routes = this.#openRoutes();
    this.mqtt = this.mqttPeers.map((peer, at) => ({
      thread: this.threads[peer]!,
      shard: this.#openShard(at),
    }));
    this.stores = this.storePeers.map(
      (_, at) => new StoreThread(this, at, disks[at] ?? new Disk(random.fork('disk'))),
    );
    this.serving = this.standalone ? undefined : new SimServing(this);
  }

  get shard(): Shard {
    return this.mqtt[0]!.shard;
  }

  get store(): StoreThread {
    return this.stores[0]!;
  }

  /** True once a real node would open its listeners. */
  get isReady(): boolean {
    return this.#routes.isReady && this.#hasStores && !this.#hasOpenWills;
  }

  get #hasStores(): boolean {
    return this.stores.every(({ ranges }) => ranges.isStored);
  }

  /** Publishes the wills that the crash of a standalone node has left, as src/program/node/stop/previous-stop.ts does. */
  #publishOpenWills(): void {
    const { dict, env, store } = this;
    const thread = this.threads[PEER.MAIN]!;
    const when = (isDue: () => boolean, run: () => void): void =>
      isDue() ? run() : void thread.after(TICK_MS, () => when(isDue, run));
    const finish = () => {
      store.thread.post(() => store.ranges.retain.deleteListedWills());
      this.#hasOpenWills = false;
    };
    this.#hasOpenWills = true;
    when(
      () => this.#routes.isReady && this.#hasStores,
      () => {
        const wills = readLeftWills(new ByteReader(store.ranges.retain.listOpenWills()));
        this.#join(dict);
        dict.adopt(
          wills.map(({ key, message }) => ({ key, message: dueSince(message, env.clock.clusterMs()) })),
          0,
        );
        when(() => dict.unpublishedCount === 0, finish);
      },
    );
  }

  start(seed: WholeNode): void {
    this.node.start(this.host);
    this.host.machine.setSeeds([seed.node.address]);
    this.host.obey();
    this.node.settle();
    if (this.standalone && this.world.isFormed) this.#publishOpenWills();
  }

  kill(): void {
    this.node.kill();
    for (const thread of this.threads) thread.kill();
    for (const { disk } of this.stores) disk.crash();
  }

  resume(): void {
    this.node.resume();
    for (const thread of this.world.random.sample(this.threads, this.threads.length)) thread.schedule();
  }

  /** Returns the function with which the thread `from` writes to the rings of the others. */
  ringsOf(from: number) {
    return (to: number, bytes: Uint8Array, start: number, end: number): boolean => {
      const frame = Buffer.from(bytes.subarray(start, end));
      const thread = this.threads[to]!;
      this.threads[from]!.postTo(thread, () => thread.onFrame(from, frame, 0, frame.length));
      return true;
    };
  }

  /** Returns undefined on a standalone node. */
  openLinks(peer: number, shard: number, handler: LinkSetHandler): LinkSet | undefined {
    if (this.standalone) return undefined;
    const { world, env, counters } = this;
    const thread = this.threads[peer]!;
    const linkSet = new LinkSet({
      env,
      shard,
      handler,
      counters,
      hosts: this.#hostListOf(peer),
      prover: TRUSTING,
      schedule: thread.schedule,
      bytesMax: BYTES_MAX,
      dialer: {
        dial: (address, port, opener) => {
          const to = world.nodes.find(({ node }) => node.address === address)!;
          return dial(world.network, thread, to.threads[port]!, to.linkSets.get(port)!, opener);
        },
      },
    });
    this.linkSets.set(peer, linkSet);
    thread.every(TICK_MS, () => linkSet.tick());
    return linkSet;
  }

  // -- Membership ----------------------------------------------------------------------------------------------

  #openUnderlay(): SimHost {
    const { id, node, world } = this;
    const options = {
      id,
      name: node.label,
      address: node.address,
      version: '0.4.0',
      environment: '',
      timing: DEFAULT_TIMING,
    };
    const sink = {
      event: (_: SimHost, event: HostEvent) => this.#onHostEvent(event),
      fault: (_: SimHost, words: string) => fail(words),
    };
    return new SimHost(world.network, node, options, sink, {
      isStrict: false,
      isEncoded: false,
      upper: undefined,
    });
  }

  get members(): ReadonlySet<number> {
    return new Set(this.host.machine.hosts().map(({ record }) => record.id));
  }

  #onHostEvent(event: HostEvent): void {
    if (event.kind !== 'joined' && event.kind !== 'gone') return;
    const other = this.world.processes.get(event.host.id)!;
    if (other.node === this.node) return;
    if (event.kind === 'gone') {
      this.world.givenUp.push([this.node.index, other.node.index]);
      this.#numbers.delete(other);
      this.#tellThreads();
      return this.dict.gone(other.id, true);
    }
    this.threads[PEER.MAIN]!.after(this.world.random.between(0, ANNOUNCED_MS_MAX), () => {
      if (!this.members.has(other.id) || this.#numbers.has(other)) return;
      this.#numbers.set(other, this.#newest + 1);
      this.#newest += other.stores.length;
      this.#tellThreads();
    });
  }

  /** True while the announcements of a member do not arrive. TCP's back-off makes that outlast a cut. */
  get missesAnnouncements(): boolean {
    return [...this.#routes.interest!.streams.values()].some(({ quietTicks }) => quietTicks >= SILENT_TICKS);
  }

  get hostList(): HostList {
    const hosts = [...this.#numbers].map(([{ id, node, mqttPeers, storePeers }, number]) => ({
      id,
      number,
      name: node.label,
      address: node.address,
      mqttPorts: mqttPeers,
      matchPort: PEER.MATCH,
      storePort: PEER.STORE,
      extra: storePeers.map((port, thread) => ({ port, thread, number: number + thread })).slice(1),
      modules: MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN,
      groups: [],
      frameVersion: FRAME_VERSION,
    }));
    return { kind: 'hosts', self: { id: this.id, name: this.node.label }, newest: this.#newest, hosts };
  }

  #hostListOf(peer: number): HostList {
    const store = this.storePeers.indexOf(peer);
    return store < 0 ? this.hostList : forStoreLinks(this.hostList, store);
  }

  #tellThreads(): void {
    const { hostList, threads } = this;
    this.dict.hosts(
      hostList.hosts.map(({ id }) => ({
        id,
        takesWills: true,
      })),
    );
    for (const [peer, linkSet] of this.linkSets) {
      const list = this.#hostListOf(peer);
      threads[peer]!.post(() => linkSet.hosts(list));
    }
    threads[PEER.MATCH]!.post(() => this.#routes.hosts(hostList));
    for (const { thread, wire } of this.stores) thread.post(() => wire!.hosts(hostList));
  }

  // -- Threads -------------------------------------------------------------------------------------------------

  #openDict(): SessionDict {
    const thread = this.threads[PEER.MAIN]!;
    const dict = new SessionDict(this.ringsOf(PEER.MAIN));
    thread.onFrame = dict.onFrame.bind(dict);
    if (!this.standalone) this.#join(dict);
    return dict;
  }

  #join(dict: SessionDict): void {
    const thread = this.threads[PEER.MAIN]!;
    dict.join({
      ...this.env,
      self: this.id,
      publishers: this.mqttPeers,
      willBytesMax: BYTES_MAX,
      schedule: thread.schedule,
      sendBatch: this.#sendBatch,
    });
    thread.endTurn = () => dict.turn();
    thread.every(TICK_MS, () => dict.tick());
  }

  readonly #sendBatch: SendBatch = (host, batch, done) => {
    const { network, processes } = this.world;
    const other = processes.get(host)!;
    const [here, there] = [this.threads[PEER.MAIN]!, other.threads[PEER.MAIN]!];
    let isDone = false;
    const finish = (response?: Uint8Array) => {
      if (!isDone) done(response);
      isDone = true;
    };
    here.after(TIMINGS.claimWaitMs, finish);
    new Pipe(network, here, there).send(() => {
      const response = other.dict.receive(batch);
      new Pipe(network, there, here).send(() => finish(response));
    });
  };

  #openRoutes(): RoutesService {
    const { env, keys, counters } = this;
    const thread = this.threads[PEER.MATCH]!;
    const wire = this.openLinks(PEER.MATCH, SOLE_THREAD.MATCH, {
      onFrame: (peer, bytes, start, end) => routes.interest!.onFrame(peer, bytes, start, end),
      onLost: () => undefined,
      onReset: peer => routes.interest!.reset(peer),
      onDrained: peer => routes.interest!.drained(peer),
    });
    const routes: RoutesService = new RoutesService({
      keys,
      groupMembersMax: limits.sharedGroupMembersMax,
      shardPeers: this.mqttPeers,
      storePeers: [PEER.STORE],
      callIdSeed: 0,
      send: this.ringsOf(PEER.MATCH),
      cluster: wire && { env, counters, wire, origin: new Origin(this.id) },
    });
    thread.onFrame = routes.handleFrame.bind(routes);
    thread.endTurn = () => {
      routes.endTurn();
      wire?.flush();
      if (routes.isPending) thread.schedule();
    };
    if (wire) thread.every(INTEREST_TICK_MS, () => routes.interest!.tick());
    thread.every(1000, () => routes.tick());
    return routes;
  }

  #openShard(number: number): Shard {
    const { env, keys, counters, standalone, mqttPeers, storePeers } = this;
    const own = mqttPeers[number]!;
    const thread = this.threads[own]!;
    const wire = { send: this.ringsOf(own), publish: () => undefined, congested: false };
    const claims = new ClaimBatches({
      wire,
      main: PEER.MAIN,
      monotonicMs: env.clock.monotonicMs,
      schedule: thread.schedule,
      scheduleIn: ms => this.world.time.after(ms, thread.schedule),
    });
    const remote = this.openLinks(own, number, {
      onFrame: (peer, bytes, start, end) => shard.onFrame(peer, bytes, start, end),
      onLost: peer => shard.hostLost(peer),
      onReset: peer => shard.linkReset(peer),
      onDrained: peer => shard.onLinkDrained(peer),
      onDiscarded: (bytes, start, end) => shard.cluster!.egress.onDiscarded(bytes, start, end),
    });
    const shard: Shard = new Shard({
      env,
      limits: { ...limits, ...this.world.settings.limits },
      features: { ...features, ...this.world.settings.features },
      deviceTopics: this.world.settings.deviceTopics,
      counters,
      keys,
      remote,
      ...(standalone && tablesOfShard(standalone, keys, number)),
      retainedPrefixes: this.retainedPrefixes,
      links: {
        node: this.node.label,
        shard: number,
        shards: mqttPeers,
        isSole: standalone !== undefined && mqttPeers.length === 1,
        main: PEER.MAIN,
        routesPeer: PEER.MATCH,
        store: PEER.STORE,
        gateway:
          storePeers.length > 1 && mqttPeers.length > 1 ? storePeers[number % storePeers.length] : undefined,
        places: new Map(),
      },
      wire: standalone ? wire : claims,
      authenticator: this.world.settings.authenticator ?? acceptAll,
      authorizer: permitAll,
      observer: null,
      takeConnect: () => true,
      schedule: thread.schedule,
      setTimer: (ms, run) => thread.after(ms, run),
      afterPoll: run => thread.post(run),
    });
    thread.onFrame = shard.onFrame.bind(shard);
    thread.endTurn = () => {
      shard.flushTurn();
      remote?.flush();
      claims.turn();
    };
    thread.every(TICK_MS, () => shard.tick());
    return shard;
  }
}
