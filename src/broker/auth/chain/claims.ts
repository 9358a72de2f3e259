import { isObject } from '../../../common/base/json.js';
import { type AuthDecision, DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { readRules } from './topic-rules.js';

/**
 * Reads the statements of a token or a login server about a client, in EMQX's forms.
 *
 * A statement that is malformed never counts as one that is absent, because a login without rules, without an end or
 * without a tenant may get more than its issuer meant. It refuses the client, or has the meaning that grants least.
 */

export type Claims = Readonly<Record<string, unknown>>;

/** The statements whose place depends on the source. Their types are not checked yet. */
export interface Stated {
  readonly tenant: unknown;
  readonly user: unknown;
  readonly acl: unknown;
  readonly expiresAtMs: number | undefined;
}

const NAME_BYTES_MAX = 65_535;

/** A time from this number on is in milliseconds. In seconds it would lie after the year 33000. */
const MILLISECONDS_MIN = 1e12;
/** The end of the year 9999, which some issuers give for "never". */
const TIME_MS_MAX = 253_402_300_800_000;

/**
 * Returns the claim of that name, or else the nested one whose path the name is, such as `client_attrs.team`. Returns
 * undefined if it is absent, and null if the path leads through something that is no object.
 */
export function claimOf(claims: Claims, name: string): unknown {
  const member = (json: unknown, key: string): unknown => {
    if (!isObject(json)) return json === undefined ? undefined : null;
    return Object.hasOwn(json, key) ? json[key] : undefined;
  };
  return Object.hasOwn(claims, name) ? claims[name] : name.split('.').reduce(member, claims);
}

/** Reads a time since 1970, which issuers give in seconds or by mistake in milliseconds. Returns NaN for anything else. */
export function timeMsOf(json: unknown): number {
  const time = typeof json === 'number' || typeof json === 'string' ? Number(json) : Number.NaN;
  const timeMs = time < MILLISECONDS_MIN ? time * 1_000 : time;
  return timeMs <= TIME_MS_MAX ? timeMs : Number.NaN;
}

/** Returns a string, or the text of a whole number, which services often use as an id. */
export function textOf(json: unknown): string | undefined {
  return typeof json === 'string' || Number.isSafeInteger(json) ? String(json) : undefined;
}

/** Returns the decision that admits the client, or the reason why the statements cannot be used. */
export function acceptanceOf(claims: Claims, stated: Stated): AuthDecision | string {
  const tenants = stated.tenant === undefined ? [DEFAULT_TENANT] : tenantsOf(stated.tenant);
  if (tenants.length !== 1) return `the login names ${tenants.length} tenants instead of one`;
  const [tenant, user] = [nameOf(tenants[0]), nameOf(stated.user)];
  if (!tenant || tenant.includes('/')) return 'the tenant is not a name without "/"';
  if (user === undefined) return 'the user is not a name';
  // Go and other languages write an empty list as null.
  const rules = stated.acl === undefined ? undefined : readRules(stated.acl ?? []);
  if (typeof rules === 'string') return rules;
  const given = claims.client_attrs ?? {};
  if (!isObject(given)) return 'client_attrs is not an object';
  const texts = Object.entries(given).map(([name, value]) => [name, nameOf(value)]);
  const attributes = Object.fromEntries(texts.filter(([, value]) => value !== undefined));
  const isSuperuser = isTrue(claims.is_superuser);
  return {
    kind: 'accept',
    tenant,
    user,
    attributes,
    terms: { rules, isSuperuser, expiresAtMs: stated.expiresAtMs },
  };
}

/** Keycloak gives a user's organizations as a list of names, or as an object with the details of each name. */
function tenantsOf(json: unknown): unknown[] {
  return isObject(json) && Object.values(json).every(isObject) ? Object.keys(json) : [json].flat();
}

/** EMQX also takes a whole number above 0 for true, because SQL databases answer so. */
function isTrue(json: unknown): boolean {
  return json === true || /^(true|[1-9]\d*)$/.test(textOf(json) ?? '');
}

/** Returns the text if MQTT strings and stored keys can hold it. */
function nameOf(json: unknown): string | undefined {
  const text = textOf(json);
  return text === undefined || /[\0\p{Cs}]/u.test(text) || Buffer.byteLength(text) > NAME_BYTES_MAX
    ? undefined
    : text;
}
