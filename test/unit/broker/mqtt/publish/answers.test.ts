/** A publisher's reason code says what has become of its message, also when it repeats one at QoS 2. */

import { afterEach, describe, expect, it } from 'vitest';
import { keyOf } from '../../../../../src/admin/ops/storage/ranges.js';
import { publish } from '../../../../../src/broker/mqtt/operator/operator-publisher.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { ABANDONED_MS } from '../../../../../src/common/contract/shortages.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const KEEP = { expiry: 0xffff_ffff, clean: false, keepalive: 0 } as const;
const [TAKEN, UNTAKEN, REFUSED] = [0, 0x10, 0x97];
let broker: Broker;
afterEach(() => broker.close());

const resume = (clientId: string, options: ConnectOptions = {}) =>
  broker.connect({ ...KEEP, clientId, ...options });
const codeOf = (client: TestClient, type = 'pubrec') => client.take(type).reasonCode ?? 0;

/** Leaves an offline session, whose queue has room for two messages. */
function leave(clientId: string, ...filters: string[]): void {
  const client = resume(clientId);
  client.subscribe(filters, { qos: 2 });
  client.cut();
}

function open(options: BrokerOptions = {}): void {
  broker = new Broker({ ...options, limits: { queueMessagesMax: 2, ...options.limits } });
}

function fill(topic: string): void {
  const publisher = broker.connect({ keepalive: 0 });
  for (const payload of ['old', 'old']) publisher.publish(topic, payload, { qos: 1 });
}

/** Returns the messages of an offline session, which is empty afterwards. */
function drain(clientId: string): string[] {
  const client = resume(clientId);
  const payloads = client.receive();
  client.cut();
  return payloads;
}

/** Sends a QoS 2 message with the packet id 7, and returns its reason code. */
function send(client: TestClient, topic: string, payload: string, options = {}): number {
  client.sendPublish(topic, payload, { qos: 2, id: 7, ...options });
  broker.pump();
  return codeOf(client);
}

/** The ways in which the publisher Bob misses the answer to a message. */
const LOSSES: Record<string, (bob: TestClient, topic: string, options?: object) => void> = {
  'its connection ends first': (bob, topic, options) => {
    broker.hold(broker.storePeer);
    bob.sendPublish(topic, 'x', { qos: 2, id: 7, ...options });
    broker.pump();
    bob.cut();
    broker.release(broker.storePeer);
    broker.pump();
  },
  'its PUBREC is lost': (bob, topic, options) => {
    send(bob, topic, 'x', options);
    bob.cut();
  },
  'the broker is killed': (bob, topic, options) => {
    send(bob, topic, 'x', options);
    broker = broker.crashed();
    broker.advance(300);
  },
};

describe.each(['one range', 'two ranges', 'chunks', 'chunks in two ranges'])('with %s', shape => {
  function openShape(options: BrokerOptions = {}): void {
    open({ ...options, chunkSessions: shape.startsWith('chunks') ? 1 : undefined });
    const { id, epoch } = broker.store.inbox.proposer.ranges[0].descriptor;
    if (shape.endsWith('two ranges'))
      broker.store.raft.split(id, epoch, 1, 1, keyOf(SERVICE.SESSIONS, 'default/m'));
    broker.advance(300);
  }

  describe.each(Object.entries(LOSSES))('the repeat of a QoS 2 message after %s', (_, lose) => {
    it.each(['ann', 'zoe'])('is refused if %s was full, and reaches the others once', full => {
      openShape();
      const all = ['amy', 'ann', 'yan', 'zoe'];
      for (const clientId of all) leave(clientId, 't', clientId);
      fill(full);
      lose(resume('bob'), 't');
      expect(drain(full)).toEqual(['old', 'old']);
      // The answer to the repeat can be lost as well.
      for (const _attempt of [2, 3]) expect(send(resume('bob'), 't', 'x', { dup: true })).toBe(REFUSED);
      expect(send(resume('bob'), 't', 'next')).toBe(TAKEN);
      expect(send(resume('bob'), 't', 'next', { dup: true })).toBe(TAKEN);
      expect(all.map(drain)).toEqual(all.map(one => (one === full ? ['next'] : ['x', 'next'])));
    });

    it.each([false, true])('keeps its success, with RETAIN %s', retain => {
      openShape();
      for (const clientId of ['ann', 'zoe']) leave(clientId, 't');
      lose(resume('bob'), 't', { retain });
      expect(send(resume('bob'), 't', 'x', { dup: true, retain })).toBe(TAKEN);
      expect(['ann', 'zoe'].map(drain)).toEqual([['x'], ['x']]);
    });
  });

  it('the messages of a shared request keep their own answers', () => {
    openShape();
    for (const clientId of ['ann', 'zoe']) leave(clientId, 't/+');
    broker.connect().publish('t/0', 'old', { qos: 1 });
    const devices = [broker.connect(), resume('cy', { version: 4 }), resume('bob'), resume('wim')];
    for (const [at, device] of devices.entries()) device.sendPublish(`t/${at}`, `${at}`, { qos: 2, id: 7 });
    broker.pump();
    expect(devices.map(device => codeOf(device))).toEqual([TAKEN, 0, REFUSED, REFUSED]);
    expect(drain('zoe')).toEqual(['old', '0']);
    const again = [resume('cy', { version: 4 }), resume('bob'), resume('wim')];
    expect(again.map(device => send(device, 't/0', 'x', { dup: true }))).toEqual([0, REFUSED, REFUSED]);
    expect(drain('zoe')).toEqual([]);
  });
});

