/** Defines the stored users, the lists of access rules, and the denial of the topics that no rule allows. */
import pMap from 'p-map';
import { z } from 'zod';
import { DELAYED_RULE_NOTE } from '../../../broker/auth/acl-file.js';
import { ruleLine } from '../../../broker/auth/chain/rule-lines.js';
import { SUBJECT_KINDS, type Subject } from '../../../broker/auth/chain/stored-rules.js';
import { RULES_MAX, readRules } from '../../../broker/auth/chain/topic-rules.js';
import { parseScram } from '../../../broker/auth/credentials.js';
import { isUserHash } from '../../../broker/auth/foreign-hashes.js';
import {
  type Mark,
  newUserError,
  RULE_LIST,
  type RuleList,
  tenantError,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
  USER,
  type User,
  userId,
} from '../../../broker/records/access.js';
import { type RecordKind, type Records, RecordsError } from '../../../broker/records/records.js';
import { nextChangeMs } from '../../../broker/records/versions.js';
import type { Data } from '../../../common/base/data.js';
import type { Env } from '../../../common/base/env.js';
import type { Clients } from '../../../common/clients/clients.js';
import { quote } from '../../../common/clients/words.js';
import { ALL_TENANTS, joinLogin, splitLogin } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { DELAYED_PREFIX } from '../../../common/topic/delay.js';
import { countText, type Effect, namesText } from '../../control/consequences.js';
import { clean, type Finding, list } from '../../control/finding.js';
import { type Change, type Key, ofTenant, type Setting, storedOf } from '../../control/setting.js';
import { walk } from '../clients/walk.js';
import { type StoredSource, tenantsWithAllowRules, unmatchedCommand } from './doctor.js';
import { voidPermissions } from './rule-differences.js';
import { typoWarnings } from './typos.js';
import { wholeNameError } from './user-names.js';

export interface AccessSources {
  readonly records: Records;
  readonly env: Pick<Env, 'clock'>;
  /** Returns a finding if no listener of this node consults the stored users, or the stored rules. */
  readonly unusedSource: (source: StoredSource) => Finding | undefined;
}

export interface UserSources extends AccessSources {
  readonly clients: Pick<Clients, 'list'>;
}

export interface RuleSources extends AccessSources {
  readonly forecast: (changes: readonly Change[], isThorough: boolean) => Promise<readonly Effect[]>;
  /** Returns whether a listener of this node has no source of rights, so that the stored rules decide. */
  readonly usesRulesByDefault: () => boolean;
}

const UPDATES_AT_ONCE = 100;
/** The clients of more users than this are found by reading all clients of their tenant. */
const SEARCHED_USERS_MAX = 100;
const NO_EFFECT =
  "That has no effect on this node's listeners, because their sources of rights decide on such topics.";

export function warningsOf(
  sources: AccessSources,
  source: StoredSource,
  ...others: (string | undefined)[]
): string[] | undefined {
  const finding = sources.unusedSource(source);
  const all = [finding && `${finding.what} ${finding.remedy}`, ...others].filter(text => text !== undefined);
  return all.length === 0 ? undefined : all;
}

function requireValid(error: string | undefined): void {
  if (error !== undefined) throw new RecordsError('invalid', error);
}

const userValue = z.strictObject({
  hash: z.string().refine(isUserHash, 'has no known form'),
  scram: z
    .string()
    .refine(keys => parseScram(keys) !== undefined, 'must be the SCRAM keys of an export')
    .optional(),
  isApplied: z.boolean().optional().describe('Lets "apply --prune" delete this user.'),
});

export function userSetting(sources: UserSources): Setting<User, Data<typeof userValue>> {
  const { records, env } = sources;
  return {
    records,
    record: USER,
    noun: 'users',
    schema: userValue,
    idOf: userId,
    keyOf: ({ tenant, name }) => ({ tenant, name }),
    titleOf: ({ tenant, name }) => `user ${quote(name)}${ofTenant(tenant)}`,
    exported: ({ hash, scram, isApplied }) => ({ hash, scram, isApplied }),
    unusedWarning: () => warningsOf(sources, 'users')?.[0],
    resolve({ hash, scram, ...value }, { tenant, name, before }) {
      requireValid(newUserError({ tenant, name }));
      const isApplied = value.isApplied || before?.isApplied;
      if (before?.hash === hash && before.scram === scram)
        return isApplied === before.isApplied ? before : { ...before, isApplied };
      const changedAtMs = nextChangeMs(env.clock.wallMs(), before);
      return { tenant, name, hash, scram, isApplied, changedAtMs };
    },
    async forecast(changes, isThorough) {
      if (!isThorough || sources.unusedSource('users')) return [];
      const losing = changes.filter(
        ({ before, after }) => before && (before.hash !== after?.hash || (before.scram && !after.scram)),
      );
      return pMap(
        Map.groupBy(losing, ({ tenant }) => tenant),
        ([tenant, own]) => lostLogins(sources, tenant, own),
        { concurrency: 1 },
      );
    },
  };
}

