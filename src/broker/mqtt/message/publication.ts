import type { ByteReader } from '../../../common/base/bytes.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import type { StatusStamp } from '../../../common/contract/fence.js';
import { type Message, MessageHead } from '../../../common/contract/message.js';
import { isProbeTake } from '../../../common/contract/remote.js';
import type { Loans, ReceiveMemory } from '../../transport/receive-memory.js';
import { FAILURE, type Failure } from './failure.js';
import type { GroupRequest } from './group-request.js';
import { KIND, type Kind, TARGET, type Target } from './kind.js';
import { MessageContent } from './message-content.js';
import { PacketCopy } from './packet-copy.js';
import type { InboxTarget } from './subscriber.js';
import type { Topic } from './topic.js';

const HEAD = new MessageHead();
let arrivals = 0;

/** An INBOX_INSERT that is prepared, and must not be sent yet. */
export interface DeferredInsert {
  add(target: InboxTarget): void;
  send(): void;
  /** Discards the request without sending it. */
  drop(): void;
}

/** The reply that another node awaits for the messages of one frame. */
export interface RemoteReply {
  onFinished(publication: Publication): void;
}

/** The messages at the end of a publication that full queues have stored beyond their bounds (dispatch/queue-gates.ts). */
interface Withheld {
  /** The index of the first one. The messages before it are acknowledged without waiting for room. */
  from: number;
  /** The part of the publication's `waits` that the gates hold. */
  waits: number;
  /** The number of the publication's messages that have been acknowledged. */
  acknowledged: number;
}

/**
 * One message inside the shard, from any source: a client's PUBLISH, a will, another shard, the retained store or an
 * inbox. It records where the message goes, and which replies its acknowledgement awaits.
 *
 * A shard refills one `Publication` for each PUBLISH. Only a message that must wait (for its topic's receivers, for
 * durability, or in a queue) keeps the object, and the shard then allocates another.
 */
export class Publication extends MessageContent {
  // -- What the message is, and where it goes ------------------------------------------------------------------

  kind: Kind = KIND.CLIENT;
  target: Target = TARGET.SUBSCRIBERS;
  /** Null if the message was refused, so that it is finished without being dispatched. */
  topic: Topic | null = null;
  /** The shared group, if the target is GROUP or PROBE. */
  group: GroupRequest | null = null;
  /** The id by which receivers recognize a repeat (contract/will.ts), or 0. */
  deduplicationId = 0;
  /** The connection of a status (contract/fence.ts). */
  stamp: StatusStamp | null = null;
  /** The `Source.retainedOrigin` of a message that is being retained. */
  retainedOrigin: Buffer | null = null;
  /** True if the message came from another node, and so goes only to this node's sessions. */
  isRemote = false;

  // -- Its acknowledgement -------------------------------------------------------------------------------------

  /** The packet id to acknowledge for a QoS 1 or 2 PUBLISH, or 0 if there is none. */
  packetId = 0;
  /** In a batch of QoS 1 or 2, the ids of the packets after the first. A subscriber's ids may replace them in `buffer`. */
  laterPacketIds: number[] | null = null;
  /** The attachment of the persistent session in which the QoS 2 packet id must be marked as received, or 0. */
  markAttachment = 0;
  /** Null unless the message came from another node that awaits a reply. */
  reply: RemoteReply | null = null;
  /** The number of replies that must arrive before the message is acknowledged. */
  waits = 0;
  /** The number of inserts into stores that have been sent for the message. */
  inserts = 0;
  /** The number of offers to other nodes. A refusal makes the message leave its lent memory. */
  offers = 0;
  withheld: Withheld | null = null;
  /** The insert that is sent once the message's other replies have arrived and no earlier insert is deferred. */
  deferredInsert: DeferredInsert | null = null;
  /** The number of receivers found so far. Another thread, another node and a shared group each count as one. */
  receivers = 0;
  /** The number of those that have not taken the message, or will not say whether they have. */
  misses = 0;
  /** In a batch, the further misses of single messages, by their indexes. */
  partMisses: Map<number, number> | null = null;
  failure: Failure | null = null;
  /** In a batch, the failures that concern single messages, by their indexes. Those of a client have reason codes. */
  partFailures: Map<number, Failure> | null = null;
  /** The slices of a batch that have had to wait. Each counts as one reply. */
  private slices: Publication[] | null = null;
  /** The batch that waits for this slice, and the index that the slice's first message has there. */
  wholeBatch: Publication | null = null;
  private firstIndex = 0;

