/** Serves devices on mbedTLS and BearSSL that have 2 kB for a TLS record. Their program is in `small-tls`. */
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { SMALL_BYTES } from '../../../src/broker/transport/io/tls/tls-slices.js';
import { freePort, useBroker } from '../../support/e2e/broker.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import type { Target } from '../../support/e2e/client/wire.js';
import { eventually } from '../../support/e2e/deadline.js';
import { lacks, lacksProgram } from '../../support/requirements.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

const LIBRARIES = { mbedtls: ['-lmbedtls', '-lmbedx509', '-lmbedcrypto'], bearssl: ['-lbearssl'] };
const HAS_HEADERS = Object.keys(LIBRARIES).every(name => existsSync(`/usr/include/${name}`));
const COUNT = 1000;

const isSkipped =
  lacksProgram('cc', 'mosquitto_pub') ||
  lacks(HAS_HEADERS ? undefined : 'install libmbedtls-dev and libbearssl-dev to run them');

describe.skipIf(isSkipped)('a device with 2 kB for TLS', () => {
  let directory = '';
  const path = (name: string) => join(directory, name);
  beforeAll(() => {
    directory = mkdtempSync(join(tmpdir(), 'shoalmq-devices-'));
    for (const [name, flags] of Object.entries(LIBRARIES))
      execFileSync('cc', ['-Wall', '-o', path(name), 'device.c', `${name}.c`, ...flags], {
        cwd: join(import.meta.dirname, '../../support/long/small-tls'),
      });
  });
  afterAll(() => rmSync(directory, { recursive: true, force: true }));

  function start(file: string, ...args: (string | number)[]): RunningCommand {
    const command = new RunningCommand(file, args.map(String), directory, { SERVER_KEY: path('point') });
    onTestFinished(() => command.kill());
    return command;
  }

  /** Publishes COUNT messages of 100 bytes, and returns their topics. */
  async function fill(target: Target, prefix: string, retain: boolean): Promise<string[]> {
    const topics = Array.from({ length: COUNT }, (_, at) => `${prefix}/${at}`);
    const client = await connect(target, { version: 4 });
    for (let from = 0; from < COUNT; from += 100) {
      for (const topic of topics.slice(from, from + 100))
        client.post(topic, 'x'.repeat(100), { qos: 1, retain });
      for (let i = 0; i < 100; i++) await client.expect('puback');
    }
    return topics;
  }

  /**
   * Leaves a session with a backlog, and retained messages beside it. A device gets both in one connection. `login` has the
   * options with which mosquitto_sub creates the session for a verified user, who could not take an anonymous one.
   */
  async function prepare(target: Target, login?: readonly (string | number)[]) {
    const clientId = unique('d');
    const filter = `${clientId}/commands/#`;
    if (login === undefined) {
      const sleeper = await connect(target, { version: 4, clientId, clean: false });
      await sleeper.subscribe(filter, { qos: 1 });
      await sleeper.disconnect();
    } else
      await start('mosquitto_sub', ...login, '-c', '-E', '-i', clientId, '-q', 1, '-t', filter).outcome();
    const queued = await fill(target, `${clientId}/commands`, false);
    const retained = await fill(target, `${clientId}/settings`, true);
    return { args: [clientId, `${clientId}/settings/#`, 2 * COUNT], topics: [...queued, ...retained].sort() };
  }

  function brokerWith(set: Record<string, number>) {
    const broker = useBroker({ transports: ['tcp', 'tls'], set });
    return async (library: string, negotiates: number) => {
      const { publicKey } = new X509Certificate(readFileSync(broker.certificates.certFile));
      writeFileSync(path('point'), publicKey.export({ type: 'spki', format: 'der' }).subarray(-65));
      const { args, topics } = await prepare(broker);
      const { stdout, stderr } = await start(path(library), broker.ports.tls!, negotiates, ...args).outcome();
      if (stderr === '') expect(stdout.trim().split('\n').sort()).toEqual(topics);
      return stderr;
    };
  }

  describe('with default settings', () => {
    const faultOf = brokerWith({});
    it.each([
      ['mbedtls', 0],
      ['mbedtls', 1],
      ['bearssl', 0],
      ['bearssl', 1],
    ])('gets its backlog and its retained messages (%s, negotiates %i)', async (library, negotiates) =>
      expect(await faultOf(library, negotiates)).toBe(''),
    );
  });

  describe('with small records that share a write, as in a fleet', () => {
    const faultOf = brokerWith({ 'listeners.tls.tlsRecordBytes': SMALL_BYTES });
    it.each(Object.keys(LIBRARIES))('gets them too (%s)', async library => {
      expect(await faultOf(library, 0)).toBe('');
      expect(await faultOf(library, 1)).toBe('');
    });
  });

  describe('with full records', () => {
    const faultOf = brokerWith({ 'listeners.tls.tlsRecordBytes': 16_384 });
    it.each(Object.keys(LIBRARIES))('gets them only if it negotiates (%s)', async library => {
      expect(await faultOf(library, 0)).toContain('a record is too large');
      expect(await faultOf(library, 1)).toBe('');
    });
  });

  it("logs in by a key of mosquitto's psk_file after the import, with the rights of its identity", async () => {
    const [tcp, tls] = [await freePort(), await freePort()];
    const key = Buffer.from('the key of a lamp').toString('hex');
    writeFileSync(path('keys'), `lamp:${key}\n`);
    writeFileSync(
      path('acl'),
      'user lamp\ntopic read +/commands/#\ntopic read +/settings/#\npattern write state/%u\n',
    );
    writeFileSync(
      path('mosquitto.conf'),
      `per_listener_settings true\nlistener ${tcp} 127.0.0.1\nallow_anonymous true\nlistener ${tls} 127.0.0.1\n` +
        'psk_hint home\npsk_file keys\nuse_identity_as_username true\nacl_file acl\n',
    );
    expect(await start(process.execPath, COMMAND, 'import', 'mosquitto.conf').outcome()).toMatchObject({
      code: 0,
    });
    const sets = ['admin.enabled=false', `metrics.port=${await freePort()}`, 'threads.pin=off'];
    start(
      process.execPath,
      COMMAND,
      'start',
      '--config',
      'shoalmq.yaml',
      ...sets.flatMap(set => ['--set', set]),
    );
    const target = { host: '127.0.0.1', ports: { tcp } };
    const watcher = await eventually(() => connect(target));
    await watcher.subscribe('state/#');

    const login = ['-h', '127.0.0.1', '-p', tls, '--psk-identity', 'lamp', '--psk', key, '-u', 'lock'];
    const { args, topics } = await prepare(target, login);
    const device = (secret: string) => start(path('mbedtls'), tls, 0, ...args, 'lamp', secret).outcome();
    expect((await device('another key')).stderr).toContain('the handshake has failed');
    expect((await device('the key of a lamp')).stdout.trim().split('\n').sort()).toEqual(topics);

    for (const topic of ['state/lock', 'state/lamp'])
      await start('mosquitto_pub', ...login, '-q', 1, '-t', topic, '-m', 'on').outcome();
    expect((await watcher.receive()).topic).toBe('state/lamp');
  });
});
