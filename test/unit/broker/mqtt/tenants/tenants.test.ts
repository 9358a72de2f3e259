/** The settings and quotas of tenants on a broker without sockets and clocks, where time passes only when a test says so. */
import { afterEach, describe, expect, it } from 'vitest';
import { ShardMonitor } from '../../../../../src/broker/mqtt/monitor/shard-monitor.js';
import { BAN, banId } from '../../../../../src/broker/records/bans.js';
import { prefixOf } from '../../../../../src/broker/records/records.js';
import { OTHER_TENANTS, RATE, STATISTIC, usageOf } from '../../../../../src/broker/tenants/tenants.js';
import { acceptAll } from '../../../../../src/common/plugin/plugin.js';
import { LEEWAY_BYTES } from '../../../../../src/storage/retain/leeway.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const QUOTA_EXCEEDED = 0x97;
const STORED = { clean: false, expiry: 600 };
let broker: Broker;
afterEach(() => broker.close());

/** The user name is the tenant, and clients without one belong to `acme`. */
function start(settings?: object, options: BrokerOptions = {}): void {
  const authenticate = ({ userName = 'acme' }) => ({ kind: 'accept', tenant: userName, user: '' }) as const;
  broker = new Broker({ authenticator: { ...acceptAll, authenticate }, ...options });
  if (settings !== undefined) configure(settings);
}

function configure(settings: object): void {
  const text = JSON.stringify({ name: 'acme', state: 'active', changedAtMs: 0, ...settings });
  for (const { tenants } of broker.shards) tenants.apply([['$records/tenant/acme', text]]);
  broker.advance(1_000);
}

function connackOf(options: ConnectOptions = {}) {
  const client = broker.socket(options.shard);
  client.sendConnect({ clientId: 'late', ...options });
  broker.pump();
  return client.take('connack');
}

const naming = (quota: string) => ({
  reasonCode: QUOTA_EXCEEDED,
  properties: { reasonString: `the tenant has reached quotas.${quota}` },
});
const usage = () => usageOf(broker.usage.ofCluster('acme'));

/** Sends QoS 0 messages in one piece, as a busy publisher does. */
function flood(client: TestClient, count: number, payloadBytes = 1): void {
  const packet = Buffer.concat([
    Buffer.from([0x30, 6 + payloadBytes, 0, 3, 0x61, 0x2f, 0x62, 0]),
    Buffer.alloc(payloadBytes),
  ]);
  client.socket.send(Buffer.concat(new Array(count).fill(packet)));
  broker.pump();
}

describe.each([1, 2, 5, 11])('a quota on %i mqtt threads', shards => {
  const DEVICES = Array.from({ length: 10 }, (_, at) => at);
  /** Returns how many of 22 clients, which are dealt out to the threads before any report, `join` accepts. */
  const accepted = (join: (options: ConnectOptions) => boolean) =>
    Array.from({ length: 22 }, (_, at) => join({ shard: at % shards, clientId: `d${at}` })).filter(Boolean)
      .length;

  it.each([
    ['connectionsMax', {}],
    ['persistentSessionsMax', STORED],
  ])('admits exactly %s clients', (quota, session) => {
    start({ quotas: { [quota]: 10 } }, { shards });
    expect(accepted(options => connackOf({ ...options, ...session }).reasonCode === 0)).toBe(10);
  });

  it.each([
    ['clean', {}],
    ['persistent', STORED],
  ])('admits exactly subscriptionsMax filters of %s sessions', (_, session) => {
    start({ quotas: { subscriptionsMax: 10 } }, { shards });
    expect(accepted(options => broker.connect({ ...options, ...session }).subscribe(['t'])[0] === 0)).toBe(
      10,
    );
  });

  it.each(['is taken over', 'has just ended'])(
    'does not count the old connection of a client, which %s',
    old => {
      start({ quotas: { connectionsMax: 10, subscriptionsMax: 10 } }, { shards });
      const join = (at: number, round: number) => {
        const client = broker.connect({ shard: (at + round) % shards, clientId: `d${at}` });
        expect(client.subscribe(['t'])).toEqual([0]);
        return client;
      };
      const clients = DEVICES.map(at => join(at, 0));
      broker.advance(1_000);
      for (const at of DEVICES) {
        if (old === 'has just ended') clients[at]!.cut();
        join(at, 1);
      }
      expect(connackOf()).toMatchObject(naming('connectionsMax'));
    },
  );

  it('counts the clients that were there before it', () => {
    start(undefined, { shards });
    for (const at of DEVICES) broker.connect({ shard: at % shards, clientId: `d${at}` });
    configure({ quotas: { connectionsMax: 11 } });
    broker.connect({ clientId: 'last' });
    expect(connackOf()).toMatchObject(naming('connectionsMax'));
  });
});

