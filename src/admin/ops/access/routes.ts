import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { SUBJECT_KINDS, type Subject } from '../../../broker/auth/chain/stored-rules.js';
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
  userId,
} from '../../../broker/records/access.js';
import { bytesOf } from '../../../broker/records/budgets.js';
import { prefixOf, type RecordKind, type Records, RecordsError } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { versionOf } from '../../../broker/records/versions.js';
import type { Data } from '../../../common/base/data.js';
import { model, version } from '../../../common/base/data.js';
import { ClientsError } from '../../../common/clients/clients.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { Forecast } from '../../control/consequences.js';
import { pageOf, paging, readPage } from '../../control/paging.js';
import { ok } from '../../control/response.js';
import { type ApiRequest, route } from '../../control/route.js';
import { type Wish, wish } from '../../control/setting.js';
import { force, settingRoute } from '../../control/setting-route.js';
import { VIEWING } from '../route-kinds.js';
import { unrestrictedTenants } from './doctor.js';
import {
  keyOfList,
  listValue,
  type RuleSources,
  ruleFields,
  ruleSetting,
  type UserSources,
  unmatchedSetting,
  userSetting,
  warningsOf,
} from './settings.js';
import { typoWarnings } from './typos.js';
import { type UserName, userNamed } from './user-names.js';

/**
 * The routes for the users and rules that are stored in the cluster. A list without a tenant shows all tenants, and any
 * other request without one concerns the default tenant, unless it names a user such as `acme/bob`.
 */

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

const ruleList = model('AccessRules', {
  tenant: z.string().describe('It is empty for rules that apply within every tenant.'),
  kind: z.enum(SUBJECT_KINDS),
  name: z.string(),
  rules: z.array(z.object(ruleFields).partial({ topic: true })),
  wholeNameTenant: listValue.shape.wholeNameTenant,
  changedAtMs: z.number(),
  version,
});

export type RuleRow = Data<typeof ruleList>;

const replacement = listValue.extend({
  defersDenial: z
    .boolean()
    .optional()
    .describe('Store the list, and leave it to PUT /api/v1/access-rules/unmatched to deny unmatched topics.'),
  force,
});
const replaced = ruleList.extend({
  replaced: ruleList.shape.rules
    .optional()
    .describe('The present rules, in a dry run. The version is theirs.'),
  lockOut: z.string().optional().describe('The reason why a dry run would be refused without force.'),
});
type Replacement = ApiRequest<{ name?: string }, unknown, z.infer<typeof replacement>>;

export function userRoutes(sources: UserSources) {
  const setting = userSetting(sources);
  const common = {
    setting,
    path: '/api/v1/users/:name',
    scope: 'tenant',
    params: z.object({ name }),
  } as const;
  const keyOf = (request: ApiRequest<{ name: string }>) =>
    userNamed(request, one => sources.records.get(USER, userId(one)));
  const shown = (one: User) => ({
    tenant: one.tenant,
    name: one.name,
    scram: one.scram !== undefined,
    changedAtMs: one.changedAtMs,
    version: versionOf(USER, one),
  });
  return [
    route({
      ...VIEWING,
      path: '/api/v1/users',
      summary: 'List the stored users',
      query: z.object({ ...paging, nameContains }),
      response: pageOf(user),
      handle: request => {
        const page = search(sources.records, USER, userId, request);
        return ok({ ...page, items: page.items.map(shown), warnings: warningsOf(sources, 'users') });
      },
    }),
    settingRoute({
      ...common,
      method: 'PUT',
      summary:
        'Add a user, or set its password; another password than the present one disconnects its clients',
      body: z.strictObject({
        password: z.string().min(1).max(4_096),
        scram: z.boolean().default(false).describe('The user may also log in by SCRAM-SHA-256.'),
      }),
      response: user,
      wishes(request) {
        requireRoom(sources.records, USER, userId(keyOf(request)), request);
        return wish(setting, keyOf(request), before => secretsOf(request.body, before));
      },
      respond: ({ after }) => shown(after!),
    }),
    settingRoute({
      ...common,
      method: 'DELETE',
      summary: 'Delete a user, and disconnect its clients',
      missing: 'this tenant has no such user',
      wishes(request) {
        // The id of a user of the tenant "a/b" would be that of a user of the tenant "a".
        if (tenantError(keyOf(request).tenant))
          throw new RecordsError('not-found', 'this tenant has no users');
        return wish(setting, keyOf(request));
      },
    }),
  ];
}

