import { z } from 'zod';
import type { Data } from '../../base/data.js';
import type { Env } from '../../base/env.js';
import { ok, type Refusal, refusal } from '../../control/answer.js';
import { type ApiRequest, NO_CONTENT, route } from '../../control/route.js';
import { SUBJECT_KINDS, type Subject } from '../../plugin/chain/stored-rules.js';
import { RULES_MAX, readRules } from '../../plugin/chain/topic-rules.js';
import { splitLogin } from '../../plugin/credentials.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import {
  RULE_LIST,
  ruleListId,
  tenantFault,
  USER,
  type User,
  userFault,
  userId,
} from '../../records/access.js';
import { bytesOf } from '../../records/budgets.js';
import { prefixOf, type RecordKind, type Records } from '../../records/records.js';

/**
 * The routes for the users and rules that are stored in the cluster. A list without a tenant shows all tenants, and any
 * other request without one concerns the default tenant.
 */

export interface AccessSources {
  readonly records: Records;
  readonly env: Pick<Env, 'clock'>;
  /** Returns false if this node serves clients, and none of its listeners has the link for stored rules. */
  readonly usesStoredRules?: () => boolean;
}

/** A key that is bound to a tenant can store this many users, and as many lists, so that it cannot use up the records. */
const TENANT_RECORDS_MAX = 10_000;
const TENANT_MEBIBYTES_MAX = 8;

const name = z.string().min(1).max(400);
const paging = z.object({
  limit: z.coerce.number().int().min(1).max(10_000).default(100),
  cursor: z.string().default('').describe('The cursor of the previous page.'),
});
const pageOf = <Item extends z.ZodType>(item: Item) =>
  z.object({ items: z.array(item), cursor: z.string().optional() });

const user = z.object({ tenant: z.string(), name: z.string(), scram: z.boolean(), changedAtMs: z.number() });

export type UserRow = Data<typeof user>;

const rule = z.strictObject({
  permission: z.enum(['allow', 'deny']),
  action: z.enum(['publish', 'subscribe', 'all']),
  topic: z
    .string()
    .min(1)
    .max(4_096)
    .describe('A filter, which may have placeholders for the client id and user name.'),
  qos: z.array(z.int().min(0).max(2)).min(1).max(3).optional(),
  retain: z.boolean().optional(),
});
const ruleList = z.object({
  tenant: z.string(),
  kind: z.enum(SUBJECT_KINDS),
  name: z.string(),
  rules: z.array(rule.partial({ topic: true })),
  changedAtMs: z.number(),
});

export type RuleRow = Data<typeof ruleList>;

export function userRoutes(sources: AccessSources) {
  const shown = ({ tenant, name, scram, changedAtMs }: User) => ({
    tenant,
    name,
    scram: scram !== undefined,
    changedAtMs,
  });
  return [
    route({
      method: 'GET',
      path: '/api/v1/users',
      summary: 'List the stored users',
      role: 'viewer',
      scope: 'tenant',
      query: paging,
      response: pageOf(user),
      handle: request => {
        const page = list(sources.records, USER, userId, request);
        return ok({ ...page, items: page.items.map(shown) });
      },
    }),
    route({
      method: 'PUT',
      path: '/api/v1/users/:name',
      summary: 'Add a user, or set its password and disconnect its clients',
      role: 'administrator',
      scope: 'tenant',
      params: z.object({ name }),
      body: z.strictObject({
        password: z.string().min(1).max(4_096),
        scram: z.boolean().default(false).describe('The user may also log in by SCRAM-SHA-256.'),
      }),
      response: user,
      handle: async request => {
        const {
          params: { name },
          body,
          tenant = DEFAULT_TENANT,
        } = request;
        const id = userId({ tenant, name });
        const refused = invalid(userFault(tenant, name)) ?? overLimit(sources.records, USER, id, request);
        if (refused !== undefined) return refused;
        const { secretOf } = await import('../../plugin/io/password-edit.js');
        const hash = await secretOf(body.password, 'argon2');
        const scram = body.scram ? await secretOf(body.password, 'scram') : undefined;
        const stored = { tenant, name, hash, scram, changedAtMs: Math.round(sources.env.clock.wallMs()) };
        await sources.records.update(USER, id, () => stored);
        return ok(shown(stored));
      },
    }),
    route({
      method: 'DELETE',
      path: '/api/v1/users/:name',
      summary: 'Delete a user, and disconnect its clients',
      role: 'administrator',
      scope: 'tenant',
      params: z.object({ name }),
      handle: async ({ params: { name }, tenant = DEFAULT_TENANT }) => {
        const previous =
          !tenantFault(tenant) &&
          (await sources.records.update(USER, userId({ tenant, name }), () => undefined));
        return previous ? NO_CONTENT : refusal(404, 'this tenant has no such user');
      },
    }),
  ];
}

