import { entryBytes } from '../../../common/contract/queue-entry.js';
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
  /** The size of the entries. Each counts with the mean size in its queue. */
  bytes = 0;
  private readonly queues = new Map<string, { readonly count: number; readonly meanBytes: number }>();
  /** The sessions that had ended before they were loaded. Their lengths are not stored. */
  private readonly unknown = new Set<string>();
  private sum = 0;

  of(key: Uint8Array): number | undefined {
    return this.queues.get(latin1(key))?.count;
  }

  /** Sets the count of a session that still has entries, so the count is at least 1. */
  set(key: Uint8Array, entries: number, meanBytes: number): void {
    const count = Math.max(1, entries);
    this.delete(key);
    this.queues.set(latin1(key), { count, meanBytes });
    this.sum += count;
    this.bytes += count * meanBytes;
  }

  subtract(key: Uint8Array, deleted: number): void {
    const queue = this.queues.get(latin1(key));
    if (queue !== undefined) this.set(key, queue.count - deleted, queue.meanBytes);
  }

  addUnknown(key: Uint8Array): void {
    this.unknown.add(latin1(key));
  }

  delete(key: Uint8Array): void {
    const name = latin1(key);
    const { count = 0, meanBytes = 0 } = this.queues.get(name) ?? {};
    this.sum -= count;
    this.bytes -= count * meanBytes;
    this.queues.delete(name);
    this.unknown.delete(name);
  }

  /** Returns the sum of all sessions. One that has not been estimated yet counts as 1. */
  total(reader: KvReader): number {
    let left = ESTIMATES_MAX;
    for (const name of this.unknown) {
      if (left-- === 0) break;
      const key = Buffer.from(name, 'latin1');
      this.set(key, ...queuedBeside(key, reader));
    }
    return this.sum + this.unknown.size;
  }

  clear(): void {
    this.queues.clear();
    this.unknown.clear();
    this.sum = this.bytes = 0;
  }
}

/** Estimates an ended session's queue from its first and its last entry. */
function queuedBeside(garbage: Uint8Array, reader: KvReader): [count: number, meanBytes: number] {
  const start = Buffer.concat([KEYS.dataBeside(garbage).start, Uint8Array.of(DATA.QUEUED)]);
  const seqs: number[] = [];
  let meanBytes = 0;
  const visit = (key: Uint8Array, entry: Uint8Array) => {
    seqs.push(readOrdered53(key, start.length));
    meanBytes += entryBytes(entry) / 2;
    return false;
  };
  for (const isReverse of [false, true]) reader.scan(start, prefixEnd(start), visit, isReverse);
  return [seqs.length === 0 ? 0 : seqs[1]! - seqs[0]! + 1, Math.ceil(meanBytes)];
}
