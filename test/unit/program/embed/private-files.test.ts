import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startBroker } from 'shoalmq';
import { afterAll, describe, expect, it } from 'vitest';
import { BackupWriter } from '../../../../src/program/cli/state/backup-file.js';
import { DataDir } from '../../../../src/storage/kv/io/data-dir.js';

const root = mkdtempSync(join(tmpdir(), 'shoalmq-modes-'));
afterAll(() => rmSync(root, { recursive: true }));

const modeOf = (...path: string[]) => (statSync(join(...path)).mode & 0o7777).toString(8);

/** Creates a folder, or a file if `text` is given, with exactly this mode. */
function make(path: string, mode: number, text?: string): string {
  if (text === undefined) mkdirSync(path);
  else writeFileSync(path, text);
  chmodSync(path, mode);
  return path;
}

/** Runs a node on the directory, and returns the modes of all entries that it has meanwhile. */
async function modesOfRunningNode(dataDir: string): Promise<string[]> {
  const settings = { 'admin.enabled': true, 'admin.port': 0, 'storage.groups': ['gold'] };
  const broker = await startBroker({ storage: 'disk', dataDir, settings });
  try {
    const names = readdirSync(dataDir, { recursive: true, encoding: 'utf8' });
    return ['.', ...names].map(name => `${name} ${modeOf(dataDir, name)}`);
  } finally {
    await broker.close();
  }
}

describe('a data directory', () => {
  it('is private with all that a node writes there, and no link in it is written through', async () => {
    const dataDir = join(root, 'new');
    new DataDir(dataDir).close();
    rmSync(join(dataDir, 'version'));
    const target = make(join(root, 'target'), 0o600, 'untouched');
    for (const name of ['version.new', 'time.new', 'admin.url', 'admin.token.new', `lock.${process.pid}`])
      symlinkSync(target, join(dataDir, name));
    const modes = await modesOfRunningNode(dataDir);
    expect(modes).toEqual(
      expect.arrayContaining(['. 700', 'ranges/data.mdb 600', 'groups/gold/ranges/data.mdb 600']),
    );
    expect(modes.filter(entry => !/ [67]00$/.test(entry))).toEqual([]);
    expect(readFileSync(target, 'utf8')).toBe('untouched');
  });

  it('of an earlier release is closed to other users, but not to its group', () => {
    const dataDir = make(join(root, 'old'), 0o2775);
    const outside = make(join(root, 'outside'), 0o644, '');
    for (const name of ['ranges', 'apply-0']) {
      make(join(make(join(dataDir, name), 0o755), 'data.mdb'), 0o644, '');
      symlinkSync(outside, join(dataDir, name, 'link'));
    }
    new DataDir(dataDir).close();
    const modes = ['.', 'ranges', 'ranges/data.mdb', 'apply-0/data.mdb'].map(name => modeOf(dataDir, name));
    expect([...modes, modeOf(outside)]).toEqual(['2770', '750', '640', '640', '644']);
  });

  it('that serves other purposes too keeps its mode, and only its databases are closed', () => {
    const home = make(join(root, 'home'), 0o755);
    for (const name of ['ranges', 'photos']) make(join(home, name), 0o755);
    const sticky = make(join(root, 'sticky'), 0o1777);
    for (const path of [home, sticky]) new DataDir(path).close();
    const modes = [modeOf(home), modeOf(home, 'photos'), modeOf(home, 'ranges'), modeOf(sticky)];
    expect(modes).toEqual(['755', '755', '750', '1777']);
  });
});

it('a backup is private, whatever lay at its temporary name', async () => {
  const target = make(join(root, 'of-another'), 0o644, 'untouched');
  make(join(root, 'first.part'), 0o666, 'left over');
  symlinkSync(target, join(root, 'second.part'));
  for (const name of ['first', 'second']) {
    const writer = await BackupWriter.create(join(root, name));
    await writer.finish({ retained: 0, sessions: 0, entries: 0 });
    await writer.close();
    expect(modeOf(root, name)).toBe('600');
  }
  expect(readFileSync(target, 'utf8')).toBe('untouched');
});
