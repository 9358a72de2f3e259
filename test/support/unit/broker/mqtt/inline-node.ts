/**
 * A whole node in one thread, without sockets and clocks: real mqtt shards, the real match thread's and store thread's
 * work with a database in memory, the real session directory, over the real rings of an InlineMesh. Nothing happens unless
 * `pump` or `turn` is called, so a scenario runs the same way each time; `turn` in any order is any schedule that threads
 * could have.
 *
 * Mesh: main 0, mqtt shards 1…n, match n + 1, store n + 2, as in a node.
 */

import type { Features, Limits } from '../../../../../src/broker/config/limits.js';
import { limitsInForce } from '../../../../../src/broker/config/limits.js';
import { configSchema } from '../../../../../src/broker/config/schema.js';
import { Admission, admissionMemory } from '../../../../../src/broker/mqtt/connection/admission.js';
import type { Remote } from '../../../../../src/broker/mqtt/peers/remote.js';
import { Shard } from '../../../../../src/broker/mqtt/shard.js';
import { RoutesService } from '../../../../../src/broker/routes/service.js';
import { SessionDict } from '../../../../../src/broker/session-dict/session-dict.js';
import { admissionTablesMemory } from '../../../../../src/broker/tenants/admissions.js';
import { UsageExchange } from '../../../../../src/broker/tenants/exchange.js';
import type { ReceiveMemory } from '../../../../../src/broker/transport/receive-memory.js';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { CONNECTION_ERROR } from '../../../../../src/common/base/connection-error.js';
import { ShoalError } from '../../../../../src/common/base/errors.js';
import { CounterBlock, DROPS } from '../../../../../src/common/base/metrics.js';
import { QUEUE_LIMITS } from '../../../../../src/common/base/queue-limits.js';
import { DISK_FULL, OP, STATUS } from '../../../../../src/common/contract/contract.js';
import type { FillingQueue } from '../../../../../src/common/contract/events.js';
import {
  RetainedPrefixes,
  retainedPrefixesMemory,
} from '../../../../../src/common/contract/retained-prefixes.js';
import type { OfflineReport } from '../../../../../src/common/contract/shortages.js';
import type { NodeStop } from '../../../../../src/common/contract/stop.js';
import type { GuardedIntercept } from '../../../../../src/common/plugin/guard.js';
import {
  type Authenticator,
  type Authorizer,
  acceptAll,
  type Hooks,
  type Observer,
  permitAll,
} from '../../../../../src/common/plugin/plugin.js';
import { type HashKeys, hashKeys } from '../../../../../src/common/topic/hash.js';
import {
  forgetShard,
  forgetStore,
  type StandaloneMemory,
  standaloneMemory,
  tablesOfShard,
  tablesOfStore,
} from '../../../../../src/program/node/threads/standalone-memory.js';
import { markRings } from '../../../../../src/program/node/threads/store-mesh.js';
import { StoredUsage } from '../../../../../src/program/node/threads/stored-usage.js';
import type { InboxServiceOptions } from '../../../../../src/storage/inbox/service/service.js';
import type { FrameSender } from '../../../../../src/storage/kv/coprocessor/frame-batch.js';
import type { KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { TENANT_SERVICES } from '../../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../../src/storage/kv/kv.js';
import { firstRange } from '../../../../../src/storage/kv/replicated/descriptor.js';
import { StoreRanges } from '../../../../../src/storage/store/store.js';
import { InlineMesh } from '../../common/rings/inline-mesh.js';
import type { FakeSocket } from './fake-socket.js';

const DEFAULTS = configSchema.parse({});
const NODE = 'node-a';
const MAIN = 0;
const HASH_SEED = 7;
const TICK_MS = 100;
const HOUR_MS = 3_600_000;
const BRINGS_MESSAGES: ReadonlySet<number> = new Set([OP.INBOX_INSERT, OP.RETAIN_SET, OP.RETAIN_BATCH]);
const OPENING_TURNS_MAX = 16;
const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };
const NO_NODES = { peers: () => [], request: () => undefined, respond: () => undefined };

