import { assert } from '../../../common/base/assert.js';
import { CONNECTION_ERROR, rethrowIfFatal } from '../../../common/base/connection-error.js';
import { BYTES_RECEIVED, ENDED_BY, PACKETS_RECEIVED, READ_PAUSES } from '../../../common/base/metrics.js';
import type { DisconnectReason, Identity } from '../../../common/plugin/plugin.js';
import { AUTH, type ControlPacket, PUBLISH, REASON, type Violation } from '../../codec/codec.js';
import { Decoder, type PacketSink } from '../../codec/decoder.js';
import { type Auth, encodeAuth } from '../../codec/encoder.js';
import type { PublishView } from '../../codec/publish-view.js';
import { MARGIN_BYTES, type Newcomer } from '../../transport/connect-budget.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import type { CloseCause, Gatherer, SocketHandler } from '../../transport/transport.js';
import type { TenantAccount } from '../policy/account.js';
import { internalPolicyOf, type Policy } from '../policy/policy.js';
import type { Resumed } from '../thread/shard-input.js';
import type { ClientName } from './client-log.js';
import { ConnectionOutput, type Io } from './connection-output.js';
import type { ConnectionSocket } from './connection-socket.js';
import type { ListenerAccess } from './listener-access.js';

/** The reasons for which a client's packets are not handled. After a long pause, its socket is read again (`KeptInput`). */
export const PAUSE = {
  PUBLISHING: 1,
  RING: 2,
  CONNECTING: 4,
  CONTROL: 8,
  OUTPUT: 16,
  DECIDING: 32,
  RATE: 64,
  REDECIDING: 128,
  MEMORY: 256,
  /** The thread has reached its limit of requests to stores, and the client waits for a slot. */
  SLOT: 512,
  /** The thread has paused, and asks whether the connection is outdated (server/pause-checks.ts). */
  CHECKING: 1024,
} as const;
/** The next packet cannot be handled before the authorizer has answered. */
const AUTHORIZING = PAUSE.DECIDING | PAUSE.REDECIDING;
/** The pauses that only slow a client down. A dismissed connection skips them (server/dismissals.ts). */
const PACING = ~(AUTHORIZING | PAUSE.CONNECTING | PAUSE.CHECKING);
/** SUBSCRIBE and UNSUBSCRIBE packets that may wait for their routes before reading stops. */
const CONTROLS_MAX = 64; // @tiny 1 2
/** Deliveries stop at connectionBufferBytesMax; answers to the client's own packets may add as much again. */
const BUFFERS_MAX = 2;
/** A longer read probably holds a batch, which gains more from sharing a turn than from ending its own at once. */
const BATCH_BYTES_MIN = 256;

const TOO_EARLY = 'the client has sent far more than limits.connectBytesMax without waiting for the CONNACK';

const UNEXPLAINED: DisconnectReason = Object.freeze({
  by: 'server',
  reasonCode: undefined,
  reason: 'the server closed the connection',
});

/** Decides what happens to the will when a connection ends. */
export type WillPolicy =
  | 'keep-will'
  | 'drop-will'
  /**
   * The server ends the connection through no fault of the client. A stored will is published only if the client does
   * not return.
   */
  | 'defer-will'
  /**
   * The same holds for the will of a clean session, which another node of the cluster keeps meanwhile. A client with an
   * assigned id returns under another one, so its will is dropped. A standalone node publishes such wills at once.
   */
  | 'defer-any-will';

/** Takes a connection's input during a long pause (server/read-ahead.ts). */
export interface KeptInput {
  readonly bytes: number;
  readonly hasLeft: boolean;
  readonly isCrowded: boolean;
  receive(bytes: Buffer, start: number, end: number): void;
  advance(): void;
  stopReading(): void;
}

/**
 * The bytes of one client: this class adds the input to the output. It feeds the decoder, pauses and resumes reading,
 * and records activity for the time-outs. Its one subclass interprets the packets (server/client-connection.ts). The
 * jobs share one object, because each further one would cost memory for every idle client.
 */
