import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it } from 'vitest';
import { ShardMonitor } from '../../../../../src/broker/mqtt/monitor/shard-monitor.js';
import { shardResponder } from '../../../../../src/broker/mqtt/operator/responder.js';
import type { ThreadEvent, ThreadTrace } from '../../../../../src/common/contract/trace.js';
import { matches, matchesBytes } from '../../../../../src/common/topic/topic.js';
import { traceLine } from '../../../../../src/program/cli/tables/trace.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
afterEach(() => broker?.close());

const ALL = { tenant: undefined, seesAllTenants: true, packets: 'all', eventsPerSecondMax: 1_000 };

/** Opens a broker with traces. `take` returns the events of one trace since the last call. */
function traced(options: BrokerOptions, ...filters: Partial<ThreadTrace>[]) {
  broker = new Broker(options);
  const events: ThreadEvent[][] = filters.map(() => []);
  const monitor = new ShardMonitor(broker.shards[0], batch => events[Number(batch.id)].push(...batch.events));
  monitor.setTraces(filters.map((filter, at) => ({ ...ALL, id: `${at}`, ...filter })) as never);
  const take = (at = 0) => {
    monitor.tick();
    return events[at].splice(0);
  };
  const lines = (at = 0) =>
    take(at).map(event =>
      traceLine({ ...event, node: '' })
        .slice('00:00:00.000  '.length)
        .replace(/ +/g, ' '),
    );
  return { monitor, take, lines };
}

const byPassword = {
  authenticate: ({ userName, password }) =>
    Buffer.from(password).toString() === 'right'
      ? { kind: 'accept', tenant: userName, user: userName }
      : { kind: 'refuse', reasonCode: 0x86, reason: 'the password is wrong' },
};

it('a denied message names its rule, and does not look published', () => {
  const authorizer = {
    version: 0,
    mayPublish: (_, topic) => topic !== 'secret',
    maySubscribe: () => true,
    explain: () => 'rule 7 applies',
  };
  const { take } = traced({ authorizer }, { topic: '#', packets: 'published' }, { topic: 'secret' });
  const client = broker.connect();
  for (const topic of ['secret', 'open']) client.publish(topic, 'x', { qos: 1 });
  expect(take(0)).toMatchObject([{ kind: 'in', topic: 'open' }]);
  expect(take(1)).toMatchObject([
    { kind: 'in' },
    { kind: 'denied', reason: 'not_authorized', detail: expect.stringMatching(/because rule 7 applies$/) },
  ]);
});

describe('a trace of a client', () => {
  it('shows each of its packets, and nothing of other clients', () => {
    const { lines } = traced({}, { clientId: 'c' });
    const other = broker.connect();
    const client = broker.connect({ clientId: 'c', keepalive: 30 });
    client.subscribe(['a/#', 'b/#/c'], { qos: 1 });
    other.publish('a/1', 'hello', { qos: 1, properties: { contentType: 'text/plain' } });
    client.receive();
    client.publish('x', Buffer.of(0, 255), { qos: 1 });
    client.send({ cmd: 'pingreq' });
    client.disconnect();
    expect(lines()).toEqual([
      expect.stringMatching(/^in c CONNECT from \S+: MQTT 5, clean start, keep-alive 30 s/),
      'out c CONNACK: accepted',
      'in c SUBSCRIBE a/# QoS 1: packet id 1',
      'in c SUBSCRIBE b/#/c QoS 1: packet id 1',
      'denied c SUBSCRIBE b/#/c: the filter is malformed, too long or too deep',
      'out c SUBACK: packet id 1, granted QoS 1, topic filter invalid (0x8F)',
      'out c PUBLISH a/1 QoS 1 "hello": packet id 1, content type "text/plain"',
      'in c PUBACK: packet id 1',
      'in c PUBLISH x QoS 1 (2 binary bytes): packet id 2',
      'dropped c PUBLISH x QoS 1 (2 binary bytes): no subscription matches the topic',
      'out c PUBACK: packet id 2, no matching subscribers (0x10)',
      'in c PINGREQ',
      'out c PINGRESP',
      'in c DISCONNECT: success (0x00)',
      'closed c the client sent DISCONNECT',
    ]);
  });

  it('shows a refused CONNECT with its reason, and never the password', () => {
    const { take } = traced({ authenticator: byPassword as never }, { clientId: 'c' });
    broker.socket().sendConnect({ clientId: 'c', username: 'u', password: 'hunter2', version: 4 });
    broker.pump();
    const events = take();
    expect(events.map(({ kind, packet }) => `${kind} ${packet ?? ''}`)).toEqual([
      'in CONNECT',
      'denied CONNECT',
      'out CONNACK',
      'closed ',
    ]);
    expect(events[1].detail).toContain('bad user name or password (0x86)');
    expect(JSON.stringify(events)).not.toMatch(new RegExp(`hunter2|${btoa('hunter2').slice(0, 8)}`));
  });

  it('names the reason of each denial and drop', () => {
    const authorizer = { version: 1, mayPublish: (_, topic) => topic !== 'secret', maySubscribe: () => true };
    const limits = { queueMessagesMax: 1, queueDropPolicy: 'newest' };
    const { take } = traced({ authorizer, limits } as never, { clientId: 'c' });
    const properties = { maximumPacketSize: 200, sessionExpiryInterval: 60 };
    const client = broker.connect({ clientId: 'c', clean: false, properties });
    const writer = broker.connect();
    client.subscribe('t', { qos: 1 });
    client.publish('secret', 'x');
    writer.publish('t', 'x'.repeat(300));
    client.cut();
    for (const payload of ['kept', 'lost']) writer.publish('t', payload, { qos: 1 });
    expect(take().filter(({ kind }) => kind === 'denied' || kind === 'dropped')).toMatchObject([
      { kind: 'denied', topic: 'secret', detail: 'the client may not publish to this topic' },
      { payloadBytes: 300, detail: expect.stringContaining('Maximum Packet Size') },
      { payloadBase64: btoa('lost'), detail: expect.stringContaining('queue is full') },
    ]);
  });
});

