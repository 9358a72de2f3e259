import type { z } from 'zod';
import type { namedListener } from './listener-schema.js';
import type { Config } from './schema.js';
import { type ChainName, configuredSources } from './stored-chains.js';

/** Lists the configured listeners, and works out the access settings of each. */

type Declared = z.infer<typeof namedListener>;

export type ListenerKind = Declared['kind'];

/** The listeners that exist without being declared. Each has the name of its kind. */
export const STANDARD_LISTENERS = ['tcp', 'tls', 'ws', 'wss'] as const;

export type ListenerSettings = Declared & { readonly name: string };

export type TlsListenerSettings = Extract<ListenerSettings, { kind: 'tls' | 'wss' }>;

/** The keys of `auth` as they apply to one listener. */
export type ListenerAuth = Omit<Config['auth'], 'staleRecords' | 'requireLogins'> & {
  readonly tenant: string | undefined;
  readonly requiresCertificates: boolean;
  /** The section that names the sources of logins: `auth`, or `listeners.NAME.auth`. */
  readonly loginSection: string;
  /** The section that names the sources of access rules. */
  readonly rightsSection: string;
};

/** Returns the enabled listeners, the standard ones first. */
export function listenersOf({ listeners }: Pick<Config, 'listeners'>): ListenerSettings[] {
  return Object.entries(listeners)
    .filter(([, { enabled }]) => enabled)
    .map(([name, settings]) => ({ ...settings, name }));
}

export function isTls(listener: ListenerSettings): listener is TlsListenerSettings {
  return listener.kind === 'tls' || listener.kind === 'wss';
}

/** Returns the addresses of the proxies that may name a client's certificate. */
export function proxiesOf(listener: ListenerSettings): readonly string[] {
  return listener.kind === 'unix' ? [] : listener.proxyCertificatesFrom;
}

/** Returns whether some clients of a listener can prove a name by a certificate or a pre-shared key. */
export function takesCertificates(listener: ListenerSettings): boolean {
  const isRequested =
    isTls(listener) && (listener.clientCertificate !== 'off' || listener.pskFile !== undefined);
  return isRequested || proxiesOf(listener).length > 0;
}

/** Returns whether no client can finish the handshake without a certificate or a pre-shared key. */
export function requiresCertificates(listener: ListenerSettings): boolean {
  if (!isTls(listener)) return false;
  const hasOnlyKeys = listener.pskFile !== undefined && listener.certFile === undefined;
  return hasOnlyKeys || listener.clientCertificate === 'required';
}

/**
 * Returns the access settings of a listener. Its own sources of logins replace all those of `auth`, and so do its
 * sources of rules. A listener with its own logins never inherits `anonymous`.
 */
export function authOf({ auth }: Pick<Config, 'auth'>, listener: ListenerSettings): ListenerAuth {
  const { anonymous, passwordFile, login, certificateLogin, aclFile, rights, widerSubscriptions } =
    listener.auth;
  const section = `listeners.${listener.name}.auth`;
  const hasLogins = passwordFile !== undefined || login !== undefined;
  const hasRights = aclFile !== undefined || rights !== undefined;
  return {
    plugin: auth.plugin,
    tenant: listener.tenant,
    requiresCertificates: requiresCertificates(listener),
    loginSection: hasLogins ? section : 'auth',
    anonymous: hasLogins ? anonymous : (anonymous ?? auth.anonymous),
    passwordFile: hasLogins ? passwordFile : auth.passwordFile,
    login: hasLogins ? (login ?? []) : sharedLoginOf(auth),
    certificateLogin: certificateLogin ?? auth.certificateLogin,
    rightsSection: hasRights ? section : 'auth',
    aclFile: hasRights ? aclFile : auth.aclFile,
    rights: hasRights ? (rights ?? []) : auth.rights,
    widerSubscriptions: widerSubscriptions ?? auth.widerSubscriptions,
    deniedWills: auth.deniedWills,
  };
}

/** With `requireLogins`, the stored users decide until another source does. */
function sharedLoginOf({ login, passwordFile, requireLogins }: Config['auth']): Config['auth']['login'] {
  return requireLogins && passwordFile === undefined && login.length === 0 ? [{ kind: 'users' }] : login;
}

/** Returns the names of the listeners that would use one of these stored chains, because they have no other sources. */
export function listenersUsing(
  config: Pick<Config, 'auth' | 'listeners'>,
  chains: readonly ChainName[],
): string[] {
  const used = chains.filter(chain => configuredSources(config, chain).length === 0);
  return listenersOf(config)
    .filter(listener => used.some(chain => authOf(config, listener)[`${chain}Section`] === 'auth'))
    .map(({ name }) => name);
}

/** Returns the settings from which a thread opens the hooks of all listeners. */
export function authSettingsOf(config: Config): Pick<Config, 'auth' | 'limits'> & {
  readonly byListener: ReadonlyMap<string, ListenerAuth>;
} {
  const byListener = new Map(listenersOf(config).map(listener => [listener.name, authOf(config, listener)]));
  return { auth: { ...config.auth, login: sharedLoginOf(config.auth) }, limits: config.limits, byListener };
}

/** Returns the names of the listeners that refuse clients while the node's copy of the records is stale. */
export function strictListenersOf(
  config: Pick<Config, 'auth' | 'listeners'>,
  storedChains: readonly ChainName[] = [],
): string[] {
  const { staleRecords } = config.auth;
  const withStoredChain = listenersUsing(config, storedChains);
  const isStrict = (listener: ListenerSettings) => {
    const { login, rights } = authOf(config, listener);
    const usesRecords =
      withStoredChain.includes(listener.name) ||
      [...login, ...rights].some(({ kind }) => kind === 'users' || kind === 'rules');
    return staleRecords === 'refuse' || (staleRecords === 'auto' && usesRecords);
  };
  return listenersOf(config)
    .filter(isStrict)
    .map(({ name }) => name);
}

/** Returns whether a listener has a source of logins. */
export function isAuthenticated({ passwordFile, plugin, login, loginSection }: ListenerAuth): boolean {
  return passwordFile !== undefined || login.length > 0 || (plugin !== undefined && loginSection === 'auth');
}

/** Returns a path at which clients reach a WebSocket listener with this setting of `path`. */
export function urlPathOf(path: string): string {
  return path === '*' ? '/mqtt' : path;
}
