import type { Env } from '../../../src/base/env.js';
import { CounterBlock } from '../../../src/base/metrics.js';
import { TIMINGS } from '../../../src/base/timings.js';
import { configSchema } from '../../../src/config/schema.js';
import { FRAME_VERSION, type HostList, MODULE, SOLE_THREAD } from '../../../src/contract/hosts.js';
import { LinkSet, type LinkSetHandler } from '../../../src/links/links.js';
import { Shard } from '../../../src/mqtt/shard.js';
import { acceptAll, permitAll } from '../../../src/plugin/plugin.js';
import { INTEREST_TICK_MS, SILENT_TICKS } from '../../../src/routes/interest.js';
import { Origin } from '../../../src/routes/origin.js';
import { RoutesService } from '../../../src/routes/service.js';
import type { SendBatch } from '../../../src/session-dict/links.js';
import { SessionDict } from '../../../src/session-dict/session-dict.js';
import { type HashKeys, hashKeys } from '../../../src/topic/hash.js';
import { DEFAULT_TIMING } from '../../../src/underlay/timing.js';
import type { HostEvent } from '../../../src/underlay/underlay.js';
import type { SimNode } from '../node.js';
import { PEER } from '../sessions/front.js';
import { fail } from '../underlay/checkers.js';
import { SimHost } from '../underlay/host.js';
import { SimServing } from './serving.js';
import { StoreThread } from './store.js';
import { dial, Pipe, TRUSTING } from './tcp.js';
import { Thread } from './thread.js';
import type { DeviceWorld } from './world.js';

const TICK_MS = 100;
const BYTES_MAX = 1 << 26;
/** The overlay brings a host's ports and services within this time after the underlay has listed it. */
const ANNOUNCED_MS_MAX = 500;
const { limits, features } = configSchema.parse({});

/** A whole node: the product's underlay, session dictionary, mqtt, match and store threads, and their links. */
export class WholeNode {
  readonly world: DeviceWorld;
  readonly node: SimNode;
  readonly id: number;
  readonly env: Env;
  readonly keys: HashKeys;
  readonly counters = new CounterBlock();
  /** The threads by their peer numbers, which also serve as the ports of their links. */
  readonly threads: readonly Thread[];
  readonly linkSets = new Map<number, LinkSet>();
  readonly host: SimHost;
  readonly dict: SessionDict;
  readonly shard: Shard;
  readonly store: StoreThread;
  readonly serving: SimServing;
  readonly #routes: RoutesService;
  /** The numbers of the other hosts that the threads know. */
  readonly #numbers = new Map<WholeNode, number>();
  #newest = 0;

  constructor(world: DeviceWorld, node: SimNode) {
    const random = world.random.fork(node.label);
    this.world = world;
    this.node = node;
    this.id = 1 + random.u32();
    this.keys = hashKeys(random.u32());
    this.threads = Array.from({ length: 4 }, () => new Thread(world.time, node));
    this.host = this.#openUnderlay();
    this.env = {
      clock: { wallMs: () => this.host.time.nowMs(), monotonicMs: () => node.clock.monotonicMs() },
      random,
      log: { debug() {}, info() {}, warn() {}, error: (_, message) => fail(message) },
    };
    this.dict = this.#openDict();
    this.#routes = this.#openRoutes();
    this.shard = this.#openShard();
    this.store = new StoreThread(this);
    this.serving = new SimServing(this);
  }

  start(seed: WholeNode): void {
    this.node.start(this.host);
    this.host.machine.setSeeds([seed.node.address]);
    this.host.obey();
    this.node.settle();
  }

  resume(): void {
    this.node.resume();
    for (const thread of this.world.random.sample(this.threads, this.threads.length)) thread.schedule();
  }

  /** Returns the function with which the thread `from` writes to the rings of the others. */
  ringsOf(from: number) {
    return (to: number, bytes: Uint8Array, start: number, end: number): boolean => {
      const frame = Buffer.from(bytes.subarray(start, end));
      this.threads[from]!.postTo(this.threads[to]!, () => {
        if (to === PEER.MAIN) this.dict.onFrame(from, frame, 0, frame.length);
        else if (to === PEER.MQTT) this.shard.onFrame(from, frame, 0, frame.length);
        else if (to === PEER.MATCH) this.#routes.handleFrame(from, frame, 0, frame.length);
        else this.store.ranges.handle(from, frame, 0, frame.length);
      });
      return true;
    };
  }

