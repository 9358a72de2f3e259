import type { Access } from '../access.js';
import { AclAuthorizer } from '../acl.js';
import type { CertificateLogin } from '../certificate-login.js';
import {
  anonymously,
  byCertificate,
  inOneStep,
  type LinkAuthenticator,
  LoginChain,
  type LoginLink,
  showsNothing,
} from '../chain/login-chain.js';
import { RightsChain, type RightsLink, type RightsSource } from '../chain/rights-chain.js';
import { aclFileRights, loginRights, pluginRights } from '../chain/rights-sources.js';
import type { LoginSettings, RightsSettings } from '../chain/settings.js';
import { StoredRules } from '../chain/stored-rules.js';
import { type Authenticator, type Authorizer, pass, permitAll } from '../plugin.js';
import type { AccessSettings, SingleSources } from './auth.js';
import { pluginFault, type Sources } from './sources.js';

/** These keys of a link do not change whom it admits. */
const TUNING_KEYS = /^(timeoutMs|connectionsMax|queueMax|cache|jwksRefresh|jwksStale)/;

/**
 * Builds the chains of logins and rights for one listener. This file is loaded only if a chain is needed, and the code
 * of a kind of link only if a chain has it.
 */
export async function openChains(
  auth: AccessSettings,
  single: SingleSources,
  sources: Sources,
): Promise<Access> {
  const links = await loginLinks(auth, single, sources);
  const all = auth.login?.length ? new Set(links.map(({ source }) => source)) : single.logins.all;
  return {
    authenticator: new LoginChain(links.map(link => ({ ...link, tenant: auth.tenant }))),
    authorizer: await rightsChain(auth, single, sources),
    logins: { ...single.logins, all, areChains: true },
  };
}

/** The sources that `passwordFile`, `plugin` and `certificateLogin` name are the first links. */
async function loginLinks(
  auth: AccessSettings,
  single: SingleSources,
  sources: Sources,
): Promise<LoginLink[]> {
  const {
    login = [],
    certificateLogin = 'fallback',
    anonymous,
    tenant,
    loginSection: section = 'auth',
  } = auth;
  const { hooks, passwords, authenticator, logins } = single;
  const { link: name, source } = logins.single;
  // The sources in `auth` serve all listeners, so their default tenant is a tenant like any other.
  const isShared = section === 'auth';
  const hasUsers = hooks.authenticator !== undefined || passwords !== undefined;
  const first = { name, source, authenticator, namesTenants: isShared && hasUsers };
  if (login.length === 0) return [{ ...first, isFinal: true }];
  const links: LoginLink[] = [];
  if (hooks.authenticator) links.push(first);
  else if (certificateLogin === 'always' || (certificateLogin === 'fallback' && passwords))
    links.push({
      name: `${section}.certificateLogin`,
      source: passwords ? source : JSON.stringify([tenant, 'certificateLogin']),
      authenticator: forCertificates(authenticator, certificateLogin),
      namesTenants: isShared,
    });
  if (passwords) links.push({ ...first, authenticator: passwords });
  for (const [at, settings] of login.entries()) {
    const name = `${section}.login[${at}] (${settings.kind})`;
    links.push({
      name,
      source: JSON.stringify([tenant, Object.entries(settings).filter(([key]) => !TUNING_KEYS.test(key))]),
      authenticator: await loginLink(name, settings, sources),
      verifiesTokens: settings.kind === 'jwt',
      namesTenants:
        isShared || settings.kind === 'users' || 'tenantClaim' in settings || 'tenantField' in settings,
    });
  }
  if (anonymous === true)
    links.push({ name: `${section}.anonymous`, source: logins.anonymous, authenticator: anonymously });
  return links;
}

/** The rights that come with a login are the first link, and those of `aclFile` or `plugin` the second. */
async function rightsChain(
  auth: AccessSettings,
  { authorizer }: SingleSources,
  sources: Sources,
): Promise<Authorizer> {
  const {
    login = [],
    rights = [],
    aclFile,
    plugin,
    widerSubscriptions,
    rightsSection: section = 'auth',
  } = auth;
  const bringsRights = login.some(({ kind }) => kind === 'jwt' || kind === 'http');
  if (rights.length === 0 && !bringsRights) return authorizer;
  const links: RightsLink[] = [];
  if (authorizer instanceof AclAuthorizer)
    links.push({ name: `${section}.aclFile`, source: aclFileRights(authorizer) });
  else if (authorizer !== permitAll) {
    if (rights.length > 0)
      throw pluginFault(plugin!, 'has an authorizer, so auth.rights would not be used', AS_LINK);
    links.push({ name: 'auth.plugin', source: pluginRights(authorizer, 'deny') });
  }
  for (const [at, settings] of rights.entries()) {
    const name = `${section}.rights[${at}] (${settings.kind})`;
    links.push({ name, source: await rightsLink(name, settings, sources) });
  }
  if (bringsRights) links.unshift({ name: "the client's login", source: loginRights(links.length === 0) });
  const takesWider = widerSubscriptions === 'filter' || authorizer.takesWider === true;
  // A chain remembers the filters that a server has allowed, so a reload keeps it if its settings are the same.
  const settings = ['rights', section, rights, aclFile, plugin, bringsRights, takesWider];
  return sources.shared(settings, () => new RightsChain(links, takesWider));
}

async function loginLink(
  name: string,
  settings: LoginSettings,
  sources: Sources,
): Promise<LinkAuthenticator> {
  const { env, stored } = sources;
  switch (settings.kind) {
    case 'certificate':
      return byCertificate;
    case 'passwordFile':
      return sources.passwordFile(settings.file);
    case 'users': {
      const { StoredUsers } = await import('./stored-users.js');
      return (stored.users ??= new StoredUsers(sources.passwordOptions(), env.clock));
    }
    case 'jwt': {
      const { openJwt } = await import('./jwt.js');
      return sources.shared(['login', settings], resources => openJwt(name, settings, env, resources));
    }
    case 'http': {
      const { openHttpLogin } = await import('./http-links.js');
      return sources.shared(['login', settings], ({ scope }) =>
        openHttpLogin(name, settings, env.clock, scope),
      );
    }
    case 'plugin':
      return (
        (await sources.plugin(settings.module)).authenticator ?? lacks(settings.module, 'authenticator', name)
      );
  }
}

async function rightsLink(name: string, settings: RightsSettings, sources: Sources): Promise<RightsSource> {
  switch (settings.kind) {
    case 'aclFile':
      return aclFileRights(await sources.aclFile(settings.file));
    case 'rules':
      return (sources.stored.rules ??= new StoredRules());
    case 'http': {
      const { openHttpRights } = await import('./http-links.js');
      return sources.shared(['rights', settings], ({ scope }) =>
        openHttpRights(name, settings, sources.env.clock, scope),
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

const AS_LINK = 'Name the module in a link of auth.rights instead: { kind: plugin, module: FILE }.';

function lacks(module: string, hook: string, link: string): never {
  throw pluginFault(module, `has no ${hook}, which ${link} needs`);
}

/** Passes every client except those that `auth.certificateLogin` admits by their certificate. */
function forCertificates(inner: Authenticator, mode: CertificateLogin): Authenticator {
  const link = inOneStep(request => {
    const { certificate } = request;
    const applies = mode === 'always' ? certificate : certificate?.commonName && showsNothing(request);
    return applies ? inner.authenticate(request) : pass('no certificate logs the client in');
  });
  // The password file has the same source, so this link also answers for its users.
  return { ...link, isKnown: identity => inner.isKnown?.(identity) ?? true };
}