async function lostLogins(
  { clients }: UserSources,
  tenant: string,
  changes: readonly Key[],
): Promise<Effect> {
  const names = changes.map(({ name }) => name);
  const [wanted, examples] = [new Set(names), [] as string[]];
  const filter = { tenant, connected: true, users: names.length > SEARCHED_USERS_MAX ? undefined : names };
  const isComplete = await walk(
    page => clients.list({ ...page, ...filter }),
    one => wanted.has(one.connection?.user ?? '') && examples.push(one.clientId),
  );
  const connected =
    examples.length === 0 && isComplete
      ? ''
      : ` That disconnects ${countText('clients', examples.length, isComplete)}${namesText({ examples })}.`;
  const text = `The present password stops working for ${countText('users', names.length)}${ofTenant(tenant)}${namesText({ names })}.${connected}`;
  return { kind: 'locks-out', what: 'users', subject: tenant, count: names.length, names, text };
}

export const ruleFields = {
  permission: z.enum(['allow', 'deny']),
  action: z.enum(['publish', 'subscribe', 'all']),
  topic: z
    .string()
    .min(1)
    .max(4_096)
    .describe('A filter, which may have placeholders for the client id and user name.'),
  qos: z.array(z.int().min(0).max(2)).min(1).max(3).optional(),
  retain: z.boolean().optional(),
};
// An unknown field may be a condition, and ignoring it would widen the rule.
const rule = z.strictObject(ruleFields).meta({ id: 'AccessRule' });

export const listValue = z.strictObject({
  rules: z.array(rule).max(RULES_MAX).describe('The first rule that matches decides.'),
  wholeNameTenant: z
    .string()
    .optional()
    .describe('The denials also apply to the user of this tenant whose whole name is TENANT/NAME.'),
});

/** The name of a list is `all/`, `user/NAME` or `client/ID`. */
export function keyOfList({ tenant, kind, name }: Subject): Key {
  return { tenant, name: `${kind}/${name}` };
}

function subjectOf({ tenant, name }: Key): Subject {
  const kind = SUBJECT_KINDS.find(one => (one === 'all' ? name === 'all/' : name.startsWith(`${one}/`)));
  if (kind === undefined)
    throw new RecordsError('invalid', 'the name of a list is all/, user/NAME or client/ID');
  requireValid(tenantError(tenant));
  return { tenant, kind, name: name.slice(kind.length + 1) };
}

export function ruleSetting(sources: RuleSources): Setting<RuleList, Data<typeof listValue>> {
  const { records, env } = sources;
  return {
    records,
    record: RULE_LIST,
    noun: 'rules',
    sizeOf: ({ rules }) => rules.length,
    schema: listValue,
    takesAllTenants: true,
    idOf: ({ tenant, name }) => `${tenant}/${name}`,
    keyOf: keyOfList,
    titleOf(key) {
      const { tenant, kind, name } = subjectOf(key);
      return `access rules of ${kind === 'all' ? 'all clients' : `the ${kind} ${quote(name)}`}${ofTenant(tenant)}`;
    },
    exported: ({ rules, wholeNameTenant }) => ({ rules, wholeNameTenant }),
    unusedWarning: () => warningsOf(sources, 'rules')?.[0],
    resolve(value, { warnings, ...key }) {
      const [subject, rules] = [subjectOf(key), readRules(value.rules)];
      if (typeof rules === 'string') throw new RecordsError('invalid', rules);
      requireValid(wholeNameError(subject, value.wholeNameTenant));
      const wholeNameTenant = rules.length === 0 ? undefined : value.wholeNameTenant;
      const stored = { ...subject, rules, wholeNameTenant, changedAtMs: Math.round(env.clock.wallMs()) };
      const denied = list(voidPermissions(records, stored).map(one => JSON.stringify(ruleLine(one))));
      const others = [
        splitNameWarning(stored) ?? literalNameWarning(subject),
        delayWarning(stored),
        denied
          ? `A denial for all tenants is final, so this permits nothing${ofTenant(key.tenant)}: ${denied}.`
          : undefined,
        ...typoWarnings([stored]),
      ];
      warnings.push(...others.filter(text => text !== undefined));
      return stored;
    },
    forecast: sources.forecast,
  };
}

