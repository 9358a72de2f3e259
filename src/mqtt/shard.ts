import type { Access } from '../auth/auth.js';
import { type ByteReader, ByteWriter } from '../base/bytes.js';
import type { Env, Log } from '../base/env.js';
import { type MemoryGauge, PRESSURE } from '../base/memory-pressure.js';
import { type CounterBlock, PENDING_BYTES, SOCKET_WRITES, TAKEOVERS } from '../base/metrics.js';
import { REASON } from '../codec/codec.js';
import type { ClientPresence } from '../contract/client-presence.js';
import type { StoredClients } from '../contract/stored-clients.js';
import type { GuardedIntercept } from '../plugin/guard.js';
import type { Observer } from '../plugin/plugin.js';
import { type HashKeys, hashBytes } from '../topic/hash.js';
import type { TopicLimits } from '../topic/topic.js';
import type { Accept, Gatherer, OnRejected, SocketTable } from '../transport/transport.js';
import { BanCheck } from './auth/ban-check.js';
import type { RecordsGate } from './auth/records-gate.js';
import { WillRights } from './auth/will-rights.js';
import { PausedConnections } from './connection/backpressure.js';
import { ClientLog } from './connection/client-log.js';
import type { Connection } from './connection/connection.js';
import { ConnectionTable, TICKS_PER_ROUND } from './connection/connection-table.js';
import { DisconnectLog } from './connection/disconnect-log.js';
import { InputPacer } from './connection/input-pacer.js';
import { ListenerAccess } from './connection/listener-access.js';
import { Sender } from './connection/sender.js';
import { SocketGuard } from './connection/socket-guard.js';
import { GroupMoves } from './delivery/group-moves.js';
import type { InboxConsumer } from './delivery/inbox-queue.js';
import { InboxConsumers } from './delivery/inbox-queues.js';
import { QueueBudget } from './delivery/queue-budget.js';
import { SlowMembers } from './delivery/slow-members.js';
import { Dispatcher } from './dispatch/dispatcher.js';
import { DropLog } from './dispatch/drop-log.js';
import { FrameDispatcher } from './frame-dispatcher.js';
import { DeduplicationIds } from './message/deduplication-ids.js';
import { Drops } from './message/drops.js';
import { Publication } from './message/publication.js';
import type { ShardMonitor } from './monitor/shard-monitor.js';
import type { Features, Limits, ReadScope, ShardOptions } from './mqtt.js';
import { Outbox } from './output/outbox.js';
import { Caller, type Wire } from './peers/caller.js';
import { JoinedWire } from './peers/remote.js';
import { STORE_LOSS } from './peers/store-loss.js';
import type { Links, StorePeers } from './peers/thread-peers.js';
import { BrokerPublisher } from './publish/broker-publisher.js';
import { Cluster } from './publish/cluster.js';
import { Flusher } from './publish/flusher.js';
import { Router } from './routing/router.js';
import type { WillPolicy } from './server/disconnect.js';
import { type ClientIds, ClusterIds } from './session/client-ids.js';
import { ClosingSessions } from './session/closing.js';
import type { Session } from './session/session.js';
import { SessionIndex } from './session/session-index.js';
import { StandaloneIds } from './session/standalone-ids.js';
import type { QueueFilters, QueueMembers } from './subscriptions/queue-subscriptions.js';
import { recheck } from './subscriptions/recheck.js';
import { ShardTenants, type TenantHooks } from './tenants/shard-tenants.js';
import { ShardInput } from './thread/shard-input.js';

/** `ByteWriter.text` writes the length in this many bytes. */
const TEXT_LENGTH_BYTES = 4;

/**
 * The state of one mqtt thread: its connections, its sessions, and the objects that they share. The thread drives it by
 * calling an acceptor for each socket, `onFrame` for each frame, `flushTurn` at the end of each turn that scheduled it,
 * and `tick` ten times a second.
 */
