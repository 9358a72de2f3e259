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
import type { AuthSettings, SingleSources, StoredAccess } from './auth.js';
import { pluginFault, type Sources } from './sources.js';

/**
 * Builds the chains `auth.login` and `auth.rights`. This file is loaded only if one of them is set, and the code of a
 * kind of link only if a chain has it. A chain is an ordinary `Authenticator` or `Authorizer`, and one `ChainOpener`
 * can open any number of them over the same stored users and rules.
 */
export class ChainOpener {
  readonly stored: StoredAccess = {};
  private readonly sources: Sources;

  constructor(sources: Sources) {
    this.sources = sources;
  }

  /** The sources that `auth.passwordFile`, `auth.plugin` and `auth.certificateLogin` name are the first links. */
  async login(auth: AuthSettings['auth'], single: SingleSources): Promise<Authenticator> {
    const { login = [], certificateLogin = 'fallback', anonymous } = auth;
    const { hooks, passwords, authenticator } = single;
    const name = hooks.authenticator ? 'auth.plugin' : passwords ? 'auth.passwordFile' : 'auth.anonymous';
    if (login.length === 0) return new LoginChain([{ name, authenticator, isFinal: true }]);
    const links: LoginLink[] = [];
    if (hooks.authenticator) links.push({ name, authenticator });
    else if (certificateLogin === 'always' || (certificateLogin === 'fallback' && passwords))
      links.push({
        name: 'auth.certificateLogin',
        authenticator: forCertificates(authenticator, certificateLogin),
      });
    if (passwords) links.push({ name, authenticator: passwords });
    for (const [at, settings] of login.entries()) {
      const name = `auth.login[${at}] (${settings.kind})`;
      links.push({ name, authenticator: await this.loginLink(name, settings) });
    }
    if (anonymous === true) links.push({ name: 'auth.anonymous', authenticator: anonymously });
    return new LoginChain(links);
  }

  /** The rights that come with a login are the first link, and those of `auth.aclFile` or `auth.plugin` the second. */
  async rights(auth: AuthSettings['auth'], { authorizer }: SingleSources): Promise<Authorizer> {
    const { login = [], rights = [], widerSubscriptions } = auth;
    const bringsRights = login.some(({ kind }) => kind === 'jwt' || kind === 'http');
    if (rights.length === 0 && !bringsRights) return authorizer;
    const links: RightsLink[] = [];
    if (authorizer instanceof AclAuthorizer)
      links.push({ name: 'auth.aclFile', source: aclFileRights(authorizer) });
    else if (authorizer !== permitAll) {
      if (rights.length > 0)
        throw pluginFault(auth.plugin!, 'has an authorizer, so auth.rights would not be used', AS_LINK);
      links.push({ name: 'auth.plugin', source: pluginRights(authorizer, 'deny') });
    }
    for (const [at, settings] of rights.entries()) {
      const name = `auth.rights[${at}] (${settings.kind})`;
      links.push({ name, source: await this.rightsLink(name, settings) });
    }
    if (bringsRights) links.unshift({ name: "the client's login", source: loginRights(links.length === 0) });
    return new RightsChain(links, widerSubscriptions === 'filter' || authorizer.takesWider === true);
  }

  private async loginLink(name: string, settings: LoginSettings): Promise<LinkAuthenticator> {
    const { sources } = this;
    const { env, scope, watch } = sources;
    switch (settings.kind) {
      case 'certificate':
        return byCertificate;
      case 'passwordFile':
        return sources.passwordFile(settings.file);
      case 'users': {
        const { StoredUsers } = await import('./stored-users.js');
        return (this.stored.users ??= new StoredUsers(sources.passwordOptions(), env.clock));
      }
      case 'jwt':
        return (await import('./jwt.js')).openJwt(name, settings, env, watch);
      case 'http':
        return (await import('./http-links.js')).openHttpLogin(name, settings, env.clock, scope);
      case 'plugin':
        return (
          (await sources.plugin(settings.module)).authenticator ??
          lacks(settings.module, 'authenticator', name)
        );
    }
  }

  private async rightsLink(name: string, settings: RightsSettings): Promise<RightsSource> {
    const { sources } = this;
    switch (settings.kind) {
      case 'aclFile':
        return aclFileRights(await sources.aclFile(settings.file));
      case 'rules':
        return (this.stored.rules ??= new StoredRules());
      case 'http':
        return (await import('./http-links.js')).openHttpRights(
          name,
          settings,
          sources.env.clock,
          sources.scope,
        );
      case 'plugin': {
        const { authorizer = lacks(settings.module, 'authorizer', name) } = await sources.plugin(
          settings.module,
        );
        return pluginRights(authorizer, settings.otherwise === 'next' ? 'pass' : 'deny');
      }
    }
  }
}

const AS_LINK = 'Name the module in a link of auth.rights instead: { kind: plugin, module: FILE }.';

function lacks(module: string, hook: string, link: string): never {
  throw pluginFault(module, `has no ${hook}, which ${link} needs`);
}

/** Passes every client except those that `auth.certificateLogin` admits by their certificate. */
function forCertificates(inner: Authenticator, mode: CertificateLogin): Authenticator {
  return inOneStep(request => {
    const { certificate } = request;
    const applies = mode === 'always' ? certificate : certificate?.commonName && showsNothing(request);
    return applies ? inner.authenticate(request) : pass('no certificate logs the client in');
  });
}
