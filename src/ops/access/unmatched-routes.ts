/**
 * The routes by which a tenant begins to deny the topics that no rule allows, as a step of its own. A program that stores
 * several lists takes that step after the last one, because a later list may allow what an earlier one does not.
 */
import { z } from 'zod';
import { SUBJECT_KINDS } from '../../auth/chain/stored-rules.js';
import { RULES_MAX, readRules } from '../../auth/chain/topic-rules.js';
import { texts } from '../../base/data.js';
import { tenantId } from '../../control/invoke.js';
import { ok, refusal } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { deniesUnmatched, type RuleList, UNMATCHED_DENIAL } from '../../records/access.js';
import { RECORDS_MAX } from '../../records/budgets.js';
import { prefixOf } from '../../records/records.js';
import { type RuleSources, rule } from './routes.js';

const ACCESS = { role: 'administrator', scope: 'cluster' } as const;
const PATH = '/api/v1/access-rules/unmatched';
const TRIAL_BYTES_MAX = 16 * 2 ** 20;
const TRIAL_VALUES_MAX = 1_000_000;

const scope = tenantId.or(z.literal(ALL_TENANTS)).describe('A tenant, or an empty text for all tenants.');
const list = z.strictObject({
  tenant: scope,
  kind: z.enum(SUBJECT_KINDS),
  name: z.string(),
  rules: z.array(rule).max(RULES_MAX),
});

export function unmatchedRoutes(sources: RuleSources) {
  const { records, env } = sources;
  const lockOutOf = async (tenant: string, lists: readonly RuleList[]) =>
    deniesUnmatched(records, tenant) ? undefined : (await sources.forecastLockOuts(tenant, lists)).lockOut;
  return [
    route({
      ...ACCESS,
      method: 'GET',
      path: PATH,
      summary: 'List the tenants that deny the topics which no rule allows',
      response: z.object({ tenants: texts.describe('An empty name stands for all tenants.') }),
      handle() {
        const prefix = prefixOf(UNMATCHED_DENIAL);
        return ok({ tenants: Array.from(records.keys(prefix), key => key.slice(prefix.length)) });
      },
    }),
    route({
      ...ACCESS,
      method: 'POST',
      path: `${PATH}/check`,
      summary: 'Say whom a tenant would lock out if it denied unmatched topics, and store nothing',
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
        return ok({ lockOut: await lockOutOf(body.scope, lists) });
      },
    }),
    route({
      ...ACCESS,
      method: 'PUT',
      path: PATH,
      summary: 'Let a tenant deny the topics that no rule allows, from now on',
      body: z.strictObject({ scope, force: z.boolean().optional().describe('Accept a lock-out.') }),
      async handle({ body }) {
        const lockOut = body.force ? undefined : await lockOutOf(body.scope, []);
        if (lockOut !== undefined)
          return refusal(409, `${lockOut} Add rules for them, or accept that with --force ("force": true).`);
        const changedAtMs = Math.round(env.clock.wallMs());
        await records.update(UNMATCHED_DENIAL, body.scope, mark => mark ?? { changedAtMs });
        return NO_CONTENT;
      },
    }),
  ];
}