export interface BrokerOptions {
  readonly shards?: number;
  /** The hash keys of the mqtt threads and the match thread. */
  readonly keys?: HashKeys;
  readonly limits?: Partial<Limits> & {
    retainedMessagesMax?: number;
    retainedBytesMax?: number;
    sharedGroupMembersMax?: number;
    connectRatePerSecondMax?: number;
  };
  readonly features?: Partial<Features>;
  readonly deviceTopics?: readonly string[];
  readonly memoryBytes?: number;
  readonly serverReference?: string;
  readonly authenticator?: Authenticator;
  readonly authorizer?: Authorizer;
  readonly observer?: Observer;
  readonly intercept?: GuardedIntercept;
  readonly tenantHooks?: Pick<Hooks, 'tenants' | 'balancer'>;
  /** Frames that a turn handles; 1 makes each delivery a step of its own. */
  readonly pollFramesMax?: number;
  readonly ringBytes?: number;
  /** A message for more sessions than this is stored in chunks. */
  readonly chunkSessions?: number | undefined;
  /** The first shard's links to other nodes. */
  readonly remote?: Remote;
  /** Gives the shards no tables in shared memory, so that they ask the directory and the store. `remote` implies it. */
  readonly isInCluster?: boolean;
  /** Starts the store without ranges, as in a cluster. `found` then bootstraps them. */
  readonly isWithoutRanges?: boolean;
  /** Without it, the store has no disk into which backlogs could grow. */
  readonly freeDiskBytes?: () => number;
  /** Gives the shards timers, which `pass` runs. Without them, delays below a tick are skipped. */
  readonly hasTimers?: boolean;
  /** Makes the shards wait for the event loop where they wait for input. */
  readonly hasRealSockets?: boolean;
  /** Lets an exception in a client's input end only that client, as in a real node. Otherwise it fails the test. */
  readonly containsErrors?: boolean;
  /** The wall clock at the start. */
  readonly wallMs?: number;
  /** The database of an earlier broker, and the state of its store's random generator. */
  readonly left?: { readonly engine: FillableEngine; readonly random: number };
  /** The record of a stop that has left sessions to this start. */
  readonly previousStop?: NodeStop | undefined;
}

/** A database that can be full. */
class FillableEngine extends MemoryEngine {
  isFull = false;

  override write(work: (writer: KvWriter) => void, durable: () => void): void {
    this.checkSpace();
    super.write(work, durable);
  }

  override writeUnflushed(work: (writer: KvWriter) => void): void {
    this.checkSpace();
    super.writeUnflushed(work);
  }

  private checkSpace(): void {
    if (this.isFull) throw new ShoalError('SHOAL_STORAGE_FULL', 'the test says so');
  }
}

/** Overwrites the input that was not kept, so that a stale reference to it fails a test. */
function spoil(received: ReceiveMemory): void {
  const { bytes, used } = received as unknown as { bytes: Buffer; used: number };
  bytes.fill(0xdb, used);
}

