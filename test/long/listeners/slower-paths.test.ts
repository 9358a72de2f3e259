/** No optimisation prevents the start: a whole node runs without each of them, and its log says so. */
import { existsSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { Broker, runCli, type Settings, useBrokers } from '../../support/e2e/broker.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import { TRANSPORTS } from '../../support/e2e/client/wire.js';
import { at } from '../../support/e2e/config-file.js';

const folder = mkdtempSync(join(tmpdir(), 'shoalmq-paths-'));
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const socketFile = join(folder, 'mqtt.sock');

/** Each thread of a node with this preload refuses the bindings of sockets, and reports that it was asked. */
const refusing = join(folder, 'refusing.cjs');
writeFileSync(
  refusing,
  `const { binding } = process;
  process.binding = name => {
    if (!name.endsWith('_wrap')) return binding(name);
    require('node:fs').writeSync(2, 'a binding was asked for\\n');
    throw new Error('refused');
  };`,
);
const withOption = (option: string) => ({ NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} ${option}` });

const brokers = useBrokers();

/** Starts a node with three mqtt threads, passes messages between all its listeners, stops it, and returns its log. */
async function serve(set: Settings, env: Record<string, string>): Promise<string> {
  const local = { 'listeners.local.kind': 'unix', 'listeners.local.socketFile': socketFile };
  const broker = new Broker({
    transports: TRANSPORTS,
    env,
    set: {
      'threads.mqtt': 3,
      'log.level': 'info',
      'listeners.ws.library': 'ws',
      ...local,
      'listeners.local.socketMode': 600,
      ...set,
    },
  });
  brokers.push(broker);
  await broker.start();
  expect(statSync(socketFile).mode & 0o777).toBe(0o600);
  const clients = [await connect(at(socketFile), { version: 5 })];
  for (const transport of [...TRANSPORTS, ...TRANSPORTS])
    clients.push(await connect(broker, { version: 5, transport }));
  const topic = unique('t');
  for (const client of clients) await client.subscribe(topic, { qos: 1 });
  for (const [index, client] of clients.entries()) {
    await client.publish(topic, `${index} ${'x'.repeat(100_000)}`, { qos: 1 });
    for (const other of clients) expect((await other.receiveTexts(1))[0]).toMatch(`${index} x`);
  }
  const second = {
    'node.dataDir': join(folder, unique('data')),
    'metrics.enabled': false,
    'admin.enabled': false,
  };
  if (set['node.internalBindings'] === false)
    expect((await runCli(broker.startArguments(second))).stderr).toMatch(/tcp.*in use/);
  expect(await broker.stop()).toEqual({ code: 0, signal: null });
  expect(existsSync(socketFile)).toBe(false);
  return broker.log();
}

it('node.internalBindings: false uses none of them', async () => {
  const log = await serve({ 'node.internalBindings': false }, withOption(`--require ${refusing}`));
  expect(log).not.toContain('a binding was asked for');
  expect(log).toMatch(/"listener":"tcp".*slower path through node:net: node.internalBindings is false/);
  expect(log).toMatch(/"listener":"local".*one mqtt thread serves all clients/);
});

it('a Node.js that refuses its bindings serves all the same', async () => {
  const log = await serve({}, withOption(`--require ${refusing}`));
  expect(log).toMatch(/"level":40.*"listener":"tls".*slower path through node:net/);
});

it('a Node.js without FFI serves all the same', async () => {
  expect(await serve({}, withOption('--no-experimental-ffi'))).toMatch(/"level":40.*needs FFI in Node.js/);
});

it('--no-deprecation keeps the fast paths', async () => {
  expect(await serve({}, withOption('--no-deprecation'))).not.toMatch(/slower|more slowly|one mqtt thread/);
});

it('a temporary folder that cannot be written does not prevent the start', async () => {
  const log = await serve({}, { TMPDIR: join(folder, 'missing') });
  if (existsSync('/dev/shm')) expect(log).not.toMatch(/slower|more slowly|one mqtt thread/);
});
