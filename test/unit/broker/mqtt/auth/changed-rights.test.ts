import { describe, expect, it } from 'vitest';
import { DROP, DROPS } from '../../../../../src/common/base/metrics.js';
import { type Authorizer, permitAll, type TopicRule } from '../../../../../src/common/plugin/plugin.js';
import { fileWith, SOON_MS, startRulesRig } from '../../../../support/unit/broker/auth/chain/rig.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const STORED = { clientId: 'kept', clean: false, expiry: 600 };
const SLOW = { properties: { receiveMaximum: 1 } };
const READ_DENIED = DROPS + DROP.READ_DENIED;
const atQos = (permission: TopicRule['permission'], qos: number): TopicRule => ({
  permission,
  action: 'subscribe',
  topic: 'a/#',
  qos: [qos],
});

describe.each([
  ['a clean session', {}],
  ['a persistent session', STORED],
])('%s whose rules change', (_, session) => {
  it.each<[string, (string | TopicRule)[], string[]]>([
    ['a literal allow', ['allow subscribe eq a/#'], ['a/1', 'a/2']],
    ['an allow for its QoS', [atQos('allow', 1)], ['a/1', 'a/2']],
    ['an allow for another QoS', [atQos('allow', 0)], []],
    ['a literal deny', ['deny subscribe eq a/#', 'allow all #'], []],
    ['a deny for its QoS', [atQos('deny', 1), 'allow all #'], []],
    ['a deny for another QoS', [atQos('deny', 0), 'allow all #'], ['a/1', 'a/2']],
    ['a deny before a literal allow', ['deny all a/2', 'allow subscribe eq a/#'], ['a/1']],
    ['a deny before an allow for its QoS', ['deny all a/2', atQos('allow', 1)], ['a/1']],
  ])('follows %s, and counts what it misses', async (_, rules, topics) => {
    const rig = await startRulesRig();
    rig.grant('ann', 'allow all #');
    const ann = await rig.login('ann', undefined, session);
    ann.subscribe(['a/#', 'denied/#'], { qos: 1 });
    rig.grant('ann', 'deny all denied/#', ...rules);
    for (const qos of [0, 1] as const) {
      for (const topic of ['a/1', 'a/2', 'denied/1']) {
        const puback = rig.backend.publish(topic, topic, { qos });
        // A stored queue takes a message before the rules are asked.
        if (qos === 1 && session !== STORED)
          expect(puback.reasonCode ?? 0).toBe(topics.includes(topic) ? 0 : 0x10);
      }
      expect(ann.receive()).toEqual(topics);
    }
    expect(rig.broker.counter(READ_DENIED)).toBe(2 * (3 - topics.length));
    expect(rig.broker.counter(DROPS + DROP.NO_RECEIVER)).toBe(0);
  });

  it('gets no copy through a denied subscription beside an allowed one', async () => {
    const rig = await startRulesRig();
    rig.grant('ann', 'allow all #');
    const ann = await rig.login('ann', undefined, session);
    ann.subscribe('a/#', { qos: 1 });
    ann.subscribe('a/+', { qos: 0 });
    rig.grant('ann', atQos('allow', 0));
    rig.backend.publish('a/1', 'once', { qos: 1 });
    expect(ann.receive()).toEqual(['once']);
  });

  it('loses the denied messages of a subscription that it has left', async () => {
    const rig = await startRulesRig();
    rig.grant('ann', 'allow all #');
    const ann = await rig.login('ann', undefined, { ...session, ...SLOW });
    ann.subscribe('a/#', { qos: 1 });
    for (const topic of ['a/1', 'a/2', 'a/3']) rig.backend.publish(topic, topic, { qos: 1 });
    ann.unsubscribe('a/#');
    rig.grant('ann', 'deny all a/2', 'allow all #');
    expect([ann.receive(), rig.broker.counter(READ_DENIED)]).toEqual([['a/1', 'a/3'], 1]);
  });

  it('counts the retained messages that it may not read', async () => {
    const rig = await startRulesRig(undefined, { widerSubscriptions: 'filter' });
    rig.grant('ann', 'deny all a/2', atQos('allow', 1));
    for (const topic of ['a/1', 'a/2']) rig.backend.publish(topic, topic, { qos: 1, retain: true });
    const ann = await rig.login('ann', undefined, session);
    ann.subscribe('a/#', { qos: 1 });
    expect([ann.receive(), rig.broker.counter(READ_DENIED)]).toEqual([['a/1'], 1]);
  });
});

