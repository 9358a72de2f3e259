import type { ByteReader } from '../../base/bytes.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import { PACKETS_BYTES_MAX, readPackets, readPublishTenant } from '../../contract/shard.js';
import { readDeduplicationId } from '../../contract/will.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import { isPlain } from '../message/burst.js';
import { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Call, Caller } from '../peers/caller.js';
import type { Router } from '../routing/router.js';

/**
 * Returns whether to await the replies of other shards. A reply may cost a wake-up, so it needs one of two reasons:
 *
 * - The publisher can be told of a full queue.
 * - A shard is behind. The publisher's window then bounds its messages in the ring. Acknowledged at once, they would
 *   reach a subscriber faster than the busy shard reads its acknowledgements, and overflow its queue.
 */
export function awaitsOtherShards(publication: Publication, publisher: Source, caller: Caller): boolean {
  if (publication.qos === 0) return false;
  const isTold = publication.isRemote ? publication.passIsV5 : publisher.supportsReasonCodes;
  return isTold || caller.isAnyBehind(publication.topic!.receivers.liveShards);
}

/** Returns whether a message or a burst goes to other shards in the bytes in which it arrived. */
export function crossesAsPackets(publication: Publication): boolean {
  const { origin, deduplicationId, passStart, passEnd } = publication;
  return (
    isPlain(publication) &&
    origin === null &&
    deduplicationId === 0 &&
    passEnd - passStart <= PACKETS_BYTES_MAX
  );
}

/** Awaits the replies to a message or a burst. One object serves all shards, and is called once for each. */
export class ForwardCall implements Call {
  private readonly publication: Publication;
  private readonly publisher: Source;

  constructor(publication: Publication, publisher: Source) {
    this.publication = publication;
    this.publisher = publisher;
  }

  onReply(_status: Status, body: ByteReader): void {
    while (body.remaining > 0 && this.publisher.supportsReasonCodes)
      this.publication.refuseForFullQueue(body.u16());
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
  /** This object can be reused for every SHARD_PACKETS, because a session that keeps a message copies it. */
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
    router.deliverLocals(packets, topic, null);
    if (callId !== 0) this.reply(peer, callId, packets);
  }

  private reply(peer: number, callId: number, { failure, queueFullIndexes }: Publication): void {
    const { caller } = this.router;
    const dropped = failure === 0 ? queueFullIndexes : [0];
    const writer = caller.beginReply(callId, dropped === null ? STATUS.OK : STATUS.FULL);
    if (dropped !== null) for (const index of dropped) writer.u16(index);
    caller.send(peer);
  }
}