function splitNameWarning({ tenant, name, wholeNameTenant }: RuleList): string | undefined {
  if (wholeNameTenant === undefined) return undefined;
  const [user, ofTenant, whole, other] = [name, tenant, joinLogin(tenant, name), wholeNameTenant].map(text =>
    JSON.stringify(text),
  );
  return `The rules are for ${user} of the tenant ${ofTenant}. Their denials, but not their permissions, also apply to a user of the tenant ${other} whose whole name is ${whole}. Name the tenant separately to say which user you mean.`;
}

function literalNameWarning({ tenant, kind, name }: Subject): string | undefined {
  const login = splitLogin(name);
  if (kind !== 'user' || login.user === name || ![DEFAULT_TENANT, ALL_TENANTS, login.tenant].includes(tenant))
    return undefined;
  const [whole, user, ofTenant] = [name, login.user, login.tenant].map(text => JSON.stringify(text));
  return `The rules are for a user whose whole name is ${whole}, and do not apply to ${user} of the tenant ${ofTenant}. If you mean that user, delete them, and set them for ${user} in that tenant.`;
}

function delayWarning({ rules }: RuleList): string | undefined {
  const denies = rules.some(
    ({ permission, topic }) => permission === 'deny' && topic?.startsWith(DELAYED_PREFIX),
  );
  return denies ? `A rule for ${DELAYED_PREFIX} ${DELAYED_RULE_NOTE}.` : undefined;
}

const unmatchedValue = z.strictObject({ deny: z.boolean() });

/** A second mark notes that a tenant has been told to allow these topics. */
export function unmatchedSetting(sources: RuleSources): Setting<Mark, Data<typeof unmatchedValue>> {
  const { records, env } = sources;
  const newMark = () => ({ changedAtMs: Math.round(env.clock.wallMs()) });
  const setMark = (kind: RecordKind<Mark>, id: string) => records.update(kind, id, mark => mark ?? newMark());
  const setting: Setting<Mark, Data<typeof unmatchedValue>> = {
    records,
    record: UNMATCHED_DENIAL,
    noun: 'denials',
    schema: unmatchedValue,
    takesAllTenants: true,
    idOf: ({ tenant }) => tenant,
    keyOf: (_, tenant) => ({ tenant, name: '' }),
    titleOf: ({ tenant }) => `denial of the topics that no rule allows${ofTenant(tenant)}`,
    exported: () => ({ deny: true }),
    async resolve({ deny }, { tenant, before, warnings }) {
      requireValid(tenantError(tenant));
      if (deny) return before ?? newMark();
      if (tenant !== ALL_TENANTS && (await records.getLatest(UNMATCHED_DENIAL, ALL_TENANTS)))
        throw new RecordsError(
          'conflict',
          `all tenants deny unmatched topics. To open only this one, give all its clients the last rule "allow all #". To open every tenant without allow rules, an operator of the whole cluster can run ${unmatchedCommand('allow', ALL_TENANTS)}`,
        );
      if (!sources.usesRulesByDefault()) warnings.push(NO_EFFECT);
      return undefined;
    },
    forecast: sources.forecast,
    async prepare({ tenant, before, after }) {
      if (after !== undefined) return;
      // A tenant that has stored its allow rules while all tenants denied relies on that denial, and has no mark of its own.
      const isUnmarked = (one: string) =>
        one !== ALL_TENANTS &&
        [UNMATCHED_DENIAL, UNMATCHED_PERMISSION].every(kind => !records.get(kind, one));
      const relying = tenant === ALL_TENANTS && before ? tenantsWithAllowRules(records, isUnmarked) : [];
      await pMap(relying, one => setMark(UNMATCHED_DENIAL, one), { concurrency: UPDATES_AT_ONCE });
      await setMark(UNMATCHED_PERMISSION, tenant);
    },
    async finish({ tenant, after, warnings }) {
      if (after !== undefined) await records.update(UNMATCHED_PERMISSION, tenant, () => undefined);
      const denying =
        tenant === ALL_TENANTS && !after ? Array.from(storedOf(setting), one => one.tenant) : [];
      if (denying.length > 0)
        warnings.unshift(`These tenants still deny unmatched topics by themselves: ${clean(list(denying))}.`);
      return undefined;
    },
  };
  return setting;
}
