import { createHash, createHmac, pbkdf2Sync } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { unusedSource } from '../../../../../src/admin/ops/access/doctor.js';
import { ruleRoutes, userRoutes } from '../../../../../src/admin/ops/access/routes.js';
import { formatScram } from '../../../../../src/broker/auth/credentials.js';
import { deriveScramKeys } from '../../../../../src/broker/auth/io/scram.js';
import { withoutSecrets } from '../../../../../src/broker/config/config.js';
import { applyAccess } from '../../../../../src/broker/records/access.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { permitAll } from '../../../../../src/common/plugin/plugin.js';
import { call, SILENT } from '../../../../support/unit/admin/api/calls.js';
import { ruleSources } from '../../../../support/unit/admin/ops/access/sources.js';
import {
  $,
  configWith,
  fileWith,
  SOON_MS,
  startRig,
} from '../../../../support/unit/broker/auth/chain/rig.js';
import { requestOf } from '../../../../support/unit/broker/auth/request.js';

/** Returns a line of a password file with mosquitto's cheapest hash. */
const line = (login: string, password: string) =>
  `${login}:$6$${btoa('salt')}$${createHash('sha512').update(`${password}salt`).digest('base64')}\n`;

/** Logs in by SCRAM, and returns the code of CONNACK. */
async function scram(
  rig: Awaited<ReturnType<typeof startRig>>,
  login: string,
  password: string,
): Promise<number> {
  const client = rig.broker.socket();
  const data = (text: string) => ({
    authenticationMethod: 'SCRAM-SHA-256',
    authenticationData: Buffer.from(text),
  });
  client.sendConnect({ clientId: login, properties: data(`n,,n=${login},r=n`) });
  const challenge = String((await rig.next(client, 'auth')).properties.authenticationData);
  const [nonce, salt, rounds] = challenge.split(',').map(part => part.slice(2));
  const salted = pbkdf2Sync(password, Buffer.from(salt!, 'base64'), Number(rounds), 32, 'sha256');
  const key = createHmac('sha256', salted).update('Client Key').digest();
  const message = `n=${login},r=n,${challenge},c=biws,r=${nonce}`;
  const signature = createHmac('sha256', createHash('sha256').update(key).digest()).update(message).digest();
  const proof = Buffer.from(key.map((byte, at) => byte ^ signature[at]!)).toString('base64');
  client.send({ cmd: 'auth', reasonCode: 0x18, properties: data(`c=biws,r=${nonce},p=${proof}`) });
  return (await rig.next(client, 'connack')).reasonCode;
}

