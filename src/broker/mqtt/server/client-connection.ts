import { DISCONNECTS, ENDED_BY, TAKEOVERS, VIOLATION, VIOLATIONS } from '../../../common/base/metrics.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import {
  AUTH,
  CONNECT,
  type ControlPacket,
  DISCONNECT,
  PINGREQ,
  PUBACK,
  PUBLISH,
  PUBREL,
  pointsElsewhere,
  REASON,
  SUBSCRIBE,
  UNSUBSCRIBE,
  type Violation,
} from '../../codec/codec.js';
import { encodeDisconnect } from '../../codec/encoder.js';
import type { PublishView } from '../../codec/publish-view.js';
import type { ClientSocket, CloseCause } from '../../transport/transport.js';
import { continueAuthentication } from '../auth/authentication.js';
import type { ClientName } from '../connection/client-log.js';
import { Connection, PAUSE, type WillPolicy } from '../connection/connection.js';
import { BRIEF_MS } from '../connection/ended-connections.js';
import type { ListenerAccess } from '../connection/listener-access.js';
import type { Publication } from '../message/publication.js';
import type { ThreadHooks } from '../monitor/shard-monitor.js';
import { respondInOrder } from '../retained/output-order.js';
import { decidePublish, receivePublish, receivePubrel } from '../session/publish-in.js';
import type { Session } from '../session/session.js';
import type { ShardSessions } from '../session/sessions.js';
import { Subscribing } from '../subscriptions/subscribe.js';
import { subscribeAtOnce } from '../subscriptions/subscribe-at-once.js';
import { Unsubscribing } from '../subscriptions/unsubscribe.js';
import type { WorkWaiter } from '../thread/work-limit.js';
import { LINE } from '../thread/work-limit.js';
import { Connect } from './connect.js';
import { onDisconnect } from './disconnect.js';
import { countMessages, ReadAhead } from './read-ahead.js';
import { reauthenticate } from './reauthentication.js';
import type { Server } from './server.js';
import { endSession } from './session-end.js';
import { needsStore } from './store-packets.js';

/** A paused connection reads ahead once its socket has not been read for this long. */
const LONG_PAUSE_MS = 500;
/** A client that only waits for a slot may stay unread for up to this long. */
const TURN_PAUSE_MS_MAX = 15_000;

const STRANGER: ClientName = { tenant: undefined, clientId: undefined, user: undefined };

const PACKET_TYPE = {
  connect: CONNECT,
  'unsupported-version': CONNECT,
  subscribe: SUBSCRIBE,
  unsubscribe: UNSUBSCRIBE,
  disconnect: DISCONNECT,
  auth: AUTH,
} as const;

function violationOf(reasonCode: number): number {
  return VIOLATION_BY_REASON.get(reasonCode) ?? VIOLATION.PROTOCOL_ERROR;
}

const VIOLATION_BY_REASON = new Map<number, number>([
  [REASON.malformedPacket, VIOLATION.MALFORMED],
  [REASON.packetTooLarge, VIOLATION.PACKET_TOO_LARGE],
  [REASON.topicNameInvalid, VIOLATION.TOPIC_INVALID],
  [REASON.topicAliasInvalid, VIOLATION.TOPIC_ALIAS],
  [REASON.keepAliveTimeout, VIOLATION.KEEP_ALIVE],
  [REASON.unsupportedProtocolVersion, VIOLATION.UNSUPPORTED_VERSION],
  [REASON.qosNotSupported, VIOLATION.QOS_NOT_SUPPORTED],
  [REASON.retainNotSupported, VIOLATION.RETAIN_NOT_SUPPORTED],
]);

/** The protocol of one connection. It enforces that CONNECT comes first, and hands each packet to its handler. */
export class ClientConnection extends Connection implements WorkWaiter {
  declare readAhead: ReadAhead | null;
  readonly server: Server;
  /** The handshake until CONNACK, and the session from then on. Both are null once the connection is closed. */
  connect: Connect | null = null;
  session: Session | null = null;

  constructor(server: Server, socket: ClientSocket, id: number, access: ListenerAccess) {
    super(server.sessions.io, socket, id, access, server.sessions.tenants.nodePolicy);
    this.server = server;
  }

  get sessions(): ShardSessions {
    return this.server.sessions;
  }

  get hooks(): ThreadHooks {
    return this.sessions.hooks;
  }

  wake(): void {
    this.server.connections.wake(this);
  }

  get identity(): Identity | null {
    return this.session === null ? null : this.session.identity;
  }

  get client(): ClientName {
    return this.session?.identity ?? this.connect?.client ?? STRANGER;
  }

