import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { DROP_TEXTS } from '../../../common/contract/drops.js';
import { type ConnectionStamp, isNewer } from '../../../common/contract/fence.js';
import { Message, writeMessageIn } from '../../../common/contract/message.js';
import {
  type RetainFence,
  readExceededQuota,
  readPartReplies,
  SET_BY,
  writeDeparture,
  writeRetain,
  writeRetainRest,
} from '../../../common/contract/retain.js';
import { matches } from '../../../common/topic/topic.js';
import { forEachPacket, partOf, Slices } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import { overQuota } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import { quotaReached, type Tenant } from '../message/tenant.js';
import { type Call, callback } from '../peers/caller.js';
import type { StoreLoss } from '../peers/store-loss.js';
import type { Router } from '../routing/router.js';
import { AckCall, countRefusal } from './ack-call.js';
import { OvertakenWrites } from './overtaken-writes.js';

/** A status counts as stored late if its write has taken this long. */
const LATE_MS = 1000;

/** Sends the RETAIN_SET requests of a thread. */
export class Retains {
  /** The number of requests that were sent. */
  sentCount = 0;
  /** The steps that have retained their messages and not dispatched them yet. The next flush takes them. */
  readonly undispatched = new Set<{ onDispatched: (() => void) | null }>();
  readonly drops: Drops;
  readonly overtaken: OvertakenWrites;
  private readonly router: Pick<Router, 'caller' | 'retainedPrefixes'>;
  private readonly clusterMs: () => number;
  private readonly onStoredLate: (status: Publication) => void;
  private readonly deviceTopics: readonly string[];
  private readonly message = new Message();

  constructor(
    router: Retains['router'],
    drops: Drops,
    clusterMs: () => number,
    onStoredLate: Retains['onStoredLate'],
    deviceTopics: readonly string[],
  ) {
    this.deviceTopics = deviceTopics;
    this.router = router;
    this.drops = drops;
    this.overtaken = new OvertakenWrites(drops, (...write) => this.write(...write));
    this.clusterMs = clusterMs;
    this.onStoredLate = onStoredLate;
  }

  /** Retains a message, and counts the reply in `waits` if its source awaits it. */
  set(publication: Publication, source: Source): void {
    if (publication.count > 1) this.setBatch(publication, source);
    else if (publication.qos > 0 || source.awaitsStoresAtQos0) {
      publication.waits++;
      new RetainCall(this, publication, source).send();
    } else this.write(publication, this.overtaken.watch(publication, this.qos0CallOf(source), false), 0);
  }

  /**
   * In a cluster, an unanswered write must be found by its topic (overtaken-writes.ts). A full disk refuses a whole request,
   * but must not refuse a deletion. In both cases, each message has a request of its own.
   */
  private setBatch(batch: Publication, source: Source): void {
    if (this.overtaken.compareTime !== null || hasDeletion(batch))
      return new Slices(batch).singly(one => this.set(one, source));
    if (batch.qos === 0) return this.sendBatch(batch, this.qos0BatchCallOf(batch.count, source));
    batch.waits++;
    new BatchCall(this, batch, source).send();
  }

  sendBatch(batch: Publication, call: Call): void {
    const { caller, retainedPrefixes } = this.router;
    const { buffer } = batch;
    const { name, retainStore, account } = batch.topic!.tenant;
    const head = batch.toMessageHead(this.message);
    head.origin = batch.retainedOrigin;
    const frame = caller.begin(OP.RETAIN_BATCH, call);
    forEachPacket(batch, packet => {
      retainedPrefixes?.add(name, buffer, packet.topicStart, packet.topicEnd);
      const start = frame.u32(0).length;
      writeMessageIn(frame.text(name), head, buffer, packet, 0);
      writeRetainRest(frame, 0, account?.policy.quotas);
      frame.bytes.writeUInt32LE(frame.length - start, start - 4);
    });
    caller.sendAhead(retainStore);
    this.sentCount++;
  }

  /** Call it when the store has accepted a message. */
  onStored(publication: Publication): void {
    const { stamp, topic, publishedAtMs } = publication;
    if (stamp !== null && topic?.isReserved === false && this.clusterMs() - publishedAtMs >= LATE_MS)
      this.onStoredLate(publication);
  }

  private qos0CallOf(source: Source): Call {
    const onReply = (status: Status): void => {
      if (status !== STATUS.OK) countRefusal(this.drops, status, source);
    };
    return callback(onReply, () => onReply(STATUS.UNAVAILABLE));
  }

  private qos0BatchCallOf(count: number, source: Source): Call {
    const onReply = (status: Status, body: ByteReader): void => {
      if (status !== STATUS.OK) return countRefusal(this.drops, status, source, count);
      for (const { reply } of readPartReplies(body))
        this.overtaken
          .counting(this.qos0CallOf(source))
          .onReply(reply[0] as Status, new ByteReader(reply, 1));
    };
    return callback(onReply, () => countRefusal(this.drops, STATUS.UNAVAILABLE, source, count));
  }

  /** The publication must stay unchanged until the reply. */
  send(publication: Publication, call: Call): void {
    this.write(publication, this.overtaken.watch(publication, call, true), 0);
  }

