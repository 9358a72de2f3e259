import { type ByteReader, type ByteWriter, NO_BYTES } from '../base/bytes.js';
import { OP, STATUS, type Status } from './contract.js';
import { Message } from './message.js';
import { originEnd } from './origin.js';

/**
 * HOST_PUBLISH carries a message from an mqtt thread to the subscribers on another node. Only this file writes and
 * reads it.
 *
 * Layout after `u8 op, u32 callId`: u8 flags, u32 source, u32 ageMs, [u32 expirySeconds], [u53 deduplication id], u16 tenant
 * length, tenant, [u8 TAKE, u16 length, key of a shared group], u16 topic length, topic, u32 property length,
 * properties, and the payload up to the end of the frame.
 *
 * If a PUBLISH can be sent on in the bytes in which it arrived, raw packets replace everything after the tenant and the
 * group. They are that PUBLISH and any that its publisher sent to the same topic directly after it.
 * HOST_BATCH has a blob with the origin in that place, and then packets whose publishers, topics and properties may differ.
 *
 * - The messages with the same `source` are kept in order. For an ordered group it identifies the publisher.
 * - `ageMs` is the time since the message reached its broker. It lacks the time on the link.
 * - A message that is also queued or retained has STAMP_MARK, u53 publishedAtMs before its `ageMs`, so that its
 *   two copies can be recognized as one message (mqtt/delivery/copy-balance.ts, mqtt/retained/feed-output.ts).
 *   So has a message that expires, because a cut or a frozen node can keep it on the link for many seconds.
 * - The highest bit of that time says that a retained message is no status (fence.ts). Nor is any message of a HOST_BATCH.
 * - A frame has a callId if QoS 1 or 2 is wanted. One reply (u8 STATUS) covers all its packets, and is sent once the
 *   live sessions on the receiving node have queued them.
 *
 * The receiver delivers only to live sessions of its own node, never to other nodes, shared groups or stored sessions.
 * If the frame names a group, each packet goes to one local member of that group and to nobody else, and the status is
 * STATUS.LIMIT if `TAKE` allows no member. The reply holds the last packet's status, followed by (u16 index in the
 * frame, u8 STATUS) for each other packet that is not OK.
 * MQTT 5 packets without a group are answered in the same way, with FULL if a session's queue was full. The list
 * begins with (u16 index, u8 OK) for each of those packets that no session has taken, which may include the last.
 *
 * An offer with {@link REQUESTS_NAME} holds one message. If the chosen member has a stored session, the receiver stores
 * nothing and replies with STATUS.NAMED and a Target (contract/inbox.ts).
 */

/**
 * A flag that is added to a {@link TAKE} in order to ask for the name of a stored member instead of storing the
 * message.
 */
export const REQUESTS_NAME = 8;

/** Returns the `take` of a {@link GroupOffer}. */
export function encodeTake(take: number, requestsName: boolean): number {
  return requestsName ? take + REQUESTS_NAME : take;
}

export function decodeTake(encoded: number): { readonly take: number; readonly requestsName: boolean } {
  return { take: encoded % REQUESTS_NAME, requestsName: encoded >= REQUESTS_NAME };
}

export function writeUntaken(writer: ByteWriter, places: readonly number[]): void {
  for (const place of places) writer.u16(place).u8(STATUS.OK);
}

/** Collects the statuses of all packets of a frame except the last, in order. */
export class FrameStatuses {
  private count = 0;
  private readonly places: number[] = [];
  private readonly statuses: number[] = [];

  /** Records the status of the next `count` packets. */
  add(status: Status, count = 1): void {
    for (let at = 0; at < count && status !== STATUS.OK; at++) {
      this.places.push(this.count + at);
      this.statuses.push(status);
    }
    this.count += count;
  }

  write(writer: ByteWriter): void {
    for (const [at, place] of this.places.entries()) writer.u16(place).u8(this.statuses[at]!);
  }
}

/**
 * Returns the status of each of `count` packets, given the reply's first status `last` and a reader for the rest. `untaken`
 * receives the indexes of the packets that no session has taken.
 */
