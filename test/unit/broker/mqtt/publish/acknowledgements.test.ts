import { afterEach, describe, expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
afterEach(() => broker.close());

describe('an acknowledgement', () => {
  for (const [kind, expiry] of [
    ['transient', undefined],
    ['persistent', 100],
  ] as const) {
    /** A client to which one message is in flight; with it the message's packet id. */
    const inFlight = (qos: 1 | 2) => {
      broker = new Broker();
      const client = broker.connect({ expiry });
      client.subscribe('t', { qos });
      broker.connect().publish('t', 'x', { qos });
      return { client, messageId: client.messages()[0].messageId };
    };

    for (const [qos, steps] of [
      [1, ['pubrec']],
      [1, ['pubcomp']],
      [2, ['puback']],
      [2, ['pubcomp']],
      [2, ['pubrec', 'puback']],
    ] as const) {
      it(`of the wrong kind ends the connection: ${steps.join(', ')} for QoS ${qos}, ${kind} session [MQTT-4.13.1-1]`, () => {
        const { client, messageId } = inFlight(qos);
        for (const cmd of steps) {
          expect(client.closed).toBe(false);
          client.send({ cmd, messageId });
          broker.pump();
        }
        client.take('disconnect', { reasonCode: 0x82 });
        expect(client.closed).toBe(true);
      });
    }

    it(`that comes late or twice means nothing, ${kind} session`, () => {
      const { client, messageId } = inFlight(1);
      for (const cmd of ['puback', 'puback', 'pubcomp']) client.send({ cmd, messageId });
      client.send({ cmd: 'puback', messageId: 777 });
      broker.pump();
      expect(client.closed).toBe(false);
      client.expectNothing();
    });
  }
});
