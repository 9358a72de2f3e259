/** Follows docs/migrate.md with its own commands and settings. A real mosquitto is the old broker. */
import { execFile, execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { freePort } from '../../support/e2e/broker.js';
import { attempt, connackCode, connect } from '../../support/e2e/client/client.js';
import { at, FileBroker } from '../../support/e2e/config-file.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Mosquitto } from '../../support/long/bridge-rig.js';
import { lacksProgram } from '../../support/requirements.js';
import { COMMAND } from '../../support/unit/program/cli/command.js';

const RETAINED = 3_000;
const MAC = '02:00:00:12:34:56';
const login = (username: string) => ({ version: 5, username, password: 'secret' }) as const;

it.skipIf(lacksProgram('mosquitto', 'mosquitto_passwd', 'mosquitto_sub', 'bash'))(
  'a fleet moves with its users and retained messages, and is served by both brokers meanwhile',
  async () => {
    const [old, broker, port] = [new Mosquitto(), new FileBroker(), await freePort()];
    const passwords = broker.file('passwords', 'backend:secret\nmeter:secret\nvalve:secret\n');
    execFileSync('mosquitto_passwd', ['-U', passwords]);
    const hash = /^meter:(.*)$/m.exec(readFileSync(passwords, 'utf8'))![1];
    const oldSettings = ['allow_anonymous false', `password_file ${passwords}`];
    onTestFinished(() => old.remove());
    await old.start(undefined, [...oldSettings, 'max_queued_messages 1000']);
    const filler = await connect(old, login('backend'));
    for (let n = 0; n < RETAINED; n++) await filler.publish(`state/${n}`, `${n}`, { qos: 1, retain: true });

    const blocksOf = (language: string) =>
      [
        ...readFileSync('docs/migrate.md', 'utf8')
          .split('## From EMQX')[1]!
          .matchAll(new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, 'gs')),
      ].map(([, text]) =>
        text
          .replace(/old\.example\.com(:| -p )1883/, `127.0.0.1$1${old.ports.tcp}`)
          .replace('new.example.com -p 1883', `127.0.0.1 -p ${port}`),
      );
    const run = (script: string) =>
      new Promise<string>(resolve => {
        const where = `--set node.dataDir=${broker.settings()['node.dataDir']}`;
        const npx = `npx() { shift; ${process.execPath} ${COMMAND} "$@" ${where} || exit; }`;
        execFile('bash', ['-c', `${npx}\n${script}`], { cwd: broker.folder }, (_, out, err) =>
          resolve(out + err),
        );
      });
    const configOf = (count: number) => ({
      listeners: { tcp: { host: '127.0.0.1', port }, ws: { enabled: false } },
      ...parse(blocksOf('yaml').slice(0, count).join('')),
    });

    await broker.write(configOf(1)).start();
    expect(await run(blocksOf('sh')[0])).toContain('users: 3 added');
    broker.file('modems.csv', `username,password_hash,salt\n${MAC},${hash},NULL\n`);
    expect(await run('npx shoalmq users import modems.csv')).toContain('users: 1 added');
    await connect(at(port), login(MAC));
    expect(connackCode(await attempt(at(port), { ...login('meter'), password: 'wrong' }))).toBe(0x86);

    // The check notices what the old broker's default limit has dropped.
    broker.write(configOf(2));
    expect(await run('npx shoalmq reload')).toContain('bridges');
    await eventually(async () => expect(await run('npx shoalmq bridges')).toMatch(/^old .* connected /m));
    const incomplete = await run(blocksOf('sh')[1]);
    expect(incomplete).toMatch(/^< 1 state\//m);
    expect(incomplete).not.toContain('all have arrived');

    const config = join(old.directory, 'm.conf');
    execFileSync('sed', ['-i', `s/max_queued_messages 1000/max_queued_messages ${2 * RETAINED}/`, config]);
    await old.restart();
    await eventually(async () =>
      expect(await run(blocksOf('sh')[1])).toMatch(new RegExp(`^${RETAINED}\nall have arrived$`, 'm')),
    );

    const [backend, stayed] = [await connect(old, login('backend')), await connect(old, login('valve'))];
    const moved = await connect(at(port), login('meter'));
    await backend.subscribe('devices/+/up', { qos: 1 });
    expect(await moved.subscribe(['devices/meter/down', 'devices/valve/down'], { qos: 1 })).toEqual([
      1, 0x87,
    ]);
    await moved.publish('devices/meter/up', 'reading', { qos: 1 });
    await backend.receive({ topic: 'devices/meter/up', payload: 'reading' });
    await backend.publish('devices/meter/down', 'command', { qos: 1 });
    await moved.receive({ topic: 'devices/meter/down', payload: 'command' });

    const movedBackend = await connect(at(port), login('backend'));
    await movedBackend.subscribe('devices/+/up', { qos: 1 });
    await stayed.publish('devices/valve/up', 'open', { qos: 1 });
    await movedBackend.receive({ topic: 'devices/valve/up', payload: 'open' });
  },
);
