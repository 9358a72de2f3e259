import { NO_BYTES } from '../../../common/base/bytes.js';
import {
  ACKNOWLEDGEMENT_SECONDS,
  BYTES_SENT,
  type CounterBlock,
  DELIVERIES,
  DELIVERY_BYTES,
  DELIVERY_SECONDS,
  PACKETS_SENT,
  REDELIVERIES,
} from '../../../common/base/metrics.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import type { MessageHead } from '../../../common/contract/message.js';
import { type ProtocolVersion, PUBLISH } from '../../codec/codec.js';
import {
  OutgoingPublish,
  packetIdOffset,
  plainPublishLength,
  publishBodyLength,
  publishLength,
  writePublish,
  writePublishHead,
} from '../../codec/publish-encoder.js';
import { SLAB_BYTES } from '../../transport/receive-memory.js';
import type { Drops } from '../message/drops.js';
import { Encoding } from '../message/encoding.js';
import { type Lifetime, remainingSeconds } from '../message/message-content.js';
import type { Publication } from '../message/publication.js';
import { Slab } from '../message/slab.js';
import { Latencies } from '../output/latencies.js';
import type { Outbox, Writer } from '../output/outbox.js';
import { SHARED_BYTES_MIN } from '../output/output-memory.js';
import type { Turns } from '../thread/turns.js';
import type { ConnectionStats } from './connection-stats.js';

const NO_IDS: readonly number[] = [];
const ACK_SLAB_BYTES = 16 * 1024; // @tiny 64 256

export interface Owed {
  onSent(publication: Publication, qos: number, retain: number): void;
  settle(topic: string): void;
}

/** The settings that a connection negotiated at CONNECT, and its outgoing topic aliases. */
export interface Receiver extends Writer, ConnectionStats {
  readonly version: ProtocolVersion;
  /** The client's Maximum Packet Size in bytes. */
  readonly packetBytesMax: number;
  /** Outgoing topic aliases by topic; null when the client takes none. */
  readonly aliases: Map<string, number> | null;
  readonly aliasMax: number;
  /** Null unless the client is owed topics (retained/owed-topics.ts). */
  readonly owed: Owed | null;
  /** True once a retained message at QoS 0 may have passed the client's queue (retained/overtaking.ts). */
  readonly isOvertaken: boolean;
  /** Is called for each such message, and from then on for each message at QoS 1 or 2. */
  onCrossing(publication: Publication, qos: number, retain: number): void;
}

/** The QoS, the RETAIN flag and the subscription identifiers with which a receiver gets a message. */
export interface SendOptions {
  readonly qos: number;
  readonly retain: number;
  readonly ids: readonly number[] | null;
}

/** Adjacent PUBLISH packets at QoS 0, whose bytes never change. */
export interface Packets {
  readonly bytes: Buffer;
  readonly count: number;
  readonly payloadBytes: number;
  readonly largestBytes: number;
}

/** Passes the output of connections on to the traces. */
export interface OutputMonitor {
  publishSent(
    receiver: Receiver,
    message: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
  ): void;
  packetSent(receiver: Receiver, type: number, bytes: Buffer): void;
  ack(receiver: Receiver, kind: 'in' | 'out', type: number, packetId: number, reasonCode: number): void;
}

/**
 * Encodes publications as PUBLISH packets and appends them to connections. A publication remembers its last encoding,
 * so receivers that need the same one (version, QoS, RETAIN, alias, identifiers) share the bytes. The outbox puts in
 * each receiver's packet id as it writes. A large payload is never encoded: all headers refer to the publication's bytes.
 *
 * A QoS 0 PUBLISH is sent in the bytes in which it arrived. So is a QoS 1 or 2 PUBLISH for its first receiver, whose
 * flags and packet id overwrite the publisher's. A message from one client to another is therefore not encoded at any
 * QoS, and leaves in one piece.
 */
