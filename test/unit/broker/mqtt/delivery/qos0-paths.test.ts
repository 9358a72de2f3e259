/** `features.queueQos0` on a broker without sockets and clocks. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import { ENDS_AT_STOP_MAX } from '../../../../../src/broker/mqtt/session/closing.js';
import { RESUME_HOLD_MS } from '../../../../../src/broker/mqtt/thread/turns.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { acceptAll } from '../../../../../src/common/plugin/plugin.js';
import { cases, SEED } from '../../../../support/seed.js';
import { SeededRandom } from '../../../../support/sim/random.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { SubscribeOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const STORED = { clientId: 'backend', clean: false, expiry: 600 };
let broker: Broker;
afterEach(() => broker.close());

/** The user name is the tenant, and clients without one belong to `acme`. */
function start(options: BrokerOptions = {}): void {
  const authenticate = ({ userName = 'acme' }) => ({ kind: 'accept', tenant: userName, user: '' }) as const;
  const authenticator = { ...acceptAll, authenticate };
  broker = new Broker({ shards: 2, features: { queueQos0: true }, authenticator, ...options });
}

function configure(settings: object): void {
  const text = JSON.stringify({ name: 'acme', state: 'active', changedAtMs: 0, ...settings });
  for (const { tenants } of broker.shards) tenants.apply([['$records/tenant/acme', text]]);
  broker.advance(1_000);
}

function leave(filter = 't/#', options: SubscribeOptions = {}, client = {}): void {
  const backend = broker.connect({ ...STORED, ...client });
  backend.subscribe(filter, options);
  backend.disconnect();
}

const resume = (client = {}) => broker.connect({ ...STORED, ...client });
const numbers = (count: number, from = 0) => Array.from({ length: count }, (_, at) => `${from + at}`);

function publishAll(publisher: TestClient, payloads: readonly string[], qos: 0 | 1 = 0): number[] {
  return payloads.map(payload => publisher.publish('t/a', payload, { qos })?.reasonCode ?? 0);
}

describe('an absent session', () => {
  it.each([
    ['t/#', 0, 0],
    ['t/#', 2, 0],
    ['t/#', 0, 1],
    ['$share/g/t/#', 1, 0],
    ['$share/g/t/#', 0, 1],
  ] as const)('with %s at QoS %i gets messages of QoS %i once, at QoS 0', (filter, granted, qos) => {
    start();
    leave(filter, { qos: granted, id: 7 });
    publishAll(broker.connect({ shard: 1 }), numbers(3), qos);
    const backend = resume();
    expect(backend.messages()).toMatchObject(
      numbers(3).map(n => ({ qos: 0, payload: Buffer.from(n), properties: { subscriptionIdentifier: 7 } })),
    );
    backend.disconnect();
    resume().expectNothing();
  });

  it('gets all QoS in the order of their publisher, also after a crash', () => {
    start();
    leave('t/#', { qos: 1 });
    const publisher = broker.connect();
    for (const n of numbers(6)) publisher.publish('t/a', n, { qos: Number(n) % 3 === 2 ? 1 : 0 });
    broker.advance(2_000);
    broker = broker.crashed();
    expect(resume().receive()).toEqual(numbers(6));
  });

  it('gets what is published after a crash has ended its connection', () => {
    start();
    resume().subscribe('t/#');
    broker = broker.crashed();
    broker.advance(1_000);
    publishAll(broker.connect(), numbers(2));
    expect(resume().receive()).toEqual(numbers(2));
  });

  it('gets a burst, and neither an expired message nor its own will with No Local', () => {
    start();
    const backend = resume({ will: { topic: 't/will', payload: 'own' } });
    backend.subscribe('t/#', { nl: true });
    backend.cut();
    const publisher = broker.connect();
    publisher.publish('t/a', 'old', { properties: { messageExpiryInterval: 1 } });
    const packets = numbers(9).map(n =>
      Buffer.from([0x30, 7, 0, 3, ...Buffer.from('t/a'), 0, n.charCodeAt(0)]),
    );
    publisher.socket.send(Buffer.concat(packets));
    broker.advance(2_000);
    expect(resume().receive()).toEqual(numbers(9));
    expect(broker.drops(DROP.EXPIRED)).toBe(1);
  });

  it.each([0, 1] as const)(
    'gets no message that it may not read any more, with a subscription at QoS %i',
    qos => {
      let isDenied = false;
      const mayReceive = (_, topic) => !isDenied || topic !== 't/secret';
      start({ authorizer: { mayPublish: () => true, maySubscribe: () => !isDenied, mayReceive } });
      leave('t/#', { qos });
      const publisher = broker.connect();
      for (const topic of ['t/secret', 't/a']) publisher.publish(topic, topic);
      isDenied = true;
      expect(resume().receive()).toEqual(['t/a']);
      expect(broker.drops(DROP.READ_DENIED)).toBe(1);
    },
  );
});

