import { describe, expect, it, vi } from 'vitest';
import { shardResponder } from '../../../../src/broker/mqtt/operator/responder.js';
import { BAN, banId } from '../../../../src/broker/records/bans.js';
import { prefixOf } from '../../../../src/broker/records/records.js';
import {
  CounterBlock,
  DELAYED,
  DELAYED_PUBLISHED,
  DROP,
  LIMIT_DROP,
  LIMIT_DROPS,
} from '../../../../src/common/base/metrics.js';
import { guardHooks } from '../../../../src/common/plugin/guard.js';
import { DEFAULT_TENANT, permitAll } from '../../../../src/common/plugin/plugin.js';
import { cases, SEED } from '../../../support/seed.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../support/unit/broker/mqtt/test-client.js';

const STEP = Math.ceil(4 / cases(1));

function stored(clientId: string, more: ConnectOptions = {}): ConnectOptions {
  return { clientId, expiry: 1000, clean: false, ...more };
}

function listen(broker: Broker, options: ConnectOptions = {}, filter = '#'): TestClient {
  const client = broker.connect(options);
  client.subscribe(filter, { qos: 2 });
  return client;
}

function slice(broker: Broker, more = {}) {
  const scan = { tenant: DEFAULT_TENANT, from: '', limit: 200, payloadBytesMax: 100, ...more };
  return broker.store.sessionReader.delayed(scan) ?? { items: [] };
}

const topicsOf = (broker: Broker) => slice(broker).items.map(({ topic }) => topic);

function takeTurns(broker: Broker, turns: number): void {
  for (let i = 0; i < turns; i++) broker.turn(broker.peers[i % broker.peers.length]!);
}

