import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { DELAYED_RULE_NOTE } from '../../auth/acl-file.js';
import { SUBJECT_KINDS, type Subject } from '../../auth/chain/stored-rules.js';
import { RULES_MAX, readRules } from '../../auth/chain/topic-rules.js';
import type { Data } from '../../base/data.js';
import { model, version, warnings } from '../../base/data.js';
import type { Env } from '../../base/env.js';
import type { Finding } from '../../control/finding.js';
import { pageOf, paging, readPage } from '../../control/paging.js';
import { ok, type Refusal, refusal } from '../../control/response.js';
import { type ApiRequest, NO_CONTENT, route } from '../../control/route.js';
import { ALL_TENANTS, joinLogin, splitLogin } from '../../plugin/login-name.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import {
  deniesUnmatched,
  hasRulesForAllTenants,
  NAME_LENGTH_MAX,
  RULE_LIST,
  type RuleList,
  ruleListId,
  tenantError,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
  USER,
  type User,
  userError,
  userId,
} from '../../records/access.js';
import { bytesOf } from '../../records/budgets.js';
import { prefixOf, type RecordKind, type Records } from '../../records/records.js';
import { TENANT } from '../../records/tenants.js';
import { nextChangeMs, requireVersion, versionOf } from '../../records/versions.js';
import { DELAYED_PREFIX } from '../../topic/delay.js';
import { type StoredSource, unmatchedCommand, unrestrictedTenants } from './doctor.js';
import type { LockOutForecast } from './lock-outs.js';
import { typoWarnings } from './typos.js';
import { type UserName, userNamed, wholeNameError } from './user-names.js';

/**
 * The routes for the users and rules that are stored in the cluster. A list without a tenant shows all tenants, and any
 * other request without one concerns the default tenant, unless it names a user such as `acme/bob`.
 */

export interface AccessSources {
  readonly records: Records;
  readonly env: Pick<Env, 'clock'>;
  /** Returns a finding if no listener of this node consults the stored users, or the stored rules. */
  readonly unusedSource: (source: StoredSource) => Finding | undefined;
}

export interface RuleSources extends AccessSources {
  readonly forecastLockOuts: (scope: string, lists: readonly RuleList[]) => Promise<LockOutForecast>;
  /** Returns whether a listener of this node has no source of rights, so that the stored rules decide. */
  readonly usesRulesByDefault: () => boolean;
}

const HAS_COMMON_RULES =
  'Rules for all tenants apply too. The list without a tenant shows them to an operator of the whole cluster.';

/** A key that is bound to a tenant can store this many users, and as many lists, so that it cannot use up the records. */
const TENANT_RECORDS_MAX = 10_000;
const TENANT_MEBIBYTES_MAX = 8;

type PageQuery = Parameters<typeof readPage>[0];

/** A search examines this many records for one page, so that it does not keep the main thread busy. */
const EXAMINED_MAX = 2_000;

const nameContains = z.string().optional().describe('A part of the name, in upper or lower case.');
const name = z.string().min(1).max(NAME_LENGTH_MAX);

const user = model('User', {
  tenant: z.string(),
  name: z.string(),
  scram: z.boolean(),
  changedAtMs: z.number(),
  version,
});

export type UserRow = Data<typeof user>;

