/** Each wait that the broker imposes meets each end of a connection, and changes neither the messages nor the will. */

import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import { REASON } from '../../../../../src/broker/codec/codec.js';
import { PAUSE } from '../../../../../src/broker/mqtt/connection/connection.js';
import type { ClientConnection } from '../../../../../src/broker/mqtt/server/client-connection.js';
import { PRESSURE } from '../../../../../src/common/base/memory-pressure.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { permitAll } from '../../../../../src/common/plugin/plugin.js';
import { SLOW } from '../../../../support/e2e/tiers.js';
import { cases } from '../../../../support/seed.js';
import type { AnyPacket, Version } from '../../../../support/unit/broker/mqtt/fake-socket.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { openWaitingOwner } from '../../../../support/unit/broker/mqtt/publish/full-queue.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const DEVICE = { clientId: 'device', keepalive: 4, will: { topic: 'state', payload: 'will', qos: 1 } };
const connectionOf = ({ socket }: TestClient) => socket.handler as ClientConnection;

interface Wait {
  /** The reason for which the device is then paused. */
  readonly pause: keyof typeof PAUSE | undefined;
  readonly options?: BrokerOptions;
  /** Makes the device wait, and returns the function that ends the wait. */
  begin(device: TestClient, broker: Broker): () => void;
}

function holding(peer: 'storePeer' | 'matchPeer', count: number, send: (device: TestClient) => void) {
  return (device: TestClient, broker: Broker) => {
    broker.hold(broker[peer]);
    for (let n = 0; n < count; n++) send(device);
    return () => broker.release(broker[peer]);
  };
}

let allow: () => void;
const authorizer = {
  ...permitAll,
  decide: (_identity, _action, topic) =>
    topic !== 'slow' || new Promise(resolve => (allow = () => resolve(true))),
};

const asking = (topic: string) => (device: TestClient) => {
  device.sendPublish(topic, 'x');
  return () => allow();
};

const WAITS = {
  'its thread to read the socket': {
    pause: undefined,
    begin({ socket }, { shards: [{ turns }] }) {
      const { afterPoll } = turns;
      socket.pause();
      turns.afterPoll = run => {
        socket.resume();
        afterPoll.call(turns, run);
      };
      return () => socket.resume();
    },
  },
  'its turn': {
    pause: 'SLOT',
    begin(device, { shards }) {
      const { storeRequests } = shards[0].io.workLimits;
      const tickets = Array.from({ length: storeRequests.limitMin }, () => storeRequests.begin());
      device.sendPublish('t', 'x', { retain: true });
      return () => {
        for (const ticket of tickets) storeRequests.end(ticket);
      };
    },
  },
  'a store': {
    pause: 'PUBLISHING',
    begin: holding('storePeer', 5, device => device.sendPublish('t', 'x', { qos: 1, retain: true })),
  },
  'a full queue': {
    pause: 'PUBLISHING',
    begin(device, broker) {
      const sink = openWaitingOwner(broker, '$bridge/hook');
      for (let n = 0; n < 7; n++) {
        device.sendPublish('t', 'job', { qos: 1 });
        broker.pump();
      }
      return () => sink.cut();
    },
  },
  'its subscriptions': {
    pause: 'CONTROL',
    begin: holding('matchPeer', 64, device => device.sendSubscribe(`$share/g/${device.id()}`)),
  },
  'a rate': {
    pause: 'RATE',
    options: { limits: { clientBytesPerSecondMax: 10_000 } },
    begin(device) {
      device.sendPublish('t', Buffer.alloc(30_000));
      return () => undefined;
    },
  },
  memory: {
    pause: 'MEMORY',
    begin(device, { shards }) {
      const gauge = { pressure: PRESSURE.SLOW_PUBLISHERS, freeBytes: 0, measure() {} };
      shards[0].limitMemory(gauge);
      gauge.onMeasured();
      device.sendPublish('t', Buffer.alloc(5000));
      return () => undefined;
    },
  },
  'a ring': {
    pause: 'RING',
    begin(device, { shards: [shard] }) {
      const { wire } = shard.io.pressure;
      shard.io.pressure.wire = { congested: true };
      device.sendPublish('t', 'x');
      return () => {
        shard.io.pressure.wire = wire;
        shard.onDrained();
      };
    },
  },
  'its own output': {
    pause: 'OUTPUT',
    options: { limits: { connectionBufferBytesMax: 4096 } },
    begin({ socket }) {
      socket.stalled = true;
      socket.send(Buffer.alloc(8192, generate({ cmd: 'pingreq' })));
      return () => socket.drain();
    },
  },
  'an authorizer': { pause: 'DECIDING', options: { authorizer }, begin: asking('slow') },
  'an authorizer after a plugin': {
    pause: 'REDECIDING',
    options: {
      authorizer,
      intercept: (_, { topic }) => (topic === 'renamed' ? { topic: 'slow' } : undefined),
    },
    begin: asking('renamed'),
  },
  'the check after a pause of its node': {
    pause: 'CHECKING',
    begin(device) {
      const connection = connectionOf(device);
      connection.pauseForCheck();
      return () => connection.resumeAfterCheck();
    },
  },
  'its CONNACK': { pause: 'CONNECTING', begin: holding('storePeer', 0, () => undefined) },
} satisfies Record<string, Wait>;

