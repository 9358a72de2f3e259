import { confirm, failUndecided, whenDecided } from '../auth/async-acl.js';
import { ReadAcl } from '../delivery/read-acl.js';
import type { Subscription } from '../message/subscription.js';
import type { Session } from '../session/session.js';
import { drop } from './attach.js';
import { reportDenied, reportJobsDenied } from './grant.js';
import { decideJobs, groupDenialOf } from './group-rights.js';
import { readsWholeQueue } from './queue-subscriptions.js';

/**
 * Applies a client's present rights to its subscriptions and its queue. A subscription for which a server
 * must be asked stays as it is until the response arrives. A refused one stays and delivers nothing, but is
 * suspended if a new authorizer has refused it, as at the CONNECT of a resumed session.
 */
export function restrictAll(session: Session, policy?: 'suspend-refused'): void {
  const { turns, connection, identity, subscriptions } = session;
  const round = ++session.rightsChanges;
  if (connection.access.permitsAll && session.readAcl === null) return;
  (session.readAcl ??= new ReadAcl(session)).forget();
  for (const text of subscriptions.filters()) {
    const subscription = subscriptions.get(text)!;
    const response = confirm(connection, identity, subscription.group?.filter ?? text, subscription.qos);
    whenDecided(turns, response, decision => {
      if (session.rightsChanges !== round || subscriptions.get(text) !== subscription) return;
      // A subscription must not be dropped because a server is down, and cannot stay unchecked.
      if (decision === null) failUndecided(connection);
      else if (!decision && policy === 'suspend-refused') suspend(session, subscription);
      else restrict(session, subscription, decision);
      if (subscription.group !== null) restrictJobs(session, subscription);
    });
    if (session.ended) return;
  }
}

/**
 * Lets a subscription deliver what the rules allow, or nothing if `Authorizer.decide` has refused it. A
 * shared one that is not allowed as a whole is suspended, because no other member would receive the messages
 * that this one skips. A queue keeps them, so its member stays.
 */
export function restrict(session: Session, subscription: Subscription, isDecided: boolean): void {
  const { filter, group, qos } = subscription;
  const { connection, identity, tenant } = session;
  const { authorizer } = connection.access;
  const isPossible = isDecided && (group === null || groupDenialOf(session, group, qos) === undefined);
  const isWhole = isPossible && authorizer.maySubscribe(identity, group?.filter ?? filter, qos);
  if (isWhole && (session.readAcl?.extentOf(filter) ?? 'all') === 'all') return;
  const readAcl = (session.readAcl ??= new ReadAcl(session));
  if (group === null) {
    readAcl.setExtent(filter, isWhole ? 'all' : isDecided ? 'some' : 'none');
    return session.router.subscribers.recheck(tenant, filter);
  }
  if (isWhole || (isPossible && readsWholeQueue(session, group)))
    return readAcl.setExtent(filter, isWhole ? 'all' : 'some');
  reportDenied(session, filter, group, qos);
  suspend(session, subscription);
}

/** Suspends a subscription that may not take the jobs of its queue. Otherwise it calls `onAllowed`, possibly later. */
export function restrictJobs(session: Session, subscription: Subscription, onAllowed?: () => void): void {
  const { filter, qos } = subscription;
  const { rightsChanges } = session;
  const isGone = () => session.ended || session.subscriptions.get(filter) !== subscription;
  if (isGone()) return;
  whenDecided(session.turns, decideJobs(session, filter, qos), decision => {
    if (isGone()) return;
    if (session.rightsChanges !== rightsChanges) return restrictJobs(session, subscription, onAllowed);
    if (decision === null) return failUndecided(session.connection);
    if (decision) return onAllowed?.();
    reportJobsDenied(session, filter, decision);
    suspend(session, subscription);
  });
}

/** Takes a denied subscription out of effect. Its connection remembers it, because its client is not told. */
export function suspend(session: Session, subscription: Subscription): void {
  const suspended = ((session.readAcl ??= new ReadAcl(session)).suspended ??= new Map());
  drop(session, subscription.filter);
  suspended.set(subscription.filter, subscription);
  if (suspended.size > session.connection.policy.limits.subscriptionsPerSessionMax)
    suspended.delete(suspended.keys().next().value);
}
