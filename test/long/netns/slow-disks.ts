/** Slows the flushes of running nodes down, through a library that they preload. */
import { execFileSync } from 'node:child_process';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { NetnsCluster } from '../../cluster/netns/cluster.js';
import type { Place } from '../../cluster/netns/network.js';
import type { NetnsNode } from '../../cluster/netns/node.js';
import type { Settings } from '../../e2e/broker.js';

const SOURCE = `
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static void delay(void) { if (access(getenv("SLOW_DISK_FILE"), F_OK) == 0) usleep(500000); }
int fsync(int file) { delay(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { delay(); return syscall(SYS_fdatasync, file); }`;

export class SlowDiskCluster extends NetnsCluster {
  protected override nodeAt(name: string, place: Place, set: Settings): NetnsNode {
    const node = super.nodeAt(name, place, set);
    const library = join(this.network.files, 'slow-disk.so');
    if (!existsSync(library))
      execFileSync('cc', ['-shared', '-fPIC', '-x', 'c', '-o', library, '-'], { input: SOURCE });
    node.env = { LD_PRELOAD: library, SLOW_DISK_FILE: `${node.dataDir}.slow` };
    return node;
  }

  /** Makes each flush take half a second, until the returned function is called. */
  slowDown({ dataDir }: NetnsNode): () => void {
    writeFileSync(`${dataDir}.slow`, '');
    return () => rmSync(`${dataDir}.slow`);
  }
}