export class Sender {
  private readonly outbox: Outbox;
  private readonly counters: CounterBlock;
  private readonly drops: Drops;
  private readonly outgoing = new OutgoingPublish();
  private readonly stored = new OutgoingPublish();
  /**
   * Acknowledgements have their own slab, so that one receiver's messages stay adjacent and can be written without a
   * copy.
   */
  readonly acks = new Slab(ACK_SLAB_BYTES);
  monitor: OutputMonitor | null = null;
  readonly acknowledgementLatencies: Latencies;
  readonly deliveryLatencies: Latencies;
  private readonly turns: Pick<Turns, 'clusterMs'>;

  constructor(
    outbox: Outbox,
    counters: CounterBlock,
    drops: Drops,
    turns: Pick<Turns, 'clusterMs' | 'exactClusterMs'>,
  ) {
    const readClockMs = () => turns.exactClusterMs();
    this.acknowledgementLatencies = new Latencies(counters, ACKNOWLEDGEMENT_SECONDS, readClockMs);
    this.deliveryLatencies = new Latencies(counters, DELIVERY_SECONDS, readClockMs);
    this.turns = turns;
    this.drops = drops;
    this.outbox = outbox;
    this.counters = counters;
  }

  /**
   * Appends the message to the receiver's output. `retain` and `dup` are the flags to send (0 or 1). Returns false if
   * the message exceeds the client's Maximum Packet Size and so counts as delivered [MQTT-3.1.2-25], or has expired
   * [MQTT-3.3.2-5].
   */
  send(
    publication: Publication,
    receiver: Receiver,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
    ids: readonly number[] | null,
  ): boolean {
    const isV5 = receiver.version === 5;
    // A redelivery is sent even if the message has expired [MQTT-4.3.3-7].
    if (dup === 0 && publication.expirySeconds >= 0 && this.dropIfExpired(publication, receiver))
      return false;
    receiver.owed?.onSent(publication, qos, retain);
    if (qos === 0 ? publication.retain || retain === 1 : receiver.isOvertaken)
      receiver.onCrossing(publication, qos, retain);
    const passes =
      publication.passEnd > 0 &&
      this.hasFullLifetime(publication) &&
      (qos === 0) === (publication.passIdAt === 0);
    if (passes && qos === 0 && this.passThrough(publication, receiver, isV5, retain, ids)) return true;
    const alias = isV5 && receiver.aliases !== null ? aliasOf(receiver, publicationTopic(publication)) : 0;
    const subscriptions = isV5 ? ids : null;
    const expiry = isV5 ? publication.remainingSeconds(this.turns.clusterMs()) : -1;
    const { outbox } = this;
    outbox.freeCapacity();
    const key = (isV5 ? 1 : 0) | (qos << 1) | (retain << 3) | (dup << 4);
    const encoding = (publication.encoding ??= new Encoding());
    if (
      encoding.key !== key ||
      (encoding.page !== outbox.memory.page && encoding.page !== 0) ||
      encoding.alias !== alias ||
      encoding.expirySeconds !== expiry ||
      !sameIds(encoding.subscriptionIds, subscriptions)
    ) {
      const isPlain = publication.passIsV5 === isV5 && subscriptions === null && alias === 0;
      if (passes && qos > 0 && isPlain && !publication.isInOutput)
        rewrite(publication, qos, packetId, dup, retain);
      else this.encode(publication, isV5, qos, packetId, dup, retain, subscriptions, alias, expiry);
      encoding.key = key;
      encoding.packetId = packetId;
      encoding.alias = alias;
      encoding.expirySeconds = expiry;
      encoding.subscriptionIds = subscriptions;
    }
    const { start, end, packetBytes } = encoding;
    if (packetBytes > receiver.packetBytesMax) {
      this.drop('too_large', publication, receiver);
      return false;
    }
    // A new alias is valid from this packet on.
    if (alias < 0) receiver.aliases!.set(publicationTopic(publication), -alias);
    outbox.append(receiver, encoding.page === 0 ? publication.buffer : outbox.memory.encoded, start, end);
    if (qos > 0 && packetId !== encoding.packetId)
      outbox.patchId(receiver, end - encoding.packetIdAt, packetId);
    if (end - start < packetBytes) this.appendBody(publication, receiver, isV5);
    this.count(receiver, qos, packetBytes, 1, publication.payloadBytes);
    if ((retain | dup) === 0) this.deliveryLatencies.add(publication.publishedAtMs, 1);
    this.counters.values[REDELIVERIES]! += dup;
    this.monitor?.publishSent(receiver, publication, qos, packetId, dup, retain);
    return true;
  }

