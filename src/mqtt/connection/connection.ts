import { assert } from '../../base/assert.js';
import { PRESSURE } from '../../base/memory-pressure.js';
import {
  BYTES_RECEIVED,
  BYTES_SENT,
  DISCONNECTS,
  PACKETS_RECEIVED,
  PACKETS_SENT,
  READ_PAUSES,
  VIOLATION,
  VIOLATIONS,
} from '../../base/metrics.js';
import {
  AUTH,
  type ControlPacket,
  PINGREQ,
  PINGRESP,
  type ProtocolVersion,
  PUBACK,
  PUBLISH,
  PUBREL,
  pointsElsewhere,
  REASON,
  type Violation,
} from '../../codec/codec.js';
import { Decoder, type PacketSink } from '../../codec/decoder.js';
import {
  ACK_BYTES_MAX,
  ACK_BYTES_MIN,
  type Auth,
  encodeAck,
  encodeAuth,
  encodeDisconnect,
  PINGRESP_BYTES,
} from '../../codec/encoder.js';
import type { PublishView } from '../../codec/publish-view.js';
import type { DisconnectReason } from '../../plugin/plugin.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import type { ClientSocket, CloseCause, Gatherer, SocketHandler } from '../../transport/transport.js';
import { continueAuthentication } from '../auth/authentication.js';
import { receiveAck, resumeSending } from '../delivery/memory-queue.js';
import type { Publication } from '../message/publication.js';
import type { Backlog } from '../output/backlog.js';
import type { Extent } from '../output/extent.js';
import type { TenantAccount } from '../policy/account.js';
import type { Policy } from '../policy/policy.js';
import { respondInOrder } from '../retained/output-order.js';
import { Connect } from '../server/connect.js';
import { endSession, onDisconnect, type WillPolicy } from '../server/disconnect.js';
import { ReadAhead } from '../server/read-ahead.js';
import { reauthenticate } from '../server/reauthentication.js';
import { decidePublish, receivePublish, receivePubrel } from '../session/publish-in.js';
import type { Session } from '../session/session.js';
import type { Shard } from '../shard.js';
import { Subscribing, Unsubscribing } from '../subscriptions/subscribe.js';
import { subscribeAtOnce } from '../subscriptions/subscribe-at-once.js';
import type { Resumed } from '../thread/shard-input.js';
import type { ClientName } from './client-log.js';
import type { ConnectionSocket } from './connection-socket.js';
import { ConnectionStats } from './connection-stats.js';
import type { ListenerAccess } from './listener-access.js';
import type { Receiver } from './sender.js';

/** The reasons for which a client's packets are not handled. After a long pause, `ReadAhead` hears the client. */
const PAUSE = {
  PUBLISHING: 1,
  RING: 2,
  CONNECTING: 4,
  CONTROL: 8,
  OUTPUT: 16,
  DECIDING: 32,
  RATE: 64,
  REDECIDING: 128,
  MEMORY: 256,
} as const;
/** SUBSCRIBE and UNSUBSCRIBE packets that may wait for their routes before reading stops. */
const CONTROLS_MAX = 64; // @tiny 1 2
/** Deliveries stop at connectionBufferBytesMax; answers to the client's own packets may add as much again. */
const BUFFERS_MAX = 2;
/** A longer read probably holds a burst, which gains more from sharing a turn than from ending its own at once. */
const BURST_BYTES_MIN = 256;

const UNEXPLAINED: DisconnectReason = Object.freeze({
  by: 'server',
  reasonCode: undefined,
  reason: 'the server closed the connection',
});

/**
 * One client's connection: input passes through the decoder, and output through the outbox. It enforces the order of
 * packets (CONNECT first) and records activity for the time-outs, but does not interpret messages.
 */
