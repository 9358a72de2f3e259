/**
 * Reads ahead for a client whose connection has been paused for long: for a full queue, a rate,
 * an authorizer or a store. The socket is read again. Acknowledgements and pings take effect at once, and all other packets
 * are kept in order until the pause ends.
 *
 * A client is *stalled* while it needs the socket to be read on, for its acknowledgements or its keep-alive. A wait for a
 * rate or for its turn always ends, so it stalls no client.
 *
 * | the kept packets | usually | while the client is stalled |
 * | --- | --- | --- |
 * | fill half of the bound | the rest stays in the kernel | further QoS 0 messages are dropped and counted |
 * | fill the bound | | the rest stays in the kernel, and the keep-alive or `limits.idleProbeSeconds` ends the connection |
 *
 * A client is not disconnected as soon as it reaches the bound, because it would send the same messages again.
 *
 * A client has *left* after its DISCONNECT, its close or its keep-alive time-out. Its connection ends when the kept packets
 * have been handled, and `checkLeft` has the exceptions. Its shared groups do without it meanwhile.
 */

import { NO_BYTES } from '../../../common/base/bytes.js';
import { PRESSURE } from '../../../common/base/memory-pressure.js';
import { DISCONNECT, PINGREQ, PUBACK, PUBCOMP, PUBLISH, PUBREC, REASON } from '../../codec/codec.js';
import { type Decoder, HEADER_BYTES_MAX } from '../../codec/decoder.js';
import { PublishView } from '../../codec/publish-view.js';
import { endOfCounted, endOfInteger } from '../../codec/variable-integer.js';
import type { CloseCause } from '../../transport/transport.js';
import type { Connection } from '../connection/connection.js';
import { dropReceived } from '../session/publish-in.js';
import type { Session } from '../session/session.js';
import { leaveGroups } from './disconnect.js';
import type { Dismissals } from './dismissals.js';

/** The bound is this share of `limits.pendingPublishBytesMax`, and never below `BYTES_MIN`. */
const PENDING_SHARE = 1 / 4;
/** It is also the bound while the node is short of memory. */
const BYTES_MIN = 64 * 1024;
/** A full queue may hold up a client's acknowledgements, or the end of its connection, for this long. */
const GATE_WAIT_MS = 1_000;

/** PUBREL is missing, because a repeat of its message may still be kept. */
const OUT_OF_TURN = (1 << PUBACK) | (1 << PUBREC) | (1 << PUBCOMP) | (1 << PINGREQ);
const VIEW = new PublishView();

export class ReadAhead {
  private readonly connection: Connection;
  private readonly session: Session;
  private readonly decoder: Decoder;
  private readonly dismissals: Dismissals;
  /** The kept packets are [head, scanned), and the beginning of the next packet is [scanned, end). */
  private buffer: Buffer = NO_BYTES;
  private head = 0;
  private scanned = 0;
  private end = 0;
  private isReading = false;
  private isStalled = false;
  /** True while a packet is being handled, which may end the pause or the connection. */
  private isBusy = false;
  /** The reason code of the first kept DISCONNECT, or null if there is none. */
  private disconnectCode: number | null = null;
  private hasTimedOut = false;
  private closed: { readonly cause: CloseCause | undefined } | null = null;
  private heardMs = 0;
  private advancedMs: number;
  /** The last time at which no ping or acknowledgement seemed to wait behind unread input. */
  private caughtUpMs: number;

  constructor(session: Session, decoder: Decoder, dismissals: Dismissals) {
    this.connection = session.connection;
    this.session = session;
    this.decoder = decoder;
    this.dismissals = dismissals;
    this.advancedMs = this.caughtUpMs = this.connection.lastReceivedMs;
    for (const bytes of decoder.takeInput()) this.append(bytes, 0, bytes.length);
  }

  get bytes(): number {
    return this.end - this.head;
  }

  /** True if so much is kept that the client should not be given more work. */
  get isCrowded(): boolean {
    return this.scanned - this.head > this.bytesMax / 2;
  }

  get isClosed(): boolean {
    return this.closed !== null;
  }

