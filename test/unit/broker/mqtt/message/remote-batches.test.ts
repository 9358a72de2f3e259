/** Batches of several topics, with properties, on their way to another node. */

import { generate } from 'mqtt-packet';
import { afterEach, expect, it, vi } from 'vitest';
import { HostTarget } from '../../../../../src/broker/mqtt/message/receivers.js';
import { TopicGroup } from '../../../../../src/broker/mqtt/message/topic-group.js';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { B, openPair, receiversOf, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';

const TOPICS = ['far/1', 'far/22', 'far/333'];
const LIVE = WANTS.LIVE | WANTS.QUEUED;
const GROUP = '$share/g/far/#';
let pair;
afterEach(() => {
  for (const broker of [pair.a, pair.b]) broker.close();
});

/** Returns a publisher on node a, whose topics all have these receivers. `subscribe` adds the clients of node b. */
function open(receivers, subscribe, limits = {}) {
  pair = openPair({ b: { shards: 2, limits } });
  const publisher = pair.a.connect();
  const clients = subscribe(pair.b);
  for (const topic of TOPICS) {
    publisher.publish(topic, 'known here');
    setReceivers(pair.a, topic, receivers);
    publisher.publish(topic, 'known there');
  }
  pair.carry();
  for (const client of clients) client.receive();
  return { publisher, clients };
}

function subscriber(broker, filter, options = {}) {
  const client = broker.connect(options);
  client.subscribe(filter, { qos: 1 });
  return client;
}

function sendAll(publisher, count, retain = false) {
  const packets = Array.from({ length: count }, (_, at) => {
    const properties = at % 2 === 0 ? {} : { contentType: `type ${at}` };
    const packet = { topic: TOPICS[at % 3], qos: 1, messageId: at + 1, payload: `${at}`, retain, properties };
    return generate({ cmd: 'publish', ...packet }, { protocolVersion: 5 });
  });
  publisher.socket.send(Buffer.concat(packets));
  pair.a.pump();
}

const codesOf = ({ socket }) => socket.packets.splice(0).map(({ reasonCode = 0 }) => reasonCode);
const opsOf = ({ frames }) => frames.map(({ bytes }) => bytes[0]);
const textsOf = client =>
  client.messages().map(({ topic, payload, properties }) => `${topic} ${payload} ${properties?.contentType}`);

it.each([false, true])('each client gets only its own topics, with RETAIN: %s', retain => {
  const { publisher, clients } = open({ hosts: [new HostTarget(B, LIVE)] }, b => [
    subscriber(b, 'far/1'),
    subscriber(b, 'far/22', { shard: 1 }),
    subscriber(b, 'far/+'),
  ]);
  sendAll(publisher, 6, retain);
  expect(opsOf(pair.there)).toEqual([OP.HOST_BATCH]);
  pair.carry();
  const all = [0, 1, 2, 3, 4, 5].map(
    at => `${TOPICS[at % 3]} ${at} ${at % 2 === 0 ? undefined : `type ${at}`}`,
  );
  expect(clients.map(textsOf)).toEqual([[all[0], all[3]], [all[1], all[4]], all]);
  expect(codesOf(publisher)).toEqual([0, 0, 0, 0, 0, 0]);
});

it('a full queue there refuses only its own messages, and those without a subscriber are no plain success', () => {
  const limits = { inflightOutboundMax: 1, queueMessagesMax: 1 };
  const { publisher } = open({ hosts: [new HostTarget(B, LIVE)] }, b => [subscriber(b, 'far/22')], limits);
  sendAll(publisher, 9);
  pair.carry();
  expect(codesOf(publisher)).toEqual([0x10, 0, 0x10, 0x10, 0, 0x10, 0x10, 0x97, 0x10]);
});

function openGroup(options = {}) {
  const group = new TopicGroup(GROUP, 'far/#', false, 0);
  group.addHost(B, { wants: LIVE, weight: 2, name: 'b' });
  const members = b =>
    [0, 1].map(shard => subscriber(b, GROUP, { shard, ...options, clientId: `member-${shard}` }));
  return open({ groups: [group] }, members, { inflightOutboundMax: 4 });
}

function numbersOf(members) {
  const numbers = members.flatMap(member => member.receive()).map(Number);
  return numbers.toSorted((one, other) => one - other);
}

it.each([{}, { clean: false, expiry: 600 }])(
  'a busy group there gets each message once, with sessions %j',
  options => {
    const { publisher, clients } = openGroup(options);
    sendAll(publisher, 30);
    expect(opsOf(pair.there)).toEqual([OP.HOST_BATCH]);
    // The members take what fits into their windows, and are then asked to queue the rest.
    pair.carry();
    pair.carry();
    expect(codesOf(publisher)).toEqual(new Array(30).fill(0));
    expect(numbersOf(clients)).toEqual(Array.from({ length: 30 }, (_, at) => at));
  },
);

it('messages that a late node refuses are offered again, although their publisher has sent others since', () => {
  const { clients } = openGroup();
  const publisher = pair.a.connect({ version: 4 });
  for (let at = 0; at < 30; at++) publisher.sendPublish(TOPICS[at % 3], `${at}`, { qos: 1 });
  pair.a.pump();
  pair.a.advance(1000);
  expect(codesOf(publisher)).toEqual(new Array(30).fill(0));
  for (let count = 0; count < 20; count++) publisher.publish('near', 'x'.repeat(5000));
  pair.carry();
  pair.carry();
  expect(numbersOf(clients)).toEqual(Array.from({ length: 30 }, (_, at) => at));
});

it("an MQTT 5 publisher's batch waits for the late node that has its only receivers", () => {
  const { publisher, clients } = openGroup();
  sendAll(publisher, 30);
  pair.a.advance(1000);
  expect(codesOf(publisher)).toEqual([]);
  pair.carry();
  pair.carry();
  expect(codesOf(publisher)).toEqual(new Array(30).fill(0));
  expect(numbersOf(clients)).toEqual(Array.from({ length: 30 }, (_, at) => at));
});

it('a refused message reaches a member of this node from memory that no later input reuses', () => {
  pair = openPair();
  const [publisher, member] = [pair.a.connect(), subscriber(pair.a, GROUP)];
  for (const topic of TOPICS) publisher.publish(topic, 'known');
  member.receive();
  receiversOf(pair.a, TOPICS[0]).groups[0].addHost(B, { wants: LIVE, weight: 1, name: 'b' });
  const { sessions } = pair.a.shards[0];
  const { received } = sessions.io.outbox;
  const slab = received.bytes.buffer;
  sendAll(publisher, 2);
  member.receive();
  const append = vi.spyOn(sessions.io.outbox, 'append');
  for (const { bytes } of pair.there.frames.splice(0)) {
    const refusal = new ByteWriter().u8(OP.REPLY).raw(bytes, 1, 5).u8(STATUS.LIMIT).view();
    pair.a.shards[0].onFrame(B, refusal, 0, refusal.length);
  }
  pair.a.pump();
  expect(append.mock.calls.some(([, buffer]) => buffer.buffer === slab)).toBe(false);
  expect(member.receive()).toHaveLength(1);
});
