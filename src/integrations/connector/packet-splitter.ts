import { HEADER_BYTES_MAX } from '../../broker/codec/decoder.js';
import { endOfCounted, endOfInteger } from '../../broker/codec/variable-integer.js';

/** Receives one packet, which is [start, end) of `bytes`. Its variable header begins at `bodyStart`. */
export type OnPacket = (bytes: Buffer, start: number, bodyStart: number, end: number) => void;

/**
 * Cuts a stream into MQTT packets. A packet above `bytesMax` is cut off at that length and its rest is skipped, so that
 * a message which is too large can be acknowledged without being held in memory.
 */
export class PacketSplitter {
  private readonly bytesMax: number;
  private readonly onPacket: OnPacket;
  /** The chunks of an incomplete packet. They are joined once they have `neededBytes`. */
  private parts: Buffer[] = [];
  private partBytes = 0;
  private neededBytes = 0;
  private skippedBytes = 0;

  constructor(bytesMax: number, onPacket: OnPacket) {
    this.bytesMax = bytesMax;
    this.onPacket = onPacket;
  }

  get isWithinPacket(): boolean {
    return this.partBytes + this.skippedBytes > 0;
  }

  /** Returns false if the stream is not MQTT. The chunk must not change afterwards. */
  push(chunk: Buffer): boolean {
    const skipped = Math.min(this.skippedBytes, chunk.length);
    this.skippedBytes -= skipped;
    if (skipped === chunk.length) return true;
    this.parts.push(chunk.subarray(skipped));
    this.partBytes += chunk.length - skipped;
    if (this.partBytes < this.neededBytes) return true;
    const bytes = this.parts.length === 1 ? this.parts[0]! : Buffer.concat(this.parts);
    this.parts = [];
    this.partBytes = this.neededBytes = 0;
    return this.split(bytes);
  }

  private split(bytes: Buffer): boolean {
    let start = 0;
    while (start < bytes.length) {
      const bodyStart = endOfInteger(bytes, start + 1);
      if (bodyStart - start > HEADER_BYTES_MAX) return false;
      if (bodyStart > bytes.length) return this.keep(bytes.subarray(start), 0);
      const packetEnd = endOfCounted(bytes, start + 1);
      const end = Math.min(packetEnd, start + this.bytesMax);
      if (end > bytes.length) return this.keep(bytes.subarray(start), end - start);
      this.onPacket(bytes, start, bodyStart, end);
      start = packetEnd;
    }
    this.skippedBytes = start - bytes.length;
    return true;
  }

  private keep(part: Buffer, neededBytes: number): true {
    this.parts.push(part);
    this.partBytes = part.length;
    this.neededBytes = neededBytes;
    return true;
  }
}
