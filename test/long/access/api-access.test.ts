/** API keys and bans across restarts, backups, the growth into a cluster and the loss of its majority. */
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, runCli, type Settings } from '../../support/e2e/broker.js';
import { makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { attempt, connackCode, connect, cutAllClients } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const BANNED = 0x8a;

async function started(set: Settings = {}, prepare?: Broker['prepare']): Promise<Broker> {
  const broker = new Broker({ set: { 'threads.mqtt': 1, ...set } });
  if (prepare !== undefined) broker.prepare = prepare;
  onTestFinished(async () => {
    cutAllClients();
    await broker.stop();
    broker.removeFiles();
  });
  await broker.start();
  return broker;
}

async function codeFor(broker: Broker, clientId: string): Promise<number> {
  return connackCode(await attempt(broker, { version: 5, clientId }));
}

describe('a standalone node', () => {
  it('is managed by commands, and keeps keys and bans through a crash and in a backup', async () => {
    const broker = await started();
    const api = new ApiClient(broker);
    const key = (await api.run('keys', 'create', 'grafana')).stdout.trim();
    expect((await api.run('keys', 'list')).stdout).toMatch(/^grafana +viewer +\(all\) .* admin\.token$/m);
    const added = await api.run('ban', 'add', 'client', '../x', '--for', '2h', '--reason', 'a\x1b[31m');
    expect(added.stdout).toMatch(/^the client \.\.\/x in all tenants is banned until 2/);
    expect((await api.run('ban', 'list')).stdout).toMatch(/^client +\.\.\/x +\(all\) .* a\?\[31m$/m);
    expect((await api.run('dashboard')).stdout).toContain(`${api.url}/#login=`);
    expect(broker.log()).toMatch(/"audit":true,"caller":"admin.token".*"who":"..\/x"/);
    expect(broker.log()).not.toMatch(new RegExp(`${key.split(':')[1]}|#login`));

    await broker.kill9();
    await broker.launch();
    const backup = join(broker.dataDir, 'backup');
    expect(await api.run('backup', backup)).toMatchObject({ code: 0 });
    const restored = await started();
    expect(await api.at(restored).run('restore', backup)).toMatchObject({ code: 0, stderr: '' });
    for (const one of [broker, restored]) {
      expect(await codeFor(one, '../x')).toBe(BANNED);
      expect(await api.at(one).withKey(key).status('GET /api/v1/bans')).toBe(200);
    }

    const keyFile = join(broker.dataDir, 'key');
    writeFileSync(keyFile, key);
    const refused = await api.run('ban', 'remove', 'client', '../x', '--token-file', keyFile);
    expect(refused).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('needs the role administrator'),
    });
    expect(await api.run('ban', 'remove', 'client', '../x')).toMatchObject({ code: 0 });
    expect(await api.run('keys', 'delete', 'grafana')).toMatchObject({ code: 0 });
    expect([await codeFor(broker, '../x'), await api.withKey(key).status('GET /api/v1/bans')]).toEqual([
      0, 401,
    ]);
  });

  it('takes a free port if the default is in use, follows its keys file, and ends a ban in time', async () => {
    // The port is in use either way: by this server, or by the program that keeps this server from binding it.
    const blocker = createServer();
    await new Promise(done => blocker.once('error', done).listen(9465, '127.0.0.1', () => done(undefined)));
    onTestFinished(() => void blocker.close());
    const set: Record<string, string> = {};
    const broker = new Broker({ set });
    broker.prepare = dataDir => {
      set['admin.keysFile'] = `${dataDir}.keys`;
      writeFileSync(set['admin.keysFile'], 'first:secret:administrator\n');
    };
    onTestFinished(() => broker.stop().then(() => broker.removeFiles()));
    await broker.start();
    const api = new ApiClient(broker).withKey('first:secret');
    expect(api.url).not.toMatch(/:9465$/);
    expect(broker.log()).toContain('port 9465 is in use');
    expect(await api.status('POST /api/v1/bans', { kind: 'clientId', who: 'brief', seconds: 1 })).toBe(200);
    await eventually(async () => expect(await codeFor(broker, 'brief')).toBe(0));
    cutAllClients();
    writeFileSync(set['admin.keysFile'], 'second:secret:viewer\n');
    await eventually(async () => expect(await api.status('GET /api/v1/bans')).toBe(401));
    expect(await api.withKey('second:secret').status('GET /api/v1/bans')).toBe(200);
    rmSync(set['admin.keysFile']);
    await eventually(async () =>
      expect(await api.withKey('second:secret').status('GET /api/v1/bans')).toBe(401),
    );
    writeFileSync(set['admin.keysFile'], 'third:secret:viewer\n');
    await eventually(async () =>
      expect(await api.withKey('third:secret').status('GET /api/v1/bans')).toBe(200),
    );
  });

  it('speaks TLS, which its commands trust, and renews its certificate', async () => {
    const [first, second] = [makeCertificates(), makeCertificates()];
    onTestFinished(() => [first, second].forEach(removeCertificates));
    const api = new ApiClient(
      await started({ 'admin.tls.certFile': first.certFile, 'admin.tls.keyFile': first.keyFile }),
    );
    expect((await api.run('dashboard')).stdout).toMatch(/^https:\/\/127\.0\.0\.1:\d+\/#login=/);
    expect((await api.run('keys', 'list', '--url', api.url)).stderr).toContain(
      'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
    );
    copyFileSync(second.certFile, first.certFile);
    copyFileSync(second.keyFile, first.keyFile);
    const target = {
      host: '127.0.0.1',
      port: Number(new URL(api.url).port),
      ca: readFileSync(second.caFile),
    };
    await eventually(
      () =>
        new Promise((resolve, reject) => {
          const socket = connectTls(target, () => resolve(socket.destroy())).on('error', reject);
        }),
    );
    expect(await api.run('keys', 'list')).toMatchObject({ code: 0 });
    const mixed = [
      '--set',
      `admin.tls.certFile=${first.certFile}`,
      '--set',
      `admin.tls.keyFile=${first.caFile}`,
    ];
    expect((await runCli(['check-config', ...mixed])).stderr).toContain(
      'SHOAL_TLS_CERTIFICATE: admin.tls cannot be used',
    );
  });
});

describe('a cluster', () => {
  const hosts: ClusterHost[] = [];
  stopAfterAll(() => hosts);

  it("takes over a standalone node's records, spreads changes, and keeps them without a majority", async () => {
    for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0]));
    const [a, b, c] = hosts.map(({ broker }) => broker);
    const api = new ApiClient(a);
    a.changed = { 'cluster.enabled': false };
    await a.start();
    const early = await api.newKey('early', 'viewer');
    const revoked = await api.newKey('revoked', 'viewer');
    a.changed = {};
    await a.restart();
    await startAll(hosts.slice(1));
    await expectWhole(hosts);
    await expectReplicated(hosts);
    const hasKey = async (key: ApiClient, broker: Broker, name: string, has: boolean) => {
      const names = async () =>
        (await api.at(broker).send('GET /api/v1/keys')).body.items.map(item => item.name);
      await eventually(async () => expect((await names()).includes(name)).toBe(has));
      expect(await key.at(broker).status('GET /api/v1/bans')).toBe(has ? 200 : 401);
    };
    await hasKey(revoked, c, 'revoked', true);

    // Node c misses these changes.
    await c.stop();
    const client = await connect(a, { version: 5, clientId: 'bad' });
    expect(await api.at(b).status('POST /api/v1/bans', { kind: 'clientId', who: 'bad' })).toBe(200);
    await client.expect('disconnect');
    expect(await api.at(b).status('DELETE /api/v1/keys/revoked')).toBe(204);
    await c.launch();
    await hasKey(revoked, c, 'revoked', false);

    const backup = join(a.dataDir, 'backup');
    expect((await api.run('backup', backup)).stdout).toContain('2 entries of the map');

    await Promise.all([a.kill9(), b.kill9(), c.stop()]);
    await c.launch();
    expect(await codeFor(c, 'bad')).toBe(BANNED);
    await hasKey(early, c, 'early', true);
    expect(await api.at(c).status('POST /api/v1/bans', { kind: 'clientId', who: 'other' })).toBe(503);
    await Promise.all([a.launch(), b.launch()]);
  });
});
