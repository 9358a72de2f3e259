/** The keys of `admin.oidc`, by which operators sign on at an OpenID Connect provider. */
import { z } from 'zod';
import { file, text, whole, withFacts } from './values.js';

const RULES_MAX = 1_000;

const rule = z
  .strictObject({
    claim: text,
    value: z.union([text, z.boolean()], 'must be text, true or false; put a number in quotes'),
    role: z.enum(['viewer', 'publisher', 'administrator']),
    tenant: text.optional(),
    tenantClaim: text.optional(),
    allTenants: z.literal(true).optional(),
  })
  // A forgotten tenant must not grant the whole cluster.
  .refine(
    ({ tenant, tenantClaim, allTenants }) => [tenant, tenantClaim, allTenants].filter(Boolean).length === 1,
    'needs exactly one of tenant, tenantClaim and allTenants: true',
  );

export const oidc = z.strictObject({
  issuer: text
    .optional()
    .describe('URL of an OpenID Connect provider, exactly as it names itself; it switches single sign-on on'),
  clientId: text.optional().describe('id under which the dashboard is registered at the provider'),
  clientSecretFile: file('file with the secret of clientId; a change is noticed within a minute'),
  publicUrl: text
    .optional()
    .describe('address of the dashboard in a browser, with a final slash; register it as the redirect URI'),
  scopes: z
    .array(z.string().regex(/^\S+$/))
    .max(64)
    .default(['profile', 'email'])
    .describe('scopes to ask for, besides openid'),
  rules: withFacts({ holds: 'items' }, z.array(rule).max(RULES_MAX))
    .default([])
    .describe(
      'the first rule whose claim has its value gives the role and the tenant; without one, a person is refused',
    ),
  sessionSeconds: whole(3_600, 60, 43_200, 'time after which a person must sign on again'),
});

export type OidcSettings = z.infer<typeof oidc>;
export type OidcRule = z.infer<typeof rule>;