export class Shard {
  readonly log: Log;
  readonly clientLog: ClientLog;
  readonly limits: Limits;
  readonly topicLimits: TopicLimits;
  readonly features: Features;
  readonly serverReference: string | undefined;
  /** The reason code that redirects new clients to another node, or 0 while this node accepts them. */
  redirectReason = 0;
  /** False while the node is short of memory. A session then fetches only the stored messages that it can send at once. */
  mayReadAhead = true;
  memoryPressure: number = PRESSURE.NONE;
  /** Null if the node has no memory limit. */
  inputPacer: InputPacer | null = null;
  /** Null unless a control group limits the node's memory. */
  private socketGuard: SocketGuard | null = null;
  /** Null on a standalone node, whose records are always current. */
  recordsGate: RecordsGate | null = null;
  readonly links: Links;
  readonly counters: CounterBlock;
  /** Accepts a client inside the process, under the hooks of `ShardOptions`. */
  readonly accept: Accept;
  observer: Observer | null;
  intercept: GuardedIntercept | null;
  /** Null while no trace runs and events are off. */
  monitor: ShardMonitor | null = null;
  /** These three are null until the node has a queue. */
  queues: QueueFilters | null = null;
  queueMembers: QueueMembers | null = null;
  onQueueFrame: ((peer: number, reader: ByteReader) => void) | null = null;
  readonly takeConnect: () => boolean;
  readonly stored: StoredClients | undefined;
  readonly clientIds: ClientIds;
  /** The same object on a standalone node, and undefined in a cluster. */
  readonly standaloneIds: StandaloneIds | undefined;
  readonly reads: ReadScope | undefined;
  readonly caller: Caller;
  readonly input = new ShardInput(() => this.endTurn());
  readonly outbox: Outbox;
  readonly sender: Sender;
  readonly drops: Drops;
  readonly router: Router;
  readonly dispatcher: Dispatcher;
  /** Null on a standalone node. */
  readonly cluster: Cluster | null = null;
  readonly flusher: Flusher;
  readonly broker: BrokerPublisher;
  readonly tenants: ShardTenants;
  readonly queueBudget: QueueBudget;
  readonly groupMoves: GroupMoves = new GroupMoves(this);
  private readonly slowMembers: SlowMembers;
  /** The object that is refilled for each PUBLISH, as long as no message has to wait. */
  reusablePublication = new Publication();
  private readonly env: Env;
  private readonly wire: Wire;
  private readonly keys: HashKeys;
  private readonly schedule: () => void;
  readonly connections = new ConnectionTable(this);
  readonly sessions = new SessionIndex<Session>();
  readonly disconnects = new DisconnectLog();
  readonly bans = new BanCheck(TICKS_PER_ROUND);
  readonly willRights: WillRights;
  readonly closingSessions = new ClosingSessions();
  readonly inboxConsumers: InboxConsumers = new InboxConsumers(this);
  private readonly listeners = new Set<ListenerAccess>();
  private readonly frames: FrameDispatcher;
  private readonly paused = new PausedConnections();
  private readonly idWriter = new ByteWriter(256);
  private finished: InboxConsumer[] = [];
  private gatherers: Gatherer[] = [];
  private readonly dueAtTick: (() => void)[] = [];
  private isTurnEnding = false;
  /** True if the wall clock was read in this turn. */
  private hasReadClock = false;
  draining = false;

