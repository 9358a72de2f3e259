import { describe, expect, it } from 'vitest';
import { droppedOf } from '../../../../src/common/contract/bridges.js';
import { encodeUserProperty } from '../../../../src/common/contract/origin.js';
import { withResentDirection } from '../../../../src/integrations/bridge/letters.js';
import { ownMessage } from '../../../../src/integrations/connector/packets.js';
import { randomFor } from '../../../support/seed.js';
import { type ModelBroker, World } from '../../../support/unit/integrations/bridge/world.js';

const TOPICS = ['out', 'in', 'both'].map(direction => ({ filter: `${direction}/#`, direction, qos: 2 }));
const NOT_AUTHORIZED = 0x87;
const PAYLOAD_INVALID = 0x99;
const QUOTA_EXCEEDED = 0x97;

const worldOf = (settings: object = {}) =>
  new World(randomFor('letters'), { topics: TOPICS, ...settings }).run(3_000);
const payloads = ({ heard }: ModelBroker) => heard.map(({ payload }) => payload);

describe('the dead letters of a bridge', () => {
  it.each([1, 2])('keep a backlog at QoS %i that a wrong access rule refuses, and arrive in order', qos => {
    const world = worldOf({ inflightMax: 3 });
    const sent = Array.from({ length: 10 }, (_, at) => `${at}`);
    world.far.refuses = () => NOT_AUTHORIZED;
    for (const payload of sent) world.near.publish('out/a', payload, qos);
    expect(world.run(2_000).letterPayloads).toEqual(sent);
    expect(world.resend().run(2_000).letterPayloads).toEqual(sent);
    world.far.refuses = () => 0;
    expect([payloads(world.resend().run(2_000).far), world.letters]).toEqual([sent, []]);
    world.far.wire!.cut();
    expect(payloads(world.run(10_000).far)).toEqual(sent);
  });

  it('leave their messages in the queue until they are stored', () => {
    const world = worldOf();
    world.letterMs = 3_600_000;
    world.far.refuses = () => NOT_AUTHORIZED;
    world.near.publish('out/a', 'kept', 1);
    world.run(1_000).stop(true);
    world.far.refuses = () => 0;
    world.start();
    expect(payloads(world.run(3_000).far)).toEqual(['kept']);
  });

  it('hold up no topic that the other broker takes', () => {
    const world = worldOf({ inflightMax: 1 });
    world.far.refuses = ({ topic }) => (topic === 'out/denied' ? NOT_AUTHORIZED : 0);
    for (const name of ['denied', 'allowed', 'denied', 'allowed']) world.near.publish(`out/${name}`, name, 1);
    expect(payloads(world.run(1_000).far)).toEqual(['allowed', 'allowed']);
  });

  it('get a new trial when they are sent again after they have ended the connection', async () => {
    const world = worldOf();
    world.far.closesOn = () => true;
    world.near.publish('out/a', 'poison', 1);
    const skipped = world.run(20_000).bridge!.skip();
    expect([world.run(1_000).letterPayloads, (await skipped)?.result]).toEqual([['poison'], 'kept']);
    world.far.closesOn = () => false;
    expect(payloads(world.resend().run(1_000).far)).toEqual(['poison']);
  });

  it('wait for the connection even without queueWhileDisconnected', () => {
    const world = worldOf({ queueWhileDisconnected: false });
    world.far.refuses = () => NOT_AUTHORIZED;
    world.near.publish('out/a', 'kept', 1);
    world.run(1_000).far.isReachable = false;
    world.far.wire!.cut();
    world.run(2_000).resend().run(2_000);
    Object.assign(world.far, { isReachable: true, refuses: () => 0 });
    expect(payloads(world.run(10_000).far)).toEqual(['kept']);
  });

  it.each([
    ['the refused value', 'old', undefined, 'old'],
    ['a newer value', 'old', 'new', 'new'],
    ['a newer deletion', 'old', '', undefined],
    ['the refused deletion', '', undefined, undefined],
    ['a value after the refused deletion', '', 'new', 'new'],
  ])('end with %s as the retained message of both brokers', (_, refused, later, expected) => {
    for (const topic of ['out/a', 'both/a']) {
      const world = worldOf();
      const { near, far } = world;
      near.publish(topic, 'first', 1, true);
      world.run(2_000).far.refuses = () => NOT_AUTHORIZED;
      near.publish(topic, refused, 1, true);
      world.run(10_000).resend().run(10_000).far.refuses = () => 0;
      if (later !== undefined) near.publish(topic, later, 1, true);
      world.run(10_000).resend().run(10_000);
      expect([near.state[topic], far.state[topic]], topic).toEqual([expected, expected]);
      expect(far.heard).toContainEqual({ topic, payload: refused, qos: 1, retain: false });
    }
  });

  it('of incoming messages are published at this broker, and do not go out', () => {
    const world = worldOf({
      topics: [{ filter: '#', direction: 'both', localPrefix: 'l/', remotePrefix: 'r/' }],
    });
    const { near, far } = world;
    near.refuses = () => 0x90;
    far.publish('r/a', 'order', 1);
    expect(world.run(1_000).resend().run(1_000).letterPayloads).toEqual(['order']);
    near.refuses = () => 0;
    world.resend().run(1_000).far.wire!.cut();
    world.run(10_000);
    expect([near.heard, far.heard]).toEqual([
      [{ topic: 'l/a', payload: 'order', qos: 1, retain: false }],
      [],
    ]);
  });

  it('do not copy the incoming messages that one full queue drops', () => {
    const world = worldOf();
    world.near.refuses = () => QUOTA_EXCEEDED;
    world.far.publish('in/a', 'order', 1);
    const counts = world.run(1_000).bridge!.status.in;
    expect([world.letters, counts.dropped.refused, droppedOf(counts)]).toEqual([[], 1, 1]);
  });

  it('lose all their marks at once, so that bridges cannot multiply a forged one', () => {
    const [mark, other] = [encodeUserProperty('shoalmq-resent', 'in'), encodeUserProperty('k', 'v')];
    const message = { ...ownMessage('a', 'p', 1), properties: Buffer.concat([mark, mark, mark, other]) };
    expect(withResentDirection(message)).toMatchObject({ resent: 'in', properties: other });
  });
});

