/** Signs on at a provider that checks nothing and says what a test wants, so that only the node can refuse. */
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage } from 'node:http';
import { constants, createSecureServer } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { Gate, LOGINS_PER_KEY_MAX, type Login } from '../../../../../src/admin/api/io/gate.js';
import {
  DISCOVERY_SECONDS,
  FLOW_SECONDS,
  SignOn,
  WAITING_MAX,
} from '../../../../../src/admin/api/io/sign-on.js';
import { ApiKeys } from '../../../../../src/admin/ops/access/keys.js';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import type { OidcSettings } from '../../../../../src/broker/config/oidc.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { makeCertificates, removeCertificates } from '../../../../support/e2e/certificates.js';
import { SILENT } from '../../../../support/unit/admin/api/calls.js';

const HERE = '127.0.0.1';
const DESCRIPTION = '/.well-known/openid-configuration';
const ADMIN = { groups: ['admins'] };
const RULES = [
  { claim: 'groups', value: 'customers', role: 'viewer', tenantClaim: 'company' },
  { claim: 'groups', value: 'admins', role: 'administrator', allTenants: true },
  { claim: 'access.my.app.roles', value: 'support', role: 'viewer', tenant: 'acme' },
  { claim: 'email', value: 'pat@example.com', role: 'publisher', tenant: 'acme' },
];

const [own, foreign] = [await generateKeyPair('ES256'), await generateKeyPair('ES256')];
const server = createServer((request, response) => {
  authorizations[request.url!] = request.headers.authorization;
  const isRefused = refuses(request);
  response.writeHead(isRefused ? 401 : 200, { 'Content-Type': 'application/json', Connection: 'close' });
  response.end(JSON.stringify(isRefused ? { error: 'invalid_client' } : responses[request.url!]));
});
const authorizations: Record<string, string | undefined> = {};
const env = {
  clock: { wallMs: () => nowMs, monotonicMs: () => nowMs },
  log: {
    ...SILENT,
    info: (fields: object) => void (audited = fields),
    warn: (fields: object) => void warnings.push(fields),
  },
};
let responses: Record<string, object>;
let refuses: (request: IncomingMessage) => boolean;
let audited: object;
let folder: string;
let issuer: string;
let nowMs: number;
let warnings: object[];
let settings: OidcSettings;
let signOn: SignOn;

function load(changes: object = {}): OidcSettings {
  const section = {
    issuer,
    clientId: 'shoalmq',
    clientSecretFile: join(folder, 'secret'),
    publicUrl: 'https://localhost/',
    rules: RULES,
    ...changes,
  };
  const values = Object.fromEntries(
    Object.entries(section).map(([key, value]) => [`admin.oidc.${key}`, value]),
  );
  return loadConfig({ set: [], env: {}, values }).admin.oidc;
}

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-sign-on-'));
  await once(server.listen(0, HERE), 'listening');
  issuer = `http://${HERE}:${(server.address() as AddressInfo).port}`;
});
afterAll(async () => {
  rmSync(folder, { recursive: true });
  server.close().closeAllConnections();
  await once(server, 'close');
});
beforeEach(async () => {
  writeFileSync(join(folder, 'secret'), 'sesame\n');
  [nowMs, warnings, settings] = [1_000_000, [], load()];
  signOn = new SignOn(env, () => settings);
  refuses = () => false;
  responses = {
    [DESCRIPTION]: {
      issuer,
      authorization_endpoint: `${issuer}/login`,
      token_endpoint: `${issuer}/token`,
      userinfo_endpoint: `${issuer}/me`,
      jwks_uri: `${issuer}/keys`,
      id_token_signing_alg_values_supported: ['ES256'],
    },
    '/keys': { keys: [await exportJWK(own.publicKey)] },
    '/me': { sub: 'p1' },
  };
});