  /**
   * Encodes a queued message straight from the bytes of its push or its batch, which need not outlast the call. Returns false,
   * and sends nothing, if the message needs any of the further steps of `send`.
   */
  sendStored(
    bytes: Uint8Array,
    message: MessageHead,
    { qos, retain, ids }: SendOptions,
    receiver: Receiver,
    packetId: number,
  ): boolean {
    const expiry = remainingSeconds(message, this.turns.clusterMs());
    if (expiry === 0 || this.monitor !== null) return false;
    const { stored, outbox } = this;
    const topic = receiver.aliases === null ? '' : readUtf8(bytes, message.topicStart, message.topicEnd);
    const alias = receiver.aliases === null ? 0 : aliasOf(receiver, topic);
    stored.expirySeconds = expiry;
    stored.topicAlias = Math.abs(alias);
    stored.version = receiver.version;
    stored.qos = qos;
    stored.retain = retain;
    stored.packetId = packetId;
    stored.subscriptionIds = ids ?? NO_IDS;
    stored.topic = stored.properties = stored.payload = bytes;
    stored.topicStart = message.topicStart;
    stored.topicEnd = alias > 0 ? message.topicStart : message.topicEnd;
    stored.propertiesStart = message.propertiesStart;
    stored.propertiesEnd = message.propertiesEnd;
    stored.payloadStart = message.payloadStart;
    stored.payloadEnd = message.payloadEnd;
    const length = publishLength(stored);
    const fits = length <= receiver.packetBytesMax && length <= SLAB_BYTES;
    if (fits) {
      if (alias < 0) receiver.aliases!.set(topic, -alias);
      const at = this.reserve(length);
      const buffer = this.reservedFor(length);
      outbox.append(receiver, buffer, at, writePublish(stored, buffer, at));
      this.count(receiver, qos, length, 1, message.payloadEnd - message.payloadStart);
      if (retain === 0) this.deliveryLatencies.add(message.publishedAtMs, 1);
    }
    stored.topic = stored.properties = stored.payload = NO_BYTES;
    return fits;
  }

  /** Sends a copy of `count` finished packets of one QoS, which take at most `SLAB_BYTES`. */
  sendCopy(
    packets: Buffer,
    start: number,
    end: number,
    receiver: Receiver,
    count: number,
    payloadBytes: number,
  ): void {
    const at = this.reserve(end - start);
    const buffer = this.reservedFor(end - start);
    this.outbox.append(receiver, buffer, at, at + packets.copy(buffer, at, start, end));
    this.count(receiver, (packets[start]! >> 1) & 3, end - start, count, payloadBytes);
  }

  /** Encodes messages without an expiry as a SUBSCRIBE at QoS 0 gets them, for any number of receivers. */
  encodeRetained(messages: readonly Publication[], isV5: boolean): Packets {
    const { outgoing } = this;
    const lengths = messages.map(message => publishLength(this.describe(message, isV5, 0, null, 0, -1)));
    const bytes = Buffer.allocUnsafeSlow(lengths.reduce((sum, length) => sum + length));
    let [at, payloadBytes] = [0, 0];
    outgoing.dup = 0;
    outgoing.retain = 1;
    for (const message of messages) {
      at = writePublish(this.describe(message, isV5, 0, null, 0, -1), bytes, at);
      payloadBytes += message.payloadBytes;
    }
    outgoing.topic = outgoing.properties = outgoing.payload = NO_BYTES;
    return { bytes, count: messages.length, payloadBytes, largestBytes: Math.max(...lengths) };
  }

  sendPackets({ bytes, count, payloadBytes }: Packets, receiver: Receiver): void {
    this.outbox.freeCapacity();
    this.outbox.append(receiver, bytes, 0, bytes.length);
    this.count(receiver, 0, bytes.length, count, payloadBytes);
  }

