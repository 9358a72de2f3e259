import { type ByteReader, NO_BYTES } from '../../base/bytes.js';
import { compacted, copyAll } from '../../base/word-copy.js';
import type { ConnectionStamp } from '../../contract/fence.js';
import type { Addressee } from '../../contract/inbox-messages.js';
import { type Message, MessageHead } from '../../contract/message.js';
import { REASON } from '../codec/packet.js';
import type { Encoding } from '../connection/encoding.js';
import type { Loans, ReceiveMemory } from '../connection/receive-memory.js';
import { Slab } from '../connection/slab.js';
import type { FrameReply } from '../peers/frame-reply.js';
import type { Topic } from '../tenant.js';
import type { InsertCall } from './store-calls.js';

/** Small copies share slabs, because a buffer of their own took 1 µs each (2-core AMD EPYC, Node.js 20.20). */
const COPY_SLAB = new Slab(2048);
const HEAD = new MessageHead();

/** The approximate memory of the objects around a queued message. */
const OBJECT_BYTES = 256;
/** The copy of a payload of this size includes the header of its packet. */
const PASSED_BYTES_MIN = 8 * 1024;
/** A longer topic name may lie in Node's pool of small buffers, and keep 8 KiB alive. */
const UNPOOLED_BYTES_MAX = 64;

/** Returns the memory that a message holds whose topic, properties and payload have `bytes`. */
export function costOf(bytes: number): number {
  return bytes + OBJECT_BYTES;
}

/**
 * One message inside the shard, from any source: a client's PUBLISH, a will, another shard, the retained store or an
 * inbox. Its bytes are ranges of buffers that are not written again.
 *
 * A shard refills one `Publication` for each PUBLISH. Only a message that must wait (for its topic's receivers, for
 * durability, or in a queue) keeps the object, and the shard then allocates another.
 */
export class Publication {
  topic: Topic | null = null;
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
   * The number of packets. Above 1 this is a burst (burst.ts), and `passEnd` and `payloadEnd` mark the end of its last
   * packet.
   */
  count = 1;
  /** In a burst, the total bytes of the headers between the payloads. */
  innerHeadBytes = 0;

  /** The packet id to acknowledge for a QoS 1 or 2 PUBLISH, or 0 if there is none. */
  packetId = 0;
  /** In a QoS 1 burst, the ids of the packets after the first. A subscriber's ids may replace them in `buffer`. */
  laterPacketIds: number[] | null = null;
  /** The number of replies that must arrive before the message is acknowledged. */
  waits = 0;
  /** The number of receivers found so far. */
  receivers = 0;
  dispatched = false;
  /**
   * The STATUS, or the reason code if it is 0x80 or above, that prevents a successful acknowledgement. It is 0 if
   * nothing failed.
   */
  failure = 0;
  /** Names the tenant's quota that refused the message. Such a message waits for a store, so it is never refilled. */
  quotaReason: string | null = null;
  /** In a burst, the indexes of the messages that a full queue has dropped. */
  queueFullIndexes: Set<number> | null = null;
  /** The loan on the receive memory, which ends when the message is finished. */
  loan: Loans | null = null;
  /** The attachment of the persistent session in which the QoS 2 packet id must be marked as received, or 0. */
  markAttachment = 0;
  /** True if an earlier message of the same source has not been sent to the inbox yet. */
  isBehind = false;
  /**
   * The INBOX_INSERT, with the QoS 2 mark, that is sent once this message's other replies have arrived and no earlier
   * insert is deferred.
   */
  deferredInsert: InsertCall | null = null;
  /** Set if nobody gets the message now: it is delayed, or it was resent and must only be retained again. */
  onlyStored: 'delayed' | 'retained' | null = null;
  /**
   * The key of the only shared group that receives the message, for example after a member has left it unacknowledged.
   */
  onlyGroup: string | null = null;
  /**
   * The kind of group member that another node or thread requests, as in `GroupOffer.take`. It is -1 for all other
   * messages.
   */
  take = -1;
  /** The persistent member that was chosen for such a request, if `failure` is NAMED. */
  member: Addressee | null = null;
  /**
   * True for a will. No client resends it, so the store accepts it even if another connection has the session by then.
   */
  isWill = false;
  /** In a cluster, the connection of a retained will, or of a retained message on the topic of that will. */
  stamp: ConnectionStamp | null = null;
  /** The id of a stored will, a delayed or a returned message (contract/will.ts); 0 for all other messages. */
  deduplicationId = 0;
  /** For a message from another node, the publisher's `Source.sourceKey`. */
  source = 0;
  /** True if the message came from another node, and so goes only to this node's sessions. */
  isRemote = false;
  /** The reply that the other node awaits for the message's frame, if it awaits one. */
  reply: FrameReply | null = null;

