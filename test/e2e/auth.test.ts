import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { setPassword } from '../../src/broker/auth/io/password-edit.js';
import { useBroker } from '../support/e2e/broker.js';
import { attempt, connackCode, connect, open, unique, VERSIONS } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

const directory = mkdtempSync(join(tmpdir(), 'shoalmq-auth-'));
const passwordFile = join(directory, 'passwords');
const aclFile = join(directory, 'acl');

const alice = { username: 'alice', password: 'wonderland' };
const bob = { username: 'bob', password: 'builder' };
const carol = { username: 'acme/carol', password: 'tenancy' };
const admin = { username: 'admin', password: 'anything' };

for (const { username, password } of [alice, bob, carol, admin])
  await setPassword(passwordFile, username, password, 'argon2');
writeFileSync(
  aclFile,
  [
    'topic read public/#',
    'user alice',
    'topic readwrite home/alice/#',
    'topic deny home/alice/secret/#',
    'topic write log/alice',
    'user bob',
    'topic read home/#',
    'topic read log/#',
    'user admin',
    'topic #',
    'user acme/carol',
    'topic #',
    'pattern readwrite device/%c/#',
    '',
  ].join('\n'),
);
afterAll(() => rmSync(directory, { recursive: true, force: true }));

const broker = useBroker({
  transports: ['tcp', 'ws'],
  set: { 'auth.passwordFile': passwordFile, 'auth.aclFile': aclFile },
});

describe('passwords', () => {
  it.each(VERSIONS)(
    'protocol level %i: the right one is accepted, and a wrong one is refused with a code (3.2.2)',
    async version => {
      await (await connect(broker, { version, ...alice })).ping();
      const refused = version === 5 ? [0x86, 0x87] : [4, 5];
      for (const wrong of [
        { username: 'alice', password: 'Wonderland' },
        { username: 'alice', password: '' },
        { username: 'mallory', password: 'wonderland' },
        { username: 'alice' },
        {},
      ]) {
        const client = await attempt(broker, { version, ...wrong });
        expect(refused).toContain(connackCode(client));
        expect(client.connack.sessionPresent).toBe(false);
        await client.expectClosed();
      }
    },
  );

  it('packets after a refused CONNECT are not processed [MQTT-3.1.4-6]', async () => {
    const watching = await connect(broker, admin);
    const topic = unique('t');
    await watching.subscribe(topic);
    const client = await open(broker);
    client.sendConnect({ username: 'admin', password: 'wrong' });
    client.post(topic, 'smuggled');
    await client.expect('connack', { returnCode: 4 }).catch(() => undefined);
    await client.ended();
    await watching.expectNoMore();
  });

  it('a refused CONNECT does not take the session of another over', async () => {
    const clientId = unique('c');
    const client = await connect(broker, { clientId, ...alice });
    await attempt(broker, { clientId, username: 'alice', password: 'wrong' });
    await client.ping();
  });

  it('are checked over WebSocket too', async () => {
    await connect(broker, { transport: 'ws', ...alice });
    expect(connackCode(await attempt(broker, { transport: 'ws' }))).not.toBe(0);
  });

  for (const [count, tier] of [
    [10, {}],
    [100, LONG],
  ] as const)
    it(`${count} clients that connect at once are all verified`, tier, async () => {
      const clients = await Promise.all(Array.from({ length: count }, () => connect(broker, bob)));
      await Promise.all(clients.map(client => client.ping()));
    });

  it('tenants do not see each other, though topics and client identifiers are the same', async () => {
    const clientId = unique('same');
    const topic = unique('t');
    const acme = await connect(broker, { clientId, ...carol });
    const plain = await connect(broker, { version: 5, clientId, ...admin });
    await acme.subscribe('#', { qos: 1 });
    await plain.subscribe('#', { qos: 1, rh: 2 });
    await plain.publish(topic, 'from default', { qos: 1, retain: true });
    await plain.receive({ payload: 'from default' });
    await acme.publish(topic, 'from acme', { qos: 1 });
    await acme.receive({ payload: 'from acme' });
    for (const client of [plain, acme]) {
      await client.unsubscribe('#');
      await client.expectNoMore();
    }
  });

  it('a changed password file takes effect without a restart', async () => {
    await setPassword(passwordFile, 'dave', 'first', 'argon2');
    await eventually(() => connect(broker, { username: 'dave', password: 'first' }));
  });
});