  /** `lagMs` is how far the node's time was behind when it dated the message. */
  private write(publication: Publication, call: Call, lagMs: number): void {
    const { caller, retainedPrefixes } = this.router;
    const { deduplicationId } = publication;
    const { name, retainStore, account } = publication.topic!.tenant;
    const message = publication.toMessage(this.message);
    message.origin = publication.retainedOrigin;
    if (message.payload.length > 0) retainedPrefixes?.add(name, message.topic);
    const fence = this.fenceOf(publication, lagMs);
    // A status keeps the time of its live copies, by which subscribers recognize it. Its fence decides the order.
    if (fence === undefined) message.publishedAtMs += lagMs;
    writeRetain(
      caller.begin(OP.RETAIN_SET, call),
      name,
      message,
      deduplicationId,
      account?.policy.quotas,
      fence,
    );
    // The store must get this before this turn's other frames: a confirmed change of routes may trigger a retained lookup.
    caller.sendAhead(retainStore);
    this.sentCount++;
  }

  sendDeparture(tenant: Tenant, topic: string, stamp: ConnectionStamp, call: Call): void {
    const { caller } = this.router;
    writeDeparture(caller.begin(OP.RETAIN_SET, call), tenant.name, Buffer.from(topic), stamp);
    caller.sendAhead(tenant.retainStore);
  }

  /** Sends RETAIN_WILL, which stores the will that `write` appends, or else deletes it. */
  sendWill(store: number, willId: number, call: Call | null, write?: (frame: ByteWriter) => void): void {
    const { caller } = this.router;
    const frame = caller.begin(OP.RETAIN_WILL, call).u53(willId);
    write?.(frame);
    caller.send(store);
  }

  isDeviceTopic(topic: string): boolean {
    return this.deviceTopics.some(filter => matches(filter, topic));
  }

  private fenceOf(
    { stamp, kind, topic, publishedAtMs }: Publication,
    lagMs: number,
  ): RetainFence | undefined {
    if (stamp === null) return undefined;
    const sentMs = this.clusterMs();
    const byWill = isNewer(sentMs, publishedAtMs) ? SET_BY.LATE_WILL : SET_BY.WILL;
    return {
      stamp,
      setBy: kind.isWill ? byWill : SET_BY.CLIENT,
      sentMs,
      aliveMs: stamp.aliveMs,
      dueMs: stamp.dueMs + lagMs,
      uncertaintyMs: stamp.uncertaintyMs,
      isDeviceTopic: this.isDeviceTopic(topic!.name),
      will: stamp.will,
    };
  }
}

class RetainCall extends AckCall {
  private readonly retains: Retains;

  constructor(retains: Retains, publication: Publication, publisher: Source) {
    super(retains.drops, publication, publisher);
    this.retains = retains;
  }

  /** After LIMIT, the message is still delivered. Only a publisher with reason codes learns that it is not retained. */
  override onReply(status: Status, body: ByteReader): void {
    if (status === STATUS.OK) this.retains.onStored(this.publication);
    if (status === STATUS.GONE) {
      countRefusal(this.drops, status, this.publisher);
      this.publisher.onSuperseded();
      return this.publisher.settle(this.publication);
    }
    if (status === STATUS.LIMIT) {
      this.countDrop(status);
      const quota = readExceededQuota(body);
      if (quota !== undefined) this.tenant.account?.countRefusal();
      this.publication.refuse(overQuota(quota === undefined ? DROP_TEXTS.retain_limit : quotaReached(quota)));
    }
    super.onReply(status === STATUS.LIMIT ? STATUS.OK : status, body);
  }

  send(): void {
    this.retains.send(this.publication, this);
  }

  /** The store may have accepted a newer value meanwhile, which this one must not replace. */
  protected override repeat(): void {
    this.retains.send(this.publisher.newestRetained(this.publication), this);
  }
}

/** Awaits the reply to a RETAIN_BATCH. A message gets objects only if its own reply is more than a bare OK. */
class BatchCall extends AckCall {
  private readonly retains: Retains;

  constructor(retains: Retains, batch: Publication, publisher: Source) {
    super(retains.drops, batch, publisher);
    this.retains = retains;
  }

  send(): void {
    this.retains.sendBatch(this.publication, this);
  }

  override onReply(status: Status, body: ByteReader): void {
    const { bytes, position, end } = body;
    if (status !== STATUS.OK)
      return this.forEachPart(call => call.onReply(status, new ByteReader(bytes, position, end)));
    for (const { index, reply } of readPartReplies(body))
      this.callOf(index).onReply(reply[0] as Status, new ByteReader(reply, 1));
    this.publisher.settle(this.publication);
  }

  override onLost(reason: StoreLoss): void {
    this.forEachPart(call => call.onLost(reason));
  }

  private forEachPart(answer: (call: Call) => void): void {
    for (let index = 0; index < this.publication.count; index++) answer(this.callOf(index));
    this.publisher.settle(this.publication);
  }

  private callOf(index: number): Call {
    const { retains, publication: batch } = this;
    const part = partOf(batch, index);
    part.waits++;
    batch.awaitSlice(part, index);
    return retains.overtaken.watch(part, new RetainCall(retains, part, this.publisher), true);
  }
}

function hasDeletion(batch: Publication): boolean {
  let isFound = false;
  forEachPacket(batch, ({ payloadStart, payloadEnd }) => {
    isFound ||= payloadStart === payloadEnd;
  });
  return isFound;
}
