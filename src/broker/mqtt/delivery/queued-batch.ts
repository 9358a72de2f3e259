import { MessageHead } from '../../../common/contract/message.js';
import { forEachPacket, locatePacket } from '../message/batch.js';
import { costOf } from '../message/message-content.js';
import type { PacketCopy } from '../message/packet-copy.js';
import { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';

const HEAD = new MessageHead();

/**
 * A batch, or a single message, that waits as packets in the queue of a transient session. It is a cursor in the copy that
 * the queues share, and passes each message as that leaves the queue.
 */
export class QueuedBatch {
  readonly packets: PacketCopy;
  readonly subscription: Subscription;
  private readonly arrival: number;
  /** The offset of the next message. */
  start = 0;
  /** The number of messages that are still queued, and the sum of the `costBytes` that they have by themselves. */
  count: number;
  costBytes: number;
  /** The tick of the `QueueBudget` in which the batch entered its queue. */
  queuedAtTick = 0;
  /** Its place in the session's line (connection/line.ts). */
  place = 0;

  constructor(batch: Publication, subscription: Subscription, prefersV5: boolean) {
    this.packets = batch.packetCopy(prefersV5);
    this.packets.hold();
    this.subscription = subscription;
    this.arrival = batch.numberArrival();
    this.count = batch.count;
    this.costBytes = batch.count === 1 ? batch.costBytes : costOfBatch(batch);
  }

  /** The QoS with which the messages are sent. */
  get qos(): number {
    return Math.min(this.packets.qos, this.subscription.qos);
  }

  /** The RETAIN flag with which the messages are sent. */
  get retain(): number {
    return this.packets.retain && this.subscription.retainAsPublished ? 1 : 0;
  }

  get ids(): readonly number[] | null {
    return this.subscription.ids;
  }

  get publishedAtMs(): number {
    return this.packets.publishedAtMs;
  }

  /** Returns the offsets of the message at `start`. They are valid until the next call on any batch. */
  locate(start: number): MessageHead {
    const { packets } = this;
    HEAD.qos = packets.qos;
    HEAD.publishedAtMs = packets.publishedAtMs;
    HEAD.retain = packets.retain;
    locatePacket(packets.buffer, start, packets.passIsV5, HEAD);
    return HEAD;
  }

  /** Returns a copy of the message at `start`. */
  publicationAt(start: number): Publication {
    const copy = Publication.within(this.packets.buffer, this.locate(start)).compactCopy();
    copy.origin = this.packets.origin;
    copy.arrival = this.arrival + start / this.packets.end;
    return copy;
  }

  /** Moves the cursor behind the next message, which has these offsets, and returns its `costBytes`. */
  pass(packet: MessageHead): number {
    const costBytes = costOfPacket(packet);
    this.start = packet.payloadEnd;
    this.costBytes -= costBytes;
    this.count--;
    return costBytes;
  }
}

function costOfBatch(batch: Publication): number {
  let bytes = 0;
  forEachPacket(batch, packet => {
    bytes += costOfPacket(packet);
  });
  return bytes;
}

function costOfPacket({ topicStart, topicEnd, propertiesStart, payloadEnd }: MessageHead): number {
  return costOf(topicEnd - topicStart + payloadEnd - propertiesStart);
}