describe('access control', () => {
  it('a subscription that is not allowed gets 0x87, in 3.1.1 0x80, the rest of the packet is served', async () => {
    const v5 = await connect(broker, { version: 5, ...alice });
    expect(await v5.subscribe(['home/alice/x', 'home/bob/x', 'public/#', '#'])).toEqual(
      [0, 0x87, 0, 0x87].map((code, index) => (index === 2 ? expect.any(Number) : code)),
    );
    const v4 = await connect(broker, alice);
    expect(await v4.subscribe(['home/bob/x', 'home/alice/x'])).toEqual([0x80, 0]);
  });

  it('deny wins: a filter that reaches into it is refused', async () => {
    const client = await connect(broker, { version: 5, ...alice });
    expect(await client.subscribe(['home/alice/secret/x', 'home/alice/#'])).toEqual([0x87, 0x87]);
  });

  it.each([1, 2] as const)(
    'a publish that is not allowed at QoS %i is answered 0x87 and goes nowhere',
    async qos => {
      const watching = await connect(broker, { version: 5, ...admin });
      await watching.subscribe('home/#', { qos: 2 });
      const client = await connect(broker, { version: 5, ...alice });
      expect(await client.publish('home/bob/x', 'x', { qos })).toBe(0x87);
      expect(await client.publish('home/alice/secret/y', 'x', { qos })).toBe(0x87);
      expect(await client.publish('home/alice/x', 'fine', { qos })).toBeLessThan(0x80);
      await watching.receive({ payload: 'fine' });
      await watching.expectNoMore();
    },
  );

  it('a QoS 0 publish that is not allowed goes nowhere, in every version', async () => {
    const watching = await connect(broker, { version: 5, ...admin });
    await watching.subscribe(['home/#', 'log/#'], { qos: 2 });
    for (const version of VERSIONS) {
      const client = await connect(broker, { version, ...alice });
      client.post('home/bob/x', 'x');
      client.post('log/alice', 'fine');
      // The broker may close the connection of an MQTT 3 client instead of dropping its message.
      const isOpen = await client.ping().then(
        () => true,
        () => false,
      );
      if (isOpen) await watching.receive({ payload: 'fine' });
    }
    await watching.expectNoMore();
  });

  it('write without read: alice may log but not listen', async () => {
    const client = await connect(broker, { version: 5, ...alice });
    expect(await client.subscribe('log/alice')).toEqual([0x87]);
    expect(await client.publish('log/alice', 'x', { qos: 1 })).toBeLessThan(0x80);
  });

  it('a pattern can contain the client identifier', async () => {
    const clientId = unique('dev');
    const client = await connect(broker, { version: 5, clientId, ...bob });
    expect(await client.publish(`device/${clientId}/state`, 'x', { qos: 1 })).toBeLessThan(0x80);
    expect(await client.publish('device/other/state', 'x', { qos: 1 })).toBe(0x87);
  });

  it('a will on a topic that the client may not publish to goes nowhere', async () => {
    const watching = await connect(broker, { version: 5, ...admin });
    await watching.subscribe('home/#', { qos: 1 });
    const client = await attempt(broker, {
      ...alice,
      will: { topic: 'home/bob/will', payload: 'x', qos: 1 },
    });
    await client.hangUp();
    (
      await connect(broker, { ...alice, will: { topic: 'home/alice/will', payload: 'marker', qos: 1 } })
    ).drop();
    await watching.receive({ payload: 'marker' });
    await watching.expectNoMore();
  });

  it('a shared subscription is judged by its filter', async () => {
    const client = await connect(broker, { version: 5, ...alice });
    expect(await client.subscribe(['$share/g/home/alice/x', '$share/g/home/bob/x'])).toEqual([0, 0x87]);
  });
});

describe('auth.deniedWills: drop', () => {
  const lenient = useBroker({
    set: {
      'threads.mqtt': 1,
      'auth.passwordFile': passwordFile,
      'auth.aclFile': aclFile,
      'auth.deniedWills': 'drop',
    },
  });

  it('admits a client without its denied will, counts that, and keeps an allowed will', async () => {
    const reader = await connect(lenient, admin);
    await reader.subscribe('#', { qos: 1 });
    for (const clean of [true, false]) {
      const clientId = unique('plug');
      for (const topic of ['tele/LWT', '$SYS/reserved', 'log/alice']) {
        const will = { topic, payload: Buffer.from('gone'), qos: 1, retain: true };
        (await connect(lenient, { ...alice, version: 4, clientId, clean, will })).drop();
      }
      await reader.receive({ topic: 'log/alice' });
    }
    await reader.expectNoMore();
    expect(await lenient.metric('shoalmq_drops_total', /not_authorized/)).toBe(4);
  });
});
