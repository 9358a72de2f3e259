/** Runs `oidc-provider`, an independent implementation of OpenID Connect, with a login page and a few people. */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { parse } from 'yaml';
import { freePort, type Settings } from '../e2e/broker.js';
import { blocks } from '../markdown.js';

const SECRET = 'a secret/with+odd~characters';
const EXAMPLE = parse(blocks('docs/api.md', 'yaml')[0]!).admin.oidc;

const PEOPLE: Readonly<Record<string, object>> = {
  ada: { email: 'ada@example.com', email_verified: true, groups: ['staff', 'broker-admins'] },
  vera: { preferred_username: 'vera', realm_access: { roles: ['acme-support'] } },
  sam: { preferred_username: '<b>sam</b>', groups: ['staff'] },
};

const LOGIN_PAGE =
  '<!doctype html><form><input name="user" aria-label="User"><button>Continue</button></form>';

export class TestProvider {
  private port = 0;
  private readonly server = createServer();

  /** For a browser, this is another site than the nodes at 127.0.0.1. */
  get issuer(): string {
    return `http://localhost:${this.port}`;
  }

  async start(redirectUris: readonly string[]): Promise<void> {
    const { Provider } = await import('oidc-provider');
    this.port = await freePort();
    const provider = new Provider(this.issuer, {
      clients: [{ client_id: EXAMPLE.clientId, client_secret: SECRET, redirect_uris: redirectUris }],
      claims: {
        email: ['email', 'email_verified'],
        profile: ['preferred_username', 'groups', 'realm_access'],
      },
      features: { devInteractions: { enabled: false } },
      pkce: { required: () => true },
      ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
      findAccount: (_: unknown, sub: string) => ({ accountId: sub, claims: () => ({ sub, ...PEOPLE[sub] }) }),
    });
    const serve = provider.callback();
    this.server.on('request', async (request, response) => {
      if (!request.url!.startsWith('/interaction/')) return serve(request, response);
      const accountId = new URL(request.url!, this.issuer).searchParams.get('user');
      if (accountId === null) return response.setHeader('Content-Type', 'text/html').end(LOGIN_PAGE);
      if (!(accountId in PEOPLE))
        return provider.interactionFinished(request, response, { error: 'access_denied' });
      const grant = new provider.Grant({ accountId, clientId: EXAMPLE.clientId });
      grant.addOIDCScope('openid profile email');
      await provider.interactionFinished(request, response, {
        login: { accountId },
        consent: { grantId: await grant.save() },
      });
    });
    await this.resume();
  }

  stop(): void {
    this.server.close().closeAllConnections();
  }

  async resume(): Promise<void> {
    await once(this.server.listen(this.port, '127.0.0.1'), 'listening');
  }

  /** Returns the manual's example with the addresses replaced, and writes the secret into `folder`. */
  section(publicUrl: string, folder: string): Record<string, unknown> {
    const clientSecretFile = join(folder, 'oidc.secret');
    writeFileSync(clientSecretFile, `${SECRET}\r\n`);
    return { ...EXAMPLE, issuer: this.issuer, publicUrl, clientSecretFile };
  }

  settings(publicUrl: string, folder: string): Settings {
    return Object.fromEntries(
      Object.entries(this.section(publicUrl, folder)).map(([key, value]) => [
        `admin.oidc.${key}`,
        typeof value === 'string' ? value : JSON.stringify(value),
      ]),
    );
  }

  /** Logs in without a browser, and returns the query with which a browser would be sent back. */
  async visit(loginUrl: string, user: string): Promise<string> {
    const cookies: string[] = [];
    let url = new URL(loginUrl);
    while (url.origin === this.issuer) {
      if (url.pathname.startsWith('/interaction/')) url.searchParams.set('user', user);
      const response = await fetch(url, { redirect: 'manual', headers: { cookie: cookies.join('; ') } });
      const text = await response.text();
      if (!response.headers.has('location')) throw new Error(`the provider has answered: ${text}`);
      cookies.push(...response.headers.getSetCookie().map(cookie => cookie.split(';')[0]!));
      url = new URL(response.headers.get('location')!, url);
    }
    return url.search;
  }
}