describe.each(Object.entries(LOSSES))('the repeat of a QoS 2 message after %s', (_, lose) => {
  it.each([false, true])('is told again that nobody has taken it, with RETAIN %s', retain => {
    open();
    lose(resume('bob'), 't', { retain });
    leave('ann', 't');
    const bob = resume('bob');
    expect(send(bob, 't', 'x', { dup: true, retain })).toBe(UNTAKEN);
    bob.send({ cmd: 'pubrel', messageId: 7 });
    broker.pump();
    expect([codeOf(bob, 'pubcomp'), send(bob, 't', 'next')]).toEqual([0, TAKEN]);
    expect(send(bob, 't', 'next', { dup: true })).toBe(TAKEN);
  });

  it('is refused if a clean subscriber was full', () => {
    open();
    leave('ann', 't');
    broker.connect({ properties: { receiveMaximum: 1 } }).subscribe(['t', 'own'], { qos: 1 });
    for (const _round of [1, 2]) fill('own');
    lose(resume('bob'), 't');
    expect(send(resume('bob'), 't', 'x', { dup: true })).toBe(REFUSED);
    expect(drain('ann')).toEqual(['x']);
  });
});

it('a delayed message for which an MQTT 3 client was disconnected is stored when it is repeated after a kill', () => {
  open({ limits: { delayedMessagesMax: 1 } });
  leave('ann', 't');
  const bob = resume('bob', { version: 4 });
  bob.publish('$delayed/1/t', 'first', { qos: 2 });
  bob.sendPublish('$delayed/1/t', 'second', { qos: 2, id: 7 });
  broker.pump();
  expect(bob.closed).toBe(true);
  broker = broker.crashed();
  broker.advance(3000);
  send(resume('bob', { version: 4 }), '$delayed/1/t', 'second', { dup: true });
  broker.advance(3000);
  expect(drain('ann')).toEqual(['first', 'second']);
});

describe('the refusal of a QoS 2 message', () => {
  function refuse(): TestClient {
    open();
    leave('ann', 't');
    fill('t');
    const bob = resume('bob');
    expect(send(bob, 't', 'x')).toBe(REFUSED);
    drain('ann');
    return bob;
  }

  it('is forgotten when its client publishes a minute later', () => {
    const bob = refuse();
    broker.advance(60_000);
    bob.publish('t', 'later', { qos: 2 });
    expect(send(resume('bob'), 't', 'first attempt lost', { dup: true })).toBe(TAKEN);
  });

  it('is forgotten when the next connection publishes a new message', () => {
    refuse();
    resume('bob').publish('t', 'later', { qos: 2 });
    expect(send(resume('bob'), 't', 'first attempt lost', { dup: true })).toBe(TAKEN);
  });

  it('swallows no message of a later MQTT 3 connection', () => {
    refuse();
    send(resume('bob', { version: 4 }), 't', 'next', { dup: true });
    expect(drain('ann')).toEqual(['next']);
  });
});

