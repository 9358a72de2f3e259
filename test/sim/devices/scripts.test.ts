/** The faults of old connections, step by step on three whole nodes. All times are virtual. */
import { describe, expect, it, vi } from 'vitest';
import { DROP, DROPS, WILLS } from '../../../src/common/base/metrics.js';
import { WillOrder } from '../../../src/storage/retain/will-order.js';
import { STEADY_DELAYS } from '../../support/sim/devices/delays.js';
import type { WholeNode } from '../../support/sim/devices/node.js';
import { ClientSocket } from '../../support/sim/devices/socket.js';
import { DeviceWorld } from '../../support/sim/devices/world.js';
import { PEER } from '../../support/sim/sessions/front.js';
import type { AnyPacket } from '../../support/unit/broker/mqtt/fake-socket.js';

const LONG = { tags: ['long'] };
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 3600 } };
const FRESH = { ...PERSISTENT, clean: true };

function begin(deviceTopics = []) {
  const world = new DeviceWorld(1, 3, undefined, { deviceTopics }).form();
  const [sick, well, third] = world.nodes as [WholeNode, WholeNode, WholeNode];
  return { world, time: world.time, sick, well, third };
}

/** Returns a node that leads no range, and then the others. */
function followerFirst({ nodes }: DeviceWorld): WholeNode[] {
  const leads = ({ store }: WholeNode) => [...store.ranges.raft.replicas].some(({ isLeader }) => isLeader);
  return nodes.toSorted((one, other) => Number(leads(one)) - Number(leads(other)));
}

const packetsOf = ({ received }: ClientSocket, kind: string) => received.filter(({ cmd }) => cmd === kind);
const heardBy = (socket: ClientSocket) =>
  packetsOf(socket, 'publish').map(({ topic, payload }) => `${topic} ${payload}`);
const subscription = (topic: string) => ({
  cmd: 'subscribe',
  messageId: 1,
  subscriptions: [{ topic, qos: 1 }],
});
const willOn = (topic: string, retain = true) => ({ will: { topic, payload: 'offline', qos: 1, retain } });
const WITH_DELAYED_WILL = {
  ...PERSISTENT,
  will: { ...willOn('a').will, properties: { willDelayInterval: 600 } },
};
const online = (topic: string) => ({
  cmd: 'publish',
  messageId: 1,
  topic,
  payload: 'online',
  qos: 1,
  retain: true,
});

function connect(at: WholeNode, clientId: string, options: AnyPacket = {}): ClientSocket {
  const socket = new ClientSocket(at, options.protocolVersion, options.thread);
  socket.up({ cmd: 'connect', protocolVersion: 5, clientId, clean: true, keepalive: 0, ...options });
  return socket;
}

/** Waits for a successful answer of this kind. */
function answered(socket: ClientSocket, kind: string, withinMs = 8000): ClientSocket {
  const isSuccess = ({ reasonCode = 0, returnCode = 0 }: AnyPacket) => reasonCode < 0x80 && returnCode === 0;
  socket.at.world.until(() => (packetsOf(socket, kind).some(isSuccess) ? undefined : `no ${kind}`), withinMs);
  return socket;
}

function announce(socket: ClientSocket, topic: string): ClientSocket {
  answered(socket, 'connack').up(online(topic));
  return answered(socket, 'puback');
}

function watch(at: WholeNode, clientId: string, options?: AnyPacket): ClientSocket {
  const socket = answered(connect(at, clientId, options), 'connack');
  socket.up(subscription('#'));
  return answered(socket, 'suback');
}

