import { LRUCache } from 'lru-cache';
import { latin1 } from '../kv/keys.js';

const BYTES_MAX = 4 * 1024 * 1024;
/** The approximate memory of a note without its key. */
const NOTE_BYTES = 120;

interface Note {
  readonly dueMs: number;
  readonly decidedMs: number;
}

/**
 * Remembers the late wills on which a store has decided, where no setter (setter.ts) records that: the topic has kept a
 * message that is no status, or has been cleared.
 *
 * The next status of such a topic can outdate the will although it was published before it. A subscriber that has got the
 * will last needs that status again, and its thread waits until the store shows the will's time (mqtt/status/checks.ts).
 *
 * Only lookups read these notes, so replicas stay deterministic. At the bound, the oldest are forgotten.
 */
export class LateWills {
  private readonly notes = new LRUCache<string, Note>({
    maxSize: BYTES_MAX,
    sizeCalculation: (_, name) => NOTE_BYTES + name.length,
  });

  /** Notes that a topic without a setter has decided on messages up to `decidedMs`, of which none was due after `dueMs`. */
  note(key: Uint8Array, dueMs: number, decidedMs: number): void {
    if (decidedMs <= dueMs) return;
    const name = latin1(key);
    const last = this.notes.get(name);
    this.notes.set(name, {
      dueMs: Math.max(dueMs, last?.dueMs ?? 0),
      decidedMs: Math.max(decidedMs, last?.decidedMs ?? 0),
    });
  }

  /** Returns the time of the noted wills if a status that was due at `dueMs` outdates them, and otherwise 0. */
  decidedMsFor(key: Uint8Array, dueMs: number): number {
    const note = this.notes.size === 0 ? undefined : this.notes.peek(latin1(key));
    return note !== undefined && note.dueMs <= dueMs ? note.decidedMs : 0;
  }
}
