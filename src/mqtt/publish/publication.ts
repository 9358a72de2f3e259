import { NO_BYTES } from '../../base/bytes.js';
import type { Addressee } from '../../contract/inbox-messages.js';
import type { Message } from '../../contract/message.js';
import type { FrameStatuses } from '../../contract/remote.js';
import type { Loans, ReceiveMemory } from '../connection/receive-memory.js';
import { Slab } from '../connection/slab.js';
import type { Topic } from '../tenant.js';
import type { InsertCall } from './store-calls.js';

/** Short copies for queues share so much memory: as buffers of their own they took 1 µs each (2-core AMD EPYC, Node.js 20.20). */
const KEPT = new Slab(2048);

/** What the objects around a queued message take. */
const OBJECT_BYTES = 256;

/**
 * One message on its way through the shard, from whatever source: a client's PUBLISH, a will, another shard, a
 * retained message, an inbox. Bytes are extents of buffers that nobody writes again.
 *
 * A shard has one Publication that it fills anew for each PUBLISH; only a message that must wait (for its topic's
 * receivers, for durability, in a queue) keeps the object, and the shard makes itself another.
 */
export class Publication {
  topic: Topic | null = null;
  topicBytes: Buffer = NO_BYTES;
  qos = 0;
  retain = false;
  publishedAtMs = 0;
  /** Seconds from publishedAtMs; -1 for none. */
  expirySeconds = -1;
  buffer: Buffer = NO_BYTES;
  payloadStart = 0;
  payloadEnd = 0;
  /** MQTT 5 properties that are forwarded unaltered. */
  properties: Buffer = NO_BYTES;
  propertiesStart = 0;
  propertiesEnd = 0;
  /** The PUBLISH as received, where it may be sent on in these bytes; passEnd 0 when not. */
  passStart = 0;
  passEnd = 0;
  /** Where its packet id is, to be overwritten with the receiver's; 0 for one of QoS 0. */
  passIdAt = 0;
  passIsV5 = false;
  /** More than 1: a run of packets (burst.ts), which passEnd and payloadEnd are the end of. */
  count = 1;
  /** Of a run: bytes between the payloads. */
  innerHeadBytes = 0;

  /** Packet id of a QoS 1 or 2 PUBLISH that is to be acknowledged; 0 none. */
  packetId = 0;
  /** Answers still wanted before the acknowledgement may go. */
  waits = 0;
  /** Receivers found. */
  receivers = 0;
  dispatched = false;
  /** A STATUS other than OK: a store did not take it, so the acknowledgement must not go as a success. */
  failure = 0;
  /** Of a run: the places of those messages for which a queue on another node had no room. */
  lacking: Set<number> | null = null;
  /** Its bytes are lent until it is finished. */
  loan: Loans | null = null;
  /** The persistent session whose QoS 2 packet id is to be marked received; 0 none. */
  markInstance = 0;
  /** A message before it from the same source is not in the queues of stored sessions yet. */
  isBehind = false;
  /** Brings it there, with the mark, when what it waits for is settled and nothing before it is late. */
  late: InsertCall | null = null;
  /** It was published before, and is only retained again. */
  onlyRetained = false;
  /** For this shared group alone: a message taken back from a member that went. */
  onlyGroup: string | null = null;
  /** Which of its members another node or thread asks for, as `GroupOffer.take`; -1 when it asks for none. */
  take = -1;
  /** The answer to that, with the failure NAMED. */
  member: Addressee | null = null;
  /** The last of a connection: nobody sends it again, and it is let in whoever has the session by then. */
  isWill = false;
  /** The number of a will that is stored (contract/will.ts); 0 for all other messages. */
  will = 0;
  /** Of a message from another node: identifies who published it, as `Source.sourceKey` does. */
  source = 0;
  /** From another node: for the sessions of this one alone. */
  isRemote = false;
  /** The request that this message came with is to be answered when it is published; replyPeer -1 when none. */
  replyPeer = -1;
  replyIncarnation = 0;
  replyCall = 0;
  /** Gathers what the answer says of the messages that came in one frame for a shared group; null when it says nothing. */
  replyStatuses: FrameStatuses | null = null;

  /** Last encoding: the same bytes serve every receiver with the same wants. */
  memoKey = -1;
  memoId = 0;
  memoAlias = 0;
  memoExpiry = -1;
  memoSubscriptions: readonly number[] | null = null;
  memoBuffer: Buffer = NO_BYTES;
  memoStart = 0;
  memoEnd = 0;
  /** A compact copy for queues, made once. */
  private keptCopy: Publication | null = null;

  get payloadBytes(): number {
    return this.payloadEnd - this.payloadStart - this.innerHeadBytes;
  }

