/**
 * Viewers stall and subscribe anew while a fleet updates and deletes more topics than the broker remembers for one session.
 * All times are virtual.
 */
import { expect, it } from 'vitest';
import { cases, randomFor } from '../../support/seed.js';
import { DeviceWorld, type NodeSettings } from '../../support/sim/devices/world.js';
import { connect, type Sent, Viewer } from '../../support/sim/viewers/viewer.js';

const TOPICS = 240;
/** Only the first topics also get messages without RETAIN. */
const UNRETAINED_TOPICS = 16;
const ROUNDS = 24;
const BUFFER = { connectionBufferBytesMax: 16 * 1024, inflightOutboundMax: 8 };
const QUEUE = {
  ...BUFFER,
  queueMessagesMax: 40,
  connectedQueuesBytesMax: 0,
  backlogAwaySecondsMax: 0,
  backlogWhileConnected: false,
};
const SETTINGS: Record<string, NodeSettings> = {
  'small buffers': { limits: { ...BUFFER, burstBytesMax: 0 } },
  'short queues': { limits: { ...QUEUE, burstBytesMax: 64 * 1024 } },
  'queues that drop the oldest': { limits: { ...QUEUE, queueDropPolicy: 'oldest' } },
  'no memory for further notes': { limits: BUFFER },
  conflation: { limits: QUEUE, features: { conflatedTopics: ['v/#'] } },
};

function play(seed: number, size: number, name: string): void {
  const lacksNotes = name === 'no memory for further notes';
  const shapes = Array.from({ length: size }, () => ({ mqtt: size === 1 ? 2 : 1, stores: 1 }));
  const world = new DeviceWorld(seed, size, 1, { ...SETTINGS[name], shapes }).form();
  const { random, time, nodes } = world;
  if (lacksNotes)
    for (const { shard } of nodes.flatMap(node => node.mqtt))
      shard.io.ledger.accounts.missed.fits = () => false;
  const places = nodes.flatMap(node => node.mqtt.map((_, thread) => [node, thread] as const));
  const fleet = places.map(([node, thread], at) => connect(node, thread, `fleet-${at}`, 0));
  const sent: Sent[] = [];
  const retained = new Map<string, Sent>();

  function publish(at: number, round: number, retain: boolean, isDeletion: boolean): void {
    const acknowledged = 1 + random.below(2);
    const qos = [0, acknowledged, round < ROUNDS / 2 ? 0 : acknowledged, random.below(3)][at % 4]!;
    const topic = `v/${at}`;
    const number = sent.length;
    sent.push({ number, topic, qos, retain, isDeletion });
    if (retain) retained.set(topic, sent[number]!);
    const payload = isDeletion ? '' : 'x'.repeat(200);
    const packet = { cmd: 'publish', topic, qos, retain, payload, properties: { contentType: `${number}` } };
    fleet[(at >> 2) % fleet.length]!.up({ ...packet, messageId: 1 + number });
  }

  for (let at = 0; at < TOPICS; at++) publish(at, 0, true, false);
  time.run(1500);
  const viewers: Viewer[] = [];
  function join(): void {
    // Without a note, a message that races with the SUBSCRIBE can arrive live and as the retained one.
    const qos = viewers.length % (lacksNotes ? 2 : 3);
    const traits = {
      filter: 'v/#',
      qos,
      retainHandling: random.pick([0, 0, 2]),
      isPersistent: random.chance(0.3),
    };
    viewers.push(new Viewer(...random.pick(places), `viewer-${viewers.length}`, traits, sent, TOPICS));
  }
  const read = ({ node, thread, socket }: Viewer) => node.mqtt[thread]!.thread.post(() => socket.drain());

  for (let round = 0; round < ROUNDS; round++) {
    if (round % 3 === 0) join();
    for (const viewer of viewers) {
      if (random.chance(0.25)) viewer.socket.stalled = true;
      else if (random.chance(0.4)) read(viewer);
      if (random.chance(0.04)) viewer.subscribe();
      else if (random.chance(0.03)) viewer.unsubscribeAndSubscribe();
    }
    time.run(random.pick([0, 3, 8]));
    for (let left = random.pick([5, 40, 200]); left > 0; left--)
      publish(random.below(TOPICS), round, true, random.chance(0.05));
    time.run(random.pick([20, 150]));
    for (let left = random.below(4); left > 0; left--)
      publish(random.below(UNRETAINED_TOPICS), round, false, false);
    time.run(random.pick([20, 20, 150, 150, 1200, round % 8 === 0 ? 11_000 : 20]));
  }
  viewers.forEach(read);
  time.run(3000);
  const connected = () => viewers.filter(({ isClosed }) => !isClosed);
  const lack = () => connected().flatMap(viewer => viewer.lack(retained.values()) ?? [])[0];
  for (let seconds = 0; seconds < 60 && lack() !== undefined; seconds++) time.run(1000);
  expect(lack()).toBeUndefined();
  expect(connected().length).toBeGreaterThan(viewers.length / 2);
}

it(
  'a message of QoS 2 comes once if a repair finds it while it waits for a second lookup',
  { tags: 'slow' },
  () => play(1557760675, 3, 'queues that drop the oldest'),
);

it.for(Object.keys(SETTINGS).flatMap(name => [1, 3].map(size => [name, size] as const)))(
  'with %s on %i nodes, viewers end with the true state, never go back within one QoS, and get no message of QoS 2 twice',
  { tags: 'slow' },
  ([name, size]) => {
    const random = randomFor(`viewers ${name} ${size}`);
    for (let left = cases(1); left > 0; left--) play(random.u32(), size, name);
  },
);
