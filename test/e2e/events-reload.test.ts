/** A running node takes new settings for its events, in its mqtt threads, its stores and its webhook. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import { freePort } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

it('a reload turns events on, changes and removes their webhook, and disconnects nobody', LONG, async () => {
  const posted: string[] = [];
  const server = createServer(async (request, response) => {
    for (const { clientid, event } of (await json(request)) as Record<string, string>[])
      posted.push(`${request.url} ${clientid} ${event}`);
    response.end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const [broker, port] = [new FileBroker({ 'admin.port': 0 }), await freePort()];
  const listeners = { tcp: { host: '127.0.0.1', port }, ws: { enabled: false } };
  const reload = async (events: object) =>
    expect((await broker.reload({ listeners, events })).body.needRestart).toEqual([]);
  await broker.write({ listeners }).start();
  const watcher = await connect(at(port), { version: 5, clientId: 'watcher' });
  await watcher.subscribe('$SYS/brokers/+/clients/+/connected');

  await reload({ names: ['connected', 'session_ended'], webhook: { url: `${origin}/first` } });
  await (await connect(at(port), { version: 4, clientId: 'lamp', clean: false })).disconnect();
  await broker.api.send('DELETE /api/v1/clients/lamp/session');
  await eventually(() => expect(posted).toEqual(['/first lamp connected', '/first lamp session_ended']));

  await reload({ names: ['subscribed'], webhook: { url: `${origin}/second` } });
  await watcher.subscribe('other');
  await eventually(() => expect(posted.slice(2)).toEqual(['/second watcher subscribed']));

  await reload({ sys: true });
  await connect(at(port), { version: 5, clientId: 'plug' });
  expect((await watcher.receive()).topic).toMatch(/\/plug\/connected$/);
  expect(posted).toHaveLength(3);
});
