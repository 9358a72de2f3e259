import type { ByteReader } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import { readPackets, readPublishTenant } from '../../contract/shard.js';
import { readDeduplicationId } from '../../contract/will.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { Publication } from '../message/publication.js';
import type { Router } from '../routing/router.js';

/** Delivers messages from the other mqtt threads of this node to the sessions of this thread. */
export class Forwarded {
  private readonly dispatcher: Dispatcher;
  private readonly router: Router;
  private readonly memory: ReceiveMemory;
  private readonly message = new Message();
  /** This object can be reused for every SHARD_PACKETS, because a session that keeps a message copies it. */
  private readonly packets = new Publication();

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
    if (callId !== 0) this.reply(peer, callId, publication);
  }

  /** Handles SHARD_PACKETS. The packets are copied out of the ring and passed on unchanged. */
  onPackets(peer: number, callId: number, reader: ByteReader): void {
    const { router, memory, packets } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const { remaining } = reader;
    const at = memory.takePart(reader.bytes, reader.position, reader.end);
    packets.reset();
    const topicLength = readPackets(reader.over(memory.bytes, at, at + remaining), packets);
    const topicEnd = packets.payloadStart - (packets.passIsV5 ? 1 : 0) - (packets.qos > 0 ? 2 : 0);
    const topic = router.topicOf(tenant, memory.bytes, topicEnd - topicLength, topicEnd);
    packets.buffer = memory.bytes;
    packets.payloadEnd = packets.passEnd;
    packets.passIdAt = packets.qos > 0 ? topicEnd : 0;
    packets.topic = topic;
    packets.topicBytes = topic.topicBytes;
    this.dispatcher.toThisThread(packets, topic, null);
    if (callId !== 0) this.reply(peer, callId, packets);
  }

  private reply(peer: number, callId: number, { failure, queueFullIndexes }: Publication): void {
    const { caller } = this.router;
    const dropped = failure === null ? queueFullIndexes : [0];
    const writer = caller.beginReply(callId, dropped === null ? STATUS.OK : STATUS.FULL);
    if (dropped !== null) for (const index of dropped) writer.u16(index);
    caller.send(peer);
  }
}
