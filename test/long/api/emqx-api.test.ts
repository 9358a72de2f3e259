/** EMQX's paths on a cluster, with the values that its clients cause. */
import { execFile, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { freePort, get } from '../../support/e2e/broker.js';
import { attempt, type ConnectOptions, connackCode, connect } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { lacksProgram } from '../../support/requirements.js';

const TIME = expect.stringMatching(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}\+00:00$/);

const hosts = useCluster({ 'sys.intervalSeconds': 0 });
let api: ApiClient;
beforeAll(() => {
  api = new ApiClient(hosts[0].broker);
});

const client = (at: number, clientId: string, options: ConnectOptions = {}) =>
  connect(hosts[at].broker, { version: 5, clientId, ...options });
const send = async (line: string, body?: unknown) => {
  const response = await api.send(line.replace(' ', ' /api/v5'), body);
  return [response.status, response.body];
};
const read = async (path: string) => (await send(`GET ${path}`))[1];
const idsOf = async (query: string) => (await read(`/clients?${query}`)).data.map(row => row.clientid);

describe('clients', () => {
  it('are listed by page and filter, with sessions that have no connection', SMOKE, async () => {
    await client(1, 'list/1', { username: 'ann', keepalive: 77 });
    await client(2, 'list/2', { version: 4 });
    await (await client(0, 'list/3', { clean: false, expiry: 600 })).disconnect();
    await eventually(async () =>
      expect(await idsOf('like_clientid=list&conn_state=disconnected')).toEqual(['list/3']),
    );
    expect(await read('/clients?like_clientid=list&limit=2&fields=clientid')).toEqual({
      data: [{ clientid: 'list/1' }, { clientid: 'list/2' }],
      meta: { page: 1, limit: 2, hasnext: true },
    });
    expect(await read('/clients?like_clientid=list&limit=2&page=2')).toMatchObject({
      data: [{ clientid: 'list/3', connected: false, expiry_interval: 600, disconnected_at: TIME }],
      meta: { page: 2, hasnext: false, count: 3 },
    });
    expect(await idsOf('clientid=list/3&clientid=list/1')).toEqual(['list/1', 'list/3']);
    expect([await idsOf('username=ann'), await idsOf('proto_ver=4&node=c')]).toEqual([
      ['list/1'],
      ['list/2'],
    ]);
    expect(await idsOf('gte_connected_at=2999-01-01T00:00:00Z')).toEqual([]);
    expect(await read('/clients/list%2F1')).toMatchObject({
      username: 'ann',
      node: 'b',
      connected: true,
      ip_address: '127.0.0.1',
      proto_name: 'MQTT',
      proto_ver: 5,
      keepalive: 77,
      connected_at: TIME,
    });
  });

  it('are subscribed, unsubscribed and kicked', async () => {
    const device = await client(1, 'steered', { clean: false, expiry: 600 });
    const row = { node: 'b', clientid: 'steered', topic: 'a/+', qos: 1, nl: 1, rap: 0, rh: 0, durable: true };
    expect(await send('POST /clients/steered/subscribe', { topic: 'a/+', qos: 1, nl: 1 })).toEqual([
      200,
      row,
    ]);
    expect(await send('POST /clients/steered/subscribe/bulk', [{ topic: 'b' }])).toMatchObject([
      200,
      [{ topic: 'b' }],
    ]);
    expect((await read('/subscriptions?match_topic=a/x')).data).toEqual([row]);
    expect(await send('POST /clients/steered/unsubscribe', { topic: 'b' })).toEqual([204, undefined]);
    expect(await read('/clients/steered/subscriptions')).toEqual([row]);
    expect(await send('POST /clients/kickout/bulk', ['steered', 'nobody'])).toEqual([204, undefined]);
    await device.expect('disconnect');
    for (const line of [
      'GET /clients/steered',
      'DELETE /clients/steered',
      'GET /clients/steered/subscriptions',
    ])
      expect(await send(line)).toMatchObject([404, { code: 'CLIENTID_NOT_FOUND' }]);
  });
});

it('messages are published with properties, retained, read and deleted', SMOKE, async () => {
  const reader = await client(2, 'reader');
  await reader.subscribe('news/#', { qos: 1 });
  const properties = { content_type: 'text/plain', correlation_data: 'id', user_properties: { unit: '°C' } };
  const message = {
    topic: 'news/1',
    payload: 'MjE=',
    payload_encoding: 'base64',
    qos: 1,
    retain: true,
    properties,
  };
  expect(await send('POST /publish', message)).toEqual([200, { id: expect.stringMatching(/^[\dA-F]{32}$/) }]);
  const expected = {
    contentType: 'text/plain',
    correlationData: Buffer.from('id'),
    userProperties: { unit: '°C' },
  };
  expect(await reader.receive({ payload: '21', qos: 1 })).toMatchObject({ properties: expected });
  const [heard, unheard] = ['news/2', 'unheard'].map(topic => ({ topic, payload: 'x' }));
  expect(await send('POST /publish/bulk', [heard, { ...heard, topic: '#' }])).toMatchObject([
    400,
    { code: 'INVALID_PARAMETER' },
  ]);
  expect(await send('POST /publish/bulk', [heard, unheard])).toMatchObject([
    202,
    [{ id: expect.any(String) }, { reason_code: 16 }],
  ]);
  await reader.receive({ topic: 'news/2' });
  await reader.expectNoMore();

  const { data } = await read('/mqtt/retainer/messages?topic=news/%23');
  expect(data).toMatchObject([{ topic: 'news/1', qos: 1, publish_at: TIME }]);
  expect(await read('/mqtt/retainer/message/news%2F1')).toEqual({ ...data[0], payload: 'MjE=' });
  await eventually(async () =>
    expect(await read('/stats?aggregate=true')).toMatchObject({ 'retained.count': 1 }),
  );
  expect((await send('DELETE /mqtt/retainer/message/news%2F%23'))[0]).toBe(400);
  expect((await send('DELETE /mqtt/retainer/message/news%2F1'))[0]).toBe(204);
  expect(await send('GET /mqtt/retainer/message/news%2F1')).toMatchObject([404, { code: 'NOT_FOUND' }]);
});