describe('the will of an old connection', () => {
  for (const fault of ['freeze', 'cut'])
    it(`does not follow the new connection after a ${fault}`, fault === 'cut' ? LONG : {}, () => {
      const { world, time, sick, well, third } = begin();
      const watchers = [watch(third, 'live'), watch(third, 'stored', PERSISTENT)];
      // The bits of the index choose the kind of session, the retain flag, and whether the old socket is closed.
      const ids = [...'01234567'];
      const arrive = (at: WholeNode) =>
        ids
          .map((id, bits) =>
            connect(at, id, { ...(bits & 1 ? PERSISTENT : {}), ...willOn(id, (bits & 2) === 0) }),
          )
          .map((socket, index) => announce(socket, ids[index]!));
      const old = arrive(sick);
      const repair = fault === 'freeze' ? world.freeze(sick) : world.cut([sick]);
      for (const socket of old.slice(4)) socket.hangUp();
      arrive(well);
      repair();
      time.run(5000);
      expect(ids.flatMap(id => world.retained(id))).toEqual(ids.map(() => 'online'));
      for (const watcher of watchers)
        expect(heardBy(watcher)).toEqual([...ids, ...ids].map(id => `${id} online`));
      expect(old.map(({ ended }) => ended)).not.toContain(false);
      expect(sick.counters.values[DROPS + DROP.SUPERSEDED]).toBeGreaterThanOrEqual(4);
    });

  it('is published before a takeover is accepted, also if it waited for its delay', () => {
    const { time, sick, well, third } = begin();
    const watcher = watch(third, 'watcher');
    const delayed = { ...FRESH, will: { ...willOn('b').will, properties: { willDelayInterval: 600 } } };
    for (const at of [sick, well]) {
      announce(connect(at, 'a', willOn('a')), 'a');
      announce(connect(at, 'b', delayed), 'b');
      time.run(500);
    }
    expect(heardBy(watcher)).toEqual([
      'a online',
      'b online',
      'a offline',
      'a online',
      'b offline',
      'b online',
    ]);
  });

  it('is queued before a takeover is accepted, also if it has waited for a shared group', () => {
    const { world, time } = begin();
    const [slow, first, second] = followerFirst(world);
    const watcher = watch(second, 'watcher', PERSISTENT);
    answered(connect(slow, 'member', PERSISTENT), 'connack').up(subscription('$share/group/a'));
    answered(connect(first, 'a', willOn('a')), 'connack');
    time.run(1000);
    slow.store.thread.block(300);
    announce(connect(second, 'a'), 'a');
    time.run(1000);
    expect(heardBy(watcher)).toEqual(['a offline', 'a online']);
  });

  it.each([
    ['clean', {}],
    ['persistent', PERSISTENT],
  ])('reaches a %s subscriber once if its first attempt has only retained it', (_, options) => {
    const { world, time } = begin();
    const [sick, well] = followerFirst(world);
    const watcher = watch(well, 'watcher', options);
    const device = announce(connect(sick, 'a', { ...PERSISTENT, ...willOn('a') }), 'a');
    time.run(100);
    vi.spyOn(sick.shard.dispatcher, 'dispatch').mockImplementationOnce(will => will.waits++);
    device.hangUp();
    world.until(() => (heardBy(watcher).includes('a offline') ? undefined : 'no repeat'), 20_000);
    world.kill(sick);
    world.until(
      () => (world.others([sick]).some(one => one.counters.values[WILLS]) ? undefined : 'no attempt'),
      30_000,
    );
    time.run(2000);
    expect(heardBy(watcher)).toEqual(['a online', 'a offline']);
  });

  it('is followed by the true status if both have waited for the node of a subscriber', () => {
    const { world, time, sick, well, third } = begin();
    const watcher = watch(third, 'watcher');
    announce(connect(sick, 'a', willOn('a')), 'a');
    time.run(1000);
    time.after(2500, world.block([sick], [third], { isCut: true, path: 'stream' }));
    announce(connect(well, 'a', willOn('a')), 'a');
    time.run(10_000);
    expect(heardBy(watcher)).toEqual(['a online', 'a online', 'a offline', 'a online']);
  });

  it('is replaced by a QoS 0 status that had no majority at first', () => {
    const { world, time, sick } = begin();
    answered(connect(sick, 'a', willOn('a')), 'connack').hangUp();
    time.run(500);
    const device = answered(connect(sick, 'a', willOn('a')), 'connack');
    const repairs = world.nodes.map(node => world.cut([node], undefined, { isCut: true, path: 'stream' }));
    time.run(5000);
    device.up({ ...online('a'), qos: 0 });
    time.run(13_000);
    for (const repair of repairs) repair();
    world.until(() => (world.retained('a').join() === 'online' ? undefined : 'it stays offline'), 20_000);
  });

  it('reaches persistent subscribers if the majority is lost right after it is retained', () => {
    const { world, time, sick, third } = begin();
    const watcher = watch(third, 'watcher', PERSISTENT);
    const device = announce(connect(sick, 'a', willOn('a')), 'a');
    time.run(2000);
    const { retains } = sick.shard.dispatcher;
    const sentBefore = retains.sentCount;
    device.hangUp();
    for (let steps = 100_000; steps > 0 && retains.sentCount === sentBefore; steps--) time.run(0.01);
    sick.threads[PEER.MQTT]!.block(4000);
    time.run(200);
    const repair = world.cut([sick], undefined, { isCut: true, path: 'stream' });
    time.run(17_000);
    expect(heardBy(watcher)).toEqual(['a online']);
    repair();
    time.run(20_000);
    expect(heardBy(watcher)).toEqual(['a online', 'a offline']);
  });

  it.each([4, 5])(
    'is queued after an outage without RETAIN too, and lets its client return meanwhile (level %i)',
    protocolVersion => {
      const { world, time, sick, third } = begin();
      const watcher = watch(third, 'watcher', PERSISTENT);
      const device = answered(connect(sick, 'a', { protocolVersion, ...willOn('a', false) }), 'connack');
      time.run(1000);
      const repair = world.cut([sick], undefined, { isCut: true, path: 'stream' });
      device.hangUp();
      time.run(24_000);
      answered(connect(sick, 'a', { protocolVersion }), 'connack', 5000);
      repair();
      time.run(20_000);
      expect(heardBy(watcher)).toEqual(['a offline']);
    },
  );

  it('yields to another client id if its last packet has waited out an earlier stall', () => {
    const { world, time, sick, well } = begin(['a']);
    const old = announce(connect(sick, 'old', willOn('a')), 'a');
    sick.threads[PEER.MQTT]!.block(20_000);
    old.up({ cmd: 'pingreq' });
    time.run(1000);
    announce(connect(well, 'new', willOn('a')), 'a');
    time.run(21_000);
    sick.threads[PEER.MQTT]!.block(1000);
    old.hangUp();
    time.run(8000);
    expect(world.retained('a')).toEqual(['online']);
  });

  it('does not replace a later will when its store repeats it after a lost majority', () => {
    const { world, time, sick, well } = begin();
    const old = announce(connect(sick, 'old', { ...PERSISTENT, ...willOn('a') }), 'a');
    const later = announce(connect(well, 'new', { will: { ...willOn('a').will, payload: 'gone' } }), 'a');
    time.run(500);
    const repair = world.cut([sick], undefined, { isCut: true, path: 'stream' });
    old.hangUp();
    time.run(22_000);
    later.hangUp();
    time.run(2000);
    repair();
    time.run(20_000);
    expect(world.retained('a')).toEqual(['gone']);
  });

  it('is stored after a long cut only if its client has not returned', LONG, () => {
    const { world, time, sick, well, third } = begin();
    const watcher = watch(third, 'watcher', PERSISTENT);
    const old = ['moved', 'dead'].map(id => announce(connect(sick, id, willOn(id)), id));
    time.run(500);
    // The node stays a member, so no other one publishes its wills.
    const repair = world.cut([sick], undefined, { isCut: true, path: 'stream' });
    for (const socket of old) socket.hangUp();
    announce(connect(well, 'moved', willOn('moved')), 'moved');
    time.run(25_000);
    repair();
    time.run(8000);
    expect([world.retained('moved'), world.retained('dead')]).toEqual([['online'], ['offline']]);
    expect(heardBy(watcher).filter(text => text.endsWith('offline'))).toEqual(['dead offline']);
  });

  it('yields its client id at once while it waits for a majority', LONG, () => {
    const { world, time, sick, third } = begin();
    watch(third, 'watcher', PERSISTENT);
    const device = answered(connect(sick, 'a', willOn('a')), 'connack');
    world.cut([sick], undefined, { isCut: true, path: 'stream' });
    device.hangUp();
    time.run(15_000);
    connect(sick, 'a');
    time.run(100);
    expect(sick.dict.counts()).toMatchObject({ entries: 1, wills: 0, evictions: 0 });
  });

  it('does not keep its client from a node without a majority', LONG, () => {
    const { world, sick } = begin();
    const options = { protocolVersion: 4, ...willOn('a') };
    announce(connect(sick, 'a', options), 'a');
    world.cut([sick], undefined, { isCut: true, path: 'stream' });
    answered(connect(sick, 'a', options), 'connack', 5000);
  });
});