  // -- packets -----------------------------------------------------------------------------------------------

  protected beforeInput(nowMs: number): void {
    if (this.session !== null) this.server.pauseChecks?.beforeInput(this.session, nowMs);
  }

  afterCheck(run: () => void): void {
    const { pauseChecks } = this.server;
    if (pauseChecks === null) run();
    else pauseChecks.afterCheck(this, run);
  }

  unnoticedMs(): number {
    return this.server.pauseChecks?.unnoticedMs(this, this.turns.monotonicMs()) ?? 0;
  }

  postpones(buffer: Buffer, start: number, bodyStart: number, end: number): boolean {
    return this.io.workLimits.storeRequests.isReached && this.waitsForSlot(buffer, start, bodyStart, end);
  }

  /** One slot covers all input that has been read. Input that was read ahead has waited already. */
  private waitsForSlot(buffer: Buffer, start: number, bodyStart: number, end: number): boolean {
    const { session } = this;
    const { storeRequests } = this.io.workLimits;
    if (session === null || storeRequests.served === this || this.readAhead !== null) return false;
    if (!storeRequests.isReachedWithout(session.pendingCount)) return false;
    if (!needsStore(session, buffer, start, bodyStart, end)) return this.stopped;
    session.published?.forgetLast();
    if (!this.pause(PAUSE.SLOT)) return false;
    const lineOf = buffer[start]! >> 4 === PUBLISH ? LINE.ofMessages : LINE.ofSessions;
    storeRequests.wait(lineOf(session.tenant), this);
    return true;
  }

  protected get skipsPacing(): boolean {
    return this.server.dismissals.skipsPacing(this);
  }

  onSlot(): void {
    this.resume(PAUSE.SLOT);
    this.turns.input.handleResumed();
  }

  onPublish(view: PublishView): void {
    this.countReceived(PUBLISH);
    this.countMessagesReceived(view.qos, 1);
    if (this.session === null) return this.failAsEarly();
    if (this.throttle !== null) this.throttle.received(1, this.decoder.packetBytes);
    if (this.access.hasAsyncAcl) decidePublish(this.session, view);
    else receivePublish(this.session, view, true);
  }

  /** A series of acknowledgements refills the window once, so that the next messages leave in one piece. */
  onAck(type: number, packetId: number, reasonCode: number, isFollowed: boolean): void {
    const { session } = this;
    this.countReceived(type);
    this.hooks.monitor?.ack(this, 'in', type, packetId, reasonCode);
    if (session === null) return this.failAsEarly();
    if (type === PUBREL) return receivePubrel(session, packetId);
    if (type !== PUBACK || !this.sessions.queueMembers?.onPuback(session, packetId, reasonCode))
      session.queue.onAck(type, packetId, reasonCode);
    if (!isFollowed || this.stopped) session.queue.resume();
  }

  onPingreq(): void {
    this.countReceived(PINGREQ);
    if (this.session === null) return this.failAsEarly();
    this.hooks.monitor?.ping(this);
    if (this.session.outputOrder === null) this.sendPingresp();
    else respondInOrder(this.session, () => this.sendPingresp());
  }

  onPacket(packet: ControlPacket): void {
    const { session } = this;
    this.countReceived(PACKET_TYPE[packet.kind]);
    this.hooks.monitor?.packetReceived(this, packet);
    if (packet.kind === 'connect' || packet.kind === 'unsupported-version') {
      this.connect = new Connect(this);
      this.pauseForConnect();
      this.connect.begin(packet);
    } else if (session === null) {
      if (packet.kind === 'auth' && this.connect !== null) continueAuthentication(this.connect, packet);
      else if (packet.kind === 'disconnect') this.close();
      else this.failAsEarly();
    } else if (packet.kind === 'subscribe') {
      this.sessions.queueMembers?.onSubscribing(session, packet.subscriptions);
      if (!subscribeAtOnce(session, packet))
        session.onControl(new Subscribing(session, packet, this.decoder.packetBytes));
    } else if (packet.kind === 'unsubscribe')
      session.onControl(new Unsubscribing(session, packet, this.decoder.packetBytes));
    else if (packet.kind === 'disconnect') onDisconnect(session, packet);
    else reauthenticate(session, packet);
  }

  protected override afterInput(): void {
    this.session?.outputOrder?.onInput();
    super.afterInput();
  }

  private failAsEarly(): void {
    this.fail(REASON.protocolError, 'MQTT-3.1.0-1', 'the session is not open yet');
  }

