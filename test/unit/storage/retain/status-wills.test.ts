/** The wills that are stored with statuses (src/storage/retain/setter.ts). */
import { expect, it } from 'vitest';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { type RetainQuotas, SET_BY, writeRetain } from '../../../../src/common/contract/retain.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import { page } from '../../../support/unit/storage/retain/retain-calls.js';

const BYTES_MAX = 10_000;
const WILL = { host: 7, bytes: new Uint8Array(1000) };
const TOPICS = Array.from({ length: 20 }, (_, at) => `device/${at}`);

function setStatus(store: StoreHarness, topic: string, quotas?: RetainQuotas): number {
  const stamp = { connectedMs: 1, client: 2, nonce: 3 };
  const fence = { stamp, setBy: SET_BY.CLIENT, sentMs: 4, aliveMs: 4, dueMs: 4, will: WILL };
  const status = message(topic, 'online', { retain: true });
  return store.call(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, status, 0, quotas, fence)).u8();
}

it.each([
  ['the limit', { bytesMax: BYTES_MAX }, undefined],
  ["the tenant's quota", {}, { retainedBytesMax: BYTES_MAX }],
])('a status is stored without its will if that would exceed %s', (_name, retain, quotas) => {
  const store = new StoreHarness({ retain });
  store.ranges.retain.countTenants();
  expect(new Set(TOPICS.map(topic => setStatus(store, topic, quotas)))).toEqual(new Set([STATUS.OK]));
  expect(store.ranges.retain.bytes).toBeGreaterThan(BYTES_MAX / 2);
  expect(store.ranges.retain.bytes).toBeLessThanOrEqual(BYTES_MAX);
  expect(page(store, '#').messages.map(({ payload }) => `${payload}`)).toEqual(TOPICS.map(() => 'online'));
});