export class InlineNode {
  readonly options: BrokerOptions;
  readonly limits: Limits & {
    retainedMessagesMax: number;
    sharedGroupMembersMax: number;
    retainedBytesMax: number;
    connectRatePerSecondMax: number;
    connectionsMax: number;
  };
  readonly mesh: InlineMesh;
  readonly shards: Shard[] = [];
  readonly dict: SessionDict;
  readonly engine: FillableEngine;
  /** The lines that the shards have logged at the levels info and debug. */
  readonly log: Record<string, unknown>[] = [];
  /** The logged errors, which `close` expects to be empty. */
  readonly errors: unknown[] = [];
  readonly warnings: object[] = [];
  /** The store's latest report for the alarm `backlogs`. */
  filling: readonly FillingQueue[] = [];
  routesService: RoutesService;
  store: StoreRanges;
  /** False: the store refuses new messages, as it does when its disk is nearly full. */
  hasDiskSpace = true;
  wallMs = 1_700_000_000_000;
  monotonicMs = 1000;
  timers: { readonly dueMs: number; readonly run: () => void }[] = [];
  readonly usage = new UsageExchange({
    toThread: (shard, rows) => this.shards[Number(shard)].tenants.setOthers(rows),
    toNode: () => true,
  });
  private tenantsMemory: SharedArrayBuffer | undefined;
  private readonly storedUsage = new StoredUsage(report => this.usage.fromThread('store', report, false));
  private readonly count: number;
  private readonly admission: SharedArrayBuffer;
  private readonly standalone: StandaloneMemory;
  private readonly retainedFilter = retainedPrefixesMemory();
  private readonly dead = new Set<number>();
  /** Frames to threads that stand still. */
  private readonly held = new Map<number, { readonly from: number; readonly bytes: Buffer }[]>();
  private readonly storeCounters = new CounterBlock();
  /** Requests that the store got, by their ops. */
  readonly asked = new Map<number, number>();
  private later: (() => void)[] = [];
  private random = 1;
  onSessionEnded: InboxServiceOptions['onSessionEnded'];
  readonly offlineReports: OfflineReport[] = [];
  private incarnations = 0;
  protected storeRandom: number;
  private readonly clock = { wallMs: () => this.wallMs, monotonicMs: () => this.monotonicMs };

  constructor(options: BrokerOptions = {}) {
    this.options = options;
    this.wallMs = options.wallMs ?? this.wallMs;
    this.count = options.shards ?? 1;
    this.admission = admissionMemory(this.count);
    this.standalone = standaloneMemory(this.count, 1, 1);
    this.engine = options.left?.engine ?? new FillableEngine();
    this.random = this.storeRandom = options.left?.random ?? 1;
    const hasQueueLimits = QUEUE_LIMITS.some(key => options.limits?.[key] !== undefined);
    this.limits = {
      ...limitsInForce(DEFAULTS.limits),
      ...(hasQueueLimits && { connectedQueuesBytesMax: 0 }),
      ...((hasQueueLimits || options.limits?.connectionBufferBytesMax) && { burstBytesMax: 0 }),
      ...((hasQueueLimits || !options.freeDiskBytes) && {
        backlogAwaySecondsMax: 0,
        backlogWhileConnected: false,
      }),
      ...options.limits,
    };
    this.mesh = new InlineMesh(this.count + 3, {
      handlerOf: peer => (from, bytes, start, end) => this.onFrame(peer, from, bytes, start, end),
      onTurn: peer => this.onTurn(peer),
      ...(options.pollFramesMax === undefined ? {} : { pollFramesMax: options.pollFramesMax }),
      ...(options.ringBytes === undefined ? {} : { ringBytes: options.ringBytes }),
    });
    this.dict = new SessionDict(
      (peer, bytes, start, end) => void this.mesh.mesh(MAIN).send(peer, bytes, start, end),
    );
    for (let shard = 0; shard < this.count; shard++) this.shards.push(this.openShard(shard));
    this.routesService = this.openRoutes();
    this.store = this.openStore();
    this.begin();
  }

  get matchPeer(): number {
    return this.count + 1;
  }

  get storePeer(): number {
    return this.count + 2;
  }

  /** Mesh indexes of all threads. */
  get peers(): number[] {
    return Array.from({ length: this.count + 3 }, (_, peer) => peer);
  }

  private get mqttPeers(): number[] {
    return Array.from({ length: this.count }, (_, shard) => shard + 1);
  }

  // -- threads -----------------------------------------------------------------------------------------------

