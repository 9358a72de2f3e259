/** Runs the commands of the systemd timer and of the CronJob in docs/deploy. Only their paths and addresses are replaced. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { parseAllDocuments } from 'yaml';
import { freeBytesOf } from '../../../src/storage/kv/io/disk.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { type Broker, freePort, runCli } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { dataOf, openAlone, run, scratchFolder } from '../../support/long/backups.js';
import { lacks, lacksProgram } from '../../support/requirements.js';
import { RunningCommand } from '../../support/unit/program/cli/command.js';

const deployed = (name: string) => readFileSync(join('docs/deploy', name), 'utf8');

let folder: string;
let backups: string;
beforeEach(() => {
  folder = scratchFolder();
  backups = join(folder, 'backups');
  mkdirSync(backups);
});

it.skipIf(lacksProgram('systemd-analyze'))('systemd accepts the timer and its service', () => {
  const names = ['shoalmq-backup.service', 'shoalmq-backup.timer'];
  for (const name of names)
    writeFileSync(join(folder, name), deployed(name).replace('/usr/bin/shoalmq', '/bin/true'));
  const files = names.map(name => join(folder, name));
  expect(execFileSync('systemd-analyze', ['verify', ...files], { encoding: 'utf8', stdio: 'pipe' })).toBe('');
});

it("the timer's command saves a busy node, and deletes an older file only after a success", async () => {
  const broker = await openAlone(undefined, {
    'backup.ageSecondsMax': '26h',
    'limits.queueMessagesMax': 1_000_000,
  });
  const config = join(folder, 'shoalmq.yaml');
  writeFileSync(config, JSON.stringify({ node: { dataDir: dataOf(broker) } }));
  const args = /^ExecStart=\S+ (.*)$/m
    .exec(deployed('shoalmq-backup.service'))![1]
    .replace('/var/lib/shoalmq-backups', backups)
    .replace('/etc/shoalmq/shoalmq.yaml', config)
    .split(' ');
  const older = [1, 2, 3, 4, 5, 6, 7].map(day => `shoalmq-2020010${day}T041500.000Z.backup`);
  for (const name of older) writeFileSync(join(backups, name), '');
  const status = async () => (await new ApiClient(broker).run('status')).stdout;
  expect(await status()).toContain('No backup is recorded');

  const reader = { version: 5, clean: false, clientId: 'reader', expiry: 600 } as const;
  const absent = await connect(broker, reader);
  await absent.subscribe('news', { qos: 1 });
  await absent.disconnect();
  const publisher = await connect(broker, { version: 5 });
  const before = Array.from({ length: 200 }, (_, at) => `${at}`);
  for (const payload of before) await publisher.publish('news', payload, { qos: 1 });
  let isDone = false;
  const backup = runCli(args).finally(() => (isDone = true));
  while (!isDone) await publisher.publish('news', 'meanwhile', { qos: 1 });
  expect(await backup).toMatchObject({ code: 0 });
  const kept = readdirSync(backups).sort();
  expect(kept.slice(0, -1)).toEqual(older.slice(1));
  await eventually(async () => expect(await status()).not.toContain('backup'));

  await broker.kill9();
  expect(await runCli(args)).toMatchObject({ code: 1 });
  expect(readdirSync(backups).sort()).toEqual(kept);
  const copy = await openAlone();
  await run(copy, 'restore', join(backups, kept.at(-1)!));
  expect(await (await connect(copy, reader)).receiveTexts(before.length)).toEqual(before);
});

async function retainOn(broker: Broker, bytes: number): Promise<void> {
  await (await connect(broker, { version: 5 })).publish('state', 'x'.repeat(bytes), { qos: 1, retain: true });
}

it('an empty replacement node deletes no real backup, and its status keeps warning', async () => {
  const [original, empty] = await Promise.all([
    openAlone(),
    openAlone(undefined, {
      'backup.ageSecondsMax': '26h',
      'queues.crew.filter': 'jobs/#',
      'bridges.cloud.url': `mqtt://127.0.0.1:${await freePort()}`,
      'bridges.cloud.topics': '[{"filter": "out/#"}]',
    }),
  ]);
  await retainOn(original, 1);
  await run(original, 'backup', '--keep', '1', backups);
  const [real] = readdirSync(backups);
  for (let night = 0; night < 2; night++)
    expect(await new ApiClient(empty).run('backup', '--keep', '1', backups)).toMatchObject({
      code: 0,
      stderr: expect.stringContaining(real),
    });
  expect(readdirSync(backups).sort()).toEqual([real, expect.any(String)]);
  expect((await new ApiClient(empty).run('status')).stdout).toContain('No backup is recorded');
});

describe.skipIf(process.getuid?.() !== 0 && lacks('root, to mount a small disk'))('on a small disk', () => {
  const MIB = 2 ** 20;
  const leaveFree = (bytes: number, name: string) =>
    writeFileSync(join(backups, name), Buffer.alloc(freeBytesOf(backups) - bytes));
  const files = () => readdirSync(backups).filter(name => name.startsWith('shoalmq-'));

  beforeEach(() => {
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=200m', 'tmpfs', backups]);
    onTestFinished(() => void spawnSync('umount', ['-l', backups]));
  });

  it("a stopped run's part does not block the next", async () => {
    const broker = await openAlone();
    await retainOn(broker, 100_000);
    leaveFree(50_000, 'shoalmq-20200101T041500.000Z.backup.part');
    await run(broker, 'backup', '--keep', '7', backups);
    expect(files()).toEqual([expect.stringMatching(/backup$/)]);
  });

  it("backups give way to the node's queues", async () => {
    const dataDir = join(backups, 'data');
    const broker = await openAlone(undefined, { 'node.dataDir': dataDir, 'threads.apply': 1 });
    const backup = (...args: string[]) => runCli(['backup', ...args, '--set', `node.dataDir=${dataDir}`]);
    const reader = { version: 5, clean: false, clientId: 'reader', expiry: 600 } as const;
    const absent = await connect(broker, reader);
    await absent.subscribe('news', { qos: 1 });
    await absent.disconnect();
    const publisher = await connect(broker, { version: 5 });
    let sent = 0;
    const publish = () => publisher.publish('news', `${sent++}`.padEnd(100_000), { qos: 1 });
    while (sent < 200) await publish();
    const complaints: string[] = [];
    for (let night = 0; night < 8; night++) {
      const { code, stderr } = await backup('--keep', '8', backups);
      expect(code, stderr).toBe(0);
      complaints.push(stderr);
      await publish();
    }
    // The store's own files grow and shrink meanwhile, so the nights that displace a file vary.
    expect(complaints[0]).toBe('');
    expect(new Set(complaints)).toEqual(new Set(['', expect.stringContaining('fewer backups are kept')]));
    const kept = files();
    expect(kept.length).toBeGreaterThan(1);
    expect(kept.length).toBeLessThan(8);

    leaveFree(2 * statSync(join(backups, kept[0])).size + 4 * MIB, 'other');
    expect(await backup('--keep', '7', backups)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('for its messages'),
    });
    await publish();
    expect(await backup(join(backups, 'by-hand'))).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('move it to another disk'),
    });
    expect(files()).toEqual(kept);
    const received = await (await connect(broker, reader)).receiveTexts(sent);
    expect(received.map(Number)).toEqual([...received.keys()]);
  });

  it.each([
    { queues: 'a backlog', sessions: 1, freeMib: 56 },
    { queues: 'queues within their limits', sessions: 4, freeMib: 40 },
  ])(
    'a backup that costs no message is written beside $queues, with a warning',
    async ({ sessions, freeMib }) => {
      const dataDir = join(backups, 'data');
      const broker = await openAlone(undefined, { 'node.dataDir': dataDir, 'threads.apply': 1 });
      const readers = Array.from(
        { length: sessions },
        (_, at) => ({ version: 4, clean: false, clientId: `reader-${at}` }) as const,
      );
      for (const reader of readers) {
        const absent = await connect(broker, reader);
        await absent.subscribe(reader.clientId, { qos: 1 });
        await absent.disconnect();
      }
      const publisher = await connect(broker, { version: 5 });
      let sent = 0;
      const publish = () =>
        publisher.publish(`reader-${sent % sessions}`, `${sent++}`.padEnd(100_000), { qos: 1 });
      while (sent < 200) await publish();
      // The restart writes all messages to the data file, so that the free space stays as the test leaves it.
      await broker.restart();
      const api = new ApiClient(broker);
      await eventually(async () => {
        const { queuedDiskBytes, hasBacklogs } = (await api.send('GET /api/v1/backups')).body;
        expect([queuedDiskBytes > 20_000_000, hasBacklogs]).toEqual([true, sessions === 1]);
      });
      leaveFree(freeMib * MIB, 'other');
      expect(
        await runCli(['backup', '--keep', '7', backups, '--set', `node.dataDir=${dataDir}`]),
      ).toMatchObject({
        code: 0,
        stderr: expect.stringContaining('space is short'),
      });
      await (await connect(broker, { version: 5 })).publish('reader-0', 'later', { qos: 1 });
      const received = await (await connect(broker, readers[0])).receiveTexts(200 / sessions + 1);
      expect(received.at(-1)).toBe('later');
    },
  );
});

it.skipIf(lacksProgram('openssl'))(
  "the CronJob's command reaches a node with the manual's certificate and a key",
  async () => {
    const [makeCertificate] = /openssl req(.*\\\n)*.*/.exec(readFileSync('docs/backup.md', 'utf8'))!;
    execFileSync('sh', ['-c', makeCertificate.replaceAll('shoalmq-admin', 'localhost')], {
      cwd: folder,
      stdio: 'pipe',
    });
    const broker = await openAlone(undefined, {
      'admin.tls.certFile': join(folder, 'admin.pem'),
      'admin.tls.keyFile': join(folder, 'admin.key'),
    });
    writeFileSync(
      join(folder, 'key'),
      await run(broker, 'keys', 'create', 'backup', '--role', 'administrator'),
    );
    const manifest = deployed('backup-cronjob.yaml')
      .replaceAll('/backups', backups)
      .replaceAll('/etc/shoalmq/backup', folder)
      .replace('shoalmq-admin:9465', `localhost:${new URL(new ApiClient(broker).url).port}`);
    const [{ args, env }] = parseAllDocuments(manifest).at(-1)!.toJS().spec.jobTemplate.spec.template
      .spec.containers;
    const variables = Object.fromEntries(env.map(({ name, value }) => [name, value]));
    const job = new RunningCommand(process.execPath, [resolve('dist/cli.js'), ...args], folder, variables);
    expect(await job.outcome()).toMatchObject({ code: 0 });
    expect(readdirSync(backups)).toHaveLength(1);
  },
);
