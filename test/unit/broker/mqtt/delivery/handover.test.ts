import { afterEach, describe, expect, it } from 'vitest';
import { cases, SEED } from '../../../../support/seed.js';
import { SeededRandom } from '../../../../support/sim/random.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
afterEach(() => broker.close());

type Action = (client: TestClient, topic: string) => void;
const exact =
  (qos, id?, rap = false): Action =>
  (client, topic) =>
    client.sendSubscribe(topic, { qos, id, rap, rh: 2 });
const wide =
  (qos, id?): Action =>
  (client, topic) =>
    client.sendSubscribe(`${topic}/#`, { qos, id, rh: 2 });
const dropWide: Action = (client, topic) => client.sendUnsubscribe(`${topic}/#`);

/** The subscriptions before, the change, and the QoS of each copy of a QoS 2 message afterwards. */
const CHANGES: Record<string, [Action[], Action[], number[]]> = {
  'a higher QoS': [[exact(0)], [exact(1)], [1]],
  'a lower QoS': [[exact(2)], [exact(0)], [0]],
  'an overlapping filter': [[exact(0)], [wide(2)], [2]],
  'the end of an overlapping filter': [[exact(0), wide(1)], [dropWide], [0]],
  'a new QoS and identifier': [[exact(0, 1)], [exact(1, 2)], [1]],
  'a new QoS beside a copy that stays': [[wide(1, 1), exact(1, 2)], [exact(0, 2)], [0, 1]],
  'changes that do not wait for each other': [
    [exact(0)],
    [exact(1), exact(0), wide(2), dropWide, exact(1)],
    [1],
  ],
};

/** Publishes during a change under a random schedule. Returns the payloads that were sent, and the packets received. */
function race(
  seed: number,
  [before, change, after]: (typeof CHANGES)[string],
  payloadOf: (n: number) => string,
  messagesPerMs = 1,
  retain = false,
) {
  const random = new SeededRandom(seed);
  const topic = `t${seed}`;
  const client = broker.connect({ expiry: 100 });
  const publisher = broker.connect({ shard: random.below(2), version: random.pick([4, 5]) });
  for (const action of before) action(client, topic);
  broker.pumpTimers();
  const slow = random.pick(broker.peers);
  const others = broker.peers.filter(peer => peer !== slow);
  const qos = 1 + random.below(2);
  const sent = Array.from({ length: 12 + 4 * messagesPerMs }, (_, n) => payloadOf(n));
  for (const [n, payload] of sent.entries()) {
    if (n === 3) for (const action of change) action(client, topic);
    if (n % messagesPerMs === 0) broker.pass(1);
    publisher.sendPublish(topic, payload, { qos, retain });
    for (let left = random.below(24); left > 0; left--)
      broker.turn(random.pick(left % 4 ? others : broker.peers));
  }
  broker.pumpTimers();
  const received = client.messages();
  publisher.sendPublish(topic, 'after', { qos: 2 });
  broker.pump();
  expect(
    client
      .messages()
      .map(packet => packet.qos)
      .sort(),
    `seed ${seed}`,
  ).toEqual(after);
  for (const each of [client, publisher]) each.cut();
  return { sent, received };
}

