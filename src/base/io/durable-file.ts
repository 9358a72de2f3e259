/** Writes small files so that a power cut leaves either the old content or the new one. */
import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { open, rename, rm, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { PRIVATE_FILE } from './private-file.js';

export interface DurableOptions {
  /** By default only the owner may read the file. */
  readonly mode?: number;
  /** The name under which the content is written first. Writers that hold no common lock must each choose their own. */
  readonly temporary?: string;
}

/** Replaces or creates a file. The new content is on the disk when the promise resolves. */
export async function writeDurably(
  file: string,
  data: string | Uint8Array,
  { mode = PRIVATE_FILE, temporary = `${file}.new` }: DurableOptions = {},
): Promise<void> {
  // Writing to an existing entry would keep its mode and follow a symbolic link.
  await rm(temporary, { force: true });
  try {
    await writeFile(temporary, data, { mode, flag: 'wx', flush: true });
    await renameDurably(temporary, file);
  } catch (error) {
    await rm(temporary, { force: true });
    throw error;
  }
}

/** A synchronous {@link writeDurably}, for start-up and other rare events. */
export function writeDurablySync(file: string, data: string | Uint8Array): void {
  const temporary = `${file}.new`;
  rmSync(temporary, { force: true });
  try {
    writeFileSync(temporary, data, { mode: PRIVATE_FILE, flag: 'wx', flush: true });
    renameSync(temporary, file);
  } catch (error) {
    rmSync(temporary, { force: true });
    throw error;
  }
  syncDirectory(dirname(file));
}

/** Gives a file that is flushed already its final name, in the same directory. */
export async function renameDurably(from: string, to: string): Promise<void> {
  await rename(from, to);
  if (!canSyncDirectories()) return;
  const directory = await open(dirname(to), 'r');
  await directory.sync().finally(() => directory.close());
}

/** Makes the names in a directory durable. */
export function syncDirectory(path: string): void {
  if (canSyncDirectories()) syncFile(path);
}

/** Flushes a file that another part of the process has written. */
export function syncFile(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/** Windows flushes only handles that may write, and Node.js cannot open a directory in that way. */
function canSyncDirectories(): boolean {
  return process.platform !== 'win32';
}
