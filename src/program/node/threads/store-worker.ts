import type { MessagePort } from 'node:worker_threads';
import { type Envelope, MainThread } from '../../../admin/control/worker.js';
import { RECLAIMABLE_BYTES } from '../../../admin/ops/archive/thread-messages.js';
import { CLIENTS_REQUEST } from '../../../admin/ops/clients/thread-messages.js';
import { sessionEndReporter } from '../../../admin/ops/events/session-events.js';
import { StoredMessages } from '../../../admin/ops/events/stored-messages.js';
import { FOLLOWING, STORE_REPORT } from '../../../admin/ops/events/thread-messages.js';
import { answerLagRequests } from '../../../admin/ops/lag/thread-messages.js';
import { ExpiredSessions } from '../../../admin/ops/monitor/expired-sessions.js';
import { FILLING_QUEUES, OFFLINE_SESSIONS } from '../../../admin/ops/monitor/thread.js';
import { MESSAGES_MAY_WAIT } from '../../../admin/ops/records/thread-messages.js';
import { EXPIRY_LIMITS, QUEUE_QUOTAS, QUOTA_SHORTAGES, USAGE } from '../../../admin/ops/tenants/thread.js';
import { isClustered } from '../../../broker/config/cluster.js';
import { limitsInForce } from '../../../broker/config/limits.js';
import { usableMemoryBytesOf } from '../../../broker/config/memory.js';
import type { LinkPort } from '../../../cluster/links/io/link-port.js';
import { ByteReader } from '../../../common/base/bytes.js';
import type { Env } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { SteadyClock } from '../../../common/base/io/steady-clock.js';
import {
  COMMIT_OPERATIONS,
  CounterBlock,
  KV_FRAMES_DROPPED,
  NODE_WAIT_SECONDS,
  RETAIN_SCANS,
} from '../../../common/base/metrics.js';
import { progressEvery } from '../../../common/base/progress.js';
import { Scope } from '../../../common/base/scope.js';
import type { ReadKind, RequestOf, ThreadRequest } from '../../../common/clients/requests.js';
import { OP, type Op } from '../../../common/contract/contract.js';
import { asksForStatuses } from '../../../common/contract/retain.js';
import { RetainedPrefixes } from '../../../common/contract/retained-prefixes.js';
import { TurnLoop } from '../../../common/rings/io/loop.js';
import { hashKeys } from '../../../common/topic/hash.js';
import { journalLimitsFor } from '../../../storage/inbox/state/journal.js';
import { hasReplicatedData, keySpacesOf } from '../../../storage/kv/balance/key-spaces.js';
import type { StoreStatuses } from '../../../storage/kv/balance/store-statuses.js';
import type { SnapshotEngine } from '../../../storage/kv/engine/engine.js';
import { logAdviceFailureTo } from '../../../storage/kv/io/cache-advice.js';
import { SERVICE } from '../../../storage/kv/keys.js';
import { wholeService } from '../../../storage/kv/kv.js';
import { TimeMark } from '../../../storage/kv/replicated/time-mark.js';
import { DiskGuard } from '../../../storage/store/io/disk-guard.js';
import { StoreDriver } from '../../../storage/store/io/driver.js';
import { STANDALONE_STATUS } from '../../../storage/store/relay/relay.js';
import { KvThread } from '../../../storage/store/relay/store-side.js';
import { frameIn, Siblings } from '../../../storage/store/siblings.js';
import { StoreRanges } from '../../../storage/store/store.js';
import { TransferHandler } from '../../../storage/store/transfer/handler.js';
import { sampleRings } from '../metrics/rings.js';
import { startVitals } from '../metrics/vitals.js';
import { groupsOf, modulesOf, servicesOf } from '../modules.js';
import { YoungBuffers } from '../process/garbage.js';
import { MemoryShortage } from '../process/memory-shortage.js';
import { MemoryWatch } from '../process/memory-watch.js';
import {
  ANNOUNCE_STOP,
  DELETE_LISTED_WILLS,
  HAS_DETACHED_LEFT,
  HOLD_WILLS,
  LIST_OPEN_WILLS,
} from '../stop/messages.js';
import { markRetired } from '../store-folders.js';
import { listenForLinks } from './links.js';
import { MeteredEngine } from './metered-engine.js';
import { openEngine, requireCheck } from './open-engine.js';
import { tablesOfStore } from './standalone-memory.js';
import { checkStartMemory } from './start-memory.js';
import { StoreAvailability } from './store-availability.js';
import {
  envOf,
  idle,
  type LimitsControl,
  pinToCpu,
  post,
  type StoreControl,
  type StoreWorkerInput,
} from './store-control.js';
import { StoreHealth } from './store-health.js';
import { StoreMesh } from './store-mesh.js';
import { StoreNetwork } from './store-network.js';
import { measureStore } from './store-statistics.js';
import { StoredUsage } from './stored-usage.js';

