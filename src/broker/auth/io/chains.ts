import {
  type Authenticator,
  type Authorizer,
  type Hooks,
  pass,
  permitAll,
} from '../../../common/plugin/plugin.js';
import { type Access, type LoginSources, STORED_USERS } from '../auth.js';
import { type CertificateLogin, withCertificateLogin, withoutPasswords } from '../certificate-login.js';
import { decisiveSettings } from '../chain/decisive-settings.js';
import {
  anonymously,
  byCertificate,
  inOneStep,
  LoginChain,
  type LoginSource,
  type SourceAuthenticator,
  showsNothing,
} from '../chain/login-chain.js';
import { type NamedRights, RightsChain, type RightsSource } from '../chain/rights-chain.js';
import { aclFileRights, defaultRights, loginRights, pluginRights } from '../chain/rights-sources.js';
import type { LoginSettings, RightsSettings } from '../chain/settings.js';
import { pluginError, type Sources } from './sources.js';

/** The keys of `auth`, or those that apply to one listener (`authOf` in config/listeners.ts). */
export interface AccessSettings {
  readonly anonymous?: boolean | undefined;
  readonly passwordFile?: string | undefined;
  readonly certificateLogin?: CertificateLogin | undefined;
  readonly aclFile?: string | undefined;
  readonly widerSubscriptions?: 'refuse' | 'filter';
  readonly deniedWills?: 'refuse' | 'drop';
  readonly plugin?: string | undefined;
  readonly login?: readonly LoginSettings[];
  readonly rights?: readonly RightsSettings[];
  readonly tenant?: string | undefined;
  readonly requiresCertificates?: boolean;
  /** The sections that name the sources. The hooks of `plugin` apply only where the section is `auth`. */
  readonly loginSection?: string;
  readonly rightsSection?: string;
}

/** Returns whether a section of access settings is the one that serves all listeners. */
export function isShared(section = 'auth'): boolean {
  return section === 'auth';
}

/**
 * Translates the access settings of a listener into its chains. The code of a kind of source is loaded only
 * if a chain has it. Equal settings give the same object, so that a reload leaves the clients of an unchanged
 * listener alone.
 */
export async function openAccess(
  auth: AccessSettings,
  plugin: Pick<Hooks, 'authenticator' | 'authorizer'>,
  sources: Sources,
): Promise<Access> {
  const own = (section: string | undefined) => (isShared(section) ? plugin : {});
  const { chain, logins } = await loginSources(auth, own(auth.loginSection).authenticator, sources);
  const { aclFile, rights = [], rightsSection } = auth;
  const hook = own(rightsSection).authorizer;
  const hasOnlyStoredRules = isShared(rightsSection) && !hook && aclFile === undefined && rights.length === 0;
  // A broker without stored rules pays nothing for them. Its hooks are opened again when it gets the first.
  const addsStoredRules =
    isShared(rightsSection) && !sources.stored.rules.isEmpty && rights.every(({ kind }) => kind !== 'rules');
  const authorizer = await rightsChain(auth, hook, addsStoredRules, sources);
  // A source that decides alone needs no chain around it, unless a tenant or a chain of rights depends on its
  // grants.
  const isAlone = chain[0]!.isFinal && auth.tenant === undefined && !(authorizer instanceof RightsChain);
  const authenticator = isAlone
    ? chain[0]!.authenticator
    : new LoginChain(chain.map(source => ({ ...source, tenant: auth.tenant })));
  const dropsDeniedWills = auth.deniedWills === 'drop';
  return sources.shared(['access', auth, addsStoredRules], () => ({
    authenticator,
    authorizer,
    logins,
    hasOnlyStoredRules,
    dropsDeniedWills,
  }));
}

