import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { SignJWT, UnsecuredJWT } from 'jose';
import { describe, expect, it, onTestFinished } from 'vitest';
import { makeCertificates, removeCertificates } from '../../../../support/e2e/certificates.js';
import {
  $,
  fileWith,
  NOW_SECONDS,
  SOON_MS,
  serve,
  startRig,
} from '../../../../support/unit/broker/auth/chain/rig.js';

const SECRET = 'a secret of more than thirty-two bytes';
const GOOD = { sub: 'ann', org: 'acme', iss: 'us', aud: 'broker', exp: NOW_SECONDS + 10 };

const sign = (claims: object, header: object = {}, key: string | KeyObject = SECRET) =>
  new SignJWT({ ...GOOD, ...claims })
    .setProtectedHeader({ alg: 'HS256', ...header })
    .sign(typeof key === 'string' ? Buffer.from(key) : key);

const link = (more: object = {}) => ({
  kind: 'jwt',
  issuer: 'us',
  audience: 'broker',
  tenantClaim: 'org',
  ...more,
});
const start = (more: object = {}) =>
  startRig({ login: [link({ secretFile: fileWith(`${SECRET}\n`), ...more })] });
const keyPair = () => generateKeyPairSync('ec', { namedCurve: 'P-256' });
const identityOf = ({ broker }: Awaited<ReturnType<typeof start>>, clientId: string, tenant = 'acme') =>
  broker.shards[0]!.sessions.get({ tenant, clientId })?.identity;