  private openShard(shard: number): Shard {
    const peer = shard + 1;
    const mesh = this.mesh.mesh(peer);
    const made = new Shard({
      env: {
        clock: { clusterMs: () => this.wallMs, monotonicMs: () => this.monotonicMs },
        random: { u32: () => (this.random = (Math.imul(this.random, 1664525) + 1013904223) >>> 0) },
        log: {
          debug: (fields, message) => this.log.push({ level: 'debug', message, ...fields }),
          info: (fields, message) => this.log.push({ level: 'info', message, ...fields }),
          warn: fields => this.warnings.push(fields),
          error: (fields, message) => {
            if (message === CONNECTION_ERROR && !this.options.containsErrors) throw fields.err;
            this.errors.push([message, fields]);
          },
        },
      },
      limits: this.limits,
      sharedUsage: new Admission(this.admission, shard, this.limits, () => 0n),
      features: { ...DEFAULTS.features, ...this.options.features },
      deviceTopics: this.options.deviceTopics,
      memoryBytes: this.options.memoryBytes,
      serverReference: this.options.serverReference,
      links: {
        node: NODE,
        shard,
        shards: Array.from({ length: this.count }, (_, index) => index + 1),
        main: MAIN,
        routesPeer: this.matchPeer,
        store: this.storePeer,
        places: new Map(),
      },
      wire: {
        send: (to, bytes, start, end) => mesh.send(to, bytes, start, end),
        publish: to => mesh.publish(to),
        isPeerBehind: to => mesh.isPeerBehind(to),
        get congested() {
          return mesh.congested;
        },
      },
      remote: shard === 0 ? this.options.remote : undefined,
      ...(!this.isInCluster && tablesOfShard(this.standalone, hashKeys(HASH_SEED), shard)),
      retainedPrefixes: this.openRetainedFilter(),
      counters: new CounterBlock(),
      keys: this.options.keys ?? hashKeys(HASH_SEED),
      authenticator: this.options.authenticator ?? acceptAll,
      authorizer: this.options.authorizer ?? permitAll,
      observer: this.options.observer ?? null,
      intercept: this.options.intercept ?? null,
      tenants: {
        hooks: this.options.tenantHooks,
        memory: (this.tenantsMemory ??= admissionTablesMemory(this.mqttPeers.length)),
        report: report => this.usage.fromThread(`${shard}`, report, true),
      },
      takeConnect: new Admission(
        this.admission,
        shard,
        this.limits,
        () => BigInt(Math.floor(this.monotonicMs)) * 1_000_000n,
      ).takeConnect,
      schedule: () => this.mesh.schedule(peer),
      setTimer: this.options.hasTimers
        ? (ms, run) => this.timers.push({ dueMs: this.monotonicMs + ms, run })
        : undefined,
      afterPoll: run => {
        if (this.options.hasRealSockets) return void setImmediate(setImmediate, run);
        this.later.push(() => this.shards[shard] === made && !this.dead.has(peer) && run());
        this.mesh.schedule(peer);
      },
    });
    mesh.onDrained = () => made.onDrained();
    return made;
  }

  private get isInCluster(): boolean {
    return this.options.remote !== undefined || this.options.isInCluster === true;
  }

  private openRetainedFilter(): RetainedPrefixes {
    return new RetainedPrefixes(this.retainedFilter, hashKeys(HASH_SEED), this.isInCluster);
  }

  private sendOf(peer: number): FrameSender {
    const mesh = this.mesh.mesh(peer);
    return (to, bytes, start, end) => !this.dead.has(peer) && mesh.send(to, bytes, start, end);
  }

  private openRoutes(): RoutesService {
    return new RoutesService({
      keys: this.options.keys ?? hashKeys(HASH_SEED),
      groupMembersMax: this.limits.sharedGroupMembersMax,
      shardPeers: this.mqttPeers,
      storePeers: [this.storePeer],
      send: this.sendOf(this.matchPeer),
      callIdSeed: ++this.incarnations,
    });
  }

