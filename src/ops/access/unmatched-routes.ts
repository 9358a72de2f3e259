/**
 * The routes by which a tenant begins or ceases to deny the topics that no rule allows, as a step of its own. A program
 * that stores several lists begins after the last one, because a later list may allow what an earlier one does not.
 */
import { z } from 'zod';
import { SUBJECT_KINDS } from '../../auth/chain/stored-rules.js';
import { RULES_MAX, readRules } from '../../auth/chain/topic-rules.js';
import { texts, warnings } from '../../base/data.js';
import { clean, list as listOf } from '../../control/finding.js';
import { refuseWildcardTenant, tenantId } from '../../control/invoke.js';
import { ok, type Refusal, refusal } from '../../control/response.js';
import { type ApiRequest, NO_CONTENT, route } from '../../control/route.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import {
  deniesUnmatched,
  type Mark,
  type RuleList,
  tenantError,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
} from '../../records/access.js';
import { RECORDS_MAX } from '../../records/budgets.js';
import { prefixOf, type RecordKind, type Records } from '../../records/records.js';
import { tenantsWithAllowRules, unmatchedCommand } from './doctor.js';
import { type RuleSources, rule } from './routes.js';

const PATH = '/api/v1/access-rules/unmatched';
const TRIAL_BYTES_MAX = 16 * 2 ** 20;
const TRIAL_VALUES_MAX = 1_000_000;
const UPDATES_AT_ONCE = 100;
const NO_EFFECT =
  "That has no effect on this node's listeners, because their sources of rights decide on such topics.";

const scope = tenantId.or(z.literal(ALL_TENANTS)).describe('A tenant, or an empty text for all tenants.');
const list = z.strictObject({
  tenant: scope,
  kind: z.enum(SUBJECT_KINDS),
  name: z.string(),
  rules: z.array(rule).max(RULES_MAX),
});

const chosenScope = scope
  .optional()
  .describe('Instead of `tenant`: a tenant, or an empty text for all tenants.');

export function unmatchedRoutes(sources: RuleSources) {
  const change = { path: PATH, role: 'administrator', scope: 'tenant' } as const;
  return [
    listRoute(sources),
    checkRoute(sources),
    route({
      ...change,
      method: 'PUT',
      summary: 'Let a tenant deny the topics that no rule allows, from now on',
      body: z.strictObject({
        scope: chosenScope,
        force: z.boolean().optional().describe('Accept a lock-out.'),
      }),
      async handle({ body, ...request }) {
        const chosen = scopeIn(request, body.scope);
        return typeof chosen === 'string' ? denyUnmatched(sources, chosen, body.force) : chosen;
      },
    }),
    route({
      ...change,
      method: 'DELETE',
      summary: 'Let a tenant allow the topics that no rule matches, also after further allow rules',
      query: z.object({ scope: chosenScope }),
      response: z.object({ warnings }),
      async handle({ query, ...request }) {
        const chosen = scopeIn(request, query.scope);
        return typeof chosen === 'string' ? allowUnmatched(sources, chosen) : chosen;
      },
    }),
  ];
}

function listRoute({ records, usesRulesByDefault }: RuleSources) {
  return route({
    method: 'GET',
    path: PATH,
    summary: 'List the tenants that deny the topics which no rule allows',
    role: 'viewer',
    scope: 'tenant',
    response: z.object({
      tenants: texts.describe('An empty name stands for all tenants.'),
      allowing: texts.describe('The tenants that have been told to allow these topics.'),
      isInEffect: z.boolean().describe("False if sources of rights decide on all of this node's listeners."),
    }),
    handle({ tenant }) {
      const idsOf = (kind: RecordKind<Mark>) =>
        tenant === undefined
          ? markedIds(records, kind)
          : [ALL_TENANTS, tenant].filter(id => records.get(kind, id) !== undefined);
      return ok({
        tenants: idsOf(UNMATCHED_DENIAL),
        allowing: idsOf(UNMATCHED_PERMISSION).filter(id => !deniesUnmatched(records, id)),
        isInEffect: usesRulesByDefault(),
      });
    },
  });
}

