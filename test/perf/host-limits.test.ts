import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { LoopDisk, MemoryGroup } from '../../perf/volumes/host-limits.js';
import { lacks } from '../support/requirements.js';

let folder = '';
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoal-host-limits-'));
});
afterEach(() => rmSync(folder, { recursive: true }));

describe('a benchmark refuses', () => {
  it('a memory limit that the kernel would round', () => {
    expect(() => new MemoryGroup(64.001, folder)).toThrow('cannot enforce a memory limit of 64.001 MiB');
  });

  it('a read-ahead that the kernel would round, and leaves nothing behind', { tags: 'long' }, () => {
    const create = () => new LoopDisk(mkdtempSync(join(folder, 'disk-')), 17);
    expect(create).toThrow('cannot enforce a read-ahead of 17 KiB');
    expect(readdirSync(folder)).toHaveLength(1);
  });
});

it('a memory group kills a process that exceeds it, and knows who is in it', { tags: 'long' }, ({ skip }) => {
  if (lacks(process.getuid?.() === 0 && existsSync('/sys/fs/cgroup') ? undefined : 'it needs root on Linux'))
    skip();
  const group = new MemoryGroup(64, folder);
  try {
    const [program, ...words] = [...group.launcher, process.execPath, '-e'];
    const signalAt = (mib: number) => spawnSync(program!, [...words, `Buffer.alloc(${mib} << 20, 1)`]).signal;
    expect([signalAt(8), signalAt(128)]).toEqual([null, 'SIGKILL']);
    expect(() => group.verify(process.pid)).toThrow('is not in');
  } finally {
    group.remove();
  }
});
