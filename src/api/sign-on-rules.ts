/** Decides from a provider's claims who a person is, and what the person may do. */
import { isObject } from '../base/json.js';
import type { OidcRule } from '../config/oidc.js';
import { clean } from '../control/finding.js';
import { tenantId } from '../control/invoke.js';
import type { Caller } from '../control/route.js';

export type Claims = Readonly<Record<string, unknown>>;

/** The name of an API key has no colon, so a person cannot pass for a key. */
const NAME_PREFIX = 'sso:';
const NAME_LENGTH_MAX = 128;

/** Removes an e-mail address that the provider has not verified, because anybody may have entered it. */
export function trustedClaims(claims: Claims): Claims {
  const { email: _, ...others } = claims;
  return String(claims.email_verified) === 'true' ? claims : others;
}

/** Returns the name that people read. Only the issuer and the subject identify a person. */
export function nameOf({ email, preferred_username: user, sub }: Claims): string {
  const name = [email, user, sub].find(one => typeof one === 'string' && one !== '');
  return NAME_PREFIX + clean(String(name)).slice(0, NAME_LENGTH_MAX);
}

/** Returns the claims that the rules read, and that the provider has not sent. */
export function missingClaims(rules: readonly OidcRule[], claims: Claims): string[] {
  const names = new Set(rules.flatMap(({ claim, tenantClaim }) => [claim, tenantClaim ?? claim]));
  return [...names].filter(name => claimOf(claims, name) === undefined);
}

/** Returns the rights of the first rule that matches, or the reason why the person has none. */
export function rightsOf(
  rules: readonly OidcRule[],
  claims: Claims,
): Pick<Caller, 'role' | 'tenant'> | string {
  const rule = rules.find(({ claim, value }) => textsOf(claimOf(claims, claim)).includes(String(value)));
  if (rule === undefined) return 'no rule of admin.oidc.rules matches';
  if (rule.allTenants) return { role: rule.role, tenant: undefined };
  const [tenant, ...others] = textsOf(rule.tenant ?? claimOf(claims, rule.tenantClaim!));
  if (others.length === 0 && tenantId.safeParse(tenant).success) return { role: rule.role, tenant };
  const source = rule.tenantClaim === undefined ? 'the rule' : `the claim ${rule.tenantClaim}`;
  return `${source} does not name exactly one valid tenant`;
}

/** A dot leads into a nested claim. It may also be part of a name, as in `https://example.com/roles`. */
function claimOf(claims: unknown, path: string): unknown {
  if (!isObject(claims)) return undefined;
  if (Object.hasOwn(claims, path)) return claims[path];
  return Object.keys(claims)
    .filter(name => path.startsWith(`${name}.`))
    .map(name => claimOf(claims[name], path.slice(name.length + 1)))
    .find(value => value !== undefined);
}

/** Returns the values of a claim, which may be a list. A large number has lost digits, and is left out. */
function textsOf(claim: unknown): string[] {
  return [claim]
    .flat()
    .filter(one => typeof one === 'string' || typeof one === 'boolean' || Number.isSafeInteger(one))
    .map(String);
}