export function readStatuses(
  reader: ByteReader,
  count: number,
  last: Status,
  untaken?: Set<number>,
): Status[] {
  const statuses = new Array<Status>(count).fill(STATUS.OK);
  while (reader.remaining >= 3) {
    const place = reader.u16();
    const status = reader.u8() as Status;
    if (status === STATUS.OK) untaken?.add(place);
    else if (place < count) statuses[place] = status;
  }
  statuses[count - 1] = last;
  return statuses;
}

/** The rules for choosing the member of a shared group that takes a message. */
export const TAKE = {
  /** Only a member with free capacity may take the message. */
  WITH_CAPACITY: 0,
  /** Any live member may take the message, and queues it if necessary. */
  ANY: 1,
  /** Only the member to which the publisher's messages stick may take the message. */
  FOR_SOURCE: 2,
  /** A member that has capacity, or has just had some, may take the message. Older nodes read it as WITH_CAPACITY. */
  IDLE: 3,
  /** Nobody gets the message, but it is refused unless a member has capacity. */
  PROBE_IDLE: 4,
  /** The same, but a member with a short or a stored queue suffices. */
  PROBE_CAPACITY: 5,
} as const;

export type ProbeTake = typeof TAKE.PROBE_IDLE | typeof TAKE.PROBE_CAPACITY;

export function isProbeTake(take: number): boolean {
  return take === TAKE.PROBE_IDLE || take === TAKE.PROBE_CAPACITY;
}

/**
 * Returns the message as which a probe is offered, with REQUESTS_NAME. No client gets it, because it has expired and a
 * persistent member is only named.
 */
export function probeMessage(topic: Uint8Array): Message {
  return Object.assign(new Message(), { topic, qos: 1, expirySeconds: 0 });
}

/** Names a shared group on another node to which messages are offered. */
export interface GroupOffer {
  readonly keyBytes: Uint8Array;
  /** One of {@link TAKE}, optionally combined with {@link REQUESTS_NAME}. */
  readonly take: number;
}

/**
 * The fields of a message that HOST_PUBLISH needs, which a `Publication` has. The buffers must not change during the
 * write.
 */
export interface OutgoingMessage {
  readonly qos: number;
  readonly retain: boolean;
  readonly publishedAtMs: number;
  /** The expiry interval in seconds from `publishedAtMs`, or -1 if there is none. */
  readonly expirySeconds: number;
  readonly topicBytes: Buffer;
  readonly properties: Buffer;
  readonly propertiesStart: number;
  readonly propertiesEnd: number;
  readonly buffer: Buffer;
  readonly payloadStart: number;
  readonly payloadEnd: number;
  /** The extent of the received PUBLISH in `buffer`, if it can be sent on unchanged. Otherwise `passEnd` is 0. */
  readonly passStart: number;
  readonly passEnd: number;
  readonly passIsV5: boolean;
  readonly origin: Buffer | null;
}

const FLAG_RETAIN = 4;
const FLAG_EXPIRY = 8;
const FLAG_GROUP = 16;
const FLAG_PACKETS = 32;
const FLAG_V5 = 64;
/** In a frame without FLAG_PACKETS, that bit announces an origin before the properties (origin.ts). */
const FLAG_ORIGIN = FLAG_V5;
const FLAG_DEDUPLICATION_ID = 128;
/** The packet type of PUBLISH, which is the high four bits of the packet's first byte. */
const PUBLISH = 3;
/** The size of a frame header, which consists of the op code and the call id. */
const HEAD_BYTES = 5;
const FIXED_BYTES = 1 + 4 + 4;
/** Announces a timestamp. It takes the place of an age that no message has, because all bits of the flags are in use. */
const STAMP_MARK = 0xffff_fffe;
/** This bit of a timestamp's last byte lies beyond its 53 bits, so every release reads the time without it. */
const NO_STATUS = 0x80;

