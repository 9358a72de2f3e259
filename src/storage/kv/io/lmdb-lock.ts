/**
 * Decides where LMDB keeps its table of readers, the file lock.mdb.
 *
 * LMDB writes that file through a memory map. If such a write needs space on a full disk, the kernel kills the process
 * with SIGBUS. The file therefore gets its blocks in advance. That does not help on a file system that copies on write, so
 * there LMDB opens a temporary folder on another file system, which holds the table and a link to the data file.
 *
 * Other processes do not share such a private table. The lock of the data directory keeps them away (data-dir.ts), and
 * data-file.ts notices a commit of one that has come nevertheless.
 */
import { appendFileSync, mkdtempSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import { copiesOnWrite } from './disk.js';

const LOCK_FILE = 'lock.mdb';
/** LMDB needs 8,272 bytes for its default of 126 readers, and uses a larger file as it is. */
const LOCK_BYTES = 12_288;

/** Calls `open` with the folder through which LMDB must open `dataFile`. LMDB must have opened its files on return. */
export function withLockFile<T>(dataFile: string, open: (folder: string, isPrivate: boolean) => T): T {
  const home = dirname(dataFile);
  const folder = copiesOnWrite(home) ? makePrivateFolder() : undefined;
  if (folder === undefined) {
    allocateLockFile(home);
    return open(home, false);
  }
  try {
    symlinkSync(resolve(dataFile), join(folder, basename(dataFile)));
    return open(folder, true);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Returns a warning if a full disk would kill a node that stores its data in `dataDir`. */
export function fullDiskHazard(dataDir: string): { what: string; remedy: string } | undefined {
  if (!copiesOnWrite(dataDir)) return undefined;
  const folder = makePrivateFolder();
  if (folder !== undefined) return void rmSync(folder, { recursive: true });
  return {
    what: `The file system of ${dataDir} copies on write, and no other one can hold the file ${LOCK_FILE}, so a full disk would kill the node.`,
    remedy:
      'Let the node write to /dev/shm, or set TMPDIR to a folder on tmpfs, ext4 or XFS, and restart it.',
  };
}

/** Returns a new folder with a lock file, or undefined if no suitable file system takes one. */
function makePrivateFolder(): string | undefined {
  for (const parent of ['/dev/shm', tmpdir()].filter(one => !copiesOnWrite(one))) {
    let folder: string | undefined;
    try {
      folder = mkdtempSync(join(parent, 'shoalmq-lock-'));
      allocateLockFile(folder);
      return folder;
    } catch {
      if (folder !== undefined) rmSync(folder, { recursive: true, force: true });
    }
  }
  return undefined;
}

/** A file that may be in use is not opened, because closing it would release the locks that this process has on it. */
function allocateLockFile(folder: string): void {
  const file = join(folder, LOCK_FILE);
  if (statSync(file, { throwIfNoEntry: false })?.size) return;
  appendFileSync(file, Buffer.alloc(LOCK_BYTES), { mode: PRIVATE_FILE });
}
