/** Checks that batches stay in one piece for several subscribers, and with QoS 2, aliases, an expiry or RETAIN. */

import { generate } from 'mqtt-packet';
import { afterEach, expect, it, vi } from 'vitest';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { DROP, QUEUE_BUDGET_BYTES } from '../../../../../src/common/base/metrics.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker;
afterEach(() => {
  vi.restoreAllMocks();
  broker.close();
});

/** Returns a publisher, its subscribers, and the sizes of the batches that its thread dispatches. */
function open(subscribers, options = {}, qos = 1) {
  broker = new Broker({ shards: 2, ...options });
  const readers = subscribers.map(one => broker.connect(one));
  for (const reader of readers) reader.subscribe('t/#', { qos });
  const publisher = broker.connect();
  for (const topic of ['t/a', 't/b']) publisher.publish(topic, 'known');
  for (const reader of readers) reader.messages();
  const sizes = [];
  const { dispatcher } = broker.shards[0];
  const dispatch = dispatcher.dispatch.bind(dispatcher);
  vi.spyOn(dispatcher, 'dispatch').mockImplementation((publication, ...rest) => {
    sizes.push(publication.count);
    return dispatch(publication, ...rest);
  });
  return { publisher, readers, sizes };
}

/** Sends the packets in one write. Each payload begins with the packet's position. */
function send(publisher, packets, payloadBytes = 0) {
  const common = { cmd: 'publish', topic: 't/a', qos: 1, retain: false, dup: false };
  const bytes = packets.map((packet, at) =>
    generate(
      { ...common, messageId: at + 1, payload: String(at).padEnd(payloadBytes), ...packet },
      { protocolVersion: 5 },
    ),
  );
  publisher.socket.send(Buffer.concat(bytes));
  broker.pump();
}

const times = (count, packet = {}) => new Array(count).fill(packet);

it('each subscriber gets the bytes of one QoS 1 batch with its own packet ids', () => {
  const { publisher, readers } = open([{}, {}, {}, { version: 4 }]);
  for (const [at, reader] of readers.entries()) {
    reader.subscribe(`only/${at}`, { qos: 1 });
    for (let left = at * 2; left > 0; left--) publisher.publish(`only/${at}`, '', { qos: 1 });
    reader.receive();
  }
  const encode = vi.spyOn(broker.shards[0].io.sender, 'send');
  send(publisher, times(3));
  expect(
    readers.map(one => one.messages().map(({ messageId, payload }) => `${messageId}:${payload}`)),
  ).toEqual([1, 3, 5, 7].map(first => [0, 1, 2].map(at => `${first + at}:${at}`)));
  expect(encode).not.toHaveBeenCalled();
});

it('a subscriber that gets single messages does not change the batch in the output of another', () => {
  const { publisher, readers } = open([{}, {}]);
  readers[1].subscribe('only', { qos: 1 });
  publisher.publish('only', '', { qos: 1 });
  readers[1].publish('t/a', 'known');
  for (const reader of readers) reader.messages();
  send(readers[1], times(3));
  expect(readers[0].messages().map(({ messageId }) => messageId)).toEqual([1, 2, 3]);
});

it.each([
  { what: 'a QoS 1 batch', qos: 1, count: 10 },
  { what: 'a QoS 2 message', qos: 2, count: 2 },
])('the queues of three subscribers share one copy of $what, and make no objects', ({ qos, count }) => {
  const { publisher, readers } = open(times(3, { properties: { receiveMaximum: 1 } }), {}, qos);
  const copy = vi.spyOn(Publication.prototype, 'compactCopy');
  send(publisher, times(count, { qos }), 1500);
  broker.advance(100);
  expect(broker.counter(QUEUE_BUDGET_BYTES)).toBeGreaterThan((count - 1) * 1500);
  expect(broker.counter(QUEUE_BUDGET_BYTES)).toBeLessThan(2 * count * 1500);
  for (const reader of readers) expect(reader.receive().map(Number)).toEqual([...times(count).keys()]);
  broker.advance(100);
  expect(broker.counter(QUEUE_BUDGET_BYTES)).toBe(0);
  expect(copy).not.toHaveBeenCalled();
});