  onViolation(violation: Violation): void {
    const { version } = this.decoder;
    if (this.session === null && this.connect === null && version !== 0) {
      // The decoder has read enough of a CONNECT to know the version, so the refusal can be a CONNACK.
      this.version = version;
      this.connect = new Connect(this);
    }
    this.fail(violation.reasonCode, violation.clause, violation.reason);
  }

  /**
   * Returns whether a paused client must be read on. A whole fleet may wait for a slot, so such a client stays unread
   * for less than a quarter of its keep-alive, unless it owes acknowledgements. Its pings are then answered in time.
   */
  needsReadAhead(session: Session, silentMs: number): boolean {
    if (this.readAhead !== null || (this.stopped && this.socket.holdsClose)) return true;
    if (!this.isPaused || silentMs <= LONG_PAUSE_MS) return false;
    if (this.pauseReasons !== PAUSE.SLOT || session.queue.inflightCount > 0) return true;
    const keepAliveMs = this.silenceMsMax / 1.5 || Number.POSITIVE_INFINITY;
    return silentMs > Math.min(TURN_PAUSE_MS_MAX, keepAliveMs / 4 - 1000);
  }

  get burstBytesMax(): number {
    const { inflightInboundMax, packetBytesMax } = this.policy.limits;
    return this.session === null ? 0 : inflightInboundMax * packetBytesMax;
  }

  onInputFull(): void {
    if (this.session === null || this.openSocket === null) return;
    if (this.isQuiet) this.wake();
    const nowMs = this.turns.beginTurn();
    this.turns.input.handle(this, () => this.readWhilePaused(nowMs));
  }

  readWhilePaused(nowMs: number): void {
    const { session } = this;
    if (session === null) return void this.watchForClose();
    const isClosed = this.socket.holdsClose || this.readAhead?.isClosed;
    // The pacer's turns never stop, and reading ahead would take the memory that it protects.
    if ((this.pauseReasons & PAUSE.MEMORY) === 0 || isClosed) {
      this.keepInput(session);
      if (isClosed) {
        // A closed socket reports no drain.
        this.io.outbox.discard(this);
        this.resume(PAUSE.OUTPUT);
      }
      this.readAhead?.check(nowMs);
      this.afterInput();
    }
    this.lastReceivedMs = nowMs;
  }

  private keepInput(session: Session): void {
    this.readAhead ??= new ReadAhead(session, this.decoder, this.server.dismissals);
  }

  resumeSending(): void {
    this.line?.pump();
    this.session?.resumeSending();
  }

  onCrossing(publication: Publication, qos: number, retain: number): void {
    this.session?.onCrossing(publication, qos, retain);
  }

  // -- closing -----------------------------------------------------------------------------------------------

  fail(reasonCode: number, clause: string, reason: string, willPolicy: WillPolicy = 'keep-will'): void {
    if (this.openSocket === null) return;
    this.io.counters.values[VIOLATIONS + violationOf(reasonCode)]! += 1;
    if (this.session === null && this.connect !== null)
      return this.connect.refuse(reasonCode, reason, clause);
    this.io.clientLog.rejected(this, { reasonCode, clause }, reason);
    this.disconnect(reasonCode, reason, willPolicy);
  }

  dismiss(...ending: Parameters<Connection['disconnect']>): void {
    if (this.session === null && this.connect === null) this.disconnect(...ending);
    else this.server.dismissals.begin(this, () => this.disconnect(...ending));
  }

  /** Dismisses the client for a newer connection, which waits until this one has released the client id. */
  yieldClientId(): void {
    this.sessions.closing.begin(this.id);
    this.server.dismissals.begin(this, () => {
      this.io.counters.values[TAKEOVERS]! += 1;
      this.takenOver();
    });
  }

  takenOver(): void {
    const reason = 'another connection has this client identifier';
    this.io.clientLog.rejected(this, { reasonCode: REASON.sessionTakenOver }, reason);
    this.disconnect(REASON.sessionTakenOver, reason, 'keep-will', ENDED_BY.TAKEOVER);
  }

  disconnect(
    reasonCode: number,
    reason: string,
    willPolicy: WillPolicy,
    by: number = ENDED_BY.SERVER,
    otherServer = this.server.serverReference,
  ): void {
    if (this.openSocket === null) return;
    this.ending = { by: by === ENDED_BY.TAKEOVER ? 'takeover' : 'server', reasonCode, reason };
    if (this.version === 5 && this.session !== null) {
      const reasonString = this.wantsProblems ? reason : undefined;
      const serverReference = pointsElsewhere(reasonCode) ? otherServer : undefined;
      const disconnect = { reasonCode, reasonString, serverReference };
      this.sendPacket(DISCONNECT, encodeDisconnect(5, disconnect, this.packetBytesMax));
    }
    this.io.counters.values[DISCONNECTS + by]! += 1;
    this.close(willPolicy);
  }

