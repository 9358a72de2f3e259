import type { Env } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { Access, LoginSources } from '../access.js';
import { type CertificateLogin, withCertificateLogin } from '../certificate-login.js';
import type { LoginSettings, RightsSettings } from '../chain/settings.js';
import {
  type Authenticator,
  type Authorizer,
  acceptAll,
  acceptCertificates,
  type Hooks,
  type Observer,
  permitAll,
} from '../plugin.js';
import type { PasswordAuthenticator } from './password.js';
import type { PasswordCheck } from './password-hash.js';
import { type AuthLimits, pluginFault, Sources, type StoredAccess } from './sources.js';

/** The keys of `auth`, or those that apply to one listener (`authOf` in config/listeners.ts). */
export interface AccessSettings {
  readonly anonymous?: boolean | undefined;
  readonly passwordFile?: string | undefined;
  readonly certificateLogin?: CertificateLogin;
  readonly aclFile?: string | undefined;
  readonly widerSubscriptions?: 'refuse' | 'filter';
  readonly plugin?: string | undefined;
  readonly login?: readonly LoginSettings[];
  readonly rights?: readonly RightsSettings[];
  readonly tenant?: string | undefined;
  /** The sections that name the sources. The hooks of `plugin` apply only where the section is `auth`. */
  readonly loginSection?: string;
  readonly rightsSection?: string;
}

/** The part of the configuration that decides who is let in. */
export interface AuthSettings {
  readonly auth: AccessSettings;
  readonly byListener?: ReadonlyMap<string, AccessSettings>;
  readonly limits: AuthLimits;
}

/** The hooks in force in this thread. Its own `authenticator` and `authorizer` are those of the section `auth`. */
export interface Auth extends Access, Closable {
  readonly byListener: ReadonlyMap<string, Access>;
  readonly observer: Observer | null;
  readonly tenantHooks: Pick<Hooks, 'tenants' | 'balancer'>;
  readonly stored: StoredAccess;
  /** Checks the files for changes now instead of at the next poll. */
  reload(): Promise<void>;
  /** Opens the hooks of another configuration, which share the unchanged sources with these. Both must be closed. */
  reopen(settings: AuthSettings): Promise<Auth>;
  close(): Promise<void>;
}

/** The result of the keys that name one source each, such as `auth.passwordFile`, without the chains. */
export interface SingleSources {
  readonly hooks: Hooks;
  readonly passwords: PasswordAuthenticator | undefined;
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
  readonly logins: LoginSources;
}

/**
 * Opens the hooks that the settings name. Each thread calls it for itself; the main thread calls it once before
 * the others start, so that a bad file is one error and not one per thread.
 *
 * @throws ShoalError SHOAL_AUTH_FILE, SHOAL_AUTH_PLUGIN or SHOAL_CONFIG_INVALID.
 */
export async function openAuth(
  settings: AuthSettings,
  env: Env,
  check?: PasswordCheck,
  previous?: Sources,
): Promise<Auth> {
  const sources = new Sources(settings.limits, env, check, previous);
  try {
    const { auth } = settings;
    const hooks = auth.plugin === undefined ? {} : await sources.plugin(auth.plugin);
    const inForce = settings.byListener?.values() ?? [auth];
    if (auth.plugin !== undefined) checkOverlap(auth.plugin, hooks, auth, [...inForce]);
    const byListener = new Map<string, Access>();
    for (const [name, own] of settings.byListener ?? [])
      byListener.set(name, await openAccess(own, hooks, sources));
    return {
      ...(await openAccess(auth, hooks, sources)),
      byListener,
      observer: hooks.observer ?? null,
      tenantHooks: hooks,
      stored: sources.stored,
      reload: () => sources.reload(),
      reopen: next => openAuth(next, env, check, sources),
      close: () => sources.close(),
    };
  } catch (error) {
    await sources.close();
    throw error;
  }
}

/** Returns the same object for equal settings, so that a reload leaves the clients of an unchanged listener alone. */
async function openAccess(settings: AccessSettings, hooks: Hooks, sources: Sources): Promise<Access> {
  const single = await openSingleSources(settings, hooks, sources);
  const { authenticator, authorizer, logins } = single;
  const hasChains = Boolean(settings.login?.length || settings.rights?.length || settings.tenant);
  const access = hasChains
    ? await (await import('./chains.js')).openChains(settings, single, sources)
    : { authenticator, authorizer, logins };
  return sources.shared(['access', settings], () => access);
}

async function openSingleSources(
  auth: AccessSettings,
  plugin: Hooks,
  sources: Sources,
): Promise<SingleSources> {
  const { passwordFile, aclFile, anonymous, certificateLogin, widerSubscriptions } = auth;
  const hooks = {
    ...(isShared(auth.loginSection) && plugin.authenticator && { authenticator: plugin.authenticator }),
    ...(isShared(auth.rightsSection) && plugin.authorizer && { authorizer: plugin.authorizer }),
  };
  const passwords =
    passwordFile === undefined ? undefined : await sources.passwordFile(passwordFile, anonymous);
  const builtIn = passwords ?? (anonymous === false ? acceptCertificates : acceptAll);
  const rules =
    aclFile === undefined ? undefined : await sources.aclFile(aclFile, widerSubscriptions === 'filter');
  return {
    hooks,
    passwords,
    authenticator: hooks.authenticator ?? withCertificateLogin(builtIn, certificateLogin),
    authorizer: rules ?? hooks.authorizer ?? permitAll,
    logins: singleLogins(auth, hooks),
  };
}

function isShared(section = 'auth'): boolean {
  return section === 'auth';
}

function singleLogins(auth: AccessSettings, { authenticator }: Hooks): LoginSources {
  const { tenant, plugin, passwordFile, anonymous, certificateLogin, loginSection = 'auth' } = auth;
  const key = authenticator ? 'plugin' : passwordFile === undefined ? 'anonymous' : 'passwordFile';
  const value = { plugin, anonymous: anonymous !== false, passwordFile }[key];
  const source = JSON.stringify([tenant, key, value, authenticator ? '' : certificateLogin]);
  const ofAnonymous = authenticator ? source : JSON.stringify([tenant, 'anonymous']);
  const admitsAnonymous = key === 'anonymous' ? anonymous !== false : anonymous === true;
  return {
    all: new Set(admitsAnonymous ? [source, ofAnonymous] : [source]),
    single: { link: `${loginSection}.${key}`, source },
    anonymous: ofAnonymous,
    areChains: false,
  };
}

const ONE_SOURCE = 'Take that key out of the configuration, or the hook out of the plugin.';

/**
 * Rejects a plugin whose hook competes with a configured file, and one that leaves clients unauthenticated by accident.
 */
function checkOverlap(
  plugin: string,
  { authenticator, authorizer }: Hooks,
  { passwordFile, aclFile }: AccessSettings,
  inForce: readonly AccessSettings[],
): void {
  const isOpen = ({ passwordFile, login = [], anonymous, loginSection }: AccessSettings) =>
    isShared(loginSection) && passwordFile === undefined && login.length === 0 && anonymous !== true;
  if (authenticator && passwordFile !== undefined)
    throw pluginFault(plugin, 'has an authenticator, so auth.passwordFile would not be used', ONE_SOURCE);
  if (!authenticator && inForce.some(isOpen))
    throw pluginFault(
      plugin,
      'has no authenticator',
      'Set auth.passwordFile, or say auth.anonymous: true outright.',
    );
  if (authorizer && aclFile !== undefined)
    throw pluginFault(plugin, 'has an authorizer, so auth.aclFile would not be used', ONE_SOURCE);
}
