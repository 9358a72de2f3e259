import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { BridgeRow } from '../../src/common/contract/bridges.js';
import { freePort } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { HttpServer } from '../support/e2e/http-target.js';
import { readWhenThere } from './sink-suite.js';

async function rowsOf({ api }: FileBroker): Promise<Record<string, BridgeRow>> {
  const { items } = (await api.send('GET /api/v1/bridges')).body;
  return Object.fromEntries(items.map((row: BridgeRow) => [row.name, row]));
}

function expectStates(broker: FileBroker, expected: Record<string, string>): Promise<void> {
  return eventually(async () => {
    const states = Object.values(await rowsOf(broker)).map(({ name, state }) => [name, state]);
    expect(Object.fromEntries(states)).toEqual(expected);
  });
}

it('a restore pauses stored and configured bridges, and keeps their client ids under another node name', async () => {
  const server = new HttpServer();
  await server.start();
  onTestFinished(() => server.remove());
  server.statusOf = () => 503;
  const [port, copyPort] = [await freePort(), await freePort()];
  const listenersOn = (port: number) => ({ tcp: { port }, ws: { enabled: false } });
  const sink = (name: string, more = {}) => ({
    ...server.settings(name),
    topics: [{ filter: 'alarms' }],
    ...more,
  });
  // The original is also the other broker of the bridge.
  const topics = [{ filter: 'orders', direction: 'in', localPrefix: 'in/' }];
  const bridges = { cloud: { url: `mqtt://127.0.0.1:${port}`, topics }, hook: sink('hook') };
  const [original, copy] = [new FileBroker({ 'node.name': 'old' }), new FileBroker({ 'node.name': 'new' })];
  await Promise.all([
    original.write({ listeners: listenersOn(port), bridges }).start(),
    copy.write({ listeners: listenersOn(copyPort) }).start(),
  ]);
  const define = (broker: FileBroker, name: string, more = {}) =>
    broker.api.send(`PUT /api/v1/definitions/bridges/${name}`, { settings: sink(name, more) });
  await define(original, 'stored');
  await define(original, 'idle', { paused: true });
  await eventually(async () => expect((await rowsOf(original)).cloud!.state).toBe('connected'));
  const { clientId } = (await rowsOf(original)).cloud!;
  expect(clientId, 'a named node finds its remote session without its data').toBe('old.cloud');
  const device = await connect(at(port));
  await device.publish('alarms', 'fire', { qos: 1 });
  const file = join(original.folder, 'backup');
  expect(await original.api.run('backup', file)).toMatchObject({ code: 0 });
  await original.reload({ listeners: listenersOn(port) });
  await original.api.send('DELETE /api/v1/definitions/bridges/stored');
  await expectStates(original, { idle: 'paused' });
  server.statusOf = () => 200;

  expect((await copy.api.run('restore', file)).stdout).toContain('"shoalmq bridges resume --all"');
  const later = {
    ...bridges,
    direct: sink('direct', { durable: false }),
    off: sink('off', { paused: true }),
  };
  await copy.reload({ listeners: listenersOn(copyPort), bridges: later });
  await define(copy, 'fresh');
  const paused = Object.fromEntries([...Object.keys(later), 'stored', 'idle'].map(name => [name, 'paused']));
  await expectStates(copy, { ...paused, fresh: 'connected' });
  expect([await server.read('hook'), await server.read('stored')]).toEqual([[], []]);

  for (const name of ['hook', 'stored']) {
    expect(await copy.api.run('bridges', 'resume', name)).toMatchObject({ code: 0 });
    expect(await readWhenThere(server, name, 1)).toMatchObject([{ topic: 'alarms' }]);
  }
  expect((await copy.api.run('bridges', 'resume', 'off')).stderr).toContain('change bridges.off there');
  const resumed = { ...paused, fresh: 'connected', hook: 'connected', stored: 'connected' };
  await expectStates(copy, resumed);

  const machine = await connect(at(copyPort));
  await machine.subscribe('in/orders', { qos: 1 });
  await device.publish('orders', 'queued for the bridge', { qos: 1 });
  expect(await copy.api.run('bridges', 'resume', '--all')).toMatchObject({ code: 0 });
  await machine.receive({ payload: 'queued for the bridge' });
  await expectStates(copy, { ...resumed, cloud: 'connected', direct: 'connected' });
  expect((await rowsOf(copy)).cloud!.clientId).toBe(clientId);
});

it('the pause of a restore ends when the last restored sink is resumed', async () => {
  const server = new HttpServer();
  await server.start();
  onTestFinished(() => server.remove());
  const listeners = { tcp: { port: await freePort() }, ws: { enabled: false } };
  const broker = new FileBroker();
  const withSinks = (...names: string[]) => ({
    listeners,
    bridges: Object.fromEntries(
      names.map(name => [name, { ...server.settings(name), topics: [{ filter: 'x' }] }]),
    ),
  });
  await broker.write(withSinks('first', 'second')).start();
  await expectStates(broker, { first: 'connected', second: 'connected' });
  await broker.api.send('PUT /api/v1/definitions/restore-pause', {});
  // The session of the second sink shows that it is still to come.
  await broker.reload(withSinks('first'));
  await broker.api.run('bridges', 'resume', 'first');
  await broker.reload(withSinks('first', 'second'));
  await expectStates(broker, { first: 'connected', second: 'paused' });
  await broker.api.run('bridges', 'resume', 'second');
  await broker.reload(withSinks('first', 'second', 'later'));
  await expectStates(broker, { first: 'connected', second: 'connected', later: 'connected' });
});
