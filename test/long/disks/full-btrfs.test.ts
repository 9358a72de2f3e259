/** btrfs needs free space even to overwrite a block, and kills a process that writes through a memory map without any. */
import { execFileSync, spawnSync } from 'node:child_process';
import { appendFileSync, mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { Broker, type BrokerOptions, runCli } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { findProgram, lacks, lacksProgram } from '../../support/requirements.js';

describe.skipIf(lacksProgram('mkfs.btrfs'))('a node on btrfs', () => {
  let [root, disk, filler] = ['', '', ''];
  let isMounted = false;
  let broker: Broker | undefined;

  beforeEach(({ skip }) => {
    root = mkdtempSync(join(tmpdir(), 'shoal-btrfs-'));
    [disk, filler] = [join(root, 'disk'), join(root, 'disk/filler')];
    const image = join(root, 'image');
    mkdirSync(disk);
    writeFileSync(image, '');
    truncateSync(image, 256 * 2 ** 20);
    execFileSync(findProgram('mkfs.btrfs')!, ['-q', image]);
    isMounted = spawnSync('mount', ['-o', 'loop', image, disk]).status === 0;
    if (lacks(isMounted ? undefined : 'only root can mount btrfs, and the kernel must support it')) skip();
  });
  afterEach(async ({ task }) => {
    cutAllClients();
    if (task.result?.state === 'fail') console.error(broker?.log());
    await broker?.kill9();
    broker?.removeFiles();
    if (isMounted) execFileSync('umount', ['--lazy', disk]);
    rmSync(root, { recursive: true });
  });

  async function start(env: BrokerOptions['env'] = {}): Promise<Broker> {
    const set = { 'node.dataDir': join(disk, 'data'), 'threads.mqtt': 1, 'admin.port': 0 };
    broker = new Broker({ set, env });
    await broker.start();
    return broker;
  }

  /** Takes all free space. The flush makes the next write to each mapped page ask for space. */
  function fill(): void {
    execFileSync('sync', ['-f', disk]);
    for (const bytes of [2 ** 20, 4096])
      expect(() => {
        for (const block = Buffer.alloc(bytes, 1); ;) appendFileSync(filler, block);
      }).toThrow('ENOSPC');
  }

  async function isStored(node: Broker, topic: string): Promise<boolean> {
    try {
      const client = await connect(node, { version: 5 });
      return (await client.publish(topic, 'on', { qos: 1, retain: true })) < 0x80;
    } catch {
      return false;
    }
  }

  it('outlasts a full disk, and keeps all that it has acknowledged', async () => {
    const node = await start();
    const stored: string[] = [];
    for (let number = 0; number < 8; number++) {
      if (number > 0) fill();
      if (await isStored(node, `lamp/${number}`)) stored.push(`lamp/${number}`);
      expect(node.process, 'the process').toBeDefined();
    }
    expect(stored.length).toBeLessThan(8);
    rmSync(filler);
    execFileSync('sync', ['-f', disk]);
    await eventually(async () => expect(await isStored(node, 'later')).toBe(true));
    await node.restart();
    const { stdout } = await runCli(['retained', 'list', '--set', `node.dataDir=${join(disk, 'data')}`]);
    for (const topic of ['lamp/0', ...stored, 'later']) expect(stdout).toContain(topic);
  });

  it('keeps other processes away, and exits if one has come past a deleted lock', async () => {
    const node = await start();
    const run = (...words: string[]) => runCli([...words, '--set', `node.dataDir=${join(disk, 'data')}`]);
    expect(await isStored(node, 'lamp')).toBe(true);
    expect((await run('backup', join(root, 'live.backup'))).stdout).toContain('1 retained message');
    for (const words of [['compact'], ['salvage', join(root, 'saved.backup')]])
      expect((await run('storage', ...words)).stderr).toContain('SHOAL_DATA_DIR_LOCKED');
    rmSync(join(disk, 'data/lock'));
    await run('storage', 'compact');
    expect((await node.exited)?.code).toBe(1);
    expect(node.log()).toMatch(/SHOAL_DATA_DIR_LOCKED: another process has written/);
  });

  it('warns in its log and in the doctor if no other file system can hold the lock file', async () => {
    const preload = join(root, 'no-shm.cjs');
    writeFileSync(
      preload,
      `const fs = require('node:fs'), { mkdtempSync } = fs;
      fs.mkdtempSync = path => mkdtempSync(path.replace('/dev/shm', '/dev/null'));
      require('node:module').syncBuiltinESMExports();`,
    );
    const node = await start({ TMPDIR: disk, NODE_OPTIONS: `--require ${preload}` });
    expect(node.log()).toContain('a full disk would kill this node');
    const doctor = await runCli(['cluster', 'doctor', '--set', `node.dataDir=${join(disk, 'data')}`]);
    expect(doctor.stdout.replace(/\s+/g, ' ')).toContain('so a full disk would kill the node');
  });
});
