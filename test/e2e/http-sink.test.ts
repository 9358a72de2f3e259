import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { freePort } from '../support/e2e/broker.js';
import { makeCertificates, removeCertificates } from '../support/e2e/certificates.js';
import { connect } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { HttpServer } from '../support/e2e/http-target.js';
import { LONG } from '../support/e2e/tiers.js';
import { bridgesCommand, expectConnected } from '../support/long/bridge-rig.js';
import { expectDeadLetter, expectProblem, readWhenThere, sinkSuite, useSinkBrokers } from './sink-suite.js';

describe('a bridge to HTTP', () => {
  const certificates = makeCertificates();
  const { caFile, certFile, keyFile, ca, directory } = certificates;
  const server = new HttpServer();
  const secure = new HttpServer({
    cert: readFileSync(certFile),
    key: readFileSync(keyFile),
    ca,
    requestCert: true,
    rejectUnauthorized: true,
  });
  const start = useSinkBrokers();
  beforeAll(() => Promise.all([server.start(), secure.start()]));
  afterAll(async () => {
    await Promise.all([server.remove(), secure.remove()]);
    removeCertificates(certificates);
  });

  sinkSuite(server, start, {});

  it(
    'publishes a record that is invalid or too large as a dead letter, which never comes back',
    LONG,
    async () => {
      server.statusOf = records => (records.some(({ payload }) => `${payload}` === 'bad') ? 422 : 200);
      const topics = [{ filter: 'invalid/#' }, { filter: '$dead-letters/invalid' }];
      const broker = await start({
        invalid: { ...server.settings('invalid'), topics },
        large: { ...server.settings('large'), durable: false },
      });
      await expectDeadLetter(broker, server, 'invalid', Buffer.from('bad'), /422/);
      await expectDeadLetter(broker, server, 'large', Buffer.alloc(1_000_000, 0xff), /413/);
      expect((await bridgesCommand(broker)).stdout).toMatch(
        /^large +default +\S+ +\(all\) +connected +0 +60 +0 +1$/m,
      );
    },
  );

  it('gives up on a server that hangs, and follows reloads', LONG, async () => {
    const port = await freePort();
    const broker = new FileBroker();
    const config = (bridges: object) => ({ listeners: { tcp: { port }, ws: { enabled: false } }, bridges });
    const common = { topics: [{ filter: 'x' }], timeoutMs: 200, reconnectMinMs: 50, reconnectMaxMs: 200 };
    await broker.write(config({})).start();
    const device = await connect(at(port), { version: 5, clientId: 'device' });
    server.statusOf = () => new Promise(() => undefined);
    await broker.reload(config({ hook: { ...server.settings('hanging'), ...common } }));
    await expectConnected(broker, 1);
    await device.publish('x', 'kept', { qos: 1 });
    await expectProblem(broker, 'hook', /no answer came within 0.2 s/);
    server.statusOf = (_, __, path) => (path === '/hanging' ? 503 : 200);
    const direct = { ...server.settings('added'), ...common, timeoutMs: 30_000, durable: false };
    await broker.reload(config({ hook: { ...direct, ...server.settings('moved'), durable: true }, direct }));
    await expectConnected(broker, 2);
    await device.publish('x', 'later', { qos: 1 });
    const payloadsOf = async (name: string, count: number) =>
      (await readWhenThere(server, name, count)).map(({ clientid, payload }) => `${clientid} ${payload}`);
    expect(await payloadsOf('added', 1)).toEqual(['device later']);
    expect(await payloadsOf('moved', 2)).toEqual(['device kept', 'device later']);
    await broker.reload(config({}));
    await expectConnected(broker, 0);
  });

  it(
    'keeps its messages while the login is wrong, shows no secret, and verifies the server',
    LONG,
    async () => {
      const passwordFile = join(directory, 'token');
      writeFileSync(passwordFile, 'hunter1\n');
      const logins = ['Bearer hunter2', `Basic ${btoa('ann:hunter2')}`];
      secure.statusOf = (_, headers) =>
        logins.includes(headers.authorization!) && headers['x-key'] === 'hunter3' ? 200 : 401;
      const identity = { certFile: join(directory, 'client.pem'), keyFile: join(directory, 'client.key') };
      const common = {
        ...identity,
        caFile,
        passwordFile,
        headers: { 'X-Key': 'hunter3' },
        topics: [{ filter: 'x' }],
      };
      const broker = await start({
        bearer: { ...secure.settings('bearer'), ...common },
        basic: { ...secure.settings('basic'), ...common, username: 'ann' },
        unknown: { ...secure.settings('unknown'), ...common, caFile: undefined },
        misnamed: { ...secure.settings('misnamed'), ...common, serverName: 'other.example' },
      });
      await (await connect(broker)).publish('x', 'kept', { qos: 1 });
      await expectProblem(broker, 'bearer', /401/, /Correct the login/);
      await expectProblem(broker, 'unknown', /certificate/);
      await expectProblem(broker, 'misnamed', /altnames/);
      writeFileSync(passwordFile, 'hunter2\n');
      for (const name of ['bearer', 'basic']) await readWhenThere(secure, name, 1);
      await expectConnected(broker, 2);
      expect(broker.log() + (await bridgesCommand(broker, '--json')).stdout).not.toContain('hunter');
    },
  );
});
