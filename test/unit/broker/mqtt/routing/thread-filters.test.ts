import * as fc from 'fast-check';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { REASON } from '../../../../../src/broker/codec/codec.js';
import { ROUTES, SHARD_HOPS } from '../../../../../src/common/base/metrics.js';
import { SharedSlots } from '../../../../../src/common/topic/shared-slots.js';
import { matches } from '../../../../../src/common/topic/topic.js';
import { cases } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker({ shards: 3, ...options }));
afterEach(() => broker.close());

const hops = () => broker.shards[0]!.counters.values[SHARD_HOPS]!;
/** Returns a filter of six levels, whose shape depends on `n`. It matches `TOPIC`. */
const shaped = (n: number) => [0, 1, 2, 3, 4, 5].map(level => ((n >> level) & 1 ? '+' : 'a')).join('/');
const TOPIC = shaped(0);
const DEEP = `${'a/'.repeat(30)}#`;

it.each(['t/1', 't/+', '#'])('a subscription to %s needs no other thread', filter => {
  open();
  const [publisher, subscriber] = [broker.connect(), broker.connect({ shard: 1 })];
  expect(publisher.publish('t/1', 'before', { qos: 1 }).reasonCode).toBe(REASON.noMatchingSubscribers);
  for (const peer of [1, 3, broker.matchPeer]) broker.hold(peer);
  expect(subscriber.subscribe(filter)).toEqual([0]);
  broker.release(1);
  publisher.publish('t/1', 'after');
  expect(subscriber.payloads()).toEqual(['after']);
  subscriber.unsubscribe(filter);
  expect(publisher.publish('t/1', 'late', { qos: 1 }).reasonCode).toBe(REASON.noMatchingSubscribers);
  expect(hops()).toBe(1);
  for (const peer of [3, broker.matchPeer]) broker.release(peer);
});

it('a message goes once to exactly the threads that subscribe, with any number of shapes (property)', {
  tags: ['long'],
}, async () => {
  const filter = fc.oneof(fc.nat(63).map(shaped), fc.constantFrom(DEEP, 'a/#', 'b/#'));
  const step = fc.record({ shard: fc.constantFrom(1, 2), filter, subscribes: fc.boolean() });
  await fc.assert(
    fc.property(fc.constantFrom(0, 15, 40), fc.array(step, { maxLength: 12 }), (shapes, steps) => {
      open({ limits: { topicLevelsMax: 40 } });
      const clients = [0, 1, 2].map(shard => broker.connect({ shard }));
      const filters = clients.map(() => new Set<string>());
      // These filters match nothing. They fill the row and then the thread's own table, in the opposite order on each thread.
      const fillers = Array.from({ length: shapes }, (_, n) => shaped(n + 1).replaceAll('a', 'x'));
      if (shapes > 0) clients[1]!.subscribe(fillers);
      if (shapes > 0) clients[2]!.subscribe(fillers.toReversed());
      for (const { shard, filter, subscribes } of steps) {
        const [own, client] = [filters[shard]!, clients[shard]!];
        const [oldest = filter] = own;
        if (subscribes && own.add(filter)) client.subscribe(filter);
        else if (own.delete(oldest)) client.unsubscribe(oldest);
        for (const topic of [TOPIC, `${'a/'.repeat(31)}a`]) {
          const expected = filters.map(all => Number([...all].some(one => matches(one, topic))));
          const before = hops();
          clients[0]!.publish(topic, 'x');
          expect(clients.map(one => one.payloads().length)).toEqual(expected);
          expect(hops() - before).toBe(expected[1]! + expected[2]!);
        }
      }
      broker.advance(1000);
      const own = broker.shards.reduce((sum, { counters }) => sum + counters.values[ROUTES]!, 0);
      expect(own + broker.routesService.size).toBe(2 * shapes + filters[1]!.size + filters[2]!.size);
      broker.close();
    }),
    { numRuns: cases(15) },
  );
});

it('a filter whose shape is listed is found although its own thread keeps it as text', () => {
  open();
  const [publisher, first, second] = [0, 1, 2].map(shard => broker.connect({ shard }));
  first!.subscribe(shaped(62).replace('a', 'x'));
  second!.subscribe(Array.from({ length: 32 }, (_, n) => shaped(n + 1).replaceAll('a', 'x')));
  second!.subscribe(shaped(62));
  publisher!.publish(TOPIC, 'x');
  expect(second!.payloads()).toEqual(['x']);
  second!.unsubscribe(shaped(62));
  publisher!.publish(TOPIC, 'y');
  expect(hops()).toBe(1);
});

