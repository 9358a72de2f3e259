/** Runs the manual's recipe for nginx, with only its ports and files replaced. */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { request } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import mqtt from 'mqtt';
import { expect, it, onTestFinished } from 'vitest';
import { WebSocket } from 'ws';
import { Broker, freePort } from '../../support/e2e/broker.js';
import { eventually } from '../../support/e2e/deadline.js';
import { httpRecipe, listenerSettings, startNginx } from '../../support/long/nginx.js';
import { lacksProgram } from '../../support/requirements.js';

async function startBroker(adminPort: number): Promise<Broker> {
  const set = { ...listenerSettings(), 'listeners.ws.pingSeconds': 1, 'admin.port': adminPort };
  const broker = new Broker({ transports: ['ws', 'tls'], set });
  broker.prepare = () => {
    const keysFile = join(broker.dataDir, 'keys');
    writeFileSync(keysFile, 'ops:secret\n');
    broker.changed = { 'admin.keysFile': keysFile };
  };
  onTestFinished(async () => {
    await broker.stop();
    broker.removeFiles();
  });
  await broker.start();
  return broker;
}

it.skipIf(lacksProgram('nginx', 'openssl'))(
  'nginx serves WebSocket clients, and the dashboard under a path',
  async () => {
    const [port, adminPort] = [await freePort(), await freePort()];
    const broker = await startBroker(adminPort);
    const recipe = httpRecipe(broker.certificates, port, broker.ports.ws!, adminPort);
    const nginx = await startNginx(broker.dataDir, recipe, port);
    onTestFinished(() => nginx.kill());
    const tls = { ca: broker.ca, servername: 'localhost' };
    const origin = `https://127.0.0.1:${port}`;
    const send = async (path: string, headers = {}, body?: object): Promise<IncomingMessage> => {
      // The Authorization header is that of a login of the proxy.
      const options = {
        ...tls,
        agent: false,
        method: body ? 'POST' : 'GET',
        headers: { origin, authorization: 'Bearer proxy', ...headers },
      };
      return (
        await once(request(`${origin}/broker/${path}`, options).end(JSON.stringify(body)), 'response')
      )[0];
    };

    const page = await text(await eventually(() => send('')));
    const script = await send(/<script[^>]* src="([^"]+)"/.exec(page)![1]!);
    expect(script.resume().statusCode).toBe(200);

    const login = await send('api/v1/session', {}, { key: 'ops', secret: 'secret' });
    const [cookie = ''] = login.headers['set-cookie']!;
    expect(cookie).toMatch(/; Path=\/broker\/;.*; Secure$/);
    const session = { cookie: cookie.split(';')[0], 'x-csrf-token': JSON.parse(await text(login)).csrfToken };

    const trace = await send('api/v1/trace?clientId=lamp&seconds=300', session);
    let events = '';
    trace.on('data', part => (events += part));
    const options = { ...tls, localAddress: '127.0.0.9', headers: { 'X-Forwarded-For': '192.0.2.6' } };
    const socket = new WebSocket(`wss://127.0.0.1:${port}/mqtt`, 'mqtt', options);
    const pinged = once(socket, 'ping');
    const lamp = await mqtt.connectAsync(socket.url, {
      clientId: 'lamp',
      reconnectPeriod: 0,
      createWebsocket: () => socket,
    });
    await eventually(async () => {
      await lamp.publishAsync('home/lamp', 'on', { qos: 1 });
      expect(events).toContain('home/lamp');
    });
    trace.destroy();

    const shown = JSON.parse(await text(await send('api/v1/clients/lamp', session)));
    expect(shown.connection.address).toMatch(/^127\.0\.0\.9\b/);
    await pinged;
    await lamp.endAsync();
  },
);
