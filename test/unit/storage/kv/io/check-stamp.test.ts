import { spawnSync } from 'node:child_process';
import {
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { discardCheckStamp } from '../../../../../src/storage/kv/io/check-stamp.js';
import { readBootId } from '../../../../../src/storage/kv/io/data-dir.js';
import { LmdbEngine } from '../../../../../src/storage/kv/io/lmdb-engine.js';

const ENGINE = new URL('../../../../../dist/src/storage/kv/io/lmdb-engine.js', import.meta.url);
const KEY = Buffer.from('key');
const VALUE = Buffer.alloc(100_000, 'value');

describe.runIf(process.platform === 'linux')('the check of a large data file', () => {
  let path: string;
  const dataFile = () => join(path, 'data.mdb');
  const stampFile = () => join(path, 'checked');
  const options = () => ({ path, durability: 'flush' as const, stampedBytesMin: VALUE.length });

  beforeEach(async () => {
    path = mkdtempSync(join(tmpdir(), 'shoal-stamp-'));
    const engine = new LmdbEngine(options());
    engine.writeUnflushed(writer => writer.put(KEY, VALUE));
    await engine.close();
  });
  afterEach(() => rmSync(path, { recursive: true }));

  /** Opens, reads and closes the database, and returns true if it was checked. */
  async function isCheckedAtStart(changed = {}, key = KEY): Promise<boolean> {
    let isChecked = false;
    const engine = new LmdbEngine({ ...options(), ...changed, onChecked: () => (isChecked = true) });
    expect(VALUE.equals(engine.get(key)!)).toBe(true);
    await engine.close();
    return isChecked;
  }

  function commitAndCrash(): void {
    const script = `
      const engine = new (await import('${ENGINE}')).LmdbEngine(${JSON.stringify(options())});
      engine.writeUnflushed(writer => writer.put(Buffer.from('last'), Buffer.alloc(${VALUE.length}, 'value')));
      process.kill(process.pid, 'SIGKILL');`;
    expect(spawnSync(process.execPath, ['--input-type=module', '-e', script]).signal).toBe('SIGKILL');
  }

  function damage(): void {
    const bytes = readFileSync(dataFile());
    bytes[bytes.indexOf('valuevalue')]! ^= 1;
    writeFileSync(dataFile(), bytes, { flag: 'r+' });
  }

  it('is skipped after orderly stops and after a single crash', async () => {
    expect([await isCheckedAtStart(), await isCheckedAtStart()]).toEqual([false, false]);
    commitAndCrash();
    expect(await isCheckedAtStart({}, Buffer.from('last'))).toBe(false);
    commitAndCrash();
    expect(await isCheckedAtStart()).toBe(false);
  });

  it.each(
    Object.entries({
      'two crashes in a row': () => [1, 2].forEach(commitAndCrash),
      'a reboot': () =>
        writeFileSync(stampFile(), readFileSync(stampFile(), 'utf8').replace(readBootId(), 'earlier')),
      'a torn stamp': () => writeFileSync(stampFile(), readFileSync(stampFile()).subarray(0, 20)),
      'a failure of its store': () => discardCheckStamp(path),
      'a copy': () => {
        copyFileSync(dataFile(), join(path, 'copy'));
        renameSync(join(path, 'copy'), dataFile());
      },
    }),
  )('runs once after %s', async (_, happen) => {
    happen();
    expect([await isCheckedAtStart(), await isCheckedAtStart()]).toEqual([true, false]);
  });

  it('always runs for a command, for a small file, and if no stamp can be written', async () => {
    expect(await isCheckedAtStart({ stampedBytesMin: undefined })).toBe(true);
    expect(await isCheckedAtStart({ stampedBytesMin: 2 ** 30 })).toBe(true);
    mkdirSync(stampFile());
    expect([await isCheckedAtStart(), await isCheckedAtStart()]).toEqual([true, true]);
  });

  it('finds the change of another program', () => {
    const changedNs = () => statSync(dataFile(), { bigint: true }).ctimeNs;
    const before = changedNs();
    // The clock of a file system may advance only every few milliseconds.
    do damage();
    while (changedNs() === before);
    expect(() => new LmdbEngine(options())).toThrow('fails its checksum');
  });

  it('runs after a read has found damage that the stamp has missed', async () => {
    const engine = new LmdbEngine(options());
    damage();
    engine.writeUnflushed(writer => writer.put(Buffer.from('last'), VALUE));
    expect(() => engine.get(KEY)).toThrow('fails its checksum');
    await engine.close();
    expect(() => new LmdbEngine(options())).toThrow('fails its checksum');
  });
});