describe('a CONNECT that its client has given up', () => {
  const CASES: Record<string, (world: DeviceWorld, sick: WholeNode) => void> = {
    'in the socket of a frozen node': (world, sick) => {
      world.time.after(5000, world.freeze(sick));
      connect(sick, 'a', FRESH).hangUp();
    },
    'in front of further packets': (world, sick) => {
      world.time.after(5000, world.freeze(sick));
      connect(sick, 'a', FRESH).up(subscription('x'));
    },
    'for the main thread': (_, sick) => {
      sick.threads[PEER.MAIN]!.block(5000);
      connect(sick, 'a', FRESH);
    },
    'for the store': (_, sick) => {
      sick.threads[PEER.STORE]!.block(5000);
      connect(sick, 'a', FRESH);
    },
  };

  for (const [at, [where, abandon]] of Object.entries(CASES).entries())
    it(`ends nothing after it has waited ${where}`, at === 0 ? {} : LONG, () => {
      const { world, time, sick, well } = begin();
      abandon(world, sick);
      time.run(500);
      const newer = watch(well, 'a', FRESH);
      time.run(7000);
      expect(newer.ended).toBe(false);
      announce(newer, 'news');
      expect(heardBy(newer)).toEqual(['news online']);
    });
});

it.each([0, 1])(
  'a client that subscribes at QoS %i while a will is being stored ends with that will',
  qos => {
    const { world, time, sick, well } = begin();
    const device = announce(connect(sick, 'device', willOn('state')), 'state');
    const subscriber = answered(connect(well, 'subscriber'), 'connack');
    const repairs = world.others([well]).map(node => world.slowDisk(node, 4000));
    device.hangUp();
    time.run(100);
    subscriber.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos }] });
    time.run(3000);
    expect(heardBy(subscriber)).toEqual(['state online']);
    for (const repair of repairs) repair();
    time.run(20_000);
    expect(heardBy(subscriber)).toEqual(['state online', 'state offline']);
  },
);