export class Connection extends ConnectionStats implements SocketHandler, PacketSink, Receiver, Resumed {
  readonly shard: Shard;
  readonly access: ListenerAccess;
  /** The same as `socket` while the connection is open, and null once it is closed. */
  openSocket: ClientSocket | null;
  readonly socket: ConnectionSocket;
  /** Identifies this connection to other threads. It is unique within the shard. */
  readonly id: number;
  tail: Extent | null = null;
  lastPatch = 0;
  backlog: Backlog | null = null;
  version: ProtocolVersion = 4;
  packetBytesMax = 0xffff_ffff;
  aliases: Map<string, number> | null = null;
  aliasMax = 0;
  wantsProblems = true;
  /** The settings in force: those of the node until the login, and then those of the tenant. */
  policy: Policy;
  /** Null until the tenant's quota of connections has admitted the client. */
  account: TenantAccount | null = null;
  /** The reason why the connection ends, for the observer. */
  ending: DisconnectReason = UNEXPLAINED;
  session: Session | null = null;
  connect: Connect | null = null;
  /** The connection's position in its part of the `ConnectionTable`. */
  index = -1;
  /**
   * The monotonic time of the last input or, before CONNACK, of the socket's acceptance. A field that begins as
   * a number is updated in place. Otherwise each read would allocate a number that survives the next collection.
   */
  lastReceivedMs = 0;
  /** The keep-alive time-out, or 0 if there is none. */
  silenceMsMax = 0;
  /** True if a sender waits for this connection's output to drain. */
  starved = false;
  stopped = false;
  /** Takes the input from a long pause on, until the client has caught up. */
  readAhead: ReadAhead | null = null;
  private readonly decoder: Decoder;
  private pauseReasons = 0;
  private controls = 0;
  /** True once the client has sent DISCONNECT. */
  sentDisconnect = false;

  constructor(shard: Shard, socket: ClientSocket, id: number, access: ListenerAccess) {
    super();
    this.shard = shard;
    this.access = access;
    this.openSocket = this.socket = socket;
    this.id = id;
    this.policy = shard.tenants.nodePolicy;
    this.decoder = new Decoder(shard.limits);
    this.lastReceivedMs = shard.monotonicMs();
  }

  setPolicy(policy: Policy): void {
    this.policy = policy;
    this.decoder.limits = policy.limits;
  }

  // -- bytes in ----------------------------------------------------------------------------------------------

  /** Returns the client id and user name for the log, as far as they are known. */
  get client(): ClientName {
    const { session, connect } = this;
    if (session !== null) return { clientId: session.clientId, user: session.identity.user };
    return connect?.client ?? { clientId: undefined, user: undefined };
  }

  /** The bytes of input that have been handled. While reading is paused, more may have been received. */
  get decodedBytes(): number {
    return this.receivedBytes - this.decoder.bufferedBytes - (this.readAhead?.bytes ?? 0);
  }

  get missingBytes(): number {
    return this.decoder.missingBytes;
  }

  get memory(): ReceiveMemory {
    return this.shard.outbox.received;
  }

  onData(bytes: Buffer, start: number, end: number, mayEndTurn = false): void {
    if (this.openSocket === null) return;
    const reads = mayEndTurn ? this.shard.reads : undefined;
    const isShort = end - start < BURST_BYTES_MIN;
    if (isShort) reads?.begin();
    const nowMs = this.shard.beginTurn();
    // Before CONNACK the time-out counts from the acceptance, however much the client sends.
    if (this.session !== null) this.lastReceivedMs = nowMs;
    else if (this.stopped) this.openSocket.pause(); // `watchForClose` has resumed the socket.
    this.receivedBytes += end - start;
    const { input } = this.shard;
    input.begin(this);
    try {
      this.receive(bytes, start, end);
    } finally {
      input.end();
    }
    input.handleResumed();
    if (isShort) reads?.end(nowMs);
    else if (this.shard.outbox.isDue) reads?.flush();
  }

  private receive(bytes: Buffer, start: number, end: number): void {
    const { inputPacer, counters } = this.shard;
    if (this.readAhead === null) {
      const publishedBefore = counters.values[BYTES_RECEIVED + PUBLISH]!;
      this.decoder.receive(bytes, this, start, end);
      inputPacer?.afterRead(this, end - start, counters.values[BYTES_RECEIVED + PUBLISH]! - publishedBefore);
      if (this.decoder.holds) this.memory.keep();
    } else this.readAhead.receive(bytes, start, end);
    this.afterInput();
  }

  onGathering(gatherer: Gatherer): void {
    this.shard.awaitGathered(gatherer);
  }

