import { expect, it, onTestFinished } from 'vitest';
import { Disconnector } from '../../../../../src/admin/ops/serving/disconnector.js';
import { ALL_SESSIONS } from '../../../../../src/admin/ops/serving/unreached.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { InboxKeys } from '../../../../../src/storage/inbox/format/keys.js';
import { latin1 } from '../../../../../src/storage/kv/keys.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

function open() {
  const broker = new Broker({ shards: 1 });
  onTestFinished(() => broker.close());
  const subscriber = (clientId: string, qos: number, expiry = 0) => {
    const client = broker.connect({ clientId, version: 5, clean: expiry === 0, expiry });
    client.subscribe('t', { qos });
    return client;
  };
  const disconnector = new Disconnector({ shard: broker.shards[0], willPolicy: 'defer-will' });
  return { broker, subscriber, disconnector };
}

it('disconnects the stored QoS 1 subscribers of an abandoned range, and nobody else', () => {
  const { broker, subscriber, disconnector } = open();
  const clients = [
    subscriber('a', 1, 60),
    subscriber('b', 0, 60),
    subscriber('c', 1),
    subscriber('z', 1, 60),
  ];
  const end = latin1(new InboxKeys().client(DEFAULT_TENANT, 'm'));
  disconnector.abandon(new Map([[broker.storePeer, [{ ...ALL_SESSIONS, end }]]]));
  broker.advance(100);
  expect(clients.map(({ closed }) => closed)).toEqual([true, false, false, false]);
  clients[0].take('disconnect', { reasonCode: 0x9c });
});

it('disconnects the clean QoS 1 subscribers that were there during a gap, fifty in a tick', () => {
  const { broker, subscriber, disconnector } = open();
  const told = Array.from({ length: 60 }, (_, at) => subscriber(`c${at}`, 1));
  const spared = [subscriber('qos0', 0), subscriber('stored', 1, 60)];
  broker.advance(200);
  spared.push(subscriber('later', 1));
  disconnector.reportGap(100);
  for (const count of [50, 60]) {
    broker.advance(100);
    expect(told.filter(({ closed }) => closed)).toHaveLength(count);
  }
  expect(spared.map(({ closed }) => closed)).toEqual([false, false, false]);
});

it('disconnects the publishers whose messages wait for the store, while another node can do better', () => {
  const { broker, subscriber, disconnector } = open();
  subscriber('reader', 1, 60);
  const publisher = (clientId: string, version: 4 | 5) => broker.connect({ clientId, version });
  const clients = [publisher('v4', 4), publisher('v5', 5), publisher('later', 5), publisher('idle', 5)];
  const closed = () => clients.map(client => client.closed);
  broker.hold(broker.storePeer);
  for (const client of clients.slice(0, 2)) client.sendPublish('t', 'waits', { qos: 1 });
  broker.advance(3_000);
  expect(closed()).toEqual([false, false, false, false]);
  disconnector.redirectPublishers(true);
  clients[2].sendPublish('t', 'waits', { qos: 1 });
  broker.advance(200);
  expect(closed()).toEqual([true, true, false, false]);
  clients[1].take('disconnect', { reasonCode: 0x9c });
  broker.advance(3_000);
  expect(closed()).toEqual([true, true, true, false]);
  broker.release(broker.storePeer);
  broker.pump();
});

it('does not disconnect a returning subscriber in each tick of the walk for publishers', () => {
  const { broker, subscriber, disconnector } = open();
  const abandoned = new Map([[broker.storePeer, [ALL_SESSIONS]]]);
  const first = subscriber('a', 1, 60);
  disconnector.abandon(abandoned);
  disconnector.redirectPublishers(true);
  broker.advance(100);
  const second = subscriber('a', 1, 60);
  broker.advance(900);
  expect([first.closed, second.closed]).toEqual([true, false]);
  disconnector.abandon(abandoned);
  broker.advance(100);
  expect(second.closed).toBe(true);
});
