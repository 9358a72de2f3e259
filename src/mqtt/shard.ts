import type { Env, Log } from '../base/env.js';
import { type CounterBlock, PENDING_BYTES, SOCKET_WRITES } from '../base/metrics.js';
import type { StoredClients } from '../contract/stored-clients.js';
import { type Authenticator, type Authorizer, type Observer, permitAll } from '../plugin/plugin.js';
import { type HashKeys, hashBytes } from '../topic/hash.js';
import type { TopicLimits } from '../topic/topic.js';
import { type Rights, rightsNow } from './auth/recheck.js';
import { REASON } from './codec/packet.js';
import { ClientLog } from './connection/client-log.js';
import type { Connection } from './connection/connection.js';
import { ConnectionTable, TICKS_PER_ROUND } from './connection/connection-table.js';
import { Outbox } from './connection/outbox.js';
import { HeldReaders } from './connection/paused-connections.js';
import { Sender } from './connection/sender.js';
import type { Gatherer, Peer, PeerHandler } from './connection/transport.js';
import type { Features, Limits, ShardOptions } from './mqtt.js';
import { Caller, type Wire } from './peers/caller.js';
import { Egress } from './peers/egress.js';
import { FrameDispatcher } from './peers/frame-dispatcher.js';
import { Ingress } from './peers/ingress.js';
import { JoinedWire } from './peers/remote.js';
import type { Links, StorePeers } from './peers/thread-peers.js';
import { BrokerPublisher } from './publish/broker-publisher.js';
import { Publication } from './publish/publication.js';
import { Router } from './routing/router.js';
import { ClosingSessions } from './session/closing.js';
import type { WillPolicy } from './session/disconnect.js';
import { DropLog } from './session/drop-log.js';
import type { InboxConsumer } from './session/inbox-consumer.js';
import { InboxConsumers } from './session/inbox-consumers.js';
import { WillNumbers } from './session/will.js';

/**
 * One mqtt shard: all connections and sessions of one thread, and what other threads tell it. It is driven from
 * outside: `accept` and the peers' bytes, `onFrame` for each frame, `flushTurn` at the end of each turn that asked
 * for it, `tick` ten times a second.
 */
