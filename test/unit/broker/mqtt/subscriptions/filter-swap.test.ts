import { afterEach, describe, expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { SubscribeOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
afterEach(() => broker.close());

const TOPIC = 'plant/line';
type Wanted = readonly [filter: string, options: SubscribeOptions];

/** Fills the row of shapes in shared memory, so that each further shape goes through the match thread. */
function fillShapes(): void {
  broker.connect().subscribe(Array.from({ length: 16 }, (_, n) => `other/${'level/'.repeat(n + 1)}#`));
}

/** Publishes after each turn of a swap during which the thread `slow` stands still. Returns the lost payloads. */
function lostInSwap(client: TestClient, old: Wanted, next: Wanted, slow: number): string[] {
  const publisher = broker.connect();
  client.subscribe(...old);
  publisher.publish(TOPIC, 'warms the routes');
  const sent: string[] = [];
  const publishAndTurn = () => {
    for (const qos of [0, 1] as const) {
      sent.push(`${sent.length} at QoS ${qos}`);
      publisher.sendPublish(TOPIC, sent.at(-1)!, { qos });
    }
    for (const peer of broker.peers) broker.turn(peer);
  };
  broker.hold(slow);
  client.sendSubscribe(...next);
  client.sendUnsubscribe(old[0]);
  for (let turn = 0; turn < 12; turn++) {
    if (turn === 8) broker.release(slow);
    publishAndTurn();
  }
  broker.pump();
  client.take('suback');
  client.take('unsuback');
  const received = client.receive();
  return sent.filter(payload => !received.includes(payload));
}

describe('a client that sends SUBSCRIBE and then, without waiting, UNSUBSCRIBE for an overlapping filter', () => {
  it('loses nothing if only the new filter goes through the match thread', () => {
    broker = new Broker({ shards: 2 });
    fillShapes();
    const client = broker.connect({ shard: 1 });
    expect(lostInSwap(client, [TOPIC, { qos: 1 }], ['plant/+', { qos: 1 }], broker.matchPeer)).toEqual([]);
  });

  it('loses nothing if the handover of its persistent session needs the new route', () => {
    broker = new Broker({ shards: 2 });
    fillShapes();
    const client = broker.connect({ shard: 1, expiry: 100 });
    expect(lostInSwap(client, [TOPIC, { qos: 1 }], ['plant/+', { qos: 0 }], broker.matchPeer)).toEqual([]);
  });

  const forms: SubscribeOptions[] = [{ qos: 0 }, { qos: 1 }, { qos: 1, id: 1 }];
  it.each([
    { isInCluster: false, expiry: 0 },
    { isInCluster: false, expiry: 100 },
    { isInCluster: true, expiry: 0 },
    { isInCluster: true, expiry: 100 },
  ])(
    'loses nothing with any kind of filter and a slow thread: %o',
    { tags: 'long' },
    ({ isInCluster, expiry }) => {
      const losses: object[] = [];
      for (const filter of ['plant/+', `$share/g/${TOPIC}`])
        for (const from of forms)
          for (const to of forms)
            for (const slow of ['matchPeer', 'storePeer'] as const) {
              broker = new Broker({ shards: 2, isInCluster });
              fillShapes();
              const client = broker.connect({ shard: 1, expiry });
              const lost = lostInSwap(client, [TOPIC, from], [filter, to], broker[slow]);
              if (lost.length > 0) losses.push({ filter, from, to, slow, lost: lost.join() });
              broker.close();
            }
      expect(losses).toEqual([]);
    },
  );

  it('keeps a filter for which it subscribes again behind the waiting UNSUBSCRIBE', () => {
    broker = new Broker({ shards: 2, isInCluster: true });
    const client = broker.connect({ shard: 1 });
    client.sendSubscribe(TOPIC);
    client.sendUnsubscribe(TOPIC);
    client.sendSubscribe(TOPIC);
    broker.pump();
    broker.connect().publish(TOPIC, 'kept');
    expect(client.payloads()).toEqual(['kept']);
  });
});

it('an UNSUBSCRIBE does not overtake the later parts of a long SUBSCRIBE', () => {
  broker = new Broker({ shards: 2, isInCluster: true, limits: { filtersPerSubscribeMax: 1 } });
  const client = broker.connect({ shard: 1 });
  client.sendSubscribe(['first', TOPIC]);
  client.unsubscribe(TOPIC);
  broker.connect().publish(TOPIC, 'unwanted');
  expect(client.payloads()).toEqual([]);
});

it('a retained message that is published after an UNSUBSCRIBE does not overtake an older live one', () => {
  broker = new Broker();
  const [publisher, reader] = [broker.connect(), broker.connect()];
  publisher.publish('other', 'x', { retain: true });
  publisher.publish('t', 'old', { retain: true });
  // The reader's lookup waits for the one before it, so it finds what is retained in the meantime.
  broker.hold(broker.storePeer);
  reader.sendSubscribe('other');
  broker.pump();
  reader.sendSubscribe('t');
  for (const payload of ['1', '2']) {
    broker.advance(100);
    publisher.sendPublish('t', payload, { retain: true });
    broker.pump();
    if (payload === '1') reader.send({ cmd: 'unsubscribe', messageId: 99, unsubscriptions: ['t'] });
  }
  broker.release(broker.storePeer);
  broker.pump();
  expect(reader.payloads()).toEqual(['x', '1', '2']);
});
