import { assert } from '../../../common/base/assert.js';
import { admissionOf, exceedsStrictLimit } from '../../../common/base/queue-limits.js';
import { PUBLISH } from '../../codec/codec.js';
import { END_OF_LINE, takePlace } from '../connection/line.js';
import { takesUnchanged } from '../connection/sender.js';
import { BATCH_BYTES_MAX } from '../message/batch.js';
import { packetMemoryMax } from '../message/copy-memory.js';
import type { LocalGroup } from '../message/local-group.js';
import { costOf } from '../message/message-content.js';
import type { Publication } from '../message/publication.js';
import { StoreRoute } from '../message/source.js';
import type { Subscription } from '../message/subscription.js';
import { SHARED_BYTES_MIN } from '../output/output-memory.js';
import type { GroupMoves } from './group-moves.js';
import { AWAITING } from './inflight-out.js';
import { retainOf } from './join-line.js';
import type { QueueBudget } from './queue-budget.js';
import { countQueueDrop } from './queue-drop.js';
import { QueuedBatch } from './queued-batch.js';
import { countDenied } from './read-acl.js';
import { QueuedMessage, SendQueue } from './send-queue.js';
import { type QueueOwner, SessionQueue } from './session-queue.js';
import { SharedInFlight, takeShared } from './shared-in-flight.js';

/** Up to this many receivers may each get their own copy of a payload, or their own encoding of a message. */
const FEW_RECEIVERS = 8; // @tiny 1 2
/** A member's window is wide only while the shared messages that are kept for it take at most this much. */
const WIDE_WINDOW_BYTES_MAX = 2 * 1024 * 1024;

/** The parts that the queues in memory of one thread share. */
export interface MemoryQueues {
  readonly budget: QueueBudget;
  readonly moves: GroupMoves;
}

/**
 * The queue of a transient session. It ends with the connection.
 *
 * Messages that must wait, or that a shared group may need again, are kept as packets (`QueuedBatch`). They are kept as
 * objects (`QueuedMessage`) if they may be dropped or must be checked, and if many receivers gain from sharing an object.
 */
export class MemoryQueue extends SessionQueue {
  /** Null until a message has had to wait. */
  waiting: SendQueue | null = null;
  /** The shared-group messages in flight. They go to another member if this one disconnects. */
  sharedInFlight: SharedInFlight | null = null;
  private readonly all: MemoryQueues;

  constructor(session: QueueOwner, receiveMax: number, all: MemoryQueues) {
    super(session, receiveMax);
    this.all = all;
  }

  get isStored(): boolean {
    return false;
  }

  get attachment(): number {
    return 0;
  }

  get storeRoute(): StoreRoute {
    return (this.route ??= new StoreRoute());
  }

  get queuedCount(): number {
    return this.waiting === null ? 0 : this.waiting.count;
  }

  get queuedBytes(): number {
    return this.waiting === null ? 0 : this.waiting.bytes;
  }

  get nextPublishedAtMs(): number | undefined {
    return this.waiting?.oldest?.publishedAtMs;
  }

  protected get isEmpty(): boolean {
    const oldest = this.waiting?.oldest;
    return oldest === undefined || oldest.place >= this.session.heldFrom(1);
  }

  /** Retained messages and those of shared groups pass a hold. */
  private placeOf(passesHold: boolean): number {
    return takePlace(passesHold ? this.session.heldFrom(1) : END_OF_LINE);
  }

  hasSpareCapacity(costBytes: number): boolean {
    const { limits } = this.session.connection.policy;
    const messages = 2 * this.queuedCount;
    const bytes = 2 * this.queuedBytes;
    if (limits.connectedQueuesBytesMax === 0)
      return admissionOf(limits, messages, bytes, 2 * costBytes) === 'fits';
    return (
      !exceedsStrictLimit(limits, messages, bytes, 2 * costBytes) &&
      this.all.budget.hasSpareCapacity(costBytes)
    );
  }

  // -- messages ----------------------------------------------------------------------------------------------

  offer(publication: Publication, subscription: Subscription, qos: number): boolean {
    const retain = retainOf(publication, subscription);
    const isShared = subscription.group !== null;
    const mustWait = !this.canSendNow(qos) || (!isShared && this.session.heldFrom(qos) !== END_OF_LINE);
    if ((mustWait || isShared) && this.enqueuePackets(publication, subscription)) return true;
    if (mustWait)
      return this.enqueue(new QueuedMessage(publication.compactCopy(), subscription, qos, retain));
    this.transmit(publication, subscription, qos, retain);
    return true;
  }

