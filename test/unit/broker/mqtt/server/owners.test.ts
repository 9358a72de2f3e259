/** Tests that a session belongs to the user who authenticated for it (src/common/contract/owner.ts). */
import { afterEach, describe, expect, it } from 'vitest';
import { sessionEndReporter } from '../../../../../src/admin/ops/events/session-events.js';
import { STORED_USERS } from '../../../../../src/broker/auth/auth.js';
import { ListenerAccess } from '../../../../../src/broker/mqtt/connection/listener-access.js';
import { shardResponder } from '../../../../../src/broker/mqtt/operator/responder.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { ownerOf, withList } from '../../../../../src/common/contract/owner.js';
import { ABANDONED_MS } from '../../../../../src/common/contract/shortages.js';
import { type Authenticator, acceptAll, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { Way } from '../../../../support/unit/broker/mqtt/two-nodes.js';

let broker: Broker;
afterEach(() => broker.close());

/** A user name is verified if a password comes with it. */
const authenticator: Authenticator = {
  ...acceptAll,
  authenticate: request =>
    request.password === undefined
      ? acceptAll.authenticate(request)
      : { kind: 'accept', tenant: 'default', user: request.userName! },
};

const ID_REFUSED = 0x85;
const STORED = { clean: false, expiry: 1000 } as const;
const FOR_EVER = { clean: false, expiry: 0xffff_ffff } as const;
const WILL = { topic: 'status', payload: Buffer.from('gone'), qos: 1, retain: true };
const as = (username: string, more: ConnectOptions = {}) => ({
  clientId: 'pump',
  username,
  password: 'secret',
  ...more,
});
const STRANGERS: readonly ConnectOptions[] = [
  as('bob'),
  as('bob', STORED),
  as('bob', { clean: true, expiry: 1000 }),
  as('bob', { clean: false, will: { ...WILL, payload: Buffer.from('forged') } }),
  { clientId: 'pump' },
  { clientId: 'pump', username: 'ann', ...STORED },
];

function begin(options: ConnectOptions): TestClient {
  const client = broker.socket(options.shard ?? 0);
  client.sendConnect(options);
  return client;
}

function expectRefused(options: ConnectOptions): void {
  const client = begin(options);
  broker.pump();
  client.take('connack', { reasonCode: ID_REFUSED });
  expect(client.closed).toBe(true);
}

/** Leaves a stored session of this user with one queued message. */
function leaveSession(options: ConnectOptions): void {
  const client = broker.connect({ ...STORED, ...options });
  client.subscribe('readings', { qos: 1 });
  client.disconnect();
  broker.connect().publish('readings', 'queued', { qos: 1 });
}

function expectSession(options: ConnectOptions): void {
  const client = broker.connect({ ...STORED, ...options });
  expect([client.connack.sessionPresent, client.receive()]).toEqual([true, ['queued']]);
}

describe.each([
  { by: 'the mqtt threads', isInCluster: false },
  { by: 'the session directory', isInCluster: true },
])('a client id, decided by $by,', ({ isInCluster }) => {
  // Only the first thread of the harness can be part of a cluster.
  const open = (options: BrokerOptions = {}) =>
    (broker = new Broker({
      authenticator,
      shards: 2,
      ...(isInCluster && { remote: new Way() }),
      ...options,
    }));

  it.each([
    ['a clean', {}],
    ['a persistent', STORED],
  ])('stays with the connection of %s session, whose will is not published', (_name, kind) => {
    open();
    const watcher = broker.connect();
    watcher.subscribe('status');
    const owner = broker.connect(as('ann', { ...kind, will: WILL }));
    owner.subscribe('commands');
    for (const shard of [0, 1]) for (const stranger of STRANGERS) expectRefused({ ...stranger, shard });
    watcher.publish('commands', 'start');
    expect([owner.receive(), watcher.receive()]).toEqual([['start'], []]);
  });

  it('stays with a stored session, which keeps its queue and its delayed will', () => {
    open();
    const watcher = broker.connect();
    watcher.subscribe('status');
    const will = { ...WILL, properties: { willDelayInterval: 5 } };
    const owner = broker.connect(as('ann', { ...STORED, will }));
    owner.subscribe('readings', { qos: 1 });
    owner.socket.cut();
    broker.pump();
    watcher.publish('readings', 'queued', { qos: 1 });
    for (const stranger of STRANGERS) expectRefused(stranger);
    expect(watcher.receive()).toEqual([]);
    broker.advance(7000);
    expect(watcher.receive()).toEqual(['gone']);
    expectSession(as('ann'));
  });

  it('passes to the next connection of the same user, also with another password', () => {
    open();
    const first = broker.connect(as('ann', STORED));
    const second = broker.connect(as('ann', { ...STORED, password: 'renewed', shard: 1 }));
    first.take('disconnect', { reasonCode: 0x8e });
    expect(second.connack.sessionPresent).toBe(true);
  });

  it('goes to its owner while another user waits for the store to refuse it', () => {
    open();
    leaveSession(as('ann'));
    broker.hold(broker.storePeer);
    const stranger = begin(as('bob'));
    broker.pump();
    const owner = begin(as('ann', { ...STORED, shard: 1 }));
    broker.pump();
    broker.release(broker.storePeer);
    broker.pump();
    owner.take('connack', { reasonCode: 0, sessionPresent: true });
    expect([owner.receive(), stranger.closed]).toEqual([['queued'], true]);
  });

  it('stays with an owner that waits for the store', () => {
    open();
    broker.hold(broker.storePeer);
    const owner = begin(as('ann', STORED));
    broker.pump();
    const stranger = begin(as('bob', { shard: 1 }));
    broker.pump();
    broker.release(broker.storePeer);
    broker.advance(200);
    owner.take('connack', { reasonCode: 0 });
    stranger.take('connack', { reasonCode: ID_REFUSED });
    expect(owner.closed).toBe(false);
  });

  it.each([
    [0, 0],
    [0, 1],
    [1, 0],
    [1, 1],
  ])(
    'stays with a clean owner that reconnects at thread %i just behind another user at thread %i',
    (own, other) => {
      open();
      broker.connect(as('ann'));
      const stranger = begin(as('bob', { shard: other }));
      const owner = begin(as('ann', { shard: own }));
      broker.pump();
      owner.take('connack', { reasonCode: 0 });
      broker.advance(200);
      expect([owner.closed, stranger.closed]).toEqual([false, true]);
    },
  );

  it('is free for a user who arrives while the session is still ending', () => {
    open();
    const owner = broker.connect(as('ann', STORED));
    broker.hold(broker.storePeer);
    owner.send({ cmd: 'disconnect', reasonCode: 0, properties: { sessionExpiryInterval: 0 } });
    broker.pump();
    const next = begin(as('bob', { shard: 1 }));
    broker.pump();
    broker.release(broker.storePeer);
    broker.advance(200);
    next.take('connack', { reasonCode: 0 });
  });

  it('leaves nothing of a client that gives up while the id is contested', () => {
    open();
    broker.hold(broker.storePeer);
    begin(as('ann', STORED));
    broker.pump();
    for (const options of [as('bob'), { clientId: 'pump' }]) {
      const stranger = begin(options);
      broker.pump();
      stranger.socket.cut();
    }
    broker.release(broker.storePeer);
    broker.advance(200);
    expect(broker.claims).toBe(1);
  });

  it('is free once its session has expired', () => {
    open();
    leaveSession(as('ann', { expiry: 5 }));
    broker.wallMs += 6000;
    expect(broker.connect(as('bob', STORED)).connack.sessionPresent).toBe(false);
  });

  describe('whose session is abandoned', () => {
    it.each([
      ['a clean', {}],
      ['a persistent', STORED],
      ['an MQTT 3', { version: 4, clean: false }],
    ] as const)('goes to another user with %s session, which is new', (_name, kind) => {
      open();
      leaveSession(as('ann', FOR_EVER));
      broker.serve(ABANDONED_MS - 60_000);
      expectRefused(as('bob', STORED));
      broker.wallMs += 60_000;
      const next = broker.connect(as('bob', kind));
      broker.connect().publish('readings', 'later', { qos: 1 });
      expect([next.connack.sessionPresent, next.receive()]).toEqual([false, []]);
      expect(broker.drops(DROP.SESSION_GONE)).toBe(1);
      expectRefused(as('ann', STORED));
    });

    it('is reported as replaced, with the messages that it had', () => {
      open();
      const events: unknown[] = [];
      const main = { report: (_: unknown, reported: unknown[]) => events.push(...reported) };
      broker.onSessionEnded = sessionEndReporter('node', () => 1, main as never);
      leaveSession(as('ann', FOR_EVER));
      broker.serve(ABANDONED_MS);
      broker.connect(as('bob', STORED));
      expect(events).toMatchObject([
        { event: 'session_ended', clientid: 'pump', reason: 'replaced', queued_messages: 1 },
      ]);
    });

    it('goes to no client without a verified name, and its owner still resumes it', () => {
      open();
      leaveSession(as('ann', FOR_EVER));
      broker.serve(2 * ABANDONED_MS);
      expectRefused({ clientId: 'pump' });
      expectRefused({ clientId: 'pump', username: 'bob', ...STORED });
      expectSession(as('ann'));
    });

    it('is protected again once its owner has returned, however long that connection lasts', () => {
      open();
      leaveSession(as('ann', FOR_EVER));
      broker.serve(ABANDONED_MS);
      const owner = broker.connect(as('ann', FOR_EVER));
      broker.serve(ABANDONED_MS);
      expectRefused(as('bob'));
      owner.disconnect();
      expectRefused(as('bob'));
    });

    it('keeps that session if the other user gives up while it waits for the store', () => {
      open();
      leaveSession(as('ann', FOR_EVER));
      broker.serve(ABANDONED_MS);
      broker.hold(broker.storePeer);
      const stranger = begin(as('bob'));
      broker.pump();
      stranger.socket.cut();
      broker.pump();
      broker.release(broker.storePeer);
      broker.pump();
      expectSession(as('ann'));
    });
  });

  it('belongs to no unverified name, and then to the first user who resumes its session', () => {
    open();
    leaveSession({ clientId: 'pump', username: 'first' });
    const second = broker.connect({ clientId: 'pump', username: 'second', ...STORED });
    broker.connect(as('ann', STORED)).disconnect();
    expect(second.closed).toBe(true);
    expectRefused(as('bob'));
  });

  it('goes to the user of the same name, who keeps it', () => {
    open();
    leaveSession(as('bob'));
    const squatter = broker.connect(as('bob', STORED));
    expectSession(as('pump'));
    expect(squatter.closed).toBe(true);
    expectRefused(as('bob', STORED));
    expectRefused({ clientId: 'pump', username: 'pump' });
  });

  it('goes to any user with features.takeoverByOtherUsers, and then belongs to nobody', () => {
    open();
    leaveSession(as('token-1'));
    Object.assign(broker.options, { features: { takeoverByOtherUsers: true } });
    broker = broker.crashed();
    const second = broker.connect(as('token-2', STORED));
    broker.connect(as('token-3', STORED));
    expect(second.closed).toBe(true);
    Object.assign(broker.options, { features: {} });
    broker = broker.crashed();
    expectSession(as('token-4'));
  });

  it('keeps its owner through a crash, without storing the name', () => {
    open();
    leaveSession(as('secret-token'));
    broker = broker.crashed();
    expectRefused(as('bob'));
    let stored = '';
    broker.engine.scan(Uint8Array.of(0), Uint8Array.of(0xff), (_key, value) => {
      stored += Buffer.from(value).toString('latin1');
      return true;
    });
    expect([stored.includes('queued'), stored.includes('secret-token')]).toEqual([true, false]);
  });

  describe('that an operator passes to another user', () => {
    function pass(from: string | undefined, to: string, ...clientIds: string[]) {
      const outcome = shardResponder(broker.shards[0]!).passSessions({
        tenant: 'default',
        from,
        to,
        clientIds,
      });
      broker.pump();
      return outcome;
    }

    it('keeps its queue, also through a crash and at any age, and is refused to its old user', async () => {
      open();
      leaveSession(as('ann', FOR_EVER));
      broker.connect(as('carl', { ...STORED, clientId: 'valve' })).disconnect();
      expect(await pass('ann', 'bob', 'pump', 'valve', 'unknown')).toEqual({ kind: 'ok', value: 1 });
      broker = broker.crashed();
      expectRefused(as('ann', STORED));
      expectRefused(as('bob', { clientId: 'valve' }));
      broker.serve(ABANDONED_MS);
      expectSession(as('bob'));
    });

    it('keeps its connection until the new user takes over', async () => {
      open();
      const old = broker.connect(as('ann', STORED));
      old.subscribe('readings', { qos: 1 });
      await pass(undefined, 'bob', 'pump');
      broker.connect().publish('readings', 'live', { qos: 1 });
      expect(old.receive()).toEqual(['live']);
      const next = broker.connect(as('bob', { ...STORED, shard: 1 }));
      expect([next.connack.sessionPresent, old.closed]).toEqual([true, true]);
    });

    it('keeps the time at which it expires', async () => {
      open();
      leaveSession(as('ann', { expiry: 10 }));
      broker.wallMs += 8000;
      await pass('ann', 'bob', 'pump');
      broker.wallMs += 3000;
      expect(broker.connect(as('bob', STORED)).connack.sessionPresent).toBe(false);
    });
  });

  describe('of an anonymous client of a local listener', () => {
    const LOCAL = { clientId: 'pump' };
    /** Only the first thread has the local listener. */
    const ELSEWHERE = { shard: 1 };

    function openWithLocalListener(): void {
      open();
      const shard = broker.shards[0]!;
      const access = Object.assign(new ListenerAccess('local', { authenticator, authorizer: permitAll }), {
        isLocal: true,
      });
      Object.assign(shard, { accept: shard.server.acceptorOf(access) });
    }

    it('is refused to the users of other listeners, connected or not', () => {
      openWithLocalListener();
      const backend = broker.connect(LOCAL);
      expectRefused(as('tracker', ELSEWHERE));
      backend.disconnect();
      leaveSession(LOCAL);
      for (const kind of [{}, STORED]) expectRefused(as('tracker', { ...kind, ...ELSEWHERE }));
      expectSession(LOCAL);
    });

    it('passes to a user of that listener, to anonymous clients, and to anybody once it is abandoned', () => {
      openWithLocalListener();
      leaveSession({ ...LOCAL, ...FOR_EVER });
      broker.serve(ABANDONED_MS);
      broker.connect(as('tracker', ELSEWHERE)).disconnect();
      leaveSession(LOCAL);
      expect(broker.connect({ clientId: 'pump', ...STORED, ...ELSEWHERE }).connack.sessionPresent).toBe(true);
      broker.connect(LOCAL).disconnect();
      leaveSession(LOCAL);
      expectSession(as('backend'));
    });
  });

  describe('whose owner is in a password file that gets another path', () => {
    const listOf = (...names: string[]) => ({ version: 0, logins: new Map(names.map(name => [name, true])) });

    it.each([
      ['is free if the file lacks that user', { moved: ['bob'], place: ['bob'] }, true],
      ['stays if the file has that user', { moved: ['ann', 'bob'], place: ['ann', 'bob'] }, false],
      ['stays if another list has that user', { moved: ['bob'], place: ['bob'], other: ['ann'] }, false],
      ['stays if the node has no file in that place', { other: ['bob'] }, false],
    ])('%s', (_name, later, isFree) => {
      open();
      const { owners } = broker.shards[0]!.sessions;
      const file = listOf('ann', 'bob');
      owners.lists = () => new Map(Object.entries({ path: file, place: file }));
      leaveSession(as('ann'));
      const lists = new Map(Object.entries(later).map(([name, users]) => [name, listOf(...users)]));
      owners.lists = () => lists;
      (isFree ? expectSession : expectRefused)(as('bob', STORED));
    });
  });

  describe('whose owner is a stored user', () => {
    function openWithUsers(...names: string[]) {
      open();
      const users = { version: 0, logins: new Map(names.map(name => [name, true])) };
      const { owners } = broker.shards[0]!.sessions;
      owners.lists = () => new Map([[STORED_USERS, users]]);
      return { users, owners };
    }

    it.each(['ann', 'pump'])('is free once the user %s is known to be deleted', name => {
      const { users, owners } = openWithUsers(name, `acme/${name}`, 'bob');
      leaveSession(as(name));
      expectRefused(as('bob', STORED));
      users.logins.delete(name);
      users.version++;
      owners.areStoredUsersCurrent = () => false;
      expectRefused(as('bob', STORED));
      owners.areStoredUsersCurrent = () => true;
      expectSession(as('bob'));
      expectRefused(as('carl'));
    });

    it('passes with its queue if that user is deleted, also when the session is abandoned', () => {
      const { users } = openWithUsers('ann', 'bob');
      leaveSession(as('ann', FOR_EVER));
      users.logins.delete('ann');
      users.version++;
      broker.serve(ABANDONED_MS);
      expectSession(as('bob'));
    });

    it("is not confused with a token's user whose name equals that user's whole login", () => {
      const { users, owners } = openWithUsers('acme/ann', 'bob');
      leaveSession(as('acme/ann'));
      expectRefused(as('bob', STORED));
      // Release 0.12.0 has stored such an owner with the list.
      const stored = withList(ownerOf('acme/ann', 'pump'), STORED_USERS);
      expect(owners.isDeleted(stored, { tenant: 'default', clientId: 'pump' })).toBe(false);
      users.logins.delete('acme/ann');
      users.version++;
      expectRefused(as('bob', STORED));
    });

    it('is refused with the name of that user, but of no other', () => {
      openWithUsers('ann');
      leaveSession(as('ann'));
      leaveSession(as('secret-token', { clientId: 'valve' }));
      expectRefused(as('bob'));
      expectRefused(as('bob', { clientId: 'valve' }));
      const [group] = broker.shards[0]!.io.clientLog.recent.read({ seesAllTenants: true }, 'a', 0);
      expect(group!.cause).toBe('the client id belongs to another user');
      expect(group!.clients.map(({ clientId, detail }) => [clientId, detail])).toEqual([
        ['valve', undefined],
        ['pump', 'its owner is the user "ann"'],
      ]);
    });
  });
});
