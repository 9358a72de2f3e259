import type { ByteReader } from '../base/bytes.js';
import { Message, readMessage } from '../contract/message.js';
import { readPackets, readPublishTenant } from '../contract/shard.js';
import { Publication } from './publication.js';
import type { ReceiveMemory } from './receive-memory.js';
import type { Router } from './router.js';

/** Messages from the other mqtt threads of this node, for the sessions of this one. */
export class Forwarded {
  private readonly router: Router;
  private readonly memory: ReceiveMemory;
  private readonly message = new Message();
  /** Nobody keeps what has QoS 0. */
  private readonly packets = new Publication();

  constructor(router: Router, memory: ReceiveMemory) {
    this.router = router;
    this.memory = memory;
  }

  /** SHARD_PUBLISH. */
  onMessage(reader: ByteReader): void {
    const { router } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const publication = Publication.of(readMessage(reader, this.message));
    const { topicBytes } = publication;
    publication.topic = router.topicOf(tenant, topicBytes, 0, topicBytes.length);
    router.deliverLocals(publication, publication.topic, null);
  }

  /** SHARD_PACKETS: they are copied out of the ring, and go on as they are. */
  onPackets(reader: ByteReader): void {
    const { router, memory, packets } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const { remaining } = reader;
    const at = memory.takePart(reader.bytes, reader.position, reader.end);
    packets.renew();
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