  constructor(options: ShardOptions) {
    const { env, limits, wire, counters, links, remote } = options;
    this.env = env;
    this.log = env.log;
    this.clientLog = new ClientLog(env.log, () => this.monotonicMs());
    this.limits = limits;
    this.topicLimits = {
      levelsMax: limits.topicLevelsMax,
      levelBytesMax: limits.topicLevelBytesMax,
      topicBytesMax: limits.topicBytesMax,
    };
    this.features = options.features;
    this.serverReference = options.serverReference;
    this.links = links;
    this.wire = remote === undefined ? wire : new JoinedWire(wire, remote);
    this.counters = counters;
    this.keys = options.keys;
    this.accept = this.acceptorOf(new ListenerAccess('local', options));
    this.willRights = new WillRights(this, options);
    this.observer = options.observer;
    this.intercept = options.intercept ?? null;
    this.takeConnect = options.takeConnect;
    this.stored = options.stored;
    this.schedule = options.schedule;
    this.reads = options.reads;
    this.caller = new Caller(this.wire, env.random.u32());
    this.standaloneIds = options.presence && this.openStandaloneIds(options.presence);
    this.clientIds = this.standaloneIds ?? new ClusterIds(this.caller, links.main);
    this.outbox = new Outbox(this.schedule);
    this.drops = new Drops(counters);
    this.sender = new Sender(this.outbox, counters, this.drops);
    this.sender.nowMs = env.clock.wallMs();
    const { caller, drops, keys } = this;
    const { threadFilters, retainedPrefixes } = options;
    const monotonicMs = () => this.monotonicMs();
    this.router = new Router({ links, caller, counters, keys, limits, threadFilters, retainedPrefixes });
    this.dispatcher = new Dispatcher({
      router: this.router,
      drops,
      dropLog: new DropLog(this.log, tenant => this.tenants.accountOf(tenant), monotonicMs),
      deduplicationIds: new DeduplicationIds(env.random),
      wallMs: () => this.wallMs(),
    });
    if (remote !== undefined)
      this.cluster = new Cluster(this.dispatcher, {
        remote,
        memory: this.outbox.received,
        monotonicMs,
        atNextTick: run => this.atNextTick(run),
        isDraining: () => this.draining,
        isCongested: () => this.wire.congested,
      });
    this.queueBudget = new QueueBudget(limits, counters, options.sharedUsage);
    this.frames = new FrameDispatcher(this);
    this.flusher = new Flusher(this.dispatcher, this.cluster, monotonicMs);
    this.broker = new BrokerPublisher(this.dispatcher);
    this.slowMembers = new SlowMembers(this.router);
    this.tenants = new ShardTenants(this, options.keys, options.tenants);
  }

  private openStandaloneIds(presence: ClientPresence): StandaloneIds {
    const { caller, links, keys } = this;
    const takeOver = (id: number) => {
      const connection = this.connections.get(id);
      if (connection === undefined) return;
      this.counters.values[TAKEOVERS]! += 1;
      connection.takenOver();
    };
    return new StandaloneIds({ presence, caller, links, keys, takeOver, schedule: () => this.endTurn() });
  }

  // -- connections -------------------------------------------------------------------------------------------

  /** Returns the function that accepts the connections of a listener. */
  acceptorOf(access: ListenerAccess): Accept {
    this.listeners.add(access);
    return socket => {
      const connection = this.connections.add(socket, access);
      // A TLS or WebSocket handshake may end after its listener has closed.
      if (this.draining || !this.listeners.has(access)) connection.close();
      return connection;
    };
  }

  /** Gives a listener the hooks of a reload. Its clients are checked at once, so that none acts without a valid login. */
  replaceHooks(access: ListenerAccess, hooks: Access): void {
    if (access.versions.hooks === hooks) return;
    access.use(hooks);
    this.beginTurn();
    for (const { session } of this.connections.of(access))
      if (session !== null && !session.ended) recheck(session, access.versions);
    this.endTurn();
  }

  /** Disconnects the clients of a listener that a reload has removed. */
  removeListener(access: ListenerAccess, willPolicy: WillPolicy): void {
    this.listeners.delete(access);
    this.beginTurn();
    for (const connection of this.connections.of(access))
      connection.disconnect(REASON.serverShuttingDown, 'the listener is closed', willPolicy);
    this.endTurn();
  }

  /** Takes the values of a reload. They are copied in place, so that they apply to open connections too. */
  reconfigure(limits: Limits, features: Features, observer: Observer | null, hooks?: TenantHooks): void {
    Object.assign(this.limits, limits);
    Object.assign(this.features, features);
    this.observer = observer;
    this.tenants.reconfigure(hooks);
  }

  /** Makes this thread follow the pressure on the node's memory. */
  limitMemory(gauge: MemoryGauge): void {
    this.inputPacer = new InputPacer(gauge, this.links.shards.length);
    gauge.onMeasured = () => {
      this.memoryPressure = gauge.pressure;
      this.mayReadAhead = gauge.pressure < PRESSURE.NO_READ_AHEAD;
      this.socketGuard?.onMeasured(gauge.container);
    };
  }

