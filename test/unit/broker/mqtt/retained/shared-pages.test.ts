/** Subscribers of the same filter share the packets of its retained messages. */
import { afterEach, expect, it, vi } from 'vitest';
import { Sender } from '../../../../../src/broker/mqtt/connection/sender.js';
import { DELIVERIES } from '../../../../../src/common/base/metrics.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, SubscribeOptions } from '../../../../support/unit/broker/mqtt/test-client.js';

const TOPICS = Array.from({ length: 300 }, (_, at) => `m/${at}`).sort();
const USER_PROPERTIES = { unit: 'kWh' };
let broker: Broker;

afterEach(() => {
  vi.restoreAllMocks();
  broker.close();
});

/** Returns the messages of clients that subscribe at the same time. */
function subscribeAll(all: readonly (ConnectOptions & SubscribeOptions)[], properties = {}) {
  broker = new Broker();
  const publisher = broker.connect();
  for (const topic of TOPICS)
    publisher.sendPublish(topic, topic === 'm/7' ? topic.repeat(100) : topic, {
      retain: true,
      qos: 1,
      properties,
    });
  broker.pump();
  broker.advance(3000);
  const clients = all.map(options => broker.connect(options));
  for (const [at, client] of clients.entries()) client.sendSubscribe('m/#', all[at]);
  broker.pump();
  for (const { socket } of clients) expect(socket.packets[0].cmd).toBe('suback');
  return clients.map(client => client.messages().sort((one, other) => (one.topic < other.topic ? -1 : 1)));
}

it('encodes its pages less often than they have subscribers', () => {
  const [encode, send] = [vi.spyOn(Sender.prototype, 'encodeRetained'), vi.spyOn(Sender.prototype, 'send')];
  const versions = Array.from({ length: 12 }, (_, at) => ({ version: at % 2 === 0 ? 4 : 5 }) as const);
  for (const [at, messages] of subscribeAll(versions, { userProperties: USER_PROPERTIES }).entries()) {
    expect(messages.map(({ topic }) => topic)).toEqual(TOPICS);
    const { qos, retain, payload, properties } = messages[0];
    expect([qos, retain, `${payload}`, properties?.userProperties?.unit]).toEqual([
      0,
      true,
      'm/0',
      at % 2 === 0 ? undefined : 'kWh',
    ]);
  }
  expect(broker.counter(DELIVERIES)).toBe(12 * TOPICS.length);
  expect(send).not.toHaveBeenCalled();
  expect(encode.mock.calls.length).toBeLessThan(versions.length);
});

it('gives other subscribers of the same page their own packets', () => {
  const small = { properties: { maximumPacketSize: 100 } };
  const [, , identified, acknowledging, limited] = subscribeAll([{}, {}, { id: 5 }, { qos: 1 }, small]);
  expect(identified.map(({ properties }) => properties.subscriptionIdentifier)).toEqual(TOPICS.map(() => 5));
  expect(new Set(acknowledging.map(({ qos, retain }) => `${qos} ${retain}`))).toEqual(new Set(['1 true']));
  expect(limited.map(({ topic }) => topic)).toEqual(TOPICS.filter(topic => topic !== 'm/7'));
});

it('sends the remaining lifetime of messages that expire', () => {
  const [messages] = subscribeAll([{}], { messageExpiryInterval: 10 });
  expect(messages.map(({ properties }) => properties.messageExpiryInterval)).toEqual(TOPICS.map(() => 7));
});