it("a tenant's trace shows nothing of other tenants, or of clients that are not authenticated", () => {
  const { take } = traced({ authenticator: byPassword as never }, { tenant: 'acme', seesAllTenants: false });
  broker.socket().sendConnect({ clientId: 'stranger', username: 'acme', password: 'wrong' });
  for (const username of ['other', 'acme'])
    broker.connect({ clientId: 'c', username, password: 'right' }).publish('t', username);
  expect(take().map(({ tenant, kind, packet }) => `${tenant} ${kind} ${packet}`)).toEqual([
    'acme in CONNECT',
    'acme out CONNACK',
    'acme in PUBLISH',
    'acme dropped PUBLISH',
  ]);
});

it('a trace of an address range shows only the connections from there', () => {
  const { take } = traced({}, { address: '0.0.0.0/0' }, { address: '203.0.113.0/24' });
  broker.connect();
  expect([take(0).length, take(1).length]).toEqual([2, 0]);
});

describe('a trace of a topic', () => {
  const packets = (topic: string, count: number) =>
    Buffer.concat(
      Array.from({ length: count }, (_, at) =>
        generate({ cmd: 'publish', topic, payload: `${at}` } as never, { protocolVersion: 5 }),
      ),
    );

  it('shows every message of a burst, in and out', () => {
    const { take } = traced(
      {},
      { topic: 'top/+', clientId: 'writer' },
      { topic: 'top/+', clientId: 'reader' },
    );
    broker.connect({ clientId: 'reader' }).subscribe('#');
    for (const clientId of ['writer', 'untraced']) {
      const writer = broker.connect({ clientId });
      writer.publish('top/1', 'first');
      writer.socket.send(Buffer.concat([packets('top/1', 3), packets('other', 3)]));
      broker.pump();
    }
    const payloads = (at: number) =>
      take(at).flatMap(({ payloadBase64: text }) => (text ? [atob(text)] : []));
    expect(payloads(0)).toEqual(['first', '0', '1', '2']);
    expect(payloads(1)).toEqual(['first', '0', '1', '2', 'first', '0', '1', '2']);
  });

  it('of published messages has those of the API and wills, and a busy topic hides no quiet one', () => {
    const { take } = traced({}, { topic: '#', packets: 'published', eventsPerSecondMax: 20 });
    const reader = broker.connect();
    reader.subscribe('#');
    const writer = broker.connect({ will: { topic: 'will', payload: 'gone' } });
    writer.socket.send(packets('busy', 500));
    writer.publish('quiet', 'x');
    void shardResponder(broker.shards[0]).publish({
      tenant: 'default',
      messages: [{ topic: 'api', payloadBase64: '' }],
    });
    writer.cut();
    broker.advance(1_000);
    const events = take();
    expect(reader.messages()).toHaveLength(503);
    expect(events.length).toBeLessThanOrEqual(21);
    expect([...new Set(events.map(({ kind, topic = '' }) => `${kind} ${topic}`))]).toEqual([
      'in busy',
      'in quiet',
      'in api',
      'in will',
      'notice ',
    ]);
  });

  it('keeps to its rate, says that it skipped events, and leaves nothing behind', () => {
    const { take, monitor } = traced({}, { topic: '#', eventsPerSecondMax: 10 });
    const writer = broker.connect();
    for (let second = 0; second < 2; second++) {
      writer.socket.send(packets('busy', 100));
      broker.advance(1_000);
      expect(take().map(({ kind }) => kind === 'notice')).toEqual([...Array(10).fill(false), true]);
    }
    monitor.setTraces([]);
    const [shard] = broker.shards;
    expect([shard.hooks.monitor, shard.drops.monitor, shard.io.sender.monitor]).toEqual([null, null, null]);
  });

  it('matches as a subscription does', async () => {
    const levels = (...names: string[]) =>
      fc.array(fc.constantFrom(...names), { minLength: 1, maxLength: 3 });
    const names = ['', 'a', 'ab', '$s'];
    const cases = [
      levels(...names, '+'),
      fc.constantFrom([], ['#']),
      fc.boolean(),
      levels(...names),
    ] as const;
    await fc.assert(
      fc.property(...cases, (head, tail, isBare, topicLevels) => {
        const filter = isBare && tail.length > 0 ? '#' : [...head, ...tail].join('/');
        const topic = topicLevels.join('/');
        fc.pre(filter !== '' && topic !== '');
        return matchesBytes(filter, Buffer.from(topic)) === matches(filter, topic);
      }),
      { numRuns: 2_000 },
    );
  });
});