/**
 * Runs a store thread until it is told to stop. Rejects with a coded error if its database cannot be opened or is
 * corrupt, and with an assertion if an invariant is violated. The thread must then be restarted.
 */
export async function runStoreWorker(input: StoreWorkerInput): Promise<void> {
  pinToCpu(input);
  if (!input.hasWork) return idle(input);
  // The next task may run in this same thread, so everything is closed even after a partial start.
  const scope = new Scope();
  let hasFailed = true;
  scope.own({ close: () => void (hasFailed && requireCheck(input.config)) });
  try {
    const group = groupsOf(input.config)[input.index];
    const linkPort = input.remote && scope.own(await listenForLinks(input.config, group));
    // From here on the watchdog notices if opening the database hangs.
    scope.own(startVitals(new CounterBlock(input.metrics)));
    const { clock, log } = envOf(input.port, new SteadyClock(input.origin));
    logAdviceFailureTo(log);
    const onChecked = progressEvery(
      () => clock.monotonicMs(),
      checked => log.info({ checked }, 'the store checks its data file'),
    );
    const engine = await openEngine(input.config, memoryOfStore(input), onChecked);
    let closeDueMs = 0;
    scope.own({ close: () => engine.close(closeDueMs) });
    const worker = new StoreWorker(input, scope, engine, linkPort);
    if (input.config.storage.kind === 'disk') await worker.startMigration();
    closeDueMs = await worker.stopped;
    hasFailed = false;
  } finally {
    await scope.close();
  }
}

function memoryOfStore({ config, stores = 1 }: StoreWorkerInput): number {
  return usableMemoryBytesOf(config.node.memoryBytesMax) / stores;
}

const TICK_MS = 100;
const TICKS_A_SECOND = 10;
const POLL_FRAMES_MAX = 4096; // @tiny 1 8
/** The mesh index of the main thread. */
const MAIN = 0;
/** The limit on turns during opening. A new range with one replica elects its leader in four. */
const OPENING_TURNS_MAX = 16;

class StoreWorker {
  /** Resolves to the time by which the engine should be closed. */
  readonly stopped: Promise<number>;
  private readonly port: MessagePort;
  private readonly time: SteadyClock;
  private readonly env: Env;
  private readonly counters: CounterBlock;
  private readonly mesh: StoreMesh;
  private readonly kv: KvThread;
  private readonly host: StoreDriver;
  private readonly ranges: StoreRanges;
  private readonly diskGuard: DiskGuard | undefined;
  /** The archive deletes this much as the queues grow, so it does not reduce their capacity. */
  private reclaimableBytes = 0;
  private readonly network: StoreNetwork | undefined;
  private readonly siblings: Siblings | undefined;
  private readonly availability: StoreAvailability;
  private readonly health: StoreHealth | undefined;
  private readonly modules: number;
  private readonly loop: TurnLoop;
  private readonly main: MainThread;
  private readonly expired: ExpiredSessions;
  private readonly storedMessages: StoredMessages;
  private readonly memoryShortage: MemoryShortage;
  private readonly usage = new StoredUsage(usage => this.main.report(USAGE, usage));
  private readonly youngBuffers = new YoungBuffers();
  private readonly frameReader = new ByteReader();
  private readonly dataDir: string;
  private ticks = 0;
  /** The number of requests that were handled by the end of the last turn. */
  private requests = 0;
  private reportsSessionEnds = false;
  private isLeaving = false;
  private failed = false;
  private stop: (closeDueMs: number) => void = () => undefined;
  private fail: (error: unknown) => void = () => undefined;