  // -- Its memory ----------------------------------------------------------------------------------------------

  /** The loan on the receive memory, which ends when the message is finished. */
  loan: Loans | null = null;
  /** The number of queue entries in the `QueueBudget` that hold this object. */
  queueCount = 0;
  /** The number of entries in the `OverflowBudget` that hold this object. */
  overflowCount = 0;
  /** The hash of a retained message's payload, computed once for all its receivers. */
  payloadHash: number | null = null;
  /** Says whether the filter of statuses has a retained message's topic. It is null until the message is first sent. */
  mayBeStatus: boolean | null = null;
  /** The message's place in the order in which this thread has delivered its messages, or 0 until `numberArrival`. */
  arrival = -0;
  /** A compact copy for queues, made once. */
  private cachedCopy: Publication | null = null;
  private cachedPackets: PacketCopy | null = null;
  /** True if a connection's output refers to the packets of this batch, so that they must not be changed again. */
  isInOutput = false;

  /** The reply to a thread or a node that has sent the message. */
  get status(): Status {
    return this.failure === null ? STATUS.OK : this.failure.status;
  }

  /** True if the message has failed in a way that makes its client send it again. */
  get mustBeResent(): boolean {
    return this.failure !== null && this.failure.reasonCode === null;
  }

  /** True if a store must ask again for the finished message. A full queue has counted its drop, and would repeat it. */
  get mustBeRepeated(): boolean {
    return this.failure !== null && this.failure.status !== STATUS.FULL;
  }

  /** True if the source has asked for one kind of group member, and keeps the message if there is none. */
  get isOffered(): boolean {
    return this.group !== null && this.group.take !== null;
  }

  /** Returns the publisher's packet id for the message at `index` of a batch, or for the only message. */
  packetIdAt(index: number): number {
    return index === 0 ? this.packetId : this.laterPacketIds![index - 1]!;
  }

  /** Makes one shared group the only receiver. */
  addressTo(group: GroupRequest): void {
    this.group = group;
    this.target = group.take !== null && isProbeTake(group.take) ? TARGET.PROBE : TARGET.GROUP;
  }

  /**
   * Protects the message's bytes beyond this turn. A loan suffices for a dispatched batch, and for a message that no shared
   * group can take later, such as one that awaits only inserts and offers. Nothing then refers to the bytes after it is finished.
   */
  holdIn(memory: ReceiveMemory): void {
    const hasReceivers =
      this.count > 1 || this.waits === this.inserts + this.offers || this.topic?.mayHaveGroups === false;
    if (this.waits > 0 && hasReceivers) this.loan = memory.lend(this.buffer);
    else memory.keep();
  }

  /** Withdraws a will whose client has a newer connection. A publisher finishes a message without a topic undelivered. */
  supersede(): void {
    this.topic = null;
  }

  /** Records a failure. A refusal for good replaces no earlier failure, except that a quota may explain a full queue. */
  refuse(failure: Failure): void {
    if (replaces(failure, this.failure)) this.failure = failure;
  }

  /** Records that a full queue has dropped the message at `index` of a batch, or the only message. */
  refuseForFullQueue(index: number): void {
    if (this.count === 1) this.refuse(FAILURE.FULL);
    else this.refusePart(index, FAILURE.FULL);
  }

  refusePart(index: number, failure: Failure): void {
    const failures = (this.partFailures ??= new Map());
    if (replaces(failure, failures.get(index) ?? null)) failures.set(index, failure);
  }

  /** Records that some receivers have not taken the message at `index` of a batch, or the only message. */
  miss(index: number, receivers = 1): void {
    if (this.count === 1) this.misses += receivers;
    else (this.partMisses ??= new Map()).set(index, (this.partMisses.get(index) ?? 0) + receivers);
  }

  /** Returns whether a receiver has taken the message at `index`, or is still to answer. */
  isTaken(index = 0): boolean {
    return this.receivers > this.misses + (this.partMisses?.get(index) ?? 0);
  }

  get isWhollyTaken(): boolean {
    return this.partMisses === null && this.receivers > this.misses;
  }

  /** Makes the outcome of a dispatched slice, which begins at `index`, part of this batch's: now, or in `endSlice`. */
  awaitSlice(slice: Publication, index: number): void {
    slice.wholeBatch = this;
    slice.firstIndex = index;
    if (slice.waits === 0) return void slice.endSlice();
    this.waits++;
    (this.slices ??= []).push(slice);
  }

