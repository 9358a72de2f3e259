import { type MemoryGauge, PRESSURE } from '../../common/base/memory-pressure.js';
import {
  type CounterBlock,
  NODE_WAIT_SECONDS,
  PENDING_BYTES,
  SOCKET_WRITES,
} from '../../common/base/metrics.js';
import type { ClientPresence } from '../../common/contract/client-presence.js';
import type { Observer } from '../../common/plugin/plugin.js';
import type { HashKeys } from '../../common/topic/hash.js';
import type { Features, Limits } from '../config/limits.js';
import { ConnectBudget } from '../transport/connect-budget.js';
import type { Accept, SocketTable } from '../transport/transport.js';
import { BanCheck } from './auth/ban-check.js';
import { WillRights } from './auth/will-rights.js';
import { Backpressure } from './connection/backpressure.js';
import { ClientLog } from './connection/client-log.js';
import type { Io } from './connection/connection-output.js';
import { TICKS_PER_ROUND } from './connection/connection-table.js';
import { InputPacer } from './connection/input-pacer.js';
import { ListenerAccess } from './connection/listener-access.js';
import { OverflowBudget } from './connection/overflow-budget.js';
import { Sender } from './connection/sender.js';
import { SocketGuard } from './connection/socket-guard.js';
import { SlowMembers } from './delivery/slow-members.js';
import { Dispatcher, type DispatcherOptions } from './dispatch/dispatcher.js';
import { DropLog } from './dispatch/drop-log.js';
import { FrameDispatcher } from './frame-dispatcher.js';
import { DeduplicationIds } from './message/deduplication-ids.js';
import { Drops } from './message/drops.js';
import { HeldMemory } from './message/held-memory.js';
import { LossLog } from './message/loss-log.js';
import type { ThreadHooks } from './monitor/shard-monitor.js';
import type { ShardOptions } from './mqtt.js';
import { Outbox } from './output/outbox.js';
import { Caller, type Wire } from './peers/caller.js';
import { JoinedWire, type Remote } from './peers/remote.js';
import { STORE_LOSS } from './peers/store-loss.js';
import type { Links, StorePeers } from './peers/thread-peers.js';
import { queueListenerOf } from './policy/policy.js';
import { BrokerPublisher } from './publish/broker-publisher.js';
import { Cluster } from './publish/cluster.js';
import { Flusher } from './publish/flusher.js';
import { Receipts } from './publish/receipts.js';
import { Router } from './routing/router.js';
import { Server } from './server/server.js';
import { ClusterIds } from './session/client-ids.js';
import { ShardSessions } from './session/sessions.js';
import { StandaloneIds } from './session/standalone-ids.js';
import { statusBoundsFor } from './status/bounds.js';
import { Statuses } from './status/statuses.js';
import { ShardTenants, type TenantHooks } from './tenants/shard-tenants.js';
import { MemoryLedger } from './thread/memory-ledger.js';
import { Turns } from './thread/turns.js';
import { WorkLimits } from './thread/work-limits.js';

/**
 * One mqtt thread. It builds the parts (mqtt.ts), and passes the thread's events on to them. The thread calls an
 * acceptor for each socket, `onFrame` for each frame, `flushTurn` at the end of each turn that scheduled it, and `tick`
 * ten times a second.
 */
export class Shard {
  readonly links: Links;
  readonly counters: CounterBlock;
  readonly turns: Turns;
  readonly caller: Caller;
  readonly router: Router;
  readonly drops: Drops;
  readonly dispatcher: Dispatcher;
  /** Null on a standalone node. */
  readonly cluster: Cluster | null;
  readonly broker: BrokerPublisher;
  readonly receipts: Receipts;
  readonly io: Io;
  readonly hooks: ThreadHooks;
  readonly tenants: ShardTenants;
  readonly sessions: ShardSessions;
  readonly server: Server;
  readonly frames: FrameDispatcher;
  /** Accepts a client inside the process, under the hooks of `ShardOptions`. */
  readonly accept: Accept;
  private readonly wire: Wire;
  /** Undefined in a cluster. */
  private readonly standaloneIds: StandaloneIds | undefined;
  private readonly slowMembers: SlowMembers;
  /** Null unless a control group limits the node's memory. */
  private socketGuard: SocketGuard | null = null;