  /** Null until the message is first encoded for a receiver. */
  encoding: Encoding | null = null;
  /** The number of queue entries in the `QueueBudget` that hold this object. */
  queueCount = 0;
  /** A compact copy for queues, made once. */
  private cachedCopy: Publication | null = null;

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

  /**
   * Protects the message's bytes beyond this turn. A loan suffices once the message is dispatched and no shared group
   * can take it later, because then nothing refers to the bytes after it is finished.
   */
  holdIn(memory: ReceiveMemory): void {
    if (this.dispatched && this.waits > 0 && this.topic?.receivers.groups.length === 0)
      this.loan = memory.lend(this.buffer);
    else memory.keep();
  }

  /** Moves the bytes out of the input buffer, of which a message that waits for long would keep all alive. */
  leaveSharedBuffer(): void {
    const start = this.passEnd > 0 ? this.passStart : this.payloadStart;
    const view = this.buffer.subarray(start, this.payloadEnd);
    const own = compacted(view);
    if (own === view) return;
    this.buffer = own;
    this.payloadStart -= start;
    this.payloadEnd -= start;
    if (this.passEnd > 0) {
      this.passStart = 0;
      this.passEnd -= start;
      if (this.passIdAt > 0) this.passIdAt -= start;
    }
    this.properties = compacted(this.properties.subarray(this.propertiesStart, this.propertiesEnd));
    this.propertiesEnd -= this.propertiesStart;
    this.propertiesStart = 0;
    this.encoding?.clear();
  }

  /** Records a failure. A reason code such as "quota exceeded" never replaces an earlier failure, but a STATUS does. */
  refuse(status: number): void {
    if (this.failure === 0 || status < 0x80) this.failure = status;
  }

  /** Records that a full queue has dropped the message at `index` of a burst, or the only message. */
  refuseForFullQueue(index: number): void {
    if (this.count === 1) this.refuse(REASON.quotaExceeded);
    else (this.queueFullIndexes ??= new Set()).add(index);
  }

  /** Records that a quota of the tenant has refused the message. */
  refuseForQuota(reason: string): void {
    this.refuse(REASON.quotaExceeded);
    this.quotaReason = reason;
  }

  /** Clears the derived fields before the object is refilled. */
  reset(): void {
    this.count = 1;
    this.innerHeadBytes = 0;
    this.waits = 0;
    this.receivers = 0;
    this.dispatched = false;
    this.failure = 0;
    this.queueFullIndexes = null;
    this.markAttachment = 0;
    this.isBehind = false;
    this.deferredInsert = this.onlyStored = null;
    this.onlyGroup = this.origin = null;
    this.take = -1;
    this.isRemote = false;
    this.encoding?.clear();
    this.cachedCopy = null;
  }

  /** Returns the remaining lifetime in seconds at `nowMs`: -1 if the message never expires, and 0 if it has expired. */
  remainingSeconds(nowMs: number): number {
    if (this.expirySeconds < 0) return -1;
    const elapsed = Math.floor(Math.max(0, nowMs - this.publishedAtMs) / 1000);
    return Math.max(0, this.expirySeconds - elapsed);
  }

  /**
   * Returns a copy in a small slab, so that a queued message never keeps a whole receive buffer alive. A large message is
   * copied with its header, so that it can be passed on without being copied again.
   */
  compactCopy(): Publication {
    if (this.cachedCopy !== null) return this.cachedCopy;
    const { propertiesStart, propertiesEnd, payloadStart, payloadEnd } = this;
    const isPassed = this.passEnd > 0 && this.payloadBytes >= PASSED_BYTES_MIN;
    const start = isPassed ? this.passStart : payloadStart;
    const { topicBytes } = this.topic ?? this;
    const copiesTopic = this.topic === null || topicBytes.length > UNPOOLED_BYTES_MAX;
    const length = propertiesEnd - propertiesStart + payloadEnd - start;
    const at = COPY_SLAB.reserve(length + (copiesTopic ? topicBytes.length : 0));
    const bytes = COPY_SLAB.buffer;
    const shift = at + propertiesEnd - propertiesStart - start;
    copyPart(this.properties, propertiesStart, propertiesEnd, bytes, at);
    copyPart(this.buffer, start, payloadEnd, bytes, start + shift);
    const copy = new Publication();
    if (copiesTopic) bytes.set(topicBytes, at + length);
    copy.topicBytes = copiesTopic ? bytes.subarray(at + length, at + length + topicBytes.length) : topicBytes;
    copy.buffer = copy.properties = bytes;
    copy.propertiesStart = at;
    copy.propertiesEnd = start + shift;
    copy.payloadStart = payloadStart + shift;
    copy.payloadEnd = payloadEnd + shift;
    if (isPassed) {
      copy.passStart = start + shift;
      copy.passEnd = copy.payloadEnd;
      copy.passIdAt = this.passIdAt === 0 ? 0 : this.passIdAt + shift;
      copy.passIsV5 = this.passIsV5;
    }
    copy.copyAttributes(this);
    copy.origin = this.origin;
    copy.cachedCopy = copy;
    this.cachedCopy = copy;
    return copy;
  }

