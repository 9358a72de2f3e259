/** A real node tells an operator what has happened lately: its refusals, its devices, and its figures from before a restart. */
import { writeFileSync } from 'node:fs';
import { connect as openTcp } from 'node:net';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { useBroker } from '../support/e2e/broker.js';
import { attempt, connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

const broker = useBroker({
  transports: ['tcp', 'tls', 'ws'],
  set: {
    'auth.login': '[{kind: users}]',
    'auth.rights': '[{kind: rules}]',
    'listeners.tcp.host': '127.0.0.1',
    'listeners.tls.host': '127.0.0.1',
    'listeners.ws.host': '127.0.0.1',
  },
});
const api = new ApiClient(broker);

async function logIn(tenant: string) {
  await api.send(`PUT /api/v1/users/ann?tenant=${tenant}`, { password: 'right' });
  return eventually(() =>
    connect(broker, { version: 5, clientId: `of-${tenant}`, username: `${tenant}/ann`, password: 'right' }),
  );
}

it("lists refusals by API and command, and gives a tenant's key only its own", async () => {
  for (const tenant of ['acme', 'other']) {
    const client = await logIn(tenant);
    client.post('lamp', '', { qos: 1 });
    await client.expect('puback', { reasonCode: 0x87 });
  }
  await attempt(broker, { version: 4, clientId: 'random-9f3a', username: 'acme/ann', password: 'wrong' });
  const key = await api.newKey('lister', 'viewer', 'acme');
  expect((await key.send('GET /api/v1/refusals')).body).toMatchObject({
    items: [{ kind: 'message', clients: [{ clientId: 'of-acme', address: '127.0.0.1', topic: 'lamp' }] }],
    missing: [],
  });
  expect(await key.status('GET /api/v1/refusals?tenant=other')).toBe(403);
  expect((await api.run('refusals', '9F3A', '--kind', 'connection')).stdout).toMatch(
    /^1 connection: bad user name or password .*\n {2}Correct .*\n.*\n.* random-9f3a +acme\/ann +127\.0\.0\.1 +\S+\n$/,
  );
});

it('lists failed handshakes, without the query of their URL', async () => {
  for (const port of [broker.ports.tcp, broker.ports.tls, broker.ports.ws])
    openTcp(port!, broker.host)
      .on('error', () => undefined)
      .resume()
      .end(
        'GET /elsewhere?token=hunter2 HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n',
      );
  await eventually(async () => {
    const text = JSON.stringify((await api.send('GET /api/v1/refusals')).body);
    expect(text).toContain('an HTTP request');
    expect(text).toContain('both use TLS');
    expect(text).toContain('WebSocket handshake failed');
    expect(text).not.toContain('hunter2');
  });
});

it('says why a client is absent by who asks, whether or not a tenant is named', async () => {
  await attempt(broker, { version: 5, clientId: 'absent', username: 'acme/ann', password: 'wrong' });
  const key = await api.newKey('steerer', 'administrator', 'acme');
  for (const [method, path, body] of [
    ['GET', ''],
    ['GET', '/queue'],
    ['POST', '/kick', {}],
    ['POST', '/unsubscribe', { filters: ['a'] }],
    ['DELETE', '/session'],
  ]) {
    const line = `${method} /api/v1/clients/absent${path}?tenant=acme`;
    expect((await api.send(line, body)).body.error, line).toContain('refused its CONNECT');
    expect((await key.send(line, body)).body.error, line).toMatch(/no connection or session "absent"$/);
  }
});

it("lists and forgets gone devices by command, and gives a tenant's key only its own", async () => {
  for (const tenant of ['north', 'south']) await (await logIn(tenant)).disconnect();
  const key = await api.newKey('northern', 'administrator', 'north');
  expect((await key.send('GET /api/v1/devices')).body).toMatchObject({
    items: [{ clientId: 'of-north', state: 'disconnected' }],
    counts: { gone: 1 },
  });
  expect(await key.status('GET /api/v1/devices/of-south')).toBe(404);
  expect((await key.send('DELETE /api/v1/devices/of-south')).body.wasKnown).toBe(false);
  expect((await api.run('clients', 'list', 'of-s', '--gone')).stdout).toMatch(
    /^TENANT .*\nsouth +of-south +disconnected +127\.0\.0\.1 .* ago +the client sent DISCONNECT\n$/,
  );
  expect((await api.run('clients', 'forget', 'of-south', '--tenant', 'south')).stdout).toContain(
    'are forgotten',
  );
  expect((await api.send('GET /api/v1/clients/of-south?tenant=south')).body.error).toMatch(/"of-south"$/);
});

it('keeps the charts through a restart, and starts with a damaged file', LONG, async () => {
  const peak = async () =>
    Math.max(...(await api.send('GET /api/v1/history?seconds=604800')).body.series.connections);
  await logIn('charted');
  await eventually(async () => expect(await peak()).toBeGreaterThan(0));
  await broker.stop();
  await broker.launch();
  expect(await peak()).toBeGreaterThan(0);
  await broker.kill9();
  writeFileSync(join(String(broker.settings()['node.dataDir']), 'history.json.gz'), 'damaged');
  await broker.launch();
  expect(await peak()).toBe(0);
  await eventually(() => expect(broker.log()).toContain('history cannot be read'));
});
