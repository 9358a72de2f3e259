/** Stored bridges and chains on a lone node. test/long/api/definitions.test.ts has clusters. */

import { createHmac } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { HIDDEN } from '../../src/broker/config/redaction.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { Broker, freePort, runCli } from '../support/e2e/broker.js';
import { connect, cutAllClients } from '../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import {
  ANN,
  addAnn,
  alarmsOf,
  define,
  expectWritten,
  loginCode,
  RULES,
  USERS,
} from '../support/e2e/definitions.js';
import { HttpServer } from '../support/e2e/http-target.js';
import { serve } from '../support/unit/broker/auth/chain/rig.js';

const SECRET = 'sesame-has-more-than-thirty-two-bytes';
const WRONG = { ...ANN, password: 'wrong' };
const server = new HttpServer();
const sinkOf = (name: string, more = {}) => ({
  settings: { ...server.settings(name), topics: [{ filter: name }], ...more },
});

beforeAll(() => server.start());
afterAll(() => server.remove());

describe('a stored bridge', () => {
  const broker = new Broker({
    transports: ['tcp', 'tls'],
    set: { 'threads.mqtt': 2, 'admin.port': 0, 'listeners.tls.clientCertificate': 'required' },
  });
  const api = new ApiClient(broker);
  const publish = async (topic: string, text: string) =>
    (await connect(broker)).publish(topic, text, { qos: 1 });
  const rowOf = async (name: string) =>
    (await api.send('GET /api/v1/bridges')).body.items.find((row: { name: string }) => row.name === name);
  beforeAll(() => broker.start());
  afterAll(async () => {
    cutAllClients();
    const exit = await broker.stop();
    broker.removeFiles();
    expect(exit.code).toBe(0);
  });

  it('collects from its first moment, keeps its backlog through a pause and a change, and counts it before a deletion', async () => {
    const url = (path: string) => `url=http://127.0.0.1:${server.port}/${path}`;
    expect(
      await api.run('bridges', 'set', 'hook', url('first'), 'timeoutMs=1m', '--topic', 'hook'),
    ).toMatchObject({ code: 0, stderr: '' });
    await publish('hook', 'one');
    await expectWritten(server, 'first', ['one']);
    await eventually(async () => expect((await rowOf('hook')).backlog.messages).toBe(0));
    await define(broker, 'POST /bridges/hook/pause');
    await publish('hook', 'two');
    const changed = await api.run('bridges', 'set', 'hook', url('second'), '--topic', 'other', '--json');
    expect(JSON.parse(changed.stdout).settings).toMatchObject({ paused: true, timeoutMs: 60_000 });
    await publish('other', 'three');
    expect(await rowOf('hook')).toMatchObject({ state: 'paused', backlog: { messages: 2 } });
    for (const change of [{ tenant: 'acme' }, { durable: false }])
      await define(broker, 'PUT /bridges/hook', sinkOf('hook', change), 409);
    expect(await api.run('bridges', 'delete', 'hook')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('drops 2 messages'),
    });
    await define(broker, 'POST /bridges/hook/pause', { paused: false });
    await expectWritten(server, 'second', ['two', 'three']);
    await eventually(async () => expect((await rowOf('hook')).backlog.messages).toBe(0));
    await define(broker, 'POST /bridges/hook/pause');
    await publish('other', 'four');
    expect(await define(broker, 'DELETE /bridges/hook')).toEqual({ dropped: 1, warnings: [] });
    expect((await api.send('GET /api/v1/bridges')).body).toEqual({ items: [], missing: [] });
  });

  it('keeps the messages in its memory through a pause if it is not durable', async () => {
    await define(broker, 'PUT /bridges/direct', sinkOf('direct', { durable: false, paused: true }));
    await publish('direct', 'held');
    await define(broker, 'POST /bridges/direct/pause', { paused: false });
    await expectWritten(server, 'direct', ['held']);
  });

  it('reaches a broker with pasted certificates, and is not disturbed by a test', async () => {
    const { ca, client, stranger } = broker.certificates;
    const topics = [{ filter: '#', localPrefix: 'near/', remotePrefix: 'far/' }];
    const settings = {
      url: `mqtts://127.0.0.1:${broker.ports.tls}`,
      topics,
      caPem: ca,
      certPem: client.cert,
      keyPem: client.key,
    };
    const test = (more: object, status?: number) =>
      define(broker, 'POST /bridges/loop/test', { settings: { ...settings, ...more } }, status);
    expect((await test({ caPem: null })).results).toMatchObject([
      { isOk: false, response: expect.stringMatching(/certificate/) },
    ]);
    expect((await test({ keyPem: stranger.key }, 400)).error).toMatch(/keyPem cannot be used/);
    expect(await rowOf('loop')).toBeUndefined();
    await define(broker, 'PUT /bridges/loop', { settings: { ...settings, paused: true } });
    const reader = await connect(broker);
    await reader.subscribe('far/#', { qos: 1 });
    await publish('near/x', 'over');
    const narrowed = { settings: { ...settings, topics: [{ filter: 'else' }] } };
    expect((await define(broker, 'PUT /bridges/loop', narrowed, 409)).error).toMatch(/backlog of 1 message/);
    await define(broker, 'POST /bridges/loop/pause', { paused: false });
    expect(await reader.receiveTexts(1)).toEqual(['over']);
    expect((await test({ keyPem: HIDDEN })).results).toMatchObject([{ isOk: true }]);
    await publish('near/x', 'again');
    expect(await reader.receiveTexts(1)).toEqual(['again']);
    expect(await rowOf('loop')).toMatchObject({ state: 'connected', connects: 1 });
  });

  it('shows no secret, even one that its target quotes, and sends none to another target', async () => {
    const seen: string[] = [];
    const port = await freePort();
    const echo = createServer(({ url, headers }, response) => {
      seen.push(`${url} ${headers.authorization} ${headers['x-key']}`);
      response.writeHead(401).end(`no entry for ${seen.at(-1)}`);
    });
    await once(echo.listen(port, '127.0.0.1'), 'listening');
    onTestFinished(() => echo.close().closeAllConnections());
    const body = sinkOf('echo', {
      url: `http://127.0.0.1:${port}/a?t=${SECRET}`,
      password: SECRET,
      headers: { 'X-Key': SECRET },
    });
    const { settings } = await define(broker, 'PUT /bridges/echo', body);
    const tested = await define(broker, 'POST /bridges/echo/test', { settings });
    expect(tested.results).toMatchObject([
      { isOk: false, response: expect.stringContaining('401: no entry') },
    ]);
    const url = `http://127.0.0.1:${port}/b`;
    await define(broker, 'POST /bridges/echo/test', { settings: { ...settings, url } }, 400);
    await define(broker, 'POST /bridges/echo/test', sinkOf('echo', { url }));
    expect(seen).toEqual([`/a?t=${SECRET} Bearer ${SECRET} ${SECRET}`, '/b undefined undefined']);
    await publish('echo', '');
    await eventually(async () => expect((await rowOf('echo')).problem).toContain('401'));
    const shown = [
      settings,
      tested,
      await rowOf('echo'),
      await define(broker, 'GET'),
      await api.send('GET /api/v1/status'),
    ];
    for (const wrong of [
      { url: `http://a:${SECRET}@a` },
      { [`password:${SECRET}`]: 1 },
      { keyPem: SECRET },
      { topics: SECRET },
      { url: 7 },
      { url: null },
      { headers: [SECRET] },
      { topics: [{ filter: 'x', [`password: ${SECRET}`]: 1 }] },
    ])
      shown.push(await define(broker, 'PUT /bridges/echo', sinkOf('echo', wrong), 400));
    expect((await define(broker, 'PUT /bridges/echo', sinkOf('echo'))).warnings.join()).toMatch(
      /password was removed/,
    );
    await define(broker, 'DELETE /bridges/echo');
    await eventually(() => expect(broker.log()).toMatch(/DELETE.*bridges\/echo/));
    expect(JSON.stringify(shown) + broker.log()).not.toContain('sesame');
  });

  it("is closed to a tenant's key and to a viewer, and ends with its tenant", async () => {
    const body = sinkOf('own', { tenant: 'acme' });
    await define(broker, 'PUT /bridges/own', body);
    for (const key of [
      await api.newKey('tenant', 'administrator', 'acme'),
      await api.newKey('viewer', 'viewer'),
    ]) {
      expect(await key.status('GET /api/v1/definitions')).toBe(403);
      expect(await key.status('PUT /api/v1/definitions/bridges/own', body)).toBe(403);
      expect(await key.status('PUT /api/v1/definitions/chains/login', USERS)).toBe(403);
    }
    await api.send('DELETE /api/v1/tenants/acme');
    await eventually(async () => expect(await rowOf('own')).toBeUndefined());
  });
});

