/** The histograms of latency and the delay of a client, on a simulated clock. */
import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it } from 'vitest';
import { ConnectionReader } from '../../../../../src/broker/mqtt/operator/connection-reader.js';
import { Latencies } from '../../../../../src/broker/mqtt/output/latencies.js';
import {
  ACKNOWLEDGEMENT_SECONDS,
  CounterBlock,
  DELIVERY_SECONDS,
  histogramAt,
} from '../../../../../src/common/base/metrics.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const PERSISTENT = { clean: false, expiry: 600 };
const { bounds } = histogramAt(DELIVERY_SECONDS);

/** Returns the number of messages by the upper bound of their bucket, in milliseconds. */
function bucketsOf({ values }: CounterBlock, base: number) {
  const all = bounds.map((bound, at) => [Math.round(1000 * bound), values[base + at]]);
  return Object.fromEntries(all.filter(([, count]) => count > 0));
}

it('counts each message of a turn with more times than fit', () => {
  const counters = new CounterBlock();
  const latencies = new Latencies(counters, DELIVERY_SECONDS, () => 5000);
  for (let at = 0; at < 1000; at++) latencies.add(at % 2 === 0 ? 4997 : 4000, 2);
  latencies.flush();
  expect(bucketsOf(counters, DELIVERY_SECONDS)).toEqual({ 4: 1000, 1024: 1000 });
});

describe.each([
  ['clean', {}],
  ['persistent', PERSISTENT],
])('a %s subscriber', (_, options) => {
  let broker: Broker;
  afterEach(() => broker.close());

  function subscribe(receiveMaximum: number) {
    broker = new Broker();
    const properties = { receiveMaximum };
    const client = broker.connect({ version: 5, clientId: 'backend', keepalive: 0, properties, ...options });
    client.subscribe('t', { qos: 1 });
    return client;
  }

  it('has the time that its messages have waited in the histogram, without retained ones', () => {
    const subscriber = subscribe(3);
    const publisher = broker.connect({ version: 5 });
    const packets = [1, 2, 3, 4, 5].map(messageId =>
      generate({ cmd: 'publish', topic: 't', qos: 1, messageId, payload: 'x' }, { protocolVersion: 5 }),
    );
    publisher.socket.send(Buffer.concat(packets));
    publisher.publish('kept', 'x', { qos: 1, retain: true });
    broker.advance(3000);
    expect(subscriber.receive()).toHaveLength(5);
    subscriber.subscribe('kept');
    expect(subscriber.receive()).toHaveLength(1);
    const [{ counters }] = broker.shards;
    expect(bucketsOf(counters, DELIVERY_SECONDS)).toEqual({ 1: 3, 4096: 2 });
    expect(bucketsOf(counters, ACKNOWLEDGEMENT_SECONDS)).toEqual({ 1: 6 });
  });

  it('is delayed by its oldest unacknowledged message, also if it acknowledges later ones', () => {
    const subscriber = subscribe(100);
    const publisher = broker.connect({ version: 5, keepalive: 0 });
    const delayMs = () => {
      const clients = [{ tenant: 'default', clientId: 'backend' }];
      const { items } = new ConnectionReader(broker.shards[0]).describe({ clients, seesAllTenants: true });
      return items[0].live.connection.delayMs;
    };
    broker.advance(20_000);
    publisher.publish('t', 'stuck', { qos: 1 });
    const { messageId } = subscriber.take('publish');
    for (let round = 0; round < 4; round++) {
      publisher.publish('t', 'later', { qos: 1 });
      expect(subscriber.receive()).toHaveLength(1);
      broker.advance(10_000);
    }
    expect(delayMs()).toBeGreaterThanOrEqual(38_000);
    expect(delayMs()).toBeLessThanOrEqual(40_000);
    subscriber.send({ cmd: 'puback', messageId });
    expect(delayMs()).toBe(0);
  });
});
