import { BUFFERS } from '../../../common/base/buffer-pool.js';
import { copyAll } from '../../../common/base/word-copy.js';

/** Keeps views of entries from one turn to the next. */
export interface EntryHolder {
  /** Adds the buffer of each such view to `used`. */
  listBuffers(used: Set<ArrayBufferLike>): void;
}

/** So many bytes of new entries make a sweep due, however many entries are held. */
const SWEEP_BYTES = 1024 * 1024; // @tiny 1 8192

/**
 * Owns the memory of a store's Raft entries, as far as they hold the batches of proposal queues. It comes from the thread's pool,
 * and returns there when a sweep between turns finds it in no holder. A coprocessor is no holder, so it must copy what it keeps.
 */
export class EntryMemory {
  /** The holders besides the replicas. */
  readonly holders: EntryHolder[] = [];
  private taken: Buffer[] = [];
  /** The number and the size of the buffers that were taken since the last sweep. */
  private newCount = 0;
  private newBytes = 0;
  /** The number of the holders and buffers that the last sweep has seen. */
  private sweepCost = 0;

  /** Returns a copy of `bytes` behind `headroom` arbitrary bytes. It is valid until the end of the turn, and while a holder lists it. */
  copyOf(bytes: Uint8Array, headroom = 0): Buffer {
    const length = headroom + bytes.length;
    const buffer = BUFFERS.take(length);
    this.taken.push(buffer);
    this.newCount++;
    this.newBytes += buffer.length;
    copyAll(bytes, buffer, headroom);
    return buffer.subarray(0, length);
  }

  /** True if the new entries are worth the cost of a sweep. */
  get isSweepDue(): boolean {
    return this.newCount > this.sweepCost || this.newBytes >= SWEEP_BYTES;
  }

  sweep(replicas: Iterable<EntryHolder>): void {
    if (this.taken.length === 0) return;
    const holders = [...replicas, ...this.holders];
    const used = new Set<ArrayBufferLike>();
    for (const holder of holders) holder.listBuffers(used);
    for (const buffer of this.taken.splice(0))
      if (used.has(buffer.buffer)) this.taken.push(buffer);
      else BUFFERS.give(buffer);
    this.newCount = this.newBytes = 0;
    this.sweepCost = holders.length + used.size;
  }
}
