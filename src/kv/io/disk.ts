import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync, realpathSync, rmSync, type StatsFs, statfsSync } from 'node:fs';
import { constants } from 'node:os';
import { join } from 'node:path';
import { writePrivate } from '../../base/io/private-file.js';

/** The file system that holds a directory. */
export interface Disk {
  /** The device as `df` names it, such as /dev/sda1, tmpfs or server:/export. */
  readonly device: string;
  readonly mountPoint: string;
  /** The file system type, such as ext4, xfs or nfs4. */
  readonly type: string;
}

/**
 * Matches file systems that other machines can write to. LMDB relies on memory mapping and kernel locks, which work
 * only within one machine, so such a file system can corrupt a database silently.
 */
const NETWORK =
  /^(nfs\d?|cifs|smb\d?|smbfs|afs|ncpfs|coda|ceph|glusterfs|lustre|beegfs|gpfs|fuse\.(sshfs|glusterfs|ceph.*|s3fs|gcsfuse|rclone|davfs.*|juicefs|mfs))$/;

export function isOnNetwork({ type }: Disk): boolean {
  return NETWORK.test(type);
}

/** Returns the disk of an existing directory, or undefined if the system does not report it. */
export function diskOf(path: string): Disk | undefined {
  try {
    return findDisk(realpathSync(path), readFileSync('/proc/self/mountinfo', 'utf8'));
  } catch {
    return undefined;
  }
}

/**
 * Finds the innermost mount that contains `path`. Later mounts hide earlier ones. `mounts` is mountinfo text (proc(5)).
 */
export function findDisk(path: string, mounts: string): Disk | undefined {
  let found: Disk | undefined;
  for (const line of mounts.split('\n')) {
    const [before, after] = line.split(' - ');
    const mountPoint = unescaped(before?.split(' ')[4] ?? '');
    const [type, device] = after?.split(' ') ?? [];
    if (type === undefined || device === undefined || mountPoint === '') continue;
    const isAbove =
      path === mountPoint || path.startsWith(mountPoint.endsWith('/') ? mountPoint : `${mountPoint}/`);
    if (isAbove && mountPoint.length >= (found?.mountPoint.length ?? 0))
      found = { device: unescaped(device), mountPoint, type };
  }
  return found;
}

/** Decodes the octal escapes of mountinfo, such as `\040` for a space. */
function unescaped(text: string): string {
  return text.replace(/\\([0-7]{3})/g, (_, code: string) => String.fromCharCode(Number.parseInt(code, 8)));
}

/** Names a directory's disk for messages, as in "the disk /dev/sda1 at /srv". */
export function nameOfDisk(path: string): string {
  const disk = diskOf(path);
  return disk === undefined ? 'the disk' : `the disk ${disk.device} at ${disk.mountPoint}`;
}

export interface Space {
  readonly freeBytes: number;
  readonly totalBytes: number;
}

/** The usual size of a block. A file system that reports it has no other. */
const BLOCK_BYTES = 4096;
const blockSizes = new Map<string, number>();

/** Converts the result of `statfs` for a directory into bytes. */
export function spaceOf(path: string, statistics: StatsFs & { readonly frsize?: number }): Space {
  const { bavail, blocks, bsize, frsize } = statistics;
  const blockBytes = frsize || blockBytesOf(path, bsize);
  return { freeBytes: bavail * blockBytes, totalBytes: blocks * blockBytes };
}

/**
 * Linux counts blocks in `frsize`, which older versions of Node.js do not report. `bsize` is the best size for a transfer,
 * and is 256 times as large in a folder that a virtual machine shares with its host.
 */
function blockBytesOf(path: string, bsize: number): number {
  if (bsize <= BLOCK_BYTES || process.platform !== 'linux') return bsize;
  if (!blockSizes.has(path)) {
    const { stdout } = spawnSync('stat', ['-f', '-c', '%S', '--', path], { encoding: 'utf8' });
    blockSizes.set(path, Number(stdout) || bsize);
  }
  return blockSizes.get(path)!;
}

/**
 * Returns the free space of a directory's disk. For a missing directory it returns Infinity, and the databases fail
 * later.
 */
export function freeBytesOf(path: string): number {
  try {
    return spaceOf(path, statfsSync(path)).freeBytes;
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Returns true for an error of `node:fs` that a full disk or a quota has caused. */
export function isOutOfSpace(error: unknown): boolean {
  const { code, errno } = error as NodeJS.ErrnoException;
  return code === 'ENOSPC' || errno === -constants.errno.EDQUOT;
}

const RESERVE_BYTES_MAX = 4 * 1024 * 1024;
const RESERVE_FILE = 'reserve';

/** Returns the space that a store needs to start and to delete data. With less, it accepts no new data. */
export function reserveBytesOf(path: string): number {
  return Math.min(RESERVE_BYTES_MAX, Math.floor(spaceOf(path, statfsSync(path)).totalBytes / 16));
}

/**
 * Creates a file that only reserves space. If other programs fill the disk, the file is deleted, so that the node can
 * still start, answer requests and delete data.
 */
export function keepReserve(path: string): void {
  const file = join(path, RESERVE_FILE);
  try {
    const bytes = reserveBytesOf(path);
    if (existsSync(file) || freeBytesOf(path) < 4 * bytes) return;
    // The bytes are random, so that no file system can compress them.
    writePrivate(file, randomBytes(bytes));
  } catch {
    rmSync(file, { force: true });
  }
}

/** Deletes the reserve file if the disk is almost full. */
export function releaseReserve(path: string): void {
  if (freeBytesOf(path) < reserveBytesOf(path) / 2) rmSync(join(path, RESERVE_FILE), { force: true });
}
