import type { KvReader } from '../../kv/engine/engine.js';
import { latin1, prefixEnd, readOrdered53 } from '../../kv/keys.js';
import { DATA, InboxKeys } from '../format/keys.js';

/** One call of `total` estimates at most this many queues. */
const ESTIMATES_MAX = 1024; // @tiny 1 2
const KEYS = new InboxKeys();

/**
 * Estimates how many entries of each ended session are still stored, by the key of its `g` entry (garbage.ts). No
 * command reads these numbers, because replicas differ in them.
 */
export class UndeletedEntries {
  private readonly counts = new Map<string, number>();
  /** The sessions that had ended before they were loaded. Their lengths are not stored. */
  private readonly unknown = new Set<string>();
  private sum = 0;

  of(key: Uint8Array): number | undefined {
    return this.counts.get(latin1(key));
  }

  /** Sets the count of a session that still has entries, so the count is at least 1. */
  set(key: Uint8Array, count: number): void {
    this.delete(key);
    this.counts.set(latin1(key), Math.max(1, count));
    this.sum += Math.max(1, count);
  }

  subtract(key: Uint8Array, deleted: number): void {
    const count = this.of(key);
    if (count !== undefined) this.set(key, count - deleted);
  }

  addUnknown(key: Uint8Array): void {
    this.unknown.add(latin1(key));
  }

  delete(key: Uint8Array): void {
    const name = latin1(key);
    this.sum -= this.counts.get(name) ?? 0;
    this.counts.delete(name);
    this.unknown.delete(name);
  }

  /** Returns the sum of all sessions. One that has not been estimated yet counts as 1. */
  total(reader: KvReader): number {
    let left = ESTIMATES_MAX;
    for (const name of this.unknown) {
      if (left-- === 0) break;
      const key = Buffer.from(name, 'latin1');
      this.set(key, queuedBeside(key, reader));
    }
    return this.sum + this.unknown.size;
  }

  clear(): void {
    this.counts.clear();
    this.unknown.clear();
    this.sum = 0;
  }
}

/** Estimates the length of an ended session's queue from its first and its last sequence number. */
function queuedBeside(garbage: Uint8Array, reader: KvReader): number {
  const start = Buffer.concat([KEYS.dataBeside(garbage).start, Uint8Array.of(DATA.QUEUED)]);
  const seqs: number[] = [];
  for (const isReverse of [false, true])
    reader.scan(start, prefixEnd(start), key => seqs.push(readOrdered53(key, start.length)) === 0, isReverse);
  return seqs.length === 0 ? 0 : seqs[1]! - seqs[0]! + 1;
}
