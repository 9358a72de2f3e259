import { readFileSync } from 'node:fs';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { mergeRefusals } from '../../../../../src/admin/ops/refusals/merge.js';
import { remedyOf } from '../../../../../src/admin/ops/refusals/remedies.js';
import { configLeaves } from '../../../../../src/broker/config/keys.js';
import {
  REFUSAL_BYTES_MAX,
  RecentRefusals,
} from '../../../../../src/broker/mqtt/connection/recent-refusals.js';
import type { RefusalFilter } from '../../../../../src/common/clients/refusals.js';
import { acceptLogin } from '../../../../../src/common/plugin/login-name.js';
import { acceptAll, permitAll, refuse } from '../../../../../src/common/plugin/plugin.js';
import { refusalsText } from '../../../../../src/program/cli/tables/refusals.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const ALL = { seesAllTenants: true };
const TOKEN = 'eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.c2lnbmF0dXJl';

function started(options: BrokerOptions = {}) {
  const isOpen = (_: unknown, topic: string) => !topic.startsWith('closed');
  const explain = vi.fn(() => 'rule 7 applies');
  const broker = new Broker({
    shards: 2,
    authenticator: {
      ...acceptAll,
      authenticate: ({ userName = 'ann', password }) =>
        password ? refuse(0x86, 'bad user name or password') : acceptLogin(userName),
    },
    authorizer: { ...permitAll, mayPublish: isOpen, maySubscribe: isOpen, explain },
    ...options,
  });
  onTestFinished(() => broker.close());
  const list = (filter: RefusalFilter = ALL) =>
    mergeRefusals(
      broker.shards.flatMap(({ sessions }) => sessions.io.clientLog.recent.read(filter, 'a', broker.wallMs)),
    ).map(group => ({ ...group, remedy: remedyOf(group) }));
  const failLogin = (clientId: string, username: string, shard = 0) => {
    broker.socket(shard).sendConnect({ clientId, username, password: 'hunter2' });
    broker.pump();
  };
  return { broker, list, failLogin, explain };
}

describe('a broker', () => {
  const cases: [string, number, RegExp, string | undefined, (client: TestClient) => unknown][] = [
    ['message', 0x87, /Allow its user to publish/, 'closed', client => client.sendPublish('closed', '')],
    ['message', 0x90, /topicLevelsMax/, 'a/b/c/d', client => client.sendPublish('a/b/c/d', '')],
    ['message', 0x95, /packetBytesMax/, undefined, client => client.sendPublish('a', 'x'.repeat(2_000))],
    ['message', 0x9b, /qosMax/, undefined, client => client.sendPublish('a', '', { qos: 2 })],
    [
      'message',
      0x97,
      /retainedMessagesMax/,
      'b',
      client => ['a', 'b'].map(topic => client.publish(topic, 'x', { qos: 1, retain: true })),
    ],
    ['subscription', 0x87, /whole filter/, 'closed/#', client => client.subscribe(['a', 'closed/#'])],
    ['subscription', 0x8f, /Correct the filter/, 'a/b/c/d', client => client.subscribe('a/b/c/d')],
    ['subscription', 0x97, /subscriptionsPerSessionMax/, 'c', client => client.subscribe(['a', 'b', 'c'])],
  ];
  describe.each([4, 5] as const)('with MQTT version %i', version => {
    it.each(cases)('lists a %s that it refuses with %i once', (kind, reasonCode, remedy, topic, act) => {
      const limits = {
        topicLevelsMax: 3,
        packetBytesMax: 1_024,
        qosMax: 1,
        retainedMessagesMax: 1,
        subscriptionsPerSessionMax: 2,
      };
      const { broker, list } = started({ limits });
      act(broker.connect({ version, clientId: 'lamp' }));
      broker.pump();
      const clients = [{ clientId: 'lamp', user: 'ann', topic, count: 1 }];
      expect(list()).toMatchObject([
        { kind, tenant: 'default', reasonCode, count: 1, remedy: expect.stringMatching(remedy), clients },
      ]);
    });
  });

  it('lists nothing for accepted work, a takeover or a silent client', () => {
    const { broker, list } = started();
    broker.connect({ clientId: 'lamp' }).subscribe('a');
    const client = broker.connect({ clientId: 'lamp', keepalive: 1 });
    client.publish('a', '', { qos: 1 });
    broker.advance(5_000);
    expect([client.closed, list()]).toEqual([true, []]);
  });

  it('adds up its threads, also for clients without an id, and forgets a cause after a day', () => {
    const { broker, list, failLogin } = started();
    const firstAtMs = broker.wallMs;
    failLogin('', 'bob');
    broker.advance(100);
    for (const shard of [0, 1, 1]) failLogin('lamp', 'Ann', shard);
    const clients = [
      { clientId: 'lamp', count: 3 },
      { user: 'bob', count: 1 },
    ];
    expect(list()).toMatchObject([
      { kind: 'connection', count: 4, firstAtMs, lastAtMs: firstAtMs + 100, clients },
    ]);
    expect(list({ ...ALL, contains: 'aNN' })).toMatchObject([{ count: 3, clients: [clients[0]] }]);
    expect(list({ ...ALL, kind: 'message' })).toEqual([]);
    broker.monotonicMs += 86_400_000;
    expect(list()).toEqual([]);
  });

  it('counts every denied message of a flood, but does not ask for the rule of each', () => {
    const { broker, list, explain } = started();
    const client = broker.connect();
    for (let at = 0; at < 500; at++) client.sendPublish(`closed/${at}`, '');
    broker.pump();
    expect(list()).toMatchObject([{ count: 500, clients: [{ count: 500, detail: 'rule 7 applies' }] }]);
    expect(explain.mock.calls.length).toBeLessThan(20);
  });

  it('shows a tenant neither other tenants nor the clients that only claim its name', () => {
    const { broker, list, failLogin } = started();
    for (const username of ['acme/ann', 'other/bob']) broker.connect({ username }).subscribe('closed');
    failLogin('lamp', 'acme/cy');
    const users = (filter: RefusalFilter) =>
      list(filter)
        .map(({ clients }) => clients[0].user)
        .sort();
    expect(users({ tenant: 'acme', seesAllTenants: false })).toEqual(['ann']);
    expect(users({ tenant: 'acme', seesAllTenants: true })).toEqual(['acme/cy', 'ann']);
    expect(users(ALL)).toEqual(['acme/cy', 'ann', 'bob']);
  });

  it('keeps no password, token or payload, and prints no control character', () => {
    const { broker, list, failLogin } = started();
    failLogin('lamp', `Bearer ${TOKEN}`);
    failLogin(TOKEN, 'a\u202eb');
    broker.connect().publish('closed', 'hunter2', { qos: 1 });
    const last = broker.shards[0].server.disconnects.last({ tenant: 'default', clientId: 'lamp' }, true);
    expect(last?.user).toBe('(a token)');
    expect(JSON.stringify(list())).not.toMatch(/hunter2|eyJ/);
    expect(refusalsText({ items: list(), missing: ['b'] })).toMatch(/\(a token\) +a\?b.*incomplete/s);
  });
});

