/** Plays generated schedules of messages, cuts and restarts through a bridge between two model brokers. */
import { describe, expect, it } from 'vitest';
import { droppedOf } from '../../../../src/common/contract/bridges.js';
import { cases, randomFor } from '../../../support/seed.js';
import type { SeededRandom } from '../../../support/sim/random.js';
import { type ModelBroker, World } from '../../../support/unit/integrations/bridge/world.js';

const TOPICS = ['out', 'in', 'both'].map(direction => ({ filter: `${direction}/#`, direction, qos: 2 }));

/** Plays a schedule for each case. The name of a failed case is the argument of its `randomFor`. */
function forEachCase(name: string, count: number, play: (random: SeededRandom, label: string) => void): void {
  for (let at = 0; at < cases(count); at++) play(randomFor(`${name} ${at}`), `${name} ${at}`);
}

function anyWorld(random: SeededRandom, settings: object = {}): World {
  const [version, inflightMax] = [random.pick(['5', '3.1.1']), random.pick([1, 3, 100])];
  const world = new World(random, { topics: TOPICS, version, inflightMax, ...settings });
  world.far.latencyMs = random.pick([10, 50, 200]);
  return world.run(5_000);
}

const simpleWorld = (settings: object = {}) =>
  new World(randomFor('simple'), { topics: TOPICS, ...settings }).run(3_000);
const payloads = ({ heard }: ModelBroker) => heard.map(({ payload }) => payload);

describe('messages', () => {
  it('arrive in order through cuts, restarts and kills, and once at QoS 2', { tags: 'long' }, () => {
    forEachCase('faults', 20, (random, label) => {
      const world = anyWorld(random);
      const { near, far } = world;
      const sent = new Map<string, string[]>();
      for (let step = 0; step < 120; step++) {
        const [from, qos] = [random.pick([near, far]), random.pick([1, 2])];
        const topic = `both/${from === near ? 'up' : 'down'}${qos}`;
        sent.set(topic, [...(sent.get(topic) ?? []), `${step}`]);
        from.publish(topic, `${step}`, qos);
        world.run(random.pick([0, 0, 10, 100, 1_000]));
        if (random.chance(0.15)) far.wire?.cut(random.chance(0.2));
        if (random.chance(0.03)) near.wire?.cut();
        if (!random.chance(0.03)) continue;
        world.stop(random.chance(0.5));
        world.start();
      }
      world.run(120_000);
      for (const [topic, expected] of sent) {
        const got = [...near.heard, ...far.heard].filter(one => one.topic === topic).map(one => one.payload);
        expect(topic.endsWith('1') ? [...new Set(got)] : got, `${label}: ${topic}`).toEqual(expected);
      }
    });
  });

  it('on which a broker closes the connection become dead letters, and all others arrive', {
    tags: 'long',
  }, () => {
    forEachCase('poison', 20, (random, label) => {
      // A held message takes a place in the window, and each connect adds a copy of a retained one.
      const world = anyWorld(random, { inflightMax: 1_000 });
      const direction = random.pick(['out', 'in'] as const);
      const [from, to] = direction === 'out' ? [world.near, world.far] : [world.far, world.near];
      const isRetained = random.chance(0.5);
      to.closesOn = ({ payload }) => payload.startsWith('poison');
      const sent = Array.from({ length: 12 }, (_, at) => (random.chance(0.15) ? `poison${at}` : `${at}`));
      for (const payload of sent)
        from.publish(
          `${direction}/${payload}`,
          payload,
          random.below(isRetained ? 3 : 2) + Number(!isRetained),
          isRetained,
        );
      for (let left = 30; left > 0; left--) {
        from.publish(`${direction}/other`, 'other', 1);
        world.run(60_000);
      }
      const poisons = sent.filter(payload => payload.startsWith('poison'));
      expect(new Set(payloads(to)), label).toEqual(
        new Set(['other', ...sent.filter(one => !poisons.includes(one))]),
      );
      const { state, [direction]: counts } = world.bridge!.status;
      expect(state, label).toBe('connected');
      if (!isRetained)
        expect([new Set(world.letterPayloads), counts.dropped.dead_letter], label).toEqual([
          new Set(poisons),
          poisons.length,
        ]);
      for (const payload of poisons) expect(world.log.join(), label).toContain(`${direction}/${payload}`);
    });
  });

  it('that are retained and end the connection get no trials for the copies that those have brought', {
    tags: 'long',
  }, () => {
    const world = simpleWorld();
    world.far.latencyMs = 200;
    world.near.closesOn = ({ payload }) => payload === 'poison';
    for (let at = 0; at < 16; at++) world.far.publish(`in/${at}`, at === 3 ? 'poison' : 'good', 2, true);
    const { connects } = world.run(1_200_000).bridge!.status;
    expect(world.run(120_000).bridge!.status).toMatchObject({ state: 'connected', connects });
  });

  it('are not skipped when the link keeps breaking under them', { tags: 'long' }, () => {
    forEachCase('flapping', 10, (random, label) => {
      const world = anyWorld(random, { keepAliveSeconds: 30 });
      const { near, far } = world;
      // No connection lasts long enough for the message.
      const lifetimeMs = random.pick([300, 1_500, 2_500, 3_500, 5_000, 9_000]);
      far.readMs = () => 10_000;
      near.publish('out/slow', 'x'.repeat(random.pick([10, 100_000])), 1);
      for (let left = 20; left > 0; left--) {
        while (far.wire === undefined) world.run(10);
        world.run(lifetimeMs + random.below(200));
        far.wire?.cut();
      }
      far.readMs = () => 0;
      world.run(60_000);
      expect([far.heard.length, droppedOf(world.bridge!.status.out)], label).toEqual([1, 0]);
    });
  });

  it('go out while the other broker ignores the SUBSCRIBE, which is repeated', () => {
    const world = new World(randomFor('suback'), { topics: TOPICS });
    const { near, far } = world;
    far.answersSubscribe = false;
    world.run(500).near.publish('out/a', 'early', 1);
    expect(payloads(world.run(500).far)).toEqual(['early']);
    expect(world.run(25_000).bridge!.status).toMatchObject({
      connects: 1,
      problem: 'its subscriptions are not answered',
    });
    far.answersSubscribe = true;
    world.run(25_000).far.publish('in/a', 'late', 1);
    expect(world.run(100).bridge!.status).toMatchObject({ connects: 1, problem: undefined });
    expect(payloads(near)).toEqual(['late']);
  });

  it.each([
    ['many QoS 0 messages', 400, 20, () => 100],
    ['one large message', 1, 200_000, () => 20_000],
  ])('keep a connection alive whose broker reads %s slowly', (_, count, bytes, readMs) => {
    const world = simpleWorld();
    world.far.readMs = readMs;
    for (let left = count; left > 0; left--) world.near.publish('out/a', 'x'.repeat(bytes), 0);
    expect([world.run(60_000).far.heard.length, world.bridge!.status.connects]).toEqual([count, 1]);
  });

  it('of an outage are dropped and counted without queueWhileDisconnected', () => {
    const world = simpleWorld({ queueWhileDisconnected: false, inflightMax: 1 });
    world.far.isReachable = false;
    world.far.wire!.cut();
    for (const qos of [0, 1, 2, 2]) world.run(500).near.publish('out/a', 'lost', qos);
    world.run(500).far.isReachable = true;
    world.run(10_000).near.publish('out/a', 'passed', 2);
    expect([payloads(world.run(500).far), world.bridge!.status.out.dropped.offline]).toEqual([['passed'], 4]);
  });
});