describe('a stop', () => {
  /** The thread that keeps the flushes from ending while it is held. */
  const SLOW = 3;
  const stop = () =>
    broker.shards[0].server.drain('defer-will', { stores: [broker.storePeer], cleanWills: 'none' });

  /** Lets the backend's connection end while a thread is slow, and then publishes two messages. */
  function leaveSlowly(): void {
    start({ shards: 3, isInCluster: true });
    const [backend, publisher] = [resume(), broker.connect({ shard: 1 })];
    backend.subscribe('t/#');
    broker.hold(SLOW);
    backend.cut();
    publishAll(publisher, numbers(2));
  }

  it('queues the messages that precede the end of a session in the store', () => {
    start();
    const [backend, publisher] = [resume(), broker.connect({ shard: 1 })];
    backend.subscribe('t/#');
    // The backend's end waits for its own message, so the others reach the store first.
    broker.hold(broker.storePeer);
    broker.connect({ will: { topic: 't/will', payload: 'offline', retain: true } });
    backend.sendPublish('other', 'last', { qos: 1, retain: true });
    broker.hold(broker.shards[0].links.routesPeer);
    stop();
    broker.pump();
    expect(backend.closed).toBe(true);
    publishAll(publisher, ['late']);
    for (const peer of broker.peers) broker.release(peer);
    broker.advance(2_000);
    expect(broker.shards[0].idle).toBe(true);
    broker = broker.crashed();
    expect(resume().receive().sort()).toEqual(['late', 'offline']);
  });

  it('waits for a session that was already leaving', () => {
    leaveSlowly();
    stop();
    broker.advance(1_000);
    expect(broker.shards[0].idle).toBe(false);
    broker.release(SLOW);
    broker.pump();
    expect(broker.shards[0].idle).toBe(true);
    expect(resume({ shard: 1 }).receive()).toEqual(numbers(2));
  });

  it('stores the held messages within its time, although a thread does not answer', () => {
    leaveSlowly();
    broker.shards[0].sessions.flusher.stopWithin(2_000);
    const stopping = stop();
    broker.advance(2_000);
    expect(stopping.end()).toMatchObject({ left: 0, abandoned: 0 });
    broker = broker.crashed();
    expect(resume().receive()).toEqual(numbers(2));
  });

  it('repeats a delivered message instead of losing later ones, if the store lags behind its flush', () => {
    start();
    const [backend, publisher] = [resume(), broker.connect({ shard: 1 })];
    backend.subscribe('t/#');
    // An overloaded store reads the ring of the publisher's thread later than that of the backend's.
    const unread: Parameters<typeof broker.store.handle>[] = [];
    const handle = broker.store.handle.bind(broker.store);
    const lag = vi.spyOn(broker.store, 'handle').mockImplementation((peer, bytes, from, to) => {
      if (peer === publisher.shard + 1)
        unread.push([peer, Buffer.from(bytes.subarray(from, to)), 0, to - from]);
      else handle(peer, bytes, from, to);
    });
    publishAll(publisher, ['delivered']);
    expect(backend.receive()).toEqual(['delivered']);
    broker.shards[0].sessions.flusher.stopWithin(1_000);
    stop();
    broker.advance(1_000);
    publishAll(publisher, ['later']);
    lag.mockRestore();
    for (const frame of unread) handle(...frame);
    broker.mesh.schedule(broker.storePeer);
    broker.advance(2_000);
    broker = broker.crashed();
    expect(resume().receive()).toEqual(['delivered', 'later']);
  });

  it('reports a session whose held messages it cannot store', () => {
    leaveSlowly();
    expect(stop().end()).toMatchObject({ left: 1, abandoned: 1 });
    broker.release(SLOW);
  });

  it('queues for more sessions than it ends itself', { tags: 'slow' }, () => {
    start();
    const ids = numbers(ENDS_AT_STOP_MAX + 10);
    for (const clientId of ids) resume({ clientId }).subscribe(`t/${clientId}`);
    const stopping = stop();
    broker.advance(500);
    expect(stopping.end()).toMatchObject({ left: 10, abandoned: 0 });
    broker.connect({ shard: 1 }).publish(`t/${ids.at(-1)}`, 'late');
    broker.advance(2_000);
    broker = broker.crashed();
    expect(resume({ clientId: ids.at(-1) }).receive()).toEqual(['late']);
  });
});

