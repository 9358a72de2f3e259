/** The statuses of devices whose node is paused or killed, on three whole nodes. All times are virtual. */
import { describe, expect, it } from 'vitest';
import { DROP, DROPS } from '../../../src/common/base/metrics.js';
import { randomFor } from '../../support/seed.js';
import type { WholeNode } from '../../support/sim/devices/node.js';
import { ClientSocket } from '../../support/sim/devices/socket.js';
import { DeviceWorld } from '../../support/sim/devices/world.js';
import type { AnyPacket } from '../../support/unit/broker/mqtt/fake-socket.js';

const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 3600 } };
/** The others notice the loss of a node, and publish its due wills, within this time. */
const NOTICED_MS = 20_000;
const SETTLED_MS = 15_000;

function connect(at: WholeNode, clientId: string, options: AnyPacket = {}): ClientSocket {
  const socket = new ClientSocket(at);
  socket.up({ cmd: 'connect', protocolVersion: 5, clientId, clean: true, keepalive: 0, ...options });
  return socket;
}

const willOn = (topic: string) => ({ will: { topic, payload: 'offline', qos: 1, retain: true } });

let lastId = 0;
function retain(socket: ClientSocket, topic: string, payload: string, qos = 1): ClientSocket {
  socket.up({ cmd: 'publish', messageId: ++lastId, topic, payload, qos, retain: true });
  return socket;
}

function begin(name: string) {
  const world = new DeviceWorld(randomFor(name).u32(), 3).form();
  const [sick, well, third] = world.random.sample(world.nodes, 3) as [WholeNode, WholeNode, WholeNode];
  const watcher = connect(third, 'watcher');
  watcher.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos: 0 }] });
  const heardOn = (topic: string) =>
    watcher.received.filter(one => one.topic === topic).map(({ payload }) => `${payload}`);
  /** Returns the last message of the subscriber, and what the nodes retain. */
  const endOf = (topic: string) => [heardOn(topic).at(-1), ...world.retained(topic)];
  return { world, time: world.time, sick, well, heardOn, endOf };
}

const isOpen = ({ received }: ClientSocket) => received.every(({ cmd }) => cmd !== 'closed');

describe.each([
  ['clean', {}],
  ['persistent', PERSISTENT],
])('a paused node with %s sessions', (kind, session) => {
  it.each([2500, NOTICED_MS])(
    'reads no connection whose id was taken over in %i ms, and all others',
    pauseMs => {
      const { world, time, sick, well, heardOn, endOf } = begin(`takeover ${kind} ${pauseMs}`);
      const [stays, leaves, bystander] = ['stays', 'leaves', 'bystander'].map(id =>
        connect(sick, id, session),
      );
      time.run(1000);
      const resume = world.freeze(sick);
      retain(stays!, 'stays', 'open');
      retain(leaves!, 'leaves', 'open');
      retain(bystander!, 'bystander', 'unread', 0);
      time.run(pauseMs - 2000);
      // A Clean Start does not wait for the range, whose leader may be the paused node.
      const moved = ['stays', 'leaves'].map(id => retain(connect(well, id), id, 'closed'));
      world.until(
        () => (heardOn('stays').length * heardOn('leaves').length > 0 ? undefined : 'no move'),
        8000,
      );
      moved[1]!.up({ cmd: 'disconnect' });
      time.run(500);
      resume();
      time.run(SETTLED_MS);
      expect([heardOn('stays'), heardOn('leaves')]).toEqual([['closed'], ['closed']]);
      expect([...endOf('stays'), ...endOf('leaves')]).toEqual(Array(4).fill('closed'));
      expect([stays!, leaves!, moved[0]!].map(isOpen)).toEqual([false, false, true]);
      expect(sick.counters.values[DROPS + DROP.PUBLISHER_WAITING]).toBe(2);
      expect(world.retained('bystander')).toEqual(['unread']);
      // The other nodes detach the persistent sessions of a node that they have given up.
      if (kind === 'clean') expect(isOpen(bystander!)).toBe(true);
    },
  );

  it('neither reads a status behind its will, nor publishes that will again', () => {
    const { world, time, sick, well, heardOn, endOf } = begin(`will ${kind}`);
    const topics = ['writes', 'dies'];
    const [writes, dies] = topics.map(id =>
      retain(connect(sick, id, { ...session, ...willOn(id) }), id, 'primary'),
    );
    time.run(1000);
    const resume = world.freeze(sick);
    retain(writes!, 'writes', 'primary');
    dies!.hangUp();
    time.run(NOTICED_MS);
    for (const topic of topics) retain(connect(well, `standby ${topic}`, willOn(topic)), topic, 'standby');
    time.run(2000);
    resume();
    time.run(SETTLED_MS);
    for (const topic of topics) {
      expect(heardOn(topic)).toEqual(['primary', 'offline', 'standby']);
      expect(endOf(topic)).toEqual(['standby', 'standby']);
    }
  });
});

