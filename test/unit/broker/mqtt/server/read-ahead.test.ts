/** A client whose connection is paused is still heard, whatever the reason for the pause. */

import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it } from 'vitest';
import type { ClientConnection } from '../../../../../src/broker/mqtt/server/client-connection.js';
import { PRESSURE } from '../../../../../src/common/base/memory-pressure.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { permitAll } from '../../../../../src/common/plugin/plugin.js';
import { cases } from '../../../../support/seed.js';
import type { AnyPacket, Version } from '../../../../support/unit/broker/mqtt/fake-socket.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { openWaitingOwner } from '../../../../support/unit/broker/mqtt/publish/full-queue.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const LIMITS = { pendingPublishMax: 4, pendingPublishBytesMax: 16 * 1024 };
const KEPT_BYTES_MAX = 64 * 1024;
const WILL = { topic: 'state', payload: Buffer.from('will') };
const LARGE = 'x'.repeat(10_000);

/** A reason for a pause. `begin` pauses the client, and returns the function that ends the pause. */
interface Pause {
  readonly options?: BrokerOptions;
  begin(client: TestClient): () => void;
}

let broker: Broker;
let allow: () => void;
afterEach(() => broker.close());

function holding(peerOf: () => number, send: (client: TestClient) => void, count: number): Pause {
  return {
    begin(client) {
      broker.hold(peerOf());
      for (let n = 0; n < count; n++) send(client);
      return () => broker.release(peerOf());
    },
  };
}

const PAUSES = {
  'a full queue': {
    begin(client) {
      const sink = openWaitingOwner(broker, '$bridge/hook');
      for (let n = 0; n < 7; n++) {
        client.sendPublish('t', 'job', { qos: 1 });
        broker.pump();
      }
      return () => void sink.receive();
    },
  },
  'a rate': {
    options: { limits: { clientBytesPerSecondMax: 100_000 } },
    begin(client) {
      client.sendPublish('t', Buffer.alloc(1_000_000));
      return () => broker.advance(2000);
    },
  },
  'an authorizer': {
    options: {
      authorizer: {
        ...permitAll,
        decide: (_identity, _action, topic) =>
          topic !== 'slow' || new Promise(resolve => (allow = () => resolve(true))),
      },
    },
    begin(client) {
      client.sendPublish('slow', 'x');
      return () => allow();
    },
  },
  'a store': holding(
    () => broker.storePeer,
    client => client.sendPublish('t', 'x', { qos: 1, retain: true }),
    5,
  ),
  subscriptions: holding(
    () => broker.matchPeer,
    client => client.sendSubscribe(`filter/${client.id()}`),
    64,
  ),
} satisfies Record<string, Pause>;

function open({ options, begin }: Pause, version: Version = 4, keepalive = 2) {
  broker = new Broker({ ...options, limits: { ...LIMITS, ...options?.limits } });
  const watcher = broker.connect();
  watcher.subscribe(['state', 'reading']);
  const device = broker.connect({ version, keepalive, will: WILL, properties: { receiveMaximum: 1 } });
  device.subscribe('command', { qos: 1 });
  // The receivers of these topics are then known.
  device.publish('reading', 'first');
  watcher.publish('command', 'first');
  for (const client of [device, watcher]) expect(client.payloads()).toEqual(['first']);
  const connection = device.socket.handler as ClientConnection;
  const end = begin(device);
  broker.pump();
  expect(connection.isPaused).toBe(true);
  return { watcher, device, connection, end };
}

function pings(device: TestClient, seconds: number): number {
  for (let n = 0; n < seconds; n++) {
    device.send({ cmd: 'pingreq' });
    broker.advance(1000);
  }
  return device.socket.packets.filter(({ cmd }) => cmd === 'pingresp').length;
}

async function finish(end: () => void): Promise<void> {
  for (let round = 0; round < 8; round++) {
    end();
    await broker.settle();
    broker.advance(300);
  }
}

const STALLING = Object.entries(PAUSES).filter(([name]) => name !== 'a rate');