describe('retained messages', () => {
  it('end with the last value at both brokers, whichever side changed them during an outage', {
    tags: 'long',
  }, () => {
    forEachCase('retained', 25, (random, label) => {
      const world = anyWorld(random, { cleanStart: random.chance(0.25) });
      const { near, far } = world;
      const expected: Record<string, string> = {};
      let last = 0;
      for (let round = 0; round < 5; round++) {
        // Each topic has one writer in a round, so that its last value is defined.
        const topics = ['out/a', 'in/a', 'both/a', 'both/b', 'both/c'].map(topic => {
          const writer = { o: near, i: far }[topic[0]!] ?? random.pick([near, far]);
          return { topic, writer, qos: random.below(3) };
        });
        const write = () => {
          for (let left = random.below(6); left > 0; left--) {
            const { topic, writer, qos } = random.pick(topics);
            const isDeletion = writer === near && qos > 0 && random.chance(0.1);
            if (isDeletion) delete expected[topic];
            else expected[topic] = `${++last}`;
            writer.publish(
              topic,
              expected[topic] ?? '',
              writer === near && random.chance(0.2) && !isDeletion ? 0 : qos,
              true,
            );
            world.run(random.pick([0, 10, 300]));
          }
        };
        write();
        const fault = random.pick(['cut', 'silence', 'stop', 'kill', 'cut and stop', 'lost session']);
        far.isReachable = false;
        if (fault === 'lost session') far.forgetSession();
        else if (fault.startsWith('cut') || fault === 'silence') far.wire?.cut(fault === 'silence');
        else if (fault === 'stop') world.stop();
        // A kill can lose what the bridge has learnt in its last 300 ms.
        else world.runUntilQuiet(300).stop(true);
        write();
        if (fault === 'cut and stop') world.stop();
        world.run(random.pick([0, 2_000]));
        far.isReachable = true;
        if (world.bridge === undefined) world.start();
        world.run(random.pick([0, 300, 1_000]));
        write();
        world.run(40_000);
        expect([near.state, far.state], `${label}, round ${round}: ${fault}`).toEqual([expected, expected]);
      }
    });
  });

  it('of the other broker end right when its replay at QoS 0 overtakes its queue', () => {
    const world = simpleWorld({ inflightMax: 1 });
    world.stop();
    for (const payload of ['1', '2', '3']) world.far.publish('in/a', payload, 1, true);
    world.far.publish('in/a', 'last', 0, true);
    world.start();
    expect(world.run(10_000).near.state).toEqual({ 'in/a': 'last' });
  });

  it('do not replace a newer value that this broker could not take', () => {
    const world = simpleWorld();
    world.near.publish('both/a', 'old', 1, true);
    world.run(2_000).stop();
    world.near.closesOn = ({ payload }) => payload === 'new';
    world.far.publish('both/a', 'new', 1, true);
    world.start();
    expect(world.run(60_000).far.state).toEqual({ 'both/a': 'new' });
  });

  it('that have not changed are not sent again after a cut or a restart', () => {
    const world = simpleWorld();
    for (const qos of [0, 1, 2]) world.near.publish(`both/${qos}`, 'v', qos, true);
    world.run(2_000).far.wire!.cut();
    world.run(10_000).stop();
    world.start();
    expect(world.run(10_000).far.heard).toHaveLength(3);
  });

  it('that were deleted at QoS 0 during an outage stay deleted, also after a restart', () => {
    const world = simpleWorld();
    for (const topic of ['out/a', 'both/a']) world.near.publish(topic, 'v', 0, true);
    world.run(2_000).far.isReachable = false;
    world.far.wire!.cut();
    for (const topic of ['out/a', 'both/a']) world.run(500).near.publish(topic, '', 0, true);
    world.run(2_000).stop(true);
    world.far.isReachable = true;
    world.start();
    expect([world.run(10_000).near.state, world.far.state]).toEqual([{}, {}]);
  });

  it('that have changed on both sides end with the value of this broker, and no queued message is lost', () => {
    const world = simpleWorld();
    world.stop();
    world.near.publish('both/a', 'near', 1, true);
    world.far.publish('both/a', 'far', 1, true);
    world.start();
    expect([world.run(10_000).near.state, world.far.state]).toEqual([
      { 'both/a': 'near' },
      { 'both/a': 'near' },
    ]);
    expect(world.near.heard).toContainEqual({ topic: 'both/a', payload: 'far', qos: 1, retain: false });
  });

  it('reach a broker that has lost them, a standby, and the first broker when the bridge returns to it', () => {
    const world = simpleWorld({ url: ['mqtt://far', 'mqtt://standby'] });
    const { near, far, standby } = world;
    const set = (payload: string) => {
      for (const topic of ['out/a', 'both/a']) near.publish(topic, payload, 1, true);
      world.run(10_000);
      return { 'out/a': payload, 'both/a': payload };
    };
    const moveFrom = (broker: ModelBroker) => {
      [far.isReachable, standby.isReachable] = [broker !== far, broker !== standby];
      broker.wire!.cut();
      world.run(20_000);
    };
    const first = set('1');
    far.retained.clear();
    far.forgetSession();
    expect(world.run(10_000).far.state).toEqual(first);
    standby.publish('both/a', 'stale', 0, true);
    moveFrom(far);
    expect([near.state, standby.state]).toEqual([first, first]);
    const second = set('2');
    moveFrom(standby);
    expect([near.state, far.state]).toEqual([second, second]);
  });

  it('of an added topic are sent', () => {
    const world = simpleWorld();
    world.near.publish('more/a', 'v', 1, true);
    world.near.publish('out/a', 'v', 1, true);
    world.run(10_000).stop();
    world.start({ topics: [...TOPICS, { filter: 'more/#' }] });
    expect(world.run(5_000).far.state).toEqual(world.near.state);
  });
});

it.each(['5', '3.1.1'])(
  'a bridge of MQTT %s publishes its state at both brokers, and does not pass it on',
  version => {
    const topics = [{ filter: '#', direction: 'both' }];
    const world = simpleWorld({ version, topics, notifications: 'both', notificationTopic: 'link' });
    const { near, far } = world;
    far.wire!.cut();
    world.run(10_000).stop();
    expect([payloads(near).join(''), payloads(far).join('')]).toEqual(['01010', '1010']);
    expect([near.state, far.state]).toEqual([{ link: '0' }, { link: '0' }]);
  },
);
