import { z } from 'zod';
import { model, version, warnings } from '../../base/data.js';
import type { Env } from '../../base/env.js';
import { ClientsError } from '../../clients/clients.js';
import { counted } from '../../clients/words.js';
import { refuseWildcardTenant, tenantId } from '../../control/invoke.js';
import { pageOf, paging, readPage } from '../../control/paging.js';
import { ok, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import {
  RULE_LIST,
  tenantError,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
  USER,
} from '../../records/access.js';
import { prefixOf, RecordsError } from '../../records/records.js';
import { TENANT, TENANT_STATES, type TenantRecord } from '../../records/tenants.js';
import { versionOf } from '../../records/versions.js';
import type { UsageExchange } from '../../tenants/exchange.js';
import { changeSettings, NO_SETTINGS } from '../../tenants/settings.js';
import { holdsAnything, RESOURCES, STATISTIC, usageOf } from '../../tenants/tenants.js';
import { type DeletionSources, deleteTenant } from './deletion.js';
import { changesOf } from './schemas.js';

/** The routes for tenants. A key that is bound to a tenant may read that tenant, and change none. */

export interface TenantSources extends DeletionSources {
  readonly env: Pick<Env, 'clock' | 'log'>;
  /** Deletes a tenant's archive, which the nodes keep outside the store. */
  eraseArchive(tenant: string): Promise<void>;
  readonly usage: Pick<UsageExchange, 'tenants' | 'ofCluster'>;
}

/** A request waits this long for a deletion, which then goes on without it. */
const DELETION_WAIT_MS = 8_000;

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
  return [...readingRoutes(sources), changeRoute(sources), deletionRoute(sources)];
}

function readingRoutes(sources: TenantSources) {
  const access = { method: 'GET', role: 'viewer', scope: 'tenant' } as const;
  return [
    route({
      ...access,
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
      ...access,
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

function changeRoute(sources: TenantSources) {
  return route({
    ...named,
    method: 'PUT',
    summary: 'Create a tenant, change its settings, or suspend it',
    role: 'administrator',
    scope: 'cluster',
    body: z
      .strictObject({
        suspended: z
          .boolean()
          .optional()
          .describe('True disconnects and refuses its clients, and keeps its data.'),
        quotas: changesOf('quotas'),
        limits: changesOf('limits'),
        features: changesOf('features'),
      })
      .describe('A setting that is left out stays as it is, and null removes it.'),
    isVersioned: true,
    response: tenant.extend({ warnings }),
    handle: async ({ params: { name }, body: { suspended, ...changes }, ifMatch }) => {
      const wildcard = refuseWildcardTenant(name);
      if (wildcard !== undefined && !isKnown(sources, name)) return wildcard;
      const previous = await sources.records.update(
        TENANT,
        name,
        present => {
          if (present?.state === 'deleting') return present;
          const settings = changeSettings(present ?? NO_SETTINGS, changes);
          if (typeof settings === 'string') throw new RecordsError('invalid', settings);
          const state = (suspended ?? present?.state === 'suspended') ? 'suspended' : 'active';
          return { ...settings, name, state, changedAtMs: Math.round(sources.env.clock.wallMs()) } as const;
        },
        ifMatch,
      );
      if (previous?.state === 'deleting')
        return refusal(409, 'the tenant is being deleted; delete it again to finish that');
      const limit = previous === undefined ? tenantError(name) : undefined;
      return ok({
        ...rowOf(sources, name),
        warnings: limit === undefined ? undefined : [`Note that ${limit}.`],
      });
    },
  });
}

function deletionRoute(sources: TenantSources) {
  const { records, timers, env } = sources;
  /** The deletions that this node runs. Each resolves to its failure, or to an empty text. */
  const running = new Map<string, Promise<string>>();
  const run = async (name: string) => {
    try {
      await sources.eraseArchive(name);
      await deleteTenant(sources, name);
      return '';
    } catch (error) {
      const isExpected = error instanceof ClientsError || error instanceof RecordsError;
      env.log[isExpected ? 'warn' : 'error'](
        { tenant: name, err: error },
        'the deletion of a tenant has stopped',
      );
      return (error as Error).message;
    } finally {
      running.delete(name);
    }
  };
  return route({
    ...named,
    method: 'DELETE',
    summary: 'Delete a tenant with all its messages and settings',
    role: 'administrator',
    scope: 'cluster',
    isVersioned: true,
    response: z.object({
      remaining: z.string().optional().describe('Says how much is left while the deletion goes on.'),
      deleted: z.boolean().describe('False means that the deletion goes on. Ask again to wait for it.'),
    }),
    handle: async ({ params: { name }, ifMatch }) => {
      const changedAtMs = Math.round(env.clock.wallMs());
      const deleting: TenantRecord = { ...NO_SETTINGS, name, state: 'deleting', changedAtMs };
      if (!running.has(name)) await records.update(TENANT, name, () => deleting, ifMatch);
      if (!running.has(name)) running.set(name, run(name));
      const failure = await timers.inTime(running.get(name)!, DELETION_WAIT_MS);
      if (failure) return refusal(503, `the deletion has stopped, and must be repeated: ${failure}`);
      if (failure !== undefined) return ok({ deleted: true });
      const { persistentSessions, retainedMessages } = usageOf(sources.usage.ofCluster(name));
      const remaining = `${counted(persistentSessions, 'stored session')} and ${counted(retainedMessages, 'retained message')}`;
      return ok({ deleted: false, remaining });
    },
  });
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

function rowOf({ records, usage }: TenantSources, name: string): TenantRow {
  const statistics = usage.ofCluster(name);
  const record = records.get(TENANT, name);
  return {
    ...(record ?? { ...NO_SETTINGS, state: 'active' }),
    name,
    version: versionOf(TENANT, record),
    usage: usageOf(statistics),
    refusals: statistics[STATISTIC.REFUSALS] ?? 0,
  };
}