describe('the login chain', () => {
  it('lets the first link that knows the user decide, also for SCRAM', async () => {
    const sue = `sue:${formatScram(await deriveScramKeys('s'))}`;
    const file = fileWith(line('ann', 'second') + line('bob', 'b') + sue);
    const rig = await startRig({
      passwordFile: fileWith(line('ann', 'first')),
      login: [{ kind: 'passwordFile', file }],
    });
    expect(rig.auth.authorizer).toBe(permitAll);
    const [ann, bob] = [await rig.login('ann', 'first'), await rig.login('bob', 'b')];
    expect([ann.code, bob.code, (await rig.login()).code]).toEqual([0, 0, 0x87]);
    const wrong = await rig.login('ann', 'second');
    expect(rig.lastLine().message).toBe(
      'a client is refused: bad user name or password (auth.passwordFile: the password is wrong)',
    );
    expect((await rig.login('eve', 'first')).connack).toEqual(wrong.connack);
    expect(rig.lastLine().message).toContain('auth.login[0] (passwordFile): there is no such user');
    expect([
      await scram(rig, 'sue', 's'),
      await scram(rig, 'sue', 'x'),
      await scram(rig, 'eve', 's'),
    ]).toEqual([0, 0x87, 0x87]);
    writeFileSync(file, '# nobody\n');
    await rig.auth.reload();
    rig.broker.advance(SOON_MS);
    expect([ann.closed, bob.closed]).toEqual([false, true]);
  });

  it('takes a certificate only where a link or key says so', async () => {
    const certificate = { commonName: 'acme/lamp', fingerprint256: '', serialNumber: '' };
    const decisionOf = async (auth: object, userName?: string) => {
      const rig = await startRig({ login: [{ kind: 'passwordFile', file: fileWith('') }], ...auth });
      const decision = await rig.auth.authenticator.authenticate(requestOf({ certificate, userName }));
      return decision.kind === 'accept' ? `${decision.tenant} ${decision.user}` : decision.kind;
    };
    const passwordFile = fileWith('');
    expect(await decisionOf({})).toBe('refuse');
    expect(await decisionOf({ passwordFile, login: [], rights: [{ kind: 'rules' }] })).toBe('acme lamp');
    expect(await decisionOf({ login: [{ kind: 'certificate' }] }, 'ann')).toBe('acme lamp');
    expect([await decisionOf({ passwordFile }), await decisionOf({ passwordFile }, 'ann')]).toEqual([
      'acme lamp',
      'refuse',
    ]);
    expect(await decisionOf({ passwordFile, certificateLogin: 'always' }, 'ann')).toBe('acme lamp');
    expect(await decisionOf({ passwordFile, certificateLogin: 'never' })).toBe('refuse');
  });

  it('has plugins as links, which can pass but cannot make a superuser', async () => {
    const source = `export const hooks = {
      authenticator: {
        authenticate: ({ userName: user }) => user === 'own'
          ? { kind: 'accept', tenant: 'default', user, terms: { isSuperuser: true } }
          : { kind: 'refuse', reasonCode: 0x86, reason: 'no', passes: user === 'ann' },
        continue() {},
      },
      authorizer: { mayPublish: (_, topic) => topic !== 'file', maySubscribe: () => true, decide: async (_, __, topic) => topic === 'own' },
    };`;
    const plugin = { kind: 'plugin', module: fileWith(source, 'plugin.mjs') };
    const login = [plugin, { kind: 'passwordFile', file: fileWith(line('ann', 'x') + line('bob', 'x')) }];
    for (const otherwise of ['deny', 'next']) {
      const rig = await startRig({
        login,
        rights: [
          { ...plugin, otherwise },
          { kind: 'aclFile', file: fileWith('pattern file') },
        ],
      });
      const own = await rig.login('own');
      expect([own.code, (await rig.login('ann', 'x')).code, (await rig.login('bob', 'x')).code]).toEqual([
        0, 0, 0x86,
      ]);
      for (const act of [rig.publish, rig.subscribe])
        expect([await act(own, 'file'), await act(own, 'other'), await act(own, 'own')]).toEqual([
          otherwise === 'next',
          false,
          true,
        ]);
    }
    await expect(startRig({ plugin: plugin.module, rights: [{ kind: 'rules' }] })).rejects.toThrow(
      'would not be used',
    );
  });
});