/** Begins a flow, and prepares the ID token that the provider will give for any code. */
async function begin(claims: object, { privateKey } = own) {
  const { flow, url } = (await signOn.begin(HERE)).body as { flow: string; url: string };
  const { state, nonce } = Object.fromEntries(new URL(url).searchParams);
  const iat = Math.floor(Date.now() / 1_000);
  const token = new SignJWT({
    iss: issuer,
    aud: 'shoalmq',
    sub: 'p1',
    nonce,
    iat,
    exp: iat + 600,
    ...claims,
  });
  const signed = await token.setProtectedHeader({ alg: 'ES256' }).sign(privateKey);
  responses['/token'] = { token_type: 'Bearer', access_token: 'access', id_token: signed };
  const query = `?code=code&state=${state}`;
  return { flow, query, finish: () => signOn.finish(flow, query, HERE) };
}

const loginWith = async (claims: object) => (await begin(claims)).finish();
const refused = (status: number, words: string) => ({
  status,
  body: { error: expect.stringContaining(words) },
});

describe('the rules', () => {
  it.each([
    [ADMIN, 'administrator', undefined],
    [{ groups: { admins: { 271: 'example.com' } } }, 'administrator', undefined],
    [{ groups: 'admins' }, 'administrator', undefined],
    [{ groups: ['admins', 'customers'], company: ['bolt'] }, 'viewer', 'bolt'],
    [{ access: { 'my.app': { roles: ['support'] } } }, 'viewer', 'acme'],
    [{ email: 'pat@example.com', email_verified: true }, 'publisher', 'acme'],
  ])('give %j the role %s and the tenant %s', async (claims, role, tenant) => {
    expect(await loginWith(claims)).toMatchObject({
      caller: { role, tenant, person: { issuer, subject: 'p1' } },
    });
  });

  it.each([
    {},
    { groups: 'not-admins' },
    { groups: { admins: false } },
    { groups: ['Admins', ['admins'], { admins: true }] },
    { email: 'pat@example.com' },
    { email: 'pat@example.com', email_verified: 'false' },
    ...[undefined, null, '', [], ['a', 'b'], {}, 'a\0'].map(company => ({
      groups: ['customers', 'admins'],
      company,
    })),
  ])('refuse %j', async claims => {
    expect(await loginWith(claims)).toMatchObject(refused(403, 'no rights'));
  });

  it.each([{ _claim_names: { groups: 'src1' } }, { hasgroups: true }])(
    'grant no more with %j than the groups might',
    async withheld => {
      const byRole = { claim: 'roles', value: 'staff', role: 'viewer', allTenants: true };
      settings = load({ rules: [RULES[0], byRole] });
      const claims = { roles: ['staff'], ...withheld };
      responses['/me'] = { sub: 'p1', _claim_names: { other: 'src2' } };
      expect(await loginWith(claims)).toMatchObject(refused(403, 'withholds the claim groups'));
      expect(await loginWith({ roles: ['staff'] })).toMatchObject({ kind: 'person' });
      settings = load({ rules: [RULES[1], byRole] });
      expect(await loginWith(claims)).toMatchObject({ caller: { role: 'viewer' } });
    },
  );

  it('need UserInfo only for the claims up to the matching rule', async () => {
    refuses = ({ url }) => url === '/me';
    expect(await loginWith(ADMIN)).toMatchObject({ caller: { role: 'administrator' } });
    expect(await loginWith({ groups: ['customers'] })).toMatchObject(
      refused(401, 'lacks company, and the UserInfo'),
    );
    expect(await loginWith({ 'access.my.app.roles': 'support' })).toMatchObject(
      refused(401, 'lacks groups,'),
    );
  });

  it('show the audit of a refusal what they have compared, and no other claim', async () => {
    settings = load({ rules: [RULES[1]] });
    await loginWith({ groups: ['/admins'], birthdate: '2000-01-01' });
    expect(audited).toHaveProperty('claims', { groups: ['/admins'] });
  });

  it('do not decide whether the audit gets a name from UserInfo', async () => {
    settings = load({ rules: [RULES[1]] });
    responses['/me'] = { sub: 'p1', preferred_username: 'pat' };
    expect(await loginWith(ADMIN)).toMatchObject({ caller: { name: 'sso:pat' } });
  });

  it('take a missing claim from UserInfo, but only for the same person', async () => {
    responses['/me'] = { sub: 'p1', ...ADMIN };
    expect(await loginWith({})).toMatchObject({ caller: { role: 'administrator' } });
    expect(await loginWith({ groups: [] })).toMatchObject({ status: 403 });
    expect(await loginWith({ sub: 'p2' })).toMatchObject(refused(401, '"sub"'));
  });
});

