import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { SignJWT, UnsecuredJWT } from 'jose';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { $, fileWith, NOW_SECONDS, SOON_MS, serve, startRig } from './rig.js';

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
      { org: ['a'] },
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
  it('follow their file, and a public key never serves as a secret', async () => {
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

  it('rotate in a key set, and admit nobody while that is due and unavailable', async () => {
    // jose measures the age of a key set with Date.
    const now = vi.spyOn(Date, 'now').mockReturnValue(0);
    onTestFinished(() => now.mockRestore());
    const pairs = { old: keyPair(), new: keyPair() };
    let published: (keyof typeof pairs)[] = ['old'];
    const server = await serve(() => ({
      keys: published.map(kid => ({ ...pairs[kid].publicKey.export({ format: 'jwk' }), kid })),
    }));
    const rig = await startRig({ login: [link({ jwksUrl: server.url })] });
    const codeFor = async (kid: keyof typeof pairs, header: object = { kid }) =>
      (await rig.login('', await sign({}, { alg: 'ES256', ...header }, pairs[kid].privateKey))).code;
    expect([await codeFor('old'), await codeFor('new'), await codeFor('new'), server.seen.length]).toEqual([
      0, 0x86, 0x86, 1,
    ]);
    published = ['old', 'new'];
    now.mockReturnValue(6_000);
    expect([await codeFor('new'), await codeFor('new', {})]).toEqual([0, 0]);
    published = ['new'];
    now.mockReturnValue(400_000);
    expect([await codeFor('old'), await codeFor('new')]).toEqual([0x86, 0]);
    server.stop();
    now.mockReturnValue(800_000);
    expect(await codeFor('new')).toBe(0x88);
  });
});
