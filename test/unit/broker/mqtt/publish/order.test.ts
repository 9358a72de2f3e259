import { afterEach, describe, expect, it } from 'vitest';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

/** Packets that came, in words, with acknowledgements left out. */
const came = (client: TestClient) =>
  client.messages().map(({ payload, retain }) => `${payload}${retain ? ' (retained)' : ''}`);

describe('packets of one connection take effect in the order in which they came [MQTT-4.2]', () => {
  for (const [kind, expiry] of [
    ['transient', undefined],
    ['persistent', 100],
  ] as const) {
    for (const qos of [0, 1, 2] as const) {
      it(`SUBSCRIBE, then PUBLISH: a ${kind} session gets its message at QoS ${qos}`, () => {
        open({ shards: 2 });
        const client = broker.connect({ expiry });
        client.sendSubscribe('t', { qos });
        client.sendPublish('t', 'x', { qos });
        broker.pump();
        expect(came(client)).toEqual(['x']);
      });

      it(`PUBLISH, then UNSUBSCRIBE: a ${kind} session still gets its message at QoS ${qos}`, () => {
        open();
        const client = broker.connect({ expiry });
        client.subscribe('t', { qos });
        client.sendPublish('t', 'x', { qos });
        client.sendUnsubscribe('t');
        broker.pump();
        expect(came(client)).toEqual(['x']);
      });

      it(`UNSUBSCRIBE, then PUBLISH: a ${kind} session gets nothing at QoS ${qos}`, () => {
        open();
        const client = broker.connect({ expiry });
        client.subscribe('t', { qos });
        client.publish('t', 'warm', { qos });
        expect(came(client)).toEqual(['warm']);
        client.sendUnsubscribe('t');
        client.sendPublish('t', 'x', { qos });
        broker.pump();
        expect(came(client)).toEqual([]);
      });

      it(`a retained PUBLISH, then SUBSCRIBE: a ${kind} session gets it once at QoS ${qos}`, () => {
        open();
        const client = broker.connect({ expiry });
        client.sendPublish('t', 'x', { qos, retain: true });
        client.sendSubscribe('t', { qos });
        broker.pump();
        expect(came(client)).toEqual(['x (retained)']);
      });
    }

    it(`a ${kind} session gets the answer to a request that follows its SUBSCRIBE, from any shard`, () => {
      open({ shards: 2 });
      const server = broker.connect({ shard: 1 });
      server.subscribe('request');
      const client = broker.connect({ shard: 0, expiry });
      client.sendSubscribe('answer', { qos: 1 });
      client.sendPublish('request', '?');
      for (let turns = 0; turns < 1000 && server.socket.packets.length === 0; turns++) broker.turn(turns % 5);
      expect(server.payloads()).toEqual(['?']);
      server.sendPublish('answer', '!', { qos: 1 });
      broker.pump();
      expect(came(client)).toEqual(['!']);
    });
  }

  it('also behind a QoS 2 message, which is retained before it is marked as received', () => {
    open();
    const client = broker.connect({ expiry: 100 });
    client.subscribe('t', { qos: 1 });
    client.sendPublish('t', 'first', { qos: 2, retain: true });
    client.sendPublish('t', 'second', { qos: 1, retain: true });
    client.sendUnsubscribe('t');
    broker.pump();
    expect(came(client)).toEqual(['first', 'second']);
  });

  it('a message that waits for its turn does not go to the shared group of the next', () => {
    open();
    const [client, member] = [broker.connect({ expiry: 100 }), broker.connect({ expiry: 100 })];
    member.subscribe('$share/g/work', { qos: 1 });
    for (const topic of ['other', 'work']) client.publish(topic, 'warm');
    came(member);
    client.sendPublish('other', 'not for the group', { qos: 2, retain: true });
    client.sendPublish('work', 'job', { qos: 2 });
    broker.pump();
    expect(came(member)).toEqual(['job']);
  });

  it('of retained messages that are sent again the last one stays, though it is not published again', () => {
    open();
    for (const dup of [false, true]) {
      const client = broker.connect({ expiry: 100, clientId: 'same', clean: false });
      client.sendPublish('t', 'old', { qos: 1, retain: true, id: 1, dup });
      client.sendPublish('t', 'new', { qos: 2, retain: true, id: 2, dup });
      broker.pump();
      client.socket.cut();
    }
    const reader = broker.connect();
    reader.subscribe('t');
    expect(came(reader)).toEqual(['new (retained)']);
  });

  it('whatever they are: each message finds the subscription that stood when it was sent', () => {
    open();
    for (const expiry of [undefined, 100]) {
      const client = broker.connect({ expiry });
      for (let i = 0; i < 20; i++) {
        client.sendSubscribe('t', { qos: 1 });
        client.sendPublish('t', `in ${i}`, { qos: 1 });
        client.sendUnsubscribe('t');
        client.sendPublish('t', `out ${i}`, { qos: 1 });
      }
      broker.pump();
      expect(client.receive.call(quiet(client))).toEqual(Array.from({ length: 20 }, (_, i) => `in ${i}`));
    }
  });

  it('acknowledges in order what waited behind a SUBSCRIBE, refused messages as well', () => {
    open({ limits: { topicBytesMax: 20 } });
    const client = broker.connect();
    client.sendSubscribe('t');
    const ids = ['a', 'b'.repeat(30), 'c'].map(topic => client.sendPublish(topic, 'x', { qos: 1 }));
    expect(client.socket.packets).toEqual([]);
    broker.pump();
    expect(client.socket.packets.map(({ cmd }) => cmd)).toEqual(['suback', 'puback', 'puback', 'puback']);
    expect(client.socket.packets.slice(1).map(({ messageId }) => messageId)).toEqual(ids);
  });

  it('publishes the messages and stores the subscriptions that preceded the disconnect', () => {
    open();
    const other = broker.connect();
    other.subscribe('t');
    const client = broker.connect({ expiry: 100, clientId: 'gone' });
    client.sendPublish('new', '1', { qos: 1 });
    client.sendSubscribe('kept', { qos: 1 });
    client.sendPublish('t', '2');
    client.disconnect();
    expect(other.payloads()).toEqual(['2']);
    other.publish('kept', 'for later', { qos: 1 });
    expect(broker.connect({ expiry: 100, clientId: 'gone', clean: false }).payloads()).toEqual(['for later']);
  });

  it('subscribes to nothing for a transient session that has gone', () => {
    open();
    const client = broker.connect();
    client.sendPublish('new', '1', { qos: 1 });
    client.sendSubscribe('t');
    client.cut();
    const { router } = broker.shards[0]!;
    expect(router.subscribers.matching(DEFAULT_TENANT, 't')).toEqual([]);
    expect(router.tenant(DEFAULT_TENANT).routes.size).toBe(0);
  });

  it('publishes a will behind what its client had published itself', () => {
    open();
    const device = broker.connect({ will: { topic: 'status', payload: 'offline', qos: 1, retain: true } });
    device.sendSubscribe('commands');
    device.sendPublish('status', 'online', { qos: 1, retain: true });
    device.cut();
    const late = broker.connect();
    late.subscribe('status');
    expect(late.payloads()).toEqual(['offline']);
  });

  it('stops reading while much waits behind a SUBSCRIBE, and goes on', () => {
    open({ limits: { pendingPublishMax: 10 } });
    const other = broker.connect();
    other.subscribe('t');
    const client = broker.connect({ version: 4, expiry: undefined });
    broker.hold(broker.matchPeer);
    client.sendSubscribe('own');
    for (let i = 0; i < 50; i++) client.sendPublish('t', `${i}`);
    broker.pump();
    expect(client.socket.paused).toBe(true);
    expect(other.payloads()).toEqual([]);
    broker.release(broker.matchPeer);
    broker.pump();
    expect(client.socket.paused).toBe(false);
    expect(other.payloads()).toEqual(Array.from({ length: 50 }, (_, i) => `${i}`));
  });
});

/** Without the answers to its own packets. */
function quiet(client: TestClient): TestClient {
  const { packets } = client.socket;
  packets.splice(0, packets.length, ...packets.filter(({ cmd }) => cmd === 'publish'));
  return client;
}
