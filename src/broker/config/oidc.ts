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
    .describe(
      'issuer URL of an OpenID Connect provider, exactly as the provider reports it; setting it enables single sign-on',
    ),
  clientId: text.optional().describe('client id under which the dashboard is registered at the provider'),
  clientSecretFile: file('file with the client secret; the node notices a change within a minute'),
  publicUrl: text
    .optional()
    .describe(
      'URL at which browsers reach the dashboard, with a trailing slash; register it at the provider as the redirect URI',
    ),
  scopes: z
    .array(z.string().regex(/^\S+$/))
    .max(64)
    .default(['profile', 'email'])
    .describe('scopes to request in addition to "openid"'),
  rules: withFacts({ holds: 'items' }, z.array(rule).max(RULES_MAX))
    .default([])
    .describe(
      'rules that map claims to roles; the first rule that matches a claim sets the role and the tenant, and a person whom no rule matches is refused',
    ),
  sessionSeconds: whole(3_600, 60, 43_200, 'time after which a person must sign on again'),
});

export type OidcSettings = z.infer<typeof oidc>;
export type OidcRule = z.infer<typeof rule>;
