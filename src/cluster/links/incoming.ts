import { BUFFERS } from '../../common/base/buffer-pool.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import { FRAME_BYTES_MAX, HEADER_BYTES, lengthAt, numberAt } from './frames.js';

/**
 * Receives one frame including its header, which is valid during the call. It returns false to stop reading
 * because the link is gone.
 */
export interface FrameSink {
  onFrame(bytes: Buffer, start: number, end: number): boolean;
}

const PARTIAL_BYTES = 4096; // @tiny 64 256

/**
 * The receiving side of one stream. It reassembles frames from arbitrary pieces and delivers each once. A frame that an
 * earlier connection delivered is recognized by its position and skipped.
 */
export class Incoming {
  /** All frames before this position have been delivered. */
  received = 0;
  /** Position of the next frame that this connection brings. */
  private at = 0;
  private frames = 0;
  private partial = NO_BYTES;
  private partialBytes = 0;

  /** Starts a new connection, which carries the stream from `position` on. */
  begin(position: number): void {
    this.at = position;
    this.partial = NO_BYTES;
    this.partialBytes = 0;
  }

  /** Delivers the complete frames. Returns false if the stream is invalid and the connection must be closed. */
  receive(bytes: Buffer, start: number, end: number, sink: FrameSink): boolean {
    let from = start;
    if (this.partialBytes > 0) {
      from = this.complete(bytes, start, end, sink);
      if (from < 0) return false;
    }
    while (end - from >= HEADER_BYTES) {
      const length = lengthAt(bytes, from);
      if (length > FRAME_BYTES_MAX) return false;
      const next = from + HEADER_BYTES + length;
      if (next > end) break;
      if (!this.take(bytes, from, next, sink)) return false;
      from = next;
    }
    if (from < end) this.hold(bytes, from, end);
    return true;
  }

  /** Completes a partial frame. Returns the start of the next frame, or -1 if the stream is invalid. */
  private complete(bytes: Buffer, start: number, end: number, sink: FrameSink): number {
    let from = start;
    if (this.partialBytes < HEADER_BYTES) {
      const more = Math.min(HEADER_BYTES - this.partialBytes, end - from);
      this.hold(bytes, from, from + more);
      from += more;
      if (this.partialBytes < HEADER_BYTES) return from;
    }
    const length = lengthAt(this.partial, 0);
    if (length > FRAME_BYTES_MAX) return -1;
    const size = HEADER_BYTES + length;
    const more = Math.min(size - this.partialBytes, end - from);
    this.hold(bytes, from, from + more);
    from += more;
    if (this.partialBytes < size) return from;
    const whole = this.partial;
    this.partialBytes = 0;
    this.partial = NO_BYTES;
    const isValid = this.take(whole, 0, size, sink);
    BUFFERS.give(whole);
    return isValid ? from : -1;
  }

  /** Buffers part of a frame. Memory grows with the received bytes, not with the length that a header claims. */
  private hold(bytes: Buffer, start: number, end: number): void {
    const length = this.partialBytes + end - start;
    if (length > this.partial.length) {
      const grown = BUFFERS.take(Math.max(PARTIAL_BYTES, length, this.partial.length * 2));
      this.partial.copy(grown, 0, 0, this.partialBytes);
      if (this.partial !== NO_BYTES) BUFFERS.give(this.partial);
      this.partial = grown;
    }
    bytes.copy(this.partial, this.partialBytes, start, end);
    this.partialBytes = length;
  }

  private take(bytes: Buffer, start: number, end: number, sink: FrameSink): boolean {
    const position = this.at;
    this.at = position + end - start;
    if (position < this.received) return true;
    if (numberAt(bytes, start) !== (this.frames & 0xffff)) return false;
    this.frames++;
    this.received = this.at;
    return sink.onFrame(bytes, start, end);
  }
}