  constructor(options: ShardOptions) {
    const { env, limits, features, counters, links, remote, keys, schedule } = options;
    const turns = new Turns({ ...options, clock: env.clock, onBegin: ms => this.onBegin(ms) });
    const monotonicMs = () => turns.monotonicMs();
    const outbox = new Outbox(schedule);
    const workLimits = new WorkLimits(links.shards.length, schedule);
    const ledger = new MemoryLedger(counters, options.memoryBytes);
    this.links = links;
    this.counters = counters;
    this.turns = turns;
    this.wire = remote === undefined ? options.wire : new JoinedWire(options.wire, remote);
    this.caller = new Caller(this.wire, env.random.u32(), workLimits.storeRequests);
    const { threadFilters, retainedPrefixes, stored, sharedUsage, observer, intercept = null } = options;
    const router = new Router({
      links,
      caller: this.caller,
      counters,
      keys,
      limits,
      threadFilters,
      retainedPrefixes,
    });
    const drops = new Drops(counters, new LossLog(env.log));
    const accountOf = (tenant: string, clientId: string) => {
      const { noCapacity, hasCapacityForQos0 } = this.tenants.accountOf(tenant);
      const policy = this.server.policyOf({ tenant, clientId });
      return { noCapacity, hasCapacityForQos0, policy, listener: queueListenerOf(policy) };
    };
    const dropLog = new DropLog(env.log, accountOf, monotonicMs);
    const dispatcher = this.openDispatcher({ router, drops, dropLog, ledger }, options);
    this.router = router;
    this.drops = drops;
    this.dispatcher = dispatcher;
    const cluster = remote === undefined ? null : this.openCluster(remote, outbox);
    this.cluster = cluster;
    this.broker = new BrokerPublisher(dispatcher);
    this.receipts = new Receipts(dispatcher, ledger.accounts.receipts);
    this.slowMembers = new SlowMembers(router);

    const pressure = new Backpressure(this.wire, cluster?.egress ?? null);
    const io = ioOf(options, { turns, outbox, drops, pressure, workLimits, ledger });
    const hooks = { observer, intercept, monitor: null, events: null, deliveries: null };
    const settings = { limits, features, topicLimits: io.topicLimits };
    const tenants = new ShardTenants(io, dispatcher, settings, keys, options.tenants);
    const records = { bans: new BanCheck(TICKS_PER_ROUND), gate: null };
    const willRights = new WillRights(io, hooks, tenants, records, options);
    this.io = io;
    this.hooks = hooks;
    this.tenants = tenants;
    this.standaloneIds = options.presence && this.openStandaloneIds(options.presence, keys);
    const clientIds = this.standaloneIds ?? new ClusterIds(this.caller, links.main);
    this.sessions = new ShardSessions({
      io,
      hooks,
      dispatcher,
      cluster,
      flusher: new Flusher(dispatcher, cluster, monotonicMs),
      tenants,
      willRights,
      clientIds,
      statuses: new Statuses(io, dispatcher, cluster, keys, statusBoundsFor(options.memoryBytes)),
      stored,
      keys,
      sharedUsage,
    });
    this.server = new Server(options, this.sessions, records);
    this.accept = this.server.acceptorOf(new ListenerAccess('local', options));
    this.frames = new FrameDispatcher(this.server, this.broker, this.standaloneIds);
  }

  private openDispatcher(
    parts: Pick<DispatcherOptions, 'router' | 'drops' | 'dropLog' | 'ledger'>,
    options: ShardOptions,
  ): Dispatcher {
    const { turns } = this;
    return new Dispatcher({
      ...parts,
      deduplicationIds: new DeduplicationIds(options.env.random),
      deviceTopics: options.deviceTopics ?? [],
      unstoredBytesMax: statusBoundsFor(options.memoryBytes).writes,
      clusterMs: () => turns.clusterMs(),
      monotonicMs: () => turns.monotonicMs(),
      atNextTick: run => turns.atNextTick(run),
      endTurn: () => turns.endTurn(),
      isDraining: () => this.server.draining,
    });
  }

  private openCluster(remote: Remote, outbox: Outbox): Cluster {
    const { turns } = this;
    return new Cluster(this.dispatcher, {
      remote,
      memory: outbox.received,
      monotonicMs: () => turns.monotonicMs(),
      mayOverflow: peer => this.io.overflows.admitsToLink(peer),
      isCongested: () => this.wire.congested,
    });
  }