  /** Pauses reading if the input has filled a ring, or has filled the output of a client that does not read. */
  private afterInput(): void {
    const { shard } = this;
    if (shard.congested) shard.pauseForBackpressure(this);
    if (this.waitingBytes >= BUFFERS_MAX * this.policy.limits.connectionBufferBytesMax) {
      this.starved = true;
      this.pause(PAUSE.OUTPUT);
      this.readAhead?.stopReading();
    }
    shard.endTurn();
  }

  onPublish(view: PublishView): void {
    this.countReceived(PUBLISH);
    this.countMessagesReceived(view.qos, 1);
    if (this.session === null)
      return this.fail(REASON.protocolError, 'MQTT-3.1.0-1', 'the session is not open yet');
    if (this.throttle !== null) this.throttle.received(1, this.decoder.packetBytes);
    if (this.access.hasAsyncAcl) decidePublish(this.session, view);
    else receivePublish(this.session, view, true);
  }

  onAck(type: number, packetId: number, reasonCode: number): void {
    this.countReceived(type);
    this.shard.monitor?.ack(this, 'in', type, packetId, reasonCode);
    if (this.session === null)
      return this.fail(REASON.protocolError, 'MQTT-3.1.0-1', 'the session is not open yet');
    if (type === PUBREL) receivePubrel(this.session, packetId);
    else receiveAck(this.session, type, packetId, reasonCode);
  }

  onPingreq(): void {
    this.countReceived(PINGREQ);
    if (this.session === null)
      return this.fail(REASON.protocolError, 'MQTT-3.1.0-1', 'the session is not open yet');
    this.shard.monitor?.ping(this);
    if (this.session.outputOrder === null) this.sendPingresp();
    else respondInOrder(this.session, () => this.sendPingresp());
  }

  private sendPingresp(): void {
    this.countSent(PINGRESP, PINGRESP_BYTES.length);
    this.shard.outbox.append(this, PINGRESP_BYTES, 0, PINGRESP_BYTES.length);
  }

