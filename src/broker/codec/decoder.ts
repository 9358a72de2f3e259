import { assert } from '../../common/base/assert.js';
import { BUFFERS } from '../../common/base/buffer-pool.js';
import { compacted } from '../../common/base/word-copy.js';
import {
  type ControlPacket,
  illegal,
  malformed,
  PINGREQ,
  type ProtocolVersion,
  PUBACK,
  PUBCOMP,
  PUBLISH,
  PUBREC,
  PUBREL,
  REASON,
  type Violation,
} from './codec.js';
import { checkAckProperties, parseControl, versionOfLevel } from './control.js';
import { connectViolation, HEADER_ACCEPTED, headerViolation } from './fixed-header.js';
import { PublishView } from './publish-view.js';

/**
 * Decodes the bytes of one connection into calls on its sink.
 *
 * - PUBLISH, the acknowledgements and PINGREQ are read in place, without an object, closure or copy per packet. The
 *   other packets are rare and become typed data (control.ts).
 * - Bytes given to `receive` lie in memory that is reused unless it is kept (transport/receive-memory.ts). The sink
 *   must keep it for the bytes that it holds on to, and also while the decoder's `holdsIn` is true.
 * - Only a packet that does not end in its chunk is copied. Its buffer grows with the bytes that have arrived, not with
 *   the length that the header claims, and each byte is copied a bounded number of times. The sink never sees a buffer
 *   that the decoder reuses: the whole packet is put into the sink's memory or, if it is very large, keeps its buffer.
 * - After a violation, or after a CONNECT of an unknown version, nothing more is ever decoded.
 * - While the sink is stopped, nothing is decoded, and all input is kept for `resume`. The transport should stop
 *   reading then; `bufferedBytes` shows whether it did.
 * - The first packet must be a CONNECT [MQTT-3.1.0-1] of at most `connectBytesMax`, and no second CONNECT is accepted
 *   [MQTT-3.1.0-2].
 *
 * Clauses are MQTT 5's unless marked; the rules that 3.1.1 shares are cited by MQTT 5's number.
 */

export interface PacketSink {
  /** The memory in which a packet that arrived in parts is put together. */
  readonly memory: {
    readonly bytes: Buffer;
    /** Allocates at most `RESERVED_BYTES_MAX` bytes in `bytes`, which it may replace, and returns their offset. */
    reserve(length: number): number;
    /** Returns true if it has taken over a buffer of the pool, and has allocated the first `length` bytes in it. */
    adopt(buffer: Buffer, length: number): boolean;
  };
  /** Is asked before each packet that has arrived in one piece. It returns true if it has stopped, to get the packet later. */
  postpones?(buffer: Buffer, start: number, bodyStart: number, end: number): boolean;
  /** One PUBLISH; the view is reused and is valid during the call. */
  onPublish(publish: PublishView): void;
  /**
   * PUBACK, PUBREC, PUBREL or PUBCOMP, by its packet type number; the reason code is 0 before MQTT 5. `isFollowed` is true if
   * the next packet has arrived, and has the same type.
   */
  onAck(type: number, packetId: number, reasonCode: number, isFollowed: boolean): void;
  onPingreq(): void;
  onPacket(packet: ControlPacket): void;
  /** Called at most once, and no call follows it. */
  onViolation(violation: Violation): void;
  /**
   * Checked before every packet. True keeps the remaining input for `resume`, because reading is paused or the session
   * has ended.
   */
  readonly stopped: boolean;
}

export interface DecoderLimits {
  /** The largest packet in bytes, including its fixed header. Longer ones are refused with 0x95. */
  readonly packetBytesMax: number;
  /** The largest CONNECT in bytes. It has its own limit because its sender is not authenticated yet. */
  readonly connectBytesMax: number;
}

/** The initial buffer size for a packet that arrives in parts, unless the packet is smaller. */
const PARTIAL_BYTES_FIRST = 16 * 1024; // @tiny 16 256
/** A fixed header has at most one type byte and four length bytes (MQTT 5, 2.1.4). */
export const HEADER_BYTES_MAX = 5;
/** A packet that arrives in parts is put together in the sink's memory if it has at most this size. */
const RESERVED_BYTES_MAX = 256 * 1024;
/** All decoders of a thread share one view, which a decoder keeps only while its sink is stopped. */
let spareView: PublishView | null = null;

