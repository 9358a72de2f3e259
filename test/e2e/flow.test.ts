import { describe, expect, it } from 'vitest';
import { useBroker } from '../support/e2e/broker.js';
import { connect, type TestClient, unique } from '../support/e2e/client/client.js';
import { TRANSPORTS } from '../support/e2e/client/wire.js';
import { until } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

const broker = useBroker({
  transports: TRANSPORTS,
  set: {
    'limits.inflightInboundMax': 10,
    'limits.connectionBufferBytesMax': 65_536,
    'limits.burstBytesMax': 0,
    'limits.queueMessagesMax': 100_000,
  },
});

/** Returns how many packets `client` has not read, after a QoS 0 marker, which passes a full window, has reached it. */
async function countUnread(client: TestClient, publisher: TestClient): Promise<number> {
  const topic = unique('marker');
  await client.subscribe(topic);
  publisher.post(topic, '');
  const place = () => client.unread.findIndex(item => item.cmd === 'publish' && item.topic === topic);
  await until('the marker has arrived', () => place() >= 0);
  client.unread.splice(place(), 1);
  return client.unread.length;
}

describe('Receive Maximum of the client', () => {
  it.each([1, 3, 20])(
    '%i: never more than that in flight, and the next when one is done [MQTT-3.3.4-9]',
    async most => {
      const subscriber = await connect(broker, { version: 5, properties: { receiveMaximum: most } });
      const publisher = await connect(broker);
      const topic = unique('t');
      await subscriber.subscribe(topic, { qos: 2 });
      for (let index = 0; index < 60; index++) {
        await publisher.publish(topic, `${index}`, { qos: index % 2 === 0 ? 1 : 2 });
      }
      expect(await countUnread(subscriber, publisher)).toBe(most);
      const texts: string[] = [];
      for (let index = 0; index < 60; index++) {
        const message = await subscriber.receive();
        texts.push(message.payload.toString());
        expect(subscriber.unread.filter(item => item.cmd === 'publish').length).toBeLessThanOrEqual(most);
      }
      expect(texts.map(Number).sort((left, right) => left - right)).toEqual(
        Array.from({ length: 60 }, (_, index) => index),
      );
    },
  );

  it('QoS 0 and all other packets pass a full window [MQTT-3.3.4-10]', async () => {
    const client = await connect(broker, { version: 5, properties: { receiveMaximum: 1 } });
    const publisher = await connect(broker);
    const topic = unique('t');
    await client.subscribe(`${topic}/#`, { qos: 1 });
    await publisher.publish(`${topic}/1`, 'a', { qos: 1 });
    await publisher.publish(`${topic}/1`, 'b', { qos: 1 });
    await client.expect('publish', { payload: 'a' });
    await publisher.publish(`${topic}/0`, 'c');
    await client.expect('publish', { payload: 'c', qos: 0 });
    await client.ping();
    expect(await countUnread(client, publisher)).toBe(0);
  });

  it('a PUBREC with an error frees its slot (4.9)', async () => {
    const client = await connect(broker, { version: 5, properties: { receiveMaximum: 1 } });
    const publisher = await connect(broker);
    const topic = unique('t');
    await client.subscribe(topic, { qos: 2 });
    for (const payload of ['a', 'b']) await publisher.publish(topic, payload, { qos: 2 });
    const { messageId } = await client.expect('publish', { payload: 'a' });
    expect(await countUnread(client, publisher)).toBe(0);
    client.send({ cmd: 'pubrec', messageId: messageId!, reasonCode: 0x83 });
    await client.receive({ payload: 'b' });
  });

  it('QoS 2 holds its slot until PUBCOMP (4.9)', async () => {
    const client = await connect(broker, { version: 5, properties: { receiveMaximum: 1 } });
    const publisher = await connect(broker);
    const topic = unique('t');
    await client.subscribe(topic, { qos: 2 });
    for (const payload of ['a', 'b']) await publisher.publish(topic, payload, { qos: 2 });
    const { messageId } = await client.expect('publish', { payload: 'a' });
    client.send({ cmd: 'pubrec', messageId: messageId! });
    await client.expect('pubrel');
    expect(await countUnread(client, publisher)).toBe(0);
    client.send({ cmd: 'pubcomp', messageId: messageId! });
    await client.receive({ payload: 'b' });
  });
});

describe('Receive Maximum of the broker', () => {
  it('a client with more QoS 2 in flight than announced is served all the same', async () => {
    const client = await connect(broker, { version: 5 });
    const most = client.connack.properties!.receiveMaximum!;
    expect(most).toBe(10);
    const topic = unique('t');
    for (let messageId = 1; messageId <= most; messageId++) client.post(topic, 'x', { qos: 2, messageId });
    for (let messageId = 1; messageId <= most; messageId++) await client.expect('pubrec', { messageId });
    client.post(topic, 'x', { qos: 2, messageId: 4, dup: true });
    await client.expect('pubrec', { messageId: 4 });
    client.post(topic, 'x', { qos: 2, messageId: most + 1 });
    await client.expect('pubrec', { messageId: most + 1 });
  });

  it('slots are free again after PUBCOMP', async () => {
    const client = await connect(broker, { version: 5 });
    for (let round = 0; round < 30; round++)
      expect(await client.publish(unique('t'), 'x', { qos: 2 })).toBeLessThan(0x80);
  });

  it('3.1.1 knows no such limit and is served', async () => {
    const client = await connect(broker);
    const topic = unique('t');
    for (let messageId = 1; messageId <= 50; messageId++) client.post(topic, 'x', { qos: 2, messageId });
    await client.release(50);
  });
});

