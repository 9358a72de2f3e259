import { NO_BYTES } from '../../../common/base/bytes.js';
/** Length of a frame, big-endian, before its bytes. */
export const FRAME_HEADER_BYTES = 4;

const KEPT_BYTES_MIN = 512;

/**
 * Splits a byte stream into frames. Its memory is at most twice the bytes that have arrived, whatever length a header
 * announces. A frame above the limit makes the rest of the stream unreadable.
 */
export class FrameReader {
  private readonly frameBytesMax: number;
  private kept = NO_BYTES;
  /** Bytes kept of a frame that is not complete. */
  pendingBytes = 0;

  constructor(frameBytesMax: number) {
    this.frameBytesMax = frameBytesMax;
  }

  /**
   * Calls `take` with each complete frame, whose memory then belongs to the callee. Returns false if the stream must be
   * closed.
   */
  push(chunk: Buffer, take: (frame: Buffer) => boolean): boolean {
    const bytes = this.pendingBytes === 0 ? chunk : this.append(chunk);
    let at = 0;
    while (bytes.length - at >= FRAME_HEADER_BYTES) {
      const length = bytes.readUInt32BE(at);
      if (length > this.frameBytesMax) return false;
      const end = at + FRAME_HEADER_BYTES + length;
      if (end > bytes.length) break;
      if (!take(bytes.subarray(at + FRAME_HEADER_BYTES, end))) return false;
      at = end;
    }
    this.keep(bytes, at);
    return true;
  }

  private append(chunk: Buffer): Buffer {
    const need = this.pendingBytes + chunk.length;
    if (need > this.kept.length) {
      const grown = Buffer.allocUnsafeSlow(Math.max(need, this.kept.length * 2));
      this.kept.copy(grown, 0, 0, this.pendingBytes);
      this.kept = grown;
    }
    chunk.copy(this.kept, this.pendingBytes);
    return this.kept.subarray(0, need);
  }

  private keep(bytes: Buffer, from: number): void {
    const isWaiting = this.pendingBytes > 0 && from === 0;
    this.pendingBytes = bytes.length - from;
    if (isWaiting) return;
    if (this.pendingBytes === 0) {
      this.kept = NO_BYTES;
      return;
    }
    // Always copy, because frames that were handed out still use the old memory.
    this.kept = Buffer.allocUnsafeSlow(Math.max(KEPT_BYTES_MIN, this.pendingBytes));
    bytes.copy(this.kept, 0, from);
  }
}
