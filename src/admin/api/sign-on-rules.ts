/** Decides from a provider's claims who a person is, and what the person may do. */

import type { OidcRule } from '../../broker/config/oidc.js';
import { isObject } from '../../common/base/json.js';
import { clean } from '../control/finding.js';
import { tenantId } from '../control/invoke.js';
import type { Caller } from '../control/route.js';

export type Claims = Readonly<Record<string, unknown>>;

/** The name of an API key has no colon, so a person cannot pass for a key. */
const NAME_PREFIX = 'sso:';
const NAME_LENGTH_MAX = 128;
/** The audit shows this many values of a claim. */
const VALUES_MAX = 32;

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

/** Returns the values that the rules have compared, so that an operator sees how the provider spells them. */
export function comparedValues(rules: readonly OidcRule[], claims: Claims): Record<string, string[]> {
  const shown = (name: string) =>
    valuesOf(claimOf(claims, name))
      .slice(0, VALUES_MAX)
      .map(value => clean(value).slice(0, NAME_LENGTH_MAX));
  return Object.fromEntries(rules.map(({ claim }) => [claim, shown(claim)]));
}

/** Returns the missing claims that could change the decision. The rules behind the first match cannot. */
export function neededClaims(rules: readonly OidcRule[], claims: Claims): string[] {
  const { rule, skipped } = firstMatch(rules, claims);
  const names = new Set([skipped.map(({ claim }) => claim), rule?.tenantClaim ?? []].flat());
  return [...names].filter(name => claimOf(claims, name) === undefined);
}

/** Returns the rights of the first rule that matches, or the reason why the person has none. */
export function rightsOf(
  rules: readonly OidcRule[],
  claims: Claims,
): Pick<Caller, 'role' | 'tenant'> | string {
  const { rule, skipped } = firstMatch(rules, claims);
  if (rule === undefined) return 'no rule of admin.oidc.rules matches';
  const undecided = skipped.find(one => isWithheld(claims, one.claim) && !grantsAllOf(one, rule));
  if (undecided !== undefined)
    return `the provider withholds the claim ${undecided.claim}, by which an earlier rule might grant less`;
  if (rule.allTenants) return { role: rule.role, tenant: undefined };
  const [tenant, ...others] = textsOf(rule.tenant ?? claimOf(claims, rule.tenantClaim!));
  if (others.length === 0 && tenantId.safeParse(tenant).success) return { role: rule.role, tenant };
  const source = rule.tenantClaim === undefined ? 'the rule' : `the claim ${rule.tenantClaim}`;
  return `${source} does not name exactly one valid tenant`;
}

function firstMatch(rules: readonly OidcRule[], claims: Claims) {
  const at = rules.findIndex(({ claim, value }) => valuesOf(claimOf(claims, claim)).includes(String(value)));
  return { rule: rules[at], skipped: at < 0 ? rules : rules.slice(0, at) };
}

/** A provider may only point to a claim (OpenID Connect Core, 5.6.2). Entra does so, or sends `hasgroups`, for many groups. */
function isWithheld(claims: Claims, path: string): boolean {
  const names = [...Object.keys(claims._claim_names ?? {}), ...(claims.hasgroups ? ['groups'] : [])];
  return claimOf(claims, path) === undefined && names.some(name => `${path}.`.startsWith(`${name}.`));
}

function grantsAllOf(rule: OidcRule, other: OidcRule): boolean {
  const hasTenant =
    rule.allTenants || (rule.tenant === other.tenant && rule.tenantClaim === other.tenantClaim);
  return hasTenant && (rule.role === 'administrator' || rule.role === other.role);
}

/** Zitadel sends roles as the keys of an object. A key with a value such as `false` is not held. */
function valuesOf(claim: unknown): string[] {
  if (!isObject(claim)) return textsOf(claim);
  return Object.keys(claim).filter(key => claim[key] === true || isObject(claim[key]));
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
