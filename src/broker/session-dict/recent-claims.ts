import { LRUCache } from 'lru-cache';
import { isNewer } from '../../common/contract/fence.js';

const BYTES_MAX = 8 * 1024 * 1024;
/** The approximate memory of an entry without its key. */
const ENTRY_BYTES = 160;
/** Claims are noted for this long after another host was last missed. */
const NOTED_MS = 24 * 3_600_000;

/** The cluster times of the latest CONNECT with a client id, and of the one before it. */
interface Claims {
  readonly connectedMs: number;
  readonly earlierMs: number;
}

/**
 * Remembers the claims that this host has granted since another host was missed. That host may only be paused, and may still
 * have unread input of older connections, even when the newer ones have ended (mqtt/server/pause-checks.ts).
 * At the bound, those that were used longest ago are forgotten.
 */
export class RecentClaims {
  private readonly byKey = new LRUCache<string, Claims>({
    maxSize: BYTES_MAX,
    sizeCalculation: (_, key) => ENTRY_BYTES + key.length,
  });
  private notesUntilMs = Number.NEGATIVE_INFINITY;

  /** Call it when a host has failed, or a claim has stopped waiting. */
  onMissed(nowMs: number): void {
    this.notesUntilMs = nowMs + NOTED_MS;
  }

  onGranted(key: string, connectedMs: number, nowMs: number): void {
    if (nowMs < this.notesUntilMs) this.byKey.set(key, { connectedMs, earlierMs: this.latestMs(key) });
  }

  /** Takes back a claim whose client was then refused, because the stored session belongs to another user. */
  onRefused(key: string, connectedMs: number): void {
    const claims = this.byKey.get(key);
    if (claims?.connectedMs === connectedMs)
      this.byKey.set(key, { connectedMs: claims.earlierMs, earlierMs: 0 });
  }

  private latestMs(key: string): number {
    return this.byKey.get(key)?.connectedMs ?? 0;
  }

  /** Returns whether a client id has had a newer connection than that of a cluster time. */
  hasNewer(key: string, connectedMs: number): boolean {
    return isNewer(this.latestMs(key), connectedMs);
  }
}
