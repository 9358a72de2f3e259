/** The safeguards that a node has without being told. The unit tests have their special cases. */
import { expect, it, onTestFinished } from 'vitest';
import { freePort } from '../support/e2e/broker.js';
import {
  IS_CLIENT,
  issue,
  makeCertificates,
  removeCertificates,
  revoke,
} from '../support/e2e/certificates.js';
import { connect } from '../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { define, USERS } from '../support/e2e/definitions.js';

const rule = (permission: string, topic: string) => ({ permission, action: 'all', topic });
const DENIED = 0x87;

it('applies stored rules without a chain, guards the first allow, and refuses pages of other sites', async () => {
  const [tcp, ws] = [await freePort(), await freePort()];
  const broker = new FileBroker();
  await broker.write({ listeners: { tcp: { port: tcp }, ws: { port: ws } } }).start();
  const put = (subject: string, rules: object[], force?: boolean) =>
    broker.api.send(`PUT /api/v1/access-rules/${subject}`, { rules, force });
  const client = (clientId: string, more = {}) => connect(at(tcp), { version: 5, clientId, ...more });
  const codesFor = async (...filters: string[]) => {
    const probe = await client('probe');
    const codes = await probe.subscribe(filters, { qos: 1 });
    await probe.disconnect();
    return codes;
  };

  const backend = await client('backend', { clean: false, expiry: 3600 });
  await backend.subscribe('#', { qos: 1 });
  const device = await client('device');
  expect((await put('clients/backend', [rule('deny', 'private')])).status).toBe(200);
  await put('clients/probe', [rule('deny', 'private')]);
  await eventually(async () => expect(await codesFor('private', 'other')).toEqual([DENIED, 1]));
  await backend.disconnect();
  const resumed = await client('backend', { clean: false, expiry: 3600 });
  for (const topic of ['private', 'other']) await device.publish(topic, topic, { qos: 1 });
  expect(await resumed.receiveTexts(1)).toEqual(['other']);

  const lockOut = async (subject: string, topic: string) =>
    (await put(subject, [rule('allow', topic)])).body.error;
  expect(await lockOut('clients/backend', '#')).toMatch(/1 connected client, such as device\./);
  expect(await lockOut('all', 'other')).toMatch(/1 connected client, such as backend\./);
  await resumed.disconnect();
  await eventually(async () =>
    expect(await lockOut('all', 'public')).toMatch(/as device\..*Absent clients such as backend/),
  );
  expect(await codesFor('other')).toEqual([1]);
  expect((await put('all?tenant=empty', [rule('allow', 'public')])).status).toBe(200);
  expect((await put('all', [rule('allow', 'public')], true)).status).toBe(200);
  await broker.api.send('DELETE /api/v1/access-rules/all');
  await broker.kill9();
  await broker.launch();
  expect(await eventually(() => codesFor('public', 'other'))).toEqual([DENIED, DENIED]);

  const page = (origin: string, login = {}) =>
    connect(at(ws), { transport: 'ws', headers: { origin, 'user-agent': 'Mozilla/5.0' }, ...login });
  await page('http://localhost:3000');
  await expect(page('https://site.example')).rejects.toThrow('403');
  await broker.api.send('PUT /api/v1/users/ann', { password: 'pw' });
  await define(broker, 'PUT /chains/login', USERS);
  await page('https://site.example', { username: 'ann', password: 'pw' });
});

it('guards sleeping publishers, raises an alarm for their denied messages, and opens again', async () => {
  const tcp = await freePort();
  const broker = new FileBroker({ 'threads.mqtt': 1 });
  await broker.write({ listeners: { tcp: { port: tcp }, ws: { enabled: false } } }).start();
  await broker.api.send('PUT /api/v1/users/meter', { password: 'pw' });
  const report = async (clientId: string, login = {}) => {
    const sensor = await connect(at(tcp), { version: 5, clientId, ...login });
    const code = await sensor.publish('sensors/1', '21.5', { qos: 1 });
    await sensor.disconnect();
    return code;
  };
  const lockOut = async (subject: string, topic: string) =>
    (
      await broker.api.send(`PUT /api/v1/access-rules/${subject}?dryRun=true`, {
        rules: [rule('allow', topic)],
      })
    ).body.lockOut;
  const acl = async (...words: string[]) => (await broker.api.run('acl', ...words)).code;

  await report('');
  await eventually(async () => expect(await lockOut('clients/backend', 'sensors/#')).toBeUndefined());
  await define(broker, 'PUT /chains/login', USERS);
  const login = { username: 'meter', password: 'pw' };
  await report('sensor', login);
  await eventually(async () =>
    expect(await lockOut('clients/backend', 'sensors/#')).toContain('Absent publishers such as sensor '),
  );
  expect(await lockOut('all', 'home/#')).toContain('Absent publishers');
  expect([await lockOut('users/meter', 'sensors/#'), await lockOut('all', '#')]).toEqual([
    undefined,
    undefined,
  ]);

  expect(await acl('set', '--client', 'backend', 'allow subscribe sensors/#')).toBe(1);
  expect(await acl('unmatched', 'allow')).toBe(0);
  expect(await acl('set', '--client', 'backend', 'allow subscribe sensors/#')).toBe(0);
  expect(await acl('unmatched', 'deny')).toBe(1);
  expect(await acl('unmatched', 'deny', '--force')).toBe(0);
  await eventually(async () => expect(await report('sensor', login)).toBe(DENIED));
  await eventually(() =>
    expect(broker.log()).toMatch(/"alarm":"drops".*not_authorized.*sensor.*acl unmatched allow/),
  );
  expect(await acl('unmatched', 'allow')).toBe(0);
  await eventually(async () => expect(await report('sensor', login)).toBe(0x10));
});

it('disconnects the clients of a changed password and of a revoked certificate, and no others', async () => {
  const certificates = makeCertificates();
  onTestFinished(() => removeCertificates(certificates));
  const { authority, ca, caFile, certFile, keyFile, client: stolen } = certificates;
  const port = await freePort();
  const broker = new FileBroker();
  const files = { caFile, certFile, keyFile, crlFile: broker.file('lists', revoke(authority)) };
  const tls = { enabled: true, host: '127.0.0.1', port, clientCertificate: 'optional', ...files };
  const auth = {
    passwordFile: broker.file('passwords', passwordsOf('ann', 'bob')),
    certificateLogin: 'fallback',
  };
  await broker.write({ auth, listeners: { tcp: { enabled: false }, ws: { enabled: false }, tls } }).start();
  const client = (login: object) => connect({ ...at(port), ca }, { version: 5, transport: 'tls', ...login });
  const revoked = [await client(stolen), await client({ username: 'ann', password: 'pw' })];
  const kept = [
    await client(issue('lamp', IS_CLIENT, authority).identity),
    await client({ username: 'bob', password: 'pw' }),
  ];
  broker.file('lists', revoke(authority, stolen));
  broker.file(
    'passwords',
    passwordsOf('ann', 'bob').replace('$101$', () => '$102$'),
  );
  for (const one of revoked) await one.expect('disconnect', { reasonCode: DENIED });
  for (const one of kept) await one.ping();
});
