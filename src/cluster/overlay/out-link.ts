import { Fifo } from '../../common/base/fifo.js';
import type { HostId } from '../underlay/message.js';
import { LINK_BYTES_MAX } from './limits.js';

/** A reliable message that waits to be sent, or acknowledged. `bytes` is the caller's, kept by reference. */
export interface Outgoing {
  readonly from: string;
  readonly to: string;
  readonly bytes: Uint8Array;
}

/** Each message counts for this many bytes besides its payload, so that empty messages are bounded too. */
const OVERHEAD_BYTES = 128;

/** At most this many bytes are in flight. A larger message is sent alone. */
const WINDOW_BYTES = 262_144;

export function outgoingBytes({ from, to, bytes }: Outgoing): number {
  return OVERHEAD_BYTES + 2 * (from.length + to.length) + bytes.length;
}

/**
 * The sending end of a link, one per host and agent, which lasts from the first message until the host leaves. After a
 * time-out it resends from the first unacknowledged message (go-back-N). That suits a stream, which keeps order and
 * loses messages only when it breaks.
 */
export class OutLink {
  readonly host: HostId;
  readonly epoch: number;
  /** The size of the unacknowledged messages, including `OVERHEAD_BYTES` for each. */
  bytes = 0;
  retryDueMs = Number.POSITIVE_INFINITY;
  /** Retries since the last progress. */
  retries = 0;
  private readonly queue = new Fifo<Outgoing>();
  /** Sequence number of the first that is not acknowledged. */
  private first = 1;
  /** Sequence number of the next to be sent; falls back at a retry. */
  private next = 1;
  private windowBytes = 0;
  /** Greatest sequence number that was ever sent. */
  private sent = 0;

  constructor(host: HostId, epoch: number) {
    this.host = host;
    this.epoch = epoch;
  }

  get unacknowledged(): number {
    return this.queue.length;
  }

  /** A link that is empty takes any message. */
  fits(bytes: number): boolean {
    return this.bytes === 0 || this.bytes + bytes <= LINK_BYTES_MAX;
  }

  push(message: Outgoing): void {
    this.queue.push(message);
    this.bytes += outgoingBytes(message);
  }

  /** Returns the next message that the window allows, with its sequence number. */
  takeNext(): { readonly message: Outgoing; readonly sequence: number } | undefined {
    const message = this.queue.at(this.next - this.first);
    if (message === undefined) return undefined;
    const bytes = outgoingBytes(message);
    if (this.windowBytes > 0 && this.windowBytes + bytes > WINDOW_BYTES) return undefined;
    const sequence = this.next;
    this.windowBytes += bytes;
    this.next++;
    if (sequence > this.sent) this.sent = sequence;
    return { message, sequence };
  }

  /**
   * Applies an acknowledgement and returns the bytes freed. It returns 0 for an old one, or one for a message never
   * sent.
   */
  acknowledge(sequence: number): number {
    if (sequence < this.first || sequence > this.sent) return 0;
    let freed = 0;
    for (; this.first <= sequence; this.first++) {
      const bytes = outgoingBytes(this.queue.shift()!);
      if (this.first < this.next) this.windowBytes -= bytes;
      freed += bytes;
    }
    if (this.next < this.first) this.next = this.first;
    this.bytes -= freed;
    return freed;
  }

  /** Marks all unacknowledged messages for resending. */
  rewind(): void {
    this.next = this.first;
    this.windowBytes = 0;
  }
}