describe('quotas of amounts', () => {
  it('count the connections of all threads, spare other tenants, and let a client replace its own connection', () => {
    start({ quotas: { connectionsMax: 2 } }, { shards: 2 });
    const first = broker.connect({ shard: 0 });
    broker.advance(100);
    broker.connect({ shard: 1, clientId: 'second' });
    expect(connackOf({ shard: 1 })).toMatchObject(naming('connectionsMax'));
    expect(connackOf({ shard: 1, version: 4 }).returnCode).toBe(3);
    broker.connect({ shard: 1, clientId: 'second' });
    broker.connect({ username: 'other' });
    first.cut();
    broker.advance(100);
    broker.connect({ shard: 1 });
  });

  it('refuse a new persistent session, before and after the store has reported, but resume an old one', () => {
    start({ quotas: { persistentSessionsMax: 2 } });
    for (const clientId of ['a', 'b']) broker.connect({ clientId, ...STORED }).cut();
    expect(connackOf(STORED)).toMatchObject(naming('persistentSessionsMax'));
    broker.advance(3_000);
    expect(usage().persistentSessions).toBe(2);
    expect(connackOf(STORED)).toMatchObject(naming('persistentSessionsMax'));
    expect(broker.connect({ clientId: 'a', ...STORED }).connack.sessionPresent).toBe(true);
    broker.connect({ clientId: 'b' });
    broker.advance(500);
    broker.connect(STORED);
  });

  it.each([
    [1, 0],
    [2, QUOTA_EXCEEDED],
  ])(
    'do not count a new session against itself if a report of %i overtakes the store',
    (count, reasonCode) => {
      start({ quotas: { persistentSessionsMax: 1 } });
      const client = broker.socket();
      broker.hold(broker.storePeer);
      client.sendConnect({ clientId: 'first', ...STORED });
      broker.pump();
      broker.shards[0].tenants.setOthers([['acme', [0, count]]]);
      broker.release(broker.storePeer);
      broker.pump();
      client.take('connack', { reasonCode });
    },
  );

  it('count the subscriptions of clean and of absent sessions, each once', () => {
    start({ quotas: { subscriptionsMax: 3 } });
    const stored = broker.connect(STORED);
    stored.subscribe(['a', 'b'], { qos: 1 });
    broker.advance(500);
    expect(usage().subscriptions).toBe(2);
    stored.cut();
    const client = broker.connect();
    expect(client.subscribe(['c', 'd', 'c'])).toEqual([0, QUOTA_EXCEEDED, 0]);
    client.sendSubscribe('d');
    broker.pump();
    client.take('suback', { properties: naming('subscriptionsMax').properties });
    client.unsubscribe('c');
    expect(client.subscribe('d')).toEqual([0]);
  });

  it.each([1, 2] as const)('stop queuing at QoS %i, still serve connected clients, and recover', qos => {
    start({ quotas: { queuedBytesMax: 100 } });
    const absent = broker.connect({ clientId: 'absent', ...STORED });
    absent.subscribe('t', { qos });
    absent.cut();
    const [live, publisher] = [broker.connect(), broker.connect(STORED)];
    live.subscribe('t');
    publisher.publish('t', 'x'.repeat(100), { qos });
    broker.advance(500);
    publisher.sendPublish('t', 'refused', { qos, id: 7 });
    broker.pump();
    publisher.take(qos === 1 ? 'puback' : 'pubrec', { messageId: 7, ...naming('queuedBytesMax') });
    expect(live.payloads()).toHaveLength(2);
    const back = broker.connect({ clientId: 'absent', ...STORED });
    expect(back.receive()).toHaveLength(1);
    broker.advance(500);
    publisher.publish('t', 'queued', { qos, id: 7 });
    expect(back.receive()).toEqual(['queued']);
  });

  it('hold for the backlog that a clean member leaves to an absent one', () => {
    start({ quotas: { queuedBytesMax: 100 } });
    const [absent, clean] = [broker.connect({ clientId: 'absent', ...STORED }), broker.connect()];
    absent.subscribe(['t', '$share/g/jobs'], { qos: 1 });
    absent.cut();
    clean.subscribe('$share/g/jobs', { qos: 1 });
    for (const topic of ['t', 'jobs']) broker.connect().publish(topic, 'x'.repeat(100), { qos: 1 });
    broker.advance(500);
    clean.cut();
    expect(broker.connect({ clientId: 'absent', ...STORED }).messages()).toMatchObject([{ topic: 't' }]);
  });

  it.each([0.5, 1])(
    'of %d times the retained bytes keep states that change a little, within a bound',
    share => {
      start({});
      const client = broker.connect();
      const topics = [...'abcdefgh'];
      const retain = (topic: string, payload: string) =>
        client.publish(topic, payload, { qos: 1, retain: true }).reasonCode;
      for (const topic of topics) retain(topic, 'online');
      broker.advance(500);
      configure({ quotas: { retainedBytesMax: usage().retainedBytes * share } });
      for (const state of ['offline', 'online', 'offline']) for (const topic of topics) retain(topic, state);
      expect(retain('new', 'x')).toBe(QUOTA_EXCEEDED);
      const reader = broker.connect();
      reader.subscribe('#');
      expect(reader.payloads()).toEqual(topics.map(() => 'offline'));
      const steps = Array.from({ length: topics.length + 1 }, (_, at) =>
        retain('a', 'x'.repeat((at + 1) * LEEWAY_BYTES)),
      );
      expect(steps.indexOf(QUOTA_EXCEEDED)).toBe(topics.length - 1);
    },
  );

  it('refuse new and larger retained messages, but not replacements and deletions', () => {
    start({ quotas: { retainedMessagesMax: 2, retainedBytesMax: 200 } });
    const client = broker.connect();
    const retain = (topic: string, payload: string) =>
      client.publish(topic, payload, { qos: 1, retain: true });
    for (const topic of ['a', 'b', 'a']) expect(retain(topic, 'x').reasonCode).toBeLessThan(0x80);
    expect(retain('c', 'x')).toMatchObject(naming('retainedMessagesMax'));
    expect(retain('a', 'x'.repeat(200))).toMatchObject(naming('retainedBytesMax'));
    client.subscribe('a');
    expect(client.payloads(), 'the value that the refused message has replaced').toEqual([]);
    client.unsubscribe('a');
    retain('a', 'x');
    retain('b', '');
    expect(retain('c', 'y').reasonCode).toBeLessThan(0x80);
    client.subscribe('#');
    expect(client.payloads()).toEqual(['x', 'y']);
    broker.advance(500);
    const before = usage();
    expect(before.retainedMessages).toBe(2);
    client.cut();
    broker = broker.crashed();
    broker.advance(500);
    expect(usage()).toMatchObject({ retainedMessages: 2, retainedBytes: before.retainedBytes });
  });
});

