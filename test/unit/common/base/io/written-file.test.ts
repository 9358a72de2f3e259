import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { readWritten, readWrittenSync, withHome } from '../../../../../src/common/base/io/written-file.js';

const directory = mkdtempSync(join(tmpdir(), 'shoalmq-written-'));
afterAll(() => rmSync(directory, { recursive: true }));

describe('readWritten', () => {
  it('reads text up to its limit, synchronously or asynchronously', async () => {
    const file = join(directory, 'a');
    writeFileSync(file, '\ufeffa\r\nb');
    expect(await readWritten(file, 7)).toBe('a\nb');
    expect(readWrittenSync(file, 7)).toBe('a\nb');
    await expect(readWritten(file, 6)).rejects.toThrow('larger than 6 bytes');
    expect(() => readWrittenSync(file, 6)).toThrow('larger than 6 bytes');
  });
});

describe('withHome', () => {
  it('knows ~ only where a shell does', () => {
    expect(withHome('~')).toBe(homedir());
    expect(withHome('~/a b')).toBe(join(homedir(), 'a b'));
    for (const path of ['~other/a', 'a/~', './~/a', '']) expect(withHome(path)).toBe(path);
  });
});