describe('the setting', () => {
  it('is off by default, and no QoS 0 message then reaches the store', () => {
    start({ features: {} });
    leave();
    const publisher = broker.connect();
    broker.hold(broker.storePeer);
    publishAll(publisher, numbers(2));
    expect(broker.shards[0]!.caller.waitingCount).toBe(0);
    broker.release(broker.storePeer);
    publishAll(publisher, numbers(2), 1);
    resume().expectNothing();
  });

  it('of a tenant reaches its connected sessions, and no other tenant', () => {
    start({ features: {} });
    const backends = ['acme', 'other'].map(username => resume({ username }));
    for (const backend of backends) backend.subscribe('t/#');
    configure({ features: { queueQos0: true } });
    for (const backend of backends) backend.disconnect();
    for (const username of ['acme', 'other']) publishAll(broker.connect({ username }), [username]);
    expect(resume({ username: 'other' }).receive()).toEqual([]);
    expect(resume().receive()).toEqual(['acme']);
  });

  it('leaves the queued messages when it is switched off, and queues no more', () => {
    start();
    leave();
    const publisher = broker.connect();
    publishAll(publisher, ['queued']);
    configure({ features: { queueQos0: false } });
    const backend = resume();
    publishAll(publisher, ['live']);
    expect(backend.receive()).toEqual(['queued', 'live']);
    backend.disconnect();
    for (const qos of [0, 1] as const) publishAll(publisher, ['missed'], qos);
    resume().expectNothing();
  });
});

describe('a full queue', () => {
  it.each([
    ['newest', ['a', 'b', '2', 'c'], 3],
    ['oldest', ['a', 'b', '4', 'c'], 3],
  ] as const)(
    'that drops the %s gives up QoS 0 for QoS 1, and never the reverse',
    (policy, kept, dropped) => {
      start({ limits: { queueMessagesMax: 4, queueDropPolicy: policy } });
      leave('t/#', { qos: 1 });
      const publisher = broker.connect();
      publishAll(publisher, ['a', 'b'], 1);
      publishAll(publisher, numbers(4, 1));
      expect(publishAll(publisher, ['c'], 1)).toEqual([0]);
      expect(broker.drops(DROP.QUEUE_FULL)).toBe(dropped);
      expect(resume().receive()).toEqual(kept);
    },
  );

  it('of QoS 1 drops a message at QoS 0, also if it drops the oldest', () => {
    start({ limits: { queueMessagesMax: 2, queueDropPolicy: 'oldest' } });
    leave('t/#', { qos: 1 });
    const publisher = broker.connect();
    publishAll(publisher, ['a', 'b'], 1);
    publishAll(publisher, ['0']);
    expect(broker.drops(DROP.QUEUE_FULL)).toBe(1);
    expect(resume().receive()).toEqual(['a', 'b']);
  });

  it('gives up as many bytes as a large message needs', () => {
    start({ limits: { queueBytesMax: 1024 } });
    leave('t/#', { qos: 1 });
    const publisher = broker.connect();
    publishAll(publisher, numbers(20));
    const large = 'x'.repeat(800);
    expect(publishAll(publisher, [large], 1)).toEqual([0]);
    const dropped = broker.drops(DROP.QUEUE_FULL);
    expect(dropped).toBeLessThan(20);
    expect(resume().receive()).toEqual([...numbers(20 - dropped, dropped), large]);
  });

  it('refuses no publisher for a subscription at QoS 0', () => {
    start({ limits: { queueMessagesMax: 1 } });
    leave();
    expect(publishAll(broker.connect(), numbers(3), 1).filter(code => code >= 0x80)).toEqual([]);
    expect(broker.drops(DROP.QUEUE_FULL)).toBe(2);
  });

  it("leaves half of the tenant's quota to QoS 1", () => {
    start();
    configure({ quotas: { queuedBytesMax: 4000 } });
    leave('t/#', { qos: 1 });
    const publisher = broker.connect();
    for (let left = 8; left > 0; left--) {
      publishAll(publisher, ['x'.repeat(700)]);
      broker.advance(1_000);
    }
    expect(publishAll(publisher, ['wanted'], 1)).toEqual([0]);
    expect(broker.drops(DROP.QUEUE_FULL)).toBe(5);
    expect(resume().receive()).toHaveLength(4);
  });
});

