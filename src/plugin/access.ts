import type { Authenticator, Authorizer, Grant, Identity } from './plugin.js';

/** The hooks that decide on the clients of one listener. */
export interface Access {
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
  /** The sources that admit clients, each as in `Grant.source`. Hooks that no reload replaces need none. */
  readonly logins?: LoginSources;
}

export interface LoginSources {
  readonly all: ReadonlySet<string>;
  /** The source that the keys `passwordFile`, `plugin` and `anonymous` make, with its name for the log. */
  readonly single: { readonly link: string; readonly source: string };
  /** The source of the clients that `single` admits without a user name. */
  readonly anonymous: string;
  /** True if the hooks are chains, which need a `Grant` in each identity. */
  readonly areChains: boolean;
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
  const { source } = identity.grant ?? before.single;
  const isAnonymous = identity.user === '' && source === before.single.source;
  if (!now.all.has(isAnonymous ? before.anonymous : source)) return undefined;
  return identity.grant !== undefined || !now.areChains
    ? identity
    : { ...identity, grant: { ...before.single, peer } };
}