  get hasLeft(): boolean {
    return this.disconnectCode !== null || this.closed !== null || this.hasTimedOut;
  }

  /** True if a kept DISCONNECT discards the will, even if the server ends the connection first for another reason. */
  get discardsWill(): boolean {
    return this.disconnectCode === REASON.success && !this.isBusy;
  }

  private get isShortOfMemory(): boolean {
    return this.connection.io.pressure.memoryPressure >= PRESSURE.SLOW_PUBLISHERS;
  }

  private get bytesMax(): number {
    const share = this.connection.io.limits.pendingPublishBytesMax * PENDING_SHARE;
    return this.isShortOfMemory ? BYTES_MIN : Math.max(BYTES_MIN, share);
  }

  private get isFull(): boolean {
    // The transport would soon discard the input that it holds for a closed socket, and has bounded it already.
    if (this.connection.socket.holdsClose) return false;
    const bytes = this.isShortOfMemory ? this.bytes : this.scanned - this.head;
    return bytes >= (this.isStalled ? this.bytesMax : this.bytesMax / 2);
  }

  receive(bytes: Buffer, start: number, end: number): void {
    this.heardMs = this.connection.lastReceivedMs;
    this.append(bytes, start, end);
    this.scan();
    if (!this.connection.stopped) this.advance();
    if (this.connection.readAhead === this && this.isFull) this.stopReading();
    this.leaveGroupsIfLeft();
  }

  /** Only `check` reads again, so a client that advances quickly uses up its kept packets and returns to the decoder. */
  stopReading(): void {
    this.isReading = false;
    this.connection.openSocket?.pause();
  }

  /** Handles the kept packets until the connection is paused again. */
  advance(): void {
    const { connection, decoder } = this;
    this.advancedMs = this.caughtUpMs = this.connection.turns.monotonicMs();
    this.isStalled = false;
    if (this.isBusy) return;
    this.scan();
    this.isBusy = true;
    while (this.head < this.scanned && !connection.stopped) {
      const start = this.head;
      this.head = endOfCounted(this.buffer, start + 1);
      if (this.session.skipsGates && this.isDroppable(start, this.head) && VIEW.qos > 0) this.drop();
      // A waiting message refers to its bytes, and `buffer` is written again.
      else decoder.receive(Buffer.from(this.buffer.subarray(start, this.head)), connection);
    }
    this.isBusy = false;
    if (connection.stopped) return this.leaveGroupsIfLeft();
    if (this.hasLeft) return this.endConnection();
    connection.readAhead = null;
    decoder.receive(this.buffer, connection, this.head, this.end);
    connection.openSocket?.resume();
  }

  /** Records the close of the socket, which takes effect after the packets before it. */
  onClose(cause: CloseCause | undefined): void {
    this.closed = { cause };
    this.leaveGroupsIfLeft();
    this.connection.turns.endTurn();
  }

  /** It is called repeatedly, because a kept SUBSCRIBE may join another group. */
  private leaveGroupsIfLeft(): void {
    if (!this.hasLeft || this.connection.readAhead !== this) return;
    this.connection.sentDisconnect = this.disconnectCode !== null;
    leaveGroups(this.session);
  }

  /** Call it about once a second. */
  check(nowMs: number): void {
    const { connection } = this;
    if (connection.isOnlyThrottled) this.advancedMs = this.caughtUpMs = nowMs;
    else if (this.isReading && !this.isStalled) this.caughtUpMs = nowMs;
    const wasStalled = this.isStalled;
    this.isStalled = this.mustReadOn(nowMs);
    if (this.isStalled && !wasStalled) this.scanned = this.head;
    this.scan();
    if (!connection.stopped) this.advance();
    if (connection.readAhead === this && !this.hasLeft) this.checkPresent(nowMs);
    if (connection.readAhead === this && this.hasLeft) this.checkLeft(nowMs);
    this.leaveGroupsIfLeft();
  }

