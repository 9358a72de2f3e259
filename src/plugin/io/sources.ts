import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Env } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import { withHome } from '../../base/io/written-file.js';
import type { Scope } from '../../base/scope.js';
import { AclAuthorizer } from '../acl.js';
import { parseAcl } from '../acl-file.js';
import { parsePasswords } from '../credentials.js';
import { closeHooks, guardHooks, OBSERVER_EVENTS } from '../guard.js';
import type { Hooks } from '../plugin.js';
import type { PasswordAuthenticator, PasswordOptions } from './password.js';
import type { PasswordCheck } from './password-hash.js';
import { type Watch, WatchedFile } from './watched-file.js';

export interface AuthLimits {
  readonly authVerificationsMax: number;
  readonly authQueueMax: number;
  readonly authCacheEntriesMax: number;
  readonly authCacheSeconds: number;
}

/** Opens the files and plugins that the keys and links of `auth` name. They are closed with `scope`. */
export class Sources {
  readonly env: Env;
  readonly scope: Scope;
  private readonly limits: AuthLimits;
  private readonly check: PasswordCheck | undefined;
  private readonly files: WatchedFile[] = [];
  private readonly plugins = new Map<string, Hooks>();

  constructor(limits: AuthLimits, env: Env, scope: Scope, check?: PasswordCheck) {
    this.check = check;
    this.limits = limits;
    this.env = env;
    this.scope = scope;
  }

  readonly watch: Watch = async (path, apply) => {
    this.files.push(this.scope.own(await WatchedFile.open(withHome(path), apply, this.env.log)));
  };

  async reload(): Promise<void> {
    await Promise.all(this.files.map(file => file.poll()));
  }

  passwordOptions(anonymous = false): PasswordOptions {
    const { limits } = this;
    return {
      anonymous,
      check: this.check,
      verificationsMax: limits.authVerificationsMax,
      queueMax: limits.authQueueMax,
      cacheEntriesMax: limits.authCacheSeconds === 0 ? 0 : limits.authCacheEntriesMax,
      cacheSeconds: limits.authCacheSeconds,
    };
  }

  async passwordFile(file: string, anonymous = false): Promise<PasswordAuthenticator> {
    const { PasswordAuthenticator } = await import('./password.js');
    const passwords = new PasswordAuthenticator(new Map(), this.passwordOptions(anonymous), this.env.clock);
    await this.watch(file, text => passwords.replace(parsePasswords(text, file)));
    return passwords;
  }

  async aclFile(file: string, takesWider = false): Promise<AclAuthorizer> {
    const rules = new AclAuthorizer(parseAcl('', file), takesWider);
    await this.watch(file, text => {
      const acl = parseAcl(text, file);
      for (const note of acl.notes) this.env.log.warn({ file }, note);
      rules.replace(acl);
    });
    return rules;
  }

  /** Returns the guarded hooks of a plugin. A module that is named several times is opened and closed once. */
  async plugin(plugin: string): Promise<Hooks> {
    const path = resolve(withHome(plugin));
    if (!this.plugins.has(path)) {
      const loaded = await loadHooks(plugin, path);
      this.scope.own({ close: () => closeHooks(loaded, this.env.log) });
      checkHooks(loaded, plugin);
      this.plugins.set(path, guardHooks(loaded, this.env));
    }
    return this.plugins.get(path)!;
  }
}

export function pluginFault(plugin: string, message: string, remedy?: string): ShoalError {
  return new ShoalError('SHOAL_AUTH_PLUGIN', `${plugin} ${message}`, remedy === undefined ? {} : { remedy });
}

async function loadHooks(plugin: string, path: string): Promise<Hooks> {
  let module: { hooks?: Hooks };
  try {
    module = await import(pathToFileURL(path).href);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ShoalError('SHOAL_AUTH_PLUGIN', `cannot load ${plugin}: ${reason}`, { cause });
  }
  if (typeof module.hooks !== 'object' || module.hooks === null)
    throw pluginFault(plugin, 'does not export "hooks"');
  return module.hooks;
}

function checkHooks({ authenticator, authorizer, observer }: Hooks, plugin: string): void {
  const optional = {
    'authenticator.isKnown': authenticator?.isKnown,
    'authorizer.changedFor': authorizer?.changedFor,
    'authorizer.decide': authorizer?.decide,
    ...Object.fromEntries(OBSERVER_EVENTS.map(event => [`observer.${event}`, observer?.[event]])),
  };
  for (const [name, hook] of Object.entries(optional))
    if (hook !== undefined && hook !== null && typeof hook !== 'function')
      throw pluginFault(plugin, `has ${name}, which is not a function`);
  if (
    authenticator &&
    (typeof authenticator.authenticate !== 'function' || typeof authenticator.continue !== 'function')
  )
    throw pluginFault(plugin, 'has an authenticator without authenticate() and continue()');
  if (
    authorizer &&
    (typeof authorizer.mayPublish !== 'function' || typeof authorizer.maySubscribe !== 'function')
  )
    throw pluginFault(plugin, 'has an authorizer without mayPublish() and maySubscribe()');
}