it('a will that has waited in the ring of a lone store does not replace a later status', () => {
  const delays = { ...STEADY_DELAYS, shuffle: sources => sources.toReversed() };
  const world = new DeviceWorld(1, 1, undefined, { shapes: [{ mqtt: 2, stores: 1 }], delays }).form();
  const node = world.nodes[0]!;
  const old = announce(connect(node, 'old', willOn('a')), 'a');
  node.store.thread.block(3000);
  old.hangUp();
  world.time.run(2000);
  announce(connect(node, 'new', { ...willOn('a'), thread: 1 }), 'a');
  expect(world.retained('a')).toEqual(['online']);
});

it.each([1, 3])(
  'a retained message that has waited for its store does not replace a later status (nodes: %i)',
  size => {
    const delays = { ...STEADY_DELAYS, shuffle: sources => sources.toReversed() };
    const shapes = Array.from({ length: size }, () => ({ mqtt: 2, stores: 1 }));
    const world = new DeviceWorld(1, size, undefined, { shapes, delays }).form();
    const [slow, other = slow] = followerFirst(world);
    const panel = answered(connect(slow, 'panel'), 'connack');
    const device = answered(connect(other, 'device', { ...willOn('a'), thread: 1 }), 'connack');
    slow.store.thread.block(3000);
    panel.up(online('a'));
    world.time.run(2000);
    device.hangUp();
    answered(panel, 'puback');
    world.time.run(500);
    expect(world.retained('a')).toEqual(['offline']);
  },
);

it('a retained message that has waited for a leader does not replace that of the next connection', () => {
  const { world, time } = begin();
  const [sick, well] = followerFirst(world);
  const old = answered(connect(sick, 'meter'), 'connack');
  const repair = world.cut([sick]);
  old.up({ ...online('a'), payload: 'outdated' });
  time.run(10);
  announce(connect(well, 'meter'), 'a');
  repair();
  time.run(5000);
  expect(world.retained('a')).toEqual(['online']);
});

it.each([
  ['is stored', 500, 1],
  ['is being stored', 20, 0],
])('a retained message replaces one that %s after the time has gone back', (_, waitMs, second) => {
  const { world, time } = begin();
  const clients = world.nodes.map((at, index) => answered(connect(at, `meter-${index}`), 'connack'));
  for (const node of world.nodes) world.delayFlushes(node, 100);
  clients[0].up({ ...online('a'), payload: 'outdated' });
  time.run(waitMs);
  for (const { host } of world.nodes) {
    const nowMs = host.time.nowMs.bind(host.time);
    vi.spyOn(host.time, 'tell').mockReturnValue(host.time.tell());
    vi.spyOn(host.time, 'nowMs').mockImplementation(() => nowMs() - 30_000);
  }
  clients[second].up({ ...online('a'), messageId: 2 });
  time.run(1500);
  expect(world.retained('a')).toEqual(['online']);
});

it('each message of a batch replaces a later one, if only the stored message shows that the time has gone back', () => {
  const { world, time } = begin();
  const [early, late] = world.nodes.map((at, index) => answered(connect(at, `meter-${index}`), 'connack'));
  early.up({ ...online('b'), payload: 'outdated' });
  time.run(1500);
  for (const { host } of world.nodes) {
    const nowMs = host.time.nowMs.bind(host.time);
    vi.spyOn(host.time, 'tell').mockReturnValue(host.time.tell());
    vi.spyOn(host.time, 'nowMs').mockImplementation(() => nowMs() - 30_000);
  }
  late.up(online('a'));
  late.up({ ...online('b'), messageId: 2 });
  time.run(1500);
  expect([world.retained('a'), world.retained('b')]).toEqual([['online'], ['online']]);
});

it('a subscriber does not get its last status again if that is stored behind a concurrent one', LONG, () => {
  const { world, time } = begin();
  const [sick, well, third] = followerFirst(world);
  const watcher = watch(well, 'watcher');
  const panels = [third, well, sick].map((at, index) =>
    answered(connect(at, `panel-${index}`, WITH_DELAYED_WILL), 'connack'),
  );
  const command = index => panels[index].up({ ...online('a'), payload: `command-${index}`, qos: 0 });
  time.run(1000);
  third.store.thread.block(50);
  sick.store.thread.block(50);
  command(0);
  time.run(4);
  command(1);
  command(2);
  time.run(10);
  const repair = world.cut([sick]);
  time.run(15_000);
  repair();
  time.run(20_000);
  expect(world.retained('a')).toEqual(['command-2']);
  expect(heardBy(watcher)).toEqual(['a command-0', 'a command-1', 'a command-2']);
});

it('a subscriber does not get the first status of a topic again if that is stored after a cut', LONG, () => {
  const { world, time } = begin();
  const [sick, well] = followerFirst(world);
  const watcher = watch(well, 'watcher');
  const panel = answered(connect(sick, 'panel', WITH_DELAYED_WILL), 'connack');
  time.run(1000);
  sick.store.thread.block(50);
  panel.up({ ...online('a'), qos: 0 });
  time.run(10);
  const repair = world.cut([sick]);
  time.run(15_000);
  expect(heardBy(watcher)).toEqual(['a online']);
  repair();
  time.run(20_000);
  expect([world.retained('a'), heardBy(watcher)]).toEqual([['online'], ['a online']]);
});

