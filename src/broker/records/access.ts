import { ALL_TENANTS, joinLogin } from '../../common/plugin/login-name.js';
import { DEFAULT_TENANT, type TopicRule } from '../../common/plugin/plugin.js';
import { mapKeyError } from '../../storage/kv/map/map-codec.js';
import type { Subject } from '../auth/chain/stored-rules.js';
import { readRules } from '../auth/chain/topic-rules.js';
import { type Credentials, parseScram, storedLoginError } from '../auth/credentials.js';
import { isUserHash } from '../auth/foreign-hashes.js';
import type { StoredAccess } from '../auth/io/sources.js';
import type { RuleChanges } from '../auth/rule-changes.js';
import { CHAIN } from './definitions.js';
import { prefixOf, type RecordChange, type RecordKind, type Records, readRecord } from './records.js';

/** The kinds `user`, `rules`, `unmatched` and `open`, which the sources of logins and rights use. */

/** The API takes no longer name of a user or client. */
export const NAME_LENGTH_MAX = 400;

export interface User {
  readonly tenant: string;
  readonly name: string;
  /** The hash of the password: argon2id, unless the user was imported. */
  readonly hash: string;
  /** The SCRAM keys in the form of the password file, if the user may log in by SCRAM. */
  readonly scram?: string | undefined;
  /** True if `apply` has created the user, so that `apply --prune` may delete it. */
  readonly isApplied?: boolean | undefined;
  readonly changedAtMs: number;
}

export interface RuleList extends Subject {
  readonly rules: readonly TopicRule[];
  /** The denials also apply to the user of this tenant whose whole name is `TENANT/NAME`. */
  readonly wholeNameTenant?: string | undefined;
  readonly changedAtMs: number;
}

/** The id of a user is `TENANT/NAME`. */
export const USER: RecordKind<User> = {
  name: 'user',
  versionedPart: ({ changedAtMs }) => changedAtMs,
  read(json) {
    const { tenant, name, hash, scram, changedAtMs } = json as User;
    const isWhole = isUserHash(hash) && (scram === undefined || parseScram(scram) !== undefined);
    return isWhole && Number.isFinite(changedAtMs) && userError(tenant, name) === undefined
      ? (json as User)
      : undefined;
  },
};

/** The id of a list of rules is `TENANT/KIND/NAME`, where the tenant may be `ALL_TENANTS`. */
export const RULE_LIST: RecordKind<RuleList> = {
  name: 'rules',
  versionedPart: ({ rules }) => rules,
  read(json) {
    const list = json as RuleList;
    const rules = Array.isArray(list.rules) ? readRules(list.rules) : '';
    return typeof rules === 'string' ? undefined : { ...list, rules };
  },
};

export interface Mark {
  readonly changedAtMs: number;
}

/**
 * Marks a tenant, whose name is the id, that denies the topics which no rule allows even if no chain names the stored
 * rules. The deletion of rules does not remove it. The kind sorts after `rules`, so a listing or a restore brings the
 * rules first.
 */
export const UNMATCHED_DENIAL: RecordKind<Mark> = { name: 'unmatched', read: json => json as Mark };

/** Marks a tenant that has been told to allow such topics, so that a new `allow` rule does not make it deny them. */
export const UNMATCHED_PERMISSION: RecordKind<Mark> = { name: 'open', read: json => json as Mark };

export function hasRulesForAllTenants(records: Pick<Records, 'usageByPrefix'>): boolean {
  return records.usageByPrefix.has(`${prefixOf(RULE_LIST)}${ALL_TENANTS}/`);
}

export function deniesUnmatched(records: Pick<Records, 'get'>, tenant: string): boolean {
  return [tenant, ALL_TENANTS].some(id => records.get(UNMATCHED_DENIAL, id) !== undefined);
}

export function userId({ tenant, name }: Pick<User, 'tenant' | 'name'>): string {
  return `${tenant}/${name}`;
}

export function ruleListId({ tenant, kind, name }: Subject): string {
  return `${tenant}/${kind}/${name}`;
}

export function tenantError(tenant: string): string | undefined {
  return tenant.includes('/') ? 'a tenant with stored users or rules cannot have "/" in its name' : undefined;
}

/** Says why no client could log in as this user. The user name in CONNECT is `TENANT/NAME`, as in the password file. */
export function userError(tenant: string, name: string): string | undefined {
  if (tenant === DEFAULT_TENANT && name.includes('/'))
    return `a user name of the tenant ${DEFAULT_TENANT} cannot contain "/": name the tenant separately`;
  return tenantError(tenant) ?? storedLoginError(joinLogin(tenant, name));
}

/** Says why this user could not be stored, or could not log in. */
export function newUserError(user: Pick<User, 'tenant' | 'name'>): string | undefined {
  if (user.name.length > NAME_LENGTH_MAX) return `a user name has ${NAME_LENGTH_MAX} characters at most`;
  return userError(user.tenant, user.name) ?? mapKeyError(prefixOf(USER) + userId(user));
}

/** Applies changes of records of any kind to a thread's users and rules. */
export function applyAccess(
  { users, rules }: Pick<StoredAccess, 'users' | 'rules'>,
  changes: readonly RecordChange[],
): void {
  for (const [key, text] of changes) {
    const [, , tenant = '', ...rest] = key.split('/');
    if (users !== undefined && key.startsWith(prefixOf(USER))) {
      const name = rest.join('/');
      if (userError(tenant, name) === undefined)
        users.set(joinLogin(tenant, name), credentialsOf(readRecord(USER, text)));
    } else if (key.startsWith(prefixOf(UNMATCHED_DENIAL)))
      rules.setDeniesUnmatched(tenant, text !== undefined);
    else if (key.startsWith(prefixOf(RULE_LIST))) {
      const subject = { tenant, kind: rest[0] as Subject['kind'], name: rest.slice(1).join('/') };
      const list = readRecord(RULE_LIST, text);
      rules.set(subject, list?.rules, list?.wholeNameTenant);
    }
  }
}

/** Notes the changes that may deny more than before. A record has its date, so only a deletion is forgotten in a restart. */
export function noteRuleChanges(recent: RuleChanges, changes: readonly RecordChange[]): void {
  for (const [key, text] of changes) {
    const isChain = key === `${prefixOf(CHAIN)}rights`;
    const isMark = text !== undefined && key.startsWith(prefixOf(UNMATCHED_DENIAL));
    if (!isChain && !isMark && !key.startsWith(prefixOf(RULE_LIST))) continue;
    // Each of these records has the date field of a mark.
    const dateMs = text === undefined ? undefined : (readRecord(UNMATCHED_DENIAL, text)?.changedAtMs ?? 0);
    recent.note(isChain ? ALL_TENANTS : key.split('/')[2]!, dateMs);
  }
}

function credentialsOf(user: User | undefined): Credentials | undefined {
  return user && { hash: user.hash, scram: user.scram === undefined ? undefined : parseScram(user.scram) };
}
