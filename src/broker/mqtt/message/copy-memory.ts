import { costOf } from './message-content.js';
import type { PacketCopy } from './packet-copy.js';
import type { Publication } from './publication.js';

/** The memory of a queue's entry and of its slot. */
export const ENTRY_BYTES = 80;
/** The memory of a `Publication` that `costBytes` leaves out. Counting it there would tighten `queueBytesMax`. */
export const COPY_BYTES = 256;

/** The memory of the objects that a message gets if it has to leave its `PacketCopy`. */
const MESSAGE_BYTES = COPY_BYTES + costOf(0);

export function memoryOfPackets({ buffer, count }: PacketCopy): number {
  return buffer.length + count * MESSAGE_BYTES;
}

/** Returns the most memory that a message or a batch takes in a queue, as a `PacketCopy`. */
export function packetMemoryMax({ costBytes, count }: Publication): number {
  return 2 * costBytes + count * (ENTRY_BYTES + MESSAGE_BYTES);
}

/** Measures the memory of the compact copies that queues hold. A buffer that copies share is counted whole, and once. */
export class CopyMemory {
  /** The number of copies in each buffer. */
  private readonly buffers = new Map<ArrayBufferLike, number>();

  /** Adds or removes a copy, and returns the change of the memory in bytes. */
  count({ buffer: { buffer }, topicBytes }: Publication, change: 1 | -1): number {
    const before = this.buffers.get(buffer) ?? 0;
    const after = before + change;
    if (after === 0) this.buffers.delete(buffer);
    else this.buffers.set(buffer, after);
    const bufferBytes = before === 0 || after === 0 ? buffer.byteLength : 0;
    return change * (COPY_BYTES + costOf(topicBytes.length + bufferBytes));
  }
}
