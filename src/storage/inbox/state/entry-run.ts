import type { InsertReader } from '../../../common/contract/inbox-messages.js';

/** Each entry of a run follows its length. */
export const LENGTH_BYTES = 4;

/**
 * The queue entries of adjacent messages, of which none has QoS 0 or a Reference. They lie side by side as blobs, which is
 * also their layout in a line of the journal and in a push, so each of those copies them at once.
 *
 * A run exists only in the memory of one store (journal-memory.ts). It stands for exactly its single entries, and gives
 * them to whoever asks, so replicas need not form or divide runs alike.
 */
export class EntryRun {
  readonly bytes: Buffer;
  /** The memory of `bytes`, which both begin at the same place. */
  readonly buffer: ArrayBufferLike;
  /** The offset of each blob in `bytes`, and then the end of the last. */
  readonly offsets: readonly number[];
  /** No message expires before this time. */
  readonly expiresAtMs: number;

  constructor(bytes: Buffer, buffer: ArrayBufferLike, offsets: readonly number[], expiresAtMs: number) {
    this.bytes = bytes;
    this.buffer = buffer;
    this.offsets = offsets;
    this.expiresAtMs = expiresAtMs;
  }

  get count(): number {
    return this.offsets.length - 1;
  }

  /** Returns the size of the entries in [from, to). */
  sizeOf(from: number, to: number): number {
    return this.offsets[to]! - this.offsets[from]! - (to - from) * LENGTH_BYTES;
  }

  entry(index: number): Uint8Array {
    return new Uint8Array(this.buffer, this.offsets[index]! + LENGTH_BYTES, this.sizeOf(index, index + 1));
  }
}

/** The messages of a batch that can share a run, from its current one on. */
export class RunMessages {
  bytes!: Uint8Array;
  count = 0;
  readonly starts: number[] = [];
  readonly ends: number[] = [];
  /** The sum of their sizes. */
  size = 0;
  largestSize = 0;
  expiresAtMs = 0;

  reset(bytes: Uint8Array): void {
    this.bytes = bytes;
    this.count = this.size = this.largestSize = 0;
    this.expiresAtMs = Number.POSITIVE_INFINITY;
  }

  add({ part, message }: InsertReader): void {
    this.starts[this.count] = part.position;
    this.ends[this.count++] = part.end;
    this.size += part.remaining;
    this.largestSize = Math.max(this.largestSize, part.remaining);
    if (message.expirySeconds < 0) return;
    const atMs = message.expirySeconds === 0 ? 0 : message.publishedAtMs + message.expirySeconds * 1000;
    this.expiresAtMs = Math.min(this.expiresAtMs, atMs);
  }
}
