import { afterEach, describe, expect, it, vi } from 'vitest';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { HostTarget } from '../../../../../src/broker/mqtt/message/receivers.js';
import { DROP, HOST_HOPS, LINK_DROPS } from '../../../../../src/common/base/metrics.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import type { Broker, BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { PublishOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { A_AT_B, B, openPair, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';

const TENANT = DEFAULT_TENANT;
const QOS_0 = 1;
const QUEUED = 3;

let opened: Broker[] = [];

/** Two nodes: what is published on `a` to `topic` is wanted on `b`. */
function open(
  wants: number,
  topics = ['t'],
  options: { a?: BrokerOptions; b?: BrokerOptions; version?: 4 } = {},
) {
  const pair = openPair(options);
  const { a, b } = pair;
  opened = [a, b];
  const publisher = a.connect({ clientId: 'publisher', version: options.version ?? 5 });
  const hosts = [new HostTarget(B, wants)];
  const announce = () => {
    for (const name of topics) {
      publisher.publish(name, 'before', { qos: 0 });
      setReceivers(a, name, { hosts });
    }
  };
  announce();
  return { ...pair, publisher, announce };
}

afterEach(() => {
  for (const broker of opened) broker.close();
});

/** Sends and leaves the answer where it is. */
function publishOnly(client: TestClient, topic: string, payload: string, options: PublishOptions): number {
  const id = client.sendPublish(topic, payload, options);
  client.broker.pump();
  return id;
}

const hasAck = (client: TestClient, id: number) =>
  client.socket.packets.some(({ cmd, messageId }) => /^pub(ack|rec)$/.test(cmd) && messageId === id);

const count = (broker: Broker, metric: number) => broker.shards[0]!.counters.values[metric]!;

