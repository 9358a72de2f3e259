import * as fc from 'fast-check';
import { afterEach, describe, expect, it } from 'vitest';
import { OP } from '../../../../src/common/contract/contract.js';
import {
  RetainedPrefixes,
  retainedPrefixesMemory,
} from '../../../../src/common/contract/retained-prefixes.js';
import { hashKeys } from '../../../../src/common/topic/hash.js';
import { matches } from '../../../../src/common/topic/topic.js';
import { cases } from '../../../support/seed.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';

describe('the filter of retained topics', () => {
  it('misses no filter that matches, whether it got the topic or its key (property)', async () => {
    const prefixes = new RetainedPrefixes(retainedPrefixesMemory(), hashKeys(7));
    prefixes.complete();
    const level = fc.tuple(fc.constantFrom('', 'a', 'ab', 'ü', '😀'), fc.boolean());
    let tenants = 0;
    await fc.assert(
      fc.property(fc.array(level, { minLength: 2 }), fc.nat(12), fc.boolean(), (levels, kept, isKey) => {
        const tenant = `tenant-${tenants++}`;
        const topic = levels.map(([name]) => name).join('/');
        const parts = levels.slice(0, kept).map(([name, isWild]) => (isWild ? '+' : name));
        const filter = (kept > levels.length ? parts : [...parts, '#']).join('/');
        expect(matches(filter, topic)).toBe(true);
        if (isKey) prefixes.add(tenant, Buffer.from(`key${topic.replaceAll('/', '\0')}`), 3);
        else prefixes.add(tenant, Buffer.from(topic));
        expect(prefixes.mayMatch(tenant, filter)).toBe(true);
      }),
      { numRuns: cases(200) },
    );
  });
});

describe('a SUBSCRIBE on a standalone node', () => {
  let broker: Broker;
  afterEach(() => broker.close());

  it('asks the store only if a retained topic begins as its filter does', () => {
    broker = new Broker({ shards: 2 });
    const client = broker.connect();
    client.subscribe('#');
    client.unsubscribe('#');
    broker.connect({ shard: 1 }).publish('device/1/state', 'on', { retain: true, qos: 1 });
    client.subscribe(['device/1/command', 'device/2/#', 'other/+/state', 'device/1/stat']);
    expect(broker.asked.get(OP.RETAIN_LOOKUP)).toBeUndefined();
    client.subscribe('device/+/state');
    expect(client.payloads()).toEqual(['on']);
  });

  it('finds a message that has not reached the store yet', () => {
    broker = new Broker({ shards: 2 });
    const [client, publisher] = [broker.connect(), broker.connect({ shard: 1 })];
    broker.hold(broker.storePeer);
    publisher.publish('t', 'x', { retain: true });
    client.subscribe('t');
    broker.release(broker.storePeer);
    broker.pump();
    expect(client.payloads()).toEqual(['x']);
  });

  it('finds the messages of an earlier process, before and after the store has counted them all', () => {
    broker = new Broker();
    const publisher = broker.connect();
    for (let at = 0; at < 2100; at++) publisher.sendPublish(`t/${1000 + at}`, `${at}`, { retain: true });
    publisher.publish('z', 'last', { retain: true, qos: 1 });
    broker = broker.crashed();
    const payloadsOf = (filter: string) => {
      const client = broker.connect();
      client.subscribe(filter);
      return client.payloads();
    };
    expect(payloadsOf('z')).toEqual(['last']);
    broker.advance(1000);
    expect([payloadsOf('z'), payloadsOf('t/1000'), payloadsOf('none')]).toEqual([['last'], ['0'], []]);
    expect(broker.asked.get(OP.RETAIN_LOOKUP)).toBe(3);
  });
});
