import { BUFFERS } from '../../base/buffer-pool.js';
import { MessageHead } from '../../contract/message.js';
import { forEachPacket, locatePacket } from '../message/batch.js';
import { COPY_BYTES, ENTRY_BYTES } from '../message/copy-memory.js';
import { costOf } from '../message/message-content.js';
import { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';

/** The memory of a message's objects, which it gets if it has to leave its batch. */
const MESSAGE_BYTES = ENTRY_BYTES + COPY_BYTES + costOf(0);
const HEAD = new MessageHead();
HEAD.qos = 1;

/**
 * A batch of QoS 1 messages in the queue of a transient session. It has one copy of the packets, in a buffer of the pool, and
 * a cursor that passes each message as it leaves the queue.
 */
export class QueuedBatch {
  readonly subscription: Subscription;
  readonly qos = 1;
  /** The flag with which the messages are sent, and whether they were published with RETAIN. */
  readonly retain: number;
  readonly isRetained: boolean;
  readonly ids: readonly number[] | null;
  readonly publishedAtMs: number;
  readonly buffer: Buffer;
  readonly passIsV5: boolean;
  /** The offset of the next message. */
  start = 0;
  readonly end: number;
  /** The number of messages that are still queued. */
  count: number;
  /** The tick of the `QueueBudget` in which the batch entered its queue. */
  queuedAtTick = 0;
  /** The queue is one user of the buffer, and each message that a shared group may need again is another. */
  private users = 1;
  private readonly origin: Buffer | null;

  constructor(batch: Publication, subscription: Subscription) {
    this.subscription = subscription;
    this.ids = subscription.ids;
    this.isRetained = batch.retain;
    this.retain = batch.retain && subscription.retainAsPublished ? 1 : 0;
    this.publishedAtMs = batch.publishedAtMs;
    this.count = batch.count;
    this.passIsV5 = batch.passIsV5;
    this.origin = batch.origin;
    this.end = batch.passEnd - batch.passStart;
    this.buffer = BUFFERS.take(this.end);
    batch.buffer.copy(this.buffer, 0, batch.passStart, batch.passEnd);
  }

  /** Returns the sum of the `costBytes` that the messages of a batch have by themselves. */
  static costOf(batch: Publication): number {
    let bytes = 0;
    forEachPacket(batch, packet => {
      bytes += costOfPacket(packet);
    });
    return bytes;
  }

  /** Returns the most memory that a queued copy of a batch takes. */
  static memoryOf({ passStart, passEnd, count }: Publication): number {
    return 2 * (passEnd - passStart) + count * MESSAGE_BYTES;
  }

  get memoryBytes(): number {
    return this.count === 0 ? 0 : this.buffer.length + this.count * MESSAGE_BYTES;
  }

  /** Returns the offsets of the message at `start`. They are valid until the next call on any batch. */
  locate(start: number): MessageHead {
    locatePacket(this.buffer, start, this.passIsV5, HEAD);
    HEAD.publishedAtMs = this.publishedAtMs;
    HEAD.retain = this.isRetained;
    return HEAD;
  }

  /** Returns a copy of the message at `start`. */
  publicationAt(start: number): Publication {
    const copy = Publication.within(this.buffer, this.locate(start)).compactCopy();
    copy.origin = this.origin;
    return copy;
  }

  /** Moves the cursor behind the next message, which has these offsets, and returns its `costBytes`. */
  pass(packet: MessageHead): number {
    this.start = packet.payloadEnd;
    if (--this.count === 0) this.release();
    return costOfPacket(packet);
  }

  hold(): void {
    this.users++;
  }

  release(): void {
    if (--this.users === 0) BUFFERS.give(this.buffer);
  }
}

function costOfPacket({ topicStart, topicEnd, propertiesStart, payloadEnd }: MessageHead): number {
  return costOf(topicEnd - topicStart + payloadEnd - propertiesStart);
}
