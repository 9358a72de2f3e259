import { confirm, type Decision, failUndecided, whenDecided } from '../auth/async-acl.js';
import type { Publication } from '../message/publication.js';
import type { ReadExtent, ReadRights } from '../message/subscriber.js';
import type { Subscription } from '../message/subscription.js';
import { mayReceive } from '../policy/read-rights.js';
import type { QueueOwner } from './session-queue.js';

/** The most decisions that one session caches. */
const DECISIONS_MAX = 1024; // @tiny 1 4

/** A message in a session's queue. It does not record the subscription that has queued it. */
export interface QueuedCopy {
  readonly publication: Publication;
  readonly qos: number;
  readonly ids: readonly number[] | null;
  readonly isShared: boolean;
  /** The sequence number in the inbox, or 0 in the queue of a transient session. */
  readonly seq: number;
}

/**
 * Decides what a client may read. A session has a `ReadAcl` only if it may meet a forbidden message: it was resumed, its
 * rights have changed, or the authorizer has accepted a filter that is wider than the permissions.
 *
 * A subscription that is allowed as a whole delivers everything. Any other is checked for each topic, with its own
 * filter and QoS, because rules and servers may depend on both. For live messages that happens when a topic's receivers
 * are resolved, so it adds no cost per message.
 *
 * A queued message is checked when it is sent, also as a redelivery. If no subscription matches it any more, it is sent
 * only if the client could subscribe to its topic.
 */
export class ReadAcl implements ReadRights {
  /** The denied subscriptions that are out of effect, by filter (subscriptions/restrict.ts). */
  suspended: Map<string, Subscription> | null = null;
  private readonly session: QueueOwner;
  /** The inbox's messages below this sequence number were queued before this connection began. */
  private readonly firstOwnSeq: number;
  /** The subscriptions that are not allowed as a whole, by filter. Null while there are none. */
  private restricted: Map<string, ReadExtent> | null = null;
  /** The decisions by QoS, filter and topic. An undefined value stands for a question that is still open. */
  private known: Map<string, boolean | undefined> | null = null;

  constructor(session: QueueOwner, firstOwnSeq = 0) {
    this.session = session;
    this.firstOwnSeq = firstOwnSeq;
  }

  extentOf(filter: string): ReadExtent {
    return this.restricted?.get(filter) ?? 'all';
  }

  setExtent(filter: string, extent: ReadExtent): void {
    if (extent !== 'all') {
      (this.restricted ??= new Map()).set(filter, extent);
      this.forget();
    } else if (this.restricted?.delete(filter) && this.restricted.size === 0) this.restricted = null;
  }

  /** Clears the cache, because the client's rights may have changed. */
  forget(): void {
    this.known = null;
  }

  /** Returns whether one of the session's subscriptions delivers a topic that it matches. */
  allows({ filter, group, qos }: Subscription, topic: string): boolean {
    const extent = this.extentOf(filter);
    if (extent !== 'some') return extent === 'all';
    const key = `${qos}${filter}\0${topic}`;
    const known = this.known?.get(key);
    if (known !== undefined) return known;
    const { connection, identity } = this.session;
    const isAllowed = mayReceive(connection.access.authorizer, identity, topic, group?.filter ?? filter, qos);
    this.remember(key, isAllowed);
    return isAllowed;
  }

  reportDenied(subscription: Subscription, topic: Buffer): void {
    this.session.hooks.monitor?.readDenied(this.session, subscription, topic);
  }

  /** Returns true if the queued message with this sequence number may be sent whatever its topic is. */
  allowsAny(seq: number): boolean {
    return this.restricted === null && seq >= this.firstOwnSeq && !this.session.mayHaveOrphans;
  }

  /**
   * Returns whether a queued message may be sent. Returns undefined while the authorizer is being asked, and resumes
   * the session's queues when it has answered.
   */
  allowsQueued(copy: QueuedCopy): boolean | undefined {
    const { session } = this;
    if (this.allowsAny(copy.seq)) return true;
    const topic = copy.publication.topicBytes.toString('utf8');
    const matching = subscriptionsTo(session, topic);
    const causes = causesOf(copy, matching);
    const allows = (subscription: Subscription) => this.allows(subscription, topic);
    if (causes.length > 0) return causes.some(allows);
    return matching.some(allows) || this.allowsTopic(topic, copy.qos);
  }

  private allowsTopic(topic: string, qos: number): boolean | undefined {
    const key = `${qos}\0${topic}`;
    if (this.known?.has(key)) return this.known.get(key);
    const { session } = this;
    const { connection, identity, turns } = session;
    const known = this.remember(key, undefined);
    const settle = (decision: Decision) => {
      if (decision === null) failUndecided(connection);
      else known.set(key, decision && connection.access.authorizer.maySubscribe(identity, topic, qos));
    };
    const response = confirm(connection, identity, topic, qos);
    if (typeof response === 'boolean') settle(response);
    else
      whenDecided(turns, Promise.resolve(response), decision => {
        if (!session.ended) settle(decision);
        session.queue.resume();
      });
    return known.get(key);
  }

  private remember(key: string, isAllowed: boolean | undefined): Map<string, boolean | undefined> {
    if (this.known === null || this.known.size >= DECISIONS_MAX) this.known = new Map();
    return this.known.set(key, isAllowed);
  }
}

/** Returns the subscriptions of a session that match a topic. */
export function subscriptionsTo({ subscriptions }: QueueOwner, topic: string): Subscription[] {
  return subscriptions.matching(topic);
}

/** Returns those that are not shared. */
export function ordinarySubscriptionsTo({ subscriptions }: QueueOwner, topic: string): Subscription[] {
  return subscriptions.matching(topic).filter(({ group }) => group === null);
}

/** Returns those of the matching subscriptions that would queue such a copy. */
function causesOf({ ids, isShared, qos }: QueuedCopy, matching: readonly Subscription[]): Subscription[] {
  const queuing = matching.filter(one => (one.qos > 0 || qos === 0) && (one.group !== null) === isShared);
  const own = queuing.filter(one => one.hasOwnCopy && ids?.includes(one.ids![0]!));
  return own.length > 0 ? own : queuing.filter(({ hasOwnCopy }) => !hasOwnCopy);
}

/** Counts a queued or retained message that a client does not get, because it may not read the topic. */
export function countDenied({ drops, connection }: QueueOwner, publication: Publication): void {
  drops.drop('read_denied', publication, connection);
}
