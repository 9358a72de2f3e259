import { type AuthDecision, DEFAULT_TENANT } from '../plugin.js';
import { isObject, readRules } from './topic-rules.js';

/** Reads the statements of a token or a login server about a client, in EMQX's forms. */

export type Claims = Readonly<Record<string, unknown>>;

/** The statements whose place depends on the link. Their types are not checked yet. */
export interface Stated {
  readonly tenant: unknown;
  readonly user: unknown;
  readonly acl: unknown;
  readonly expiresAtMs: number | undefined;
}

const NAME_BYTES_MAX = 65_535;

/** Returns the claim of that name, or else the nested one whose path the name is, such as `client_attrs.team`. */
export function claimOf(claims: Claims, name: string): unknown {
  const member = (json: unknown, key: string) =>
    isObject(json) && Object.hasOwn(json, key) ? json[key] : undefined;
  return member(claims, name) ?? name.split('.').reduce(member, claims) ?? undefined;
}

/** Returns a string, or the text of a whole number, which services often use as an id. */
export function textOf(json: unknown): string | undefined {
  return typeof json === 'string' || Number.isSafeInteger(json) ? String(json) : undefined;
}

/** Returns the decision that admits the client, or the reason why the statements cannot be used. */
export function acceptanceOf(claims: Claims, stated: Stated): AuthDecision | string {
  const [tenant, user] = [nameOf(stated.tenant ?? DEFAULT_TENANT), nameOf(stated.user)];
  if (!tenant || tenant.includes('/')) return 'the tenant is not a name without "/"';
  if (user === undefined) return 'the user is not a name';
  const rules = stated.acl === undefined ? undefined : readRules(stated.acl);
  if (typeof rules === 'string') return rules;
  const given = claims.client_attrs ?? {};
  if (!isObject(given)) return 'client_attrs is not an object';
  const texts = Object.entries(given).map(([name, value]) => [name, nameOf(value)]);
  const attributes = Object.fromEntries(texts.filter(([, value]) => value !== undefined));
  const isSuperuser = claims.is_superuser === true || claims.is_superuser === 'true';
  return {
    kind: 'accept',
    tenant,
    user,
    attributes,
    terms: { rules, isSuperuser, expiresAtMs: stated.expiresAtMs },
  };
}

/** Returns the text if MQTT strings and stored keys can hold it. */
function nameOf(json: unknown): string | undefined {
  const text = textOf(json);
  return text === undefined || /[\0\p{Cs}]/u.test(text) || Buffer.byteLength(text) > NAME_BYTES_MAX
    ? undefined
    : text;
}