  /** Sends or queues a retained message for a new subscription, with RETAIN set [MQTT-3.3.1-8]. */
  offerRetained(publication: Publication, subscription: Subscription, qos: number): void {
    publication.numberArrival();
    if (this.canSendNow(qos)) this.transmit(publication, subscription, qos, 1);
    else this.enqueue(new QueuedMessage(publication, subscription, qos, 1));
  }

  offerBatch(batch: Publication, subscription: Subscription): boolean {
    if (!this.canSendWhole(batch, subscription)) return this.enqueuePackets(batch, subscription);
    this.session.connection.sendBatch(batch, null);
    this.renumber(batch);
    return true;
  }

  private canSendWhole(batch: Publication, subscription: Subscription): boolean {
    const { connection } = this.session;
    const bytes = batch.passEnd - batch.passStart;
    if (subscription.ids !== null || subscription.group !== null || batch.retain || !this.isEmpty)
      return false;
    if (subscription.qos < batch.qos || connection.line !== null) return false;
    if (this.inflightMax - this.inflightCount < batch.count || !connection.acceptsBatch(batch, bytes))
      return false;
    if (connection.throttle !== null && connection.throttle.outputCapacity(bytes) < batch.count) return false;
    return !this.isWatched(batch, subscription);
  }

  /** Gives this session's packet ids to the batch at the end of its output. Only the first receiver may change the bytes. */
  private renumber(batch: Publication): void {
    const { buffer, passEnd, isInOutput } = batch;
    const { connection, io } = this.session;
    for (let at = batch.passStart + 1; at < passEnd;) {
      let length = buffer[at]! & 0x7f;
      for (let shift = 7; buffer[at++]! >= 0x80; shift += 7) length |= (buffer[at]! & 0x7f) << shift;
      const id = this.takeId(firstAckOf(batch.qos));
      const idAt = at + 2 + ((buffer[at]! << 8) | buffer[at + 1]!);
      if (!isInOutput) {
        buffer[idAt] = id >> 8;
        buffer[idAt + 1] = id;
      } else if (id !== ((buffer[idAt]! << 8) | buffer[idAt + 1]!))
        io.outbox.patchId(connection, passEnd - idAt, id);
      at += length + 1;
    }
    batch.isInOutput = true;
  }

  /** Returns whether a trace or a client event may need a message of the batch as an object. */
  private isWatched(batch: Publication, subscription: Subscription): boolean {
    const { io, hooks } = this.session;
    return io.sender.monitor !== null || hooks.deliveries?.followsAnyOf(batch, subscription) === true;
  }

  /** Queues a message or a batch as packets, and sends as many as fit. Returns false if objects are needed instead. */
  private enqueuePackets(batch: Publication, subscription: Subscription): boolean {
    if (
      this.checksQueued ||
      !this.gainsFromPackets(batch, subscription) ||
      this.isWatched(batch, subscription)
    )
      return false;
    const { connection } = this.session;
    const { limits } = connection.policy;
    const waiting = this.openWaiting();
    const { budget } = this;
    const bytesMax = batch.costBytes + (batch.count - 1) * costOf(0);
    const beforeLast = waiting.count + batch.count - 1;
    const fits =
      budget === null
        ? admissionOf(limits, beforeLast, waiting.bytes, bytesMax) === 'fits'
        : budget.isFarFromFull(packetMemoryMax(batch)) &&
          !exceedsStrictLimit(limits, beforeLast, waiting.bytes, bytesMax);
    if (!fits) return false;
    const wasEmpty = this.isEmpty;
    const queued = new QueuedBatch(batch, subscription, connection.version === 5);
    waiting.add(queued, this.placeOf(subscription.group !== null));
    if (wasEmpty) this.pump();
    if (!this.isEmpty) this.hurryIfFilling();
    return true;
  }

