import type { ByteReader } from '../../../common/base/bytes.js';
import { type CounterBlock, SHARD_HOPS } from '../../../common/base/metrics.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { Message } from '../../../common/contract/message.js';
import { PACKETS_BYTES_MAX, writePackets, writePublish } from '../../../common/contract/shard.js';
import { isPlain } from '../message/batch.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Call, Caller } from '../peers/caller.js';
import type { Router } from '../routing/router.js';

/** Sends messages to the other mqtt threads of this node. publish/forwarded.ts is the receiving side. */
export class Forwarder {
  private readonly caller: Caller;
  private readonly counters: CounterBlock;
  private readonly message = new Message();

  constructor({ caller, counters }: Pick<Router, 'caller' | 'counters'>) {
    this.caller = caller;
    this.counters = counters;
  }

  forward(publication: Publication, shards: readonly number[], publisher: Source): void {
    const { caller } = this;
    const { name } = publication.topic!.tenant;
    const call = awaitsOtherShards(publication, publisher, caller)
      ? new ForwardCall(publication, publisher)
      : null;
    if (call !== null) publication.waits += shards.length;
    if (crossesAsPackets(publication)) writePackets(caller.begin(OP.SHARD_PACKETS, call), name, publication);
    else {
      const message = publication.toMessage(this.message);
      writePublish(caller.begin(OP.SHARD_PUBLISH, call), name, message, publication.deduplicationId);
    }
    for (let i = 0; i < shards.length; i++) {
      if (i > 0) caller.repeat(call);
      caller.send(shards[i]!);
    }
    this.counters.values[SHARD_HOPS]! += shards.length * publication.count;
  }
}

/**
 * Returns whether to await the replies of other shards. A reply may cost a wake-up, so it needs one of two reasons:
 *
 * - The publisher can be told of a full queue.
 * - A shard is behind. The publisher's window then bounds its messages in the ring. Acknowledged at once, they would
 *   reach a subscriber faster than the busy shard reads its acknowledgements, and overflow its queue.
 */
function awaitsOtherShards(publication: Publication, publisher: Source, caller: Caller): boolean {
  if (publication.qos === 0) return false;
  const isTold = publication.isRemote ? publication.passIsV5 : publisher.supportsReasonCodes;
  return isTold || caller.isAnyBehind(publication.topic!.receivers.liveShards);
}

/** Returns whether a message or a batch goes to other shards in the bytes in which it arrived. */
function crossesAsPackets(publication: Publication): boolean {
  const { deduplicationId, passStart, passEnd } = publication;
  if (publication.count > 1) return true;
  return isPlain(publication) && deduplicationId === 0 && passEnd - passStart <= PACKETS_BYTES_MAX;
}

/** Awaits the replies to a message or a batch. One object serves all shards, and is called once for each. */
class ForwardCall implements Call {
  private readonly publication: Publication;
  private readonly publisher: Source;

  constructor(publication: Publication, publisher: Source) {
    this.publication = publication;
    this.publisher = publisher;
  }

  onReply(_status: Status, body: ByteReader): void {
    while (body.remaining > 0 && this.publisher.supportsReasonCodes) {
      const index = body.u16();
      if (body.u8() === STATUS.FULL) this.publication.refuseForFullQueue(index);
      else this.publication.miss(index);
    }
    this.publisher.settle(this.publication);
  }

  /** The message has not failed, because the shard's sessions have ended with it. */
  onLost(): void {
    this.publication.misses++;
    this.publisher.settle(this.publication);
  }
}