  /** Transports may write from the turn's input memory, which spares large output a second copy. */
  private reserve(length: number): number {
    const { outbox } = this;
    outbox.freeCapacity();
    return length >= SHARED_BYTES_MIN ? outbox.received.reserve(length) : outbox.reserve(length);
  }

  /** Returns the buffer in which `reserve` has just allocated that length. */
  private reservedFor(length: number): Buffer {
    return length >= SHARED_BYTES_MIN ? this.outbox.received.bytes : this.outbox.memory.encoded;
  }

  private appendBody(publication: Publication, receiver: Receiver, isV5: boolean): void {
    const { buffer, properties, propertiesStart, propertiesEnd, payloadEnd } = publication;
    let start = publication.payloadStart;
    if (isV5 && propertiesStart < propertiesEnd) {
      if (properties === buffer && propertiesEnd === start) start = propertiesStart;
      else this.outbox.append(receiver, properties, propertiesStart, propertiesEnd);
    }
    if (start < payloadEnd) this.outbox.append(receiver, buffer, start, payloadEnd);
  }

  /** Counts a message that a direct session takes without a packet. Returns false if it has expired. */
  countDirect(
    publication: Publication,
    receiver: Receiver,
    qos: number,
    packetId: number,
    dup: number,
  ): boolean {
    if (this.dropIfExpired(publication, receiver)) return false;
    this.count(receiver, qos, publication.payloadBytes, 1, publication.payloadBytes);
    this.counters.values[REDELIVERIES]! += dup;
    this.monitor?.publishSent(receiver, publication, qos, packetId, dup, Number(publication.retain));
    return true;
  }

  /** Returns whether a message's packet still has the expiry interval with which it must be sent [MQTT-3.3.2-6]. */
  hasFullLifetime(message: Lifetime): boolean {
    const { expirySeconds } = message;
    return (
      expirySeconds < 0 ||
      (expirySeconds > 0 && remainingSeconds(message, this.turns.clusterMs()) === expirySeconds)
    );
  }

  private dropIfExpired(publication: Publication, receiver: Receiver): boolean {
    if (publication.remainingSeconds(this.turns.clusterMs()) !== 0) return false;
    this.drop('expired', publication, receiver);
    return true;
  }

  private drop(reason: 'expired' | 'too_large', publication: Publication, receiver: Receiver): void {
    this.drops.drop(reason, publication, receiver);
    publication.misses++;
    receiver.sentDropped++;
  }

  /** Sends a QoS 0 message or a batch in its received bytes. Returns false if the receiver needs another encoding. */
  passThrough(
    publication: Publication,
    receiver: Receiver,
    isV5: boolean,
    retain: number,
    ids: readonly number[] | null,
  ): boolean {
    if (publication.retain !== (retain === 1) || !takesUnchanged(receiver, isV5, publication, ids))
      return false;
    const { passStart, passEnd } = publication;
    this.outbox.freeCapacity();
    this.outbox.append(receiver, publication.buffer, passStart, passEnd);
    this.count(receiver, publication.qos, passEnd - passStart, publication.count, publication.payloadBytes);
    if (retain === 0) this.deliveryLatencies.add(publication.publishedAtMs, publication.count);
    this.monitor?.publishSent(receiver, publication, publication.qos, 0, 0, retain);
    return true;
  }

  private count(receiver: Receiver, qos: number, bytes: number, count: number, payloadBytes: number): void {
    receiver.countMessagesSent(qos, count, bytes);
    const { values } = this.counters;
    values[DELIVERIES + qos]! += count;
    values[DELIVERY_BYTES]! += payloadBytes;
    values[PACKETS_SENT + PUBLISH]! += count;
    values[BYTES_SENT + PUBLISH]! += bytes;
  }

  /** Fills the fields of `outgoing` on which the packet's length depends. */
  private describe(
    publication: Publication,
    isV5: boolean,
    qos: number,
    ids: readonly number[] | null,
    alias: number,
    expiry: number,
  ): OutgoingPublish {
    const { outgoing } = this;
    outgoing.version = isV5 ? 5 : 4;
    outgoing.qos = qos;
    outgoing.topic = publication.topicBytes;
    outgoing.topicEnd = alias > 0 ? 0 : publication.topicBytes.length;
    outgoing.topicAlias = alias < 0 ? -alias : alias;
    outgoing.properties = publication.properties;
    outgoing.propertiesStart = publication.propertiesStart;
    outgoing.propertiesEnd = publication.propertiesEnd;
    outgoing.expirySeconds = expiry;
    outgoing.subscriptionIds = ids ?? NO_IDS;
    outgoing.payload = publication.buffer;
    outgoing.payloadStart = publication.payloadStart;
    outgoing.payloadEnd = publication.payloadEnd;
    return outgoing;
  }