describe('a delayed message', () => {
  it.each([3, 4, 5] as const)('of MQTT level %i arrives when it is due, at every QoS', version => {
    const broker = new Broker({ shards: 2 });
    const live = listen(broker, { shard: 1 });
    const literal = listen(broker, {}, '$delayed/#');
    listen(broker, stored('away')).cut();
    const publisher = broker.connect({ version, clientId: 'p', clean: false, expiry: 100 });
    for (const qos of [0, 1, 2] as const)
      expect(publisher.publish('$delayed/5/a/b', `${qos}`, { qos })?.reasonCode ?? 0).toBe(0);
    publisher.disconnect();
    broker.advance(4900);
    live.expectNothing();
    broker.advance(100);
    expect(live.messages()).toMatchObject([0, 1, 2].map(qos => ({ topic: 'a/b', qos })));
    expect(broker.connect(stored('away')).receive()).toEqual(['1', '2']);
    literal.expectNothing();
    expect([topicsOf(broker), broker.counter(DELAYED_PUBLISHED)]).toEqual([[], 3]);
    broker.close();
  });

  it('is ordered by its time, and then as it was published', { tags: 'long' }, () => {
    const broker = new Broker({ shards: 2 });
    const receivers = [listen(broker, { shard: 1 }), listen(broker, stored('s'))];
    const publisher = broker.connect();
    const texts = Array.from({ length: 600 }, (_, at) => `${at}`);
    publisher.sendPublish(`$delayed/${broker.wallMs / 1000 + 3}/t`, 'at a Unix time', { qos: 1 });
    for (const [at, text] of texts.entries())
      publisher.sendPublish('$delayed/2/t', text, { qos: 1, retain: at % 100 === 0 });
    publisher.sendPublish('$delayed/0/t', 'at once', { qos: 1 });
    broker.pump();
    broker.advance(3000);
    for (const receiver of receivers)
      expect(receiver.receive()).toEqual(['at once', ...texts, 'at a Unix time']);
    broker.close();
  });

  it('is retained together with the others that are due', () => {
    const broker = new Broker();
    const publisher = broker.connect();
    const receiver = listen(broker);
    const texts = Array.from({ length: 20 }, (_, at) => `${at}`);
    for (const text of texts) publisher.publish('$delayed/1/t', text, { qos: 1, retain: true });
    const { dispatcher } = broker.shards[0]!;
    const [retain, dispatch] = [vi.spyOn(dispatcher.retains, 'send'), vi.spyOn(dispatcher, 'dispatch')];
    broker.advance(3000);
    expect(retain.mock.invocationCallOrder.at(-1)).toBeLessThan(dispatch.mock.invocationCallOrder[0]!);
    expect([receiver.receive(), listen(broker).receive()]).toEqual([texts, ['19']]);
  });

  it('is retained, and begins to expire, only when it is due', () => {
    const broker = new Broker();
    const properties = { messageExpiryInterval: 10, contentType: 'text', userProperties: { a: 'b' } };
    broker.connect().publish('$delayed/60/t', 'x', { qos: 1, retain: true, properties });
    for (const filter of ['t', '$delayed/#']) listen(broker, {}, filter).expectNothing();
    broker.advance(60_000);
    broker.advance(3000);
    expect(listen(broker, {}, 't').messages()).toMatchObject([
      { retain: true, properties: { ...properties, messageExpiryInterval: 7 } },
    ]);
  });

  it.each([
    '5',
    '5/',
    '/t',
    'x/t',
    '-1/t',
    '1.5/t',
    '1e3/t',
    '42949670/t',
    `${'9'.repeat(20)}/t`,
    '1/$delayed/1/t',
    '1/$SYS/t',
  ])('to $delayed/%s is refused and counted, also as a will', rest => {
    const broker = new Broker();
    const topic = `$delayed/${rest}`;
    expect(broker.connect().publish(topic, 'x', { qos: 1 }).reasonCode).toBe(0x90);
    expect([topicsOf(broker), broker.drops(DROP.DELAY_INVALID)]).toEqual([[], 1]);
    const client = broker.socket();
    client.sendConnect({ clientId: 'c', will: { topic, payload: 'x' } });
    broker.pump();
    client.take('connack', { reasonCode: 0x90 });
  });

  it('has an ordinary topic with features.delayedMessages: false', () => {
    const broker = new Broker({ features: { delayedMessages: false } });
    const literal = listen(broker, {}, '$delayed/#');
    for (const topic of ['$delayed/5/t', '$delayed/x']) broker.connect().publish(topic, topic, { qos: 1 });
    expect([literal.receive(), topicsOf(broker)]).toEqual([['$delayed/5/t', '$delayed/x'], []]);
  });

  it.each([{ delayedMessagesMax: 2 }, { delayedBytesMax: 2500 }])(
    'is refused beyond %j until one is due',
    limits => {
      const broker = new Broker({ limits });
      const receiver = listen(broker);
      const publisher = broker.connect(stored('p'));
      const publish = (topic: string) => {
        publisher.sendPublish(topic, topic.padEnd(1000), { qos: 2, id: 7 });
        broker.pump();
        const answer = publisher.take('pubrec');
        if (answer.reasonCode >= 0x80) return answer.properties.reasonString;
        publisher.send({ cmd: 'pubrel', messageId: 7 });
        broker.pump();
        return publisher.take('pubcomp').cmd;
      };
      expect(['$delayed/1/a', '$delayed/9/b', '$delayed/1/c'].map(publish)).toEqual([
        'pubcomp',
        'pubcomp',
        expect.stringContaining('limits.delayedMessagesMax'),
      ]);
      expect(broker.counter(LIMIT_DROPS + LIMIT_DROP.delayed_limit)).toBe(1);
      broker.advance(1000);
      expect([receiver.receive().length, publish('$delayed/1/d'), topicsOf(broker)]).toEqual([
        1,
        'pubcomp',
        ['d', 'b'],
      ]);
    },
  );

  it.each([
    [1, true],
    [1, false],
    [2, true],
    [2, false],
  ] as const)('of MQTT 3 at QoS %i is acknowledged only when it is stored (clean: %s)', (qos, clean) => {
    const broker = new Broker({ limits: { delayedMessagesMax: 1 } });
    const receiver = listen(broker);
    broker.connect().publish('$delayed/1/t', 'first', { qos: 1 });
    const send = () => {
      const device = broker.connect({ version: 4, clientId: 'device', clean });
      device.sendPublish('$delayed/1/t', 'second', { qos, id: 7 });
      broker.pump();
      return device;
    };
    const refused = send();
    refused.expectNothing();
    expect(refused.closed).toBe(true);
    broker.advance(1000);
    send().take(qos === 1 ? 'puback' : 'pubrec');
    broker.advance(1000);
    expect(receiver.receive()).toEqual(['first', 'second']);
    broker.close();
  });

  it('at QoS 2 is stored when it is resent, if its client left before the refusal', () => {
    const broker = new Broker({ limits: { delayedMessagesMax: 1 } });
    broker.connect().publish('$delayed/1/first', 'x', { qos: 1 });
    for (const leaves of [true, false]) {
      const device = broker.connect(stored('device'));
      device.sendPublish('$delayed/9/second', 'x', { qos: 2, id: 7 });
      if (leaves) device.cut();
      broker.advance(1000);
    }
    expect(topicsOf(broker)).toEqual(['second']);
    broker.close();
  });

  it.each([{ delayedMessagesMax: 0 }, { delayedBytesMax: 500 }])(
    'of MQTT 3 that can never fit into %j is acknowledged, so that it is not resent for ever',
    limits => {
      const broker = new Broker({ limits });
      const device = broker.connect({ version: 4 });
      expect(device.publish('$delayed/1/t', 'x'.repeat(1000), { qos: 1 }).cmd).toBe('puback');
      expect([device.closed, topicsOf(broker)]).toEqual([false, []]);
      broker.close();
    },
  );

  it("grows beyond 64 MiB while the disk and the tenant's quota have room", { tags: 'slow' }, () => {
    let freeBytes = 0;
    const broker = new Broker({ freeDiskBytes: () => freeBytes });
    const publisher = broker.connect();
    const image = 'x'.repeat(1_000_000);
    const isAccepted = () => !publisher.publish('$delayed/600/t', image, { qos: 1 }).reasonCode;
    const isAcceptedWith = (bytes: number) => {
      freeBytes = bytes;
      broker.advance(2000);
      return isAccepted();
    };
    for (let count = 0; count < 67; count++) expect(isAccepted()).toBe(true);
    // The messages themselves count against the half of the disk that queues may take.
    expect([isAcceptedWith(0), isAcceptedWith(70_000_000), isAcceptedWith(2 ** 30)]).toEqual([
      false,
      false,
      true,
    ]);
    const record = { name: 'default', state: 'active', changedAtMs: 0, quotas: { queuedBytesMax: 1000 } };
    broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(record)]]);
    expect(isAcceptedWith(2 ** 30)).toBe(false);
    broker.close();
  });

  it('is refused by a range of release 0.3.0, which stores nothing', () => {
    const broker = new Broker();
    for (const range of broker.store.inbox.proposer.coprocessors) range.setVersion(7);
    expect(broker.connect().publish('$delayed/1/t', 'x', { qos: 1 })).toMatchObject({
      reasonCode: 0x97,
      properties: { reasonString: expect.stringContaining('a newer storage format') },
    });
    expect([topicsOf(broker), broker.drops(DROP.DELAY_UNSUPPORTED)]).toEqual([[], 1]);
  });

  it('waits while the disk is too full for the queues of its receivers', () => {
    const broker = new Broker();
    const receiver = listen(broker, stored('s'));
    for (const text of ['1', '2', '3']) broker.connect().publish('$delayed/1/t', text, { qos: 1 });
    broker.hasDiskSpace = false;
    broker.advance(5000);
    expect(topicsOf(broker)).toHaveLength(3);
    broker.hasDiskSpace = true;
    broker.advance(2000);
    expect([receiver.receive(), topicsOf(broker)]).toEqual([['1', '2', '3'], []]);
  });

  it.each<[string, ConnectOptions, number]>([
    ['a clean session', {}, 0],
    ['a persistent session', stored('p'), 0],
    ['a session with a will delay', stored('p'), 3],
  ])('can be the will of %s', (_, options, willDelayInterval) => {
    const authorizer = { ...permitAll, mayPublish: (_, topic: string) => topic === 'gone' };
    const broker = new Broker({ authorizer });
    const receiver = listen(broker);
    const will = {
      topic: '$delayed/5/gone',
      payload: 'x',
      qos: 1,
      retain: true,
      properties: { willDelayInterval },
    };
    broker.connect({ ...options, will }).cut();
    broker.advance(willDelayInterval * 1000 + 4000);
    expect([receiver.receive(), topicsOf(broker)]).toEqual([[], ['gone']]);
    broker.advance(2000);
    expect([receiver.receive(), listen(broker).receive()]).toEqual([['x'], ['x']]);
    listen(broker, {}, '$delayed/#').expectNothing();
    broker.close();
  });
});

