import { expect, it } from 'vitest';
import { ByteWriter } from '../../src/base/bytes.js';
import { MemoryEngine } from '../../src/kv/engine/memory-engine.js';
import { KIND_TOPIC, SERVICE } from '../../src/kv/keys.js';
import { wholeService } from '../../src/kv/kv.js';
import { TenantTotals } from '../../src/retain/tenant-totals.js';
import { topicKey } from '../../src/retain/topic-key.js';

it('counts each retained message once, although messages change before and behind the count', () => {
  const engine = new MemoryEngine();
  const totals = new TenantTotals();
  const add = (tenant: string, topic: string) => {
    const key = topicKey(new ByteWriter(32), SERVICE.RETAINED, tenant, KIND_TOPIC, Buffer.from(topic)).copy();
    engine.write(
      writer => writer.put(key, Buffer.alloc(1)),
      () => undefined,
    );
    totals.change(tenant, key, 1, key.length + 1);
  };
  for (let at = 0; at < 2_500; at++) add('b', `${at}`);
  const before = { ...totals.byTenant.get('b')! };
  totals.reset(wholeService(SERVICE.RETAINED));
  totals.step(engine);
  expect(totals.byTenant.get('b')!.messages).toBeLessThan(2_500);
  for (const tenant of 'ac') add(tenant, 't');
  totals.step(engine);
  add('c', 'u');
  expect(Object.fromEntries(totals.byTenant)).toMatchObject({
    a: { messages: 1 },
    b: before,
    c: { messages: 2 },
  });
});