  private mustReadOn(nowMs: number): boolean {
    const { connection, session } = this;
    if (!connection.stopped || connection.isOnlyThrottled) return false;
    if (this.hasLeft || connection.socket.holdsClose) return false;
    const behindMs = nowMs - this.caughtUpMs;
    // A transport that cannot stop reading would fill the memory, and then disconnect the client.
    if (behindMs >= this.pingTimeoutMs || connection.socket.isNearlyFull) return true;
    // Other waits end without the client's acknowledgements.
    return (
      behindMs >= GATE_WAIT_MS && session.queue.inflightCount > 0 && session.dispatcher.gates.holds(session)
    );
  }

  private checkPresent(nowMs: number): void {
    const { connection, session } = this;
    const { silenceMsMax } = connection;
    if (this.isReading) {
      this.hasTimedOut = silenceMsMax > 0 && nowMs - this.heardMs > silenceMsMax;
      if (this.hasTimedOut) this.stopReading();
    } else if (!this.isFull && !connection.ignoresOutput) {
      this.isReading = true;
      this.heardMs = nowMs;
      connection.openSocket!.resume();
    } else if (this.isStalled && nowMs - this.advancedMs > (silenceMsMax || this.probeMs)) {
      // The client would send again what a full queue has stored already.
      session.dispatcher.gates.settle(session);
      if (this.isStalled && connection.stopped) connection.fail(REASON.quotaExceeded, '4.13', UNHEARD);
    }
  }

  /** Ends the waits that a client which has left need not or must not sit out. */
  private checkLeft(nowMs: number): void {
    const { connection, session } = this;
    const waitedMs = nowMs - this.advancedMs;
    // Connections without a socket take no slot of their listener, so only the memory bounds their number.
    if (session.io.pressure.memoryPressure >= PRESSURE.NO_BUFFERING) this.endConnection();
    else if (connection.isOnlyThrottled) {
      if (this.head === this.scanned || this.buffer[this.head]! >> 4 === DISCONNECT) this.endConnection();
    } else if (session.dispatcher.gates.holds(session)) {
      if (waitedMs >= GATE_WAIT_MS) session.skipGates();
    } else if (waitedMs >= this.pingTimeoutMs && this.isEndUrgent) {
      if (connection.awaitsAuthorizer) this.endConnection();
      else
        this.dismissals.begin(connection, () =>
          session.turns.input.handle(connection, () => this.endConnection()),
        );
    }
  }

  /** True if a will or a time-out is due, or if the client does not read and so may never be resumed. */
  private get isEndUrgent(): boolean {
    const isWillDue = this.session.will !== null && !this.discardsWill;
    return isWillDue || this.hasTimedOut || this.connection.ignoresOutput;
  }

  /** Half of the keep-alive, which is how long client libraries commonly wait for a PINGRESP. */
  private get pingTimeoutMs(): number {
    return this.connection.silenceMsMax / 3 || this.probeMs;
  }

  /** A socket that is not read hides its close, so a client without a keep-alive gets the time after which it is probed. */
  private get probeMs(): number {
    return 1000 * this.connection.io.limits.idleProbeSeconds || Number.POSITIVE_INFINITY;
  }

  /** Ends the connection of a client that has left. Its DISCONNECT still decides on the will. */
  private endConnection(): void {
    const { connection, buffer } = this;
    const at = this.discard();
    if (at >= 0) this.decoder.decodeOutOfTurn(buffer, at, endOfCounted(buffer, at + 1), connection);
    else if (this.hasTimedOut) connection.onKeepAliveTimeout();
    else connection.onClose(this.closed?.cause);
  }

  /** Drops and counts the kept messages. Returns the offset of a kept DISCONNECT, or -1. */
  discard(): number {
    this.connection.readAhead = null;
    // A scan that is under way has moved the bytes behind `scanned`.
    for (const [type, start, end] of packetsIn(
      this.buffer,
      this.head,
      this.isBusy ? this.scanned : this.end,
    )) {
      if (type === PUBLISH && this.read(start, end)) this.drop();
      if (type !== DISCONNECT) continue;
      this.disconnectCode ??= reasonCodeOf(this.buffer, start, end);
      return start;
    }
    return -1;
  }

