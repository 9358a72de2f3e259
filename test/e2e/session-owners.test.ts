/** Tests with real logins that a session belongs to its user. test/unit/broker/mqtt/server/owners.test.ts has the races. */
import { join } from 'node:path';
import { SignJWT } from 'jose';
import { expect, it } from 'vitest';
import { freePort } from '../support/e2e/broker.js';
import { attempt, type ConnectOptions, connackCode, connect } from '../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';

const ID_REFUSED = 2;
const SECRET = 'a secret of at least thirty-two bytes';

function tokenOf(subject: string, id: string): Promise<string> {
  const token = new SignJWT().setProtectedHeader({ alg: 'HS256' }).setSubject(subject).setJti(id);
  return token.sign(Buffer.from(SECRET));
}

async function start() {
  const broker = new FileBroker();
  const [port, plantPort] = [await freePort(), await freePort()];
  const passwordFile = broker.file('passwords', passwordsOf('carl', 'dora'));
  await broker
    .write({
      listeners: {
        tcp: { port },
        ws: { enabled: false },
        plant: { kind: 'tcp', port: plantPort, tenant: 'plant', auth: { passwordFile } },
      },
      auth: { login: [{ kind: 'users' }, { kind: 'jwt', secret: SECRET, from: 'username' }] },
    })
    .start();
  return { broker, main: at(port), plant: at(plantPort) };
}

const as = (username: string, clientId: string) => ({ username, password: 'pw', clientId, clean: false });

/** Returns the return code of the CONNACK, or whether the session was present. */
async function visit(target: ReturnType<typeof at>, options: ConnectOptions): Promise<number | boolean> {
  const client = await attempt(target, options);
  if (connackCode(client) !== 0) return connackCode(client);
  await client.disconnect();
  return client.connack.sessionPresent;
}

it('a session stays with its user until the user is deleted or the id is freed', {
  tags: 'long',
}, async () => {
  const { broker, main, plant } = await start();
  const { api } = broker;
  for (const name of ['ann', 'bob']) await api.send(`PUT /api/v1/users/${name}`, { password: 'pw' });

  expect(await visit(main, as(await tokenOf('meter-1', 'first'), 'meter'))).toBe(false);
  expect(await visit(main, as(await tokenOf('meter-2', 'other'), 'meter'))).toBe(ID_REFUSED);
  expect(await visit(main, as(await tokenOf('meter-1', 'renewed'), 'meter'))).toBe(true);

  await visit(main, as('ann', 'pump'));
  await api.send('POST /api/v1/clients/pump/subscribe', { subscriptions: [{ filter: 'a', qos: 1 }] });
  for (const clean of [true, false])
    expect(await visit(main, { ...as('bob', 'pump'), clean })).toBe(ID_REFUSED);
  const { stdout } = await api.run('refusals');
  expect(stdout).toContain('its owner is the user "ann"');
  expect(stdout).toContain('--end-session');
  await eventually(async () => {
    const { health, findings } = (await api.send('GET /api/v1/status')).body;
    expect([health, findings]).toEqual([
      'yellow',
      expect.arrayContaining([expect.objectContaining({ name: 'client-ids' })]),
    ]);
  });

  const file = join(broker.folder, 'backup');
  expect(await api.run('backup', file)).toMatchObject({ code: 0 });
  const copy = await start();
  expect(await copy.broker.api.run('restore', file)).toMatchObject({ code: 0 });
  expect(await visit(copy.main, as('bob', 'pump'))).toBe(ID_REFUSED);
  expect(await visit(copy.main, as('ann', 'pump'))).toBe(true);

  await api.send('DELETE /api/v1/users/ann');
  await eventually(async () => expect(await visit(main, as('bob', 'pump'))).toBe(true));

  expect(await visit(main, as('bob', 'meter'))).toBe(ID_REFUSED);
  expect(await api.run('clients', 'kick', 'meter', '--end-session')).toMatchObject({ code: 0 });
  expect(await visit(main, as('bob', 'meter'))).toBe(false);

  const carl = await connect(plant, as('carl', 'valve'));
  expect(await visit(plant, as('dora', 'valve'))).toBe(ID_REFUSED);
  await carl.disconnect();
  expect(await visit(plant, as('dora', 'valve'))).toBe(ID_REFUSED);
  broker.file('passwords', passwordsOf('dora'));
  await eventually(async () => expect(await visit(plant, as('dora', 'valve'))).toBe(true));
});

it('sessions pass between users, stay with a local backend, and are freed in a moved password file', async () => {
  const broker = new FileBroker();
  const [port, localPort] = [await freePort(), await freePort()];
  const [main, local] = [at(port), at(localPort)];
  const configOf = (file: string, ...users: string[]) => ({
    listeners: {
      tcp: { port },
      ws: { enabled: false },
      internal: { kind: 'tcp', port: localPort, auth: { anonymous: true, rights: [] } },
    },
    auth: { passwordFile: broker.file(file, passwordsOf(...users)) },
  });
  await broker.write(configOf('passwords', 'ann', 'bob', 'carl')).start();
  const { api } = broker;

  // One request passes fewer sessions than these.
  const fleet = Array.from({ length: 210 }, (_, index) => `meter-${index}`);
  await Promise.all([...fleet, 'ann'].map(clientId => visit(main, as('ann', clientId))));
  await visit(main, as('carl', 'valve'));
  const passed = await api.run('clients', 'pass-sessions', '--from', 'ann', '--to', 'bob');
  expect(passed).toMatchObject({ code: 0, stdout: '211 sessions passed to the user "bob"\n' });
  expect(new Set(await Promise.all(fleet.map(id => visit(main, as('bob', id)))))).toEqual(new Set([true]));
  expect(await visit(main, as('ann', 'meter-0'))).toBe(ID_REFUSED);
  expect(await visit(main, as('bob', 'valve'))).toBe(ID_REFUSED);
  const again = await api.run('clients', 'pass-sessions', '--from', 'ann', '--to', 'bob');
  expect([again.code, again.stderr]).toEqual([1, expect.stringContaining('has no such session')]);
  const pass = (body: object) => api.send('POST /api/v1/pass-sessions', body);
  expect((await pass({ to: 'ann' })).status).toBe(400);
  expect((await pass({ to: 'ann', clientIds: ['meter-0'] })).body).toEqual({ passed: 1, missing: [] });
  expect(await visit(main, as('ann', 'meter-0'))).toBe(true);

  const backend = { clientId: 'backend', clean: false };
  await visit(local, backend);
  expect(await visit(main, as('bob', 'backend'))).toBe(ID_REFUSED);
  expect(await visit(local, backend)).toBe(true);

  broker.write(configOf('moved', 'ann', 'bob'));
  expect((await api.send('POST /api/v1/config/reload')).status).toBe(200);
  expect(await visit(main, as('bob', 'valve'))).toBe(true);
  expect(await visit(main, as('bob', 'meter-0'))).toBe(ID_REFUSED);
});
