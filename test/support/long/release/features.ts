/**
 * Uses each feature of an installed package once. The command and `import 'shoalmq'` are separate bundles, which load
 * threads, libraries and files on first use, so a feature can work in one and be missing from the other.
 */
import { execFile, execFileSync } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { readWhenThere } from '../../../e2e/sink-suite.js';
import { ApiClient } from '../../e2e/api-client.js';
import { Broker, type Settings, useBroker } from '../../e2e/broker.js';
import {
  attempt,
  type ConnectOptions,
  connackCode,
  connect,
  cutAllClients,
} from '../../e2e/client/client.js';
import { ClusterHost, expectWhole, startAll } from '../../e2e/cluster-host.js';
import { eventually } from '../../e2e/deadline.js';
import { ANN, addAnn, define, loginCode, USERS } from '../../e2e/definitions.js';
import { HttpServer, type SinkTarget } from '../../e2e/http-target.js';
import { $ } from '../../unit/broker/auth/chain/rig.js';
import { birthOf, dataOf } from '../../unit/common/sparkplug/payloads.js';
import { TestProvider } from '../identity-provider.js';
import { Kafka, lacksKafka } from '../sinks/kafka.js';
import { lacksPostgres, Postgres } from '../sinks/postgres.js';

const TRANSPORTS = ['tcp', 'tls', 'ws', 'wss'] as const;
const PUBLIC_URL = 'https://localhost/';
const TOKEN_SECRET = 'a secret of more than thirty-two bytes';
/** The hash of the password `imported`. */
const BCRYPT_HASH = '$2b$04$qD0uwMG1L4Yee2sehHRHje91zsPgkKKFC.AXySTA9EKwerg61Tp/y';
const USER_QUERY = `select '${BCRYPT_HASH}' as password_hash where ${$('username')} = 'fay'`;

/** The program takes the arguments of `shoalmq start`, so that one harness starts both. */
const program = (threads: number) => String.raw`
import { startBroker } from 'shoalmq';

const settings = {};
for (const argument of process.argv.slice(2)) {
  const [, key, text] = /^(.+?)=(.*)$/.exec(argument) ?? [];
  if (key !== undefined) settings[key] = /^(true|false|\d+|\[.*)$/.test(text) ? JSON.parse(text) : text;
}
if ('cluster.seeds' in settings) settings['cluster.seeds'] = [settings['cluster.seeds']];
const broker = await startBroker({ storage: 'disk', threads: ${threads}, settings });
process.once('SIGTERM', () => broker.close());
`;

const PLUGIN = `
import { DEFAULT_TENANT } from 'shoalmq/plugin';

export const hooks = { intercept: (_, { topic }) => (topic === 'plugin' ? { payload: DEFAULT_TENANT } : undefined) };
`;

