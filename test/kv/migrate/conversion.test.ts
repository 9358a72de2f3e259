import { expect, it } from 'vitest';
import { SERVICE } from '../../../src/kv/keys.js';
import { convertAlone } from '../../../src/kv/migrate/conversion.js';
import { RANGE_VERSION } from '../../../src/kv/replicated/records.js';
import { StoreCluster } from '../store-cluster.js';

it('a lone node merges a tenant that was split by hand before it raises any range', () => {
  const cluster = new StoreCluster(1, 6);
  const store = cluster.stores[0]!;
  for (const key of ['acme/m', 'beta']) {
    store.split(SERVICE.SESSIONS, key);
    cluster.pass(200);
  }
  const seen = new Set<string>();
  let sequence = 0;
  for (let second = 0; second < 4; second++) {
    const versions = [...store.ranges.raft.replicas].map(({ descriptor }) => descriptor!.version);
    seen.add(`${store.starts(SERVICE.SESSIONS)}: ${versions.join('')}`);
    convertAlone(store.ranges.raft, 5, () => ++sequence);
    cluster.pass(1000);
  }
  expect([...seen]).toEqual([
    ',acme/m,beta: 6666',
    ',beta: 666',
    `,beta: ${String(RANGE_VERSION).repeat(3)}`,
  ]);
});
