import { isUtf8 } from 'node:buffer';
import { createHmac, randomBytes } from 'node:crypto';
import type { Clock } from '../../../common/base/env.js';
import type { Probe } from '../../../common/base/outside-server.js';
import {
  type AuthDecision,
  type AuthRequest,
  type Identity,
  pass,
  UnavailableError,
} from '../../../common/plugin/plugin.js';
import { acceptanceOf, type Claims, claimOf, timeMsOf } from '../chain/claims.js';
import { inOneStep, type SourceAuthenticator, unavailable, wrongLogin } from '../chain/login-chain.js';
import { type CacheTerms, ResponseCache } from '../chain/response-cache.js';
import type { RightsRequest, RightsSource, Verdict } from '../chain/rights-chain.js';
import type { ServerLimits } from '../chain/settings.js';
import { ACTION_PLACEHOLDERS, identityValues, requestValues, type Values } from '../chain/template.js';
import { RequestWatch } from './server-failures.js';

/**
 * The behaviour that all sources to servers share: the cache, the statements about a client, and the result
 * of an outage.
 */

export interface SourceServer<Response> extends Pick<CacheTerms<Response>, 'weightOf'> {
  readonly placeholders: readonly string[];
  /** @throws UnavailableError. */
  request(values: Values): Promise<Response>;
  readonly probe: Probe;
}

/**
 * `decide` judges a client by the server's response. Its argument `admit` accepts the client on the terms in
 * `fields`.
 */
export function serverLogin<Response extends { readonly fields: Claims }>(
  server: SourceServer<Response>,
  {
    cacheSeconds,
    cacheEntriesMax,
    tenantField,
  }: ServerLimits & { readonly tenantField?: string | undefined },
  clock: Clock,
  decide: (
    response: Response,
    admit: () => AuthDecision,
    request: AuthRequest,
  ) => AuthDecision | Promise<AuthDecision>,
): SourceAuthenticator {
  const { placeholders } = server;
  const cache = new ResponseCache<Response>(clock, cacheSeconds, cacheEntriesMax, {
    ...server,
    remainingMsOf: ({ fields }) => (expiryOf(fields) ?? Number.POSITIVE_INFINITY) - clock.wallMs(),
  });
  const secret = randomBytes(32);
  const requests = new RequestWatch(server.probe);
  const authenticator = inOneStep(async request => {
    if (request.authMethod !== undefined) return pass('the client names an authentication method');
    if (request.password && !isUtf8(request.password) && placeholders.includes('password'))
      return pass('the password is not UTF-8 text');
    const values = requestValues(request);
    // The cache holds no password.
    const key = createHmac('sha256', secret)
      .update(JSON.stringify(placeholders.map(values)))
      .digest('base64');
    try {
      const response = await cache.get(key, () =>
        requests.watch(server.request(values), clientOf(values), key),
      );
      // A user name that the server has not seen is not verified.
      const user = placeholders.includes('username') ? values('username') : '';
      const admit = () => {
        const decision = admission(response.fields, user, tenantField, clock.wallMs());
        return typeof decision === 'string'
          ? wrongLogin(`the server's answer cannot be used: ${decision}`)
          : decision;
      };
      return await decide(response, admit, request);
    } catch (error) {
      if (error instanceof UnavailableError) return unavailable(error.message);
      throw error;
    }
  });
  return { ...authenticator, server: requests.server };
}

function clientOf(values: Values): string {
  return values('username') || values('clientid');
}

function admission(
  fields: Claims,
  user: string,
  tenantField: string | undefined,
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

/** Returns NaN if the response has a malformed end. */
function expiryOf({ expire_at: expiry }: Claims): number | undefined {
  return expiry === undefined ? undefined : timeMsOf(expiry);
}

export function serverRights<Response>(
  server: SourceServer<Response>,
  { cacheSeconds, cacheEntriesMax }: ServerLimits,
  clock: Clock,
  verdictOf: (response: Response, query: RightsRequest) => Verdict,
): RightsSource {
  const placeholders = [...new Set(server.placeholders)];
  const cache = new ResponseCache<Response>(clock, cacheSeconds, cacheEntriesMax, server);
  const ofClient = placeholders.filter(one => !ACTION_PLACEHOLDERS.includes(one));
  const ofAction = placeholders.filter(one => ACTION_PLACEHOLDERS.includes(one));
  const clientKeys = new WeakMap<Identity, string>();
  const requests = new RequestWatch(server.probe);
  return {
    server: requests.server,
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
      const response = cache.get(key, () => {
        const values = identityValues(identity);
        return requests.watch(
          server.request(one => actionValue(query, one) ?? values(one)),
          clientOf(values),
          key,
        );
      });
      return response instanceof Promise
        ? response.then(late => verdictOf(late, query))
        : verdictOf(response, query);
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