  /** `scope` owns everything that the worker opens. */
  constructor(input: StoreWorkerInput, scope: Scope, engine: SnapshotEngine, linkPort?: LinkPort) {
    const { config, part } = input;
    this.dataDir = config.node.dataDir;
    this.modules = modulesOf(config);
    this.port = input.port;
    this.time = new SteadyClock(input.origin);
    this.env = envOf(input.port, this.time);
    this.counters = new CounterBlock(input.metrics);
    this.stopped = new Promise((resolve, reject) => {
      this.stop = resolve;
      this.fail = error => {
        this.failed = true;
        reject(error);
      };
    });
    scope.own(this.port);
    const { memoryWatch } = input;
    this.memoryShortage = new MemoryShortage(
      memoryWatch && scope.own(new MemoryWatch(memoryWatch, part.self, this.counters)),
    );
    this.main = scope.own(new MainThread(this.port, this.env.log, this.fail));
    this.expired = new ExpiredSessions(this.main);
    this.main.on(CLIENTS_REQUEST, request => this.respond(request));
    this.serveStops();
    const isBehind = () => this.ranges.isBehind;
    const isHeld = () => this.network?.proxy.isBehind === true;
    const siblings = [...(input.siblings?.values() ?? [])];
    this.mesh = scope.own(new StoreMesh(part, POLL_FRAMES_MAX, this.onFrame, isBehind, isHeld, siblings));
    this.mesh.onDrained = peer => {
      if (peer === MAIN) this.kv.drained();
      this.turnSoon();
    };
    this.kv = scope.own(this.openKv());
    this.network = linkPort && scope.own(this.openNetwork(input, linkPort));
    this.siblings = this.openSiblings(input);
    const metered = new MeteredEngine(engine, this.counters);
    checkStartMemory(input, engine, this.env.log);
    this.ranges = this.openRanges(input, metered);
    this.ranges.expiryLimits.nodeSeconds = limitsInForce(config.limits).sessionExpirySecondsMax;
    this.storedMessages = this.openStoredMessages(config.node.name, metered);
    answerLagRequests(this.main, this.env.clock, this.ranges.newLagReader());
    this.main.on(MESSAGES_MAY_WAIT, mayWait => this.setMayWait(mayWait));
    this.main.on(EXPIRY_LIMITS, changes => this.ranges.expiryLimits.apply(changes));
    this.main.on(QUEUE_QUOTAS, changes => this.ranges.inbox.capacityGrants.offlineQuotas.apply(changes));
    this.main.on(QUOTA_SHORTAGES, shortages => {
      for (const shortage of shortages) this.ranges.inbox.relieve(shortage);
    });
    this.main.on(RECLAIMABLE_BYTES, bytes => void (this.reclaimableBytes = bytes));
    for (const envelope of input.state ?? []) void this.main.receive(envelope);
    for (let turns = 0; turns < OPENING_TURNS_MAX && this.ranges.raft.pending; turns++) this.ranges.turn();
    this.ranges.convert();
    const { storage, node } = config;
    const threads = this.network?.proxy ?? this.mesh;
    if (storage.kind === 'disk') this.diskGuard = new DiskGuard(engine, node.dataDir, this.counters, threads);
    this.host = this.openHost(input);
    this.loop = scope.own(new TurnLoop(this.mesh, this.endTurn));
    scope.own(everyTick(TICK_MS, this.tick));
    this.availability = scope.own(new StoreAvailability(input, this.ranges, this.network?.proxy));
    const { network, ranges, host, main } = this;
    this.health = network && new StoreHealth(input, { network, ranges, host, main, engine: metered });
    this.port.on('message', this.onControl);
    // Crash recovery must have been written to disk before the store serves anything.
    if (this.ranges.raft.failures > 0)
      this.fail(new ShoalError('SHOAL_STORAGE_FULL', `not enough disk space to start in ${node.dataDir}`));
    else post(this.port, { kind: 'ready' });
  }

