/**
 * Logins and rights: the built-in implementations of the hooks `Authenticator` and `Authorizer`. plugin/plugin.ts has the
 * rules that every such hook obeys. The mqtt threads call the hooks through one `Access` for each listener.
 *
 * | files | job |
 * | --- | --- |
 * | chain/login-chain.ts, chain/rights-chain.ts | `auth.login` and `auth.rights`: hooks that consult several sources in order |
 * | credentials.ts, foreign-hashes.ts, io/password.ts, io/scram.ts | password files, stored users and their hashes |
 * | certificate-login.ts | logins by client certificate or pre-shared key |
 * | acl-file.ts, acl.ts | ACL files in mosquitto's format |
 * | chain/topic-rules.ts, chain/stored-rules.ts | rules that come with a login, and rules that the cluster stores |
 * | io/jwt.ts | sources that verify tokens |
 * | io/http-sources.ts, io/postgres-sources.ts | sources that ask a server; they share io/server-sources.ts and io/request-queue.ts |
 * | chain/common-denials.ts | the topics that the rules for all tenants deny to a tenant altogether |
 * | rule-changes.ts | the tenants whose rules have changed recently, so that denied messages raise an alarm |
 * | saved-login.ts, permits.ts | the identity that is stored with a will, so that its rights can be checked when it is due |
 * | io/open-auth.ts, io/chains.ts, io/sources.ts | open the configured sources, and load the plugins |
 *
 * `Grant.link` and the field `links` of a stored chain name sources too. Plugins and stored data depend on
 * these names.
 *
 * - Each mqtt thread opens its own hooks. Helper threads compute the password hashes, and logins wait for them in a
 *   bounded queue (semaphore.ts).
 * - A reload opens new hooks, which share the unchanged sources with the old ones.
 * - A source that changes raises the `version` of its hook. The mqtt thread then checks its clients again
 *   (mqtt/subscriptions/recheck.ts).
 */

import type { Authenticator, Authorizer, Grant, Identity } from '../../common/plugin/plugin.js';

/** The hooks that decide on the clients of one listener. */
export interface Access {
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
  /** The sources that admit clients, each as in `Grant.source`. Hooks that no reload replaces need none. */
  readonly logins?: LoginSources;
  /** True if no source of rights is configured, so that the stored rules decide as soon as there are any. */
  readonly hasOnlyStoredRules?: boolean;
  /** True if a client whose will is denied is admitted without it. */
  readonly dropsDeniedWills?: boolean;
}

/** The stored users, or the users of a password file. */
export interface UserList {
  /** It changes when a user is removed. */
  readonly version: number;
  /** The keys are the logins. It is undefined while the list may be incomplete. */
  readonly logins: ReadonlyMap<string, unknown> | undefined;
}

/** The name of the list of stored users. The owners of sessions are stored with the names of their lists. */
export const STORED_USERS = 'users';

export interface LoginSources {
  readonly all: ReadonlySet<string>;
  /**
   * The source that the keys `passwordFile`, `plugin` and `anonymous` make. It has admitted each client
   * without a grant.
   */
  readonly first: { readonly link: string; readonly source: string };
  /** The source of the clients that `first` admits without a user name. */
  readonly anonymous: string;
  /** True if a client needs no credentials in its CONNECT. */
  readonly admitsAnybody?: boolean;
}

/**
 * Returns the identity with which a client goes on after a reload has replaced the hooks of its listener. Returns
 * undefined if the source that admitted the client is gone or has other settings.
 */
export function identityAfterReload(
  identity: Identity,
  peer: Grant['peer'],
  { logins: before }: Access,
  { logins: now }: Access,
): Identity | undefined {
  if (before === undefined || now === undefined) return identity;
  const grant = identity.grant ?? { ...before.first, peer };
  const isAnonymous = identity.user === '' && grant.source === before.first.source;
  return now.all.has(isAnonymous ? before.anonymous : grant.source) ? { ...identity, grant } : undefined;
}