describe('the rights of a delayed message', () => {
  it('are those for its final topic, when it arrives and when it is due', async () => {
    const [ruled, asked] = [new Set(['a', 'b', 'c', 'd']), new Set(['a', 'b', 'c', 'e'])];
    const decide = (_, action: string, topic: string) =>
      action === 'subscribe' || Promise.resolve(asked.has(topic));
    const broker = new Broker({
      authorizer: { ...permitAll, mayPublish: (_, topic) => ruled.has(topic), decide },
    });
    const receiver = listen(broker);
    const publisher = broker.connect();
    const ids = [...'abcde'].map(topic => publisher.sendPublish(`$delayed/1/${topic}`, topic, { qos: 1 }));
    for (const _ of ids) await broker.settle();
    expect(ids.map(messageId => publisher.take('puback', { messageId }).reasonCode ?? 0)).toEqual([
      0, 0, 0, 0x87, 0x87,
    ]);
    ruled.delete('a');
    asked.delete('b');
    broker.advance(1000);
    await broker.settle();
    expect([receiver.receive(), topicsOf(broker), broker.drops(DROP.NOT_AUTHORIZED)]).toEqual([['c'], [], 4]);
  });

  it('end with a ban of its client', () => {
    const broker = new Broker();
    const receiver = listen(broker);
    for (const clientId of ['bad', 'good'])
      broker.connect({ clientId }).publish('$delayed/1/t', clientId, { qos: 1 });
    const target = { kind: 'clientId', who: 'bad' } as const;
    const text = JSON.stringify({ ...target, reason: '', by: '', atMs: 0 });
    broker.shards[0]!.server.records.bans.apply([[prefixOf(BAN) + banId(target), text]]);
    broker.advance(1000);
    expect([receiver.receive(), topicsOf(broker)]).toEqual([['good'], []]);
  });
});

