import { closeSync, openSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';

/** No tenant's folder has a dot in its name. */
const LOCK_FILE = 'node.lock';
export const IN_USE = 'another node uses its directory; give each node its own archive.dir';

interface LockLibrary {
  tryLock(fd: number): boolean;
}

/**
 * Keeps a second node out of the archive's directory, where it would convert and delete the open logs of the first. The
 * lock also ends with its thread, whose descriptors Node.js closes.
 */
export class DirectoryLock {
  private readonly path: string;
  private fd: number | undefined;

  /**
   * Calls `onFailure` if no lock is possible, as on a full disk or a file system without locks.
   *
   * @throws an error with the message `IN_USE` if another thread or process has the lock.
   */
  constructor(dir: string, onFailure: (error: unknown) => void) {
    this.path = join(dir, LOCK_FILE);
    try {
      // An import would make the whole archive fail on a system for which the library has no binary.
      const library: LockLibrary = createRequire(import.meta.url)('fs-native-extensions');
      this.fd = openSync(this.path, 'a', PRIVATE_FILE);
      if (library.tryLock(this.fd)) return;
    } catch (error) {
      onFailure(error);
      return;
    }
    this.close();
    throw new Error(IN_USE);
  }

  remove(): void {
    rmSync(this.path, { force: true });
  }

  close(): void {
    if (this.fd !== undefined) closeSync(this.fd);
    this.fd = undefined;
  }
}