export abstract class Connection
  extends ConnectionOutput
  implements SocketHandler, PacketSink, Resumed, Newcomer
{
  readonly access: ListenerAccess;
  /** Identifies this connection to other threads. It is unique within the shard. */
  readonly id: number;
  wantsProblems = true;
  /** Null until the tenant's quota of connections has admitted the client. */
  account: TenantAccount | null = null;
  /** The reason why the connection ends, for the observer and the device's record. */
  ending: DisconnectReason = UNEXPLAINED;
  /** The connection's position in its part of the `ConnectionTable`. */
  index = -1;
  /**
   * The monotonic time of the last input or, before CONNACK, of the socket's acceptance. A field that begins as
   * a number is updated in place. Otherwise each read would allocate a number that survives the next collection.
   */
  lastReceivedMs = 0;
  /** The keep-alive time-out, or 0 if there is none. */
  silenceMsMax = 0;
  stopped = false;
  /** Takes the input from a long pause on, until the client has caught up. */
  readAhead: KeptInput | null = null;
  protected readonly decoder: Decoder;
  protected pauseReasons = 0;
  private controls = 0;
  /** True once the client has sent DISCONNECT. */
  sentDisconnect = false;

  constructor(io: Io, socket: ConnectionSocket, id: number, access: ListenerAccess, policy: Policy) {
    super(io, socket, policy);
    this.access = access;
    this.id = id;
    this.decoder = new Decoder(policy.decoderLimits);
    this.lastReceivedMs = io.turns.monotonicMs();
    if (socket.hiddenBytesMax !== undefined) io.connectBudget.holdHidden(this, socket.hiddenBytesMax);
  }

  /** Puts the policy of the node or of a tenant in force, with the exemptions of an internal session. */
  setPolicy(policy: Policy): void {
    const { bridge } = this.socket;
    this.policy = bridge === undefined ? policy : internalPolicyOf(policy, bridge);
    this.decoder.limits = this.policy.decoderLimits;
  }

  /** True if the client runs inside this process. */
  get isInternal(): boolean {
    return this.socket.bridge !== undefined || this.socket.isProgram === true;
  }

  // -- the protocol ------------------------------------------------------------------------------------------

  /** The identity of the client's session. It is null before CONNACK, and once the connection is closed. */
  abstract get identity(): Identity | null;
  /** The names of the client, as far as they are known. */
  abstract override readonly client: ClientName;
  abstract onPublish(view: PublishView): void;
  abstract onAck(type: number, packetId: number, reasonCode: number, isFollowed: boolean): void;
  abstract onPingreq(): void;
  abstract onPacket(packet: ControlPacket): void;
  abstract onViolation(violation: Violation): void;
  abstract onClose(cause: CloseCause | undefined): void;
  /** Closes the connection after a violation or a failure of the broker. The client is told why if its version allows. */
  abstract fail(reasonCode: number, clause: string, reason: string, willPolicy?: WillPolicy): void;
  /** Sends DISCONNECT to an MQTT 5 client that has a session, and closes the connection. `by` is one of ENDED_BY. */
  abstract disconnect(
    reasonCode: number,
    reason: string,
    willPolicy: WillPolicy,
    by?: number,
    otherServer?: string,
  ): void;
  /** Closes a connection that has no session yet, for the memory that it holds. */
  abstract evict(reason: string): void;
  /** Like `disconnect`, but first handles the input that has arrived. A DISCONNECT in it ends the connection instead. */
  abstract dismiss(...ending: Parameters<Connection['disconnect']>): void;
  /** Returns for how long the client of a connection that ends now may have been gone unnoticed. */
  abstract unnoticedMs(): number;
  /** Disconnects the client at once, because another connection has its client id [MQTT-3.1.4-3]. */
  abstract takenOver(): void;
  /** Reads the socket although the connection is paused. Call it about once a second during a long pause. */
  abstract readWhilePaused(nowMs: number): void;
  /** Precedes the handling of input, and may pause the connection. */
  protected abstract beforeInput(nowMs: number): void;
  /** Calls `run` at once, or when the input that waits for a check after a pause of the thread has been handled. */
  abstract afterCheck(run: () => void): void;
  /** True if no pause of `PACING` may begin. */
  protected abstract get skipsPacing(): boolean;
  /** Flushes the output and closes. With `afterDetach`, the socket stays open until the session has left the shard. */
  abstract close(willPolicy?: WillPolicy, afterDetach?: boolean): void;

  // -- bytes in ----------------------------------------------------------------------------------------------

  /** The bytes of input that have been handled. While reading is paused, more may have been received. */
  get decodedBytes(): number {
    return this.receivedBytes - this.decoder.bufferedBytes - (this.readAhead?.bytes ?? 0);
  }

  /** True if input has been read, and waits for the end of a pause. */
  get hasKeptInput(): boolean {
    return this.decoder.holds || this.readAhead !== null || this.awaitsAuthorizer;
  }

  get missingBytes(): number {
    return this.decoder.missingBytes;
  }

  get memory(): ReceiveMemory {
    return this.io.outbox.received;
  }

  onData(bytes: Buffer, start: number, end: number, mayEndTurn = false): void {
    if (this.openSocket === null) return;
    if (this.isQuiet) this.wake();
    const reads = mayEndTurn ? this.turns.reads : undefined;
    const isShort = end - start < BATCH_BYTES_MIN;
    if (isShort) reads?.begin();
    const nowMs = this.turns.beginTurn();
    // Before CONNACK the time-out counts from the acceptance, however much the client sends.
    const isNewcomer = this.identity === null;
    if (!isNewcomer) this.lastReceivedMs = nowMs;
    else if (this.stopped) this.openSocket.pause(); // `watchForClose` has resumed the socket.
    this.receivedBytes += end - start;
    this.beforeInput(nowMs);
    const { input } = this.turns;
    input.begin(this);
    try {
      this.receive(bytes, start, end);
    } catch (error) {
      this.onError(error);
    } finally {
      input.end();
    }
    if (isNewcomer) this.onHeld(0);
    input.handleResumed();
    if (isShort) reads?.end(nowMs);
    else if (this.io.outbox.isDue) reads?.flush();
  }

  /** Counts all input before CONNACK in the budget, because the handshake keeps the fields of its packets. */
  onHeld(socketBytes: number): void {
    if (this.identity !== null || this.openSocket === null || this.isInternal) return;
    const { connectBudget, limits } = this.io;
    const bytes = this.receivedBytes + socketBytes;
    if (bytes > limits.connectBytesMax + MARGIN_BYTES) this.evict(TOO_EARLY);
    else connectBudget.hold(this, bytes + this.decoder.spareBytes, this.stopped);
  }

  private receive(bytes: Buffer, start: number, end: number): void {
    const { pressure, counters } = this.io;
    if (this.readAhead === null) {
      const publishedBefore = counters.values[BYTES_RECEIVED + PUBLISH]!;
      this.decoder.receive(bytes, this, start, end);
      pressure.inputPacer?.afterRead(
        this,
        end - start,
        counters.values[BYTES_RECEIVED + PUBLISH]! - publishedBefore,
      );
      if (this.decoder.holds && this.decoder.holdsIn(bytes)) this.memory.keep();
    } else this.readAhead.receive(bytes, start, end);
    this.afterInput();
  }

  onGathering(gatherer: Gatherer): void {
    this.turns.awaitGathered(gatherer);
  }

  /** Pauses reading if the input has filled a ring, or has filled the output of a client that does not read. */
  protected afterInput(): void {
    const { turns, io } = this;
    if (io.pressure.congested) io.pressure.pause(this);
    if (this.waitingBytes >= BUFFERS_MAX * this.policy.limits.connectionBufferBytesMax) {
      this.starved = true;
      if (this.pause(PAUSE.OUTPUT)) this.readAhead?.stopReading();
    }
    turns.endTurn();
  }

  protected countReceived(type: number): void {
    assert(this.turns.input.source === this, 'a packet is handled only as the input of its own connection');
    const { values } = this.io.counters;
    values[PACKETS_RECEIVED + type]! += 1;
    values[BYTES_RECEIVED + type]! += this.decoder.packetBytes;
    this.receivedPackets++;
  }

  // -- pausing and resuming input ----------------------------------------------------------------------------

  /** Returns false if the connection is closed, or skips such pauses. */
  protected pause(reason: number): boolean {
    if (this.openSocket === null || ((reason & PACING) !== 0 && this.skipsPacing)) return false;
    if (this.pauseReasons === 0) {
      this.io.counters.values[READ_PAUSES]! += reason === PAUSE.CONNECTING ? 0 : 1;
      this.stopped = true;
      if (this.readAhead === null) this.openSocket.pause();
    }
    this.pauseReasons |= reason;
    return true;
  }

  /** Ends one reason for a pause. It may be called from anywhere, because it handles no packet. */
  protected resume(reason: number): void {
    if ((this.pauseReasons & reason) === 0) return;
    this.pauseReasons &= ~reason;
    if (this.pauseReasons !== 0 || this.openSocket === null) return;
    this.stopped = false;
    // The socket stays paused until the kept input is handled, so that its close cannot overtake that input.
    if (this.readAhead !== null || this.decoder.holds) this.turns.input.markResumed(this);
    else this.handleKeptInput();
  }

  /** Handles the input that has waited during a pause, and reads the socket again. */
  handleKeptInput(): void {
    if (!this.stopped && this.hasKeptInput) this.beforeInput(this.turns.monotonicMs());
    if (this.stopped) return;
    try {
      if (this.readAhead === null) {
        this.openSocket!.resume();
        this.decoder.resume(this);
      } else this.readAhead.advance();
    } catch (error) {
      return this.onError(error);
    }
    this.afterInput();
  }

  /** Ends this connection after an exception in the handling of its input. */
  private onError(error: unknown): void {
    rethrowIfFatal(error);
    this.io.clientLog.failed(this, error);
    this.fail(REASON.implementationSpecificError, 'error', CONNECTION_ERROR);
    this.turns.endTurn();
  }

  skipPacing(): void {
    this.resume(PACING);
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

  /** Pauses reading because a ring or link is full. Returns whether that pause has begun now. */
  pauseForBackpressure(): boolean {
    return (this.pauseReasons & PAUSE.RING) === 0 && this.pause(PAUSE.RING);
  }

  pauseForMemory(): boolean {
    return (this.pauseReasons & PAUSE.MEMORY) === 0 && this.pause(PAUSE.MEMORY);
  }

  resumeAfterMemory(): void {
    this.resume(PAUSE.MEMORY);
  }

  /** True if reading is paused for a reason other than the client's own failure to read its output. */
  get isPaused(): boolean {
    return (this.pauseReasons & ~PAUSE.OUTPUT) !== 0;
  }

  /** True if the client waits only for a rate, a slot or a check. Such a wait always ends, and must cost it nothing. */
  get isOnlyThrottled(): boolean {
    return this.pauseReasons !== 0 && (this.pauseReasons & ~(PAUSE.RATE | PAUSE.SLOT | PAUSE.CHECKING)) === 0;
  }

  get awaitsAuthorizer(): boolean {
    return (this.pauseReasons & AUTHORIZING) !== 0;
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
    if (this.identity !== null) this.io.connectBudget.release(this);
    this.resume(PAUSE.CONNECTING);
  }

  pauseForCheck(): void {
    this.pause(PAUSE.CHECKING);
  }

  resumeAfterCheck(): void {
    this.resume(PAUSE.CHECKING);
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

  /** Resumes the senders that were waiting, now that all output is written. */
  onWritable(): void {
    this.starved = false;
    this.turns.readClock();
    this.resumeSending();
    this.resume(PAUSE.OUTPUT);
    this.turns.endTurn();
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
   * Disconnects the client so that it reconnects, because other nodes declared this node dead and may have published
   * its will.
   */
  declaredDead(willPolicy: WillPolicy): void {
    this.disconnect(REASON.serverBusy, 'this node was cut off from the others', willPolicy);
  }

  /** Disconnects the client at an operator's request, and refers it to `otherServer` if that is given. */
  kick(reason = 'the connection is ended by the operator', otherServer?: string): void {
    const reasonCode = otherServer === undefined ? REASON.administrativeAction : REASON.useAnotherServer;
    this.dismiss(reasonCode, reason, 'keep-will', ENDED_BY.SERVER, otherServer);
  }

  /** Refers the client to another server, through no fault of its own. */
  redirect(reasonCode: number, reason: string, otherServer: string): void {
    this.dismiss(reasonCode, reason, 'defer-will', ENDED_BY.SERVER, otherServer);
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

  onKeepAliveTimeout(): void {
    const reason = 'no packet arrived within one and a half times the keep-alive';
    this.fail(REASON.keepAliveTimeout, 'MQTT-3.1.2-22', reason);
  }

  /** Ignores all further events of the socket, because the shard has failed. */
  halt(): void {
    this.io.outbox.discard(this);
    this.openSocket = this.readAhead = null;
    this.stopped = true;
  }
}
