/** TLS sessions across threads and nodes, and a storm of TLS clients with passwords, on real processes. */
import { pbkdf2Sync } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { afterAll, describe, expect, it } from 'vitest';
import { freePort, useBroker } from '../../support/e2e/broker.js';
import { makeCertificates, removeCertificates, revoke } from '../../support/e2e/certificates.js';
import { ClusterHost, expectWhole, startAll, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { UPGRADE, type Visit, visit } from '../../support/unit/broker/transport/io/tls/tls-visit.js';

const certificates = makeCertificates();
const { ca, client, authority, directory } = certificates;
afterAll(() => removeCertificates(certificates));
const CONNACK = Buffer.of(0x20, 2, 0, 0);

/** Returns a CONNECT of MQTT 3.1.1 with an empty client id, and a user name and password if they are given. */
function connectPacket(...login: string[]): Buffer {
  const text = (value: string) => [0, value.length, ...Buffer.from(value)];
  const body = [...text('MQTT'), 4, login.length > 0 ? 0xc2 : 2, 0, 0, ...['', ...login].flatMap(text)];
  return Buffer.of(0x10, body.length, ...body);
}

describe('three nodes with two mqtt threads each', () => {
  const hosts: ClusterHost[] = [];
  const ports: Record<'tls' | 'wss', number>[] = [];
  const crlFile = join(directory, 'crl.pem');
  stopAfterAll(() => hosts);

  async function add(name: string): Promise<ClusterHost> {
    const { certFile, keyFile, caFile } = certificates;
    const own = { tls: await freePort(), wss: await freePort() };
    const section = (prefix: string, keys: object) =>
      Object.entries({ certFile, keyFile, caFile, ...keys }).map(([key, value]) => [
        `${prefix}.${key}`,
        value,
      ]);
    const listeners = Object.entries(own).flatMap(([kind, port]) =>
      section(`listeners.${kind}`, { enabled: true, port, crlFile, clientCertificate: 'required' }),
    );
    const set = Object.fromEntries([...listeners, ...section('cluster.tls', {}), ['threads.mqtt', 2]]);
    ports.push(own);
    hosts.push(await ClusterHost.make(name, hosts[0], set));
    return hosts.at(-1)!;
  }

  const dial = (node: number, kind: 'tls' | 'wss', options: object) =>
    visit(ports[node]![kind], kind === 'tls' ? connectPacket() : UPGRADE, { ca, ...options });
  const resumesFrom = (from: number, to: number) =>
    eventually(async () => {
      const { session } = await dial(from, 'tls', client);
      expect((await dial(to, 'tls', { session })).isResumed).toBe(true);
    });

  it('resume all sessions of a killed node, also after its return, until a revocation', async () => {
    writeFileSync(crlFile, revoke(authority));
    for (const name of ['a', 'b', 'c']) await add(name);
    await startAll(hosts);
    await expectWhole(hosts);
    for (const [from, to] of [
      [1, 2],
      [2, 1],
      [0, 1],
      [0, 2],
      [1, 0],
      [2, 0],
    ] as const)
      await resumesFrom(from, to);
    const fleet = await Promise.all(
      Array.from({ length: 100 }, async (_, index) => {
        const kind = index % 2 === 0 ? ('tls' as const) : ('wss' as const);
        const maxVersion = index % 4 < 2 ? 'TLSv1.2' : 'TLSv1.3';
        const { session } = await dial(2, kind, { ...client, maxVersion });
        return { kind, session, maxVersion };
      }),
    );
    // The clients return without their certificate, so only a resumed identity gets them in.
    const servedBy = async (node: number) => {
      const visits = await Promise.all(fleet.map(({ kind, ...ticket }) => dial(node, kind, ticket)));
      return visits.filter(({ isResumed, answer }) => isResumed && answer !== undefined).length;
    };
    await hosts[2]!.broker.kill9();
    expect([await servedBy(0), await servedBy(1)]).toEqual([100, 100]);
    await hosts[2]!.broker.launch();
    await eventually(async () => expect(await servedBy(2)).toBe(100));
    writeFileSync(crlFile, revoke(authority, client));
    await eventually(async () => expect(await servedBy(0)).toBe(0));
    expect((await dial(0, 'tls', client)).answer).toBeUndefined();
  });
});

describe.each([
  ["OpenSSL's defaults", '', ['X25519', 'P-256', 'P-384']],
  [
    'a policy of the machine',
    'nodejs_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = policy\n[policy]\nGroups = P-384:P-256\n',
    ['P-256', 'P-384'],
  ],
])('the key exchange under %s', (_name, configuration, expected) => {
  const file = join(directory, `openssl-${configuration.length}.cnf`);
  writeFileSync(file, configuration);
  const broker = useBroker({ transports: ['tls'], env: { OPENSSL_CONF: file } });

  it('uses the elliptic curves that are allowed, and no large finite field', async () => {
    const accepted: string[] = [];
    for (const ecdhCurve of ['X25519', 'P-256', 'P-384', 'ffdhe8192']) {
      const { answer } = await visit(broker.ports.tls!, connectPacket(), { ca: broker.ca, ecdhCurve });
      if (answer !== undefined) accepted.push(ecdhCurve);
    }
    expect(accepted).toEqual(expected);
  });
});

describe('the ports for nodes and operators', () => {
  const hosts: ClusterHost[] = [];
  stopAfterAll(() => hosts);

  it('refuse a large finite field too', async () => {
    const { certFile, keyFile } = certificates;
    const ports = { admin: await freePort(), rpc: await freePort() };
    const set = Object.fromEntries([
      ...Object.entries(ports).map(([name, port]) => [`${name}.port`, port]),
      ...['admin', 'cluster'].flatMap(name => [
        [`${name}.tls.certFile`, certFile],
        [`${name}.tls.keyFile`, keyFile],
      ]),
    ]);
    const defaults = join(directory, 'defaults.cnf');
    writeFileSync(defaults, '');
    hosts.push(await ClusterHost.make('a', undefined, set, { OPENSSL_CONF: defaults }));
    await startAll(hosts);
    const agrees = (port: number, ecdhCurve: string) =>
      new Promise(resolve => {
        const socket = connect({ port, host: '127.0.0.1', ca, ecdhCurve }, () => {
          resolve(true);
          socket.destroy();
        }).on('error', () => resolve(false));
      });
    for (const [name, port] of Object.entries({ ...ports, cluster: hosts[0]!.clusterPort }))
      expect([await agrees(port, 'X25519'), await agrees(port, 'ffdhe8192')], name).toEqual([true, false]);
  });
});

describe('a storm of TLS clients with passwords', () => {
  const [CLIENTS, ITERATIONS] = [500, 30_000];
  const passwordFile = join(directory, 'passwords');
  const salt = Buffer.alloc(12);
  const hash = pbkdf2Sync('secret', salt, ITERATIONS, 64, 'sha512').toString('base64');
  const line = (user: number) => `u${user}:$7$${ITERATIONS}$${salt.toString('base64')}$${hash}\n`;
  writeFileSync(passwordFile, Array.from({ length: CLIENTS }, (_, user) => line(user)).join(''), {
    mode: 0o600,
  });
  const broker = useBroker({
    transports: ['tls'],
    set: { 'auth.passwordFile': passwordFile, 'limits.connectTimeoutMs': 3000, 'threads.mqtt': 1 },
  });

  it('admits every client at its first attempt', async () => {
    const pending: Promise<Visit>[] = [];
    // The handshakes follow each other, because this one process could not answer all of them in time.
    for (let user = 0; user < CLIENTS; user++)
      await new Promise<void>(secured =>
        pending.push(
          visit(broker.ports.tls!, connectPacket(`u${user}`, 'secret'), { ca: broker.ca }, secured),
        ),
      );
    const visits = await Promise.all(pending);
    expect(visits.filter(({ answer }) => answer?.equals(CONNACK)).length).toBe(CLIENTS);
  });
});