  /** Makes this thread keep its socket buffers within a container that has `limitBytes` now. `gauge` is that of `limitMemory`. */
  guardSockets(gauge: MemoryGauge, limitBytes: number, readSockets: () => SocketTable): void {
    this.socketGuard = new SocketGuard(this, gauge, limitBytes, readSockets);
    this.outbox.useMeter(this.socketGuard);
  }

  readonly notAdmitted: OnRejected = (remoteAddress, remotePort, reason) => {
    this.clientLog.notAdmitted(remoteAddress, remotePort, reason);
    this.monitor?.notAdmitted(remoteAddress ?? '', reason);
  };

  assignClientId(): string {
    let id = 'shoal-';
    for (let i = 0; i < 4; i++) id += this.env.random.u32().toString(36).padStart(7, '0');
    return id;
  }

  sourceKeyOf(clientId: string): number {
    const { bytes, length } = this.idWriter.reset().text(clientId);
    return hashBytes(this.keys, bytes, TEXT_LENGTH_BYTES, length) >>> 0;
  }

  // -- time --------------------------------------------------------------------------------------------------

  monotonicMs(): number {
    return this.env.clock.monotonicMs();
  }

  /**
   * Returns the wall clock at the start of the current work. Reading the clock per message would cost as much as
   * decoding it.
   */
  wallMs(): number {
    return this.sender.nowMs;
  }

  /** Updates `wallMs`. */
  readWallClock(): void {
    this.hasReadClock = true;
    this.sender.nowMs = this.env.clock.wallMs();
  }

  /** Reads the clocks before bytes, frames or a tick are handled. Returns the monotonic time in milliseconds. */
  beginTurn(): number {
    this.readWallClock();
    if (this.cluster !== null) this.cluster.egress.hitFullLink = false;
    return this.router.cacheLease.check(this.env.clock.monotonicMs());
  }

  /** Checks the time-outs of a tenth of the connections, and updates the gauges once per round. */
  tick(): void {
    const nowMs = this.beginTurn();
    for (const access of this.listeners) access.refresh();
    const part = this.connections.finishPart(nowMs);
    this.tenants.tick(nowMs, part === TICKS_PER_ROUND - 1);
    if (part === 0) {
      this.readGauges();
      this.cluster?.ingress.compactPending();
      this.caller.releaseFrames();
      this.slowMembers.search();
    }
    this.cluster?.tick(nowMs);
    this.flusher.tick();
    this.paused.tick();
    this.outbox.tick();
    this.socketGuard?.tick();
    this.inputPacer?.tick();
    for (const run of this.dueAtTick.splice(0)) run();
    this.slowMembers.tick();
    this.groupMoves.tick();
    this.queueBudget.tick();
    this.inboxConsumers.tick();
    this.dispatcher.gates.tick();
    this.endTurn();
  }

  atNextTick(run: () => void): void {
    this.dueAtTick.push(run);
  }

  /** Does a little of the next tick's checks. The thread calls it after a turn's output is written. */
  sweepAhead(): void {
    if (!this.connections.hasUnswept) return;
    this.connections.sweepSome(this.monotonicMs());
    this.router.routes.flush();
  }

  private readGauges(): void {
    const { values } = this.counters;
    this.router.readGauges();
    values[PENDING_BYTES] = this.connections.pendingBytes();
    values[SOCKET_WRITES] = this.outbox.writes;
  }

  // -- turns -------------------------------------------------------------------------------------------------

  /** Schedules the flush that writes this turn's output. */
  endTurn(): void {
    if (!this.isTurnEnding) this.schedule();
  }

  /** Registers a transport that hands over its gathered input at the end of this turn. */
  awaitGathered(gatherer: Gatherer): void {
    this.gatherers.push(gatherer);
    this.schedule();
  }