it('a store that stands still delays neither a publisher nor a connected subscriber, and its drops are counted', {
  tags: ['long'],
}, () => {
  start({ limits: { queueBytesMax: 2 ** 30 }, memoryBytes: 2 ** 30 });
  leave();
  const [publisher, reader] = [broker.connect(), resume({ clientId: 'reader' })];
  reader.subscribe('t/#');
  broker.hold(broker.storePeer);
  const sent = numbers(90).map(n => n.padEnd(800_000));
  for (const payload of sent) {
    publisher.publish('t/a', payload);
    expect(reader.payloads()[0] === payload).toBe(true);
  }
  const dropped = broker.drops(DROP.STORE_UNAVAILABLE);
  expect(dropped).toBeGreaterThan(0);
  broker.release(broker.storePeer);
  broker.pump();
  expect(resume().receive().map(Number)).toEqual(numbers(sent.length - dropped).map(Number));
});

/** Two publishers go on while the backend leaves and returns under a random schedule. */
function race(seed: number, backlog: number): void {
  const random = new SeededRandom(seed);
  const topic = `t${seed}`;
  const client = { ...STORED, clientId: topic };
  let backend = broker.connect(client);
  const granted = random.pick([0, 1] as const);
  backend.subscribe(`${topic}/+`, { qos: granted, id: random.pick([undefined, 3]) });
  const connections = [backend];
  const publishers = [0, 1].map(shard => ({
    client: broker.connect({ shard, version: random.pick([4, 5]) }),
    qos: granted === 0 ? random.pick([0, 1] as const) : 0,
    // Equal messages of one millisecond must be counted.
    numberOf: random.pick([n => n, n => Math.floor(n / 3), n => n % 2]),
    sent: [] as string[],
  }));
  const publish = (at: number) => {
    const { client, qos, numberOf, sent } = publishers[at]!;
    sent.push(`${at} ${numberOf(sent.length)}`);
    client.sendPublish(`${topic}/${random.below(2)}`, sent.at(-1)!, { qos });
  };
  const stillness = random.pick([0.2, 0.5, 0.8]);
  let slow = 0;
  let isAway = false;
  for (let step = 0; step < 80; step++) {
    if (step % 20 === 0) slow = random.pick(broker.peers);
    broker.pass(random.chance(stillness) ? 0 : random.pick([1, 1, 2, RESUME_HOLD_MS]));
    publish(random.below(2));
    if (random.chance(0.1)) {
      const takesOver = !isAway && random.chance(0.3);
      if (isAway || takesOver) {
        backend = broker.socket(random.below(2));
        backend.sendConnect(client);
        connections.push(backend);
        isAway = false;
      } else if (backend.socket.packets.length > 0 || connections.length === 1) {
        backend.send({ cmd: 'disconnect' });
        isAway = true;
        for (let left = backlog; left > 0; left--) publish(0);
      }
    }
    const others = broker.peers.filter(peer => peer !== slow);
    for (let left = random.below(16); left > 0; left--)
      broker.turn(random.pick(left % 4 ? others : broker.peers));
  }
  broker.pumpTimers();
  backend = broker.socket();
  backend.sendConnect(client);
  connections.push(backend);
  broker.pumpTimers();
  const received = connections.flatMap(connection => connection.payloads());
  for (const [at, { sent }] of publishers.entries())
    expect(
      received.filter(text => text.startsWith(`${at} `)),
      `seed ${seed}`,
    ).toEqual(sent);
  connections.at(-1)!.disconnect({ properties: { sessionExpiryInterval: 0 } });
}

