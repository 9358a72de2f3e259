/**
 * Applies the remedies that need other listeners, certificates, outside servers or settings of the node. Each case provokes a
 * refusal or a finding, checks the words of its remedy, changes only what those words say, and then succeeds. The remedies that
 * a tenant can apply are in e2e/remedies.test.ts.
 */
import { generateKeyPairSync, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { SignJWT } from 'jose';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { stringify } from 'yaml';
import { secretOf } from '../../../src/broker/auth/io/password-edit.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, freePort, type Settings } from '../../support/e2e/broker.js';
import {
  IS_AUTHORITY,
  IS_CLIENT,
  issue,
  makeCertificates,
  removeCertificates,
  revoke,
  revokeUntil,
} from '../../support/e2e/certificates.js';
import { type ConnectOptions, connect, cutAllClients, open } from '../../support/e2e/client/client.js';
import { at, passwordsOf } from '../../support/e2e/config-file.js';
import { eventually } from '../../support/e2e/deadline.js';

const MIB = 2 ** 20;
const certificates = makeCertificates();
const { authority, ca, caFile, certFile, keyFile, client: device, stranger, directory } = certificates;
const CONFIG = join(directory, 'shoalmq.yaml');

let fileCount = 0;

function fileOf(text: string, ending = 'txt'): string {
  const path = join(directory, `${++fileCount}.${ending}`);
  writeFileSync(path, text, { mode: 0o600 });
  return path;
}

/** Leaves its listeners to the file. */
class SharedBroker extends Broker {
  override settings(): Settings {
    return Object.fromEntries(
      Object.entries(super.settings()).filter(([key]) => !key.startsWith('listeners.')),
    );
  }

  override startArguments(): string[] {
    return [...super.startArguments(), '--config', CONFIG];
  }
}

const broker = new SharedBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });
const api = new ApiClient(broker);

/** The node's configuration with one listener, and a client of that listener. */
interface Setup {
  readonly config?: object;
  readonly listener?: object;
  readonly client?: ConnectOptions;
}

let port = 0;

function write({ config, listener }: Setup): void {
  const off = { enabled: false };
  const listeners = {
    tcp: off,
    ws: off,
    [`l${port}`]: { kind: 'tcp', host: '127.0.0.1', port, ...listener },
  };
  writeFileSync(CONFIG, stringify({ ...config, listeners }));
}

/** The listener is a new one each time, so that most changes need no restart. */
async function configure(setup: Setup): Promise<void> {
  port = await freePort();
  write(setup);
  const { status, body } = await api.send('POST /api/v1/config/reload');
  expect(status, body.error).toBe(200);
  if (body.needRestart.length > 0) await broker.restart();
}

const logIn = (client: ConnectOptions = {}) => connect({ ...at(port), ca }, { version: 5, ...client });

async function refusals(): Promise<{ cause: string; remedy: string; count: number }[]> {
  return (await api.send('GET /api/v1/refusals')).body.items;
}

/** Returns the remedy of the refusal that `act` causes. */
async function remedyOf(act: () => Promise<unknown>): Promise<string> {
  const before = new Map((await refusals()).map(({ cause, count }) => [cause, count]));
  await act();
  return eventually(
    async () => (await refusals()).find(one => one.count > (before.get(one.cause) ?? 0))!.remedy,
  );
}

const remedyOfLogin = (client?: ConnectOptions) => remedyOf(() => expect(logIn(client)).rejects.toThrow());

/** A title, the setup that is refused, words of the remedy, and the change that those words ask for. */
type Row = [string, Setup, string, Setup];

async function follow(...[, setup, words, change]: Row): Promise<void> {
  await configure(setup);
  expect(await remedyOfLogin(setup.client)).toContain(words);
  if (change.config || change.listener)
    await configure({
      config: change.config ?? setup.config,
      listener: { ...setup.listener, ...change.listener },
    });
  await logIn({ ...setup.client, ...change.client });
}

beforeAll(async () => {
  port = await freePort();
  write({});
  await broker.start();
});
afterEach(({ task }) => {
  cutAllClients();
  if (task.result?.state === 'fail') console.error(broker.log());
  broker.clearLog();
});
afterAll(async () => {
  await broker.kill9();
  broker.removeFiles();
  removeCertificates(certificates);
});

