import { expect, it } from 'vitest';
import { tenantMetrics } from '../../../../../src/admin/ops/tenants/metrics.js';
import { prefixOf, Records } from '../../../../../src/broker/records/records.js';
import { TENANT } from '../../../../../src/broker/records/tenants.js';
import { NO_STATISTICS } from '../../../../../src/broker/tenants/tenants.js';

it('a stored tenant has its series before it has any usage, but displaces no active tenant', async () => {
  const records = new Records(undefined, { warn() {} } as never);
  for (const tenant of ['acme', 'idle'])
    records.cache(
      prefixOf(TENANT) + tenant,
      JSON.stringify({ name: tenant, state: 'active', changedAtMs: 1 }),
    );
  const ofNode = new Map();
  const [connections] = tenantMetrics({ ofNode }, records, 2);
  const tenants = async () => (await connections.get()).values.map(({ labels }) => labels.tenant).sort();
  expect(await tenants()).toEqual(['acme', 'idle']);
  ofNode.set('busy', NO_STATISTICS);
  expect(await tenants()).toEqual(['acme', 'busy']);
});