it('the hook intercept sees the final topic once, and can add a delay but not a second one', () => {
  const seen: string[] = [];
  const hook = (_, { topic, payload }) => {
    seen.push(topic);
    return { topic: `${payload}` };
  };
  const { intercept } = guardHooks({ intercept: hook }, {
    log: console,
    clock: { monotonicMs: () => 0 },
  } as never);
  const broker = new Broker({ intercept });
  const receiver = listen(broker);
  const publisher = broker.connect();
  const answers = [
    ['$delayed/1/a', 'moved'],
    ['b', '$delayed/2/added'],
    ['$delayed/1/c', '$delayed/1/twice'],
    ['$delayed/1/d', '$SYS/a'],
  ].map(([topic, to]) => publisher.publish(topic!, to!, { qos: 1 }).reasonCode ?? 0);
  receiver.expectNothing();
  broker.advance(2000);
  expect(receiver.messages().map(({ topic }) => topic)).toEqual(['moved', 'added']);
  expect([answers, seen]).toEqual([[0, 0, 0x90, 0x90], [...'abcd']]);
});

describe('a delayed message at QoS 2 arrives once, whenever the process dies', () => {
  const finish = (broker: Broker) => {
    broker.advance(3000);
    return [broker.connect(stored('s')).receive(), topicsOf(broker)];
  };

  it('while it is being stored', { tags: 'long' }, () => {
    const wasStored = new Set<number>();
    for (let turns = SEED % STEP; turns < 40; turns += STEP) {
      const broker = new Broker({ pollFramesMax: 1 });
      listen(broker, stored('s')).cut();
      broker.connect(stored('p')).sendPublish('$delayed/1/t', 'x', { qos: 2, id: 7, retain: true });
      takeTurns(broker, turns);
      const successor = broker.crashed();
      wasStored.add(topicsOf(successor).length);
      successor.connect(stored('p')).publish('$delayed/1/t', 'x', { qos: 2, id: 7, retain: true, dup: true });
      listen(successor, {}, '$delayed/#').expectNothing();
      expect(finish(successor), `a crash after ${turns} turns`).toEqual([['x'], []]);
    }
    expect(wasStored.size).toBe(2);
  });

  it('while it is being published', { tags: 'long' }, () => {
    const wasDeleted = new Set<number>();
    for (let turns = SEED % STEP; turns < 80; turns += STEP) {
      const broker = new Broker({ pollFramesMax: 1 });
      listen(broker, stored('s')).cut();
      for (const text of ['1', '2', '3']) broker.connect().publish('$delayed/1/t', text, { qos: 2 });
      broker.wallMs += 1000;
      broker.store.tick();
      broker.mesh.schedule(broker.storePeer);
      takeTurns(broker, turns);
      wasDeleted.add(topicsOf(broker).length);
      expect(finish(broker.crashed()), `a crash after ${turns} turns`).toEqual([['1', '2', '3'], []]);
    }
    expect(wasDeleted.size).toBe(2);
  });
});

it('an operator reads delayed messages in slices, and deletes them', async () => {
  const broker = new Broker();
  const receiver = listen(broker);
  const publisher = broker.connect({ clientId: 'p', username: 'ann' });
  for (const [at, topic] of ['a/3', 'b/2', 'a/1'].entries())
    publisher.publish(`$delayed/${3 - at}/${topic}`, topic, { qos: 1 });
  const first = slice(broker, { filter: 'a/+', limit: 1 });
  expect(first.items).toMatchObject([{ topic: 'a/1', clientId: 'p', dueAtMs: broker.wallMs + 1000 }]);
  expect(slice(broker, { filter: 'a/+', from: first.next })).toMatchObject({
    items: [{ topic: 'a/3' }],
    next: undefined,
  });
  const { id } = first.items[0]!;
  const deletion = shardResponder(broker.shards[0]!).deleteDelayed({ tenant: DEFAULT_TENANT, ids: [id, id] });
  broker.pump();
  expect(await deletion).toEqual({ kind: 'ok', value: 1 });
  const counters = new CounterBlock();
  broker.store.inbox.measure(counters);
  expect(counters.values[DELAYED]).toBe(2);
  broker.advance(3000);
  expect(receiver.receive()).toEqual(['b/2', 'a/3']);
});
