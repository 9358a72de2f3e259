import { readdirSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { announcedUrl } from '../../../admin/api/io/token.js';
import { ShoalError } from '../../../common/base/errors.js';
import { diskOf, freeBytesOf } from '../../../storage/kv/io/disk.js';
import { reserveBytesOf } from '../../../storage/kv/io/disk-reserve.js';
import type { Room } from './backup-file.js';

/** A backlog stops growing when the free space falls to 1.25 times the queues (inbox/backlog/capacity-grants.ts). */
const FREE_BYTES_PER_QUEUED = 1.25;
const MEASURE_EACH_MS = 1_000;

/** The free space that a node needs. */
interface Demand {
  /** With less, no queue can grow beyond its limits. */
  readonly growthBytes: number;
  /** With less, messages are lost now. Queues within their limits need only the node's reserve. */
  readonly neededBytes: number;
}

/** A disk that has both a backup and the node's data. The backup must leave the free space that the queues need. */
export class SharedDisk implements Room {
  private readonly file: string;
  private readonly dataDir: string;
  private readonly port: AdminPort;
  private demand: Demand = { growthBytes: 0, neededBytes: 0 };
  private measuredMs = Number.NEGATIVE_INFINITY;

  private constructor(file: string, dataDir: string, port: AdminPort) {
    this.file = file;
    this.dataDir = dataDir;
    this.port = port;
  }

  /** Returns undefined if the file is on another disk, or no node uses that directory. */
  static of(file: string, dataDir: string, port: AdminPort): SharedDisk | undefined {
    const isShared = announcedUrl(dataDir) !== undefined && shareSpace(dirname(file), dataDir);
    return isShared ? new SharedDisk(file, dataDir, port) : undefined;
  }

  /** Returns the free space beyond what the present queues need in order to grow. It is negative if they lack some. */
  async spareBytes(): Promise<number> {
    return freeBytesOf(this.dataDir) - (await this.measure()).growthBytes;
  }

  /** @throws ShoalError SHOAL_STORAGE_FULL if the node would drop or refuse messages without this much space. */
  async require(bytes: number): Promise<void> {
    const { neededBytes } = await this.measure();
    if (freeBytesOf(this.dataDir) - bytes >= neededBytes) return;
    const needed = `${Math.ceil(neededBytes / 2 ** 20)} MiB`;
    throw new ShoalError(
      'SHOAL_STORAGE_FULL',
      `not enough disk space for ${this.file}: the node on the same disk needs ${needed} free for its messages`,
      { remedy: 'Write backups to another disk, or move older ones away.' },
    );
  }

  private async measure(): Promise<Demand> {
    if (performance.now() - this.measuredMs < MEASURE_EACH_MS) return this.demand;
    const {
      queuedDiskBytes = 0,
      hasBacklogs = true,
      reservedDiskBytes = 0,
    } = await call(this.port, 'GET /api/v1/backups');
    // A node of a large cluster has only a part of the queues, and stores a message for many sessions once.
    const queuedBytes = Math.min(queuedDiskBytes, bytesIn(this.dataDir));
    const reserveBytes = 2 * reserveBytesOf(this.dataDir);
    // The stores count their unused reserves as room for the queues.
    const growthBytes = Math.max(0, FREE_BYTES_PER_QUEUED * queuedBytes - reservedDiskBytes) + reserveBytes;
    this.demand = { growthBytes, neededBytes: hasBacklogs ? growthBytes : reserveBytes };
    this.measuredMs = performance.now();
    return this.demand;
  }
}

function shareSpace(one: string, other: string): boolean {
  try {
    const pool = poolOf(one);
    return statSync(one).dev === statSync(other).dev || (pool !== undefined && pool === poolOf(other));
  } catch {
    return false;
  }
}

/** The subvolumes of btrfs and the datasets of ZFS have device numbers of their own, but share their free space. */
function poolOf(path: string): string | undefined {
  const disk = diskOf(path);
  if (disk?.type === 'zfs') return disk.device.split('/')[0];
  return disk?.type === 'btrfs' ? disk.device : undefined;
}

/** Returns the size of the files in a folder and below it, or Infinity if this user cannot list them all. */
function bytesIn(folder: string): number {
  try {
    return readdirSync(folder, { withFileTypes: true })
      .filter(({ name }) => name !== 'lost+found')
      .reduce((sum, entry) => {
        const path = join(folder, entry.name);
        return (
          sum + (entry.isDirectory() ? bytesIn(path) : (statSync(path, { throwIfNoEntry: false })?.size ?? 0))
        );
      }, 0);
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}
