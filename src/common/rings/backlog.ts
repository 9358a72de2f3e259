import { assert } from '../base/assert.js';
import { BUFFERS } from '../base/buffer-pool.js';
import { Fifo } from '../base/fifo.js';

const CHUNK_BYTES = 64 * 1024; // @tiny 128 1024
const LENGTH_BYTES = 4;

/** Frames one after another, each with a 32-bit length before it. */
interface Chunk {
  readonly bytes: Buffer;
  /** Where the next frame is written. */
  end: number;
}

/**
 * A FIFO queue of copied frames that wait for space in a ring. They are stored in chunks of 64 KiB, so small frames need no
 * object each. A larger frame has its own chunk. A chunk returns to the pool with its last frame.
 */
export class Backlog {
  private readonly chunks = new Fifo<Chunk>();
  private at = 0;
  /** Number of frames that wait. */
  frames = 0;
  /** Their bytes, with 4 of bookkeeping for each frame. */
  depthBytes = 0;

  append(source: Uint8Array, start: number, end: number): void {
    const need = end - start + LENGTH_BYTES;
    let chunk = this.chunks.at(this.chunks.length - 1);
    if (chunk === undefined || chunk.bytes.length - chunk.end < need) {
      chunk = { bytes: BUFFERS.take(Math.max(need, CHUNK_BYTES)), end: 0 };
      this.chunks.push(chunk);
    }
    chunk.bytes.writeInt32LE(end - start, chunk.end);
    chunk.bytes.set(source.subarray(start, end), chunk.end + LENGTH_BYTES);
    chunk.end += need;
    this.frames++;
    this.depthBytes += need;
  }

  /** The bytes that hold the oldest frame, which lies from `start` to `end`. Only when `frames` is not 0. */
  get bytes(): Buffer {
    return this.chunks.at(0)!.bytes;
  }

  get start(): number {
    return this.at + LENGTH_BYTES;
  }

  get end(): number {
    return this.at + LENGTH_BYTES + this.bytes.readInt32LE(this.at);
  }

  /** Drops the oldest frame. */
  shift(): void {
    assert(this.frames > 0, 'shift on an empty backlog');
    const end = this.end;
    this.depthBytes -= end - this.at;
    this.frames--;
    this.at = end;
    const chunk = this.chunks.at(0)!;
    if (end < chunk.end) return;
    this.at = 0;
    this.chunks.shift();
    BUFFERS.give(chunk.bytes);
  }
}