describe.each([false, true])('while a session leaves and returns (in a cluster: %s)', isInCluster => {
  it('each message arrives once and in order', () => {
    start({ isInCluster, hasTimers: true, pollFramesMax: 1, limits: { queueMessagesMax: 100_000 } });
    for (let at = 0; at < cases(8); at++) race(SEED + at, 0);
  });

  it('so it does in more schedules, and behind a long backlog', { tags: ['long'] }, () => {
    start({ isInCluster, hasTimers: true, pollFramesMax: 8, limits: { queueMessagesMax: 100_000 } });
    for (let at = 0; at < cases(66); at++) race(SEED + 100 + at, at % 11 === 0 ? 1500 : 0);
  });
});

describe('equal messages of one millisecond', () => {
  /** Publishes three payloads in turn, so fast that a whole change of the path would fit into one millisecond. */
  function flood(change: () => void): string[] {
    const publisher = broker.connect({ shard: 1 });
    const sent = numbers(200).map(n => `${Number(n) % 3}`);
    for (const [at, payload] of sent.entries()) {
      if (at === 5) change();
      if (at % 50 === 0) broker.pass(1);
      publisher.sendPublish('t/a', payload);
      for (const peer of broker.peers) broker.turn(peer);
    }
    broker.pumpTimers();
    return sent;
  }

  it('all arrive in order if the session leaves among them', () => {
    start({ hasTimers: true });
    const first = resume();
    first.subscribe('t/#');
    const sent = flood(() => first.send({ cmd: 'disconnect' }));
    const second = resume();
    broker.pumpTimers();
    expect([...first.payloads(), ...second.payloads()]).toEqual(sent);
  });

  it('all arrive in order if the session returns among them', () => {
    start({ hasTimers: true });
    leave();
    broker.pumpTimers();
    const backend = broker.socket();
    const sent = flood(() => {
      backend.sendConnect(STORED);
      // A packet ends the hold of the resumed queue.
      backend.send({ cmd: 'pingreq' });
    });
    expect(backend.payloads()).toEqual(sent);
  });
});

it('a returning session stays behind its queue while a publishing thread is too slow for the change', () => {
  start({ shards: 3, isInCluster: true });
  leave();
  const [publisher, slow] = [broker.connect({ shard: 1 }), 3];
  publishAll(publisher, ['0']);
  const backend = broker.socket();
  backend.sendConnect(STORED);
  while (backend.socket.packets.length === 0) for (const peer of broker.peers) broker.turn(peer);
  backend.take('connack');
  broker.hold(slow);
  for (const n of numbers(4, 1)) {
    publishAll(publisher, [n]);
    broker.advance(1_000);
  }
  expect(backend.receive()).toEqual(numbers(5));
  broker.release(slow);
  broker.advance(2_000);
  broker.hold(broker.storePeer);
  publishAll(publisher, ['live']);
  expect(backend.receive()).toEqual(['live']);
  broker.release(broker.storePeer);
});

describe('a returning client that reads about four messages a second', () => {
  const AWAY = numbers(60);

  /** Publishes for 45 seconds after the return, and then lets the client read the rest. */
  function read(perSecond: number) {
    start({ shards: 1, limits: { connectionBufferBytesMax: 16 * 1024, burstBytesMax: 2 ** 20 } });
    leave('t/#', { qos: 1 });
    const publisher = broker.connect();
    let sent = 0;
    const publish = (count: number) => {
      for (let left = count; left > 0; left--) publisher.publish('t/a', `${sent++}`.padEnd(4096));
    };
    publish(AWAY.length);
    const backend = broker.socket();
    backend.socket.stalled = true;
    backend.sendConnect(STORED);
    broker.pump();
    for (let second = 0; second < 45; second++) {
      publish(perSecond);
      publisher.publish('t/alarm', `alarm ${second}`, { qos: 1 });
      broker.advance(1000);
      backend.socket.drain();
      backend.socket.stalled = true;
      broker.pump();
    }
    const texts = () => backend.socket.packets.flatMap(({ payload }) => payload?.toString().trim() ?? []);
    const timelyAlarms = texts().filter(text => text.startsWith('alarm')).length;
    backend.socket.drain();
    broker.advance(1000);
    return { sent, timelyAlarms, values: texts().filter(text => !text.startsWith('alarm')) };
  }

  it('loses nothing of a long backlog while it catches up', { tags: 'slow' }, () => {
    const { sent, values } = read(2);
    expect(values).toEqual(numbers(sent));
  });

  it('gets fresh messages behind its backlog if it never would, and the others are counted', {
    tags: 'slow',
  }, () => {
    const { sent, timelyAlarms, values } = read(16);
    expect(values.slice(0, AWAY.length)).toEqual(AWAY);
    expect(timelyAlarms).toBeGreaterThan(40);
    expect(values.length + broker.drops(DROP.SLOW_CONSUMER)).toBe(sent);
  });
});

