import { execFileSync, spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { DataFile } from '../../../../../src/storage/kv/io/data-file.js';
import { freeBytesOf } from '../../../../../src/storage/kv/io/disk.js';
import { KEY_FORMAT } from '../../../../../src/storage/kv/io/format.js';
import { checkLmdbFile } from '../../../../../src/storage/kv/io/lmdb-check.js';
import { LmdbEngine, type LmdbOptions } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { lacks } from '../../../../support/requirements.js';

const ALL = { start: Buffer.from('a'), end: Buffer.from('z') };
const CORRUPT = expect.objectContaining({ code: 'SHOAL_STORAGE_CORRUPT' });
const FULL = expect.objectContaining({ code: 'SHOAL_STORAGE_FULL' });

let root = '';
let isMounted = false;
const engines: LmdbEngine[] = [];

beforeEach(() => {
  root = fs.mkdtempSync(join(tmpdir(), 'shoal-redo-'));
});
afterEach(async () => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  for (const engine of engines.splice(0)) await engine.close();
  if (isMounted) execFileSync('umount', ['-l', root]);
  isMounted = false;
  fs.rmSync(root, { recursive: true });
});

function open(name = 'live', options: Partial<LmdbOptions> = {}): LmdbEngine {
  engines.push(new LmdbEngine({ path: join(root, name), durability: 'flush', ...options }));
  return engines.at(-1)!;
}

function put(engine: LmdbEngine, key: string, bytes = 10): LmdbEngine {
  engine.write(
    writer => writer.put(Buffer.from(key), Buffer.alloc(bytes)),
    () => undefined,
  );
  return engine;
}

const keysOf = (engine: LmdbEngine) => entriesIn(engine, ALL).map(([key]) => Buffer.from(key).toString());
const commits = (name = 'live') => checkLmdbFile(join(root, name, 'data.mdb'));
const hasLog = (name = 'live') => fs.existsSync(join(root, name, 'redo.log'));
/** Copies the open database to `killed`, as a kill would leave it. */
const kill = () => fs.cpSync(join(root, 'live'), join(root, 'killed'), { recursive: true });

function spyOn<Name extends 'fdatasyncSync' | 'writeSync'>(name: Name) {
  const spy = vi.spyOn(fs, name as 'fdatasyncSync');
  syncBuiltinESMExports();
  return spy;
}

/** Returns the format version as an older release reads it. Release 0.4.0 refuses all above 3. */
async function formatOf(name: string): Promise<number | undefined> {
  const file = new DataFile(join(root, name), true);
  const version = file.get(KEY_FORMAT)![4];
  await file.close();
  return version;
}

describe('the redo log of an engine', () => {
  it('takes one flush for a write and one a second for unflushed ones, and is committed after five minutes', () => {
    const engine = put(open(), 'a');
    const [before, flush] = [commits(), spyOn('fdatasyncSync')];
    put(engine, 'b');
    for (const key of 'cd') engine.writeUnflushed(writer => writer.put(Buffer.from(key), Buffer.of(1)));
    expect(flush).toHaveBeenCalledTimes(1);
    engine.second();
    expect([flush.mock.calls.length, commits()]).toEqual([2, before]);
    for (let seconds = 0; seconds < 1000; seconds++) engine.second();
    expect([flush.mock.calls.length, commits()]).toEqual([2, before + 1]);
  });

  it('is replayed by readers without a change, and keeps older releases away until an orderly stop', async () => {
    const engine = put(put(put(open(), 'a'), 'large', 200_000), 'b');
    kill();
    const reader = open('killed', { isReadOnly: true });
    expect(keysOf(reader)).toEqual(['a', 'b', 'large']);
    await reader.close();
    expect([await formatOf('killed'), hasLog('killed'), commits('killed')]).toEqual([4, true, commits()]);
    expect(keysOf(open('killed'))).toEqual(['a', 'b', 'large']);
    await engine.close();
    expect([await formatOf('live'), hasLog()]).toEqual([2, false]);
  });

  it.each(['redo.log', 'data.mdb'])('makes a missing %s an error', name => {
    put(open(), 'a');
    kill();
    fs.rmSync(join(root, 'killed', name));
    expect(() => open('killed')).toThrow(CORRUPT);
  });

  it.each([
    ['deleted', (file: string) => fs.rmSync(file)],
    ['renamed', (file: string) => fs.renameSync(file, `${file}.1`)],
    ['emptied', (file: string) => fs.truncateSync(file)],
  ])('is committed within a second when another program has %s it', (_, change) => {
    const engine = put(open(), 'a');
    change(join(root, 'live/redo.log'));
    put(engine, 'b').second();
    put(engine, 'c');
    kill();
    expect(keysOf(open('killed'))).toEqual(['a', 'b', 'c']);
  });

  it.each([0, 0xff])('is damaged if its flushed records read as bytes of %i', byte => {
    put(put(open(), 'a'), 'b');
    kill();
    fs.writeFileSync(join(root, 'killed/redo.log'), Buffer.alloc(2 ** 20, byte), { flag: 'r+' });
    expect(() => open('killed')).toThrow('erased');
  });

  it('is never flushed again after a failed flush', async () => {
    const engine = put(open(), 'a');
    const flush = spyOn('fdatasyncSync').mockImplementationOnce(() => {
      throw Object.assign(new Error('on purpose'), { code: 'ENOSPC' });
    });
    expect(() => put(engine, 'b')).toThrow(expect.objectContaining({ code: 'SHOAL_STORAGE_IO' }));
    expect(() => put(engine, 'c')).toThrow('not used again');
    engine.second();
    await engine.close();
    expect(flush).toHaveBeenCalledTimes(1);
    expect(keysOf(open())).toContain('a');
  });

  it('gives way to commits if an append finds no space', () => {
    const engine = put(open(), 'a');
    spyOn('writeSync').mockImplementationOnce(() => {
      throw Object.assign(new Error('on purpose'), { code: 'ENOSPC' });
    });
    put(put(engine, 'b'), 'c');
    kill();
    expect(keysOf(open('killed'))).toEqual(['a', 'b', 'c']);
  });

  it('has room for its commit on a disk that fills up suddenly, also at the next start', ({ skip }) => {
    isMounted = spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=84m', 'tmpfs', root]).status === 0;
    if (lacks(isMounted ? undefined : 'only root can mount a small disk')) skip();
    const fill = () => fs.appendFileSync(join(root, 'filler'), Buffer.alloc(freeBytesOf(root)));
    const engine = open();
    for (let at = 0; at < 300; at++) put(engine, `k${at}`, 3000);
    expect(hasLog()).toBe(true);
    kill();
    fill();
    expect(() => put(engine, 'large', 200_000)).toThrow(FULL);
    expect([keysOf(engine).length, hasLog()]).toEqual([300, false]);
    fill();
    const restarted = put(open('killed'), 'new');
    expect([keysOf(restarted).length, hasLog('killed')]).toEqual([301, false]);

    fs.rmSync(join(root, 'filler'));
    for (let seconds = 0; seconds < 60; seconds++) engine.second();
    put(engine, 'later');
    expect(hasLog()).toBe(true);
    fs.writeFileSync(join(root, 'filler'), Buffer.alloc(20_000_000));
    engine.second();
    expect([keysOf(engine).length, hasLog()]).toEqual([301, false]);
  });
});
