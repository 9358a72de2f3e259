import { identityAfterReload } from '../../plugin/access.js';
import type { Identity } from '../../plugin/plugin.js';
import { parseFilter } from '../../topic/topic.js';
import { REASON } from '../codec/packet.js';
import type { Filter } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import { drop } from '../session/subscribe.js';
import { decide, decideFilters, whenDecided } from './async-acl.js';
import type { AuthVersions } from './listener-access.js';
import { ReadAcl } from './read-acl.js';

/**
 * Checks a session again after its listener's rules, users or hooks have changed. The client is disconnected if its
 * login is no longer valid.
 */
export function recheck(session: Session, now: AuthVersions): void {
  const { authVersions: before, connection } = session;
  const { authorizer, authenticator } = now.hooks;
  const isReloaded = before.hooks !== now.hooks;
  session.authVersions = now;
  if (isReloaded && !keepLogin(session, before, now))
    return disconnect(session, 'the source of the login is no longer configured');
  const { identity } = session;
  if ((isReloaded || before.users !== now.users) && authenticator.isKnown?.(identity) === false)
    return disconnect(session, 'the user no longer exists, or has another password');
  if (before.hooks.authorizer !== authorizer) {
    if (connection.access.hasAsyncAcl) decideAgain(session);
    else recheckRights(session);
  } else if (before.rules !== now.rules && authorizer.changedFor?.(identity, before.rules) !== false)
    recheckRights(session);
}

function disconnect(session: Session, why: string): void {
  withdrawForbiddenWill(session);
  session.connection.fail(REASON.notAuthorized, 'rights', why);
}

function keepLogin(session: Session, before: AuthVersions, now: AuthVersions): boolean {
  const { remoteAddress, certificate } = session.connection.remote;
  const peer = { remoteAddress, commonName: certificate?.commonName ?? '' };
  const identity = identityAfterReload(session.identity, peer, before.hooks, now.hooks);
  if (identity !== undefined) session.identity = identity;
  return identity !== undefined;
}

/** Asks a new authorizer about the session's filters and will, as at the CONNECT of a resumed session. */
function decideAgain(session: Session): void {
  const { shard, connection, identity, subscriptions, will } = session;
  const { authorizer } = connection.access;
  const requests = Array.from(subscriptions.filters(), filter => ({
    filter,
    qos: subscriptions.get(filter)!.qos,
  }));
  const answers = Promise.all([
    decideFilters(connection, identity, requests),
    will === null || decide(connection, identity, 'publish', will.topic, will.qos, will.retain),
  ]);
  whenDecided(shard, answers, ([filters, mayKeepWill]) => {
    if (session.ended || connection.access.authorizer !== authorizer) return;
    if (mayKeepWill === false) session.will = null;
    // A subscription must not be dropped because a server is down, and cannot stay unchecked.
    if (mayKeepWill === null || filters.includes(null))
      return connection.fail(
        REASON.implementationSpecificError,
        '4.13',
        'the rights cannot be checked now',
        'drop-will',
      );
    for (const [at, { filter }] of requests.entries())
      if (filters[at] === false && subscriptions.get(filter) !== undefined) drop(session, filter);
    recheckRights(session);
  });
}

function recheckRights(session: Session): void {
  withdrawForbiddenWill(session);
  recheckSubscriptions(session);
}

/** A session without a will discards the stored copy when its connection ends. */
function withdrawForbiddenWill(session: Session): void {
  const { will, identity, connection } = session;
  if (will !== null && !connection.access.authorizer.mayPublish(identity, will.topic, will.qos, will.retain))
    session.will = null;
}

/** Disconnects a client whose login has expired, and returns whether it has. */
export function closeIfExpired({ identity: { grant }, shard, connection }: Session): boolean {
  if (grant?.expiresAtMs === undefined || shard.wallMs() < grant.expiresAtMs) return false;
  connection.fail(REASON.notAuthorized, 'rights', 'the login has expired');
  return true;
}

/** Gives a session a new identity of the same user, whose other attributes may grant other permissions. */
export function reidentify(session: Session, identity: Identity): void {
  session.identity = identity;
  session.publishAcl?.forget();
  if (!session.connection.access.permitsAll) recheckRights(session);
}

/**
 * Gives the session a `ReadAcl` if a subscription is wider than its permissions. A shared subscription that is too wide
 * is removed, because no other member would receive the messages that this one skips.
 */
export function recheckSubscriptions(session: Session): void {
  const { shard, identity, subscriptions, tenant, router } = session;
  const { authorizer } = session.connection.access;
  const wasRestricted = session.readAcl !== null;
  const ordinary: string[] = [];
  let isRestricted = false;
  for (const text of subscriptions.filters()) {
    const filter = parseFilter(text, shard.topicLimits) as Filter;
    const isWider = !authorizer.maySubscribe(identity, filter.filter, subscriptions.get(text)!.qos);
    isRestricted ||= isWider;
    if (filter.kind !== 'shared') ordinary.push(filter.filter);
    else if (isWider) drop(session, text);
  }
  session.readAcl = isRestricted ? new ReadAcl(session) : null;
  if (isRestricted || wasRestricted) for (const filter of ordinary) router.invalidateLocals(tenant, filter);
}
