import { FLAG_RETAIN } from '../../common/contract/message.js';
import { withDueTime } from '../../common/contract/will.js';
import type { WillQuota } from './will-quota.js';

export interface DeferredWill {
  readonly message: string;
  /** The time at which the will's client connected. */
  readonly sinceMs: number;
  readonly dueMs: number;
}

export function isRetained(message: string): boolean {
  return (message.charCodeAt(0) & FLAG_RETAIN) !== 0;
}

/** Returns for how long a stop defers a will. A retained will does not wait, so that no device stays "online". */
export function waitAtStopMs(message: string, unretainedMs: number): number {
  return isRetained(message) ? 0 : unretainedMs;
}

/** Returns a will with the cluster time at which its connection has ended, or may have ended `uncertaintyMs` later. */
export function dueSince(message: string, endedMs: number, uncertaintyMs = 0): string {
  try {
    return Buffer.from(withDueTime(Buffer.from(message, 'latin1'), endedMs, uncertaintyMs)).toString(
      'latin1',
    );
  } catch {
    // Bytes from another host must not stop the main thread, which otherwise only passes them on.
    return message;
  }
}

/** The due wills are searched for at this interval. */
const SEARCH_MS = 500;

/**
 * Keeps the wills of clean sessions that a stop or a drain has disconnected, until their clients have had time to return.
 * A will is kept by its client id's registrar, which hears of each new connection. It therefore moves when the view
 * changes, and when its host stops.
 */
export class DeferredWills {
  private readonly wills = new Map<string, DeferredWill>();
  private readonly quota: WillQuota;
  /** The wills that may belong on another host. */
  private readonly unplaced = new Set<string>();
  private searchAtMs = 0;
  private unsearched: Iterator<[string, DeferredWill]> | undefined;

  constructor(quota: WillQuota) {
    this.quota = quota;
  }

  get size(): number {
    return this.wills.size;
  }

  get all(): ReadonlyMap<string, DeferredWill> {
    return this.wills;
  }

  get hasUnplaced(): boolean {
    return this.unplaced.size > 0;
  }

  /** Keeps a will, unless a younger connection has left one. */
  keep(key: string, will: DeferredWill, isPlaced: boolean): void {
    this.onConnected(key, will.sinceMs);
    if (this.wills.has(key) || !this.quota.reserve(key, will.message)) return;
    this.wills.set(key, will);
    if (!isPlaced) this.unplaced.add(key);
  }

  /** Drops the will of a client that has returned. */
  onConnected(key: string, sinceMs: number): void {
    const will = this.wills.size === 0 ? undefined : this.wills.get(key);
    if (will !== undefined && will.sinceMs < sinceMs) this.drop(key, will);
  }

  private drop(key: string, { message }: DeferredWill): void {
    this.wills.delete(key);
    this.unplaced.delete(key);
    this.quota.release(key, message);
  }

  recheckAll(): void {
    for (const key of this.wills.keys()) this.unplaced.add(key);
  }

  /** Checks the places of up to `count` wills. `handOver` returns true if it has sent a will to another host. */
  place(count: number, handOver: (key: string, will: DeferredWill) => boolean): void {
    let left = count;
    for (const key of this.unplaced) {
      if (left-- === 0) return;
      const will = this.wills.get(key)!;
      this.unplaced.delete(key);
      if (handOver(key, will)) this.drop(key, will);
    }
  }

  /** Passes up to `count` due wills to `publish`. If more are due, the next call goes on at once. */
  takeDue(nowMs: number, count: number, publish: (key: string, message: string) => void): void {
    if (nowMs < this.searchAtMs) return;
    this.unsearched ??= this.wills.entries();
    for (let left = count; left > 0;) {
      const { done, value } = this.unsearched.next();
      if (done === true) {
        this.unsearched = undefined;
        this.searchAtMs = nowMs + SEARCH_MS;
        return;
      }
      const [key, will] = value;
      if (will.dueMs > nowMs) continue;
      left--;
      this.drop(key, will);
      publish(key, will.message);
    }
  }
}