/** A new salt would disconnect the user's clients, so the secrets of an unchanged password are kept. */
async function secretsOf(
  { password, scram }: { readonly password: string; readonly scram: boolean },
  present: User | undefined,
) {
  const { secretOf } = await import('../../../broker/auth/io/password-edit.js');
  const { isPasswordOf } = await import('../../../broker/auth/io/password-hash.js');
  const kept = present !== undefined && (await isPasswordOf(present.hash, password)) ? present : undefined;
  return {
    hash: kept?.hash ?? (await secretOf(password, 'argon2')),
    scram: scram ? (kept?.scram ?? (await secretOf(password, 'scram'))) : undefined,
  };
}

export function ruleRoutes(sources: RuleSources) {
  const all = { ...sources, setting: ruleSetting(sources) };
  const named = z.object({ name });
  return [
    route({
      ...VIEWING,
      path: '/api/v1/access-rules',
      summary: 'List the stored access rules',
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
    ...subjectRoutes(all, 'client', 'clients/:name', named, 'a client id'),
    ...subjectRoutes(all, 'user', 'users/:name', named, 'a user'),
    ...subjectRoutes<'all', object>(all, 'all', 'all', z.object({}), 'all clients of a tenant'),
    ...subjectRoutes(all, 'client', 'all-tenants/clients/:name', named, 'a client id in all tenants'),
    ...subjectRoutes(all, 'user', 'all-tenants/users/:name', named, 'a user name in all tenants'),
    ...subjectRoutes<'all-tenants/all', object>(
      all,
      'all',
      'all-tenants/all',
      z.object({}),
      'all clients of all tenants',
    ),
  ];
}

type ListSources = RuleSources & { readonly setting: ReturnType<typeof ruleSetting> };

function subjectRoutes<Path extends string, Params extends object>(
  sources: ListSources,
  kind: Subject['kind'],
  path: Path,
  params: z.ZodType<Params>,
  whom: string,
) {
  const isForAllTenants = path.startsWith('all-tenants/');
  const common = {
    path: `/api/v1/access-rules/${path}`,
    setting: sources.setting,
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
    settingRoute({
      ...common,
      method: 'PUT',
      summary: `Replace the access rules of ${whom}`,
      body: replacement,
      response: replaced,
      wishes: request => replaceRules(sources, subjectOf(request), request),
      respond({ before, after, isDryRun, fields, changeCount }, { body }) {
        if (isDryRun)
          return {
            ...after,
            version: versionOf(RULE_LIST, before),
            replaced: before?.rules,
            lockOut: lockOutIn(fields),
          };
        const who = isForAllTenants ? 'Each tenant' : `The tenant ${after!.tenant}`;
        const all = [
          ...(changeCount > 1 && sources.usesRulesByDefault()
            ? [`${who} now denies every topic that no rule allows.`]
            : []),
          ...(body.defersDenial ? [] : effectWarnings(sources, [after!])),
          ...(fields.warnings ?? []),
        ];
        return { ...withVersion(after!), warnings: all.length === 0 ? undefined : all };
      },
    }),
    settingRoute({
      ...common,
      method: 'DELETE',
      summary: `Delete the access rules of ${whom}`,
      missing: isForAllTenants ? 'there are no such rules for all tenants' : 'this tenant has no such rules',
      wishes: request => wish(sources.setting, keyOfList(subjectOf(request))),
    }),
  ];
}

export function lockOutIn({ consequences = [] }: Forecast): string | undefined {
  return consequences.flatMap(({ needsForce, text }) => (needsForce ? text : [])).join(' ') || undefined;
}

function withVersion(list: RuleList): RuleList & { readonly version: string } {
  return { ...list, version: versionOf(RULE_LIST, list) };
}

async function replaceRules(sources: ListSources, subject: Subject, request: Replacement): Promise<Wish[]> {
  const { records, setting } = sources;
  const { rules, wholeNameTenant: stated, force, defersDenial } = request.body;
  const id = ruleListId(subject);
  requireRoom(records, RULE_LIST, id, request);
  const present = await records.getLatest(RULE_LIST, id);
  if (stated !== undefined && ![present?.wholeNameTenant, request.caller?.tenant ?? stated].includes(stated))
    throw new ClientsError(
      'forbidden',
      'wholeNameTenant names another tenant than the one to which the key is bound',
    );
  const wholeNameTenant = stated ?? wholeNameTenantOf(records, subject, request);
  const inherited = force || subject.tenant === ALL_TENANTS ? undefined : present;
  const begins = !defersDenial && (await beginsDenyingUnmatched(records, subject.tenant, rules, inherited));
  // The list comes first, so that the clients which it allows are never denied.
  return [
    wish(setting, keyOfList(subject), () => ({ rules, wholeNameTenant })),
    ...(begins
      ? [wish(unmatchedSetting(sources), { tenant: subject.tenant, name: '' }, () => ({ deny: true }))]
      : []),
  ];
}

/**
 * A tenant begins to deny unmatched topics with its first new `allow`. One that the list already has may come from a
 * release in which it had no effect, so neither a repeated script nor an added `deny` locks anybody out.
 */
async function beginsDenyingUnmatched(
  records: Records,
  tenant: string,
  rules: Replacement['body']['rules'],
  present: RuleList | undefined,
): Promise<boolean> {
  const allowing = rules.filter(({ permission }) => permission === 'allow');
  if (allowing.length === 0 || (await records.getLatest(UNMATCHED_PERMISSION, tenant))) return false;
  for (const id of new Set([tenant, ALL_TENANTS]))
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

/** The rules for all clients have no name. They apply to every name, so each search finds them. */
function search<Value extends { readonly name: string }>(
  records: Records,
  kind: RecordKind<Value>,
  idOf: (value: Value) => string,
  { tenant, query }: ApiRequest<unknown, PageQuery & { readonly nameContains?: string | undefined }>,
): { items: Value[]; cursor?: string } {
  // The prefix of a tenant "a/b" would match records of the tenant "a".
  if (tenant !== undefined && tenantError(tenant) !== undefined) return { items: [] };
  const list = (after: string) => records.list(kind, tenant === undefined ? '' : `${tenant}/`, after);
  const text = query.nameContains?.toLowerCase();
  if (!text) return readPage(query, list, idOf);
  const examined = readPage({ ...query, limit: EXAMINED_MAX }, list, idOf);
  const items = examined.items.filter(({ name }) => name === '' || name.toLowerCase().includes(text));
  return items.length > query.limit ? readPage(query, () => items, idOf) : { ...examined, items };
}

function requireRoom(
  { stored, usageByPrefix }: Records,
  kind: RecordKind<unknown>,
  id: string,
  { caller }: ApiRequest,
): void {
  if (caller?.tenant === undefined) return;
  const usage = usageByPrefix.get(`${prefixOf(kind)}${caller.tenant}/`) ?? { count: 0, bytes: 0 };
  const key = prefixOf(kind) + id;
  const replaced = stored.get(key)?.text;
  const count = usage.count - Number(replaced !== undefined);
  const length = usage.bytes - bytesOf(key, replaced);
  if (count < TENANT_RECORDS_MAX && length < TENANT_MEBIBYTES_MAX * 2 ** 20) return;
  const limit = `${TENANT_RECORDS_MAX} of these or ${TENANT_MEBIBYTES_MAX} MiB`;
  throw new RecordsError('full', `the tenant has reached ${limit}, and its own keys can add no more`);
}