describe('rates', () => {
  it('refuse connects above the rate', () => {
    start({ quotas: { connectsPerSecondMax: 2 } });
    for (let i = 0; i < 2; i++) broker.connect();
    expect(connackOf()).toMatchObject(naming('connectsPerSecondMax'));
    broker.advance(500);
    broker.connect();
  });

  it.each([
    { quotas: { messagesInPerSecondMax: 100 } },
    { quotas: { bytesInPerSecondMax: 900 } },
    { limits: { clientMessagesPerSecondMax: 100 } },
    { limits: { clientBytesPerSecondMax: 900 } },
  ])('read more slowly under %j, lose nothing, and go on at once when it is lifted', settings => {
    start(settings);
    const [publisher, subscriber] = [broker.connect({ keepalive: 1 }), broker.connect()];
    subscriber.subscribe('a/b');
    flood(publisher, 500);
    expect(subscriber.messages()).toHaveLength(101);
    broker.advance(2_000);
    expect(subscriber.messages()).toHaveLength(200);
    configure({});
    expect(subscriber.messages()).toHaveLength(199);
  });

  it('keep the bursts of a publisher', () => {
    start({ quotas: { messagesInPerSecondMax: 1_000, messagesOutPerSecondMax: 1_000 } });
    const publisher = broker.connect();
    broker.connect().subscribe('a/b');
    flood(publisher, 1);
    const { sender } = broker.shards[0].io;
    const { passThrough } = sender;
    const counts: number[] = [];
    sender.passThrough = (...args) => counts.push(args[0].count) > 0 && passThrough.apply(sender, args);
    flood(publisher, 50);
    expect(counts).toEqual([50]);
  });

  it('are shared evenly by the threads and by the clients of a thread', () => {
    start({ quotas: { messagesInPerSecondMax: 120 } }, { shards: 2 });
    const publishers = [0, 1, 1].map(shard => broker.connect({ shard }));
    for (const publisher of publishers) flood(publisher, 1_000);
    broker.advance(2_000);
    const read = () =>
      broker.shards.flatMap(({ server: { connections } }) =>
        [1, 2].flatMap(id => connections.get(id)?.receivedQos0 ?? []),
      );
    const before = read();
    broker.advance(5_000);
    const rates = read().map((count, at) => (count - before[at]) / 5);
    for (const [at, wanted] of [60, 30, 30].entries()) expect(Math.abs(rates[at] - wanted)).toBeLessThan(3);
    expect(Math.abs(usage().messagesInPerSecond - 120)).toBeLessThan(6);
    configure({});
  });

  it.each([{ messagesOutPerSecondMax: 10 }, { bytesOutPerSecondMax: 90 }])(
    'delay QoS 1 and drop QoS 0 under %j',
    quotas => {
      start({ quotas });
      const [publisher, clean, stored] = [broker.connect(), broker.connect(), broker.connect(STORED)];
      for (const subscriber of [clean, stored]) subscriber.subscribe('t', { qos: 1 });
      for (let i = 0; i < 15; i++) publisher.publish('t', 'x', { qos: 1 });
      const taken = () => clean.receive().length + stored.receive().length;
      expect(taken()).toBe(11);
      publisher.publish('t', 'dropped');
      broker.advance(1_000);
      expect(taken()).toBe(10);
      broker.advance(2_000);
      expect(taken()).toBe(9);
    },
  );
});