  /** Passes the failures and misses of a finished slice to its batch, and returns that. */
  endSlice(): Publication {
    const { failure, partFailures, partMisses, firstIndex } = this;
    const batch = this.wholeBatch!;
    // The batch has counted the group, so a slice begins without receivers.
    if (this.misses > this.receivers || partMisses !== null)
      for (let at = 0; at < this.count; at++)
        if (this.misses + (partMisses?.get(at) ?? 0) > this.receivers) batch.miss(firstIndex + at);
    // The thread or node that has offered a batch to a group gets a status for each message.
    if (batch.group === null && (this.mustBeResent || failure?.isTemporary)) batch.refuse(failure!);
    else if (failure !== null)
      for (let at = 0; at < this.count; at++) batch.refusePart(firstIndex + at, failure);
    if (partFailures !== null) for (const [at, one] of partFailures) batch.refusePart(firstIndex + at, one);
    return batch;
  }

  override leaveSharedBuffer(copy?: (view: Buffer) => Buffer): void {
    super.leaveSharedBuffer(copy);
    for (const slice of this.slices ?? []) slice.leaveSharedBuffer(copy);
  }

  /** Call it before a delivery in a later turn. A loan would not cover a socket's unfinished write. */
  leaveLentMemory(): void {
    if (this.count > 1 || this.wholeBatch !== null || this.loan !== null) this.leaveSharedBuffer(duplicate);
  }

  /** Clears the derived fields before the object is refilled with another message of the same kind. */
  reset(): void {
    this.count = 1;
    this.isMixed = this.isInOutput = false;
    this.innerHeadBytes = this.arrival = 0;
    this.target = TARGET.SUBSCRIBERS;
    this.group = this.origin = null;
    this.isRemote = false;
    this.markAttachment = 0;
    this.waits = this.inserts = this.offers = 0;
    this.deferredInsert = null;
    this.receivers = this.misses = 0;
    this.failure = this.partFailures = this.partMisses = this.slices = this.withheld = null;
    this.encoding?.clear();
    this.cachedCopy = this.cachedPackets = this.payloadHash = this.mayBeStatus = null;
  }

  /** Returns `arrival`. A message must get it when it begins to wait, and its copies keep it. */
  numberArrival(): number {
    return (this.arrival ||= ++arrivals);
  }

  /** Returns a copy for queues, so that a queued message never keeps a whole receive buffer alive. */
  compactCopy(): Publication {
    if (this.cachedCopy !== null) return this.cachedCopy;
    const copy = new Publication();
    copy.copyCompactly(this, this.topic?.topicBytes);
    copy.arrival = this.numberArrival();
    return (this.cachedCopy = copy.cachedCopy = copy);
  }

  /** Returns the copy of the packets that queues share. The caller must hold it. */
  packetCopy(prefersV5: boolean): PacketCopy {
    if (this.cachedPackets?.isReleased !== false) this.cachedPackets = new PacketCopy(this, prefersV5);
    return this.cachedPackets;
  }

  /** Returns a copy of a message or a batch that keeps its topic, and outlasts the refilling of this object. */
  copyForLater(): Publication {
    const copy = new Publication();
    copy.copyCompactly(this, this.topic!.topicBytes);
    copy.topic = this.topic;
    copy.deduplicationId = this.deduplicationId;
    return copy;
  }

  /** Returns a new publication with the same content and no routing state. */
  cloneForRepublish(): Publication {
    const copy = new Publication();
    copy.share(this);
    return copy;
  }

  /** Creates a publication from a frame or record. The bytes are copied, because they lie in a ring. */
  static of(message: Message): Publication {
    const publication = new Publication();
    publication.copyMessage(message);
    return publication;
  }

  /** Reads a Message from a frame, and copies it in one piece. */
  static read(reader: ByteReader): Publication {
    HEAD.read(reader);
    return Publication.copied(reader.bytes, HEAD);
  }

  /** Copies the message that `head` has found in `bytes`. */
  static copied(bytes: Uint8Array, head: MessageHead): Publication {
    const publication = new Publication();
    publication.copyEncoded(bytes, head);
    return publication;
  }

  /** Creates a publication from a message in `bytes`, which must never change. It lies `shift` behind the offsets of `head`. */
  static within(bytes: Buffer, head: MessageHead, shift = 0): Publication {
    const publication = new Publication();
    publication.locate(bytes, head, shift);
    return publication;
  }
}

function replaces(failure: Failure, earlier: Failure | null): boolean {
  if (earlier === null || failure.reasonCode === null) return true;
  return failure.reasonString !== null && earlier.status === STATUS.FULL && !earlier.isTemporary;
}
