import { z } from 'zod';
import type { Data } from '../../../common/base/data.js';
import { batchesOf } from '../batches.js';

/** Each change has the key of a device, and the time since which it is silent, or null if it is no longer overdue. */
export const reportedChanges = z.array(z.tuple([z.string(), z.number().nullable()]).readonly()).readonly();
export type ReportedChanges = Data<typeof reportedChanges>;

const OVERHEAD_BYTES = 64;
const BATCH_BYTES = 128 * 1024;

/** Splits changes into batches that each fit into a request. There is at least one. */
export function batchesOfChanges(changes: ReportedChanges): ReportedChanges[] {
  return changes.length === 0
    ? [[]]
    : [...batchesOf(changes, ([key]) => key.length + OVERHEAD_BYTES, BATCH_BYTES)];
}

/** A node's copy of the devices that were reported as overdue, and have not returned (ops/overdue/watch.ts). */
export class ReportedDevices {
  readonly sinceMs = new Map<string, number>();
  /** The cluster time of the last change. It is 0 while the copy is incomplete. */
  version = 0;
  private readonly bytesMax: number;
  private bytes = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  /** True if no further device may be reported. */
  get isFull(): boolean {
    return this.bytes >= this.bytesMax;
  }

  apply(changes: ReportedChanges, version: number): void {
    for (const [key, sinceMs] of changes) {
      if (this.sinceMs.delete(key)) this.bytes -= key.length + OVERHEAD_BYTES;
      if (sinceMs === null) continue;
      this.sinceMs.set(key, sinceMs);
      this.bytes += key.length + OVERHEAD_BYTES;
    }
    this.version = version;
  }

  /** Keeps the version, because every node applies the deletion by itself. */
  forget(prefix: string, untilMs: number): void {
    for (const [key, sinceMs] of this.sinceMs)
      if (key.startsWith(prefix) && sinceMs <= untilMs) this.apply([[key, null]], this.version);
  }

  clear(): void {
    this.sinceMs.clear();
    this.version = this.bytes = 0;
  }
}