/** The new connection keeps a persistent session, and publishes as soon as it may. */
const takeoverOn = (shard: number) => (_: TestClient, broker: Broker) => {
  const next = broker.socket(shard);
  next.sendConnect({ clientId: DEVICE.clientId, clean: false });
  next.sendPublish('reading', 'next');
};

const ENDS: Record<string, (device: TestClient, broker: Broker) => void> = {
  'a takeover on its thread': takeoverOn(0),
  'a takeover on another thread': takeoverOn(1),
  'its close': ({ socket }) => socket.finish(),
  'its keep-alive': () => undefined,
  'a kick': device => connectionOf(device).kick(),
  'a drain': (_, { shards }) => shards[0].server.sendAway(REASON.useAnotherServer, 'drained', 'keep-will'),
  'a stop': (_, { shards }) => shards[0].server.drain('keep-will'),
  'the removal of its listener': (device, { shards }) =>
    shards[0].server.removeListener(connectionOf(device).access, 'keep-will'),
};

/** In a cluster, the session directory ends a connection in the same way for a takeover on any node. */
function open(wait: Wait, { version = 5 as Version, isPersistent = false, isInCluster = false } = {}) {
  const limits = { pendingPublishMax: 4, ...wait.options?.limits };
  const broker = new Broker({ shards: 2, ...wait.options, limits, isInCluster });
  const watcher = broker.connect({ shard: 1 });
  watcher.subscribe(['reading', 'state']);
  const device = broker.socket();
  const isConnecting = wait.pause === 'CONNECTING';
  device.sendConnect({
    ...DEVICE,
    version,
    ...((isPersistent || isConnecting) && { clean: false, expiry: 60 }),
  });
  if (!isConnecting) broker.pump();
  const release = wait.begin(device, broker);
  broker.pump();
  expect(connectionOf(device).pauseReasons).toBe(PAUSE[wait.pause] ?? 0);
  return { broker, watcher, device, release };
}

const HISTORIES = fc.record({
  version: fc.constantFrom<Version>(3, 4, 5),
  isPersistent: fc.boolean(),
  isInCluster: fc.boolean(),
  messages: fc.array(fc.record({ qos: fc.constantFrom(0, 1, 2), retain: fc.boolean() }), { minLength: 1 }),
  disconnects: fc.boolean(),
  readBytes: fc.constantFrom(7, 65_536),
  /** After a second, the broker has read ahead. */
  msBeforeEnd: fc.constantFrom(0, 0, 1700),
  msAfterEnd: fc.constantFrom(0, 300),
});

it('every reason for a pause has a wait below', () => {
  expect(Object.values(WAITS).map(({ pause }) => pause)).toEqual(expect.arrayContaining(Object.keys(PAUSE)));
});

