import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { parsePasswords } from '../../../../src/broker/auth/credentials.js';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { lacksProgram } from '../../../support/requirements.js';
import { COMMAND, type Outcome, RunningCommand } from '../../../support/unit/program/cli/command.js';
import { runInProcess } from '../../../support/unit/program/cli/in-process.js';

let directory: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-cli-'));
});
afterAll(() => rmSync(directory, { recursive: true }));

function run(args: string[], input = '', env: NodeJS.ProcessEnv = {}): Promise<Outcome> {
  return runInProcess(args, directory, input, env);
}

function runAsProcess(args: string[], input = ''): Promise<Outcome> {
  const command = new RunningCommand(process.execPath, [COMMAND, ...args], directory);
  command.child.stdin.end(input);
  return command.outcome();
}

const packageJson = JSON.parse(readFileSync(new URL('../../../../package.json', import.meta.url), 'utf8'));

describe('shoalmq', () => {
  it('shows examples in its help', async () => {
    for (const args of [['--help'], ['start', '--help']]) {
      const { code, stdout } = await run(args);
      expect(code).toBe(0);
      expect(stdout).toContain('$ shoalmq start --set listeners.tcp.port=1884');
      expect(stdout).toContain('SHOALMQ_LISTENERS__TCP__PORT=1884');
    }
    expect((await run(['passwd', '--help'])).stdout).toContain('--scram');
  });

  it('lists every command under a task', async () => {
    const { stdout } = await run(['--help']);
    expect(stdout).toMatch(/^Run a broker:\n {2}start .*^Control access:\n {2}tenants /ms);
    expect(stdout).not.toMatch(/^Commands:|^ {2}(kv|services|traffic) /m);
    expect(stdout).toMatch(/^Advanced commands: kv, services, traffic /m);
  });

  it('says that the shoalmq.yaml of the current folder is not loaded', async () => {
    const folder = mkdtempSync(join(directory, 'unloaded-'));
    writeFileSync(join(folder, 'shoalmq.yaml'), 'node: {name: from-file}\n');
    const hint = 'shoalmq.yaml in this folder is not loaded';
    const unnamed = await runInProcess(['check-config'], folder);
    expect(unnamed).toMatchObject({ code: 0, stderr: expect.stringContaining(hint) });
    expect(unnamed.stdout).not.toContain('from-file');
    expect((await runInProcess(['status'], folder)).stderr).toContain(hint);
    expect((await runInProcess(['check-config', '-c', 'shoalmq.yaml'], folder)).stderr).toBe('');
  });

  it.each([
    ['/broker/', '/broker'],
    ['/a/b', '/a/b'],
    ['/', ''],
    ['/api/v1', ''],
  ])('with the path %s in --url, sends its requests below "%s"', async (given, prefix) => {
    const paths: unknown[] = [];
    const proxy = createServer((request, response) => {
      paths.push(request.url);
      response.setHeader('Connection', 'close').end('{"path": "/#login=1", "validSeconds": 900}');
    }).listen(0, '127.0.0.1');
    onTestFinished(async () => void (await once(proxy.close(), 'close')));
    await once(proxy, 'listening');
    const origin = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
    writeFileSync(join(directory, 'key'), 'name:Zk3vQ0m8rT1yXw5bZk3vQ0m8rT1yXw5b');
    const { stdout } = await run(['dashboard', '--url', origin + given, '--token-file', 'key']);
    expect([paths, stdout]).toEqual([[`${prefix}/api/v1/login-links`], `${origin}${prefix}/#login=1\n`]);
  });

  it('repeats a request that has timed out in a node that paused', async () => {
    const statuses = [408, 200];
    const node = createServer((_, response) => {
      response
        .writeHead(statuses.shift()!, { Connection: 'close' })
        .end('{"path": "/#login=1", "validSeconds": 900}');
    }).listen(0, '127.0.0.1');
    onTestFinished(async () => void (await once(node.close(), 'close')));
    await once(node, 'listening');
    const url = `http://127.0.0.1:${(node.address() as AddressInfo).port}`;
    writeFileSync(join(directory, 'key'), 'name:Zk3vQ0m8rT1yXw5bZk3vQ0m8rT1yXw5b');
    expect((await run(['dashboard', '--url', url, '--token-file', 'key'])).stdout).toBe(`${url}/#login=1\n`);
  });

  it('takes units in the settings of tenants, queues and balancers', async () => {
    // No node runs, so a command whose arguments are accepted fails only when it looks for one.
    const isAccepted = async (line: string) =>
      (await run(line.split(' '))).stderr.includes('SHOAL_ADMIN_UNREACHABLE');
    for (const line of [
      'tenants set a quotas.queuedBytesMax=',
      'queues set a b --bytes ',
      'kv rules set splitBytes=',
    ])
      expect([await isAccepted(`${line}2GiB`), await isAccepted(`${line}2d`)], line).toEqual([true, false]);
  });

  it('prints its version', async () => {
    expect((await runAsProcess(['version'])).stdout).toBe(`${packageJson.version}\n`);
    expect((await run(['--version'])).stdout).toBe(`${packageJson.version}\n`);
  });

  it.each([[['strat']], [['start', '--colour']], [['passwd', 'file']], [[]]])(
    'refuses %j and says why',
    async args => {
      const { code, stderr } = await run(args);
      expect(code).toBe(1);
      expect(stderr).toMatch(/error: |Usage: /);
    },
  );
});