describe('settings', () => {
  it('may allow what the node refuses, for this tenant only', () => {
    start(
      { features: { mqtt31: true }, limits: { packetBytesMax: 4_096 } },
      { features: { mqtt31: false }, limits: { packetBytesMax: 1_024 } },
    );
    broker.connect({ version: 3 });
    expect(connackOf({ version: 3, username: 'other' }).returnCode).toBe(1);
    expect(broker.connect().connack.properties.maximumPacketSize).toBe(1_024);
  });

  it('reach connected clients, which reconnect only if their CONNACK has become wrong', () => {
    start();
    const [client, other] = [broker.connect(), broker.connect({ username: 'other' })];
    client.publish('a/b/c', '', { qos: 1 });
    configure({ limits: { topicLevelsMax: 2, subscriptionsPerSessionMax: 1 } });
    expect(client.publish('a/b/c', '', { qos: 1 }).reasonCode).toBe(0x90);
    expect(client.subscribe(['a', 'b'])).toEqual([0, QUOTA_EXCEEDED]);
    configure({ limits: { qosMax: 1 } });
    client.take('disconnect', { reasonCode: 0x98 });
    expect(broker.connect().connack.properties.maximumQoS).toBe(1);
    expect(other.closed).toBe(false);
  });

  it('limit a stored queue while its client is away, also after a crash, until the limit is removed', () => {
    start({ limits: { queueMessagesMax: 2, queueDropPolicy: 'oldest' } });
    const connect = () => broker.connect({ clientId: 'absent', ...STORED });
    const queued = () => {
      const publisher = broker.connect();
      for (const payload of ['1', '2', '3']) publisher.publish('t', payload, { qos: 1 });
      const client = connect();
      const payloads = client.receive();
      client.disconnect();
      return payloads;
    };
    const first = connect();
    first.subscribe('t', { qos: 1 });
    first.disconnect();
    broker = broker.crashed(); // The new threads have no record of the tenant.
    expect(queued()).toEqual(['2', '3']);
    expect(queued()).toEqual(['1', '2', '3']);
  });

  it('disconnect and refuse the clients of a suspended tenant, and keep its sessions', () => {
    start();
    const client = broker.connect({ clientId: 'lamp', ...STORED });
    // A later release may store a value that this one does not know.
    configure({ state: 'suspended', limits: { queueDropPolicy: 'largest' } });
    client.take('disconnect', { reasonCode: 0x98, properties: { reasonString: 'the tenant is suspended' } });
    expect(connackOf().reasonCode).toBe(0x87);
    configure({});
    expect(broker.connect({ clientId: 'lamp', ...STORED }).connack.sessionPresent).toBe(true);
  });
});

