import { ByteWriter } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';
import { type ConnectionStamp, isNewer } from '../../../common/contract/fence.js';
import { Message, writeMessageHead, writeMessageIn } from '../../../common/contract/message.js';
import {
  beginSetInBatch,
  endSetInBatch,
  type RetainFence,
  SET_BY,
  writeDeparture,
  writeRetain,
  writeRetainRest,
} from '../../../common/contract/retain.js';
import { matches } from '../../../common/topic/topic.js';
import { forEachPacket, Slices } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Tenant } from '../message/tenant.js';
import type { Call } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import { OvertakenWrites } from './overtaken-writes.js';
import { RetainCall, RetainRequest, type RetainSender, UnawaitedCall } from './retain-request.js';

/** A status counts as stored late if its write has taken this long. */
const LATE_MS = 1000;

/**
 * Sends the retained messages of a thread to the store. Ordinary ones join a RETAIN_BATCH that stays open until the end of the
 * turn. Every other request to a store, and every reply, sends it first. Statuses, wills, topics below `$SYS/` and repeats
 * each have a RETAIN_SET.
 */
export class Retains implements RetainSender {
  /** The number of messages and batches that were sent, or are in the open request. */
  sentCount = 0;
  /** The steps that have retained their messages and not dispatched them yet. The next flush takes them. */
  readonly undispatched = new Set<{ onDispatched: (() => void) | null }>();
  readonly drops: Drops;
  readonly overtaken: OvertakenWrites;
  private readonly router: Pick<Router, 'caller' | 'retainedPrefixes' | 'threadFilters'>;
  private readonly clusterMs: () => number;
  private readonly onStoredLate: (status: Publication) => void;
  private readonly deviceTopics: readonly string[];
  private readonly thread: { endTurn(): void };
  private readonly message = new Message();
  private open: RetainRequest | null = null;
  private readonly openBody = new ByteWriter(4096);

  constructor(
    router: Retains['router'],
    drops: Drops,
    clusterMs: () => number,
    onStoredLate: Retains['onStoredLate'],
    deviceTopics: readonly string[],
    thread: Retains['thread'],
  ) {
    this.thread = thread;
    this.deviceTopics = deviceTopics;
    this.router = router;
    this.drops = drops;
    this.overtaken = new OvertakenWrites(drops, (...write) => this.write(...write));
    this.clusterMs = clusterMs;
    this.onStoredLate = onStoredLate;
  }

  /** Retains a message or a batch, and counts the reply in `waits` if its source awaits it. */
  set(publication: Publication, source: Source): void {
    const { qos, count, stamp } = publication;
    const joins = stamp === null && mayRepeat(publication) && !publication.topic!.isSys;
    if (!joins && count > 1) return new Slices(publication).singly(one => this.set(one, source));
    const isAwaited = qos > 0 || source.awaitsStoresAtQos0;
    const call = isAwaited
      ? new RetainCall(this, publication, source)
      : new UnawaitedCall(this.drops, count, source);
    if (isAwaited) publication.waits++;
    if (joins) this.join(publication, call);
    else this.send(publication, call, isAwaited);
  }

  private join(publication: Publication, call: RetainRequest['inner']): void {
    const { openBody: body, router } = this;
    const { buffer, topicBytes } = publication;
    if (this.open?.takes(publication, call) === false) this.sendOpen();
    const request = (this.open ??= new RetainRequest(this, publication, call, router.caller.storeRequests));
    const { name } = request.tenant;
    const head = publication.toMessageHead(this.message);
    head.origin = publication.retainedOrigin;
    request.add(publication, call);
    const endSet = (start: number, topic: Buffer, topicStart: number, topicEnd: number): void => {
      writeRetainRest(body, 0, request.tenant.account?.policy.quotas);
      endSetInBatch(body, start);
      if (publication.payloadBytes > 0) router.retainedPrefixes?.add(name, topic, topicStart, topicEnd);
      request.topics?.add(topic, topicStart, topicEnd);
    };
    if (publication.count === 1) {
      const start = beginSetInBatch(body);
      writeMessageHead(body.text(name), head).blob(buffer, publication.payloadStart, publication.payloadEnd);
      endSet(start, topicBytes, 0, topicBytes.length);
    } else
      forEachPacket(publication, packet => {
        const start = beginSetInBatch(body);
        writeMessageIn(body.text(name), head, buffer, packet, 0);
        endSet(start, buffer, packet.topicStart, packet.topicEnd);
      });
    this.sentCount++;
    // These filters let another thread subscribe without asking this one. Its lookup must find the message (dispatcher.ts).
    if (router.threadFilters !== null) return this.sendOpen();
    router.caller.sendHeldRetained = this.sendOpen;
    this.thread.endTurn();
  }

  private readonly sendOpen = (): void => {
    const { open, openBody } = this;
    const { caller } = this.router;
    this.open = caller.sendHeldRetained = null;
    caller.begin(OP.RETAIN_BATCH, open).raw(openBody.bytes, 0, openBody.length);
    openBody.reset();
    caller.sendAhead(open!.tenant.retainStore);
  };

  /** Call it when the store has accepted a message. */
  onStored(publication: Publication): void {
    const { stamp, topic, publishedAtMs } = publication;
    if (stamp !== null && topic?.isReserved === false && this.clusterMs() - publishedAtMs >= LATE_MS)
      this.onStoredLate(publication);
  }

  /** Sends a RETAIN_SET. `isKept` says that the publication stays unchanged until the reply. */
  send(publication: Publication, call: Call, isKept = true): void {
    const { overtaken } = this;
    const topics = overtaken.beginRequest(publication.topic!.tenant)?.add(publication.topicBytes);
    const isRepeatable = topics !== undefined && isKept && mayRepeat(publication);
    this.write(
      publication,
      overtaken.watch(isRepeatable ? { publication, topics, index: 0 } : null, call),
      0,
    );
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

/** The order of wills follows from their connections, and a message with a deduplication id is set only once. */
function mayRepeat({ kind, deduplicationId }: Publication): boolean {
  return !kind.isWill && deduplicationId === 0;
}
