import type { Authenticator, Authorizer, Grant, Identity } from '../plugin/plugin.js';

/** The hooks that decide on the clients of one listener. */
export interface Access {
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
  /** The sources that admit clients, each as in `Grant.source`. Hooks that no reload replaces need none. */
  readonly logins?: LoginSources;
}

export interface LoginSources {
  readonly all: ReadonlySet<string>;
  /** The link that the keys `passwordFile`, `plugin` and `anonymous` make. It has admitted each client without a grant. */
  readonly first: { readonly link: string; readonly source: string };
  /** The source of the clients that `first` admits without a user name. */
  readonly anonymous: string;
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
