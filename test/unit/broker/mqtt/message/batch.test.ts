/** Checks that packets that are passed on as a batch have the same effects as when each arrives alone. */

import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { expect, it, vi } from 'vitest';
import { HostTarget } from '../../../../../src/broker/mqtt/message/receivers.js';
import { DROP, DROPS, READ_PAUSES } from '../../../../../src/common/base/metrics.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { RecordView } from '../../../../../src/integrations/archive/record.js';
import { Recorder } from '../../../../../src/integrations/archive/recorder.js';
import { cases, randomFor } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { B, openPair, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';

/**
 * All but `crew/a` have subscribers on node b. On a, `far/a` has none, `job/a` and `crew/a` a shared group, and `one/N`
 * and `own` a single one. The single subscriber of `other/N` is on the other thread.
 */
const SINGLES = [0, 1, 2, 3].flatMap(at => [`one/${at}`, `other/${at}`]);
const TOPICS = ['all/a', 'all/b', 'far/a', 'job/a', 'crew/a', 'x', 'own', ...SINGLES];
const KINDS = [
  { version: 4 },
  { version: 5 },
  { version: 5, properties: { topicAliasMaximum: 1 } },
  { version: 5, properties: { maximumPacketSize: 150 } },
] as const;

function open(version: 4 | 5, limits: BrokerOptions['limits'] = {}) {
  const pair = openPair({ a: { shards: 2, limits }, b: { shards: 2 } });
  const { a, b, carry } = pair;
  const publisher = a.connect({ version });
  publisher.subscribe(['all/b', 'own'], { nl: true });
  const clients = [publisher];
  for (const broker of [a, b])
    for (const shard of [0, 1])
      for (const [at, kind] of KINDS.entries()) {
        const client = broker.connect({ shard, ...kind });
        client.subscribe(broker === a ? ['all/+', 'x'] : '#', { qos: 1 });
        if (kind.version === 5) client.subscribe('all/b', { id: 7 });
        if (broker === a && shard === 0) client.subscribe(['$share/g/job/a', '$share/g/crew/a']);
        if (broker === a) client.subscribe(`${shard === 0 ? 'one' : 'other'}/${at}`, { qos: 1 });
        clients.push(client);
      }
  const { dispatcher } = a.shards[0]!;
  for (const name of TOPICS) {
    publisher.publish(name, 'known here');
    if (name !== 'crew/a') setReceivers(a, name, { hosts: [new HostTarget(B, WANTS.LIVE | WANTS.QUEUED)] });
    publisher.publish(name, 'known there');
  }
  carry();
  return { ...pair, publisher, clients, dispatcher };
}

function packetsOf(
  version: 4 | 5,
  topic: string,
  qos: 0 | 1 | 2,
  sizes: readonly number[],
  more = {},
): Buffer[] {
  return sizes.map((size, at) => {
    const packet = {
      topic,
      qos,
      messageId: at + 1,
      payload: Buffer.alloc(size, at),
      retain: false,
      dup: false,
    };
    return generate({ cmd: 'publish', ...packet, ...more }, { protocolVersion: version });
  });
}

/** Returns each client's packets by kind, and the counters. Pauses are left out, because they depend on the chunks. */
function effectsOf(version: 4 | 5, chunks: readonly Buffer[], limits: BrokerOptions['limits']) {
  const { a, b, publisher, clients, carry } = open(version, limits);
  for (const chunk of chunks) publisher.socket.send(chunk);
  a.pump();
  for (let round = 0; round < 30; round++) carry();
  return {
    got: clients.map(({ socket }) =>
      socket.packets
        .toSorted((one, other) => one.cmd.localeCompare(other.cmd))
        .map(packet => JSON.stringify({ ...packet, payload: packet.payload?.toString('base64') })),
    ),
    counted: [...a.shards, ...b.shards].map(({ counters }) => counters.values.with(READ_PAUSES, 0).join()),
    errors: [...a.errors, ...b.errors],
  };
}

const batch = fc.record({
  topic: fc.constantFrom(...TOPICS),
  qos: fc.constantFrom<0 | 1 | 2>(0, 1, 2),
  sizes: fc.array(fc.constantFrom(0, 3, 3, 120, 200, 9_000), { minLength: 1, maxLength: 6 }),
  more: fc.constantFrom(
    {},
    {},
    {},
    { retain: true },
    { properties: { contentType: 'a' } },
    { properties: { messageExpiryInterval: 500 } },
    { properties: { contentType: 'a', messageExpiryInterval: 500 } },
    { properties: { topicAlias: 1 } },
  ),
});
const tight = fc.constantFrom(
  {},
  {},
  { packetBytesMax: 1024 },
  { inflightInboundMax: 4 },
  { pendingPublishMax: 3 },
  { inflightOutboundMax: 2 },
  { inflightOutboundMax: 2, queueMessagesMax: 1 },
);

it('clients and counters cannot tell a batch from single packets', { tags: 'slow' }, async () => {
  const versions = fc.constantFrom<4 | 5>(4, 5);
  const same = fc.property(versions, fc.array(batch), tight, fc.nat(), (version, batches, limits, cut) => {
    const packets = batches.flatMap(({ topic, qos, sizes, more }) =>
      packetsOf(version, topic, qos, sizes, more),
    );
    const all = Buffer.concat(packets);
    const at = cut % (all.length + 1);
    const together = effectsOf(version, [all.subarray(0, at), all.subarray(at)], limits);
    expect(together).toEqual({ ...effectsOf(version, packets, limits), errors: [] });
  });
  await fc.assert(same, { numRuns: cases(5) });
});

it('a client with two copies of each message gets them in the order of the messages', () => {
  const packets = packetsOf(5, 'all/b', 0, [3, 3, 3]);
  expect(effectsOf(5, [Buffer.concat(packets)], {})).toEqual(effectsOf(5, packets, {}));
});

it.each([
  { where: 'on its thread', shards: [0, 0], dispatches: 1 },
  { where: 'on two threads', shards: [0, 1], dispatches: 4 },
])('a group $where shares the messages of a batch', ({ shards, dispatches }) => {
  const broker = new Broker({ shards: 2 });
  const members = shards.map((shard, at) => broker.connect({ shard, version: at === 0 ? 4 : 5 }));
  for (const member of members) member.subscribe('$share/g/job/+');
  const publisher = broker.connect({ version: 4 });
  for (const _ of members) publisher.publish('job/a', 'known');
  for (const member of members) member.messages();
  const dispatch = vi.spyOn(broker.shards[0]!.dispatcher, 'dispatch');
  publisher.socket.send(Buffer.concat(packetsOf(4, 'job/a', 0, [1, 2, 130, 200])));
  broker.pump();
  expect(dispatch).toHaveBeenCalledTimes(dispatches);
  const sizes = members.map(member => member.messages().map(({ payload }) => payload.length));
  expect(sizes.toSorted()).toEqual([
    [1, 130],
    [2, 200],
  ]);
  expect(broker.shards[0]!.counters.values[DROPS + DROP.NO_RECEIVER]).toBe(0);
});

it.each([0, 1] as const)(
  'a batch of QoS %i for another node is routed once, and arrives whole',
  { tags: 'slow' },
  qos => {
    const { a, publisher, clients, dispatcher, carry } = open(5);
    const far = clients.filter(({ broker }) => broker !== a);
    for (const client of far) client.messages();
    const dispatch = vi.spyOn(dispatcher, 'dispatch');
    publisher.socket.send(Buffer.concat(packetsOf(5, 'far/a', qos, [1, 0, 130, 2])));
    a.pump();
    expect(dispatch).toHaveBeenCalledOnce();
    const acknowledged = () =>
      publisher.socket.packets.filter(({ cmd }) => cmd === 'puback').map(({ messageId }) => messageId);
    expect(acknowledged()).toEqual([]);
    carry();
    expect(acknowledged()).toEqual(qos === 1 ? [1, 2, 3, 4] : []);
    for (const client of far)
      expect(client.messages().map(({ payload }) => payload.length)).toEqual([1, 0, 130, 2]);
  },
);

it.each([4, 5] as const)(
  'QoS 1 for one local subscriber is routed once, although it exceeds the window, in MQTT level %i',
  version => {
    const broker = new Broker({ limits: { inflightOutboundMax: 4 } });
    const [publisher, subscriber] = [broker.connect({ version }), broker.connect({ version })];
    subscriber.subscribe('one', { qos: 1 });
    publisher.publish('one', 'known', { qos: 1 });
    const dispatch = vi.spyOn(broker.shards[0]!.dispatcher, 'dispatch');
    publisher.socket.send(Buffer.concat(packetsOf(version, 'one', 1, [1, 130, 3, 4])));
    broker.pump();
    expect(dispatch).toHaveBeenCalledOnce();
    expect(publisher.socket.packets.map(({ messageId }) => messageId)).toEqual([1, 2, 3, 4]);
    expect(subscriber.messages().map(({ messageId, payload }) => [messageId, payload.length])).toEqual([
      [1, 5],
      [2, 1],
      [3, 130],
      [4, 3],
    ]);
  },
);

it.each([
  { version: 4, frames: [1, 0] },
  { version: 5, frames: [1, 1] },
] as const)('QoS 1 crosses to another thread in one frame, in MQTT level $version', ({ version, frames }) => {
  const broker = new Broker({ shards: 2 });
  const [publisher, subscriber] = [broker.connect({ version }), broker.connect({ version, shard: 1 })];
  subscriber.subscribe('one', { qos: 1 });
  publisher.publish('one', 'known', { qos: 1 });
  subscriber.messages();
  const port = broker.mesh.mesh(1).port(2)!;
  const { framesOut, framesIn } = port;
  const write = vi.spyOn(broker.shards[1]!.io.sender, 'send');
  publisher.socket.send(Buffer.concat(packetsOf(version, 'one', 1, [1, 130, 3])));
  broker.pump();
  expect([port.framesOut - framesOut, port.framesIn - framesIn]).toEqual(frames);
  expect(write).not.toHaveBeenCalled();
  expect(publisher.socket.packets.map(({ messageId }) => messageId)).toEqual([1, 2, 3]);
  expect(subscriber.messages().map(({ messageId, payload }) => [messageId, payload.length])).toEqual([
    [2, 1],
    [3, 130],
    [4, 3],
  ]);
});

it.each([{ shards: [0] }, { shards: [1] }, { shards: [1, 1] }, { shards: [0, 1, 2] }])(
  'QoS 1 fills window and queue of subscribers on the threads $shards, and the rest gets 0x97',
  ({ shards }) => {
    const broker = new Broker({ shards: 3, limits: { inflightOutboundMax: 3, queueMessagesMax: 2 } });
    const publisher = broker.connect();
    const subscribers = shards.map(shard => broker.connect({ shard }));
    for (const subscriber of subscribers) subscriber.subscribe('one', { qos: 1 });
    publisher.publish('one', 'known', { qos: 1 });
    publisher.socket.send(Buffer.concat(packetsOf(5, 'one', 1, [1, 130, 3, 4, 6, 7])));
    broker.pump();
    expect(publisher.socket.packets.map(({ reasonCode }) => reasonCode ?? 0)).toEqual([
      0, 0, 0, 0, 0x97, 0x97,
    ]);
    expect(broker.drops(DROP.QUEUE_FULL)).toBe(2 * shards.length);
    for (const subscriber of subscribers)
      expect(subscriber.receive().map(({ length }) => length)).toEqual([5, 1, 130, 3, 4]);
  },
);

it.each([1, 40])(
  'a publisher with a window of 40 waits for a thread that is behind, at %i in a read',
  count => {
    const broker = new Broker({ shards: 2, limits: { inflightOutboundMax: 100, queueMessagesMax: 1 } });
    const [publisher, subscriber] = [
      broker.connect({ version: 4 }),
      broker.connect({ version: 4, shard: 1 }),
    ];
    subscriber.subscribe('one', { qos: 1 });
    publisher.publish('one', 'known', { qos: 1 });
    subscriber.receive();
    const window = packetsOf(4, 'one', 1, new Array(40).fill(100));
    let sent = 0;
    // Only the publisher's thread runs.
    for (let round = 0; round < 20 && publisher.socket.packets.length === sent; round++) {
      for (let at = 0; at < window.length; at += count)
        publisher.socket.send(Buffer.concat(window.slice(at, at + count)));
      sent += window.length;
      broker.turn(1);
    }
    expect(sent).toBeLessThanOrEqual(80);
    broker.pump();
    expect(publisher.socket.packets).toHaveLength(sent);
    expect(subscriber.receive()).toHaveLength(sent);
  },
);

it('No Local holds for a batch of QoS 1', () => {
  const broker = new Broker();
  const client = broker.connect({ version: 5 });
  client.subscribe('own', { qos: 1, nl: true });
  client.publish('own', 'known');
  client.socket.send(Buffer.concat(packetsOf(5, 'own', 1, [1, 2])));
  broker.pump();
  expect(client.socket.packets.map(({ cmd }) => cmd)).toEqual(['puback', 'puback']);
});

it.each([0, 1].flatMap(shard => KINDS.map(kind => ({ shard, kind }))))(
  'QoS 1 from another node fills window and queue of its one subscriber, and the rest gets 0x97: %j',
  ({ shard, kind }) => {
    const { a, b, carry } = openPair({
      b: { shards: 2, limits: { inflightOutboundMax: 3, queueMessagesMax: 2 } },
    });
    const [publisher, subscriber] = [a.connect(), b.connect({ shard, ...kind })];
    subscriber.subscribe('far/a', { qos: 1 });
    b.advance(100);
    publisher.publish('far/a', 'known here');
    setReceivers(a, 'far/a', { hosts: [new HostTarget(B, WANTS.LIVE | WANTS.QUEUED)] });
    publisher.sendPublish('far/a', 'known there', { qos: 1, id: 99 });
    a.pump();
    carry();
    subscriber.receive();
    publisher.take('puback');
    publisher.socket.send(Buffer.concat(packetsOf(5, 'far/a', 1, [1, 130, 3, 4, 5, 6, 7])));
    a.pump();
    carry();
    const codes = Array.from(
      { length: 7 },
      (_, at) => publisher.take('puback', { messageId: at + 1 }).reasonCode ?? 0,
    );
    expect(codes).toEqual([0, 0, 0, 0, 0, 0x97, 0x97]);
    expect(subscriber.messages().map(({ messageId, payload }) => [messageId, payload.length])).toEqual([
      [2, 1],
      [3, 130],
      [4, 3],
    ]);
  },
);

it.each(
  [
    ['a packet id of 0', '320a 0005 6661722f61 0000 00'],
    ['a length with a needless byte', '328a00 0005 6661722f61 0009 00'],
    ['a packet that ends within its head', '3207 0005 6661722f61 0009 00'],
  ].map(([what, hex]) => [what!, Buffer.from(hex!.replaceAll(' ', ''), 'hex')] as const),
)('%s within a batch ends the connection', (_, bad) => {
  const { a, publisher } = open(5);
  const good = packetsOf(5, 'far/a', 1, [1, 1]);
  publisher.socket.send(Buffer.concat([...good, bad]));
  a.pump();
  expect(publisher.closed).toBe(true);
});

it.each([0, 1] as const)('a batch of QoS %i stays one when the archive records each of its messages', qos => {
  const broker = new Broker();
  const publisher = broker.connect({ version: 4 });
  broker.connect({ version: 4 }).subscribe('all/a');
  publisher.publish('all/a', 'known');
  const { dispatcher } = broker.shards[0]!;
  const recorder = new Recorder(() => 0, randomFor('batches in the archive'));
  const sizes: number[] = [];
  recorder.filters = new Map([['default', ['all/#']]]);
  recorder.connect(({ buffer, ends }) => {
    for (const view = new RecordView(Buffer.from(buffer!)); view.end < ends[0]!;)
      sizes.push(view.read(view.end).payload.length);
  }, 1);
  dispatcher.recorder = recorder;
  const dispatch = vi.spyOn(dispatcher, 'dispatch');
  publisher.socket.send(Buffer.concat(packetsOf(4, 'all/a', qos, [1, 0, 130, 2])));
  broker.pump();
  recorder.tick();
  expect([dispatch.mock.calls.length, sizes]).toEqual([1, [1, 0, 130, 2]]);
});
