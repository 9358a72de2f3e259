/**
 * Real limits for the nodes of `npm run perf -- volumes`: a control group that limits their memory with the page cache, and a
 * block device with a chosen read-ahead. Both need root on Linux. A limit that is not in force is an error, never a label.
 */
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdtempSync,
  readFileSync,
  rmdirSync,
  rmSync,
  statfsSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';

const MIB = 2 ** 20;
const CGROUPS = '/sys/fs/cgroup';
const TMPFS_MAGIC = 0x01021994;
const EXIT_MS = 30_000;
/** The image is sparse. */
const IMAGE_BYTES = 64 * 1024 * MIB;

export interface HostLimits {
  readonly memoryMib?: number | undefined;
  readonly readAheadKib?: number | undefined;
}

/** Returns the words that the limits add to the name of a row. */
export function labelOf({ memoryMib, readAheadKib }: HostLimits): string {
  return (
    (memoryMib === undefined ? '' : ` in ${memoryMib} MiB`) +
    (readAheadKib === undefined ? '' : ` at a read-ahead of ${readAheadKib} KiB`)
  );
}

/** A new control group for one node. */
export class MemoryGroup {
  /** A command that begins with these words runs in the group. */
  readonly launcher: readonly string[];
  private readonly folder: string;

  /** `dataFolder` is where the node will write. */
  constructor(mib: number, dataFolder: string) {
    const what = `a memory limit of ${mib} MiB`;
    this.folder = enforcing(what, () => {
      if (statfsSync(dataFolder).type === TMPFS_MAGIC) throw new Error('TMPDIR is in memory; name a disk');
      return mkdtempSync(path.join(parentGroup(), 'shoalmq-perf-'));
    });
    this.launcher = ['sh', '-c', 'echo $$ > "$0/cgroup.procs" && exec "$@"', this.folder];
    try {
      enforcing(what, () => this.limit(mib * MIB));
    } catch (error) {
      this.remove();
      throw error;
    }
  }

  private limit(bytes: number): void {
    const fileOf = (name: string) => path.join(this.folder, `memory.${name}`);
    const isVersion1 = existsSync(fileOf('limit_in_bytes'));
    setAndVerify(fileOf(isVersion1 ? 'limit_in_bytes' : 'max'), bytes);
    if (/^SwapTotal:\s+0 /m.test(readFileSync('/proc/meminfo', 'utf8'))) return;
    if (isVersion1) setAndVerify(fileOf('memsw.limit_in_bytes'), bytes);
    else setAndVerify(fileOf('swap.max'), 0);
  }

  /** Throws unless the process is in the group. */
  verify(pid: number): void {
    if (!this.pids.includes(pid))
      throw new Error(`cannot enforce the memory limit: the process ${pid} is not in ${this.folder}`);
  }

  /** Waits for the group's processes, which must have been killed. It blocks, because it also runs when the process exits. */
  remove(): void {
    for (const endMs = performance.now() + EXIT_MS; this.pids.length > 0 && performance.now() < endMs;)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
    rmdirSync(this.folder);
  }

  private get pids(): number[] {
    const lines = readFileSync(path.join(this.folder, 'cgroup.procs'), 'utf8').split('\n');
    return lines.filter(line => line !== '').map(Number);
  }
}

/** With version 2, a group that has processes cannot limit its children, so the new group may have to be a sibling. */
function parentGroup(): string {
  const own = readFileSync('/proc/self/cgroup', 'utf8');
  const version1 = /^\d+:memory:(.*)$/m.exec(own);
  if (version1 !== null) return path.join(CGROUPS, 'memory', version1[1]!);
  const folder = path.join(CGROUPS, /^0::(.*)$/m.exec(own)?.[1] ?? '');
  const parent = [folder, path.dirname(folder)].find(one => {
    const controllers = path.join(one, 'cgroup.subtree_control');
    return existsSync(controllers) && /\bmemory\b/.test(readFileSync(controllers, 'utf8'));
  });
  if (parent === undefined) throw new Error(`neither ${folder} nor its parent has the memory controller`);
  return parent;
}

/** A new file system on a loop device, which is mounted at an empty folder. */
export class LoopDisk {
  private readonly undoSteps: (() => void)[] = [];

  constructor(folder: string, readAheadKib: number) {
    try {
      enforcing(`a read-ahead of ${readAheadKib} KiB`, () => this.create(folder, readAheadKib));
    } catch (error) {
      this.remove();
      throw error;
    }
  }

  private create(folder: string, readAheadKib: number): void {
    const { undoSteps } = this;
    const image = `${folder}.img`;
    writeFileSync(image, '', { flag: 'wx' });
    undoSteps.push(() => rmSync(image));
    truncateSync(image, IMAGE_BYTES);
    run('mkfs.ext4', '-q', '-m0', '-b4096', '-E', 'lazy_itable_init=0,lazy_journal_init=1', image);
    // Without direct I/O, the host would cache the image, and the node's reads would never reach a disk.
    const device = run('losetup', '--find', '--show', '--direct-io=on', image);
    undoSteps.push(() => run('losetup', '--detach', device));
    const setting = `/sys/block/${path.basename(device)}/queue/read_ahead_kb`;
    // A loop device keeps the setting for its next user.
    const usual = readFileSync(setting);
    undoSteps.push(() => writeFileSync(setting, usual));
    setAndVerify(setting, readAheadKib);
    run('mount', device, folder);
    undoSteps.push(() => run('umount', '--lazy', folder));
  }

  remove(): void {
    for (const undo of this.undoSteps.splice(0).reverse()) undo();
  }
}

/** The kernel rounds some values, and ignores others. */
function setAndVerify(file: string, value: number): void {
  writeFileSync(file, `${value}`);
  const actual = readFileSync(file, 'utf8').trim();
  if (actual !== `${value}`) throw new Error(`${file} has the value ${actual} instead of ${value}`);
}

function enforcing<T>(what: string, enforce: () => T): T {
  try {
    return enforce();
  } catch (cause) {
    throw new Error(`cannot enforce ${what}, which needs root on Linux: ${(cause as Error).message}`, {
      cause,
    });
  }
}

function run(program: string, ...args: string[]): string {
  return execFileSync(program, args, { encoding: 'utf8', stdio: 'pipe' }).trim();
}
