import type { ByteReader } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { readPackets, readPublishTenant } from '../../../common/contract/shard.js';
import { readDeduplicationId } from '../../../common/contract/will.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { type BatchRule, extendBatch, fillWithBatch, fillWithPacket } from '../message/batch.js';
import { Publication } from '../message/publication.js';
import type { Router } from '../routing/router.js';

/** Delivers messages from the other mqtt threads of this node to the sessions of this thread. */
export class Forwarded implements BatchRule {
  private readonly dispatcher: Dispatcher;
  private readonly router: Router;
  private readonly memory: ReceiveMemory;
  private readonly message = new Message();
  /** These objects can be reused for every SHARD_PACKETS, because a session that keeps a message copies it. */
  private readonly frame = new Publication();
  private readonly packets = new Publication();
  /** The indexes of the current frame's messages that a full queue has dropped. */
  private readonly dropped: number[] = [];

  constructor(dispatcher: Dispatcher, memory: ReceiveMemory) {
    this.dispatcher = dispatcher;
    this.router = dispatcher.router;
    this.memory = memory;
  }

  /** Handles SHARD_PUBLISH, which carries one message. */
  onMessage(peer: number, callId: number, reader: ByteReader): void {
    const { router } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const publication = Publication.of(readMessage(reader, this.message));
    publication.deduplicationId = readDeduplicationId(reader);
    router.setTopic(publication, tenant);
    this.dispatcher.toThisThread(publication, publication.topic!, null);
    this.noteDrops(publication, 0);
    this.reply(peer, callId);
  }

  /**
   * Handles SHARD_PACKETS. The packets are copied out of the ring and passed on unchanged. Those of a mixed batch may have
   * different subscribers on this thread, so they form new batches.
   */
  onPackets(peer: number, callId: number, reader: ByteReader): void {
    const { router, memory, frame, packets } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const { remaining } = reader;
    const at = memory.takePart(reader.bytes, reader.position, reader.end);
    readPackets(reader.over(memory.bytes, at, at + remaining), frame);
    frame.buffer = memory.bytes;
    for (let start = frame.passStart, index = 0; index < frame.count; index += packets.count) {
      const { topicStart, topicEnd } = frame.isMixed
        ? fillWithPacket(packets, frame, start)
        : fillWithBatch(packets, frame);
      const topic = (packets.topic = router.topicOf(tenant, frame.buffer, topicStart, topicEnd));
      packets.topicBytes = topic.topicBytes;
      if (frame.isMixed) {
        router.sameReceivers.begin(topic, true);
        extendBatch(packets, frame.passEnd, frame.count, this);
        router.sameReceivers.end();
      }
      start = packets.passEnd;
      this.dispatcher.toThisThread(packets, topic, null);
      this.noteDrops(packets, index);
    }
    this.reply(peer, callId);
  }

  takesTopic(bytes: Buffer, start: number, end: number): boolean {
    return this.router.sameReceivers.has(bytes, start, end);
  }

  private noteDrops({ failure, partFailures }: Publication, firstIndex: number): void {
    if (failure !== null) this.dropped.push(firstIndex);
    if (partFailures !== null) for (const index of partFailures.keys()) this.dropped.push(firstIndex + index);
  }

  private reply(peer: number, callId: number): void {
    const { dropped } = this;
    const { caller } = this.router;
    if (callId !== 0) {
      const writer = caller.beginReply(callId, dropped.length === 0 ? STATUS.OK : STATUS.FULL);
      for (const index of dropped) writer.u16(index);
      caller.send(peer);
    }
    if (dropped.length > 0) dropped.length = 0;
  }
}