it('a persistent subscriber gets a QoS 2 status once if only its first attempt was retained', LONG, () => {
  const { world, time } = begin();
  const [sick, well, third] = followerFirst(world);
  const watcher = watch(well, 'watcher', PERSISTENT);
  const panel = answered(connect(sick, 'panel', WITH_DELAYED_WILL), 'connack');
  announce(connect(third, 'other', WITH_DELAYED_WILL), 'a');
  time.run(100);
  const command = { ...online('a'), payload: 'command', qos: 2 };
  for (const node of world.nodes) world.delayFlushes(node, 50);
  panel.up(command);
  time.run(20);
  world.freeze(sick);
  time.run(20_000);
  answered(connect(third, 'panel', WITH_DELAYED_WILL), 'connack').up({ ...command, dup: true });
  time.run(5000);
  expect(heardBy(watcher)).toEqual(['a online', 'a command']);
});

it('a QoS 2 status that was only retained corrects a late will before its publisher resends it', LONG, () => {
  const { world, time } = begin();
  const [first, second, leader] = followerFirst(world);
  const watcher = watch(first, 'watcher', PERSISTENT);
  const panel = answered(connect(leader, 'panel', WITH_DELAYED_WILL), 'connack');
  const other = answered(connect(leader, 'other', willOn('a')), 'connack');
  time.run(1000);
  const repairs = [first, second].map(node => world.freeze(node));
  time.run(300);
  other.hangUp();
  time.run(400);
  panel.up({ ...online('a'), payload: 'command', qos: 2 });
  time.run(11_300);
  for (const repair of repairs) repair();
  time.run(11_000);
  expect([panel.ended, packetsOf(panel, 'pubrec')]).toEqual([true, []]);
  expect([world.retained('a'), heardBy(watcher)]).toEqual([['command'], ['a offline', 'a command']]);
});

it.each([7, 93])('a node that is cut off for %i s queues no outdated repeat', LONG, seconds => {
  const { world, time } = begin();
  const [sick, well] = followerFirst(world);
  const watcher = watch(sick, 'watcher', PERSISTENT);
  const panel = answered(connect(well, 'panel', WITH_DELAYED_WILL), 'connack');
  time.run(1000);
  for (const node of world.nodes) world.delayFlushes(node, 50);
  panel.up(online('a'));
  time.run(20);
  panel.up({ ...online('a'), payload: 'outdated', qos: 0 });
  time.run(300);
  expect(heardBy(watcher)).toEqual(['a outdated', 'a online']);
  const repair = world.cut([sick]);
  watcher.hangUp();
  time.run(3000);
  const returned = answered(connect(well, 'watcher', PERSISTENT), 'connack');
  answered(connect(well, 'operator'), 'connack').up({ ...online('a'), payload: 'latest' });
  time.run(1000 * seconds - 3000);
  repair();
  time.run(20_000);
  expect(heardBy(returned).at(-1)).toBe('a latest');
});

it('a status is repeated if one connection has got it, and the next one a late will', LONG, () => {
  const { world, time } = begin();
  const [sick, well] = followerFirst(world);
  const first = watch(well, 'watcher', PERSISTENT);
  const old = announce(connect(sick, 'old-id', willOn('a')), 'a');
  const device = answered(connect(well, 'new-id', willOn('a')), 'connack');
  time.run(2000);
  sick.store.thread.block(150);
  old.hangUp();
  time.run(30);
  device.up(online('a'));
  time.run(30);
  for (const { messageId } of packetsOf(first, 'publish')) first.up({ cmd: 'puback', messageId });
  time.run(10);
  const second = connect(well, 'watcher', PERSISTENT);
  time.run(200);
  expect(heardBy(second)).toEqual(['a offline']);
  for (const { messageId } of packetsOf(second, 'publish')) second.up({ cmd: 'puback', messageId });
  // The stalled node delays the check until that connection has ended.
  time.after(2000, world.freeze(sick));
  time.run(1000);
  second.hangUp();
  time.run(10_000);
  const third = connect(well, 'watcher', PERSISTENT);
  time.run(100);
  expect(heardBy(third)).toEqual(['a online']);
});

it('no will is lost if its node returns while the others publish its wills', LONG, () => {
  const { world, time } = begin();
  const [sick, well] = followerFirst(world);
  const watcher = answered(connect(well, 'watcher'), 'connack');
  watcher.up({ ...subscription('#'), subscriptions: [{ topic: '#', qos: 0 }] });
  const ids = Array.from({ length: 1500 }, (_, index) => `device-${index}`);
  for (const id of ids) connect(sick, id, willOn(id));
  time.run(2000);
  for (const node of world.nodes) world.delayFlushes(node, 300);
  const repair = world.cut([sick]);
  world.until(() => (heardBy(watcher).length > 0 ? undefined : 'no will'), 20_000);
  repair();
  time.run(20_000);
  expect(heardBy(watcher).sort()).toEqual(ids.map(id => `${id} offline`).sort());
});