describe('a bridge whose dead letters have no room', () => {
  it('drops the messages that the other broker calls invalid', () => {
    const world = Object.assign(worldOf({ inflightMax: 5 }), { lettersMax: 0 });
    const { near, far } = world;
    far.refuses = ({ topic }) => (topic === 'out/denied' ? PAYLOAD_INVALID : 0);
    near.publish('out/denied', 'first', 1);
    near.publish('out/a', 'before', 1);
    for (let at = 0; at < 20; at++) near.publish('out/denied', `${at}`, 1);
    near.publish('out/a', 'after', 1);
    expect([...new Set(payloads(world.run(90_000).far))]).toEqual(['before', 'after']);
    expect(world.bridge!.status.out.dropped).toMatchObject({ refused: 21, dead_letter: 0 });
  });

  it.each([
    [PAYLOAD_INVALID, 'wait'],
    [NOT_AUTHORIZED, 'refuse'],
    [QUOTA_EXCEEDED, 'refuse'],
  ])('keeps those with the reason code %i under whenFull: %s', (reasonCode, whenFull) => {
    const world = Object.assign(worldOf({ inflightMax: 5, whenFull }), { lettersMax: 0 });
    world.far.refuses = ({ topic }) => (topic === 'out/denied' ? reasonCode : 0);
    for (let at = 0; at < 20; at++) world.near.publish(at % 2 ? 'out/a' : 'out/denied', `${at}`, 1);
    world.run(10_000).lettersMax = 20;
    world.run(10_000);
    expect([world.letters.length, world.far.heard.length]).toEqual([10, 10]);
  });

  it('drops nothing while the other broker takes nothing', () => {
    const world = Object.assign(worldOf({ inflightMax: 5 }), { lettersMax: 2 });
    world.near.publish('out/a', 'earlier', 1);
    world.run(1_000).far.refuses = () => NOT_AUTHORIZED;
    for (let at = 0; at < 20; at++) world.near.publish(`out/${at % 2 ? 'a' : 'b'}`, `${at}`, 1);
    world.run(10_000).lettersMax = 20;
    expect(world.run(10_000).letters).toHaveLength(20);
  });
});

