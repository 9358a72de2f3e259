import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { FileJournal } from '../../../../../src/broker/records/io/journal.js';
import { DataDir } from '../../../../../src/storage/kv/io/data-dir.js';
import { LmdbEngine } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { salvageDatabase } from '../../../../../src/storage/kv/io/rewrite.js';

const STORED = ['records.jsonl', 'data.mdb', 'redo.log'];

let root = '';
let killed = '';

/** Leaves the files of a killed node in `killed`. Each of the keys has a block of the log. */
beforeEach(async () => {
  root = fs.mkdtempSync(join(tmpdir(), 'shoal-unreadable-'));
  killed = join(root, 'killed');
  const path = join(root, 'live');
  new DataDir(path).close();
  await (await FileJournal.open(path)).save('ban', { text: 'mallory', isLocal: true });
  const engine = new LmdbEngine({ path, durability: 'flush' });
  for (const key of 'abc')
    engine.write(
      writer => writer.put(Buffer.from(key), Buffer.of(1)),
      () => undefined,
    );
  fs.cpSync(path, killed, { recursive: true });
  await engine.close();
});
afterEach(() => {
  repairDisk();
  fs.rmSync(root, { recursive: true });
});

function repairDisk(): void {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
}

/** Lets each read of a file fail, or only those that include the byte at `position`. */
function failReads(name: string, code: string, position?: number): void {
  const file = join(killed, name);
  const { ino } = fs.statSync(file);
  const { readFileSync, readSync } = fs;
  const fail = (): never => {
    throw Object.assign(new Error(`${code}: on purpose`), { code, syscall: 'read' });
  };
  vi.spyOn(fs, 'readFileSync').mockImplementation((path, options) =>
    path === file ? fail() : readFileSync(path, options),
  );
  const read = (fd: number, bytes: Buffer, offset: number, length: number, at: number) => {
    const isHit = position === undefined || (at <= position && position < at + length);
    return isHit && fs.fstatSync(fd).ino === ino ? fail() : readSync(fd, bytes, offset, length, at);
  };
  vi.spyOn(fs, 'readSync').mockImplementation(read as typeof readSync);
  syncBuiltinESMExports();
}

async function openAll(): Promise<void> {
  new DataDir(killed).close();
  await FileJournal.open(killed);
  await new LmdbEngine({ path: killed, durability: 'flush' }).close();
}

describe.each([
  ['EIO', 'SHOAL_STORAGE_IO', ['version', ...STORED]],
  ['EACCES', 'SHOAL_DATA_DIR_UNUSABLE', STORED],
])('%s from a read', (cause, code, names) => {
  it.each(names)(`of %s is ${code}, and no damage`, async name => {
    failReads(name, cause);
    await expect(openAll()).rejects.toMatchObject({ code, message: expect.stringContaining(name) });
    repairDisk();
    await openAll();
  });
});

it('a version that only another user may read is replaced', async () => {
  failReads('version', 'EACCES');
  await expect(openAll()).resolves.toBeUndefined();
});

it('a salvage reads the blocks of the log around an unreadable one', async () => {
  const [path, report] = [join(root, 'saved'), [] as string[]];
  failReads('redo.log', 'EIO', 4096);
  await salvageDatabase(killed, path, ({ what }) => report.push(what));
  const engine = new LmdbEngine({ path, durability: 'flush', isReadOnly: true });
  const saved = [...'abc'].filter(key => engine.get(Buffer.from(key)) !== undefined);
  await engine.close();
  expect(saved).toEqual(['a', 'c']);
  expect(report).toContain('redo.log: the disk cannot read 4096 of its bytes');
});

it('the records are written whole again after another program has deleted their file', async () => {
  const journal = await FileJournal.open(killed);
  await journal.save('first', { text: '1', isLocal: true });
  fs.rmSync(join(killed, 'records.jsonl'));
  await journal.save('second', { text: '2', isLocal: true });
  expect([...(await FileJournal.open(killed)).initial.keys()]).toEqual(['ban', 'first', 'second']);
});
