import { ReceiveMemory } from '../../transport/receive-memory.js';
import { WriteBuffers } from '../../transport/write-buffers.js';
import { type Extent, Piece } from './extent.js';
import { IdPatches } from './id-patches.js';
import { WriteParts } from './write-parts.js';

/** Connections share bytes from this length on. A reference to fewer would cost about as much as their copy. */
export const SHARED_BYTES_MIN = 512; // @tiny 32 128
/** An extent of this length is worth the rest of its buffer, however large that is. */
const LARGE_BYTES = 128 * 1024; // @tiny 512 2048
const ENCODED_BYTES_MIN = 128 * 1024; // @tiny 64 1024
const ENCODED_BYTES_MAX = 4 * 1024 * 1024; // @tiny 1024 8192

/** The memory that a thread reuses for the output of each turn. It also makes extents last that cannot be written yet. */
export class OutputMemory {
  readonly received = new ReceiveMemory();
  readonly patches = new IdPatches();
  readonly buffers = new WriteBuffers();
  readonly parts = new WriteParts();
  /** Holds small packets, and the headers of large ones. No transport ever gets a view of it. */
  encoded: Buffer = Buffer.allocUnsafeSlow(ENCODED_BYTES_MIN);
  /** Changes whenever `encoded` may be overwritten. An offset is valid only for the same page, which is never 0. */
  page = 1;
  /** The bytes that were copied for backlogs, since the start. */
  keptBytes = 0;
  private encodedBytes = 0;
  /** The copies of this page's extents, by buffer and start. Different paths often contain equal extents. */
  private readonly copies = new Map<Buffer, Map<number, Piece>>();

  /** Allocates `length` bytes in `encoded`. Returns their offset, or -1 if they do not fit. */
  reserve(length: number): number {
    const at = this.encodedBytes;
    if (at + length > this.encoded.length) return -1;
    this.encodedBytes += length;
    return at;
  }

  /** Enlarges `encoded`, which must be empty, after `length` bytes did not fit. */
  grow(length: number): void {
    const wanted = Math.max(length, Math.min(this.encoded.length * 2, ENCODED_BYTES_MAX));
    if (wanted !== this.encoded.length) this.encoded = Buffer.allocUnsafeSlow(wanted);
  }

  /** Returns the lasting form of an extent if it needs no copy, which is so for a message in a buffer of its own. */
  refer(extent: Extent): Piece | null {
    const { buffer, start, end, kept } = extent;
    const length = end - start;
    if (kept !== null || length < SHARED_BYTES_MIN || buffer === this.encoded) return kept;
    if (buffer === this.received.bytes) return null;
    if (length < LARGE_BYTES && length * 2 < buffer.buffer.byteLength) return null;
    return this.received.contains(buffer) ? null : (extent.kept = Piece.holding(buffer, start, end));
  }

  /** Returns a copy of an extent, which all backlogs share. */
  copy(extent: Extent): Piece {
    const { buffer, start, end } = extent;
    let byStart = this.copies.get(buffer);
    if (byStart === undefined) this.copies.set(buffer, (byStart = new Map()));
    let piece = byStart.get(start);
    if (piece?.end !== end - start) {
      byStart.set(start, (piece = Piece.holding(this.allocate(end - start))));
      buffer.copy(piece.buffer, 0, start, end);
    }
    return (extent.kept = piece);
  }

  /** Returns lasting memory for a backlog. */
  allocate(length: number): Buffer {
    this.keptBytes += length;
    return Buffer.allocUnsafeSlow(length);
  }

  /** Frees the encoded packets and the patches. All output must have been written, or kept by a backlog. */
  nextPage(): void {
    this.page++;
    this.encodedBytes = 0;
    this.patches.clear();
    if (this.copies.size > 0) this.copies.clear();
  }
}