it.each([0, 1])('a QoS 2 batch ends at a packet id that is in use, with a subscriber on thread %i', shard => {
  const { publisher, readers, sizes } = open([{ shard }, { shard }], {}, 2);
  send(
    publisher,
    [1, 2, 3, 2, 4, 5].map(messageId => ({ qos: 2, messageId })),
  );
  expect(sizes).toEqual([3, 2]);
  // The first PUBREC also answers a packet that is resent before it.
  const received = shard === 0 ? [1, 2, 3, 2, 4, 5] : [1, 2, 3, 4, 5];
  expect(publisher.socket.packets.splice(0).map(({ cmd, messageId }) => [cmd, messageId])).toEqual(
    received.map(id => ['pubrec', id]),
  );
  publisher.send({ cmd: 'pubrel', messageId: 3 });
  send(
    publisher,
    [3, 5].map(messageId => ({ qos: 2, messageId })),
  );
  expect(publisher.socket.packets.map(({ cmd, messageId }) => `${cmd} ${messageId}`).toSorted()).toEqual([
    'pubcomp 3',
    'pubrec 3',
    'pubrec 5',
  ]);
  for (const reader of readers) expect(reader.receive().join('')).toBe('012450');
});

it('a batch has the topics of its aliases, and ends where an alias changes', () => {
  const { publisher, readers, sizes } = open([{}, { shard: 1 }]);
  const packet = (topic, topicAlias) => ({ topic, properties: { topicAlias } });
  const aliases = [
    ['t/a', 1],
    ['', 1],
    ['t/b', 2],
    ['', 1],
    ['t/b', 2],
    ['', 2],
    ['t/b', 1],
    ['', 1],
  ];
  send(
    publisher,
    aliases.map(one => packet(...one)),
  );
  expect(sizes).toEqual([2, 4, 2]);
  for (const reader of readers)
    expect(
      reader
        .messages()
        .map(({ topic, properties }) => properties ?? topic.at(-1))
        .join(''),
    ).toBe('aababbbb');
});

it.each([
  ['first', { messageExpiryInterval: 3, contentType: 'a' }],
  ['between others', { contentType: 'a', messageExpiryInterval: 3, responseTopic: 'b' }],
])('a batch whose expiry is %s counts down in a queue, and expires there', (_, properties) => {
  const { publisher, readers, sizes } = open(
    [0, 1].map(shard => ({ shard, properties: { receiveMaximum: 1 } })),
  );
  send(publisher, [...times(4, { properties }), {}]);
  expect(sizes).toEqual([4, 1]);
  const next = reader => {
    const { messageId, payload, properties: got } = reader.take('publish');
    reader.send({ cmd: 'puback', messageId });
    broker.pump();
    return [Number(payload), got];
  };
  broker.advance(1000);
  expect(readers.map(next)).toEqual(times(2, [0, properties]));
  broker.advance(2000);
  expect(readers.map(next)).toEqual(times(2, [1, { ...properties, messageExpiryInterval: 2 }]));
  expect(readers.map(next)).toEqual(times(2, [4, undefined]));
  expect(broker.drops(DROP.EXPIRED)).toBe(4);
});

it.each([0, 1])('a batch of QoS %i that has waited for another thread has aged', qos => {
  const { publisher, readers } = open([{ shard: 1 }]);
  broker.hold(2);
  send(publisher, times(2, { qos, properties: { messageExpiryInterval: 9 } }));
  broker.advance(1000);
  broker.release(2);
  broker.pump();
  expect(readers[0].messages().map(({ properties }) => properties.messageExpiryInterval)).toEqual([8, 8]);
});

it('retained messages at QoS 0 are one request', () => {
  const { publisher, readers, sizes } = open([{}]);
  const handle = vi.spyOn(broker.store.retain, 'handle');
  send(
    publisher,
    ['t/a', 't/b', 't/a'].map(topic => ({ topic, qos: 0, retain: true })),
  );
  expect([sizes.at(-1), handle.mock.calls.length]).toEqual([3, 1]);
  expect(readers[0].messages().map(({ retain }) => retain)).toEqual([false, false, false]);
  const late = broker.connect();
  late.subscribe('t/#');
  expect(late.payloads()).toEqual(['2', '1']);
});