describe('check-config', () => {
  it('prints the effective configuration as YAML that reads back the same', async () => {
    writeFileSync(join(directory, 'a.yaml'), 'limits:\n  qosMax: 1\n');
    const args = ['check-config', '-c', 'a.yaml', '--set', 'node.name=n1', '-s', 'threads.pin=0,1'];
    const { code, stdout, stderr } = await run(args, '', { SHOALMQ_LISTENERS__TCP__PORT: '1999' });
    expect([code, stderr]).toEqual([0, '']);
    const shown = parse(stdout);
    expect(shown).toMatchObject({
      node: { name: 'n1' },
      limits: { qosMax: 1 },
      listeners: { tcp: { port: 1999 } },
    });
    writeFileSync(join(directory, 'b.yaml'), stdout);
    expect(loadConfig({ file: join(directory, 'b.yaml'), set: [], env: {} })).toEqual(shown);
  });

  it('prints units on request, which read back as the numbers that scripts get', async () => {
    const args = ['check-config', '--set', 'limits.sessionExpirySecondsMax=30d'];
    const [plain, { stdout }] = [await run(args), await run([...args, '--units'])];
    expect(plain.stdout).toContain('  sessionExpirySecondsMax: 2592000\n');
    expect(parse(stdout)).toMatchObject({
      limits: {
        sessionExpirySecondsMax: '30d',
        retainedBytesMax: '4GiB',
        connectTimeoutMs: '20s',
        topicLevelsMax: 32,
      },
      shutdown: { publishWills: 'auto' },
    });
    writeFileSync(join(directory, 'units.yaml'), stdout);
    expect(loadConfig({ file: join(directory, 'units.yaml'), set: [], env: {} })).toEqual(
      parse(plain.stdout),
    );
  });

  it.each([
    ['listeners.tls.certFile=host.pem', 'listeners.tls.enabled'],
    ['listeners.wss.port=443', 'listeners.wss.enabled'],
    ['cluster.env=plant', 'cluster.enabled'],
    ['rpc.groups=gold', 'cluster.enabled'],
    ['events.names=connected', 'events.sys'],
  ])('warns that %s has no effect, unless %s is false on purpose', async (assignment, key) => {
    const { code, stderr } = await run(['check-config', '-s', assignment]);
    expect(code).toBe(0);
    expect(stderr).toMatch(
      new RegExp(`^warning: ${assignment.split('=')[0]} has no effect, .*${key} to true`),
    );
    expect((await run(['check-config', '-s', assignment, '-s', `${key}=false`])).stderr).toBe('');
  });

  it('takes the file from SHOALMQ_CONFIG', async () => {
    writeFileSync(join(directory, 'c.yaml'), 'node: {name: from-file}\n');
    const { stdout } = await run(['check-config'], '', { SHOALMQ_CONFIG: 'c.yaml' });
    expect(parse(stdout).node.name).toBe('from-file');
  });

  it.each([
    [['--set', 'limits.qosMax=5'], 'SHOAL_CONFIG_INVALID: limits.qosMax is "5" (from --set)'],
    [['-c', 'none.yaml'], 'SHOAL_CONFIG_UNREADABLE: cannot read none.yaml'],
    [
      ['--set', 'listeners.tcp.host=0.0.0.0'],
      'SHOAL_INSECURE_LISTENER: listeners.tcp would serve other machines',
    ],
    [['--set', 'auth.passwordFile=none'], 'SHOAL_AUTH_FILE: cannot read none'],
    [['--set', 'auth.plugin=none.mjs'], 'SHOAL_AUTH_PLUGIN: cannot load none.mjs'],
    [
      [
        '--set',
        'listeners.tls.enabled=true',
        '--set',
        'listeners.tls.certFile=none.pem',
        '--set',
        `listeners.tls.keyFile=${fileURLToPath(import.meta.url)}`,
      ],
      'SHOAL_TLS_CERTIFICATE: tls: cannot read the certificate file none.pem (ENOENT)',
    ],
    [
      [
        '--set',
        'listeners.tls.enabled=true',
        '--set',
        'listeners.tls.certFile=c.pem',
        '--set',
        'listeners.tls.keyFile=k.pem',
        '--set',
        'listeners.tls.passphraseFile=none.txt',
      ],
      'SHOAL_TLS_CERTIFICATE: tls: cannot read the passphrase file none.txt (ENOENT)',
    ],
  ])('refuses %j in one line with a remedy', async (args, message) => {
    const { code, stderr } = await run(['check-config', ...args]);
    expect(code).toBe(1);
    expect(stderr).toContain(`shoalmq: ${message}`);
    expect(stderr).toMatch(/^[^\n]+\. Remedy: [^\n]+\n$/);
    expect(stderr).not.toContain('    at ');
  });
});

