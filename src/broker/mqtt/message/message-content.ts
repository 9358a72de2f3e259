import { NO_BYTES } from '../../../common/base/bytes.js';
import { compacted, copyAll } from '../../../common/base/word-copy.js';
import type { Message, MessageHead } from '../../../common/contract/message.js';
import type { Encoding } from './encoding.js';
import { Slab } from './slab.js';

/** Small copies share slabs, because allocating a buffer for each is slow. */
const COPY_SLAB = new Slab(2048);

/** The approximate memory of the objects around a queued message. */
const OBJECT_BYTES = 256;
/** The copy of a payload of this size includes the header of its packet. */
const PASSED_BYTES_MIN = 8 * 1024; // @tiny 128 1024
/** A longer topic name may lie in Node's pool of small buffers, and keep all of that alive. */
const UNPOOLED_BYTES_MAX = 64;

/** Returns the memory that a message holds whose topic, properties and payload have `bytes`. */
export function costOf(bytes: number): number {
  return bytes + OBJECT_BYTES;
}

export type Lifetime = Pick<Message, 'publishedAtMs' | 'expirySeconds'>;

/** Returns the remaining lifetime in seconds at `nowMs`: -1 if the message never expires, and 0 if it has expired. */
export function remainingSeconds({ publishedAtMs, expirySeconds }: Lifetime, nowMs: number): number {
  if (expirySeconds < 0) return -1;
  const elapsed = Math.floor(Math.max(0, nowMs - publishedAtMs) / 1000);
  return Math.max(0, expirySeconds - elapsed);
}

/**
 * The attributes and the bytes of a message. The bytes are ranges of buffers that are not written again. `Publication`
 * adds where the message goes and how far it has come.
 */
export class MessageContent {
  topicBytes: Buffer = NO_BYTES;
  qos = 0;
  retain = false;
  publishedAtMs = 0;
  /** The lifetime in seconds from `publishedAtMs`, or -1 if the message does not expire. */
  expirySeconds = -1;
  buffer: Buffer = NO_BYTES;
  payloadStart = 0;
  payloadEnd = 0;
  /** MQTT 5 properties that are forwarded unaltered. */
  properties: Buffer = NO_BYTES;
  propertiesStart = 0;
  propertiesEnd = 0;
  /** The encoded publisher (contract/origin.ts), if a tap has matched the topic. */
  origin: Buffer | null = null;
  /** The range of the received PUBLISH in `buffer`, if those bytes may be passed on. Otherwise `passEnd` is 0. */
  passStart = 0;
  passEnd = 0;
  /** The offset of the packet id, which is overwritten with the receiver's. It is 0 at QoS 0. */
  passIdAt = 0;
  passIsV5 = false;
  /**
   * The number of packets. Above 1 this is a batch (batch.ts), and `passEnd` and `payloadEnd` mark the end of its last
   * packet.
   */
  count = 1;
  /** True if the packets of a batch may have different topics. */
  isMixed = false;
  /** In a batch, the total bytes of the headers between the payloads. */
  innerHeadBytes = 0;
  /** Null until the message is first encoded for a receiver. */
  encoding: Encoding | null = null;

  get payloadBytes(): number {
    return this.payloadEnd - this.payloadStart - this.innerHeadBytes;
  }

  /** Returns the approximate memory that a queued copy holds. */
  get costBytes(): number {
    return costOf(
      this.topicBytes.length +
        (this.propertiesEnd - this.propertiesStart) +
        (this.payloadEnd - this.payloadStart),
    );
  }

  remainingSeconds(nowMs: number): number {
    return remainingSeconds(this, nowMs);
  }

  /** Moves the bytes out of the input buffer, of which a message that waits for long would keep all alive. */
  leaveSharedBuffer(copy: (view: Buffer) => Buffer = compacted): void {
    const start = this.passEnd > 0 ? this.passStart : this.payloadStart;
    const view = this.buffer.subarray(start, this.payloadEnd);
    const own = copy(view);
    if (own === view) return;
    this.buffer = own;
    this.payloadStart -= start;
    this.payloadEnd -= start;
    if (this.passEnd > 0) {
      this.passStart = 0;
      this.passEnd -= start;
      if (this.passIdAt > 0) this.passIdAt -= start;
    }
    this.properties = copy(this.properties.subarray(this.propertiesStart, this.propertiesEnd));
    this.propertiesEnd -= this.propertiesStart;
    this.propertiesStart = 0;
    this.encoding?.clear();
  }

