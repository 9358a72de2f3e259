/** Plays outages of a bridge's target, in which it gives every answer but a data error. */
import { describe, expect, it } from 'vitest';
import { cases, randomFor } from '../../../support/seed.js';
import { type Published, World } from '../../../support/unit/integrations/bridge/world.js';

const TOPICS = ['out', 'in'].map(direction => ({ filter: `${direction}/#`, direction, qos: 2 }));
const MINUTE_MS = 60_000;
const FAULTS = ['unreachable', 'silent', 'flapping', 'closes', 'closes', 'refuses'] as const;
const UNSPECIFIED = [0x80, 0x83];

const worldOf = (settings: object = {}) =>
  new World(randomFor('outage'), { topics: TOPICS, ...settings }).run(3_000);
const heardOn = ({ far }: World, name: string) => [
  ...new Set(far.heard.filter(({ topic }) => topic === name).map(({ payload }) => payload)),
];

/** Sends a message on `out/good` every ten seconds. */
function runWithOthers(world: World, ms: number): World {
  for (let left = ms; left > 0; left -= 10_000) {
    world.near.publish('out/good', `${world.nowMs}`, 1);
    world.run(10_000);
  }
  return world;
}

it('generated outages lose no message, and below 15 minutes make no dead letter and change no order', {
  tags: 'slow',
}, () => {
  for (let at = 0; at < cases(24); at++) {
    const name = `bridge outage ${at}`;
    const random = randomFor(name);
    const [fault, isShort] = [FAULTS[(at >> 1) % FAULTS.length]!, at % 2 === 0];
    // Every second round has the outages that come closest to a dead letter: long ones of a single topic among others.
    const isPartial = at % 24 < 12;
    const version = fault === 'refuses' ? '5' : random.pick(['5', '3.1.1']);
    const world = new World(random, {
      topics: TOPICS,
      version,
      inflightMax: isPartial ? 100 : random.pick([3, 100]),
    }).run(3_000);
    const { near, far } = world;
    world.lettersMax = isPartial ? 2 : random.pick([0, 2, 1_000]);
    const [topics, failing, qos] = [
      isPartial ? 3 : random.pick([1, 2, 6]),
      isPartial ? 'out/0' : random.pick(['out/', 'out/0']),
      random.pick([1, 2]),
    ];
    const sent: string[] = [];
    let isDown = false;
    const fails = ({ topic }: Published) => isDown && topic.startsWith(failing);
    // No client can keep the order if a broker refuses a message and takes the next, which was already under way.
    const refusedAtMs = new Map<string, number>();
    const refuses = (message: Published) => {
      if (fails(message)) refusedAtMs.set(message.topic, world.nowMs);
      return world.nowMs - (refusedAtMs.get(message.topic) ?? -100) < 100 ? random.pick(UNSPECIFIED) : 0;
    };
    if (fault === 'refuses') far.refuses = refuses;
    if (fault === 'closes') far.closesOn = fails;
    const play = (ms: number) => {
      for (let left = ms; left > 0; left -= 5_000) {
        for (let count = random.pick([0, 0, 0, 0, 1, 2]); count > 0; count--) {
          const topic = `out/${random.below(topics)}`;
          sent.push(`${topic} ${sent.length}`);
          near.publish(topic, sent.at(-1)!, qos);
        }
        const cutMs = random.pick([10, 20, 1_000]);
        world.run(cutMs).far.isReachable = !isDown || fault !== 'unreachable';
        if (isDown && fault !== 'closes' && fault !== 'refuses') far.wire?.cut(fault === 'silent');
        world.run(5_000 - cutMs);
      }
    };
    play(20_000);
    isDown = true;
    const shortMs = isPartial ? 14.9 * MINUTE_MS : random.pick([5_000, 75_000, 10 * MINUTE_MS]);
    play(isShort ? shortMs : random.pick([20, 30]) * MINUTE_MS);
    isDown = false;
    play(20_000);
    const arrived = world.run(2 * MINUTE_MS).far.heard.map(({ payload }) => payload);
    expect(new Set([...arrived, ...world.letterPayloads]), name).toEqual(new Set(sent));
    const byTopic = (all: Iterable<string>) => Object.groupBy(all, one => one.split(' ')[0]!);
    expect(byTopic(qos === 2 ? arrived : new Set(arrived)), name).toEqual(
      byTopic(sent.filter(one => arrived.includes(one))),
    );
    if (isShort) expect(world.letters, name).toEqual([]);
  }
});

describe.each(['closes on', 'refuses'])('a message that the other broker %s', how => {
  function stuckWorld(qos = 1): World {
    const world = worldOf();
    if (how === 'refuses') world.far.refuses = ({ payload }) => (payload === 'bad' ? UNSPECIFIED[0]! : 0);
    else world.far.closesOn = ({ payload }) => payload === 'bad';
    world.near.publish('out/a', 'bad', qos);
    world.run(1_000).near.publish('out/a', 'next', qos);
    return world;
  }

  it('holds back only its topic, and becomes a dead letter after 15 minutes', () => {
    const world = runWithOthers(stuckWorld(), 15 * MINUTE_MS);
    expect([world.letters, heardOn(world, 'out/a'), heardOn(world, 'out/good').length]).toEqual([[], [], 90]);
    expect(world.bridge!.status.stuck).toMatchObject({ topic: 'out/a' });
    runWithOthers(world, MINUTE_MS);
    expect([world.letterPayloads, heardOn(world, 'out/a')]).toEqual([['bad'], ['next']]);
    expect(world.bridge!.status.stuck).toBeUndefined();
  });

  it('stays while no other topic is stored', () => {
    expect(stuckWorld().run(20 * MINUTE_MS).letters).toEqual([]);
  });

  it('stays while its dead letter has no room, and arrives after a repair', async () => {
    const world = runWithOthers(Object.assign(stuckWorld(), { lettersMax: 0 }), 17 * MINUTE_MS);
    while (world.bridge!.status.stuck === undefined) world.run(1_000);
    const skipped = world.bridge!.skip();
    world.run(1_000);
    expect((await skipped)?.result).not.toBe('kept');
    Object.assign(world.far, { refuses: () => 0, closesOn: () => false });
    expect(heardOn(world.run(MINUTE_MS), 'out/a')).toEqual(['bad', 'next']);
  });

  it.each([1, 2])('becomes a dead letter when an operator skips it, at QoS %i', async qos => {
    const world = stuckWorld(qos).run(20_000);
    const skipped = world.bridge!.skip();
    world.run(5_000);
    expect([await skipped, world.letterPayloads]).toEqual([{ topic: 'out/a', result: 'kept' }, ['bad']]);
    expect([heardOn(world, 'out/a'), world.bridge!.skip()]).toEqual([['next'], undefined]);
  });
});

it.each(['is unreachable', 'does not answer it'])(
  'an operator can skip a message while the other broker %s',
  async how => {
    const world = worldOf();
    if (how === 'is unreachable') Object.assign(world.far, { isReachable: false }).wire!.cut();
    else world.far.readMs = ({ payload }) => (`${payload}` === 'bad' ? 3_600_000 : 0);
    for (const payload of ['bad', 'next']) world.near.publish('out/a', payload, 2);
    const skipped = world.run(2_000).bridge!.skip();
    world.run(1_000).far.isReachable = true;
    expect([await skipped, world.letterPayloads]).toEqual([{ topic: 'out/a', result: 'kept' }, ['bad']]);
    expect(heardOn(world.run(MINUTE_MS), 'out/a')).toEqual(['next']);
  },
);
