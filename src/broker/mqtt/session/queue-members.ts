import type { SubscriptionRequest } from '../../codec/codec.js';
import type { Subscription } from '../message/subscription.js';
import type { Session } from './session.js';

/** The filter of each queue, by tenant and name. */
export type QueueFilters = ReadonlyMap<string, ReadonlyMap<string, string>>;

/** Follows the sessions of a shard that has queues. queue/members.ts implements it. */
export interface QueueMembers {
  onConnected(session: Session): void;
  /** Called when a SUBSCRIBE arrives, which may have to wait for earlier messages. */
  onSubscribing(session: Session, requests: readonly SubscriptionRequest[]): void;
  onSubscribed(subscription: Subscription): void;
  onUnsubscribed(subscription: Subscription): void;
  onEnded(session: Session): void;
  /** Returns true if the session takes jobs, or is about to, from the queue whose own session has that client id. */
  isMember(session: Session, clientId: string): boolean;
  /** Returns the number of unacknowledged jobs of a member, or undefined if the subscription takes no jobs. */
  jobsOf(subscription: Subscription): number | undefined;
  /** Returns false if the packet id does not belong to a job. */
  onPuback(session: Session, packetId: number, reasonCode: number): boolean;
}
