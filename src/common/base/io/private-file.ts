import { rmSync, writeFileSync } from 'node:fs';

/** The modes of files and folders that only their owner may use. */
export const PRIVATE_FILE = 0o600;
export const PRIVATE_FOLDER = 0o700;

/**
 * Writes a new file that only its owner may read. An existing entry is removed first, because writing to it would keep
 * its mode and follow a symbolic link. A file that must survive a power cut is written by durable-file.ts.
 */
export function writePrivate(file: string, data: string | Uint8Array): void {
  rmSync(file, { force: true });
  writeFileSync(file, data, { mode: PRIVATE_FILE, flag: 'wx' });
}