describe('a token', () => {
  it.each([
    ['has expired', () => sign({ exp: NOW_SECONDS })],
    ['is not valid yet', () => sign({ nbf: NOW_SECONDS + 5 })],
    ['is not signed', () => new UnsecuredJWT(GOOD).encode()],
    ['is signed with another algorithm than HS256', () => sign({}, { alg: 'HS512' })],
    ['is signed with another key', () => sign({}, {}, `${SECRET}!`)],
    ['is meant for another audience', () => sign({ aud: 'shop' })],
    ['is from another issuer', () => sign({ iss: 'them' })],
    ['lacks the claim aud', () => sign({ aud: undefined })],
    ['lacks the claim org', () => sign({ org: undefined })],
    ['is malformed', () => 'a.b.c'],
  ])('is refused, with its reason in the log only, if it %s', async (reason, make) => {
    const rig = await start();
    const token = await make();
    const client = await rig.login('ann', token);
    expect(client.code).toBe(0x86);
    expect(rig.lastLine().message).toContain(`auth.login[0] (jwt): the token ${reason}`);
    expect(client.connack.properties.reasonString).toBe('bad user name or password');
    expect(JSON.stringify(rig.broker.log)).not.toContain(token);
  });

  it('is refused if its claims cannot be used', async () => {
    const rig = await start({ claims: { device: $('clientid') } });
    const rule = { permission: 'allow', action: 'all', topic: '#' };
    const wrong = [
      { device: 'x' },
      { org: '' },
      { org: 'a/b' },
      { org: ['a', 'b'] },
      { sub: '\0' },
      { acl: '#' },
      { acl: [{ ...rule, ipaddr: '' }] },
    ];
    const codeFor = async (claims: object) =>
      (await rig.login('', await sign({ device: 'd', ...claims }), { clientId: 'd' })).code;
    for (const claims of wrong) expect(await codeFor(claims), JSON.stringify(claims)).toBe(0x86);
    expect(await codeFor({ acl: [rule] })).toBe(0);
    expect((await (await start({ audience: undefined })).login('ann', await sign({}))).code).toBe(0x86);
  });

  it('names the tenant and the user, whatever user name the client sends', async () => {
    const rig = await start();
    await rig.login('root', await sign({}));
    await rig.login('root', await sign({ sub: undefined }));
    expect([identityOf(rig, 'c1')?.user, identityOf(rig, 'c2')?.user]).toEqual(['ann', '']);
    const verifying = await start({ claims: { name: $('username') } });
    await verifying.login('bob', await sign({ name: 'bob' }));
    expect(identityOf(verifying, 'c1')?.user).toBe('bob');
    expect((await (await start({ from: 'username' })).login(await sign({}))).code).toBe(0);
  });

  it('stays out of the log also as a user name', async () => {
    const rig = await start({ from: 'username' });
    await rig.login(await sign({ aud: 'shop' }));
    expect(rig.lastLine()).toMatchObject({ user: '(a token)', reasonCode: 0x86 });
    const parts = [{ alg: 'HS256' }, { sub: 'ann' }].map(part =>
      Buffer.from(JSON.stringify(part, null, 2)).toString('base64url'),
    );
    rig.broker.advance(SOON_MS);
    await rig.login(`${parts.join('.')}.signature`);
    expect(rig.lastLine().user).toBe('(a token)');
    const open = await startRig({});
    const names = [
      `Bearer ${await sign({})}`,
      `v1.jwt_${await sign({})}`,
      'eye-tracker-number-7.example.org',
    ];
    const logged = [];
    for (const name of names) {
      await open.login(name);
      logged.push(open.broker.log.at(-1)!.user);
    }
    expect(logged).toEqual(['(a token)', '(a token)', names[2]]);
  });

  it.each([
    [{ scope: 'mqtt' }, { scope: 'openid mqtt' }, 0],
    [{ scp: 'read write' }, { scp: 'write openid read' }, 0],
    [{ scp: 'read write' }, { scp: ['write', 'read'] }, 0],
    [{ scope: 'read write' }, { scope: 'openid read' }, 0x86],
    [{ scope: 'mqtt' }, { scope: 'openid mqtt:read' }, 0x86],
    [{ scope: `device:${$('username')}` }, { scope: 'device:a openid b' }, 0x86],
    [{ name: 'ann' }, { name: 'ann other' }, 0x86],
  ])('meets the claims %j with %j: code %d', async (claims, given, code) => {
    expect((await (await start({ claims })).login('a b', await sign(given))).code).toBe(code);
  });

  it.each([[['acme']], [{ acme: { id: '42' } }]])('names its tenant as %j', async org => {
    const rig = await start();
    await rig.login('ann', await sign({ org }));
    expect(identityOf(rig, 'c1')?.tenant).toBe('acme');
  });

  it('goes to the link of its issuer and audience among several with one key', async () => {
    const secretFile = fileWith(SECRET);
    const links = [{}, { issuer: 'them' }, { audience: 'shop' }];
    const rig = await startRig({ login: links.map(more => link({ secretFile, ...more })) });
    for (const claims of [{}, { iss: 'them' }, { aud: ['x', 'shop'] }, { iss: 'them', aud: 'shop' }])
      await rig.login('ann', await sign(claims));
    expect(['c1', 'c2', 'c3', 'c4'].map(id => identityOf(rig, id)?.grant?.link)).toEqual([
      ...[0, 1, 2].map(at => `auth.login[${at}] (jwt)`),
      undefined,
    ]);
  });

  it('brings rights in both forms', async () => {
    const rig = await start();
    const allowed = async (claims: object, clientId = 'me') => {
      const client = await rig.login('', await sign(claims), { clientId });
      const answers = [
        await rig.publish(client, 'd/me/a'),
        await rig.publish(client, 'd/me/a', { retain: true }),
      ];
      return [...answers, await rig.subscribe(client, 'x/#'), await rig.subscribe(client, 'x/y')];
    };
    const acl = [
      { permission: 'deny', action: 'publish', topic: '#', retain: true },
      { permission: 'allow', action: 'pub', topics: [`d/${$('clientid')}/#`], qos: [1] },
      { permission: 'allow', action: 'subscribe', topic: 'eq x/#' },
    ];
    expect(await allowed({ acl })).toEqual([true, false, true, false]);
    expect(await allowed({ acl }, '+')).toEqual([false, false, true, false]);
    expect(await allowed({ acl: { sub: ['x/+'] } })).toEqual([false, false, false, true]);
    expect(rig.lastLine().because).toBe(`the rule "deny all everything else" of the client's login applies`);
    expect(await allowed({ acl: [], is_superuser: true })).toEqual([true, true, true, true]);
    expect(await allowed({})).toEqual([true, true, true, true]);
  });

  it('ends its connection, unless the client has sent a new one', async () => {
    const rig = await start();
    const withToken = async (claims: object) => ({
      authenticationMethod: 'JWT',
      authenticationData: Buffer.from(await sign(claims)),
    });
    const idle = await rig.login('ann', await sign({}));
    const renewing = await rig.login(undefined, undefined, { properties: await withToken({}) });
    const properties = await withToken({ exp: NOW_SECONDS + 20, acl: { pub: ['new'] } });
    renewing.send({ cmd: 'auth', reasonCode: 0x19, properties });
    await rig.next(renewing, 'auth');
    rig.broker.advance(9_000);
    expect(idle.closed).toBe(false);
    rig.broker.advance(1_000 + SOON_MS);
    idle.take('disconnect', { reasonCode: 0x87 });
    expect([await rig.publish(renewing, 'new'), await rig.publish(renewing, 'old')]).toEqual([true, false]);
    rig.broker.advance(10_000);
    expect(renewing.closed).toBe(true);
  });
});

describe('keys', () => {
  it('follow their file, and a public key never serves as a secret', { tags: 'long' }, async () => {
    const [first, second] = [keyPair(), keyPair()];
    const pemOf = ({ publicKey }: typeof first) => String(publicKey.export({ type: 'spki', format: 'pem' }));
    const publicKeyFile = fileWith(pemOf(first));
    const rig = await startRig({ login: [link({ publicKeyFile }), link({ secretFile: fileWith(SECRET) })] });
    const codeFor = async (alg: string, key: string | KeyObject) =>
      (await rig.login('', await sign({}, { alg }, key))).code;
    expect([await codeFor('ES256', first.privateKey), await codeFor('HS256', SECRET)]).toEqual([0, 0]);
    expect(await codeFor('HS256', pemOf(first))).toBe(0x86);
    writeFileSync(publicKeyFile, `${pemOf(second)}\n`);
    await rig.auth.reload();
    expect([await codeFor('ES256', first.privateKey), await codeFor('ES256', second.privateKey)]).toEqual([
      0x86, 0,
    ]);
    await expect(start({ secretFile: publicKeyFile })).rejects.toThrow('does not hold a secret');
    await expect(start({ secretFile: fileWith('\n') })).rejects.toThrow('does not hold a secret');
  });
});

