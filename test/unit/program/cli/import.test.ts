import { once } from 'node:events';
import { copyFileSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import mqtt from 'mqtt';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { eventually } from '../../../support/e2e/deadline.js';
import { COMMAND, RunningCommand } from '../../../support/unit/program/cli/command.js';
import { runInProcess } from '../../../support/unit/program/cli/in-process.js';

const LOOPBACK = process.platform === 'darwin' ? 'lo0' : 'lo';

let directory: string;
let running: RunningCommand[];
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-import-'));
  running = [];
});
afterEach(async () => {
  for (const command of running) await command.kill();
  rmSync(directory, { recursive: true });
});

function run(...args: string[]): RunningCommand {
  const command = new RunningCommand(process.execPath, [COMMAND, ...args], directory);
  running.push(command);
  return command;
}

/** Returns all messages that a client receives: at least `count`, and any others that precede its own marker. */
async function received(port: number, count: number, options: object, filter?: string): Promise<string[]> {
  const client = mqtt.connect({
    host: '127.0.0.1',
    port,
    protocolVersion: 5,
    reconnectPeriod: 0,
    ...options,
  });
  const messages: string[] = [];
  client.on('message', (topic, payload) => messages.push(`${topic}: ${payload}`));
  await once(client, 'connect');
  await client.subscribeAsync(filter === undefined ? ['last'] : [filter, 'last']);
  await eventually(() => expect(messages.length).toBeGreaterThanOrEqual(count));
  await client.publishAsync('last', '', { qos: 1 });
  await eventually(() => expect(messages).toContain('last: '));
  await client.endAsync();
  return messages.filter(message => message !== 'last: ').sort();
}

it.each(['mosquitto.db', 'mosquitto.conf'])(
  'imports a %s into the directory that --set names',
  async file => {
    const database = new URL('../../../data/mosquitto/mosquitto.db', import.meta.url);
    copyFileSync(database, join(directory, 'mosquitto.db'));
    writeFileSync(join(directory, 'mosquitto.conf'), 'persistence true\n');
    await runInProcess(['import', file, '--set', 'node.dataDir=wanted'], directory);
    expect(['wanted/ranges', 'data'].map(name => existsSync(join(directory, name)))).toEqual([true, false]);
  },
);

it('imports the configuration, sessions and retained messages of a mosquitto', async () => {
  copyFileSync(
    new URL('../../../data/mosquitto/mosquitto.db', import.meta.url),
    join(directory, 'mosquitto.db'),
  );
  writeFileSync(
    join(directory, 'mosquitto.conf'),
    'listener 1883 127.0.0.1\nallow_anonymous true\npersistence true\nmax_keepalive 60\n',
  );
  const imported = await run('import', 'mosquitto.conf').outcome();
  expect(imported).toMatchObject({ code: 0, stderr: '' });
  expect(imported.stdout).toContain('mosquitto.conf line 4: max_keepalive binds only MQTT 5 clients');
  expect(imported.stdout).toMatch(/3 retained messages and 4 sessions are in \/.*\/data/);
  expect(readFileSync(join(directory, 'shoalmq.yaml'), 'utf8')).toContain('# - mosquitto.conf line 4');

  const set = ['listeners.tcp.port=0', 'metrics.port=0'].flatMap(entry => ['--set', entry]);
  const broker = run('start', '--config', 'shoalmq.yaml', ...set);
  await broker.waitFor(/^tcp .*\n/m);
  const port = Number(/^tcp {2}127\.0\.0\.1:(\d+)/m.exec(broker.stdout)![1]);
  const back = { clean: false, properties: { sessionExpiryInterval: 1000 } };
  const byAge = await run('retained', 'delete', '#', '--older-than', '1h', '--yes').outcome();
  expect(byAge.stdout).toBe('deleted 0 retained messages\n');
  expect(await received(port, 3, {}, 'home/#')).toEqual([
    'home/küche: warm ☀',
    'home/temp: 21.5',
    'home/v5: {"a":1}',
  ]);
  expect(await received(port, 3, { clientId: 'dev-5', ...back })).toEqual([
    'jobs/1: one',
    'jobs/2: two',
    'x/y: three',
  ]);
  const publisher = mqtt.connect({ host: '127.0.0.1', port });
  await publisher.publishAsync('jobs/3', 'new', { qos: 1 });
  await publisher.endAsync();
  expect(await received(port, 3, { clientId: 'dev-1', ...back })).toEqual([
    'jobs/1: one',
    'jobs/2: two',
    'jobs/3: new',
  ]);

  const topic = `long/${'a/'.repeat(199)}`.padEnd(65_535, 'b');
  const session = { clientId: 'c'.repeat(65_535), ...back };
  const device = await mqtt.connectAsync({ host: '127.0.0.1', port, protocolVersion: 5, ...session });
  await device.subscribeAsync(topic, { qos: 1 });
  await device.endAsync();
  const sender = await mqtt.connectAsync({ host: '127.0.0.1', port });
  await sender.publishAsync(topic, 'x', { qos: 1, retain: true });
  await sender.endAsync();
  expect(await received(port, 2, session, 'long/#')).toEqual(Array(2).fill(`${topic}: x`));
});