describe.each([false, true])('the thread of a persistent subscriber (in a cluster: %s)', isInCluster => {
  it('gets no copy of a message that the subscriber gets from its inbox', () => {
    open({ isInCluster });
    const [publisher, stored] = [broker.connect(), broker.connect({ shard: 1, expiry: 100 })];
    stored.subscribe('t', { qos: 1 });
    expect(publisher.publish('t', 'stored', { qos: 1 }).reasonCode).toBe(REASON.success);
    expect([stored.payloads(), hops()]).toEqual([['stored'], 0]);
    publisher.publish('t', 'live');
    expect([stored.payloads(), hops()]).toEqual([['live'], 1]);
  });

  it('gets every message that one of its subscribers needs (property)', async () => {
    const step = fc.record({
      client: fc.nat(2),
      filter: fc.constantFrom('t/1', 't/+'),
      qos: fc.constantFrom(0, 1, undefined),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 8 }), steps => {
        open({ isInCluster });
        const publisher = broker.connect();
        const clients = [100, 100, 0].map(expiry => broker.connect({ shard: 1, expiry }));
        const filters = clients.map(() => new Set<string>());
        for (const { client, filter, qos } of steps) {
          if (qos !== undefined && filters[client]!.add(filter)) clients[client]!.subscribe(filter, { qos });
          else if (filters[client]!.delete(filter)) clients[client]!.unsubscribe(filter);
          for (const qos of [0, 1]) {
            publisher.publish('t/1', 'x', { qos });
            expect(clients.map(one => one.payloads().length)).toEqual(
              filters.map(all => Math.sign(all.size)),
            );
          }
        }
        broker.close();
      }),
      { numRuns: cases(30) },
    );
  });
});

it('the filters of a thread end with it', () => {
  open();
  const publisher = broker.connect();
  broker.connect({ shard: 1 }).subscribe('t');
  publisher.publish('t', 'before');
  broker.kill(2);
  broker.replace(2);
  expect(publisher.publish('t', 'after', { qos: 1 }).reasonCode).toBe(REASON.noMatchingSubscribers);
});

describe('a client that swaps two matching filters while a publisher probes the table', () => {
  /** Moves the subscriber away from the filter that is probed next, up to `swaps` times, and returns what it gets. */
  function publishDuringSwaps(swaps: number): string[] {
    open();
    const [publisher, subscriber] = [broker.connect(), broker.connect({ shard: 1 })];
    publisher.publish('t/0', 'warms the routes');
    subscriber.subscribe('t/+');
    const { find } = SharedSlots.prototype;
    // Each shape takes two probes, and the exact shape comes first.
    let probes = 0;
    const spy = vi.spyOn(SharedSlots.prototype, 'find');
    spy.mockImplementation(function (this: SharedSlots, ...args) {
      find.apply(this, args);
      if (++probes % 2 === 1 || probes > 2 * swaps) return;
      const [next, old] = probes % 4 === 2 ? ['t/1', 't/+'] : ['t/+', 't/1'];
      subscriber.sendSubscribe(next);
      subscriber.sendUnsubscribe(old);
    });
    publisher.publish('t/1', 'meanwhile');
    spy.mockRestore();
    expect(probes).toBeLessThan(100);
    return subscriber.payloads();
  }

  it('gets the message after one swap', () => {
    expect(publishDuringSwaps(1)).toEqual(['meanwhile']);
    expect(hops()).toBe(1);
  });

  it('gets the message although it never stops swapping', () => {
    expect(publishDuringSwaps(1000)).toEqual(['meanwhile']);
    const before = hops();
    broker.open[0]!.publish('t/1', 'goes to one thread again');
    expect(hops() - before).toBe(1);
  });
});

describe('a message that another thread publishes in the middle of a SUBSCRIBE', () => {
  it('reaches a subscription that is being replaced [MQTT-3.8.4-4]', () => {
    open();
    const [publisher, subscriber] = [broker.connect(), broker.connect({ shard: 1 })];
    subscriber.subscribe('t');
    publisher.publish('t', 'before');
    const { subscriptions } = broker.shards[1]!.sessions.get({
      tenant: 'default',
      clientId: subscriber.clientId,
    })!;
    const set = subscriptions.set.bind(subscriptions);
    vi.spyOn(subscriptions, 'set').mockImplementationOnce(subscription => {
      publisher.sendPublish('t', 'meanwhile');
      set(subscription);
    });
    subscriber.payloads();
    subscriber.subscribe('t', { qos: 1 });
    expect(subscriber.payloads()).toEqual(['meanwhile']);
  });

  it('is found in the store, if it was retained just before the subscription took effect', () => {
    const maySubscribe = vi.fn(() => true);
    open({ authorizer: { version: 0, mayPublish: () => true, maySubscribe } });
    const [publisher, subscriber] = [broker.connect(), broker.connect({ shard: 1 })];
    publisher.publish('t', 'warms the routes');
    maySubscribe.mockImplementationOnce(() => publisher.sendPublish('t', 'meanwhile', { retain: true }) >= 0);
    subscriber.subscribe('t');
    expect(subscriber.messages()).toMatchObject([{ retain: true }]);
  });

  it('arrives live, if it was retained just after the subscriber had looked for it', () => {
    open();
    const [publisher, subscriber] = [broker.connect(), broker.connect({ shard: 1 })];
    const prefixes = broker.shards[0]!.router.retainedPrefixes!;
    const add = prefixes.add.bind(prefixes);
    vi.spyOn(prefixes, 'add').mockImplementationOnce((...args) => {
      subscriber.sendSubscribe('t');
      add(...args);
    });
    publisher.publish('t', 'meanwhile', { retain: true });
    subscriber.take('suback');
    expect(subscriber.messages()).toMatchObject([{ retain: false }]);
  });
});