describe('a topic on which the other broker closes the connection', () => {
  /** Publishes ten good messages a second, and one on `out/odd` every five seconds. Returns how many good ones are missing. */
  function play(world: World, seconds: number): number {
    const sent = Array.from({ length: 10 * seconds }, (_, at) => {
      if (at % 50 === 10) world.near.publish('out/odd', `odd ${world.nowMs}`, 1);
      world.near.publish('out/good', `${world.nowMs}`, 1);
      return `${world.run(100).nowMs - 100}`;
    });
    return new Set(sent).difference(new Set(payloads(world.far))).size;
  }
  const oddCount = ({ far }: World) => far.heard.filter(({ topic }) => topic === 'out/odd').length;

  it('does not hold up the others, costs few connections, and works again after a repair', () => {
    const world = worldOf();
    world.far.closesOn = ({ topic }) => topic === 'out/odd';
    expect(play(world, 70)).toBeLessThan(50);
    const { connects } = world.bridge!.status;
    play(world, 300);
    expect(world.bridge!.status.connects - connects).toBeLessThanOrEqual(10);
    world.far.closesOn = () => false;
    play(world, 40);
    expect([oddCount(world), world.letters]).toEqual([82, []]);
  });

  it('does not make the bridge fall behind for good, if the window has room for 15 minutes of it', {
    tags: 'long',
  }, () => {
    const world = worldOf({ inflightMax: 300 });
    world.far.closesOn = ({ topic }) => topic === 'out/odd';
    expect(play(world, 2_400)).toBeLessThan(300);
    expect(world.letters.length).toBeGreaterThan(250);
  });
});

describe('a topic at QoS 0 on which the other broker closes the connection', () => {
  /** Publishes ten good messages a second on seven topics, and one on `out/odd` every five. Returns how many good ones are lost. */
  function play(world: World, seconds: number, oddBytes: readonly number[] = [1]): number {
    const count = () => world.far.heard.filter(({ topic }) => topic !== 'out/odd').length;
    const before = count();
    for (let at = 0; at < 10 * seconds; at++) {
      if (at % 50 === 10)
        for (const bytes of oddBytes) world.near.publish('out/odd', `${at}`.padEnd(bytes), 0);
      world.near.publish(`out/${at % 7}`, 'good', 0);
      world.run(100);
    }
    return 10 * seconds - (count() - before);
  }
  const oddCount = ({ far }: World) => far.heard.filter(({ topic }) => topic === 'out/odd').length;

  it('is found, then costs few connections and messages, and works again after a repair', () => {
    const world = worldOf();
    world.far.closesOn = ({ topic }) => topic === 'out/odd';
    play(world, 180);
    const { connects } = world.bridge!.status;
    expect(play(world, 600)).toBeLessThan(100);
    expect(world.bridge!.status.connects - connects).toBeLessThanOrEqual(4);
    expect(world.bridge!.status.out.dropped.poison).toBeGreaterThan(115);
    world.far.closesOn = () => false;
    play(world, 310);
    expect(oddCount(world)).toBeGreaterThan(0);
  });

  it('is tried again although its next message comes after an hour', () => {
    const world = worldOf();
    world.far.closesOn = ({ topic }) => topic === 'out/odd';
    play(world, 180);
    world.far.closesOn = () => false;
    world.run(3_600_000).near.publish('out/odd', 'repaired', 0);
    expect(oddCount(world.run(5_000))).toBe(1);
  });

  it('still passes its smaller messages', () => {
    const world = worldOf();
    world.far.closesOn = ({ payload }) => payload.length > 2_000;
    play(world, 180, [1, 5_000]);
    const before = oddCount(world);
    expect(play(world, 100, [1, 5_000])).toBeLessThan(50);
    expect(oddCount(world) - before).toBe(20);
  });

  it('is not confused with a link that keeps breaking', () => {
    const world = worldOf();
    const random = randomFor('breaking link');
    for (let cuts = 0; cuts < 100; cuts++) {
      play(world, 1 + random.below(8));
      world.far.wire?.cut();
    }
    expect(world.bridge!.status.out.dropped.poison).toBe(0);
  });
});