function takeView(): PublishView {
  const view = spareView ?? new PublishView();
  spareView = null;
  return view;
}

export class Decoder {
  /** The connection's protocol version, or 0 until a CONNECT was decoded. */
  version: ProtocolVersion | 0 = 0;
  /** The length of the packet that is being passed to the sink, with its fixed header. It is used for statistics. */
  packetBytes = 0;
  /** The limits may be replaced between two packets. */
  limits: DecoderLimits;
  private publish: PublishView | null = null;
  /** The beginning of a packet whose end has not arrived. */
  private partial: Buffer | null = null;
  private partialBytes = 0;
  /** The full length of the partial packet, or 0 while its fixed header is incomplete. */
  private partialTotal = 0;
  /** The input that waits for `resume`. */
  private held: Buffer[] | null = null;
  private heldBytes = 0;
  private ended = false;
  private running = false;
  /** Set by `readHeader`: where the variable header begins. */
  private bodyStart = 0;
  /** The size of the current CONNECT if it exceeds the limit, and otherwise 0. */
  private oversizeBytes = 0;

  constructor(limits: DecoderLimits) {
    this.limits = limits;
  }

  /** Returns the bytes that are buffered for an unfinished packet or for `resume`. */
  get bufferedBytes(): number {
    return this.partialBytes + this.heldBytes;
  }

  /** Returns the bytes that an unfinished packet still lacks, as far as its header has arrived. */
  get missingBytes(): number {
    return this.partial === null ? 0 : Math.max(0, this.partialTotal - this.partialBytes);
  }

  /** Returns the bytes of an unfinished packet's buffer that are not filled yet. */
  get spareBytes(): number {
    return this.partial === null ? 0 : this.partial.length - this.partialBytes;
  }

  /** True if some input waits for `resume`. */
  get holds(): boolean {
    return this.held !== null;
  }

  /** Returns true if waiting input lies in the memory of `chunk`. Input that is a small part of that has been copied. */
  holdsIn({ buffer }: Buffer): boolean {
    return this.held?.some(one => one.buffer === buffer) === true;
  }

  /** Decodes what arrived in [start, end). While `holdsIn(chunk)`, those bytes must stay as they are. */
  receive(chunk: Buffer, sink: PacketSink, start = 0, end = chunk.length): void {
    if (this.ended || start === end) return;
    if (this.running || this.held !== null || sink.stopped) {
      this.held ??= [];
      this.held.push(compacted(chunk.subarray(start, end)));
      this.heldBytes += end - start;
      return;
    }
    this.running = true;
    this.decodeChunk(chunk, start, end, sink);
    this.running = false;
    this.resume(sink);
  }

  /**
   * Decodes the input that was kept while the sink was stopped. It does nothing if the sink calls it during decoding.
   */
  resume(sink: PacketSink): void {
    if (this.running) return;
    this.running = true;
    while (this.held !== null && !sink.stopped) {
      const chunk = this.held.shift()!;
      if (this.held.length === 0) this.held = null;
      this.heldBytes -= chunk.length;
      this.decodeChunk(chunk, 0, chunk.length, sink);
    }
    this.running = false;
    // A stopped sink may still be deciding on the last PUBLISH.
    if (sink.stopped || this.publish === null) return;
    this.publish.release();
    spareView = this.publish;
    this.publish = null;
  }

  /** Gives up the input that has not been decoded. It begins with a packet, and is valid until the next decoding. */
  takeInput(): Buffer[] {
    const input = this.held ?? [];
    if (this.partial !== null) input.unshift(this.partial.subarray(0, this.partialBytes));
    this.partial = this.held = null;
    this.partialBytes = this.partialTotal = this.heldBytes = 0;
    return input;
  }

  /** Decodes one whole packet other than a PUBLISH, although the sink is stopped. */
  decodeOutOfTurn(buffer: Buffer, start: number, end: number, sink: PacketSink): void {
    if (this.readHeader(buffer, start, end, sink) === 0) return;
    this.packetBytes = end - start;
    const type = buffer[start]! >> 4;
    if (type >= PUBACK && type <= PUBCOMP) this.decodeAck(type, buffer, end, false, sink);
    else this.decodeOther(buffer[start]!, buffer, end, sink);
  }

