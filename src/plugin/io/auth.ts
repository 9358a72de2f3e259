import type { Env } from '../../base/env.js';
import { type Closable, Scope } from '../../base/scope.js';
import { type CertificateLogin, withCertificateLogin } from '../certificate-login.js';
import type { LoginSettings, RightsSettings } from '../chain/settings.js';
import type { StoredRules } from '../chain/stored-rules.js';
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
import { type AuthLimits, pluginFault, Sources } from './sources.js';
import type { StoredUsers } from './stored-users.js';

/** The part of the configuration that decides who is let in; a whole `Config` fits. */
export interface AuthSettings {
  readonly auth: {
    readonly anonymous?: boolean | undefined;
    readonly passwordFile?: string | undefined;
    readonly certificateLogin?: CertificateLogin;
    readonly aclFile?: string | undefined;
    readonly widerSubscriptions?: 'refuse' | 'filter';
    readonly plugin?: string | undefined;
    readonly login?: readonly LoginSettings[];
    readonly rights?: readonly RightsSettings[];
  };
  readonly limits: AuthLimits;
}

/** The thread's copies of the users and rules that are stored in the cluster. Each exists only if a chain uses it. */
export interface StoredAccess {
  users?: StoredUsers;
  rules?: StoredRules;
}

/** The hooks in force in this thread. */
export interface Auth extends Closable {
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
  readonly observer: Observer | null;
  readonly stored: StoredAccess;
  /** Checks the files for changes now instead of at the next poll (SIGHUP). */
  reload(): Promise<void>;
  close(): Promise<void>;
}

/** The result of the keys that name one source each, such as `auth.passwordFile`, without the chains. */
export interface SingleSources {
  readonly hooks: Hooks;
  readonly passwords: PasswordAuthenticator | undefined;
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
}

/**
 * Opens the hooks that the settings name. Each thread calls it for itself; the main thread calls it once before
 * the others start, so that a bad file is one error and not one per thread.
 *
 * @throws ShoalError SHOAL_AUTH_FILE, SHOAL_AUTH_PLUGIN or SHOAL_CONFIG_INVALID.
 */
export async function openAuth(
  { auth, limits }: AuthSettings,
  env: Env,
  check?: PasswordCheck,
): Promise<Auth> {
  const scope = new Scope();
  try {
    const sources = new Sources(limits, env, scope, check);
    const single = await openSingleSources(auth, sources);
    const hasChains = Boolean(auth.login?.length || auth.rights?.length);
    const chains = hasChains ? new (await import('./chains.js')).ChainOpener(sources) : undefined;
    return {
      authenticator: (await chains?.login(auth, single)) ?? single.authenticator,
      authorizer: (await chains?.rights(auth, single)) ?? single.authorizer,
      observer: single.hooks.observer ?? null,
      stored: chains?.stored ?? {},
      reload: () => sources.reload(),
      close: () => scope.close(),
    };
  } catch (error) {
    await scope.close();
    throw error;
  }
}

async function openSingleSources(auth: AuthSettings['auth'], sources: Sources): Promise<SingleSources> {
  const { plugin, passwordFile, aclFile, anonymous, certificateLogin, widerSubscriptions } = auth;
  const hooks = plugin === undefined ? {} : await sources.plugin(plugin);
  if (plugin !== undefined) checkOverlap(plugin, hooks, auth);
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
  };
}

const ONE_SOURCE = 'Take that key out of the configuration, or the hook out of the plugin.';

/**
 * Rejects a plugin whose hook competes with a configured file, and one that leaves clients unauthenticated by accident.
 */
function checkOverlap(
  plugin: string,
  { authenticator, authorizer }: Hooks,
  auth: AuthSettings['auth'],
): void {
  const { passwordFile, aclFile, anonymous, login = [] } = auth;
  if (authenticator && passwordFile !== undefined)
    throw pluginFault(plugin, 'has an authenticator, so auth.passwordFile would not be used', ONE_SOURCE);
  if (!authenticator && passwordFile === undefined && login.length === 0 && anonymous !== true)
    throw pluginFault(
      plugin,
      'has no authenticator',
      'Set auth.passwordFile, or say auth.anonymous: true outright.',
    );
  if (authorizer && aclFile !== undefined)
    throw pluginFault(plugin, 'has an authorizer, so auth.aclFile would not be used', ONE_SOURCE);
}
