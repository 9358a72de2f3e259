import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import fc from 'fast-check';
import { afterEach, expect, test } from 'vitest';
import type { Tenant, Topic } from '../../../src/mqtt/tenant.js';
import { matches } from '../../../src/topic/topic.js';
import { cases } from '../../seed.js';
import { Broker, type BrokerOptions } from '../harness.js';
import type { TestClient } from '../test-client.js';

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
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

/** The only tenant of the first shard. */
function tenant(): Tenant {
  const [only] = broker.shards[0]!.router.allTenants;
  return only!;
}

/** Persistent sessions that subscribe to `filter` and go. */
function sleepers(count: number, filter: string): void {
  for (let i = 0; i < count; i++) {
    const client = broker.connect({ clientId: `sleeper-${filter}-${i}`, expiry: 1000, clean: false });
    client.subscribe(filter, { qos: 1 });
    client.cut();
  }
}

/** One message of QoS 0 to each topic. */
function publishAll(publisher: TestClient, count: number, topicOf: (i: number) => string): void {
  for (let i = 0; i < count; i++) {
    publisher.sendPublish(topicOf(i), 'x');
    if (i % 100 === 99) broker.pump();
  }
  broker.pump();
}

test('topics with the same 300 offline sessions cost what a topic costs, not 300 times that', {
  tags: 'long',
}, () => {
  open();
  sleepers(300, 'jobs/#');
  const publisher = broker.connect();
  publishAll(publisher, 200, i => `jobs/first/${i}`);
  const before = usedBytes();
  publishAll(publisher, 5000, i => `jobs/${i}`);
  const each = (usedBytes() - before) / 5000;
  expect(tenant().topics.size).toBeGreaterThan(5000);
  expect(each).toBeLessThan(1000);
});

test('topics with the same connected sessions have one list of them', () => {
  open();
  for (let i = 0; i < 40; i++) broker.connect().subscribe(['jobs/#', 'jobs/+/now'], { qos: 1 });
  publishAll(broker.connect(), 50, i => `jobs/${i}`);
  publishAll(broker.connect(), 50, i => `jobs/${i}/now`);
  const topics: Topic[] = [];
  tenant().topics.collect('jobs/#', topics);
  expect(topics).toHaveLength(100);
  expect(new Set(topics.map(({ localSubscribers }) => localSubscribers)).size).toBe(2);
  expect(topics.every(({ localSubscribers }) => localSubscribers.length === 40)).toBe(true);
});

test('topics with the same shared group have one state of it', () => {
  open();
  broker.connect().subscribe('$share/g/jobs/+');
  publishAll(broker.connect(), 3, i => `jobs/${i}`);
  const topics: Topic[] = [];
  tenant().topics.collect('jobs/#', topics);
  expect(topics.map(({ groups }) => groups.length)).toEqual([1, 1, 1]);
  expect(new Set(topics.map(({ groups }) => groups[0])).size).toBe(1);
});

test('the counted memory matches the cached topics after any changes', () => {
  open({ limits: { topicCacheEntriesMax: 64 } });
  sleepers(20, 'jobs/#');
  const publisher = broker.connect();
  for (let round = 0; round < 4; round++) {
    const clients = Array.from({ length: 20 }, () => broker.connect());
    for (const client of clients) client.subscribe(['jobs/#', `jobs/${round}`], { qos: 1 });
    publishAll(publisher, 100, i => `jobs/${i}`);
    for (const client of clients) client.cut();
    publishAll(publisher, 50, i => `jobs/${i}`);
  }
  expect(tenant().cache.bytes).toBeGreaterThan(64 * 700);
  broker.shards[0]!.router.routesReplaced();
  expect(tenant().cache.bytes).toBe(0);
});

/** Overfills the cache while `everywhere` sessions subscribe to `#`, and compares its counted size with the heap. */
function expectWithinLimit(everywhere: number): void {
  open({ limits: { topicCacheBytesMax: 2 * MIB } });
  for (let i = 0; i < everywhere; i++) broker.connect().subscribe('#', { qos: 0 });
  const one = broker.connect();
  const count = everywhere === 0 ? 5000 : 1200;
  for (let i = 0; i < count; i++) one.subscribe(`own/${i}`, { qos: 1 });
  const publisher = broker.connect();
  const forgetReceived = () => {
    for (const { peer } of broker.open) peer.packets.length = peer.writes.length = 0;
  };
  publishAll(publisher, 200, () => 'warm'); // The buffers for messages reach their full size.
  forgetReceived();
  const before = usedBytes();
  publishAll(publisher, count, i => `own/${i}`);
  forgetReceived();
  const { cache } = tenant();
  const used = usedBytes() - before;
  expect(cache.bytes).toBeLessThan(2.1 * MIB); // beside the topic at hand
  expect(cache.bytes).toBeGreaterThan(1.8 * MIB);
  expect(used / cache.bytes).toBeGreaterThan(0.75);
  expect(used / cache.bytes).toBeLessThan(1.2);
}

test('topics with hardly any receivers stay within limits.topicCacheBytesMax', { tags: 'long' }, () =>
  expectWithinLimit(0),
);
test('topics with receivers that differ stay within limits.topicCacheBytesMax', { tags: 'long' }, () =>
  expectWithinLimit(200),
);

const FILTERS = ['#', 'a/#', 'a/+', 'b/+', '+/1', 'a/1', 'b/2', 'a/1/+'];
const TOPICS = ['a/0', 'a/1', 'a/2', 'a/3', 'a/1/x', 'a/1/y', 'b/0', 'b/1', 'b/2', 'c', 'd', 'e'];
const STEPS = fc.array(
  fc.record({
    act: fc.constantFrom('subscribe', 'unsubscribe', 'publish', 'publish', 'publish', 'end'),
    who: fc.nat(39),
    filter: fc.constantFrom(...FILTERS),
    topic: fc.constantFrom(...TOPICS),
  }),
  { minLength: 50, maxLength: 150 },
);

test.each([
  ['all', 64 * MIB],
  ['hardly any', 8192],
])(
  'with %s topics remembered, a message goes to those who subscribe now (property)',
  (_, topicCacheBytesMax) => {
    const play = fc.property(STEPS, steps => {
      open({ shards: 2, limits: { topicCacheBytesMax } });
      const publisher = broker.connect();
      // Every other session persists.
      const join = (who: number) =>
        broker.connect({ clientId: `c${who}`, shard: (who >> 1) & 1, expiry: who & 1 ? 1000 : undefined });
      const clients = Array.from({ length: 40 }, (_each, who) => join(who));
      const filters = clients.map(() => new Set<string>());
      const subscribe = (who: number, filter: string) => {
        clients[who]!.subscribe(filter, { qos: 1 });
        filters[who]!.add(filter);
      };
      for (let who = 0; who < 40; who++) subscribe(who, who < 30 ? 'a/#' : '#');
      for (const { act, who, filter, topic } of steps) {
        if (act === 'subscribe') subscribe(who, filter);
        else if (act === 'unsubscribe') {
          clients[who]!.unsubscribe(filter);
          filters[who]!.delete(filter);
        } else if (act === 'end') {
          clients[who]!.cut();
          clients[who] = join(who);
          filters[who]!.clear();
        } else {
          publisher.publish(topic, topic, { qos: 1 });
          const due = filters.map(all => ([...all].some(each => matches(each, topic)) ? [topic] : []));
          expect(clients.map(client => client.receive())).toEqual(due);
        }
      }
      broker.close();
    });
    fc.assert(play, { numRuns: cases(2) });
  },
);
