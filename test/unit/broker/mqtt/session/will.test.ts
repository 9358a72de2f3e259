import { afterEach, describe, expect, it, vi } from 'vitest';
import { WILLS } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { Way } from '../../../../support/unit/broker/mqtt/two-nodes.js';

let broker: Broker;
let watcher: TestClient;
const open = (options: BrokerOptions = {}) => {
  broker = new Broker(options);
  watcher = broker.connect({ clientId: 'watcher' });
  watcher.subscribe('will', { qos: 2 });
};
afterEach(() => broker.close());

const WILL = { topic: 'will', payload: 'gone', qos: 1 };
const delayed = (seconds: number) => ({ ...WILL, properties: { willDelayInterval: seconds } });
const KEEP = { clientId: 'c', expiry: 1000, clean: false } as const;

describe('a will', () => {
  it('is published once when the connection ends without DISCONNECT [MQTT-3.1.2-8]', () => {
    for (const expiry of [undefined, 1000]) {
      open();
      const client = broker.connect({ expiry, will: WILL });
      client.cut();
      expect(watcher.receive()).toEqual(['gone']);
      broker.advance(10_000);
      expect(watcher.receive()).toEqual([]);
      expect(broker.counter(WILLS)).toBe(1);
      broker.close();
    }
  });

  it.each([0, 1, 2])('of QoS %i comes from a client that has never said anything', qos => {
    open();
    broker.connect({ will: { topic: 'will/of/a/new/topic', payload: 'gone', qos } }).cut();
    watcher.subscribe('will/#', { qos: 2 });
    broker.connect({ will: { topic: 'will/of/another', payload: 'gone too', qos } }).cut();
    expect(watcher.receive()).toEqual(['gone too']);
  });

  it('is delivered before the next connection of its client is accepted', () => {
    open({ shards: 2 });
    const will = { topic: 'state', payload: 'offline', qos: 1, retain: true };
    const old = broker.connect({ clientId: 'device', will });
    old.socket.cut(); // nothing is done about it yet
    const next = broker.socket(1);
    next.sendConnect({ clientId: 'device' });
    // The will's receivers come from the match thread, whose reply is delayed.
    const others = broker.peers.filter(peer => peer !== broker.matchPeer);
    for (let turns = 0; turns < 20; turns++) for (const peer of others) broker.turn(peer);
    expect(next.socket.packets).toEqual([]);
    broker.pump();
    next.take('connack', { reasonCode: 0 });
    next.publish('state', 'online', { qos: 1, retain: true });
    watcher.subscribe('state', { qos: 1 });
    expect(watcher.receive()).toEqual(['online']);
  });

  it('is deleted from the store before a client that sent DISCONNECT sees the socket close', () => {
    open();
    const client = broker.connect({ ...KEEP, will: WILL });
    broker.hold(broker.storePeer);
    client.send({ cmd: 'disconnect', reasonCode: 0 });
    broker.pump();
    expect(client.closed).toBe(false);
    broker.release(broker.storePeer);
    broker.pump();
    expect(client.closed).toBe(true);
    expect(watcher.receive()).toEqual([]);
  });

  it('is published if its client disconnects again during the next CONNECT', () => {
    open();
    broker.connect({ ...KEEP, will: delayed(5) }).cut();
    broker.hold(broker.storePeer);
    const back = broker.socket();
    back.sendConnect({ ...KEEP, will: delayed(5) });
    broker.pump();
    back.socket.cut();
    broker.pump();
    broker.release(broker.storePeer);
    broker.pump();
    broker.advance(7000);
    expect(watcher.receive()).toEqual(['gone']);
  });

  it('is dropped by DISCONNECT 0x00 only [MQTT-3.14.4-3]', () => {
    open();
    for (const reasonCode of [0, 0x04, 0x80, 0x98]) {
      broker.connect({ will: WILL, expiry: 100 }).disconnect({ reasonCode });
      expect(watcher.receive()).toEqual(reasonCode === 0 ? [] : ['gone']);
    }
    broker.connect({ will: WILL, version: 4 }).disconnect();
    expect(watcher.receive()).toEqual([]);
  });

  it('is published when the keep-alive passes [MQTT-3.1.2-22]', () => {
    open();
    const client = broker.connect({ will: WILL, keepalive: 10 });
    broker.advance(14_000);
    expect(watcher.receive()).toEqual([]);
    broker.advance(3000);
    client.take('disconnect', { reasonCode: 0x8d });
    expect(watcher.receive()).toEqual(['gone']);
  });

  it('waits for its delay, and a reconnect in that time cancels it [MQTT-3.1.3-9]', () => {
    open({ shards: 2 });
    broker.connect({ ...KEEP, will: delayed(20) }).cut();
    broker.advance(15_000);
    expect(watcher.receive()).toEqual([]);
    const again = broker.connect({ ...KEEP, shard: 1, will: delayed(20) });
    broker.advance(30_000);
    expect(watcher.receive()).toEqual([]);
    again.cut();
    broker.advance(22_000);
    expect(watcher.receive()).toEqual(['gone']);
    broker.advance(100_000);
    expect(watcher.receive()).toEqual([]);
  });

  it('does not outlive its session (3.1.3.2.2)', () => {
    open();
    broker.connect({ ...KEEP, expiry: 5, will: delayed(3000) }).cut();
    broker.advance(8000);
    expect(watcher.receive()).toEqual(['gone']);
    broker.connect({ will: delayed(3000) }).cut(); // a session that ends with its connection
    expect(watcher.receive()).toEqual(['gone']);
    broker.connect({ ...KEEP, will: delayed(3000) }).cut();
    broker.connect({ ...KEEP, clean: true });
    broker.advance(1000);
    expect(watcher.receive()).toEqual(['gone']);
  });

  it('is published at once when DISCONNECT 0x04 ends the session too', () => {
    open();
    const client = broker.connect({ ...KEEP, will: delayed(3000) });
    client.disconnect({ reasonCode: 4, properties: { sessionExpiryInterval: 0 } });
    expect(watcher.receive()).toEqual(['gone']);
    broker.advance(5000);
    expect(watcher.receive()).toEqual([]);
  });

  it('of a connection that is taken over is published, or waits for its delay', () => {
    open({ shards: 2 });
    broker.connect({ ...KEEP, will: WILL });
    broker.connect({ ...KEEP, shard: 1, will: delayed(10) });
    expect(watcher.receive()).toEqual(['gone']);
    broker.connect(KEEP);
    broker.advance(20_000);
    expect(watcher.receive()).toEqual([]);
  });

  it('is published though the thread of its connection died, if the session persists', () => {
    open({ shards: 2 });
    const client = broker.connect({ ...KEEP, shard: 1, will: WILL });
    broker.kill(2);
    broker.replace(2);
    broker.advance(5000);
    expect(watcher.receive()).toEqual(['gone']);
    client.socket.closed = true;
  });

  it('is published though the store died in the middle of it', () => {
    open();
    broker.connect({ ...KEEP, will: delayed(10) }).cut();
    broker.kill(broker.storePeer);
    broker.replace(broker.storePeer);
    broker.advance(15_000);
    expect(watcher.receive()).toEqual(['gone']);
  });

  it('of a client that never was connected is not published', () => {
    open();
    const socket = broker.socket();
    broker.hold(broker.storePeer);
    socket.sendConnect({ ...KEEP, will: WILL });
    broker.pump();
    socket.socket.cut();
    broker.release(broker.storePeer);
    broker.advance(5000);
    expect(watcher.receive()).toEqual([]);
  });

  it('may be held to QoS, RETAIN and topics by the authorizer', () => {
    open({
      authorizer: {
        version: 1,
        mayPublish: (_, topic, qos, retain) => topic === 'will' && qos < 2 && !retain,
        maySubscribe: () => true,
      },
    });
    for (const will of [
      { ...WILL, topic: 'x' },
      { ...WILL, qos: 2 },
      { ...WILL, retain: true },
    ]) {
      const socket = broker.socket();
      socket.sendConnect({ clientId: 'w', will });
      broker.pump();
      socket.take('connack', { reasonCode: 0x87 });
    }
  });

  for (const delay of [5, 3000]) {
    it(`comes once though its session ends no later than its delay of ${delay} s [MQTT-3.1.2-10]`, () => {
      open();
      broker.connect({ ...KEEP, expiry: 5, will: delayed(delay) }).cut();
      broker.advance(30_000);
      expect(watcher.receive()).toEqual(['gone']);
      expect(broker.counter(WILLS)).toBe(1);
    });
  }
});

