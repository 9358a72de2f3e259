import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { spaceOf } from '../../../../../src/common/base/io/disk-space.js';
import { writeDurably, writeDurablySync } from '../../../../../src/common/base/io/durable-file.js';

let folder: string;
let file: string;
beforeEach(() => {
  folder = fs.mkdtempSync(join(tmpdir(), 'shoal-durable-'));
  file = join(folder, 'file');
});
afterEach(() => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  fs.rmSync(folder, { recursive: true });
});

describe.each([writeDurably, writeDurablySync])('%o', write => {
  it('replaces a file, and follows no link that an earlier attempt has left', async () => {
    fs.writeFileSync(file, 'old', { mode: 0o644 });
    fs.symlinkSync(join(folder, 'other'), `${file}.new`);
    await write(file, 'new');
    expect(fs.readdirSync(folder)).toEqual(['file']);
    expect([fs.readFileSync(file, 'utf8'), fs.statSync(file).mode & 0o777]).toEqual(['new', 0o600]);
  });

  it('leaves nothing behind if it fails', async () => {
    fs.mkdirSync(file);
    await expect(async () => write(file, 'new')).rejects.toThrow();
    expect(fs.readdirSync(folder)).toEqual(['file']);
  });
});

it.each([
  ['linux', ['the content before the rename', 'the folder after the rename']],
  ['win32', ['the content before the rename']],
])('on %s, a durable write flushes %j', (platform, expected) => {
  const flushed: string[] = [];
  vi.spyOn(process, 'platform', 'get').mockReturnValue(platform as NodeJS.Platform);
  vi.spyOn(fs, 'fsyncSync').mockImplementation(fd => {
    const what = fs.fstatSync(fd).isDirectory() ? 'the folder' : 'the content';
    flushed.push(`${what} ${fs.existsSync(file) ? 'after' : 'before'} the rename`);
  });
  syncBuiltinESMExports();
  writeDurablySync(file, 'new');
  expect(flushed).toEqual(expected);
});

it.each([
  ['EINVAL', true],
  ['EIO', false],
])('if the flush of a folder fails with %s, the success of a durable write is %s', (code, succeeds) => {
  vi.spyOn(fs, 'fsyncSync').mockImplementation(fd => {
    if (fs.fstatSync(fd).isDirectory()) throw Object.assign(new Error(code), { code });
  });
  syncBuiltinESMExports();
  if (succeeds) expect(() => writeDurablySync(file, 'new')).not.toThrow();
  else expect(() => writeDurablySync(file, 'new')).toThrow(code);
});

it.runIf(process.platform === 'linux')(
  'the space of a disk does not depend on its best size for a transfer',
  () => {
    const { bavail, blocks, bsize } = fs.statfsSync(folder);
    const expected = { freeBytes: bavail * bsize, totalBytes: blocks * bsize };
    expect(spaceOf({ ...fs.statfsSync(folder), bavail, blocks, bsize: 2 ** 20 })).toEqual(expected);
  },
);