it('a persistent subscriber that has left gets no repeat of a status that a cut has delayed', LONG, () => {
  const { world, time } = begin();
  const [sick, well] = followerFirst(world);
  const watcher = watch(well, 'watcher', PERSISTENT);
  const [near, far] = [well, sick].map((at, index) =>
    answered(connect(at, `panel-${index}`, WITH_DELAYED_WILL), 'connack'),
  );
  time.run(1000);
  const repair = world.cut([sick]);
  near.up(online('a'));
  time.run(2);
  far.up({ ...online('a'), payload: 'delayed' });
  time.run(1500);
  for (const { messageId } of packetsOf(watcher, 'publish')) watcher.up({ cmd: 'puback', messageId });
  watcher.hangUp();
  repair();
  time.run(10_000);
  const returned = connect(well, 'watcher', PERSISTENT);
  time.run(1000);
  expect([heardBy(watcher), heardBy(returned)]).toEqual([['a online'], ['a delayed']]);
});

it('a shared group gets a message that is being stored while its only member returns and asks for QoS 0', () => {
  const { world, time } = begin();
  const [slow, well] = followerFirst(world);
  const topic = '$share/group/a';
  const join = (qos: number) => {
    const member = answered(connect(well, 'member', PERSISTENT), 'connack');
    member.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic, qos }] });
    return answered(member, 'suback');
  };
  join(1).hangUp();
  const publisher = answered(connect(slow, 'publisher'), 'connack');
  time.run(3000);
  slow.store.thread.block(300);
  publisher.up({ ...online('a'), retain: false });
  time.run(10);
  const member = join(0);
  time.run(1000);
  expect(heardBy(member)).toEqual(['a online']);
});

it('a shared group without a connected member stores all messages, although one member has QoS 0', () => {
  const { time, well } = begin();
  for (const qos of [0, 1]) {
    const member = answered(connect(well, `member-${qos}`, PERSISTENT), 'connack');
    member.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '$share/group/a', qos }] });
    answered(member, 'suback').hangUp();
  }
  const publisher = answered(connect(well, 'publisher'), 'connack');
  time.run(1000);
  for (let messageId = 1; messageId <= 16; messageId++) publisher.up({ ...online('a'), messageId });
  time.run(500);
  const returned = connect(well, 'member-1', PERSISTENT);
  time.run(500);
  expect(heardBy(returned)).toHaveLength(16);
});

it('a first status that is stored late reaches each new subscriber once', () => {
  const { world, time, well, third } = begin();
  const earlier = announce(connect(well, 'earlier', willOn('earlier')), 'earlier');
  // These topics fill more than a page of the second lookup.
  for (let at = 0; at < 300; at++) earlier.up({ ...online(`filler/${at}`), qos: 0 });
  const device = answered(connect(well, 'device', willOn('state')), 'connack');
  const cases = [
    { topic: '#', qos: 1, gets: 302 },
    { topic: 'state', qos: 0, gets: 1 },
    { topic: '+', qos: 0, options: PERSISTENT, gets: 2 },
    { topic: '#', qos: 1, rh: 2, gets: 0 },
    { topic: 'state', qos: 1, leaves: true, gets: 0 },
  ].map((one, at) => ({ ...one, socket: answered(connect(third, `${at}`, one.options), 'connack') }));
  time.run(4000);
  const repairs = world.others([third]).map(node => world.slowDisk(node, 4000));
  device.up(online('state'));
  time.run(200);
  for (const { socket, topic, qos, rh } of cases) {
    socket.onReceived = packet =>
      packet.qos === 1 && socket.up({ cmd: 'puback', messageId: packet.messageId });
    socket.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic, qos, rh }] });
  }
  time.run(3000);
  for (const { socket, topic, leaves } of cases) {
    expect(heardBy(socket)).not.toContain('state online');
    if (leaves) socket.up({ cmd: 'unsubscribe', messageId: 2, unsubscriptions: [topic] });
  }
  for (const repair of repairs) repair();
  time.run(20_000);
  for (const { socket, gets } of cases) {
    expect(heardBy(socket)).toHaveLength(gets);
    expect(heardBy(socket).includes('state online')).toBe(gets > 0);
  }
});

it('a status that waits in a stalled store reaches a client that has subscribed meanwhile', () => {
  const { world, time, sick, well } = begin();
  const known = announce(connect(sick, 'known', willOn('known')), 'known');
  const fresh = answered(connect(sick, 'fresh', willOn('fresh')), 'connack');
  const subscriber = answered(connect(well, 'subscriber'), 'connack');
  time.run(4000);
  const repair = world.slowDisk(sick, 25_000);
  subscriber.up({ ...online('other'), qos: 0 });
  time.run(12_000);
  repair();
  known.up({ ...online('known'), payload: 'asleep', qos: 0 });
  fresh.up({ ...online('fresh'), qos: 0 });
  time.run(1000);
  const subscriptions = ['known', 'fresh'].map(topic => ({ topic, qos: 0 }));
  subscriber.up({ cmd: 'subscribe', messageId: 1, subscriptions });
  time.run(500);
  expect(heardBy(subscriber)).toEqual(['known online']);
  time.run(30_000);
  expect(heardBy(subscriber).slice(1).sort()).toEqual(['fresh online', 'known asleep']);
});

