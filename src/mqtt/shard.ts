import { ByteReader } from '../base/bytes.js';
import type { Env, Log } from '../base/env.js';
import {
  CONNECTIONS,
  type CounterBlock,
  PENDING_BYTES,
  SESSIONS,
  SOCKET_WRITES,
  TAKEOVERS,
  TRANSPORT_INDEX,
} from '../base/metrics.js';
import { OP, STATUS } from '../contract/contract.js';
import { MODULE } from '../contract/hosts.js';
import { PushReader } from '../contract/inbox-messages.js';
import { Message, readMessage } from '../contract/message.js';
import { readInvalidation } from '../contract/routes.js';
import { KICK, type Ownership, writeOwnership } from '../contract/session-dict.js';
import { readPublishTenant } from '../contract/shard.js';
import { isOf } from '../contract/store-proxy.js';
import type { StoredClients } from '../contract/stored-clients.js';
import { type Authenticator, type Authorizer, type Observer, permitAll } from '../plugin/plugin.js';
import { type HashKeys, hashBytes } from '../topic/hash.js';
import type { TopicLimits } from '../topic/topic.js';
import { type Rights, recheck, rightsNow } from './auth/recheck.js';
import { REASON } from './codec/packet.js';
import { ClientLog } from './connection/client-log.js';
import { Connection } from './connection/connection.js';
import { Outbox } from './connection/outbox.js';
import { HeldReaders } from './connection/paused-connections.js';
import { Sender } from './connection/sender.js';
import type { Gatherer, Peer, PeerHandler } from './connection/transport.js';
import type { Features, Limits, ShardOptions } from './mqtt.js';
import { Caller, type Wire } from './peers/caller.js';
import { Egress } from './peers/egress.js';
import { Forwarded } from './peers/forwarded.js';
import { Ingress } from './peers/ingress.js';
import { JoinedWire } from './peers/remote.js';
import type { Links, StorePeers } from './peers/thread-peers.js';
import { BrokerPublisher, publishLeftWill } from './publish/broker-publisher.js';
import { Publication } from './publish/publication.js';
import { Router } from './routing/router.js';
import { ClosingSessions } from './session/closing.js';
import { depart, type Farewell } from './session/disconnect.js';
import { DropLog } from './session/drop-log.js';
import type { InboxConsumer } from './session/inbox-consumer.js';
import { InboxConsumers } from './session/inbox-consumers.js';
import type { Session } from './session/session.js';
import { WillNumbers } from './session/will.js';