  /** Stops decoding and releases the buffered input, because the connection is closing. */
  close(): void {
    // The last buffer of a very large packet does not come from the pool.
    if (this.partial !== null && this.partial.length <= RESERVED_BYTES_MAX) BUFFERS.give(this.partial);
    this.ended = true;
    this.partial = null;
    this.partialBytes = 0;
    this.held = null;
    this.heldBytes = 0;
  }

  private decodeChunk(chunk: Buffer, start: number, end: number, sink: PacketSink): void {
    let at = start;
    if (this.partial !== null) at = this.completePartial(this.partial, chunk, at, end, sink);
    at = this.decode(chunk, at, end, sink, true);
    if (this.ended || at === end) return;
    if (!sink.stopped) {
      this.beginPartial(chunk, at, end);
      return;
    }
    const rest = compacted(chunk.subarray(at, end));
    if (this.held === null) this.held = [rest];
    else this.held.unshift(rest);
    this.heldBytes += end - at;
  }

  /** Keeps the beginning of a packet, so that the chunk which ends within it can go. */
  private beginPartial(chunk: Buffer, start: number, end: number): void {
    const have = end - start;
    const expected = this.partialTotal === 0 ? HEADER_BYTES_MAX : this.partialTotal;
    this.partial = BUFFERS.take(Math.max(have, Math.min(expected, PARTIAL_BYTES_FIRST)));
    chunk.copy(this.partial, 0, start, end);
    this.partialBytes = have;
  }

  /**
   * Appends bytes of `chunk` to the partial packet, and decodes it once it is complete. Returns the offset of the
   * unused rest.
   */
  private completePartial(
    partial: Buffer,
    chunk: Buffer,
    start: number,
    end: number,
    sink: PacketSink,
  ): number {
    let at = start;
    while (this.partialTotal === 0) {
      if (at === end) return at;
      partial[this.partialBytes++] = chunk[at++]!;
      this.partialTotal = this.readHeader(partial, 0, this.partialBytes, sink);
      if (this.ended) return at;
    }
    const total = this.partialTotal;
    const count = Math.min(total - this.partialBytes, end - at);
    const have = this.partialBytes + count;
    if (have === total && total <= RESERVED_BYTES_MAX) {
      const { memory } = sink;
      const isAdopted = total <= partial.length && memory.adopt(partial, total);
      const packetAt = isAdopted ? 0 : memory.reserve(total);
      chunk.copy(memory.bytes, packetAt + this.partialBytes, at, at + count);
      if (!isAdopted) {
        partial.copy(memory.bytes, packetAt, 0, this.partialBytes);
        BUFFERS.give(partial);
      }
      this.decodeCompleted(memory.bytes, packetAt, sink);
      return at + count;
    }
    const packet = have > partial.length ? this.growPartial(partial, have, total) : partial;
    chunk.copy(packet, this.partialBytes, at, at + count);
    this.partialBytes = have;
    if (have === total) this.decodeCompleted(packet, 0, sink);
    return at + count;
  }

  private decodeCompleted(buffer: Buffer, start: number, sink: PacketSink): void {
    const end = start + this.partialTotal;
    this.partial = null;
    this.partialBytes = this.partialTotal = 0;
    this.decode(buffer, start, end, sink, false);
  }

  /**
   * Doubles the buffer, up to the packet's length. The work is linear, and the memory stays proportional to the bytes
   * received.
   */
  private growPartial(partial: Buffer, have: number, total: number): Buffer {
    const length = Math.min(total, Math.max(have, PARTIAL_BYTES_FIRST, partial.length * 2));
    // A very large packet keeps its last buffer, so that one gains nothing from the pool.
    const isKept = length === total && total > RESERVED_BYTES_MAX;
    const grown = isKept ? Buffer.allocUnsafeSlow(total) : BUFFERS.take(length);
    partial.copy(grown, 0, 0, this.partialBytes);
    BUFFERS.give(partial);
    return (this.partial = grown);
  }

