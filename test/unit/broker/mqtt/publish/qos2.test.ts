import { afterEach, describe, expect, it } from 'vitest';
import { PUBLISHES } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

const PUBLISHER = { clientId: 'publisher', expiry: 1000, clean: false } as const;

describe('a QoS 2 message', () => {
  for (const expiry of [undefined, 1000]) {
    const kind = expiry === undefined ? 'transient' : 'persistent';

    it(`of a ${kind} session is published once however often it comes, until PUBREL [MQTT-4.3.3-10]`, () => {
      open();
      const receiver = broker.connect();
      receiver.subscribe('t', { qos: 2 });
      const publisher = broker.connect({ expiry });
      publisher.sendPublish('t', 'x', { qos: 2, id: 9 });
      publisher.sendPublish('t', 'x', { qos: 2, id: 9, dup: true });
      broker.pump();
      publisher.sendPublish('t', 'x', { qos: 2, id: 9, dup: true });
      broker.pump();
      const pubrecs = publisher.socket.packets.splice(0);
      expect(pubrecs.every(({ cmd, messageId }) => cmd === 'pubrec' && messageId === 9)).toBe(true);
      expect(pubrecs.length).toBeGreaterThanOrEqual(2);
      for (let i = 0; i < 2; i++) {
        publisher.send({ cmd: 'pubrel', messageId: 9 });
        broker.pump();
        expect(publisher.take('pubcomp', { messageId: 9 }).reasonCode ?? 0).toBe(i === 0 ? 0 : 0x92);
      }
      publisher.publish('t', 'y', { qos: 2, id: 9 });
      expect(receiver.receive()).toEqual(['x', 'y']);
    });
  }

  it('is known again after a reconnect on another shard, also when its PUBREC was lost', () => {
    open({ shards: 2 });
    const receiver = broker.connect({ expiry: 1000 });
    receiver.subscribe('t', { qos: 2 });
    const first = broker.connect(PUBLISHER);
    first.publish('t', 'warm');
    first.sendPublish('t', 'x', { qos: 2, id: 5 });
    broker.pump();
    first.cut();
    const again = broker.connect({ ...PUBLISHER, shard: 1 });
    again.sendPublish('t', 'x', { qos: 2, id: 5, dup: true });
    broker.pump();
    again.take('pubrec', { messageId: 5 });
    again.send({ cmd: 'pubrel', messageId: 5 });
    broker.pump();
    again.take('pubcomp', { messageId: 5 });
    expect(receiver.receive()).toEqual(['warm', 'x']);
  });

  it('is published by its repetition if the store died with it', () => {
    open();
    const receiver = broker.connect({ clientId: 'r', expiry: 1000, clean: false });
    receiver.subscribe('t', { qos: 2 });
    const first = broker.connect(PUBLISHER);
    first.publish('t', 'warm', { qos: 2 });
    receiver.receive();
    broker.kill(broker.storePeer);
    first.sendPublish('t', 'x', { qos: 2, id: 5 });
    broker.pump();
    first.expectNothing();
    broker.replace(broker.storePeer);
    first.take('disconnect', { reasonCode: 0x89 });
    expect(first.closed).toBe(true);
    expect(receiver.closed).toBe(true);
    const again = broker.connect(PUBLISHER);
    again.publish('t', 'x', { qos: 2, id: 5, dup: true });
    expect(broker.connect({ clientId: 'r', expiry: 1000, clean: false }).receive()).toEqual(['x']);
  });

  it('is not taken for received while a member on a thread that dies may not have it', () => {
    open({ shards: 3 });
    const member = { clientId: 'member', expiry: 1000, clean: false } as const;
    broker.connect({ ...member, shard: 1 }).subscribe('$share/g/t', { qos: 2 });
    const first = broker.connect(PUBLISHER);
    first.publish('t', 'warm', { qos: 2 });
    broker.kill(2);
    first.sendPublish('t', 'x', { qos: 2, id: 5 });
    broker.pump();
    first.expectNothing();
    broker.kill(1); // nobody is left who would ask another member
    broker.replace(1);
    broker.replace(2);
    for (const client of broker.open) client.socket.closed = true;
    const again = broker.connect({ ...PUBLISHER, shard: 2 });
    again.publish('t', 'x', { qos: 2, id: 5, dup: true });
    expect(broker.connect(member).receive()).toEqual(['warm', 'x']);
  });

  it('releases its id for good before PUBCOMP goes', () => {
    open();
    const publisher = broker.connect(PUBLISHER);
    publisher.sendPublish('t', 'x', { qos: 2, id: 5 });
    broker.pump();
    publisher.take('pubrec');
    broker.hold(broker.storePeer);
    publisher.send({ cmd: 'pubrel', messageId: 5 });
    broker.pump();
    publisher.expectNothing();
    broker.release(broker.storePeer);
    broker.pump();
    publisher.take('pubcomp', { messageId: 5 });
  });
});

describe("a client that exceeds the broker's Receive Maximum", () => {
  const IDS = Array.from({ length: 40 }, (_, at) => at + 1);

  /** Sends a message for each id while the store stands still. */
  function flood(options: ConnectOptions, qos: 1 | 2, ids = IDS) {
    open({ limits: { inflightInboundMax: 4 } });
    const receiver = broker.connect({ expiry: 1000 });
    receiver.subscribe('t', { qos: 1 });
    const publisher = broker.connect(options);
    broker.hold(broker.storePeer);
    for (const id of ids) publisher.sendPublish('t', `${id}`, { qos, id });
    broker.pump();
    const idsOf = (type: string) => {
      broker.release(broker.storePeer);
      broker.pump();
      return publisher.socket.packets.splice(0).map(({ cmd, messageId }) => (cmd === type ? messageId : cmd));
    };
    return { receiver, publisher, idsOf };
  }

  it.each([
    [1, 'transient', {}],
    [2, 'transient', {}],
    [1, 'persistent', PUBLISHER],
    [2, 'persistent', PUBLISHER],
  ] as const)('is slowed down and loses nothing, at QoS %i in a %s session', (qos, _, options) => {
    const { receiver, publisher, idsOf } = flood(options, qos);
    expect(publisher.socket.paused).toBe(true);
    expect(broker.shards[0]!.counters.values[PUBLISHES + qos]).toBe(5);
    expect(idsOf(qos === 1 ? 'puback' : 'pubrec')).toEqual(IDS);
    expect(receiver.receive()).toEqual(IDS.map(String));
    if (qos === 1) return;
    for (const messageId of IDS) publisher.send({ cmd: 'pubrel', messageId });
    expect(idsOf('pubcomp')).toEqual(IDS);
  });

  it('is not slowed down at the limit itself', () => {
    const { publisher, idsOf } = flood({}, 1, IDS.slice(0, 4));
    expect(publisher.socket.paused).toBe(false);
    expect(idsOf('puback')).toHaveLength(4);
  });

  it('is not slowed down with MQTT 3.1.1, which has no such limit', () => {
    const { publisher, idsOf } = flood({ version: 4 }, 2);
    expect(publisher.socket.paused).toBe(false);
    expect(idsOf('pubrec')).toEqual(IDS);
  });
});
