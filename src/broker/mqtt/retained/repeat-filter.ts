import { hashOfMissed, type Missed } from '../../../common/contract/queue-repair.js';
import { ordinarySubscriptionsTo } from '../delivery/read-acl.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import { copiesOf } from '../routing/subscriber-list.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import type { OrderedSession } from './output-order.js';

/** The approximate memory of an entry, without its topic. */
const ENTRY_BYTES = 128;
/** A note this far behind a time rules out all messages of that millisecond. */
const WHOLE_MS = 0.5;

export const bytesOfName = (topic: string): number => ENTRY_BYTES + topic.length;

/**
 * Keeps a lookup by time (owed-topics.ts) from undoing a message without RETAIN, from repeating one of QoS 2, and from sending
 * one that precedes a subscription with Retain Handling 2.
 */
export class RepeatFilter {
  /** True once it is unknown whether the client has got a message that its stored queue has dropped. */
  isUncertain = false;
  private readonly session: OrderedSession;
  private readonly account: MemoryAccount;
  /** The time of each topic's last message that was sent without RETAIN or at QoS 2. */
  private readonly sentMs = new Map<string, number>();
  /** A message up to this time may have been sent at QoS 2, although `sentMs` lacks it. */
  private qos2SentMs: number;
  /** The same for the messages of lookups since this object was made. */
  private foundSentMs = 0;
  /** The messages that the stored queue has dropped, and that no lookup has brought yet. */
  private readonly missed = new Map<string, Missed>();
  private sentBytes = 0;
  private missedBytes = 0;

  constructor(session: OrderedSession, account: MemoryAccount) {
    this.session = session;
    this.account = account;
    this.qos2SentMs = session.storedQueue?.qos2SentMs ?? Number.POSITIVE_INFINITY;
  }

  get bytes(): number {
    return this.sentBytes + this.missedBytes;
  }

  addMissed(topic: string, missed: Missed): void {
    if (!this.missed.has(topic)) this.charge(0, bytesOfName(topic));
    this.missed.set(topic, missed);
  }

  /** Returns whether the client may lack a deletion that the stored queue has dropped, and has nothing newer. */
  lacksDeletion(topic: string, { publishedAtMs, seq }: Missed): boolean {
    const queue = this.session.storedQueue!;
    if (publishedAtMs < (this.sentMs.get(topic) ?? 0)) return false;
    return seq >= queue.nextSeqToSend || queue.deliversDisplaced(seq) !== true;
  }

  /** Must be called for each message that enters the output. `isFound` is true for that of a lookup. */
  onSent(topic: string, publication: Publication, qos: number, isFound: boolean): void {
    const { publishedAtMs } = publication;
    if (isFound && this.missedOf(topic, publication) !== undefined) {
      this.missed.delete(topic);
      this.charge(0, -bytesOfName(topic));
    }
    // A queued message that QoS 0 has overtaken is the client's last one now.
    if (qos > 0 && !isFound && publishedAtMs + WHOLE_MS < (this.sentMs.get(topic) ?? 0))
      this.sentMs.set(topic, publishedAtMs);
    const isState = isFound || publication.retain;
    if (isState && qos < 2) return;
    // Nothing can stand in for the note of a message without RETAIN, so half of the room is kept for those.
    const bytesMax = this.session.connection.policy.limits.connectionBufferBytesMax / (isState ? 2 : 1);
    if (this.note(topic, publishedAtMs + (isFound ? WHOLE_MS : 0), bytesMax) || !isState) return;
    this.qos2SentMs = Math.max(this.qos2SentMs, publishedAtMs);
    if (isFound) this.foundSentMs = Math.max(this.foundSentMs, publishedAtMs);
  }

  /** Returns false if there is no room for the note. */
  private note(topic: string, untilMs: number, bytesMax: number): boolean {
    const earlierMs = this.sentMs.get(topic);
    if (earlierMs === undefined) {
      if (this.sentBytes + bytesOfName(topic) > bytesMax) return false;
      this.charge(bytesOfName(topic), 0);
    }
    this.sentMs.set(topic, Math.max(untilMs, earlierMs ?? 0));
    return true;
  }

  /** Returns whether a subscription may be sent a message that the lookup has found. */
  admits(
    topic: string,
    found: Publication,
    { filter, qos, declinesRetained }: Subscription,
    wasQueued: boolean,
  ): boolean {
    const { publishedAtMs } = found;
    const { declinedAtMs, connection } = this.session;
    const sentMs = this.sentMs.get(topic) ?? 0;
    if (publishedAtMs < Math.max(declinedAtMs?.get(filter) ?? 0, sentMs)) return false;
    const missed = this.missedOf(topic, found);
    // Only the stored queue knows which earlier messages are newer than a subscription of an earlier connection.
    if (declinesRetained && publishedAtMs < connection.connectedAtMs && missed === undefined) return false;
    // The feed has seen what was sent while the message was queued. Within one millisecond the time gives no order.
    if (Math.min(found.qos, qos) < 2 || publishedAtMs > Math.max(sentMs, wasQueued ? 0 : this.qos2SentMs))
      return true;
    if (missed === undefined) return false;
    const isDelivered = this.isDelivered(topic, missed);
    this.isUncertain ||= isDelivered === undefined && sentMs < publishedAtMs;
    return isDelivered === false;
  }

  private missedOf(topic: string, found: Publication): Missed | undefined {
    const missed = this.missed.get(topic);
    if (missed?.publishedAtMs !== found.publishedAtMs) return undefined;
    return missed.hash === hashOfMissed(found.properties, found.buffer, found) ? missed : undefined;
  }

  /** Returns whether the client gets a message that the stored queue has dropped, or undefined if that is unknown. */
  private isDelivered(topic: string, { seq, publishedAtMs, isLookedUp }: Missed): boolean | undefined {
    const { session } = this;
    // The queue may have taken the copy of another subscription.
    if (copiesOf(ordinarySubscriptionsTo(session, topic)).length > 1) return undefined;
    // A message that was published during a lookup is queued twice.
    if (isLookedUp && publishedAtMs >= session.connection.connectedAtMs) return undefined;
    if (seq > 0 && publishedAtMs <= this.foundSentMs) return undefined;
    return seq > 0 && session.storedQueue!.deliversDisplaced(seq);
  }

  /** Frees all memory. */
  forget(): void {
    this.qos2SentMs = this.foundSentMs = Math.max(this.qos2SentMs, this.session.storedQueue?.qos2SentMs ?? 0);
    this.isUncertain ||= this.missed.size > 0;
    this.sentMs.clear();
    this.missed.clear();
    this.charge(-this.sentBytes, -this.missedBytes);
  }

  private charge(sentBytes: number, missedBytes: number): void {
    this.sentBytes += sentBytes;
    this.missedBytes += missedBytes;
    this.account.charge(this.session.tenant.name, sentBytes + missedBytes);
  }
}
