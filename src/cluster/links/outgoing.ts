import { assert } from '../../common/base/assert.js';
import { BUFFERS } from '../../common/base/buffer-pool.js';
import { viewOf, WordCopy } from '../../common/base/word-copy.js';
import { HEADER_BYTES, KIND, kindAt, lengthAt, writeHeader, writeLength } from './frames.js';

const SLAB_BYTES = 64 * 1024; // @tiny 256 2048
const COPIER = new WordCopy();

interface Slab {
  readonly bytes: Buffer;
  readonly words: DataView;
  /** Place of its first byte in the stream. */
  begin: number;
  used: number;
}

/**
 * The sender's side of one direction of a link. It keeps the encoded frames until the other end acknowledges them. A frame
 * is therefore copied only once, into the memory that the kernel reads, however often it is sent.
 *
 * Positions count the bytes of the stream since the link began.
 */
export class Outgoing {
  /** The other end has received everything before this position. */
  acknowledged = 0;
  /** Everything before this position was written to the current connection. */
  written = 0;
  /** The position at which the next frame is appended. */
  end = 0;
  /** Everything before this position was written to some connection. */
  private reached = 0;
  private readonly slabs: Slab[] = [];
  /** The slab that `written` is in. */
  private writing = 0;
  private frames = 0;
  /** Where the last frame begins. */
  private lastStart = 0;

  /** The number of unacknowledged bytes. */
  get pendingBytes(): number {
    return this.end - this.acknowledged;
  }

  /** Appends a frame that `extend` can bring to `finalLength`. */
  append(
    kind: number,
    frameVersion: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    finalLength = end - start,
  ): void {
    const length = end - start;
    const size = HEADER_BYTES + length;
    let slab = this.slabs[this.slabs.length - 1];
    if (slab === undefined || slab.bytes.length - slab.used < HEADER_BYTES + finalLength)
      slab = this.grow(HEADER_BYTES + finalLength);
    const target = slab.bytes;
    let at = slab.used;
    writeHeader(target, at, length, kind, frameVersion, this.frames++ & 0xffff);
    at += HEADER_BYTES;
    COPIER.copy(bytes, start, end, target, slab.words, at);
    slab.used += size;
    this.lastStart = this.end;
    this.end += size;
  }

  /**
   * Appends to the last frame. Returns false if the slab is full, or if part of the frame has been written and the
   * other end may have it already.
   */
  extend(bytes: Uint8Array, start: number, end: number): boolean {
    const slab = this.slabs[this.slabs.length - 1];
    const { lastStart } = this;
    const length = end - start;
    if (slab === undefined || lastStart < this.reached || slab.bytes.length - slab.used < length)
      return false;
    COPIER.copy(bytes, start, end, slab.bytes, slab.words, slab.used);
    slab.used += length;
    this.end += length;
    writeLength(slab.bytes, lastStart - slab.begin, this.end - lastStart - HEADER_BYTES);
    return true;
  }

  private grow(size: number): Slab {
    const bytes = BUFFERS.take(Math.max(size, SLAB_BYTES));
    const slab = { bytes, words: viewOf(bytes), begin: this.end, used: 0 };
    this.slabs.push(slab);
    return slab;
  }

  /** Returns the next bytes to write. The pending frames form one piece unless they span several slabs. */
  nextWrite(): Buffer | undefined {
    while (this.written < this.end) {
      const slab = this.slabs[this.writing]!;
      const from = this.written - slab.begin;
      if (from === slab.used) {
        this.writing++;
        continue;
      }
      this.written += slab.used - from;
      if (this.written > this.reached) this.reached = this.written;
      return slab.bytes.subarray(from, slab.used);
    }
    return undefined;
  }

  /**
   * Releases the bytes before `taken`. Returns false if that position was never written. Bytes that the current
   * connection still has to resend are kept until it has done so.
   */
  acknowledge(taken: number): boolean {
    if (taken > this.reached) return false;
    const position = Math.min(taken, this.written);
    if (position <= this.acknowledged) return true;
    this.acknowledged = position;
    const { slabs } = this;
    let done = 0;
    while (done < slabs.length - 1 && slabs[done]!.begin + slabs[done]!.used <= position) done++;
    if (done > 0) {
      for (let i = 0; i < done; i++) BUFFERS.give(slabs[i]!.bytes);
      slabs.splice(0, done);
      this.writing = Math.max(0, this.writing - done);
    }
    if (position === this.end) {
      // The slab can be reused: the other end has its bytes, so the kernel has finished reading them.
      const last = slabs[0]!;
      last.begin = position;
      last.used = 0;
      if (last.bytes.length > SLAB_BYTES) this.releaseIfIdle();
    }
    return true;
  }

  /** Returns whether a new connection can resume the stream at `position`. */
  has(position: number): boolean {
    return position >= this.acknowledged && position <= this.reached;
  }

  /** A new connection, whose other end has taken all up to `position`: what follows is written again. */
  rewind(position: number): void {
    assert(this.has(position), 'what is sent again is still here');
    this.written = this.reached;
    this.acknowledge(position);
    this.written = position;
    this.writing = 0;
  }

  /** Returns the slab of an idle stream to the pool. */
  releaseIfIdle(): void {
    const [only] = this.slabs;
    if (only === undefined || this.acknowledged !== this.end) return;
    BUFFERS.give(only.bytes);
    this.slabs.length = this.writing = 0;
  }

  /** Calls `visit` with the body of each of the user's frames that is not acknowledged. */
  forEachPending(visit: (bytes: Buffer, start: number, end: number) => void): void {
    for (const { bytes, begin, used } of this.slabs)
      for (let at = 0; at < used;) {
        const end = at + HEADER_BYTES + lengthAt(bytes, at);
        if (begin + end > this.acknowledged && kindAt(bytes, at) === KIND.DATA)
          visit(bytes, at + HEADER_BYTES, end);
        at = end;
      }
  }

  /** Discards all pending frames. */
  close(): void {
    for (const { bytes } of this.slabs) BUFFERS.give(bytes);
    this.slabs.length = this.writing = 0;
    this.acknowledged = this.written = this.reached = this.end;
  }
}
