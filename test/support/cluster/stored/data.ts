/** Packs and unpacks the data directories and backups that released builds have written, in test/data/storage. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { afterAll, expect } from 'vitest';
import { runCli, type Settings } from '../../e2e/broker.js';
import { SET, TENANT_USER } from './contents.js';
import { OWNER } from './fleet.js';

const FOLDER = resolve('test/data/storage');

/** Leaves out the files that only reserve disk space, whose random bytes cannot be compressed. */
export function pack(dataDir: string, name: string): void {
  mkdirSync(FOLDER, { recursive: true });
  const tar = `tar --sort=name --owner=0 --group=0 --exclude=lock --exclude='*reserve' -C "$0" -cf - . | gzip -9n >"$1"`;
  execFileSync('sh', ['-c', tar, dataDir, join(FOLDER, `${name}.tar.gz`)]);
}

export function unpack(name: string, dataDir: string): void {
  mkdirSync(dataDir, { recursive: true });
  execFileSync('tar', ['xzf', join(FOLDER, `${name}.tar.gz`), '-C', dataDir]);
}

/** Saves a backup of the node that runs on `dataDir`. */
export async function packBackup(dataDir: string, name: string): Promise<void> {
  const file = join(FOLDER, `${name}.backup`);
  const { code, stderr } = await runCli(['backup', file, '--set', `node.dataDir=${dataDir}`]);
  expect(code, stderr).toBe(0);
  execFileSync('gzip', ['-9nf', file]);
}

export function unpackBackup(name: string, file: string): void {
  writeFileSync(file, gunzipSync(readFileSync(join(FOLDER, `${name}.backup.gz`))));
}

/** Returns settings with which a broker knows the users who own the stored data. */
export async function settings(): Promise<Settings> {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-users-'));
  afterAll(() => rmSync(folder, { recursive: true }));
  const file = join(folder, 'passwords');
  // The first releases read only the hashes that this command writes.
  for (const { username, password } of [TENANT_USER, OWNER]) {
    const { code, stderr } = await runCli(['passwd', '--stdin', file, username], password);
    expect(code, stderr).toBe(0);
  }
  return { ...SET, 'auth.passwordFile': file };
}
