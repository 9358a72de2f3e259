import type { ByteReader } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import { readPackets, readPublishTenant } from '../../contract/shard.js';
import { readWillNumber } from '../../contract/will.js';
import type { ReceiveMemory } from '../connection/receive-memory.js';
import { Publication } from '../publish/publication.js';
import type { Source } from '../publish/publisher.js';
import { statusOf } from '../publish/store-calls.js';
import { tellFull } from '../routing/deliver.js';
import type { Router } from '../routing/router.js';
import type { Call } from './caller.js';

/** Other threads are waited for only where the publisher can be told that a queue there was full. */
export function asksForRoom({ qos, isRemote, passIsV5 }: Publication, publisher: Source): boolean {
  return qos > 0 && (isRemote ? passIsV5 : publisher.supportsReasonCodes);
}

/** Called once for each thread. */
export class ForwardCall implements Call {
  private readonly publication: Publication;
  private readonly publisher: Source;

  constructor(publication: Publication, publisher: Source) {
    this.publication = publication;
    this.publisher = publisher;
  }

  onReply(status: number): void {
    if (status === STATUS.FULL) tellFull(this.publication, this.publisher);
    this.publisher.settle(this.publication);
  }

  /** Its sessions have ended with it. */
  onLost(): void {
    this.publisher.settle(this.publication);
  }
}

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
  onMessage(peer: number, callId: number, reader: ByteReader): void {
    const { router } = this;
    const tenant = router.tenant(readPublishTenant(reader));
    const publication = Publication.of(readMessage(reader, this.message));
    publication.will = readWillNumber(reader);
    const { topicBytes } = publication;
    publication.topic = router.topicOf(tenant, topicBytes, 0, topicBytes.length);
    router.deliverLocals(publication, publication.topic, null);
    if (callId === 0) return;
    router.caller.beginReply(callId, statusOf(publication));
    router.caller.send(peer);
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