describe('a response', () => {
  it.each([{ exp: 1 }, { aud: 'other' }, { iss: 'other' }, { nonce: 'other' }])(
    'is refused with %j',
    async fault => {
      expect(await loginWith({ ...ADMIN, ...fault })).toMatchObject(refused(401, `"${Object.keys(fault)}"`));
    },
  );

  it('needs the signature of the provider', async () => {
    expect(await (await begin(ADMIN, foreign)).finish()).toMatchObject(refused(401, 'signature'));
  });

  it('counts once, even if it comes twice at the same time', async () => {
    const { finish } = await begin(ADMIN);
    const results = [...(await Promise.all([finish(), finish()])), await finish()];
    expect(results.filter(one => 'status' in one)).toMatchObject(Array(2).fill(refused(401, 'used already')));
  });

  it('expires with its flow, whose time cannot be changed', async () => {
    const { flow, query, finish } = await begin(ADMIN);
    nowMs += FLOW_SECONDS * 1_000;
    expect(await finish()).toMatchObject(refused(401, 'too long'));
    expect(await signOn.finish(flow.replace(/^\d+/, String(nowMs)), query, HERE)).toMatchObject(
      refused(401, '"state"'),
    );
  });

  it('may reach another node', async () => {
    const { flow, query } = await begin(ADMIN);
    expect(await new SignOn(env, () => settings).finish(flow, query, HERE)).toMatchObject({ kind: 'person' });
  });

  it('holds however often others have failed, and they do not flood the log', async () => {
    const { flow, query, finish } = await begin(ADMIN);
    for (let i = 0; i < 50; i++) await signOn.finish(flow, `${query}&error=e${i}`, HERE);
    expect(await finish()).toMatchObject({ kind: 'person' });
    expect(warnings).toHaveLength(20);
  });
});

describe('the provider', () => {
  it('must name itself as configured, and is asked again after a failure', async () => {
    settings = load({ issuer: `${issuer}/` });
    expect(await signOn.begin(HERE)).toMatchObject(refused(503, `it calls itself ${issuer},`));
    Object.assign(responses[DESCRIPTION]!, { issuer: `${issuer}/` });
    expect(await loginWith({ ...ADMIN, iss: `${issuer}/` })).toMatchObject({ kind: 'person' });
  });

  it('can fill neither the memory nor the port', async () => {
    responses[DESCRIPTION] = { padding: 'x'.repeat(2 ** 20) };
    const results = await Promise.all(Array.from({ length: WAITING_MAX + 1 }, () => signOn.begin(HERE)));
    expect(results.slice(-2)).toMatchObject([refused(503, 'exceeds'), refused(429, 'too many')]);
  });

  it('gets the secret in the way for which it has registered the client', async () => {
    Object.assign(responses[DESCRIPTION]!, {
      token_endpoint_auth_methods_supported: ['client_secret_basic', 'client_secret_post'],
    });
    for (const wantsHeader of [true, false]) {
      refuses = ({ url, headers }) => url === '/token' && 'authorization' in headers !== wantsHeader;
      expect(await (await begin(ADMIN, foreign)).finish()).toMatchObject(refused(401, 'signature'));
      expect(await loginWith(ADMIN)).toMatchObject({ kind: 'person' });
    }
    refuses = ({ url }) => url === '/token';
    expect(await loginWith(ADMIN)).toMatchObject(refused(401, 'invalid_client'));
  });

  it('cannot fill the memory with its tokens', async () => {
    expect(await loginWith({ ...ADMIN, padding: 'x'.repeat(2 ** 20) })).toMatchObject(
      refused(401, 'exceeds'),
    );
  });

  it('gets a renewed secret without a reload', async () => {
    await loginWith(ADMIN);
    writeFileSync(join(folder, 'secret'), 'renewed');
    nowMs += DISCOVERY_SECONDS * 1_000;
    await loginWith(ADMIN);
    expect(authorizations['/token']).toBe(`Basic ${btoa('shoalmq:renewed')}`);
  });
});

