import { identityAfterReload } from '../../auth/auth.js';
import { REASON } from '../../codec/codec.js';
import type { Identity } from '../../plugin/plugin.js';
import { confirm, failUndecided, whenDecided } from '../auth/async-acl.js';
import type { AuthVersions } from '../connection/listener-access.js';
import { ReadAcl } from '../delivery/read-acl.js';
import type { Subscription } from '../message/subscription.js';
import type { Session } from '../session/session.js';
import { drop } from './attach.js';
import { readsWholeQueue } from './queue-subscriptions.js';

/**
 * Checks a session again after its listener's rules, users or hooks have changed. The client is disconnected if its
 * login is no longer valid.
 */
export function recheck(session: Session, now: AuthVersions): void {
  const { authVersions: before } = session;
  const { authorizer, authenticator } = now.hooks;
  const isReloaded = before.hooks !== now.hooks;
  session.authVersions = now;
  if (isReloaded && !keepLogin(session, before, now))
    return disconnect(session, 'the source of the login is no longer configured');
  const { identity } = session;
  if ((isReloaded || before.users !== now.users) && authenticator.isKnown?.(identity) === false)
    return disconnect(session, 'the user no longer exists, or has another password');
  if (before.hooks.authorizer !== authorizer) recheckRights(session, 'drop-refused');
  else if (before.rules !== now.rules && authorizer.changedFor?.(identity, before.rules) !== false)
    recheckRights(session);
}

function disconnect({ connection }: Session, reason: string): void {
  connection.fail(REASON.notAuthorized, 'rights', reason);
}

function keepLogin(session: Session, before: AuthVersions, now: AuthVersions): boolean {
  const { remoteAddress, certificate } = session.connection.socket;
  const client = { remoteAddress, commonName: certificate?.commonName ?? '' };
  const identity = identityAfterReload(session.identity, client, before.hooks, now.hooks);
  if (identity !== undefined) session.identity = identity;
  return identity !== undefined;
}

/**
 * Applies a client's present rights to its subscriptions and its queue. A subscription for which a server must be asked
 * stays as it is until the response arrives. A refused one is kept, because the next change may allow it again, unless a
 * new authorizer has refused it, as at the CONNECT of a resumed session.
 */
export function recheckRights(session: Session, policy?: 'drop-refused'): void {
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
      else if (!decision && policy === 'drop-refused') drop(session, text);
      else restrict(session, subscription, decision);
    });
    if (session.ended) return;
  }
}

/**
 * Lets a subscription deliver what the rules allow, or nothing if `Authorizer.decide` has refused it. A shared one that
 * is not allowed as a whole is removed, because no other member would receive the messages that this one skips. A queue
 * keeps them, so its member stays.
 */
export function restrict(session: Session, { filter, group, qos }: Subscription, isDecided: boolean): void {
  const { io, connection, identity, tenant } = session;
  const { authorizer } = connection.access;
  const isWhole = isDecided && authorizer.maySubscribe(identity, group?.filter ?? filter, qos);
  if (isWhole && (session.readAcl?.extentOf(filter) ?? 'all') === 'all') return;
  const readAcl = (session.readAcl ??= new ReadAcl(session));
  if (group === null) {
    readAcl.setExtent(filter, isWhole ? 'all' : isDecided ? 'some' : 'none');
    return session.router.subscribers.recheck(tenant, filter);
  }
  if (isWhole || (isDecided && readsWholeQueue(session, group)))
    return readAcl.setExtent(filter, isWhole ? 'all' : 'some');
  io.clientLog.denied(connection, tenant.name, 'subscribe', filter, () =>
    authorizer.explain?.(identity, group.filter, 'subscribe', qos),
  );
  drop(session, filter);
}

/** Disconnects a client whose login has expired, and returns whether it has. */
export function closeIfExpired({ identity: { grant }, turns, connection }: Session): boolean {
  if (grant?.expiresAtMs === undefined || turns.wallMs() < grant.expiresAtMs) return false;
  connection.fail(REASON.notAuthorized, 'rights', 'the login has expired');
  return true;
}

/** Gives a session a new identity of the same user, whose other attributes may grant other permissions. */
export function reidentify(session: Session, identity: Identity): void {
  session.identity = identity;
  session.publishAcl?.forget();
  recheckRights(session);
}