  /**
   * Packets are copied or encoded for each receiver, while all receivers of an object share its encoding and its payload.
   * The buffer of a single packet also takes more memory than an object, which matters in a long backlog.
   */
  private gainsFromPackets(batch: Publication, { ids }: Subscription): boolean {
    const { count, payloadBytes } = batch;
    const isForFew = batch.receivers <= FEW_RECEIVERS;
    if (count === 1) return isForFew && batch.costBytes <= BATCH_BYTES_MAX && this.budget?.isFilling !== true;
    const { connection } = this.session;
    // Only an object tells its publisher that it was too large for the client.
    if (batch.costBytes > connection.packetBytesMax) return false;
    return (
      isForFew ||
      (payloadBytes < count * SHARED_BYTES_MIN &&
        takesUnchanged(connection, connection.version === 5, batch, ids))
    );
  }

  /** True if the session's rights or its retained messages decide whether a queued message is sent. */
  private get checksQueued(): boolean {
    return this.session.readAcl !== null || this.session.retainedFeed !== null;
  }

  /** Sends as many packets of a batch as fit into the window, with new ids and flags. Returns false if it may not. */
  private transmitSlice(batch: QueuedBatch): boolean {
    const { session } = this;
    const { connection, io } = session;
    const { packets, start, qos } = batch;
    const { buffer } = packets;
    if (
      batch.ids !== null ||
      connection.throttle !== null ||
      !connection.acceptsBatch(packets, packets.end - start)
    )
      return false;
    const countMax = Math.min(batch.count, this.inflightMax - this.inflightCount);
    const flags = (PUBLISH << 4) | (qos << 1) | batch.retain;
    const shared = this.sharedFor(batch.subscription);
    const state = firstAckOf(qos);
    let count = 0;
    let payloadBytes = 0;
    let costBytes = 0;
    for (; count < countMax; count++) {
      const packet = batch.locate(batch.start);
      if (!session.takesBytes(buffer, packet)) break;
      const id = this.takeId(state);
      buffer[batch.start] = flags;
      buffer[packet.topicEnd] = id >> 8;
      buffer[packet.topicEnd + 1] = id;
      payloadBytes += packet.payloadEnd - packet.payloadStart;
      shared?.add(id, batch, packet.payloadEnd - batch.start);
      costBytes += batch.pass(packet);
    }
    if (count === 0) return false;
    io.sender.sendCopy(buffer, start, batch.start, connection, count, payloadBytes);
    if (batch.retain === 0) io.sender.deliveryLatencies.add(packets.publishedAtMs, count);
    this.waiting!.onPassed(batch, count, costBytes);
    this.narrowIfHeavy();
    return true;
  }

  /** Encodes the next message of a batch from its packet. Returns false if the message needs an object. */
  private transmitNext(batch: QueuedBatch): boolean {
    const { session, lastPacketId } = this;
    const { buffer } = batch.packets;
    const packet = batch.locate(batch.start);
    if (!session.takesBytes(buffer, packet)) return false;
    const id = this.takeId(firstAckOf(batch.qos));
    if (!session.io.sender.sendStored(buffer, packet, batch, session.connection, id)) {
      this.release(id);
      this.lastPacketId = lastPacketId;
      return false;
    }
    this.sharedFor(batch.subscription)?.add(id, batch, packet.payloadEnd - batch.start);
    this.waiting!.onPassed(batch, 1, batch.pass(packet));
    this.narrowIfHeavy();
    return true;
  }

  private transmit(publication: Publication, subscription: Subscription, qos: number, retain: number): void {
    const id = this.takeId(firstAckOf(qos));
    const { deliveries } = this.session.hooks;
    if (!this.session.write(publication, qos, id, 0, retain, subscription.ids)) {
      deliveries?.unsent(this, publication, 0);
      return this.release(id);
    }
    deliveries?.sent(this, publication, 0, id, subscription.group !== null);
    if (subscription.group === null) return;
    const queued = new QueuedMessage(publication.compactCopy(), subscription, qos, retain);
    this.sharedFor(subscription)!.add(id, queued, queued.costBytes);
    this.narrowIfHeavy();
  }

  /** Returns null unless a subscription's messages must be kept while they are in flight. */
  private sharedFor({ group }: Subscription): SharedInFlight | null {
    return group === null ? null : (this.sharedInFlight ??= new SharedInFlight());
  }

  private narrowIfHeavy(): void {
    if (this.holdsTooMuch) this.narrow();
  }

  protected override get holdsTooMuch(): boolean {
    return this.sharedInFlight !== null && this.sharedInFlight.bytes > WIDE_WINDOW_BYTES_MAX;
  }

  private takeId(state: number): number {
    return (this.lastPacketId = this.takeNext(this.lastPacketId, state));
  }

  takeSpareId(): number {
    return this.takeId(AWAITING.PUBACK);
  }

