import { OFFLINE_SHARE } from './disk-room.js';

/** A tenant's `quotas.queuedBytesMax`, which is undefined once it has been removed. */
export type QueueQuota = readonly [tenant: string, bytes: number | undefined];

/** A grant names at most this many tenants, those with the least room first. */
const TENANTS_MAX = 256;

/**
 * Shares a tenant's quota of queued bytes like the disk (disk-room.ts), so that abandoned sessions cannot take all of it.
 * A store counts only the sessions in its own replicas. The whole quota holds in any case (tenants/queue-quota.ts).
 */
export class OfflineQuotas {
  private readonly quotas = new Map<string, number>();
  /** The bytes of the sessions that have been offline for long, for the tenants that have a quota. */
  private readonly offlineBytes = new Map<string, number>();

  apply(changes: readonly QueueQuota[]): void {
    for (const [tenant, bytes] of changes) {
      if (bytes === undefined) this.quotas.delete(tenant);
      else this.quotas.set(tenant, bytes);
      this.offlineBytes.delete(tenant);
    }
  }

  /** Begins a new measurement. */
  clear(): void {
    this.offlineBytes.clear();
  }

  add(tenant: string, bytes: number): void {
    if (bytes > 0 && this.quotas.has(tenant))
      this.offlineBytes.set(tenant, (this.offlineBytes.get(tenant) ?? 0) + bytes);
  }

  /** Returns the bytes that a tenant's sessions which have been offline for long may take together. */
  bytesMaxOf(tenant: string): number {
    return Math.floor((this.quotas.get(tenant) ?? Number.POSITIVE_INFINITY) * OFFLINE_SHARE);
  }

  leftBytesOf(tenant: string): number {
    return Math.max(0, this.bytesMaxOf(tenant) - (this.offlineBytes.get(tenant) ?? 0));
  }

  /** Returns the room of those of the tenants in which it may soon stop a queue. */
  tightAmong(tenants: ReadonlyMap<string, unknown>): Map<string, number> {
    const tight: [tenant: string, leftBytes: number][] = [];
    for (const [tenant, bytes] of this.offlineBytes)
      if (tenants.has(tenant) && this.leftBytesOf(tenant) < 4 * bytes)
        tight.push([tenant, this.leftBytesOf(tenant)]);
    return new Map(tight.sort(([, one], [, other]) => one - other).slice(0, TENANTS_MAX));
  }
}
