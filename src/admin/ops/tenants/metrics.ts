import { prefixOf, type Records } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import type { UsageExchange } from '../../../broker/tenants/exchange.js';
import {
  AMOUNT,
  addStatistics,
  figureOf,
  NO_STATISTICS,
  OTHER_TENANTS,
  RATE,
  STATISTIC,
  type Statistics,
} from '../../../broker/tenants/tenants.js';
import type { CollectedMetric } from '../../control/metrics.js';
import { collected } from '../../control/metrics.js';

const GAUGES = [
  ['connections', AMOUNT.CONNECTIONS, 'Connected clients'],
  ['persistent_sessions', AMOUNT.PERSISTENT_SESSIONS, 'Stored sessions in the ranges that this node leads'],
  [
    'subscriptions',
    AMOUNT.SUBSCRIPTIONS,
    'Subscriptions of clean sessions, and in the ranges that this node leads',
  ],
  ['queued_bytes', AMOUNT.QUEUED_BYTES, 'Bytes queued in the ranges that this node leads'],
  ['retained_messages', AMOUNT.RETAINED_MESSAGES, 'Retained messages in the ranges that this node leads'],
  ['retained_bytes', AMOUNT.RETAINED_BYTES, 'Retained bytes in the ranges that this node leads'],
] as const;

const COUNTERS = [
  ['connects_total', STATISTIC.TOTAL + RATE.CONNECTS, 'Logins'],
  ['messages_received_total', STATISTIC.TOTAL + RATE.MESSAGES_IN, 'Messages from clients and from the API'],
  ['received_bytes_total', STATISTIC.TOTAL + RATE.BYTES_IN, 'Bytes from clients and from the API'],
  ['messages_sent_total', STATISTIC.TOTAL + RATE.MESSAGES_OUT, 'Messages to clients'],
  ['sent_bytes_total', STATISTIC.TOTAL + RATE.BYTES_OUT, 'Bytes to clients'],
  [
    'quota_refusals_total',
    STATISTIC.REFUSALS,
    'Connections, subscriptions and messages that a quota refused',
  ],
] as const;

/** Returns this node's part of the usage of each tenant. Only `tenantsMax` tenants get series of their own. */
export function tenantMetrics(
  usage: Pick<UsageExchange, 'ofNode'>,
  records: Records,
  tenantsMax: number,
): CollectedMetric[] {
  let shown = new Set<string>();
  let rows: Map<string, Statistics> | undefined;
  const stored = new Set<string>();
  records.watch(TENANT, (key, record) => {
    const tenant = key.slice(prefixOf(TENANT).length);
    if (record === undefined) stored.delete(tenant);
    else stored.add(tenant);
  });
  // The families of one scrape are read in the same turn, and share one choice of tenants.
  const read = () => {
    if (rows !== undefined) return rows;
    queueMicrotask(() => (rows = undefined));
    shown = chooseTenants(usage.ofNode, records, shown, tenantsMax);
    rows = rowsOf(usage.ofNode, shown);
    // Prometheus misses the first increase of a counter that does not begin at 0. An idle tenant displaces no other.
    for (const tenant of stored) {
      if (shown.size >= tenantsMax) break;
      if (rows.has(tenant)) continue;
      shown.add(tenant);
      rows.set(tenant, NO_STATISTICS);
    }
    return rows;
  };
  const family = (type: 'gauge' | 'counter', [name, at, help]: readonly [string, number, string]) =>
    collected(type, `shoalmq_tenant_${name}`, `${help}, by tenant.`, ['tenant'], () =>
      Array.from(read(), ([tenant, statistics]) => [{ tenant }, figureOf(statistics, at)]),
    );
  const quotas = collected(
    'gauge',
    'shoalmq_tenant_quota',
    'Value of each stored quota of a tenant, which applies to the whole cluster.',
    ['tenant', 'quota'],
    () =>
      [...read().keys()].flatMap(tenant =>
        Object.entries(records.get(TENANT, tenant)?.quotas ?? {}).map(
          ([quota, value]) => [{ tenant, quota }, value] as const,
        ),
      ),
  );
  return [...GAUGES.map(one => family('gauge', one)), ...COUNTERS.map(one => family('counter', one)), quotas];
}

/** Prefers tenants with a record, then those that have series already, and then those with the most connections. */
function chooseTenants(
  usage: ReadonlyMap<string, Statistics>,
  { stored }: Records,
  before: ReadonlySet<string>,
  countMax: number,
): Set<string> {
  const ranked = Array.from(usage, ([tenant, statistics]) => ({
    tenant,
    rank: (stored.has(prefixOf(TENANT) + tenant) ? 2 : 0) + (before.has(tenant) ? 1 : 0),
    connections: statistics[AMOUNT.CONNECTIONS] ?? 0,
  })).filter(({ tenant }) => tenant !== OTHER_TENANTS);
  ranked.sort((one, other) => other.rank - one.rank || other.connections - one.connections);
  return new Set(ranked.slice(0, countMax).map(({ tenant }) => tenant));
}

function rowsOf(usage: ReadonlyMap<string, Statistics>, shown: ReadonlySet<string>): Map<string, Statistics> {
  const rows = new Map<string, Statistics>();
  for (const [tenant, statistics] of usage)
    if (shown.has(tenant)) rows.set(tenant, statistics);
    else rows.set(OTHER_TENANTS, addStatistics(rows.get(OTHER_TENANTS) ?? NO_STATISTICS, statistics));
  return rows;
}
