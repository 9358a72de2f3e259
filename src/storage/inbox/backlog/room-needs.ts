import type { Shortage } from '../../../common/contract/shortages.js';
import type { DiskRoom } from './disk-room.js';

/** Freeing this part of the offline sessions' room is enough for any queue that is still within its bound. */
const HELPFUL_SHARE = 1 / 16;
/** The disk is full when its free space is less than this part of what the offline sessions hold. */
const FREE_SHARE_MIN = 1 / 8;
/** Less than this does not relieve any disk. */
const DISK_BYTES_MIN = 4 * 1024 * 1024;

/** Collects the room that queues are about to lack: on the disk, and in the offline sessions' part of each tenant's quota. */
export class RoomNeeds {
  /** The need that is easiest to meet, so that a hopeless one hides no other. The disk has no tenant. */
  private readonly byTenant = new Map<string | undefined, Shortage>();

  /** A queue will soon need `neededBytes`, and has `leftBytes`. Offline sessions may take `roomBytes` together. */
  note(tenant: string | undefined, neededBytes: number, leftBytes: number, roomBytes: number): void {
    if (leftBytes >= neededBytes) return;
    const [kind, bytesMin] =
      tenant === undefined ? (['disk', DISK_BYTES_MIN] as const) : (['queuedBytes', 1] as const);
    const helpfulBytes = roomBytes * HELPFUL_SHARE;
    const excessBytes = Math.max(0, -leftBytes);
    const amountMin = Math.max(bytesMin, excessBytes + Math.min(neededBytes, helpfulBytes));
    const amount = Math.max(bytesMin, excessBytes + neededBytes + helpfulBytes);
    if (amountMin < (this.byTenant.get(tenant)?.amountMin ?? Number.POSITIVE_INFINITY))
      this.byTenant.set(tenant, { kind, tenant, amount, amountMin });
  }

  /** Guaranteed sizes can fill the disk although no queue grows. */
  take({ offlineBytes, offlineBytesMax }: DiskRoom, freeBytes: number): Shortage[] {
    if (freeBytes < offlineBytes * FREE_SHARE_MIN)
      this.note(undefined, offlineBytesMax * HELPFUL_SHARE, 0, offlineBytesMax);
    const shortages = [...this.byTenant.values()];
    this.byTenant.clear();
    return shortages;
  }
}
