import { SHARED_SUBSCRIPTIONS, SUBSCRIPTIONS } from '../../../common/base/metrics.js';
import { encodeOrigin } from '../../../common/contract/origin.js';
import { groupKey, parseFilter } from '../../../common/topic/topic.js';
import { AMOUNT } from '../../tenants/tenants.js';
import { LocalGroup } from '../message/local-group.js';
import { Subscription } from '../message/subscription.js';
import { stateOfTenant } from '../retained/tenant-state.js';
import { type Filter, groupOf, isOrdered } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import { isForQueue } from './queue-subscriptions.js';

/** Enters a session's subscriptions into this shard's index, and removes them. */

/**
 * Puts a subscription into this shard's index, in place of one with the same filter [MQTT-3.8.4-3]. The caller decides what
 * becomes of that one's retained messages.
 */
export function attach(
  session: Session,
  text: string,
  filter: Filter,
  options: number,
  id: number,
): Subscription {
  const { tenant } = session;
  const old = session.subscriptions.get(text);
  session.readAcl?.suspended?.delete(text);
  if (old !== undefined) unlink(session, old);
  else countSubscription(session, 1);
  let group: LocalGroup | null = null;
  if (filter.kind === 'shared') {
    const key = groupKey(filter.group, filter.ordered, filter.filter);
    group = tenant.groups.get(key) ?? new LocalGroup(key, filter.filter, filter.group, filter.ordered);
    tenant.groups.set(key, group);
    session.io.counters.values[SHARED_SUBSCRIPTIONS]! += 1;
  } else if (isForQueue(text)) stateOfTenant(tenant).hadQueueFilter = true;
  const subscription = new Subscription(session, text, options, id === 0 ? null : [id], group, null);
  session.subscriptions.set(subscription);
  // The broker's own sessions neither resume nor repeat a lookup.
  if (subscription.noLocal && session.connection.socket.bridge === undefined)
    session.noLocalOrigin ??= encodeOrigin({ clientId: session.clientId, user: '' });
  session.conflated?.onSubscribed(subscription, old);
  if (group !== null) group.add(subscription);
  else if (old !== undefined) session.router.subscribers.replace(old, subscription);
  else session.router.subscribers.add(subscription);
  return subscription;
}

/** Removes a subscription from the shard's index, and removes its route. Returns false if there was none. */
export function detach(session: Session, text: string): boolean {
  const { tenant, io, sessions } = session;
  const old = session.subscriptions.get(text);
  session.readAcl?.suspended?.delete(text);
  if (old === undefined) return false;
  session.subscriptions.delete(text);
  session.declinedAtMs?.delete(text);
  if (old.group === null) session.repair?.onUnsubscribed(old);
  endRetained(session, old);
  countSubscription(session, -1);
  const filter = parseFilter(text, io.topicLimits) as Filter;
  unlink(session, old);
  if (old.group === null) session.router.subscribers.remove(old);
  session.router.routes.removeSubscription(
    tenant,
    filter.filter,
    groupOf(filter),
    isOrdered(filter),
    session.clientId,
  );
  if (old.group === null) return true;
  session.queue.leaveGroup(old.group);
  sessions.queueMembers?.onUnsubscribed(old);
  return true;
}

/** Ends the lookup of a subscription that is replaced or removed. A stored one outlives its connection, as does its progress. */
export function endRetained(session: Session, subscription: Subscription): void {
  session.retainedFeed?.filters.prune(subscription);
  if (!session.ended) session.storedQueue?.retainedProgress?.forget(subscription.filter);
}

/** Removes a subscription on the broker's initiative, also from the inbox. */
export function drop(session: Session, text: string): void {
  detach(session, text);
  session.queue.dropSubscription(text);
}

/** Ends a subscription that is replaced or removed. The caller takes an ordinary one out of the shard's index. */
function unlink(session: Session, subscription: Subscription): void {
  const { tenant } = session;
  const { group } = subscription;
  session.mayHaveOrphans = true;
  session.readAcl?.setExtent(subscription.filter, 'all');
  if (group === null) return;
  session.io.counters.values[SHARED_SUBSCRIPTIONS]! -= 1;
  group.remove(session);
  if (group.size === 0) tenant.groups.delete(group.key);
}

function countSubscription({ io, queue, connection }: Session, change: number): void {
  io.counters.values[SUBSCRIPTIONS]! += change;
  if (!queue.isStored) connection.account!.add(AMOUNT.SUBSCRIPTIONS, change);
}

/** Only a subscription that is in effect may rely on this, because it gets all later messages live. */
export function mayFindRetained({ router, tenant }: Session, filter: string): boolean {
  return router.retainedPrefixes?.mayMatch(tenant.name, filter) ?? true;
}