describe('a message that no receiver takes', () => {
  const codesOf = (client: TestClient, ...topics: string[]) => {
    for (const topic of topics) client.sendPublish(topic, 'x', { qos: 1 });
    broker.pump();
    return topics.map(() => codeOf(client, 'puback'));
  };

  it.each(['t/+', '$share/g/t/+'])(
    'is no plain success if the full session on %s is abandoned',
    async filter => {
      open();
      leave('ann', filter);
      broker.serve(ABANDONED_MS);
      const publisher = broker.connect();
      expect(codesOf(publisher, 't/1')).toEqual([TAKEN]);
      expect(codesOf(publisher, 't/1', 't/1', 't/1')).toEqual([TAKEN, UNTAKEN, UNTAKEN]);
      expect(send(resume('bob'), 't/1', 'x')).toBe(UNTAKEN);
      const messages = [{ topic: 't/1', payloadBase64: 'eA==', qos: 1 }];
      const outcome = publish(broker.shards[0]!, { tenant: 'default', messages });
      await broker.settle();
      expect(await outcome).toEqual({ kind: 'ok', value: ['no-subscribers'] });
      expect(broker.drops(DROP.QUEUE_FULL)).toBe(4);

      broker.connect().subscribe('t/+', { qos: 1 });
      expect(codesOf(publisher, 't/1', 't/1')).toEqual([TAKEN, TAKEN]);
    },
  );

  it.each([{}, KEEP])('is no plain success if only its publisher subscribes, with No Local', session => {
    open();
    const publisher = broker.connect(session);
    publisher.subscribe('t', { qos: 1, nl: true });
    expect(codesOf(publisher, 't')).toEqual([UNTAKEN]);
    expect(codesOf(publisher, 't', 't')).toEqual([UNTAKEN, UNTAKEN]);
  });

  it.each(['t', '$share/g/t'])(
    'is no plain success if the subscriber of %s on another thread has just left',
    filter => {
      open({ shards: 2, isInCluster: true });
      const subscriber = broker.connect({ shard: 1 });
      subscriber.subscribe(filter, { qos: 1 });
      const publisher = broker.connect();
      expect(codesOf(publisher, 't')).toEqual([TAKEN]);
      subscriber.messages();
      subscriber.send({ cmd: 'puback', messageId: 1 });
      broker.hold(broker.matchPeer);
      subscriber.cut();
      expect(codesOf(publisher, 't', 't')).toEqual([UNTAKEN, UNTAKEN]);
      broker.release(broker.matchPeer);
    },
  );

  it.each([0, 1])('is no plain success if it is too large for the subscriber on thread %i', shard => {
    open({ shards: 2 });
    broker.connect({ shard, properties: { maximumPacketSize: 100 } }).subscribe('t', { qos: 1 });
    const publisher = broker.connect();
    expect(codesOf(publisher, 't')).toEqual([TAKEN]);
    const sizes = [1, 200, 1];
    for (const size of sizes) publisher.sendPublish('t', Buffer.alloc(size), { qos: 1 });
    broker.pump();
    expect(sizes.map(() => codeOf(publisher, 'puback'))).toEqual([TAKEN, UNTAKEN, TAKEN]);
  });

  it.each([
    ['t', 0],
    ['t', 1],
    ['$share/g/t', 0],
  ])('is no plain success if a slow subscriber of %s at QoS 0 drops it on thread %i', (filter, shard) => {
    open({ shards: 2, limits: { connectionBufferBytesMax: 16 * 1024 } });
    const slow = broker.connect({ shard });
    slow.subscribe(filter, { qos: 0 });
    slow.socket.stalled = true;
    const publisher = broker.connect();
    const codes = Array.from(
      { length: 20 },
      () => publisher.publish('t', Buffer.alloc(4000), { qos: 1 }).reasonCode,
    );
    slow.socket.drain();
    expect(codes.filter(code => !code)).toHaveLength(slow.messages().length);
    expect(codes.at(-1)).toBe(UNTAKEN);
  });

  it('is refused by a full queue behind many that have dropped it silently', () => {
    open({ features: { queueQos0: true } });
    for (let at = 0; at < 20; at++) {
      const client = resume(`a${at}`);
      client.subscribe('t', { qos: 0 });
      client.cut();
    }
    leave('zoe', 't');
    fill('t');
    expect(codesOf(broker.connect(), 't')).toEqual([REFUSED]);
  });
});
