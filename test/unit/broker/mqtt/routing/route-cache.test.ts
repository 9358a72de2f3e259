import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as fc from 'fast-check';
import { afterEach, describe, expect, test } from 'vitest';
import type { Router } from '../../../../../src/broker/mqtt/routing/router.js';
import { acceptAll, DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { hashKeys } from '../../../../../src/common/topic/hash.js';
import { matches } from '../../../../../src/common/topic/topic.js';
import { cases } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { receiversOf } from '../../../../support/unit/broker/mqtt/two-nodes.js';
import { weakKeys } from '../../../../support/unit/common/topic/weak-keys.js';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;
const MIB = 1024 * 1024;

/** Heap and typed arrays of this thread, after a collection. */
function usedBytes(): number {
  collectGarbage();
  collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

let broker: Broker;
// A standalone node would keep most filters from the match thread (thread-filters.test.ts).
const open = (options: BrokerOptions = {}) => (broker = new Broker({ isInCluster: true, ...options }));
afterEach(() => broker.close());

const router = (): Router => broker.shards[0]!.router;

function subscribersOf(name: string) {
  return router().subscribers.of(
    router().topicOf(router().tenant(DEFAULT_TENANT), Buffer.from(name), 0, name.length),
  ).subscriptions;
}

/** One message of QoS 0 to each topic. */
function publishAll(publisher: TestClient, count: number, topicOf: (i: number) => string): void {
  for (let i = 0; i < count; i++) {
    publisher.sendPublish(topicOf(i), 'x');
    if (i % 100 === 99) broker.pump();
  }
  broker.pump();
}

const numbers = (count: number) => Array.from({ length: count }, (_, i) => i);

describe('the match thread', () => {
  test('is asked once for all topics with the same receivers, whatever else changes', () => {
    open({ shards: 2 });
    const [publisher, far] = [broker.connect(), broker.connect({ shard: 1 })];
    far.subscribe(numbers(100).flatMap(i => [`exact/${i}`, `wild/${i}/+`]));
    publisher.publish('exact/0', 'x');
    far.subscribe('later/#');
    publishAll(publisher, 300, i => [`exact/${i % 100}`, `wild/${i % 100}/${i}`, `later/${i}`][i % 3]!);
    expect(far.payloads()).toHaveLength(301);
    expect([router().cache.misses, router().cache.size]).toEqual([1, 1]);
  });

  test('is asked for all waiting messages of a publisher at once, and once for each signature', () => {
    open();
    const [publisher, member] = [broker.connect(), broker.connect()];
    member.subscribe(numbers(10).map(i => `$share/g/jobs/${i}/+`));
    publisher.publish('first', 'x');
    broker.hold(broker.matchPeer);
    for (const i of numbers(30)) publisher.sendPublish(`jobs/${i % 10}/${i}`, `${i}`);
    broker.pump();
    expect(router().cache.misses).toBe(1 + 10);
    broker.release(broker.matchPeer);
    broker.pump();
    expect(member.payloads()).toEqual(numbers(30).map(String));
    expect(router().cache.misses).toBe(1 + 10);
  });

  test('is asked only for the first waiting message until the table is loaded', () => {
    open();
    const [publisher, reader] = [broker.connect(), broker.connect()];
    reader.subscribe('#');
    broker.hold(broker.matchPeer);
    for (const i of numbers(30)) publisher.sendPublish(`t/${i}`, 'x');
    broker.pump();
    broker.release(broker.matchPeer);
    broker.pump();
    expect([reader.payloads().length, router().cache.misses]).toEqual([30, 1]);
  });

  test('is not needed for a known combination of receivers while it is stalled', () => {
    open({ shards: 2 });
    const [publisher, far] = [broker.connect(), broker.connect({ shard: 1 })];
    far.subscribe(['a', 'b']);
    publisher.publish('a', 'a');
    broker.hold(broker.matchPeer);
    publisher.publish('b', 'b');
    expect(far.payloads()).toEqual(['a', 'b']);
    broker.release(broker.matchPeer);
  });

  test('must renew the lease before a thread that has paused uses the answer to an earlier lookup', () => {
    open();
    const [publisher, reader] = [broker.connect(), broker.connect()];
    reader.subscribe('t');
    router().cacheLease.watch(() => broker.monotonicMs);
    broker.advance(250);
    expect(router().cacheLease.isCurrent).toBe(true);
    broker.hold(broker.matchPeer);
    publisher.publish('t', 'x');
    // The answer waits in the ring while the mqtt thread pauses.
    const [mqttPeer] = router().links.shards;
    broker.hold(mqttPeer);
    broker.release(broker.matchPeer);
    broker.pump();
    broker.hold(broker.matchPeer);
    broker.monotonicMs += 2000;
    broker.shards[0].turns.beginTurn();
    broker.release(mqttPeer);
    broker.pump();
    expect([router().cache.size, reader.payloads()]).toEqual([1, []]);
    broker.release(broker.matchPeer);
    broker.pump();
    expect(reader.payloads()).toEqual(['x']);
  });

  test('is asked for a topic that very many unusual filters match', { tags: 'long' }, () => {
    open({ shards: 2 });
    const [publisher, far] = [broker.connect(), broker.connect({ shard: 1 })];
    const filterOf = (plus: number) =>
      numbers(9)
        .map(at => ((plus >> at) & 1 ? '+' : 'a'))
        .join('/');
    far.subscribe(numbers(512).map(filterOf));
    for (const topic of [filterOf(0), 'b', filterOf(0)]) publisher.publish(topic, topic);
    expect(far.payloads()).toEqual([filterOf(0), filterOf(0)]);
    expect(router().cache.size, 'only the answer for b is remembered').toBe(1);
  });

  test('that replaces another one gives the same numbers to other classes', () => {
    open({ shards: 3 });
    const [publisher, one, other] = [0, 1, 2].map(shard => broker.connect({ shard }));
    other!.subscribe('other');
    one!.subscribe('one');
    for (const topic of ['one', 'other']) publisher!.publish(topic, 'before');
    broker.kill(broker.matchPeer);
    broker.replace(broker.matchPeer);
    for (const topic of ['loads', 'one', 'other']) publisher!.publish(topic, topic);
    expect([one!.payloads(), other!.payloads()]).toEqual([
      ['before', 'one'],
      ['before', 'other'],
    ]);
  });
});

test('the same classes lead to stored sessions only if the topic is not reserved', () => {
  open();
  broker.connect({ expiry: 100 }).subscribe('$SYS/broker/#', { qos: 1 });
  const state = '$SYS/broker/connection/a/state';
  broker.connect().publish(state, 'up', { qos: 1 });
  expect(receiversOf(broker, state).spans).not.toBeNull();
  const name = Buffer.from('$SYS/broker/uptime');
  const reserved = router().topicOf(router().tenant(DEFAULT_TENANT), name, 0, name.length);
  expect(router().cache.isRouted(reserved)).toBe(false);
});

describe('topics with the same', () => {
  test('connected sessions have one list of them, which another subscription leaves alone', () => {
    open();
    for (let i = 0; i < 40; i++) broker.connect().subscribe(['jobs/#', 'jobs/+/now'], { qos: 1 });
    const lists = () =>
      numbers(50).flatMap(i => [subscribersOf(`jobs/${i}`), subscribersOf(`jobs/${i}/now`)]);
    const before = lists();
    broker.connect().subscribe('other');
    expect([...new Set([...before, ...lists()])].map(({ length }) => length)).toEqual([40, 40]);
    broker.connect().subscribe('jobs/+/now');
    expect([...new Set(lists())].map(({ length }) => length)).toEqual([40, 41]);
  });

  test('shared group have one state of it', () => {
    open();
    broker.connect().subscribe('$share/g/jobs/+');
    publishAll(broker.connect(), 3, i => `jobs/${i}`);
    expect(new Set(numbers(3).flatMap(i => receiversOf(broker, `jobs/${i}`).groups)).size).toBe(1);
  });
});

test('the last topic of an idle publisher does not keep a long list of ended sessions', () => {
  open();
  const clients = numbers(20).map(() => broker.connect());
  for (const client of clients) client.subscribe(['one', 'both', 'both/#']);
  const topics = ['one', 'both'].map(name => {
    const topic = router().topicOf(router().tenant(DEFAULT_TENANT), Buffer.from(name), 0, name.length);
    expect(router().subscribers.of(topic).subscriptions).toHaveLength(20);
    return topic;
  });
  for (const client of clients) client.cut();
  broker.advance(25_000);
  expect(topics.map(({ subscribers }) => subscribers.subscriptions)).toEqual([[], []]);
});

test('topics whose receivers all differ stay within limits.topicCacheBytesMax', { tags: 'long' }, () => {
  open({ limits: { topicCacheBytesMax: 8 * MIB } });
  const [member, publisher] = [broker.connect(), broker.connect()];
  for (let i = 0; i < 9000; i++) member.subscribe(`$share/g/own/${i}`);
  const forgetReceived = () => {
    for (const { socket } of broker.open) socket.packets.length = socket.writes.length = 0;
  };
  publishAll(publisher, 200, () => 'own/0'); // The buffers for messages reach their full size.
  forgetReceived();
  const before = usedBytes();
  publishAll(publisher, 9000, i => `own/${i}`);
  forgetReceived();
  const used = usedBytes() - before;
  // The answers have half of the memory.
  expect(used).toBeGreaterThan(1.5 * MIB);
  expect(used).toBeLessThan(4.5 * MIB);
});

const FILTERS = ['#', 'a/#', 'a/+', 'b/+', '+/1', 'a/1', 'b/2', 'a/1/+', 'c', 'd', 'e', 'a/2', 'a/3', 'b/0'];
const TOPICS = ['a/0', 'a/1', 'a/2', 'a/3', 'a/1/x', 'a/1/y', 'b/0', 'b/1', 'b/2', 'c', 'd', 'e', 'f', 'g'];
const TENANTS = ['acme', 'bolt'];
const CLIENTS = 44;
const STEPS = fc.array(
  fc.record({
    act: fc.constantFrom(
      'subscribe',
      'subscribe',
      'share',
      'unsubscribe',
      'publish',
      'publish',
      'publish',
      'end',
    ),
    who: fc.nat(CLIENTS - 1),
    filter: fc.constantFrom(...FILTERS),
    topic: fc.constantFrom(...TOPICS),
  }),
  { minLength: 80, maxLength: 150 },
);

test.each([
  ['all receivers remembered', 64 * MIB, hashKeys(1)],
  ['hardly any receivers remembered', 1024, hashKeys(1)],
  ['a hash of four bits', 64 * MIB, weakKeys(1)],
  ['one hash for all levels and tenants', 64 * MIB, new Int32Array(256)],
])(
  'with %s, a message goes to those who subscribe now (property)',
  { tags: 'long' },
  async (_, topicCacheBytesMax, keys) => {
    const authenticate = ({ userName = '' }) => ({ kind: 'accept', tenant: userName, user: '' }) as const;
    const play = fc.property(STEPS, steps => {
      open({
        shards: 2,
        keys,
        limits: { topicCacheBytesMax },
        authenticator: { ...acceptAll, authenticate },
      });
      // Every other session persists. The last clients are of the second tenant.
      const tenantOf = (who: number) => (who < 32 ? 0 : 1);
      const join = (who: number) =>
        broker.connect({
          clientId: `c${who}`,
          username: TENANTS[tenantOf(who)],
          shard: (who >> 1) & 1,
          expiry: who & 1 ? 1000 : undefined,
        });
      const publishers = TENANTS.map(username => broker.connect({ username }));
      const clients = numbers(CLIENTS).map(join);
      const filters = clients.map(() => new Set<string>());
      /** The filters of each client's shared group, which has no other member. */
      const groups = clients.map(() => new Set<string>());
      const subscribe = (who: number, filter: string) => {
        clients[who]!.subscribe(filter, { qos: 1 });
        filters[who]!.add(filter);
      };
      const copiesFor = (who: number, topic: string) => {
        const isMatch = (filter: string) => matches(filter, topic);
        return Number([...filters[who]!].some(isMatch)) + [...groups[who]!].filter(isMatch).length;
      };
      for (let who = 0; who < 32; who++) subscribe(who, who < 30 ? 'a/#' : '#');
      for (const { act, who, filter, topic } of steps) {
        if (act === 'subscribe') subscribe(who, filter);
        else if (act === 'share') {
          clients[who]!.subscribe(`$share/g${who}/${filter}`, { qos: 1 });
          groups[who]!.add(filter);
        } else if (act === 'unsubscribe') {
          clients[who]!.unsubscribe(filter);
          filters[who]!.delete(filter);
        } else if (act === 'end') {
          clients[who]!.cut();
          clients[who] = join(who);
          filters[who]!.clear();
          groups[who]!.clear();
        } else {
          publishers[tenantOf(who)]!.publish(topic, topic, { qos: 1 });
          const due = clients.map((_each, to) => (tenantOf(to) === tenantOf(who) ? copiesFor(to, topic) : 0));
          expect(clients.map(client => client.receive().length)).toEqual(due);
        }
      }
      broker.close();
    });
    await fc.assert(play, { numRuns: cases(2) });
  },
);
