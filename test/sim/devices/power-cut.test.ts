/** The statuses of clean sessions whose node dies together with the copy of their will. All times are virtual. */

import { expect, it } from 'vitest';
import { DEFAULT_GRACE } from '../../../src/common/base/reconnect-grace.js';
import { type Authenticator, acceptAll } from '../../../src/common/plugin/plugin.js';
import { SERVICE } from '../../../src/storage/kv/keys.js';
import { randomFor } from '../../support/seed.js';
import type { WholeNode } from '../../support/sim/devices/node.js';
import { ClientSocket } from '../../support/sim/devices/socket.js';
import { DeviceWorld, type NodeSettings } from '../../support/sim/devices/world.js';
import type { AnyPacket } from '../../support/unit/broker/mqtt/fake-socket.js';

/** A cluster forms again, and publishes the wills that are due, within this time. */
const PUBLISHED_MS = 30_000;
const LONGEST_GRACE_MS = DEFAULT_GRACE.reconnectGraceMsMax;

const namesOf = (count: number) => Array.from({ length: count }, (_, at) => `device/${1000 + at}`);

function connect(at: WholeNode, clientId: string, options: AnyPacket = {}): ClientSocket {
  const socket = new ClientSocket(at);
  socket.up({ cmd: 'connect', protocolVersion: 5, clientId, clean: true, keepalive: 0, ...options });
  return socket;
}

function device(at: WholeNode, topic: string, { qos = 1, clientId = topic } = {}): ClientSocket {
  const socket = connect(at, clientId, { will: { topic, payload: 'offline', qos, retain: true } });
  socket.up({ cmd: 'publish', topic, payload: 'online', qos, retain: true, messageId: 1 });
  return socket;
}

/** Returns a function that lists the topics of the live wills that a new subscriber has got. */
function watch(at: WholeNode): () => string[] {
  const watcher = connect(at, 'watcher');
  watcher.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos: 0, rh: 2 }] });
  return () =>
    watcher.received.flatMap(({ topic, payload }) => (`${payload}` === 'offline' ? topic : [])).sort();
}

function begin(name: string, size = 3, settings: NodeSettings = {}) {
  const world = new DeviceWorld(randomFor(name).u32(), size, undefined, settings).form();
  const nodeAt = (at: number) => world.nodes[at % size]!;
  const statesOf = (names: readonly string[]) => [...new Set(names.flatMap(topic => world.retained(topic)))];
  /** Kills some nodes at once, and starts the first `returning` of them again. */
  const cutPower = (nodes = [...world.nodes], returning = nodes.length) => {
    world.time.run(3000);
    for (const repair of nodes.map(node => world.kill(node)).slice(0, returning)) repair();
    world.time.run(5000);
  };
  return { world, nodeAt, statesOf, cutPower };
}

it('after a power cut of all nodes, each dead device gets its will once, in all ranges', () => {
  const { world, nodeAt, statesOf, cutPower } = begin('power cut');
  // More wills are due than a store publishes at a time.
  const names = namesOf(300);
  for (const [at, name] of names.entries()) device(nodeAt(at), name, { qos: at % 2 });
  world.time.run(3000);
  world.split(SERVICE.RETAINED, names[10]!);
  cutPower();
  const wills = watch(nodeAt(0));
  world.time.run(2 * PUBLISHED_MS);
  expect([statesOf(names), wills()]).toEqual([['offline'], names]);
});

it('that holds for a large will, unless its client floods the store with statuses', () => {
  const { world, nodeAt, cutPower } = begin('large wills');
  const payload = 'offline'.padEnd(60_000);
  const [calm, flooding] = ['calm', 'flooding'].map(topic => {
    const socket = connect(nodeAt(0), topic, { will: { topic, payload, qos: 0, retain: true } });
    return () => socket.up({ cmd: 'publish', topic, payload: 'online', qos: 0, retain: true });
  });
  for (let second = 0; second < 20; second++) {
    calm!();
    world.time.run(1000);
  }
  for (let count = 0; count < 40; count++) flooding!();
  cutPower();
  world.time.run(PUBLISHED_MS);
  const lengthsOf = (topic: string) => [...new Set(world.retained(topic).map(one => one?.length))];
  expect([lengthsOf('calm'), lengthsOf('flooding')]).toEqual([[payload.length], ['online'.length]]);
});

