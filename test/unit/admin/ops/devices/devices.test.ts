/**
 * The records of devices could harm these people, and each has tests.
 *
 * | who | harm | tests |
 * | --- | --- | --- |
 * | an operator | A healthy device is blamed for a stop, its sleep, its changing address or a missing node. | here, long/devices/device-records.test.ts |
 * | a fleet | Random ids or another tenant displace its records. | table.test.ts |
 * | a tenant | Another one sees or deletes its devices. | here, e2e/recent-past.test.ts |
 * | a device's owner | An address outlives its age, its deletion or its tenant. | io/file.test.ts, long/devices/device-records.test.ts |
 * | a small node | The records fill its memory, its log or its disk, or prevent a start. | here, table.test.ts, io/file.test.ts |
 * | a reader of the lists | A client id acts as markup or as a terminal's command. | here, long/dashboard/dashboard-devices.test.ts |
 */
import { expect, it } from 'vitest';
import { Rules } from '../../../../../src/admin/ops/devices/rules.js';
import { REASON } from '../../../../../src/broker/codec/codec.js';
import {
  type EndedBatch,
  EndedConnections,
} from '../../../../../src/broker/mqtt/connection/ended-connections.js';
import { historyText, rankingText } from '../../../../../src/program/cli/tables/devices.js';
import { SLOW } from '../../../../support/e2e/tiers.js';
import { DAY_MS, DeviceRig } from '../../../../support/unit/admin/ops/devices/rig.js';

const RESET = { kind: 'error', code: 'ECONNRESET' } as const;

const drain = ({ broker }: DeviceRig) => {
  for (const { server } of broker.shards) server.sendAway(REASON.useAnotherServer, 'a drain', 'defer-will');
  broker.advance(200);
};

it('lists the gone devices, first those without a DISCONNECT, and neither returned nor assigned ids', async () => {
  const rig = new DeviceRig();
  const [dead, returned, assigned, orderly] = ['dead', 'returned', '', 'orderly', 'drained'].map(id =>
    rig.connect(id),
  );
  rig.connect('frozen', '10.0.0.2', { keepalive: 2 });
  rig.broker.advance(5_000);
  for (const client of [dead, returned, assigned]) client.cut();
  orderly.disconnect();
  drain(rig);
  rig.connect('returned');
  const { items, counts, warnings } = await rig.rank('gone');
  expect(items).toMatchObject([
    { clientId: 'dead', state: 'lost', connections: [{ by: 'network', address: '10.0.0.1', node: 'a' }] },
    { clientId: 'frozen', state: 'lost', connections: [{ reasonCode: REASON.keepAliveTimeout }] },
    { clientId: 'drained', state: 'sent-away', connections: [{ reason: 'a drain' }] },
    { clientId: 'orderly', state: 'disconnected' },
  ]);
  expect([counts.gone, counts.lost, warnings]).toEqual([4, 2, undefined]);
  expect(await rig.rank('gone', { limit: 1 })).toMatchObject({ ids: ['dead'], total: 4 });
});

it('ranks by the last PUBLISH of any connection, without pings and without clients that never publish', async () => {
  const rig = new DeviceRig();
  rig.connect('mute').publish('t', '');
  rig.wait(600_000);
  drain(rig);
  rig.connect('listener').subscribe('t');
  rig.connect('busy').publish('t', '');
  rig.connect('mute').send({ cmd: 'pingreq' });
  rig.wait(1_000);
  expect(await rig.rank('silent')).toMatchObject({
    ids: ['mute', 'busy'],
    counts: { silent: 1, neverPublished: 1 },
  });
  expect((await rig.rank('never-published')).ids).toEqual(['listener']);
});

it('counts reconnects for an hour or so, but not drains or orderly visits', async () => {
  const rig = new DeviceRig();
  for (let round = 0; round < 8; round++) {
    rig.connect('flapping').cut();
    rig.connect('sleeper').disconnect();
    rig.connect('drained');
    drain(rig);
  }
  expect((await rig.rank('reconnecting')).items).toMatchObject([
    { clientId: 'flapping', reconnects: 7, sharedBy: undefined, connections: { length: 5 } },
  ]);
  rig.wait(7_200_000);
  expect((await rig.rank('reconnecting')).ids).toEqual([]);
});