export class Shard {
  readonly log: Log;
  readonly clientLog: ClientLog;
  readonly limits: Limits;
  readonly topicLimits: TopicLimits;
  readonly features: Features;
  readonly serverReference: string | undefined;
  /** The reason code with which newcomers are sent to another node; 0 while they are welcome. */
  redirectReason = 0;
  readonly links: Links;
  readonly counters: CounterBlock;
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
  readonly observer: Observer | null;
  readonly takeConnect: () => boolean;
  readonly stored: StoredClients | undefined;
  /** Nobody needs to be asked. */
  readonly permitsAll: boolean;
  /** The authorizer is asked about each message. */
  readonly decides: boolean;
  /** As of the last tick. */
  rights: Rights;
  readonly caller: Caller;
  readonly outbox: Outbox;
  readonly sender: Sender;
  readonly router: Router;
  readonly broker: BrokerPublisher;
  /** Filled anew for each PUBLISH that need not wait. */
  fast = new Publication();
  private readonly env: Env;
  private readonly wire: Wire;
  private readonly keys: HashKeys;
  private readonly schedule: () => void;
  readonly connections = new ConnectionTable(this);
  readonly closingSessions = new ClosingSessions();
  readonly inboxConsumers = new InboxConsumers();
  private readonly frames: FrameDispatcher;
  private readonly held = new HeldReaders();
  /** Messages to and from other nodes; null where there are none. */
  private readonly egress: Egress | null = null;
  private readonly ingress: Ingress | null = null;
  private finished: InboxConsumer[] = [];
  private gatherers: Gatherer[] = [];
  private isTurnEnding = false;
  private ticks = 0;
  private draining = false;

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
    this.authenticator = options.authenticator;
    this.authorizer = options.authorizer;
    this.observer = options.observer;
    this.takeConnect = options.takeConnect;
    this.stored = options.stored;
    this.permitsAll = options.authorizer === permitAll;
    this.decides = options.authorizer.decide !== undefined;
    this.rights = rightsNow(this.authorizer, this.authenticator);
    this.schedule = options.schedule;
    this.caller = new Caller(this.wire, env.random.u32());
    this.outbox = new Outbox(this.schedule);
    this.sender = new Sender(this.outbox, counters);
    this.sender.nowMs = env.clock.wallMs();
    const wallMs = () => this.wallMs();
    this.router = new Router(
      links,
      this.caller,
      counters,
      this.keys,
      new WillNumbers(env.random),
      wallMs,
      limits,
    );
    if (remote !== undefined) {
      this.egress = new Egress(remote, this.caller, counters, wallMs, () => this.monotonicMs());
      this.ingress = new Ingress(remote, this.router, this.outbox, wallMs, () => this.wire.congested);
      this.router.egress = this.egress;
      this.router.cacheLease.watch(() => this.monotonicMs());
    }
    this.router.dropLog = new DropLog(this.log, limits, () => this.monotonicMs());
    this.frames = new FrameDispatcher(this, this.ingress);
    this.broker = new BrokerPublisher(this.router);
  }

  // -- connections -------------------------------------------------------------------------------------------

  readonly accept = (peer: Peer): PeerHandler => {
    const connection = this.connections.add(peer);
    if (this.draining) connection.close(); // its TLS or WebSocket handshake ended after the listener had closed
    return connection;
  };

  assignClientId(): string {
    let id = 'shoal-';
    for (let i = 0; i < 4; i++) id += this.env.random.u32().toString(36).padStart(7, '0');
    return id;
  }

  sourceKeyOf(clientId: string): number {
    const bytes = Buffer.from(clientId, 'utf8');
    return hashBytes(this.keys, bytes, 0, bytes.length) >>> 0;
  }

  // -- time --------------------------------------------------------------------------------------------------

  monotonicMs(): number {
    return this.env.clock.monotonicMs();
  }

  /** Wall clock when the work at hand began; a clock reading per message would cost as much as its decoding. */
  wallMs(): number {
    return this.sender.nowMs;
  }

  /** Work begins: bytes, frames or a tick. Monotonic milliseconds. */
  beginTurn(): number {
    this.sender.nowMs = this.env.clock.wallMs();
    if (this.egress !== null) this.egress.isPressed = false;
    return this.router.cacheLease.check(this.env.clock.monotonicMs());
  }

  /** Keep-alive and connect time-outs: a part of the connections each time. Gauges. */
  tick(): void {
    const nowMs = this.beginTurn();
    this.rights = rightsNow(this.authorizer, this.authenticator, this.rights);
    const part = this.ticks++ % TICKS_PER_ROUND;
    this.connections.sweep(part, nowMs);
    if (part === 0) this.readGauges();
    this.egress?.tick();
    this.held.tick();
    this.endTurn();
  }

  private readGauges(): void {
    const { values } = this.counters;
    this.router.readGauges();
    values[PENDING_BYTES] = this.connections.pendingBytes();
    values[SOCKET_WRITES] = this.outbox.writes;
  }

  // -- turns -------------------------------------------------------------------------------------------------

  /** Something was done whose output is to leave at the turn's end. */
  endTurn(): void {
    if (!this.isTurnEnding) this.schedule();
  }

  /** A transport has bytes that belong to this turn and are handed over at its end. */
  awaitGathered(gatherer: Gatherer): void {
    this.gatherers.push(gatherer);
    this.schedule();
  }

  flushTurn(): void {
    this.sender.nowMs = this.env.clock.wallMs();
    const { gatherers } = this;
    if (gatherers.length > 0) {
      this.gatherers = [];
      this.isTurnEnding = true;
      for (const gatherer of gatherers) gatherer.deliverGathered();
      this.isTurnEnding = false;
    }
    const { finished } = this;
    if (finished.length > 0) {
      this.finished = [];
      for (const inboxConsumer of finished) inboxConsumer.flushFinished();
    }
    this.caller.endUnreached();
    this.outbox.flush();
  }

  /** The outlet has finished messages that the inbox is to be told of at the turn's end. */
  reportFinished(inboxConsumer: InboxConsumer): void {
    this.finished.push(inboxConsumer);
    this.schedule();
  }

  /** The fast publication is kept by somebody: another takes its place. */
  replaceFast(): void {
    this.fast.holdIn(this.outbox.received);
    this.fast = new Publication();
  }

  // -- other threads -----------------------------------------------------------------------------------------

  /** A ring to another thread is full, or a link to another node that the input at hand has gone to. */
  get congested(): boolean {
    return this.wire.congested || this.egress?.isPressed === true;
  }

  /** Reading from this client stops until there is room. */
  holdReader(connection: Connection): void {
    const isHeld = this.held.hold(connection, this.wire.congested);
    if (isHeld && this.egress !== null) this.egress.isPressed = false;
  }

  /** A ring that was full has room again. */
  onDrained(): void {
    if (this.wire.congested) return;
    this.held.releaseFromRings();
    this.ingress?.onDrained();
  }

  /** A link to another node that was full has room again. */
  onLinkDrained(peer: number): void {
    this.egress?.onDrained(peer);
    this.held.releaseFromLinks();
    this.endTurn();
  }

  /** Handles a frame from another thread or node. The bytes are valid during the call only. */
  onFrame(peer: number, bytes: Buffer, start: number, end: number): void {
    this.frames.onFrame(peer, bytes, start, end);
  }

  /** The thread behind a mesh peer died; its successor is in place already. */
  peerLost(peer: number): void {
    if (peer === this.links.routesPeer) this.router.routesReplaced();
    this.caller.peerLost(peer);
    this.inboxConsumers.lose(({ store }) => store === peer);
    if (peer === this.links.main) this.connections.closeAll();
    this.onDrained();
    this.endTurn();
  }

  /** Some tenants are kept elsewhere now. */
  onTenantsMoved(places: StorePeers): void {
    this.router.place(places);
    this.inboxConsumers.lose(({ store, session }) => store !== session.tenant.store);
    this.endTurn();
  }

  /** The thread at the other end of a link was replaced: what was not answered there may be lost. */
  linkReset(peer: number): void {
    this.caller.peerLost(peer);
    this.ingress?.lose(peer);
    this.onLinkDrained(peer);
  }

  /** Another node has left the view, or a thread of it that called this one. */
  hostLost(peer: number): void {
    this.caller.peerLost(peer);
    this.egress?.lose(peer);
    this.ingress?.lose(peer);
    this.onLinkDrained(peer);
  }

  // -- the end -----------------------------------------------------------------------------------------------

  /** Ends all connections: MQTT 5 clients are told 0x8B, or where to go; wills are published as the setting says. */
  drain(farewell: WillPolicy): void {
    if (this.draining) return;
    this.draining = true;
    const isPointed = this.serverReference !== undefined;
    const reason = isPointed ? REASON.useAnotherServer : REASON.serverShuttingDown;
    this.sendAway(reason, 'the server shuts down', farewell);
  }

  /**
   * Has clients go, those first who have been here longest: who has just come back is not sent off again. `countMax`: of
   * those that have a session; all connections if it is left out.
   */
  sendAway(reasonCode: number, why: string, farewell: WillPolicy, countMax?: number): void {
    this.connections.disconnectOldest(reasonCode, why, farewell, countMax);
    this.endTurn();
  }

  /** An invariant broke: nothing of this shard may be trusted, so its sockets close without a word to it. */
  halt(): void {
    this.connections.haltAll();
  }

  /** Nothing is under way any more. */
  get idle(): boolean {
    return this.connections.size === 0 && this.caller.waitingCount === 0 && this.broker.pendingCount === 0;
  }
}
