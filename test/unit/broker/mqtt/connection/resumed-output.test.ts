import { generate } from 'mqtt-packet';
import { expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

it('queued packets that are sent when a socket has drained outlast the end of that turn', () => {
  const broker = new Broker({ limits: { connectionBufferBytesMax: 16_384 } });
  const [publisher, subscriber] = [broker.connect(), broker.connect()];
  subscriber.subscribe('topic', { qos: 1 });
  publisher.publish('topic', 'known');
  subscriber.messages();
  subscriber.socket.stalled = true;
  const payloads = Array.from({ length: 100 }, (_, at) => String(at).padEnd(1000, '.'));
  const packets = payloads.map((payload, at) =>
    generate(
      { cmd: 'publish', topic: 'topic', payload, qos: 1, messageId: at + 1, retain: false, dup: false },
      { protocolVersion: 5 },
    ),
  );
  for (let at = 0; at < packets.length; at += 10) {
    publisher.socket.send(Buffer.concat(packets.slice(at, at + 10)));
    broker.pump();
  }
  subscriber.socket.drain();
  broker.pump();
  expect(subscriber.receive()).toEqual(payloads);
  broker.close();
});
