import type { Authenticator, Authorizer, Identity } from '../../plugin/plugin.js';
import { parseFilter } from '../../topic/topic.js';
import { REASON } from '../codec/packet.js';
import type { Filter } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import { drop } from '../session/subscribe.js';
import { ReadAcl } from './read-acl.js';

/** Rules and users as they were at some time. The same object as long as neither has changed. */
export interface Rights {
  readonly rules: number;
  readonly users: number;
}

/** Now, in place of `before`. */
export function rightsNow(authorizer: Authorizer, authenticator: Authenticator, before?: Rights): Rights {
  const rules = authorizer.version;
  const users = authenticator.version ?? 0;
  return before?.rules === rules && before.users === users ? before : { rules, users };
}

/** Rules or users have changed since the session was last looked at. */
export function recheck(session: Session, now: Rights): void {
  const { shard, identity, rights: before } = session;
  const { authorizer, authenticator } = shard;
  session.rights = now;
  if (before.users !== now.users && authenticator.isKnown?.(identity) === false)
    return session.connection.fail(REASON.notAuthorized, 'rights', 'the user is gone');
  if (before.rules === now.rules || authorizer.changedFor?.(identity, before.rules) === false) return;
  narrow(session);
}

/** The same user with other attributes: permissions may differ. */
export function reidentify(session: Session, identity: Identity): void {
  session.identity = identity;
  session.publishAcl?.forget();
  if (!session.shard.permitsAll) narrow(session);
}

/**
 * Finds out whether the session may read all that it is subscribed to. A shared subscription that is wider than the rights
 * ends: what this member left out, no other would get.
 */
export function narrow(session: Session): void {
  const { shard, identity, subscriptions, tenant, router } = session;
  const wasNarrow = session.reads !== null;
  const ordinary: string[] = [];
  let isNarrow = false;
  for (const text of subscriptions.filters()) {
    const filter = parseFilter(text, shard.topicLimits) as Filter;
    const isWider = !shard.authorizer.maySubscribe(identity, filter.filter, subscriptions.get(text)!.qos);
    isNarrow ||= isWider;
    if (filter.kind !== 'shared') ordinary.push(filter.filter);
    else if (isWider) drop(session, text);
  }
  session.reads = isNarrow ? new ReadAcl(session) : null;
  if (isNarrow || wasNarrow) for (const filter of ordinary) router.invalidateLocals(tenant, filter);
}