  /**
   * Decodes the whole packets in [start, end), until the sink stops or a packet is refused. Returns the offset that it
   * reached.
   */
  private decode(buffer: Buffer, start: number, end: number, sink: PacketSink, mayPostpone: boolean): number {
    let at = start;
    while (at < end && !this.ended && !sink.stopped) {
      const packetEnd = this.readHeader(buffer, at, end, sink);
      if (packetEnd === 0 || packetEnd > end) {
        this.partialTotal = packetEnd === 0 ? 0 : packetEnd - at;
        return at;
      }
      if (mayPostpone && sink.postpones?.(buffer, at, this.bodyStart, packetEnd)) return at;
      this.packetBytes = packetEnd - at;
      const type = buffer[at]! >> 4;
      if (type === PUBLISH) {
        at = this.decodePublish(buffer, at, packetEnd, end, sink);
        continue;
      }
      if (type >= PUBACK && type <= PUBCOMP)
        this.decodeAck(type, buffer, packetEnd, isRepeated(buffer, at, packetEnd, end), sink);
      else this.decodeOther(buffer[at]!, buffer, packetEnd, sink);
      at = packetEnd;
    }
    return at;
  }

  /**
   * Reads the fixed header at `at`. Returns where its packet ends, which may be past `end`; 0 if the header is not
   * complete or was refused.
   */
  readHeader(buffer: Buffer, at: number, end: number, sink: PacketSink): number {
    const { version } = this;
    const headerByte = buffer[at]!;
    if (version === 0 || HEADER_ACCEPTED[headerByte] === 0) {
      const violation = headerViolation(headerByte, version);
      if (violation !== null) return this.violate(violation, sink);
    }
    let next = at + 1;
    if (next >= end) return 0;
    let byte = buffer[next++]!;
    let length = byte & 0x7f;
    for (let shift = 7; byte >= 0x80; shift += 7) {
      if (shift > 21) return this.violate(LENGTH_TOO_LONG, sink);
      if (next >= end) return 0;
      byte = buffer[next++]!;
      // MQTT 3.1 and 3.1.1 do not forbid leading zeroes.
      if (byte === 0 && version === 5) return this.violate(LENGTH_TOO_LONG, sink);
      length |= (byte & 0x7f) << shift;
    }
    const packetEnd = next + length;
    const bytesMax = version === 0 ? this.limits.connectBytesMax : this.limits.packetBytesMax;
    this.bodyStart = next;
    if (packetEnd - at <= bytesMax) return packetEnd;
    if (version !== 0)
      return this.violate(tooLarge('a packet', packetEnd - at, 'packetBytesMax', bytesMax), sink);
    // The first bytes of the packet are still read, to learn in which version to refuse it.
    this.oversizeBytes = packetEnd - at;
    return next + PROTOCOL_BYTES;
  }

  /** Decodes a PUBLISH. Returns the end of the bytes that the sink consumed, which may be a whole batch. */
  private decodePublish(
    buffer: Buffer,
    packetStart: number,
    packetEnd: number,
    end: number,
    sink: PacketSink,
  ): number {
    const { version } = this;
    assert(version !== 0, 'readHeader lets only CONNECT through before CONNECT');
    this.publish ??= takeView();
    const violation = this.publish.read(version, buffer, packetStart, this.bodyStart, packetEnd);
    this.publish.batchLimit = Math.min(end, packetStart + this.limits.packetBytesMax);
    if (violation === null) sink.onPublish(this.publish);
    else this.violate(violation, sink);
    return this.publish.packetEnd;
  }

  /** PUBACK, PUBREC, PUBREL, PUBCOMP (MQTT 5, 3.4 to 3.7). */
  private decodeAck(type: number, buffer: Buffer, end: number, isFollowed: boolean, sink: PacketSink): void {
    const start = this.bodyStart;
    const length = end - start;
    if (length < 2 || (length > 2 && this.version !== 5)) {
      this.violate(ACK_LENGTH, sink);
      return;
    }
    const packetId = (buffer[start]! << 8) | buffer[start + 1]!;
    if (packetId === 0) {
      this.violate(ACK_PACKET_ID_0, sink);
      return;
    }
    const reasonCode = length > 2 ? buffer[start + 2]! : 0;
    if (reasonCode !== 0 && (ACK_REASONS[reasonCode]! & (1 << type)) === 0) {
      this.violate(ACK_REASON, sink);
      return;
    }
    const violation = length > 3 ? checkAckProperties(buffer, start + 3, end) : null;
    if (violation === null) sink.onAck(type, packetId, reasonCode, isFollowed);
    else this.violate(violation, sink);
  }