describe('a key set', () => {
  const pairs = { old: keyPair(), new: keyPair(), other: keyPair() };
  type Kid = keyof typeof pairs;
  const setOf = (...kids: Kid[]) => ({
    keys: kids.map(kid => ({ ...pairs[kid].publicKey.export({ format: 'jwk' }), kid })),
  });

  /** Returns a function that lets some seconds pass, and logs in with a token of the key. */
  async function startWith(...login: object[]) {
    const rig = await startRig({ login });
    return async (seconds: number, kid: Kid, claims: object = {}, header: object = { kid }) => {
      rig.broker.monotonicMs += seconds * 1_000;
      return (await rig.login('', await sign(claims, { alg: 'ES256', ...header }, pairs[kid].privateKey)))
        .code;
    };
  }

  it('rotates', async () => {
    let set = setOf('old');
    const server = await serve(() => set);
    const loginAfter = await startWith(link({ jwksUrl: server.url }));
    expect([await loginAfter(0, 'old'), await loginAfter(0, 'new'), await loginAfter(4, 'new')]).toEqual([
      0, 0x86, 0x86,
    ]);
    expect(server.seen.length).toBe(1);
    set = setOf('old', 'new');
    expect([await loginAfter(1, 'new'), await loginAfter(0, 'new', {}, {})]).toEqual([0, 0]);
    set = setOf('new');
    expect([await loginAfter(299, 'old'), await loginAfter(1, 'old'), await loginAfter(0, 'new')]).toEqual([
      0, 0x86, 0,
    ]);
  });

  it.each([[503], [{ error: 'down' }]])('serves for a while after its server answers %j', async failure => {
    let answer: unknown = setOf('old');
    const server = await serve(() => answer);
    const loginAfter = await startWith(link({ jwksUrl: server.url, jwksStaleSeconds: 1_000 }));
    await loginAfter(0, 'old');
    answer = failure;
    expect([await loginAfter(300, 'old'), await loginAfter(1, 'old'), await loginAfter(1, 'new')]).toEqual([
      0, 0, 0x88,
    ]);
    expect(server.seen.length).toBe(2);
    expect([await loginAfter(997, 'old'), await loginAfter(1, 'old')]).toEqual([0, 0x88]);
    answer = setOf('new');
    // A login waits only briefly for a provider that has failed, so the first may come before the new set.
    await expect.poll(() => loginAfter(5, 'new'), { timeout: 20_000 }).toBe(0);
    expect(await loginAfter(0, 'old')).toBe(0x86);
  });

  it('is not fetched for the token of another issuer', async () => {
    const [hanging, well] = [await serve(() => undefined), await serve(() => setOf('other'))];
    const loginAfter = await startWith(
      link({ jwksUrl: hanging.url }),
      link({ jwksUrl: well.url, issuer: 'them' }),
    );
    expect([await loginAfter(0, 'other', { iss: 'them' }), hanging.seen.length]).toEqual([0, 0]);
  });

  it('leaves its tokens only to other links for tokens while it cannot be fetched', async () => {
    const [down, lenient, well] = [
      await serve(() => 503),
      await serve(() => 204),
      await serve(() => setOf('other')),
    ];
    const loginAfter = await startWith(
      link({ jwksUrl: down.url }),
      { kind: 'http', url: lenient.url },
      link({ jwksUrl: well.url }),
    );
    expect([await loginAfter(0, 'other'), await loginAfter(0, 'old'), lenient.seen.length]).toEqual([
      0, 0x88, 0,
    ]);
  });

  it('is fetched with the password of its URL from a server that its caFile vouches for', {
    tags: 'long',
  }, async () => {
    const certificates = makeCertificates();
    const { certFile, keyFile, caFile } = certificates;
    const expected = `/keys?v=1 Basic ${Buffer.from('me:p@ss').toString('base64')}`;
    const server = createServer(
      { cert: readFileSync(certFile), key: readFileSync(keyFile) },
      ({ url, headers }, response) =>
        response.end(`${url} ${headers.authorization}` === expected ? JSON.stringify(setOf('old')) : ''),
    );
    await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
    onTestFinished(() => {
      server.close().closeAllConnections();
      removeCertificates(certificates);
    });
    const jwksUrl = `https://me:p%40ss@localhost:${(server.address() as AddressInfo).port}/keys?v=1`;
    expect(await (await startWith(link({ jwksUrl, caFile })))(0, 'old')).toBe(0);
    expect(await (await startWith(link({ jwksUrl })))(0, 'old')).toBe(0x88);
  });
});
