/**
 * Small disks that a test can fill. Each is a tmpfs outside the network's folder, so that no cleanup of that folder
 * meets a mount.
 */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const MARK = 'shoalmq-disk-';

export class SmallDisk {
  readonly path: string;
  private readonly filler: string;
  private readonly directory: string;

  constructor(mib = 64) {
    sweep();
    this.directory = mkdtempSync(join(tmpdir(), `${MARK}${process.pid}-`));
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${mib}m`, 'shoalmq', this.directory]);
    this.path = join(this.directory, 'data');
    this.filler = join(this.directory, 'filler');
  }

  get usedShare(): number {
    const { bfree, blocks } = statfsSync(this.directory);
    return 1 - bfree / blocks;
  }

  /** Takes all free space. */
  fill(): void {
    const { bavail, bsize } = statfsSync(this.directory);
    try {
      writeFileSync(this.filler, Buffer.alloc(bavail * bsize, 1));
    } catch (error) {
      // The node has taken some of the space meanwhile.
      if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
    }
  }

  free(): void {
    rmSync(this.filler, { force: true });
  }

  close(): void {
    remove(this.directory);
  }
}

function remove(directory: string): void {
  // The unmount is lazy, because a process that was just killed may still hold a file.
  execFileSync('umount', ['--lazy', directory]);
  rmSync(directory, { recursive: true, force: true });
}

/** Removes the disks that killed runs have left. */
function sweep(): void {
  for (const name of readdirSync(tmpdir())) {
    const pid = new RegExp(`^${MARK}(\\d+)-`).exec(name)?.[1];
    if (pid === undefined || isAlive(Number(pid))) continue;
    try {
      remove(join(tmpdir(), name));
    } catch {
      // Another run sweeps at the same time, or it is not mounted any more.
      rmSync(join(tmpdir(), name), { recursive: true, force: true });
    }
  }
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}
