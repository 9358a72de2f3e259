/** More clients act at once than a thread has work in progress for (mqtt/thread/work-limits.ts). */
import { describe, expect, it } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const REQUESTS_MAX = 512;
const CHANGES_MAX = 256;
const PERSISTENT = { clean: false, expiry: 3600 };
const LIMITS = { connectRatePerSecondMax: 1_000_000, queueMessagesMax: 10_000 };

function open(options = {}) {
  const authenticator = {
    authenticate: ({ userName }) => ({ kind: 'accept', tenant: userName ?? 'default', user: '' }),
  };
  const broker = new Broker({ limits: LIMITS, authenticator, ...options });
  const backend = broker.connect({ clientId: 'backend', ...PERSISTENT });
  backend.subscribe(['data/#', 'state/#'], { qos: 1 });
  return { broker, backend };
}

const willOf = (at: number) => ({ topic: `state/${at}`, payload: `gone ${at}`, qos: 1, retain: true });

function arrive(broker: Broker, count: number, optionsOf: (at: number) => ConnectOptions = () => ({})) {
  return Array.from({ length: count }, (_, at) => {
    const client = broker.socket();
    client.sendConnect({ clientId: `d${at}`, ...optionsOf(at) });
    return client;
  });
}

function connectAll(...args: Parameters<typeof arrive>): TestClient[] {
  const clients = arrive(...args);
  args[0].pump();
  for (const client of clients) client.take('connack', { reasonCode: 0 });
  return clients;
}

/** Lets each device publish in a turn of its own, so that no messages share a request. */
function publishSingly(devices: readonly TestClient[], payloadOf = (_at: number) => 'x'): void {
  for (const [at, device] of devices.entries()) {
    device.sendPublish(`data/${at}`, payloadOf(at), { qos: 1 });
    device.broker.pump();
  }
}

/** Runs all threads but the store, and returns the number of requests that then wait for it. */
function holdStore(broker: Broker, act: () => void): number {
  broker.hold(broker.storePeer);
  act();
  broker.pump();
  return broker.shards[0]!.caller.waitingCount;
}

function releaseStore(broker: Broker): void {
  broker.release(broker.storePeer);
  broker.pump();
}

/** Returns a function that lets time pass, while the store answers older work so slowly that some waiters get no turn. */
function slowDown(broker: Broker, kind: 'storeRequests' | 'openings'): (ms: number) => void {
  const limit = broker.shards[0]!.io.workLimits[kind];
  const older = Array.from({ length: 80 }, () => limit.begin());
  return ms => {
    for (let left = ms; left > 0; left -= 200) {
      limit.end(older.pop()!);
      broker.advance(200);
    }
  };
}

describe('a fleet that publishes at once', { tags: 'slow' }, () => {
  it('waits unread beyond the limit, and each message arrives once and in order', () => {
    const { broker, backend } = open();
    const devices = connectAll(broker, REQUESTS_MAX + 50);
    const pending = holdStore(broker, () => {
      publishSingly(devices, at => `${at} a`);
    });
    expect(pending).toBeLessThanOrEqual(REQUESTS_MAX);
    const last = devices.at(-1)!;
    expect(last.socket.paused).toBe(true);
    last.sendPublish('data/last', 'b', { qos: 1 });
    last.send({ cmd: 'disconnect' });
    releaseStore(broker);
    expect(backend.receive()).toEqual([...devices.map((_, at) => `${at} a`), 'b']);
    for (const device of devices.slice(0, -1)) device.take('puback', { reasonCode: 0 });
    broker.close();
  });

  it('delays neither live messages nor, beyond the work in progress, another tenant', () => {
    const { broker } = open();
    const [other, live] = [broker.connect({ username: 'other', ...PERSISTENT }), broker.connect()];
    other.subscribe('own', { qos: 1 });
    live.subscribe('live', { qos: 1 });
    for (const [client, topic] of [
      [other, 'own'],
      [live, 'live'],
      [live, 'data/0'],
    ] as const) {
      client.publish(topic, 'first', { qos: 1 });
      client.receive();
    }
    const devices = connectAll(broker, 3 * REQUESTS_MAX);
    holdStore(broker, () => {
      publishSingly(devices);
      other.sendPublish('own', 'stored', { qos: 1 });
    });
    live.publish('live', 'at once', { qos: 1 });
    expect(live.receive()).toEqual(['at once']);
    broker.release(broker.storePeer);
    for (let round = 0; round < 20 && other.socket.paused; round++)
      for (const peer of broker.peers) broker.turn(peer);
    expect(other.socket.paused).toBe(false);
    expect(devices.at(-1)!.socket.paused).toBe(true);
    broker.pump();
    other.take('puback');
    expect(other.receive()).toEqual(['stored']);
    broker.close();
  });

  it('keeps a waiting client alive, answers its pings, and drops none of its messages', () => {
    const { broker, backend } = open();
    const devices = connectAll(broker, REQUESTS_MAX + 200);
    const waiting = broker.connect({ keepalive: 2 });
    const crawl = slowDown(broker, 'storeRequests');
    holdStore(broker, () => {
      publishSingly(devices);
      waiting.sendPublish('data/waiting', 'first', { qos: 1 });
    });
    for (let second = 0; second < 4; second++) {
      waiting.sendPublish('data/waiting', `${second}`);
      waiting.send({ cmd: 'pingreq' });
      crawl(2000);
      waiting.take('pingresp');
    }
    waiting.expectNothing();
    releaseStore(broker);
    waiting.take('puback', { reasonCode: 0 });
    expect(
      backend
        .receive()
        .filter(payload => payload !== 'x')
        .sort(),
    ).toEqual(['0', '1', '2', '3', 'first']);
    broker.close();
  });

  it('gets short turns while a fast backend is behind, and only then', () => {
    const { broker, backend } = open();
    const devices = connectAll(broker, 600);
    /** Lets all devices publish in one turn, and returns the number of those that are still unread at its end. */
    const round = () => {
      for (const device of devices) device.sendPublish('data/x', 'x', { qos: 1 });
      broker.shards[0]!.flushTurn();
      return devices.filter(({ socket }) => socket.paused).length;
    };
    devices[0]!.publish('data/x', 'x', { qos: 1 });
    expect([round(), round()]).toEqual([0, 0]);
    broker.advance(1500);
    for (const { messageId } of backend.messages()) backend.send({ cmd: 'puback', messageId });
    broker.pump();
    broker.advance(100);
    expect([round(), round()]).toEqual([0, 600 - 256]);
    broker.pump();
    expect(backend.receive()).toHaveLength(1 + 4 * 600 - 256);
    broker.advance(300);
    expect([round(), round()]).toEqual([0, 0]);
    broker.pump();
    broker.close();
  });

  it('is not held up by a store that does not answer at all', () => {
    const { broker } = open();
    const devices = connectAll(broker, 3 * REQUESTS_MAX);
    holdStore(broker, () => {
      publishSingly(devices);
    });
    broker.advance(1500);
    expect(devices.filter(({ socket }) => socket.paused)).toHaveLength(0);
    releaseStore(broker);
    broker.close();
  });
});

