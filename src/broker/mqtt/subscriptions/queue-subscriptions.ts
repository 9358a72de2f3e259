/**
 * The part of queues (queue/queue.ts) that a session needs. A member of a queue is a member of the shared group of its
 * name, and `$queue/NAME` is short for `$share/NAME/FILTER`, so it is stored, listed and checked like any other.
 */

import { covers, overlaps, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import type { SubscriptionRequest } from '../../codec/codec.js';
import type { Subscription } from '../message/subscription.js';
import type { Session } from '../session/session.js';

export const QUEUE_PREFIX = '$queue/';
export const NO_SUCH_QUEUE = 'there is no queue of this name';
export const NO_QUEUES =
  'there are no queues, so the filter is an ordinary one; declare the queue, or subscribe to $share/GROUP/FILTER';

export interface SharedFilter {
  readonly group: string;
  readonly ordered: boolean;
  readonly filter: string;
}

export function isForQueue(filter: string): boolean {
  return filter.startsWith(QUEUE_PREFIX);
}

export function queueFilterOf({ sessions, tenant }: Session, name: string): string | undefined {
  return sessions.queues?.get(tenant.name)?.get(name);
}

/** Returns the filter of the queue whose jobs a shared subscription takes, if there is one. */
export function queueOfGroup(session: Session, { group, ordered, filter }: SharedFilter): string | undefined {
  const whole = ordered ? undefined : queueFilterOf(session, group);
  return whole !== undefined && overlaps(whole, filter) ? whole : undefined;
}

/** Returns the shared subscription for which `$queue/NAME` or `$queue/NAME/FILTER` stands, or the reason why there is none. */
export function expand(session: Session, text: string): { readonly filter: string } | string {
  const [name = '', ...levels] = text.slice(QUEUE_PREFIX.length).split('/');
  const whole = queueFilterOf(session, name);
  if (whole === undefined) return NO_SUCH_QUEUE;
  const isValid = parseFilter(text, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid';
  if (isValid && (levels.length === 0 || covers(levels, whole.split('/'))))
    return { filter: `$share/${name}/${whole}` };
  if (isValid && covers(whole.split('/'), levels)) return { filter: `$share/${name}/${levels.join('/')}` };
  return "the filter is not a part of the queue's filter";
}

/**
 * Returns a request as it is granted in a tenant that has queues, or the reason for its refusal. A member gets QoS 1 at
 * most, because a QoS 2 message must not go to a second member [MQTT-4.8.2-5].
 */
export function resolveRequest(session: Session, request: SubscriptionRequest): SubscriptionRequest | string {
  const expanded = isForQueue(request.filter) ? expand(session, request.filter) : request;
  if (typeof expanded === 'string') return expanded;
  const parsed = parseFilter(expanded.filter, PROTOCOL_TOPIC_LIMITS);
  if (parsed.kind !== 'shared' || queueOfGroup(session, parsed) === undefined) return request;
  return { ...request, filter: expanded.filter, noLocal: false, qos: request.qos === 0 ? 0 : 1 };
}

/** Returns the subscription that an UNSUBSCRIBE means, also if its queue has since been changed or deleted. */
export function subscribedText(session: Session, text: string): string {
  if (
    session.sessions.queueMembers === null ||
    !isForQueue(text) ||
    session.subscriptions.get(text) !== undefined
  )
    return text;
  const expanded = expand(session, text);
  if (typeof expanded !== 'string' && session.subscriptions.get(expanded.filter) !== undefined)
    return expanded.filter;
  const shared = `$share/${text.slice(QUEUE_PREFIX.length)}`;
  const isMeant = ({ filter, group }: Subscription) =>
    filter === shared || (group !== null && filter === `${shared}/${group.filter}`);
  const suspended = session.readAcl?.suspended;
  if (typeof expanded !== 'string' && suspended?.has(expanded.filter)) return expanded.filter;
  return (
    [...session.subscriptions.where(isMeant), ...(suspended?.values() ?? [])].find(isMeant)?.filter ?? text
  );
}

/**
 * Returns true if a shared subscription reads a whole queue. Its client need not be allowed to read all of the filter,
 * because the queue checks each job and keeps it for another member.
 */
export function readsWholeQueue(session: Session, { group, ordered, filter }: SharedFilter): boolean {
  return !ordered && queueFilterOf(session, group) === filter;
}

/** Returns true if a client that may not read all jobs of a queue may join it all the same. */
export function mayJoin({ connection, identity }: Session, name: string, qos: number): boolean {
  const { authorizer } = connection.access;
  return authorizer.takesWider === true || authorizer.maySubscribe(identity, QUEUE_PREFIX + name, qos);
}
