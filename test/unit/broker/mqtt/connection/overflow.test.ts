import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it } from 'vitest';
import { PRESSURE } from '../../../../../src/common/base/memory-pressure.js';
import { DELIVERIES, DROP } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type {
  ConnectOptions,
  PublishOptions,
  TestClient,
} from '../../../../support/unit/broker/mqtt/test-client.js';

const KIB = 1024;
/** The output buffer holds at most this many of the messages. */
const BUFFERED = 17;
let broker: Broker;
let publisher: TestClient;

afterEach(() => {
  broker.close();
  expect([usedBytes(), broker.shards[0]!.io.ledger.accounts.held.bytes]).toEqual([0, 0]);
});

function open(limits: BrokerOptions['limits'] = {}, shards = 1): void {
  const small = { connectionBufferBytesMax: 16 * KIB, burstBytesMax: 512 * KIB };
  broker = new Broker({ shards, limits: { ...small, ...limits } });
  publisher = broker.connect();
}

function blocked(topic: string, options: ConnectOptions = {}): TestClient {
  const client = broker.connect(options);
  client.subscribe(topic, { qos: 1 });
  client.socket.stalled = true;
  return client;
}

const range = (count: number, from = 0) => Array.from({ length: count }, (_, at) => from + at);
const usedBytes = () => broker.shards.reduce((sum, { io }) => sum + io.overflows.usedBytes, 0);
const dropped = () => broker.drops(DROP.SLOW_CONSUMER);

function send(topic: string, numbers: number[], options?: PublishOptions): void {
  for (const number of numbers) publisher.publish(topic, `${number}`.padEnd(1000), options);
}

function readAll(client: TestClient): number[] {
  client.socket.drain();
  broker.pump();
  return client.receive().map(Number);
}

/** Lets the client read one output buffer. */
function readSome(client: TestClient): number[] {
  client.socket.drain();
  client.socket.stalled = true;
  broker.pump();
  return client.receive().map(Number);
}

describe('QoS 0 messages behind a full buffer', () => {
  it('are kept for ten seconds, and once for all their readers', () => {
    open();
    const readers = [blocked('t'), blocked('t', { version: 4 }), blocked('t', { expiry: 100 })];
    send('t', range(200));
    broker.advance(9900);
    for (const reader of readers) expect(readAll(reader)).toEqual(range(200));
    expect([dropped(), usedBytes()]).toEqual([0, 0]);
  });

  it.each([0, 1])('stay in one piece if they have come in one, on thread %i', shard => {
    open({}, 2);
    const [reader, leaving] = [blocked('topic', { shard }), blocked('topic', { shard })];
    send('topic', range(20));
    const packets = range(3000, 20).map(number =>
      generate({ cmd: 'publish', topic: 'topic', payload: `${number}` } as never, { protocolVersion: 5 }),
    );
    publisher.socket.send(Buffer.concat(packets));
    broker.pump();
    leaving.cut();
    expect(readAll(reader)).toEqual(range(3020));
    expect(broker.counter(DELIVERIES) + dropped()).toBe(2 * 3020);
  });

  it.each([undefined, 100])('keep their order with QoS 1 (session expiry %s)', expiry => {
    open();
    const reader = blocked('t', { expiry, properties: { topicAliasMaximum: 4 } });
    for (const number of range(100)) send('t', [number], { qos: number % 25 === 24 ? 1 : 0 });
    expect(readAll(reader)).toEqual(range(100));
  });

  it('let QoS 1 through although there are always more of them', () => {
    open();
    const reader = blocked('t');
    send('t', range(60));
    send('t', range(20, 1000), { qos: 1 });
    const got = range(15).flatMap(() => {
      send('t', range(BUFFERED));
      return readSome(reader);
    });
    expect(usedBytes()).toBeGreaterThan(0);
    expect(got.filter(number => number >= 1000)).toEqual(range(20, 1000));
  });

  it('cost no packet id if a QoS 1 message among them is too large or expires', () => {
    open();
    const reader = blocked('t', { properties: { maximumPacketSize: 2000, receiveMaximum: 1 } });
    send('t', range(30));
    publisher.publish('t', '1'.repeat(3000), { qos: 1 });
    send('t', [30], { qos: 1, properties: { messageExpiryInterval: 1 } });
    send('t', [31], { qos: 1 });
    broker.advance(3000);
    expect(readAll(reader)).toEqual([...range(30), 31]);
  });

  it.each([undefined, 100])(
    'pass an older backlog of QoS 1 after a full buffer (session expiry %s)',
    expiry => {
      open();
      const reader = blocked('t', { expiry });
      send('t', range(200), { qos: 1 });
      send('t', range(5, 1000));
      const got = range(3).flatMap(() => readSome(reader));
      expect(got.filter(number => number >= 1000)).toEqual(range(5, 1000));
      expect([...got, ...readAll(reader)].filter(number => number < 1000)).toEqual(range(200));
    },
  );

  it.each([undefined, 100])(
    'precede the retained and held messages of a SUBSCRIBE (session expiry %s)',
    expiry => {
      open();
      send('new/a', [100], { retain: true });
      send('new/b', [101], { retain: true, qos: 1 });
      const reader = blocked('t', { expiry });
      send('t', range(40));
      reader.sendSubscribe('new/#', { qos: 1 });
      broker.turn(0);
      for (const number of range(4, 200)) publisher.sendPublish(number < 202 ? 'new/c' : 't', `${number}`);
      broker.pump();
      reader.socket.drain();
      broker.pump();
      const payloads = reader.socket.packets.flatMap(({ cmd, payload }) =>
        cmd === 'publish' ? Number(payload) : [],
      );
      expect(payloads.filter(number => number !== 101)).toEqual([...range(40), 100, ...range(4, 200)]);
      expect(payloads).toContain(101);
    },
  );

  it('do not delay the answer to a ping', () => {
    open();
    const reader = blocked('t');
    send('t', range(100));
    reader.send({ cmd: 'pingreq' });
    reader.socket.drain();
    broker.pump();
    expect(reader.socket.packets.slice(0, BUFFERED + 1).map(({ cmd }) => cmd)).toContain('pingresp');
  });

  it('make a shared group prefer its other members', () => {
    open();
    const [behind, idle] = [blocked('$share/g/t'), broker.connect()];
    send('t', range(50));
    idle.subscribe('$share/g/t');
    send('t', range(50, 50));
    expect([readAll(behind), readAll(idle)]).toEqual([range(50), range(50, 50)]);
  });
});

