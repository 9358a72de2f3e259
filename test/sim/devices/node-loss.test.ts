/** The wills of a fleet whose node stops or dies, on three whole nodes. All times are virtual. */

import { expect, it } from 'vitest';
import { STOP_SLICE } from '../../../src/broker/mqtt/server/thread-stop.js';
import { ENDS_AT_STOP_MAX } from '../../../src/broker/mqtt/session/closing.js';
import { STOP_GRACE_MS } from '../../../src/common/contract/session-dict.js';
import { randomFor } from '../../support/seed.js';
import type { WholeNode } from '../../support/sim/devices/node.js';
import { ClientSocket } from '../../support/sim/devices/socket.js';
import { DeviceWorld } from '../../support/sim/devices/world.js';
import { PEER } from '../../support/sim/sessions/front.js';
import type { AnyPacket } from '../../support/unit/broker/mqtt/fake-socket.js';

const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 3600 } };
/** The others notice the loss of a node, and publish its due wills, within this time. */
const NOTICED_MS = 25_000;

function connect(at: WholeNode, clientId: string, options: AnyPacket = {}): ClientSocket {
  const socket = new ClientSocket(at);
  socket.up({ cmd: 'connect', protocolVersion: 5, clientId, clean: true, keepalive: 0, ...options });
  return socket;
}

/** Connects a device whose name says what kind it is. */
function device(at: WholeNode, name: string): ClientSocket {
  const will = { topic: name, payload: 'offline', qos: 1, retain: !name.includes('plain') };
  return connect(at, name.includes('assigned') ? '' : name, {
    will,
    ...(name.includes('stored') && PERSISTENT),
  });
}

function begin(name: string) {
  const world = new DeviceWorld(randomFor(name).u32(), 3).form();
  const [lost, other, third] = world.random.sample(world.nodes, 3) as [WholeNode, WholeNode, WholeNode];
  const watcher = connect(third, 'watcher');
  watcher.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos: 0 }] });
  const willsWithin = (ms: number): string[] => {
    world.time.run(ms);
    return watcher.received
      .splice(0)
      .flatMap(({ topic }) => topic ?? [])
      .sort();
  };
  return { world, lost, other, willsWithin };
}

/** Stops a node after it has used up the ends that it does itself, so that all devices are left. */
function stopWith(names: readonly string[], defersWills: boolean, beforeStop = _scene => {}) {
  const scene = begin('stop');
  const { world, lost } = scene;
  for (let at = 0; at < ENDS_AT_STOP_MAX; at++) connect(lost, `filler ${at}`);
  for (const name of names) device(lost, name);
  world.time.run(3000);
  beforeStop(scene);
  const policy = defersWills ? 'defer-any-will' : 'keep-will';
  lost.store.manager.setStop({ defersWills });
  lost.dict.announceStop(defersWills);
  lost.threads[PEER.MQTT]!.post(() =>
    lost.shard.server.drain(policy, { stores: [PEER.STORE], cleanWills: 'directory' }),
  );
  world.time.run(2000);
  expect(lost.shard.idle).toBe(true);
  return { ...scene, report: lost.shard.server.stop!.end() };
}

it('the other nodes finish the sessions that a stop has left', () => {
  const returning = ['stored back', 'plain back'];
  const names = [
    'stored',
    'retained',
    'plain',
    'assigned retained',
    'assigned plain',
    'retained quick',
    ...returning,
  ];
  const { world, lost, other, willsWithin, report } = stopWith(names, true);
  expect(report).toMatchObject({ left: names.length - 1, abandoned: 0 });
  device(other, 'retained quick');
  expect(willsWithin(1000)).toEqual(['retained quick']);
  world.freeze(lost);
  expect(willsWithin(NOTICED_MS)).toEqual(['assigned retained', 'retained']);
  for (const name of returning) device(other, name);
  expect(willsWithin(STOP_GRACE_MS - NOTICED_MS)).toEqual([]);
  expect(willsWithin(NOTICED_MS)).toEqual(['plain', 'stored']);
});

