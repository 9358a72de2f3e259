import type { ByteReader } from '../../base/bytes.js';
import { REASON } from '../../codec/codec.js';
import type { ConnectionStamp } from '../../contract/fence.js';
import type { InsertTarget } from '../../contract/inbox-messages.js';
import type { Message, MessageHead } from '../../contract/message.js';
import type { Loans, ReceiveMemory } from '../../transport/receive-memory.js';
import type { InsertCall } from '../dispatch/store-calls.js';
import type { FrameReply } from '../publish/frame-reply.js';
import { MessageContent } from './message-content.js';
import type { Topic } from './topic.js';

/**
 * One message inside the shard, from any source: a client's PUBLISH, a will, another shard, the retained store or an
 * inbox. It records where the message goes, and which replies its acknowledgement awaits.
 *
 * A shard refills one `Publication` for each PUBLISH. Only a message that must wait (for its topic's receivers, for
 * durability, or in a queue) keeps the object, and the shard then allocates another.
 */
export class Publication extends MessageContent {
  topic: Topic | null = null;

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
  /** Names the quota or limit that refused the message. Such a message waits for a store, so it is never refilled. */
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
  member: InsertTarget | null = null;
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

  /** The number of queue entries in the `QueueBudget` that hold this object. */
  queueCount = 0;
  /** A compact copy for queues, made once. */
  private cachedCopy: Publication | null = null;

  /**
   * Protects the message's bytes beyond this turn. A loan suffices once the message is dispatched and no shared group
   * can take it later, because then nothing refers to the bytes after it is finished.
   */
  holdIn(memory: ReceiveMemory): void {
    if (this.dispatched && this.waits > 0 && this.topic?.receivers.groups.length === 0)
      this.loan = memory.lend(this.buffer);
    else memory.keep();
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

  /** Records that a quota or a limit has refused the message. */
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

  /** Returns a copy for queues, so that a queued message never keeps a whole receive buffer alive. */
  compactCopy(): Publication {
    if (this.cachedCopy !== null) return this.cachedCopy;
    const copy = new Publication();
    copy.copyCompactly(this, this.topic?.topicBytes);
    return (this.cachedCopy = copy.cachedCopy = copy);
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
    const publication = new Publication();
    publication.copyFrame(reader);
    return publication;
  }

  /** Creates a publication from a message in `bytes`, which must never change. It lies `shift` behind the offsets of `head`. */
  static within(bytes: Buffer, head: MessageHead, shift = 0): Publication {
    const publication = new Publication();
    publication.locate(bytes, head, shift);
    return publication;
  }
}