  /** The budget in which the queue counts, or null if its own limits bound it. */
  private get budget(): QueueBudget | null {
    return this.session.connection.policy.limits.connectedQueuesBytesMax > 0 ? this.all.budget : null;
  }

  private openWaiting(): SendQueue {
    const waiting = (this.waiting ??= new SendQueue(this.session));
    waiting.useBudget(this.budget);
    return waiting;
  }

  private hurryIfFilling(): void {
    const { io, connection } = this.session;
    if (this.budget?.isFilling !== false) io.outbox.hurry(connection);
  }

  private enqueue(queued: QueuedMessage): boolean {
    const { session, budget } = this;
    const { limits } = session.connection.policy;
    const waiting = this.openWaiting();
    this.hurryIfFilling();
    const cost = queued.publication.costBytes;
    // The feed paces the messages of its lookups, so live ones neither keep them out nor displace them.
    while (
      !queued.isLookedUp &&
      (budget === null || exceedsStrictLimit(limits, waiting.count, waiting.bytes, cost))
    ) {
      const admission = admissionOf(limits, waiting.count, waiting.bytes, cost);
      if (admission === 'fits') break;
      const dropped = (admission === 'displaces' && waiting.shiftLive()) || queued;
      countQueueDrop(session, dropped, 'limits');
      if (dropped === queued) return false;
    }
    if (budget !== null && !budget.admit(waiting, queued.publication)) {
      countQueueDrop(session, queued, 'budget');
      return false;
    }
    waiting.add(queued, this.placeOf(queued.isLookedUp || queued.subscription.group !== null));
    return true;
  }

  sendWaiting(): void {
    const { session, waiting } = this;
    while (waiting !== null && !this.isEmpty && !this.isWindowFull && session.canWrite()) {
      const oldest = waiting.oldest!;
      if (session.connection.line?.precedes(oldest.place)) break;
      const isPlain =
        oldest instanceof QueuedBatch && !this.checksQueued && session.io.sender.monitor === null;
      if (isPlain && (this.transmitSlice(oldest) || this.transmitNext(oldest))) continue;
      const mayRead = session.readAcl === null || session.readAcl.allowsQueued(waiting.first.copy);
      if (mayRead === undefined) break;
      const { publication, subscription, qos, retain } = waiting.shift();
      if (session.retainedFeed?.shouldSendQueued(publication, retain, subscription) === false) continue;
      if (mayRead) this.transmit(publication, subscription, qos, retain);
      else {
        countDenied(session, publication);
        session.hooks.deliveries?.unsent(this, publication, 0);
      }
    }
  }

  /** The messages of shared groups go to other members, and the rest count as dropped. */
  close(): void {
    const { session } = this;
    const unconfirmed = this.queuedCount + this.countUnconfirmed();
    const { deliveries } = session.hooks;
    this.followed?.abandon();
    if (deliveries !== null)
      for (const { publication, subscription } of this.waiting?.singleMessages ?? [])
        if (subscription.group === null) deliveries.unsent(this, publication, 0, 'session_gone');
    const redeliveries = takeShared(this.sharedInFlight, this.waiting);
    this.sharedInFlight = null;
    assert(redeliveries.length <= unconfirmed, 'only an unconfirmed message moves to another member');
    session.io.drops.count('session_gone', unconfirmed - redeliveries.length);
    this.all.moves.move(session, redeliveries);
  }

  protected onReceived(packetId: number): void {
    this.sharedInFlight?.delete(packetId);
    this.sendPubrel(packetId);
  }

  protected onFinished(packetId: number): void {
    this.release(packetId);
    this.sharedInFlight?.delete(packetId);
  }

  // -- shared groups -----------------------------------------------------------------------------------------

  protected returnUnsent({ key }: LocalGroup): void {
    this.all.moves.move(this.session, this.waiting!.takeOfGroup(key));
  }

  yieldToIdle(key: string, done: () => void): void {
    this.all.moves.offerToIdle(this.waiting!, key, done);
  }

  returnInFlight(): void {
    const { sharedInFlight } = this;
    if (sharedInFlight === null) return;
    this.sharedInFlight = null;
    for (const packetId of sharedInFlight.movableIds()) this.release(packetId);
    this.all.moves.move(this.session, takeShared(sharedInFlight, null));
  }
}

function firstAckOf(qos: number): number {
  return qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC;
}