function tokenFor(user: string): string {
  const parts = [{ alg: 'HS256' }, { sub: user, exp: Math.round(Date.now() / 1000) + 3600 }];
  const text = parts.map(part => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  return `${text}.${createHmac('sha256', TOKEN_SECRET).update(text).digest('base64url')}`;
}

/** `projectOf` returns the folder of a project in which the package is installed. */
export function featureSuite(projectOf: () => string): void {
  const far = useBroker({ set: { 'threads.mqtt': 1 } });
  const provider = new TestProvider();
  const postgres = lacksPostgres() ? undefined : new Postgres();
  const sinks = Object.entries<SinkTarget>({
    http: new HttpServer(),
    ...(postgres && { postgres }),
    ...(!lacksKafka() && { kafka: new Kafka() }),
  });
  /** The webhook posts here, and so do the logins that no other link knows. */
  const posted: string[] = [];
  const server = createServer((request, response) => {
    let body = '';
    request
      .on('data', piece => (body += piece))
      .on('end', () => {
        posted.push(body);
        response.end(JSON.stringify({ result: body.includes('of the server') ? 'allow' : 'deny' }));
      });
  });
  const pathOf = (name: string) => join(projectOf(), name);
  const command = () => pathOf('node_modules/.bin/shoalmq');
  const written = (name: string, text: string) => {
    writeFileSync(pathOf(name), text);
    return pathOf(name);
  };

  beforeAll(async () => {
    await once(server.listen(0, '127.0.0.1'), 'listening');
    await Promise.all(sinks.map(([, target]) => target.start()));
    await provider.start([PUBLIC_URL]);
    execFileSync(command(), ['passwd', '--stdin', pathOf('passwords'), ANN.username], {
      input: ANN.password,
    });
  });
  afterAll(async () => {
    server.close().closeAllConnections();
    provider.stop();
    await Promise.all(sinks.map(([, target]) => target.remove()));
  });

  function settingsFor(name: string): Settings {
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const ofSinks = sinks.flatMap(([kind, target]) =>
      Object.entries({ ...target.settings(name), topics: JSON.stringify([{ filter: kind }]) }).map(
        ([key, value]) => [`bridges.${kind}.${key}`, value],
      ),
    );
    return {
      ...Object.fromEntries(TRANSPORTS.map(transport => [`listeners.${transport}.host`, '127.0.0.1'])),
      ...Object.fromEntries(ofSinks),
      'threads.mqtt': 1,
      'admin.port': 0,
      'metrics.enabled': true,
      'sys.intervalSeconds': 1,
      'auth.passwordFile': pathOf('passwords'),
      'auth.aclFile': written('acl', 'user ann\ntopic deny forbidden\ntopic #\ntopic $SYS/#\n'),
      'auth.plugin': written('plugin.mjs', PLUGIN),
      'auth.login': JSON.stringify([
        { kind: 'users' },
        { kind: 'jwt', secretFile: written('secret', TOKEN_SECRET) },
        ...(postgres ? [{ kind: 'postgres', url: postgres.settings(name).url, query: USER_QUERY }] : []),
        { kind: 'http', url, body: { username: $('username'), password: $('password') } },
      ]),
      'bridges.far.url': `mqtt://127.0.0.1:${far.ports.tcp}`,
      'bridges.far.cleanStart': true,
      'bridges.far.topics': JSON.stringify([{ filter: 'far' }]),
      'queues.crew.filter': 'jobs',
      'archive.filters': JSON.stringify(['recorded']),
      'archive.fileSeconds': 1,
      'events.webhook.url': url,
      ...provider.settings(PUBLIC_URL, projectOf()),
    };
  }

  describe.each([
    ['the command', 'command', command],
    ['a program', 'program', () => written('one.mjs', program(1))],
    ['a program with three threads', 'threads', () => written('three.mjs', program(3))],
  ])('%s', (_, name, scriptOf) => {
    const broker = new Broker({ transports: TRANSPORTS });
    const api = new ApiClient(broker);
    const login = (options: ConnectOptions = {}) => connect(broker, { ...ANN, ...options });
    const publish = async (topic: string) => (await login()).publish(topic, name, { qos: 1 });
    const subscribed = async (filter: string, options?: ConnectOptions) => {
      const client = await login(options);
      await client.subscribe(filter, { qos: 1 });
      return client;
    };
    const run = async (...args: string[]) =>
      (await promisify(execFile)(command(), [...args, '--set', `node.dataDir=${broker.dataDir}/data`]))
        .stdout;

    beforeAll(async () => {
      broker.cli = scriptOf();
      broker.changed = settingsFor(name);
      await broker.start();
    });
    afterEach(({ task }) => {
      cutAllClients();
      if (task.result?.state === 'fail') console.error(broker.log());
    });
    afterAll(async () => {
      await broker.kill9();
      broker.removeFiles();
    });

    it.each(TRANSPORTS)('delivers over %s', async transport => {
      const client = await subscribed(transport, { transport });
      await publish(transport);
      expect(await client.receiveTexts(1)).toEqual([name]);
    });

    it('checks logins against a password file, stored users, a token and servers', async () => {
      await api.send('PUT /api/v1/users/bob?tenant=acme', { password: 'of the store' });
      await run('users', 'import', written('users.csv', `user_id,password_hash\neve,${BCRYPT_HASH}\n`));
      const passwords = {
        eve: 'imported',
        ...(postgres && { fay: 'imported' }),
        ann: ANN.password,
        cy: tokenFor('cy'),
        dee: 'of the server',
        'acme/bob': 'of the store',
      };
      for (const [username, password] of Object.entries(passwords)) {
        await eventually(() => login({ username, password }));
        expect(
          connackCode(await attempt(broker, { ...ANN, username, password: 'wrong' })),
          username,
        ).not.toBe(0);
      }
    });

    it('lists refusals, and has a week of figures', async () => {
      await attempt(broker, { ...ANN, clientId: 'mistyped', password: 'wrong' });
      expect(await run('refusals', 'mistyped')).toContain('1 connection: bad user name or password');
      expect((await api.send('GET /api/v1/history?seconds=604800')).body.atMs).toHaveLength(336);
    });

    it('remembers a device that has left', async () => {
      await (await connect(broker, { ...ANN, clientId: 'departed' })).disconnect();
      expect(await run('clients', 'history', 'departed')).toContain('the client sent DISCONNECT');
    });

    it('applies an ACL file and a plugin', async () => {
      const client = await subscribed('plugin');
      client.post('forbidden', '', { qos: 1 });
      await client.expect('puback', { reasonCode: 0x87 });
      await publish('plugin');
      expect(await client.receiveTexts(1)).toEqual(['default']);
    });

    it('publishes a delayed message', async () => {
      const client = await subscribed('later');
      await publish('$delayed/1/later');
      expect(await client.receiveTexts(1)).toEqual([name]);
    });

    it('keeps a job for a worker', async () => {
      await eventually(async () =>
        expect((await api.send('GET /api/v1/queues/crew')).body.state).toBe('running'),
      );
      await publish('jobs');
      expect(await (await subscribed('$queue/crew')).receiveTexts(1)).toEqual([name]);
    });

    it('finds a message in a Parquet file of the archive', async () => {
      await publish('recorded');
      await eventually(() =>
        expect(readdirSync(`${broker.dataDir}/data/archive/default`).join()).toContain('.parquet'),
      );
      expect(await run('archive', 'list', 'recorded')).toContain(name);
    });

    it('keeps a dead letter', async () => {
      await run('queues', 'set', 'brief', 'brief', '--age', '1s');
      await publish('brief');
      await eventually(async () => expect(await run('dead-letters', 'list', 'queue/brief')).toContain(name));
    });

    it('forwards through a bridge and to each kind of sink', async () => {
      await eventually(async () =>
        expect((await api.send('GET /api/v1/bridges')).body.items).toMatchObject(
          Array(sinks.length + 1).fill({ state: 'connected' }),
        ),
      );
      const client = await connect(far);
      await client.subscribe('far', { qos: 1 });
      await publish('far');
      expect(await client.receiveTexts(1)).toEqual([name]);
      for (const [kind, target] of sinks) {
        await publish(kind);
        expect(await readWhenThere(target, name, 1)).toMatchObject([{ topic: kind, username: 'ann' }]);
      }
    });

    it('tests and runs a stored bridge and stored sinks', async () => {
      const targets = [
        { url: `mqtt://127.0.0.1:${far.ports.tcp}` },
        ...sinks.map(([, target]) => target.settings(`${name}_stored`)),
      ];
      for (const [at, target] of targets.entries()) {
        const body = { settings: { ...target, topics: [{ filter: 'stored' }] } };
        expect((await define(broker, `POST /bridges/s${at}/test`, body)).results).toMatchObject([
          { isOk: true },
        ]);
        await define(broker, `PUT /bridges/s${at}`, body);
      }
      const client = await connect(far);
      await client.subscribe('stored', { qos: 1 });
      await publish('stored');
      expect(await client.receiveTexts(1)).toEqual([name]);
      for (const [, target] of sinks) await readWhenThere(target, `${name}_stored`, 1);
      for (const at of targets.keys()) await define(broker, `DELETE /bridges/s${at}`);
    });

    it('decodes Sparkplug for a trace and for each kind of sink', async () => {
      const topics = [{ filter: 'spBv1.0/#' }];
      for (const [kind, target] of sinks) {
        const settings = { ...target.settings(`${name}_plant`), topics, storeQos0: true, sparkplug: 'json' };
        await define(broker, `PUT /bridges/plant${kind}`, { settings });
      }
      const trace = api.stream('/api/v1/trace?topic=spBv1.0/g/NDATA/e&packets=published&decode=sparkplug');
      await trace.next();
      const edge = await login();
      edge.post('spBv1.0/g/NBIRTH/e', birthOf(0, [name]));
      edge.post('spBv1.0/g/NDATA/e', dataOf(1, 1, -5));
      const decoded = { metrics: [{ name, value: -5 }] };
      expect((await trace.next()).value).toMatchObject({ sparkplug: decoded });
      await trace.return!();
      for (const [kind, target] of sinks) {
        const records = await readWhenThere(target, `${name}_plant`, 2);
        expect(JSON.parse(`${records.find(({ topic }) => topic.includes('DATA'))!.payload}`)).toMatchObject(
          decoded,
        );
        await define(broker, `DELETE /bridges/plant${kind}`);
      }
    });

    it('requires logins by a stored chain', async () => {
      const open = new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0, 'metrics.enabled': true } });
      open.cli = broker.cli;
      onTestFinished(() => open.kill9().then(() => open.removeFiles()));
      await open.start();
      const stranger = await connect(open, { version: 5 });
      await addAnn(open);
      await define(open, 'PUT /chains/login', USERS);
      await stranger.expect('disconnect', { reasonCode: 0x87 });
      expect([await loginCode(open), await loginCode(open, ANN)]).toEqual([0x87, 0]);
    });

    it('reports to a webhook, in metrics and below $SYS', async () => {
      const client = await subscribed('$SYS/broker/uptime', { clientId: `seen-${name}` });
      await client.receive();
      await eventually(async () => expect(posted.join()).toContain(`seen-${name}`));
      expect(await broker.metric('shoalmq_connections')).toBeGreaterThan(0);
    });

    it("serves the API, EMQX's paths, a trace, the dashboard and the commands", async () => {
      const client = await subscribed('api', { clientId: 'lamp' });
      for (const version of ['v1', 'v5'])
        await api.send(`POST /api/${version}/publish`, { topic: 'api', payload: version, qos: 1 });
      expect(await client.receiveTexts(2)).toEqual(['v1', 'v5']);
      expect((await api.send('GET /api/v1/openapi.json')).body.info.version).toMatch(/^\d/);
      for (const path of [
        '/api/v1/trace?clientId=lamp',
        '/api/v1/clients/lamp/explain?topic=api',
        '/cluster/doctor',
      ])
        expect(await api.status(`GET ${path}`), path).toBe(200);
      expect(await (await fetch(api.url)).text()).toContain('<script');
      expect(await run('clients', 'list')).toContain('lamp');
    });

    it('signs a person on', async () => {
      const { flow, url } = (await api.send('POST /api/v1/sign-on')).body;
      const session = await api.send('POST /api/v1/session', {
        flow,
        query: await provider.visit(url, 'vera'),
      });
      expect(session.body).toMatchObject({ role: 'viewer', tenant: 'acme' });
    });

    it('asks a device', async () => {
      const device = await subscribed('asked');
      const printed = run('request', 'asked', '--timeout', '60');
      const { responseTopic, correlationData } = (await device.receive()).properties!;
      device.post(responseTopic!, name, { properties: { correlationData } });
      expect(await printed).toBe(name);
    });

    it('keeps sessions and retained messages through a stop, and in a backup', async () => {
      const session = { clientId: 'away', clean: false, expiry: 600 };
      await (await subscribed('kept', session)).disconnect();
      await (await login()).publish('kept', name, { qos: 1, retain: true });
      expect(await run('backup', pathOf(`${name}.backup`))).toMatch(/\b[1-9] retained/);
      await broker.restart();
      for (const client of [await login(session), await subscribed('kept')])
        expect(await client.receiveTexts(1)).toEqual([name]);
    });

    it('joins a cluster', async () => {
      const hosts: ClusterHost[] = [];
      for (const node of 'ab')
        hosts.push(await ClusterHost.make(node, hosts[0], { 'metrics.enabled': true }));
      onTestFinished(async () => {
        await Promise.all(hosts.map(host => host.broker.kill9()));
        for (const host of hosts) host.broker.removeFiles();
      });
      for (const host of hosts) host.broker.cli = broker.cli;
      await startAll(hosts);
      await expectWhole(hosts);
      await (await connect(hosts[0].broker)).publish('both', name, { qos: 1, retain: true });
      const client = await connect(hosts[1].broker);
      await client.subscribe('both');
      expect(await client.receiveTexts(1)).toEqual([name]);
    });
  });
}