/** The sources that `passwordFile`, `plugin` and `certificateLogin` name come first. */
async function loginSources(
  auth: AccessSettings,
  plugin: Authenticator | undefined,
  sources: Sources,
): Promise<{ chain: LoginSource[]; logins: LoginSources }> {
  const { login = [], certificateLogin = 'fallback', loginSection: section = 'auth' } = auth;
  const { passwordFile, anonymous, tenant } = auth;
  const passwords =
    passwordFile === undefined
      ? undefined
      : await sources.passwordFile(`${section}.passwordFile`, passwordFile, anonymous);
  const builtIn = passwords ?? withoutPasswords(auth);
  const authenticator = plugin ?? withCertificateLogin(builtIn, certificateLogin);
  const key = plugin ? 'plugin' : passwords ? 'passwordFile' : 'anonymous';
  const value = { plugin: auth.plugin, passwordFile, anonymous: anonymous !== false }[key];
  const id = JSON.stringify([tenant, key, value, plugin ? '' : certificateLogin]);
  const ofAnonymous = plugin ? id : JSON.stringify([tenant, 'anonymous']);
  // The sources in `auth` serve all listeners, so their default tenant is a tenant like any other.
  const namesTenants = isShared(section);
  const first = {
    name: `${section}.${key}`,
    id,
    authenticator,
    namesTenants: namesTenants && key !== 'anonymous',
  };
  const chainOf = (chain: LoginSource[], ...more: string[]) => {
    const all = new Set([...chain.map(source => source.id), ...more]);
    const admitsAnybody = !plugin && all.has(ofAnonymous);
    return {
      chain,
      logins: { all, first: { link: first.name, source: id }, anonymous: ofAnonymous, admitsAnybody },
    };
  };
  if (login.length === 0)
    return chainOf([{ ...first, isFinal: true }], (anonymous ?? key === 'anonymous') ? ofAnonymous : id);
  const chain: LoginSource[] = [];
  if (plugin) chain.push(first);
  else if (certificateLogin === 'always' || (certificateLogin === 'fallback' && passwords))
    chain.push({
      name: `${section}.certificateLogin`,
      id: passwords ? id : JSON.stringify([tenant, 'certificateLogin']),
      authenticator: forCertificates(authenticator, certificateLogin),
      namesTenants,
    });
  if (passwords) chain.push({ ...first, authenticator: passwords });
  for (const [at, settings] of login.entries()) {
    const name = `${section}.login[${at}] (${settings.kind})`;
    chain.push({
      name,
      id: JSON.stringify([tenant, decisiveSettings(settings)]),
      authenticator: await openLogin(name, settings, sources),
      verifiesTokens: settings.kind === 'jwt',
      namesTenants:
        namesTenants || settings.kind === 'users' || 'tenantClaim' in settings || 'tenantField' in settings,
    });
  }
  if (anonymous === true)
    chain.push({ name: `${section}.anonymous`, id: ofAnonymous, authenticator: anonymously });
  return chainOf(chain);
}

/** The rights that come with a login are the first source. The added stored rules follow, and then `aclFile` or `plugin`. */
async function rightsChain(
  auth: AccessSettings,
  hook: Authorizer | undefined,
  addsStoredRules: boolean,
  sources: Sources,
): Promise<Authorizer> {
  const { login = [], rights = [], aclFile, plugin, rightsSection: section = 'auth' } = auth;
  const isFiltered = auth.widerSubscriptions === 'filter';
  const acl = aclFile === undefined ? undefined : await sources.aclFile(aclFile, isFiltered);
  const bringsRights = login.some(({ kind }) => ['jwt', 'http', 'postgres'].includes(kind));
  if (rights.length === 0 && !bringsRights && !addsStoredRules) return acl ?? hook ?? permitAll;
  const chain: NamedRights[] = [];
  if (acl) chain.push({ name: `${section}.aclFile`, rights: aclFileRights(acl) });
  else if (hook) {
    if (rights.length > 0)
      throw pluginError(plugin!, 'has an authorizer, so auth.rights would not be used', AS_SOURCE);
    chain.push({ name: 'auth.plugin', rights: pluginRights(hook, 'deny') });
  }
  for (const [at, settings] of rights.entries()) {
    const name = `${section}.rights[${at}] (${settings.kind})`;
    chain.push({ name, rights: await openRights(name, settings, sources) });
  }
  if (addsStoredRules)
    chain.unshift({
      name: 'the stored rules',
      rights: defaultRights(sources.stored.rules, chain.length === 0),
    });
  if (bringsRights) chain.unshift({ name: "the client's login", rights: loginRights(chain.length === 0) });
  const takesWider = isFiltered || (acl ?? hook)?.takesWider === true;
  // A chain remembers the filters that a server has allowed, so a reload keeps it if its settings are the same.
  const settings = ['rights', section, rights, aclFile, plugin, bringsRights, addsStoredRules, takesWider];
  return sources.shared(settings, () => new RightsChain(chain, takesWider));
}

