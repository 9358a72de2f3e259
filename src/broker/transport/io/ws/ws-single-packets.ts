import { PacketBoundaries } from '../packet-boundaries.js';

/** The header of a frame of up to 65,535 bytes. A slice leaves room for one in its TLS record. */
const HEADER_BYTES = 4;
const SHORT_HEADER_BYTES = 2;
const SHORT_FRAME_BYTES_MAX = 125;

/** The WebSocket messages that share one write. */
export interface PacketBatch {
  readonly messages: readonly Buffer[];
  /** False if the last message ends within a packet. */
  readonly endsPacket: boolean;
}

/** Divides the output of one connection, so that no WebSocket message has bytes of two packets. */
export class SinglePackets {
  readonly #packets = new PacketBoundaries();

  /**
   * Returns one batch, or several if the further frame headers would enlarge the TLS record of a slice. `sliceBytes` is
   * undefined without TLS.
   */
  split(bytes: Buffer, sliceBytes = Number.POSITIVE_INFINITY): PacketBatch[] {
    const batches: PacketBatch[] = [];
    let messages: Buffer[] = [];
    let batchBytes = 0;
    for (let start = 0, end = 0; start < bytes.length; start = end) {
      end = this.#packets.advance(bytes, start, bytes.length);
      const length = end - start;
      const frameBytes = length + (length > SHORT_FRAME_BYTES_MAX ? HEADER_BYTES : SHORT_HEADER_BYTES);
      if (batchBytes > 0 && batchBytes + frameBytes > sliceBytes + HEADER_BYTES) {
        batches.push({ messages, endsPacket: true });
        messages = [];
        batchBytes = 0;
      }
      messages.push(bytes.subarray(start, end));
      batchBytes += frameBytes;
    }
    batches.push({ messages, endsPacket: this.#packets.isAtBoundary });
    return batches;
  }
}
