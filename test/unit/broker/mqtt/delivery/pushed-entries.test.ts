/** Checks that a stored message which is sent straight from its push equals one that has waited in the thread. */

import * as fc from 'fast-check';
import { expect, it, vi } from 'vitest';
import { cases } from '../../../../support/seed.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const PROPERTIES = [
  undefined,
  { contentType: 'text', userProperties: { a: 'b' } },
  { messageExpiryInterval: 50 },
];

const messages = fc.array(
  fc.record({
    topic: fc.constantFrom('t/', 't/a', `t/${'b'.repeat(40)}`),
    bytes: fc.constantFrom(0, 1, 5, 23, 64, 130, 511, 512, 3000, 20_000),
    qos: fc.constantFrom(1, 2),
    retain: fc.boolean(),
    properties: fc.constantFrom(...PROPERTIES),
  }),
  { minLength: 2, maxLength: 12 },
);
const receivers = fc.record({
  version: fc.constantFrom(4, 5),
  id: fc.constantFrom(undefined, 300),
  rap: fc.boolean(),
  limits: fc.constantFrom({}, { maximumPacketSize: 120 }, { topicAliasMaximum: 1 }),
});

/** Returns the packets that a receiver gets, and its counters. If it `waits`, no message is sent from its push. */
function play(all, { version, id, rap, limits }, waits: boolean) {
  const broker = new Broker();
  const receiver = broker.connect({ version, clientId: 'r', clean: false, expiry: 1000, properties: limits });
  receiver.subscribe('t/+', { qos: 2, rap, id: version === 5 ? id : undefined });
  const [shard] = broker.shards;
  if (waits) shard.io.sender.sendStored = () => false;
  const publisher = broker.connect();
  for (const [at, { topic, bytes, ...options }] of all.entries())
    publisher.sendPublish(topic, Buffer.alloc(bytes, at), options);
  broker.pump();
  const result = { packets: receiver.messages(), counters: [...shard.io.counters.values] };
  broker.close();
  return result;
}

it('a message gives the same packet and the same counts on both ways', async () => {
  await fc.assert(
    fc.property(messages, receivers, (all, receiver) => {
      expect(play(all, receiver, false)).toEqual(play(all, receiver, true));
    }),
    { numRuns: cases(15) },
  );
});

it('only the messages beyond the window are copied, and later ones do not pass them', () => {
  const broker = new Broker();
  const receiver = broker.connect({
    clientId: 'r',
    clean: false,
    expiry: 1000,
    properties: { receiveMaximum: 2 },
  });
  receiver.subscribe('t', { qos: 1 });
  const copies = vi.spyOn(broker.shards[0].sessions.inboxQueues.cache, 'readWhole');
  const publisher = broker.connect();
  for (const text of 'abc') publisher.sendPublish('t', text, { qos: 1 });
  broker.pump();
  expect(copies).toHaveBeenCalledTimes(1);
  publisher.sendPublish('t', 'd', { qos: 1 });
  broker.pump();
  expect(receiver.receive()).toEqual([...'abcd']);
  broker.close();
});
