/** Checks that a sink or a queue gets the same messages straight from a push as after waiting for room. */

import { generate } from 'mqtt-packet';
import { expect, it, onTestFinished } from 'vitest';
import type { DirectReceiver } from '../../../../../src/broker/mqtt/connection/connection-socket.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { ownLimits } from '../../../../../src/common/base/queue-limits.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const NAME = { tenant: 'default', clientId: '$bridge/all' };

function open() {
  const broker = new Broker();
  onTestFinished(() => broker.close());
  const got: Parameters<DirectReceiver['receive']>[] = [];
  const receiver = { isFull: false, receive: (...all: (typeof got)[number]) => got.push(all) };
  const sink = broker.socket();
  Object.assign(sink.socket, { bridge: { ...NAME, ...ownLimits({}), receiver } });
  sink.sendConnect({ clientId: NAME.clientId, expiry: 600 });
  broker.pump();
  sink.take('connack');
  sink.subscribe('#', { qos: 1, id: 7 });
  broker.shards[0]!.dispatcher.taps.set('sinks', [{ ...NAME, filters: ['#'] }]);
  const publisher = broker.connect({ clientId: 'publisher', version: 5 });
  let acknowledged = 0;
  const acknowledgeAll = () => {
    receiver.isFull = false;
    while (acknowledged < got.length) {
      const acks = got.slice(acknowledged).map(([, messageId]) => generate({ cmd: 'puback', messageId }));
      acknowledged = got.length;
      sink.socket.send(Buffer.concat(acks));
      broker.pump();
    }
  };
  /** Every fifth message expires after a second. */
  const publish = (count: number) => {
    for (let at = 0; at < count; at++) {
      const properties = { contentType: `type ${at}`, ...(at % 5 === 4 && { messageExpiryInterval: 1 }) };
      const payload = `${at}`.padEnd(at % 7 === 0 ? 5000 : 0);
      publisher.sendPublish(`t/${at}`, payload, { qos: 1, retain: at % 3 === 0, properties });
    }
    broker.pump();
  };
  /** The receiver is full from the second message on. */
  const fill = () => {
    publish(1);
    receiver.isFull = true;
  };
  const received = () => got.map(([one, ...rest]) => ({ ...one.toMessage(new Message()), rest }));
  return { broker, got, publish, fill, acknowledgeAll, received };
}

it.each([false, true])('a receiver gets the same whether it waits or not; it has been fast: %s', isFast => {
  const [atOnce, waiting] = [false, true].map(waits => {
    const { broker, got, publish, fill, acknowledgeAll, received } = open();
    publish(isFast ? 80 : 1);
    acknowledgeAll();
    broker.advance(100);
    if (waits) fill();
    else publish(1);
    const before = got.length;
    publish(40);
    expect(got.length - before).toBe(waits ? 0 : 40);
    acknowledgeAll();
    expect(got.map(([, , seq]) => seq)).toEqual(got.map((_, at) => at + 1));
    return received();
  });
  expect(atOnce).toEqual(waiting);
  expect(atOnce!.at(-1)).toMatchObject({ topic: Buffer.from('t/39'), origin: expect.any(Buffer) });
});

it('a fast receiver gets no message that has expired while it was full', () => {
  const { broker, got, publish, fill, acknowledgeAll } = open();
  publish(80);
  acknowledgeAll();
  broker.advance(100);
  fill();
  publish(20);
  broker.advance(2000);
  acknowledgeAll();
  expect([got.length, broker.drops(DROP.EXPIRED)]).toEqual([81 + 16, 4]);
});
