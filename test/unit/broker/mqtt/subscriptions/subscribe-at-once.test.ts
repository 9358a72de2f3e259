import * as fc from 'fast-check';
import { expect, it, vi } from 'vitest';
import { Session } from '../../../../../src/broker/mqtt/session/session.js';
import { ACL_DENIALS, SUBSCRIPTIONS } from '../../../../../src/common/base/metrics.js';
import { cases } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

it('a SUBSCRIBE with new, ordinary filters becomes no step', () => {
  const broker = new Broker({ shards: 2 });
  const client = broker.connect();
  const onControl = vi.spyOn(Session.prototype, 'onControl');
  try {
    expect(client.subscribe(['a', 'b/+'], { qos: 1 })).toEqual([1, 1]);
    expect(onControl).not.toHaveBeenCalled();
  } finally {
    onControl.mockRestore();
    broker.close();
  }
});

const FILTERS = ['a', 'b', 'a/#', '+', 'kept/x', 'kept/#', 'denied', 'bad#', '$share/g/a', '$queue/q'];
const packet = fc.record({
  filters: fc.array(fc.constantFrom(...FILTERS), { minLength: 1, maxLength: 3 }),
  options: fc.record({
    qos: fc.constantFrom(0, 1, 2),
    rh: fc.constantFrom(0, 1, 2),
    id: fc.constantFrom(undefined, 7),
  }),
  followsPublish: fc.boolean(),
});
const settings = fc.record({
  limits: fc.record({
    qosMax: fc.constantFrom(1, 2),
    subscriptionsPerSessionMax: fc.constantFrom(2, 100),
    filtersPerSubscribeMax: fc.constantFrom(2, 100),
  }),
  features: fc.record({ wildcards: fc.boolean(), subscriptionIdentifiers: fc.boolean() }),
});

it('a client cannot tell whether its SUBSCRIBE was handled at once (property)', {
  tags: ['long'],
}, async () => {
  await fc.assert(
    fc.property(settings, fc.array(packet, { maxLength: 5 }), (settings, packets) => {
      const play = (more: BrokerOptions) => {
        const maySubscribe = (_: unknown, filter: string) => filter !== 'denied';
        const authorizer = { version: 0, mayPublish: () => true, maySubscribe };
        const broker = new Broker({ shards: 2, authorizer, ...settings, ...more });
        const [publisher, client] = [broker.connect(), broker.connect({ shard: 1 })];
        publisher.publish('kept/x', 'retained', { retain: true });
        for (const { filters, options, followsPublish } of packets) {
          if (followsPublish) client.sendPublish('a', 'own', { qos: 1 });
          client.sendSubscribe(filters, options);
          broker.pump();
          for (const topic of ['a', 'b', 'kept/x', 'denied']) publisher.publish(topic, 'live', { qos: 1 });
        }
        const { values } = broker.shards[1]!.counters;
        const seen = [client.socket.packets.splice(0), values[SUBSCRIPTIONS], values[ACL_DENIALS + 1]];
        broker.close();
        return seen;
      };
      // An observer of subscriptions makes each SUBSCRIBE a step.
      expect(play({})).toEqual(play({ observer: { subscribed: () => undefined } }));
    }),
    { numRuns: cases(25) },
  );
});