  flushTurn(): void {
    const { gatherers } = this;
    if (gatherers.length > 0) {
      this.gatherers = [];
      this.isTurnEnding = true;
      for (const gatherer of gatherers) gatherer.deliverGathered();
      this.isTurnEnding = false;
    }
    this.input.handleResumed();
    this.standaloneIds?.turn();
    this.input.handleResumed();
    const { finished } = this;
    if (finished.length > 0) {
      this.finished = [];
      for (const inboxConsumer of finished) inboxConsumer.flushFinished();
    }
    this.caller.endUnreached();
    this.outbox.flush();
    this.router.routes.flush();
    this.hasReadClock = false;
  }

  /** Registers a consumer whose finished messages are reported to the inbox at the end of this turn. */
  reportFinished(inboxConsumer: InboxConsumer): void {
    this.finished.push(inboxConsumer);
    this.schedule();
  }

  /** Allocates a new reusable publication, because a publisher has kept the current one. */
  replaceReusable(): void {
    this.reusablePublication.holdIn(this.outbox.received);
    this.reusablePublication = new Publication();
  }

  // -- other threads -----------------------------------------------------------------------------------------

  /** True if a ring to another thread is full, or if the current input went to a full link to another node. */
  get congested(): boolean {
    return this.wire.congested || this.cluster?.egress.hitFullLink === true;
  }

  /** Stops reading from a client until the full ring or link has drained. */
  pauseForBackpressure(connection: Connection): void {
    const isHeld = this.paused.pause(connection, this.wire.congested);
    if (isHeld && this.cluster !== null) this.cluster.egress.hitFullLink = false;
  }

  /** Resumes paused input after a full ring has drained. */
  onDrained(): void {
    if (this.wire.congested) return;
    this.paused.resumeAfterRings();
    this.cluster?.ingress.onDrained();
  }

  /** Resumes paused input after a full link to another node has drained. */
  onLinkDrained(peer: number): void {
    this.cluster?.onLinkDrained(peer);
    this.paused.resumeAfterLinks();
    this.endTurn();
  }

  /** Handles a frame from another thread or node. The bytes are valid during the call only. */
  onFrame(peer: number, bytes: Buffer, start: number, end: number): void {
    if (!this.hasReadClock) this.readWallClock();
    const { input, frames } = this;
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
    this.inboxConsumers.disconnectWhere(({ store }) => store === peer, STORE_LOSS.RESTARTED);
    if (peer === this.links.main) this.connections.closeAll();
    this.onDrained();
    this.endTurn();
  }

  /** Applies a new assignment of tenants to store threads, and disconnects the persistent sessions that moved. */
  onTenantsMoved(places: StorePeers): void {
    this.dispatcher.onTenantsMoved(places);
    this.inboxConsumers.disconnectWhere(
      ({ store, session }) => !this.router.stores.isOfTenant(store, session.tenant),
      STORE_LOSS.MOVED,
    );
    this.endTurn();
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

  /**
   * Closes all connections. MQTT 5 clients get reason code 0x8B, or a redirection if a Server Reference is configured.
   */
  drain(willPolicy: WillPolicy): void {
    if (this.draining) return;
    this.draining = true;
    const isPointed = this.serverReference !== undefined;
    const reason = isPointed ? REASON.useAnotherServer : REASON.serverShuttingDown;
    this.sendAway(reason, 'the server shuts down', willPolicy);
  }

  /** Disconnects the `countMax` oldest clients that have a session, or every connection if `countMax` is left out. */
  sendAway(reasonCode: number, reason: string, willPolicy: WillPolicy, countMax?: number): void {
    this.connections.disconnectOldest(reasonCode, reason, willPolicy, countMax);
    this.endTurn();
  }

  /** Stops handling all sockets after a broken invariant, because the shard's state can no longer be trusted. */
  halt(): void {
    this.connections.haltAll();
  }

  /** True when no connection, call or message of the broker is left. */
  get idle(): boolean {
    return (
      this.connections.size === 0 &&
      this.caller.waitingCount === this.flusher.abandonedCalls &&
      this.broker.pendingCount === 0 &&
      this.groupMoves.count === 0 &&
      this.willRights.pendingCount === 0
    );
  }
}
