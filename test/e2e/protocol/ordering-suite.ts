import { expect, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { connect, unique } from '../../support/e2e/client/client.js';

export function orderingSuite(broker: Broker): void {
  it.each([0, 1, 2] as const)(
    'one publisher, one topic, QoS %i: a thousand in the order sent [MQTT-4.6.0-6]',
    async qos => {
      const subscriber = await connect(broker);
      const publisher = await connect(broker);
      const topic = unique('t');
      await subscriber.subscribe(topic, { qos });
      const receiving = subscriber.receiveTexts(1000);
      for (let batch = 0; batch < 20; batch++) {
        for (let index = batch * 50; index < batch * 50 + 50; index++)
          publisher.post(topic, `${index}`, { qos });
        for (let back = 0; back < 50 && qos === 1; back++) await publisher.expect('puback');
        if (qos === 2) await publisher.release(50);
      }
      expect(await receiving).toEqual(Array.from({ length: 1000 }, (_, index) => `${index}`));
    },
  );

  it('a subscriber that falls silent does not hold up another', async () => {
    const [silent, fast] = [await connect(broker), await connect(broker)];
    const publisher = await connect(broker);
    const topic = unique('t');
    await silent.subscribe(topic, { qos: 2 });
    await fast.subscribe(topic, { qos: 2 });
    for (let index = 0; index < 20; index++) {
      await publisher.publish(topic, `${index}`, { qos: 1 });
      await fast.receive({ payload: `${index}` });
    }
    for (let index = 0; index < 20; index++) await silent.expect('publish', { payload: `${index}` });
  });

  it('many publishers to many subscribers: every message arrives, in the order of its publisher', async () => {
    const topic = unique('t');
    const subscribers = await Promise.all(Array.from({ length: 6 }, () => connect(broker)));
    const publishers = await Promise.all(Array.from({ length: 6 }, () => connect(broker)));
    for (const subscriber of subscribers) await subscriber.subscribe(`${topic}/+`, { qos: 1 });
    const receiving = subscribers.map(subscriber => subscriber.receiveTexts(600));
    for (let index = 0; index < 100; index++) {
      for (const [which, publisher] of publishers.entries()) {
        publisher.post(`${topic}/${which}`, `${which}:${index}`, { qos: 1 });
      }
    }
    for (const texts of await Promise.all(receiving)) {
      for (let which = 0; which < 6; which++) {
        const own = texts.filter(text => text.startsWith(`${which}:`));
        expect(own).toEqual(Array.from({ length: 100 }, (_, index) => `${which}:${index}`));
      }
    }
  });
}