it('a returning session that raises its QoS gets a message once that its queue has already sent', () => {
  start({ shards: 3, isInCluster: true });
  leave('t/#', { qos: 0 });
  const publisher = broker.connect({ shard: 1, version: 4 });
  // The third thread keeps the flushes of the return from ending.
  broker.hold(3);
  const backend = resume({ shard: 0 });
  const { dispatcher } = broker.shards[0];
  const late = [];
  dispatcher.toThisThread = publication => late.push(publication.copyForLater());
  publisher.publish('t/a', 'once', { qos: 1 });
  delete dispatcher.toThisThread;
  expect([backend.receive(), late.length]).toEqual([['once'], 1]);
  backend.send({ cmd: 'subscribe', messageId: 9, subscriptions: [{ topic: 't/#', qos: 1 }] });
  dispatcher.toThisThread(late[0], late[0].topic, null);
  broker.release(3);
  broker.advance(500);
  backend.take('suback');
  backend.expectNothing();
});

it('a session keeps the order if it adds an overlapping filter at QoS 1 while it returns', {
  tags: 'slow',
}, () => {
  start({ isInCluster: true });
  const random = new SeededRandom(SEED);
  for (let round = 0; round < cases(30); round++) {
    const [client, topic] = [{ clientId: `backend-${round}` }, `${round}/a`];
    leave(`${round}/#`, {}, client);
    const publisher = broker.connect({ shard: 1 });
    publisher.publish(topic, '0', { qos: 1 });
    const backend = broker.socket();
    backend.sendConnect({ ...STORED, ...client });
    const subscribesAt = random.pick(numbers(8, 1));
    for (const payload of numbers(19, 1)) {
      broker.pass(1);
      publisher.sendPublish(topic, payload, { qos: 1 });
      if (payload === subscribesAt) backend.sendSubscribe(topic, { qos: 1 });
      for (let left = random.below(24); left > 0; left--) broker.turn(random.pick(broker.peers));
    }
    broker.advance(100);
    expect(backend.payloads(), `round ${round}`).toEqual(numbers(20));
  }
});

describe('a returning session with a full window', () => {
  function subscribeAgain(options) {
    start();
    leave('t/#', { qos: 1 });
    const publisher = broker.connect({ shard: 1 });
    for (const payload of '01') publisher.publish('t/a', payload, { qos: 1 });
    const backend = resume({ properties: { receiveMaximum: 1 } });
    backend.sendSubscribe('t/#', options);
    broker.pump();
    return backend;
  }

  it('gets its SUBACK without reading on', () => {
    const backend = subscribeAgain({ qos: 0 });
    broker.advance(1000);
    backend.take('suback');
  });

  it('stores a change whose connection ends meanwhile', () => {
    subscribeAgain({ qos: 1, id: 7 }).cut();
    broker.connect().publish('t/a', 'later', { qos: 1 });
    expect(resume().messages().at(-1).properties.subscriptionIdentifier).toBe(7);
  });
});

it('a session gets each message once if it changes an identifier while it returns', () => {
  start({ isInCluster: true });
  const random = new SeededRandom(SEED);
  for (let subscribesAt = 0; subscribesAt < 8; subscribesAt++) {
    const [client, topic] = [{ clientId: `backend-${subscribesAt}` }, `t/${subscribesAt}`];
    leave(topic, {}, client);
    const [publisher, backend] = [broker.connect({ shard: 1 }), broker.socket()];
    backend.sendConnect({ ...STORED, ...client });
    for (const [at, payload] of numbers(20).entries()) {
      broker.pass(1);
      publisher.sendPublish(topic, payload);
      if (at === subscribesAt) backend.sendSubscribe(topic, { id: 7 });
      for (let left = random.below(24); left > 0; left--) broker.turn(random.pick(broker.peers));
    }
    broker.advance(100);
    expect(backend.payloads(), topic).toEqual(numbers(20));
  }
});