  openLinks(peer: number, shard: number, handler: LinkSetHandler): LinkSet {
    const { world, env, counters } = this;
    const thread = this.threads[peer]!;
    const linkSet = new LinkSet({
      env,
      shard,
      handler,
      counters,
      hosts: this.hostList,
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
    const other = this.world.nodes.find(({ id }) => id === event.host.id)!;
    if (other === this) return;
    if (event.kind === 'gone') {
      this.#numbers.delete(other);
      this.#tellThreads();
      return this.dict.gone(other.id, true);
    }
    this.threads[PEER.MAIN]!.after(this.world.random.between(0, ANNOUNCED_MS_MAX), () => {
      if (!this.members.has(other.id) || this.#numbers.has(other)) return;
      this.#numbers.set(other, ++this.#newest);
      this.#tellThreads();
    });
  }

  /** True while the announcements of a member do not arrive. TCP's back-off makes that outlast a cut. */
  get missesAnnouncements(): boolean {
    return [...this.#routes.interest!.streams.values()].some(({ quietTicks }) => quietTicks >= SILENT_TICKS);
  }

  get hostList(): HostList {
    const hosts = [...this.#numbers].map(([{ id, node }, number]) => ({
      id,
      number,
      name: node.label,
      address: node.address,
      mqttPorts: [PEER.MQTT],
      matchPort: PEER.MATCH,
      storePort: PEER.STORE,
      modules: MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN,
      groups: [],
      frameVersion: FRAME_VERSION,
    }));
    return { kind: 'hosts', self: { id: this.id, name: this.node.label }, newest: this.#newest, hosts };
  }

  #tellThreads(): void {
    const { hostList, threads } = this;
    this.dict.hosts(
      hostList.hosts.map(({ id }) => ({
        id,
        takesWills: true,
        answersChecks: true,
        defersWills: true,
        finishesStops: true,
      })),
    );
    for (const [peer, linkSet] of this.linkSets) threads[peer]!.post(() => linkSet.hosts(hostList));
    threads[PEER.MATCH]!.post(() => this.#routes.hosts(hostList));
    threads[PEER.STORE]!.post(() => this.store.wire.hosts(hostList));
  }

  // -- Threads -------------------------------------------------------------------------------------------------

  #openDict(): SessionDict {
    const thread = this.threads[PEER.MAIN]!;
    const dict = new SessionDict(this.ringsOf(PEER.MAIN));
    dict.join({
      ...this.env,
      self: this.id,
      publishers: [PEER.MQTT],
      willBytesMax: BYTES_MAX,
      schedule: thread.schedule,
      sendBatch: this.#sendBatch,
    });
    thread.endTurn = () => dict.turn();
    thread.every(TICK_MS, () => dict.tick());
    return dict;
  }

  readonly #sendBatch: SendBatch = (host, batch, done) => {
    const { network, nodes } = this.world;
    const other = nodes.find(({ id }) => id === host)!;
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
      shardPeers: [PEER.MQTT],
      storePeers: [PEER.STORE],
      callIdSeed: 0,
      send: this.ringsOf(PEER.MATCH),
      cluster: { env, counters, wire, origin: new Origin(this.id) },
    });
    thread.endTurn = () => {
      routes.endTurn();
      wire.flush();
      if (routes.isPending) thread.schedule();
    };
    thread.every(INTEREST_TICK_MS, () => routes.interest!.tick());
    thread.every(1000, () => routes.tick());
    return routes;
  }

  #openShard(): Shard {
    const { env, keys, counters } = this;
    const thread = this.threads[PEER.MQTT]!;
    const remote = this.openLinks(PEER.MQTT, 0, {
      onFrame: (peer, bytes, start, end) => shard.onFrame(peer, bytes, start, end),
      onLost: peer => shard.hostLost(peer),
      onReset: peer => shard.linkReset(peer),
      onDrained: peer => shard.onLinkDrained(peer),
    });
    const shard: Shard = new Shard({
      env,
      limits: { ...limits, ...this.world.settings.limits },
      features: { ...features, ...this.world.settings.features },
      deviceTopics: this.world.settings.deviceTopics,
      counters,
      keys,
      remote,
      links: {
        node: this.node.label,
        shard: 0,
        shards: [PEER.MQTT],
        main: PEER.MAIN,
        routesPeer: PEER.MATCH,
        store: PEER.STORE,
        places: new Map(),
      },
      wire: { send: this.ringsOf(PEER.MQTT), publish: () => undefined, congested: false },
      authenticator: this.world.settings.authenticator ?? acceptAll,
      authorizer: permitAll,
      observer: null,
      takeConnect: () => true,
      schedule: thread.schedule,
      setTimer: (ms, run) => thread.after(ms, run),
      afterPoll: run => thread.post(run),
    });
    thread.endTurn = () => {
      shard.flushTurn();
      remote.flush();
    };
    thread.every(TICK_MS, () => shard.tick());
    return shard;
  }
}