describe('the state of a tenant', () => {
  const names = () =>
    broker.shards.map(({ router }) => Array.from(router.allTenants, ({ name }) => name).sort());
  const rest = () => broker.advance(25_000);

  it('is freed when the tenant has no record, client or data, and begins anew with its next client', () => {
    start({ quotas: { connectionsMax: 5 } }, { shards: 2 });
    broker.connect().cut();
    broker.connect({ username: 'absent', ...STORED }).cut();
    broker.connect({ username: 'quiet' });
    const talk = () => {
      const [reader, writer] = [0, 1].map(shard => broker.connect({ username: 'guest', shard }));
      reader.subscribe('t');
      writer.sendPublish('t', 'hello');
      broker.pump();
      reader.take('publish', { topic: 't' });
      for (const client of [reader, writer]) client.cut();
    };
    talk();
    expect(names()[1]).toEqual(['guest']);
    rest();
    expect(names()).toEqual([['absent', 'acme', 'quiet'], []]);
    expect(broker.usage.tenants).not.toContain('guest');
    expect(broker.usage.ofCluster(OTHER_TENANTS)[STATISTIC.TOTAL + RATE.CONNECTS]).toBe(2);
    talk();
    for (const { tenants } of broker.shards) tenants.apply([['$records/tenant/acme', undefined]]);
    rest();
    expect(names()).toEqual([['absent', 'quiet'], []]);
  });

  it('stays while a message waits for the store', () => {
    start();
    const client = broker.connect();
    broker.hold(broker.storePeer);
    client.sendPublish('t', 'kept', { qos: 1, retain: true });
    broker.pump();
    client.cut();
    rest();
    expect(names()).toEqual([['acme']]);
    broker.release(broker.storePeer);
  });

  it('gives up a retained message that waits for its previous store when it moves', () => {
    start();
    const client = broker.connect({ shard: 0 });
    const { caller } = broker.shards[0];
    broker.hold(broker.storePeer);
    client.sendPublish('t', 'kept', { qos: 1, retain: true });
    broker.pump();
    expect(caller.waitingCount).toBeGreaterThan(0);
    broker.shards[0].onTenantsMoved(new Map([['acme', broker.storePeer + 1]]));
    expect(caller.waitingCount).toBe(0);
    broker.shards[0].onTenantsMoved(new Map());
    broker.release(broker.storePeer);
  });

  it('gets no retained will while it is deleted', () => {
    start();
    const will = {
      topic: 'w',
      payload: Buffer.from('x'),
      retain: true,
      properties: { willDelayInterval: 3 },
    };
    broker.connect({ will, ...STORED }).cut();
    configure({ state: 'deleting' });
    broker.advance(5_000);
    expect(usage()).toMatchObject({ persistentSessions: 1, retainedMessages: 0 });
  });
});

