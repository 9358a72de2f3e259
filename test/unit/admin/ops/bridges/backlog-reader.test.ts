import { expect, it } from 'vitest';
import { BacklogReader } from '../../../../../src/admin/ops/bridges/backlog-reader.js';
import type { Client } from '../../../../../src/common/clients/clients.js';
import { ALL_TENANTS } from '../../../../../src/common/plugin/login-name.js';

it('reads the session of a sink for all tenants again only if it had messages, or its tenant was used', async () => {
  const usage = new Map(['idle', 'used', 'behind'].map(tenant => [tenant, [0, 1]]));
  const asked: string[] = [];
  const reader = new BacklogReader({
    usage: () => usage,
    read: async keys =>
      keys.map(key => {
        asked.push(`${key.tenant} ${key.clientId}`);
        return { ...key, queuedMessages: key.tenant === 'behind' ? 5 : 0, queueDropped: 1 } as Client;
      }),
  });
  const bridges = [
    { name: 'all', tenant: ALL_TENANTS },
    { name: 'cloud', tenant: 'idle' },
  ];
  expect(await reader.read(bridges)).toHaveLength(4);
  asked.length = 0;
  usage.set('used', [1, 1]);
  expect(await reader.read(bridges)).toHaveLength(4);
  expect(asked.splice(0)).toEqual(['idle $bridge/cloud', 'used $bridge/all', 'behind $bridge/all']);
  usage.delete('used');
  expect(await reader.read([...bridges, { name: 'second', tenant: ALL_TENANTS }])).toHaveLength(5);
  expect(asked).toHaveLength(5);
});