  private openStoredMessages(node: string, engine: SnapshotEngine): StoredMessages {
    const { main, time } = this;
    const messages = new StoredMessages({
      node,
      inbox: this.ranges.inbox,
      engine,
      nowMs: () => time.nowMs(),
      dateMs: () => time.dateMs(),
      schedule: flush => queueMicrotask(flush),
      post: report => main.report(STORE_REPORT, report),
    });
    main.on(FOLLOWING, following => {
      this.reportsSessionEnds = following.reportsSessionEnds;
      messages.follow(following);
    });
    return messages;
  }

  private setMayWait(mayWait: boolean): void {
    this.ranges.inbox.requests.mayWait = mayWait;
    this.network?.proxy.setMayWait(mayWait);
  }

  async startMigration(): Promise<void> {
    await this.availability.startMigration(this.env, this.time);
    if (this.availability.migration !== undefined) this.turnSoon();
  }

  private serveStops(): void {
    const { main } = this;
    // The sessions of a node without the inbox are attached through the store of another node, which does not stop.
    const isGateway = servicesOf(this.modules).has(SERVICE.SESSIONS);
    main.on(ANNOUNCE_STOP, stop => {
      if (isGateway) this.host.announceStop(stop);
      return isGateway;
    });
    main.on(HAS_DETACHED_LEFT, () => !isGateway || this.ranges.inbox.hasDetachedEarlier);
    main.on(LIST_OPEN_WILLS, () => this.ranges.retain.listOpenWills());
    main.on(DELETE_LISTED_WILLS, () => this.ranges.retain.deleteListedWills());
    main.on(HOLD_WILLS, ms => this.ranges.inbox.heldWills.holdUntil(this.time.nowMs() + ms));
  }

  private openKv(): KvThread {
    const { mesh } = this;
    return new KvThread({
      send: (bytes, start, end) => {
        this.youngBuffers.frameBytes += end - start;
        mesh.send(MAIN, bytes, start, end);
      },
      get congested() {
        return mesh.port(MAIN)?.congested ?? false;
      },
      get depthBytes() {
        return mesh.port(MAIN)?.depthBytes ?? 0;
      },
      schedule: () => this.turnSoon(),
    });
  }

  /**
   * Schedules a turn. Recovery can send frames before `loop` exists. Skipping is safe: a new loop runs one turn at
   * once.
   */
  private turnSoon(): void {
    (this.loop as TurnLoop | undefined)?.schedule();
  }

  /** The statuses of all stores, or undefined while this one is opening. */
  private get statuses(): StoreStatuses | undefined {
    return (this.host as StoreDriver | undefined)?.statuses;
  }

  private openNetwork(input: StoreWorkerInput, port: LinkPort): StoreNetwork {
    const { env, counters, mesh } = this;
    return new StoreNetwork(input, {
      env,
      counters,
      mesh,
      port,
      ranges: () => this.ranges,
      statuses: () => this.statuses,
      sendViaMain: this.kv.frame,
      onFrame: frame => this.storeFrame(frame),
      onRequest: (peer, bytes, start, end) => this.request(peer, bytes, start, end),
      turnSoon: () => this.turnSoon(),
    });
  }

  private openSiblings({ siblings: peers, remote }: StoreWorkerInput): Siblings | undefined {
    if (peers === undefined) return undefined;
    const host = remote?.hosts.self.id ?? STANDALONE_STATUS.self;
    const sendElsewhere = this.network?.wire.frame ?? this.kv.frame;
    return new Siblings({ mesh: this.mesh, peers, host, statuses: () => this.statuses, sendElsewhere });
  }