describe('the local session of a bridge', () => {
  function openBridge(own: object = {}) {
    const client = broker.socket();
    Object.assign(client.socket, { bridge: { ...broker.limits, tenant: 'acme', ...own } });
    client.sendConnect({ clientId: '$bridge/cloud', ...STORED });
    broker.pump();
    return Object.assign(client, { connack: client.take('connack') });
  }

  it("does not use the tenant's rates if it belongs to a queue or a sink", () => {
    start({ quotas: { messagesOutPerSecondMax: 2 } });
    let received = 0;
    openBridge({ receiver: { isFull: false, receive: () => received++ } }).subscribe('jobs', { qos: 1 });
    const client = broker.connect();
    client.subscribe('news');
    for (let count = 0; count < 10; count++) client.publish('jobs', 'job', { qos: 1 });
    broker.connect().publish('news', 'today', { qos: 1 });
    expect([received, client.payloads()]).toEqual([10, ['today']]);
  });

  it('is spared by the rules for admitting clients, but not by a suspension', () => {
    const quotas = {
      connectionsMax: 1,
      connectsPerSecondMax: 1,
      persistentSessionsMax: 1,
      subscriptionsMax: 1,
    };
    const limits = { sessionExpirySecondsMax: 1 };
    const redirect = ({ clientId }) => (clientId === 'old' ? undefined : { serverReference: 'other' });
    const settings = { quotas, limits, features: { mqtt5: false } };
    start(settings, { tenantHooks: { balancer: { redirect } } });
    broker.connect({ version: 4, clientId: 'old', clean: false }).subscribe('t');
    const bridge = openBridge();
    expect(bridge.connack.reasonCode).toBe(0);
    bridge.sendSubscribe('site/#');
    broker.pump();
    expect(bridge.take('suback').granted[0]).toBeLessThan(0x80);
    configure({ ...settings, state: 'suspended' });
    bridge.take('disconnect', { reasonCode: 0x98 });
    expect(openBridge().connack.reasonCode).toBe(0x87);
    broker.advance(5_000);
    configure(settings);
    expect(openBridge().connack.sessionPresent).toBe(true);
  });

  it.each([
    ['bridge', {}],
    ['sink', { receiver: { isFull: false, receive: () => undefined } }],
  ])("of a %s ignores the tenant's features and limits of subscriptions", (kind, own) => {
    const limits = { subscriptionsPerSessionMax: 1, topicLevelsMax: 2, qosMax: 0, packetBytesMax: 128 };
    start({ limits, features: { wildcards: false } });
    const bridge = openBridge(own);
    for (const filter of ['status', 'up/#', 'a/+/c/d', 'long'.repeat(kind === 'sink' ? 40 : 1)]) {
      bridge.sendSubscribe(filter, { qos: 1 });
      broker.pump();
      expect(bridge.take('suback').granted, filter).toEqual([1]);
    }
  });

  it("is none of the tenant's connections", () => {
    start({ quotas: { connectionsMax: 1 } });
    const bridge = openBridge();
    expect(connackOf().reasonCode).toBe(0);
    bridge.cut();
    broker.advance(2_000);
    expect(usage()).toMatchObject({ connections: 1 });
    expect(connackOf({ clientId: 'second' })).toMatchObject(naming('connectionsMax'));
  });

  it("takes nothing of the tenant's quotas of sessions and subscriptions", () => {
    start({ quotas: { persistentSessionsMax: 1, subscriptionsMax: 1 } });
    const bridge = openBridge();
    for (const filter of ['a', 'b', 'c']) bridge.subscribe(filter, { qos: 1 });
    bridge.unsubscribe('c');
    broker.advance(2_000);
    expect(usage()).toMatchObject({ persistentSessions: 0, subscriptions: 0 });
    const device = broker.connect(STORED);
    device.subscribe('t', { qos: 1 });
    broker.advance(2_000);
    expect(usage()).toMatchObject({ persistentSessions: 1, subscriptions: 1 });
    expect(connackOf(STORED)).toMatchObject(naming('persistentSessionsMax'));
    device.sendSubscribe('u');
    broker.pump();
    expect(device.take('suback').granted).toEqual([QUOTA_EXCEEDED]);
  });

  it('of a sink stays connected when the tenant loses a feature', () => {
    start({});
    const sink = openBridge({ receiver: { isFull: false, receive: () => undefined } });
    configure({ features: { wildcards: false, mqtt5: false } });
    broker.advance(2_000);
    expect(sink.closed).toBe(false);
  });

  it.each([
    ['acme', 0],
    [undefined, 0x8a],
  ])('is banned only by a ban for all tenants: %s', (tenant, reasonCode) => {
    start({});
    const ban = { kind: 'clientId', who: '$bridge/cloud', tenant, reason: '', by: 'key', atMs: 0 } as const;
    for (const shard of broker.shards)
      shard.server.records.bans.apply([[prefixOf(BAN) + banId(ban), JSON.stringify(ban)]]);
    expect(openBridge().connack.reasonCode).toBe(reasonCode);
  });
});