async function openLogin(
  name: string,
  settings: LoginSettings,
  sources: Sources,
): Promise<SourceAuthenticator> {
  const { env, stored } = sources;
  switch (settings.kind) {
    case 'certificate':
      return byCertificate;
    case 'passwordFile':
      return sources.passwordFile(name, settings.file);
    case 'users': {
      const { PasswordAuthenticator } = await import('./password.js');
      stored.users ??= new PasswordAuthenticator(new Map(), sources.passwordOptions(), env.clock);
      sources.userLists.set(STORED_USERS, stored.users);
      return stored.users;
    }
    case 'jwt': {
      const { openJwt } = await import('./jwt.js');
      return sources.withServer(name, ['login', settings], resources =>
        openJwt(name, settings, env, resources),
      );
    }
    case 'http': {
      const { openHttpLogin } = await import('./http-sources.js');
      return sources.withServer(name, ['login', settings], ({ scope }) =>
        openHttpLogin(name, settings, env.clock, scope),
      );
    }
    case 'postgres': {
      const { openPostgresLogin } = await import('./postgres-sources.js');
      return sources.withServer(name, ['login', settings], ({ scope }) =>
        openPostgresLogin(settings, sources.passwordOptions(), env.clock, scope),
      );
    }
    case 'plugin':
      return (
        (await sources.plugin(settings.module)).authenticator ?? lacks(settings.module, 'authenticator', name)
      );
  }
}

async function openRights(name: string, settings: RightsSettings, sources: Sources): Promise<RightsSource> {
  switch (settings.kind) {
    case 'aclFile':
      return aclFileRights(await sources.aclFile(settings.file));
    case 'rules':
      return sources.stored.rules;
    case 'http': {
      const { openHttpRights } = await import('./http-sources.js');
      return sources.withServer(name, ['rights', settings], ({ scope }) =>
        openHttpRights(name, settings, sources.env.clock, scope),
      );
    }
    case 'postgres': {
      const { openPostgresRights } = await import('./postgres-sources.js');
      return sources.withServer(name, ['rights', settings], ({ scope }) =>
        openPostgresRights(settings, sources.env.clock, scope),
      );
    }
    case 'plugin': {
      const { authorizer = lacks(settings.module, 'authorizer', name) } = await sources.plugin(
        settings.module,
      );
      return pluginRights(authorizer, settings.otherwise === 'next' ? 'pass' : 'deny');
    }
  }
}

const AS_SOURCE = 'Name the module in a source of auth.rights instead: { kind: plugin, module: FILE }.';

function lacks(module: string, hook: string, source: string): never {
  throw pluginError(module, `has no ${hook}, which ${source} needs`);
}

/** Passes every client except those that `auth.certificateLogin` admits by their certificate. */
function forCertificates(inner: Authenticator, mode: CertificateLogin): Authenticator {
  const source = inOneStep(request => {
    const { certificate } = request;
    const applies = mode === 'always' ? certificate : certificate?.commonName && showsNothing(request);
    return applies ? inner.authenticate(request) : pass('no certificate logs the client in');
  });
  // The password file has the same id, so this source also answers for its users.
  return { ...source, isKnown: identity => inner.isKnown?.(identity) ?? true };
}
