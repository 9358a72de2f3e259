/** The safeguards that a node has without being told. The unit tests have their special cases. */
import { expect, it, onTestFinished } from 'vitest';
import { freePort } from './broker.js';
import { IS_CLIENT, issue, makeCertificates, removeCertificates, revoke } from './certificates.js';
import { connect } from './client/client.js';
import { at, FileBroker, passwordsOf } from './config-file.js';
import { eventually } from './deadline.js';
import { define, USERS } from './definitions.js';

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
