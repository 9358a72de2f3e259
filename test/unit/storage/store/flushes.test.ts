import { expect, it, vi } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { writeSeqs } from '../../../../src/common/contract/inbox-messages.js';
import { writeRetain } from '../../../../src/common/contract/retain.js';
import { acked, attach, insert, subscribe, to } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

function retain(store: StoreHarness, qos: 0 | 1, payload = 'on', deduplicationId = 0): void {
  const retained = message('state', payload, { qos, retain: true });
  store.ask(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, retained, deduplicationId));
}

function retainBatch(store: StoreHarness, qos: 0 | 1): void {
  store.ask(1, OP.RETAIN_BATCH, writer => {
    for (const topic of ['state', 'other']) {
      const set = new ByteWriter(64);
      writeRetain(set, TENANT, message(topic, 'on', { qos, retain: true }), 0);
      writer.blob(set.view());
    }
  });
}

const CASES: [string, string, (store: StoreHarness, attachment: number) => unknown][] = [
  ['a retained message at QoS 0', 'later', store => retain(store, 0)],
  ['a batch of retained messages at QoS 0', 'later', store => retainBatch(store, 0)],
  ['a batch of retained messages at QoS 1', 'at once', store => retainBatch(store, 1)],
  ["a subscriber's acknowledgement", 'later', (store, attachment) => acked(store, attachment, 1)],
  [
    'a retained message at QoS 1, among others',
    'at once',
    store => ([0, 1, 0] as const).map(qos => retain(store, qos)),
  ],
  ['the deletion of a retained message', 'at once', store => retain(store, 0, '')],
  ['a retained will', 'at once', store => retain(store, 0, 'gone', 7)],
  ['a queued message', 'at once', store => [retain(store, 0), insert(store, 'two')]],
  [
    'a PUBREC',
    'at once',
    (store, attachment) => store.ask(1, OP.INBOX_RECEIVED, writer => writeSeqs(writer, attachment, [1])),
  ],
];

it.each(CASES)('a lone store flushes %s %s', (_, when, act) => {
  const store = new StoreHarness();
  const { attachment } = attach(store, { clientId: 'a' });
  subscribe(store, attachment, to('a/b', 2));
  retain(store, 1);
  insert(store, message('a/b', 'one', { qos: 2 }));
  const spies = [vi.spyOn(store.engine, 'write'), vi.spyOn(store.engine, 'writeUnflushed')];
  act(store, attachment);
  store.pass(200);
  expect(spies.map(({ mock }) => mock.calls.length)).toEqual(when === 'later' ? [0, 1] : [1, 0]);
});

it('each replica flushes an entry once, also one for which no client waits', () => {
  const cluster = new StoreCluster(3);
  retain(cluster.stores[0]!, 1);
  cluster.pass(1000);
  const spies = cluster.stores.map(({ engine }) => vi.spyOn(engine, 'write'));
  retain(cluster.stores[0]!, 0);
  cluster.pass(1000);
  expect(spies.map(({ mock }) => mock.calls.length)).toEqual([1, 1, 1]);
});
