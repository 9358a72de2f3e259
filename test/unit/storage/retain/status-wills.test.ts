/** The wills that are stored with statuses (src/storage/retain/setter.ts). */
import { expect, it } from 'vitest';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { type RetainQuotas, SET_BY, writeRetain } from '../../../../src/common/contract/retain.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import { page } from '../../../support/unit/storage/retain/retain-calls.js';

const BYTES_MAX = 10_000;
const WILL = { host: 7, bytes: new Uint8Array(1000) };
const TOPICS = Array.from({ length: 20 }, (_, at) => `device/${at}`);

function setStatus(
  store: StoreHarness,
  topic: string,
  will: typeof WILL | undefined,
  quotas?: RetainQuotas,
): number {
  const stamp = { connectedMs: 1, client: 2, nonce: 3 };
  const fence = { stamp, setBy: SET_BY.CLIENT, sentMs: 4, aliveMs: 4, dueMs: 4, will };
  const status = message(topic, 'online', { retain: true });
  return store.call(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, status, 0, quotas, fence)).u8();
}

const willBytesIn = (store: StoreHarness) => store.ranges.retain.proposer.coprocessors[0].tenants.willBytes;

/** Retains messages of 100 bytes until one is refused, and returns their number. */
function fill(store: StoreHarness, quotas?: RetainQuotas): number {
  for (let count = 0; ; count++) {
    const setting = message(`config/${count}`, 'x'.repeat(100), { retain: true });
    const reply = store.call(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, setting, 0, quotas));
    if (reply.u8() !== STATUS.OK) return count;
  }
}

it.each([
  ['the limit', { bytesMax: BYTES_MAX }, undefined],
  ["the tenant's quota", {}, { retainedBytesMax: BYTES_MAX }],
])('stored wills take no room of %s from retained messages', (_name, retain, quotas) => {
  const [withWills, without] = [WILL, undefined].map(will => {
    const store = new StoreHarness({ retain });
    store.ranges.retain.countTenants();
    expect(new Set(TOPICS.map(topic => setStatus(store, topic, will, quotas)))).toEqual(new Set([STATUS.OK]));
    expect(page(store, '#').messages.map(({ payload }) => `${payload}`)).toEqual(TOPICS.map(() => 'online'));
    const count = fill(store, quotas);
    expect(store.ranges.retain.bytes).toBeLessThanOrEqual(BYTES_MAX);
    return { count, willBytes: willBytesIn(store) };
  });
  expect(withWills.willBytes).toBeGreaterThan(BYTES_MAX / 2);
  expect(withWills.count).toBe(without.count);
});

it.each([
  ['the limit', { bytesMax: BYTES_MAX }, undefined, BYTES_MAX],
  ['4 MiB beside a small quota', {}, { retainedBytesMax: BYTES_MAX }, 4 * 2 ** 20],
])('stored wills take at most %s, and a replaced one takes nothing', (_name, retain, quotas, bytesMax) => {
  const store = new StoreHarness({ retain });
  store.ranges.retain.countTenants();
  const will = { host: 7, bytes: new Uint8Array(Math.floor(bytesMax / 10)) };
  for (const topic of TOPICS) expect(setStatus(store, topic, will, quotas)).toBe(STATUS.OK);
  expect(willBytesIn(store)).toBeGreaterThan(bytesMax / 2);
  expect(willBytesIn(store)).toBeLessThanOrEqual(bytesMax);
  for (const topic of TOPICS) setStatus(store, topic, undefined, quotas);
  expect(willBytesIn(store)).toBe(0);
});
