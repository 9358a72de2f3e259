import { expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { writeMessage } from '../../../../src/common/contract/message.js';
import { MemoryEngine } from '../../../../src/storage/kv/engine/memory-engine.js';
import { KIND_TOPIC, SERVICE } from '../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../src/storage/kv/kv.js';
import { TenantTotals } from '../../../../src/storage/retain/tenant-totals.js';
import { topicKey } from '../../../../src/storage/retain/topic-key.js';
import { message } from '../../../support/unit/storage/kv/store-harness.js';

const encoded = new ByteWriter();
writeMessage(encoded, message('t', 'x', { publishedAtMs: 7 }));
const VALUE = encoded.view();
const keyOf = (tenant: string, topic: string) =>
  topicKey(new ByteWriter(32), SERVICE.RETAINED, tenant, KIND_TOPIC, Buffer.from(topic)).copy();

it('counts each retained message once, although messages change before and behind the count', () => {
  const engine = new MemoryEngine();
  const totals = new TenantTotals();
  const add = (tenant: string, topic: string) => {
    const key = keyOf(tenant, topic);
    engine.write(
      writer => writer.put(key, VALUE),
      () => undefined,
    );
    totals.change(tenant, key, 1, key.length + VALUE.length);
  };
  for (let at = 0; at < 2_500; at++) add('b', `${at}`);
  const before = { ...totals.byTenant.get('b')! };
  totals.reset(wholeService(SERVICE.RETAINED));
  totals.step(engine);
  expect(totals.byTenant.get('b')!.messages).toBeLessThan(2_500);
  expect(totals.latestMs, 'an uncounted message may have any time').toBe(Number.POSITIVE_INFINITY);
  for (const tenant of 'ac') add(tenant, 't');
  totals.step(engine);
  add('c', 'u');
  expect(totals.latestMs).toBe(7);
  expect(Object.fromEntries(totals.byTenant)).toMatchObject({
    a: { messages: 1 },
    b: before,
    c: { messages: 2 },
  });
});

it("counts the states of bridges apart from their tenant's messages, also after a restart", () => {
  const engine = new MemoryEngine();
  const totals = new TenantTotals();
  for (const topic of ['$SYS/broker/connection/plant/state', '$SYS/broker/connections', 'plant']) {
    const key = keyOf('a', topic);
    engine.write(
      writer => writer.put(key, VALUE),
      () => undefined,
    );
    totals.change('a', key, 1, key.length + VALUE.length);
  }
  const counts = () => [totals.byTenant.get('a')!.messages, totals.bridgeStates];
  expect(counts()).toEqual([2, 1]);
  totals.reset(wholeService(SERVICE.RETAINED));
  totals.step(engine);
  expect(counts()).toEqual([2, 1]);
});
