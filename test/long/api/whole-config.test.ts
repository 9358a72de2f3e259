/** Starts one file that has named listeners, chains of logins and rights, and a bridge. */
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { SignJWT } from 'jose';
import { expect, it, onTestFinished } from 'vitest';
import { Broker, freePort, useBrokers } from '../../support/e2e/broker.js';
import { attempt, connackCode, connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { $, fileWith, serve } from '../../support/unit/broker/auth/chain/rig.js';
import { RunningCommand } from '../../support/unit/program/cli/command.js';

const SECRET = 'a secret of more than thirty-two bytes';
const FILE = `listeners:
  tcp: { port: 1883 }
  internal: { kind: tcp, host: 127.0.0.1, port: 1884, auth: { anonymous: true } }
auth:
  login:                    # tried in order; the first that knows the client decides
    - { kind: jwt, secretFile: jwt.key, tenantClaim: org }
    - { kind: http, url: 'http://127.0.0.1:3000/auth', body: { username: '${$('username')}', password: '${$('password')}', clientId: '${$('clientid')}' } }
    - { kind: users }       # stored in the cluster
  rights:
    - { kind: http, url: 'http://127.0.0.1:3000/acl', body: { username: '${$('username')}', topic: '${$('topic')}', action: '${$('action')}' }, cacheSeconds: 60 }
bridges:
  cloud:
    url: mqtt://127.0.0.1:1885
    topics: [{ filter: 'site/#', direction: out, qos: 1, remotePrefix: 'plant7/' }]
`;

const brokers = useBrokers();

it('a file with listeners, logins, rights and a bridge works as it stands', async () => {
  const server = await serve(({ url, text }) => {
    const { password, topic } = JSON.parse(text);
    if (url === '/acl') return { result: topic.startsWith('site/') ? 'allow' : 'deny' };
    return { result: password === 'right' ? 'allow' : 'ignore' };
  });
  const cloud = new Broker();
  brokers.push(cloud);
  await cloud.start();
  const reader = await connect(cloud);
  await reader.subscribe('plant7/#', { qos: 1 });

  const [open, internal] = [await freePort(), await freePort()];
  const ports = { 1883: open, 1884: internal, 1885: cloud.ports.tcp, 3000: new URL(server.url).port };
  const directory = dirname(fileWith(SECRET, 'jwt.key'));
  writeFileSync(
    join(directory, 'shoalmq.yaml'),
    FILE.replace(/188[345]|3000/g, port => ports[port]),
  );
  const set = [`metrics.port=${await freePort()}`, 'threads.pin=off'].flatMap(one => ['--set', one]);
  const node = new RunningCommand(
    process.execPath,
    [cloud.cli, 'start', '--config', 'shoalmq.yaml', ...set],
    directory,
  );
  onTestFinished(async () => void (await node.kill()));

  const at = (tcp: number) => ({ host: '127.0.0.1', ports: { tcp } });
  const sensor = await eventually(() => connect(at(internal), { version: 5 }));
  expect(connackCode(await attempt(at(open), { version: 5 }))).toBeGreaterThanOrEqual(0x80);
  const token = await new SignJWT({ sub: 'ann', org: 'acme' })
    .setProtectedHeader({ alg: 'HS256' })
    .sign(Buffer.from(SECRET));
  const ann = await connect(at(open), { version: 5, username: 'ann', password: token });
  const bob = await connect(at(open), { version: 5, username: 'bob', password: 'right' });
  await sensor.expect('puback', { messageId: sensor.post('other', '', { qos: 1 }), reasonCode: 0x87 });
  await ann.publish('site/ann', 'of another tenant', { qos: 1 });
  await bob.publish('site/bob', '', { qos: 1 });
  await reader.receive({ topic: 'plant7/site/bob' });
  await sensor.publish('site/sensor', '', { qos: 1 });
  await reader.receive({ topic: 'plant7/site/sensor' });
});
