/** Plugins as their authors write them: files in a project that has `shoalmq` installed, on a broker with real clients. */
import { execFileSync, spawnSync } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { connectAsync } from 'mqtt';
import { type BrokerOptions, startBroker } from 'shoalmq';
import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import { blocks } from '../../../support/markdown.js';

const project = mkdtempSync(join(tmpdir(), 'shoalmq-plugins-'));
mkdirSync(join(project, 'node_modules'));
symlinkSync(resolve('.'), join(project, 'node_modules/shoalmq'));
afterAll(() => rmSync(project, { recursive: true }));

/** Starts a broker, and returns a function that connects to it. */
async function start(options: BrokerOptions) {
  const broker = await startBroker({ ...options, settings: { 'log.level': 'silent', ...options.settings } });
  onTestFinished(() => broker.close());
  return async (username: string, password = '') => {
    const login = { username, password, protocolVersion: 5, reconnectPeriod: 0 } as const;
    const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, login);
    onTestFinished(() => void client.end(true));
    return client;
  };
}

function startWith(name: string, source: string) {
  writeFileSync(join(project, name), source);
  return start({ settings: { 'auth.plugin': join(project, name) } });
}

it('the helpers can be imported by their documented path', () => {
  const program = `import { REFUSE, refuse } from 'shoalmq/plugin';
    console.log(refuse(REFUSE.NOT_AUTHORIZED, '').reasonCode);`;
  const output = execFileSync(process.execPath, ['--input-type=module', '-e', program], { cwd: project });
  expect(String(output)).toBe('135\n');
});

it('a plugin outside a project is refused with a command that makes it work', () => {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-global-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, 'plugin.mjs'), `import 'shoalmq/plugin'; export const hooks = {};`);
  const command = [
    resolve('dist/cli.js'),
    'check-config',
    '--set',
    'auth.plugin=plugin.mjs',
    '--set',
    'auth.anonymous=true',
  ];
  const check = () => spawnSync(process.execPath, command, { cwd: folder, encoding: 'utf8' });
  execFileSync('sh', ['-c', /mkdir .*/.exec(check().stderr)![0]]);
  expect(check().status).toBe(0);
});

it('the example of the manual admits devices, each to its own topics', async () => {
  vi.stubEnv('DEVICE_SECRET', 'secret');
  onTestFinished(() => void vi.unstubAllEnvs());
  const connect = await startWith('example.mjs', blocks('docs/plugins.md', 'js')[0]!);
  const password = createHmac('sha256', 'secret').update('lamp').digest('hex');
  await expect(connect('door', password)).rejects.toMatchObject({ code: 0x86 });
  const lamp = await connect('lamp', password);
  await lamp.subscribeAsync('devices/lamp/#');
  await lamp.publishAsync('devices/lamp/state', 'on', { qos: 1 });
  await expect(lamp.subscribeAsync('devices/#')).rejects.toThrow('Not authorized');
  await expect(lamp.publishAsync('devices/door/state', '', { qos: 1 })).rejects.toThrow('Not authorized');
});

it('a wrong answer refuses one client or message, and disturbs nobody else', async () => {
  const connect = await startWith(
    'careless.mjs',
    `const good = { kind: 'accept', tenant: 'default', user: 'good' };
    const answers = { good, yes: true, no: false, short: { kind: 'accept', user: 'u' }, typo: { ...good, kind: 'reject' } };
    export const hooks = {
      authenticator: { authenticate: async ({ userName }) => answers[userName], continue: () => false },
      authorizer: { mayPublish: (_, topic) => topic === 'open' || Promise.resolve(false), maySubscribe: () => true },
      observer: { async connected() { throw new Error('on purpose'); } },
    };`,
  );
  const bystander = await connect('good');
  for (const user of ['yes', 'no', 'short', 'typo', 'unknown'])
    await expect(connect(user), user).rejects.toMatchObject({ code: 0x83 });
  await expect(bystander.publishAsync('closed', '', { qos: 1 })).rejects.toThrow('Not authorized');
  await bystander.publishAsync('open', '', { qos: 1 });
});

it('the functions of an embedding program grant only by true', async () => {
  const connect = await start({
    authenticate: ({ username }) => username === 'in' || ({ kind: 'refuse' } as never),
    authorize: (_client, action) => (action === 'publish' ? undefined : Promise.resolve('no')) as never,
  });
  await expect(connect('out')).rejects.toThrow('Not authorized');
  const client = await connect('in');
  await expect(client.publishAsync('t', '', { qos: 1 })).rejects.toThrow('Not authorized');
  await expect(client.subscribeAsync('t')).rejects.toThrow('Not authorized');
});