  private openStandaloneIds(presence: ClientPresence, keys: HashKeys): StandaloneIds {
    const { caller, links } = this;
    const takeOver = (id: number) => {
      this.server.connections.get(id)?.yieldClientId();
      this.sessions.closing.hurry(id);
    };
    return new StandaloneIds({
      presence,
      caller,
      links,
      keys,
      takeOver,
      isOpen: id => Boolean(this.server.connections.get(id)?.session),
      schedule: () => this.turns.endTurn(),
    });
  }

  // -- settings ----------------------------------------------------------------------------------------------

  /** Takes the values of a reload. */
  reconfigure(limits: Limits, features: Features, observer: Observer | null, hooks?: TenantHooks): void {
    this.hooks.observer = observer;
    this.tenants.reconfigure(limits, features, hooks);
  }

  /** Makes this thread follow the pressure on the node's memory. */
  limitMemory(gauge: MemoryGauge): void {
    const { pressure } = this.io;
    pressure.inputPacer = new InputPacer(gauge, this.links.shards.length);
    gauge.onMeasured = () => {
      pressure.memoryPressure = gauge.pressure;
      pressure.mayReadAhead = gauge.pressure < PRESSURE.NO_READ_AHEAD;
      this.socketGuard?.onMeasured(gauge.container);
    };
  }

  /** Makes this thread keep its socket buffers within a container that has `limitBytes` now. `gauge` is that of `limitMemory`. */
  guardSockets(gauge: MemoryGauge, limitBytes: number, readSockets: () => SocketTable): void {
    const { io, links } = this;
    const { connections } = this.server;
    this.socketGuard = new SocketGuard({
      io,
      connections,
      threads: links.shards.length,
      gauge,
      limitBytes,
      readSockets,
    });
    this.io.outbox.useMeter(this.socketGuard);
  }

  // -- turns -------------------------------------------------------------------------------------------------

  private onBegin(nowMs: number): number {
    if (this.cluster !== null) this.cluster.egress.hitFullLink = false;
    return this.router.cacheLease.check(nowMs);
  }

  flushTurn(): void {
    const { turns } = this;
    turns.deliverGathered();
    turns.input.handleResumed();
    this.io.workLimits.serve();
    this.standaloneIds?.turn();
    turns.input.handleResumed();
    this.server.dismissals.turn();
    this.caller.sendHeldRetained?.();
    this.io.workLimits.storeRequests.pace(
      this.sessions.inboxQueues.isFastBehind,
      this.dispatcher.inserts.endTurn(),
    );
    this.sessions.inboxQueues.flushFinished();
    this.caller.endUnreached();
    this.io.outbox.flush();
    this.io.sender.acknowledgementLatencies.flush();
    this.io.sender.deliveryLatencies.flush();
    this.router.routes.flush();
    turns.onFlushed();
  }

  /** Checks the time-outs of a tenth of the connections, and updates the gauges once per round. */
  tick(): void {
    const nowMs = this.turns.beginTurn();
    const part = this.server.tick(nowMs);
    this.tenants.tick(nowMs, part === TICKS_PER_ROUND - 1);
    if (part === 0) {
      this.readGauges();
      this.cluster?.ingress.compactPending();
      this.caller.releaseFrames();
      this.slowMembers.search();
    }
    this.cluster?.tick(nowMs);
    this.sessions.flusher.tick();
    if (this.io.pressure.waitsForLink) this.counters.values[NODE_WAIT_SECONDS]! += 1 / TICKS_PER_ROUND;
    this.io.pressure.tick();
    this.io.workLimits.tick(nowMs);
    this.io.outbox.tick();
    this.socketGuard?.tick();
    this.io.pressure.inputPacer?.tick();
    this.turns.tick();
    this.slowMembers.tick();
    this.sessions.tick();
    this.io.ledger.tick(this.io.pressure.memoryPressure);
    this.drops.losses.tick(nowMs);
    this.dispatcher.gates.tick();
    this.dispatcher.inserts.tick(nowMs);
    this.dispatcher.unknownGroups.tick(nowMs);
    this.turns.endTurn();
  }

  /** Does a little of the next tick's checks. The thread calls it after a turn's output is written. */
  sweepAhead(): void {
    if (!this.server.connections.hasUnswept) return;
    this.server.connections.sweepSome(this.turns.monotonicMs());
    this.router.routes.flush();
  }

  private readGauges(): void {
    const { values } = this.counters;
    this.router.readGauges();
    values[PENDING_BYTES] = this.server.connections.pendingBytes();
    values[SOCKET_WRITES] = this.io.outbox.writes;
  }

