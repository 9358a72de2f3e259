/** Names and deletes the files of `shoalmq backup --keep`. */
import { readdir, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { ShoalError } from '../../base/errors.js';

const DATED_NAME = /^shoalmq-\d{8}T\d{6}\.\d{3}Z\.backup(\.part)?$/;

export function datedFileIn(folder: string): string {
  return join(folder, `shoalmq-${new Date().toISOString().replaceAll(/[-:]/g, '')}.backup`);
}

/**
 * Deletes the backups that precede the checked file `newest`, so that `keep` remain, and the parts that killed runs have left.
 * Files with a later date are left alone, so a clock that was once ahead cannot displace the real backups.
 */
export async function deleteOlder(newest: string, keep: number): Promise<string[]> {
  const folder = dirname(newest);
  try {
    const older = (await readdir(folder)).filter(name => DATED_NAME.test(name) && name < basename(newest));
    const whole = older.filter(name => !name.endsWith('.part'));
    const kept = new Set(
      whole
        .sort()
        .reverse()
        .slice(0, keep - 1),
    );
    const deleted = older.filter(name => !kept.has(name)).map(name => join(folder, name));
    for (const file of deleted) await rm(file, { force: true });
    return deleted;
  } catch (cause) {
    const message = `${newest} is written, but older backups cannot be deleted: ${(cause as Error).message}`;
    throw new ShoalError('SHOAL_BACKUP_FILE', message, {
      cause,
      remedy: 'Let this user list and delete the files of that folder.',
    });
  }
}