export function ruleRoutes(sources: AccessSources) {
  return [
    route({
      method: 'GET',
      path: '/api/v1/access-rules',
      summary: 'List the stored access rules',
      role: 'viewer',
      scope: 'tenant',
      query: paging,
      response: pageOf(ruleList),
      handle: request => ok(list(sources.records, RULE_LIST, ruleListId, request)),
    }),
    ...subjectRoutes(sources, 'client', 'clients/:name', z.object({ name }), 'a client id'),
    ...subjectRoutes(sources, 'user', 'users/:name', z.object({ name }), 'a user'),
    ...subjectRoutes<'all', object>(sources, 'all', 'all', z.object({}), 'all clients of a tenant'),
  ];
}

function subjectRoutes<Path extends string, Params extends object>(
  sources: AccessSources,
  kind: Subject['kind'],
  path: Path,
  params: z.ZodType<Params>,
  whom: string,
) {
  const common = {
    path: `/api/v1/access-rules/${path}`,
    role: 'administrator',
    scope: 'tenant',
    params,
  } as const;
  const subjectOf = ({ params, tenant = DEFAULT_TENANT }: ApiRequest<{ name?: string }>): Subject => ({
    tenant,
    kind,
    name: params.name ?? '',
  });
  return [
    route({
      ...common,
      method: 'PUT',
      summary: `Replace the access rules of ${whom}`,
      body: z.strictObject({
        rules: z.array(rule).max(RULES_MAX).describe('The first rule that matches decides.'),
      }),
      response: ruleList.extend({
        warnings: z.array(z.string()).optional().describe('The reasons why the rules may have no effect.'),
      }),
      handle: async request => {
        const subject = subjectOf(request);
        const id = ruleListId(subject);
        const rules = readRules(request.body.rules);
        if (typeof rules === 'string') return refusal(400, rules);
        const refused =
          invalid(tenantFault(subject.tenant)) ?? overLimit(sources.records, RULE_LIST, id, request);
        if (refused !== undefined) return refused;
        const stored = { ...subject, rules, changedAtMs: Math.round(sources.env.clock.wallMs()) };
        await sources.records.update(RULE_LIST, id, () => stored);
        const warnings = warningsAbout(subject, sources);
        return ok(warnings.length === 0 ? stored : { ...stored, warnings });
      },
    }),
    route({
      ...common,
      method: 'DELETE',
      summary: `Delete the access rules of ${whom}`,
      handle: async request => {
        const subject = subjectOf(request);
        const previous =
          !tenantFault(subject.tenant) &&
          (await sources.records.update(RULE_LIST, ruleListId(subject), () => undefined));
        return previous ? NO_CONTENT : refusal(404, 'this tenant has no such rules');
      },
    }),
  ];
}

/** Such rules are stored all the same, because another node or a later configuration may use them. */
function warningsAbout({ tenant, kind, name }: Subject, { usesStoredRules }: AccessSources): string[] {
  const warnings: string[] = [];
  if (usesStoredRules?.() === false)
    warnings.push('The rules have no effect on this node. Add the link { kind: rules } to auth.rights.');
  const login = splitLogin(name);
  if (kind === 'user' && login.user !== name && (tenant === DEFAULT_TENANT || tenant === login.tenant)) {
    const [user, ofTenant] = [login.user, login.tenant].map(text => JSON.stringify(text));
    warnings.push(
      `The rules do not apply to the user ${user} of the tenant ${ofTenant}. For that user, name the tenant separately, and leave it out of the user's name.`,
    );
  }
  return warnings;
}

function list<Value extends { readonly tenant: string }>(
  records: Records,
  kind: RecordKind<Value>,
  idOf: (value: Value) => string,
  { tenant, query }: ApiRequest<unknown, z.infer<typeof paging>>,
): { items: Value[]; cursor?: string } {
  const items: Value[] = [];
  // The prefix of a tenant "a/b" would match records of the tenant "a".
  if (tenant !== undefined && tenantFault(tenant) !== undefined) return { items };
  const after = Buffer.from(query.cursor, 'base64url').toString();
  for (const value of records.list(kind, tenant === undefined ? '' : `${tenant}/`, after)) {
    if (items.length === query.limit)
      return { items, cursor: Buffer.from(idOf(items.at(-1)!)).toString('base64url') };
    items.push(value);
  }
  return { items };
}

function invalid(fault: string | undefined): Refusal | undefined {
  return fault === undefined ? undefined : refusal(400, fault);
}

function overLimit(
  { stored }: Records,
  kind: RecordKind<unknown>,
  id: string,
  { caller }: ApiRequest,
): Refusal | undefined {
  if (caller?.tenant === undefined) return undefined;
  const prefix = `${prefixOf(kind)}${caller.tenant}/`;
  let [count, length] = [0, 0];
  for (const [key, { text }] of stored) {
    if (!key.startsWith(prefix) || key === prefixOf(kind) + id) continue;
    count++;
    length += bytesOf(key, text);
  }
  if (count < TENANT_RECORDS_MAX && length < TENANT_MEBIBYTES_MAX * 2 ** 20) return undefined;
  const limit = `${TENANT_RECORDS_MAX} of these or ${TENANT_MEBIBYTES_MAX} MiB`;
  return refusal(409, `the tenant has reached ${limit}, and its own keys can add no more`);
}