describe('the memory of refusals', () => {
  const cause = (tenant: string, text: string) => ({ kind: 'connection', tenant, cause: text }) as const;
  const client = (clientId: string) => ({ clientId, user: '', address: '10.0.0.1', listener: 'tcp' });
  const long = (at: number) => `${at}`.padEnd(10_000, 'x');

  it.each([
    ['clients', () => cause('quiet', 'a flood')],
    ['causes', (at: number) => cause('loud', long(at))],
    ['tenants', (at: number) => cause(`loud-${at}`, 'a flood')],
  ])('stays bounded under a flood of %s, which hides no quiet client', (_, causeOf) => {
    const recent = new RecentRefusals(() => 0);
    recent.add(cause('quiet', 'rare'), client('lamp'));
    for (let at = 0; at < 2_000; at++) recent.add(causeOf(at), client(long(at)), long(at), () => long(at));
    expect(2 * JSON.stringify(recent.read(ALL, 'a', 0)).length).toBeLessThan(REFUSAL_BYTES_MAX);
    expect(recent.read({ ...ALL, contains: 'lamp' }, 'a', 0)).toMatchObject([{ cause: 'rare' }]);
  });

  it('lists a device beside one that keeps changing its client id', () => {
    const recent = new RecentRefusals(() => 0);
    recent.add(cause('acme', 'wrong'), { ...client('lamp'), address: '10.0.0.2' });
    for (let at = 0; at < 200; at++) recent.add(cause('acme', 'wrong'), client(`${at}`));
    expect(mergeRefusals(recent.read(ALL, 'a', 0))[0].clients.at(-1)!.clientId).toBe('lamp');
  });

  it('still counts the clients that it has forgotten', () => {
    const recent = new RecentRefusals(() => 0);
    for (let at = 1; at <= 1_000; at++) recent.add(cause('acme', 'a flood'), client(`${at}`));
    const [{ count, clients }] = mergeRefusals(recent.read(ALL, 'a', 0));
    expect([count, clients.length, clients[0].clientId]).toEqual([1_000, 10, '1000']);
  });
});

it('the remedies name only keys that exist', () => {
  const keys = readFileSync('src/admin/ops/refusals/remedies.ts', 'utf8').match(/\b(limits|auth)\.\w+/g)!;
  expect(keys.filter(key => !configLeaves().has(key))).toEqual([]);
});

it('a forbidden packet points to the transport only before the login', () => {
  const { broker, list } = started();
  broker.connect({ version: 4 }).socket.send(Buffer.from([0x32, 5, 0, 1, 0x61, 0, 0]));
  broker.socket().socket.send(Buffer.from('GET / HTTP/1.1\r\n\r\n'));
  broker.pump();
  const remedies = Object.fromEntries(list().map(({ tenant = 'stranger', remedy }) => [tenant, remedy]));
  expect(remedies).toEqual({
    default: expect.stringContaining('update its MQTT library'),
    stranger: expect.stringContaining('TLS or WebSocket'),
  });
});
