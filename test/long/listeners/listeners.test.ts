/** Listeners and reloads on real nodes: the documented files, sessions across listeners, and changed sources. */
import { existsSync } from 'node:fs';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { SignJWT } from 'jose';
import { describe, expect, it, onTestFinished } from 'vitest';
import { BREAKING_TOPIC, breakingPlugin } from '../../support/e2e/breakage.js';
import { freePort } from '../../support/e2e/broker.js';
import { attempt, type ConnectOptions, connackCode, connect } from '../../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../../support/e2e/config-file.js';
import { eventually } from '../../support/e2e/deadline.js';
import { blocks } from '../../support/markdown.js';
import { $, serve } from '../../support/unit/broker/auth/chain/rig.js';

const host = '127.0.0.1';
const PLUGIN = breakingPlugin();
const NO_WS = { ws: { enabled: false } };
const as = (username: string, more: ConnectOptions = {}) => ({
  version: 5 as const,
  username,
  password: 'pw',
  ...more,
});
const codeAt = async (where: number | string, options: ConnectOptions) =>
  connackCode(await attempt(at(where), { version: 5, ...options }));

/** Starts a reverse proxy for WebSockets, which names each client as coming from `address`. */
async function proxyTo(port: number, address: string): Promise<number> {
  const proxy = createServer().on('upgrade', ({ url: path, headers }, client) => {
    client.on('error', () => undefined);
    request({ host, port, path, headers: { ...headers, 'x-forwarded-for': address } })
      .on('response', response => {
        response.destroy();
        client.resume().end(`HTTP/1.1 ${response.statusCode} Refused\r\n\r\n`);
      })
      .on('upgrade', (response, broker) => {
        const lines = Object.entries(response.headers).map(([name, value]) => `${name}: ${value}\r\n`);
        client.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join('')}\r\n`);
        broker.on('close', () => client.end(() => client.destroy()));
        client.pipe(broker.on('error', () => undefined)).pipe(client);
      })
      .end();
  });
  await new Promise<void>(resolve => proxy.listen(0, host, resolve));
  onTestFinished(() => void proxy.close());
  return (proxy.address() as AddressInfo).port;
}

describe('the documented files', () => {
  it('open listeners with their own access, and replace the socket of a killed node', async () => {
    const broker = new FileBroker();
    const ports = [await freePort(), await freePort(), await freePort(), await freePort()];
    const socket = join(broker.folder, 'mqtt.sock');
    const text = blocks('docs/security.md', 'yaml')[1]!
      .replace(/port: 188(\d)/g, (_, digit) => `host: ${host}, port: ${ports[digit - 3]}`)
      .replace('listeners:\n', `listeners:\n  ws: { host: ${host}, port: ${ports[3]} }\n`)
      .replace('plant.passwords', broker.file('plant', passwordsOf('bob')))
      .replace('mqtt.sock', socket);
    await broker.write(text).start();
    await broker.kill9();
    expect(existsSync(socket)).toBe(true);
    await broker.launch();
    const codes = [codeAt(ports[0]!, {}), codeAt(ports[1]!, as('bob')), codeAt(ports[2]!, as('bob'))];
    expect(await Promise.all(codes)).toEqual([0x87, 0x86, 0]);
    const clients = [await connect(at(ports[1]!), { version: 5 }), await connect(at(socket), { version: 5 })];
    expect(await Promise.all(clients.map(client => client.subscribe('#')))).toEqual([[0], [0x87]]);
    await broker.stop();
    expect(existsSync(socket)).toBe(false);
  });

  it('serve a platform with many teams', async () => {
    const platform = await serve(({ url, text }) => {
      const { username, password, team, topic } = JSON.parse(text);
      if (url === '/rights')
        return { result: topic.startsWith('chat/') && team !== 'suspended' ? 'allow' : 'deny' };
      const [, found] = /@(\w+)$/.exec(username) ?? [];
      return found && password === 'pw' ? { result: 'allow', team: found } : { result: 'deny' };
    });
    const [tcp, ws] = [await freePort(), await freePort()];
    const text = blocks('docs/security.md', 'yaml')[3]!
      .replaceAll('http://127.0.0.1:3000', platform.url)
      .replace('port: 1883', `host: ${host}, port: ${tcp}`)
      .replace('port: 8080', `port: ${ws}`);
    const broker = new FileBroker().write(text);
    await broker.start();
    await broker.api.send('PUT /api/v1/users/robot?tenant=red', { password: 'pw' });
    await broker.api.send('PUT /api/v1/access-rules/users/robot?tenant=red', {
      rules: [{ permission: 'allow', action: 'all', topic: '#' }],
    });
    const proxy = await proxyTo(ws, '203.0.113.7');
    const browser = { transport: 'ws', headers: { Origin: 'https://app.example.com' } } as const;

    const ann = await connect(at(proxy), as('ann@red', { ...browser, clientId: 'page' }));
    const bob = await connect(at(tcp), as('bob@blue', { clientId: 'page' }));
    const robot = await connect(at(tcp), as('red/robot'));
    expect(await ann.subscribe(['chat/#', 'builds'])).toEqual([0, 0x87]);
    await bob.subscribe('chat/#');
    await robot.subscribe('builds');
    await robot.publish('chat/all', 'for red', { qos: 1 });
    await bob.publish('chat/all', 'for blue');
    await ann.receive({ payload: 'for red' });
    await bob.receive({ payload: 'for blue' });
    expect(JSON.parse(platform.seen[0]!.text)).toMatchObject({ address: '203.0.113.7' });
    const { body } = await broker.api.send('GET /api/v1/clients/page?tenant=red');
    expect(body.connection).toMatchObject({ listener: 'ws', address: '203.0.113.7' });

    expect(await codeAt(proxy, as('red/robot', browser))).toBe(0x86);
    expect(await codeAt(tcp, as('ann@red', { password: 'wrong' }))).toBe(0x86);
    const stranger = { ...browser, headers: { Origin: 'https://other.example.com' } };
    await expect(codeAt(proxy, as('ann@red', stranger))).rejects.toMatchObject({ status: 403 });
  });
});

describe('a session', () => {
  it('has the rights of the listener through which it resumes, also for its queue and in Explain', async () => {
    const broker = new FileBroker();
    const [wide, narrow] = [await freePort(), await freePort()];
    const aclFile = broker.file('acl', 'topic t/open\n');
    await broker
      .write({
        listeners: {
          ...NO_WS,
          tcp: { port: wide },
          narrow: { kind: 'tcp', port: narrow, auth: { aclFile } },
        },
      })
      .start();
    const kept = { version: 5, clientId: 'kept', clean: false, expiry: 60 } as const;
    const first = await connect(at(wide), kept);
    await first.subscribe('t/#', { qos: 1 });
    await first.disconnect();
    const publisher = await connect(at(wide), { version: 5 });
    for (const topic of ['t/secret', 't/open']) await publisher.publish(topic, 'queued', { qos: 1 });
    expect(await codeAt(narrow, { ...kept, will: { topic: 't/secret', payload: Buffer.from('x') } })).toBe(
      0x87,
    );

    const resumed = await connect(at(narrow), kept);
    await resumed.receive({ topic: 't/open', payload: 'queued' });
    for (const topic of ['t/secret', 't/open']) await publisher.publish(topic, 'live', { qos: 1 });
    await resumed.receive({ topic: 't/open', payload: 'live' });
    const explain = async () =>
      JSON.stringify((await broker.api.send('GET /api/v1/clients/kept/explain?topic=t/secret')).body);
    expect(await explain()).toContain('no rule of the ACL file');
    await resumed.disconnect();
    expect(await explain()).toContain('no rule of the ACL file');
  });
});

describe('a reload', () => {
  it('keeps the clients of unchanged sources, and applies new rights to their subscriptions and wills', async () => {
    const server = await serve(({ url, text }) => {
      const { topic, username } = JSON.parse(text);
      return { result: url === '/old' || username === 'bob' || topic === 'open' ? 'allow' : 'deny' };
    });
    const broker = new FileBroker({ 'threads.mqtt': 2 });
    const port = await freePort();
    const listeners = { ...NO_WS, tcp: { host, port } };
    const passwordFile = broker.file('passwords', passwordsOf('ann', 'bob'));
    const secret = 'a secret of more than thirty-two bytes';
    const jwt = { kind: 'jwt', secretFile: broker.file('key', secret) };
    const http = (path: string) => [
      { kind: 'http', url: server.url + path, body: { topic: $('topic'), username: $('username') } },
    ];
    await broker.write({ listeners, auth: { passwordFile } }).start();
    await broker.api.send('PUT /api/v1/users/cy', { password: 'pw' });
    const will = { topic: 'secret', payload: Buffer.from('will'), qos: 1 } as const;
    const ann = await connect(at(port), as('ann', { clientId: 'ann', will, expiry: 60 }));
    const bob = await connect(at(port), as('bob'));
    for (const client of [ann, bob]) await client.subscribe(['open', 'secret'], { qos: 1 });

    await broker.reload({
      listeners,
      auth: { passwordFile, login: [jwt, { kind: 'users' }], rights: http('/old') },
    });
    const token = await new SignJWT({ sub: 'dan' })
      .setProtectedHeader({ alg: 'HS256' })
      .sign(Buffer.from(secret));
    const dan = await connect(at(port), as('dan', { password: token }));
    const cy = await connect(at(port), as('cy'));
    await cy.subscribe('open', { qos: 1 });

    await broker.reload({
      listeners,
      auth: { passwordFile, login: [{ kind: 'users' }], rights: http('/new') },
    });
    await dan.expectRefused(0x87);
    await eventually(async () =>
      expect((await broker.api.send('GET /api/v1/clients/ann')).body.subscriptionCount).toBe(1),
    );
    for (const topic of ['secret', 'open']) await bob.publish(topic, 'x', { qos: 1 });
    for (const client of [ann, cy]) await client.receive({ topic: 'open' });
    await bob.receiveTexts(2);
    ann.drop();
    await connect(at(port), as('ann', { clientId: 'ann' }));
    await bob.expectNoMore();
  });

  it('changes the limits of stored queues, and holds for a thread that is restarted afterwards', async () => {
    const broker = new FileBroker();
    const [port, added] = [await freePort(), await freePort()];
    const auth = { plugin: PLUGIN, anonymous: true };
    const listeners = { ...NO_WS, tcp: { host, port } };
    await broker.write({ listeners, auth }).start();
    const kept = { version: 5, clientId: 'kept', clean: false, expiry: 60 } as const;
    const away = await connect(at(port), kept);
    await away.subscribe('t', { qos: 1 });
    await away.disconnect();
    const limits = { queueMessagesMax: 2, queueDropPolicy: 'oldest', qosMax: 1 };
    await broker.reload({
      auth,
      limits,
      listeners: { ...listeners, added: { kind: 'tcp', host, port: added } },
    });
    const publisher = await connect(at(added), { version: 5 });
    for (const text of ['1', '2', '3']) await publisher.publish('t', text, { qos: 1 });
    publisher.post(BREAKING_TOPIC, '');
    await publisher.ended();
    const back = await connect(at(added), kept);
    expect([back.connack.properties?.maximumQoS, await back.receiveTexts(2)]).toEqual([1, ['2', '3']]);
    expect(await broker.metric('shoalmq_listener_connections', /listener="added"/)).toBe(1);
  });

  it('is a command that names what it has not applied, and changes nothing after a mistake', async () => {
    const broker = new FileBroker();
    const [port, web] = [await freePort(), await freePort()];
    const listeners = { ...NO_WS, tcp: { port } };
    await broker.write({ listeners }).start();
    const limits = { connectionsMax: 1 };
    for (const [mistake, text] of [
      ['limits: {', 'shoalmq.yaml line 1'],
      [{ listeners, limits, log: { levle: 'debug' } }, 'did you mean log.level'],
      [{ listeners, limits, auth: { aclFile: join(broker.folder, 'missing') } }, 'cannot read'],
      [
        { limits, listeners: { ...listeners, open: { kind: 'tcp', host: '0.0.0.0', port: web } } },
        'without any authentication',
      ],
    ] as const) {
      const { code, stderr } = await broker.write(mistake).api.run('reload');
      expect([code, stderr]).toEqual([1, expect.stringContaining(text)]);
    }
    expect([await codeAt(port, {}), await codeAt(port, {})]).toEqual([0, 0]);

    for (const library of ['auto', 'ws', 'auto']) {
      await broker.reload({ listeners: { ...listeners, web: { kind: 'ws', port: web, library } } });
      const page = await connect(at(web), { version: 5, transport: 'ws' });
      await broker.reload({ listeners });
      await page.expectRefused(0x8b);
    }
    const done = await broker
      .write({ listeners: { ...listeners, tcp: { port: web } }, limits })
      .api.run('reload');
    expect(done.stdout).toBe('applied        limits.connectionsMax\nneeds restart  listeners.tcp.port\n');
    expect(await codeAt(port, {})).toBe(0x97);
  });
});