describe('a message for another node', () => {
  it('reaches live sessions on all its threads, with all that belongs to it', () => {
    const { b, publisher, carry } = open(QUEUED, ['t'], { b: { shards: 3 } });
    const subscribers = [0, 1, 2].map(shard => b.connect({ shard }));
    for (const subscriber of subscribers) subscriber.subscribe('t', { qos: 2 });
    const properties = { contentType: 'text', messageExpiryInterval: 60 };
    publishOnly(publisher, 't', 'x', { qos: 1, properties });
    carry();
    publisher.publish('t', '', { qos: 0 });
    carry();
    for (const subscriber of subscribers) {
      const [first, second] = subscriber.messages();
      expect(first).toMatchObject({ qos: 1, properties: { contentType: 'text', messageExpiryInterval: 60 } });
      expect(`${first.payload}`).toBe('x');
      expect(second).toMatchObject({ qos: 0 });
    }
  });

  it.each([
    ['the same number', A_AT_B],
    ['another number', A_AT_B + 1],
  ])('is not overtaken there when its link is replaced by one with %s', (_, peer) => {
    const { b, publisher, there, carry } = open(QOS_0, ['t', 'unrouted']);
    const subscriber = b.connect();
    subscriber.subscribe('t');
    publisher.publish('t', 'first');
    carry();
    const shard = b.shards[0]!;
    const { cache } = shard.router;
    const isRouted = cache.isRouted.bind(cache);
    const slowMatch = vi
      .spyOn(cache, 'isRouted')
      .mockImplementation(topic => topic.name === 't' && isRouted(topic));
    const arriveFrom = (from: number) => {
      for (const { bytes } of there.frames.splice(0)) shard.onFrame(from, bytes, 0, bytes.length);
    };
    publisher.publish('unrouted', 'holds up the next');
    publisher.publish('t', 'second');
    arriveFrom(A_AT_B);
    shard.linkReset(A_AT_B);
    publisher.publish('t', 'third');
    arriveFrom(peer);
    slowMatch.mockRestore();
    b.pump();
    expect(subscriber.receive()).toEqual(['first', 'second', 'third']);
  });

  it('is recognized there as the retained message that a lookup finds, although the clocks differ', () => {
    const { a, b, publisher, carry } = open(QOS_0);
    // This stands for the replica of the retained message.
    b.wallMs = a.wallMs;
    const local = b.connect();
    local.publish('t', 'once', { retain: true });
    b.wallMs -= 5;
    const subscriber = b.connect({ properties: { receiveMaximum: 1 } });
    subscriber.subscribe('busy', { qos: 1 });
    local.publish('busy', 'holds up the lookup', { qos: 1 });
    subscriber.subscribe('t', { qos: 1 });
    publisher.publish('t', 'once', { retain: true });
    carry();
    expect(subscriber.receive().slice(1)).toEqual(['once']);
  });

  it.each([{ qos: 0 }, { qos: 1 }, { qos: 0, retain: true }] as const)(
    'ages on the link with %o',
    options => {
      const { a, b, publisher, carry } = open(QUEUED);
      const subscriber = b.connect();
      subscriber.subscribe('t', { qos: 1 });
      for (const messageExpiryInterval of [2, 10])
        publishOnly(publisher, 't', 'x', { ...options, properties: { messageExpiryInterval } });
      b.wallMs = a.wallMs + 3_000;
      carry();
      expect(subscriber.messages()).toMatchObject([{ properties: { messageExpiryInterval: 7 } }]);
      expect(b.drops(DROP.EXPIRED)).toBe(1);
    },
  );

  it.each([-3_600_000, 3_600_000])('keeps its lifetime if the time there differs by %i ms', aheadMs => {
    const { a, b, publisher, carry } = open(QOS_0);
    const subscriber = b.connect();
    subscriber.subscribe('t');
    b.wallMs = a.wallMs + aheadMs;
    publisher.publish('t', 'x', { properties: { messageExpiryInterval: 10 } });
    carry();
    expect(subscriber.messages()).toMatchObject([{ properties: { messageExpiryInterval: 10 } }]);
  });

  it('goes out there as it came here, whatever version, QoS and flags its receivers want', () => {
    const { b, publisher, carry, a } = open(QUEUED);
    const old = a.connect({ version: 4 });
    const subscribers = ([4, 5] as const).flatMap(version =>
      ([0, 1, 2] as const).map(qos => {
        const client = b.connect({ version });
        client.subscribe('t', version === 5 ? { qos, rap: true } : { qos });
        return { client, qos, version };
      }),
    );
    for (const sender of [publisher, old]) {
      for (const sent of [0, 1, 2] as const) {
        publishOnly(sender, 't', `${'x'.repeat(200)}${sent}`, { qos: sent });
        carry();
        for (const { client, qos } of subscribers) {
          const [message, ...others] = client.messages();
          expect(others).toEqual([]);
          expect(message).toMatchObject({ topic: 't', qos: Math.min(sent, qos), retain: false, dup: false });
          expect(`${message.payload}`).toBe(`${'x'.repeat(200)}${sent}`);
        }
      }
    }
  });

  it('travels with those of the same MQTT version right before it, whatever their publishers and topics are', () => {
    const { a, b, there, publisher, carry } = open(QOS_0, ['t', 'u']);
    const subscriber = b.connect();
    subscriber.subscribe('+', { qos: 2 });
    const old = a.connect({ version: 4 });
    const sent = [
      ...[1, 2, 3].map(n => [publisher, 't', n] as const),
      ...[4, 5].map(n => [publisher, 'u', n] as const),
      ...[6, 7].map(n => [old, 'u', n] as const),
      [publisher, 't', 8] as const,
    ];
    // An MQTT 5 publisher would need a reply at QoS 1.
    const qosOf = (n: number) => Number(n === 7);
    for (const [client, topic, n] of sent) client.sendPublish(topic, `${n}`, { qos: qosOf(n) });
    a.connect().sendPublish('u', '9');
    a.pump();
    expect(there.frames).toHaveLength(3);
    carry();
    const got = subscriber.messages().map(({ topic, payload, qos }) => ({ topic, n: Number(payload), qos }));
    for (const sender of [publisher, old]) {
      const own = sent.filter(([client]) => client === sender);
      expect(got.filter(({ n }) => own.some(each => each[2] === n))).toEqual(
        own.map(([, topic, n]) => ({ topic, n, qos: qosOf(n) })),
      );
    }
  });

  it('is acknowledged when the other node has it, and after 750 ms at the latest with MQTT 3', () => {
    const { a, there, publisher, carry, b } = open(QUEUED, ['t'], { version: 4 });
    const subscriber = b.connect();
    subscriber.subscribe('t', { qos: 1 });
    const first = publishOnly(publisher, 't', 'one', { qos: 1 });
    expect(hasAck(publisher, first)).toBe(false);
    carry();
    expect(hasAck(publisher, first)).toBe(true);
    const second = publishOnly(publisher, 't', 'two', { qos: 1 });
    const late = there.frames.splice(0);
    a.advance(600);
    expect(hasAck(publisher, second)).toBe(false);
    a.advance(300);
    expect(hasAck(publisher, second)).toBe(true);
    there.frames.push(...late);
    carry();
    expect(subscriber.messages().map(({ payload }) => `${payload}`)).toEqual(['one', 'two']);
  });

  it('is answered together with those that its publisher sent to the same topic right behind it', () => {
    const { a, b, there, back, publisher, carry } = open(QUEUED);
    const subscriber = b.connect();
    subscriber.subscribe('t', { qos: 2 });
    const send = () => [1, 2, 1].map((qos, n) => publisher.sendPublish('t', `${n}`, { qos }));
    const ids = send();
    a.pump();
    expect(there.frames).toHaveLength(1);
    const answers = vi.spyOn(back, 'send');
    carry();
    expect(answers).toHaveBeenCalledOnce();
    expect(ids.every(id => hasAck(publisher, id))).toBe(true);
    expect(subscriber.messages().map(({ payload }) => `${payload}`)).toEqual(['0', '1', '2']);
    // None of those that a thread had when it died is forgotten.
    const lost = send();
    a.pump();
    there.frames.length = 0;
    a.shards[0]!.linkReset(B);
    a.pump();
    carry();
    expect(lost.every(id => hasAck(publisher, id))).toBe(true);
    expect(subscriber.messages().map(({ payload }) => `${payload}`)).toEqual(['0', '2']);
  });

  describe('in a frame with those of other publishers', () => {
    const codesOf = (clients: TestClient[]) =>
      clients.map(({ socket }) => socket.packets.splice(0).map(({ reasonCode }) => reasonCode));

    function sendEach(topics: string[], options = {}) {
      const pair = open(QUEUED, [...new Set(topics)], options);
      const clients = topics.map(() => pair.a.connect());
      const send = () => {
        for (const [at, client] of clients.entries()) client.sendPublish(topics[at]!, `${at}`, { qos: 1 });
        pair.a.pump();
        expect(pair.there.frames).toHaveLength(1);
      };
      return { ...pair, clients, send };
    }

    it('gets its own reason code', () => {
      const { b, clients, send, carry } = sendEach(['t', 'u', 't', 'v', 't', 'v'], {
        b: { limits: { queueMessagesMax: 1 } },
      });
      b.connect({ properties: { receiveMaximum: 1 } }).subscribe('t', { qos: 1 });
      b.connect().subscribe('v', { qos: 1 });
      send();
      carry();
      expect(codesOf(clients)).toEqual([[0], [0x10], [0], [0], [0x97], [0]]);
    });

    it('does not wait beyond 750 ms because another one must', () => {
      const { a, b, clients, send, carry } = sendEach(['t', 'u', 't', 'v']);
      a.connect().subscribe('t');
      b.connect().subscribe('v', { qos: 1 });
      send();
      a.advance(900);
      expect(codesOf(clients)).toEqual([[0], [], [0], []]);
      carry();
      expect(codesOf(clients)).toEqual([[], [0x10], [], [0]]);
    });

    it('is sent again when the link is lost', () => {
      const { a, b, there, clients, send, carry } = sendEach(['t', 'u', 't']);
      const subscriber = b.connect();
      subscriber.subscribe('+', { qos: 1 });
      send();
      there.frames.length = 0;
      a.shards[0]!.linkReset(B);
      a.pump();
      carry();
      expect([subscriber.payloads(), codesOf(clients)]).toEqual([
        ['0', '1', '2'],
        [[0], [0], [0]],
      ]);
    });
  });

  it('keeps its place among those that need frames of their own, and a new topic delays no other tenant', () => {
    const authenticate = ({ userName = TENANT }) => ({ kind: 'accept', tenant: userName, user: '' }) as const;
    const options = { authenticator: { authenticate } };
    const { a, b, there, publisher, carry } = open(QOS_0, ['t', 'new'], { a: options, b: options });
    const [own, foreign] = [b.connect(), b.connect({ username: 'other' })];
    for (const subscriber of [own, foreign]) subscriber.subscribe('t');
    own.subscribe('new');
    const stranger = a.connect({ username: 'other' });
    for (const client of [publisher, stranger]) client.publish('t', 'known');
    carry();
    for (const subscriber of [own, foreign]) subscriber.payloads();
    const { cache } = b.shards[0]!.router;
    const isRouted = cache.isRouted.bind(cache);
    const stall = vi
      .spyOn(cache, 'isRouted')
      .mockImplementation(topic => topic.name !== 'new' && isRouted(topic));
    publisher.sendPublish('new', '1');
    publisher.sendPublish('t', '2', { properties: { messageExpiryInterval: 60 } });
    publisher.sendPublish('t', '3');
    stranger.publish('t', '4');
    for (const { bytes } of there.frames.splice(0)) b.shards[0]!.onFrame(A_AT_B, bytes, 0, bytes.length);
    stall.mockRestore();
    b.turn(1);
    expect([own.payloads(), foreign.payloads()]).toEqual([[], ['4']]);
    b.pump();
    expect(own.payloads()).toEqual(['1', '2', '3']);
  });

  it('is settled when that node leaves the view, sent or not', () => {
    const { a, there, publisher } = open(QUEUED);
    const sent = publishOnly(publisher, 't', 'sent', { qos: 1 });
    there.isFull = true;
    const waiting = publishOnly(publisher, 't', 'waiting', { qos: 1 });
    expect(there.frames).toHaveLength(1);
    expect([hasAck(publisher, sent), hasAck(publisher, waiting)]).toEqual([false, false]);
    there.isGone = true;
    a.shards[0]!.hostLost(B);
    a.pump();
    expect([hasAck(publisher, sent), hasAck(publisher, waiting)]).toEqual([true, true]);
    // The route is still known for a moment.
    const later = publishOnly(publisher, 't', 'later', { qos: 1 });
    there.isFull = false;
    a.shards[0]!.onLinkDrained(B);
    a.pump();
    a.pump();
    expect(hasAck(publisher, later)).toBe(true);
  });

  it.each(['late', 'slow'])('does not wait for a node that is already %s, and still arrives', kind => {
    const { a, b, there, publisher, carry } = open(QUEUED);
    const subscriber = b.connect();
    for (const client of [subscriber, a.connect()]) client.subscribe('t', { qos: 1 });
    if (kind === 'late') there.isLate = () => true;
    else a.shards[0]!.cluster!.egress.slowPeers = [B];
    expect(hasAck(publisher, publishOnly(publisher, 't', 'x', { qos: 1 }))).toBe(true);
    carry();
    expect(subscriber.messages()).toMatchObject([{ qos: 1 }]);
  });

  describe('from an MQTT 5 publisher', () => {
    const codeOf = (client: TestClient) => client.take('puback').reasonCode ?? 0;

    it.each([false, true])('waits for the answer of its only receiver, which is late: %s', isLate => {
      const limits = { queueMessagesMax: 1 };
      const { a, b, there, publisher, carry } = open(QUEUED, ['t'], { b: { limits } });
      b.connect({ properties: { receiveMaximum: 1 } }).subscribe('t', { qos: 1 });
      there.isLate = () => isLate;
      const ids = ['sent', 'queued', 'dropped'].map(text => publishOnly(publisher, 't', text, { qos: 1 }));
      a.advance(3000);
      expect(hasAck(publisher, ids[0]!)).toBe(false);
      carry();
      expect(ids.map(() => codeOf(publisher))).toEqual([0, 0, 0x97]);
    });

    it('waits for 750 ms if another receiver has taken it', () => {
      const { a, b, publisher, carry } = open(QUEUED);
      b.connect();
      a.connect().subscribe('t', { qos: 1 });
      publishOnly(publisher, 't', 'x', { qos: 1 });
      a.advance(900);
      expect(codeOf(publisher)).toBe(0);
      carry();
    });

    it('waits for no node with subscribers at QoS 0 if this thread has taken it', () => {
      const { a, publisher } = open(QOS_0);
      a.connect().subscribe('t', { qos: 1 });
      expect(hasAck(publisher, publishOnly(publisher, 't', 'x', { qos: 1 }))).toBe(true);
    });

    it('is no plain success if the stored sessions of that node have ended', () => {
      const { publisher } = open(0);
      publishOnly(publisher, 't', 'x', { qos: 1 });
      expect(codeOf(publisher)).toBe(0x10);
    });

    it.each([0, 1] as const)('is no plain success if the subscriber at QoS %i is gone, or its node', qos => {
      const { a, b, there, publisher, carry } = open(qos === 0 ? QOS_0 : QUEUED, ['t', 'u']);
      b.connect().subscribe('u', { qos });
      const topics = ['t', 'u', 't', 't'];
      for (const topic of topics) publisher.sendPublish(topic, 'x', { qos: 1 });
      a.pump();
      carry();
      expect(topics.map(() => codeOf(publisher))).toEqual([0x10, 0, 0x10, 0x10]);
      publishOnly(publisher, 'u', 'sent', { qos: 1 });
      there.isGone = true;
      a.shards[0]!.hostLost(B);
      publishOnly(publisher, 'u', 'later', { qos: 1 });
      expect([codeOf(publisher), codeOf(publisher)]).toEqual([0x10, 0x10]);
    });
  });

  it('is counted once when its link is given up, wherever it was', () => {
    const { a, there, publisher } = open(QUEUED);
    const [shard] = a.shards;
    for (const payload of ['first of a frame', 'second']) publishOnly(publisher, 't', payload, { qos: 0 });
    publishOnly(publisher, 't', 'acknowledged', { qos: 1 });
    a.advance(1_000);
    publishOnly(publisher, 't', 'sent', { qos: 2 });
    there.isFull = true;
    publishOnly(publisher, 't', 'waiting', { qos: 1 });
    there.isGone = true;
    shard.hostLost(B);
    for (const { bytes } of there.frames) shard.cluster!.egress.onDiscarded(bytes, 0, bytes.length);
    expect(hasAck(publisher, publishOnly(publisher, 't', 'later', { qos: 1 }))).toBe(true);
    expect(a.drops(DROP.LINK_LOST)).toBe(6);
  });

  it('is asked again at QoS 1 when the thread there was replaced, and not at QoS 2', () => {
    const { a, b, there, publisher, carry } = open(QUEUED);
    const subscriber = b.connect();
    subscriber.subscribe('t', { qos: 2 });
    const one = publishOnly(publisher, 't', 'one', { qos: 1 });
    const two = publishOnly(publisher, 't', 'two', { qos: 2 });
    there.frames.length = 0;
    a.shards[0]!.linkReset(B);
    a.pump();
    carry();
    expect([hasAck(publisher, one), hasAck(publisher, two)]).toEqual([true, true]);
    expect(subscriber.messages().map(({ payload }) => `${payload}`)).toEqual(['one']);
  });

  it('is not forwarded if its topic is reserved for the status of the node', () => {
    const { there, a } = open(QUEUED);
    const { broker, router } = a.shards[0]!;
    const message = Object.assign(new Message(), { topic: Buffer.from('$SYS/x'), payload: Buffer.from('y') });
    broker.publish(router.tenant(TENANT), Publication.of(message));
    a.pump();
    setReceivers(a, '$SYS/x', { hosts: [new HostTarget(B, QUEUED)] });
    broker.publish(router.tenant(TENANT), Publication.of(message));
    expect(there.frames).toEqual([]);
  });
});

