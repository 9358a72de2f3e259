import { NO_BYTES } from '../base/bytes.js';
import { FRAME_BYTES_MAX, HEADER_BYTES, lengthAt, numberAt } from './frames.js';

/** Takes one frame, header and all, of a stream; false ends the reading: the link is no more. */
export interface FrameSink {
  onFrame(bytes: Buffer, start: number, end: number): boolean;
}

const PARTIAL_BYTES = 4096;
/** Under load nearly each read ends within a frame: so much memory stays for the next. */
const PARTIAL_KEPT_MAX = 64 * 1024;

/**
 * One direction of a link at its receiver: bytes in whatever pieces they come, whole frames out, each once. A frame that
 * an earlier connection brought is passed over by its position.
 */
export class Incoming {
  /** All frames before were taken. */
  received = 0;
  /** Position of the next frame that this connection brings. */
  private at = 0;
  private frames = 0;
  private partial = NO_BYTES;
  private partialBytes = 0;

  /** A new connection, which brings the stream from `position` on. */
  begin(position: number): void {
    this.at = position;
    this.partial = NO_BYTES;
    this.partialBytes = 0;
  }

  /** False: these are not the frames that should come; nothing more can be read from this connection. */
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

  /** Completes the frame that the last piece began. Where the next one begins; -1 as `receive`'s false. */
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
    if (whole.length > PARTIAL_KEPT_MAX) this.partial = NO_BYTES;
    return this.take(whole, 0, size, sink) ? from : -1;
  }

  /** Memory grows with what has come, not with what a header says. */
  private hold(bytes: Buffer, start: number, end: number): void {
    const length = this.partialBytes + end - start;
    if (length > this.partial.length) {
      const grown = Buffer.allocUnsafeSlow(Math.max(PARTIAL_BYTES, length, this.partial.length * 2));
      this.partial.copy(grown, 0, 0, this.partialBytes);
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