describe('a persistent session that changes its subscriptions while messages flow [MQTT-3.8.4-4]', () => {
  it.each(Object.entries(CHANGES))('gets each message once and in order across %s', (_, change) => {
    broker = new Broker({ shards: 2, pollFramesMax: 1 });
    const copies = change[2].length;
    for (let seed = SEED; seed < SEED + cases(6); seed++) {
      const { sent, received } = race(seed, change, seed % 3 === 0 ? () => 'same' : String);
      const idOf = packet => (copies === 1 ? 1 : packet.properties.subscriptionIdentifier);
      for (let id = 1; id <= copies; id++) {
        const payloads = received.filter(packet => idOf(packet) === id).map(({ payload }) => `${payload}`);
        expect(payloads, `seed ${seed}`).toEqual(sent);
      }
    }
  });

  it.each(['a higher QoS', 'a lower QoS'])('gets all equal messages of one millisecond across %s', name => {
    broker = new Broker({ shards: 2, hasTimers: true });
    for (let seed = SEED; seed < SEED + cases(20); seed++) {
      const { sent, received } = race(seed, CHANGES[name]!, n => `${n % 2}`, seed % 2 === 0 ? 32 : 8);
      expect(
        received.map(({ payload }) => `${payload}`),
        `seed ${seed}`,
      ).toEqual(sent);
    }
  });

  const forms = [0, 1].flatMap(qos => [undefined, 1, 2].map(id => ({ qos, id })));
  it.each([undefined, 1])(
    'gets every QoS 1 copy of an unchanged filter with the identifier %s',
    { tags: 'long' },
    keptId => {
      broker = new Broker({ shards: 2, pollFramesMax: 1 });
      let seed = SEED;
      for (const from of forms)
        for (const to of forms.filter(({ qos }) => qos !== from.qos))
          for (let left = cases(1); left > 0; left--) {
            const before = [wide(1, keptId), exact(from.qos, from.id)];
            const after = keptId === undefined && to.id === undefined ? [1] : [to.qos, 1];
            const { sent, received } = race(++seed, [before, [exact(to.qos, to.id)], after], String);
            const kept = received.filter(
              ({ qos, properties }) => qos === 1 && properties?.subscriptionIdentifier === keptId,
            );
            const payloads = new Set(kept.map(({ payload }) => `${payload}`));
            expect([...payloads], JSON.stringify({ seed, from, to })).toEqual(sent);
          }
    },
  );

  it.each<[string, (typeof CHANGES)[string]]>([
    ['gains an identifier', [[wide(1), exact(0, undefined, true)], [exact(0, 1, true)], [0, 1]]],
    ['gains one and a lower QoS', [[wide(1), exact(1, undefined, true)], [exact(0, 1, true)], [0, 1]]],
    ['loses its identifier', [[wide(1), exact(0, 1, true)], [exact(0, undefined, true)], [1]]],
    ['stays while the other gains one', [[wide(1), exact(0, undefined, true)], [wide(1, 1)], [0, 1]]],
  ])('gets RETAIN in one copy at most if a filter with Retain As Published %s', (_, change) => {
    broker = new Broker({ shards: 2, pollFramesMax: 1 });
    for (let seed = SEED; seed < SEED + cases(6); seed++) {
      const { sent, received } = race(seed, change, String, 1, true);
      const flagged = received.filter(({ retain }) => retain).map(({ payload }) => `${payload}`);
      expect(flagged, `seed ${seed}`).toEqual([...new Set(flagged)]);
      expect(new Set(received.map(({ payload }) => `${payload}`)), `seed ${seed}`).toEqual(new Set(sent));
    }
  });

  it('gets the copy for its shared group as well', () => {
    broker = new Broker({ shards: 2, pollFramesMax: 1 });
    const shared: Action = (client, topic) => client.sendSubscribe(`$share/g/${topic}`, { qos: 1 });
    for (let seed = SEED; seed < SEED + cases(6); seed++) {
      const [from, to] = seed % 2 === 0 ? [0, 1] : [1, 0];
      const { sent, received } = race(seed, [[exact(from), shared], [exact(to)], [to, 1]], String);
      const payloads = received.map(({ payload }) => `${payload}`);
      expect(payloads.sort(), `seed ${seed}`).toEqual([...sent, ...sent].sort());
    }
  });

  it.each([
    [5, true],
    [15, false],
  ])('has a thread that is silent for %d s; it still waits: %s', (seconds, waits) => {
    broker = new Broker({ shards: 2 });
    const client = broker.connect({ expiry: 100 });
    client.subscribe('t');
    client.subscribe('t/#', { qos: 1 });
    broker.pumpTimers();
    broker.hold(2);
    dropWide(client, 't');
    for (let left = seconds; left > 0; left--) {
      broker.pumpTimers();
      broker.advance(1000);
    }
    const isAnswered = () => client.socket.packets.some(({ cmd }) => cmd === 'unsuback');
    expect(isAnswered()).toBe(!waits);
    broker.release(2);
    broker.pumpTimers();
    expect(isAnswered()).toBe(true);
  });

  it('stores a change whose connection ends before it is acknowledged', () => {
    broker = new Broker({ shards: 2 });
    const client = broker.connect({ clientId: 'c', expiry: 100 });
    client.subscribe('t');
    client.sendSubscribe('t', { qos: 1 });
    client.sendSubscribe('u', { qos: 1 });
    client.disconnect();
    for (const topic of ['t', 'u']) broker.connect().publish(topic, topic, { qos: 1 });
    expect(broker.connect({ clientId: 'c', expiry: 100, clean: false }).payloads()).toEqual(['t', 'u']);
  });
});
