/** The sessions that have been offline for long may together take this part of the queues' share of the disk. */
export const OFFLINE_SHARE = 3 / 4;
/** Their room counts as full when less than this part of it is left. */
const SHORT_SHARE = 1 / 8;

/** The queues' share of one disk, and its use. */
export class DiskRoom {
  /** The part of the share that is unused. */
  readonly capacityBytes: number;
  /** The space of the sessions that have been offline for long, and the most that they may take. */
  readonly offlineBytes: number;
  readonly offlineBytesMax: number;

  /** `queuedBytes` is the space of all queues, and includes `offlineBytes`. */
  constructor(capacityBytes: number, queuedBytes: number, offlineBytes: number) {
    this.capacityBytes = capacityBytes;
    this.offlineBytes = offlineBytes;
    this.offlineBytesMax = Math.floor((capacityBytes + queuedBytes) * OFFLINE_SHARE);
  }

  /** The part of the capacity that those sessions may still take. It is negative if they have too much. */
  get offlineLeftBytes(): number {
    return Math.min(this.capacityBytes, this.offlineBytesMax - this.offlineBytes);
  }

  /** True if those sessions have used up nearly all that they may take. */
  get isOfflinePartFull(): boolean {
    return this.offlineBytes > this.offlineBytesMax * (1 - SHORT_SHARE);
  }
}
