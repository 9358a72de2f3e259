import type { InsertTarget } from '../../../common/contract/inbox-messages.js';
import type { EncodedSpans } from '../../../common/contract/spans.js';
import type { Publication } from './publication.js';
import type { Subscription } from './subscription.js';
import type { Tenant } from './tenant.js';

/** A connected session, as far as routing and dispatching need to know it. */
export interface Subscriber {
  readonly tenant: Tenant;
  readonly clientId: string;
  /** Null for a transient session. A persistent one gets QoS 1 and 2 only from its queue in the store. */
  readonly storedQueue: StoredQueue | null;
  /** Null if the subscriptions deliver every topic that they match. */
  readonly readAcl: ReadRights | null;

  /**
   * Takes a message for an ordinary subscription. `isOwn` says that the subscriber has published it. Returns false if a
   * full queue has dropped it.
   */
  deliver(publication: Publication, subscription: Subscription, isOwn: boolean): boolean;
  /** Takes a batch in one piece. Returns false if its messages must be delivered one by one. */
  deliverBatch(batch: Publication, subscription: Subscription, isOwn: boolean): boolean;
  /** Takes a message for which its shared group has chosen it, or a batch of at most `sharedBatchMax` messages. */
  deliverShared(publication: Publication, member: Subscription): SharedDelivery;

  /** Returns how many QoS 1 or 2 messages of a shared group fit into the window, or all of it if it is full. */
  sharedBatchMax(member: Subscription): number;
  /** Returns whether a message of a shared group could be sent at this QoS without waiting. */
  hasCapacity(qos: number): boolean;
  /** Returns whether a message could wait, and leave half of the queue's limits to new messages. */
  hasSpareCapacity(costBytes: number): boolean;
  /** Returns whether the queue in memory is empty, or has spare capacity and fewer than `bytesMax`. */
  hasShortQueue(bytesMax: number): boolean;
}

/**
 * A member has dealt with a message, has dropped it because its queue is full, or needs it inserted into its stored queue.
 * It may also need the messages of a batch one by one.
 */
export type SharedDelivery = 'done' | 'full' | 'store' | 'singly';

/** Counts the messages of shared groups that are on their way into a stored queue, because they take up its capacity. */
export interface StoredQueue {
  /** The number of messages whose insert this thread has not finished. */
  pendingShared: number;
  /** Counts a message that another thread will insert. */
  expectNamed(): void;
}

/** The share of a subscription's topics that its client may read. */
export type ReadExtent = 'all' | 'some' | 'none';

/** Decides which topics a subscriber may read. */
export interface ReadRights {
  extentOf(filter: string): ReadExtent;
  /** Returns whether a subscription delivers a topic that it matches. */
  allows(subscription: Subscription, topic: string): boolean;
  /** Tells the traces that a subscription matches a topic which it does not deliver. */
  reportDenied(subscription: Subscription, topic: Buffer): void;
}

/** A persistent session that is addressed by name for one of its subscriptions, regardless of other receivers. */
export interface InboxTarget extends InsertTarget {
  /** The queue of a group member that was chosen for its free capacity, against which the message now counts. */
  readonly storedQueue?: StoredQueue;
  /** The spans that hold the stored members of the group, if one of them is to be drawn. */
  readonly spans?: EncodedSpans;
}
