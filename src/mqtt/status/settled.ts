import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';

/** The approximate memory of a session's table, and of an entry without its key. */
const TABLE_BYTES = 200;
const ENTRY_BYTES = 60;

/**
 * Remembers the stored status with which each comparison has ended, so that a replay of that status repeats nothing. At its
 * bound, it forgets the older half.
 */
export class SettledStatuses {
  private readonly bytesMax: number;
  private recent = new WeakMap<object, Map<string, number>>();
  private older = new WeakMap<object, Map<string, number>>();
  private recentBytes = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  has(session: object, key: string, status: Publication): boolean {
    return (this.recent.get(session)?.get(key) ?? this.older.get(session)?.get(key)) === digestOf(status);
  }

  set(session: object, key: string, status: Publication): void {
    if (2 * this.recentBytes > this.bytesMax)
      [this.older, this.recent, this.recentBytes] = [this.recent, new WeakMap(), 0];
    const table = this.recent.get(session) ?? new Map<string, number>();
    if (!table.has(key)) this.recentBytes += ENTRY_BYTES + key.length + (table.size === 0 ? TABLE_BYTES : 0);
    this.recent.set(session, table.set(key, digestOf(status)));
  }
}

function digestOf(status: Publication): number {
  return hashOfPayload(status) ^ status.publishedAtMs;
}