describe('stored users and rules', () => {
  async function start(more: object = {}, findUnused = (_: string) => undefined) {
    const rig = await startRig({ login: [{ kind: 'users' }], ...more });
    const records = new Records(undefined, SILENT);
    records.onChange = change => applyAccess(rig.auth.stored, [change]);
    const sources = ruleSources(records, { unusedSource: findUnused });
    const routes = [...userRoutes(sources), ...ruleRoutes(sources)];
    const send = (
      method: string,
      path: string,
      name?: string,
      body?: object,
      query: object = { tenant: 'acme' },
    ) => call(routes, `${method} /api/v1/${path}`, { params: { name }, body, query });
    return { ...rig, send };
  }

  it('admit a user until it is deleted or gets another password', async () => {
    const rig = await start();
    await rig.send('PUT', 'users/:name', 'ann', { password: 'one', scram: true });
    const first = await rig.login('acme/ann', 'one');
    expect([first.code, await scram(rig, 'acme/ann', 'one')]).toEqual([0, 0]);
    await rig.send('PUT', 'users/:name', 'ann', { password: 'two' });
    const second = await rig.login('acme/ann', 'two');
    rig.broker.advance(SOON_MS);
    expect([first.closed, second.closed, await scram(rig, 'acme/ann', 'one')]).toEqual([true, false, 0x87]);
    expect((await rig.send('GET', 'users')).body).toEqual({
      items: [{ tenant: 'acme', name: 'ann', scram: false, changedAtMs: 1, version: expect.any(String) }],
    });
    expect(
      (await rig.send('PUT', 'users/:name', 'acme/ann', { password: 'x' }, { tenant: 'default' })).status,
    ).toBe(400);
    expect((await rig.send('DELETE', 'users/:name', 'ann', undefined, {})).status).toBe(404);
    await rig.send('DELETE', 'users/:name', 'ann');
    rig.broker.advance(SOON_MS);
    expect(second.closed).toBe(true);
  });

  it('come with a warning if they cannot take effect', async () => {
    let isUsed = true;
    const rig = await start({}, link =>
      isUsed ? undefined : unusedSource(configWith({ aclFile: 'acl' }), link),
    );
    const warnings = async (name: string, query?: object) => {
      const { body } = await rig.send('PUT', 'access-rules/users/:name', name, { rules: [] }, query);
      return (body as { warnings?: string[] }).warnings;
    };
    expect([await warnings('bob'), await warnings('team/bob', { tenant: 'acme' })]).toEqual([
      undefined,
      undefined,
    ]);
    for (const query of [{}, { tenant: 'acme' }]) {
      const { body } = await rig.send('PUT', 'access-rules/users/:name', 'acme/bob', { rules: [] }, query);
      expect(body).toMatchObject({ tenant: 'acme', name: 'bob', warnings: undefined });
    }
    isUsed = false;
    expect(await warnings('bob')).toEqual([expect.stringContaining('{ kind: rules }')]);
  });

  it('apply in their order, within their tenant, and to connected clients', async () => {
    const passwordFile = fileWith(line('acme/ann', 'x') + line('acme/bob', 'x') + line('ann', 'x'));
    const rig = await start({ passwordFile, rights: [{ kind: 'rules' }] });
    const rules = (permission: string, topic: string) => ({ rules: [{ permission, action: 'all', topic }] });
    const [ann, bob, stranger] = [
      await rig.login('acme/ann', 'x'),
      await rig.login('acme/bob', 'x'),
      await rig.login('ann', 'x'),
    ];
    await rig.send('PUT', 'access-rules/all', undefined, rules('allow', 'home/#'));
    expect([await rig.subscribe(ann, 'home/#'), await rig.subscribe(stranger, 'home/#')]).toEqual([
      true,
      false,
    ]);
    await rig.send('PUT', 'access-rules/users/:name', 'ann', rules('deny', 'home/safe/#'));
    await rig.send('PUT', 'access-rules/clients/:name', 'c1', rules('allow', 'home/safe/door'));
    rig.broker.advance(SOON_MS);
    for (const topic of ['home/hall', 'home/safe/gold', 'home/safe/door']) await rig.publish(bob, topic);
    expect(ann.payloads()).toEqual(['home/hall', 'home/safe/door']);
    expect(await rig.publish(ann, 'home/safe/gold')).toBe(false);
    expect(rig.lastLine().because).toBe('the rule "deny all home/safe/#" of auth.rights[0] (rules) applies');
    const page = (await rig.send('GET', 'access-rules', undefined, undefined, { limit: '2' })).body as {
      cursor: string;
    };
    expect(
      (await rig.send('GET', 'access-rules', undefined, undefined, { cursor: page.cursor })).body,
    ).toMatchObject({ items: [{ name: 'ann' }] });
    expect((await rig.send('PUT', 'access-rules/all', undefined, rules('allow', 'a/#/b'))).status).toBe(400);
    await rig.send('DELETE', 'access-rules/all');
    expect(await rig.publish(bob, 'home/hall')).toBe(false);
  });
});

describe('the configuration of chains', () => {
  const http = {
    kind: 'http',
    url: 'http://me:hush@127.0.0.1:1/a?key=hush',
    headers: { key: 'hush' },
    body: { a: ['hush'] },
  };

  it('opens the listeners, and shows no secret', () => {
    const config = withoutSecrets(configWith({ login: [http], rights: [http], anonymous: false }));
    expect(config.listeners.tcp.host).toBe('0.0.0.0');
    expect(JSON.stringify(config)).not.toContain('hush');
    expect(configWith({ rights: [http] }).listeners.tcp.host).toBe('127.0.0.1');
  });

  it.each([
    [{ kind: 'ldap' }, 'auth.login[0].kind'],
    [{ ...http, timeout: 1 }, '"timeout"'],
    [{ ...http, url: `http://${$('username')}/hush` }, 'a host without placeholders'],
    [{ ...http, headers: { key: 'hush\n' } }, 'auth.login[0].headers.key'],
    [{ ...http, body: { topic: $('topic') } }, 'has the placeholder "topic"'],
    [{ kind: 'jwt', key: 'hush' }, '"key"'],
    [{ kind: 'jwt', secret: 'hush', secretFile: 'f' }, 'exactly one of'],
    [{ kind: 'jwt' }, 'exactly one of'],
    [{ kind: 'jwt', secretFile: 'f', algorithms: ['none'] }, 'a signature algorithm'],
    [{ kind: 'jwt', publicKeyFile: 'f', algorithms: ['HS256'] }, 'HS algorithms for a secret'],
  ])('names the fault of link %#, but not its values', async (link, text) => {
    const message = await startRig({ login: [link] }).then(() => '', String);
    expect(message).toContain(text);
    expect(message).not.toContain('hush');
  });
});