describe('a resumed queue', () => {
  it.each([
    ['the same user under new rules', 'ann', 'secret/#'],
    ['another user', 'bob', 'secret/#'],
    ['a former member of a group', 'ann', '$share/g/secret/#'],
  ])('delivers no denied topic to %s after the subscription is gone', async (_, user, filter) => {
    const rig = await startRulesRig();
    rig.grant('ann', 'allow all #');
    const first = await rig.login('ann', undefined, STORED);
    first.subscribe([filter, 'public/#'], { qos: 1 });
    for (const topic of ['secret/sent', 'public/1']) rig.backend.publish(topic, topic, { qos: 1 });
    first.cut();
    rig.backend.publish('secret/queued', 'secret', { qos: 1 });
    rig.grant(user, 'allow all public/#');
    const second = await rig.login(user, undefined, { ...STORED, ...SLOW });
    second.unsubscribe(filter);
    second.cut();
    const third = await rig.login(user, undefined, STORED);
    expect([third.receive(), rig.broker.counter(READ_DENIED)]).toEqual([['public/1'], 2]);
  });

  it('asks `decide` about the topics that no subscription matches, and keeps their order', async () => {
    const authorizer: Authorizer = {
      ...permitAll,
      decide: async ({ user }, action, topic) =>
        user !== 'bob' || action === 'publish' || topic === 'a/1' || topic === 'b',
    };
    const broker = new Broker({ authorizer });
    const ann = broker.connect({ ...STORED, username: 'ann' });
    ann.sendSubscribe(['a/#', 'b'], { qos: 1 });
    await broker.settle();
    ann.cut();
    const publisher = broker.connect();
    for (const topic of ['a/1', 'a/2', 'b']) {
      publisher.sendPublish(topic, topic, { qos: 1 });
      await broker.settle();
    }
    const bob = broker.socket();
    bob.sendConnect({ ...STORED, username: 'bob' });
    for (let turn = 0; turn < 3; turn++) await broker.settle();
    bob.take('connack');
    expect([bob.receive(), broker.counter(READ_DENIED)]).toEqual([['a/1', 'b'], 1]);
    broker.close();
  });
});

describe('a subscription whose rule is removed', () => {
  async function subscribed(answer: (topic: string) => string | number, later: object[] = []) {
    const rig = await startRulesRig(answer, {}, later);
    rig.grant('ann', 'allow all #');
    const ann = await rig.login('ann', undefined, STORED);
    ann.subscribe(['a/#', '$share/g/b/#'], { qos: 1 });
    const received = (client = ann) => {
      for (const topic of ['a/1', 'a/2', 'b/1']) rig.backend.publish(topic, topic, { qos: 1 });
      return client.receive();
    };
    const receives = (topics: string[]) => rig.until(() => expect(received()).toEqual(topics));
    return { rig, ann, received, receives };
  }

  it('goes on without a gap if the next link allows it, which is asked only once', async () => {
    const { rig, received, receives } = await subscribed(topic => (topic === 'last' ? 'deny' : 'allow'));
    rig.grant('ann');
    expect(received()).toEqual(['a/1', 'a/2', 'b/1']);
    await rig.until(() => expect(rig.asked).toHaveLength(2));
    await rig.subscribe(await rig.login('bob'), 'last');
    rig.grant('ann', 'deny all a/2');
    await receives(['a/1', 'b/1']);
    expect(rig.asked.sort()).toEqual(['a/#', 'b/#', 'last']);
  });

  it('is not spared by a later link if the server denies it, and returns with its rule', async () => {
    const file = fileWith('pattern #');
    const { rig, receives } = await subscribed(() => 'deny', [{ kind: 'aclFile', file }]);
    rig.grant('ann');
    await receives([]);
    rig.grant('ann', 'allow all #');
    await receives(['a/1', 'a/2', 'b/1']);
  });

  it('keeps the part that a narrower rule allows, also when it is resumed', async () => {
    const { rig, ann, received, receives } = await subscribed(() => 'deny');
    rig.grant('ann', 'allow all a/1');
    await receives(['a/1']);
    ann.cut();
    expect(received(await rig.login('ann', undefined, STORED))).toEqual(['a/1']);
  });

  it('ends the connection if the server that must now be asked is down', async () => {
    const { rig, ann } = await subscribed(() => 503);
    rig.grant('ann');
    expect((await rig.next(ann, 'disconnect')).reasonCode).toBe(0x83);
  });
});

describe.each([
  ['clean', {}],
  ['persistent', STORED],
])('the denied shared subscription of a %s session', (_, session) => {
  async function denied() {
    const rig = await startRulesRig();
    rig.grant('ann', 'allow all #');
    const ann = await rig.login('ann', undefined, session);
    ann.subscribe('$share/g/a', { qos: 1 });
    const receivedUnder = (rule: string) => {
      rig.grant('ann', rule);
      rig.backend.publish('a', rule, { qos: 1 });
      return ann.receive();
    };
    expect([receivedUnder('allow all b'), receivedUnder('allow all c')]).toEqual([[], []]);
    return { ann, receivedUnder };
  }

  it('delivers again once it is allowed', async () => {
    const { receivedUnder } = await denied();
    expect([receivedUnder('allow all a'), receivedUnder('deny all a')]).toEqual([['allow all a'], []]);
  });

  it('does not return after an UNSUBSCRIBE', async () => {
    const { ann, receivedUnder } = await denied();
    ann.unsubscribe('$share/g/a');
    expect(receivedUnder('allow all a')).toEqual([]);
  });
});

it('follows `decide` of a plugin in both directions when its version changes', async () => {
  let isAllowed = true;
  const authorizer = {
    ...permitAll,
    decide: (_: unknown, action: string) => isAllowed || action === 'publish',
  };
  const broker = new Broker({ authorizer });
  const client = broker.connect();
  client.subscribe('a');
  for (isAllowed of [false, true]) {
    authorizer.version++;
    broker.advance(SOON_MS);
    client.publish('a', 'x');
    expect(client.receive()).toEqual(isAllowed ? ['x'] : []);
  }
  broker.close();
});
