import { z } from 'zod';
import type { Log } from '../../common/base/env.js';
import { ok, refusal } from '../control/response.js';
import { type ApiRequest, type Caller, ROLES, route } from '../control/route.js';
import { type Gate, LINK_SECONDS } from './io/gate.js';
import type { SignOn } from './io/sign-on.js';

const identity = z.object({
  name: z.string(),
  role: z.enum(ROLES),
  tenant: z.string().optional(),
  person: z
    .object({ issuer: z.string(), subject: z.string() })
    .optional()
    .describe('Present after single sign-on.'),
});

const credentials = z.union(
  [
    z.object({ code: z.string().describe('The code of a login link, which follows "#login=".') }),
    z.object({ key: z.string(), secret: z.string() }),
    z.object({
      flow: z.string().describe('The secret from POST /api/v1/sign-on.'),
      query: z.string().describe('The query with which the provider has sent the browser back.'),
    }),
  ],
  'it has to be {"code": TEXT} or {"key": TEXT, "secret": TEXT}',
);

/** The code of a provider can have several kilobytes. */
const LOGIN_BYTES_MAX = 16_384;

const OTHER_SITE = refusal(403, 'pages of other sites may not log in');

/** A form on another site could replace the user's session, or use up the allowed failures. */
function isFromOtherSite(headers: ApiRequest['headers']): boolean {
  return (headers['sec-fetch-site'] ?? 'same-origin') !== 'same-origin';
}

/** Returns the routes with which the dashboard logs in and out. */
export function sessionRoutes(gate: Gate, env: { readonly log: Log }, signOn: SignOn) {
  const session = { path: '/api/v1/session', scope: 'none' } as const;
  const loginOf = (given: z.infer<typeof credentials>, address: string) => {
    if ('code' in given) return gate.byLink(given.code, address);
    if ('key' in given) return gate.byKey(given.key, given.secret, address);
    return signOn.finish(given.flow, given.query, address);
  };
  return [
    route({
      ...session,
      method: 'POST',
      summary: 'Log in, and set the cookie of a session',
      role: 'public',
      body: credentials,
      bodyBytesMax: LOGIN_BYTES_MAX,
      response: identity.extend({
        csrfToken: z
          .string()
          .describe('Every request of the session has to send this as the header X-CSRF-Token.'),
      }),
      handle: async ({ body, address, headers }) => {
        if (isFromOtherSite(headers)) return OTHER_SITE;
        const login = await loginOf(body, address);
        if ('status' in login) return login;
        const { cookie, csrfToken } = gate.openSession(login, headers);
        const { name, role, tenant, person } = login.caller;
        env.log.info({ audit: true, caller: name, ...person, role, tenant, address }, 'audit: Log in');
        return { ...ok({ ...login.caller, csrfToken }), headers: { 'Set-Cookie': cookie } };
      },
    }),
    route({
      ...session,
      method: 'GET',
      summary: "Get the caller's name, role and tenant",
      role: 'any',
      response: identity,
      handle: ({ caller }) => ok(caller as Caller),
    }),
    route({
      ...session,
      method: 'DELETE',
      summary: 'Log out',
      role: 'any',
      handle: ({ headers }) => ({ status: 204, headers: { 'Set-Cookie': gate.closeSession(headers) } }),
    }),
    route({
      method: 'POST',
      path: '/api/v1/login-links',
      summary: "Make a link that logs in to the dashboard once, with the caller's rights",
      role: 'any',
      scope: 'none',
      response: z.object({ path: z.string(), validSeconds: z.number() }),
      handle: ({ headers, address }) => {
        // A session could otherwise prolong itself for ever.
        if (gate.hasSession(headers)) return refusal(403, 'only an API key or the token can make a link');
        const login = gate.authenticate(headers, address);
        return 'status' in login ? login : ok({ path: gate.newLink(login), validSeconds: LINK_SECONDS });
      },
    }),
  ];
}

/** Returns the routes that begin single sign-on. `POST /api/v1/session` ends it. */
export function signOnRoutes(signOn: SignOn) {
  const access = { path: '/api/v1/sign-on', role: 'public', scope: 'none' } as const;
  return [
    route({
      ...access,
      method: 'GET',
      summary: 'Get the address at which single sign-on begins',
      response: z.object({ publicUrl: z.string().optional().describe('Absent if single sign-on is off.') }),
      handle: () => ok({ publicUrl: signOn.publicUrl }),
    }),
    route({
      ...access,
      method: 'POST',
      summary: 'Begin single sign-on',
      query: z.object({
        prompt: z
          .enum(['login'])
          .optional()
          .describe('Lets the provider ask for a login although it has a session.'),
      }),
      bodyBytesMax: LOGIN_BYTES_MAX,
      response: z.object({
        flow: z.string().describe('A secret that the browser keeps until it returns.'),
        url: z.string().describe("The provider's login page."),
      }),
      handle: ({ headers, address, query }) =>
        isFromOtherSite(headers) ? OTHER_SITE : signOn.begin(address, query.prompt),
    }),
  ];
}
