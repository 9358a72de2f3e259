import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { STATUS } from './contract.js';

/**
 * HOST_PUBLISH, mqtt thread → mqtt thread of another node: a message for whoever subscribed there. Written and read here
 * alone.
 *
 * Behind `u8 op, u32 callId`: u8 flags, u32 source, u32 ageMs, [u32 expirySeconds], [u53 number of a will], u16 tenant length,
 * tenant, [u8 TAKE, u16 length, key of a shared group], u16 topic length, topic, u32 property length, properties, payload to the
 * end of the frame.
 *
 * Where a PUBLISH may go out there in the bytes in which it came here, there are packets to the end of the frame instead of
 * what is behind the tenant and the group: one, and all that its publisher sent to the same topic right behind it.
 *
 * - `source` identifies the publisher; messages of one are kept in order.
 * - `ageMs` is since the message came to its broker: clocks of nodes differ, elapsed time does not.
 * - With a callId, which is where QoS 1 or 2 is wanted, it is answered (u8 STATUS) when live sessions there have it queued,
 *   once for all packets of the frame.
 *
 * The receiver hands it to live sessions of its own node alone, never to other nodes, to shared groups or to what is stored.
 * With the key of a group each packet is for one member of that group there, and for nobody else; STATUS.LIMIT when there is
 * none that `TAKE` allows. The answer has the last packet's status, and behind it (u16 place in the frame, u8 STATUS) of each
 * other packet that is not OK. So nodes below {@link STATUSES_VERSION} get one packet in such a frame. Packets of MQTT 5 without a
 * group are answered alike: FULL where a session's queue had no room.
 *
 * An offer with {@link ASKS_NAME} has one message. If the member has a stored session nothing is stored there: the answer is
 * STATUS.NAMED and a Target (contract/inbox.ts).
 */

/** From this level of the link on (contract/hosts.ts) answers have a status for each packet. */
export const STATUSES_VERSION = 2;
/** From this one on wills have their numbers (contract/will.ts), and names can be asked for. */
export const NAMES_VERSION = 3;
/** Added to a {@link TAKE}. */
export const ASKS_NAME = 8;

/** What became of the packets of a frame before the last one, in their order. */
export class FrameStatuses {
  private count = 0;
  private readonly places: number[] = [];
  private readonly statuses: number[] = [];

  /** `count`: more than 1 for a run, which is OK. */
  add(status: number, count = 1): void {
    if (status !== STATUS.OK) {
      this.places.push(this.count);
      this.statuses.push(status);
    }
    this.count += count;
  }

  write(writer: ByteWriter): void {
    for (const [at, place] of this.places.entries()) writer.u16(place).u8(this.statuses[at]!);
  }
}

/** The statuses of `count` packets that were answered with `last` and what is behind it. */
export function readStatuses(reader: ByteReader, count: number, last: number): number[] {
  const statuses = new Array<number>(count).fill(STATUS.OK);
  while (reader.remaining >= 3) {
    const place = reader.u16();
    const status = reader.u8();
    if (place < count) statuses[place] = status;
  }
  statuses[count - 1] = last;
  return statuses;
}

/** Which member of a shared group may take a message. */
export const TAKE = {
  /** One with room. */
  WITH_CAPACITY: 0,
  /** Any live one: it queues. */
  ANY: 1,
  /** The one that the source's messages stay with. */
  FOR_SOURCE: 2,
} as const;

/** A shared group on another node that is offered messages. */
export interface GroupOffer {
  readonly keyBytes: Uint8Array;
  /** One of {@link TAKE}, and maybe {@link ASKS_NAME}. */
  readonly take: number;
}

/** What is written of a message; a publication is one. Extents are of buffers that do not change meanwhile. */
export interface OutgoingMessage {
  readonly qos: number;
  readonly retain: boolean;
  readonly publishedAtMs: number;
  /** From publishedAtMs; -1 for none. */
  readonly expirySeconds: number;
  readonly topicBytes: Buffer;
  readonly properties: Buffer;
  readonly propertiesStart: number;
  readonly propertiesEnd: number;
  readonly buffer: Buffer;
  readonly payloadStart: number;
  readonly payloadEnd: number;
  /** The PUBLISH as received, where it may be sent on in these bytes; passEnd 0 when not. */
  readonly passStart: number;
  readonly passEnd: number;
  readonly passIsV5: boolean;
}

const FLAG_RETAIN = 4;
const FLAG_EXPIRY = 8;
const FLAG_GROUP = 16;
const FLAG_PACKETS = 32;
const FLAG_V5 = 64;
const FLAG_WILL = 128;
/** First half of a PUBLISH's first byte. */
const PUBLISH = 3;
/** Where the frame's head ends: op and callId. */
const HEAD_BYTES = 5;
const FIXED_BYTES = 1 + 4 + 4;

