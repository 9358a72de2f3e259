import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, describe, expect, it } from 'vitest';
import { runCli, useBroker } from '../support/e2e/broker.js';
import { connect, open, unique } from '../support/e2e/client/client.js';
import type { Transport } from '../support/e2e/client/wire.js';
import { PRODUCTION_TIMING } from '../support/e2e/cluster-host.js';
import { LONG } from '../support/e2e/tiers.js';

/**
 * Covers what depends on the version of Node.js and on the system: every transport, each native module, several threads on
 * one port, and a restart. `.ci/run` runs the whole file with every supported version.
 */
const directory = mkdtempSync(join(tmpdir(), 'shoalmq-platform-'));
afterAll(() => rmSync(directory, { recursive: true, force: true }));
const passwordFile = join(directory, 'passwords');
const alice = { username: 'alice', password: 'wonderland', version: 5 } as const;
const LOGIN = { username: alice.username, password: Buffer.from(alice.password), clean: true, keepalive: 0 };

describe(`Node.js ${process.version}, ${process.platform} ${process.arch}`, async () => {
  const { code, stderr } = await runCli(['passwd', '--stdin', passwordFile, alice.username], alice.password);
  expect(code, stderr).toBe(0);
  const transports: Transport[] = ['tcp', 'tls', 'ws', 'wss'];
  const broker = useBroker({
    transports,
    set: { 'auth.passwordFile': passwordFile, 'threads.mqtt': 2 },
    env: PRODUCTION_TIMING,
  });

  it('carries messages between all transports, over both threads', async () => {
    const topic = unique('t');
    const clients = [];
    for (const transport of [...transports, ...transports]) {
      const client = await connect(broker, { ...alice, transport });
      await client.subscribe(topic, { qos: 1 });
      clients.push(client);
    }
    for (const [index, client] of clients.entries()) {
      await client.publish(topic, `${index} ${'x'.repeat(100_000)}`, { qos: 1 });
      for (const other of clients) expect((await other.receiveTexts(1))[0]).toMatch(`${index} x`);
    }
  });

  it('handles packets that arrive together with the end of the connection', async () => {
    const topic = unique('t');
    const listening = await connect(broker, alice);
    await listening.subscribe(topic);
    for (const transport of ['tcp', 'tls', 'ws', 'wss'] as const) {
      const client = await open(broker, { transport, version: 5 });
      const parts = [
        client.encode({ cmd: 'connect', protocolId: 'MQTT', protocolVersion: 5, clientId: '', ...LOGIN }),
        client.encode({ cmd: 'publish', topic, payload: transport, qos: 0, dup: false, retain: false }),
        client.encode({ cmd: 'disconnect', reasonCode: 0 }),
      ];
      client.sendBytes(Buffer.concat(parts));
      client.wire.end();
      await listening.receive({ payload: transport });
    }
  });

  it('keeps sessions and retained messages over a restart and a kill -9', LONG, async () => {
    const topic = unique('t');
    const session = { ...alice, clientId: unique('c'), clean: false, expiry: 600 };
    const subscriber = await connect(broker, session);
    await subscriber.subscribe(topic, { qos: 1 });
    await subscriber.disconnect();
    const publisher = await connect(broker, { ...alice, transport: 'wss' });
    await publisher.publish(topic, 'kept', { qos: 1, retain: true });
    await broker.restart();
    const again = await connect(broker, { ...alice, transport: 'ws' });
    await again.publish(topic, 'kept as well', { qos: 1 });
    await broker.kill9();
    await broker.launch();
    const back = await connect(broker, { ...session, transport: 'tls' });
    expect(back.connack.sessionPresent).toBe(true);
    expect(await back.receiveTexts(2)).toEqual(['kept', 'kept as well']);
    const late = await connect(broker, alice);
    await late.subscribe(topic);
    await late.receive({ payload: 'kept', retain: true });
  });

  afterEach(() => expect(broker.log(), 'no warning is logged').not.toMatch(/"level":[456]0|Warning/));
});
