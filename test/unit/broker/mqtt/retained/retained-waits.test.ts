/** A lookup waits for the retained messages that are on their way, and a SUBSCRIBE does not wait for those that never come. */

import { afterEach, describe, expect, it } from 'vitest';
import { randomFor } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

describe('a subscriber gets a retained message that waits outside the full ring of another thread', () => {
  it.each([
    { isInCluster: false, payloadBytes: 900, count: 5 },
    { isInCluster: true, payloadBytes: 900, count: 5 },
    { isInCluster: false, payloadBytes: 40_000, count: 1 },
  ])('%o', ({ isInCluster, payloadBytes, count }) => {
    open({ shards: 2, ringBytes: 4096, isInCluster });
    const [flooder, device, reader] = [broker.connect(), broker.connect(), broker.connect({ shard: 1 })];
    flooder.publish('flood', 'x');
    device.publish('state', 'off', { retain: true });
    broker.advance(5000);
    for (let left = count; left > 0; left--)
      flooder.sendPublish('flood', 'x'.repeat(payloadBytes), { retain: true });
    device.sendPublish('state', 'on', { retain: true });
    broker.turn(1);
    expect(broker.mesh.mesh(1).congested).toBe(true);
    reader.sendSubscribe('state');
    // The publisher's thread confirms the route while the store is busy, and is then slower than the others.
    for (let round = 0; round < 5; round++) for (const peer of [2, broker.matchPeer, 1]) broker.turn(peer);
    for (let round = 0; round < 5; round++) for (const peer of [broker.storePeer, 2]) broker.turn(peer);
    broker.pump();
    expect(reader.payloads()).toEqual(['on']);
  });
});

it.for([
  { changes: [3], expiry: 100 },
  { changes: [3, 4], expiry: 100 },
  { changes: ['unsubscribe'], expiry: 100 },
  { changes: [3, 4], expiry: undefined },
  { changes: ['unsubscribe'], expiry: undefined },
])(
  'an ended subscription gets no retained message ahead of its live ones: %j',
  { tags: 'slow' },
  ({ changes, expiry }) => {
    open({ shards: 2, isInCluster: true });
    const random = randomFor('ended subscriptions');
    const peers = [1, 2, broker.matchPeer, broker.storePeer];
    const runSome = () => {
      for (let left = random.u32() % 16; left > 0; left--) broker.turn(random.pick(peers));
    };
    for (let round = 0; round < 300; round++) {
      const publisher = broker.connect();
      const [topic, client] = [`${round}/t`, broker.connect({ shard: 1, expiry })];
      if (round % 2 === 0) client.subscribe(`${round}/+`, { qos: 1, id: 1 });
      publisher.publish(topic, 'first', { qos: 1 });
      for (const [at, id] of [2, ...changes].entries()) {
        if (id === 'unsubscribe') client.sendUnsubscribe(topic);
        else client.sendSubscribe(topic, { qos: 1, id });
        runSome();
        publisher.sendPublish(topic, `${at}`, { qos: 1, retain: true });
        runSome();
      }
      broker.advance(5);
      const ofEnded = client.messages().filter(({ properties }) => properties.subscriptionIdentifier === 2);
      const payloads = ofEnded.map(({ payload }) => String(payload));
      expect(payloads, `round ${round}`).toEqual(payloads.toSorted());
    }
  },
);

describe('a retained message that the queue of a persistent session has dropped', () => {
  /** Subscribes, and returns what has come without any time passing, including the answer to a later PINGREQ. */
  function subscribeAndPing(client: TestClient, filter: string): string[] {
    client.sendSubscribe(filter, { qos: 1 });
    client.send({ cmd: 'pingreq' });
    broker.pump();
    return takeAll(client);
  }

  function takeAll(client: TestClient): string[] {
    const packets = client.socket.packets.splice(0);
    for (const { cmd, messageId } of packets)
      if (cmd === 'publish') client.send({ cmd: 'puback', messageId });
    broker.pump();
    return packets.map(({ cmd, payload }) => (cmd === 'publish' ? String(payload) : cmd));
  }

  it('delays neither its own SUBSCRIBE nor a later one, if it was refused', () => {
    open({ limits: { queueBytesMax: 1000, queueDropPolicy: 'newest' } });
    const [publisher, client] = [broker.connect(), broker.connect({ expiry: 100 })];
    client.subscribe('filler', { qos: 1 });
    publisher.publish('t', 'x'.repeat(600), { qos: 1, retain: true });
    publisher.publish('filler', 'y'.repeat(600), { qos: 1 });
    const filler = client.take('publish');
    const first = subscribeAndPing(client, 't');
    client.send({ cmd: 'puback', messageId: filler.messageId });
    broker.advance(3000);
    takeAll(client);
    expect({ first, later: subscribeAndPing(client, 't') }).toEqual({
      first: ['suback', 'pingresp'],
      later: ['suback', 'x'.repeat(600), 'pingresp'],
    });
  });

  it('delays no later SUBSCRIBE, if it has expired there', () => {
    open({ limits: { inflightOutboundMax: 2 } });
    const [publisher, client] = [broker.connect(), broker.connect({ expiry: 100 })];
    // The fillers come first in the page, and use up the credit of the connection.
    for (let at = 100; at < 220; at++) publisher.publish(`r/${at}`, 'x', { qos: 1, retain: true });
    publisher.publish('r/last', 'old', { qos: 1, retain: true, properties: { messageExpiryInterval: 5 } });
    broker.advance(2000);
    client.subscribe('r/#', { qos: 1 });
    broker.advance(5000);
    expect(client.receive()).toEqual(Array(120).fill('x'));
    client.unsubscribe('r/#');
    publisher.publish('r/last', 'new', { qos: 1, retain: true });
    expect(subscribeAndPing(client, 'r/last')).toEqual(['suback', 'new', 'pingresp']);
  });
});