describe('devices with assigned client ids', () => {
  it('stay online if they return to another node at once after a kill', () => {
    const { world, time, sick, well, endOf } = begin('failover');
    const announce = (at: WholeNode, topic: string) =>
      retain(connect(at, '', willOn(topic)), topic, 'online');
    const returning = Array.from({ length: 20 }, (_, at) => `device ${at}`);
    for (const topic of [...returning, 'dead', 'commanded']) announce(sick, topic);
    time.run(10_000);
    retain(connect(well, 'operator'), 'commanded', 'RUN');
    time.run(600);
    world.kill(sick);
    for (const [at, topic] of returning.entries()) time.after(at * 100, () => announce(well, topic));
    time.run(NOTICED_MS + SETTLED_MS);
    const ends = (topics: string[]) => new Set(topics.flatMap(topic => endOf(topic).slice(0, 2)));
    world.nodes.splice(world.nodes.indexOf(sick), 1);
    expect(ends(returning)).toEqual(new Set(['online']));
    expect(ends(['dead', 'commanded'])).toEqual(new Set(['offline']));
  });

  it('stay online if they leave a node during a short pause', () => {
    const { world, time, sick, well, endOf } = begin('short pause');
    const old = retain(connect(sick, '', willOn('device')), 'device', 'online');
    time.run(1000);
    const resume = world.freeze(sick);
    old.up({ cmd: 'pingreq' });
    old.hangUp();
    time.run(200);
    retain(connect(well, '', willOn('device')), 'device', 'online');
    time.run(2800);
    resume();
    time.run(SETTLED_MS);
    expect(endOf('device')).toEqual(['online', 'online']);
  });
});

describe('a retained will on a shared topic', () => {
  it.each(['kill', 'long pause', 'short pause'])(
    'replaces what was retained just before a %s of its node, but not what was retained later',
    fault => {
      const { world, time, sick, well, endOf } = begin(`shared ${fault}`);
      const operator = connect(well, 'operator');
      const command = (topic: string) => retain(operator, topic, 'RUN');
      // The last sign of life lies somewhere among these messages.
      const before = Array.from({ length: 20 }, (_, at) => [`command ${at}`, `status ${at}`] as const);
      const peers = before.map(([, topic]) => connect(well, `peer ${topic}`, willOn(topic)));
      const panels = [...before.flat(), 'later'].map(topic => connect(sick, topic, willOn(topic)));
      time.run(3050);
      for (const [at, [commandTopic, statusTopic]] of before.entries()) {
        command(commandTopic);
        retain(peers[at]!, statusTopic, 'RUN');
        time.run(20);
      }
      const repair = fault === 'kill' ? world.kill(sick) : world.freeze(sick);
      time.run(1000);
      command('later');
      for (const panel of panels) panel.hangUp();
      time.run(fault === 'short pause' ? 2000 : NOTICED_MS);
      repair();
      time.run(SETTLED_MS);
      const wrong = before.flat().filter(topic => endOf(topic).some(payload => payload !== 'offline'));
      expect(wrong).toEqual([]);
      expect(world.retained('later')).toEqual(['RUN']);
    },
  );
});

describe('a will that its node has delivered but not yet stored', () => {
  it.each(['kill', 'cut'])('keeps its date when another node repeats it after a %s', fault => {
    const { world, time, sick, well, heardOn, endOf } = begin(`repeated ${fault}`);
    const announce = (at: WholeNode, topic: string) =>
      retain(connect(at, '', willOn(topic)), topic, 'online');
    const standby = connect(well, 'standby', willOn('pump'));
    const lost = ['returns', 'pump', 'dead'].map(topic => announce(sick, topic));
    time.run(3000);
    const repairs = world.nodes.map(node => world.slowDisk(node, 700));
    for (const socket of lost) socket.hangUp();
    time.run(50);
    expect(heardOn('pump')).toEqual(['online', 'offline']);
    announce(well, 'returns');
    retain(standby, 'pump', 'RUN');
    time.run(400);
    repairs.push(fault === 'kill' ? world.kill(sick) : world.cut([sick]));
    time.run(NOTICED_MS);
    for (const repair of repairs) repair();
    time.run(SETTLED_MS);
    expect(['returns', 'pump', 'dead'].map(endOf)).toEqual([
      ['online', 'online'],
      ['RUN', 'RUN'],
      ['offline', 'offline'],
    ]);
  });
});

it('a will that still waits for its turn when its node dies does not replace the status of the returned device', () => {
  const { world, time, sick, well, heardOn, endOf } = begin('waiting will');
  const announce = (at: WholeNode) => retain(connect(at, '', willOn('device')), 'device', 'online');
  const old = announce(sick);
  time.run(3000);
  const { endings } = sick.shard.sessions.io.workLimits;
  while (!endings.isReached) endings.begin();
  // No slot becomes free before the node dies.
  endings.wait = () => {};
  old.hangUp();
  time.run(50);
  announce(well);
  time.run(400);
  expect(heardOn('device')).toEqual(['online', 'online']);
  const repair = world.kill(sick);
  time.run(NOTICED_MS);
  repair();
  time.run(SETTLED_MS);
  expect(endOf('device')).toEqual(['online', 'online']);
});