  /** Returns a new publication with the same content and no routing state. */
  cloneForRepublish(): Publication {
    const copy = new Publication();
    copy.topicBytes = this.topicBytes;
    copy.buffer = this.buffer;
    copy.payloadStart = this.payloadStart;
    copy.payloadEnd = this.payloadEnd;
    copy.properties = this.properties;
    copy.propertiesStart = this.propertiesStart;
    copy.propertiesEnd = this.propertiesEnd;
    copy.copyAttributes(this);
    copy.origin = this.origin;
    return copy;
  }

  private copyAttributes(from: Publication | Message | MessageHead): void {
    this.qos = from.qos;
    this.retain = from.retain;
    this.publishedAtMs = from.publishedAtMs;
    this.expirySeconds = from.expirySeconds;
  }

  /** Creates a publication from a frame or record. The bytes are copied, because they lie in a ring. */
  static of(message: Message): Publication {
    const publication = new Publication();
    const { topic, properties, payload } = message;
    const at = COPY_SLAB.reserve(topic.length + properties.length + payload.length);
    const bytes = COPY_SLAB.buffer;
    publication.buffer = publication.properties = bytes;
    publication.propertiesStart = at + topic.length;
    publication.propertiesEnd = publication.payloadStart = publication.propertiesStart + properties.length;
    publication.payloadEnd = publication.payloadStart + payload.length;
    bytes.set(topic, at);
    bytes.set(properties, publication.propertiesStart);
    copyAll(payload, bytes, publication.payloadStart);
    publication.topicBytes = bytes.subarray(at, publication.propertiesStart);
    publication.copyAttributes(message);
    if (message.origin !== null) publication.origin = Buffer.from(message.origin);
    return publication;
  }

  /** Reads a Message from a frame, and copies it in one piece. */
  static read(reader: ByteReader): Publication {
    const start = reader.position;
    HEAD.read(reader);
    const at = COPY_SLAB.copy(reader.bytes, start, reader.position);
    return Publication.within(COPY_SLAB.buffer, HEAD, at - start);
  }

  /** Creates a publication from a message in `bytes`, which must never change. It lies `shift` behind the offsets of `head`. */
  static within(bytes: Buffer, head: MessageHead, shift = 0): Publication {
    const publication = new Publication();
    publication.buffer = publication.properties = bytes;
    publication.topicBytes = bytes.subarray(head.topicStart + shift, head.topicEnd + shift);
    publication.propertiesStart = head.propertiesStart + shift;
    publication.propertiesEnd = head.propertiesEnd + shift;
    publication.payloadStart = head.payloadStart + shift;
    publication.payloadEnd = head.payloadEnd + shift;
    if (head.originStart < head.propertiesStart)
      publication.origin = bytes.subarray(head.originStart + shift, publication.propertiesStart);
    publication.copyAttributes(head);
    return publication;
  }

  /** Fills `into` for writing to a frame. Its buffers are views that are valid until this object is refilled. */
  toMessage(into: Message): Message {
    into.qos = this.qos;
    into.retain = this.retain;
    into.publishedAtMs = this.publishedAtMs;
    into.expirySeconds = this.expirySeconds;
    into.topic = this.topicBytes;
    into.origin = this.origin;
    const { propertiesStart, propertiesEnd } = this;
    into.properties =
      propertiesStart === propertiesEnd ? NO_BYTES : this.properties.subarray(propertiesStart, propertiesEnd);
    into.payload = this.buffer.subarray(this.payloadStart, this.payloadEnd);
    return into;
  }
}

function copyPart(source: Buffer, start: number, end: number, target: Buffer, at: number): void {
  if (end - start < 48) for (let i = start, o = at; i < end; i++, o++) target[o] = source[i]!;
  else source.copy(target, at, start, end);
}
