/** A lookup waits for the retained messages that are on their way, and a SUBSCRIBE does not wait for those that never come. */
import { afterEach, describe, expect, it } from 'vitest';
import { Broker, type BrokerOptions } from '../harness.js';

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
    expect(broker.mesh.mesh(1).congested).toBe(true);
    reader.sendSubscribe('state');
    // The publisher's thread confirms the route while the store is busy, and is then slower than the others.
    for (let round = 0; round < 5; round++) for (const peer of [2, broker.matchPeer, 1]) broker.turn(peer);
    for (let round = 0; round < 5; round++) for (const peer of [broker.storePeer, 2]) broker.turn(peer);
    broker.pump();
    expect(reader.payloads()).toEqual(['on']);
  });
});