export function writeHostPublish(
  writer: ByteWriter,
  tenant: Uint8Array,
  source: number,
  nowMs: number,
  message: OutgoingMessage,
  group: GroupOffer | null,
  will: number,
): void {
  const { expirySeconds, topicBytes, propertiesStart, propertiesEnd } = message;
  const passes = isPacket(message);
  const expires = expirySeconds >= 0;
  const form = passes ? FLAG_PACKETS | (message.passIsV5 ? FLAG_V5 : 0) : message.qos;
  const flags = (message.retain ? FLAG_RETAIN : 0) | (expires ? FLAG_EXPIRY : 0);
  writer.u8(form | flags | (group !== null ? FLAG_GROUP : 0) | (will !== 0 ? FLAG_WILL : 0));
  writer.u32(source).u32(Math.max(0, Math.min(0xffff_ffff, nowMs - message.publishedAtMs)));
  if (expires) writer.u32(expirySeconds);
  if (will !== 0) writer.u53(will);
  writer.u16(tenant.length).raw(tenant);
  if (group !== null) writer.u8(group.take).u16(group.keyBytes.length).raw(group.keyBytes);
  if (passes) {
    writer.raw(message.buffer, message.passStart, message.passEnd);
    return;
  }
  writer.u16(topicBytes.length).raw(topicBytes);
  writer.u32(propertiesEnd - propertiesStart).raw(message.properties, propertiesStart, propertiesEnd);
  writer.raw(message.buffer, message.payloadStart, message.payloadEnd);
}

/** Whether a message goes in the bytes of its packet. */
export function isPacket(message: OutgoingMessage): boolean {
  return message.passEnd > 0 && message.propertiesStart === message.propertiesEnd;
}

/** Where the parts of a HOST_PUBLISH lie in its frame. One object is filled anew for each. */
export class HostPublish {
  /** Packets follow, from `packetStart` on: {@link readPacket} tells of each what is said here of the message. */
  hasPackets = false;
  isV5 = false;
  qos = 0;
  retain = false;
  source = 0;
  ageMs = 0;
  expirySeconds = -1;
  will = 0;
  tenantStart = 0;
  tenantEnd = 0;
  topicStart = 0;
  topicEnd = 0;
  /** As that of a {@link GroupOffer}; -1 when it is for no shared group. */
  take = -1;
  groupStart = 0;
  groupEnd = 0;
  propertiesStart = 0;
  propertiesEnd = 0;
  payloadStart = 0;
  packetStart = 0;

  /** False: the frame is none. Nothing is copied, and nothing asserts: it comes from another process. */
  read(bytes: Uint8Array, start: number, end: number): boolean {
    let at = start + HEAD_BYTES;
    if (end - at < FIXED_BYTES) return false;
    const flags = bytes[at]!;
    this.hasPackets = (flags & FLAG_PACKETS) !== 0;
    this.isV5 = (flags & FLAG_V5) !== 0;
    this.qos = flags & 3;
    this.retain = (flags & FLAG_RETAIN) !== 0;
    this.source = u32(bytes, at + 1);
    this.ageMs = u32(bytes, at + 5);
    at += FIXED_BYTES;
    this.expirySeconds = -1;
    if ((flags & FLAG_EXPIRY) !== 0) {
      if (end - at < 4) return false;
      this.expirySeconds = u32(bytes, at);
      at += 4;
    }
    this.will = 0;
    if ((flags & FLAG_WILL) !== 0) {
      if (end - at < 8) return false;
      this.will = u32(bytes, at) + (u32(bytes, at + 4) & 0x1f_ffff) * 0x1_0000_0000;
      at += 8;
    }
    if (end - at < 2) return false;
    this.tenantStart = at + 2;
    this.tenantEnd = at = this.tenantStart + u16(bytes, at);
    this.take = -1;
    if ((flags & FLAG_GROUP) !== 0) {
      if (end - at < 3) return false;
      this.take = bytes[at]!;
      this.groupStart = at + 3;
      this.groupEnd = at = this.groupStart + u16(bytes, at + 1);
    }
    this.packetStart = at;
    return this.hasPackets ? at < end : this.readMessage(bytes, at, end);
  }

  private readMessage(bytes: Uint8Array, start: number, end: number): boolean {
    if (end - start < 2) return false;
    this.topicStart = start + 2;
    const at = this.topicStart + u16(bytes, start);
    this.topicEnd = at;
    if (end - at < 4) return false;
    this.propertiesStart = at + 4;
    this.propertiesEnd = this.payloadStart = this.propertiesStart + u32(bytes, at);
    return this.payloadStart <= end && this.qos < 3 && this.topicEnd > this.topicStart;
  }

  /** The packet at `start`: where the next one begins, or -1 if this is none. */
  readPacket(bytes: Uint8Array, start: number, end: number): number {
    const first = bytes[start]!;
    const qos = (first >> 1) & 3;
    if (first >> 4 !== PUBLISH || qos === 3) return -1;
    let at = start + 1;
    let length = 0;
    for (let shift = 0; ; shift += 7) {
      if (at >= end || shift > 21) return -1;
      const byte = bytes[at++]!;
      length |= (byte & 0x7f) << shift;
      if (byte < 0x80) break;
    }
    const next = at + length;
    const topicStart = at + 2;
    if (next > end || topicStart >= next) return -1;
    const topicEnd = topicStart + ((bytes[at]! << 8) | bytes[at + 1]!);
    // Behind the topic are the packet id, and the length of no properties.
    const payloadStart = topicEnd + (qos > 0 ? 2 : 0) + (this.isV5 ? 1 : 0);
    if (payloadStart > next || topicEnd === topicStart) return -1;
    this.qos = qos;
    this.retain = (first & 1) === 1;
    this.topicStart = topicStart;
    this.topicEnd = topicEnd;
    this.payloadStart = payloadStart;
    return next;
  }
}

function u16(bytes: Uint8Array, at: number): number {
  return bytes[at]! | (bytes[at + 1]! << 8);
}

function u32(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;
}
