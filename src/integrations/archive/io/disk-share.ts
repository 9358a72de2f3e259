import { statfsSync, statSync } from 'node:fs';
import { spaceOf } from '../../../common/base/io/disk-space.js';
import { judgeSpace, logBytesMaxOn, type Space } from '../space.js';
import type { TenantFiles } from './tenant-files.js';
import type { TenantFolder } from './tenant-folder.js';

type Measure = (files: TenantFiles) => number;

const allBytes: Measure = files => files.bytes;
const parquetBytes: Measure = files => files.bytes - files.logBytes;

/**
 * Keeps the archive within its share of the disk (space.ts). The largest tenant always gives way, so a tenant with less than
 * an equal share loses nothing, and can still grow.
 */
export class DiskShare {
  readonly logBytesMax: number;
  private readonly dir: string;
  private readonly folders: ReadonlyMap<string, TenantFolder>;
  private readonly isShared: boolean;
  /** The size of the Parquet files when the disk became tight. */
  private frozenBytes: number | undefined;

  constructor(dir: string, storeDir: string | undefined, folders: ReadonlyMap<string, TenantFolder>) {
    this.dir = dir;
    this.folders = folders;
    this.isShared = storeDir !== undefined && statSync(storeDir).dev === statSync(dir).dev;
    this.logBytesMax = logBytesMaxOn(this.disk?.totalBytes ?? 0);
  }

  /** The size of the files that the archive would delete for the stores. */
  get reclaimableBytes(): number {
    return this.isShared ? this.sum(allBytes) : 0;
  }

  /** Deletes the files beyond the share, and returns how much space there is then. */
  makeRoom(): Space {
    const { isShared, disk } = this;
    // The next write reports what is wrong with the directory.
    if (disk === undefined) return 'tight';
    // Some file systems report freed space only later.
    const availableBytes = disk.freeBytes + this.sum(allBytes);
    for (;;) {
      const archiveBytes = this.sum(allBytes);
      const space = judgeSpace({ ...disk, freeBytes: availableBytes - archiveBytes, archiveBytes, isShared });
      const isYielding = space === 'full' && isShared;
      const bytes = this.sum(parquetBytes);
      this.frozenBytes =
        space === 'plenty' || isYielding
          ? undefined
          : (this.frozenBytes ?? Math.max(bytes, this.logBytesMax));
      if (!isYielding && bytes <= (this.frozenBytes ?? bytes)) return space;
      if (!this.largest(isYielding ? allBytes : parquetBytes)?.giveWay()) return space;
    }
  }

  private sum(measure: Measure): number {
    let bytes = 0;
    for (const { files } of this.folders.values()) bytes += measure(files);
    return bytes;
  }

  private largest(measure: Measure): TenantFolder | undefined {
    return [...this.folders.values()].sort((one, other) => measure(other.files) - measure(one.files))[0];
  }

  private get disk(): ReturnType<typeof spaceOf> | undefined {
    try {
      return spaceOf(statfsSync(this.dir));
    } catch {
      return undefined;
    }
  }
}
