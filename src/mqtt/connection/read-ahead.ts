/**
 * Hears a client whose packets are not handled, because its connection has been paused for long: for a full queue, a rate,
 * an authorizer or a store. The socket is read again. Acknowledgements and pings take effect at once, and all other packets
 * are kept in order until the pause ends.
 *
 * | the kept packets | while the client advances | once it is stalled |
 * | --- | --- | --- |
 * | fill half of the bound | the rest stays in the kernel | further QoS 0 messages are dropped and counted |
 * | fill the bound | | the rest stays in the kernel, and the keep-alive or `limits.idleProbeSeconds` ends the connection |
 * | end with DISCONNECT or a close | they are handled first | they are dropped and counted, and the connection ends |
 *
 * A client is not disconnected as soon as it reaches the bound, because it would send the same messages again.
 */
import { NO_BYTES } from '../../base/bytes.js';
import { PRESSURE } from '../../base/memory-pressure.js';
import { DROP, DROPS } from '../../base/metrics.js';
import type { Decoder } from '../codec/decoder.js';
import { DISCONNECT, PINGREQ, PUBACK, PUBCOMP, PUBLISH, PUBREC, REASON } from '../codec/packet.js';
import { PublishView } from '../codec/publish-view.js';
import type { Session } from '../session/session.js';
import type { Connection } from './connection.js';
import type { CloseCause } from './transport.js';

/** The bound is this share of `limits.pendingPublishBytesMax`, and never below `BYTES_MIN`. */
const PENDING_SHARE = 1 / 4;
/** It is also the bound while the node is short of memory. */
const BYTES_MIN = 64 * 1024;
/** A client that waits for a full queue is stalled after this time. Other waits usually end by themselves. */
const GATE_STALL_MS = 1_000;
/** A client without a keep-alive is stalled after this time, and any other after half of its keep-alive. */
const STALL_MS = 30_000;

/** PUBREL is missing, because a repeat of its message may still be kept. */
const OUT_OF_TURN = (1 << PUBACK) | (1 << PUBREC) | (1 << PUBCOMP) | (1 << PINGREQ);
const VIEW = new PublishView();

export class ReadAhead {
  private readonly connection: Connection;
  private readonly session: Session;
  private readonly decoder: Decoder;
  /** The kept packets are [head, scanned), and the beginning of the next packet is [scanned, end). */
  private buffer: Buffer = NO_BYTES;
  private head = 0;
  private scanned = 0;
  private end = 0;
  private isReading = false;
  private isStalled = false;
  /** True while a packet is being handled, which may end the pause or the connection. */
  private isBusy = false;
  private hasDisconnect = false;
  private closed: { readonly cause: CloseCause | undefined } | null = null;
  private heardMs = 0;
  private advancedMs: number;

  constructor(session: Session, decoder: Decoder) {
    this.connection = session.connection;
    this.session = session;
    this.decoder = decoder;
    this.advancedMs = this.connection.lastReceivedMs;
    for (const bytes of decoder.takeInput()) this.append(bytes, 0, bytes.length);
  }

  get bytes(): number {
    return this.end - this.head;
  }

  /** True if so much is kept that the client should not be given more work. */
  get isCrowded(): boolean {
    return this.scanned - this.head > this.bytesMax / 2;
  }

  private get isShortOfMemory(): boolean {
    return this.session.shard.memoryPressure >= PRESSURE.SLOW_PUBLISHERS;
  }

  private get bytesMax(): number {
    const share = this.connection.policy.limits.pendingPublishBytesMax * PENDING_SHARE;
    return this.isShortOfMemory ? BYTES_MIN : Math.max(BYTES_MIN, share);
  }

  private get isFull(): boolean {
    const bytes = this.isShortOfMemory ? this.bytes : this.scanned - this.head;
    return bytes >= (this.isStalled ? this.bytesMax : this.bytesMax / 2);
  }

  receive(bytes: Buffer, start: number, end: number): void {
    this.heardMs = this.connection.lastReceivedMs;
    this.append(bytes, start, end);
    this.scan();
    if (this.connection.readAhead === this && this.isFull) this.stopReading();
  }

  /** Only `check` reads again, so a client that advances quickly uses up its kept packets and returns to the decoder. */
  stopReading(): void {
    this.isReading = false;
    this.connection.peer?.pause();
  }

  /** Handles the kept packets until the connection is paused again. */
  advance(): void {
    const { connection, decoder } = this;
    this.advancedMs = this.session.shard.monotonicMs();
    this.isStalled = false;
    if (this.isBusy) return;
    this.isBusy = true;
    while (this.head < this.scanned && !connection.stopped) {
      const start = this.head;
      this.head = packetEndOf(this.buffer, start);
      // A waiting message refers to its bytes, and `buffer` is written again.
      decoder.receive(Buffer.from(this.buffer.subarray(start, this.head)), connection);
    }
    this.isBusy = false;
    if (connection.stopped) return;
    connection.readAhead = null;
    if (this.closed !== null) return connection.onClose(this.closed.cause);
    decoder.receive(this.buffer, connection, this.head, this.end);
    connection.peer?.resume();
  }

