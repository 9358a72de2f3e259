/** Batches and shared requests of messages with RETAIN, when the store refuses one, or a subscriber comes in between. */

import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { forEachSet, RetainReader } from '../../../../../src/common/contract/retain.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker;
afterEach(() => broker.close());

/** Returns a publisher whose thread knows the receivers of its topics, and the sizes of the batches that it dispatches. */
function open(brokerOptions, options = {}) {
  broker = new Broker({ shards: 2, ...brokerOptions });
  const publisher = broker.connect({ version: 4, ...options });
  for (const topic of ['t/a', 't/b', 't/status']) publisher.publish(topic, 'known');
  const sizes = [];
  const { dispatcher } = broker.shards[0];
  const dispatch = dispatcher.dispatch.bind(dispatcher);
  vi.spyOn(dispatcher, 'dispatch').mockImplementation((publication, ...rest) => {
    sizes.push(publication.count);
    return dispatch(publication, ...rest);
  });
  return { publisher, sizes };
}

function send(publisher, ...texts) {
  const packets = texts.map(text => {
    const [name, payload] = text.split('=');
    const messageId = payload === '' ? name.charCodeAt(0) : 1 + Number(payload);
    return generate({ cmd: 'publish', topic: `t/${name}`, qos: 1, retain: true, messageId, payload });
  });
  publisher.socket.send(Buffer.concat(packets));
}

function retained() {
  const reader = broker.connect();
  reader.subscribe('t/#');
  return reader.payloads();
}

it.each([false, true])(
  'a refused write is repeated with the newest value of its topic, in a cluster: %s',
  isInCluster => {
    const { publisher, sizes } = open({ isInCluster });
    const { retain } = broker.store;
    const handle = vi.spyOn(retain, 'handle').mockReturnValueOnce().mockReturnValueOnce();
    send(publisher, 'a=1', 'b=2', 'a=3');
    broker.pump();
    send(publisher, 'b=4', 'b=5');
    broker.pump();
    for (const [peer, , callId] of handle.mock.calls.slice(0, 2))
      retain.reply(peer, callId, STATUS.NO_QUORUM);
    broker.advance(100);
    expect(sizes).toEqual([3, 2]);
    expect(publisher.socket.packets.map(({ messageId }) => messageId)).toEqual([2, 3, 4, 5, 6]);
    expect(retained()).toEqual(['3', '5']);
  },
);

it("a message on the topic of the client's retained will is no part of a batch", () => {
  const { publisher, sizes } = open({}, { will: { topic: 't/status', payload: 'offline', retain: true } });
  send(publisher, 'a=1', 'b=2', 'status=3', 'a=4', 'b=5');
  broker.pump();
  expect(sizes.slice(0, 2)).toEqual([2, 1]);
  expect(retained()).toEqual(['4', '5', '3']);
});

it('a thread that subscribes to a later topic while the batch is being retained gets the live message', () => {
  const { publisher, sizes } = open();
  const subscriber = broker.connect({ shard: 1 });
  const { retains } = broker.shards[0].dispatcher;
  const set = retains.set.bind(retains);
  vi.spyOn(retains, 'set').mockImplementationOnce((...all) => {
    // Nothing is retained yet, so the SUBSCRIBE needs no lookup.
    subscriber.sendSubscribe('t/b');
    set(...all);
  });
  send(publisher, 'a=1', 'b=2');
  broker.advance(100);
  subscriber.take('suback');
  expect(sizes).toEqual([2]);
  expect(subscriber.payloads()).toEqual(['2']);
});

function sendV5(publisher, ...names) {
  const packetOf = (name, at) => ({
    cmd: 'publish',
    topic: `t/${name}`,
    qos: 1,
    retain: true,
    messageId: at + 1,
    payload: 'x',
  });
  publisher.socket.send(
    Buffer.concat(names.map((name, at) => generate(packetOf(name, at), { protocolVersion: 5 }))),
  );
  broker.pump();
}

const codesOf = ({ socket }) =>
  socket.packets.splice(0).map(({ cmd, reasonCode = 0 }) => `${cmd} ${reasonCode}`);

it('a full disk refuses each message of an MQTT 5 client, and keeps it connected', () => {
  const { publisher, sizes } = open({}, { version: 5 });
  broker.hasDiskSpace = false;
  sendV5(publisher, 'a', 'b');
  broker.hasDiskSpace = true;
  expect(sizes).toEqual([2]);
  expect(codesOf(publisher)).toEqual(['puback 151', 'puback 151']);
});

