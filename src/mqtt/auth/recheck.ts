import type { Authenticator, Authorizer, Identity } from '../../plugin/plugin.js';
import { parseFilter } from '../../topic/topic.js';
import { REASON } from '../codec/packet.js';
import type { Filter } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import { drop } from '../session/subscribe.js';
import { ReadAcl } from './read-acl.js';

/** The versions of the ACL rules and of the users. The object is replaced only when one of them changes. */
export interface AuthVersions {
  readonly rules: number;
  readonly users: number;
}

/** Returns the current versions, or `before` itself if they are unchanged. */
export function currentAuthVersions(
  authorizer: Authorizer,
  authenticator: Authenticator,
  before?: AuthVersions,
): AuthVersions {
  const rules = authorizer.version;
  const users = authenticator.version ?? 0;
  return before?.rules === rules && before.users === users ? before : { rules, users };
}

/** Checks a session again after the rules or users have changed. The client is disconnected if its user was deleted. */
export function recheck(session: Session, now: AuthVersions): void {
  const { shard, identity, authVersions: before } = session;
  const { authorizer, authenticator } = shard;
  session.authVersions = now;
  if (before.users !== now.users && authenticator.isKnown?.(identity) === false)
    return session.connection.fail(
      REASON.notAuthorized,
      'rights',
      'the user no longer exists, or has another password',
    );
  if (before.rules === now.rules || authorizer.changedFor?.(identity, before.rules) === false) return;
  recheckSubscriptions(session);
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
  if (!session.shard.permitsAll) recheckSubscriptions(session);
}

/**
 * Gives the session a `ReadAcl` if a subscription is wider than its permissions. A shared subscription that is too wide
 * is removed, because no other member would receive the messages that this one skips.
 */
export function recheckSubscriptions(session: Session): void {
  const { shard, identity, subscriptions, tenant, router } = session;
  const wasRestricted = session.readAcl !== null;
  const ordinary: string[] = [];
  let isRestricted = false;
  for (const text of subscriptions.filters()) {
    const filter = parseFilter(text, shard.topicLimits) as Filter;
    const isWider = !shard.authorizer.maySubscribe(identity, filter.filter, subscriptions.get(text)!.qos);
    isRestricted ||= isWider;
    if (filter.kind !== 'shared') ordinary.push(filter.filter);
    else if (isWider) drop(session, text);
  }
  session.readAcl = isRestricted ? new ReadAcl(session) : null;
  if (isRestricted || wasRestricted) for (const filter of ordinary) router.invalidateLocals(tenant, filter);
}