describe('a reader that is ten seconds behind', () => {
  it('loses the waiting messages, and gets a burst again once it has kept up', () => {
    open();
    const reader = blocked('t');
    send('t', range(100));
    broker.advance(15_000);
    send('t', range(100));
    expect(usedBytes()).toBe(0);
    expect(readAll(reader).length + dropped()).toBe(200);
    expect(broker.warnings).toMatchObject([{ reason: 'slow_consumer', clientId: reader.clientId }]);
    broker.advance(1200);
    reader.socket.stalled = true;
    send('t', range(100));
    expect(readAll(reader)).toEqual(range(100));
  });

  it('gets fresh messages for as long as it is too slow', () => {
    open({ burstBytesMax: 8192 * KIB });
    const reader = blocked('t');
    const ages = range(22).map(second => {
      send('t', Array(4 * BUFFERED).fill(second));
      broker.advance(1000);
      return second - Math.min(...readSome(reader));
    });
    expect(Math.max(...ages)).toBeLessThanOrEqual(10);
    expect(Math.max(...ages.slice(17))).toBeLessThanOrEqual(1);
  });
});

it('a reader that stays a few seconds behind loses its overflow after thirty seconds', () => {
  open();
  const reader = blocked('t');
  send('t', range(3 * BUFFERED));
  const drops = range(16).map(() => {
    broker.advance(2000);
    send('t', readSome(reader));
    return dropped();
  });
  expect(drops.findIndex(count => count > 0)).toBe(15);
});

describe('the memory for bursts', () => {
  it.each([0, 1])('goes from the longest overflow to a reader on thread %i', shard => {
    open({}, 2);
    const [stalled, healthy] = [blocked('flood'), blocked('t', { shard })];
    send('flood', range(300));
    send('t', range(100));
    broker.advance(200);
    expect(usedBytes()).toBeLessThanOrEqual(512 * KIB);
    expect(readAll(healthy)).toEqual(range(100));
    expect(readAll(stalled)).toEqual(range(300 - dropped()));
  });

  it('is given up as QoS 1 fills the budget of queues', () => {
    open({ connectedQueuesBytesMax: 1024 * KIB });
    blocked('flood');
    const reliable = blocked('t');
    send('flood', range(300));
    expect(dropped()).toBe(0);
    send('t', range(600), { qos: 1 });
    broker.advance(100);
    expect(usedBytes()).toBeLessThan(100 * KIB);
    expect(readAll(reliable)).toEqual(range(600));
  });

  it('stops growing, and is then given up, when the node is short of memory', () => {
    open();
    const { pressure } = broker.shards[0]!.io;
    blocked('t');
    send('t', range(100));
    pressure.memoryPressure = PRESSURE.NO_READ_AHEAD;
    send('t', range(5));
    expect(dropped()).toBe(5);
    pressure.memoryPressure = PRESSURE.SLOW_PUBLISHERS;
    broker.advance(100);
    expect(usedBytes()).toBe(0);
  });
});