describe('Maximum Packet Size of the client', () => {
  it('a message beyond it is left out, those after it come, a QoS 1 one counts as done [MQTT-3.1.2-24] [MQTT-3.1.2-25]', async () => {
    const client = await connect(broker, {
      version: 5,
      properties: { maximumPacketSize: 200, receiveMaximum: 1 },
    });
    const publisher = await connect(broker);
    const topic = unique('t');
    await client.subscribe(topic, { qos: 1 });
    for (const qos of [0, 1] as const) {
      await publisher.publish(topic, 'x'.repeat(500), { qos });
      await publisher.publish(topic, `fits ${qos}`, { qos });
      await client.receive({ payload: `fits ${qos}`, qos });
    }
    await client.expectNoMore();
  });

  it('others with the same subscription get it', async () => {
    const small = await connect(broker, { version: 5, properties: { maximumPacketSize: 100 } });
    const large = await connect(broker, { version: 5 });
    const topic = unique('t');
    await small.subscribe(topic);
    await large.subscribe(topic);
    await large.publish(topic, 'x'.repeat(500));
    await large.receive({ payload: 'x'.repeat(500) });
    await small.expectNoMore();
  });

  it('a retained or waiting message beyond it is left out as well', async () => {
    const publisher = await connect(broker);
    const [topic, clientId] = [unique('t'), unique('c')];
    const first = await connect(broker, { version: 5, clientId, expiry: 60 });
    await first.subscribe(`${topic}/q`, { qos: 1 });
    await first.disconnect();
    await publisher.publish(`${topic}/q`, 'x'.repeat(500), { qos: 1 });
    await publisher.publish(`${topic}/q`, 'fits', { qos: 1 });
    await publisher.publish(`${topic}/r`, 'x'.repeat(500), { qos: 1, retain: true });
    const back = await connect(broker, {
      version: 5,
      clientId,
      clean: false,
      expiry: 0,
      properties: { maximumPacketSize: 200 },
    });
    await back.receive({ payload: 'fits' });
    await back.subscribe(`${topic}/r`, { qos: 1 });
    await back.expectNoMoreRetained();
    await back.disconnect();
    const again = await connect(broker, { version: 5, clientId, clean: false, expiry: 0 });
    await again.expectNoMore();
  });
});

for (const transport of TRANSPORTS)
  describe(`a consumer that does not read, over ${transport}`, () => {
    it('loses QoS 0 beyond its buffer, and nobody else notices', async () => {
      const slow = await connect(broker, { transport });
      const fast = await connect(broker, { transport });
      const publisher = await connect(broker);
      const topic = unique('t');
      for (const client of [slow, fast]) await client.subscribe(topic);
      slow.wire.pause();
      const payload = Buffer.alloc(4096, 'x');
      const count = 8000;
      for (let batch = 0; batch < count; batch += 8) {
        for (let index = 0; index < 8; index++) publisher.post(topic, payload);
        for (let index = 0; index < 8; index++) await fast.receive({ topic });
      }
      await publisher.publish(topic, 'last', { qos: 1 });
      slow.wire.resume();
      let got = 0;
      await slow.ping();
      for (const item of slow.unread) if (item.cmd === 'publish') got++;
      expect(got).toBeLessThan(count);
      slow.unread.length = 0;
      await publisher.publish(topic, 'after', { qos: 1 });
      // The marker `last` may still have been on its way.
      while ((await slow.receive()).payload.toString() !== 'after');
    });

    it('keeps QoS 1 in order and whole', async () => {
      const slow = await connect(broker, { transport });
      const publisher = await connect(broker);
      const topic = unique('t');
      await slow.subscribe(topic, { qos: 1 });
      slow.wire.pause();
      const pad = 'x'.repeat(4096);
      for (let index = 0; index < 1000; index++)
        await publisher.publish(topic, `${index} ${pad}`, { qos: 1 });
      slow.wire.resume();
      const texts = await slow.receiveTexts(1000);
      expect(texts.map(text => Number(text.split(' ')[0]))).toEqual(
        Array.from({ length: 1000 }, (_, index) => index),
      );
      await slow.expectNoMore();
    });
  });

describe('a publisher that never waits for acknowledgements', () => {
  for (const [count, tier] of [
    [4000, {}],
    [20_000, LONG],
  ] as const)
    it(`is slowed down, and none of ${count} QoS 1 messages is lost`, tier, async () => {
      const subscriber = await connect(broker);
      const publisher = await connect(broker);
      const topic = unique('t');
      await subscriber.subscribe(topic, { qos: 1 });
      const receiving = (async () => {
        for (let index = 0; index < count; index++) await subscriber.receive({ payload: `${index}` });
      })();
      for (let index = 0; index < count; index++) publisher.post(topic, `${index}`, { qos: 1 });
      for (let index = 0; index < count; index++) await publisher.expect('puback');
      await receiving;
    });
});