  private decodeOther(headerByte: number, buffer: Buffer, end: number, sink: PacketSink): void {
    const type = headerByte >> 4;
    if (this.oversizeBytes > 0) {
      this.version = versionOf(buffer, this.bodyStart);
      this.violate(
        tooLarge('the CONNECT', this.oversizeBytes, 'connectBytesMax', this.limits.connectBytesMax),
        sink,
      );
      return;
    }
    if (type === PINGREQ) {
      if (end === this.bodyStart) sink.onPingreq();
      else this.violate(PINGREQ_LENGTH, sink);
      return;
    }
    const parsed = parseControl(type, this.version, buffer, this.bodyStart, end);
    if (parsed.kind === 'violation') {
      this.violate(parsed.violation, sink);
      return;
    }
    const { packet } = parsed;
    const violation = packet.kind === 'connect' ? connectViolation(headerByte, packet.version) : null;
    if (violation !== null) {
      this.violate(violation, sink);
      return;
    }
    if (packet.kind === 'connect') this.version = packet.version;
    else if (packet.kind === 'unsupported-version') this.close();
    sink.onPacket(packet);
  }

  private violate(violation: Violation, sink: PacketSink): 0 {
    this.close();
    sink.onViolation(violation);
    return 0;
  }
}

/** The bytes of the longer protocol name and the protocol level after it. */
const PROTOCOL_BYTES = 9;

/** Returns the version of a CONNECT that is not parsed any further, or 0 if it cannot be determined. */
function versionOf(buffer: Buffer, start: number): ProtocolVersion | 0 {
  return versionOfLevel(buffer[start + 2 + buffer.readUInt16BE(start)]);
}

/** A bit for each packet type (1 << type) that may carry the reason code (MQTT 5, tables 3-4, 3-5, 3-6, 3-7). */
const ACK_REASONS = new Uint8Array(256);
for (const reasonCode of [
  REASON.noMatchingSubscribers,
  REASON.unspecifiedError,
  REASON.implementationSpecificError,
  REASON.notAuthorized,
  REASON.topicNameInvalid,
  REASON.packetIdentifierInUse,
  REASON.quotaExceeded,
  REASON.payloadFormatInvalid,
]) {
  ACK_REASONS[reasonCode] = (1 << PUBACK) | (1 << PUBREC);
}
ACK_REASONS[REASON.packetIdentifierNotFound] = (1 << PUBREL) | (1 << PUBCOMP);

/** Returns whether a whole packet with the first two bytes of the one at `start` lies between `next` and `end`. */
function isRepeated(buffer: Buffer, start: number, next: number, end: number): boolean {
  const isShort = buffer[start + 1]! < 0x80 && 2 * next - start <= end;
  return isShort && buffer[next] === buffer[start] && buffer[next + 1] === buffer[start + 1];
}

function tooLarge(what: string, bytes: number, key: string, bytesMax: number): Violation {
  const reason = `${what} is larger than limits.${key}: it has ${bytes} bytes, and ${bytesMax} are allowed`;
  return { reasonCode: REASON.packetTooLarge, clause: 'MQTT-3.2.2-15', reason };
}

const LENGTH_TOO_LONG = malformed('MQTT-1.5.5-1', 'the remaining length is too long a number');
const ACK_LENGTH = malformed('MQTT-4.13.1-1', 'an acknowledgement has a wrong length');
const ACK_PACKET_ID_0 = illegal('MQTT-2.2.1-3', 'the packet identifier is 0');
const ACK_REASON = illegal('MQTT-3.4.2-1', 'an acknowledgement has a reason code that is not its own');
const PINGREQ_LENGTH = malformed('MQTT-4.13.1-1', 'a PINGREQ is not empty');