it('a stop with time ends the persistent sessions, and begins no will that another node could repeat', () => {
  const { willsWithin, report } = stopWith(['stored', 'retained'], true, ({ lost }) => {
    lost.shard.sessions.closing.hasTime = () => true;
  });
  expect(report).toMatchObject({ left: 1, abandoned: 0 });
  expect(willsWithin(1000)).toEqual([]);
});

it('the other nodes publish all wills at once if the stop was to do so', () => {
  const names = ['assigned plain', 'plain', 'retained', 'stored'];
  const { world, lost, willsWithin, report } = stopWith(names, false);
  expect(report).toMatchObject({ left: names.length, abandoned: 0 });
  world.freeze(lost);
  expect(willsWithin(NOTICED_MS)).toEqual(names);
});

it.each(['stored', 'clean'])(
  'a %s fleet that is admitted slowly after the death of its node gets no wills',
  kind => {
    const { world, lost, other, willsWithin } = begin('death');
    const names = Array.from({ length: 200 }, (_, at) => `${kind} ${at}`);
    for (const name of [...names, `${kind} absent`]) device(lost, name);
    world.time.run(3000);
    world.freeze(lost);
    for (const [at, name] of names.entries()) world.time.after(at * 100, () => device(other, name));
    expect(willsWithin(names.length * 100 + NOTICED_MS)).toEqual([`${kind} absent`]);
  },
);

/** Cuts a clean device off while all disks are slow. A persistent session that is away subscribes to its will. */
function leaveWillUnstored() {
  const scene = begin('slow store');
  const { world, lost, other } = scene;
  const backend = connect(other, 'backend', PERSISTENT);
  backend.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos: 1 }] });
  const socket = device(lost, 'retained');
  world.time.run(3000);
  backend.hangUp();
  world.time.run(1000);
  const repairs = world.nodes.map(node => world.slowDisk(node, 4000));
  socket.hangUp();
  expect(scene.willsWithin(1500)).toEqual(['retained']);
  for (const repair of repairs) repair();
  const queued = () => {
    const { received } = connect(other, 'backend', PERSISTENT);
    world.time.run(3000);
    return received.flatMap(({ topic }) => topic ?? []);
  };
  return { ...scene, queued };
}

it.each(['stop', 'death'])(
  'a retained will that waits for a slow store outlasts the %s of its node',
  loss => {
    const { world, lost, queued } = leaveWillUnstored();
    if (loss === 'stop') lost.dict.announceStop(true);
    world.time.run(200);
    world.kill(lost);
    world.time.run(NOTICED_MS);
    expect(queued()).toEqual(['retained']);
  },
);

it('a retained will that a slow store has finished is not repeated after the death of its node', () => {
  const { world, lost, queued, willsWithin } = leaveWillUnstored();
  world.time.run(15_000);
  expect(lost.dict.counts()).toMatchObject({ entries: 0, wills: 0 });
  world.kill(lost);
  expect([willsWithin(NOTICED_MS), queued()]).toEqual([[], ['retained']]);
});

it('a stop without a majority keeps the retained wills, and counts the sessions that nobody can finish', () => {
  const { world, lost } = begin('no majority');
  for (const name of ['retained', 'stored']) device(lost, name);
  const leaving = device(lost, 'stored leaving');
  world.time.run(3000);
  for (const other of world.others([lost])) world.freeze(other);
  world.time.run(NOTICED_MS);
  leaving.up({ cmd: 'disconnect' });
  world.time.run(100);
  lost.dict.announceStop(true);
  lost.threads[PEER.MQTT]!.post(() =>
    lost.shard.server.drain('defer-any-will', { stores: [PEER.STORE], cleanWills: 'directory' }),
  );
  world.time.run(4000);
  expect(lost.shard.server.stop!.end()).toMatchObject({ left: 2, abandoned: 1 });
  lost.dict.part();
  expect(lost.dict.unplacedWills).toMatchObject([{ key: expect.stringMatching(/retained$/) }]);
});