  private openRanges(input: StoreWorkerInput, engine: SnapshotEngine): StoreRanges {
    const { mesh, env, time, network, kv, modules } = this;
    const { wire, proxy } = network ?? {};
    const { storage } = input.config;
    const limits = limitsInForce(input.config.limits);
    const { mqttPeers, matchPeer, standalone } = input;
    const services = servicesOf(modules);
    const keys = hashKeys(input.hashSeed);
    const reportEvent = sessionEndReporter(input.config.node.name, () => time.dateMs(), this.main);
    const timeMark = new TimeMark(engine, () => time.nowMs());
    time.raiseTo(timeMark.untilMs);
    const sendFrame = this.siblings?.frame ?? wire?.frame ?? kv.frame;
    return new StoreRanges({
      engine,
      env,
      services,
      rings: mesh,
      proxiedWrites: proxy,
      mqttPeers: proxy?.publishers ?? mqttPeers,
      choosingPeers: input.siblings === undefined || input.extra?.isRetiring ? undefined : mqttPeers,
      matchPeer: matchPeer !== 0 ? matchPeer : undefined,
      nowMs: () => time.nowMs(),
      timeMark,
      limits: {
        inbox: limits,
        retain: { messagesMax: limits.retainedMessagesMax, bytesMax: limits.retainedBytesMax },
      },
      hashKeys: keys,
      ...(standalone && tablesOfStore(standalone, keys, input.index)),
      retainedPrefixes: input.retainedFilter && new RetainedPrefixes(input.retainedFilter, keys, !standalone),
      send: proxy?.send ?? ((peer, bytes, start, end) => mesh.send(peer, bytes, start, end)),
      congested: proxy?.congested ?? (peer => mesh.port(peer)?.congested ?? false),
      sendFrame: (store, frame) => {
        this.youngBuffers.frameBytes += frame.length;
        sendFrame(store, frame);
      },
      sendParts: wire?.parts,
      writeBarrierWire: wire ?? NO_PEERS,
      isInCluster: wire !== undefined,
      flush: () => {
        network?.flush();
        this.siblings?.flush();
        for (let peer = 0; peer < mesh.shardCount; peer++) mesh.publish(peer);
      },
      isGone: store => this.host.statuses.isGone(store),
      grace: input.config.node,
      previousStop: input.previousStop,
      clusterView: () => (this.network?.awaitsHosts ? undefined : this.statuses?.view()),
      hosts: network && (() => network.list),
      isDiskFull: () => this.diskGuard?.isFull === true,
      freeDiskBytes: storage.kind === 'disk' ? () => this.freeDiskBytes : undefined,
      sharedUsage: input.sharedUsage,
      sharedSlack: input.sharedSlack,
      onFillingQueues: queues => this.main.report(FILLING_QUEUES, queues),
      onOfflineReport: report => this.main.report(OFFLINE_SESSIONS, report),
      isLone: !isClustered(input.config),
      hasSiblings: input.siblings !== undefined,
      isExtra: input.extra !== undefined,
      onSessionEnded: (session, end) => {
        if (this.reportsSessionEnds) reportEvent(session, end);
        if (end === 'evicted') this.memoryShortage.relieved();
        const limitSeconds = this.ranges.expiryLimits.of(session.tenant);
        this.expired.onEnded(session, end, limitSeconds, env.clock.monotonicMs());
      },
      tuning: {
        journalLimits: journalLimitsFor(memoryOfStore(input)),
        commitDelayMs: storage.kind === 'disk' && storage.durability === 'flush' ? storage.commitDelayMs : 0,
      },
    });
  }