  /** Memory that a queued copy holds, roughly. */
  get costBytes(): number {
    return (
      this.topicBytes.length +
      (this.propertiesEnd - this.propertiesStart) +
      (this.payloadEnd - this.payloadStart) +
      OBJECT_BYTES
    );
  }

  /** It waits beyond this turn. Once all sessions here have it, nobody refers to its bytes for longer than it lives. */
  holdIn(memory: ReceiveMemory): void {
    if (this.dispatched && this.waits > 0 && this.topic?.groups.length === 0)
      this.loan = memory.lend(this.buffer);
    else memory.keep();
  }

  /** A store said no. A full queue, which is a reason code, does not hide something worse. */
  refuse(status: number): void {
    if (this.failure === 0 || status < 0x80) this.failure = status;
  }

  /** Forgets what is derived, when the object is filled anew. */
  renew(): void {
    this.count = 1;
    this.innerHeadBytes = 0;
    this.waits = 0;
    this.receivers = 0;
    this.dispatched = false;
    this.failure = 0;
    this.markInstance = 0;
    this.isBehind = this.onlyRetained = false;
    this.late = null;
    this.onlyGroup = null;
    this.take = -1;
    this.isRemote = false;
    this.memoKey = -1;
    this.memoSubscriptions = null;
    this.keptCopy = null;
  }

  /** Seconds to live at `nowMs`: -1 for ever, 0 expired. */
  remainingSeconds(nowMs: number): number {
    if (this.expirySeconds < 0) return -1;
    const elapsed = Math.floor(Math.max(0, nowMs - this.publishedAtMs) / 1000);
    return Math.max(0, this.expirySeconds - elapsed);
  }

  /** A copy that shares its memory with few others, so that a queue never holds a socket's whole read buffer. */
  kept(): Publication {
    if (this.keptCopy !== null) return this.keptCopy;
    const { propertiesStart, propertiesEnd, payloadStart, payloadEnd } = this;
    const at = KEPT.reserve(propertiesEnd - propertiesStart + payloadEnd - payloadStart);
    const bytes = KEPT.buffer;
    const payloadAt = at + propertiesEnd - propertiesStart;
    copyPart(this.properties, propertiesStart, propertiesEnd, bytes, at);
    copyPart(this.buffer, payloadStart, payloadEnd, bytes, payloadAt);
    const copy = new Publication();
    copy.topicBytes = (this.topic ?? this).topicBytes;
    copy.buffer = copy.properties = bytes;
    copy.propertiesStart = at;
    copy.propertiesEnd = copy.payloadStart = payloadAt;
    copy.payloadEnd = payloadAt + payloadEnd - payloadStart;
    copy.takeQualities(this);
    copy.keptCopy = copy;
    this.keptCopy = copy;
    return copy;
  }

  /** The same message, to be published once more. */
  again(): Publication {
    const copy = new Publication();
    copy.topicBytes = this.topicBytes;
    copy.buffer = this.buffer;
    copy.payloadStart = this.payloadStart;
    copy.payloadEnd = this.payloadEnd;
    copy.properties = this.properties;
    copy.propertiesStart = this.propertiesStart;
    copy.propertiesEnd = this.propertiesEnd;
    copy.takeQualities(this);
    return copy;
  }

  private takeQualities(from: Publication): void {
    this.qos = from.qos;
    this.retain = from.retain;
    this.publishedAtMs = from.publishedAtMs;
    this.expirySeconds = from.expirySeconds;
  }

  /** From a frame or record; the bytes are copied, since they lie in a ring. */
  static of(message: Message): Publication {
    const publication = new Publication();
    const { topic, properties, payload } = message;
    const at = KEPT.reserve(topic.length + properties.length + payload.length);
    const bytes = KEPT.buffer;
    publication.buffer = publication.properties = bytes;
    publication.propertiesStart = at + topic.length;
    publication.propertiesEnd = publication.payloadStart = publication.propertiesStart + properties.length;
    publication.payloadEnd = publication.payloadStart + payload.length;
    bytes.set(topic, at);
    bytes.set(properties, publication.propertiesStart);
    bytes.set(payload, publication.payloadStart);
    publication.topicBytes = bytes.subarray(at, publication.propertiesStart);
    publication.qos = message.qos;
    publication.retain = message.retain;
    publication.publishedAtMs = message.publishedAtMs;
    publication.expirySeconds = message.expirySeconds;
    return publication;
  }

  /** As plain data for a frame; views, valid until this object is filled anew. */
  toMessage(into: Message): Message {
    into.qos = this.qos;
    into.retain = this.retain;
    into.publishedAtMs = this.publishedAtMs;
    into.expirySeconds = this.expirySeconds;
    into.topic = this.topicBytes;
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