  private openStore(): StoreRanges {
    const { retainedMessagesMax: messagesMax, retainedBytesMax: bytesMax } = this.limits;
    const mesh = this.mesh.mesh(this.storePeer);
    const u32 = () => (this.storeRandom = (Math.imul(this.storeRandom, 1_664_525) + 1_013_904_223) >>> 0);
    const store = new StoreRanges({
      engine: this.engine,
      env: {
        clock: this.clock,
        random: { u32 },
        log: { ...NO_LOG, warn: fields => this.warnings.push(fields) },
      },
      nowMs: () => Math.floor(this.wallMs),
      limits: { inbox: this.limits, retain: { messagesMax, bytesMax } },
      hashKeys: hashKeys(HASH_SEED),
      ...tablesOfStore(this.standalone, hashKeys(HASH_SEED), 0),
      retainedPrefixes: this.openRetainedFilter(),
      mqttPeers: this.mqttPeers,
      matchPeer: this.matchPeer,
      send: this.sendOf(this.storePeer),
      congested: to => mesh.port(to)?.congested ?? false,
      rings: { mark: () => markRings(mesh) },
      sendFrame: () => undefined,
      writeBarrierWire: NO_NODES,
      flush: () => undefined,
      isGone: () => false,
      previousStop: this.options.previousStop,
      freeDiskBytes: this.options.freeDiskBytes,
      onSessionEnded: (session, end) => this.onSessionEnded?.(session, end),
      onOfflineReport: report => void this.offlineReports.push(report),
      onFillingQueues: queues => void (this.filling = queues),
      tuning: { chunkSessions: this.options.chunkSessions },
      isLone: this.options.isWithoutRanges !== true,
    });
    for (let turns = 0; turns < OPENING_TURNS_MAX && store.raft.pending; turns++) store.turn();
    return store;
  }

  /** Lets the store load its ranges and announce their subscriptions. */
  private begin(): void {
    this.pump();
    this.store.tick();
    this.store.retain.countTenants();
    this.pump();
  }

  /** The cluster makes its first ranges. */
  found(differences: { readonly version?: number } = {}): void {
    const { raft } = this.store;
    for (const service of TENANT_SERVICES)
      raft.bootstrap({
        ...firstRange(wholeService(service), raft.id, { u32: () => service }),
        ...differences,
      });
    this.advance(TICK_MS);
  }

  /** The number of connections that have a client id or wait for one. The directory counts each id once. */
  get claims(): number {
    return this.shards.reduce((sum, { standaloneIds }) => sum + (standaloneIds?.size ?? 0), this.dict.size);
  }

  /** Persistent sessions that a connection has. */
  get attached(): number {
    return this.store.inbox.memory.attached.size;
  }

  private onFrame(peer: number, from: number, bytes: Buffer, start: number, end: number): void {
    if (this.dead.has(peer) || this.dead.has(from)) return;
    const held = this.held.get(peer);
    if (held !== undefined) held.push({ from, bytes: Buffer.from(bytes.subarray(start, end)) });
    else this.hand(peer, from, bytes, start, end);
  }

  private hand(peer: number, from: number, bytes: Buffer, start: number, end: number): void {
    if (peer === this.storePeer) this.asked.set(bytes[start]!, (this.asked.get(bytes[start]!) ?? 0) + 1);
    if (peer === MAIN) this.dict.onFrame(from, bytes, start, end);
    else if (peer <= this.count) this.shards[peer - 1]!.onFrame(from, bytes, start, end);
    else if (peer === this.matchPeer) this.routesService.handleFrame(from, bytes, start, end);
    else if (this.hasDiskSpace || !BRINGS_MESSAGES.has(bytes[start]!))
      this.store.handle(from, bytes, start, end);
    else {
      const answer = new ByteWriter(8)
        .u8(OP.REPLY)
        .u32(bytes.readUInt32LE(start + 1))
        .u8(STATUS.UNAVAILABLE)
        .u8(DISK_FULL);
      this.sendOf(peer)(from, answer.bytes, 0, answer.length);
    }
  }

  private onTurn(peer: number): void {
    if (peer === MAIN || this.dead.has(peer) || this.held.has(peer)) return;
    if (peer <= this.count) {
      const shard = this.shards[peer - 1]!;
      shard.flushTurn();
      spoil(shard.io.outbox.received);
      return;
    }
    if (peer === this.matchPeer) this.routesService.endTurn();
    else {
      this.store.turn();
      if (this.store.pending) this.mesh.schedule(peer);
    }
  }

  // -- steps -------------------------------------------------------------------------------------------------

  /** One turn of one thread. */
  turn(peer: number): void {
    this.runLater();
    this.mesh.turn(peer);
  }

  /** Runs all threads until they are idle. */
  pump(): void {
    do {
      this.runLater();
      this.mesh.pump();
    } while (this.later.length > 0);
  }