  /**
   * Copies a message into a small slab. A large one or a batch is copied with its header, so that it can be passed on
   * without being copied again. `ownTopic` is the topic's name if a buffer of its own holds it already.
   */
  protected copyCompactly(from: MessageContent, ownTopic: Buffer | undefined): void {
    const { propertiesStart, propertiesEnd, payloadStart, payloadEnd } = from;
    const isPassed = from.passEnd > 0 && (from.count > 1 || from.payloadBytes >= PASSED_BYTES_MIN);
    const start = isPassed ? from.passStart : payloadStart;
    const topicBytes = ownTopic ?? from.topicBytes;
    const copiesTopic = ownTopic === undefined || topicBytes.length > UNPOOLED_BYTES_MAX;
    const length = propertiesEnd - propertiesStart + payloadEnd - start;
    const at = COPY_SLAB.reserve(length + (copiesTopic ? topicBytes.length : 0));
    const bytes = COPY_SLAB.buffer;
    const shift = at + propertiesEnd - propertiesStart - start;
    copyPart(from.properties, propertiesStart, propertiesEnd, bytes, at);
    copyPart(from.buffer, start, payloadEnd, bytes, start + shift);
    if (copiesTopic) bytes.set(topicBytes, at + length);
    this.topicBytes = copiesTopic ? bytes.subarray(at + length, at + length + topicBytes.length) : topicBytes;
    this.buffer = this.properties = bytes;
    this.propertiesStart = at;
    this.propertiesEnd = start + shift;
    this.payloadStart = payloadStart + shift;
    this.payloadEnd = payloadEnd + shift;
    if (isPassed) {
      this.passStart = start + shift;
      this.passEnd = this.payloadEnd;
      this.passIdAt = from.passIdAt === 0 ? 0 : from.passIdAt + shift;
      this.passIsV5 = from.passIsV5;
      this.count = from.count;
      this.isMixed = from.isMixed;
      this.innerHeadBytes = from.innerHeadBytes;
    }
    this.copyAttributes(from);
    this.origin = from.origin;
  }

  /** Refers to the bytes of another message. */
  protected share(from: MessageContent): void {
    this.topicBytes = from.topicBytes;
    this.buffer = from.buffer;
    this.payloadStart = from.payloadStart;
    this.payloadEnd = from.payloadEnd;
    this.properties = from.properties;
    this.propertiesStart = from.propertiesStart;
    this.propertiesEnd = from.propertiesEnd;
    this.copyAttributes(from);
    this.origin = from.origin;
  }

  protected copyMessage(message: Message): void {
    const { topic, properties, payload } = message;
    const at = COPY_SLAB.reserve(topic.length + properties.length + payload.length);
    const bytes = COPY_SLAB.buffer;
    this.buffer = this.properties = bytes;
    this.propertiesStart = at + topic.length;
    this.propertiesEnd = this.payloadStart = this.propertiesStart + properties.length;
    this.payloadEnd = this.payloadStart + payload.length;
    bytes.set(topic, at);
    bytes.set(properties, this.propertiesStart);
    copyAll(payload, bytes, this.payloadStart);
    this.topicBytes = bytes.subarray(at, this.propertiesStart);
    this.copyAttributes(message);
    if (message.origin !== null) this.origin = Buffer.from(message.origin);
  }

  /** Copies an encoded message in one piece. */
  protected copyEncoded(bytes: Uint8Array, head: MessageHead): void {
    const at = COPY_SLAB.copy(bytes, head.topicStart, head.payloadEnd);
    this.locate(COPY_SLAB.buffer, head, at - head.topicStart);
  }

  /** Refers to an encoded message that lies `shift` behind the offsets of `head`. */
  protected locate(bytes: Buffer, head: MessageHead, shift: number): void {
    this.buffer = this.properties = bytes;
    this.topicBytes = bytes.subarray(head.topicStart + shift, head.topicEnd + shift);
    this.propertiesStart = head.propertiesStart + shift;
    this.propertiesEnd = head.propertiesEnd + shift;
    this.payloadStart = head.payloadStart + shift;
    this.payloadEnd = head.payloadEnd + shift;
    if (head.originStart < head.propertiesStart)
      this.origin = bytes.subarray(head.originStart + shift, this.propertiesStart);
    this.copyAttributes(head);
  }

  private copyAttributes(from: MessageContent | Message | MessageHead): void {
    this.qos = from.qos;
    this.retain = from.retain;
    this.publishedAtMs = from.publishedAtMs;
    this.expirySeconds = from.expirySeconds;
  }

  /** Puts an encoded property before the others. Call it only for a copy that is to be stored. */
  prependProperty(property: Buffer): void {
    this.properties = Buffer.concat([
      property,
      this.properties.subarray(this.propertiesStart, this.propertiesEnd),
    ]);
    this.propertiesStart = 0;
    this.propertiesEnd = this.properties.length;
  }

  /** Fills `into` for writing to a frame. Its buffers are views that are valid until this object is refilled. */
  toMessage(into: Message): Message {
    into.payload = this.buffer.subarray(this.payloadStart, this.payloadEnd);
    return this.toMessageHead(into);
  }

  /** Like `toMessage`, but leaves out the payload. */
  toMessageHead(into: Message): Message {
    into.qos = this.qos;
    into.retain = this.retain;
    into.publishedAtMs = this.publishedAtMs;
    into.expirySeconds = this.expirySeconds;
    into.topic = this.topicBytes;
    into.origin = this.origin;
    const { propertiesStart, propertiesEnd } = this;
    into.properties =
      propertiesStart === propertiesEnd ? NO_BYTES : this.properties.subarray(propertiesStart, propertiesEnd);
    return into;
  }
}

function copyPart(source: Buffer, start: number, end: number, target: Buffer, at: number): void {
  if (end - start < 48) for (let i = start, o = at; i < end; i++, o++) target[o] = source[i]!;
  else source.copy(target, at, start, end);
}
