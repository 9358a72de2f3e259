/** Logins and rules from a real PostgreSQL, with the tables and the configurations that the manual prints. */
import { createHash, pbkdf2Sync } from 'node:crypto';
import { connect, type Socket } from 'node:net';
import { hashSync } from '@node-rs/argon2';
import { generate } from 'mqtt-packet';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { parse } from 'yaml';
import { openAuth } from '../../../src/broker/auth/io/open-auth.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, runCli } from '../../support/e2e/broker.js';
import { makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { sleep } from '../../support/e2e/client/client.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';
import { blocks } from '../../support/markdown.js';
import { $, configWith, fileWith, startRig } from '../../support/unit/broker/auth/chain/rig.js';

const PAGE = 'docs/authentication.md';
const USER = $('username');
/** EMQX's manual has this hash for the password `secret` and the salt `salt`. */
const EMQX_HASH = 'f84fa2149dbb62ed4e0cf1f550d2949b33a6513d3a7707e08502511c79ccb0ee';
/** mosquitto-go-auth has made this hash of `testpw`. */
const GO_AUTH_HASH =
  'PBKDF2$sha512$100000$os24lcPr9cJt2QDVWssblQ==$BK1BQ2wbwU1zNxv3Ml3wLuu5//hPop3/LvaPYjjCwdBvnpwusnukJPpcXQzyyjOlZdieXTx6sXAcX4WnZRZZnw==';

describe.skipIf(lacksPostgres())('PostgreSQL', () => {
  let certificates: ReturnType<typeof makeCertificates>;
  let postgres: Postgres;
  const printed = (table: string) => {
    const text = blocks(PAGE, 'yaml').find(block => block.includes(table))!;
    return parse(text.replaceAll(':5432', `:${postgres.port}`)).auth;
  };
  const source = (query: string, keys = {}) => ({
    kind: 'postgres',
    url: postgres.settings('').url,
    query,
    ...keys,
  });
  /** Admits every user with the password `pw`. */
  const anybody = (rest = '', keys = {}) =>
    source(`select 'pw' as password_hash, ${USER} as username ${rest}`, { hash: 'plain', ...keys });
  const addUser = (name: string, isSuperuser = false) =>
    postgres.query("insert into mqtt_user values (default, $1, $2, 'salt', $3)", [
      name,
      EMQX_HASH,
      isSuperuser,
    ]);
  const addRule = (name: string, rule: string, qos?: number, retain?: number) =>
    postgres.query('insert into mqtt_acl values (default, $1, $2, $3, $4, $5, $6)', [
      name,
      ...rule.split(' '),
      qos,
      retain,
    ]);
  const backends = (name: string) =>
    postgres.query('select pid from pg_stat_activity where application_name = $1', [name]);
  const named = (name: string) => ({ url: `${postgres.settings('').url}?application_name=${name}` });

  beforeAll(async () => {
    postgres = new Postgres((certificates = makeCertificates()));
    await postgres.start();
    for (const tables of blocks(PAGE, 'sql')) await postgres.query(tables);
  });
  afterAll(async () => {
    await postgres.remove();
    removeCertificates(certificates);
  });

  describe('as a source', SMOKE, () => {
    it("serves EMQX's tables", async () => {
      await addUser('ann');
      await addUser('root', true);
      await addRule('ann', 'deny all home/safe');
      await addRule('ann', 'deny publish home/#', undefined, 1);
      await addRule('ann', 'allow all home/#');
      await addRule('ann', `allow publish own/${$('clientid')}`, 1);
      await addRule('ann', 'allow publish fast', 0);
      const rig = await startRig(printed('mqtt_user'));
      for (const [user, password] of [['ann', 'wrong'], ['ann', EMQX_HASH], ['ann'], ['nobody', 'secret']])
        expect((await rig.login(user, password)).code).toBe(0x86);
      expect((await rig.login()).code).toBe(0x87);
      const ann = await rig.login('ann', 'secret', { clientId: 'lamp' });
      expect([await rig.subscribe(ann, 'home/#'), await rig.subscribe(ann, 'home/door')]).toEqual([
        false,
        true,
      ]);
      const topics = { 'home/a': true, 'own/lamp': true, 'own/fan': false, fast: false, 'home/safe': false };
      for (const [topic, isAllowed] of Object.entries(topics))
        expect(await rig.publish(ann, topic), topic).toBe(isAllowed);
      expect(JSON.stringify(rig.lastLine())).toContain('deny all home/safe');
      expect(await rig.publish(ann, 'home/a', { retain: true })).toBe(false);
      expect(await rig.publish(await rig.login('ann', 'secret', { clientId: 'fan' }), 'own/lamp')).toBe(
        false,
      );
      await rig.publish(await rig.login('root', 'secret'), 'home/door');
      expect(ann.payloads()).toEqual(['home/door']);
    });

    it("serves mosquitto-go-auth's tables", async () => {
      await postgres.query("insert into test_user values (1, 'bob', $1, false), (2, 'root', $1, true)", [
        GO_AUTH_HASH,
      ]);
      await postgres.query(
        "insert into test_acl values (1, 1, 'in/#', 1), (2, 1, 'out/+', 2), (3, 1, '%u/%c', 3), (4, 1, '#', 4)",
      );
      const rig = await startRig(printed('test_user'));
      expect((await rig.login('bob', 'wrong')).code).toBe(0x86);
      const bob = await rig.login('bob', 'testpw', { clientId: 'lamp' });
      const topics = {
        'in/a': [false, true],
        'out/a': [true, false],
        'bob/lamp': [true, true],
        'bob/fan': [false, false],
      };
      for (const [topic, rights] of Object.entries(topics))
        expect([await rig.publish(bob, topic), await rig.subscribe(bob, topic)], topic).toEqual(rights);
      expect(await rig.publish(await rig.login('bob', 'testpw', { clientId: '+' }), 'bob/lamp')).toBe(false);
      expect(await rig.subscribe(await rig.login('root', 'testpw'), '#')).toBe(true);
    });

    it.each(["' or '1'='1", "x'; drop table mqtt_user; --", '\\\'"$1$&', $('clientid'), '<b>ü😀%'])(
      'takes %s as text',
      async text => {
        const rig = await startRig(printed('mqtt_user'));
        expect((await rig.login(text, 'secret')).code).toBe(0x86);
        await addUser(text);
        await addRule(text, `allow all own/${$('clientid')}`);
        const client = await rig.login(text, 'secret', { clientId: text });
        expect([await rig.publish(client, `own/${text}`), await rig.publish(client, 'home/a')]).toEqual([
          true,
          false,
        ]);
      },
    );

    const derived = pbkdf2Sync('imported', 'salt', 10, 64, 'sha512');
    it.each([
      ['bcrypt', '$2b$04$qD0uwMG1L4Yee2sehHRHje91zsPgkKKFC.AXySTA9EKwerg61Tp/y', {}],
      ['argon2id', hashSync('imported', { memoryCost: 64 }), {}],
      ["mosquitto's hash", `$7$10$${btoa('salt')}$${derived.toString('base64')}`, {}],
      [
        'PBKDF2 as a PHC string',
        `$pbkdf2-sha512$i=10,l=64$c2FsdA$${derived.toString('base64').slice(0, -2)}`,
        {},
      ],
      ['PBKDF2', derived.toString('hex'), { hash: 'pbkdf2-sha512', iterations: 10 }],
      [
        'MD5',
        createHash('md5').update('saltimported').digest('hex').toUpperCase(),
        { hash: 'md5', salt: 'prefix' },
      ],
      ['a plain password', 'imported', { hash: 'plain', salt: 'disable' }],
    ])('reads %s', async (_, hash, keys) => {
      const rig = await startRig({
        login: [source(`select '${hash}' as password_hash, 'salt'::bytea as salt`, keys)],
      });
      expect([(await rig.login('a', 'imported')).code, (await rig.login('a', 'other')).code]).toEqual([
        0, 0x86,
      ]);
    });

    it.each([
      ['where false', 0, ''],
      [', null as expire_at', 0, ''],
      [", 'other' as password_hash", 0x86, 'the password is wrong'],
      [', null as password_hash', 0x86, 'hash is missing'],
      [', null as tenant', 0x86, 'tenant is not a name'],
      [', to_timestamp(1) as expire_at', 0x86, 'not a time in the future'],
      ['from generate_series(1, 2)', 0x86, '2 rows'],
      ['from generate_series(1, 100000)', 0x88, 'more than 262144 bytes'],
      ['from missing', 0x88, 'does not exist'],
      [", 'hunter2'::int", 0x88, '22P02'],
    ])('with "%s" and a source behind it answers %i', async (rest, code, line) => {
      const rig = await startRig({ login: [anybody(rest), anybody()] });
      expect((await rig.login('ann', 'pw')).code).toBe(code);
      expect(JSON.stringify(rig.broker.log)).toContain(line);
      expect(JSON.stringify(rig.broker.log)).not.toContain('hunter2');
    });

    it('reads padded columns without their blanks, and gives a padded name to its user', async () => {
      const user = "select 'pw'::char(9) as password_hash, 'acme'::char(9) as tenant";
      const rules = "values ('deny'::char(9), 'all'::char(9), 'safe'::char(9)), ('allow', 'all', '#')";
      const rig = await startRig({
        login: [
          source(`${user} where 'ann'::char(9) = ${USER} or 'bob '::text = ${USER}`, { hash: 'plain' }),
        ],
        rights: [source(`select * from (${rules}) as rule (permission, action, topic)`)],
      });
      for (const [userName, user] of Object.entries({ ann: 'ann', 'ann  ': 'ann', 'bob ': 'bob ' }))
        expect(
          await rig.auth.authenticator.authenticate({ userName, password: Buffer.from('pw') } as never),
        ).toMatchObject({ tenant: 'acme', user });
      const ann = await rig.login('ann', 'pw');
      expect([await rig.publish(ann, 'safe'), await rig.publish(ann, 'hall')]).toEqual([false, true]);
    });

    it('is probed without running its query', async () => {
      await postgres.query("create user guest password 'guest'");
      for (const [login, reason] of [
        [anybody(', pg_sleep(3600)'), /^$/],
        [anybody('from missing'), /does not exist/],
        [source('select 1 as hash'), /no column password_hash/],
        [
          anybody('from mqtt_user', { username: 'guest', password: 'guest', caFile: certificates.caFile }),
          /permission denied/,
        ],
      ] as const) {
        const [{ server }] = (await startRig({ login: [login] })).auth.servers.values();
        expect((await server.probe())?.reason ?? '').toMatch(reason);
      }
    });

    it('is probed within connectionsMax, and logs out', async () => {
      await postgres.query("create user single password 'single' connection limit 1");
      await postgres.query('create database probed');
      const url = postgres.settings('').url.replace(/iot$/, 'probed');
      const keys = { url, username: 'single', password: 'single', caFile: certificates.caFile };
      const rig = await startRig({ login: [anybody('', { ...keys, connectionsMax: 1 })] });
      const [{ server }] = rig.auth.servers.values();
      expect((await rig.login('ann', 'pw')).code).toBe(0);
      const [failure, { code }] = await Promise.all([server.probe(), rig.login('bob', 'pw')]);
      expect([failure, code]).toEqual([undefined, 0]);
      const abandoned = "select 1 from pg_stat_database where datname = 'probed' and sessions_abandoned > 0";
      expect(await postgres.query(abandoned)).toEqual([]);
    });

    it('does not fail because of a name that its column cannot hold', async () => {
      const rig = await startRig({ login: [anybody(`where ${$('clientid')}::uuid is not null`)] });
      const [{ server }] = rig.auth.servers.values();
      for (const user of ['admin', 'root', 'test']) expect((await rig.login(user, 'pw')).code).toBe(0x88);
      expect(server.takeOutcomes()).toEqual({ answered: 3, failed: 0 });
    });

    it('takes the tenant from a column, and trusts no name that the query has not seen', async () => {
      const rig = await startRig({
        login: [source("select 'pw' as password_hash, 'acme' as tenant", { hash: 'plain' })],
        rights: [source(`select unnest(array['t/${$('tenant')}', 'u/${USER}']) as topic`)],
      });
      const client = await rig.login('root', 'pw');
      expect([await rig.publish(client, 't/acme'), await rig.publish(client, 'u/root')]).toEqual([
        true,
        false,
      ]);
    });

    it.each([
      "select 'Deny' as permission, 'all' as action, '#' as topic",
      "select 0 as allow, '#' as topic",
    ])('allows nothing after %s', async query => {
      const rig = await startRig({ rights: [source(query), source("select '#' as topic")] });
      expect(await rig.publish(await rig.login('ann', 'pw'), 'a')).toBe(false);
    });

    it('hashes the password of an unknown user too, and keeps its clients at a new password of its own', async () => {
      const check = vi.fn(() => true);
      const config = (password: string) =>
        configWith({ login: [anybody(`where ${USER} = 'ann'`, { password })] });
      const env = { clock: { wallMs: () => 0, monotonicMs: () => 0 }, log: { warn: vi.fn() } } as never;
      const auth = await openAuth(config('old'), env, check);
      const reloaded = await auth.reopen(config('new'));
      onTestFinished(() => auth.close().then(reloaded.close));
      for (const [userName, kind] of [
        ['ann', 'accept'],
        ['nobody', 'refuse'],
      ])
        expect(
          await auth.authenticator.authenticate({ userName, password: Buffer.from('pw') } as never),
        ).toMatchObject({ kind });
      expect(check).toHaveBeenCalledTimes(2);
      expect(reloaded.logins).toEqual(auth.logins);
    });

    it('logs in with a password over TLS, and checks the certificate', async () => {
      await postgres.query("create user reader password 'hunter2'");
      const { caFile } = certificates;
      for (const [keys, code] of [
        [{ caFile, password: 'hunter2' }, 0],
        [{ caFile, passwordFile: fileWith('hunter2\n') }, 0],
        [{ caFile, password: 'hunter22' }, 0x88],
        [{ caFile, password: 'hunter2', serverName: 'other' }, 0x88],
      ] as const) {
        const rig = await startRig({ login: [anybody('', { username: 'reader', ...keys })] });
        expect((await rig.login('ann', 'pw')).code).toBe(code);
        expect(JSON.stringify(rig.broker.log)).not.toContain('hunter2');
      }
    });

    it('is printed without its password', async () => {
      const login = [
        anybody('', { url: `postgres://a:hunter2@127.0.0.1:${postgres.port}/iot`, password: 'hunter2' }),
      ];
      const { stdout } = await runCli(['check-config', '--set', `auth.login=${JSON.stringify(login)}`]);
      expect(stdout).toContain('password_hash');
      expect(stdout).not.toContain('hunter2');
    });

    it('cancels a query that does not end in time', async () => {
      const rig = await startRig({
        login: [anybody(`, pg_sleep(${USER}::int)`, { ...named('slow'), timeoutMs: 300, connectionsMax: 1 })],
      });
      await eventually(async () => expect((await rig.login('0', 'pw')).code).toBe(0));
      for (const { code } of await Promise.all(['3601', '3602', '3603'].map(user => rig.login(user, 'pw'))))
        expect(code).toBe(0x88);
      await eventually(async () => expect(await backends('slow')).toEqual([]));
    });

    it('keeps to its connections, replaces those that the server has closed, and closes them', async () => {
      const rig = await startRig({ login: [anybody('', named('pool'))] });
      await Promise.all(Array.from({ length: 20 }, (_, at) => rig.login(`user-${at}`, 'pw')));
      expect(await backends('pool')).toHaveLength(4);
      for (const { pid } of await backends('pool'))
        await postgres.query('select pg_terminate_backend($1)', [pid]);
      expect((await rig.login('ann', 'pw')).code).toBe(0);
      await rig.auth.close();
      await eventually(async () => expect(await backends('pool')).toEqual([]));
    });

    it('answers from its cache in an outage, then refuses, and recovers', async () => {
      const rig = await startRig({
        login: [anybody('', { cacheSeconds: 5 })],
        rights: [source("select '#' as topic", { cacheSeconds: 5 })],
      });
      const ann = await rig.login('ann', 'pw');
      const outcomes = async () => [
        (await rig.login('ann', 'pw')).code,
        (await rig.login('ann', 'wrong')).code,
        await rig.publish(ann, 'a'),
      ];
      expect(await outcomes()).toEqual([0, 0x86, true]);
      await postgres.kill();
      const cached = await outcomes();
      rig.broker.advance(6_000);
      const expired = await outcomes();
      await postgres.start();
      expect([cached, expired, await outcomes()]).toEqual([
        [0, 0x86, true],
        [0x88, 0x88, false],
        [0, 0x86, true],
      ]);
    });
  });

  it('is restarted while 10,000 devices log in: all get in, and no impostor does', async () => {
    const [devices, impostors] = [10_000, 1_000];
    await postgres.query(
      `insert into mqtt_user (username, password_hash, salt) select 'device-' || n, encode(sha256(('pw-' || n || 's')::bytea), 'hex'), 's' from generate_series(0, ${devices - 1}) n`,
    );
    const broker = new Broker({
      set: { 'listeners.tcp.host': '127.0.0.1', 'auth.login': JSON.stringify(printed('mqtt_user').login) },
    });
    const sockets = new Set<Socket>();
    const answers = new Map<number | undefined, number>();
    let isOver = false;
    onTestFinished(async () => {
      isOver = true;
      for (const socket of sockets) socket.destroy();
      await broker.stop();
      broker.removeFiles();
    });
    await broker.start();
    /** Tries again, as a device does, until the answer is neither "server unavailable" nor a closed socket. */
    const logIn = async (clientId: string, username: string, password: string) => {
      while (!isOver) {
        const socket = connect(broker.ports.tcp, broker.host).on('error', () => undefined);
        sockets.add(socket);
        socket.write(
          generate({ cmd: 'connect', clientId, username, password: Buffer.from(password), keepalive: 0 }),
        );
        const code = await new Promise<number | undefined>(resolve =>
          socket.once('data', connack => resolve(connack[3])).once('close', () => resolve(undefined)),
        );
        answers.set(code, (answers.get(code) ?? 0) + 1);
        if (code !== undefined && code !== 3) return code;
        sockets.delete(socket.destroy());
        await sleep(2_000);
      }
      return undefined;
    };
    const right: Promise<unknown>[] = [];
    const wrong: Promise<unknown>[] = [];
    for (let at = 1; at < devices; at++) {
      right.push(logIn(`right-${at}`, `device-${at}`, `pw-${at}`));
      if (at % (devices / impostors) === 1)
        wrong.push(logIn(`wrong-${at}`, at % 20 === 1 ? `device-${at}` : `nobody-${at}`, `pw-${at + 1}`));
    }
    await until('a device is in', () => answers.has(0));
    await postgres.kill();
    // The last device meets the outage however fast the others have been.
    right.push(logIn('right-0', 'device-0', 'pw-0'));
    await until('a device has met the outage', () => answers.has(3));
    await postgres.start();
    expect(new Set(await Promise.all(right))).toEqual(new Set([0]));
    expect(new Set(await Promise.all(wrong))).toEqual(new Set([4]));
    const api = new ApiClient(broker);
    await eventually(async () =>
      expect((await api.send('GET /api/v1/stats')).body.total.connections).toBe(devices),
    );
    const { items } = (await api.send('GET /api/v1/refusals')).body;
    expect(items).toContainEqual(expect.objectContaining({ reasonCode: 0x88 }));
  });
});