/** Each connection is looked at once in this many ticks. */
const TICKS_PER_ROUND = 10;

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
  elsewhere = 0;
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
  private readonly connections: Connection[] = [];
  private readonly byId = new Map<number, Connection>();
  readonly closingSessions = new ClosingSessions();
  private readonly inboxConsumers = new InboxConsumers();
  private readonly forwarded: Forwarded;
  private readonly held = new HeldReaders();
  /** Messages to and from other nodes; null where there are none. */
  private readonly egress: Egress | null = null;
  private readonly ingress: Ingress | null = null;
  private finished: InboxConsumer[] = [];
  private gatherers: Gatherer[] = [];
  private isTurnEnding = false;
  private lastId = 0;
  private ticks = 0;
  private readonly reader = new ByteReader();
  private readonly message = new Message();
  private readonly push = new PushReader();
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
    this.forwarded = new Forwarded(this.router, this.outbox.received);
    this.broker = new BrokerPublisher(this.router);
  }

  // -- connections -------------------------------------------------------------------------------------------

  readonly accept = (peer: Peer): PeerHandler => {
    this.lastId = (this.lastId % 0xffff_ffff) + 1;
    const connection = new Connection(this, peer, this.lastId);
    connection.place = this.connections.push(connection) - 1;
    this.byId.set(connection.id, connection);
    this.counters.values[CONNECTIONS + TRANSPORT_INDEX[peer.transport]]! += 1;
    if (this.draining) connection.close(); // its TLS or WebSocket handshake ended after the listener had closed
    return connection;
  };

  get connectionCount(): number {
    return this.connections.length;
  }

  /** The connection is closed. */
  forget(connection: Connection): void {
    const last = this.connections.pop()!;
    if (last !== connection) {
      this.connections[connection.place] = last;
      last.place = connection.place;
    }
    this.byId.delete(connection.id);
    this.counters.values[CONNECTIONS + TRANSPORT_INDEX[connection.remote.transport]]! -= 1;
  }

  sessionOpened(session: Session): void {
    const { inboxConsumer } = session;
    session.opened = true;
    this.counters.values[SESSIONS + (inboxConsumer === null ? 0 : 1)]! += 1;
    if (inboxConsumer !== null) this.inboxConsumers.add(inboxConsumer);
  }

  /** The session's connection ended: its client id is let go when nothing of it is left here. */
  depart(session: Session, farewell: Farewell): void {
    const { inboxConsumer, tenant, clientId, connection } = session;
    if (inboxConsumer !== null) this.inboxConsumers.remove(inboxConsumer);
    if (session.opened) this.counters.values[SESSIONS + (inboxConsumer === null ? 0 : 1)]! -= 1;
    this.closingSessions.begin(connection.id);
    depart(session, farewell, () => this.letGo({ tenant: tenant.name, clientId, connection: connection.id }));
  }

  /** Nothing of a connection's session is left here. */
  letGo(ownership: Ownership): void {
    writeOwnership(this.caller.begin(OP.DICT_RELEASE, null), ownership);
    this.caller.send(this.links.main);
    this.closingSessions.end(ownership.connection);
  }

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
    return this.router.cacheLease.look(this.env.clock.monotonicMs());
  }

  /** Keep-alive and connect time-outs: a part of the connections each time. Gauges. */
  tick(): void {
    const nowMs = this.beginTurn();
    this.rights = rightsNow(this.authorizer, this.authenticator, this.rights);
    const { connections } = this;
    const part = this.ticks++ % TICKS_PER_ROUND;
    // Backwards, since a connection that is closed is replaced by the last one.
    for (let i = connections.length - 1; i >= 0; i--) {
      const connection = connections[i];
      if (connection === undefined || connection.id % TICKS_PER_ROUND !== part) continue;
      const silentMs = nowMs - connection.heardMs;
      const { session } = connection;
      if (session !== null && session.rights !== this.rights) recheck(session, this.rights);
      if (session === null) {
        if (silentMs > this.limits.connectTimeoutMs) connection.onConnectTimeout();
      } else if (connection.isHeld) {
        connection.heardMs = nowMs; // we do not listen, so silence says nothing
      } else if (connection.silenceMsMax > 0 && silentMs > connection.silenceMsMax) {
        connection.fail(
          REASON.keepAliveTimeout,
          'MQTT-3.1.2-22',
          'nothing came for one and a half times the keep-alive',
        );
      }
    }
    if (part === 0) this.readGauges();
    this.egress?.tick();
    this.held.tick();
    this.endTurn();
  }

  private readGauges(): void {
    const { values } = this.counters;
    let pending = 0;
    for (const { blocked, peer } of this.connections)
      if (blocked && peer !== null) pending += peer.pendingBytes;
    this.router.readGauges();
    values[PENDING_BYTES] = pending;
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

  /** A frame from another thread; the bytes are valid during the call only. */
  onFrame(peer: number, bytes: Buffer, start: number, end: number): void {
    const op = bytes[start]!;
    if (op === OP.REPLY) {
      this.caller.onReply(peer, bytes, start + 1, end);
      return;
    }
    const reader = this.reader.over(bytes, start + 1, end);
    const callId = reader.u32();
    switch (op) {
      case OP.SHARD_PUBLISH:
        return this.forwarded.onMessage(peer, callId, reader);
      case OP.SHARD_PACKETS:
        return this.forwarded.onPackets(reader);
      case OP.HOST_PUBLISH:
        if (this.ingress?.onPublish(peer, callId, bytes, start, end) === true) return this.endTurn();
        break;
      case OP.INBOX_MESSAGES:
        return this.onMessages(peer, reader);
      case OP.ROUTES_INVALIDATE:
        return this.onInvalidate(peer, callId, reader);
      case OP.SHARD_SHARED:
        return this.router.shared.onOffer(peer, callId, reader);
      case OP.DICT_KICK:
        return this.onKick(peer, callId, reader);
      case OP.INBOX_WILL:
        return publishLeftWill(this.router, peer, callId, reader);
      case OP.BACKEND_LOST:
        return this.backendLost(peer, callId, reader.u8());
      case OP.SHARD_ANNOUNCE:
        return this.broker.publish(
          this.router.tenant(readPublishTenant(reader)),
          Publication.of(readMessage(reader, this.message)),
        );
    }
    this.log.error({ op, peer }, 'a frame that cannot be read was dropped');
  }

  private onMessages(store: number, reader: ByteReader): void {
    const { push } = this;
    const inboxConsumer = this.inboxConsumers.find(store, push.over(reader).attachment);
    if (push.count === 0) inboxConsumer?.session.onStoreLost();
    else inboxConsumer?.onMessages(push, reader);
  }

  private onInvalidate(peer: number, callId: number, reader: ByteReader): void {
    const { tenant: name, filters } = readInvalidation(reader);
    if (filters.length === 0) this.router.invalidateAll();
    else for (const filter of filters) this.router.invalidate(this.router.tenant(name), filter);
    if (callId === 0) return;
    this.caller.beginReply(callId, STATUS.OK);
    this.caller.send(peer);
  }

  private onKick(peer: number, callId: number, reader: ByteReader): void {
    const id = reader.u32();
    const why = reader.u8();
    const incarnation = this.caller.incarnationOf(peer);
    const done = () => this.caller.reply(peer, incarnation, callId, STATUS.OK);
    const connection = this.byId.get(id);
    if (connection === undefined) return this.closingSessions.whenGone(id, done);
    this.closingSessions.begin(id);
    this.closingSessions.whenGone(id, done);
    if (why === KICK.HELD_FOR_DEAD) return connection.heldForDead();
    this.counters.values[TAKEOVERS]! += 1;
    connection.takenOver();
  }

  /** The thread behind a mesh peer died; its successor is in place already. */
  peerLost(peer: number): void {
    if (peer === this.links.routesPeer) this.router.routesReplaced();
    this.caller.peerLost(peer);
    this.inboxConsumers.lose(({ store }) => store === peer);
    if (peer === this.links.main) for (const connection of [...this.connections]) connection.close();
    this.onDrained();
    this.endTurn();
  }

  /** Some tenants are kept elsewhere now. */
  place(places: StorePeers): void {
    this.router.place(places);
    this.inboxConsumers.lose(({ store, session }) => store !== session.tenant.store);
    this.endTurn();
  }

  /** Another node kept for this one what a module keeps, and does so no more. What is asked from the reply on goes to the next. */
  private backendLost(peer: number, callId: number, module: number): void {
    this.caller.beginReply(callId, STATUS.OK);
    this.caller.send(peer);
    this.caller.giveUp(peer, op => isOf(module, op));
    if (module === MODULE.INBOX) this.inboxConsumers.lose(({ store }) => store === peer);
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
  drain(farewell: Farewell): void {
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
  sendAway(reasonCode: number, why: string, farewell: Farewell, countMax?: number): void {
    let left = countMax ?? Number.POSITIVE_INFINITY;
    for (const connection of this.byId.values()) {
      if (countMax !== undefined && connection.session === null) continue;
      if (left-- <= 0) break;
      connection.disconnect(reasonCode, why, farewell);
    }
    this.endTurn();
  }

  /** An invariant broke: nothing of this shard may be trusted, so its sockets close without a word to it. */
  halt(): void {
    for (const connection of this.connections) connection.halt();
  }

  /** Nothing is under way any more. */
  get idle(): boolean {
    return this.connections.length === 0 && this.caller.waitingCount === 0 && this.broker.pendingCount === 0;
  }
}