describe('a status that is published during a cut', () => {
  const onlineAtQos0 = (at: WholeNode, id: string) =>
    answered(connect(at, id, willOn(id)), 'connack').up({ ...online(id), qos: 0 });

  it('reaches the subscribers of both sides once, although the nodes have given each other up', () => {
    const { world, time, sick, well, third } = begin();
    const near = answered(connect(sick, 'near'), 'connack');
    near.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos: 0 }] });
    const watchers = [answered(near, 'suback'), watch(third, 'live'), watch(third, 'stored', PERSISTENT)];
    onlineAtQos0(well, 'earlier');
    time.run(4000);
    const repair = world.cut([sick]);
    time.run(15_000);
    onlineAtQos0(sick, 'minority');
    onlineAtQos0(well, 'majority');
    time.run(5000);
    expect(watchers.map(one => heardBy(one).length)).toEqual([2, 2, 2]);
    repair();
    time.run(20_000);
    for (const watcher of watchers)
      expect(heardBy(watcher).sort()).toEqual(['earlier online', 'majority online', 'minority online']);
  });

  it.each([0, 1])(
    'at QoS %i reaches a new subscriber whose node is cut off before the status is stored',
    qos => {
      const { world, time, sick, well, third } = begin();
      const device = announce(connect(well, 'device', willOn('state')), 'state');
      time.run(4000);
      const repairs = [well, third].map(node => world.slowDisk(node, 6000));
      device.up({ ...online('other'), qos: 0 });
      time.run(200);
      device.up({ ...online('state'), payload: 'asleep', qos });
      time.run(4500);
      const repairCut = world.cut([sick]);
      for (const repair of repairs) repair();
      time.run(15_000);
      const subscriber = answered(connect(sick, 'subscriber'), 'connack');
      subscriber.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'state', qos: 0 }] });
      time.run(5000);
      expect(heardBy(subscriber)).toEqual(['state online']);
      repairCut();
      time.run(20_000);
      expect(heardBy(subscriber)).toEqual(['state online', 'state asleep']);
    },
  );

  it('reaches a new subscriber whose node has delivered it as a will, but has not stored it', () => {
    const { world, time, sick, well } = begin();
    const will = { ...willOn('state').will, properties: { willDelayInterval: 1 } };
    const device = announce(connect(well, 'device', { ...PERSISTENT, will }), 'state');
    const watcher = watch(sick, 'watcher');
    time.run(4000);
    const lag = vi.spyOn(sick.store.ranges.raft, 'step').mockReturnValue();
    device.hangUp();
    world.until(() => (heardBy(watcher).includes('state offline') ? undefined : 'no will'), 20_000);
    const repair = world.cut([sick]);
    time.run(15_000);
    lag.mockRestore();
    const subscriber = answered(connect(sick, 'subscriber'), 'connack');
    subscriber.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'state', qos: 0 }] });
    time.run(5000);
    expect(heardBy(subscriber)).toEqual(['state online']);
    repair();
    time.run(20_000);
    expect(heardBy(subscriber)).toEqual(['state online', 'state offline']);
  });

  it('does not outlast the will of its connection, also if that will has yielded to another client', () => {
    const { world, time } = begin();
    const [sick, well] = followerFirst(world);
    const watcher = watch(well, 'watcher', PERSISTENT);
    const [panel, other] = [sick, well].map((at, id) =>
      answered(connect(at, `${id}`, willOn('pump')), 'connack'),
    );
    time.run(2000);
    const repair = world.cut([sick]);
    time.run(6000);
    other.up({ ...online('pump'), payload: 'slow' });
    world.until(() => (heardBy(watcher).includes('pump offline') ? undefined : 'no will'), 20_000);
    expect(world.retained('pump')).toContain('slow');
    panel.up({ ...online('pump'), payload: 'fast', qos: 0 });
    time.run(100);
    repair();
    time.run(15_000);
    expect([panel.ended, world.retained('pump')]).toEqual([true, ['offline']]);
    expect(heardBy(watcher).at(-1)).toBe('pump offline');
  });

  it.for([
    ['a persistent session', PERSISTENT, false],
    ['a client that has returned', {}, true],
  ] as const)(
    'is followed by the will of %s, although another message has replaced that',
    ([, session, returns]) => {
      const { world, time } = begin();
      const [sick, well] = followerFirst(world);
      const watchers = [watch(well, 'stored', PERSISTENT), watch(well, 'live')];
      const arrive = (at: WholeNode) =>
        answered(connect(at, 'panel', { ...session, ...willOn('pump') }), 'connack');
      const [panel, other] = [arrive(sick), answered(connect(well, 'other'), 'connack')];
      time.run(2000);
      const repair = world.cut([sick]);
      world.until(() => (heardBy(watchers[0]).includes('pump offline') ? undefined : 'no will'), 20_000);
      time.run(500);
      other.up({ ...online('pump'), payload: 'slow' });
      time.run(500);
      panel.up({ ...online('pump'), payload: 'fast', qos: 0 });
      if (returns) arrive(well);
      repair();
      time.run(10_000);
      expect(world.retained('pump')).toEqual(['offline']);
      for (const watcher of watchers)
        expect(heardBy(watcher)).toEqual(['pump offline', 'pump slow', 'pump offline']);
    },
  );

  // A range of the previous format notes no connections, and any range forgets them after ten minutes.
  it.for([true, false])(
    'is followed by a will if a neighbour has left meanwhile, with notes %s',
    hasNotes => {
      using amend = vi.spyOn(WillOrder.prototype, 'amend');
      if (!hasNotes) amend.mockImplementation(decision => decision);
      const { world, time } = begin();
      const [sick, well] = followerFirst(world);
      const watcher = watch(well, 'watcher', PERSISTENT);
      const [panel, neighbour] = ['a', 'b'].map(id =>
        answered(
          connect(sick, id, { will: { ...willOn('pump').will, payload: `${id} offline` } }),
          'connack',
        ),
      );
      const other = answered(connect(well, 'other'), 'connack');
      time.run(2000);
      const repair = world.cut([sick]);
      time.run(1000);
      other.up({ ...online('pump'), payload: 'slow' });
      neighbour.hangUp();
      time.run(500);
      panel.up({ ...online('pump'), payload: 'fast', qos: 0 });
      time.run(12_000);
      repair();
      time.run(10_000);
      expect(world.retained('pump')).toEqual(['a offline']);
      expect(heardBy(watcher).at(-1)).toBe('pump a offline');
    },
  );

  it('is replayed as a stored will under its own id, so that a further attempt is dropped', () => {
    const { world, time, sick, well } = begin();
    const device = announce(connect(well, 'device', { ...PERSISTENT, ...willOn('state') }), 'state');
    const watcher = answered(connect(sick, 'watcher'), 'connack');
    watcher.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'state', qos: 0 }] });
    time.run(4000);
    const repair = world.cut([sick]);
    time.run(15_000);
    const { dispatcher, turns } = well.shard;
    const dispatch = vi.spyOn(dispatcher, 'dispatch');
    device.hangUp();
    time.run(1000);
    repair();
    world.until(() => (heardBy(watcher).includes('state offline') ? undefined : 'no replay'), 20_000);
    // An attempt has a time of its own if it finds no majority, or a range below version 14.
    const [[will, source]] = dispatch.mock.calls;
    will.publishedAtMs = turns.clusterMs();
    turns.atNextTick(() => source.submit(will));
    time.run(2000);
    expect([dispatch.mock.calls.length, heardBy(watcher)]).toEqual([2, ['state online', 'state offline']]);
  });

  it('is not replayed as a will behind the unretained announcement of its returned device', () => {
    const { world, time, sick, well, third } = begin();
    const watcher = watch(sick, 'watcher');
    const arrive = (at, id) => {
      const socket = answered(connect(at, id, willOn(id)), 'connack');
      socket.up({ ...online(id), qos: 0, retain: false });
      time.run(300);
      return socket;
    };
    const [before, during, renamed] = ['before', 'during', 'renamed'].map(id => arrive(well, id));
    for (const socket of [before, renamed]) socket.hangUp();
    time.run(300);
    arrive(third, 'before').up({ ...online('renamed'), qos: 0, retain: false });
    time.run(300);
    const heard = heardBy(watcher);
    const repair = world.cut([sick]);
    time.run(15_000);
    during.hangUp();
    time.run(2000);
    arrive(third, 'during');
    repair();
    time.run(20_000);
    expect([heard.length, heardBy(watcher)]).toEqual([7, heard]);
  });

  it('is not replayed to a subscriber that has got it just before the cut', LONG, () => {
    const { world, time, sick, well } = begin();
    const watcher = watch(sick, 'watcher');
    time.run(1000);
    announce(connect(well, 'a', willOn('a')), 'a');
    time.run(1000);
    time.after(15_000, world.cut([sick]));
    time.run(35_000);
    expect(heardBy(watcher)).toEqual(['a online']);
  });

  it.each(['before', 'during'])('reaches a subscription once that is made %s a short cut', when => {
    const { world, time, sick, well } = begin();
    const device = answered(connect(sick, 'device', willOn('state')), 'connack');
    const watcher = answered(connect(well, 'watcher'), 'connack');
    time.after(when === 'before' ? 0 : 200, () => watcher.up(subscription('#')));
    time.run(100);
    time.after(4500, world.cut([sick], [well], { isCut: true, path: 'stream' }));
    time.run(4000);
    expect(packetsOf(watcher, 'suback')).toHaveLength(1);
    device.up(online('state'));
    time.run(15_000);
    expect(heardBy(watcher)).toEqual(['state online']);
  });
});
