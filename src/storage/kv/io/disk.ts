import { readFileSync, realpathSync, statfsSync } from 'node:fs';
import { spaceOf } from '../../../common/base/io/disk-space.js';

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