it.each([
  [`18883 ${LOOPBACK}\nprotocol websockets`, 0, 'becomes its present address 127.0.0.1'],
  // A label of this length is invalid, so no name server is asked.
  [`1883 ${'x'.repeat(64)}`, 1, 'has no address here: set listeners.tcp.host'],
  ['1883 203.0.113.77', 0, 'starts only on a machine with the address 203.0.113.77'],
  ['0 gone/mqtt.sock', 0, 'gone exists: create it'],
])('checks the address of the listener %j', async (listener, code, text) => {
  writeFileSync(join(directory, 'a.conf'), `allow_anonymous true\nlistener ${listener}\n`);
  const outcome = await runInProcess(['import', 'a.conf'], directory);
  expect(outcome).toMatchObject({ code, stdout: expect.stringContaining(text) });
});

it('exits with 1 if the result cannot start or lacks data, and still imports what it finds', async () => {
  copyFileSync(
    new URL('../../../data/mosquitto/mosquitto.db', import.meta.url),
    join(directory, 'mosquitto.db'),
  );
  writeFileSync(join(directory, 'a.conf'), 'listener 1883 127.0.0.1\npassword_file gone\npersistence true\n');
  const unusable = await run('import', 'a.conf').outcome();
  expect(unusable.code).toBe(1);
  expect(unusable.stdout).toMatch(
    /4 sessions are in.*Problems:\n- shoalmq.yaml cannot start as it is: cannot read \S*gone/s,
  );

  writeFileSync(join(directory, 'acl'), 'user ann # the boss\ntopic #\n');
  writeFileSync(
    join(directory, 'b.conf'),
    'acl_file acl\ninclude_dir d\npersistence true\npersistence_location gone',
  );
  const lacking = await run('import', 'b.conf', '--force').outcome();
  expect(lacking.code).toBe(1);
  for (const text of [
    'the folder d cannot be read',
    'gone/mosquitto.db does not exist',
    'acl line 1: mosquitto takes',
  ])
    expect(lacking.stdout).toContain(text);
});

it('overwrites nothing, and says what it cannot read', async () => {
  writeFileSync(join(directory, 'm.conf'), 'allow_anonymous maybe\n');
  expect((await run('import', 'm.conf').outcome()).stderr).toMatch(
    /"maybe" is neither.* Remedy: Correct the line/,
  );
  writeFileSync(join(directory, 'm.conf'), '');
  writeFileSync(join(directory, 'shoalmq.yaml'), 'mine');
  expect((await run('import', 'm.conf').outcome()).stderr).toContain('shoalmq.yaml exists already');
  expect(readFileSync(join(directory, 'shoalmq.yaml'), 'utf8')).toBe('mine');
  expect((await run('import', 'none.conf').outcome()).stderr).toContain('cannot read none.conf');
  expect(existsSync(join(directory, 'data'))).toBe(false);
});

it("keeps a bridge's password that looks like a reference", async () => {
  const bridge =
    'connection up\naddress example.com\ntopic # out\nremote_username a\nremote_password $UPER_1\n';
  writeFileSync(join(directory, 'mosquitto.conf'), bridge);
  const { stderr } = await runInProcess(['import', 'mosquitto.conf'], directory);
  const file = join(directory, 'shoalmq.yaml');
  expect(loadConfig({ file, set: [], env: {} }).bridges.up?.password, stderr).toBe('$UPER_1');
});