  private runLater(): void {
    for (const call of this.later.splice(0)) call();
  }

  /** Lets promises (an authenticator's) settle, then pumps. */
  async settle(): Promise<void> {
    for (let i = 0; i < 5; i++) {
      await Promise.resolve();
      this.pump();
    }
  }

  /** Lets time pass: in steps of a tick, or in 200 of them if it is long. */
  advance(ms: number): void {
    const steps = Math.max(1, Math.min(200, Math.ceil(ms / TICK_MS)));
    for (let i = 0; i < steps; i++) {
      this.wallMs = Math.floor(this.wallMs + ms / steps);
      this.monotonicMs += ms / steps;
      for (const shard of this.shards) shard.tick();
      this.store.raft.tick();
      this.store.tick();
      this.storedUsage.tick(this.store);
      this.usage.flush();
      if (i % 10 === 9 || i === steps - 1) {
        this.routesService.tick();
        this.store.second();
      }
      this.pump();
    }
  }

  /** Moves the wall clock by hours or days in which the store is in service. After a single step, they would be its downtime. */
  serve(ms: number): void {
    for (let leftMs = ms; leftMs > 0; leftMs -= HOUR_MS) {
      this.wallMs += Math.min(leftMs, HOUR_MS);
      this.advance(0);
    }
  }

  /** Lets time pass without a tick or a turn, and runs the timers that are due. */
  pass(ms: number): void {
    this.wallMs += ms;
    this.monotonicMs += ms;
    const due = this.timers.filter(({ dueMs }) => dueMs <= this.monotonicMs);
    this.timers = this.timers.filter(timer => !due.includes(timer));
    for (const { run } of due) run();
  }

  /** Lets the threads work, and time pass, until no timer is left. */
  pumpTimers(): void {
    for (this.pump(); this.timers.length > 0; this.pump())
      this.pass(this.timers[0]!.dueMs - this.monotonicMs);
  }

  /** The thread stops: it handles nothing, and nothing that it sent arrives. */
  kill(peer: number): void {
    this.dead.add(peer);
    this.held.delete(peer);
  }

  /** The thread stands still: what is sent to it waits. */
  hold(peer: number): void {
    if (!this.held.has(peer)) this.held.set(peer, []);
  }

  release(peer: number): void {
    const frames = this.held.get(peer) ?? [];
    this.held.delete(peer);
    for (const { from, bytes } of frames) this.hand(peer, from, bytes, 0, bytes.length);
    this.mesh.schedule(peer);
  }

  /** A successor takes its place; all others are told. */
  replace(peer: number): void {
    this.pump(); // The frames in the rings are lost.
    if (peer === this.storePeer) forgetStore(this.standalone, 0);
    if (peer <= this.count) forgetShard(this.standalone, peer - 1);
    this.dead.delete(peer);
    if (peer === this.matchPeer) this.routesService = this.openRoutes();
    else if (peer === this.storePeer) this.store = this.openStore();
    else this.shards[peer - 1] = this.openShard(peer - 1);
    if (peer <= this.count) this.dict.peerLost(peer);
    this.shards.forEach((shard, index) => {
      if (index + 1 !== peer) shard.peerLost(peer);
    });
    if (peer !== this.matchPeer) this.routesService.peerLost(peer);
    if (peer !== this.storePeer) this.store.peerLost(peer);
    this.begin();
  }

  /** Opens a socket to a shard. */
  accept<P extends FakeSocket>(shard: number, make: (later: (call: () => void) => void) => P): P {
    const socket = make(call => {
      this.later.push(call);
      this.mesh.schedule(shard + 1);
    });
    socket.handler = this.shards[shard]!.accept(socket);
    return socket;
  }

  counter(index: number): number {
    return this.shards.reduce((sum, { counters }) => sum + counters.values[index]!, 0);
  }

  /** Returns the messages that the shards and the store have dropped for a reason of `DROP`. */
  drops(reason: number): number {
    this.store.inbox.measure(this.storeCounters);
    return this.counter(DROPS + reason) + this.storeCounters.values[DROPS + reason]!;
  }
}
