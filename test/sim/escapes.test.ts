/** Directed tests of rules whose mutants escape the simulations (escapes.ts), and that no other unit test holds. */
import { expect, it, onTestFinished } from 'vitest';
import { OP } from '../../src/contract/contract.js';
import { StoreHarness } from '../kv/store-harness.js';
import { Broker } from '../mqtt/harness.js';
import { lookRequest, readPages, setRequest } from '../retain/retain-calls.js';

it('a store without sessions writes nothing at its start, so that its range can still be discarded', () => {
  const store = new StoreHarness();
  store.pass(2000);
  expect(store.ranges.inbox.proposer.ranges.map(({ descriptor }) => descriptor!.pristine)).toEqual([true]);
});

it('a lookup finds a retained message that another thread had sent but the store had not yet read', () => {
  const store = new StoreHarness();
  const { rings } = store.ranges.writeBarrier;
  Object.assign(rings, { more: true, pollsMax: 100 });
  const callId = store.ask(1, OP.RETAIN_LOOKUP, lookRequest(['t']));
  store.turn();
  store.turn();
  store.ask(2, OP.RETAIN_SET, setRequest('t', 'x'));
  Object.assign(rings, { more: false, polls: rings.polls + 1 });
  store.settle();
  expect(readPages(store.reply(callId)!)[0]!.topics).toEqual(['t']);
});

it('a QoS 2 message is delivered once if its publisher disconnects before a refusal and sends it again', () => {
  const broker = new Broker({ limits: { queueMessagesMax: 1 } });
  onTestFinished(() => broker.close());
  const connect = (clientId: string) => broker.connect({ clientId, expiry: 1000, clean: false });
  const full = connect('full');
  full.subscribe(['t', 'filler'], { qos: 2 });
  full.cut();
  const reader = connect('reader');
  reader.subscribe('t', { qos: 2 });
  const publisher = connect('publisher');
  publisher.publish('filler', 'x', { qos: 1 });

  broker.hold(broker.storePeer);
  publisher.sendPublish('t', 'once', { qos: 2, id: 5 });
  broker.pump();
  publisher.cut();
  broker.release(broker.storePeer);
  broker.pump();
  expect(reader.receive()).toEqual(['once']);

  connect('publisher').sendPublish('t', 'once', { qos: 2, id: 5, dup: true });
  broker.pump();
  expect(reader.receive()).toEqual([]);
});