describe('a link that is full', () => {
  it('pauses its QoS 0 publishers for at most 200 ms, and then drops only the messages for that link', () => {
    const { a, there, publisher, announce } = open(QOS_0);
    const local = a.connect();
    local.subscribe('t');
    announce();
    local.messages();
    const other = a.connect();
    const before = count(a, HOST_HOPS);
    there.isFull = true;
    publisher.publish('t', 'pressed');
    expect(count(a, HOST_HOPS)).toBe(before + 1);
    expect(publisher.socket.paused).toBe(true);
    expect(other.socket.paused).toBe(false);
    a.shards[0]!.onLinkDrained(B);
    expect(publisher.socket.paused).toBe(false);
    publisher.publish('t', 'pressed again');
    expect(publisher.socket.paused).toBe(true);
    a.advance(400);
    expect(publisher.socket.paused).toBe(false);
    there.stuck = 3;
    publisher.publish('t', 'kept as part of a burst');
    expect([count(a, HOST_HOPS), publisher.socket.paused]).toEqual([before + 3, false]);
    there.fullTicks = 100;
    publisher.publish('t', 'dropped there');
    expect(publisher.socket.paused).toBe(false);
    expect(count(a, LINK_DROPS)).toBe(1);
    expect(local.messages()).toHaveLength(4);
  });

  it('lets QoS 1 wait, in order, and its publisher with it', () => {
    const { a, b, there, publisher, carry } = open(QUEUED);
    const subscriber = b.connect();
    subscriber.subscribe('t', { qos: 1 });
    there.isFull = true;
    const ids = Array.from({ length: 20 }, (_, n) => publishOnly(publisher, 't', `${n}`, { qos: 1 }));
    a.advance(2_000);
    expect(ids.some(id => hasAck(publisher, id))).toBe(false);
    expect(there.frames).toEqual([]);
    there.isFull = false;
    a.shards[0]!.onLinkDrained(B);
    carry();
    expect(ids.every(id => hasAck(publisher, id))).toBe(true);
    expect(subscriber.messages().map(({ payload }) => `${payload}`)).toEqual(ids.map((_, n) => `${n}`));
  });
});