  /** Records the close of the socket, which takes effect after the packets before it. */
  onClose(cause: CloseCause | undefined): void {
    this.closed = { cause };
  }

  /** Call it about once a second. */
  check(nowMs: number): void {
    const { connection, session } = this;
    const silenceMsMax = connection.silenceMsMax || Number.POSITIVE_INFINITY;
    const waitedMs = nowMs - this.advancedMs;
    if (!this.isStalled && waitedMs >= this.stallMs) {
      this.isStalled = true;
      this.scanned = this.head;
    }
    this.scan();
    if (connection.readAhead !== this) return;
    if (this.hasDisconnect || this.closed !== null) {
      if (this.isStalled || (!this.hasDisconnect && nowMs - this.heardMs > silenceMsMax)) this.leave();
    } else if (this.isReading) {
      if (nowMs - this.heardMs > silenceMsMax) connection.onKeepAliveTimeout();
    } else if (!this.isFull && !connection.ignoresOutput) {
      this.isReading = true;
      this.heardMs = nowMs;
      connection.peer!.resume();
    } else if (waitedMs > this.unreadMsMax) {
      // The client would send again what a full queue has stored already.
      session.router.gates.settle(session);
      if (this.isStalled) connection.fail(REASON.quotaExceeded, '4.13', UNHEARD);
    }
  }

  /** A socket that is not read hides its close, so a client without a keep-alive gets the time after which it is probed. */
  private get unreadMsMax(): number {
    const probeMs = 1000 * this.session.shard.limits.idleProbeSeconds;
    return this.connection.silenceMsMax || probeMs || Number.POSITIVE_INFINITY;
  }

  private get stallMs(): number {
    if (this.session.router.gates.holds(this.session)) return GATE_STALL_MS;
    return this.connection.silenceMsMax / 3 || STALL_MS;
  }

  /** Ends the connection of a client that has gone. Its DISCONNECT still decides on the will. */
  private leave(): void {
    const { connection, buffer } = this;
    const at = this.discard();
    if (at < 0) connection.onClose(this.closed?.cause);
    else this.decoder.decodeOutOfTurn(buffer, at, packetEndOf(buffer, at), connection);
  }

  /** Drops and counts the kept messages. Returns the offset of a kept DISCONNECT, or -1. */
  discard(): number {
    this.connection.readAhead = null;
    for (let at = this.head; at < this.scanned; ) {
      const type = this.buffer[at]! >> 4;
      if (type === DISCONNECT) return at;
      const end = packetEndOf(this.buffer, at);
      if (type === PUBLISH && this.read(at, end)) this.drop();
      at = end;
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
      if ((OUT_OF_TURN & (1 << type)) !== 0) this.decoder.decodeOutOfTurn(buffer, at, end, connection);
      else if (type === PUBLISH && this.mustDrop(at, end)) this.drop();
      else {
        if (this.scanned < at) buffer.copyWithin(this.scanned, at, end);
        this.scanned += end - at;
        this.hasDisconnect ||= type === DISCONNECT;
      }
      at = end;
    }
    this.isBusy = false;
    if (this.scanned < at) buffer.copyWithin(this.scanned, at, this.end);
    this.end -= at - this.scanned;
    if (!connection.stopped) this.advance();
  }

  private mustDrop(start: number, end: number): boolean {
    if (!this.isStalled || this.scanned - this.head + end - start <= this.bytesMax / 2) return false;
    // Later messages need the alias that this one sets.
    return this.read(start, end) && VIEW.qos === 0 && (VIEW.topicAlias === 0 || !hasTopic(VIEW));
  }

  /** Reads a PUBLISH into `VIEW`, and returns whether it is valid. */
  private read(start: number, end: number): boolean {
    VIEW.topicAlias = 0;
    return (
      VIEW.read(this.connection.version, this.buffer, start, bodyStartOf(this.buffer, start), end) === null
    );
  }

  private drop(): void {
    const { shard } = this.session;
    shard.counters.values[DROPS + DROP.PUBLISHER_WAITING]! += 1;
    this.connection.receivedDropped++;
    shard.monitor?.publishRefused(this.session, VIEW, null, 'publisher_waiting');
    VIEW.release();
  }
}

const UNHEARD =
  'the unacknowledged messages of this waiting client exceed limits.pendingPublishBytesMax; send fewer at a time';

function hasTopic({ topicStart, topicEnd }: PublishView): boolean {
  return topicEnd > topicStart;
}

/** Returns the end of a valid fixed header. */
function bodyStartOf(buffer: Buffer, start: number): number {
  let at = start + 1;
  while (buffer[at]! >= 0x80) at++;
  return at + 1;
}

/** Returns the end of a packet with a valid fixed header. */
function packetEndOf(buffer: Buffer, start: number): number {
  const bodyStart = bodyStartOf(buffer, start);
  let length = 0;
  for (let at = bodyStart - 1; at > start; at--) length = (length << 7) | (buffer[at]! & 0x7f);
  return bodyStart + length;
}