it('a stop that runs out of time has disconnected the clients that others cannot finish', () => {
  const { world, lost, willsWithin } = begin('out of time');
  for (let at = 0; at < STOP_SLICE; at++) connect(lost, `filler ${at}`);
  for (const name of ['stored', 'retained', 'plain', 'assigned plain']) device(lost, name);
  world.time.run(3000);
  lost.store.manager.setStop({ defersWills: true });
  lost.dict.announceStop(true);
  const stop = lost.shard.server.drain('defer-any-will', { stores: [PEER.STORE], cleanWills: 'directory' });
  expect(stop.end()).toMatchObject({ connected: 4, abandoned: 0 });
  world.time.run(2000);
  world.freeze(lost);
  expect(willsWithin(NOTICED_MS)).toEqual(['retained']);
  expect(willsWithin(STOP_GRACE_MS)).toEqual(['plain', 'stored']);
});

/** Connects a device, kills its node, and lets it begin another connection that waits for that node. */
function returnToWait(name: string) {
  const scene = begin('waiting');
  const { world, lost, other } = scene;
  const first = device(lost, name);
  first.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'commands', qos: 1 }] });
  world.time.run(3000);
  world.freeze(lost);
  const disks = world.others([lost]).map(node => world.slowDisk(node, 1000));
  const second = device(other, name);
  // By then, a clean session has claimed its client id, and a persistent one has sent its attachment.
  world.time.run(name === 'clean' ? 900 : 2000);
  expect(second.received).toEqual([]);
  second.hangUp();
  for (const repair of disks) repair();
  return scene;
}

it('a device that gives up a waiting CONNECT and returns later gets no will', () => {
  const { other, willsWithin } = returnToWait('stored');
  expect(willsWithin(NOTICED_MS)).toEqual([]);
  device(other, 'stored');
  expect(willsWithin(STOP_GRACE_MS)).toEqual([]);
});

it.each(['stored', 'clean'])('a %s device that dies while its CONNECT waits gets one will', name => {
  expect(returnToWait(name).willsWithin(STOP_GRACE_MS + NOTICED_MS)).toEqual([name]);
});

it('a stop that runs out of time still tells a plugin of every client', () => {
  const { world, lost } = begin('observed');
  const ended: string[] = [];
  lost.shard.server.sessions.hooks.observer = { disconnected: ({ clientId }) => void ended.push(clientId) };
  for (let at = 0; at <= STOP_SLICE; at++) connect(lost, `client ${at}`);
  world.time.run(3000);
  const stop = lost.shard.server.drain('defer-any-will', { stores: [PEER.STORE], cleanWills: 'directory' });
  expect(stop.end().connected).toBe(0);
  expect(ended.filter(id => id.startsWith('client'))).toHaveLength(STOP_SLICE + 1);
});

it.each(['stop', 'death'])('the wills that a %s leaves yield only to what was retained after it', loss => {
  const names = ['assigned back', 'assigned shared'];
  const retain = (at, name) =>
    device(at, name).up({ cmd: 'publish', topic: name, payload: 'online', qos: 0, retain: true });
  const share = ({ world, other }) => {
    retain(other, 'assigned shared');
    world.time.run(1000);
  };
  const scene = loss === 'stop' ? stopWith(names, true, share) : begin('death');
  const { world, lost, other } = scene;
  if (loss === 'death') {
    for (const name of names) device(lost, name);
    world.time.run(3000);
    share(scene);
  }
  world.freeze(lost);
  // The claims of the returning fleet show both other nodes that the lost one is silent.
  for (const node of world.others([lost])) for (let at = 0; at < 40; at++) connect(node, '');
  world.time.run(100);
  retain(other, 'assigned back');
  world.time.run(NOTICED_MS);
  const reader = connect(other, 'reader');
  reader.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos: 0 }] });
  world.time.run(2000);
  expect(reader.received.flatMap(({ topic, payload }) => (topic ? `${payload}` : []))).toEqual([
    'online',
    'offline',
  ]);
});