it.each([
  ['two devices', (at: number) => `10.0.0.${at % 2}`, 60_000, ['10.0.0.0', '10.0.0.1']],
  ['two devices behind one router', () => '10.0.0.9', 1_000, ['10.0.0.9 port 5', '10.0.0.9 port 4']],
  ['one device with changing addresses', (at: number) => `10.0.0.${at}`, 1_000, undefined],
  ['one device on a bad link', () => '10.0.0.9', 60_000, undefined],
])('judges the takeovers of %s', async (_, addressOf, pauseMs, sharedBy) => {
  const rig = new DeviceRig();
  for (let at = 0; at < 6; at++) {
    rig.connect('twin', addressOf(at));
    rig.wait(pauseMs);
  }
  expect((await rig.rank('reconnecting')).items).toMatchObject([{ state: 'connected', sharedBy }]);
});

it('ranks recent traffic in and out, also that of ended connections', async () => {
  const rig = new DeviceRig();
  const former = rig.connect('former');
  for (let count = 0; count < 50; count++) former.publish('t', '');
  rig.wait(3_600_000);
  rig.connect('reader').subscribe('t');
  rig.connect('bulky').publish('t', 'x'.repeat(5_000));
  for (let visit = 0; visit < 4; visit++) {
    const chatty = rig.connect('chatty');
    chatty.publish('t', '');
    chatty.disconnect();
  }
  rig.wait(1_000);
  expect(await rig.rank('messages-in')).toMatchObject({
    ids: ['chatty', 'bulky'],
    traffic: { messagesIn: 5 },
  });
  expect((await rig.rank('bytes-in')).ids[0]).toBe('bulky');
  expect((await rig.rank('messages-out')).items).toMatchObject([
    { clientId: 'reader', traffic: { messagesOut: 5 } },
  ]);
  expect((await rig.rank('bytes-out')).ids[0]).toBe('reader');
});

it('joins sources of several slices, whatever characters the ids have', SLOW, async () => {
  const rig = new DeviceRig();
  const ids = Array.from({ length: 600 }, (_, at) =>
    `${['a', 'é', '\ufb01', '😀', 'z'][at % 5]}${at}`.padEnd(900, '.'),
  );
  for (const id of ids) rig.connect(id).disconnect();
  for (const id of ids.slice(10)) rig.connect(id);
  const { counts, ids: gone } = await rig.rank('gone');
  expect(counts).toMatchObject({ gone: 10, neverPublished: 590 });
  expect(gone.sort()).toEqual(ids.slice(0, 10).sort());
  for (const tenant of [undefined, 'default'])
    expect((await rig.rank('gone', { tenant, prefix: 'é' })).counts).toMatchObject({
      gone: 2,
      neverPublished: 118,
    });
});

it('keeps tenants and similar ids apart, and forgets only the past', async () => {
  const rig = new DeviceRig();
  for (const tenant of ['default', 'default2'])
    for (const id of ['lamp', 'lamp2']) rig.connect(id, '10.0.0.1', { username: `${tenant}/ann` }).cut();
  expect([await rig.forget('lamp'), await rig.forget('lamp')]).toEqual([true, false]);
  expect((await rig.rank('gone', { tenant: 'default' })).ids).toEqual(['lamp2']);
  expect((await rig.rank('gone', { tenant: 'default2' })).total).toBe(2);
  expect(
    rig.broker.shards[0].server.disconnects.lastLogin({ tenant: 'default', clientId: 'lamp' }),
  ).toBeUndefined();
  rig.wait(1_000);
  rig.connect('lamp').cut();
  expect((await rig.history('lamp')).connections).toHaveLength(1);
});

it('expires each connection by its own age', async () => {
  const rig = new DeviceRig();
  for (const id of ['retired', 'moved']) rig.connect(id, '10.0.0.1').cut();
  rig.wait(DAY_MS + 1);
  rig.connect('moved', '10.0.0.2').cut();
  rig.wait(1_000);
  await rig.records.tick();
  expect((await rig.rank('gone')).items).toMatchObject([
    { clientId: 'moved', connections: [{ address: '10.0.0.2' }] },
  ]);
});

it('records nothing when it is off, and says so', async () => {
  const rig = new DeviceRig({ keepMs: 0 });
  rig.connect('lamp').cut();
  expect(await rig.rank('gone')).toMatchObject({
    ids: [],
    warnings: [expect.stringContaining('devices.keepDays is 0')],
  });
});

