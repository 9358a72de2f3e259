import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { DROP, DROPS } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { cases, SEED } from '../../../../support/seed.js';
import { SeededRandom } from '../../../../support/sim/random.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { setRequest } from '../../../../support/unit/storage/retain/retain-calls.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

/** Retains a message under each of `count` topics. */
function fill(count: number, qos: 0 | 1 | 2, payload = 'x'): string[] {
  const publisher = broker.connect({ version: 4 });
  const topics = Array.from({ length: count }, (_, i) => `r/${String(i).padStart(5, '0')}`);
  for (const topic of topics) publisher.publish(topic, payload, { qos, retain: true });
  return topics;
}

/** As from another node: nobody here hears of it. */
function keep(topic: string): void {
  const frame = new ByteWriter().u8(OP.RETAIN_SET).u32(0);
  setRequest(topic, 'x', {}, DEFAULT_TENANT)(frame);
  broker.store.handle(1, frame.bytes, 0, frame.length);
}

function confirmRoutes(): void {
  const frame = new ByteWriter().u8(OP.ROUTES_CHANGED).u32(0xffff);
  broker.shards[0]!.onFrame(broker.matchPeer, frame.bytes, 0, frame.length);
}

describe('retained messages', () => {
  it.each([
    ['at once if other threads subscribe without asking', { shards: 2 }, () => undefined],
    ['before a change of routes is confirmed', { isInCluster: true }, confirmRoutes],
    ['before a lookup of their thread', {}, reader => reader.sendSubscribe('t')],
  ])('can be read by the store %s', (_, options, go) => {
    const [publisher, reader] = [open(options).connect(), broker.connect()];
    reader.subscribe('t');
    publisher.publish('t', 'old', { retain: true });
    publisher.sendPublish('t', 'new', { retain: true });
    go(reader);
    broker.turn(broker.storePeer);
    expect(broker.asked.get(OP.RETAIN_BATCH)).toBe(2);
  });

  it.each([1, 2])('keep their content when they drain a full ring, with %i mqtt threads', shards => {
    const authenticate = ({ userName = '' }) => ({ kind: 'accept', tenant: userName, user: '' }) as const;
    open({ shards, ringBytes: 4096, authenticator: { authenticate } });
    const [reader, device, flooder] = ['a', 'a', 'b'].map(username => broker.connect({ username }));
    reader.subscribe('state');
    device.publish('state', 'off');
    flooder.publish('flood', 'x');
    // The fifth message does not fit into the ring, so the last one waits in the paused connection.
    // They alternate between QoS 0 and 1, so that each has a request of its own.
    const flood = ['1', '2', '3', '4', '5', '6'].map(digit =>
      generate(
        {
          cmd: 'publish',
          topic: 'flood',
          payload: digit.repeat(845),
          qos: Number(digit) % 2,
          messageId: Number(digit),
          retain: true,
          dup: false,
        },
        { protocolVersion: 5 },
      ),
    );
    flooder.socket.send(Buffer.concat(flood));
    expect(flooder.socket.paused).toBe(true);
    broker.turn(broker.storePeer);
    expect(device.publish('state', 'on', { qos: 1, retain: true })).toMatchObject({ reasonCode: 0 });
    expect(reader.payloads()).toEqual(['off', 'on']);
    expect(broker.asked.get(OP.RETAIN_BATCH)).toBe(7);
  });

  for (const qos of [0, 1, 2] as const) {
    for (const expiry of [undefined, 100]) {
      it(`come all, at QoS ${qos}, to a ${expiry ? 'persistent' : 'transient'} session with small buffers`, {
        tags: 'long',
      }, () => {
        open({
          limits: { queueMessagesMax: 8, inflightOutboundMax: 3, connectionBufferBytesMax: 16 * 1024 },
        });
        const topics = fill(300, qos, 'y'.repeat(300));
        const client = broker.connect({ expiry });
        client.subscribe('r/#', { qos: 2 });
        const received: string[] = [];
        for (let idle = 0; idle < 3;) {
          const packets = client.socket.packets.splice(0);
          idle = packets.length === 0 ? idle + 1 : 0;
          for (const { cmd, topic, retain, messageId } of packets) {
            if (cmd === 'publish') {
              expect(retain).toBe(true);
              received.push(topic);
              if (qos > 0) client.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
            } else if (cmd === 'pubrel') client.send({ cmd: 'pubcomp', messageId });
          }
          broker.pump();
        }
        expect(received.sort()).toEqual(topics);
        expect(broker.counter(DROPS + DROP.QUEUE_FULL)).toBe(0);
      });
    }
  }

  it('wait for a client that does not read', () => {
    open({ limits: { connectionBufferBytesMax: 16 * 1024 } });
    const topics = fill(200, 0, 'z'.repeat(1000));
    const client = broker.connect();
    client.socket.stalled = true;
    client.subscribe('r/#');
    broker.pump();
    expect(client.messages().length).toBeLessThan(topics.length);
    expect(client.socket.unsentBytes).toBeLessThan(200_000);
    client.socket.drain();
    broker.pump();
    expect(client.messages().length).toBeGreaterThan(0);
  });

  it('are asked for again when the store died meanwhile', () => {
    open();
    fill(10, 1);
    const client = broker.connect();
    client.sendSubscribe('r/#', { qos: 1 });
    broker.kill(broker.storePeer);
    broker.pump();
    client.take('suback');
    broker.replace(broker.storePeer);
    expect(client.receive()).toHaveLength(10);
  });

  it('come when the cluster has them, to those who subscribed before', () => {
    open({ isWithoutRanges: true });
    const client = broker.socket();
    client.sendConnect({});
    broker.advance(2_000);
    expect(client.take('connack')).toMatchObject({ reasonCode: 0 });
    keep('$SYS/node');
    client.subscribe(['#', '$SYS/node']);
    broker.advance(10_000);
    expect(client.messages()).toMatchObject([{ topic: '$SYS/node', retain: true }]);
    keep('r');
    broker.found();
    broker.advance(1_000);
    expect(client.messages()).toMatchObject([{ topic: 'r', retain: true }]);
  });

  for (const expiry of [undefined, 100]) {
    it(`are looked up for many filters together, each filter's with its own identifier (expiry ${expiry})`, {
      tags: 'long',
    }, () => {
      open();
      const topics = fill(40, 1);
      const client = broker.connect({ expiry });
      const filters = Array.from({ length: 2000 }, (_, i) => (i % 50 === 0 ? `r/+/${i}` : `none/${i}`));
      client.subscribe([...filters, ...topics.slice(0, 20)], { qos: 1, id: 7 });
      const before = broker.store.requests;
      client.subscribe([...topics.slice(20), 'r/#'], { qos: 1, id: 8 });
      const got: string[] = [];
      for (let packets = client.messages(); packets.length > 0; packets = client.messages()) {
        for (const { messageId, topic, properties } of packets) {
          got.push(`${topic} ${properties.subscriptionIdentifier}`);
          client.send({ cmd: 'puback', messageId });
        }
        broker.pump();
      }
      const wanted = topics.flatMap((topic, i) => [`${topic} ${i < 20 ? 7 : 8}`, `${topic} 8`]);
      expect(got.sort()).toEqual(wanted.sort());
      expect(broker.store.requests - before).toBeLessThan(200);
    });
  }

  it('are not looked up for filters that have gone, and no more wait than there are subscriptions', () => {
    open({ limits: { connectionBufferBytesMax: 16 * 1024 } });
    fill(20, 0, 'z'.repeat(1000));
    const client = broker.connect();
    client.socket.stalled = true;
    client.subscribe('r/#');
    for (let i = 0; i < 100; i++) {
      client.sendSubscribe(`ever/new/${i}`);
      broker.pump();
      client.sendUnsubscribe(`ever/new/${i}`);
      broker.pump();
    }
    client.sendSubscribe('r/00001');
    broker.pump();
    const before = broker.store.requests;
    client.socket.drain();
    broker.pump();
    expect(client.messages().filter(({ topic }) => topic === 'r/00001')).toHaveLength(2);
    expect(broker.store.requests - before).toBeLessThan(10);
  });

  for (const expiry of [undefined, 100]) {
    it(`do not come behind a newer one, however the threads take turns (expiry ${expiry})`, () => {
      const publisher = open({ shards: 2, pollFramesMax: 1 }).connect({ shard: 1 });
      for (let seed = SEED; seed < SEED + cases(80); seed++) {
        const random = new SeededRandom(seed);
        const topic = `r/${seed}`;
        const someTurns = () => {
          for (let left = random.below(40); left > 0; left--) broker.turn(random.pick(broker.peers));
        };
        publisher.publish(topic, 'old', { qos: random.below(2), retain: true });
        broker.wallMs += random.below(2);
        const client = broker.connect({ expiry });
        client.sendSubscribe(topic, { qos: 1 });
        someTurns();
        publisher.sendPublish(topic, 'new', { qos: random.below(2), retain: true });
        someTurns();
        broker.pump();
        const got = client.socket.packets.filter(({ cmd }) => cmd === 'publish');
        expect(`${got.at(-1)?.payload}`, `seed ${seed}`).toBe('new');
        publisher.socket.packets.length = 0;
        client.cut();
      }
    });
  }

  it('do not come behind a newer one that has not reached the store', () => {
    const publisher = open({ shards: 2, isInCluster: true }).connect({ shard: 1 });
    publisher.publish('r', 'old', { retain: true });
    const client = broker.connect();
    client.subscribe('#', { rh: 2 });
    publisher.publish('r', 'for the route');
    broker.hold(broker.matchPeer);
    client.sendSubscribe('+');
    broker.pump();
    broker.hasDiskSpace = false;
    broker.pass(1);
    publisher.publish('r', 'new', { retain: true });
    broker.release(broker.matchPeer);
    broker.pump();
    expect(client.payloads()).toEqual(['for the route', 'new']);
  });

  it.each([0, 1, 2] as const)(
    'are not sent again after they were delivered live behind the SUBACK, at QoS %i',
    qos => {
      const publisher = open().connect();
      const client = broker.connect({ properties: { receiveMaximum: 1 } });
      client.subscribe('busy', { qos: 1 });
      publisher.publish('busy', 'takes the only in-flight slot, so the lookup waits', { qos: 1 });
      client.subscribe('r', { qos: 2 });
      publisher.publish('r', 'once', { qos, retain: true });
      expect(client.receive().slice(1)).toEqual(['once']);
    },
  );

  for (const expiry of [undefined, 100])
    for (const overlap of ['none', 'local', 'no local'])
      it.each([0, 1, 2] as const)(
        `do not return to a publisher with No Local whose lookup waits, at QoS %i (expiry ${expiry}, overlap: ${overlap}) [MQTT-3.8.3-3]`,
        qos => {
          const other = open().connect();
          other.publish('r/other', 'theirs', { qos: 1, retain: true });
          const client = broker.connect({ expiry, properties: { receiveMaximum: 1 } });
          client.subscribe('busy', { qos: 1 });
          if (overlap !== 'none') client.subscribe('+/own', { qos: 2, nl: overlap === 'no local' });
          other.publish('busy', 'takes the only in-flight slot, so the lookup waits', { qos: 1 });
          const busy = client.take('publish');
          client.subscribe('r/#', { qos: 2, nl: true, id: 7 });
          client.publish('r/own', 'mine', { qos, retain: true });
          client.send({ cmd: 'puback', messageId: busy.messageId });
          broker.pump();
          expect(client.receive().sort()).toEqual(overlap === 'local' ? ['mine', 'theirs'] : ['theirs']);
        },
      );

  it.each([
    { expiry: undefined, isInCluster: false },
    { expiry: undefined, isInCluster: true },
    { expiry: 100, isInCluster: false },
    { expiry: 100, isInCluster: true },
  ])('come once if they are published during the SUBSCRIBE (%o)', ({ expiry, isInCluster }) => {
    open({ shards: 2, pollFramesMax: 1, isInCluster });
    const publishers = [undefined, 100].map(own => broker.connect({ shard: 1, expiry: own }));
    for (let seed = SEED; seed < SEED + cases(40); seed++) {
      const random = new SeededRandom(seed);
      const topic = `r/${seed}`;
      const publisher = random.pick(publishers);
      const client = broker.connect({ expiry });
      publisher.publish(topic, 'for the route');
      const slow = random.pick(broker.peers);
      const others = broker.peers.filter(peer => peer !== slow);
      const someTurns = () => {
        for (let left = random.below(30); left > 0; left--)
          broker.turn(random.pick(left % 4 ? others : broker.peers));
      };
      client.sendSubscribe(topic, { qos: random.below(3) });
      someTurns();
      publisher.sendPublish(topic, 'once', { qos: random.below(3), retain: true });
      someTurns();
      broker.pump();
      expect(client.payloads(), `seed ${seed}`).toEqual(['once']);
      publisher.socket.packets.length = 0;
      client.cut();
    }
  });

  it.each([undefined, 100])(
    'come once if they are wills that become due during the SUBSCRIBE (expiry %s)',
    expiry => {
      open({ shards: 2, pollFramesMax: 1 });
      for (let seed = SEED; seed < SEED + cases(60); seed++) {
        const random = new SeededRandom(seed);
        const topic = `r/${seed}`;
        const will = { topic, payload: 'once', qos: random.below(3), retain: true };
        const device = broker.connect({
          shard: random.below(2),
          expiry: random.pick([undefined, 100]),
          will,
        });
        const client = broker.connect({ expiry });
        const slow = random.pick([broker.matchPeer, random.pick(broker.peers)]);
        const others = broker.peers.filter(peer => peer !== slow);
        const someTurns = () => {
          for (let left = random.below(30); left > 0; left--)
            broker.turn(random.pick(left % 4 ? others : broker.peers));
        };
        client.sendSubscribe(topic, { qos: random.below(3) });
        someTurns();
        device.socket.cut();
        someTurns();
        broker.pump();
        expect(client.payloads(), `seed ${seed}`).toEqual(['once']);
        client.cut();
      }
    },
  );

  /** Returns a client whose lookup for `r` waits for the socket, and whose queue waits for an in-flight slot. */
  function congested(expiry: number | undefined, overlapQos: number, qos: number) {
    const publisher = open({ limits: { connectionBufferBytesMax: 16 * 1024 } }).connect();
    const client = broker.connect({ expiry, properties: { receiveMaximum: 1 } });
    client.subscribe('busy', { qos: 1 });
    client.subscribe('r/#', { qos: overlapQos });
    client.socket.stalled = true;
    publisher.publish('busy', 'x'.repeat(20_000), { qos: 1 });
    const busy = client.take('publish');
    client.sendSubscribe('r', { qos });
    broker.pump();
    const receive = () => {
      client.socket.drain();
      broker.pump();
      client.take('suback');
      client.send({ cmd: 'puback', messageId: busy.messageId });
      broker.pump();
      return client.receive();
    };
    return { publisher, client, receive };
  }

  for (const expiry of [undefined, 100])
    for (const overlapQos of [1, 2])
      it.each([0, 1, 2])(
        `do not overtake their live copy for an overlapping filter of QoS ${overlapQos}, at QoS %i (expiry ${expiry})`,
        qos => {
          const { publisher, receive } = congested(expiry, overlapQos, qos);
          publisher.publish('r', 'once', { qos: 2, retain: true });
          expect(receive()).toEqual(['once']);
        },
      );

  it('do not wait for ever for a queued message that has expired', () => {
    const publisher = open().connect();
    const client = broker.connect({ clientId: 'c', expiry: 100 });
    client.subscribe('r/#', { qos: 1 });
    client.cut();
    publisher.publish('r/old', 'expires', { qos: 1, properties: { messageExpiryInterval: 1 } });
    broker.advance(2_000);
    const returned = broker.connect({ clientId: 'c', expiry: 100, clean: false });
    returned.subscribe('s/#', { qos: 1, nl: true });
    returned.publish('s', 'kept', { qos: 1, retain: true });
    returned.subscribe('s');
    broker.advance(2_000);
    expect(returned.receive()).toEqual(['kept']);
  });

  it('are sent to a persistent session that subscribes again while their live copy is queued', () => {
    const publisher = open().connect();
    const client = broker.connect({ expiry: 100, properties: { receiveMaximum: 1 } });
    client.subscribe(['busy', 'r'], { qos: 1 });
    publisher.publish('busy', 'takes the only in-flight slot', { qos: 1 });
    publisher.publish('r', 'twice', { qos: 1, retain: true });
    client.subscribe('r', { qos: 1 });
    expect(client.receive().slice(1)).toEqual(['twice', 'twice']);
  });

  it('come once if an older message of their topic leaves the queue after their live copy', () => {
    const publisher = open().connect();
    const client = broker.connect({ expiry: 100, properties: { receiveMaximum: 1 } });
    client.subscribe('busy', { qos: 1 });
    publisher.publish('busy', 'takes the only in-flight slot', { qos: 1 });
    client.subscribe('r', { qos: 1 });
    publisher.publish('r', 'queued', { qos: 1, retain: true });
    broker.wallMs++;
    publisher.publish('r', 'live', { retain: true });
    expect(client.receive().slice(1)).toEqual(['live', 'queued']);
  });

  it('are sent again for a SUBSCRIBE that follows their live delivery [MQTT-3.8.4-4]', () => {
    const publisher = open().connect();
    const client = broker.connect({ properties: { receiveMaximum: 1 } });
    client.subscribe('busy', { qos: 1 });
    publisher.publish('busy', 'takes the only in-flight slot, so the lookup waits', { qos: 1 });
    client.subscribe('r', { qos: 1 });
    publisher.publish('r', 'twice', { qos: 1, retain: true });
    client.subscribe('r', { qos: 1 });
    expect(client.receive().slice(1)).toEqual(['twice', 'twice']);
  });

  it('that wait for an in-flight slot are skipped when a newer one has overtaken them', () => {
    const publisher = open().connect();
    for (const topic of ['r/1', 'r/2']) publisher.publish(topic, 'old', { qos: 1, retain: true });
    const client = broker.connect({ properties: { receiveMaximum: 1 } });
    client.subscribe('r/+', { qos: 1 });
    publisher.publish('r/2', 'new', { retain: true });
    expect(client.receive()).toEqual(['old', 'new']);
  });

  it('follow Retain Handling and Retain As Published [MQTT-3.3.1-9] [MQTT-3.3.1-10] [MQTT-3.3.1-11]', () => {
    open({ shards: 2 });
    const publisher = broker.connect();
    publisher.publish('r', 'old', { qos: 1, retain: true });
    const flags = (rh: number, rap: boolean, shard: number) => {
      const client = broker.connect({ shard });
      client.subscribe('r', { rh, rap });
      const first = client.payloads();
      client.subscribe('r', { rh, rap });
      const second = client.payloads();
      publisher.publish('r', 'old', { qos: 1, retain: true });
      return [first.length, second.length, client.messages()[0].retain];
    };
    for (const shard of [0, 1]) {
      expect(flags(0, false, shard)).toEqual([1, 1, false]);
      expect(flags(1, true, shard)).toEqual([1, 0, true]);
      expect(flags(2, true, shard)).toEqual([0, 0, true]);
    }
  });

  it('are counted where the disk is full', () => {
    open();
    const live = broker.connect();
    live.subscribe('r/#', { qos: 1 });
    const publisher = broker.connect();
    broker.hasDiskSpace = false;
    publisher.publish('r/0', '0', { retain: true });
    expect(live.receive()).toEqual(['0']);
    expect(broker.counter(DROPS + DROP.STORE_UNAVAILABLE)).toBe(1);
    publisher.sendPublish('r/1', '1', { qos: 1, retain: true });
    broker.pump();
    publisher.take('puback', { reasonCode: 0x97 });
    expect(broker.counter(DROPS + DROP.STORE_UNAVAILABLE)).toBe(2);
    broker.hasDiskSpace = true;
  });

  it('above the limit are delivered and not kept, and their publisher is told', () => {
    open({ limits: { retainedMessagesMax: 1 } });
    const live = broker.connect();
    live.subscribe('r/#', { qos: 1 });
    const publisher = broker.connect();
    publisher.publish('r/1', '1', { qos: 1, retain: true });
    expect(publisher.publish('r/2', '2', { qos: 2, retain: true }).reasonCode).toBe(0x97);
    expect(live.receive()).toEqual(['1', '2']);
    expect(broker.counter(DROPS + DROP.LIMIT)).toBe(1);
    publisher.publish('r/3', '3', { retain: true });
    expect(live.receive()).toEqual(['3']);
    expect(broker.counter(DROPS + DROP.LIMIT)).toBe(2);
    const late = broker.connect();
    late.subscribe('r/#');
    expect(late.payloads()).toEqual(['1']);
  });

  it.each([
    [5, 0, undefined],
    [5, 1, 0x97],
    [5, 2, 0x97],
    [4, 1, undefined],
    [4, 2, undefined],
  ] as const)(
    'that do not fit clear their topic and reach all subscribers (MQTT level %i, QoS %i)',
    (version, qos, reasonCode) => {
      open({ limits: { retainedBytesMax: 200 } });
      const subscribers = [broker.connect(), broker.connect({ clientId: 'stored', expiry: 100 })];
      const publisher = broker.connect({ version, clientId: 'door', clean: false, expiry: 100 });
      publisher.publish('door', 'open', { qos: 1, retain: true });
      for (const one of subscribers) one.subscribe('door', { qos: 2, rh: 2 });
      const large = 'closed'.repeat(50);
      const id = publisher.sendPublish('door', large, { qos, retain: true });
      broker.pump();
      if (qos > 0)
        expect(publisher.take(qos === 1 ? 'puback' : 'pubrec', { messageId: id }).reasonCode).toBe(
          reasonCode,
        );
      expect(subscribers.map(one => one.receive())).toEqual([[large], [large]]);
      const late = broker.connect();
      late.subscribe('door');
      expect([late.payloads(), publisher.closed, broker.counter(DROPS + DROP.LIMIT)]).toEqual([[], false, 1]);
    },
  );
});
