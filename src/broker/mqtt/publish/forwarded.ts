import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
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
  /** The body of the reply to the current frame. */
  private readonly results = new ByteWriter(64);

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
    if (callId !== 0) this.noteResults(publication, 0);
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
      if (callId !== 0) this.noteResults(packets, index);
    }
    this.reply(peer, callId);
  }

  takesTopic(bytes: Buffer, start: number, end: number): boolean {
    return this.router.sameReceivers.has(bytes, start, end);
  }

  private noteResults(publication: Publication, firstIndex: number): void {
    const { count, failure, partFailures } = publication;
    if ((failure ?? partFailures) === null && publication.isWhollyTaken) return;
    for (let at = 0; at < count; at++)
      if (failure !== null || partFailures?.has(at)) this.results.u16(firstIndex + at).u8(STATUS.FULL);
      else if (!publication.isTaken(at)) this.results.u16(firstIndex + at).u8(STATUS.GONE);
  }

  private reply(peer: number, callId: number): void {
    if (callId === 0) return;
    const { results } = this;
    const { caller } = this.router;
    caller.beginReply(callId, STATUS.OK).raw(results.bytes, 0, results.length);
    results.reset();
    caller.send(peer);
  }
}
