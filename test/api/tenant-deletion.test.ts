import { expect, it } from 'vitest';
import { ApiKeys } from '../../src/api/io/keys.js';
import { type DeletionSources, deleteTenant } from '../../src/api/tenant-deletion.js';
import { Records } from '../../src/records/records.js';

it('a deletion removes a key that the tenant makes before all nodes know of the deletion', async () => {
  const ignore = () => undefined;
  const records = new Records(undefined, { debug: ignore, info: ignore, warn: ignore, error: ignore });
  const keys = new ApiKeys(records);
  await keys.create({ name: 'kept', role: 'viewer', tenant: 'other' });
  const clients = { list: async () => ({ items: [], missing: [] }), clearRetained: async () => 0 };
  const timers = { sleep: () => keys.create({ name: 'late', role: 'administrator', tenant: 'acme' }) };
  await deleteTenant({ records, keys, clients, timers } as unknown as DeletionSources, 'acme');
  expect(keys.stored().map(({ name }) => name)).toEqual(['kept']);
});
