import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { COMMAND, RunningCommand } from '../../../support/unit/program/cli/command.js';
import { runInProcess } from '../../../support/unit/program/cli/in-process.js';

let directory: string;
let running: RunningCommand[];
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-start-'));
  running = [];
});
afterEach(async () => {
  for (const command of running) await command.kill();
  rmSync(directory, { recursive: true });
});

const FREE_PORTS = ['listeners.tcp.port=0', 'listeners.ws.port=0', 'metrics.port=0'];

function start(...set: string[]): RunningCommand {
  const args = [...FREE_PORTS, ...set].flatMap(entry => ['--set', entry]);
  const command = new RunningCommand(process.execPath, [COMMAND, 'start', ...args], directory);
  running.push(command);
  return command;
}

function listening(): Promise<Server> {
  const server = createServer();
  return new Promise(resolve => server.listen(0, '127.0.0.1', () => resolve(server)));
}

describe('shoalmq start', () => {
  it('announces its listeners, locks its data directory, survives SIGHUP and stops on SIGINT', async () => {
    const command = start('node.name=n1', 'log.format=json');
    await command.waitFor(/^ws .*\n/m);
    expect(command.stdout).toMatch(/^ShoalMQ \d+\.\d+\.\d+, node n1, data in \.\/data$/m);
    expect(command.stdout).toMatch(
      /^tcp {2}127\.0\.0\.1:(\d+) +mosquitto_sub -h 127\.0\.0\.1 -p \1 -t 'demo\/#' -v$/m,
    );
    expect(command.stdout).toMatch(
      /^ws {3}127\.0\.0\.1:(\d+) +MQTT\.js: mqtt\.connect\('ws:\/\/127\.0\.0\.1:\1\/mqtt'\)$/m,
    );

    const second = await start('log.level=silent').outcome();
    expect(second.code).toBe(1);
    expect(second.stderr).toMatch(/^shoalmq: SHOAL_DATA_DIR_LOCKED: [^\n]+ Remedy: [^\n]+\n$/);

    command.child.kill('SIGHUP');
    await command.waitFor(/"msg":"[^"]*SIGHUP/, 'stderr');
    command.child.kill('SIGINT');
    const { code, stderr } = await command.outcome();
    expect(code).toBe(0);
    const entries = stderr
      .trim()
      .split('\n')
      .map(line => JSON.parse(line));
    const listening = { host: '127.0.0.1', port: expect.any(Number), msg: 'listening' };
    for (const entry of [
      { ...listening, listener: 'tcp' },
      { ...listening, listener: 'ws' },
      { msg: 'started' },
      { msg: 'stopped' },
    ])
      expect(entries).toContainEqual(expect.objectContaining(entry));
  });

  it.each([
    [['--port', '1884'], '--set listeners.tcp.port=1884'],
    [['--port=1884'], '--set listeners.tcp.port=1884'],
    [['-p', '1884'], '--set listeners.tcp.port=1884'],
    [['--data-dir', '/data'], '--set node.dataDir=/data'],
    [['--log-level'], '--set log.level=VALUE'],
    [['shoalmq.yaml'], '--config shoalmq.yaml'],
    [['mosquitto.conf'], 'shoalmq import mosquitto.conf'],
  ])('suggests the right option for %j', async (args, meant) => {
    const { code, stderr } = await runInProcess(['start', ...args], directory);
    expect([code, stderr]).toEqual([1, expect.stringContaining(`; did you mean ${meant}?\n`)]);
  });

  it('writes nothing with storage.kind=memory, and stops on SIGTERM', async () => {
    const command = start('storage.kind=memory');
    await command.waitFor(/^ws .*\n/m);
    expect(command.stdout).toMatch(/^ShoalMQ .*, data in memory alone$/m);
    expect(readdirSync(directory)).toEqual([]);
    command.child.kill('SIGTERM');
    expect(await command.outcome()).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('"msg":"stopped"'),
    });
  });

  for (const key of ['listeners.tcp.port', 'listeners.ws.port', 'metrics.port'])
    it(`says in one line that ${key} is taken`, async () => {
      const server = await listening();
      const address = server.address();
      const port = typeof address === 'object' ? address?.port : 0;
      const { code, stderr } = await start(`${key}=${port}`, 'log.level=silent').outcome();
      server.close();
      expect(code).toBe(1);
      expect(stderr).toMatch(/^shoalmq: SHOAL_LISTEN_IN_USE: [^\n]+ Remedy: [^\n]+\n$/);
      expect(stderr).toContain(String(port));
    });

  it('refuses to open to other machines by accident', async () => {
    const { code, stderr, stdout } = await start('listeners.ws.host=0.0.0.0').outcome();
    expect([code, stdout]).toEqual([1, '']);
    expect(stderr).toMatch(/^shoalmq: SHOAL_INSECURE_LISTENER: listeners\.ws [^\n]+\n$/);
  });

  for (const [what, files] of [
    ['key', ['certFile=none.pem', 'keyFile=none.key']],
    ['passphrase', ['certFile=c.pem', 'keyFile=c.key', 'passphraseFile=none.txt']],
  ])
    it(`says in one line that the file of a ${what} is missing`, async () => {
      const tls = ['enabled=true', 'port=0', ...files].map(entry => `listeners.tls.${entry}`);
      const { code, stderr } = await start(...tls, 'log.level=silent').outcome();
      expect(code).toBe(1);
      expect(stderr).toMatch(/^shoalmq: SHOAL_TLS_CERTIFICATE: [^\n]+ Remedy: [^\n]+\n$/);
      expect(stderr).toContain(`cannot read the ${what} file none.`);
    });
});
