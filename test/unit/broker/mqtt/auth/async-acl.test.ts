import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type Observer, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const FOREVER = 0xffff_ffff;
const REFUSED = 0x87;

let broker: Broker;
/** Questions to the authorizer that are open, and how to answer them. */
let open: Map<string, (isAllowed: boolean) => void>;
let told: [event: string, clientId: string, subject: unknown][];

beforeEach(() => {
  open = new Map();
  told = [];
  const tell = (event: string) => (identity: { clientId: string }, subject?: unknown) => {
    told.push([event, identity.clientId, subject]);
  };
  const observer: Observer = {
    connected: tell('connected'),
    disconnected: tell('disconnected'),
    subscribed: tell('subscribed'),
    unsubscribed: tell('unsubscribed'),
    published: (identity, topic, payload, qos, retain) =>
      tell('published')(identity, `${topic} ${payload} ${qos} ${retain}`),
  };
  broker = new Broker({
    shards: 2,
    observer,
    authorizer: {
      ...permitAll,
      decide: (_identity, action, topic) =>
        topic.startsWith('free') || new Promise(resolve => open.set(`${action} ${topic}`, resolve)),
    },
  });
});
afterEach(() => broker.close());

async function answer(question: string, isAllowed: boolean): Promise<void> {
  const resolve = open.get(question);
  expect(resolve, question).toBeDefined();
  open.delete(question);
  resolve!(isAllowed);
  await broker.settle();
}

describe('an asynchronous authorizer', () => {
  it('delays the next packets of its client, but no other client', async () => {
    const watcher = broker.connect();
    watcher.subscribe('free/#', { qos: 0 });
    const [slow, other] = [broker.connect(), broker.connect()];
    const ids = ['a', 'free/1', 'b', 'free/2'].map(topic => slow.sendPublish(topic, topic, { qos: 1 }));
    other.publish('free/other', 'other', { qos: 1 });
    expect([watcher.receive(), [...open.keys()]]).toEqual([['other'], ['publish a']]);
    // The bytes of the turn are written over; a message that waits has kept its own.
    await answer('publish a', true);
    expect([watcher.receive(), [...open.keys()]]).toEqual([['free/1'], ['publish b']]);
    await answer('publish b', false);
    expect(watcher.receive()).toEqual(['free/2']);
    const codes = ids.map(messageId => slow.take('puback', { messageId }).reasonCode);
    expect(codes).toEqual([0x10, 0, REFUSED, 0]);
    expect(told.filter(([event]) => event === 'published').map(([, , subject]) => subject)).toEqual([
      'free/other other 1 false',
      'a a 1 false',
      'free/1 free/1 1 false',
      'free/2 free/2 1 false',
    ]);
  });

  it('answers for each filter of a SUBSCRIBE, in order with the messages of the client', async () => {
    const client = broker.connect();
    client.sendSubscribe(['a', 'free', '$share/g/b'], { qos: 1 });
    client.sendPublish('free', 'behind it', { qos: 1 });
    broker.pump();
    client.expectNothing();
    await answer('subscribe a', false);
    await answer('subscribe b', true);
    expect(client.take('suback').granted).toEqual([REFUSED, 1, 1]);
    client.take('puback');
    expect(client.receive()).toEqual(['behind it']);
    expect(told).toContainEqual(['subscribed', client.clientId, ['free', '$share/g/b']]);
  });

  it('decides on a will before CONNACK, and on stored subscriptions at a reconnect', async () => {
    const socket = broker.socket();
    const will = { topic: 'gone', payload: '', qos: 0, retain: false };
    socket.sendConnect({ clientId: 'w', will });
    broker.pump();
    socket.expectNothing();
    await answer('publish gone', false);
    socket.take('connack', { reasonCode: REFUSED });

    const first = broker.connect({ clientId: 'c', expiry: FOREVER });
    first.sendSubscribe(['free', 'a'], { qos: 1 });
    await broker.settle();
    await answer('subscribe a', true);
    first.take('suback');
    first.disconnect();
    const again = broker.socket(1);
    again.sendConnect({ clientId: 'c', expiry: FOREVER, clean: false });
    await broker.settle();
    again.expectNothing();
    await answer('subscribe a', false);
    again.take('connack', { sessionPresent: true });
    const publisher = broker.connect();
    publisher.publish('free', 'free', { qos: 1 });
    publisher.sendPublish('a', 'a', { qos: 1 });
    await broker.settle();
    await answer('publish a', true);
    expect(again.receive()).toEqual(['free']);
  });

  it('is ignored if the client has disconnected meanwhile', async () => {
    const client = broker.connect();
    client.sendPublish('a', 'a', { qos: 2 });
    client.cut();
    const subscriber = broker.connect({ expiry: FOREVER });
    subscriber.sendSubscribe('b');
    subscriber.cut();
    const socket = broker.socket();
    socket.sendConnect({ clientId: 'w', will: { topic: 'gone', payload: '', qos: 0, retain: false } });
    broker.pump();
    socket.cut();
    for (const question of ['publish a', 'subscribe b', 'publish gone']) await answer(question, true);
    expect(told.filter(([event]) => event === 'published' || event === 'subscribed')).toEqual([]);
    expect(broker.errors).toEqual([]);
    broker.connect({ clientId: 'w' }).publish('free', 'x', { qos: 2 });
  });
});

it('an observer sees the events of a takeover in order', () => {
  const first = broker.connect({ clientId: 'c' });
  first.subscribe('free');
  first.unsubscribe('free', 'never');
  broker.connect({ clientId: 'c', shard: 1 }).disconnect();
  expect(told).toEqual([
    ['connected', 'c', undefined],
    ['subscribed', 'c', ['free']],
    ['unsubscribed', 'c', ['free']],
    ['disconnected', 'c', expect.objectContaining({ by: 'takeover' })],
    ['connected', 'c', undefined],
    ['disconnected', 'c', expect.objectContaining({ by: 'client' })],
  ]);
});