describe.each(STALLING)('a client that waits for %s', (name, pause) => {
  it('is heard, and its messages arrive in order or are counted', async () => {
    const inputs = fc.record({
      version: fc.constantFrom<Version>(3, 4, 5),
      sizes: fc.array(fc.constantFrom(0, 200, 20_000, 90_000), { maxLength: 12 }),
      readBytes: fc.constantFrom(1_001, 65_536),
      ending: fc.constantFrom('stays', 'closes', 'disconnects', 'falls silent'),
    });
    const isHeard = fc.property(inputs, async ({ version, sizes, readBytes, ending }) => {
      const { watcher, device, connection, end } = open(pause, version);
      for (const command of ['a', 'b']) watcher.sendPublish('command', command, { qos: 1 });
      broker.pump();
      const packets: AnyPacket[] = sizes.map((size, n) => ({
        cmd: 'publish',
        topic: 'reading',
        payload: `${n}`.padEnd(size),
      }));
      for (const { messageId } of device.messages()) packets.push({ cmd: 'puback', messageId });
      const bytes = Buffer.concat(packets.map(packet => generate(packet, { protocolVersion: version })));
      for (let at = 0; at < bytes.length; at += readBytes)
        device.socket.send(bytes.subarray(at, at + readBytes));
      expect(pings(device, 4)).toBe(4);
      // An MQTT 5 client gets the second command when it has acknowledged the first.
      expect(device.payloads()).toEqual(version === 5 ? ['b'] : []);
      expect(connection.session!.queue.countUnconfirmed()).toBe(version === 5 ? 1 : 0);
      expect(connection.readAhead!.bytes).toBeLessThanOrEqual(KEPT_BYTES_MAX);
      if (ending === 'disconnects') device.disconnect();
      if (ending === 'closes' || ending === 'disconnects') device.cut();
      if (ending === 'stays') device.send({ cmd: 'pingreq' });
      else broker.advance(ending === 'falls silent' ? 4000 : 1000);
      // Without a will, only a full queue is a reason to hurry.
      const hasEnded = ending === 'disconnects' ? name === 'a full queue' : ending !== 'stays';
      expect(connection.session === null).toBe(hasEnded);
      connection.silenceMsMax = 0;
      await finish(end);
      const arrived = watcher.payloads();
      const readings = arrived.filter(payload => payload !== 'will').map(Number);
      expect(arrived.length - readings.length).toBe(Number(ending === 'closes' || ending === 'falls silent'));
      expect(readings).toEqual([...new Set(readings)].sort((a, b) => a - b));
      const undecided = Number(hasEnded && name === 'an authorizer');
      expect(readings.length + broker.drops(DROP.PUBLISHER_WAITING)).toBe(sizes.length + undecided);
      const keepsAll = name !== 'an authorizer' || !hasEnded;
      if (keepsAll && bytes.length < KEPT_BYTES_MAX / 2) expect(readings.length).toBe(sizes.length);
      expect(connection.readAhead).toBeNull();
      broker.close();
    });
    await fc.assert(isHeard, { numRuns: cases(10) });
  });
});

it('QoS 1 beyond the bound stays in the kernel, and nothing is lost if the queue drains in time', async () => {
  const { watcher, device, connection, end } = open(PAUSES['a full queue'], 4, 60);
  for (let n = 0; n < 20; n++) device.sendPublish('reading', LARGE, { qos: 1 });
  broker.advance(40_000);
  expect(connection.readAhead!.bytes).toBeLessThan(KEPT_BYTES_MAX + 2 * LARGE.length);
  expect(device.socket.unreadBytes).toBeGreaterThan(0);
  await finish(end);
  expect([watcher.messages().length, device.socket.packets.length, device.closed]).toEqual([20, 27, false]);
});

it('a client beyond the bound is disconnected after its keep-alive, and only its stored messages are acknowledged', () => {
  const { watcher, device } = open(PAUSES['a full queue'], 5);
  for (let n = 0; n < 20; n++) device.sendPublish('reading', LARGE, { qos: 1 });
  broker.advance(5000);
  device.take('disconnect', { reasonCode: 0x97 });
  expect(device.socket.packets.length).toBe(broker.store.inbox.memory.messages);
  expect(watcher.payloads()).toEqual(['will']);
});

it.each([
  [10, true],
  [0, false],
])(
  'with idleProbeSeconds %i, such a client without a keep-alive is disconnected: %s',
  async (idleProbeSeconds, isClosed) => {
    const { device, end } = open(
      { ...PAUSES['a full queue'], options: { limits: { idleProbeSeconds } } },
      5,
      0,
    );
    for (let n = 0; n < 20; n++) device.sendPublish('reading', LARGE, { qos: 1 });
    broker.advance(8000);
    expect(device.closed).toBe(false);
    broker.advance(5000);
    expect(device.closed).toBe(isClosed);
    await finish(end);
  },
);

it('a message that sets a topic alias is not dropped', async () => {
  const { watcher, device, end } = open(PAUSES['a full queue'], 5, 60);
  for (let n = 0; n < 3; n++) device.sendPublish('elsewhere', LARGE);
  device.sendPublish('reading', LARGE, { properties: { topicAlias: 1 } });
  device.sendPublish('', 'dropped', { properties: { topicAlias: 1 } });
  broker.advance(33_000);
  await finish(end);
  device.publish('', 'last', { properties: { topicAlias: 1 } });
  expect([watcher.payloads(), broker.drops(DROP.PUBLISHER_WAITING)]).toEqual([[LARGE, 'last'], 1]);
});