  onPacket(packet: ControlPacket): void {
    const { session } = this;
    this.countReceived(typeOf(packet));
    this.shard.monitor?.packetReceived(this, packet);
    if (packet.kind === 'connect' || packet.kind === 'unsupported-version') {
      this.connect = new Connect(this);
      this.pause(PAUSE.CONNECTING);
      this.connect.begin(packet);
    } else if (session === null) {
      if (packet.kind === 'auth' && this.connect !== null) continueAuthentication(this.connect, packet);
      else if (packet.kind === 'disconnect') this.close();
      else this.fail(REASON.protocolError, 'MQTT-3.1.0-1', 'the session is not open yet');
    } else if (packet.kind === 'subscribe') {
      this.shard.queueMembers?.onSubscribing(session, packet.subscriptions);
      if (!subscribeAtOnce(session, packet))
        session.onControl(new Subscribing(session, packet, this.decoder.packetBytes));
    } else if (packet.kind === 'unsubscribe')
      session.onControl(new Unsubscribing(session, packet, this.decoder.packetBytes));
    else if (packet.kind === 'disconnect') onDisconnect(session, packet);
    else reauthenticate(session, packet);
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

  private countReceived(type: number): void {
    assert(this.shard.input.source === this, 'a packet is handled only as the input of its own connection');
    const { values } = this.shard.counters;
    values[PACKETS_RECEIVED + type]! += 1;
    values[BYTES_RECEIVED + type]! += this.decoder.packetBytes;
    this.receivedPackets++;
  }

  private countSent(type: number, bytes: number, packets = 1): void {
    const { values } = this.shard.counters;
    values[PACKETS_SENT + type]! += packets;
    values[BYTES_SENT + type]! += bytes;
    this.sentControl += packets;
    this.sentBytes += bytes;
  }

  // -- pausing and resuming input ----------------------------------------------------------------------------

  private pause(reason: number): void {
    if (this.openSocket === null) return;
    if (this.pauseReasons === 0) {
      this.shard.counters.values[READ_PAUSES]! += reason === PAUSE.CONNECTING ? 0 : 1;
      this.stopped = true;
      if (this.readAhead === null) this.openSocket.pause();
    }
    this.pauseReasons |= reason;
  }

  /** Ends one reason for a pause. It may be called from anywhere, because it handles no packet. */
  private resume(reason: number): void {
    if ((this.pauseReasons & reason) === 0) return;
    this.pauseReasons &= ~reason;
    if (this.pauseReasons !== 0 || this.openSocket === null) return;
    this.stopped = false;
    // The socket stays paused until the kept input is handled, so that its close cannot overtake that input.
    if (this.readAhead !== null || this.decoder.holds) this.shard.input.markResumed(this);
    else this.handleKeptInput();
  }

  /** Handles the input that has waited during a pause, and reads the socket again. */
  handleKeptInput(): void {
    if (this.stopped) return;
    if (this.readAhead === null) {
      this.openSocket!.resume();
      this.decoder.resume(this);
    } else this.readAhead.advance();
    this.afterInput();
  }

  /** Hears a client whose socket has not been read for a while. Call it about once a second. */
  checkPause(session: Session, nowMs: number): void {
    // The pacer's turns never stop, and reading ahead would take the memory that it protects.
    if ((this.pauseReasons & PAUSE.MEMORY) === 0) {
      this.readAhead ??= new ReadAhead(session, this.decoder);
      // A closed socket reports no drain.
      if (this.readAhead.isClosed) this.resume(PAUSE.OUTPUT);
      this.readAhead?.check(nowMs);
      this.afterInput();
    }
    this.lastReceivedMs = nowMs;
  }

  /** Pauses reading because the client has too many messages pending. */
  pausePublishing(): void {
    this.pause(PAUSE.PUBLISHING);
  }

  resumePublishing(): void {
    this.resume(PAUSE.PUBLISHING);
  }

  /** Pauses reading until the authorizer has answered. */
  pauseForAuthorizer(): void {
    this.pause(PAUSE.DECIDING);
  }

  resumeAfterAuthorizer(): void {
    this.resume(PAUSE.DECIDING);
  }

  /** Pauses reading until the authorizer has answered about a topic that a plugin has changed. */
  pauseForChangedTopic(): void {
    this.pause(PAUSE.REDECIDING);
  }

  resumeAfterChangedTopic(): void {
    this.resume(PAUSE.REDECIDING);
  }

  /** Pauses reading because the client or its tenant is over a rate. */
  pauseForRate(): void {
    this.pause(PAUSE.RATE);
  }

  resumeAfterRate(): void {
    this.resume(PAUSE.RATE);
  }

  /** Pauses reading because a ring or link is full. Returns false if it is already paused for that, or closed. */
  pauseForBackpressure(): boolean {
    if (this.openSocket === null || (this.pauseReasons & PAUSE.RING) !== 0) return false;
    this.pause(PAUSE.RING);
    return true;
  }

  pauseForMemory(): boolean {
    if (this.openSocket === null || (this.pauseReasons & PAUSE.MEMORY) !== 0) return false;
    this.pause(PAUSE.MEMORY);
    return true;
  }

  resumeAfterMemory(): void {
    this.resume(PAUSE.MEMORY);
  }

  /** True if reading is paused for a reason other than the client's own failure to read its output. */
  get isPaused(): boolean {
    return (this.pauseReasons & ~PAUSE.OUTPUT) !== 0;
  }

  get waitsOnlyForRate(): boolean {
    return this.pauseReasons === PAUSE.RATE;
  }

  /** True if reading is paused because the client does not read its output. */
  get ignoresOutput(): boolean {
    return (this.pauseReasons & PAUSE.OUTPUT) !== 0;
  }

  resumeAfterBackpressure(): void {
    this.resume(PAUSE.RING);
  }

  /** Resumes reading after CONNACK or an AUTH challenge was sent. */
  resumeAfterConnect(): void {
    this.resume(PAUSE.CONNECTING);
  }

  pauseForConnect(): void {
    this.pause(PAUSE.CONNECTING);
  }

  /** Counts a SUBSCRIBE, UNSUBSCRIBE or AUTH as in progress until `controlEnded`. */
  controlBegan(): void {
    if (++this.controls >= CONTROLS_MAX) this.pause(PAUSE.CONTROL);
  }

  controlEnded(): void {
    if (--this.controls < CONTROLS_MAX) this.resume(PAUSE.CONTROL);
  }

  // -- bytes out ---------------------------------------------------------------------------------------------

  /** True if the connection is closed, its buffered output has reached the limit, or its tenant is over a rate. */
  get isFull(): boolean {
    return (
      this.openSocket === null ||
      this.waitingBytes >= this.bufferBytesMax ||
      this.throttle?.holdsOutput === true
    );
  }

  /**
   * Sends a burst in its received bytes. Returns false if this client needs another encoding or lacks buffer space for
   * all of it.
   */
  sendBurst(burst: Publication, ids: readonly number[] | null): boolean {
    const { sender } = this.shard;
    const waitingMax = this.bufferBytesMax - (burst.passEnd - burst.passStart);
    if (this.backlog !== null && this.waitingBytes > waitingMax) this.shard.outbox.hurry(this);
    const hasCapacity = this.openSocket !== null && this.waitingBytes <= waitingMax;
    // The rates of a QoS 1 burst were checked before it got its packet ids.
    if (this.throttle !== null && burst.qos === 0 && !this.throttle.allowsBurst(burst)) return false;
    return hasCapacity && sender.passThrough(burst, this, this.version === 5, 0, ids);
  }

  /** Returns whether `sendBurst` would accept `bytes` bytes of packets like the given one. */
  acceptsBurst({ passIsV5 }: Publication, bytes: number): boolean {
    const capacity = Math.min(this.packetBytesMax, this.bufferBytesMax - this.waitingBytes);
    return (
      this.openSocket !== null &&
      bytes <= capacity &&
      passIsV5 === (this.version === 5) &&
      this.aliases === null
    );
  }

  /** Returns the bytes of output at which deliveries stop. */
  private get bufferBytesMax(): number {
    if (this.backlog?.isStopped && this.shard.memoryPressure >= PRESSURE.NO_BUFFERING) return 0;
    return this.policy.limits.connectionBufferBytesMax;
  }

  /** Returns the memory that the unwritten output holds. */
  private get waitingBytes(): number {
    return (this.backlog === null ? 0 : this.backlog.heldBytes) + (this.tail === null ? 0 : this.tail.total);
  }

  /** The bytes of earlier turns that the kernel has not taken. */
  get unsentBytes(): number {
    return this.backlog === null ? 0 : this.backlog.bytes + this.socket.pendingBytes;
  }

  /** The bytes that the kernel has taken, before any encryption and framing. */
  get writtenBytes(): number {
    return this.sentBytes - this.unsentBytes - (this.tail === null ? 0 : this.tail.total);
  }

  onBlocked(): void {
    this.blockedAtMs = this.shard.wallMs();
  }

  onDrain(): void {
    this.shard.outbox.onDrain(this);
  }

  onCaughtUp(): void {
    this.shard.outbox.unsuspend(this);
  }

  /** Resumes the senders that were waiting, now that all output is written. */
  onWritable(): void {
    this.starved = false;
    this.shard.readWallClock();
    if (this.session !== null) resumeSending(this.session);
    this.resume(PAUSE.OUTPUT);
    this.shard.endTurn();
  }

  sendAck(type: number, packetId: number, reasonCode: number): void {
    if (this.openSocket === null) return;
    const { acks } = this.shard.sender;
    const { version } = this;
    const at = acks.reserve(ACK_BYTES_MAX);
    const length = encodeAck(type, packetId, version === 5 ? reasonCode : 0, version, acks.buffer, at);
    this.shard.outbox.append(this, acks.buffer, at, at + length);
    acks.giveBack(ACK_BYTES_MAX - length);
    this.countSent(type, length);
    this.shard.monitor?.ack(this, 'out', type, packetId, version === 5 ? reasonCode : 0);
  }

  /** Sends a PUBACK without a reason code for each message of a burst. */
  acknowledgeBurst({ count, packetId, laterPacketIds }: Publication): void {
    if (this.openSocket === null) return;
    const { acks } = this.shard.sender;
    const start = acks.reserve(count * ACK_BYTES_MIN);
    const { buffer } = acks;
    let end = start;
    for (let at = 0; at < count; at++)
      end += encodeAck(PUBACK, at === 0 ? packetId : laterPacketIds![at - 1]!, 0, 4, buffer, end);
    this.shard.outbox.append(this, buffer, start, end);
    this.countSent(PUBACK, end - start, count);
  }

  /** Sends an encoded packet. Null, which stands for a packet too large for the client, sends nothing. */
  sendPacket(type: number, bytes: Buffer | null): void {
    if (bytes === null || this.openSocket === null) return;
    this.shard.outbox.append(this, bytes, 0, bytes.length);
    this.countSent(type, bytes.length);
    this.shard.monitor?.packetSent(this, type, bytes);
  }

  /** Sends AUTH, or closes the connection if the packet exceeds the client's Maximum Packet Size [MQTT-3.1.2-24]. */
  sendAuth(auth: Auth): void {
    const bytes = encodeAuth(auth, this.packetBytesMax);
    const reason = 'the AUTH packet exceeds the Maximum Packet Size of the client';
    if (bytes === null) this.fail(REASON.packetTooLarge, 'MQTT-3.1.2-24', reason);
    else this.sendPacket(AUTH, bytes);
  }

  // -- closing -----------------------------------------------------------------------------------------------

  /**
   * Closes the connection after a violation or a failure of the broker. The client is told the reason if its version
   * allows.
   */
  fail(reasonCode: number, clause: string, reason: string, willPolicy: WillPolicy = 'keep-will'): void {
    if (this.openSocket === null) return;
    this.shard.counters.values[VIOLATIONS + violationOf(reasonCode)]! += 1;
    if (this.session === null && this.connect !== null)
      return this.connect.refuse(reasonCode, reason, clause);
    this.shard.clientLog.rejected(this, { reasonCode, clause }, reason);
    this.disconnect(reasonCode, reason, willPolicy);
  }

  /** Sends DISCONNECT to an MQTT 5 client that has a session, and closes the connection. */
  disconnect(
    reasonCode: number,
    reason: string,
    willPolicy: WillPolicy,
    by: number = ENDED_BY.SERVER,
    otherServer = this.shard.serverReference,
  ): void {
    if (this.openSocket === null) return;
    this.shard.disconnects.ended(this, by === ENDED_BY.TAKEOVER ? 'takeover' : 'server', reasonCode, reason);
    if (this.version === 5 && this.session !== null) {
      const reasonString = this.wantsProblems ? reason : undefined;
      const serverReference = pointsElsewhere(reasonCode) ? otherServer : undefined;
      const disconnect = { reasonCode, reasonString, serverReference };
      this.sendPacket(14, encodeDisconnect(5, disconnect, this.packetBytesMax));
    }
    this.shard.counters.values[DISCONNECTS + by]! += 1;
    this.close(willPolicy);
  }

  /** Flushes the output and closes. With `afterDetach`, the socket stays open until the session has left the shard. */
  close(willPolicy: WillPolicy = 'keep-will', afterDetach = false): void {
    const { openSocket: socket } = this;
    if (socket === null) return;
    const { outbox, closingSessions } = this.shard;
    outbox.flushOne(this);
    this.onClosed(willPolicy);
    if (afterDetach) closingSessions.whenGone(this.id, () => outbox.end(this, socket, this.sentDisconnect));
    else outbox.end(this, socket, this.sentDisconnect);
  }

  /** Disconnects the client because another connection has claimed its client id [MQTT-3.1.4-3]. */
  takenOver(): void {
    const reason = 'another connection has this client identifier';
    this.shard.clientLog.rejected(this, { reasonCode: REASON.sessionTakenOver }, reason);
    this.disconnect(REASON.sessionTakenOver, reason, 'keep-will', ENDED_BY.TAKEOVER);
  }

  /**
   * Disconnects the client so that it reconnects, because other nodes declared this node dead and have published its
   * will.
   */
  declaredDead(): void {
    this.disconnect(REASON.serverBusy, 'this node was cut off from the others', 'drop-will');
  }

  /** Disconnects the client at an operator's request, and refers it to `otherServer` if that is given. */
  kick(reason = 'the connection is ended by the operator', otherServer?: string): void {
    const reasonCode = otherServer === undefined ? REASON.administrativeAction : REASON.useAnotherServer;
    this.disconnect(reasonCode, reason, 'keep-will', ENDED_BY.SERVER, otherServer);
    this.shard.endTurn();
  }

  /** Refers the client to another server, through no fault of its own. */
  redirect(reasonCode: number, reason: string, otherServer: string): void {
    this.disconnect(reasonCode, reason, 'defer-will', ENDED_BY.SERVER, otherServer);
  }

  /**
   * Reads the socket of a waiting CONNECT, so that a client that gives up is noticed, costs no hash and ends nothing.
   * Returns false if the client has sent more: it may have published and left without waiting for the CONNACK.
   */
  watchForClose(): boolean {
    if (this.decoder.bufferedBytes > 0) return false;
    this.openSocket?.resume();
    return true;
  }

  /** Closes a connection that has not opened a session within `limits.connectTimeoutMs`. */
  onConnectTimeout(): void {
    this.shard.counters.values[VIOLATIONS + VIOLATION.CONNECT_TIMEOUT]! += 1;
    const reason = 'no session was opened within limits.connectTimeoutMs';
    this.shard.clientLog.rejected(this, {}, reason);
    this.shard.disconnects.ended(this, 'server', undefined, reason);
    this.close();
  }

  onKeepAliveTimeout(): void {
    const reason = 'no packet arrived within one and a half times the keep-alive';
    this.fail(REASON.keepAliveTimeout, 'MQTT-3.1.2-22', reason);
  }

  /** Ignores all further events of the socket, because the shard has failed. */
  halt(): void {
    this.shard.outbox.discard(this);
    this.openSocket = this.readAhead = null;
    this.stopped = true;
  }

  onClose(cause: CloseCause | undefined): void {
    this.shard.outbox.discard(this);
    if (this.openSocket === null) return;
    // A failed write reports the close of a socket that is not being read.
    if (this.waitsOnlyForRate && this.decoder.holds)
      this.readAhead ??= new ReadAhead(this.session!, this.decoder);
    if (this.readAhead !== null) return this.readAhead.onClose(cause);
    this.shard.disconnects.closed(this, cause);
    this.shard.counters.values[DISCONNECTS + ENDED_BY.NETWORK]! += 1;
    this.onClosed('keep-will');
    this.shard.endTurn();
  }

  private onClosed(willPolicy: WillPolicy): void {
    this.openSocket = null;
    this.stopped = true;
    this.decoder.close();
    const discardsWill = this.readAhead?.discardsWill === true;
    this.readAhead?.discard();
    this.shard.monitor?.closed(this);
    const { session, connect } = this;
    if (session !== null) this.shard.clientLog.lifecycle(this, 'a client is disconnected');
    this.session = null;
    this.connect = null;
    this.shard.connections.remove(this);
    this.shard.tenants.release(this);
    if (session !== null) {
      // A persistent session's pending SUBSCRIBE packets must reach the inbox before the detach.
      if (session.inboxConsumer !== null) session.beginSteps();
      endSession(session, discardsWill ? 'drop-will' : willPolicy);
      this.shard.observer?.disconnected?.(session.identity, this.ending);
    } else connect?.abandon();
  }
}

/** Order of the `by` label of DISCONNECTS. */
const ENDED_BY = { CLIENT: 0, SERVER: 1, NETWORK: 2, TAKEOVER: 3 } as const;

function typeOf(packet: ControlPacket): number {
  return PACKET_TYPE[packet.kind];
}

const PACKET_TYPE = {
  connect: 1,
  'unsupported-version': 1,
  subscribe: 8,
  unsubscribe: 10,
  disconnect: 14,
  auth: 15,
} as const;

function violationOf(reasonCode: number): number {
  return VIOLATION_BY_REASON.get(reasonCode) ?? VIOLATION.PROTOCOL_ERROR;
}

const VIOLATION_BY_REASON = new Map<number, number>([
  [REASON.malformedPacket, VIOLATION.MALFORMED],
  [REASON.packetTooLarge, VIOLATION.PACKET_TOO_LARGE],
  [REASON.receiveMaximumExceeded, VIOLATION.RECEIVE_MAXIMUM],
  [REASON.topicNameInvalid, VIOLATION.TOPIC_INVALID],
  [REASON.topicAliasInvalid, VIOLATION.TOPIC_ALIAS],
  [REASON.keepAliveTimeout, VIOLATION.KEEP_ALIVE],
  [REASON.unsupportedProtocolVersion, VIOLATION.UNSUPPORTED_VERSION],
  [REASON.qosNotSupported, VIOLATION.QOS_NOT_SUPPORTED],
  [REASON.retainNotSupported, VIOLATION.RETAIN_NOT_SUPPORTED],
]);
