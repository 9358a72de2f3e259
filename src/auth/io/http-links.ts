import { isUtf8 } from 'node:buffer';
import { createHmac, randomBytes } from 'node:crypto';
import type { Clock } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import type { Scope } from '../../base/scope.js';
import {
  type AuthDecision,
  type Authenticator,
  type Identity,
  pass,
  UnavailableError,
} from '../../plugin/plugin.js';
import { acceptanceOf, type Claims, claimOf, timeMsOf } from '../chain/claims.js';
import { inOneStep, unavailable, wrongLogin } from '../chain/login-chain.js';
import { ResponseCache } from '../chain/response-cache.js';
import type { RightsRequest, RightsSource, Verdict } from '../chain/rights-chain.js';
import type { HttpLoginSettings, HttpSettings } from '../chain/settings.js';
import {
  ACTION_PLACEHOLDERS,
  IDENTITY_PLACEHOLDERS,
  identityValues,
  LOGIN_PLACEHOLDERS,
  placeholderError,
  requestValues,
  type Values,
} from '../chain/template.js';
import { HttpClient, readAuthorities } from './http-client.js';
import { type Response, responseOf } from './http-responses.js';
import { HttpTemplate } from './http-template.js';

/** The links that ask an HTTP server about logins and rights. */

interface Server {
  readonly placeholders: readonly string[];
  /** @throws UnavailableError. */
  request(values: Values): Promise<Response>;
}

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
): Promise<Authenticator> {
  const { placeholders, request: sendRequest } = await openServer(name, settings, LOGIN_PLACEHOLDERS, scope);
  const cache = new ResponseCache<Response>(
    clock,
    settings.cacheSeconds,
    settings.cacheEntriesMax,
    ({ fields }) => (expiryOf(fields) ?? Number.POSITIVE_INFINITY) - clock.wallMs(),
  );
  const secret = randomBytes(32);
  return inOneStep(async request => {
    if (request.authMethod !== undefined) return pass('the client names an authentication method');
    if (request.password && !isUtf8(request.password) && placeholders.includes('password'))
      return pass('the password is not UTF-8 text');
    const values = requestValues(request);
    // The cache holds no password.
    const key = createHmac('sha256', secret)
      .update(JSON.stringify(placeholders.map(values)))
      .digest('base64');
    try {
      const { verdict, reason, fields } = await cache.get(key, () => sendRequest(values));
      if (verdict !== 'allow') return verdict === 'pass' ? pass(reason) : wrongLogin(reason);
      // A user name that the server has not seen is not verified.
      const user = placeholders.includes('username') ? values('username') : '';
      const decision = admission(fields, user, settings, clock.wallMs());
      return typeof decision === 'string'
        ? wrongLogin(`the server's answer cannot be used: ${decision}`)
        : decision;
    } catch (error) {
      if (error instanceof UnavailableError) return unavailable(error.message);
      throw error;
    }
  });
}

function admission(
  fields: Claims,
  user: string,
  { tenantField }: HttpLoginSettings,
  nowMs: number,
): AuthDecision | string {
  const tenant = claimOf(fields, tenantField ?? 'tenant');
  if (tenant === undefined && tenantField !== undefined) return `${tenantField} is missing`;
  const expiresAtMs = expiryOf(fields);
  if (expiresAtMs !== undefined && !(expiresAtMs > nowMs)) return 'expire_at is not a time in the future';
  return acceptanceOf(fields, {
    tenant,
    user: fields.username ?? user,
    acl: claimOf(fields, 'acl'),
    expiresAtMs,
  });
}

/** Returns NaN if the answer has a malformed end. */
function expiryOf({ expire_at: expiry }: Claims): number | undefined {
  return expiry === undefined ? undefined : timeMsOf(expiry);
}

export async function openHttpRights(
  name: string,
  settings: HttpSettings,
  clock: Clock,
  scope: Scope,
): Promise<RightsSource> {
  const { placeholders, request } = await openServer(
    name,
    settings,
    [...IDENTITY_PLACEHOLDERS, ...ACTION_PLACEHOLDERS],
    scope,
  );
  const cache = new ResponseCache<Verdict>(clock, settings.cacheSeconds, settings.cacheEntriesMax);
  const ofClient = placeholders.filter(one => !ACTION_PLACEHOLDERS.includes(one));
  const ofAction = placeholders.filter(one => ACTION_PLACEHOLDERS.includes(one));
  const clientKeys = new WeakMap<Identity, string>();
  return {
    version: 0,
    check: () => 'ask',
    validUntilMs: () => cache.lastUntilMs,
    request(query) {
      const { identity } = query;
      let key = clientKeys.get(identity);
      if (key === undefined)
        clientKeys.set(identity, (key = JSON.stringify(ofClient.map(identityValues(identity)))));
      // No topic contains U+0000.
      for (const one of ofAction) key += `\0${actionValue(query, one)}`;
      return cache.get(key, async () => {
        const values = identityValues(identity);
        return (await request(one => actionValue(query, one) ?? values(one))).verdict;
      });
    },
  };
}

function actionValue({ action, topic, qos, retain }: RightsRequest, name: string): string | undefined {
  switch (name) {
    case 'topic':
      return topic;
    case 'action':
      return action;
    case 'access':
      return action === 'subscribe' ? '1' : '2';
    case 'qos':
      return String(qos);
    case 'retain':
      return String(retain);
    default:
      return undefined;
  }
}

async function openServer(
  name: string,
  settings: HttpSettings,
  allowed: readonly string[],
  scope: Scope,
): Promise<Server> {
  const template = new HttpTemplate(settings);
  const { placeholders, origin } = template;
  const error = placeholderError(placeholders, allowed);
  if (error !== undefined) throw new ShoalError('SHOAL_CONFIG_INVALID', `${name} ${error}`);
  const client = scope.own(new HttpClient(origin, settings, await readAuthorities(settings.caFile)));
  return {
    placeholders,
    async request(values) {
      const request = template.render(values);
      return request === undefined
        ? NO_PATH
        : responseOf(await client.send(request), settings.responseFormat);
    },
  };
}