it('a message that is not retained is refused, also if its stored subscriber has just left', () => {
  const { publisher, sizes } = open({ limits: { retainedMessagesMax: 1 } }, { version: 5 });
  const sleeper = broker.connect({ expiry: 100 });
  sleeper.subscribe('t/#', { qos: 1 });
  sleeper.cut();
  for (const name of ['a', 'b']) publisher.publish(`t/${name}`, 'known', { qos: 1 });
  const { requests } = broker.store.inbox;
  const inserts = vi.spyOn(requests, 'handle').mockReturnValueOnce();
  sendV5(publisher, 'a', 'b');
  const [, , callId] = inserts.mock.calls[0];
  const { router } = broker.shards[0];
  // The reply has no receiver for either message.
  const reply = new ByteWriter().u32(callId).u8(STATUS.OK).u32(0).u32(0).u8(0).u32(0).u32(0).u8(0).view();
  router.caller.onReply(router.tenant('default').store, reply, 0, reply.length);
  broker.advance(100);
  expect(sizes.at(-1)).toBe(2);
  expect(codesOf(publisher)).toEqual(['puback 16', 'puback 151']);
});

/** Records the messages of each RETAIN_BATCH. */
function watchRequests() {
  const requests = [];
  const { retain } = broker.store;
  const handle = retain.handle.bind(retain);
  vi.spyOn(retain, 'handle').mockImplementation((peer, op, callId, body) => {
    const messages = [];
    if (op === OP.RETAIN_BATCH) {
      forEachSet(body, set => {
        const { tenant, message } = new RetainReader().over(set);
        messages.push(`${tenant === 'default' ? '' : tenant}${message.topic.subarray(2)}=${message.payload}`);
      });
      requests.push(messages.join(' '));
    }
    handle(peer, op, callId, body);
  });
  return requests;
}

it.each([false, true])(
  'deletions, which a full disk must not refuse, have their own batches, with aliases: %s',
  hasAlias => {
    const { publisher, sizes } = open({}, { version: 5 });
    const requests = watchRequests();
    const packetOf = ([name, , payload = ''], at) => {
      const properties = hasAlias ? { topicAlias: name.charCodeAt(0) - 96 } : {};
      const packet = { cmd: 'publish', topic: `t/${name}`, qos: 1, retain: true, messageId: at + 1, payload };
      return generate({ ...packet, properties }, { protocolVersion: 5 });
    };
    for (const texts of [['a=0'], ['b=0'], ['a=1', 'b=2', 'a=', 'b=', 'b=3', 'b=4']]) {
      publisher.socket.send(Buffer.concat(texts.map(packetOf)));
      broker.pump();
    }
    expect(sizes.slice(2)).toEqual([2, 2, 2]);
    expect(requests.slice(2)).toEqual(['a=1 b=2', 'a= b=', 'b=3 b=4']);
    expect(retained()).toEqual(['4']);
  },
);

describe.each([
  ['a standalone node', { shards: 1 }],
  ['a cluster', { isInCluster: true }],
])('the messages of one turn in %s', (_, options) => {
  const authenticate = ({ userName = 'default' }) => ({ kind: 'accept', tenant: userName, user: '' });

  it('share a request if they are alike, and keep their order', () => {
    const { publisher } = open({ ...options, authenticator: { authenticate } });
    const [other, foreign] = [broker.connect(), broker.connect({ username: 'x' })];
    foreign.publish('t/a', 'known');
    const requests = watchRequests();
    send(publisher, 'a=1', 'b=2');
    other.sendPublish('t/a', '3', { qos: 1, retain: true });
    foreign.sendPublish('t/a', '4', { qos: 1, retain: true });
    other.sendPublish('t/b', '5', { retain: true });
    other.sendPublish('t/b', '6', { qos: 1, retain: true });
    broker.pump();
    expect(requests).toEqual(['a=1 b=2 a=3', 'xa=4', 'b=5', 'b=6']);
    expect(retained()).toEqual(['3', '6']);
  });

  it('each get their own reason code', () => {
    open({ ...options, limits: { retainedMessagesMax: 1 } });
    broker.connect().subscribe('t/#');
    const clients = [broker.connect(), broker.connect(), broker.connect()];
    for (const topic of ['t/a', 't/b']) clients[0].publish(topic, 'known');
    const requests = watchRequests();
    for (const [at, client] of clients.entries())
      client.sendPublish(`t/${'aba'[at]}`, `${at}`, { qos: 1, retain: true });
    const { storeRequests } = broker.shards[0].io.workLimits;
    expect(storeRequests.count, 'a quiet tenant waits for no more of them than of single requests').toBe(3);
    broker.pump();
    expect([requests, storeRequests.count]).toEqual([['a=0 b=1 a=2'], 0]);
    expect(clients.map(codesOf)).toEqual([['puback 0'], ['puback 151'], ['puback 0']]);
  });

  it('precede a later status', () => {
    const { publisher } = open(options);
    const device = broker.connect({ will: { topic: 't/a', payload: 'offline', retain: true } });
    send(publisher, 'a=1');
    device.sendPublish('t/a', 'online', { qos: 1, retain: true });
    broker.pump();
    expect(retained()).toEqual(['online']);
  });
});
