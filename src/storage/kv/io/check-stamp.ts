import { closeSync, constants, openSync, readFileSync, rmSync, statSync, writeSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import { readBootId } from './data-dir.js';

const STAMP_FILE = 'checked';
/** Each stamp overwrites the last one in place, because truncating a file makes ext4 write it out. */
const STAMP_BYTES = 256;
/** A smaller file is checked at every start, which takes about a second. */
export const STAMPED_BYTES_MIN = 512 * 1024 * 1024;

interface Stamp {
  readonly identity: string;
  readonly isClosed: boolean;
}

/**
 * Spares a restart the check of a large data file (lmdb-check.ts), whose time grows with the data.
 *
 * After each commit, the stamp records the machine's boot id and the file's inode, size and change time. If they are the same
 * at a start, there has been no power cut and no other writer. The file then deserves the same trust as in a node that has
 * kept running, and each read still verifies its record.
 *
 * Damage may crash the process before it is reported. A run that has skipped the check after a crash therefore leaves a stamp
 * only when it closes the file, so that a second crash leads to the check.
 *
 * The stamp is not flushed, and its errors are ignored, because a missing or outdated one only causes the check.
 */
export class CheckStamp {
  private readonly dataFile: string;
  private readonly path: string;
  private readonly bytesMin: number;
  private readonly bootId = readBootId();
  private followsCrash = false;
  private lastIdentity: string | undefined;

  constructor(dataFile: string, bytesMin: number) {
    this.dataFile = dataFile;
    this.path = join(dirname(dataFile), STAMP_FILE);
    this.bytesMin = bytesMin;
  }

  /** Deletes the last run's stamp, and returns true if it is valid. */
  take(): boolean {
    try {
      const text = readFileSync(this.path, 'utf8');
      rmSync(this.path);
      const { identity, isClosed } = JSON.parse(text) as Stamp;
      if (identity === undefined || identity !== this.identity()) return false;
      this.followsCrash = !isClosed;
      return true;
    } catch {
      return false;
    }
  }

  renew(): void {
    this.lastIdentity = this.identity();
    if (!this.followsCrash) this.write(false);
  }

  close(): void {
    this.write(true);
  }

  /** Returns undefined for a file that gets no stamp. */
  private identity(): string | undefined {
    try {
      const { dev, ino, size, ctimeNs } = statSync(this.dataFile, { bigint: true });
      if (this.bootId === '' || size < this.bytesMin) return undefined;
      return [this.bootId, dev, ino, size, ctimeNs].join(' ');
    } catch {
      return undefined;
    }
  }

  private write(isClosed: boolean): void {
    if (this.lastIdentity === undefined) return;
    const stamp: Stamp = { identity: this.lastIdentity, isClosed };
    try {
      const fd = openSync(this.path, constants.O_WRONLY | constants.O_CREAT, PRIVATE_FILE);
      try {
        writeSync(fd, JSON.stringify(stamp).padEnd(STAMP_BYTES));
      } finally {
        closeSync(fd);
      }
    } catch {
      // The next start checks the file.
    }
  }
}

/** Makes the next start check the closed database in `folder`. */
export function discardCheckStamp(folder: string): void {
  try {
    rmSync(join(folder, STAMP_FILE));
  } catch {
    // There is no stamp, or `take` cannot delete it either, and then ignores it.
  }
}
