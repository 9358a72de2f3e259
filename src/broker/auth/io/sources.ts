import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { dirname, join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { shortDigestOf } from '../../../common/base/digest.js';
import type { Env } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import { type FileState, type Watch, WatchedFile } from '../../../common/base/io/watched-file.js';
import { withHome } from '../../../common/base/io/written-file.js';
import type { OutsideServer } from '../../../common/base/outside-server.js';
import { type Closable, Scope } from '../../../common/base/scope.js';
import { CUT_SHORT_ERROR, isCutShort } from '../../../common/base/written-text.js';
import { closeHooks, guardHooks, OBSERVER_EVENTS } from '../../../common/plugin/guard.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { Hooks } from '../../../common/plugin/plugin.js';
import { AclAuthorizer } from '../acl.js';
import { parseAcl } from '../acl-file.js';
import type { UserList } from '../auth.js';
import { StoredRules } from '../chain/stored-rules.js';
import { parsePasswords } from '../credentials.js';
import { type PluginHooks, withPermits } from '../permits.js';
import { RuleChanges } from '../rule-changes.js';
import type { PasswordAuthenticator, PasswordOptions } from './password.js';
import type { PasswordCheck } from './password-hash.js';

/** The digest of a plugin is stored with each will, and only has to tell a few files apart. */
const DIGEST_BYTES = 6;

/** The thread's copies of the users and rules that are stored in the cluster. The users exist once a chain has used them. */
export interface StoredAccess {
  users?: PasswordAuthenticator;
  readonly rules: StoredRules;
  readonly changes: RuleChanges;
}

export interface AuthLimits {
  readonly authVerificationsMax: number;
  readonly authQueueMax: number;
  readonly authCacheEntriesMax: number;
  readonly authCacheSeconds: number;
}

/** The owner of everything that one source opens. */
export interface Resources {
  readonly scope: Scope;
  readonly watch: Watch;
}

export interface NamedServer {
  readonly name: string;
  readonly server: OutsideServer;
}

interface Shared {
  readonly opened: Promise<unknown>;
  readonly scope: Scope;
  readonly files: WatchedFile[];
  /** The number of `Sources` that use it. */
  users: number;
}

/**
 * Opens the files, servers and plugins that one configuration names. A source with equal settings is opened once: for
 * all listeners, and also for the configuration that a reload brings, so that its caches and connections stay.
 */
export class Sources implements Closable {
  readonly env: Env;
  readonly stored: StoredAccess;
  readonly servers = new Map<string, NamedServer>();
  readonly userLists = new Map<string, UserList>();
  private readonly limits: AuthLimits;
  private readonly check: PasswordCheck | undefined;
  private readonly all: Map<string, Shared>;
  private readonly used = new Map<string, Shared>();

  constructor(limits: AuthLimits, env: Env, check?: PasswordCheck, previous?: Sources) {
    this.check = check;
    this.limits = limits;
    this.env = env;
    this.all = previous?.all ?? new Map();
    this.stored = previous?.stored ?? { rules: new StoredRules(), changes: new RuleChanges(env.clock) };
  }

  /** Returns the source that `settings` identify, and calls `open` if it is not open yet. */
  shared<T>(settings: unknown, open: (resources: Resources) => T | Promise<T>): Promise<T> {
    const key = JSON.stringify(settings);
    let shared = this.all.get(key);
    if (shared === undefined) {
      const scope = new Scope();
      const files: WatchedFile[] = [];
      const watch: Watch = async (path, apply) => {
        files.push(scope.own(await WatchedFile.open(withHome(path), apply, this.env.log)));
      };
      shared = { opened: Promise.resolve({ scope, watch }).then(open), scope, files, users: 0 };
      this.all.set(key, shared);
    }
    if (!this.used.has(key)) shared.users++;
    this.used.set(key, shared);
    return shared.opened as Promise<T>;
  }

  /** Like `shared`, for a source that may ask a server. */
  async withServer<T extends { readonly server?: OutsideServer | undefined }>(
    name: string,
    settings: unknown,
    open: (resources: Resources) => Promise<T>,
  ): Promise<T> {
    const source = await this.shared(settings, open);
    const id = createHash('sha256').update(JSON.stringify(settings)).digest('base64');
    if (source.server !== undefined) this.servers.set(id, { name, server: source.server });
    return source;
  }

  get fileStates(): FileState[] {
    return [...this.used.values()].flatMap(({ files }) => files.map(({ state }) => state));
  }

  /** Checks the files for changes now. */
  async reload(): Promise<void> {
    await Promise.all([...this.used.values()].flatMap(({ files }) => files.map(file => file.poll())));
  }

  /** Closes the sources that no other configuration uses. */
  close(): Promise<void> {
    const unused = new Scope();
    for (const [key, shared] of this.used) {
      if (--shared.users > 0) continue;
      this.all.delete(key);
      unused.own(shared.scope);
    }
    this.used.clear();
    return unused.close();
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

  /** `place` names the key of the configuration that has the file. */
  async passwordFile(place: string, file: string, anonymous = false): Promise<PasswordAuthenticator> {
    const opened = await this.shared(['passwordFile', file, anonymous], async ({ watch }) => {
      const { PasswordAuthenticator } = await import('./password.js');
      const options = { ...this.passwordOptions(anonymous), keepsPasswords: true };
      const passwords = new PasswordAuthenticator(new Map(), options, this.env.clock);
      let inForce = '';
      await watch(file, text => {
        if (isCutShort(text, inForce)) throw new ShoalError('SHOAL_AUTH_FILE', `${file} ${CUT_SHORT_ERROR}`);
        // A file is empty while it is rewritten.
        passwords.replace(parsePasswords(text, file), text !== '');
        inForce = text;
      });
      return passwords;
    });
    this.userLists.set(shortDigestOf('passwordFile', file), opened);
    this.userLists.set(shortDigestOf('passwordFileAt', place), opened);
    return opened;
  }

  aclFile(file: string, takesWider = false): Promise<AclAuthorizer> {
    return this.shared(['aclFile', file, takesWider], async ({ watch }) => {
      const rules = new AclAuthorizer(parseAcl('', file), takesWider);
      await watch(file, text => {
        const acl = parseAcl(text, file);
        for (const note of acl.notes) this.env.log.warn({ file }, note);
        if (rules.version > 0) this.stored.changes.note(ALL_TENANTS);
        rules.replace(acl);
      });
      return rules;
    });
  }

  /** Returns the guarded hooks of a plugin. */
  plugin(plugin: string): Promise<PluginHooks> {
    const path = resolve(withHome(plugin));
    return this.shared(['plugin', path], async ({ scope }) => {
      const loaded = await loadHooks(plugin, path);
      scope.own({ close: () => closeHooks(loaded, this.env.log) });
      checkHooks(loaded, plugin);
      return withPermits(guardHooks(loaded, this.env), await digestOf(path));
    });
  }
}

export function pluginError(plugin: string, message: string, remedy?: string): ShoalError {
  return new ShoalError('SHOAL_AUTH_PLUGIN', `${plugin} ${message}`, remedy === undefined ? {} : { remedy });
}

/** Node.js looks for packages only in the folders above a module, and never among the global ones. */
function linkRemedy(path: string): string {
  const installed = dirname(createRequire(import.meta.url).resolve('shoalmq/package.json'));
  const modules = join(dirname(path), 'node_modules');
  return `Link ShoalMQ beside the plugin: mkdir -p "${modules}" && ln -s "${installed}" "${join(modules, 'shoalmq')}"`;
}

async function loadHooks(plugin: string, path: string): Promise<Hooks> {
  let module: { hooks?: Hooks };
  try {
    module = await import(pathToFileURL(path).href);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ShoalError('SHOAL_AUTH_PLUGIN', `cannot load ${plugin}: ${reason}`, {
      cause,
      ...(/^Cannot find (package|module) 'shoalmq['/]/.test(reason) && { remedy: linkRemedy(path) }),
    });
  }
  if (typeof module.hooks !== 'object' || module.hooks === null)
    throw pluginError(plugin, 'does not export "hooks"');
  return module.hooks;
}

async function digestOf(path: string): Promise<string> {
  // A loader may have imported another file for this path, such as its TypeScript source.
  const text = await readFile(path).catch(() => path);
  return createHash('sha256').update(text).digest().toString('base64url', 0, DIGEST_BYTES);
}

function checkHooks(hooks: Hooks, plugin: string): void {
  const { authenticator, authorizer, observer, tenants, balancer } = hooks;
  if (tenants && typeof tenants.settingsOf !== 'function')
    throw pluginError(plugin, 'has tenants without settingsOf()');
  if (balancer && typeof balancer.redirect !== 'function')
    throw pluginError(plugin, 'has a balancer without redirect()');
  const optional = {
    intercept: hooks.intercept,
    'authenticator.isKnown': authenticator?.isKnown,
    'authorizer.changedFor': authorizer?.changedFor,
    'authorizer.decide': authorizer?.decide,
    ...Object.fromEntries(OBSERVER_EVENTS.map(event => [`observer.${event}`, observer?.[event]])),
  };
  for (const [name, hook] of Object.entries(optional))
    if (hook !== undefined && hook !== null && typeof hook !== 'function')
      throw pluginError(plugin, `has ${name}, which is not a function`);
  if (
    authenticator &&
    (typeof authenticator.authenticate !== 'function' || typeof authenticator.continue !== 'function')
  )
    throw pluginError(plugin, 'has an authenticator without authenticate() and continue()');
  if (
    authorizer &&
    (typeof authorizer.mayPublish !== 'function' || typeof authorizer.maySubscribe !== 'function')
  )
    throw pluginError(plugin, 'has an authorizer without mayPublish() and maySubscribe()');
}