describe('TLS', () => {
  const TLS = { kind: 'tls', certFile, keyFile };
  const secure = (client: ConnectOptions = {}, listener = {}): Setup => ({
    listener: { ...TLS, ...listener },
    client: { transport: 'tls', ...client },
  });
  const mutual = (client: ConnectOptions, listener = {}) =>
    secure(client, { caFile, clientCertificate: 'required', ...listener });
  const fresh = { client: issue('fresh', IS_CLIENT, authority).identity };
  const expired = issue('old', IS_CLIENT, authority, undefined, Date.now() - 60_000).identity;
  const weakKey = generateKeyPairSync('rsa', { modulusLength: 1_024 }).privateKey;
  const ANY_LEVEL = 'DEFAULT:@SECLEVEL=0';
  const weak = { ...issue('weak', IS_CLIENT, authority, weakKey).identity, tls: { ciphers: ANY_LEVEL } };
  const otherCa = readFileSync(join(directory, 'other.pem'), 'utf8');
  const bothAuthorities = { listener: { caFile: fileOf(ca + otherCa) } };
  const current = { listener: { crlFile: fileOf(revoke(authority)) } };
  const oldVersion = { tls: { minVersion: 'TLSv1.1', maxVersion: 'TLSv1.1', ciphers: ANY_LEVEL } } as const;
  const oneCipher = { tls: { maxVersion: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES128-GCM-SHA256' } } as const;
  const psk = randomBytes(16);
  const withKey = (key: Buffer) => ({
    tls: { pskCallback: () => ({ identity: 'lamp', psk: key }), checkServerIdentity: () => undefined },
  });

  it.each<Row>([
    ['a plain client', secure({ transport: 'tcp' }), 'both use TLS', { client: { transport: 'tls' } }],
    [
      'a plain port',
      { client: { transport: 'tls' } },
      'TLS or WebSocket only where',
      { client: { transport: 'tcp' } },
    ],
    [
      'an unknown server',
      secure({ tls: { ca: otherCa } }),
      'trusts the certificate',
      { client: { tls: { ca } } },
    ],
    ['no certificate', mutual({}), 'Give the client a certificate', fresh],
    [
      'no certificate',
      mutual({}),
      'clientCertificate to optional',
      { listener: { clientCertificate: 'optional' } },
    ],
    ['another authority', mutual(stranger), "to the listener's caFile", bothAuthorities],
    [
      'a self-signed certificate',
      mutual(issue('own', IS_AUTHORITY).identity),
      'Give the client a certificate',
      fresh,
    ],
    ['an expired certificate', mutual(expired), 'a new certificate', fresh],
    [
      'a revoked certificate',
      mutual(device, { crlFile: fileOf(revoke(authority, device)) }),
      'a new certificate',
      fresh,
    ],
    [
      'an expired list',
      mutual(device, { crlFile: fileOf(revokeUntil(Date.now() - 60_000, authority)) }),
      'a current revocation list',
      current,
    ],
    [
      'a missing list',
      mutual(device, { crlFile: fileOf(revoke(issue('third', IS_AUTHORITY))) }),
      'a current revocation list',
      current,
    ],
    ['a weak key', mutual(weak), 'or an elliptic curve', fresh],
    ['a weak key', mutual(weak), 'DEFAULT:@SECLEVEL=1', { listener: { ciphers: 'DEFAULT:@SECLEVEL=1' } }],
    [
      'TLS 1.1',
      secure(oldVersion),
      `tlsVersionMin`,
      { listener: { tlsVersionMin: 'TLSv1.1', ciphers: ANY_LEVEL } },
    ],
    [
      'another cipher',
      secure(oneCipher, { ciphers: 'ECDHE-ECDSA-AES256-GCM-SHA384' }),
      'key ciphers',
      { listener: { ciphers: oneCipher.tls.ciphers } },
    ],
    [
      'a wrong pre-shared key',
      secure(withKey(randomBytes(16)), {
        certFile: undefined,
        keyFile: undefined,
        pskFile: fileOf(`lamp:${psk.toString('hex')}\n`),
      }),
      'pskFile',
      { client: withKey(psk) },
    ],
    [
      'a certificate without a name',
      mutual(issue('', IS_CLIENT, authority).identity, { auth: { certificateLogin: 'always' } }),
      'a common name',
      fresh,
    ],
  ])('%s (row %$)', follow);

  it('a new certificate admits a client that a revocation has disconnected', async () => {
    const crlFile = fileOf(revoke(authority));
    await configure(mutual(device, { crlFile }));
    await logIn({ transport: 'tls', ...device });
    const remedy = await remedyOf(async () => writeFileSync(crlFile, revoke(authority, device)));
    expect(remedy).toContain('a new certificate');
    await logIn({ transport: 'tls', ...fresh.client });
  });
});

describe('listeners and limits', () => {
  const web = (client: ConnectOptions, listener = {}): Setup => ({
    listener: { kind: 'ws', ...listener },
    client: { transport: 'ws', ...client },
  });
  const origin = 'https://app.example';
  const preamble = Buffer.from('PROXY TCP4 192.0.2.7 127.0.0.1 4711 1883\r\n');
  const limits = (values: object) => ({ config: { limits: values } });

  it.each<Row>([
    [
      'another origin',
      web({ headers: { origin } }, { origins: ['https://other.example'] }),
      'key origins',
      { listener: { origins: [origin] } },
    ],
    ['another path', web({ path: '/ws' }), 'scheme and path', { client: { path: '/mqtt' } }],
    ['no WebSocket', web({ transport: 'tcp' }), 'scheme and path', { client: { transport: 'ws' } }],
    ['no PROXY header', { listener: { proxyProtocol: true } }, 'through the proxy', { client: { preamble } }],
    [
      'no PROXY header',
      { listener: { proxyProtocol: true } },
      'proxyProtocol',
      { listener: { proxyProtocol: false } },
    ],
    [
      'an unexpected PROXY header',
      { client: { preamble } },
      'proxyProtocol',
      { listener: { proxyProtocol: true } },
    ],
    [
      'a large CONNECT',
      { client: { username: 'x'.repeat(60_000) }, ...limits({ connectBytesMax: 9_000 }) },
      'limits.connectBytesMax',
      limits({ connectBytesMax: 90_000 }),
    ],
  ])('%s (row %$)', follow);

  it.each<[string, (count: number) => Setup]>([
    ['limits.connectionsMax', connectionsMax => limits({ connectionsMax })],
    ['its connectionsMax', connectionsMax => ({ listener: { connectionsMax } })],
  ])('a higher value of %s admits a further client', async (words, setupOf) => {
    await configure(setupOf(1));
    await eventually(logIn);
    await remedyOfLogin();
    expect((await refusals()).find(one => one.cause.includes(words))!.remedy).toContain('Raise that limit');
    await configure(setupOf(9));
    await Promise.all([logIn(), logIn()]);
  });

  it('a higher rate admits clients that connect at once', async () => {
    const storm = () => Promise.all(Array.from({ length: 20 }, () => logIn()));
    await configure(limits({ connectRatePerSecondMax: 1 }));
    expect(await remedyOf(() => expect(storm()).rejects.toThrow())).toContain(
      'raise limits.connectRatePerSecondMax',
    );
    await configure(limits({ connectRatePerSecondMax: 100_000 }));
    await eventually(storm);
  });

  it('a longer queue admits clients whose passwords wait to be checked', async () => {
    const hash = await secretOf('pw', 'argon2');
    const users = Array.from({ length: 20 }, (_, at) => `user${at}`);
    const passwordFile = fileOf(users.map(user => `${user}:${hash}\n`).join(''));
    const setupOf = (authQueueMax: number) => ({
      config: { auth: { passwordFile }, limits: { authQueueMax } },
    });
    const storm = () => Promise.all(users.map(username => logIn({ username, password: 'pw' })));
    await configure(setupOf(1));
    expect(await remedyOf(() => expect(storm()).rejects.toThrow())).toContain('raise limits.authQueueMax');
    await configure(setupOf(users.length));
    await storm();
  });

  it('a client that was too slow gets in if it sends CONNECT at once', async () => {
    await configure(limits({ connectTimeoutMs: 1_000 }));
    expect(await remedyOf(() => open(at(port)))).toContain('sends CONNECT at once');
    await logIn();
  });

  it.each([
    ['Delete retained messages', () => api.send('DELETE /api/v1/retained?filter=first')],
    ['raise retainedMessagesMax', () => configure(limits({ retainedMessagesMax: 2 }))],
  ])('"%s" makes room for a retained message', async (words, change) => {
    const retain = async (topic: string) => (await logIn()).publish(topic, 'x', { qos: 1, retain: true });
    await api.send('DELETE /api/v1/retained?filter=%23');
    await configure(limits({ retainedMessagesMax: 1 }));
    await retain('first');
    expect(await remedyOf(() => retain('second'))).toContain(words);
    await change();
    expect(await retain('second')).toBeLessThan(0x80);
  });

  const asText = { properties: { payloadFormatIndicator: true } };
  type Publish = [topic: string, payload: string | Buffer, options?: object];

  it.each<[string, Publish, Publish]>([
    ['Publish to $delayed/SECONDS/TOPIC', ['$delayed/soon/a', 'x'], ['$delayed/1/a', 'x']],
    ['send UTF-8', ['a', Buffer.of(0xff), asText], ['a', 'ÿ', asText]],
    ['leave out the Payload Format Indicator', ['a', Buffer.of(0xff), asText], ['a', Buffer.of(0xff)]],
  ])('a message is taken after "%s"', async (words, wrong, right) => {
    const publish = async (...[topic, payload, options]: Publish) =>
      (await logIn()).publish(topic, payload, { qos: 1, ...options });
    await configure({});
    expect(await remedyOf(() => publish(...wrong))).toContain(words);
    expect(await publish(...right)).toBeLessThan(0x80);
  });

  it('a higher limit of memory admits a client beside a backlog', async () => {
    // The budget of the queues is larger than the node, so that a backlog can fill the memory.
    const withMemory = (memoryBytesMax: number) => ({
      config: { node: { memoryBytesMax }, limits: { connectedQueuesBytesMax: 1024 * MIB } },
    });
    /** Returns the number of messages behind which a further client was refused, or else `count`. */
    const fill = async (count: number) => {
      const [reader, publisher] = [await logIn(), await logIn()];
      await reader.subscribe('t', { qos: 1 });
      reader.wire.pause();
      for (let sent = 1; sent < count; sent++) {
        await publisher.publish('t', Buffer.alloc(1_000_000), { qos: 1 });
        if (!(await logIn().catch(() => undefined))) return sent;
      }
      return count;
    };
    let count = 0;
    await configure(withMemory(256 * MIB));
    expect(await remedyOf(async () => (count = await fill(256)))).toContain('raise node.memoryBytesMax');
    cutAllClients();
    await configure(withMemory(1024 * MIB));
    expect(await fill(count + 1)).toBe(count + 1);
  });
});

describe('logins and rights', () => {
  const ann = { username: 'ann', password: 'pw' };
  const passwordFile = fileOf(passwordsOf('ann'));
  const secret = 'a secret of at least thirty-two bytes';
  const auth = (values: object) => ({ config: { auth: values } });
  const byToken = auth({ login: [{ kind: 'jwt', secret }] });
  const tokenFor = async (seconds: number) => ({
    username: 'ann',
    password: await new SignJWT({ sub: 'ann' })
      .setProtectedHeader({ alg: 'HS256' })
      .setExpirationTime(Math.ceil(Date.now() / 1_000) + seconds)
      .sign(Buffer.from(secret)),
  });
  const withPlugin = (authenticate: string) =>
    auth({
      plugin: fileOf(
        `export const hooks = { authenticator: { authenticate: ${authenticate}, continue() {} },
          authorizer: { version: 0, mayPublish: () => true, maySubscribe: () => true } };`,
        'mjs',
      ),
    });
  const will = { topic: 'state', payload: Buffer.from('off') };
  const aclOf = (topic: string) =>
    auth({ passwordFile, aclFile: fileOf(`user ann\ntopic write ${topic}\n`) });

  it.each<Row>([
    ['no login', auth({ passwordFile }), 'a user name and a password', { client: ann }],
    ['no login', auth({ passwordFile }), 'set auth.anonymous', auth({ passwordFile, anonymous: true })],
    [
      'a wrong password',
      { ...auth({ passwordFile }), client: { ...ann, password: 'x' } },
      "Correct the client's",
      { client: ann },
    ],
    [
      'an unknown method',
      { ...auth({ passwordFile }), client: { ...ann, properties: { authenticationMethod: 'x' } } },
      'with a password',
      { client: { properties: {} } },
    ],
    [
      'a denied will',
      { ...aclOf('other'), client: { ...ann, will } },
      'the topic of its will',
      aclOf('state'),
    ],
    [
      'a failing plugin',
      withPlugin('() => { throw new Error("broken"); }'),
      'Check the plugin',
      withPlugin('() => ({ kind: "accept", tenant: "default", user: "ann" })'),
    ],
  ])('%s (row %$)', follow);

  it('a new token admits a client whose token has expired, before or after its login', async () => {
    await follow('', { ...byToken, client: await tokenFor(-60) }, 'a new token', {
      client: await tokenFor(600),
    });
    expect(await remedyOf(() => eventually(async () => logIn(await tokenFor(1))))).toContain('a new token');
    await logIn(await tokenFor(600));
  });

  it('a login admits a client that a reload has disconnected', async () => {
    await configure({});
    await logIn();
    const reload = (setup: Setup) => () => {
      write(setup);
      return api.send('POST /api/v1/config/reload');
    };
    expect(await remedyOf(reload(auth({ passwordFile })))).toContain('a user name and a password');
    await logIn(ann);
    expect(await remedyOf(reload(byToken))).toContain('that the present sources know');
    await logIn(await tokenFor(600));
  });

  it.each([
    ['a message', async () => (await logIn(ann)).publish('a/b', 'x', { qos: 1 })],
    ['a filter', async () => (await (await logIn(ann)).subscribe('a/#'))[0]],
  ])('the line that is named for an ACL file allows %s', async (_, act) => {
    const withLines = (lines: string) => auth({ passwordFile, aclFile: fileOf(`user ann\n${lines}\n`) });
    await configure(withLines('topic other'));
    await configure(withLines(/"(topic .*)" in the ACL file/.exec(await remedyOf(act))![1]));
    expect(await act()).toBeLessThan(0x80);
  });

  /** Returns the source of a server that gives one result to a broker with the right login, and the means to start it. */
  async function outsideServer(result = () => 'allow') {
    const serverPort = await freePort();
    const server = createServer((request, response) => {
      request.resume();
      response
        .writeHead(request.headers['x-key'] === 'right' ? 200 : 503)
        .end(JSON.stringify({ result: result() }));
    });
    onTestFinished(() => server.close().closeAllConnections());
    const source = { kind: 'http', url: `http://127.0.0.1:${serverPort}/`, headers: { 'x-key': 'right' } };
    return { source, start: () => once(server.listen(serverPort, '127.0.0.1'), 'listening') };
  }

  it('a topic that a server denies is allowed there', async () => {
    let result = 'deny';
    const { source, start } = await outsideServer(() => result);
    const act = async () => (await (await logIn(ann)).subscribe('a'))[0];
    await start();
    await configure(auth({ passwordFile, rights: [{ ...source, cacheSeconds: 0 }] }));
    expect(await remedyOf(act)).toContain('in the source that is named');
    result = 'allow';
    expect(await act()).toBe(0);
  });

  describe.each([
    ['logins', (source: object) => auth({ login: [source] })],
    ['rights', (source: object) => auth({ passwordFile, rights: [source] })],
  ])('the server of %s', (_, setupOf) => {
    const work = async () => expect(await (await logIn(ann)).subscribe('a')).toEqual([0]);
    const remedyOfWork = () => remedyOf(() => expect(work()).rejects.toThrow());

    it('serves once it runs', async () => {
      const { source, start } = await outsideServer();
      await configure(setupOf(source));
      expect(await remedyOfWork()).toContain('that the server runs');
      await start();
      await eventually(work);
    });

    it.each(['address', 'login'])('serves once the source has its %s', async part => {
      const [{ source, start }, absent] = [await outsideServer(), await outsideServer()];
      await start();
      await configure(setupOf(part === 'address' ? absent.source : { ...source, headers: {} }));
      expect(await remedyOfWork()).toContain('its address and login');
      await configure(setupOf(source));
      await eventually(work);
    });
  });
});

describe('job queues', () => {
  const declared = (name: string, settings: object = {}) => ({
    config: { queues: { [name]: { filter: `${name}/#`, ...settings } } },
  });
  const publish = (topic: string) => api.send('POST /api/v1/publish', { topic, payload: 'x', qos: 1 });
  const findings = async (words: string): Promise<{ remedy: string }[]> =>
    (await api.send('GET /api/v1/status')).body.findings.filter(({ what }) => what.includes(words));
  const remedyFor = (words: string) => eventually(async () => (await findings(words))[0].remedy);
  const expectNo = (words: string) => eventually(async () => expect(await findings(words)).toEqual([]));

  async function start(setup: Setup): Promise<void> {
    await configure(setup);
    await eventually(async () =>
      expect((await api.send('GET /api/v1/queues')).body.items).toMatchObject([{ state: 'running' }]),
    );
  }

  async function workerOf(name: string, filter = `${name}/#`, client: ConnectOptions = {}) {
    const worker = await logIn(client);
    await worker.subscribe(`$share/${name}/${filter}`, { qos: 1 });
    return worker;
  }

  it('a worker makes room in a full queue', async () => {
    await start(declared('full', { messagesMax: 1 }));
    await publish('full/1');
    expect(await remedyFor('queue full is full')).toContain('Start more workers');
    await (await workerOf('full')).receive();
    await expectNo('queue full is full');
  });

  it('the jobs of a queue that is no longer declared return with it, or go with the command', async () => {
    const words = 'queue left is no longer declared';
    await start(declared('left'));
    for (const topic of ['left/1', 'left/2']) await publish(topic);
    await configure({});
    expect(await remedyFor(words)).toContain('Declare the queue again');
    await start(declared('left'));
    await (await workerOf('left')).receive({ topic: 'left/1' });
    await configure({});
    const command = /"shoalmq (.*)"/.exec(await remedyFor(words))![1];
    expect(await api.run(...command.split(' '), '--yes')).toMatchObject({ code: 0 });
    await expectNo(words);
  });

  it('a queue for the topics behind the prefix gets delayed messages', async () => {
    await start(declared('late', { filter: '$delayed/1/late/#' }));
    expect(await remedyFor('gets no delayed message')).toContain('the topics behind $delayed/SECONDS/');
    await start(declared('late'));
    await publish('$delayed/1/late/1');
    await (await workerOf('late')).receive({ topic: 'late/1' });
  });

  it.each([
    ['filter must also match', 'narrow', 'narrow/other', {}],
    ['accept a packet of that size', 'small', 'small/#', { properties: { maximumPacketSize: 100 } }],
  ])('a worker gets the oldest job after "%s"', async (words, name, filter, client) => {
    const topic = `${name}/${'x'.repeat(100)}`;
    await start(declared(name));
    await workerOf(name, filter, client);
    await publish(topic);
    expect(await remedyFor(`queue ${name} can take its oldest job`)).toContain(words);
    await (await workerOf(name)).receive({ topic });
  });

  it.each(['Repair the workers', 'ageSecondsMax'])('"%s" ends the wait of failing jobs', async words => {
    const name = words.slice(0, 3).toLowerCase();
    const finding = `queue ${name} fail every job`;
    await start(declared(name));
    const worker = await workerOf(name);
    for (let job = 0; job < 6; job++) await publish(`${name}/${job}`);
    for (const failed = new Set(); failed.size < 6;) {
      const { messageId, topic } = await worker.expect('publish');
      worker.send({ cmd: 'puback', messageId, reasonCode: 0x80 });
      failed.add(topic);
    }
    expect(await remedyFor(finding)).toContain(words);
    await worker.disconnect();
    if (words === 'ageSecondsMax') await start(declared(name, { ageSecondsMax: 1 }));
    else {
      const repaired = await workerOf(name);
      for (let job = 0; job < 6; job++) await repaired.receive();
    }
    await eventually(async () =>
      expect((await api.send('GET /api/v1/queues')).body.items).toMatchObject([{ depth: { messages: 0 } }]),
    );
    await expectNo(finding);
  });
});
