import { resolve } from 'node:path';
import type { z } from 'zod';
import type { Config } from './config.js';
import { unknownKeyText } from './keys.js';
import { namedListener } from './schema.js';

/** Lists the configured listeners, works out the access settings of each, and checks the rules between their keys. */

type Declared = z.infer<typeof namedListener>;

export type ListenerKind = Declared['kind'];

/** The listeners that exist without being declared. Each has the name of its kind. */
const STANDARD_LISTENERS = ['tcp', 'tls', 'ws', 'wss'] as const;

export type ListenerSettings = Declared & { readonly name: string };

export type TlsListenerSettings = Extract<ListenerSettings, { kind: 'tls' | 'wss' }>;

/** The keys of `auth` as they apply to one listener. */
export type ListenerAuth = Config['auth'] & {
  readonly tenant: string | undefined;
  /** The section that names the sources of logins: `auth`, or `listeners.NAME.auth`. */
  readonly loginSection: string;
  /** The section that names the sources of access rules. */
  readonly rightsSection: string;
};

/** Linux and macOS cut a longer path short without an error. */
const SOCKET_PATH_BYTES_MAX = 103;

/** Returns the enabled listeners, the standard ones first. */
export function listenersOf({ listeners }: Pick<Config, 'listeners'>): ListenerSettings[] {
  return Object.entries(listeners)
    .filter(([, { enabled }]) => enabled)
    .map(([name, settings]) => ({ ...settings, name }));
}

export function isTls(listener: ListenerSettings): listener is TlsListenerSettings {
  return listener.kind === 'tls' || listener.kind === 'wss';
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
    loginSection: hasLogins ? section : 'auth',
    anonymous: hasLogins ? anonymous : (anonymous ?? auth.anonymous),
    passwordFile: hasLogins ? passwordFile : auth.passwordFile,
    login: hasLogins ? (login ?? []) : auth.login,
    certificateLogin: certificateLogin ?? auth.certificateLogin,
    rightsSection: hasRights ? section : 'auth',
    aclFile: hasRights ? aclFile : auth.aclFile,
    rights: hasRights ? (rights ?? []) : auth.rights,
    widerSubscriptions: widerSubscriptions ?? auth.widerSubscriptions,
  };
}

/** Returns the settings from which a thread opens the hooks of all listeners. */
export function authSettingsOf(config: Config): Pick<Config, 'auth' | 'limits'> & {
  readonly byListener: ReadonlyMap<string, ListenerAuth>;
} {
  const byListener = new Map(listenersOf(config).map(listener => [listener.name, authOf(config, listener)]));
  return { auth: config.auth, limits: config.limits, byListener };
}

/** Returns whether a listener has a source of logins. */
export function isAuthenticated({ passwordFile, plugin, login, loginSection }: ListenerAuth): boolean {
  return passwordFile !== undefined || login.length > 0 || (plugin !== undefined && loginSection === 'auth');
}

/** Checks that each listener has a kind, the keys that this kind needs, and no key of another kind. */
export function checkListenerKeys(
  given: ReadonlyMap<string, { readonly value: unknown; readonly source: string }>,
  faults: string[],
): void {
  const seen = new Set<string>();
  for (const [key, { value, source }] of given) {
    const [section, name = '', field = ''] = key.split('.');
    if (section !== 'listeners') continue;
    const standard = STANDARD_LISTENERS.find(kind => kind === name);
    const kind = standard ?? given.get(`listeners.${name}.kind`)?.value;
    const shape = namedListener.options.find(({ shape }) => shape.kind.value === kind)?.shape;
    const needed = `listeners.${name}.${kind === 'unix' ? 'socketFile' : 'port'}`;
    if (shape !== undefined && !(field in shape))
      faults.push(`${key} (from ${source}) is not a key of a ${kind} listener`);
    else if (field === 'kind' && value !== kind)
      faults.push(
        `${key} is "${value}" (from ${source}), allowed is ${kind}: give this listener another name`,
      );
    else if (field === 'kind' && standard === undefined && !given.has(needed))
      faults.push(`${needed} is missing, ${key} (from ${source}) needs it`);
    else if (shape === undefined && !seen.has(name))
      faults.push(`${unknownKeyText(key, source)} (a further listener needs listeners.${name}.kind)`);
    seen.add(name);
  }
}

/** Checks the rules that involve several keys of the listeners. */
export function checkListeners(config: Config, sourceOf: (key: string) => string, faults: string[]): void {
  const listeners = listenersOf(config);
  const owners = new Map<string, string>();
  for (const listener of listeners) {
    const key = `listeners.${listener.name}`;
    const isStandard = STANDARD_LISTENERS.some(name => name === listener.name);
    if (isTls(listener)) checkTls(listener, sourceOf, faults);
    if (listener.kind === 'unix' && Buffer.byteLength(listener.socketFile) > SOCKET_PATH_BYTES_MAX)
      faults.push(
        `${key}.socketFile (from ${sourceOf(`${key}.socketFile`)}) is too long, allowed are ${SOCKET_PATH_BYTES_MAX} bytes`,
      );
    const address =
      listener.kind === 'unix' ? resolve(listener.socketFile) : `${listener.host}:${listener.port}`;
    if (owners.has(address) && !isStandard && !address.endsWith(':0'))
      faults.push(`${key} and ${owners.get(address)} both listen on ${address}`);
    owners.set(address, key);
    if (listener.auth.anonymous === false && admitsNobody(config, listener))
      faults.push(
        `${key}.auth.anonymous is false (from ${sourceOf(`${key}.auth.anonymous`)}) while the listener has no source of logins, so nobody could connect`,
      );
  }
  if (
    config.auth.anonymous === false &&
    listeners.length > 0 &&
    listeners.every(one => admitsNobody(config, one))
  )
    faults.push(
      `auth.anonymous is false (from ${sourceOf('auth.anonymous')}) while neither auth.passwordFile nor auth.plugin is set, so nobody could connect`,
    );
}

function admitsNobody(config: Config, listener: ListenerSettings): boolean {
  const auth = authOf(config, listener);
  const hasCertificates =
    isTls(listener) && listener.clientCertificate !== 'off' && auth.certificateLogin !== 'never';
  return auth.anonymous === false && !isAuthenticated(auth) && !hasCertificates;
}

function checkTls(listener: TlsListenerSettings, sourceOf: (key: string) => string, faults: string[]): void {
  const key = `listeners.${listener.name}`;
  const cause = `${key}.${listener.name === listener.kind ? 'enabled' : 'kind'}`;
  for (const name of ['certFile', 'keyFile'] as const)
    if (listener[name] === undefined)
      faults.push(`${key}.${name} is missing, ${cause} (from ${sourceOf(cause)}) needs it`);
  if (listener.clientCertificate === 'off' && listener.crlFile !== undefined)
    faults.push(
      `${key}.crlFile (from ${sourceOf(`${key}.crlFile`)}) has no effect while ${key}.clientCertificate is "off"`,
    );
  if (listener.clientCertificate !== 'off' && listener.caFile === undefined)
    faults.push(
      `${key}.caFile is missing, ${key}.clientCertificate is "${listener.clientCertificate}" (from ${sourceOf(`${key}.clientCertificate`)})`,
    );
}
