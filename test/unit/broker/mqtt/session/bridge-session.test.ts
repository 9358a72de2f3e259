import { expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

it('sends a full bridge one stored message at a time', () => {
  const broker = new Broker();
  const [bridge, publisher] = [broker.socket(), broker.connect()];
  let isFull = true;
  Object.assign(bridge.socket, { bridge: { ...broker.limits, tenant: 'default', isFull: () => isFull } });
  bridge.sendConnect({ expiry: 60 });
  broker.pump();
  bridge.take('connack');
  bridge.subscribe('t', { qos: 1 });
  for (const payload of 'abc') publisher.publish('t', payload, { qos: 1 });
  const sent = bridge.messages();
  expect(sent).toHaveLength(1);
  isFull = false;
  bridge.send({ cmd: 'puback', messageId: sent[0].messageId, reasonCode: 0 });
  broker.pump();
  expect(bridge.payloads()).toEqual(['b', 'c']);
});
