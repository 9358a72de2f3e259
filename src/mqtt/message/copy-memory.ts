import { costOf } from './message-content.js';
import type { Publication } from './publication.js';

/** The memory of a queue's entry and of its slot. */
export const ENTRY_BYTES = 80;
/** The memory of a `Publication` that `costBytes` leaves out. Counting it there would tighten `queueBytesMax`. */
export const COPY_BYTES = 256;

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
