/** The chains on real nodes: the documented file, a storm of logins, and stored users in a backup and a cluster. */
import { execFileSync } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { SignJWT } from 'jose';
import { describe, expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { setPassword } from '../../../src/broker/auth/io/password-edit.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, runCli, type Settings } from '../../support/e2e/broker.js';
import { attempt, connackCode, connect, cutAllClients, sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectWhole, startAll, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { blocks } from '../../support/markdown.js';
import { $, fileWith, serve } from '../../support/unit/broker/auth/chain/rig.js';

const SECRET = 'a secret of more than thirty-two bytes';
const STORED = { 'auth.login': '[{kind: users}]', 'auth.rights': '[{kind: rules}]' };

async function started(set: Settings): Promise<Broker> {
  const broker = new Broker({ set: { 'threads.mqtt': 1, 'listeners.tcp.host': '127.0.0.1', ...set } });
  onTestFinished(async () => {
    cutAllClients();
    await broker.stop();
    broker.removeFiles();
  });
  await broker.start();
  return broker;
}

const codeFor = async (broker: Broker, username: string, password: string) =>
  connackCode(await attempt(broker, { version: 5, username, password }));

describe('a standalone node', () => {
  it('runs the documented chains, and Explain names the link', async () => {
    const server = await serve(({ url, text }) => {
      const { password, topic } = JSON.parse(text);
      if (url === '/acl') return { result: topic === 'open' ? 'allow' : 'deny' };
      return password === 'of the server' ? { result: 'allow', tenant: 'acme' } : { result: 'ignore' };
    });
    const page = blocks('docs/authentication.md', 'yaml')[0]!;
    const { auth } = parse(
      page.replaceAll('http://127.0.0.1:3000', server.url).replace('jwt.key', fileWith(SECRET)),
    );
    const broker = await started({
      'auth.login': JSON.stringify(auth.login),
      'auth.rights': JSON.stringify(auth.rights),
    });
    const api = new ApiClient(broker);
    await api.send('PUT /api/v1/users/cy?tenant=acme', { password: 'of the store' });
    const token = await new SignJWT({ sub: 'ann', org: 'acme' })
      .setProtectedHeader({ alg: 'HS256' })
      .sign(Buffer.from(SECRET));
    const ann = await connect(broker, { version: 5, clientId: 'ann', username: 'x', password: token });
    await ann.subscribe(['open'], { qos: 1 });
    for (const [username, password] of [
      ['bob', 'of the server'],
      ['acme/cy', 'of the store'],
    ]) {
      await (await connect(broker, { version: 4, username, password })).publish('open', username, { qos: 1 });
      await ann.receive({ payload: username });
    }
    expect(await codeFor(broker, 'acme/cy', 'a wrong password')).toBe(0x86);
    await api.send('PUT /api/v1/access-rules/all?tenant=acme', {
      rules: [{ permission: 'deny', action: 'all', topic: 'open' }],
    });
    await eventually(async () => {
      const { body } = await api.send('GET /api/v1/clients/ann/explain?tenant=acme&topic=open');
      expect(JSON.stringify(body)).toContain('of auth.rights[0] (rules) applies');
    });
    expect(broker.log()).toContain('auth.login[2] (users)');
    expect(broker.log()).not.toMatch(
      new RegExp(`of the store|of the server|a wrong password|${token}|${SECRET}`),
    );
  });

  it('refuses none of 1,000 logins while their server is slow, and admits none when it hangs', async () => {
    let isHanging = false;
    const server = await serve(() => (isHanging ? undefined : sleep(50).then(() => 204)));
    const login = [{ kind: 'http', url: server.url, body: { username: $('username') }, timeoutMs: 10_000 }];
    // Only the login server's own time limit may end a login here.
    const broker = await started({
      'auth.login': JSON.stringify(login),
      'limits.connectTimeoutMs': DEADLINE_MS,
    });
    const talker = await connect(broker, { version: 5, username: 'talker' });
    await talker.subscribe(['t'], { qos: 1 });
    const storm = () => Array.from({ length: 1_000 }, (_, at) => codeFor(broker, `user-${at}`, 'x'));
    expect(new Set(await Promise.all(storm()))).toEqual(new Set([0]));
    expect(server.connections).toBeLessThanOrEqual(128);

    isHanging = true;
    const waiting = storm();
    await eventually(() => expect(server.seen.length).toBeGreaterThan(1_001));
    const echo = talker
      .publish('t', 'meanwhile', { qos: 1 })
      .then(() => talker.receive({ payload: 'meanwhile' }));
    expect(await Promise.race([echo.then(() => 'the message'), ...waiting])).toBe('the message');
    expect(new Set(await Promise.all(waiting))).toEqual(new Set([0x88]));
    isHanging = false;
    expect(await codeFor(broker, 'later', 'x')).toBe(0);
  });

  it("checks passwords while libuv's threads are all blocked", async () => {
    const passwordFile = fileWith('');
    await setPassword(passwordFile, 'ann', 'pw', 'argon2');
    const pipe = `${passwordFile}.pipe`;
    execFileSync('mkfifo', [pipe]);
    // Opening a pipe without a writer blocks a thread of libuv, as a hanging DNS server does.
    const source = `import { open } from 'node:fs';
      export const hooks = { observer: { published() { for (let i = 0; i < 4; i++) open(${JSON.stringify(pipe)}, 'r', () => {}); } } };`;
    const broker = await started({
      'auth.passwordFile': passwordFile,
      'auth.plugin': fileWith(source, 'plugin.mjs'),
      'limits.authCacheSeconds': 0,
    });
    const ann = await connect(broker, { version: 5, username: 'ann', password: 'pw' });
    await ann.publish('t', 'block', { qos: 1 });
    onTestFinished(() => closeSync(openSync(pipe, 'r+')));
    expect([await codeFor(broker, 'ann', 'wrong'), await codeFor(broker, 'ann', 'pw')]).toEqual([0x86, 0]);
  });

  it('manages users and rules by commands, and has them in a backup', async () => {
    const [broker, restored] = await Promise.all([started(STORED), started(STORED)]);
    const api = new ApiClient(broker);
    const node = ['--set', `node.dataDir=${join(broker.dataDir, 'data')}`];
    const added = await runCli(['users', 'set', 'bob', '--tenant', 'acme', '--stdin', ...node], 'pw\n');
    expect(added.stdout).toMatch(/^bob +acme +no /m);
    const rules = await api.run(
      'acl',
      'set',
      '--tenant',
      'acme',
      '--user',
      'bob',
      'deny all a/b',
      'allow all a/#',
    );
    expect(rules.stdout).toMatch(/^acme +user bob +deny +all +a\/b .*\nacme +user bob +allow /m);
    const backup = join(broker.dataDir, 'backup');
    await api.run('backup', backup);
    expect(await api.at(restored).run('restore', backup)).toMatchObject({ code: 0 });
    const bob = await connect(restored, { version: 5, username: 'acme/bob', password: 'pw' });
    await bob.subscribe(['a/c'], { qos: 1 });
    await bob.publish('a/c', 'mine', { qos: 1 });
    await bob.receive({ payload: 'mine' });
    expect(await api.at(restored).run('users', 'delete', 'bob', '--tenant', 'acme')).toMatchObject({
      code: 0,
    });
    await bob.expect('disconnect');
  });
});

describe('a cluster', () => {
  const hosts: ClusterHost[] = [];
  stopAfterAll(() => hosts);

  it('applies changes of users and rules to the clients of another node', async () => {
    for (const name of ['a', 'b']) hosts.push(await ClusterHost.make(name, hosts[0]));
    const [a, b] = hosts.map(({ broker }) => broker);
    a.changed = b.changed = { ...STORED, 'listeners.tcp.host': '127.0.0.1' };
    await startAll(hosts);
    await expectWhole(hosts);
    const api = new ApiClient(a);
    await eventually(async () =>
      expect(await api.status('PUT /api/v1/users/ann', { password: 'pw' })).toBe(200),
    );
    await eventually(async () => expect(await codeFor(b, 'ann', 'pw')).toBe(0));
    const ann = await connect(b, { version: 5, clientId: 'ann', username: 'ann', password: 'pw' });
    const explained = async () =>
      JSON.stringify((await api.send('GET /api/v1/clients/ann/explain?topic=t')).body);
    await api.send('PUT /api/v1/access-rules/users/ann', {
      rules: [{ permission: 'deny', action: 'all', topic: 't' }],
    });
    await eventually(async () => expect(await explained()).toContain('of auth.rights[0] (rules) applies'));
    await api.send('DELETE /api/v1/users/ann');
    await ann.expect('disconnect');
  });
});