describe('readings beyond the bound, behind a message for a full queue,', () => {
  const COUNT = 20;
  const flood = (device: TestClient) => {
    for (let n = 0; n < COUNT; n++) device.sendPublish('reading', LARGE);
  };
  const outcome = (watcher: TestClient) => [watcher.messages().length, broker.drops(DROP.PUBLISHER_WAITING)];

  it.each([16, 0])('all arrive if the client owes nothing, and has a keep-alive of %i s', async keepalive => {
    const pause = { ...PAUSES['a full queue'], options: { limits: { idleProbeSeconds: 8 } } };
    const { watcher, device, end } = open(pause, 4, keepalive);
    // The time in which the socket is read does not count.
    broker.advance(10_000);
    flood(device);
    broker.advance(6000);
    await finish(end);
    expect(outcome(watcher)).toEqual([COUNT, 0]);
  });

  it.each(['an acknowledgement', 'a ping'])('are dropped only ahead of %s', async kind => {
    const { watcher, device, connection, end } = open(PAUSES['a full queue'], 4, 20);
    if (kind !== 'a ping') watcher.publish('command', 'open', { qos: 1 });
    flood(device);
    device.send(
      kind === 'a ping' ? { cmd: 'pingreq' } : { ...device.take('publish'), cmd: 'puback', qos: 0 },
    );
    flood(device);
    broker.advance(kind === 'a ping' ? 12_000 : 3000);
    if (kind === 'a ping') device.take('pingresp');
    expect(connection.session!.queue.inflightCount).toBe(0);
    await finish(end);
    expect(outcome(watcher)).toEqual([3 + COUNT, COUNT - 3]);
  });

  it('are dropped before a transport that cannot pause disconnects the client', async () => {
    const { device, end } = open(PAUSES['a full queue'], 4, 60);
    flood(device);
    Object.assign(device.socket, { isNearlyFull: true });
    broker.advance(2000);
    expect([device.socket.unreadBytes, broker.drops(DROP.PUBLISHER_WAITING)]).toEqual([0, COUNT - 3]);
    await finish(end);
  });

  it('are taken from a transport whose client has closed', () => {
    const { watcher, device } = open(PAUSES['a full queue'], 4, 60);
    flood(device);
    device.disconnect();
    Object.assign(device.socket, { holdsClose: true });
    broker.advance(4000);
    expect(outcome(watcher)).toEqual([COUNT, 0]);
  });
});

it('a client that leaves a full queue loses only messages that were not acknowledged', () => {
  const { watcher, device } = open(PAUSES['a full queue'], 5, 60);
  const acknowledged = device.socket.packets.length;
  device.sendPublish('reading', 'a');
  device.sendPublish('reading', 'unacknowledged', { qos: 1 });
  device.sendPublish('t', 'job', { qos: 1, properties: { topicAlias: 1 } });
  device.sendPublish('reading', 'b');
  device.disconnect({ reasonCode: 4 });
  broker.advance(3000);
  expect(watcher.payloads()).toEqual(['a', 'b', 'will']);
  expect([device.closed, device.socket.packets.length]).toEqual([true, acknowledged]);
  expect(broker.drops(DROP.PUBLISHER_WAITING)).toBe(1);
});

describe('a client that waits for a rate for longer than its keep-alive', () => {
  const leave = {
    disconnects: (device: TestClient) => device.disconnect(),
    closes: (device: TestClient) => device.cut(),
    'falls silent': () => undefined,
  };

  it('loses nothing beyond the bound, and stays connected', () => {
    const { watcher, device } = open(PAUSES['a rate']);
    for (let n = 0; n < 20; n++) device.sendPublish('reading', LARGE);
    pings(device, 14);
    expect([watcher.messages().length, device.closed]).toEqual([20, false]);
  });

  it.each(Object.entries(leave))('loses nothing if it %s', (ending, act) => {
    const { watcher, device, connection } = open(PAUSES['a rate']);
    for (const payload of 'abc') device.sendPublish('reading', payload);
    expect(pings(device, 2)).toBe(2);
    act(device);
    broker.advance(12_000);
    expect(watcher.payloads()).toEqual(ending === 'disconnects' ? [...'abc'] : [...'abc', 'will']);
    expect(connection.session).toBeNull();
  });

  it('does not delay its will if nothing is kept', () => {
    const { watcher, device } = open(PAUSES['a rate']);
    pings(device, 2);
    device.cut();
    broker.advance(1000);
    expect(watcher.payloads()).toEqual(['will']);
  });

  it('has no will published if it returns while its DISCONNECT is kept', () => {
    const { watcher, device } = open(PAUSES['a rate']);
    device.sendPublish('reading', 'a');
    device.disconnect();
    broker.advance(4000);
    broker.connect({ clientId: device.clientId });
    expect([watcher.payloads(), broker.drops(DROP.PUBLISHER_WAITING)]).toEqual([['a'], 0]);
  });

  it('gives up its kept messages after it has left, if the node is short of memory', () => {
    const { device, connection } = open(PAUSES['a rate']);
    device.sendPublish('reading', 'a');
    device.disconnect();
    broker.advance(4000);
    broker.shards[0].io.pressure.memoryPressure = PRESSURE.NO_BUFFERING;
    broker.advance(1000);
    expect([connection.session, broker.drops(DROP.PUBLISHER_WAITING)]).toEqual([null, 1]);
  });
});

