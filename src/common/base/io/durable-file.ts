/** Writes small files so that a power cut leaves either the old content or the new one. */
import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { open, rename, rm, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { PRIVATE_FILE, PRIVATE_FOLDER } from './private-file.js';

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

/** A synchronous {@link writeDurably}, for start-up and for the store threads. */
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
  await flushDirectory(dirname(to));
}

/** An asynchronous {@link syncDirectory}. */
export async function flushDirectory(path: string): Promise<void> {
  if (!canSyncDirectories()) return;
  try {
    const directory = await open(path, 'r');
    await directory.sync().finally(() => directory.close());
  } catch (error) {
    if (!isUnflushable(error)) throw error;
  }
}

/**
 * Creates a private directory and its missing parents, which get `parentMode`. Node's `recursive` option flushes nothing,
 * and loops forever where mkdir fails with ENOENT, as in /proc.
 */
export function makeDirectoryDurably(path: string, parentMode = PRIVATE_FOLDER): void {
  const make = (folder: string, mode: number): void => {
    const parent = dirname(folder);
    if (parent !== folder && !existsSync(parent)) make(parent, parentMode);
    try {
      mkdirSync(folder, { mode });
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EEXIST' || existsSync(folder)) return;
      throw error;
    }
    syncDirectory(parent);
  };
  make(path, PRIVATE_FOLDER);
}

/** Makes the names in a directory durable, if the system offers a way. */
export function syncDirectory(path: string): void {
  try {
    if (canSyncDirectories()) sync(path, 'r');
  } catch (error) {
    if (!isUnflushable(error)) throw error;
  }
}

/** Flushes a file that another part of the process has written. */
export function syncFile(path: string): void {
  sync(path, 'r+');
}

function sync(path: string, flags: 'r' | 'r+'): void {
  const fd = openSync(path, flags);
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

/** Some shared folders cannot flush a directory, and a folder that only receives backups may not be readable. */
function isUnflushable(error: unknown): boolean {
  return ['EINVAL', 'ENOTSUP', 'EACCES'].includes((error as NodeJS.ErrnoException).code ?? '');
}
