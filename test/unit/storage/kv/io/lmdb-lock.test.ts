import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { LmdbEngine } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { fullDiskHazard } from '../../../../../src/storage/kv/io/lmdb-lock.js';
import { lacksProc } from '../../../../support/requirements.js';

const LOCKED = expect.objectContaining({ code: 'SHOAL_DATA_DIR_LOCKED' });
const KEY = Buffer.from('key');

let path = '';
const engines: LmdbEngine[] = [];

beforeEach(() => {
  path = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'shoal-lock-')));
});
afterEach(async () => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  for (const engine of engines.splice(0)) await engine.close();
  fs.rmSync(path, { recursive: true });
});

/** Makes the table of mounts say that `folder` has a file system of this type, and that all else is on ext4. */
function pretendMount(folder: string, type: string): void {
  const { readFileSync } = fs;
  const mounts = `1 0 0:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / ${folder} rw - ${type} /dev/b rw\n`;
  vi.spyOn(fs, 'readFileSync').mockImplementation((file, options) =>
    file === '/proc/self/mountinfo' ? mounts : readFileSync(file, options),
  );
  syncBuiltinESMExports();
}

function open(isReadOnly = false): LmdbEngine {
  engines.push(new LmdbEngine({ path, durability: 'flush', isReadOnly }));
  return engines.at(-1)!;
}

/** The value is too large for the log, so LMDB commits. */
function commit(engine: LmdbEngine): LmdbEngine {
  engine.writeUnflushed(writer => writer.put(KEY, Buffer.alloc(100_000)));
  return engine;
}

function commitInAnotherProcess(): void {
  const script = `const { DataFile } = await import(process.argv[1]);
    const file = new DataFile(process.argv[2], true);
    file.begin();
    file.commit();`;
  const module = resolve('dist/src/storage/kv/io/data-file.js');
  execFileSync(process.execPath, ['--input-type=module', '-e', script, module, path]);
}

const mappedLockFiles = () => fs.readFileSync('/proc/self/maps', 'utf8').match(/\/\S+\/lock\.mdb.*/g);

describe.skipIf(lacksProc())('the lock file of LMDB', () => {
  it('lies beside the data file and has all its blocks', () => {
    pretendMount(path, 'xfs');
    commit(open());
    const { size, blocks } = fs.statSync(join(path, 'lock.mdb'));
    expect(mappedLockFiles()).toEqual([join(path, 'lock.mdb')]);
    expect(blocks * 512).toBeGreaterThanOrEqual(size);
  });

  it.each(['btrfs', 'zfs'])('lies elsewhere on %s, and leaves nothing behind', async type => {
    pretendMount(path, type);
    const engine = commit(open());
    expect(mappedLockFiles()).toEqual([expect.stringMatching(/shoalmq-lock-\w+\/lock\.mdb \(deleted\)$/)]);
    expect(fullDiskHazard(path)).toBeUndefined();
    await engine.close();
    expect(fs.readdirSync(path)).toEqual(['data.mdb']);
    expect(open().get(KEY)).toHaveLength(100_000);
  });

  it('stays, with a warning, if all file systems copy on write', () => {
    pretendMount('/', 'btrfs');
    commit(open());
    expect(mappedLockFiles()).toEqual([join(path, 'lock.mdb')]);
    expect(fullDiskHazard(path)?.what).toContain('a full disk would kill the node');
  });

  it.each(['ext4', 'btrfs'])('on %s, a writer stops once another process has committed', type => {
    pretendMount(path, type);
    const engine = commit(open());
    commitInAnotherProcess();
    expect(() => commit(engine)).toThrow(LOCKED);
  });

  it('a reader with a lock file of its own stops once another process has committed', async () => {
    pretendMount(path, 'btrfs');
    await commit(open()).close();
    const reader = open(true);
    expect(reader.get(KEY)).toHaveLength(100_000);
    commitInAnotherProcess();
    expect(() => reader.get(KEY)).toThrow(LOCKED);
  });
});