  // -- other threads -----------------------------------------------------------------------------------------

  /** Resumes paused input after a full ring has drained. */
  onDrained(): void {
    if (this.wire.congested) return;
    this.io.pressure.resumeAfterRings();
    this.cluster?.ingress.onDrained();
  }

  /** Resumes paused input after a full link to another node has drained. */
  onLinkDrained(peer: number): void {
    this.cluster?.onLinkDrained(peer);
    this.io.pressure.resumeAfterLinks();
    this.turns.endTurn();
  }

  /** Handles a frame from another thread or node. The bytes are valid during the call only. */
  onFrame(peer: number, bytes: Buffer, start: number, end: number): void {
    const { turns, frames } = this;
    const { input } = turns;
    turns.readClockOnce();
    input.begin(frames);
    try {
      frames.onFrame(peer, bytes, start, end);
    } finally {
      input.end();
    }
    input.handleResumed();
  }

  /** Handles the death of another thread of this node, whose replacement is already running. */
  peerLost(peer: number): void {
    if (peer === this.links.routesPeer) this.router.routesReplaced();
    this.router.stores.forget(peer);
    this.caller.peerLost(peer);
    this.sessions.inboxQueues.disconnectWhere(({ store }) => store === peer, STORE_LOSS.RESTARTED);
    if (peer === this.links.main) this.server.connections.closeAll();
    this.onDrained();
    this.turns.endTurn();
  }

  /** Applies a new assignment of tenants to store threads, and disconnects the persistent sessions that moved. */
  onTenantsMoved(places: StorePeers): void {
    this.dispatcher.onTenantsMoved(places);
    this.sessions.inboxQueues.disconnectWhere(
      ({ store, session }) => !this.router.stores.isOfTenant(store, session.tenant),
      STORE_LOSS.MOVED,
    );
    this.turns.endTurn();
  }

  /** Handles the replacement of the thread at the other end of a link. Unanswered frames may have been lost. */
  linkReset(peer: number): void {
    this.caller.peerLost(peer);
    this.cluster?.ingress.lose(peer);
    this.onLinkDrained(peer);
  }

  /** Handles the loss of another node, or of one of its threads that had called this one. */
  hostLost(peer: number): void {
    this.caller.peerLost(peer);
    this.cluster?.lose(peer);
    this.onLinkDrained(peer);
  }

  // -- shutdown ----------------------------------------------------------------------------------------------

  /** Stops handling all sockets after a broken invariant, because the shard's state can no longer be trusted. */
  halt(): void {
    this.server.connections.haltAll();
  }

  /** True when no connection, call or message of the broker is left. */
  get idle(): boolean {
    return (
      this.server.connections.size === 0 &&
      this.caller.waitingCount === this.sessions.flusher.abandonedCalls &&
      !this.io.workLimits.endings.hasWaiters &&
      !this.sessions.hasLeaving &&
      this.broker.pendingCount === 0 &&
      this.receipts.isIdle &&
      this.sessions.memoryQueues.moves.count === 0 &&
      this.sessions.willRights.pendingCount === 0
    );
  }
}

function ioOf(
  {
    env: { log },
    limits,
    counters,
    remote,
    sharedUsage,
    memoryBytes = Number.POSITIVE_INFINITY,
  }: ShardOptions,
  parts: Pick<Io, 'turns' | 'outbox' | 'drops' | 'pressure' | 'workLimits' | 'ledger'>,
): Io {
  const { turns, outbox, drops, pressure, workLimits, ledger } = parts;
  const { topicLevelsMax: levelsMax, topicLevelBytesMax: levelBytesMax, topicBytesMax } = limits;
  const topicLimits = { levelsMax, levelBytesMax, topicBytesMax };
  const sender = new Sender(outbox, counters, drops, turns);
  const clientLog = new ClientLog(log, () => turns.monotonicMs());
  return {
    turns,
    outbox,
    sender,
    overflows: new OverflowBudget({ limits, pressure, remote, sharedUsage, account: ledger.accounts.bursts }),
    ledger,
    heldMemory: new HeldMemory(
      ledger.accounts.held,
      () => limits.connectedQueuesBytesMax / (sharedUsage?.threads ?? 1),
    ),
    connectBudget: new ConnectBudget(memoryBytes, limits),
    pressure,
    workLimits,
    limits,
    topicLimits,
    counters,
    drops,
    log,
    clientLog,
  };
}