it.each(['at once', 'later'])("a tenant's rate loses nothing of devices whose close is seen %s", when => {
  broker = new Broker();
  const tenant = { name: 'default', state: 'active', changedAtMs: 0, quotas: { messagesInPerSecondMax: 5 } };
  broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(tenant)]]);
  const watcher = broker.connect();
  watcher.subscribe(['state', 'reading']);
  const devices = Array.from({ length: 30 }, () => broker.connect({ version: 4, keepalive: 2, will: WILL }));
  const readings = [...'abc'].map(payload => generate({ cmd: 'publish', topic: 'reading', payload }));
  for (const { socket } of devices)
    socket.send(Buffer.concat([...readings, generate({ cmd: 'disconnect' })]));
  if (when === 'later') broker.advance(2000);
  for (const device of devices) device.cut();
  for (let round = 0; round < 2; round++) broker.advance(15_000);
  expect(watcher.payloads().sort()).toEqual([...'abc'].flatMap(payload => devices.map(() => payload)));
});

it.each([
  [true, []],
  [false, ['will']],
])('a rate loses nothing of a client that has left (DISCONNECT: %s)', (disconnects, will) => {
  const readings = [...'abcdefghij'];
  const { watcher, device } = open(
    {
      options: { limits: { clientMessagesPerSecondMax: 1 } },
      begin(client) {
        const encode = (payload: string) => generate({ cmd: 'publish', topic: 'reading', payload });
        client.socket.send(Buffer.concat(readings.map(encode)));
        return () => undefined;
      },
    },
    4,
    disconnects ? 4 : 60,
  );
  expect(pings(device, 2)).toBe(2);
  if (disconnects) device.disconnect();
  device.cut();
  broker.advance(12_000);
  expect(watcher.payloads()).toEqual([...readings, ...will]);
});

describe('a member of a shared group that has left', () => {
  /** Returns two members. The first waits for a rate, with a kept message. */
  function openMembers(clean: boolean) {
    broker = new Broker(PAUSES['a rate'].options);
    const [leaving, other] = [broker.connect({ version: 4, clean }), broker.connect()];
    for (const member of [leaving, other]) member.subscribe('$share/crew/job', { qos: 1 });
    PAUSES['a rate'].begin(leaving);
    leaving.sendPublish('reading', 'kept');
    broker.advance(2000);
    return { leaving, other, publisher: broker.connect() };
  }

  it.each([
    ['cut', 0, true],
    ['cut', 1, false],
    ['disconnect', 0, false],
  ] as const)('by a %s gets none of its messages of QoS %i (clean: %s)', (ending, qos, clean) => {
    const { leaving, other, publisher } = openMembers(clean);
    leaving[ending]();
    for (const payload of 'abcd') publisher.publish('job', payload, { qos });
    expect(other.payloads()).toEqual([...'abcd']);
    broker.advance(10_000);
  });

  it('returns the unacknowledged messages of a clean session at once', () => {
    const { leaving, other, publisher } = openMembers(true);
    for (const payload of 'abcd') publisher.publish('job', payload, { qos: 1 });
    expect(leaving.messages().length).toBe(2);
    leaving.cut();
    expect(other.payloads().sort()).toEqual([...'abcd']);
    broker.advance(10_000);
    expect([other.payloads(), broker.drops(DROP.SESSION_GONE)]).toEqual([[], 0]);
  });

  it('keeps its stored subscription', () => {
    const { leaving, other, publisher } = openMembers(false);
    leaving.cut();
    other.disconnect();
    publisher.publish('job', 'a', { qos: 1 });
    broker.advance(10_000);
    const back = broker.connect({ version: 4, clean: false, clientId: leaving.clientId });
    publisher.publish('job', 'b', { qos: 1 });
    expect(back.messages().map(({ payload, dup }) => `${payload} ${dup}`)).toEqual(['a false', 'b false']);
  });
});

it('a malformed packet ends the connection of a waiting client', () => {
  const { device } = open(PAUSES['a full queue'], 5);
  device.sendPublish('reading', 'x');
  device.socket.send(Buffer.from([0, 0]));
  broker.advance(2000);
  device.take('disconnect', { reasonCode: 0x81 });
  expect(broker.drops(DROP.PUBLISHER_WAITING)).toBe(1);
});
