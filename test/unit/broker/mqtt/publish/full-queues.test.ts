import { afterEach, describe, expect, it } from 'vitest';
import { DROP, DROPS } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

const KEEP = { clientId: 'persistent', expiry: 1000, clean: false } as const;
/** A session that waits for `t`, with nobody connected. */
const createOfflineSession = () => {
  const client = broker.connect(KEEP);
  client.subscribe(['t', 'will'], { qos: 2 });
  client.cut();
};
const code = (answer: { reasonCode?: number }) => answer.reasonCode ?? 0;

describe('a message that a persistent session cannot take', () => {
  for (const qos of [1, 2] as const) {
    for (const expiry of [undefined, 100]) {
      it(`is not acknowledged as stored: QoS ${qos}, publisher's session expiry ${expiry}`, () => {
        open({ limits: { queueMessagesMax: 2 } });
        createOfflineSession();
        const publisher = broker.connect({ expiry });
        expect([1, 2].map(n => code(publisher.publish('t', `${n}`, { qos, id: n })))).toEqual([0, 0]);
        publisher.sendPublish('t', '3', { qos, id: 9 });
        broker.pump();
        publisher.take(qos === 1 ? 'puback' : 'pubrec', { reasonCode: 0x97 });
        expect(broker.counter(DROPS + DROP.QUEUE_FULL)).toBe(1);
        expect(broker.warnings).toMatchObject([{ clientId: 'persistent', queueMessagesMax: 2 }]);
        const back = broker.connect(KEEP);
        expect(back.receive()).toEqual(['1', '2']);
        // The packet id is free again, here and in the store.
        expect(code(publisher.publish('t', '4', { qos, id: 9 }))).toBe(0);
        expect(back.receive()).toEqual(['4']);
      });
    }
  }

  it('may be one that is larger than limits.queueBytesMax', () => {
    open({ limits: { queueBytesMax: 2000 } });
    createOfflineSession();
    const publisher = broker.connect();
    expect(code(publisher.publish('t', 'x'.repeat(3000), { qos: 1 }))).toBe(0x97);
    expect(code(publisher.publish('t', 'x'.repeat(1000), { qos: 1 }))).toBe(0);
  });

  it('is only logged and counted in MQTT 3.1.1, and still reaches other sessions once', () => {
    open({ limits: { queueMessagesMax: 1 } });
    createOfflineSession();
    const other = broker.connect();
    other.subscribe('t', { qos: 2 });
    const publisher = broker.connect({ version: 4, clean: false, clientId: 'old' });
    publisher.publish('t', '1', { qos: 2 });
    publisher.sendPublish('t', '2', { qos: 2, id: 5 });
    broker.pump();
    publisher.take('pubrec', { messageId: 5 });
    publisher.cut();
    const again = broker.connect({ version: 4, clean: false, clientId: 'old' });
    again.sendPublish('t', '2', { qos: 2, id: 5, dup: true });
    broker.pump();
    expect(other.payloads()).toEqual(['1', '2']);
    expect(broker.warnings).toHaveLength(1);
  });

  it('is acknowledged if the oldest message is dropped for it, and the log says so', () => {
    open({ limits: { queueMessagesMax: 1, queueDropPolicy: 'oldest' } });
    createOfflineSession();
    const publisher = broker.connect();
    expect([1, 2].map(n => code(publisher.publish('t', `${n}`, { qos: 1 })))).toEqual([0, 0]);
    expect(broker.warnings).toMatchObject([{ clientId: 'persistent', queueDropPolicy: 'oldest' }]);
    expect(broker.connect(KEEP).receive()).toEqual(['2']);
  });

  it('is not tried again for ever if it is a will', () => {
    open({ limits: { queueMessagesMax: 1 } });
    createOfflineSession();
    broker.connect().publish('t', '1', { qos: 1 });
    const will = { topic: 'will', payload: 'gone', qos: 1, properties: { willDelayInterval: 5 } };
    broker.connect({ expiry: 100, will }).cut();
    broker.advance(60_000);
    expect(broker.counter(DROPS + DROP.QUEUE_FULL)).toBe(1);
  });
});

describe('a message that a session which does not persist cannot take', () => {
  const cases = [1, 2].flatMap(qos =>
    [0, 1].flatMap(shard => ['t', '$share/g/t'].map(filter => ({ qos, shard, filter }))),
  );
  it.each(cases)('gets 0x97: QoS $qos, thread $shard, $filter', ({ qos, shard, filter }) => {
    open({ shards: 2, limits: { queueMessagesMax: 1, inflightOutboundMax: 1 } });
    const slow = broker.connect({ shard });
    slow.subscribe(filter, { qos: 2 });
    const publisher = broker.connect({ expiry: 100 });
    expect([1, 2].map(id => code(publisher.publish('t', `${id}`, { qos, id })))).toEqual([0, 0]);
    publisher.sendPublish('t', '3', { qos, id: 9 });
    broker.pump();
    publisher.take(qos === 1 ? 'puback' : 'pubrec', { reasonCode: 0x97 });
    expect(code(broker.connect({ version: 4 }).publish('t', 'old', { qos }))).toBe(0);
    slow.cut();
    createOfflineSession();
    expect(code(publisher.publish('t', '4', { qos, id: 9 }))).toBe(0);
    expect(broker.connect(KEEP).receive()).toEqual(['4']);
  });
});
