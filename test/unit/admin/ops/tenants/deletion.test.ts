import { describe, expect, it } from 'vitest';
import { ApiKeys } from '../../../../../src/admin/ops/access/keys.js';
import { clusterClients } from '../../../../../src/admin/ops/clients/cluster-clients.js';
import type { ClusterAccess } from '../../../../../src/admin/ops/clients/request-context.js';
import { type DeletionSources, deleteTenant } from '../../../../../src/admin/ops/tenants/deletion.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { NO_LOG } from '../../../../support/unit/storage/kv/store-harness.js';

it('a deletion removes a key that the tenant makes before all nodes know of the deletion', async () => {
  const records = new Records(undefined, NO_LOG);
  const keys = new ApiKeys(records);
  await keys.create({ name: 'kept', role: 'viewer', tenant: 'other' });
  const clients = {
    list: async () => ({ items: [], missing: [] }),
    clearRetained: async () => 0,
    deleteDelayed: async () => 0,
  };
  const timers = { sleep: () => keys.create({ name: 'late', role: 'administrator', tenant: 'acme' }) };
  await deleteTenant({ records, keys, clients, timers } as unknown as DeletionSources, 'acme');
  expect(keys.stored().map(({ name }) => name)).toEqual(['kept']);
});

describe('a deletion beside a lost node', () => {
  function deleteWith(cluster: Partial<ClusterAccess>): Promise<void> {
    const records = new Records(undefined, NO_LOG);
    const access = {
      clock: { monotonicMs: () => 0 },
      nodes: () => [{ id: 1, name: 'a' }],
      requestAll: async () => ({ responses: [], silent: [] }),
      lost: () => ['d'],
      ...cluster,
    };
    const clients = { ...clusterClients(access as ClusterAccess), clearRetained: async () => 0 };
    const sources = {
      records,
      keys: new ApiKeys(records),
      clients,
      timers: { sleep: async () => undefined },
    };
    return deleteTenant(sources as unknown as DeletionSources, 'acme');
  }

  it('succeeds if other nodes have its sessions', () => expect(deleteWith({})).resolves.toBeUndefined());

  it('stops if only nodes that are down have some sessions', () =>
    expect(deleteWith({ lost: () => [], absentHolders: () => ['d'] })).rejects.toThrow(
      'node d did not answer',
    ));

  it('stops if a member does not answer', () => {
    const requestAll = async () => ({ responses: [], silent: [{ id: 2, name: 'b' } as never] });
    return expect(deleteWith({ requestAll })).rejects.toThrow('node b did not answer');
  });
});
