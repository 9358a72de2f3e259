import type { Clock } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import { reachOrigin } from '../../../common/base/io/reach-origin.js';
import type { Scope } from '../../../common/base/scope.js';
import { pass } from '../../../common/plugin/plugin.js';
import { type SourceAuthenticator, wrongLogin } from '../chain/login-chain.js';
import type { RightsSource } from '../chain/rights-chain.js';
import type { HttpLoginSettings, HttpSettings } from '../chain/settings.js';
import { LOGIN_PLACEHOLDERS, placeholderError, RIGHTS_PLACEHOLDERS, type Values } from '../chain/template.js';
import { HttpClient } from './http-client.js';
import { type Response, responseOf } from './http-responses.js';
import { HttpTemplate } from './http-template.js';
import { readAuthorities } from './server-files.js';
import { type SourceServer, serverLogin, serverRights } from './server-sources.js';

/** The sources that ask an HTTP server about logins and rights. */

const NO_PATH: Response = {
  verdict: 'deny',
  reason: 'a value cannot stand in the path of the URL',
  fields: {},
};

export async function openHttpLogin(
  name: string,
  settings: HttpLoginSettings,
  clock: Clock,
  scope: Scope,
): Promise<SourceAuthenticator> {
  const server = await openServer(name, settings, LOGIN_PLACEHOLDERS, scope);
  return serverLogin(server, settings, clock, ({ verdict, reason }, admit) => {
    if (verdict === 'allow') return admit();
    return verdict === 'pass' ? pass(reason) : wrongLogin(reason);
  });
}

export async function openHttpRights(
  name: string,
  settings: HttpSettings,
  clock: Clock,
  scope: Scope,
): Promise<RightsSource> {
  const server = await openServer(name, settings, RIGHTS_PLACEHOLDERS, scope);
  const { placeholders, probe } = server;
  const request = async (values: Values) => (await server.request(values)).verdict;
  return serverRights({ placeholders, probe, request }, settings, clock, verdict => verdict);
}

async function openServer(
  name: string,
  settings: HttpSettings,
  allowed: readonly string[],
  scope: Scope,
): Promise<SourceServer<Response>> {
  const template = new HttpTemplate(settings);
  const { placeholders, origin } = template;
  const error = placeholderError(placeholders, allowed);
  if (error !== undefined) throw new ShoalError('SHOAL_CONFIG_INVALID', `${name} ${error}`);
  const ca = await readAuthorities(settings);
  const client = scope.own(new HttpClient(origin, settings, ca));
  const [, host] = Object.entries(settings.headers).find(([header]) => /^host$/i.test(header)) ?? [];
  return {
    placeholders,
    probe: () => reachOrigin(origin, ca, host),
    async request(values) {
      const request = template.render(values);
      return request === undefined
        ? NO_PATH
        : responseOf(await client.send(request), settings.responseFormat);
    },
  };
}