describe('config-keys', () => {
  it('lists the keys, also as a table', async () => {
    expect((await run(['config-keys'])).stdout).toMatch(
      /^listeners\.tcp\.port +1883\n +port; 0 takes any free one;/m,
    );
    const { stdout } = await run(['config-keys', '--markdown']);
    const lines = stdout.trimEnd().split('\n');
    expect(lines.slice(0, 2)).toEqual(['| key | default | takes | meaning |', '| --- | --- | --- | --- |']);
    for (const line of lines) expect(line.match(/(?<!\\)\|/g), line).toHaveLength(5);
  });

  it('ends quietly when the reader of its pipe leaves', async () => {
    const command = new RunningCommand(
      '/bin/sh',
      ['-c', `"${process.execPath}" "${COMMAND}" config-keys | head -1`],
      directory,
    );
    const { stdout, stderr } = await command.outcome();
    expect([stdout.split('\n').length, stderr]).toEqual([2, '']);
  });
});

describe('passwd', () => {
  const file = () => join(directory, 'passwords');
  const users = () => parsePasswords(readFileSync(file(), 'utf8'), 'passwords');

  it('reads a password from standard input, for both kinds', async () => {
    expect(await runAsProcess(['passwd', '--stdin', 'passwords', 'alice'], 'secret\nrest')).toMatchObject({
      code: 0,
      stderr: '',
    });
    expect(await run(['passwd', '--stdin', '--scram', 'passwords', 'acme/bob'], 'secret')).toMatchObject({
      code: 0,
    });
    expect(users().get('alice')?.hash).toMatch(/^\$argon2id\$/);
    expect(users().get('acme/bob')?.scram?.iterations).toBe(4096);
    expect(await run(['passwd', '--delete', 'passwords', 'alice'])).toMatchObject({ code: 0 });
    expect([...users().keys()]).toEqual(['acme/bob']);
    const again = await runAsProcess(['passwd', '--delete', 'passwords', 'alice']);
    expect(again).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('passwords has no user "alice"'),
    });
  });

  it('refuses an empty or endless password, a bad name, and no terminal', async () => {
    expect((await run(['passwd', '--stdin', 'x', 'a'], '\n')).stderr).toContain('the password is empty');
    expect((await run(['passwd', '--stdin', 'x', 'a'], 'y'.repeat(200_000))).stderr).toContain('too long');
    expect((await run(['passwd', '--stdin', 'x', 'a:b'], 'y')).stderr).toContain('cannot contain');
    expect((await run(['passwd', 'x', 'a'])).stderr).toContain('use --stdin');
  });

  /** `script` gives the command a terminal. */
  async function typed(first: string, second: string): Promise<Outcome> {
    const line = `TERM=xterm "${process.execPath}" "${COMMAND}" passwd typed carol`;
    const command = new RunningCommand('script', ['-qec', line, '/dev/null'], directory);
    await command.waitFor(/Password for carol:/);
    command.child.stdin.write(first);
    if (second !== '') {
      await command.waitFor(/Repeat the password:/);
      command.child.stdin.write(second);
    }
    return command.outcome();
  }

  it.skipIf(lacksProgram('script'))('asks twice at a terminal and does not echo the password', async () => {
    const { code, stdout } = await typed('hunteX\u007fr2\r', 'hunter2\r');
    expect(code).toBe(0);
    expect(stdout).not.toMatch(/hunt|r2/);
    expect(readFileSync(join(directory, 'typed'), 'utf8')).toMatch(/^carol:\$argon2id\$/);
    const before = readFileSync(join(directory, 'typed'), 'utf8');
    const different = await typed('one\r', 'two\r');
    expect(different).toMatchObject({ code: 1, stdout: expect.stringContaining('not the same') });
    for (const keys of ['one\u0003', '\u0004']) expect(await typed(keys, '')).toMatchObject({ code: 130 });
    expect(readFileSync(join(directory, 'typed'), 'utf8')).toBe(before);
  });
});