  private openHost({ config, role, index, remote, extra, siblings }: StoreWorkerInput): StoreDriver {
    const { kv, env, ranges } = this;
    const kept = servicesOf(this.modules);
    // Only the default group holds the map, which belongs to the whole cluster.
    const map = index === 0 ? [SERVICE.MAP] : [];
    const isRetiring = extra?.isRetiring === true;
    const shared = isClustered(config) ? [...map, ...kept] : siblings === undefined ? [] : [...kept];
    const services = isRetiring ? [] : shared;
    const host = new StoreDriver({
      store: ranges.raft,
      attempts: ranges.attempts,
      env,
      publish: kv.publish,
      name: `${role}-${index}@${config.node.name}`,
      cores: 1,
      zone: config.node.zone,
      services: services.map(wholeService),
      thread: extra?.number ?? 0,
      isDraining: kept.size === 0 || isRetiring,
      mayBootstrap: isClustered(config) && extra === undefined,
      onRetired: isRetiring ? () => this.retired() : undefined,
      // No sweeper detaches the sessions of a store that has no status.
      mayRetire: () => ranges.inbox.hasDetachedEarlier,
      turnSoon: () => this.turnSoon(),
      failed: error => this.fail(error),
    });
    if (remote !== undefined) host.setHostList(remote.hosts);
    // A thread that stores nothing and has no replicas left to hand over does not register as a store.
    const held = [...ranges.raft.replicas].map(({ descriptor }) => descriptor);
    if (kept.size === 0 && held.length === 0) return host;
    kv.open(host, services, new TransferHandler(ranges, env.clock, () => this.time.nowMs()));
    post(this.port, {
      kind: 'opened',
      store: ranges.raft.id,
      keySpaces: keySpacesOf(held),
      isReplicated: hasReplicatedData(held),
    });
    return host;
  }

  private retired(): void {
    markRetired(this.dataDir);
    this.env.log.info(
      { folder: this.dataDir },
      'a store that threads.apply no longer asks for has handed over its ranges; the next start deletes its folder',
    );
  }

  private get freeDiskBytes(): number {
    return (this.diskGuard?.spareBytes() ?? 0) + this.reclaimableBytes;
  }

  private readonly onFrame = (peer: number, bytes: Buffer, start: number, end: number): void => {
    const op = bytes[start] as Op;
    try {
      if (op === OP.STORE_FRAME) this.storeFrame(frameIn(bytes, start, end));
      else if (KvThread.owns(op)) this.control(bytes, start, end);
      else if (this.network?.proxy.takes(peer, bytes, start, end) !== true)
        this.request(peer, bytes, start, end);
    } catch (error) {
      this.fail(error);
    }
  };

  private storeFrame(frame: Uint8Array): void {
    this.youngBuffers.frameBytes += frame.length;
    this.diskGuard?.countFrame(frame);
    this.host.frame(frame);
  }

  private control(bytes: Buffer, start: number, end: number): void {
    if (bytes[start] === OP.KV_FRAME && this.network?.awaitsHosts) return;
    this.youngBuffers.frameBytes += end - start;
    this.kv.onFrame(this.frameReader.over(bytes, start, end));
    const { isLeaving } = this.host;
    // Frontends are sent away only once, because a frontend that finds no other backend comes back.
    if (isLeaving && !this.isLeaving) this.network?.proxy.proxyServer.closeAll();
    this.isLeaving = isLeaving;
  }

  /** Handles a request from a local thread or a proxied remote one. */
  private request(peer: number, bytes: Uint8Array, start: number, end: number): void {
    this.youngBuffers.frameBytes += end - start;
    if (bytes[start] === OP.RETAIN_LOOKUP && !asksForStatuses(this.frameReader.over(bytes, start, end)))
      this.counters.values[RETAIN_SCANS]! += 1;
    if (!this.diskGuard?.refuses(peer, bytes, start, end)) this.ranges.handle(peer, bytes, start, end);
  }

  private readonly endTurn = (): void => {
    const { ranges, availability } = this;
    try {
      availability.migration?.turn();
      if (this.diskGuard?.isTooFullForJournal) ranges.journal.drain();
      ranges.turn();
      this.diskGuard?.check(ranges.raft.failures);
      this.host.setDisk(this.diskGuard?.isFull === true, ranges.inbox.capacityGrants.publishedBytes);
      this.host.turnAfterPause();
      this.loop.ignoresBell = ranges.raft.pacer.isPeriodic;
      this.kv.turned();
      this.network?.turned();
      if (ranges.requests > this.requests)
        this.counters.observe(COMMIT_OPERATIONS, ranges.requests - this.requests);
      this.requests = ranges.requests;
    } catch (error) {
      this.loop.close();
      this.fail(error);
      return;
    }
    this.youngBuffers.collectIfDue();
    availability.reportStored();
    if (ranges.pending || availability.migration?.isReady) this.loop.schedule();
  };

