import type { Env } from '../../../common/base/env.js';
import type { FileState } from '../../../common/base/io/watched-file.js';
import type { Closable } from '../../../common/base/scope.js';
import type { GuardedHooks, GuardedIntercept } from '../../../common/plugin/guard.js';
import type { Hooks, Observer } from '../../../common/plugin/plugin.js';
import type { Access, UserList } from '../auth.js';
import type { PermitIssuer } from '../permits.js';
import { type AccessSettings, isShared, openAccess } from './chains.js';
import type { PasswordCheck } from './password-hash.js';
import { type AuthLimits, type NamedServer, pluginError, Sources, type StoredAccess } from './sources.js';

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
  readonly intercept: GuardedIntercept | null;
  readonly issuePermit: PermitIssuer | undefined;
  readonly tenantHooks: Pick<Hooks, 'tenants' | 'balancer'>;
  /** Says for each chain whether `auth.plugin` or an embedding program has a hook in its place. */
  readonly hasOwnHook: { readonly login: boolean; readonly rights: boolean };
  readonly stored: StoredAccess;
  /** The lists of users that the listeners' sources use, by their names. A password file has one for its path, and then one for each key that names it. */
  readonly userLists: ReadonlyMap<string, UserList>;
  /** The servers that the sources ask, by a digest of their settings. */
  readonly servers: ReadonlyMap<string, NamedServer>;
  fileStates(): FileState[];
  /** Checks the files for changes now instead of at the next poll. */
  reload(): Promise<void>;
  /** Opens the hooks of another configuration, which share the unchanged sources with these. Both must be closed. */
  reopen(settings: AuthSettings): Promise<Auth>;
  close(): Promise<void>;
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
    await warnOfVoidRules([...(settings.byListener?.values() ?? [auth])], sources);
    return {
      ...(await openAccess(auth, hooks, sources)),
      byListener,
      observer: hooks.observer ?? null,
      intercept: hooks.intercept ?? null,
      issuePermit: hooks.issuePermit,
      tenantHooks: hooks,
      hasOwnHook: { login: Boolean(hooks.authenticator), rights: Boolean(hooks.authorizer) },
      stored: sources.stored,
      userLists: sources.userLists,
      servers: sources.servers,
      fileStates: () => sources.fileStates,
      reload: () => sources.reload(),
      reopen: next => openAuth(next, env, check, sources),
      close: () => sources.close(),
    };
  } catch (error) {
    await sources.close();
    throw error;
  }
}

/** VerneMQ's file looks like mosquitto's, but its rules before the first `user` line apply to all clients. */
async function warnOfVoidRules(inForce: readonly AccessSettings[], sources: Sources): Promise<void> {
  const filesOf = ({ aclFile, rights = [] }: AccessSettings) =>
    [aclFile ?? [], rights.flatMap(source => (source.kind === 'aclFile' ? source.file : []))].flat();
  const reached = new Set(inForce.filter(mayAdmitAnonymous).flatMap(filesOf));
  for (const settings of inForce)
    for (const file of filesOf(settings)) {
      if (reached.has(file)) continue;
      reached.add(file);
      const takesWider = file === settings.aclFile && settings.widerSubscriptions === 'filter';
      if ((await sources.aclFile(file, takesWider)).hasAnonymousRules)
        sources.env.log.warn({ file }, VOID_RULES);
    }
}

const VOID_RULES =
  'the "topic" lines before the first "user" line of the ACL file have no effect, because they are for anonymous clients and none is admitted; to apply them to all clients, as VerneMQ does, write "pattern" instead of "topic"';

/** A plugin, a token and a server may admit a client without naming a user. */
function mayAdmitAnonymous({ anonymous, passwordFile, plugin, login = [] }: AccessSettings): boolean {
  if (plugin !== undefined || login.some(({ kind }) => ['plugin', 'jwt', 'http', 'postgres'].includes(kind)))
    return true;
  return anonymous ?? (passwordFile === undefined && login.length === 0);
}

const ONE_SOURCE = 'Take that key out of the configuration, or the hook out of the plugin.';

/**
 * Rejects a plugin whose hook competes with a configured file, and one that leaves clients unauthenticated by accident.
 */
function checkOverlap(
  plugin: string,
  { authenticator, authorizer }: GuardedHooks,
  { passwordFile, aclFile }: AccessSettings,
  inForce: readonly AccessSettings[],
): void {
  const isOpen = ({ passwordFile, login = [], anonymous, loginSection }: AccessSettings) =>
    isShared(loginSection) && passwordFile === undefined && login.length === 0 && anonymous !== true;
  if (authenticator && passwordFile !== undefined)
    throw pluginError(plugin, 'has an authenticator, so auth.passwordFile would not be used', ONE_SOURCE);
  if (!authenticator && inForce.some(isOpen))
    throw pluginError(
      plugin,
      'has no authenticator',
      'Set auth.passwordFile, or say auth.anonymous: true outright, which admits other machines too unless the host of each listener is 127.0.0.1.',
    );
  if (authorizer && aclFile !== undefined)
    throw pluginError(plugin, 'has an authorizer, so auth.aclFile would not be used', ONE_SOURCE);
}