describe('a stored chain', () => {
  async function start() {
    const port = await freePort();
    const base = { listeners: { tcp: { port, host: '127.0.0.1' }, ws: { enabled: false } } };
    const broker = new FileBroker();
    await broker.write(base).start();
    await addAnn(broker);
    return { broker, base, target: at(port) };
  }

  it('is tried first, is in force with its answer and after a kill, and can be undone by a command', async () => {
    const { broker, target } = await start();
    const clients = await Promise.all(
      [{}, { username: 'eve' }, WRONG].map(login => connect(target, { version: 5, ...login })),
    );
    const dataDir = `${broker.dataDir}/data`;
    const tried = await runCli(
      ['chains', 'test', 'login', 'users', '--user', 'ann', '--stdin', '--set', `node.dataDir=${dataDir}`],
      ANN.password,
    );
    expect(tried.stdout).toMatch(
      /connect is allowed.*"ann".*\n2 of 3 connected clients would be refused, and 1 would/,
    );
    const client = { username: 'ann', password: 'wrong' };
    expect(
      await define(broker, 'POST /chains/login/test', { ...USERS, anonymous: true, client }),
    ).toMatchObject({ refused: 1, verdicts: [{ isAllowed: false }] });
    for (const one of clients) await one.ping();
    await define(broker, 'PUT /chains/login', USERS);
    expect([await loginCode(target), await loginCode(target, WRONG), await loginCode(target, ANN)]).toEqual([
      0x87, 0x86, 0,
    ]);
    for (const one of clients) await one.expect('disconnect', { reasonCode: 0x87 });
    expect((await broker.api.send('GET /api/v1/users')).body.warnings).toBeUndefined();

    const refusals = JSON.stringify((await broker.api.send('GET /api/v1/refusals')).body);
    for (const cause of ['logins are required now', 'the password is wrong'])
      expect(refusals).toContain(cause);

    const ann = await connect(target, ANN);
    await broker.api.send('PUT /api/v1/access-rules/users/ann', {
      rules: [{ permission: 'allow', action: 'subscribe', topic: 'a' }],
      force: true,
    });
    const { verdicts } = await define(broker, 'POST /chains/rights/test', {
      ...RULES,
      client: { ...client, password: ANN.password, topic: 'a' },
    });
    expect(verdicts).toMatchObject([
      { isAllowed: true },
      { action: 'publish', isAllowed: false },
      { isAllowed: true },
    ]);
    await define(broker, 'PUT /chains/rights', RULES);
    expect(await ann.subscribe(['a', 'b'], { qos: 1 })).toEqual([1, 0x87]);

    await define(
      broker,
      'PUT /chains/login',
      { links: [{ kind: 'jwt', publicKeyPem: '-----BEGIN nothing' }] },
      400,
    );
    expect(
      (await broker.api.run('chains', 'set', 'login', `{kind: jwt, secret: ${SECRET}}`, '--yes')).stdout,
    ).toContain(HIDDEN);
    await define(broker, 'PUT /chains/login', { links: [{ kind: 'jwt', secret: HIDDEN }] });
    await broker.kill9();
    const [first] = await Promise.all([eventually(() => loginCode(target, ANN)), broker.launch()]);
    expect([first, await loginCode(target, { ...ANN, password: token() })]).toEqual([0x86, 0]);
    expect((await broker.api.run('chains', 'undo', 'login')).code).toBe(0);
    expect([await loginCode(target, ANN), await loginCode(target, WRONG)]).toEqual([0, 0x86]);
    for (const name of ['login', 'rights']) await define(broker, `DELETE /chains/${name}`);
    expect(await loginCode(target)).toBe(0);
    expect(broker.log()).not.toContain('sesame');
  });

  it('says whom it admits, what an edit would break, and that its server fails', async () => {
    const { broker, base, target } = await start();
    await broker.reload({ ...base, auth: { anonymous: true } });
    expect(await define(broker, 'PUT /chains/login', USERS)).toMatchObject({
      anonymousListeners: ['tcp'],
      warnings: [expect.stringContaining('Remove auth.anonymous')],
    });
    expect(await alarmsOf(broker)).toContain('admit every client that sends no user name: tcp');

    const dead = { kind: 'http', url: `http://127.0.0.1:${await freePort()}/` };
    const early = { links: [{ ...dead, url: `${dead.url}early`, headers: { 'X-Key': SECRET } }] };
    expect((await define(broker, 'PUT /chains/login', early)).warnings.join()).toContain('ECONNREFUSED');
    expect((await define(broker, 'POST /chains/login/test', { links: [dead] })).warnings.join()).toContain(
      'headers was removed',
    );
    await define(broker, 'POST /chains/login/undo');

    const ann = await connect(target, ANN);
    await ann.subscribe('$share/g/a', { qos: 1 });
    expect((await define(broker, 'POST /chains/rights/test', RULES)).subscriptions).toMatchObject({
      checked: 1,
      denied: 1,
    });
    await define(broker, 'PUT /chains/rights', RULES);
    await define(broker, 'POST /chains/rights/undo');
    ann.post('a', 'again');
    await ann.receive({ payload: 'again' });

    const failures = [{ source: 'auth.login[0] (http)', reason: expect.stringContaining('ECONNREFUSED') }];
    expect(await define(broker, 'POST /chains/login/test', { links: [dead] })).toMatchObject({
      refused: 1,
      failures,
    });
    const working = { kind: 'http', url: (await serve(() => 204)).url };
    for (const url of [dead.url, `${dead.url}edited`]) {
      const { warnings } = await define(broker, 'PUT /chains/rights', { links: [{ ...dead, url }] });
      expect(warnings.join()).toContain('ECONNREFUSED');
    }
    await define(broker, 'PUT /chains/rights', { links: [working] });
    expect((await broker.api.run('chains', 'set', 'login', JSON.stringify(dead))).code).toBe(0);
    await define(broker, 'PUT /chains/login', { links: [working] });
    const admitted = await connect(target, ANN);
    for (const name of ['login', 'rights'])
      await define(broker, `PUT /chains/${name}`, { links: [dead] }, 409);
    await admitted.ping();
    expect((await broker.api.run('chains', 'set', 'login', JSON.stringify(dead), '--force')).code).toBe(0);
    expect(await loginCode(target, ANN)).toBe(0x88);
    // Until the next round, the alarm may still be that of the dead server of the rights above.
    await eventually(async () => {
      expect((await define(broker, 'GET')).chains).toMatchObject([{ failures }, { failures: [] }]);
      expect(await broker.metric('shoalmq_alarms', /auth-servers/)).toBe(1);
    });
  });

  it('outlasts reloads, yields to the file, and is ignored where definitions are off', async () => {
    const { broker, base, target } = await start();
    const port = await freePort();
    const listeners = { ...base.listeners, added: { kind: 'tcp', host: '127.0.0.1', port } };
    await Promise.all([define(broker, 'PUT /chains/login', USERS), broker.reload({ listeners })]);
    expect([await loginCode(target, WRONG), await loginCode(at(port), WRONG)]).toEqual([0x86, 0x86]);
    await define(broker, 'PUT /bridges/both', sinkOf('both', server.settings('stored')));
    const auth = { passwordFile: broker.file('passwords', passwordsOf('bob')) };
    await broker.reload({ ...base, auth, bridges: { both: sinkOf('both').settings } });
    expect(await loginCode(target, ANN)).toBe(0x86);
    expect(await define(broker, 'GET')).toMatchObject({
      bridges: [{ source: 'file' }],
      chains: [{ source: 'file' }, { source: 'none' }],
    });
    await (await connect(target, { username: 'bob', password: 'pw' })).publish('both', 'file', { qos: 1 });
    await expectWritten(server, 'both', ['file']);
    expect(await alarmsOf(broker)).toMatch(
      /overrides the stored bridge both.*overrides the stored chain login/,
    );
    await define(broker, 'PUT /chains/login', USERS, 409);
    await define(broker, 'PUT /bridges/both', sinkOf('both'), 409);
    const plugin = broker.file('observer.mjs', 'export const hooks = { observer: {} };');
    expect((await broker.reload({ ...base, auth: { plugin, anonymous: true } })).status).toBe(200);
    expect([await loginCode(target, ANN), await loginCode(target, WRONG)]).toEqual([0, 0x86]);

    await broker.write({ ...base, admin: { definitions: false } }).restart();
    expect(await loginCode(target, WRONG)).toBe(0);
    expect((await broker.api.send('GET /api/v1/bridges')).body.items).toEqual([]);
    expect(await alarmsOf(broker)).toMatch(/ignores the stored/);
    await define(broker, 'PUT /chains/rights', RULES, 409);
    for (const request of ['PUT /bridges/new', 'POST /bridges/new/test'])
      await define(broker, request, sinkOf('new'), 409);
  });

  it('that cannot be applied is an alarm, closes the listeners, and stops no start', async () => {
    const { broker, target } = await start();
    const expectAlarms = (text: RegExp) =>
      eventually(async () => expect(await alarmsOf(broker)).toMatch(text));
    const restore = (key: string, record: unknown) =>
      broker.api.send('POST /api/v1/records/import', {
        key: `$records/${key}`,
        value: btoa(JSON.stringify(record)),
      });
    const file = broker.file('passwords', passwordsOf('bob'));
    for (const [name, record] of [
      ['login', null],
      ['login', { links: [{ kind: 'passwordFile', file }] }],
      ['login', { links: [{ kind: 'jwt', publicKeyPem: '-----BEGIN nothing' }] }],
      ['rights', { links: [] }],
    ] as const) {
      const client = await connect(target, ANN);
      await restore(`chain/${name}`, record);
      await client.expect('disconnect');
      expect(await loginCode(target, ANN)).toBe(0x88);
      await define(broker, `DELETE /chains/${name}`);
    }
    await restore('chain/login', { links: [{ kind: 'of a later release' }] });
    await restore('bridge/later', sinkOf('later', { laterKey: SECRET }));
    await broker.restart();
    expect(await loginCode(target, ANN)).toBe(0x88);
    await expectAlarms(/refuses clients, because it cannot apply/);
    expect(await broker.metric('shoalmq_alarms', /definitions/)).toBe(1);
    expect(JSON.stringify(await define(broker, 'GET'))).not.toContain('sesame');
    await define(broker, 'PUT /chains/login', USERS);
    expect(await loginCode(target, ANN)).toBe(0);
    await expectAlarms(/cannot apply the stored bridge later/);
    await define(broker, 'DELETE /bridges/later');
    await expectAlarms(/^\[\]$/);
  });
});

function token(): string {
  const parts = [{ alg: 'HS256' }, { sub: 'ann', exp: Math.round(Date.now() / 1_000) + 3_600 }];
  const text = parts.map(part => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  return `${text}.${createHmac('sha256', SECRET).update(text).digest('base64url')}`;
}