describe.each(Object.entries(WAITS))('a client that waits for %s', SLOW, (name, wait) => {
  it.each(Object.entries(ENDS))('loses nothing by %s', async (endName, end) => {
    const changesNothing = fc.property(HISTORIES, async history => {
      const { version, messages, disconnects, readBytes } = history;
      const { broker, watcher, device, release } = open(wait, history);
      const packets: AnyPacket[] = messages.map(({ qos, retain }, n) => ({
        cmd: 'publish',
        topic: 'reading',
        payload: `${n}`,
        messageId: device.id(),
        retain,
        // A full queue refuses the unacknowledged messages of a client that has gone (read-ahead.test.ts).
        qos: name === 'a full queue' ? 0 : qos,
      }));
      if (disconnects) packets.push({ cmd: 'disconnect' });
      const bytes = Buffer.concat(packets.map(packet => generate(packet, { protocolVersion: version })));
      for (let at = 0; at < bytes.length; at += readBytes)
        device.socket.send(bytes.subarray(at, at + readBytes));
      if (history.msBeforeEnd > 0) broker.advance(history.msBeforeEnd);
      end(device, broker);
      broker.pump();
      if (history.msAfterEnd > 0) broker.advance(history.msAfterEnd);
      release();
      await broker.settle();
      for (let ticks = 0; ticks < 150 && connectionOf(device).openSocket !== null; ticks++)
        broker.advance(100);
      broker.advance(100);
      expect(watcher.payloads()).toEqual([
        ...messages.map((_, n) => `${n}`),
        ...(disconnects ? [] : ['will']),
        ...(endName.includes('takeover') ? ['next'] : []),
      ]);
      expect([device.closed, broker.drops(DROP.PUBLISHER_WAITING)]).toEqual([true, 0]);
      broker.close();
    });
    await fc.assert(changesNothing, { numRuns: cases(3) });
  });
});

describe('input that cannot be handled is counted, and its DISCONNECT holds,', () => {
  const LAST_PACKETS = Buffer.concat([
    generate({ cmd: 'publish', topic: 'reading', payload: 'a', retain: true }),
    generate({ cmd: 'disconnect' }),
  ]);

  it.each([
    ['an authorizer', 2],
    ['its CONNACK', 1],
  ])('if a kicked client waits too long for %s', async (name, drops) => {
    const { broker, watcher, device, release } = open(WAITS[name], { version: 4 });
    device.socket.send(LAST_PACKETS);
    connectionOf(device).kick();
    broker.advance(1000);
    expect(device.closed).toBe(true);
    release();
    await broker.settle();
    expect([watcher.payloads(), broker.drops(DROP.PUBLISHER_WAITING)]).toEqual([[], drops]);
    broker.close();
  });

  it('if a failure ends the connection at once', () => {
    const broker = new Broker({ limits: { clientBytesPerSecondMax: 100 } });
    const [watcher, device] = [broker.connect(), broker.connect({ ...DEVICE, version: 4 })];
    watcher.subscribe(['reading', 'state']);
    const large = generate({ cmd: 'publish', topic: 't', payload: Buffer.alloc(1000) });
    device.socket.send(Buffer.concat([large, LAST_PACKETS]));
    connectionOf(device).session!.onStoreLost('the session store was restarted');
    broker.pump();
    expect([watcher.payloads(), broker.drops(DROP.PUBLISHER_WAITING)]).toEqual([[], 1]);
    broker.close();
  });
});

it('a kicked client that keeps sending passes its rate by a bounded amount, and is closed', () => {
  const limits = { clientBytesPerSecondMax: 10_000, pendingPublishBytesMax: 100_000 };
  const { broker, watcher, device } = open({ ...WAITS['a rate'], options: { limits } });
  connectionOf(device).kick();
  for (let ticks = 0; ticks < 8; ticks++) {
    for (let n = 0; n < 5; n++) device.sendPublish('reading', Buffer.alloc(10_000));
    broker.advance(100);
  }
  device.take('disconnect', { reasonCode: REASON.administrativeAction });
  expect(watcher.messages().map(({ topic }) => topic)).toEqual([...Array(10).fill('reading'), 'state']);
  broker.close();
});

it('a waiting client loses nothing if a lower limit makes it reconnect', () => {
  const broker = new Broker(WAITS['a rate'].options);
  const device = broker.connect(DEVICE);
  WAITS['a rate'].begin(device);
  device.sendPublish('reading', 'a', { retain: true });
  const tenant = { name: 'default', state: 'active', changedAtMs: 0, limits: { qosMax: 1 } };
  broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(tenant)]]);
  broker.advance(1000);
  device.take('disconnect', { reasonCode: REASON.administrativeAction });
  const reader = broker.connect();
  reader.subscribe('reading');
  expect(reader.payloads()).toEqual(['a']);
  broker.close();
});