  private append(bytes: Buffer, start: number, end: number): void {
    if (this.end + end - start > this.buffer.length) {
      const grown = Buffer.allocUnsafeSlow(Math.ceil(1.5 * (this.bytes + end - start)));
      this.buffer.copy(grown, 0, this.head, this.end);
      this.buffer = grown;
      this.scanned -= this.head;
      this.end -= this.head;
      this.head = 0;
    }
    this.end += bytes.copy(this.buffer, this.end, start, end);
  }

  /** Handles, drops or keeps each complete packet that has not been looked at. */
  private scan(): void {
    const { connection, buffer } = this;
    let at = this.scanned;
    this.isBusy = true;
    while (at < this.end && connection.readAhead === this) {
      const end = this.decoder.readHeader(buffer, at, this.end, connection);
      if (end === 0 || end > this.end) break;
      const type = buffer[at]! >> 4;
      if ((OUT_OF_TURN & (1 << type)) !== 0) this.handleOutOfTurn(type, at, end);
      else if (this.mustDrop(at, end)) this.drop();
      else {
        if (type === DISCONNECT) this.disconnectCode ??= reasonCodeOf(buffer, at, end);
        if (this.scanned < at) buffer.copyWithin(this.scanned, at, end);
        this.scanned += end - at;
      }
      at = end;
    }
    this.isBusy = false;
    if (this.scanned < at) buffer.copyWithin(this.scanned, at, this.end);
    this.end -= at - this.scanned;
  }

  private handleOutOfTurn(type: number, start: number, end: number): void {
    this.decoder.decodeOutOfTurn(this.buffer, start, end, this.connection);
    if (!this.isStalled) return;
    const nowMs = this.connection.turns.monotonicMs();
    if (type === PINGREQ) this.caughtUpMs = nowMs;
    this.isStalled = this.mustReadOn(nowMs);
  }

  private mustDrop(start: number, end: number): boolean {
    if (!this.isStalled || this.scanned - this.head + end - start <= this.bytesMax / 2) return false;
    return this.isDroppable(start, end) && VIEW.qos === 0;
  }

  /** Returns whether a packet is a valid PUBLISH that sets no alias for later messages. `VIEW` then has it. */
  private isDroppable(start: number, end: number): boolean {
    if (this.buffer[start]! >> 4 !== PUBLISH || !this.read(start, end)) return false;
    return VIEW.topicAlias === 0 || !hasTopic(VIEW);
  }

  /** Reads a PUBLISH into `VIEW`, and returns whether it is valid. */
  private read(start: number, end: number): boolean {
    return (
      VIEW.read(this.connection.version, this.buffer, start, endOfInteger(this.buffer, start + 1), end) ===
      null
    );
  }

  private drop(): void {
    this.connection.receivedDropped++;
    dropReceived(this.session, VIEW, null, 'publisher_waiting');
    VIEW.release();
  }
}

const UNHEARD =
  'the unacknowledged messages of this waiting client exceed limits.pendingPublishBytesMax; send fewer at a time';

/** Returns the number of complete PUBLISH packets in input that no decoder has checked. */
export function countMessages(input: Buffer): number {
  let count = 0;
  for (const [type] of packetsIn(input, 0, input.length)) if (type === PUBLISH) count++;
  return count;
}

/** Yields the type, start and end of each packet, up to the first that is incomplete or has an invalid length. */
function* packetsIn(buffer: Buffer, start: number, end: number): Iterable<[number, number, number]> {
  for (let at = start; endOfInteger(buffer, at + 1) <= Math.min(end, at + HEADER_BYTES_MAX);) {
    const packetEnd = endOfCounted(buffer, at + 1);
    if (packetEnd > end) return;
    yield [buffer[at]! >> 4, at, packetEnd];
    at = packetEnd;
  }
}

/** Returns the reason code of a DISCONNECT. */
function reasonCodeOf(buffer: Buffer, start: number, end: number): number {
  const at = endOfInteger(buffer, start + 1);
  return at < end ? buffer[at]! : REASON.success;
}

function hasTopic({ topicStart, topicEnd }: PublishView): boolean {
  return topicEnd > topicStart;
}
