import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { writeMessage } from '../../../../src/common/contract/message.js';
import { WILL_ID_MIN, writeDeduplicationId } from '../../../../src/common/contract/will.js';
import { cases } from '../../../support/seed.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import { StoreCluster } from '../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import {
  type Look,
  look,
  lookRequest,
  page,
  readPages,
  set,
  setRequest,
} from '../../../support/unit/storage/retain/retain-calls.js';

const scan = (store: StoreHarness, filter: string, options?: Look) => look(store, [filter], options)[0]!;

function matches(filter: string, topic: string): boolean {
  if (topic.startsWith('$') && /^[+#]/.test(filter)) return false;
  const wanted = filter.split('/');
  const levels = topic.split('/');
  for (let i = 0; i < wanted.length; i++) {
    if (wanted[i] === '#') return true;
    if (i >= levels.length) return false;
    if (wanted[i] !== '+' && wanted[i] !== levels[i]) return false;
  }
  return wanted.length === levels.length;
}

/** Order of the topics' bytes, level by level. */
function byLevel(a: string, b: string): number {
  return Buffer.compare(Buffer.from(a.replaceAll('/', '\0')), Buffer.from(b.replaceAll('/', '\0')));
}

describe('retained messages', () => {
  it.each([
    [5, 'second'],
    [6, 'first'],
  ])('with equal deduplication ids leave a range of version %i with the %s one', (version, kept) => {
    const [store] = new StoreCluster(1, version).stores;
    for (const payload of ['first', 'second'])
      store.call(1, OP.RETAIN_SET, writer => {
        setRequest('t', payload)(writer);
        writeDeduplicationId(writer, WILL_ID_MIN);
      });
    expect(page(store, 't').messages.map(({ payload }) => `${payload}`)).toEqual([kept]);
  });

  it('are set, replaced and cleared', () => {
    const store = new StoreHarness();
    const { retain } = store.ranges;
    set(store, 'a/b', 'one');
    set(store, 'a/b', 'two');
    set(store, 'a', 'x', {}, 'other');
    expect(page(store, 'a/b').messages.map(({ payload }) => `${payload}`)).toEqual(['two']);
    expect(scan(store, '#')).toEqual(['a/b']);
    expect(retain.messages).toBe(2);
    expect(set(store, 'a/b', '')).toBe(STATUS.OK);
    expect(set(store, 'a/b', '')).toBe(STATUS.OK);
    expect(scan(store, '#')).toEqual([]);
    set(store, 'a', '', {}, 'other');
    expect([retain.messages, retain.bytes]).toEqual([0, 0]);
  });

  it('are found as a naive filter finds them, in order, in pages of any size', async () => {
    const level = fc.constantFrom('a', 'b', 'c', '', '$x', 'a-', 'aa', '\u0001', 'ä');
    const topic = fc.array(level, { minLength: 1, maxLength: 5 }).map(levels => levels.join('/'));
    const filter = fc
      .tuple(fc.array(fc.oneof(level, fc.constant('+')), { maxLength: 5 }), fc.boolean())
      .map(([levels, open]) => [...levels, ...(open || levels.length === 0 ? ['#'] : [])].join('/'));
    await fc.assert(
      fc.property(
        fc.uniqueArray(topic, { maxLength: 60 }),
        fc.array(filter, { minLength: 1, maxLength: 8 }),
        fc.integer({ min: 1, max: 7 }),
        fc.integer({ min: 1, max: 300 }),
        (topics, filters, messagesMax, bytesMax) => {
          const store = new StoreHarness();
          for (const topic of topics) store.tell(1, OP.RETAIN_SET, setRequest(topic, 'x'));
          const wanted = filters.map(filter => topics.filter(topic => matches(filter, topic)).sort(byLevel));
          for (const [i, filter] of filters.entries())
            expect(scan(store, filter, { messagesMax, bytesMax })).toEqual(wanted[i]);
          expect(look(store, filters, { messagesMax })).toEqual(wanted);
        },
      ),
      { numRuns: cases(100) },
    );
  });

  it('are visible to a lookup that follows them, even before they are acknowledged', () => {
    const store = new StoreHarness();
    const topics = Array.from({ length: 50 }, (_, i) => `a/${100 + i}`);
    for (const topic of topics) store.tell(2, OP.RETAIN_SET, setRequest(topic, 'x'));
    const asked = store.ask(1, OP.RETAIN_LOOKUP, lookRequest(['a/#']));
    store.settle();
    expect(readPages(store.reply(asked)!)[0]!.topics).toEqual(topics);
  });

  it('obey the limits, but may always shrink or be cleared', () => {
    const store = new StoreHarness({ retain: { messagesMax: 2, bytesMax: 150 } });
    expect(set(store, 'a', 'x')).toBe(STATUS.OK);
    expect(set(store, 'b', 'x')).toBe(STATUS.OK);
    expect(set(store, 'c', 'x')).toBe(STATUS.LIMIT);
    expect(set(store, 'a', 'y'.repeat(300))).toBe(STATUS.LIMIT);
    expect(set(store, 'a', 'z')).toBe(STATUS.OK);
    expect(set(store, 'a', '')).toBe(STATUS.OK);
    expect(set(store, 'c', 'x')).toBe(STATUS.OK);
  });

  it('are omitted once they have expired, and deleted later', () => {
    const store = new StoreHarness();
    const { retain } = store.ranges;
    const expiring = (expirySeconds: number) => ({ expirySeconds, publishedAtMs: 1000 });
    set(store, 'a/short', 'x', expiring(5));
    set(store, 'a/long', 'x', expiring(50));
    set(store, 'a/renewed', 'x', expiring(5));
    set(store, 'a/renewed', 'x', expiring(50));
    set(store, 'b/short', 'x', expiring(5), 'other');
    expect(scan(store, '#', { nowMs: 5999 })).toHaveLength(3);
    expect(scan(store, '#', { nowMs: 6000 })).toEqual(['a/long', 'a/renewed']);
    expect(retain.messages).toBe(4);
    store.pass(5000);
    expect(retain.messages).toBe(2);
    store.pass(45_000);
    expect([retain.messages, retain.bytes]).toEqual([0, 0]);
  });

  it('are there after a restart, and so are their counts', () => {
    const store = new StoreHarness();
    set(store, 'a', 'x');
    set(store, 'b/c', 'x');
    const restarted = store.restarted();
    expect(restarted.ranges.retain.messages).toBe(2);
    expect(restarted.ranges.retain.bytes).toBe(store.ranges.retain.bytes);
    expect(scan(restarted, '#')).toEqual(['a', 'b/c']);
  });

  it('are imported once, and the newest message of a topic wins', () => {
    const store = new StoreHarness();
    const importStep = (step: number, topic: string, payload: string, publishedAtMs: number) => {
      const bytes = new ByteWriter(64);
      writeMessage(bytes, message(topic, payload, { retain: true, publishedAtMs }));
      store.ranges.retain.importMessage(7, step, TENANT, bytes.copy());
      store.turn();
    };
    set(store, 'a', 'live', { publishedAtMs: 500 });
    importStep(1, 'a', 'older', 400);
    importStep(2, 'b', 'old', 100);
    importStep(3, 'b', 'newer', 200);
    importStep(2, 'b', 'once more', 900);
    const payloads = ['a', 'b'].map(topic => `${page(store, topic).messages[0]!.payload}`);
    expect(payloads).toEqual(['live', 'newer']);
  });

  it('below $SYS are kept apart in memory, and are gone after a restart', () => {
    const store = new StoreHarness();
    set(store, 'a', 'x');
    const { commits } = store.ranges.raft;
    set(store, '$SYS/broker/uptime', '1');
    expect([scan(store, '$SYS/#'), scan(store, '#')]).toEqual([['$SYS/broker/uptime'], ['a']]);
    expect(store.ranges.raft.commits).toBe(commits);
    expect(scan(store.restarted(), '$SYS/#')).toEqual([]);
  });

  it('are scanned in bounded pages that skip topics which cannot match', { tags: 'long' }, () => {
    const store = new StoreHarness();
    for (let i = 0; i < 3000; i++)
      for (const last of ['temperature/now', 'z'])
        store.tell(1, OP.RETAIN_SET, setRequest(`dev/${i}/${last}`, 'x'));
    store.settle();
    const first = page(store, 'dev/+/z');
    expect(first.cursor).toBeDefined();
    expect(first.topics.length).toBeGreaterThan(100);
    expect(first.topics.length).toBeLessThan(1001);
    expect(scan(store, 'dev/+/z')).toHaveLength(3000);
    expect(page(store, 'dev/2999/z')).toMatchObject({ topics: ['dev/2999/z'], cursor: undefined });
    expect(page(store, 'nothing/+/here')).toMatchObject({ topics: [], cursor: undefined });
  });

  it('are scanned for a bounded time per call, and the scan ends however slow the store is', () => {
    const store = new StoreHarness();
    const topics = Array.from({ length: 300 }, (_, i) => `dev/${1000 + i}/a`);
    for (const topic of topics) set(store, topic, 'x');
    expect(page(store, 'dev/#')).toMatchObject({ topics, cursor: undefined });
    store.msPerLook = 10;
    const first = page(store, 'dev/#');
    expect(first.cursor).toBeDefined();
    expect(first.topics.length).toBeGreaterThan(0);
    expect(first.topics.length).toBeLessThan(30);
    expect(scan(store, 'dev/#')).toEqual(topics);
    expect(scan(store, 'dev/+/a')).toEqual(topics);
    expect(scan(store, 'dev/+/b')).toEqual([]);
  });
});

describe('No Local', () => {
  it('withholds the live messages of its own client, but not its retained ones', () => {
    for (const expiry of [undefined, 1000]) {
      const broker = new Broker();
      const client = broker.connect({ clientId: 'own', expiry });
      client.publish('t', 'kept', { qos: 1, retain: true });
      client.subscribe('t', { qos: 1, nl: true });
      client.publish('t', 'live', { qos: 1, retain: true });
      expect(client.messages().map(({ payload, retain }) => [`${payload}`, retain])).toEqual([
        ['kept', true],
      ]);
      broker.close();
    }
  });
});

it('a lookup finds a retained message that another thread had sent but the store had not yet read', () => {
  const store = new StoreHarness();
  const { rings } = store.ranges.writeBarrier;
  let isRead = false;
  rings.mark = () => () => isRead;
  const callId = store.ask(1, OP.RETAIN_LOOKUP, lookRequest(['t']));
  store.turn();
  store.turn();
  store.ask(2, OP.RETAIN_SET, setRequest('t', 'x'));
  isRead = true;
  store.settle();
  expect(readPages(store.reply(callId)!)[0]!.topics).toEqual(['t']);
});
