import { expect } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { DEFAULT_TENANT } from '../../../src/common/plugin/plugin.js';
import { type ClusterHost, expectReplicated } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';

/** Every run has clients and topics on both sides of these keys, because its own name never comes first in an id or a topic. */
const SPLIT_KEYS = { sessions: 'c', retained: 'b' };

/** Splits the sessions and the retained messages of the default tenant, so that each program uses two ranges of both. */
export async function splitTenant(hosts: readonly ClusterHost[]): Promise<void> {
  const [host] = hosts;
  for (const [service, key] of Object.entries(SPLIT_KEYS)) {
    // A range refuses a split while the balancer is changing it.
    await eventually(async () => {
      const { ranges } = await host!.ask<RangesReport>('GET', '/kv/ranges');
      const own = ranges.filter(range => range.service === service);
      if (own.length === 1)
        await host!.ask('POST', '/kv/split', { range: own[0]!.id, key: `${DEFAULT_TENANT}/${key}` });
      expect(own).toHaveLength(2);
    });
  }
  await expectReplicated(hosts);
}
