import { z } from 'zod';
import type { Log } from '../base/env.js';
import { ok, refusal } from '../control/response.js';
import { type Caller, ROLES, route } from '../control/route.js';
import { type Gate, LINK_SECONDS } from './io/gate.js';

const identity = z.object({ name: z.string(), role: z.enum(ROLES), tenant: z.string().optional() });

const credentials = z.union(
  [
    z.object({ code: z.string().describe('The code of a login link, which follows "#login=".') }),
    z.object({ key: z.string(), secret: z.string() }),
  ],
  'it has to be {"code": TEXT} or {"key": TEXT, "secret": TEXT}',
);

const LOGIN_BYTES_MAX = 4_096;

/** Returns the routes with which the dashboard logs in and out. */
export function sessionRoutes(gate: Gate, env: { readonly log: Log }) {
  const session = { path: '/api/v1/session', scope: 'none' } as const;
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
      handle: ({ body, address, headers }) => {
        // A form on another site could otherwise replace the user's session, or use up the allowed failures.
        if ((headers['sec-fetch-site'] ?? 'same-origin') !== 'same-origin')
          return refusal(403, 'pages of other sites may not log in');
        const login =
          'code' in body ? gate.byLink(body.code, address) : gate.byKey(body.key, body.secret, address);
        if ('status' in login) return login;
        const { cookie, csrfToken } = gate.openSession(login, headers);
        const { name, role, tenant } = login.caller;
        env.log.info({ audit: true, caller: name, role, tenant, address }, 'audit: Log in');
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
