import type { MemoryAccount } from '../thread/memory-ledger.js';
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

/** Charges an account for the compact copies that queues hold. A buffer that copies share is counted whole, and once. */
export class CopyMemory {
  private readonly account: MemoryAccount;
  /** The number of copies in each buffer, and the tenant of the first, which pays for it. */
  private readonly buffers = new Map<ArrayBufferLike, { count: number; readonly tenant: string }>();

  constructor(account: MemoryAccount) {
    this.account = account;
  }

  add({ buffer: { buffer }, topicBytes }: Publication, tenant: string): void {
    const users = this.buffers.get(buffer);
    if (users === undefined) this.buffers.set(buffer, { count: 1, tenant });
    else users.count++;
    this.account.charge(tenant, COPY_BYTES + costOf(topicBytes.length) + (users ? 0 : buffer.byteLength));
  }

  remove({ buffer: { buffer }, topicBytes }: Publication, tenant: string): void {
    const users = this.buffers.get(buffer)!;
    this.account.charge(tenant, -COPY_BYTES - costOf(topicBytes.length));
    if (--users.count > 0) return;
    this.buffers.delete(buffer);
    this.account.charge(users.tenant, -buffer.byteLength);
  }
}