export function writeHostPublish(
  writer: ByteWriter,
  tenant: Uint8Array,
  source: number,
  nowMs: number,
  message: OutgoingMessage,
  group: GroupOffer | null,
  deduplicationId: number,
  isStamped = false,
  isBatch = false,
  mayBeStatus = true,
): void {
  const { expirySeconds, topicBytes, propertiesStart, propertiesEnd, origin } = message;
  const passes = isBatch || isPacket(message);
  const expires = expirySeconds >= 0;
  const form = passes
    ? FLAG_PACKETS | (message.passIsV5 ? FLAG_V5 : 0)
    : message.qos | (origin === null ? 0 : FLAG_ORIGIN);
  const flags = (message.retain ? FLAG_RETAIN : 0) | (expires ? FLAG_EXPIRY : 0);
  writer.u8(
    form | flags | (group !== null ? FLAG_GROUP : 0) | (deduplicationId !== 0 ? FLAG_DEDUPLICATION_ID : 0),
  );
  writer.u32(source);
  if (isStamped) writer.u32(STAMP_MARK).u53(message.publishedAtMs);
  if (isStamped && !mayBeStatus) writer.bytes[writer.length - 1]! |= NO_STATUS;
  writer.u32(Math.max(0, Math.min(STAMP_MARK - 1, nowMs - message.publishedAtMs)));
  if (expires) writer.u32(expirySeconds);
  if (deduplicationId !== 0) writer.u53(deduplicationId);
  writer.u16(tenant.length).raw(tenant);
  if (group !== null) writer.u8(group.take).u16(group.keyBytes.length).raw(group.keyBytes);
  if (isBatch) writer.blob(origin ?? NO_BYTES);
  if (passes) {
    writer.raw(message.buffer, message.passStart, message.passEnd);
    return;
  }
  writer.u16(topicBytes.length).raw(topicBytes);
  writer.u32(propertiesEnd - propertiesStart + (origin?.length ?? 0));
  if (origin !== null) writer.raw(origin);
  writer.raw(message.properties, propertiesStart, propertiesEnd);
  writer.raw(message.buffer, message.payloadStart, message.payloadEnd);
}

/** Returns true if a message is sent as the raw bytes of its PUBLISH packet. */
export function isPacket(message: OutgoingMessage): boolean {
  const hasProperties = message.propertiesStart < message.propertiesEnd || message.expirySeconds >= 0;
  return message.passEnd > 0 && !hasProperties && message.origin === null;
}

/** Locates the fields of a HOST_PUBLISH within its frame. One object is reused for frame after frame. */
export class HostPublish {
  /**
   * True if raw packets follow from `packetStart` on. {@link readPacket} then fills in the message fields for each
   * packet.
   */
  hasPackets = false;
  /** True for HOST_BATCH, whose origin ends at `packetStart`. */
  isBatch = false;
  isV5 = false;
  qos = 0;
  retain = false;
  source = 0;
  ageMs = 0;
  /** The cluster time at which the message reached its broker, or 0 if the frame does not say. */
  stampMs = 0;
  /** False if the sender has said that its retained messages are no statuses. */
  mayBeStatus = true;
  expirySeconds = -1;
  deduplicationId = 0;
  tenantStart = 0;
  tenantEnd = 0;
  topicStart = 0;
  topicEnd = 0;
  /** The `take` of the {@link GroupOffer}, or -1 if the message is not for a shared group. */
  take = -1;
  groupStart = 0;
  groupEnd = 0;
  /** The origin ends at `propertiesStart`, and is empty if there is none. */
  originStart = 0;
  propertiesStart = 0;
  propertiesEnd = 0;
  payloadStart = 0;
  packetStart = 0;
  private lengthEnd = 0;

