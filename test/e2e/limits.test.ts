/** One broker with low limits and with features turned off. */
import { describe, expect, it } from 'vitest';
import { useBroker } from '../support/e2e/broker.js';
import { connectBytes, field, packet, properties } from '../support/e2e/client/bytes.js';
import { connect, open, unique } from '../support/e2e/client/client.js';
import { offline, resume } from '../support/e2e/protocol/sessions.js';
import { LONG } from '../support/e2e/tiers.js';

const broker = useBroker({
  transports: ['tcp', 'ws'],
  set: {
    'limits.connectTimeoutMs': 2000,
    'limits.keepAliveSecondsMax': 4,
    'limits.inflightInboundMax': 7,
    'limits.packetBytesMax': 4096,
    'limits.topicAliasMax': 3,
    'limits.sessionExpirySecondsMax': 500,
    'limits.subscriptionsPerSessionMax': 5,
    'limits.topicLevelsMax': 4,
    'limits.topicBytesMax': 100,
    'limits.qosMax': 1,
    'limits.queueMessagesMax': 20,
    'limits.queueDropPolicy': 'oldest',
    'features.retain': false,
    'listeners.ws.path': '/broker',
    'listeners.ws.origins': '["https://good.example"]',
  },
});

describe.concurrent('time-outs', () => {
  const webSocket = { path: '/broker', headers: { Origin: 'https://good.example' } };

  it.each(['tcp', 'ws'] as const)(
    'a %s connection without a complete CONNECT is closed, and one with it stays (3.1.0)',
    async transport => {
      const client = await connect(broker, { transport, ...webSocket });
      const silent = await open(broker, { transport, ...webSocket });
      const partial = await open(broker, { transport, ...webSocket });
      partial.sendBytes(connectBytes().subarray(0, 5));
      await silent.expectClosed();
      await partial.expectClosed();
      await client.ping();
    },
  );

  it('a longer keep-alive is cut to the maximum, which CONNACK announces [MQTT-3.2.2-21]', async () => {
    const shorter = await connect(broker, { version: 5, keepalive: 1 });
    const client = await connect(broker, { version: 5, keepalive: 600 });
    expect(client.connack.properties?.serverKeepAlive).toBe(4);
    await client.expectRefused(0x8d);
    expect(shorter.closed, 'the client with the shorter keep-alive goes first').toBeDefined();
  });
});

describe('packets', () => {
  it('CONNACK announces the limits', async () => {
    const { connack } = await connect(broker, { version: 5, expiry: 1000 });
    expect(connack.properties).toMatchObject({
      receiveMaximum: 7,
      maximumPacketSize: 4096,
      topicAliasMaximum: 3,
      sessionExpiryInterval: 500,
    });
  });

  it('a packet beyond the maximum is refused with 0x95 [MQTT-3.2.2-15]', async () => {
    const client = await connect(broker, { version: 5 });
    client.sendBytes(packet(0x30, field('a'), properties(), Buffer.alloc(5000)));
    await client.expectRefused(0x95);
  });

  it('such a packet is refused by its header, before its body arrives', async () => {
    const client = await connect(broker);
    client.sendBytes(Buffer.from([0x30, 0xff, 0xff, 0xff, 0x7f]));
    await client.expectClosed();
  });

  it('a packet of just the maximum passes', async () => {
    const client = await connect(broker);
    const topic = unique('t');
    await client.subscribe(topic);
    const payload = 'x'.repeat(4096 - 3 - 2 - topic.length);
    await client.publish(topic, payload);
    await client.receive({ topic, payload });
  });
});

describe('subscriptions and topics', () => {
  it('a subscription beyond the number allowed gets 0x97, the others stay', async () => {
    const client = await connect(broker, { version: 5 });
    const topic = unique('t');
    const codes = await client.subscribe(Array.from({ length: 7 }, (_, index) => `${topic}/${index}`));
    expect(codes).toEqual([0, 0, 0, 0, 0, 0x97, 0x97]);
    expect(await client.subscribe(`${topic}/0`)).toEqual([0]);
    await client.unsubscribe(`${topic}/1`);
    expect(await client.subscribe(`${topic}/5`)).toEqual([0]);
  });

  it('a filter with too many levels or bytes is refused with 0x8F', async () => {
    const client = await connect(broker, { version: 5 });
    expect(await client.subscribe(['a/b/c/d', 'a/b/c/d/e', 'x'.repeat(101)])).toEqual([0, 0x8f, 0x8f]);
  });

  it('a topic with too many levels is refused with 0x90', async () => {
    const client = await connect(broker, { version: 5 });
    client.post('a/b/c/d/e', 'x', { qos: 1 });
    const answer = await Promise.race([
      client.expect('puback').then(packet => packet.reasonCode),
      client.expectRefused(0x90).then(() => 0x90),
    ]);
    expect(answer).toBe(0x90);
  });

  it('Maximum QoS is announced, grants are lowered, more is refused with 0x9B [MQTT-3.2.2-9] [MQTT-3.2.2-11]', async () => {
    const client = await connect(broker, { version: 5 });
    expect(client.connack.properties?.maximumQoS).toBe(1);
    expect(await client.subscribe(unique('t'), { qos: 2 })).toEqual([1]);
    client.post('a', 'x', { qos: 2 });
    await client.expectRefused(0x9b);
  });
});

describe('the drop policy', () => {
  it('oldest: a full queue drops from the front', async () => {
    const [clientId, topic] = [unique('c'), unique('t')];
    const client = await resume(broker, clientId);
    await client.subscribe(topic, { qos: 1 });
    await client.disconnect();
    const publisher = await connect(broker);
    for (let index = 0; index < 50; index++) await publisher.publish(topic, `${index}`, { qos: 1 });
    const back = await resume(broker, clientId);
    expect(await back.receiveTexts(20)).toEqual(Array.from({ length: 20 }, (_, index) => `${index + 30}`));
    await back.expectNoMore();
    await back.disconnect();
  });
});

describe('limits.queueMessagesMax alone', LONG, () => {
  const limited = useBroker({ set: { 'limits.queueMessagesMax': 20 } });

  it('makes a full queue drop the newest, and the rest stays in order', async () => {
    await offline(limited, 'away', 'news');
    const publisher = await connect(limited, { version: 4 });
    for (let index = 0; index < 50; index++) await publisher.publish('news', `${index}`, { qos: 1 });
    const back = await resume(limited, 'away');
    expect(await back.receiveTexts(20)).toEqual(Array.from({ length: 20 }, (_, index) => `${index}`));
    // The SUBACK follows the stored acknowledgements, so the queue has room for the marker.
    await back.expectNoMore();
    await back.disconnect();
  });
});

describe('features.retain=false', () => {
  it('is announced in CONNACK, and a retained message is refused with 0x9A [MQTT-3.2.2-14]', async () => {
    const client = await connect(broker, { version: 5 });
    expect(client.connack.properties?.retainAvailable).toBe(false);
    client.post('a', 'x', { retain: true });
    await client.expectRefused(0x9a);
  });
});

describe('the WebSocket listener', () => {
  it('the path can be chosen', async () => {
    const headers = { Origin: 'https://good.example' };
    await connect(broker, { transport: 'ws', path: '/broker', headers });
    await expect(open(broker, { transport: 'ws', path: '/mqtt', headers })).rejects.toThrow();
  });

  it('only the origins listed are let in', async () => {
    const headers = { Origin: 'https://evil.example' };
    await expect(open(broker, { transport: 'ws', path: '/broker', headers })).rejects.toThrow();
  });
});