function checkRoute(sources: RuleSources) {
  return route({
    method: 'POST',
    path: `${PATH}/check`,
    summary: 'Say whom a tenant would lock out if it denied unmatched topics, and store nothing',
    role: 'administrator',
    scope: 'cluster',
    isReadOnly: true,
    bodyBytesMax: TRIAL_BYTES_MAX,
    bodyValuesMax: TRIAL_VALUES_MAX,
    body: z.strictObject({
      scope,
      lists: z.array(list).max(RECORDS_MAX).describe('They replace the stored lists of their subjects.'),
    }),
    response: z.object({ lockOut: z.string().optional() }),
    async handle({ body }) {
      const lists: RuleList[] = [];
      for (const one of body.lists) {
        const rules = readRules(one.rules);
        if (typeof rules === 'string') return refusal(400, rules);
        lists.push({ ...one, rules, changedAtMs: 0 });
      }
      return ok({ lockOut: await lockOutOf(sources, body.scope, lists) });
    },
  });
}

function scopeIn(
  { tenant, caller }: Pick<ApiRequest, 'tenant' | 'caller'>,
  named: string | undefined,
): string | Refusal {
  const chosen = named ?? tenant ?? DEFAULT_TENANT;
  if (chosen !== (caller?.tenant ?? chosen)) return refusal(403, 'the key is bound to another tenant');
  if (chosen !== (tenant ?? chosen)) return refusal(400, 'scope and tenant differ; give only one of them');
  const error = tenantError(chosen);
  return error === undefined ? (refuseWildcardTenant(chosen) ?? chosen) : refusal(400, error);
}

function markedIds(records: Records, kind: RecordKind<Mark>): string[] {
  const prefix = prefixOf(kind);
  return Array.from(records.keys(prefix), key => key.slice(prefix.length));
}

function setMark({ records, env }: RuleSources, kind: RecordKind<Mark>, id: string): Promise<unknown> {
  return records.update(kind, id, mark => mark ?? { changedAtMs: Math.round(env.clock.wallMs()) });
}

async function lockOutOf(
  sources: RuleSources,
  tenant: string,
  lists: readonly RuleList[],
): Promise<string | undefined> {
  return deniesUnmatched(sources.records, tenant)
    ? undefined
    : (await sources.forecastLockOuts(tenant, lists)).lockOut;
}

async function denyUnmatched(sources: RuleSources, tenant: string, isForced = false) {
  const lockOut = isForced ? undefined : await lockOutOf(sources, tenant, []);
  if (lockOut !== undefined)
    return refusal(409, `${lockOut} Add rules for them, or accept that with --force ("force": true)`);
  await setMark(sources, UNMATCHED_DENIAL, tenant);
  await sources.records.update(UNMATCHED_PERMISSION, tenant, () => undefined);
  return NO_CONTENT;
}

async function allowUnmatched(sources: RuleSources, tenant: string) {
  const { records } = sources;
  const allDeny = (await records.getLatest(UNMATCHED_DENIAL, ALL_TENANTS)) !== undefined;
  if (allDeny && tenant !== ALL_TENANTS)
    return refusal(
      409,
      `all tenants deny unmatched topics; an operator of the whole cluster must first run ${unmatchedCommand('allow', ALL_TENANTS)}`,
    );
  if (allDeny) await keepOwnDenials(sources);
  await setMark(sources, UNMATCHED_PERMISSION, tenant);
  await records.update(UNMATCHED_DENIAL, tenant, () => undefined);
  const denying = tenant === ALL_TENANTS ? markedIds(records, UNMATCHED_DENIAL) : [];
  const all = [
    ...(denying.length > 0
      ? [`These tenants still deny unmatched topics by themselves: ${clean(listOf(denying))}.`]
      : []),
    ...(sources.usesRulesByDefault() ? [] : [NO_EFFECT]),
  ];
  return ok({ warnings: all.length === 0 ? undefined : all });
}

/** A tenant that has stored its allow rules while all tenants denied relies on that denial, and has no mark of its own. */
async function keepOwnDenials(sources: RuleSources): Promise<void> {
  const isUnmarked = (tenant: string) =>
    tenant !== ALL_TENANTS &&
    [UNMATCHED_DENIAL, UNMATCHED_PERMISSION].every(kind => !sources.records.get(kind, tenant));
  const tenants = tenantsWithAllowRules(sources.records, isUnmarked);
  for (let at = 0; at < tenants.length; at += UPDATES_AT_ONCE)
    await Promise.all(
      tenants.slice(at, at + UPDATES_AT_ONCE).map(one => setMark(sources, UNMATCHED_DENIAL, one)),
    );
}