describe('a QoS 2 message between stored sessions that another node has to have, too', () => {
  const PUBLISHER = { clientId: 'sender', expiry: 1000, clean: false } as const;

  function openStored() {
    const pair = open(QUEUED);
    const reader = pair.a.connect({ clientId: 'reader', expiry: 1000, clean: false });
    reader.subscribe('t', { qos: 2 });
    pair.b.connect().subscribe('t', { qos: 1 });
    const sender = pair.a.connect(PUBLISHER);
    pair.announce();
    reader.receive();
    return { ...pair, reader, sender };
  }

  it('comes once, though its publisher has lost the connection before that node has answered', () => {
    const { a, reader, sender, announce, carry } = openStored();
    publishOnly(sender, 't', 'x', { qos: 2, id: 5 });
    sender.cut();
    const again = a.socket();
    again.sendConnect(PUBLISHER);
    a.advance(2000);
    again.take('connack');
    announce();
    publishOnly(again, 't', 'x', { qos: 2, id: 5, dup: true });
    carry();
    again.take('pubrec', { messageId: 5 });
    expect(reader.receive().filter(text => text !== 'before')).toEqual(['x']);
  });

  it('is not overtaken by the next message, which needs no reply from that node', () => {
    const { a, reader, sender, carry } = openStored();
    publishOnly(sender, 't', 'first', { qos: 2 });
    setReceivers(a, 't', { hosts: [] });
    publishOnly(sender, 't', 'second', { qos: 2 });
    expect(reader.receive()).toEqual([]);
    carry();
    expect(reader.receive()).toEqual(['first', 'second']);
    expect(sender.socket.packets.filter(({ cmd }) => cmd === 'pubrec')).toHaveLength(2);
  });
});

it('a stored will that is sent twice over a link comes once', () => {
  const { a, b, there, carry } = open(QUEUED, ['t'], { b: { shards: 2 } });
  const clients = [0, 1].map(shard => b.connect({ shard }));
  for (const client of clients) client.subscribe('t', { qos: 1 });
  a.connect({ expiry: 100, will: { topic: 't', payload: 'gone', qos: 1 } }).cut();
  there.frames.push({ peer: B, bytes: Buffer.from(there.frames[0].bytes) });
  carry();
  for (const client of clients) expect(client.receive()).toEqual(['gone']);
});