  private readonly tick = (): void => {
    try {
      this.ranges.tick();
      this.storedMessages.tick();
      this.network?.proxy.tick();
      this.health?.tick();
      this.usage.tick(this.ranges);
      if (++this.ticks % TICKS_A_SECOND === 0) this.everySecond();
    } catch (error) {
      this.fail(error);
      return;
    }
    if (this.ranges.pending || this.ranges.hasPendingProposals) this.turnSoon();
  };

  private everySecond(): void {
    const { ranges, counters, network, kv, siblings } = this;
    this.availability.second();
    ranges.second();
    const shortage = this.memoryShortage.second();
    if (shortage !== undefined) ranges.inbox.relieve(shortage);
    measureStore(ranges, counters);
    if (network && (ranges.inbox.proposer.isSlow || ranges.retain.proposer.isSlow))
      counters.values[NODE_WAIT_SECONDS]! += 1;
    counters.values[KV_FRAMES_DROPPED] = kv.dropped + (network?.wire.dropped ?? 0) + (siblings?.dropped ?? 0);
    sampleRings(this.mesh, counters);
    this.turnSoon();
  }

  private async respond({ kind, request, isFirst }: ThreadRequest): Promise<unknown> {
    const reader = this.ranges.sessionReader;
    if (isFirst) {
      this.turnSoon();
      await reader.catchUp();
    }
    await this.main.ownTurn();
    if (kind !== 'endAbandoned') return reader[kind as ReadKind](request as never);
    this.turnSoon();
    return this.ranges.inbox.evictions.endOnRequest(request as RequestOf<'endAbandoned'>);
  }

  private readonly onControl = (control: StoreControl | Envelope | LimitsControl): void => {
    if (control.kind === 'message') return void this.main.receive(control);
    if (control.kind === 'limits') {
      this.ranges.expiryLimits.nodeSeconds = control.limits.sessionExpirySecondsMax;
      return this.ranges.inbox.limits.set(control.limits);
    }
    if (control.kind === 'hosts' || control.kind === 'renew-links') {
      this.network?.onControl(control);
      if (control.kind === 'hosts') this.host.setHostList(control);
      this.turnSoon();
      return;
    }
    if (control.kind === 'stop') {
      const closeDueMs = performance.now() + CLOSE_SHARE * (control.leftMs ?? Number.POSITIVE_INFINITY);
      this.kv.close();
      this.finish(closeDueMs);
      this.mesh.flush();
      this.stop(closeDueMs);
      return;
    }
    try {
      this.ranges.peerLost(control.peer);
      this.network?.proxy.threadLost(control.peer);
    } catch (error) {
      this.fail(error);
    }
    if (control.kind === 'peer-replaced') this.mesh.replace(control.peer, control.link);
    else this.mesh.remove(control.peer);
    this.loop.schedule();
  };

  /** Completes all received requests that need no other node, and empties the queue journal. */
  private finish(dueMs: number): void {
    this.ranges.journal.stop();
    this.ranges.raft.pacer.stop();
    this.ranges.tick(); // also proposes the deferred commands
    for (let turns = 0; turns < FINISHING_TURNS_MAX && !this.failed; turns++) {
      const frames = this.mesh.poll();
      if (frames === 0 && !this.ranges.pending) return;
      // A saturated disk may need minutes for the rest, of which no client has had an acknowledgement.
      if (this.ranges.raft.engine.isBehind && performance.now() > dueMs) return;
      this.endTurn();
    }
  }
}

/** A store takes this share of the time that a stop has left, because its last commit may be slow. */
const CLOSE_SHARE = 1 / 2;
const FINISHING_TURNS_MAX = 10_000;
const NO_PEERS = { peers: () => [], request: () => undefined, respond: () => undefined };
