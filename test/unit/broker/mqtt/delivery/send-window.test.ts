/** The number of messages in flight to a client follows its speed, unless the operator has fixed it. */

import { generate } from 'mqtt-packet';
import { afterEach, expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker;
afterEach(() => broker.close());

/** Returns a subscriber with a backlog. `round` answers all its packets after `ms`, and returns the size of the next window. */
function withBacklog({ limits = {}, client = {}, filter = 't', qos = 1, payload = '' } = {}) {
  broker = new Broker({ limits });
  const subscriber = broker.connect({ version: 5, ...client });
  subscriber.subscribe(filter, { qos });
  const publisher = broker.connect({ version: 4 });
  const received = [];
  let sent = 0;
  const publish = count => {
    for (const end = sent + count; sent < end;) {
      const packets = Array.from({ length: Math.min(500, end - sent) }, () =>
        generate({ cmd: 'publish', topic: 't', qos, messageId: ++sent, payload: `${sent}${payload}` }),
      );
      publisher.socket.send(Buffer.concat(packets));
      broker.pump();
    }
  };
  const answer = () => {
    const packets = subscriber.socket.packets.splice(0);
    received.push(
      ...packets.filter(({ cmd }) => cmd === 'publish').map(one => Number.parseInt(one.payload, 10)),
    );
    const kindOf = ({ cmd }) => (cmd === 'pubrel' ? 'pubcomp' : qos === 1 ? 'puback' : 'pubrec');
    subscriber.socket.send(
      Buffer.concat(packets.map(one => generate({ cmd: kindOf(one), messageId: one.messageId }))),
    );
    broker.pump();
  };
  const round = ms => {
    broker.advance(ms);
    for (let step = 0; step < qos; step++) answer();
    return subscriber.socket.packets.length;
  };
  const widest = (rounds, ms) => Math.max(...Array.from({ length: rounds }, () => round(ms)));
  return { subscriber, publish, round, widest, received };
}

it.each([
  ['clean', {}, 1],
  ['clean', {}, 2],
  ['persistent', { clientId: 'backend', clean: false, expiry: 600 }, 1],
])('the window of a fast %s session widens, and its messages keep their order (%#)', (_, client, qos) => {
  const { subscriber, publish, round, widest, received } = withBacklog({ client, qos });
  publish(9000);
  expect(subscriber.socket.packets.length).toBe(256);
  expect(widest(14, 10)).toBeGreaterThan(600);
  while (subscriber.socket.packets.length > 0) round(10);
  expect(received).toEqual(Array.from({ length: 9000 }, (_, at) => at + 1));
});

it.each([
  ['a slow client', {}, 60, 256],
  ['a Receive Maximum', { client: { properties: { receiveMaximum: 300 } } }, 5, 300],
  ['a limit that is set', { limits: { inflightOutboundMax: 256 } }, 5, 256],
  ['a high limit that is set', { limits: { inflightOutboundMax: 400 } }, 500, 400],
  ['large messages of a shared group', { filter: '$share/g/t', payload: 'x'.repeat(9000) }, 10, 256],
])('the window stays narrow for %s', (_, options, ms, expected) => {
  const { publish, widest } = withBacklog(options);
  publish(options.payload ? 4000 : 9000);
  expect(widest(options.payload ? 12 : 20, ms)).toBe(expected);
});

it('the window narrows when the client has slowed down, and when it has been idle', () => {
  const { subscriber, publish, round, widest } = withBacklog();
  publish(9000);
  expect(widest(6, 10)).toBeGreaterThan(600);
  expect(round(1000)).toBe(256);
  publish(3000);
  while (subscriber.socket.packets.length > 0) round(5);
  publish(1000);
  expect(subscriber.socket.packets.length).toBeGreaterThan(600);
  round(0);
  broker.advance(7000);
  publish(1000);
  expect(subscriber.socket.packets.length).toBe(256);
});

it('the window narrows while the client sends other packets, but gets few messages', () => {
  const { subscriber, publish, round, widest } = withBacklog();
  publish(9000);
  expect(widest(6, 10)).toBeGreaterThan(600);
  while (subscriber.socket.packets.length > 0) round(5);
  for (let second = 0; second < 4; second++) {
    subscriber.publish('other', '');
    broker.advance(1000);
  }
  publish(1000);
  expect(subscriber.socket.packets.length).toBe(256);
});
