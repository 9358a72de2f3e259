import { z } from 'zod';
import { RULE_LIST, UNMATCHED_DENIAL, UNMATCHED_PERMISSION, USER } from '../../../broker/records/access.js';
import { prefixOf, RecordsError } from '../../../broker/records/records.js';
import { TENANT, TENANT_STATES } from '../../../broker/records/tenants.js';
import { versionOf } from '../../../broker/records/versions.js';
import { NO_SETTINGS } from '../../../broker/tenants/settings.js';
import { holdsAnything, RESOURCES, STATISTIC, usageOf } from '../../../broker/tenants/tenants.js';
import { model, version } from '../../../common/base/data.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { refuseWildcardTenant, tenantId } from '../../control/invoke.js';
import { pageOf, paging, readPage } from '../../control/paging.js';
import { ok, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { wish } from '../../control/setting.js';
import { force, settingRoute } from '../../control/setting-route.js';
import { VIEWING } from '../route-kinds.js';
import { changed, type TenantSources, tenantSetting, tenantValue } from './setting.js';

/** The routes for tenants. A key that is bound to a tenant may read that tenant, and change none. */

const tenant = model('Tenant', {
  name: z.string(),
  state: z.enum(TENANT_STATES),
  quotas: z.record(z.string(), z.number()),
  limits: z.record(z.string(), z.union([z.number(), z.string()])),
  features: z.record(z.string(), z.union([z.boolean(), z.array(z.string()).readonly()])),
  changedAtMs: z.number().optional().describe('It is absent if nothing is stored for the tenant.'),
  version,
  usage: z
    .record(z.enum(RESOURCES), z.number())
    .describe('The usage on the whole cluster, up to two seconds ago.'),
  refusals: z.number().describe('The refusals by quotas since the running nodes started.'),
});

export type TenantRow = z.infer<typeof tenant>;

const named = { path: '/api/v1/tenants/:name', params: z.object({ name: tenantId }) } as const;
const NOT_FOUND = refusal(404, 'this tenant has no settings, users, clients or stored data');

export function tenantRoutes(sources: TenantSources) {
  const setting = tenantSetting(sources);
  const common = { ...named, setting, scope: 'cluster' } as const;
  return [
    ...readingRoutes(sources),
    settingRoute({
      ...common,
      method: 'PUT',
      summary: 'Create a tenant, change its settings, or suspend it',
      body: tenantValue
        .extend({ force })
        .describe('A setting that is left out stays as it is, and null removes it.'),
      response: tenant,
      wishes: ({ params: { name }, body: { suspended, force: _, ...changes } }) =>
        wish(setting, { tenant: name, name: '' }, before => {
          const wildcard = refuseWildcardTenant(name);
          if (wildcard !== undefined && !isKnown(sources, name))
            throw new RecordsError('invalid', wildcard.body.error);
          return { ...changed(before ?? NO_SETTINGS, changes), suspended };
        }),
      respond: ({ tenant: name, after }) => rowOf(sources, name, after),
    }),
    settingRoute({
      ...common,
      method: 'DELETE',
      summary: 'Delete a tenant with all its messages and settings',
      response: z.object({
        remaining: z.string().optional().describe('Says how much is left while the deletion goes on.'),
        deleted: z.boolean().describe('False means that the deletion goes on. Ask again to wait for it.'),
      }),
      wishes: ({ params }) => wish(setting, { tenant: params.name, name: '' }),
      respond: ({ isDryRun }) => isDryRun && { deleted: false },
    }),
  ];
}

function readingRoutes(sources: TenantSources) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/tenants',
      summary: 'List the tenants with their settings and usage',
      query: z.object(paging),
      response: pageOf(tenant),
      handle: ({ tenant: only, query }) => {
        const names = [...knownTenants(sources)].filter(name => name === (only ?? name)).sort();
        const page = readPage(query, after => names.filter(name => name > after), String);
        return ok({ ...page, items: page.items.map(name => rowOf(sources, name)) });
      },
    }),
    route({
      ...VIEWING,
      ...named,
      summary: "Show a tenant's settings and usage",
      response: tenant,
      handle: ({ params: { name }, tenant: only, caller }) => {
        if (name !== (only ?? name))
          return caller?.tenant === undefined
            ? NOT_FOUND
            : refusal(403, 'the key is bound to another tenant');
        return caller?.tenant === name || isKnown(sources, name) ? ok(rowOf(sources, name)) : NOT_FOUND;
      },
    }),
  ];
}

/** Returns the tenants that have a record, stored users or rules, a connection or stored data. */
function knownTenants({ records, usage }: TenantSources): Set<string> {
  const names = new Set([...usage.tenants].filter(name => holdsAnything(usage.ofCluster(name))));
  for (const prefix of [prefixOf(TENANT), prefixOf(UNMATCHED_DENIAL), prefixOf(UNMATCHED_PERMISSION)])
    for (const key of records.keys(prefix)) names.add(key.slice(prefix.length));
  const [users, rules] = [prefixOf(USER), prefixOf(RULE_LIST)];
  for (const prefix of records.usageByPrefix.keys())
    if (prefix.startsWith(users) || prefix.startsWith(rules)) names.add(prefix.split('/', 3)[2]!);
  names.delete(ALL_TENANTS);
  return names;
}

function isKnown(sources: TenantSources, name: string): boolean {
  return sources.records.get(TENANT, name) !== undefined || knownTenants(sources).has(name);
}

function rowOf(
  { records, usage }: TenantSources,
  name: string,
  record = records.get(TENANT, name),
): TenantRow {
  const statistics = usage.ofCluster(name);
  return {
    ...(record ?? { ...NO_SETTINGS, state: 'active' }),
    name,
    version: versionOf(TENANT, record),
    usage: usageOf(statistics),
    refusals: statistics[STATISTIC.REFUSALS] ?? 0,
  };
}
