/** Combines the configuration with the chains that are stored in the cluster. The mqtt threads load this file, so it imports no zod. */
import type { Config } from './schema.js';

export const CHAIN_NAMES = ['login', 'rights'] as const;
export type ChainName = (typeof CHAIN_NAMES)[number];

/** A stored chain after its check. One that has a problem has no sources. */
export interface CheckedChain<Name extends ChainName = ChainName> {
  readonly links: Config['auth'][Name];
  readonly anonymous?: boolean | undefined;
  readonly problem?: string | undefined;
}

export type StoredChains = { readonly [Name in ChainName]?: CheckedChain<Name> | undefined };

/** Returns the kinds of the sources that the section `auth` names for a chain, apart from `auth.plugin`. */
export function configuredSources({ auth }: Pick<Config, 'auth'>, name: ChainName): string[] {
  const fileKey = name === 'login' ? 'passwordFile' : 'aclFile';
  return [...(auth[fileKey] === undefined ? [] : [fileKey]), ...auth[name].map(({ kind }) => kind)];
}

/** Returns the configuration with each stored chain for which it names no source. Its own `anonymous` wins too. */
export function withChains(config: Config, { login, rights }: StoredChains): Config {
  const auth = { ...config.auth };
  if (login !== undefined && configuredSources(config, 'login').length === 0) {
    auth.login = login.links;
    if (login.anonymous && !auth.requireLogins) auth.anonymous ??= true;
  }
  if (rights !== undefined && configuredSources(config, 'rights').length === 0) auth.rights = rights.links;
  return { ...config, auth };
}