it('bans are added, listed and removed', async () => {
  const ban = {
    as: 'clientid',
    who: 'bad/1',
    by: 'ops',
    reason: 'floods',
    until: '2999-01-01T00:00:00.000+00:00',
  };
  expect(await send('POST /banned', ban)).toEqual([200, { ...ban, at: TIME }]);
  expect(await send('POST /banned', ban)).toMatchObject([400, { code: 'ALREADY_EXISTS' }]);
  expect(await send('POST /banned', { as: 'peerhost_net', who: '10.0.0.0/8' })).toMatchObject([
    200,
    { until: 'infinity' },
  ]);
  expect(connackCode(await attempt(hosts[0].broker, { version: 5, clientId: 'bad/1' }))).toBe(0x8a);
  expect(await read('/banned?like_clientid=bad')).toMatchObject({ data: [ban], meta: { count: 1 } });
  expect((await send('DELETE /banned/clientid/bad%2F1'))[0]).toBe(204);
  expect((await send('DELETE /banned'))[0]).toBe(204);
  expect((await read('/banned')).data).toEqual([]);
});

it('nodes report their figures, and their status without a key', async () => {
  await eventually(async () =>
    expect(await read('/stats?aggregate=true')).toMatchObject({ 'live_connections.count': 0 }),
  );
  const before = await read('/metrics?aggregate=true');
  await client(1, 'idle');
  await (await client(2, 'writer')).publish('counted', 'x', { qos: 2 });
  const after = await read('/metrics?aggregate=true');
  const growth = ['client.connected', 'messages.qos2.received', 'messages.received'].map(
    name => after[name] - before[name],
  );
  expect(growth).toEqual([2, 1, 1]);
  expect((await read('/stats')).map(row => [row.node, row['live_connections.count']])).toEqual([
    ['a', 0],
    ['b', 1],
    ['c', 1],
  ]);
  expect(await read('/nodes')).toMatchObject(['a', 'b', 'c'].map(node => ({ node, node_status: 'running' })));
  expect(await read('/nodes/b')).toMatchObject({ live_connections: 1, memory_used: expect.any(Number) });
  const stranger = new ApiClient(hosts[0].broker, {});
  expect((await stranger.send('GET /api/v5/status?format=json')).body).toMatchObject({
    app_status: 'running',
  });
  expect((await stranger.send('GET /api/v5/nodes')).body).toMatchObject({ code: 'BAD_API_KEY_OR_SECRET' });
});

it.skipIf(lacksProgram('python3'))('emqx-client-monitor exports the figures of a client', async () => {
  const run = promisify(execFile);
  const venv = join(hosts[0].broker.dataDir, 'venv');
  await run('python3', ['-m', 'venv', venv]);
  await run(join(venv, 'bin/pip'), ['install', '--quiet', '--no-compile', 'emqx-client-monitor==0.3.1']);
  const sensor = await client(1, 'sensor');
  await sensor.subscribe(['echo', 'other'], { qos: 1 });
  for (const qos of [0, 1, 1] as const) await sensor.publish('silent', 'x', { qos });
  await sensor.publish('echo', 'x', { qos: 1 });
  await sensor.receive({ topic: 'echo' });
  await sensor.ping();

  const { secret } = (await api.send('POST /api/v1/keys', { name: 'monitor', role: 'viewer' })).body;
  const port = await freePort();
  const config = {
    emqx: { api_key: 'monitor', api_secret: secret, api_url: `${api.url}/api`, alias: 'shoal' },
    monitored_clients: ['sensor', 'absent'].map(name => ({ alias: name, client_id: name })),
    prometheus: { address: '127.0.0.1', port, enable_qos_split: true, enable_dates: true },
  };
  writeFileSync(`${venv}.yaml`, JSON.stringify(config));
  const exporter = spawn(join(venv, 'bin/emqx-client-monitor'), ['--cfg', `${venv}.yaml`, 'prometheus'], {
    stdio: 'ignore',
  });
  onTestFinished(() => void exporter.kill('SIGKILL'));
  const { body } = await eventually(() => get(port, '/metrics'));
  const value = (name: string, labels = '', alias = 'sensor') =>
    Number(
      new RegExp(`^emqx_client_monitor_${name}\\{alias="${alias}".*${labels}\\} (\\S+)`, 'm').exec(body)?.[1],
    );
  const { connection } = (await api.send('GET /api/v1/clients/sensor')).body;
  expect({
    connected: [value('connected'), value('connected', '', 'absent')],
    subscriptions: value('subscriptions'),
    connectedAtMs: Math.round(value('connected_at') * 1_000),
    received: [0, 1, 2].map(qos => value('messages_processed_by_qos_total', `direction="rx",qos="${qos}"`)),
    sent: value('messages_processed_by_qos_total', 'direction="tx",qos="1"'),
    // CONNECT, SUBSCRIBE, four PUBLISH, PUBACK and PINGREQ.
    packets: value('packets_total', 'direction="rx"'),
    bytes: value('bytes_total', 'direction="rx"'),
  }).toEqual({
    connected: [1, 0],
    subscriptions: 2,
    connectedAtMs: Math.floor(connection.connectedAtMs),
    received: [1, 3, 0],
    sent: 1,
    packets: 8,
    bytes: connection.received.bytes,
  });
});
