import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmdirSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { lacks } from '../../../requirements.js';

const newFolder = () => mkdtempSync(join(tmpdir(), 'shoalmq-small-'));
const mountArguments = (megabytes: number, path: string) => [
  '-t',
  'tmpfs',
  '-o',
  `size=${megabytes}m`,
  'tmpfs',
  path,
];

export function lacksSmallDisk(): boolean {
  const path = newFolder();
  const isMounted = spawnSync('mount', mountArguments(1, path)).status === 0;
  if (isMounted) execFileSync('umount', [path]);
  rmdirSync(path);
  return lacks(isMounted ? undefined : 'only root can mount a small disk');
}

/** A file system that lasts until the end of the current test. */
export class SmallDisk {
  readonly path = newFolder();

  constructor(megabytes: number) {
    execFileSync('mount', mountArguments(megabytes, this.path));
    onTestFinished(() => {
      execFileSync('umount', ['-l', this.path]);
      rmdirSync(this.path);
    });
  }

  resize(megabytes: number): void {
    execFileSync('mount', ['-o', `remount,size=${megabytes}m`, this.path]);
  }

  /** Writes a file as another program would, so that this much stays free, and returns its path. */
  fill(freeBytes: number): string {
    const { bavail, bsize } = statfsSync(this.path);
    const filler = join(this.path, 'of-others');
    writeFileSync(filler, Buffer.alloc(bavail * bsize - freeBytes));
    return filler;
  }
}
