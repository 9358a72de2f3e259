import type { ByteReader } from '../../base/bytes.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import { readPackets, readPublishTenant } from '../../contract/shard.js';
import { readDeduplicationId } from '../../contract/will.js';
import type { ReceiveMemory } from '../connection/receive-memory.js';
import { Publication } from '../publish/publication.js';
import type { Source } from '../publish/publisher.js';
import { statusOf } from '../publish/store-calls.js';
import { reportQueueFull } from '../routing/deliver.js';
import type { Router } from '../routing/router.js';
import type { Call } from './caller.js';

/**
 * Returns whether to await the replies of other shards, which is useful only if the publisher can be told of a full
 * queue.
 */
export function awaitsOtherShards({ qos, isRemote, passIsV5 }: Publication, publisher: Source): boolean {
  return qos > 0 && (isRemote ? passIsV5 : publisher.supportsReasonCodes);
}

/** Awaits the replies to a SHARD_PUBLISH. One object serves all shards, and is called once for each. */
export class ForwardCall implements Call {
  private readonly publication: Publication;
  private readonly publisher: Source;

  constructor(publication: Publication, publisher: Source) {
    this.publication = publication;
    this.publisher = publisher;
  }

  onReply(status: Status): void {
    if (status === STATUS.FULL) reportQueueFull(this.publication, this.publisher);
    this.publisher.settle(this.publication);
  }

  /** Treats the message as delivered, because the shard's sessions have ended with it. */
  onLost(): void {
    this.publisher.settle(this.publication);
  }
}

/** Delivers messages from the other mqtt threads of this node to the sessions of this thread. */
export class Forwarded {
  private readonly router: Router;
  private readonly memory: ReceiveMemory;
  private readonly message = new Message();
  /** This object can be reused for every SHARD_PACKETS, because QoS 0 messages are never kept. */
  private readonly packets = new Publication();

  constructor(router: Router, memory: ReceiveMemory) {
    this.router = router;
    this.memory = memory;
  }

  /** Handles SHARD_PUBLISH, which carries one message. */
  onMessage(peer: number, callId: number, reader: ByteReader): void {
    const { router } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const publication = Publication.of(readMessage(reader, this.message));
    publication.deduplicationId = readDeduplicationId(reader);
    const { topicBytes } = publication;
    publication.topic = router.topicOf(tenant, topicBytes, 0, topicBytes.length);
    router.deliverLocals(publication, publication.topic, null);
    if (callId === 0) return;
    router.caller.beginReply(callId, statusOf(publication));
    router.caller.send(peer);
  }

  /** Handles SHARD_PACKETS. The packets are copied out of the ring and passed on unchanged. */
  onPackets(reader: ByteReader): void {
    const { router, memory, packets } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const { remaining } = reader;
    const at = memory.takePart(reader.bytes, reader.position, reader.end);
    packets.reset();
    const topicLength = readPackets(reader.over(memory.bytes, at, at + remaining), packets);
    const topicEnd = packets.payloadStart - (packets.passIsV5 ? 1 : 0);
    const topic = router.topicOf(tenant, memory.bytes, topicEnd - topicLength, topicEnd);
    packets.buffer = memory.bytes;
    packets.payloadEnd = packets.passEnd;
    packets.topic = topic;
    packets.topicBytes = topic.topicBytes;
    router.deliverLocals(packets, topic, null);
  }
}
