import { existsSync, mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { diskOf, findDisk, isOnNetwork } from '../../../../src/storage/kv/io/disk.js';
import { keepReserve, releaseReserve, reserveBytesOf } from '../../../../src/storage/kv/io/disk-reserve.js';
import { lacksProc } from '../../../support/requirements.js';

const MOUNTS = `22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
40 22 0:35 / /srv rw,relatime shared:20 - ext4 /dev/sdb1 rw
41 40 0:36 / /srv/mqtt\\040data rw,relatime shared:21 master:1 - nfs4 nas:/export/mqtt rw,vers=4.2
42 22 0:37 / /srvother rw - tmpfs tmpfs rw
43 22 0:38 / /cloud rw - fuse.sshfs me@host: rw
44 22 0:39 / /image rw - fuse.squashfuse image rw
45 22 0:40 / /srv/usb rw - vfat /dev/sdc1 rw
46 22 0:41 / /srv/usb rw - xfs /dev/sdd1 rw
`;

it('a directory is on the disk that is mounted next above it, the last one of those', () => {
  const at = (path: string) => findDisk(path, MOUNTS);
  expect(at('/home/me')).toEqual({ device: '/dev/sda1', mountPoint: '/', type: 'ext4' });
  expect(at('/srv/a/b')?.device).toBe('/dev/sdb1');
  expect(at('/srvother')?.type).toBe('tmpfs');
  expect(at('/srv/usb/a')?.device).toBe('/dev/sdd1');
  expect(at('/srv/mqtt data/x')).toEqual({
    device: 'nas:/export/mqtt',
    mountPoint: '/srv/mqtt data',
    type: 'nfs4',
  });
});

it('file systems of several machines are told from those of one', () => {
  const isRemote = (path: string) => isOnNetwork(findDisk(path, MOUNTS)!);
  expect(isRemote('/srv/mqtt data/x')).toBe(true);
  expect(isRemote('/cloud')).toBe(true);
  expect(isRemote('/srv/a')).toBe(false);
  expect(isRemote('/image')).toBe(false);
});

it.skipIf(lacksProc())('the disk of a real directory is found, and space is reserved on it', async () => {
  const path = mkdtempSync(join(tmpdir(), 'shoal-disk-'));
  try {
    expect(readFileSync('/proc/self/mounts', 'utf8')).toContain(diskOf(path)!.type);
    await keepReserve(path);
    expect(statSync(join(path, 'reserve')).size).toBe(reserveBytesOf(path));
    releaseReserve(path);
    expect(existsSync(join(path, 'reserve'))).toBe(true);
  } finally {
    rmSync(path, { recursive: true });
  }
});
