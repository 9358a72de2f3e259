import type { Identity } from '../../../common/plugin/plugin.js';
import { identityAfterReload } from '../../auth/auth.js';
import { REASON } from '../../codec/codec.js';
import type { AuthVersions } from '../connection/listener-access.js';
import type { Session } from '../session/session.js';
import { Reinstating } from './reinstate.js';
import { restrictAll } from './restrict.js';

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
    return disconnect(session, reasonForNewLogin(session, before));
  const { identity } = session;
  if ((isReloaded || before.users !== now.users) && authenticator.isKnown?.(identity) === false)
    return disconnect(session, 'the user no longer exists, or has another password');
  if (before.hooks.authorizer !== authorizer) recheckRights(session, 'suspend-refused');
  else if (before.rules !== now.rules && authorizer.changedFor?.(identity, before.rules) !== false)
    recheckRights(session);
}

function reasonForNewLogin({ identity }: Session, { hooks }: AuthVersions): string {
  const admittedBy = identity.grant?.link ?? hooks.logins!.first.link;
  return admittedBy.endsWith('.anonymous')
    ? 'logins are required now, and the client was admitted without one'
    : 'the source of the login is no longer configured';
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

/** Applies a client's present rights to its subscriptions, including the suspended ones. */
export function recheckRights(session: Session, policy?: 'suspend-refused'): void {
  const suspended = [...(session.readAcl?.suspended?.values() ?? [])];
  restrictAll(session, policy);
  for (const subscription of suspended)
    if (!session.ended && !session.connection.readAhead?.hasLeft)
      session.onControl(new Reinstating(session, subscription));
}

/** Disconnects a client whose login has expired, and returns whether it has. */
export function closeIfExpired({ identity: { grant }, turns, connection }: Session): boolean {
  if (grant?.expiresAtMs === undefined || turns.dateMs() < grant.expiresAtMs) return false;
  connection.fail(REASON.notAuthorized, 'rights', 'the login has expired');
  return true;
}

/** Gives a session a new identity of the same user, whose other attributes may grant other permissions. */
export function reidentify(session: Session, identity: Identity): void {
  session.identity = identity;
  session.publishAcl?.forget();
  recheckRights(session);
}
