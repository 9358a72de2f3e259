/** Degrades the host of one real node. Each fault ends with the test that has created it. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { onTestFinished } from 'vitest';
import { findProgram } from '../../requirements.js';

export function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-degraded-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** A fault that lasts while its file exists. */
class Switch {
  protected readonly folder = temporaryFolder();
  protected readonly file = join(this.folder, 'on');

  set(isOn: boolean): void {
    if (isOn) writeFileSync(this.file, '');
    else rmSync(this.file, { force: true });
  }
}

/** A plugin whose hook does not return. It wakes regularly, so the watchdog for deadlocks does not end the process. */
export class BlockingPlugin extends Switch {
  readonly path = join(this.folder, 'blocking.mjs');

  constructor() {
    super();
    writeFileSync(
      this.path,
      `import { existsSync } from 'node:fs';
      function mayPublish() {
        while (existsSync(${JSON.stringify(this.file)})) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
        return true;
      }
      export const hooks = { authorizer: { version: 1, mayPublish, maySubscribe: () => true } };`,
    );
  }
}

/** Like the C library's resolver without a server, it fails after ten seconds. Numeric addresses need no server. */
const RESOLVER = `
#define _GNU_SOURCE
#include <ctype.h>
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <unistd.h>
int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints, struct addrinfo **found) {
  for (int tenths = 0; name && isalpha(*name) && access(getenv("DNS_OUTAGE_FILE"), F_OK) == 0; usleep(100000))
    if (++tenths > 100) return EAI_AGAIN;
  return ((typeof(getaddrinfo) *)dlsym(RTLD_NEXT, "getaddrinfo"))(name, port, hints, found);
}`;

export class DnsOutage extends Switch {
  readonly env = { LD_PRELOAD: join(this.folder, 'resolver.so'), DNS_OUTAGE_FILE: this.file };

  constructor() {
    super();
    execFileSync('cc', ['-shared', '-fPIC', '-x', 'c', '-o', this.env.LD_PRELOAD, '-', '-ldl'], {
      input: RESOLVER,
    });
  }
}

/** Sets the soft limit of open files of a running process, and returns the function that restores it. */
export function limitOpenFiles(pid: number, count: number): () => void {
  const prlimit = (...args: string[]) => String(execFileSync('prlimit', [`--pid=${pid}`, ...args])).trim();
  const before = prlimit('--nofile', '--noheadings', '--output=SOFT');
  prlimit(`--nofile=${count}:`);
  return () => void prlimit(`--nofile=${before}:`);
}

/** An ext4 file system in an image file. Only root can mount it. */
export class Volume {
  readonly path: string;
  private image: string;

  constructor() {
    const folder = temporaryFolder();
    [this.path, this.image] = [join(folder, 'mounted'), join(folder, 'image')];
    mkdirSync(this.path);
    writeFileSync(this.image, '');
    truncateSync(this.image, 512 * 2 ** 20);
    execFileSync(findProgram('mkfs.ext4')!, ['-q', this.image]);
    this.mount();
    onTestFinished(() => {
      this.thaw();
      execFileSync('umount', ['--lazy', this.path]);
    });
  }

  private mount(): void {
    execFileSync('mount', ['-o', 'loop,errors=remount-ro', this.image, this.path]);
  }

  /** Makes every write wait, as a volume does that has lost its network. */
  freeze(): void {
    execFileSync(findProgram('fsfreeze')!, ['--freeze', this.path]);
  }

  thaw(): void {
    spawnSync(findProgram('fsfreeze')!, ['--unfreeze', this.path]);
  }

  /** Reports an error to ext4, which then refuses all writes. */
  fail(): void {
    const device = String(execFileSync('findmnt', ['--noheadings', '--output=SOURCE', this.path])).trim();
    writeFileSync(`/sys/fs/ext4/${basename(device)}/trigger_fs_error`, 'a test of ShoalMQ');
  }

  /** Mounts a repaired copy, because the mount namespaces of other processes may keep the failed device alive. */
  repair(): void {
    execFileSync('umount', [this.path]);
    execFileSync('cp', ['--sparse=always', this.image, `${this.image}-copy`]);
    this.image += '-copy';
    spawnSync(findProgram('e2fsck')!, ['-fy', this.image]);
    this.mount();
  }
}
