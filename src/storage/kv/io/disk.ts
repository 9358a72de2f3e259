import { randomBytes } from 'node:crypto';
import {
  closeSync,
  openSync,
  readFileSync,
  readSync,
  realpathSync,
  rmSync,
  statfsSync,
  statSync,
} from 'node:fs';
import { join } from 'node:path';
import { ShoalError } from '../../../common/base/errors.js';
import { spaceOf } from '../../../common/base/io/disk-space.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import { isOutOfSpace, isSystemError } from '../../../common/base/io/system-error.js';

const BLOCK_BYTES = 4096;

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

/** Matches file systems that need free space even to overwrite a block. */
const COPY_ON_WRITE = /^(btrfs|zfs|bcachefs|nilfs2)$/;

export function copiesOnWrite(path: string): boolean {
  return COPY_ON_WRITE.test(diskOf(path)?.type ?? '');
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

/**
 * Returns the free space of a directory's disk. For a missing directory it returns Infinity, and the databases fail
 * later.
 */
export function freeBytesOf(path: string): number {
  try {
    return spaceOf(statfsSync(path)).freeBytes;
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Classifies a failed operation on a file. Such a failure says nothing about the stored data, so it is never damage. */
export function diskError(what: string, cause: unknown): ShoalError {
  if (cause instanceof ShoalError) return cause;
  const message = `${what}: ${String(cause)}`;
  if (isOutOfSpace(cause)) return new ShoalError('SHOAL_STORAGE_FULL', message, { cause });
  if (isSystemError(cause, 'EMFILE', 'ENFILE')) {
    const remedy = 'Raise the limit of open files (ulimit -n, LimitNOFILE=).';
    return new ShoalError('SHOAL_DATA_DIR_UNUSABLE', message, { cause, remedy });
  }
  const isRefused = isSystemError(cause, 'EACCES', 'EPERM', 'ENOENT', 'ENOTDIR', 'EISDIR');
  return new ShoalError(isRefused ? 'SHOAL_DATA_DIR_UNUSABLE' : 'SHOAL_STORAGE_IO', message, { cause });
}

/** Throws if the system cannot tell. `existsSync` would then answer false, and intact data would be reported as lost. */
export function isPresent(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) !== undefined;
  } catch (cause) {
    throw diskError(`cannot look for ${path}`, cause);
  }
}

/** Returns the content of a file, or undefined if there is no such file. */
export function readIfPresent(path: string): Buffer | undefined {
  try {
    return readFileSync(path);
  } catch (cause) {
    if (isSystemError(cause, 'ENOENT', 'ENOTDIR')) return undefined;
    throw diskError(`cannot read ${path}`, cause);
  }
}

/** Like {@link readIfPresent}, but the blocks that the disk cannot read are filled with zeros, and `failed` is told once. */
export function readIntactBlocks(path: string, failed: (what: string) => void): Buffer | undefined {
  try {
    return readIfPresent(path);
  } catch (error) {
    if (!isSystemError((error as Error).cause, 'EIO')) throw error;
  }
  const content = Buffer.alloc(statSync(path).size);
  const fd = openSync(path, 'r');
  let lostBytes = 0;
  for (let at = 0; at < content.length; at += BLOCK_BYTES) {
    const block = content.subarray(at, at + BLOCK_BYTES);
    try {
      readSync(fd, block, 0, block.length, at);
    } catch {
      lostBytes += block.length;
    }
  }
  closeSync(fd);
  if (lostBytes > 0) failed(`the disk cannot read ${lostBytes} of its bytes`);
  return content;
}

const RESERVE_BYTES_MAX = 4 * 1024 * 1024;
const RESERVE_FILE = 'reserve';

/** Returns the space that a store needs to start and to delete data. With less, it accepts no new data. */
export function reserveBytesOf(path: string): number {
  return Math.min(RESERVE_BYTES_MAX, Math.floor(spaceOf(statfsSync(path)).totalBytes / 16));
}

/**
 * Creates a file that only reserves space. If other programs fill the disk, the file is deleted, so that the node can
 * still start, answer requests and delete data.
 */
export async function keepReserve(path: string): Promise<void> {
  const file = join(path, RESERVE_FILE);
  try {
    const bytes = reserveBytesOf(path);
    // A power cut may have emptied the file of an earlier release.
    if (statSync(file, { throwIfNoEntry: false })?.size || freeBytesOf(path) < 4 * bytes) return;
    // The bytes are random, so that no file system can compress them.
    await writeDurably(file, randomBytes(bytes));
  } catch {
    // The node works without a reserve.
  }
}

/** Deletes the reserve file if the disk is almost full. */
export function releaseReserve(path: string): void {
  if (freeBytesOf(path) < reserveBytesOf(path) / 2) rmSync(join(path, RESERVE_FILE), { force: true });
}