it('that holds for the devices of a node that does not return', { tags: ['long'] }, () => {
  const { world, nodeAt, cutPower } = begin('lost node');
  device(nodeAt(2), 'pump');
  cutPower(undefined, 2);
  const wills = watch(nodeAt(0));
  world.time.run(PUBLISHED_MS);
  expect(wills()).toEqual(['pump']);
});

it('no will is published for a client that has disconnected, has returned, or has lost its login', () => {
  const deleted = new Set<string>();
  const authenticator: Authenticator = { ...acceptAll, isKnown: ({ clientId }) => !deleted.has(clientId) };
  const { world, nodeAt, statesOf, cutPower } = begin('no will', 3, { authenticator });
  const names = ['left', 'left at once', 'returned', 'returned silently', 'new id', 'deleted'];
  const [left, leftAtOnce] = [...names, 'dead'].map((name, at) => device(nodeAt(at), name));
  leftAtOnce!.up({ cmd: 'disconnect', reasonCode: 0 });
  world.time.run(1000);
  left!.up({ cmd: 'disconnect', reasonCode: 0 });
  cutPower();
  deleted.add('deleted');
  const wills = watch(nodeAt(0));
  device(nodeAt(0), 'returned');
  device(nodeAt(1), 'new id', { clientId: 'another' });
  const silent = connect(nodeAt(2), 'returned silently');
  world.time.run(PUBLISHED_MS);
  // A will that was dropped once must not come later.
  deleted.clear();
  silent.up({ cmd: 'disconnect', reasonCode: 0 });
  world.time.run(PUBLISHED_MS);
  expect([statesOf(names), wills()]).toEqual([['online'], ['dead']]);
});

it('a fleet that returns slowly after a power cut gets no wills', { tags: ['long'] }, () => {
  const { world, nodeAt, cutPower } = begin('slow fleet');
  const names = namesOf(20);
  for (const name of [...names, 'absent']) device(nodeAt(0), name);
  cutPower();
  const wills = watch(nodeAt(0));
  for (const [at, name] of names.entries()) world.time.after(at * 2000, () => device(nodeAt(at), name));
  world.time.run(names.length * 2000 + PUBLISHED_MS);
  expect(wills()).toEqual(['absent']);
});

it('two nodes that die together and return leave no device online, and no will comes twice', () => {
  const { world, nodeAt, statesOf, cutPower } = begin('two nodes');
  const names = namesOf(20);
  for (const [at, name] of names.entries()) device(nodeAt(1 + (at % 2)), name);
  const wills = watch(nodeAt(0));
  cutPower([nodeAt(1), nodeAt(2)]);
  world.time.run(LONGEST_GRACE_MS + PUBLISHED_MS);
  expect([statesOf(names), wills()]).toEqual([['offline'], names]);
});

it('the stored will of a node that is only cut off is not published', { tags: ['long'] }, () => {
  const { world, nodeAt, statesOf } = begin('partition', 5);
  const names = namesOf(20);
  const sockets = names.map(name => device(nodeAt(3), name));
  world.time.run(3000);
  const repair = world.cut([nodeAt(3), nodeAt(4)]);
  world.time.run(LONGEST_GRACE_MS + PUBLISHED_MS);
  repair();
  world.time.run(PUBLISHED_MS);
  // The other nodes have published their copies, and the clients of those wills are disconnected.
  const connected = names.filter((_, at) => !sockets[at]!.ended);
  expect(statesOf(connected)).toEqual(['online']);
});
