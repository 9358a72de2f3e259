/**
 * The routes by which a tenant begins or ceases to deny the topics that no rule allows, as a step of its own. A program
 * that stores several lists begins after the last one, because a later list may allow what an earlier one does not.
 */

import { z } from 'zod';
import { SUBJECT_KINDS } from '../../../broker/auth/chain/stored-rules.js';
import {
  deniesUnmatched,
  type Mark,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
} from '../../../broker/records/access.js';
import { RECORDS_MAX } from '../../../broker/records/budgets.js';
import { prefixOf, type RecordKind } from '../../../broker/records/records.js';
import { texts } from '../../../common/base/data.js';
import { ClientsError } from '../../../common/clients/clients.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { refuseWildcardTenant, tenantId } from '../../control/invoke.js';
import { ok } from '../../control/response.js';
import { type ApiRequest, route } from '../../control/route.js';
import { change, wish } from '../../control/setting.js';
import { force, settingRoute } from '../../control/setting-route.js';
import { CHANGING_CLUSTER, VIEWING } from '../route-kinds.js';
import { lockOutIn } from './routes.js';
import { keyOfList, listValue, type RuleSources, ruleSetting, unmatchedSetting } from './settings.js';

const PATH = '/api/v1/access-rules/unmatched';
const TRIAL_BYTES_MAX = 16 * 2 ** 20;
const TRIAL_VALUES_MAX = 1_000_000;

const scope = tenantId.or(z.literal(ALL_TENANTS)).describe('A tenant, or an empty text for all tenants.');
const list = z.strictObject({
  tenant: scope,
  kind: z.enum(SUBJECT_KINDS),
  name: z.string(),
  rules: listValue.shape.rules,
});

const chosenScope = scope
  .optional()
  .describe('Instead of `tenant`: a tenant, or an empty text for all tenants.');

export function unmatchedRoutes(sources: RuleSources) {
  const setting = unmatchedSetting(sources);
  const common = { setting, path: PATH, scope: 'tenant' } as const;
  const wishFor = (tenant: string, deny: boolean) => wish(setting, { tenant, name: '' }, () => ({ deny }));
  return [
    listRoute(sources),
    route({
      ...CHANGING_CLUSTER,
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
        const lists = ruleSetting(sources);
        const wishes = body.lists.map(one => wish(lists, keyOfList(one), () => ({ rules: one.rules })));
        const { fields } = await change([wishFor(body.scope, true), ...wishes], { dryRun: true });
        return ok({ lockOut: lockOutIn(fields) });
      },
    }),
    settingRoute({
      ...common,
      method: 'PUT',
      summary: 'Let a tenant deny the topics that no rule allows, from now on',
      body: z.strictObject({ scope: chosenScope, force }),
      wishes: request => wishFor(scopeIn(request, request.body.scope), true),
    }),
    settingRoute({
      ...common,
      method: 'DELETE',
      summary: 'Let a tenant allow the topics that no rule matches, also after further allow rules',
      query: z.object({ scope: chosenScope }),
      response: z.object({}),
      wishes: request => wishFor(scopeIn(request, request.query.scope), false),
    }),
  ];
}

function listRoute({ records, usesRulesByDefault }: RuleSources) {
  return route({
    ...VIEWING,
    path: PATH,
    summary: 'List the tenants that deny the topics which no rule allows',
    response: z.object({
      tenants: texts.describe('An empty name stands for all tenants.'),
      allowing: texts.describe('The tenants that have been told to allow these topics.'),
      isInEffect: z.boolean().describe("False if sources of rights decide on all of this node's listeners."),
    }),
    handle({ tenant }) {
      const idsOf = (kind: RecordKind<Mark>) =>
        tenant === undefined
          ? Array.from(records.keys(prefixOf(kind)), key => key.slice(prefixOf(kind).length))
          : [ALL_TENANTS, tenant].filter(id => records.get(kind, id) !== undefined);
      return ok({
        tenants: idsOf(UNMATCHED_DENIAL),
        allowing: idsOf(UNMATCHED_PERMISSION).filter(id => !deniesUnmatched(records, id)),
        isInEffect: usesRulesByDefault(),
      });
    },
  });
}

function scopeIn({ tenant, caller }: ApiRequest, named: string | undefined): string {
  const chosen = named ?? tenant ?? DEFAULT_TENANT;
  if (chosen !== (caller?.tenant ?? chosen))
    throw new ClientsError('forbidden', 'the key is bound to another tenant');
  const error =
    chosen === (tenant ?? chosen)
      ? refuseWildcardTenant(chosen)?.body.error
      : 'scope and tenant differ; give only one of them';
  if (error !== undefined) throw new ClientsError('invalid', error);
  return chosen;
}
