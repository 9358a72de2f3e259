import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { freePort } from '../support/e2e/broker.js';
import { attempt, type ConnectOptions, connackCode, connect } from '../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';

const as = (username: string, more: ConnectOptions = {}) => ({
  version: 5 as const,
  username,
  password: 'pw',
  ...more,
});
const codeAt = async (where: number | string, options: ConnectOptions) =>
  connackCode(await attempt(at(where), { version: 5, ...options }));

it('gives each listener its own logins, rules, tenant and limit, and reloads them', async () => {
  const broker = new FileBroker({ 'threads.mqtt': 2 });
  const [main, plant, added] = [await freePort(), await freePort(), await freePort()];
  const socketFile = join(broker.folder, 'mqtt.sock');
  const host = '127.0.0.1';
  const listeners = {
    tcp: { host, port: main },
    ws: { enabled: false },
    plant: {
      kind: 'tcp',
      host,
      port: plant,
      tenant: 'acme',
      connectionsMax: 1,
      auth: { passwordFile: broker.file('plant', passwordsOf('cy', 'other/dan')), rights: [] },
    },
    local: { kind: 'unix', socketFile, socketMode: 600, auth: { anonymous: true, rights: [] } },
  };
  const auth = {
    passwordFile: broker.file('main', passwordsOf('ann')),
    aclFile: broker.file('acl', 'user ann\ntopic open\n'),
  };
  await broker.write({ listeners, auth }).start();

  expect(statSync(socketFile).mode & 0o777).toBe(0o600);
  const local = await connect(at(socketFile), { version: 5, clientId: 'local' });
  const ann = await connect(at(main), as('ann'));
  expect([await local.subscribe('#'), await ann.subscribe('#')]).toEqual([[0], [0x87]]);
  expect([await codeAt(main, {}), await codeAt(main, as('cy'))]).toEqual([0x87, 0x86]);
  const cy = await connect(at(plant), as('cy', { clientId: 'cy' }));
  const { body } = await broker.api.send('GET /api/v1/clients/cy?tenant=acme');
  expect(body.connection).toMatchObject({ listener: 'plant', user: 'cy' });
  expect(await codeAt(plant, as('cy'))).toBe(0x97);
  const metric = (name: string) => broker.metric(`shoalmq_listener_${name}`, /listener="plant"/);
  expect([await metric('connections'), await metric('refused_total')]).toEqual([1, 1]);

  // A mistake that shows only when the last listener opens changes nothing.
  const more = { kind: 'tcp', host, port: added };
  const next = { auth, limits: { qosMax: 1 }, log: { format: 'json' }, sys: { intervalSeconds: 5 } };
  const taken = { kind: 'ws', host, port: broker.metricsPort };
  const refused = await broker.reload({ ...next, listeners: { ...listeners, more, taken } });
  expect([refused.status, refused.body.error]).toEqual([409, expect.stringContaining('is in use')]);
  await expect(connect(at(added), as('ann'))).rejects.toThrow('ECONNREFUSED');
  for (const empty of ['', '# a comment\n\n'])
    expect((await broker.reload(empty)).body.error).toContain('has become empty');
  expect((await connect(at(main), as('ann'))).connack.properties?.maximumQoS).toBeUndefined();

  const wider = { ...listeners.plant, connectionsMax: 5 };
  expect(
    (await broker.reload({ ...next, listeners: { ...listeners, plant: wider, local: undefined, more } }))
      .body,
  ).toEqual({
    applied: ['limits.qosMax', 'listeners.plant.connectionsMax', 'listeners.local', 'listeners.more'],
    needRestart: ['sys.intervalSeconds'],
  });
  await local.expectRefused(0x8b);
  expect(existsSync(socketFile)).toBe(false);
  expect((await connect(at(added), as('ann'))).connack.properties?.maximumQoS).toBe(1);
  expect([await codeAt(plant, as('other/dan')), await codeAt(plant, as('ann'))]).toEqual([0x86, 0x86]);

  broker.write({
    listeners: { ...listeners, plant: { ...wider, auth: { rights: [] } } },
    auth,
    log: { level: 'debug' },
  });
  broker.process!.kill('SIGHUP');
  await cy.expectRefused(0x87);
  // The shared password file has ann in the default tenant.
  expect(await codeAt(plant, as('ann'))).toBe(0x86);
  await ann.ping();
  await eventually(async () => {
    await connect(at(socketFile), { version: 5 });
    expect(broker.log()).toMatch(/"listener":"local".*a client is connected/);
  });
});

it('gives a listener its own limits and features, and keeps its clients out of the device history', async () => {
  const broker = new FileBroker({ 'threads.mqtt': 2 });
  const [devices, viewers] = [await freePort(), await freePort()];
  const fileWith = (own: object) => ({
    listeners: {
      tcp: { port: devices },
      ws: { enabled: false },
      viewers: { kind: 'tcp', port: viewers, ...own },
    },
  });
  const own = { limits: { sessionExpirySecondsMax: 0 }, features: { deviceHistory: false } };
  await broker.write(fileWith(own)).start();
  const join = (port: number, clientId: string) => connect(at(port), { version: 5, clientId });
  const listed = async (view: string) =>
    (await broker.api.send(`GET /api/v1/devices?view=${view}`)).body.items.map(
      ({ clientId }: { clientId: string }) => clientId,
    );
  const factsOf = async (id: string) =>
    (await broker.api.send(`GET /api/v1/clients/${id}/explain?topic=t`)).body.facts;

  const clients = [await join(viewers, 'tab'), await join(devices, 'meter')];
  expect(await listed('never-published')).toEqual(['meter']);
  for (const client of clients) client.wire.destroy();
  await eventually(async () => expect(await broker.metric('shoalmq_connections')).toBe(0));
  expect(await listed('gone')).toEqual(['meter']);
  expect(await factsOf('tab')).toEqual([
    'Its listener "viewers" sets limits.sessionExpirySecondsMax=0, features.deviceHistory=false.',
  ]);

  const tab = await join(viewers, 'tab');
  const { body } = await broker.reload(fileWith({ ...own, limits: { qosMax: 0 } }));
  expect(body.applied).toEqual([
    'listeners.viewers.limits.sessionExpirySecondsMax',
    'listeners.viewers.limits.qosMax',
  ]);
  await tab.expectRefused(0x98);
  expect((await join(viewers, 'tab')).connack.properties?.maximumQoS).toBe(0);
});