describe('a message from a reconnected device is not overwritten by its earlier will', () => {
  const STATUS = { topic: 'status', payload: 'offline', qos: 1, retain: true } as const;
  const status = () => {
    const late = broker.connect();
    late.subscribe('status');
    return late.payloads();
  };

  for (const qos of [0, 1, 2] as const) {
    const will = { ...STATUS, qos, properties: { willDelayInterval: 30 } };
    for (const [kind, awayMs, expiry] of [
      ['at a clean start', 300, 60],
      ['when its session has just ended', 5000, 5],
      ['when its session is just being ended', 5999, 5],
    ] as const) {
      it(`${kind}, at QoS ${qos}`, () => {
        open({ shards: 2 });
        broker.connect({ ...KEEP, expiry, will }).cut();
        broker.advance(awayMs);
        const back = broker.connect({ ...KEEP, clean: true, shard: 1, expiry });
        back.publish('status', 'online', { qos: 1, retain: true });
        broker.advance(3000);
        expect(status()).toEqual(['online']);
        expect(broker.counter(WILLS)).toBe(1);
      });
    }
  }

  it('but not before the will is stored: until then its CONNECT waits', () => {
    open();
    broker.connect({ ...KEEP, will: { ...STATUS, properties: { willDelayInterval: 30 } } }).cut();
    broker.kill(1 + broker.shards.length); // the match thread, which knows who is to have the will
    const back = broker.socket();
    back.sendConnect({ ...KEEP, clean: true });
    broker.pump();
    back.expectNothing();
    broker.replace(1 + broker.shards.length);
    back.take('connack', { reasonCode: 0 });
    expect(status()).toEqual(['offline']);
  });
});