describe('a fleet that connects at once', () => {
  it('is attached in turn, is not timed out for the wait, and does not delay a clean session', () => {
    const { broker } = open();
    const crawl = slowDown(broker, 'openings');
    let devices: TestClient[] = [];
    const pending = holdStore(broker, () => {
      devices = arrive(broker, CHANGES_MAX + 200, () => PERSISTENT);
      crawl(broker.limits.connectTimeoutMs / 2);
    });
    expect(pending).toBeLessThan(CHANGES_MAX + 100);
    broker.connect();
    crawl(broker.limits.connectTimeoutMs);
    releaseStore(broker);
    devices.at(-1)!.take('connack', { reasonCode: 0 });
    broker.close();
  });

  it('attaches nothing for a client that has given up while it waited', () => {
    const { broker } = open();
    const before = broker.asked.get(OP.INBOX_ATTACH)!;
    holdStore(broker, () => {
      const devices = arrive(broker, CHANGES_MAX + 1, () => PERSISTENT);
      broker.pump();
      devices.at(-1)!.cut();
    });
    releaseStore(broker);
    expect(broker.asked.get(OP.INBOX_ATTACH)! - before).toBe(CHANGES_MAX);
    broker.close();
  });
});

describe.each([false, true])(
  'a fleet that vanishes at once (in a cluster: %s)',
  { tags: 'slow' },
  isInCluster => {
    const COUNT = CHANGES_MAX + 50;

    function vanish(optionsOf = (at: number): ConnectOptions => ({ ...PERSISTENT, will: willOf(at) })) {
      const { broker, backend } = open({ isInCluster });
      const devices = connectAll(broker, COUNT, optionsOf);
      const pending = holdStore(broker, () => {
        for (const device of devices) device.socket.cut();
      });
      return { broker, backend, pending };
    }

    it('has its wills published in turn', () => {
      const { broker, backend, pending } = vanish();
      expect(pending).toBe(CHANGES_MAX);
      releaseStore(broker);
      expect(backend.receive()).toEqual(Array.from({ length: COUNT }, (_, at) => `gone ${at}`));
      broker.close();
    });

    it('lets a returning client hurry its own will, which precedes its CONNACK', () => {
      const { broker, backend, pending } = vanish();
      const returned = broker.socket();
      const after = holdStore(broker, () =>
        returned.sendConnect({ clientId: `d${COUNT - 1}`, ...PERSISTENT }),
      );
      expect(after).toBeGreaterThan(pending + Number(isInCluster));
      releaseStore(broker);
      returned.take('connack', { sessionPresent: true });
      returned.publish(`state/${COUNT - 1}`, 'back', { qos: 1 });
      const payloads = backend.receive();
      expect(payloads).toHaveLength(COUNT + 1);
      expect(payloads[CHANGES_MAX]).toBe(`gone ${COUNT - 1}`);
      broker.close();
    });

    it('counts the delay of a will from the end of its connection', () => {
      const properties = { willDelayInterval: 10 };
      const { broker, backend } = vanish(at => ({ ...PERSISTENT, will: { ...willOf(at), properties } }));
      broker.wallMs += 9000;
      releaseStore(broker);
      broker.advance(3000);
      expect(backend.receive()).toHaveLength(COUNT);
      broker.close();
    });
  },
);
