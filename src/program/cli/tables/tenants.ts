import { clean } from '../../../admin/control/finding.js';
import type { TenantRow } from '../../../admin/ops/tenants/routes.js';
import { textOfValue } from '../../../broker/tenants/settings.js';
import { RESOURCES, type Resource } from '../../../broker/tenants/tenants.js';
import { alignedTable } from './table.js';

/** Formats tenants with their usage and settings. */

/** Names are shown whole, because operators copy them into other commands. */
const CELL_MAX = 400;

const COLUMNS: Readonly<Record<string, Resource>> = {
  CONNECTIONS: 'connections',
  SESSIONS: 'persistentSessions',
  SUBSCRIPTIONS: 'subscriptions',
  RETAINED: 'retainedMessages',
  'IN/S': 'messagesInPerSecond',
  'OUT/S': 'messagesOutPerSecond',
};

export function tenantsText(tenants: readonly TenantRow[]): string {
  if (tenants.length === 0)
    return 'No tenant has settings, clients or data. "shoalmq tenants set NAME" creates one.';
  const rows = tenants.map(({ name, state, usage, quotas }) => [
    name,
    state,
    ...Object.values(COLUMNS).map(resource => {
      const quota = quotas[`${resource}Max`];
      return quota === undefined ? `${usage[resource]}` : `${usage[resource]}/${quota}`;
    }),
  ]);
  return alignedTable([['TENANT', 'STATE', ...Object.keys(COLUMNS)], ...rows], new Set(), CELL_MAX);
}

export function tenantText({ name, state, usage, quotas, limits, features, refusals }: TenantRow): string {
  const rows = RESOURCES.map(resource => [
    resource,
    `${usage[resource]}`,
    `${quotas[`${resource}Max`] ?? '-'}`,
  ]);
  const settings = Object.entries({ limits, features }).flatMap(([section, values]) =>
    Object.entries(values).map(([key, value]) => `${section}.${key}=${textOfValue(value)}`),
  );
  return [
    `The tenant ${clean(name)} is ${state === 'deleting' ? 'being deleted' : state}. Refusals by quotas: ${refusals}.`,
    alignedTable([['RESOURCE', 'USED', 'QUOTA'], ...rows], new Set([1, 2]), CELL_MAX),
    settings.length === 0 ? 'It has the limits and features of the nodes.' : clean(settings.join(' ')),
  ].join('\n\n');
}