it('keeps no token, and prints no control character', async () => {
  const rig = new DeviceRig();
  const id = '=\u202e\u001b[2J\n';
  rig.connect(id, '10.0.0.1', { username: 'eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.c2ln' }).cut();
  expect(rankingText('gone', await rig.rank('gone'))).toContain('\n=??[2J?  lost');
  expect(historyText(await rig.history(id))).toMatch(/=\?\?\[2J\?\n.*\(a token\)/s);
});

it('logs lost devices at a limited rate, and no probe of the port', () => {
  const rig = new DeviceRig();
  rig.broker.socket().cut();
  for (let at = 0; at < 30; at++) rig.connect(`lamp-${at}`, '10.0.0.1', { shard: 0 }).cut();
  const lines = rig.broker.log.filter(({ level }) => level === 'info');
  expect(lines).toHaveLength(10);
  expect(lines[0]).toMatchObject({
    clientId: 'lamp-0',
    message: expect.stringContaining('without a DISCONNECT'),
  });
});

it('bounds the ends that wait for a stalled main thread, and reports the gap', () => {
  const rig = new DeviceRig();
  rig.connect('lamp');
  const [connection] = rig.broker.shards[0].server.connections.all();
  const batches: EndedBatch[] = [];
  const ended = new EndedConnections(batch => batches.push(batch));
  for (let count = 0; count < 200; count++) ended.add('x'.repeat(50_000), connection, '', false);
  ended.flush();
  expect(batches.reduce((sum, { records }) => sum + records.length, 0)).toBeLessThan(4.3e6);
  expect(batches.at(-1).hasGap).toBe(true);
});

it("takes a load balancer's check for an orderly visit, but no device that has done more", async () => {
  const rig = new DeviceRig();
  const will = { topic: 'status', payload: 'offline' };
  for (let round = 0; round < 4; round++) {
    const clients = [
      rig.connect('check'),
      rig.connect('pinging'),
      rig.connect('testator', '10.0.0.1', { will }),
      rig.connect('persistent', '10.0.0.1', { clean: false, version: 4 }),
    ];
    clients[1].send({ cmd: 'pingreq' });
    for (const client of clients) client.socket.cut(RESET);
    const lingering = rig.connect('lingering');
    rig.wait(3_000);
    lingering.socket.cut(RESET);
    rig.broker.pump();
  }
  const devices = ['lingering', 'persistent', 'pinging', 'testator'];
  expect((await rig.rank('reconnecting')).ids.sort()).toEqual(devices);
  const logged = rig.broker.log.filter(({ message }) => message.includes('ECONNRESET'));
  expect([...new Set(logged.map(({ clientId }) => clientId))].sort()).toEqual(devices);
  expect(await rig.history('check')).toMatchObject({ state: 'disconnected' });
});

it('forgets the devices of one tenant by prefix', async () => {
  const rig = new DeviceRig();
  for (const id of ['lamp-1', 'lamp-2', 'lantern']) rig.connect(id).cut();
  rig.connect('lamp-3', '10.0.0.1', { username: 'acme/ann' }).cut();
  for (const id of ['lamp-2', 'lamp-4']) rig.connect(id);
  expect(await rig.rank('gone', { prefix: 'lamp-' })).toMatchObject({
    counts: { recorded: 3, recordedConnected: 1 },
    recordedTenants: ['acme', 'default'],
  });
  expect(await (await rig.devices.survey()).forgetAll('default', 'lamp-')).toBe(2);
  expect(await rig.rank('gone')).toMatchObject({ ids: ['lamp-3', 'lantern'], counts: { recorded: 2 } });
});

it('expects nothing of an assigned id, and learns the gaps of a device across threads and expiries', async () => {
  const rig = new DeviceRig();
  await rig.records.open();
  rig.devices.rules = new Rules([{ tenant: 'acme', prefix: '', periodSeconds: 5 }]);
  rig.connect('', '10.0.0.1', { username: 'acme/ann' }).publish('t', '');
  for (let visit = 0; visit < 9; visit++) {
    const sleeper = rig.connect('sleeper');
    sleeper.publish('t', '');
    sleeper.disconnect();
    rig.wait(DAY_MS / 4);
  }
  await rig.records.tick();
  rig.wait(DAY_MS / 2);
  expect((await rig.rank('overdue')).items).toMatchObject([
    { clientId: 'sleeper', expected: { periodSeconds: 54_000 }, connections: { length: 3 } },
  ]);
});

it('counts no refused message as a report', async () => {
  const rig = new DeviceRig();
  await rig.records.open();
  rig.devices.rules = new Rules([{ tenant: 'default', prefix: '', periodSeconds: 5 }]);
  const [denied, mixed] = ['denied', 'mixed'].map(id => rig.connect(id));
  for (let turn = 0; turn < 8; turn++) {
    for (const client of [denied, mixed]) client.publish('$SYS/reserved', '');
    mixed.publish('t', '');
    rig.wait(1_000);
  }
  expect((await rig.rank('overdue')).ids).toEqual(['denied']);
});