describe('hooks', () => {
  it('give settings below the stored ones, and refuse new clients while they are invalid', () => {
    let settings: object = { limits: { qosMax: 0, topicAliasMax: 3 } };
    const tenants = { version: 0, settingsOf: () => settings };
    start({ limits: { qosMax: 1 } }, { tenantHooks: { tenants } });
    const client = broker.connect();
    expect(client.connack.properties).toMatchObject({ maximumQoS: 1, topicAliasMaximum: 3 });
    settings = { quotas: { connectionMax: 1 } };
    tenants.version++;
    broker.advance(2_000);
    expect([connackOf().reasonCode, client.closed]).toEqual([0x88, false]);
    expect(JSON.stringify(broker.errors.splice(0))).toContain('a tenant has no quotas.connectionMax');
    settings = { quotas: { connectionsMax: 1 } };
    expect(connackOf()).toMatchObject(naming('connectionsMax'));
  });

  it('redirect new and connected clients', () => {
    const moved = new Set(['late']);
    const redirect = ({ clientId }) =>
      moved.has(clientId) ? { serverReference: 'b:1883', isPermanent: clientId === 'late' } : undefined;
    const balancer = { version: 0, redirect };
    start(undefined, { tenantHooks: { balancer } });
    const properties = { serverReference: 'b:1883' };
    expect(connackOf()).toMatchObject({ reasonCode: 0x9d, properties });
    const [lamp, other] = [broker.connect({ clientId: 'lamp' }), broker.connect()];
    moved.add('lamp');
    balancer.version++;
    broker.advance(2_000);
    lamp.take('disconnect', { reasonCode: 0x9c, properties });
    expect(other.closed).toBe(false);
  });

  it('tell an observer the reasons of disconnects and drops', () => {
    const seen: object[] = [];
    const observer = { disconnected: (_, reason) => seen.push(reason), dropped: drop => seen.push(drop) };
    start(undefined, { observer });
    new ShardMonitor(broker.shards[0], () => undefined);
    broker.connect({ clientId: 'lamp' }).publish('$SYS/x', '');
    broker.connect({ clientId: 'lamp' }).disconnect();
    expect(seen).toMatchObject([
      { tenant: 'acme', clientId: 'lamp', topic: '$SYS/x', reason: 'not_authorized', count: 1 },
      { by: 'takeover', reasonCode: 0x8e },
      { by: 'client', reasonCode: 0 },
    ]);
  });
});