  close(willPolicy: WillPolicy = 'keep-will', afterDetach = false): void {
    const { openSocket: socket } = this;
    if (socket === null) return;
    const { outbox } = this.io;
    const { closing } = this.sessions;
    outbox.flushOne(this);
    this.onClosed(willPolicy);
    if (afterDetach) closing.whenGone(this.id, () => outbox.end(this, socket, this.sentDisconnect));
    else outbox.end(this, socket, this.sentDisconnect);
  }

  onClose(cause: CloseCause | undefined): void {
    this.io.outbox.discard(this);
    if (this.openSocket === null) return;
    // A transport may report the close of a socket that is not being read.
    if (this.session !== null && this.decoder.holds) this.keepInput(this.session);
    if (this.readAhead !== null) return this.readAhead.onClose(cause);
    const isHealthCheck = this.isHealthCheck(cause);
    this.ending = {
      by: 'network',
      reasonCode: undefined,
      reason: this.io.clientLog.lost(this, cause, isHealthCheck),
    };
    this.io.counters.values[DISCONNECTS + ENDED_BY.NETWORK]! += 1;
    this.onClosed('keep-will', isHealthCheck);
    this.turns.endTurn();
  }

  /**
   * Returns true for a connection that a load balancer's check would make: only a CONNECT, without a will or a persistent
   * session, and a reset right after it. That decides only how the end is reported to operators.
   */
  private isHealthCheck(cause: CloseCause | undefined): boolean {
    const { session } = this;
    if (cause?.kind !== 'error' || (cause.code !== 'ECONNRESET' && cause.code !== 'EPIPE')) return false;
    if (session === null || session.will !== null || session.queue.isStored) return false;
    return this.receivedPackets === 1 && this.turns.clusterMs() - this.connectedAtMs < BRIEF_MS;
  }

  private onClosed(willPolicy: WillPolicy, isHealthCheck = false): void {
    this.line?.close();
    this.io.connectBudget.release(this);
    this.openSocket = null;
    this.stopped = true;
    const discardsWill = this.discardInput();
    const { identity } = this;
    if (identity !== null) this.hooks.events?.disconnected({ identity, connection: this }, this.ending);
    this.hooks.monitor?.closed(this);
    const { session, connect } = this;
    if (session !== null) this.io.clientLog.lifecycle(this, 'a client is disconnected');
    this.session = null;
    this.connect = null;
    this.server.connections.remove(this);
    this.sessions.tenants.release(this);
    if (session !== null) {
      this.server.disconnects.closed(this, session.identity, session.hasAssignedId, isHealthCheck);
      // A persistent session's pending SUBSCRIBE packets must reach the inbox before the detach.
      if (session.queue.isStored) session.beginSteps();
      endSession(session, discardsWill ? 'drop-will' : willPolicy);
      this.hooks.observer?.disconnected?.(session.identity, this.ending);
    } else connect?.abandon();
  }

  /** Drops and counts the messages that have not been handled. Returns true if a DISCONNECT among them discards the will. */
  private discardInput(): boolean {
    const { session, decoder } = this;
    // The input behind a packet that has ended the connection has no meaning.
    if (decoder.holds && this.turns.input.source !== this) {
      if (session !== null) this.keepInput(session);
      else if (this.client.tenant !== undefined)
        this.io.drops.count(
          'publisher_waiting',
          countMessages(Buffer.concat(decoder.takeInput())),
          this.client,
        );
    }
    decoder.close();
    const { readAhead } = this;
    readAhead?.discard();
    return readAhead?.discardsWill === true;
  }

  evict(reason: string): void {
    const { connect, openSocket } = this;
    if (connect !== null) connect.refuse(REASON.quotaExceeded, reason);
    else {
      this.io.clientLog.rejected(this, { reasonCode: REASON.quotaExceeded }, reason);
      this.disconnect(REASON.quotaExceeded, reason, 'keep-will');
    }
    // An orderly close would keep the memory for as long as the client likes.
    if (connect === null || this.socket.hiddenBytesMax !== undefined) openSocket?.destroy();
    this.turns.endTurn();
  }

  /** Closes a connection that has not opened a session within `limits.connectTimeoutMs`. */
  onConnectTimeout(): void {
    this.io.counters.values[VIOLATIONS + VIOLATION.CONNECT_TIMEOUT]! += 1;
    const reason = 'no session was opened within limits.connectTimeoutMs';
    this.io.clientLog.rejected(this, {}, reason);
    this.ending = { by: 'server', reasonCode: undefined, reason };
    this.close();
  }
}
