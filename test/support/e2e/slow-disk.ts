/** Slows the flushes of running nodes down, through a library that they preload. */
import { execFileSync } from 'node:child_process';
import { existsSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** The size of the file is the delay in milliseconds, so that one system call changes or reads it. */
const SOURCE = `
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
static void delay(void) {
  struct stat file;
  if (stat(getenv("SLOW_DISK_FILE"), &file) == 0 && file.st_size > 0) usleep(1000 * file.st_size);
}
int fsync(int file) { delay(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { delay(); return syscall(SYS_fdatasync, file); }`;

export class SlowDisk {
  /** The environment of the nodes that use this disk. */
  readonly env: { readonly LD_PRELOAD: string; readonly SLOW_DISK_FILE: string };

  /** Objects with the same folder and name control the same disk. */
  constructor(folder: string, name: string) {
    const library = join(folder, 'slow-disk.so');
    if (!existsSync(library))
      execFileSync('cc', ['-shared', '-fPIC', '-x', 'c', '-o', library, '-'], { input: SOURCE });
    this.env = { LD_PRELOAD: library, SLOW_DISK_FILE: join(folder, `${name}.slow`) };
    writeFileSync(this.env.SLOW_DISK_FILE, '', { flag: 'a' });
  }

  setDelay(flushMs: number): void {
    truncateSync(this.env.SLOW_DISK_FILE, flushMs);
  }
}