  /**
   * Parses a frame without copying. It returns false for a malformed frame instead of asserting, because another
   * process sent it.
   */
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
    this.stampMs = 0;
    this.isBatch = bytes[start] === OP.HOST_BATCH;
    this.mayBeStatus = !this.isBatch;
    if (this.ageMs === STAMP_MARK) {
      if (end - at < 12) return false;
      this.stampMs = u53(bytes, at);
      if ((bytes[at + 7]! & NO_STATUS) !== 0) this.mayBeStatus = false;
      this.ageMs = u32(bytes, at + 8);
      at += 12;
    }
    this.expirySeconds = -1;
    if ((flags & FLAG_EXPIRY) !== 0) {
      if (end - at < 4) return false;
      this.expirySeconds = u32(bytes, at);
      at += 4;
    }
    this.deduplicationId = 0;
    if ((flags & FLAG_DEDUPLICATION_ID) !== 0) {
      if (end - at < 8) return false;
      this.deduplicationId = u53(bytes, at);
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
    if (this.isBatch) {
      if (end - at < 4 || !this.hasPackets) return false;
      this.originStart = at + 4;
      at = this.originStart + u32(bytes, at);
    }
    this.packetStart = at;
    return this.hasPackets ? at < end : this.readMessage(bytes, at, end, (flags & FLAG_ORIGIN) !== 0);
  }

  private readMessage(bytes: Uint8Array, start: number, end: number, hasOrigin: boolean): boolean {
    if (end - start < 2) return false;
    this.topicStart = start + 2;
    const at = this.topicStart + u16(bytes, start);
    this.topicEnd = at;
    if (end - at < 4) return false;
    this.originStart = at + 4;
    this.propertiesStart = hasOrigin ? originEnd(bytes, at + 4) : at + 4;
    this.propertiesEnd = this.payloadStart = at + 4 + u32(bytes, at);
    return (
      this.propertiesStart <= this.payloadStart &&
      this.payloadStart <= end &&
      this.qos < 3 &&
      this.topicEnd > this.topicStart
    );
  }

  /** Parses the packet at `start`. Returns the offset of the next packet, or -1 if the packet is malformed. */
  readPacket(bytes: Uint8Array, start: number, end: number): number {
    const first = bytes[start]!;
    const qos = (first >> 1) & 3;
    if (first >> 4 !== PUBLISH || qos === 3) return -1;
    const length = this.readLength(bytes, start + 1, end);
    const at = this.lengthEnd;
    if (length < 0) return -1;
    const next = at + length;
    const topicStart = at + 2;
    if (next > end || topicStart >= next) return -1;
    const topicEnd = topicStart + ((bytes[at]! << 8) | bytes[at + 1]!);
    this.lengthEnd = topicEnd + (qos > 0 ? 2 : 0);
    const propertyBytes = this.isV5 ? this.readLength(bytes, this.lengthEnd, next) : 0;
    const payloadStart = this.lengthEnd + propertyBytes;
    if (propertyBytes < 0 || payloadStart > next || topicEnd === topicStart) return -1;
    this.qos = qos;
    this.retain = (first & 1) === 1;
    this.topicStart = topicStart;
    this.topicEnd = topicEnd;
    this.propertiesStart = this.lengthEnd;
    this.propertiesEnd = this.payloadStart = payloadStart;
    return next;
  }

  /** Returns a variable byte integer, or -1 if it is malformed. It ends at `lengthEnd`. */
  private readLength(bytes: Uint8Array, start: number, end: number): number {
    for (let at = start, length = 0, shift = 0; at < end && shift <= 21; shift += 7) {
      length |= (bytes[at]! & 0x7f) << shift;
      this.lengthEnd = ++at;
      if (bytes[at - 1]! < 0x80) return length;
    }
    return -1;
  }
}

/** Returns the number of messages in a HOST_PUBLISH, or 0 if the frame asks for a reply. */
export function countWithoutReply(bytes: Uint8Array, start: number, end: number): number {
  const frame = new HostPublish();
  if (u32(bytes, start + 1) !== 0 || !frame.read(bytes, start, end)) return 0;
  if (!frame.hasPackets) return 1;
  let count = 0;
  for (let at = frame.packetStart; at >= 0 && at < end; at = frame.readPacket(bytes, at, end)) count++;
  return count;
}

function u16(bytes: Uint8Array, at: number): number {
  return bytes[at]! | (bytes[at + 1]! << 8);
}

function u32(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;
}

function u53(bytes: Uint8Array, at: number): number {
  return u32(bytes, at) + (u32(bytes, at + 4) & 0x1f_ffff) * 0x1_0000_0000;
}