describe('an orderly stop', () => {
  const will = { topic: 'status', payload: 'offline', qos: 1, retain: true };
  /** Stops the broker with a device online, and starts it again. */
  const restart = (options: object) => {
    open();
    const device = broker.connect(options);
    device.publish('status', 'online', { qos: 1, retain: true });
    broker.shards[0]!.server.drain('defer-will');
    broker.pump();
    broker = broker.crashed();
    broker.pump();
  };
  const status = () => {
    const late = broker.connect();
    late.subscribe('status');
    return late.payloads();
  };

  it.each([
    ['device', true],
    ['', false],
  ])('leaves the will of the clean session "%s" to another node: %s', (clientId, defersWill) => {
    open({ remote: new Way() });
    const [shard] = broker.shards;
    watcher.disconnect();
    broker.connect({ clientId, will: WILL });
    const release = vi.spyOn(shard.sessions.clientIds, 'release');
    shard.server.drain('defer-any-will');
    broker.pump();
    expect(release.mock.calls).toMatchObject([[{ defersWill }]]);
    expect(broker.counter(WILLS)).toBe(0);
  });

  it('puts off the wills of sessions that persist until their clients had time to come back [MQTT-3.1.2-8]', () => {
    restart({ ...KEEP, will });
    broker.advance(50_000);
    expect(status()).toEqual(['online']);
    broker.advance(15_000);
    expect(status()).toEqual(['offline']);
  });

  it('does so no longer than the session lives', () => {
    restart({ ...KEEP, expiry: 10, will });
    broker.advance(15_000);
    expect(status()).toEqual(['offline']);
  });

  it('publishes no will for clients that reconnect, however long the stop took', () => {
    restart({ ...KEEP, will });
    broker.wallMs += 600_000;
    broker = broker.crashed();
    broker.advance(2000);
    broker.connect({ ...KEEP, will });
    broker.advance(100_000);
    expect(status()).toEqual(['online']);
  });

  it('publishes the retained will of a clean session at once', () => {
    restart({ will });
    expect(status()).toEqual(['offline']);
  });
});