const ruleFields = {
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
export const rule = z.strictObject(ruleFields).meta({ id: 'AccessRule' });
const ruleList = model('AccessRules', {
  tenant: z.string().describe('It is empty for rules that apply within every tenant.'),
  kind: z.enum(SUBJECT_KINDS),
  name: z.string(),
  rules: z.array(z.object(ruleFields).partial({ topic: true })),
  wholeNameTenant: z
    .string()
    .optional()
    .describe('The denials also apply to the user of this tenant whose whole name is TENANT/NAME.'),
  changedAtMs: z.number(),
  version,
});

export type RuleRow = Data<typeof ruleList>;

const REPLACEMENT = {
  isVersioned: true,
  body: z.strictObject({
    rules: z.array(rule).max(RULES_MAX).describe('The first rule that matches decides.'),
    wholeNameTenant: ruleList.shape.wholeNameTenant,
    defersDenial: z
      .boolean()
      .optional()
      .describe(
        'Store the list, and leave it to PUT /api/v1/access-rules/unmatched to deny unmatched topics.',
      ),
    force: z
      .boolean()
      .optional()
      .describe(
        'If the list has an allow rule, let the tenant deny unmatched topics although that may lock clients out.',
      ),
  }),
  query: z.object({
    dryRun: z.stringbool().default(false).describe('Store nothing, and only look for a lock-out.'),
  }),
  response: ruleList.extend({
    replaced: ruleList.shape.rules
      .optional()
      .describe('The present rules, in a dry run. The version is theirs.'),
    lockOut: z.string().optional().describe('The reason why a dry run would be refused without force.'),
    warnings,
  }),
};
type Replacement = ApiRequest<
  { name?: string },
  z.infer<typeof REPLACEMENT.query>,
  z.infer<typeof REPLACEMENT.body>
>;

export function userRoutes(sources: AccessSources) {
  const shown = (one: User) => ({
    tenant: one.tenant,
    name: one.name,
    scram: one.scram !== undefined,
    changedAtMs: one.changedAtMs,
    version: versionOf(USER, one),
  });
  return [
    route({
      method: 'GET',
      path: '/api/v1/users',
      summary: 'List the stored users',
      role: 'viewer',
      scope: 'tenant',
      query: z.object({ ...paging, nameContains }),
      response: pageOf(user),
      handle: request => {
        const page = search(sources.records, USER, userId, request);
        return ok({ ...page, items: page.items.map(shown), warnings: warningsOf(sources, 'users') });
      },
    }),
    route({
      method: 'PUT',
      path: '/api/v1/users/:name',
      summary:
        'Add a user, or set its password; another password than the present one disconnects its clients',
      role: 'administrator',
      scope: 'tenant',
      params: z.object({ name }),
      body: z.strictObject({
        password: z.string().min(1).max(4_096),
        scram: z.boolean().default(false).describe('The user may also log in by SCRAM-SHA-256.'),
      }),
      isVersioned: true,
      response: user.extend({ warnings }),
      handle: async request => {
        const { body } = request;
        const { tenant, name } = userNamed(request, one => sources.records.get(USER, userId(one)));
        const id = userId({ tenant, name });
        const refused = invalid(userError(tenant, name)) ?? overLimit(sources.records, USER, id, request);
        if (refused !== undefined) return refused;
        const stored = await storeUser(sources, { tenant, name }, body, request.ifMatch);
        return ok({ ...shown(stored), warnings: warningsOf(sources, 'users') });
      },
    }),
    route({
      method: 'DELETE',
      path: '/api/v1/users/:name',
      summary: 'Delete a user, and disconnect its clients',
      role: 'administrator',
      scope: 'tenant',
      params: z.object({ name }),
      isVersioned: true,
      handle: async request => {
        const { tenant, name } = userNamed(request, one => sources.records.get(USER, userId(one)));
        const previous =
          !tenantError(tenant) &&
          (await sources.records.update(USER, userId({ tenant, name }), () => undefined, request.ifMatch));
        return previous ? NO_CONTENT : refusal(404, 'this tenant has no such user');
      },
    }),
  ];
}

/** A new salt would disconnect the user's clients, so the secrets of an unchanged password are kept. */
async function storeUser(
  { records, env }: AccessSources,
  user: UserName,
  { password, scram }: { readonly password: string; readonly scram: boolean },
  ifMatch: string | undefined,
): Promise<User> {
  const { secretOf } = await import('../../auth/io/password-edit.js');
  const { isPasswordOf } = await import('../../auth/io/password-hash.js');
  const present = await records.getLatest(USER, userId(user));
  requireVersion(USER, present, ifMatch);
  const kept = present !== undefined && (await isPasswordOf(present.hash, password)) ? present : undefined;
  if (kept !== undefined && scram === (kept.scram !== undefined)) return kept;
  const stored = {
    ...user,
    hash: kept?.hash ?? (await secretOf(password, 'argon2')),
    scram: scram ? await secretOf(password, 'scram') : undefined,
    changedAtMs: nextChangeMs(env.clock.wallMs(), present),
  };
  await records.update(USER, userId(user), () => stored, ifMatch);
  return stored;
}

export function ruleRoutes(sources: RuleSources) {
  return [
    route({
      method: 'GET',
      path: '/api/v1/access-rules',
      summary: 'List the stored access rules',
      role: 'viewer',
      scope: 'tenant',
      query: z.object({ ...paging, nameContains }),
      response: pageOf(ruleList),
      handle: request => {
        const page = search(sources.records, RULE_LIST, ruleListId, request);
        return ok({
          ...page,
          items: page.items.map(withVersion),
          warnings: warningsOf(
            sources,
            'rules',
            request.tenant !== undefined && hasRulesForAllTenants(sources.records)
              ? HAS_COMMON_RULES
              : undefined,
            ...effectWarnings(sources, page.items),
            ...typoWarnings(page.items),
          ),
        });
      },
    }),
    ...subjectRoutes(sources, 'client', 'clients/:name', z.object({ name }), 'a client id'),
    ...subjectRoutes(sources, 'user', 'users/:name', z.object({ name }), 'a user'),
    ...subjectRoutes<'all', object>(sources, 'all', 'all', z.object({}), 'all clients of a tenant'),
    ...subjectRoutes(
      sources,
      'client',
      'all-tenants/clients/:name',
      z.object({ name }),
      'a client id in all tenants',
    ),
    ...subjectRoutes(
      sources,
      'user',
      'all-tenants/users/:name',
      z.object({ name }),
      'a user name in all tenants',
    ),
    ...subjectRoutes<'all-tenants/all', object>(
      sources,
      'all',
      'all-tenants/all',
      z.object({}),
      'all clients of all tenants',
    ),
  ];
}

function subjectRoutes<Path extends string, Params extends object>(
  sources: RuleSources,
  kind: Subject['kind'],
  path: Path,
  params: z.ZodType<Params>,
  whom: string,
) {
  const isForAllTenants = path.startsWith('all-tenants/');
  const common = {
    path: `/api/v1/access-rules/${path}`,
    role: 'administrator',
    scope: isForAllTenants ? 'cluster' : 'tenant',
    params,
  } as const;
  const subjectOf = ({ params: { name = '' }, tenant }: ApiRequest<{ name?: string }>): Subject => {
    if (isForAllTenants) return { tenant: ALL_TENANTS, kind, name };
    if (kind !== 'user') return { tenant: tenant ?? DEFAULT_TENANT, kind, name };
    const find = (one: UserName) => sources.records.get(RULE_LIST, ruleListId({ ...one, kind }));
    return { ...userNamed({ params: { name }, tenant }, find), kind };
  };
  return [
    route({
      ...common,
      method: 'PUT',
      summary: `Replace the access rules of ${whom}`,
      ...REPLACEMENT,
      handle: request => replaceRules(sources, subjectOf(request), request),
    }),
    route({
      ...common,
      method: 'DELETE',
      summary: `Delete the access rules of ${whom}`,
      isVersioned: true,
      handle: async request => {
        const subject = subjectOf(request);
        const previous =
          !tenantError(subject.tenant) &&
          (await sources.records.update(RULE_LIST, ruleListId(subject), () => undefined, request.ifMatch));
        return previous
          ? NO_CONTENT
          : refusal(
              404,
              isForAllTenants ? 'there are no such rules for all tenants' : 'this tenant has no such rules',
            );
      },
    }),
  ];
}

function withVersion(list: RuleList): RuleList & { readonly version: string } {
  return { ...list, version: versionOf(RULE_LIST, list) };
}

async function replaceRules(sources: RuleSources, subject: Subject, request: Replacement) {
  const id = ruleListId(subject);
  const rules = readRules(request.body.rules);
  if (typeof rules === 'string') return refusal(400, rules);
  const stated = request.body.wholeNameTenant;
  const refused =
    invalid(tenantError(subject.tenant) ?? wholeNameError(subject, stated)) ??
    overLimit(sources.records, RULE_LIST, id, request);
  if (refused !== undefined) return refused;
  const isAdded = stated !== undefined && stated !== sources.records.get(RULE_LIST, id)?.wholeNameTenant;
  if (isAdded && stated !== (request.caller?.tenant ?? stated))
    return refusal(403, 'wholeNameTenant names another tenant than the one to which the key is bound');
  const isForAllTenants = subject.tenant === ALL_TENANTS;
  const wholeNameTenant =
    rules.length === 0 ? undefined : (stated ?? wholeNameTenantOf(sources.records, subject, request));
  const stored = {
    ...subject,
    rules,
    wholeNameTenant,
    changedAtMs: Math.round(sources.env.clock.wallMs()),
  };
  const { force = false, defersDenial = false } = request.body;
  const present = await sources.records.getLatest(RULE_LIST, id);
  requireVersion(RULE_LIST, present, request.ifMatch);
  const begins =
    !defersDenial &&
    (await beginsDenyingUnmatched(sources.records, stored, force || isForAllTenants ? undefined : present));
  const forecast = begins && !force ? await sources.forecastLockOuts(stored.tenant, [stored]) : undefined;
  const lockOut = forecast?.lockOut;
  if (request.query.dryRun)
    return ok({ ...stored, version: versionOf(RULE_LIST, present), replaced: present?.rules, lockOut });
  if (lockOut !== undefined) return refusal(409, `${lockOut} ${lockOutRemedy(stored.tenant)}`);
  await sources.records.update(RULE_LIST, id, () => stored, request.ifMatch);
  // The list comes first, so that the clients which it allows are never denied.
  const { tenant, changedAtMs } = stored;
  if (begins) await sources.records.update(UNMATCHED_DENIAL, tenant, mark => mark ?? { changedAtMs });
  const others = [
    forecast?.isAffected
      ? `${isForAllTenants ? 'Each tenant' : `The tenant ${tenant}`} now denies every topic that no rule allows.`
      : undefined,
    ...(defersDenial ? [] : effectWarnings(sources, [stored])),
    splitNameWarning(stored) ?? literalNameWarning(subject),
    delayWarning(stored),
    ...typoWarnings([stored]),
  ];
  return ok({ ...withVersion(stored), warnings: warningsOf(sources, 'rules', ...others) });
}

function lockOutRemedy(scope: string): string {
  const [first, last] = [unmatchedCommand('allow', scope), unmatchedCommand('deny', scope)];
  return `To add the rules of all clients first, begin with ${first}, and end with ${last}. Or store the rules anyway with --force ("force": true)`;
}

/**
 * A tenant begins to deny unmatched topics with its first new `allow`. One that the list already has may come from a
 * release in which it had no effect, so neither a repeated script nor an added `deny` locks anybody out.
 */
async function beginsDenyingUnmatched(
  records: Records,
  list: RuleList,
  present: RuleList | undefined,
): Promise<boolean> {
  const allowing = list.rules.filter(({ permission }) => permission === 'allow');
  if (allowing.length === 0 || (await records.getLatest(UNMATCHED_PERMISSION, list.tenant))) return false;
  for (const id of new Set([list.tenant, ALL_TENANTS]))
    if (await records.getLatest(UNMATCHED_DENIAL, id)) return false;
  return allowing.some(rule => !present?.rules.some(other => isDeepStrictEqual(rule, other)));
}

/** Says why these lists do less than they seem to. */
function effectWarnings(sources: RuleSources, lists: readonly RuleList[]): string[] {
  if (lists.length === 0 || !sources.usesRulesByDefault()) return [];
  const allowing = lists.filter(({ rules }) => rules.some(({ permission }) => permission === 'allow'));
  const tenants = [...new Set(allowing.map(({ tenant }) => tenant))].filter(
    tenant => !deniesUnmatched(sources.records, tenant),
  );
  const { what, remedy } = unrestrictedTenants(tenants);
  return tenants.length > 0 ? [`${what} ${remedy}`] : [];
}

/**
 * A request whose name was read as a login may have meant a user with the whole name. Returns the tenant of that user,
 * unless the records confirm the reading.
 */
function wholeNameTenantOf(
  records: Records,
  subject: Subject,
  { params: { name = '' }, tenant }: ApiRequest<{ name?: string }>,
): string | undefined {
  if (name === subject.name) return undefined;
  const other = tenant ?? DEFAULT_TENANT;
  // A tenant or user that was added since must not make the same request lift its denials.
  if (records.get(RULE_LIST, ruleListId(subject))?.wholeNameTenant === other) return other;
  const confirmsTenant = tenant === undefined && records.get(TENANT, subject.tenant) !== undefined;
  return confirmsTenant || records.get(USER, userId(subject)) !== undefined ? undefined : other;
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

export function warningsOf(
  sources: AccessSources,
  source: StoredSource,
  ...others: (string | undefined)[]
): string[] | undefined {
  const finding = sources.unusedSource(source);
  const all = [finding && `${finding.what} ${finding.remedy}`, ...others].filter(text => text !== undefined);
  return all.length === 0 ? undefined : all;
}

function list<Value>(
  records: Records,
  kind: RecordKind<Value>,
  idOf: (value: Value) => string,
  { tenant, query }: ApiRequest<unknown, PageQuery>,
): { items: Value[]; cursor?: string } {
  // The prefix of a tenant "a/b" would match records of the tenant "a".
  if (tenant !== undefined && tenantError(tenant) !== undefined) return { items: [] };
  return readPage(query, after => records.list(kind, tenant === undefined ? '' : `${tenant}/`, after), idOf);
}

/** The rules for all clients have no name. They apply to every name, so each search finds them. */
function search<Value extends { readonly name: string }>(
  records: Records,
  kind: RecordKind<Value>,
  idOf: (value: Value) => string,
  request: ApiRequest<unknown, PageQuery & { readonly nameContains?: string | undefined }>,
): { items: Value[]; cursor?: string } {
  const { query } = request;
  const text = query.nameContains?.toLowerCase();
  if (!text) return list(records, kind, idOf, request);
  const examined = list(records, kind, idOf, { ...request, query: { ...query, limit: EXAMINED_MAX } });
  const items = examined.items.filter(({ name }) => name === '' || name.toLowerCase().includes(text));
  return items.length > query.limit ? readPage(query, () => items, idOf) : { ...examined, items };
}

function invalid(error: string | undefined): Refusal | undefined {
  return error === undefined ? undefined : refusal(400, error);
}

function overLimit(
  { stored, usageByPrefix }: Records,
  kind: RecordKind<unknown>,
  id: string,
  { caller }: ApiRequest,
): Refusal | undefined {
  if (caller?.tenant === undefined) return undefined;
  const usage = usageByPrefix.get(`${prefixOf(kind)}${caller.tenant}/`) ?? { count: 0, bytes: 0 };
  const key = prefixOf(kind) + id;
  const replaced = stored.get(key)?.text;
  const count = usage.count - Number(replaced !== undefined);
  const length = usage.bytes - bytesOf(key, replaced);
  if (count < TENANT_RECORDS_MAX && length < TENANT_MEBIBYTES_MAX * 2 ** 20) return undefined;
  const limit = `${TENANT_RECORDS_MAX} of these or ${TENANT_MEBIBYTES_MAX} MiB`;
  return refusal(409, `the tenant has reached ${limit}, and its own keys can add no more`);
}
