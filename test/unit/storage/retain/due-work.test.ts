import { expect, it } from 'vitest';
import { OP } from '../../../../src/common/contract/contract.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import { setRequest } from '../../../support/unit/storage/retain/retain-calls.js';

const COUNT = 4_500;

function filled(tenantOf = (_: number) => TENANT): StoreHarness {
  const store = new StoreHarness();
  for (let at = 0; at < COUNT; at++)
    store.tell(1, OP.RETAIN_SET, setRequest(`a/${at}`, 'x', { expirySeconds: 1 }, tenantOf(at)));
  store.settle();
  return store;
}

it.each([
  ['one tenant', () => filled()],
  ['many tenants', () => filled(at => `t${at % 700}`)],
  [
    'a tenant that is split',
    () => {
      const store = filled();
      store.split(SERVICE.RETAINED, `${TENANT}/a/9`);
      store.settle();
      expect(store.starts(SERVICE.RETAINED)).toHaveLength(2);
      return store;
    },
  ],
])('the retained messages of %s are all deleted in the second of their expiry', (_, open) => {
  const store = open();
  expect(store.ranges.retain.messages).toBe(COUNT);
  store.pass(1_000);
  expect(store.ranges.retain.messages).toBe(0);
});

it('the count of retained messages after a start goes on without further ticks', () => {
  const store = filled().restarted();
  store.ranges.retain.countTenants();
  store.settle();
  expect(store.ranges.retain.proposer.coprocessors[0].tenants.byTenant.get(TENANT).messages).toBe(COUNT);
});