describe('a session', () => {
  let gate: Gate;
  beforeEach(() => {
    const keys = new ApiKeys(new Records(undefined, SILENT));
    // The node has no majority, so it would refuse every stored key.
    Object.defineProperty(keys, 'state', { value: 'stale' });
    gate = new Gate({ env, token: 'token', keys, isTls: true, staleRecords: () => 'refuse' });
  });
  const open = (login: Login) => {
    const { cookie, csrfToken } = gate.openSession(login, {});
    return () => gate.hasSession({ cookie, 'x-csrf-token': csrfToken });
  };

  it.each([
    ['its time', () => (nowMs += 1)],
    ['a change of the rules', () => settings.rules.pop()],
    ['single sign-on', () => (settings.issuer = undefined)],
  ])('needs no majority, and ends with %s', async (_, end) => {
    const login = (await loginWith(ADMIN)) as Login;
    const holds = open(login);
    nowMs += 3_600_000 - 1;
    expect([holds(), await gate.confirm(login, true)]).toEqual([true, undefined]);
    end();
    expect([holds(), await gate.confirm(login, true)]).toMatchObject([false, { status: 401 }]);
  });

  it('is not displaced by another person with the same name', async () => {
    const claims = { ...ADMIN, preferred_username: 'admin.token' };
    const holds = open((await loginWith(claims)) as Login);
    responses['/me'] = { sub: 'p2' };
    const other = (await loginWith({ ...claims, sub: 'p2' })) as Login;
    for (let i = 0; i < LOGINS_PER_KEY_MAX; i++) open(other);
    expect([other.caller.name, holds()]).toEqual(['sso:admin.token', true]);
  });
});

it.each([
  [{ rules: [] }, 'also needs admin.oidc.rules'],
  [{ rules: [{ claim: 'a', value: 'b', role: 'viewer' }] }, 'exactly one of tenant'],
  [{ rules: [{ ...RULES[1], tenant: 'acme' }] }, 'exactly one of tenant'],
  [{ rules: [{ ...RULES[1], value: 7 }] }, 'put a number in quotes'],
  [{ issuer: 'http://login.example' }, 'plain HTTP would expose'],
  [{ issuer: `https://login.example${DESCRIPTION}` }, 'must end before'],
  [{ publicUrl: 'broker.example' }, 'must be a URL'],
  [{ publicUrl: 'https://Broker.example:443/mq' }, 'written as https://broker.example/mq/,'],
])('the configuration refuses %j', (changes, words) => {
  expect(() => load(changes)).toThrow(words);
});

it('reaches a provider that offers HTTP/2, and then demands HTTP/1.1', async () => {
  const certificates = makeCertificates();
  const trusted = getCACertificates();
  const [cert, key] = [certificates.certFile, certificates.keyFile].map(file => readFileSync(file));
  const provider = createSecureServer({ cert, key, allowHTTP1: true }, (request, response) => {
    if (request.httpVersion === '2.0')
      request.stream.on('error', () => {}).close(constants.NGHTTP2_HTTP_1_1_REQUIRED);
    else
      response
        .writeHead(200, { 'Content-Type': 'application/json', Connection: 'close' })
        .end(
          JSON.stringify({ ...responses[DESCRIPTION], issuer: settings.issuer }).replaceAll(
            issuer,
            settings.issuer!,
          ),
        );
  });
  onTestFinished(() => {
    provider.close();
    setDefaultCACertificates(trusted);
    removeCertificates(certificates);
  });
  setDefaultCACertificates([certificates.ca]);
  await once(provider.listen(0, HERE), 'listening');
  settings = load({ issuer: `https://${HERE}:${(provider.address() as AddressInfo).port}` });
  expect((await signOn.begin(HERE)).body).toMatchObject({
    url: expect.stringContaining(`${settings.issuer}/login`),
  });
});