  private encode(
    publication: Publication,
    isV5: boolean,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
    ids: readonly number[] | null,
    alias: number,
    expiry: number,
  ): void {
    const outgoing = this.describe(publication, isV5, qos, ids, alias, expiry);
    outgoing.dup = dup;
    outgoing.retain = retain;
    outgoing.packetId = packetId;
    const length = publishLength(outgoing);
    const bodyBytes = publishBodyLength(outgoing);
    const isInline = bodyBytes < SHARED_BYTES_MIN;
    const at = this.outbox.reserve(isInline ? length : length - bodyBytes);
    const { encoded, page } = this.outbox.memory;
    const encoding = publication.encoding!;
    encoding.page = page;
    encoding.start = at;
    encoding.end = isInline ? writePublish(outgoing, encoded, at) : writePublishHead(outgoing, encoded, at);
    encoding.packetIdAt = packetIdOffset(outgoing, encoded, at);
    encoding.packetBytes = length;
    if (!isInline) outgoing.topic = outgoing.properties = outgoing.payload = NO_BYTES;
  }
}

/** Returns whether a receiver can take a message or a batch in its received bytes. */
export function takesUnchanged(
  receiver: Receiver,
  isV5: boolean,
  { passIsV5, passStart, passEnd }: Publication,
  ids: readonly number[] | null,
): boolean {
  if (passIsV5 !== isV5 || (isV5 && (ids !== null || receiver.aliases !== null))) return false;
  return passEnd - passStart <= receiver.packetBytesMax;
}

/**
 * Overwrites the flags and packet id in a received QoS 1 or 2 PUBLISH. The bytes cannot be rewritten for a second
 * receiver.
 */
function rewrite(publication: Publication, qos: number, packetId: number, dup: number, retain: number): void {
  const { buffer, passStart, passEnd, passIdAt } = publication;
  const encoding = publication.encoding!;
  buffer[passStart] = (PUBLISH << 4) | (dup << 3) | (qos << 1) | retain;
  buffer[passIdAt] = packetId >> 8;
  buffer[passIdAt + 1] = packetId;
  encoding.page = 0;
  encoding.packetIdAt = passIdAt;
  encoding.packetBytes = passEnd - passStart;
  encoding.start = passStart;
  encoding.end = passEnd;
  publication.passEnd = 0;
}

function publicationTopic(publication: Publication): string {
  return publication.topic?.name ?? publication.topicBytes.toString('utf8');
}

/** Returns the topic's alias if it has one, the negated alias if this packet is to set it, or 0 if no alias is free. */
function aliasOf(receiver: Receiver, topic: string): number {
  const aliases = receiver.aliases!;
  const known = aliases.get(topic);
  if (known !== undefined) return known;
  return aliases.size < receiver.aliasMax ? -(aliases.size + 1) : 0;
}

/** Returns the length of the packet in which a message without properties would be sent now. */
export function sentLength(
  receiver: Receiver,
  topic: string,
  qos: number,
  subscriptionIds: readonly number[],
  payloadBytes: number,
): number {
  const isV5 = receiver.version === 5;
  const alias = isV5 && receiver.aliases !== null ? aliasOf(receiver, topic) : 0;
  const topicBytes = alias > 0 ? 0 : Buffer.byteLength(topic);
  return plainPublishLength(isV5 ? 5 : 4, topicBytes, qos, payloadBytes, {
    subscriptionIds,
    topicAlias: Math.abs(alias),
  });
}

function sameIds(a: readonly number[] | null, b: readonly number[] | null): boolean {
  if (a === b) return true;
  if (a === null || b === null || a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false;
  return true;
}
